//! A random test that compares watchers with a list of all events.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_state::{Event, EventKind};

use super::{Member, delete, put};
use crate::watch::{Delivery, Keys, WatchRequest, WatchStream};

/// Runs random changes, watchers, slow readers, compactions, snapshots and a busy worker thread. Every watcher must
/// receive exactly the applied events that match it, each before the progress notification that covers it. Some
/// scenarios delete history only when no watcher needs it. In those, a watcher that started at a readable revision must
/// never be canceled.
#[test]
#[ignore = "slow"]
fn random_watchers_receive_every_event_once_and_in_order() {
    let seed = std::env::var("QUORATE_SEED")
        .map_or_else(|_| fastrand::u64(..), |text| text.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut rng = fastrand::Rng::with_seed(seed);
    for _ in 0..60 {
        run_scenario(&mut rng);
    }
}

struct Received {
    keys: Keys,
    start: i64,
    /// The start revision was already compacted when the watcher was created.
    is_too_old: bool,
    /// The watcher starts at a past revision.
    is_past: bool,
    events: Vec<(i64, u32)>,
}

impl Received {
    /// Checks that the watcher has received all its events up to `revision`.
    fn compare(&self, all: &[Event], revision: i64) {
        let is_wanted = |event: &&Event| {
            (self.start..=revision).contains(&event.revision.main) && self.keys.contains(&event.key)
        };
        let wanted = all.iter().filter(is_wanted);
        let wanted: Vec<(i64, u32)> =
            wanted.map(|event| (event.revision.main, event.revision.sub)).collect();
        assert_eq!(self.events, wanted, "watcher of {:?} from {}", self.keys, self.start);
    }
}

struct Scenario {
    member: Arc<Member>,
    streams: Vec<WatchStream>,
    /// Whether history is deleted only when no watcher needs it.
    is_patient: bool,
    all: Vec<Event>,
    received: BTreeMap<(usize, i64), Received>,
}

fn random_key(rng: &mut fastrand::Rng) -> String {
    char::from(rng.u8(b'a'..b'h')).to_string()
}

fn run_scenario(rng: &mut fastrand::Rng) {
    let member = Member::new(rng.usize(0..4000), rng.usize(0..40));
    let streams = (0..3).map(|_| WatchStream::open(&member.hub, rng.usize(100..3000))).collect();
    let mut scenario = Scenario {
        member,
        streams,
        is_patient: rng.bool(),
        all: Vec::new(),
        received: BTreeMap::new(),
    };
    for _ in 0..300 {
        scenario.step(rng);
    }
    scenario.finish();
}

impl Scenario {
    fn step(&mut self, rng: &mut fastrand::Rng) {
        let member = Arc::clone(&self.member);
        match rng.u8(..20) {
            0..8 => {
                let bodies = (0..rng.usize(1..4)).map(|_| match rng.u8(..4) {
                    0 => delete(&random_key(rng), &random_key(rng)),
                    _ => put(&random_key(rng), "value"),
                });
                self.all.extend(member.change(bodies.collect()));
            }
            8 => {
                for _ in 0..rng.usize(1..4) {
                    self.all.extend(member.apply(vec![put(&random_key(rng), "unpublished")]));
                }
                member.omit();
            }
            9..12 => self.watch(rng),
            12 if rng.u8(..4) == 0 => {
                let now = member.now();
                member.compact(rng.i64(now.compact.max(0)..=now.current));
                if !self.is_patient || !member.needs_history() {
                    member.delete_history();
                }
            }
            12 => {
                let late = rng.u8(..3) > 0;
                member.is_busy.store(late, Relaxed);
                member.take_updates(if late { rng.usize(..9) } else { usize::MAX });
            }
            13 => self.streams[rng.usize(..3)].request_progress(member.now().current),
            14..16 => member.catch_up(),
            _ => {
                let stream = rng.usize(..3);
                for _ in 0..rng.usize(1..20) {
                    let Some(delivery) = self.streams[stream].try_next() else { break };
                    self.record(stream, delivery);
                }
            }
        }
    }

    fn watch(&mut self, rng: &mut fastrand::Rng) {
        let stream = rng.usize(..3);
        let end = if rng.bool() { String::new() } else { random_key(rng) };
        let from = random_key(rng);
        let Some(keys) = Keys::new(from.as_bytes(), end.as_bytes()) else { return };
        let now = self.member.now();
        let start = rng.i64(0..=now.current + 2);
        let request = WatchRequest::new(Some(keys.clone()), start).with_prev_kv(rng.bool());
        let created = self.streams[stream].create(request, now).unwrap();
        let start = if start == 0 { created.revision + 1 } else { start };
        let is_too_old = start < now.compact;
        let is_past = start <= now.current;
        let received = Received { keys, start, is_too_old, is_past, events: vec![] };
        self.received.insert((stream, created.id), received);
    }

    fn finish(mut self) {
        self.member.is_busy.store(false, Relaxed);
        self.member.take_updates(usize::MAX);
        for _ in 0..1000 {
            self.member.catch_up();
            for stream in 0..self.streams.len() {
                while let Some(delivery) = self.streams[stream].try_next() {
                    self.record(stream, delivery);
                }
            }
        }
        assert_eq!(self.member.feed.totals().slow_watchers, 0);
        self.received.values().for_each(|received| received.compare(&self.all, i64::MAX));
    }

    fn record(&mut self, stream: usize, delivery: Delivery) {
        match delivery {
            Delivery::Events { watch_id, revision, events, prev_after, .. } => {
                let received = self.received.get_mut(&(stream, watch_id)).unwrap();
                let oldest = self.member.state.lock().oldest_revision();
                for event in events.as_slice() {
                    let event = event.event();
                    let main = event.revision.main;
                    assert!(main <= revision);
                    received.events.push((main, event.revision.sub));
                    let is_plain =
                        event.is_create() || event.kind == EventKind::Put && event.version == 1;
                    let is_compacted = !self.is_patient && main <= oldest;
                    assert!(
                        main <= prev_after
                            || is_plain
                            || is_compacted
                            || event.prev.is_none()
                            || event.prev_kv.is_some()
                    );
                }
            }
            Delivery::Compacted { watch_id, compact_revision, .. } => {
                let received = self.received.remove(&(stream, watch_id)).unwrap();
                let has_begun = !received.is_past || !received.events.is_empty();
                let is_late = !has_begun && received.start < compact_revision;
                let may_end = received.is_too_old || is_late || !self.is_patient;
                assert!(may_end, "a watcher was canceled");
            }
            Delivery::Progress { revision, .. } => {
                let of_stream = self.received.iter().filter(|((number, _), _)| *number == stream);
                of_stream.for_each(|(_, received)| received.compare(&self.all, revision));
            }
        }
    }
}
