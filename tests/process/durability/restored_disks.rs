//! Real members with inconsistent disks. In one case, a majority has lost its data while one member has kept it. In the
//! other, a member was restored from an older copy.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use rustix::process::Signal;
use support::client::{channel, get, kv, put};
use support::cluster::{Cluster, status};
use support::ctl::try_ctl;
use support::server::{DIVERGED, MemberAddresses, Server, program_under_test};
use support::wait::until_true;

use crate::cluster::members::{add, join};

const TIMEOUT: Duration = Duration::from_secs(20);

/// Short timeouts, so that a new cluster soon stops waiting for an unresponsive member.
const QUICK: [&str; 2] = ["--heartbeat-interval=20", "--election-timeout=200"];

/// Puts `numbers` through `server`; each must be acknowledged.
async fn write(server: &Server, numbers: std::ops::Range<usize>) {
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    for number in numbers {
        kv.put(put(format!("k/{number:06}"), "v".repeat(100))).await.expect("it is acknowledged");
    }
}

/// The keys of `server`, from its local state if `serializable`, otherwise by a linearizable read.
async fn keys(server: &Server, serializable: bool) -> Vec<KeyValue> {
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    let all = RangeRequest { range_end: "k0".into(), serializable, ..get("k/") };
    kv.range(all).await.expect("it answers").into_inner().kvs
}

async fn count(server: &Server) -> usize {
    keys(server, false).await.len()
}

fn copy(from: &Path, to: &Path) {
    let copied = Command::new("cp").arg("-a").arg(from).arg(to).status().expect("cp runs");
    assert!(copied.success());
}

/// Regression: two members lost their disks while the third was paused, and formed a new cluster with the same flags.
/// The third member then accepted the new cluster's entries as if they came from its own cluster.
#[tokio::test]
#[ignore = "slow"]
async fn member_of_another_incarnation_is_refused() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &QUICK);
    write(&cluster.members[0], 0..300).await;
    let kept = keys(&cluster.members[2], false).await;
    let [one, other, third] = &mut cluster.members[..] else { panic!("three members") };
    let endpoints = [third.endpoint(), one.endpoint()].join(",");
    let client = quorate_client::Client::builder([&endpoints]).timeout(TIMEOUT);
    let client = client.connect().await.expect("the cluster runs");
    third.signal(Signal::STOP);
    for lost in [&mut *one, &mut *other] {
        lost.kill().await;
        fs::remove_dir_all(&lost.launched().data_dir).expect("remove the data");
    }
    one.restart();
    other.restart();
    one.until_ready().await;
    other.until_ready().await;
    write(one, 0..50).await;
    third.signal(Signal::CONT);
    for member in [&*third, &*one] {
        let output = member.until_line("Choose a side", TIMEOUT).await;
        assert!(output.contains("another incarnation of this cluster"), "{output}");
    }
    write(other, 50..100).await;
    // The member serves its status, but not its data. Clients of the old cluster move on.
    let is_kept_out = async || {
        let errors = status(third.endpoint()).await.unwrap_or_default().errors;
        errors.iter().any(|error| error.contains("kept out"))
    };
    until_true("its status has the reason", is_kept_out).await;
    let read = "--command-timeout=2s get k --consistency=s";
    assert!(try_ctl(third.endpoint(), read).unwrap_err().contains("kept out"));
    let health = try_ctl(&endpoints, "--command-timeout=2s endpoint health").unwrap_err();
    assert!(health.contains("belong to 2 clusters"), "{health}");
    client.get("k").await.expect("the client follows");
    assert_eq!((count(one).await, count(other).await), (100, 100));
    // Its data can be read while it has no contact with the others.
    for member in [&mut *third, &mut *one, &mut *other] {
        member.kill().await;
    }
    let mut apart = Server::launch(third.launched().clone());
    apart.until_line("has had no leader since it started", TIMEOUT).await;
    assert!(keys(&apart, true).await == kept, "its data is as it was");
    apart.kill().await;
    one.restart();
    other.restart();
    one.until_ready().await;
    // Apply the remedy that the log line suggests.
    fs::remove_dir_all(&third.launched().data_dir).expect("remove the data");
    third.restart();
    third.until_ready().await;
    assert_eq!(count(third).await, 100);
}

