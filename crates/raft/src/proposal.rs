//! The payload of a log entry: a proposal. From feature level 1 on, the proposal is prefixed with the level that it
//! requires.
//!
//! ```text
//! level 0             <Proposal>
//! level 1 and above   0x00 <level: varint> <Proposal>
//! ```
//! No protobuf message starts with a zero byte, so the two forms cannot be confused.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use prost::Message;
use prost::encoding::{decode_varint, encode_varint, encoded_len_varint};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Proposal, RaiseLevel};
use quorate_state::level::{Level, UnsupportedLevel};

const LEVEL_MARKER: u8 = 0;

/// Why an entry cannot be applied. The member must stop.
#[derive(Debug, thiserror::Error)]
pub enum ProposalError {
    /// The entry requires a newer release.
    #[error(transparent)]
    UnsupportedLevel(#[from] UnsupportedLevel),
    /// The entry is not a valid proposal.
    #[error("log entry {0}: {1}")]
    Malformed(u64, prost::DecodeError),
}

/// Encodes `proposal` for a cluster at `level`.
pub fn encode(level: Level, proposal: &Proposal) -> Bytes {
    encode_with_room(level, proposal, 0).freeze()
}

/// Like [`encode`], but the buffer has spare capacity for `room` more bytes.
fn encode_with_room(level: Level, proposal: &Proposal, room: usize) -> BytesMut {
    let level = u64::from(level.0);
    let bytes = 1 + encoded_len_varint(level) + proposal.encoded_len();
    let mut payload = BytesMut::with_capacity(bytes + room);
    if level > 0 {
        payload.put_u8(LEVEL_MARKER);
        encode_varint(level, &mut payload);
    }
    proposal.encode_raw(&mut payload);
    payload
}

/// An encoded payload without timestamps and limits. They are added later, so that the clocks can be read right before
/// the entry is appended.
pub struct EncodedGroups {
    level: Level,
    payload: BytesMut,
}

impl EncodedGroups {
    /// Clears the timestamps and limits of `proposal`, and encodes its groups for a cluster at `level`.
    pub(super) fn new(level: Level, proposal: &mut Proposal) -> EncodedGroups {
        /// Room for the timestamps and the limits.
        const HEADER_BYTES_MAX: usize = 160;
        proposal.time_unix_ms = 0;
        proposal.time_of_day_ms = 0;
        proposal.limits = None;
        EncodedGroups { level, payload: encode_with_room(level, proposal, HEADER_BYTES_MAX) }
    }

    /// Adds the timestamps and limits of `proposal` and returns the complete payload. The groups of `proposal` must
    /// not have changed since they were encoded. Returns `None` if they were encoded for a level other than `level`.
    pub fn finish(mut self, level: Level, proposal: &Proposal) -> Option<Bytes> {
        let Proposal { time_unix_ms, time_of_day_ms, limits, groups: _ } = *proposal;
        // The timestamps can follow the groups, because protobuf allows fields in any order.
        Proposal { time_unix_ms, time_of_day_ms, limits, groups: Vec::new() }
            .encode_raw(&mut self.payload);
        (level == self.level).then(|| self.payload.freeze())
    }
}

/// Decodes the proposal of entry `index` for a release that supports levels up to `known`. `level_after` returns the
/// cluster's level after a `RaiseLevel` command. Such a command leaves the level unchanged if a downgrade was enabled
/// after the command was proposed.
///
/// # Errors
/// If the entry is malformed, requires a level above `known`, or raises the cluster's level above `known`.
pub fn decode(
    known: Level,
    index: u64,
    mut payload: Bytes,
    level_after: impl FnOnce(&RaiseLevel) -> Level,
) -> Result<Proposal, ProposalError> {
    let malformed = |error| ProposalError::Malformed(index, error);
    let too_new = |level, release: &str| UnsupportedLevel {
        what: format!("log entry {index}"),
        level,
        release: release.to_owned(),
        known,
    };
    if payload.first() == Some(&LEVEL_MARKER) {
        payload.advance(1);
        let level = decode_varint(&mut payload).map_err(malformed)?;
        let level = Level(u32::try_from(level).unwrap_or(u32::MAX));
        if level > known {
            return Err(too_new(level, "").into());
        }
    }
    let proposal = Proposal::decode(payload).map_err(malformed)?;
    match find_raise_level(&proposal) {
        Some(raise) if Level(raise.level) > known && level_after(raise) > known => {
            Err(too_new(Level(raise.level), &raise.release).into())
        }
        _ => Ok(proposal),
    }
}

/// The command in `proposal` that raises the cluster's level, if there is one.
pub(super) fn find_raise_level(proposal: &Proposal) -> Option<&RaiseLevel> {
    let mut commands = proposal.groups.iter().flat_map(|group| &group.commands);
    commands.find_map(|command| match &command.body {
        Some(Body::RaiseLevel(raise)) => Some(raise),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::command::{Command, Group};

    use super::*;

    fn raise_to(level: u32) -> Proposal {
        let raise = RaiseLevel {
            level,
            release: "9.1.0".to_owned(),
            incarnation: 5,
            ..RaiseLevel::default()
        };
        let command = Command::from(Body::RaiseLevel(raise));
        let group = Group { commands: vec![command], ..Group::default() };
        Proposal { time_unix_ms: 7, groups: vec![group], ..Proposal::default() }
    }

    #[test]
    fn proposals_round_trip() {
        for level in [0, 1, 300] {
            let proposal = raise_to(level);
            let payload = encode(Level(level), &proposal);
            assert_eq!(decode(Level(level), 1, payload, |_| Level(level)).unwrap(), proposal);
        }
    }

    #[test]
    fn groups_that_are_encoded_in_advance_get_the_later_times() {
        for level in [0, 1, 300].map(Level) {
            let mut proposal = Proposal { time_of_day_ms: 9, ..raise_to(0) };
            let encoded = EncodedGroups::new(level, &mut proposal);
            proposal.time_unix_ms = u64::MAX;
            let payload = encoded.finish(level, &proposal).unwrap();
            assert_eq!(decode(level, 1, payload, |_| level).unwrap(), proposal);
            assert_eq!(EncodedGroups::new(level, &mut proposal).finish(Level(2), &proposal), None);
        }
    }

    #[test]
    fn entry_of_unknown_level_is_refused() {
        let met = |known, payload| {
            decode(Level(known), 77, payload, |raise| Level(raise.level)).unwrap_err().to_string()
        };
        let raise = met(1, encode(Level(1), &raise_to(2)));
        assert!(raise.contains("log entry 77 is of level 2") && raise.contains("9.1.0"), "{raise}");
        let later = met(1, encode(Level(2), &Proposal::default()));
        assert!(later.contains("log entry 77 is of level 2"), "{later}");
    }

    /// Regression: a downgrade was enabled while the leader was writing an entry that raises the level. The entry had
    /// no effect, but a member that had returned to the older release stopped at that entry.
    #[test]
    fn ineffective_raise_is_accepted() {
        let late = raise_to(2);
        assert_eq!(decode(Level(1), 77, encode(Level(1), &late), |_| Level(1)).unwrap(), late);
    }
}
