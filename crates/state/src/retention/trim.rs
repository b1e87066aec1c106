//! Finds the retained history that exceeds the period or the size of its rule.
//!
//! The leader scans the index in steps, and proposes the result. So applying a compaction or a trim costs the same
//! however much is retained. Only versions that a compaction would have removed count, each with its key, its value,
//! its message and about 80 bytes. It scans after each compaction, and every ten minutes or hundredth of the period,
//! whichever is shorter.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ops::Deref;

use quorate_proto::quorate::operate::{Moment, RetentionRule, RetentionStatus};

use super::table::keeps_history;
use crate::State;
use crate::kv::key_range::prefix_end;
use crate::kv::key_scan::KeyScan;
use crate::mvcc::entry::Entry;

/// What a version takes besides its pair: its place in the index, and its stamp.
pub(super) const VERSION_OVERHEAD_BYTES: u64 = 64;

/// The result of [`plan_trim`].
#[derive(Debug)]
pub struct Trim {
    /// The oldest state to keep; `None` if nothing has to go.
    pub oldest: Option<Moment>,
    /// Whether the size of the rule ends the history before its period does.
    pub is_early: bool,
    /// The rule's history after the trim.
    pub status: RetentionStatus,
}

/// A version that only its rule keeps.
#[derive(Debug, Clone, Copy)]
pub(super) struct Retained {
    /// The revision that has overwritten or deleted it.
    pub(super) end: i64,
    pub(super) bytes: u64,
}

/// Visits the versions that `rule` retains in the range of `keys`, in key order. Calls `lock` for each step.
pub(super) fn scan<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    rule: &RetentionRule,
    mut keys: KeyScan,
    mut visit: impl FnMut(&State, &[u8], Retained),
) {
    while !keys.is_done() {
        let state = lock();
        let Ok(()) = keys.step(&state.index, |entry| {
            let visit = |version| visit(&state, entry.key(), version);
            Ok::<_, Infallible>(1 + visit_retained(&state, rule, entry, visit))
        });
    }
}

/// Visits the versions of `entry` that `rule` retains. Returns how many were examined.
fn visit_retained(
    state: &State,
    rule: &RetentionRule,
    entry: &Entry,
    mut visit: impl FnMut(Retained),
) -> usize {
    let main = state.compact_revision();
    if entry.versions().nth(1).is_none() || !state.retention.applies(rule, entry.key()) {
        return 0;
    }
    let oldest = state.retention.oldest_kept(entry.key(), main);
    let mut examined = 0;
    let with_next = entry.versions().zip(entry.versions().skip(1));
    for (version, next) in with_next.take_while(|(_, next)| next.main <= main) {
        examined += 1;
        if version.is_permanent() && next.main > oldest {
            let kept = [Some(version), Some(next).filter(|next| !next.is_permanent())];
            let sizes = kept.iter().flatten().map(|it| {
                u64::from(it.len) + state.stamps.messages.bytes_of(it.main) + VERSION_OVERHEAD_BYTES
            });
            visit(Retained { end: next.main, bytes: sizes.sum() });
        }
    }
    examined
}

/// The newest versions that fit into a size.
#[derive(Debug)]
pub(super) struct Newest {
    bytes_max: u64,
    /// The size of the versions that each revision has overwritten or deleted.
    by_end: BTreeMap<i64, u64>,
    pub(super) bytes: u64,
    /// The versions that have ended up to this revision are given up; 0 for none.
    pub(super) trimmed: i64,
}

impl Newest {
    pub(super) fn within(bytes_max: u64) -> Newest {
        Newest { bytes_max, by_end: BTreeMap::new(), bytes: 0, trimmed: 0 }
    }

    pub(super) fn add(&mut self, version: Retained) {
        if version.end <= self.trimmed {
            return;
        }
        *self.by_end.entry(version.end).or_default() += version.bytes;
        self.bytes += version.bytes;
        while self.bytes > self.bytes_max {
            self.drop_oldest();
        }
    }

    fn drop_oldest(&mut self) {
        let (end, bytes) = self.by_end.pop_first().expect("a version is left");
        self.trimmed = end;
        self.bytes -= bytes;
    }

    /// The oldest state that is left; `None` if no version was given up.
    pub(super) fn oldest(&self, state: &State) -> Option<Moment> {
        let revision = self.trimmed;
        (revision > 0).then(|| Moment { revision, time_unix_ms: time_of(state, revision) })
    }
}

/// The time of `revision`; 0 if it has no stamp.
fn time_of(state: &State, revision: i64) -> u64 {
    state.stamps.get(revision).map_or(0, |(unix_ms, _)| unix_ms)
}

/// The start of the period for which a rule keeps versions.
#[derive(Debug, Clone, Copy)]
pub(super) struct Period {
    start_ms: u64,
    /// The last revision with a stamp from before the period.
    last_expired: i64,
}

impl Period {
    pub(super) fn of(state: &State, rule: &RetentionRule, unix_ms: u64) -> Period {
        let start_ms = unix_ms.saturating_sub(rule.keep_seconds.saturating_mul(1000));
        Period { start_ms, last_expired: state.stamps.last_by(start_ms).unwrap_or(0) }
    }

    /// Whether `revision` precedes the period. A revision without a stamp expires together with a later one. The others
    /// are judged by their own stamps, because a later revision may have been written while the clocks were behind.
    pub(super) fn is_expired(self, state: &State, revision: i64) -> bool {
        revision <= self.last_expired && time_of(state, revision) <= self.start_ms
    }
}

/// Finds the oldest state that `rule` can keep for all its keys at the time of day `unix_ms`. Calls `lock` for each step.
pub fn plan_trim<S: Deref<Target = State>>(
    lock: &impl Fn() -> S,
    rule: RetentionRule,
    unix_ms: u64,
) -> Trim {
    if !keeps_history(&rule) {
        let oldest = Some(lock().oldest_moment());
        let status = RetentionStatus { rule: Some(rule), bytes: 0, oldest };
        return Trim { oldest: None, is_early: false, status };
    }
    let mut newest = Newest::within(rule.bytes_max);
    let keys = KeyScan::new(&rule.prefix, &prefix_end(&rule.prefix));
    scan(lock, &rule, keys, |_, _, version| newest.add(version));

    let state = &*lock();
    let period = Period::of(state, &rule, unix_ms);
    let is_early = newest.trimmed > 0 && !period.is_expired(state, newest.trimmed);
    let ends: Vec<i64> = newest.by_end.range(..=period.last_expired).map(|(end, _)| *end).collect();
    for _ in 0..ends.partition_point(|end| period.is_expired(state, *end)) {
        newest.drop_oldest();
    }
    // Also move past the evictions that have expired, so that their spans are merged again.
    let first_kept = newest.by_end.keys().next().copied().unwrap_or(i64::MAX);
    let is_over =
        |it: &Moment| (1..=period.start_ms).contains(&it.time_unix_ms) && it.revision < first_kept;
    // The same goes for a user's purges, whose spans spell the purged keys.
    let purges = state.retention.purges(&rule);
    let expired = state.retention.evictions(&rule).chain(purges).filter(is_over);
    let oldest = expired.chain(newest.oldest(state)).max_by_key(|it| it.revision);

    let before = state.retention.oldest_of_rule(&rule);
    let after = oldest.filter(|it| it.revision > before.revision).unwrap_or(before);
    let status = RetentionStatus { rule: Some(rule), bytes: newest.bytes, oldest: Some(after) };
    Trim { oldest, is_early, status }
}