/// Regression: two disks were restored from older copies than the third, and served without it. The third member never
/// responded to its clients, and blamed its disk.
#[tokio::test]
#[ignore = "slow"]
async fn member_whose_log_contradicts_the_majority_is_taken_out() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    cluster.expect_difference();
    let newest = cluster.leader().await;
    let older = [(newest + 1) % 3, (newest + 2) % 3];
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let copy_of = |at: usize| scratch.path().join(at.to_string());
    for at in older {
        let member = &mut cluster.members[at];
        member.kill().await;
        copy(&member.launched().data_dir, &copy_of(at));
        member.restart();
        member.until_ready().await;
    }
    write(&cluster.members[newest], 0..50).await;
    for member in &mut cluster.members {
        member.kill().await;
    }
    for at in older {
        let member = &mut cluster.members[at];
        fs::remove_dir_all(&member.launched().data_dir).expect("remove the newer data");
        copy(&copy_of(at), &member.launched().data_dir);
        member.restart();
    }
    for at in older {
        cluster.members[at].until_ready().await;
    }
    cluster.members[newest].restart();
    let member = &cluster.members[newest];
    member.until_line(DIVERGED, TIMEOUT).await;
    let has_remedy = async || {
        let errors = status(member.endpoint()).await.unwrap_or_default().errors;
        errors.iter().any(|error| error.contains(DIVERGED) && error.contains("member replace"))
    };
    until_true("its status has the reason and the remedy", has_remedy).await;
    assert_eq!(count(&cluster.members[older[0]]).await, 0);
}

/// Regression: a cluster started with one member and grew. The first member's disk was then restored from a copy made
/// while that member was alone. That copy named no other member, so the restored member became leader again and served
/// stale data.
#[tokio::test]
#[ignore = "slow"]
async fn first_member_with_an_old_disk_stops() {
    let addresses = MemberAddresses::free("a");
    let all = std::slice::from_ref(&addresses);
    stops_with_old_disk(Server::spawn(&program_under_test(), &addresses, all, &[])).await;
}

/// A disk copy from before the member's first vote has an identity, but an empty log. Regression: while the other
/// members had no leader, the restored member formed a new, empty cluster.
#[tokio::test]
#[ignore = "slow"]
async fn first_member_with_a_disk_from_before_its_first_vote_forms_no_cluster() {
    stops_with_disk_from_before_its_first_vote(false).await;
}

/// Regression: the restored member followed the leader, although it had forgotten which entries it had acknowledged.
#[tokio::test]
#[ignore = "slow"]
async fn first_member_with_a_disk_from_before_its_first_vote_follows_no_leader() {
    stops_with_disk_from_before_its_first_vote(true).await;
}

async fn stops_with_disk_from_before_its_first_vote(others_have_leader: bool) {
    let all_addresses =
        [MemberAddresses::free("a"), MemberAddresses::free("x"), MemberAddresses::free("y")];
    let mut first =
        Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses[..1], &[]);
    let data_dir = first.launched().data_dir.clone();
    while !data_dir.join("member/IDENTITY").exists() {
        tokio::task::yield_now().await;
    }
    first.kill().await;
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let older = scratch.path().join("older");
    copy(&data_dir, &older);
    first.restart();
    first.until_ready().await;
    write(&first, 0..20).await;
    let mut others = Vec::new();
    for end in 2..=3 {
        add(&first, &all_addresses[end - 1], false).await.expect("it is added");
        let mut other = join(&all_addresses[end - 1], &all_addresses[..end]);
        other.until_ready().await;
        others.push(other);
    }
    first.kill().await;
    if !others_have_leader {
        others[0].kill().await;
    }
    fs::remove_dir_all(&data_dir).expect("remove the newer data");
    copy(&older, &data_dir);
    first.restart();
    assert!(!first.until_exit(TIMEOUT).await.success());
}

