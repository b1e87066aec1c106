//! What a switch tells later runs about its seal: when it has checked the source, and whether it goes on to stop it.
//!
//! The note is stored among the seal's members, because `CopySeal` is a released struct that cannot gain a field. It has
//! no URL and needs no confirmation, which is true of no real member.

use quorate_proto::quorate::operate::{CopySeal, SourceMember};

use crate::keys::time::Time;

const CHECKED: &str = "(checked at ";
const STOPPING: &str = "(checked and told to stop at ";

/// The last check of the source before its copy was sealed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Note {
    pub(super) checked_at: Time,
    /// Whether a stop command follows the seal at once.
    pub(super) begins_stop: bool,
}

impl Note {
    /// The entry for `CopySeal::members`.
    pub(super) fn encode(self) -> SourceMember {
        let prefix = if self.begins_stop { STOPPING } else { CHECKED };
        SourceMember { name: format!("{prefix}{})", self.checked_at), ..SourceMember::default() }
    }

    /// The note of `seal`; `None` if it was stored without one.
    pub(super) fn of(seal: &CopySeal) -> Option<Note> {
        let text = seal.members.iter().find(|entry| is_note(entry))?.name.strip_suffix(')')?;
        let time = text.strip_prefix(STOPPING).or_else(|| text.strip_prefix(CHECKED))?;
        Some(Note { checked_at: Time::parse(time).ok()?, begins_stop: text.starts_with(STOPPING) })
    }
}

fn is_note(entry: &SourceMember) -> bool {
    entry.client_urls.is_empty() && entry.peer_urls.is_empty() && !entry.needs_confirmation
}

/// The members of the source that `seal` lists.
pub(super) fn members_of(seal: &CopySeal) -> Vec<SourceMember> {
    seal.members.iter().filter(|entry| !is_note(entry)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn note_is_told_from_a_member_with_the_same_name() {
        for begins_stop in [false, true] {
            let note = Note { checked_at: Time { unix_ms: 1_800_000_000_123 }, begins_stop };
            let member = SourceMember { needs_confirmation: true, ..note.encode() };
            let mut seal = CopySeal { members: vec![member.clone()], ..CopySeal::default() };
            assert_eq!(Note::of(&seal), None);
            seal.members.push(note.encode());
            assert_eq!((Note::of(&seal), members_of(&seal)), (Some(note), vec![member]));
        }
    }
}
