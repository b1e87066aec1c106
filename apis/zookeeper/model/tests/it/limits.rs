//! The size of the tree and its limit, and how much one command may store.

use quorate_zookeeper::{Acl, Caller, Code, Command, Create, Id, Response, Write, flag, op};

use crate::member::{Member, create, create_with, delete, open_acl, set};

const LIMIT: u64 = 100_000;
const EXCEEDED: Result<Response<'static>, Code> = Err(Code::QuotaExceeded);

fn connect(member: &mut Member, bytes_max: u64) -> Caller {
    let mut caller = member.connect();
    caller.rules.bytes_max = Some(bytes_max);
    caller
}

/// A tree that has reached [`LIMIT`] exactly, with the nodes `/large` and `/small`.
fn full() -> (Member, Caller) {
    let mut member = Member::default();
    let caller = connect(&mut member, LIMIT);
    member.write_all(&caller, &[create("/large"), create("/small"), set("/large", b"")]);
    let rest = vec![0; (LIMIT - member.tree.figures().size_bytes) as usize];
    member.write(&caller, set("/large", &rest)).expect("it fits");
    assert_eq!(member.tree.figures().size_bytes, LIMIT);
    (member, caller)
}

/// An open ACL with a further entry of `len` bytes.
fn long_acl(len: usize) -> Vec<Acl> {
    [open_acl(), vec![Acl { permissions: 1, id: Id::new("sasl", &"x".repeat(len)) }]].concat()
}

fn set_acl(path: &str, acl: Vec<Acl>) -> Write<'_> {
    Write::SetAcl { path, acl, version: -1 }
}

/// Regression: no size statistic included ACLs, names and sessions.
#[test]
fn size_follows_the_records() {
    let mut member = Member::default();
    member.entry(&[Command::StartCompactTerm { unix_ms: 1_800_000_000_000 }]);
    let empty = member.tree.figures();
    let caller = connect(&mut member, u64::MAX);
    let path = format!("/{}", "n".repeat(20_000));
    let writes = [create(&path), set(&path, &[0; 30_000]), set_acl(&path, long_acl(40_000))];
    member.write_all(&caller, &writes);
    let figures = member.tree.figures();
    let stored: usize = member.records.values().map(Vec::len).sum();
    assert!(
        (figures.size_bytes - empty.size_bytes).abs_diff(stored as u64) < 100,
        "{figures:?}, {stored}"
    );
    assert!(figures.memory_bytes > figures.size_bytes);
    assert_eq!(member.restarted().tree.figures(), figures);
    member.write(&caller, delete(&path)).unwrap();
    member.entry(&[Command::CloseSession { session: caller.session, epoch: caller.epoch }]);
    assert_eq!(member.tree.figures(), empty);
}

#[test]
fn at_the_limit_only_writes_that_add_data_are_refused() {
    let (mut member, caller) = full();
    let figures = member.tree.figures();
    for write in [create("/new"), set("/small", &[0; 100]), set_acl("/small", long_acl(10))] {
        assert_eq!(member.write(&caller, write), EXCEEDED);
        assert_eq!((member.tree.figures(), member.notices.len()), (figures, 0));
    }
    let multi = Write::Multi(vec![set("/small", b"same"), create("/new")]);
    let failed = Response::Failed { len: 2, at: 1, code: Code::QuotaExceeded };
    assert_eq!(member.write(&caller, multi), Ok(failed));
    assert_eq!(member.write(&caller, create("/small")), Err(Code::NodeExists));

    // The same holds if the limit was lowered and the tree is far above it.
    let lower = connect(&mut member, 1);
    member.write(&lower, set("/small", b"same")).unwrap();
    member.write(&lower, set_acl("/small", open_acl())).unwrap();
    let exchange = Write::Multi(vec![create("/new"), delete("/large")]);
    assert!(matches!(member.write(&lower, exchange), Ok(Response::Multi(_))));
    member.write(&caller, create("/large")).unwrap();
    assert_eq!(member.restarted().tree.figures(), member.tree.figures());
}

#[test]
fn locks_and_elections_continue_at_the_limit() {
    let (mut member, greedy) = full();
    let lock = || create_with("/locks/lock-", flag::EPHEMERAL_SEQUENTIAL);
    member.write(&greedy, create_with("/locks", flag::CONTAINER)).unwrap();
    let taken = (0..1000).take_while(|_| member.write(&greedy, lock()).is_ok()).count();
    assert_eq!(taken, 256, "one session does not use up the reserve");

    let other = connect(&mut member, LIMIT);
    member.write(&other, lock()).unwrap();
    let election = vec![create_with("/controller", flag::EPHEMERAL), set("/small", b"10000")];
    assert!(matches!(member.write(&other, Write::Multi(election)), Ok(Response::Multi(_))));
    let data = Some(&[0; 2000][..]);
    let large = Create {
        op: op::CREATE,
        path: "/e",
        data,
        acl: open_acl(),
        flags: flag::EPHEMERAL,
        ttl_ms: -1,
    };
    assert_eq!(member.write(&other, Write::Create(large)), EXCEEDED);
}

#[test]
fn far_above_the_limit_a_bounded_number_of_locks_is_left() {
    let mut member = Member::default();
    let unlimited = connect(&mut member, u64::MAX);
    member.write(&unlimited, set("/", &vec![0; 2 << 20])).unwrap();
    let mut taken = 0;
    for _ in 0..6 {
        let caller = connect(&mut member, 1);
        let locks = vec![create_with("/lock-", flag::EPHEMERAL_SEQUENTIAL); 200];
        taken += member.write_all(&caller, &locks).iter().filter(|it| it.result.is_ok()).count();
    }
    assert_eq!(taken, 1024);
}

/// Regression: each small `setACL` copied the data of its node, and a command could contain any number of them.
#[test]
fn command_ends_after_it_has_rewritten_some_megabytes() {
    let mut member = Member::default();
    let caller = connect(&mut member, u64::MAX);
    member.write_all(&caller, &[create("/a"), set("/a", &vec![0; 1 << 20])]);
    let writes = vec![set_acl("/a", open_acl()); 20];
    assert_eq!(member.write_all(&caller, &writes).len(), 5);
    let mut without_limit = member.connect();
    without_limit.rules.bytes_max = None;
    assert_eq!(member.write_all(&without_limit, &writes).len(), 20, "as in release 0.3.0");
}

#[test]
fn bound_includes_the_identities_that_replace_auth() {
    let mut member = Member::default();
    let mut caller = member.connect();
    caller.ids.push(Id::new("digest", &format!("{}:x", "u".repeat(1000))));
    let acl = (1..=100).map(|permissions| Acl { permissions, id: Id::new("auth", "") });
    let write = set_acl("/", acl.collect());
    assert!(write.copied_ids_bytes(&caller.ids) > 100_000);
    // This needs no assertion, because `Member::entry` checks that the written records stay within the bound.
    member.write(&caller, write).unwrap();
    assert!(member.records.values().any(|record| record.len() > 100_000));
}
