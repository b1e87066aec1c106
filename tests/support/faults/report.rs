//! The summary of a fault test: requests, failures, and times without a successful write.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::time::Duration;

use super::fleet::NoSpace;
use super::schedule::Kind;
use crate::history::{Call, History, Op, Outcome};

/// Maximum number of failure reasons that are listed.
const REASONS_SHOWN: usize = 8;

/// The statistics of one run.
#[derive(Debug)]
pub struct Report {
    pub members: usize,
    pub seed: u64,
    /// The duration of faults and load.
    pub took: Duration,
    pub phases: usize,
    pub faults: BTreeMap<Kind, usize>,
    pub no_space: NoSpace,
    /// The longest time from the end of all faults to a successful write at every member.
    pub longest_recovery: Duration,
    pub operations: BTreeMap<&'static str, Counts>,
    /// The number of failures by error text.
    pub reasons: BTreeMap<String, usize>,
    pub watch_streams: usize,
    pub events: usize,
    /// The longest time without an acknowledged write, even while faults were active, and when that time began.
    pub longest_gap: (Duration, Duration),
}

/// The outcomes of the operations of one kind.
#[derive(Debug, Clone, Copy, Default)]
pub struct Counts {
    ok: usize,
    refused: usize,
    unsent: usize,
    unknown: usize,
}

impl Report {
    /// Adds the calls of `history`.
    pub fn read(&mut self, history: &History) {
        for call in &history.calls {
            let counts = self.operations.entry(kind(&call.op)).or_default();
            let (kind, text, count) = match &call.outcome {
                Outcome::Ok(_) => {
                    counts.ok += 1;
                    continue;
                }
                Outcome::Refused(text) => ("refused", text, &mut counts.refused),
                Outcome::Unsent(text) => ("unsent", text, &mut counts.unsent),
                Outcome::Unknown(text) => ("unknown", text, &mut counts.unknown),
            };
            *count += 1;
            *self.reasons.entry(format!("{kind}: {text}")).or_default() += 1;
        }
        let streams = history.watches.iter().flat_map(|watched| &watched.streams);
        self.watch_streams = streams.clone().count();
        let responses = streams.flat_map(|stream| &stream.responses);
        self.events = responses.map(|(_, response)| response.events.len()).sum();
        self.longest_gap = longest_gap(&history.calls);
    }
}

/// Whether a call is an acknowledged write that needed a majority. Keep-alives do not count, since a leader may answer
/// them alone.
pub fn is_acknowledged_write(call: &Call) -> bool {
    let is_keep_alive = matches!(call.op, Op::KeepAlive(_));
    matches!(call.outcome, Outcome::Ok(_)) && call.op.writes() && !is_keep_alive
}

fn longest_gap(calls: &[Call]) -> (Duration, Duration) {
    let writes = calls.iter().filter(|call| is_acknowledged_write(call));
    let mut times: Vec<Duration> = writes.map(|call| call.returned_at).collect();
    times.sort_unstable();
    let gaps = times.windows(2).map(|pair| (pair[1] - pair[0], pair[0]));
    gaps.max().unwrap_or_default()
}

fn kind(op: &Op) -> &'static str {
    match op {
        Op::Range(_) if op.is_serializable() => "read, serializable",
        Op::Range(range) if range.revision > 0 => "read, of the past",
        Op::Range(_) => "read, linearizable",
        Op::Put(_) => "put",
        Op::Delete(_) => "delete",
        Op::Txn(_) => "txn",
        Op::Compact(_) => "compact",
        Op::Grant(_) => "lease grant",
        Op::Revoke(_) => "lease revoke",
        Op::KeepAlive(_) => "lease keep-alive",
        Op::TimeToLive(_) => "lease time to live",
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let took = self.took.as_secs();
        let longest = self.longest_gap.0.as_secs_f64();
        let members = self.members;
        let seed = self.seed;
        let phases = self.phases;
        writeln!(f, "{members} members, {took} s, {phases} phases, QUORATE_SEED={seed}")?;
        writeln!(
            f,
            "  {:<22} {:>9} {:>9} {:>9} {:>9}",
            "operation", "done", "refused", "unsent", "unknown"
        )?;
        for (name, counts) in &self.operations {
            let Counts { ok, refused, unsent, unknown } = counts;
            writeln!(f, "  {name:<22} {ok:>9} {refused:>9} {unsent:>9} {unknown:>9}")?;
        }
        let mut reasons: Vec<_> = self.reasons.iter().collect();
        reasons.sort_by_key(|(_, count)| Reverse(**count));
        for (text, count) in reasons.into_iter().take(REASONS_SHOWN) {
            writeln!(f, "  {count:>9} {text}")?;
        }
        writeln!(f, "  watch: {} streams, {} events", self.watch_streams, self.events)?;
        let mut faults = String::new();
        for (kind, count) in &self.faults {
            write!(faults, "{}{kind} {count}", if faults.is_empty() { "" } else { ", " })?;
        }
        writeln!(f, "  faults: {faults}")?;
        let NoSpace { waited, ended } = self.no_space;
        writeln!(
            f,
            "  full disks: {waited} members waited for space, {ended} ended and came back"
        )?;
        writeln!(
            f,
            "  longest time without an acknowledged write: {longest:.1} s, faults of a majority included"
        )?;
        let recovery = self.longest_recovery.as_secs_f64();
        write!(
            f,
            "  longest time from the end of faults to a write at each member: {recovery:.1} s"
        )
    }
}
