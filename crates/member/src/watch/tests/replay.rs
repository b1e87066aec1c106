//! Watchers within a retention rule: they outlive compactions, or are canceled if an event is missing.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_proto::etcdserverpb::{LeaseGrantRequest, PutRequest};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::Change;
use quorate_proto::quorate::command::{RaiseLevel, RetentionChange};
use quorate_proto::quorate::operate::RetentionRule;
use quorate_state::level::LATEST;

use super::{Member, delete, deliveries, hub};
use crate::watch::{Delivery, Keys, WatchRequest, WatchStream};

/// A member that retains the keys that begin with `a`, and has the lease 1.
pub(super) fn retaining(window_bytes: usize) -> Arc<Member> {
    let member = Member::new(window_bytes, 0);
    let rule = RetentionRule { prefix: "a".into(), keep_seconds: 60, bytes_max: 0 };
    member.apply(vec![
        Body::RaiseLevel(RaiseLevel { level: LATEST.0, ..Default::default() }),
        Body::Retention(RetentionChange { change: Some(Change::Set(rule)) }),
        Body::LeaseGrant(LeaseGrantRequest { id: 1, ttl: 60 }),
    ]);
    member
}

impl Member {
    pub(super) fn put_leased(&self, key: &'static str) {
        let put = PutRequest { key: key.into(), lease: 1, ..Default::default() };
        self.change(vec![Body::Put(put)]);
    }

    pub(super) fn compact_all(&self) -> i64 {
        let last = self.put("z", "");
        self.compact(last);
        self.delete_history();
        last
    }

    pub(super) fn resume(&self, stream: &WatchStream, key: &str, start: i64) -> i64 {
        let request = WatchRequest::new(Keys::new(key.as_bytes(), b""), start);
        stream.create(request.with_prev_kv(true).with_replay(true), self.now()).unwrap().id
    }
}

/// The revision of each delivered event, and whether it comes with its previous pair.
fn events(stream: &WatchStream) -> Vec<(i64, bool)> {
    let mut all = Vec::new();
    while let Some(delivery) = stream.try_next() {
        let Delivery::Events { events, prev_after, .. } = delivery else { panic!("{delivery:?}") };
        for event in events.as_slice().iter().map(|it| it.event()) {
            let main = event.revision.main;
            all.push((main, main > prev_after && event.prev_kv.is_some()));
        }
    }
    all
}

#[test]
fn retained_events_are_followed_by_the_later_ones() {
    let member = retaining(0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    (2..10).for_each(|_| _ = member.put("a", ""));
    member.compact(8);
    member.delete_history();
    member.resume(&stream, "a", 3);
    member.catch_up();
    member.put("a", "");
    member.catch_up();
    assert_eq!(events(&stream), Vec::from_iter((3..=10).map(|main| (main, true))));
}

#[test]
fn watchers_of_one_range_are_judged_by_their_own_start() {
    for window_bytes in [0, 1 << 20] {
        let member = retaining(window_bytes);
        let stream = WatchStream::open(&member.hub, 1 << 20);
        member.put_leased("a");
        member.change(vec![delete("a", "")]);
        member.put("a", "");
        let compacted = member.compact_all();
        let [missed, late, quiet] = [2, 4, 5].map(|start| member.resume(&stream, "a", start));
        let outside = member.resume(&stream, "b", 4);
        member.catch_up();
        let mut got = deliveries(&stream);
        got.sort();
        assert_eq!(
            got,
            [
                (missed, -compacted, vec![]),
                (late, compacted, vec![4]),
                (outside, -compacted, vec![])
            ]
        );
        assert!(stream.cancel(quiet));
    }
}

#[test]
fn quiet_watchers_read_no_compacted_history() {
    let member = retaining(0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    (0..100).for_each(|number| _ = member.put(&format!("b{number}"), ""));
    member.compact_all();
    (0..2000).for_each(|number| _ = member.resume(&stream, &format!("a{number}"), 2));
    member.catch_up();
    assert_eq!((member.feed.totals().slow_watchers, member.scans.load(Relaxed)), (0, 0));
    assert_eq!(deliveries(&stream), []);
}

#[test]
fn slow_watcher_is_not_overtaken_by_a_compaction() {
    let member = retaining(0);
    let stream = WatchStream::open(&member.hub, 300);
    member.watch(&stream, "a", "", 0);
    (2..20).for_each(|_| _ = member.put("a", ""));
    member.compact_all();
    let mut all = Vec::new();
    while member.feed.totals().slow_watchers > 0 {
        member.catch_up();
        all.extend(events(&stream));
    }
    assert_eq!(all, Vec::from_iter((2..20).map(|main| (main, main > 2))));
}

#[test]
fn watcher_at_the_compact_revision_gets_the_previous_pair_if_it_is_retained() {
    let member = retaining(0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.put("a", "");
    member.compact(member.put("a", ""));
    member.resume(&stream, "a", 3);
    member.catch_up();
    assert_eq!(events(&stream), [(3, true)]);

    // Otherwise it starts as in etcd. Clients rely on that after a cancellation.
    member.put_leased("a2");
    member.put_leased("a2");
    member.compact(5);
    member.resume(&stream, "a2", 5);
    member.catch_up();
    assert_eq!(events(&stream), [(5, false)]);
}

#[test]
fn second_compaction_takes_no_previous_pair_from_a_resumed_watcher() {
    for window_bytes in [0, 1 << 20] {
        let member = retaining(window_bytes);
        let stream = WatchStream::open(&member.hub, 1 << 20);
        (2..=4).for_each(|_| _ = member.put("a", ""));
        member.compact(3);
        member.resume(&stream, "a", 2);
        let reads = member.hub.with(hub::Inner::plan_replay).unwrap().read(&*member).unwrap();
        member.hub.with(|inner| inner.take_replays(reads));
        member.compact(4);
        member.delete_history();
        member.catch_up();
        assert_eq!(events(&stream), [(2, false), (3, true), (4, true)]);
    }
}
