//! Finds the retained history that exceeds the period or the size of its rule.
//!
//! The leader scans the index in steps, and proposes the result. So applying a compaction or a trim costs the same
//! however much is retained. Only versions that a compaction would have removed count.

use std::collections::BTreeMap;
use std::convert::Infallible;

use quorate_proto::quorate::operate::{Moment, RetentionRule, RetentionStatus};

use super::table::prefix_end;
use crate::State;
use crate::kv::key_scan::KeyScan;
use crate::mvcc::entry::Entry;

/// What a version takes besides its pair: its place in the index, and its stamp.
const VERSION_OVERHEAD_BYTES: u64 = 64;

/// A scan of the history that one rule retains.
#[derive(Debug)]
pub struct TrimPlan {
    scan: KeyScan,
    usage: Usage,
}

/// The newest versions that fit into the size of a rule.
#[derive(Debug)]
struct Usage {
    rule: RetentionRule,
    /// The size of the versions that each revision has overwritten or deleted.
    by_end: BTreeMap<i64, u64>,
    bytes: u64,
    /// The versions that have ended up to this revision are given up; 0 for none.
    trimmed: i64,
}

/// The result of a [`TrimPlan`].
#[derive(Debug)]
pub struct Trim {
    /// The oldest state to keep; `None` if nothing has to go.
    pub oldest: Option<Moment>,
    /// The rule's history after the trim.
    pub status: RetentionStatus,
}

impl Usage {
    /// Adds the versions of `entry`. Returns how many were examined.
    fn add(&mut self, state: &State, entry: &Entry) -> usize {
        let main = state.compact_revision();
        if entry.versions().nth(1).is_none() || !state.retention.applies(&self.rule, entry.key()) {
            return 0;
        }
        let oldest = state.retention.oldest_kept(entry.key(), main);
        let mut examined = 0;
        let with_next = entry.versions().zip(entry.versions().skip(1));
        for (version, next) in with_next.take_while(|(_, next)| next.main <= main) {
            examined += 1;
            if !version.is_permanent() || next.main <= oldest.max(self.trimmed) {
                continue;
            }
            let kept = [Some(version), Some(next).filter(|next| !next.is_permanent())];
            let bytes: u64 =
                kept.iter().flatten().map(|it| u64::from(it.len) + VERSION_OVERHEAD_BYTES).sum();
            *self.by_end.entry(next.main).or_default() += bytes;
            self.bytes += bytes;
            while self.bytes > self.rule.bytes_max {
                self.drop_oldest();
            }
        }
        examined
    }

    fn drop_oldest(&mut self) {
        let (end, bytes) = self.by_end.pop_first().expect("a version is left");
        self.trimmed = end;
        self.bytes -= bytes;
    }
}

impl TrimPlan {
    /// Starts the plan for `rule`.
    pub fn new(rule: RetentionRule) -> TrimPlan {
        let scan = KeyScan::new(&rule.prefix, &prefix_end(&rule.prefix));
        TrimPlan { scan, usage: Usage { rule, by_end: BTreeMap::new(), bytes: 0, trimmed: 0 } }
    }

    /// Scans more keys. Returns whether the plan is complete.
    pub fn step(&mut self, state: &State) -> bool {
        let add = |entry: &Entry| Ok::<_, Infallible>(1 + self.usage.add(state, entry));
        let Ok(()) = self.scan.step(&state.index, add);
        self.scan.is_done()
    }

    /// The result of a complete plan at the time of day `unix_ms`.
    pub fn finish(self, state: &State, unix_ms: u64) -> Trim {
        let mut usage = self.usage;
        let start_ms = unix_ms.saturating_sub(usage.rule.keep_seconds.saturating_mul(1000));
        let time_of = |revision| state.stamps.get(revision).map_or(0, |(unix_ms, _)| unix_ms);
        // A revision without a stamp expires together with a later one. The others are judged by their own stamps,
        // because a later revision may have been written while the clocks were behind.
        let last = state.stamps.last_by(start_ms).unwrap_or(0);
        let ends: Vec<i64> = usage.by_end.range(..=last).map(|(end, _)| *end).collect();
        for _ in 0..ends.partition_point(|end| time_of(*end) <= start_ms) {
            usage.drop_oldest();
        }
        let Usage { rule, bytes, trimmed, .. } = usage;
        let oldest =
            (trimmed > 0).then(|| Moment { revision: trimmed, time_unix_ms: time_of(trimmed) });
        let before = state.retention.oldest_of_rule(&rule);
        let after = oldest.filter(|it| it.revision > before.revision).unwrap_or(before);
        Trim { oldest, status: RetentionStatus { rule: Some(rule), bytes, oldest: Some(after) } }
    }
}
