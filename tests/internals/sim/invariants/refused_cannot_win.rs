//! If a voter refuses a candidate for its history, that candidate could not have won anyway.
//!
//! Source: Raft, section 5.4.1. A committed entry is on a majority, and nobody votes for a log that ends before its own.
//! So a candidate cannot win if its log ends before a committed entry: one that any member has applied, or that a
//! running member's log holds as committed at the moment of the refusal.

use super::{Commit, Violation};

/// What a voter logs with such a refusal. The fields of the line are the candidate's last log id.
pub(crate) const REFUSAL: &str = "refusing a candidate that lacks a committed entry";

/// Checks that the refused candidates end before the newest committed entry.
#[derive(Default)]
pub(crate) struct RefusedCannotWin {
    /// The term, leader and index of the newest entry that any member has applied. Log ids have this order.
    newest: [u64; 3],
}

impl RefusedCannotWin {
    pub(super) fn applied(&mut self, commit: &Commit<'_>) {
        self.newest = self.newest.max([commit.term, commit.leader, commit.index]);
    }

    /// Checks a log `line` that contains [`REFUSAL`]. `committed` are the last committed entries of the running members.
    pub(super) fn check(&self, line: &str, committed: &[[u64; 3]]) -> Option<Violation> {
        let newest = committed.iter().copied().fold(self.newest, Ord::max);
        let field = |name: &str| {
            let value = line.split_whitespace().find_map(|word| word.strip_prefix(name));
            value.expect("the line has the field").parse::<u64>().expect("it is a number")
        };
        (["last.term=", "last.leader=", "last.index="].map(field) >= newest).then(|| {
            let rule = "the vote rule refuses no election (crates/raft/src/replica/forks.rs)";
            (rule, format!("{line}, although the newest committed entry is {newest:?}"))
        })
    }
}
