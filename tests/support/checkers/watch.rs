//! Checks the guarantees of watchers. Events are ordered, unique, atomic and gapless. Watchers can be resumed. Progress
//! notifications and previous key-value pairs (`prev_kv`) are correct.
//!
//! Every response, whether it has events or is a progress notification, means that its watcher has received everything
//! up to the header's revision. Source: etcd API guarantees of Watch; `WatchResponse` in etcd's rpc.proto.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use bytes::Bytes;
use quorate_proto::etcdserverpb::WatchResponse;
use quorate_proto::mvccpb::{Event, KeyValue};

use super::timeline::{Timeline, parts};
use super::{Verdict, Violation, show};
use crate::history::{History, Op, WatchedStream};
use crate::store::inside;

const SOURCE: &str =
    "etcd API guarantees: watches are ordered, unique, reliable, atomic, resumable, bookmarkable";

/// Checks all watchers.
pub fn check_history(history: &History, timeline: &Timeline) -> Verdict {
    let checker = Checker { timeline, prevs: prevs(timeline), compacted: compacted(history) };
    let mut verdict = Verdict::default();
    let mut events = 0;
    let mut streams = 0;
    for watched in &history.watches {
        for stream in &watched.streams {
            streams += 1;
            match checker.check(stream) {
                Ok(count) => events += count,
                Err(text) => {
                    let text = format!("watcher {} on {}: {text}", watched.watcher, name(stream));
                    let rule = "watch: events are complete, ordered, unique and atomic";
                    verdict.violations.push(Violation::new(rule, SOURCE, text));
                }
            }
        }
    }
    let watchers = history.watches.len();
    verdict.checked.push(format!("{events} events to {watchers} watchers on {streams} streams"));
    verdict
}

fn name(stream: &WatchedStream) -> String {
    let request = &stream.request;
    format!("{:?}..{:?} from {}", request.key, request.range_end, request.start_revision)
}

/// Returns a watcher's floor after `response` has arrived. The floor is the revision up to which the watcher has
/// received all events. The watcher is resumed at the revision after the floor.
///
/// If `response` reports that the watcher's next revision was compacted, the watcher skips ahead to the compact
/// revision.
pub fn advance(floor: i64, response: &WatchResponse) -> i64 {
    let header = response.header.as_ref().map_or(0, |header| header.revision);
    match response {
        WatchResponse { compact_revision, .. } if *compact_revision > 0 => {
            floor.max(compact_revision - 1)
        }
        // Responses that create or cancel a watcher do not show its progress.
        WatchResponse { created: true, .. } | WatchResponse { canceled: true, .. } => floor,
        WatchResponse { fragment: true, .. } => floor,
        _ => floor.max(header),
    }
}

/// The previous pair of each changed key, by revision.
fn prevs(timeline: &Timeline) -> BTreeMap<(i64, Bytes), KeyValue> {
    let mut store = timeline.start();
    let mut prevs = BTreeMap::new();
    for (&revision, events) in timeline.events() {
        for event in events {
            let key = parts(event).0;
            if let Some(before) = store.pairs.get(key) {
                prevs.entry((revision, key.clone())).or_insert_with(|| before.clone());
            }
        }
        store.apply(revision, events);
    }
    prevs
}

/// The revisions that clients asked to compact to. The events of these revisions may have lost their previous pairs.
fn compacted(history: &History) -> Vec<i64> {
    let compactions = history.calls.iter().filter_map(|call| match &call.op {
        Op::Compact(compact) => Some(compact.revision),
        _ => None,
    });
    let mut compacted: Vec<i64> = compactions.collect();
    compacted.sort_unstable();
    compacted
}

struct Checker<'t> {
    timeline: &'t Timeline,
    prevs: BTreeMap<(i64, Bytes), KeyValue>,
    compacted: Vec<i64>,
}

impl Checker<'_> {
    /// Checks one stream, and returns the number of its events.
    fn check(&self, stream: &WatchedStream) -> Result<usize, String> {
        let mut floor = stream.request.start_revision - 1;
        let mut count = 0;
        // If a revision is sent in fragments, this collects its events until the last fragment arrives.
        let mut gathered: Vec<Event> = Vec::new();
        for (at, response) in &stream.responses {
            let header = response.header.as_ref().ok_or("a response without a header")?.revision;
            if response.created {
                if stream.request.start_revision == 0 {
                    floor = header;
                }
                continue;
            }
            if response.compact_revision > 0 {
                let compact = response.compact_revision;
                let next = floor + 1;
                let why = "canceled by a compaction although nothing it needs is gone";
                let is_due = next < compact && self.compacted.contains(&compact);
                return if is_due { Ok(count) } else { Err(format!("{why}: {next}, {compact}")) };
            }
            if response.canceled {
                return Ok(count);
            }
            gathered.extend(response.events.iter().cloned());
            if response.fragment {
                continue;
            }
            if header < floor {
                return Err(format!("at {at:?} back from {floor} to header {header}"));
            }
            count += gathered.len();
            self.check_span(stream, &gathered, floor + 1..=header)
                .map_err(|text| format!("at {at:?}, header {header}: {text}"))?;
            gathered.clear();
            floor = header;
        }
        Ok(count)
    }

    /// Checks that the watcher received all its events in these revisions, and no others.
    fn check_span(
        &self,
        stream: &WatchedStream,
        events: &[Event],
        span: RangeInclusive<i64>,
    ) -> Result<(), String> {
        let request = &stream.request;
        let wants = |event: &&Event| {
            inside(parts(event).0, &request.key, &request.range_end)
                && !request.filters.contains(&event.r#type)
        };
        // Skip revisions that no watcher of all keys received: `Timeline::of` reports them as undecided.
        let known = *span.start()..=(*span.end()).min(self.timeline.last());
        let happened: Vec<&Event> = match known.is_empty() {
            true => Vec::new(),
            false => self.timeline.events().range(known).flat_map(|(_, events)| events).collect(),
        };
        let mut wanted = happened.into_iter().filter(wants);
        let mut seen = events.iter().filter(|event| parts(event).1 <= self.timeline.last());
        loop {
            match (wanted.next(), seen.next()) {
                (None, None) => return Ok(()),
                (Some(wanted), Some(seen))
                    if (wanted.r#type, &wanted.kv) == (seen.r#type, &seen.kv) =>
                {
                    self.check_prev(stream, seen)?;
                }
                (wanted, seen) => {
                    return Err(format!(
                        "{} should have come, not {}",
                        show::events(wanted),
                        show::events(seen)
                    ));
                }
            }
        }
    }

    fn check_prev(&self, stream: &WatchedStream, event: &Event) -> Result<(), String> {
        let (key, revision) = parts(event);
        let before = self.prevs.get(&(revision, key.clone()));
        let is_wanted = stream.request.prev_kv;
        match (&event.prev_kv, before) {
            (Some(prev), Some(before)) if is_wanted && prev == before => Ok(()),
            (None, None) => Ok(()),
            (None, Some(_)) if !is_wanted => Ok(()),
            // A compaction at this revision may have removed the previous pair.
            (None, Some(_)) if self.compacted.contains(&revision) => Ok(()),
            _ => {
                let before = before.map(show::pair);
                Err(format!("the pair before {} was {before:?}", show::events([event])))
            }
        }
    }
}
