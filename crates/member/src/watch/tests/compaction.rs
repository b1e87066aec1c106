//! Watchers and compaction: watchers that keep up are not canceled, even if all history is compacted.

use super::{Member, delete, deliveries, put};
use crate::watch::{Delivery, WatchStream};

#[test]
fn compaction_cancels_watchers_that_need_removed_events() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    for _ in 0..5 {
        member.put("a", "");
    }
    let lagging = member.watch(&stream, "a", "", 2);
    member.compact(4);
    member.delete_history();
    let gone = member.watch(&stream, "a", "", 3);
    let exact = member.watch(&stream, "a", "", 4);
    member.catch_up();
    let mut got = deliveries(&stream);
    got.sort();
    assert_eq!(got, [(lagging, -4, vec![]), (gone, -4, vec![]), (exact, 6, vec![4, 5, 6])]);
    assert!(stream.cancel(gone), "as in etcd, the id stays in use until the client cancels it");
    assert!(!stream.cancel(gone), "the id is free after that");
    assert_eq!(member.feed.totals().watchers, 1);
}

/// Regression: a client waited for a compaction on one member, and then created a watcher on a lagging member. That
/// member delivered the compacted events.
#[test]
fn new_watcher_below_a_compaction_is_canceled_before_the_deletion() {
    let member = Member::new(0, 1 << 20);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    for _ in 0..5 {
        member.put("a", "");
    }
    let late = member.watch(&stream, "a", "", 2);
    member.compact(4);
    member.catch_up();
    assert_eq!(deliveries(&stream), [(late, -4, vec![])]);
}

/// Regression: a large deletion of keys was published without its events, so the watchers had to catch up in groups. A
/// compaction then canceled the watchers of all groups but the first.
#[test]
fn deletion_of_history_waits_for_all_watchers() {
    const KEYS: i64 = 20_001;
    let member = Member::new(1 << 20, 1 << 20);
    member.apply((0..KEYS).map(|number| put(&format!("b{number}"), "")).collect());
    member.omit();
    let stream = WatchStream::open(&member.hub, 1 << 20);
    let ids: Vec<i64> = (0..1100).map(|_| member.watch(&stream, "a", "", 0)).collect();
    assert_eq!(member.apply(vec![delete("b", "c")]), []);
    member.omit();
    let last = member.put("a", "");
    member.compact(last);
    assert!(member.needs_history());
    member.catch_up();
    assert!(!member.needs_history());
    member.delete_history();
    let mut got = deliveries(&stream);
    got.sort();
    let expected: Vec<_> = ids.into_iter().map(|id| (id, last, vec![last])).collect();
    assert_eq!(got, expected);
}

/// Regression: a compaction canceled watchers that were not behind, if they needed a previous pair from the storage.
#[test]
fn events_in_the_window_are_delivered_without_compacted_pairs() {
    let member = Member::new(1 << 20, 0);
    let stream = WatchStream::open(&member.hub, 1 << 20);
    member.put("a", "2");
    member.watch(&stream, "a", "", 0);
    member.put("a", "3");
    member.put("a", "4");
    member.compact(4);
    member.delete_history();
    member.put("a", "5");
    member.catch_up();
    let mut got = Vec::new();
    while let Some(delivery) = stream.try_next() {
        let Delivery::Events { events, .. } = delivery else { panic!("{delivery:?}") };
        let event = |event: &super::SharedEvent| {
            (event.event().revision.main, event.event().prev_kv.is_some())
        };
        got.extend(events.as_slice().iter().map(event));
    }
    assert_eq!(got, [(3, false), (4, false), (5, true)]);
}

/// A client that does not read must not hold up the deletion of history for long.
#[test]
fn blocked_watchers_can_be_excluded() {
    let member = Member::new(1 << 20, 1 << 20);
    let stream = WatchStream::open(&member.hub, 300);
    member.watch(&stream, "a", "", 0);
    let revisions: Vec<i64> = (0..20).map(|_| member.put("a", "")).collect();
    let last = revisions[19];
    assert!(member.hub.needs_history(0, last, true));
    assert!(!member.hub.needs_history(0, last, false));
    while !deliveries(&stream).is_empty() {
        member.catch_up();
    }
    assert!(!member.hub.needs_history(0, last, true));
}