/// Regression: a member's disk was restored from a copy made after `--force-new-cluster`. The member then notified the
/// others that they had been removed, and they exited.
#[tokio::test]
#[ignore = "slow"]
async fn old_disk_of_a_recovered_member_does_not_stop_the_others() {
    let mut cluster = Cluster::start(&program_under_test(), 2);
    for member in &mut cluster.members {
        member.kill().await;
    }
    let mut forced = cluster.members[0].launched().clone();
    forced.extra.push("--force-new-cluster".to_owned());
    let mut forced = Server::launch(forced);
    forced.until_ready().await;
    forced.kill().await;
    let mut first = cluster.members.remove(0);
    first.restart();
    stops_with_old_disk(first).await;
}

/// Grows a cluster from `first`, and then restores the disk of `first` from a copy made before the cluster grew.
async fn stops_with_old_disk(mut first: Server) {
    let all_addresses = [
        first.launched().addresses.clone(),
        MemberAddresses::free("x"),
        MemberAddresses::free("y"),
    ];
    first.until_ready().await;
    write(&first, 0..20).await;
    let scratch = tempfile::tempdir().expect("a scratch directory");
    let older = scratch.path().join("older");
    let data_dir = first.launched().data_dir.clone();
    first.kill().await;
    copy(&data_dir, &older);
    first.restart();
    first.until_ready().await;
    let mut others = Vec::new();
    for end in 2..=3 {
        add(&first, &all_addresses[end - 1], false).await.expect("it is added");
        let mut other = join(&all_addresses[end - 1], &all_addresses[..end]);
        other.until_ready().await;
        others.push(other);
    }
    write(&others[1], 20..100).await;
    first.kill().await;
    fs::remove_dir_all(&data_dir).expect("remove the newer data");
    copy(&older, &data_dir);
    for _ in 0..2 {
        first.restart();
        first.until_line("Move the data directory aside and replace this member", TIMEOUT).await;
        assert!(!first.until_exit(TIMEOUT).await.success());
    }
    for other in &others {
        assert_eq!(count(other).await, 100);
    }
}

mod long {
    use super::*;

    /// Regression: a member returned with an older copy of its disk. The copy lacked the member's later votes, and entries
    /// that the member had acknowledged. The leader sent the member the same entries in a loop. Also, this member and a
    /// lagging third member elected a leader that lacked acknowledged writes.
    #[tokio::test]
    #[ignore = "slow"]
    async fn restored_disk_causes_no_data_loss() {
        let mut cluster = Cluster::start(&program_under_test(), 3);
        let leader = cluster.leader().await;
        let restored = (leader + 1) % 3;
        let lagging = (leader + 2) % 3;
        write(&cluster.members[leader], 0..100).await;
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let older = scratch.path().join("older");
        let data_dir = cluster.members[restored].launched().data_dir.clone();
        cluster.members[restored].kill().await;
        copy(&data_dir, &older);
        cluster.members[restored].restart();
        cluster.members[restored].until_ready().await;
        cluster.members[lagging].signal(Signal::STOP);
        write(&cluster.members[leader], 100..3000).await;
        cluster.members[restored].kill().await;
        fs::remove_dir_all(&data_dir).expect("remove the newer data");
        copy(&older, &data_dir);
        cluster.members[restored].restart();
        let member = &cluster.members[restored];
        member.until_line("restored from an older copy", TIMEOUT).await;
        cluster.members[leader].kill().await;
        cluster.members[lagging].signal(Signal::CONT);
        // Without the rejoin check of the restored member, these two would have elected a leader by now.
        for _ in 0..2 {
            for at in [restored, lagging] {
                let mut kv = kv(channel(cluster.members[at].endpoint(), Duration::from_secs(2)));
                let read = kv.range(get("k/002999")).await;
                assert!(read.is_err(), "there is a leader: {read:?}");
            }
        }
        cluster.members[leader].restart();
        cluster.members[leader].until_ready().await;
        cluster.members[restored].until_ready().await;
        for at in [restored, lagging, leader] {
            assert_eq!(count(&cluster.members[at]).await, 3000, "acknowledged and lost");
        }
    }
}
