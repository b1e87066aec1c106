//! If two logs contain an entry with the same index and leader, the entries are equal.
//!
//! Source: Raft, figure 3, Log Matching. A leader would violate this property if it lost the tail of its log and
//! restarted in its old term, because it would append different entries at the same indexes.

use std::collections::BTreeMap;

use super::Violation;

/// An entry of a member's log.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct LoggedEntry {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) leader: u64,
    /// Checksum of the payload.
    pub(crate) digest: u32,
}

/// Checks that entries with the same index and leader are equal.
#[derive(Default)]
pub(crate) struct LogMatching {
    entries: BTreeMap<(u64, u64, u64), (usize, u32)>,
}

impl LogMatching {
    pub(super) fn check(&mut self, member: usize, entries: &[LoggedEntry]) -> Option<Violation> {
        for &LoggedEntry { index, term, leader, digest } in entries {
            let first = self.entries.entry((index, term, leader)).or_insert((member, digest));
            if first.1 != digest {
                let text = format!(
                    "entry {index} of term {term} and leader {leader:x} is another on member \
                     {member} than on member {}",
                    first.0
                );
                return Some(("log matching (Raft, figure 3)", text));
            }
        }
        None
    }
}
