//! No member reports that digests differ, whatever the faults.
//!
//! Source: crates/raft/src/replica/comparison/mod.rs: neither a lag nor an outdated message can take a member out. The digests
//! themselves are compared by `same_state`.

use super::Violation;
use crate::sim::machines::log::EventLog;

pub(super) fn check(log: &EventLog) -> Option<Violation> {
    let rule = "members find no difference (crates/raft/src/replica/comparison/mod.rs)";
    log.difference().map(|line| (rule, line.to_owned()))
}
