//! zxids fit into a double, unless the tree has already issued larger ones.

use quorate_zookeeper::{Caller, Command, Response, Write};

use crate::member::Member;

const NOW_MS: i64 = 1_800_000_000_000;

/// Starts a term, and returns the zxid of a first change in it.
fn first_zxid(member: &mut Member, unix_ms: i64) -> i64 {
    member.entry(&[Command::StartCompactTerm { unix_ms }]);
    member.connect().session
}

#[test]
fn zxids_of_a_new_tree_fit_into_a_double_whatever_the_clock() {
    let mut member = Member::default();
    let zxids = [0, NOW_MS, 5, i64::MAX, NOW_MS].map(|unix_ms| first_zxid(&mut member, unix_ms));
    assert!(zxids.is_sorted_by(|one, next| one < next), "{zxids:?}");
    assert!(zxids[4] < 1 << 53, "{zxids:?}");
}

#[test]
fn restored_tree_continues_above_the_zxids_that_it_lacks() {
    for start in
        [Command::StartTerm { unix_ms: NOW_MS }, Command::StartCompactTerm { unix_ms: NOW_MS }]
    {
        let mut member = Member::default();
        member.entry(&[start]);
        let mut restored = member.restarted();
        first_zxid(&mut member, NOW_MS + 1000);
        let last = (0..1000).map(|_| member.connect().session).max().unwrap();
        assert!(first_zxid(&mut restored, NOW_MS + 1001) > last);
    }
}

#[test]
fn wide_zxids_stay_wide() {
    let mut member = Member::default();
    member.entry(&[Command::StartTerm { unix_ms: NOW_MS }]);
    assert_eq!(first_zxid(&mut member, NOW_MS + 1), ((NOW_MS + 1) << 20) + 1);
}

#[test]
fn corrected_clock_changes_the_times_of_nodes_but_not_the_zxid() {
    let mut member = Member::default();
    let zxid = first_zxid(&mut member, NOW_MS - 3_600_000);
    member.entry(&[Command::SetClock { unix_ms: NOW_MS }]);
    let write = Write::SetData { path: "/", data: None, version: -1 };
    let reply = member.write_all(&Caller::default(), &[write]).remove(0);
    let Ok(Response::Stat(stat)) = reply.result else { panic!("{reply:?}") };
    assert!((NOW_MS..NOW_MS + 1000).contains(&stat.mtime_ms), "{stat:?}");
    assert_eq!(stat.mzxid, zxid + 1);
}
