//! An unsynced watcher is served within a few steps, however many others arrive after it.

use super::replay::retaining;
use super::{Member, delete, deliveries};
use crate::watch::catch_up::{ReadStart, WATCH_CHUNK_WATCHERS_MAX};
use crate::watch::{WatchStream, hub};

/// Asserts that the watcher of `create` soon gets an event, although the watchers of `retry` are replaced after each
/// `step`. They were there first, so they have the lowest slots.
fn assert_served(
    member: &Member,
    retry: impl Fn(&WatchStream) -> Vec<i64>,
    create: impl Fn(&WatchStream) -> i64,
    mut step: impl FnMut(),
) {
    let [others, stream] = [(); 2].map(|()| WatchStream::open(&member.hub, 1 << 30));
    let mut ids = retry(&others);
    create(&stream);
    let is_served = (0..4).any(|_| {
        step();
        deliveries(&others);
        ids.iter().for_each(|id| _ = others.cancel(*id));
        ids = retry(&others);
        deliveries(&stream).iter().any(|(_, _, events)| !events.is_empty())
    });
    assert!(is_served);
}

/// Regression: each plan began with the lowest key and the lowest slots, and each read with the lowest revision.
#[test]
fn watches_that_cannot_resume_do_not_starve_one_that_can() {
    for (retried, count) in [("a1", 1), ("a1", WATCH_CHUNK_WATCHERS_MAX), ("a2", 1)] {
        let member = retaining(0);
        for key in ["a1", "a2"] {
            member.put_leased(key);
            member.change(vec![delete(key, "")]);
        }
        let changed = member.put("a2", "");
        member.compact_all();
        let retry =
            |stream: &_| Vec::from_iter((0..count).map(|_| member.resume(stream, retried, 2)));
        assert_served(
            &member,
            retry,
            |stream| member.resume(stream, "a2", changed),
            || {
                let mut reads =
                    member.hub.with(hub::Inner::plan_replay).unwrap().read(&*member).unwrap();
                // The first read has used up the time of the plan.
                reads.truncate(1);
                member.hub.with(|inner| inner.take_replays(reads));
            },
        );
    }
}

#[test]
fn watchers_that_are_further_behind_do_not_starve_one_in_the_window() {
    for count in [1, WATCH_CHUNK_WATCHERS_MAX] {
        let member = Member::new(1 << 30, 1 << 30);
        // The window is small unless something is watched.
        let idle = WatchStream::open(&member.hub, 1 << 20);
        member.watch(&idle, "d", "", 0);
        let large = "x".repeat(quorate_base::limits::WATCH_CHUNK_BYTES_MAX);
        (0..3).for_each(|_| _ = member.put("b", &large));
        let changed = member.put("a", "");
        let retry =
            |stream: &_| Vec::from_iter((0..count).map(|_| member.watch(stream, "c", "", 2)));
        assert_served(
            &member,
            retry,
            |stream| member.watch(stream, "a", "", changed),
            || {
                member.hub.with(hub::Inner::catch_up_recent);
            },
        );
    }
}

#[test]
fn watchers_at_both_ends_do_not_starve_one_in_the_storage() {
    let member = Member::new(0, 0);
    let revisions = Vec::from_iter((0..60).map(|_| member.put("a", "")));
    let retry =
        |stream: &_| [0, 59].map(|at| member.watch(stream, "a", "", revisions[at])).to_vec();
    let mut turns = ReadStart::TURNS;
    assert_served(
        &member,
        retry,
        |stream| member.watch(stream, "a", "", revisions[58]),
        || {
            turns.rotate_left(1);
            let plan = member.hub.with(|inner| inner.plan_read(turns[0])).unwrap();
            let read = plan.read(&*member).unwrap();
            member.hub.with(|inner| inner.take_read(&plan, read));
        },
    );
}
