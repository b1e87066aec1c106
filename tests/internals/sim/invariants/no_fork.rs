//! No member finds that another one has forked from it, whatever the faults.
//!
//! Source: Raft, figure 3, State Machine Safety: the committed entries of two members never contradict each other.

use super::Violation;
use crate::sim::machines::log::EventLog;

pub(super) fn check(log: &EventLog) -> Option<Violation> {
    let rule = "members find no fork (crates/raft/src/replica/forks.rs)";
    log.fork().map(|line| (rule, line.to_owned()))
}
