//! Invariants that hold at every moment of a simulation: one per file, each with its source.
//!
//! The simulated storage of each member reports every commit to these checks, and a monitor samples the members' logs a
//! few times per second. Client histories are checked separately, see `support/checkers`.

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::Mutex;
use quorate::storage::Batch;

use super::traces;
use crate::sim::machines::log::EventLog;

mod applied_in_order;
mod applied_is_durable;
mod log_matching;
mod no_false_alarm;
mod no_fork;
mod one_leader_a_term;
mod refused_cannot_win;
mod same_state;

pub(crate) use log_matching::{LogMatching, LoggedEntry};
pub(crate) use refused_cannot_win::REFUSAL;

/// The effect of an entry, as written to one member's storage.
pub(crate) struct Commit<'b> {
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) leader: u64,
    pub(crate) clock_ms: u64,
    pub(crate) revision: u64,
    pub(crate) batch: &'b Batch,
}

/// All invariants of one simulation.
pub(crate) struct Checks {
    log: EventLog,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    violations: Vec<String>,
    in_order: applied_in_order::AppliedInOrder,
    one_leader: one_leader_a_term::OneLeaderATerm,
    same_state: same_state::SameState,
    log_matching: LogMatching,
    refused: refused_cannot_win::RefusedCannotWin,
    /// The members whose data a scenario has changed or swapped.
    altered: BTreeSet<usize>,
    /// Whether a scenario has started a second history.
    may_fork: bool,
    commits: u64,
    installs: u64,
}

impl Checks {
    pub(crate) fn new(log: EventLog) -> Arc<Checks> {
        Arc::new(Checks { log, inner: Mutex::default() })
    }

    /// Records a violation of `rule`. The text of the rule includes its source.
    pub(crate) fn violated(&self, rule: &str, what: impl std::fmt::Display) {
        let text = describe(rule, what);
        self.log.record("checks", &text);
        self.inner.lock().violations.push(text);
    }

    /// Resets the checks for a new cluster incarnation, whose log is unrelated to the previous log.
    pub(crate) fn start_new_incarnation(&self) {
        let mut inner = self.inner.lock();
        inner.one_leader = one_leader_a_term::OneLeaderATerm::default();
        inner.same_state = same_state::SameState::default();
        inner.may_fork = true;
    }

    /// Allows the state of `member` to differ, and the members to report that.
    pub(crate) fn expect_difference(&self, member: usize) {
        self.inner.lock().altered.insert(member);
    }

    /// Like [`Checks::expect_difference`], for a member whose log has another history, too.
    pub(crate) fn expect_fork(&self, member: usize) {
        self.expect_difference(member);
        self.inner.lock().may_fork = true;
    }

    /// The violations so far.
    pub(crate) fn violations(&self) -> Vec<String> {
        let inner = self.inner.lock();
        let alarm = no_false_alarm::check(&self.log).filter(|_| inner.altered.is_empty());
        let fork = no_fork::check(&self.log).filter(|_| !inner.may_fork);
        let reported = fork.into_iter().chain(alarm).map(|(rule, what)| describe(rule, what));
        inner.violations.iter().cloned().chain(reported).collect()
    }

    /// The number of entries applied, over all members.
    pub(crate) fn commits(&self) -> u64 {
        self.inner.lock().commits
    }

    /// The number of snapshots installed, over all members.
    pub(crate) fn installs(&self) -> u64 {
        self.inner.lock().installs
    }

    /// Records that `member` has started with a state whose applied index is `index`.
    pub(crate) fn opened(&self, member: usize, index: Option<u64>) {
        self.inner.lock().in_order.opened(member, index);
    }

    /// Records that `member` has installed a snapshot. The next entry that it applies follows the snapshot.
    pub(crate) fn installed(&self, member: usize) {
        let mut inner = self.inner.lock();
        inner.installs += 1;
        inner.in_order.installed(member);
    }

    /// Checks a `batch` that `member` has committed to its storage.
    pub(crate) fn committed(&self, member: usize, batch: &Batch) {
        let Some(commit) = decode(batch) else { return };
        traces::applied(member, commit.index);
        let mut inner = self.inner.lock();
        inner.refused.applied(&commit);
        inner.commits += 1;
        let is_altered = inner.altered.contains(&member);
        let found = [
            inner.in_order.check(member, &commit),
            inner.one_leader.check(&commit),
            if is_altered { None } else { inner.same_state.check(member, &commit) },
        ];
        drop(inner);
        for (rule, text) in found.into_iter().flatten() {
            self.violated(rule, format!("member {member}: {text}"));
        }
    }

    /// Checks the refusal of a candidate in `line`, given the last `committed` entry of each running member.
    pub(crate) fn refused(&self, line: &str, committed: &[[u64; 3]]) {
        let inner = self.inner.lock();
        let found = inner.refused.check(line, committed).filter(|_| !inner.may_fork);
        drop(inner);
        if let Some((rule, text)) = found {
            self.violated(rule, text);
        }
    }

    /// Checks the applied index of `member` against `durable`, the index up to which its log is durable.
    pub(crate) fn applied(&self, member: usize, applied: u64, durable: u64) {
        if let Some((rule, text)) = applied_is_durable::check(applied, durable) {
            self.violated(rule, format!("member {member}: {text}"));
        }
    }

    /// Checks `entries`, which were read from the log of `member`.
    pub(crate) fn logged(&self, member: usize, entries: &[LoggedEntry]) {
        let found = self.inner.lock().log_matching.check(member, entries);
        if let Some((rule, text)) = found {
            self.violated(rule, text);
        }
    }
}

/// A rule with its source, and a description of the violation.
type Violation = (&'static str, String);

fn describe(rule: &str, what: impl std::fmt::Display) -> String {
    format!("VIOLATION of {rule}: {what}")
}

/// Decodes the log position, clock and revision that a batch stores, see `crates/state/src/schema.rs`; `None` for
/// writes that belong to no log entry.
fn decode(batch: &Batch) -> Option<Commit<'_>> {
    let (_, value) = batch.writes.iter().find(|(key, _)| &**key == b"mposition")?;
    let (words, _) = value.as_ref()?.as_chunks::<8>();
    // From feature level 7 on, the digest follows.
    let [index, term, leader, clock_ms, revision] = *words.first_chunk().expect("a whole position");
    Some(Commit {
        index: u64::from_be_bytes(index),
        term: u64::from_be_bytes(term),
        leader: u64::from_be_bytes(leader),
        clock_ms: u64::from_be_bytes(clock_ms),
        revision: u64::from_be_bytes(revision),
        batch,
    })
}
