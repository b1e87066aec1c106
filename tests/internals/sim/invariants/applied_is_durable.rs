//! A member applies only entries that are durable in its own log.
//!
//! Source: `crates/raft/src/lib.rs`. Raft allows a member to apply any entry that a majority has stored. Quorate is
//! stricter, because a crash could otherwise leave the state ahead of the member's own log. The log would then have a
//! gap or contradict the state.

use super::Violation;

pub(super) fn check(applied: u64, durable: u64) -> Option<Violation> {
    (applied > durable).then(|| {
        let text = format!("entry {applied} is applied, the log is on disk up to {durable}");
        ("applied entries are on the member's own disk (crates/raft/src/lib.rs)", text)
    })
}
