//! A member whose data lists no other: it serves unless another cluster has a member at its address.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER`, `ETCDUTL` | etcd's programs, whose data directories are taken over |

use std::fs;
use std::path::{Path, PathBuf};

use quorate_proto::etcdserverpb::RangeRequest;
use support::client::{channel, get, kv, put};
use support::cluster::{Cluster, status};
use support::program::output;
use support::server::{MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use support::wait::until_true;

use super::formations::{
    EXISTING, Machines, SET_ASIDE, TIMEOUT, assert_refuses, assert_serve, stop, write,
};
use super::members::add;

const READY: &str = "ready to serve client requests";
const KEPT_OUT: &str = "kept out, because it would serve a second cluster";
const LISTED: &str = "has other data, and lists";
const SILENT: &str = "lists others that do not respond";
const DIFFERS: &str = "--initial-cluster differs from the members in the data";

/// Grows a cluster from the first machine to all three, as kubeadm does. The first one then lists only itself.
async fn grow(machines: &Machines, flags: &[&str]) -> Vec<Server> {
    let mut members = vec![machines.start_with(0, 0..1, flags)];
    members[0].until_ready().await;
    write(&members[0], "grown").await;
    for at in 1..3 {
        add(&members[0], &machines.all[at], false).await.expect("it is added");
        members.push(machines.start_with(at, 0..at + 1, &[flags, &[EXISTING]].concat()));
        members[at].until_ready().await;
    }
    members
}

/// Makes the last of `members` the leader. That also shows that its vote counts.
async fn make_last_lead(members: Vec<Server>) -> Vec<Server> {
    let cluster = Cluster { members };
    cluster.make_leader(cluster.members.len() - 1).await;
    cluster.members
}

/// Replaces the data of the first machine by a snapshot that is restored for it alone.
fn restore_first(machines: &Machines) {
    machines.wipe(0);
    output(&mut machines.restore_command(0, 0..1));
}

async fn assert_kept_out(member: &Server) {
    member.until_line(KEPT_OUT, TIMEOUT).await;
    until_true("it refuses stale reads", async || {
        let read = RangeRequest { serializable: true, ..get("a") };
        let result = kv(channel(member.endpoint(), TIMEOUT)).range(read).await;
        result.is_err_and(|status| status.message().contains(KEPT_OUT))
    })
    .await;
}

/// Restores the first member of a grown cluster with its own flags, while that cluster is down. The cluster runs
/// `machines.program` with `flags`.
pub(crate) async fn assert_restored_member_is_kept_out(mut machines: Machines, flags: &[&str]) {
    let mut others = make_last_lead(grow(&machines, flags).await).await;
    for member in &mut others {
        member.kill().await;
    }
    others.remove(0);
    restore_first(&machines);
    machines.program = program_under_test();
    assert_serve(&mut [machines.start_with(0, 0..1, flags)], &["saved"]).await;
    others.iter_mut().for_each(Server::restart);
    assert_serve(&mut others, &["grown"]).await;
    for _ in 0..2 {
        let restored = machines.start_with(0, 0..1, flags);
        assert_kept_out(&restored).await;
        assert_eq!(restored.line(READY), None);
    }
    assert_serve(&mut others, &["grown"]).await;
    drop(others);
    assert_serve(&mut [machines.start_with(0, 0..1, flags)], &["saved"]).await;
}

/// Regression: the member served beside the cluster that still listed it.
#[tokio::test]
#[ignore = "slow"]
async fn restored_member_is_kept_out_of_the_cluster_that_calls_it() {
    assert_restored_member_is_kept_out(Machines::new(&program_under_test()).await, &[]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_restored_by_etcdutl_is_kept_out_of_a_cluster_with_other_ids() {
    let Some(etcdutl) = oracle("ETCDUTL") else { return };
    let mut machines = Machines::new(&program_under_test()).await;
    machines.ctl = etcdutl.into();
    assert_restored_member_is_kept_out(machines, &["--initial-cluster-token=other"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn restore_for_one_member_is_set_aside_if_its_cluster_calls() {
    let machines = Machines::new(&program_under_test()).await;
    let mut others = make_last_lead(grow(&machines, &[]).await).await;
    others.remove(0).kill().await;
    restore_first(&machines);
    assert_refuses(machines.start_with(0, 0..1, &[]), SET_ASIDE).await;
    assert_refuses(machines.start_with(0, 0..1, &[]), "has already been bootstrapped").await;
    assert_serve(&mut others, &["grown"]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn serving_member_is_kept_out_once_another_cluster_adds_it() {
    let machines = Machines::new(&program_under_test()).await;
    let mut members = [0, 1].map(|at| machines.start_with(at, at..at + 1, &[]));
    assert_serve(&mut members, &[]).await;
    add(&members[0], &machines.all[1], false).await.expect("it is added");
    assert_kept_out(&members[1]).await;
    assert_serve(&mut members[..1], &[]).await;
}

/// Regression: the member was kept out, because the outdated name of another cluster's member led to its address.
#[tokio::test]
#[ignore = "slow"]
async fn call_to_another_name_stops_no_member() {
    let machines = Machines::new(&program_under_test()).await;
    let mut members = [0, 1].map(|at| machines.start_with(at, at..at + 1, &[]));
    assert_serve(&mut members, &[]).await;
    let mut outdated = machines.all[1].clone();
    outdated.peer_url = outdated.peer_url.replace("127.0.0.1", "localhost");
    add(&members[0], &outdated, false).await.expect("it is added");
    members[1].until_line("another cluster has called this member by mistake", TIMEOUT).await;
    for member in &members {
        write(member, "served").await;
    }
    assert_serve(&mut members, &["served"]).await;
    assert_eq!(members[1].line("move its data directory aside"), None);
}

/// The leader of a grown cluster of `machines.program` is its only member that still runs.
pub(crate) async fn assert_forgotten_leader_stops_no_member(mut machines: Machines) {
    let mut members = make_last_lead(grow(&machines, &[]).await).await;
    let forgotten = members.remove(2);
    drop(members);
    restore_first(&machines);
    machines.program = program_under_test();
    let mut restored = [machines.start_with(0, 0..1, &[])];
    assert_serve(&mut restored, &["saved"]).await;
    stop(&mut restored[0]).await;
    restored[0].restart();
    assert_serve(&mut restored, &["saved"]).await;
    restored[0].until_line("another incarnation of this cluster", TIMEOUT).await;
    drop(forgotten);
}

#[tokio::test]
#[ignore = "slow"]
async fn forgotten_leader_without_a_majority_stops_no_member() {
    assert_forgotten_leader_stops_no_member(Machines::new(&program_under_test()).await).await;
}

/// Regression: the member followed the leader with a log of its own, never responded, and caused elections.
#[tokio::test]
#[ignore = "slow"]
async fn first_member_with_an_empty_disk_stops_and_disturbs_no_other() {
    let machines = Machines::new(&program_under_test()).await;
    let mut others = grow(&machines, &[]).await;
    stop(&mut others.remove(0)).await;
    write(&others[0], "later").await;
    let term = async || status(others[0].endpoint()).await.expect("a status").raft_term;
    let before = term().await;
    for _ in 0..3 {
        machines.wipe(0);
        // The reason depends on whether the first call arrives before raft starts.
        let reasons = ["has already been bootstrapped", "older than the cluster"];
        let mut member = machines.start_with(0, 0..1, &[]);
        assert_eq!(member.until_exit(TIMEOUT).await.code(), Some(1));
        member.until_silent().await;
        assert!(reasons.iter().any(|reason| member.line(reason).is_some()));
    }
    assert_eq!(term().await, before);
}

/// Regression: the member refused its own data, because the flags yielded another id.
#[tokio::test]
#[ignore = "slow"]
async fn single_member_starts_at_a_new_address() {
    let mut machines = Machines::new(&program_under_test()).await;
    let mut member = machines.start_with(0, 0..1, &[]);
    member.until_ready().await;
    write(&member, "kept").await;
    stop(&mut member).await;
    for name in ["a", "renamed"] {
        let data_dir = machines.dir(0);
        machines.all[0] = MemberAddresses::free(name);
        fs::rename(data_dir, machines.dir(0)).unwrap();
        let mut moved = [machines.start_with(0, 0..1, &["--initial-cluster-token=other"])];
        assert_serve(&mut moved, &["kept"]).await;
        assert!(moved[0].line(DIFFERS).is_some());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn disk_of_another_member_is_refused() {
    let machines = Machines::new(&program_under_test()).await;
    drop(grow(&machines, &[]).await);
    machines.wipe(2);
    fs::rename(machines.dir(1), machines.dir(2)).unwrap();
    for flags in [&[][..], &[EXISTING]] {
        assert_refuses(machines.start_with(2, 0..3, flags), "not to member").await;
    }
}

/// Regression: the member exited, so that no other could be added.
#[tokio::test]
#[ignore = "slow"]
async fn list_of_future_members_only_warns() {
    let machines = Machines::new(&program_under_test()).await;
    machines.start_with(0, 0..1, &[]).until_ready().await;
    let mut waiting = machines.start_with(1, 0..3, &[EXISTING]);
    let mut first = machines.start(0);
    first.until_ready().await;
    assert!(first.line(SILENT).is_some() && first.line(DIFFERS).is_some());
    waiting.kill().await;
    add(&first, &machines.all[1], false).await.expect("it is added");
    waiting.restart();
    waiting.until_ready().await;
}

/// Restores the first machine alone, lets `machines.program` serve there, and upgrades it with a list of three.
pub(crate) async fn assert_restored_member_keeps_its_old_list(mut machines: Machines) {
    restore_first(&machines);
    let mut member = machines.start_with(0, 0..1, &[]);
    member.until_ready().await;
    stop(&mut member).await;
    machines.program = program_under_test();
    for _ in 0..2 {
        let mut upgraded = [machines.start(0)];
        assert_serve(&mut upgraded, &["saved"]).await;
        assert!(upgraded[0].line(SILENT).is_some());
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn etcd_that_was_restored_alone_is_taken_over_with_its_old_list() {
    let Some((etcd, etcdutl)) = oracle("ETCD_SERVER").zip(oracle("ETCDUTL")) else { return };
    let mut machines = Machines::new(&program_under_test()).await;
    machines.program = etcd.into();
    machines.ctl = etcdutl.into();
    assert_restored_member_keeps_its_old_list(machines).await;
}

/// The first machine has served alone with `own`. The two others run `others`, and have formed a cluster of all three.
pub(crate) async fn assert_listed_member_refuses(own: &Path, others: &Path, has_tls: bool) {
    let mut machines = Machines::new(&program_under_test()).await;
    let flags: &[&str] = if has_tls { &["--peer-auto-tls"] } else { &[] };
    for addresses in machines.all.iter_mut().filter(|_| has_tls) {
        addresses.peer_url = addresses.peer_url.replace("http:", "https:");
    }
    own.clone_into(&mut machines.program);
    let mut first = machines.start_with(0, 0..1, flags);
    first.until_ready().await;
    stop(&mut first).await;
    others.clone_into(&mut machines.program);
    let mut others = Vec::from([1, 2].map(|at| machines.start_with(at, 0..3, flags)));
    assert_serve(&mut others, &[]).await;
    machines.program = program_under_test();
    // The last of the others has no majority.
    while !others.is_empty() {
        assert_refuses(machines.start_with(0, 0..3, flags), LISTED).await;
        others.pop();
    }
    assert!(!machines.dir(0).join("etcd").exists(), "nothing was taken over");
    assert_serve(&mut [machines.start_with(0, 0..3, flags)], &[]).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_refuses_if_another_cluster_lists_it() {
    assert_listed_member_refuses(&program_under_test(), &program_under_test(), true).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn takeover_is_refused_if_another_etcd_lists_the_member() {
    let Some(etcd) = oracle("ETCD_SERVER").map(PathBuf::from) else { return };
    assert_listed_member_refuses(&etcd, &etcd, true).await;
}

/// A member of the same formation that has missed its removal still lists the one that continues.
#[tokio::test]
#[ignore = "slow"]
async fn former_member_stops_no_member() {
    let machines = Machines::new(&program_under_test()).await;
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    assert_serve(&mut members, &[]).await;
    // A member's log records a commit only with a later entry, and it must know that it has served.
    kv(channel(members[1].endpoint(), TIMEOUT)).put(put("0", "")).await.unwrap();
    drop(members);
    machines.start_with(0, 0..3, &["--force-new-cluster"]).until_ready().await;
    let former = machines.start(1);
    former.until_line("has had no leader since it started", TIMEOUT).await;
    assert_serve(&mut [machines.start(0)], &[]).await;
}
