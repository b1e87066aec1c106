//! Membership changes under load: members are added, promoted, replaced, moved and removed, and a cluster recovers from
//! a lost majority.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberListRequest, MemberPromoteRequest, MemberRemoveRequest,
    MemberUpdateRequest, RangeRequest,
};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{OutlookRequest, ReplaceRequest};
use quorate_tasks::clock;
use rustix::process::Signal;
use support::client::{channel, get, kv, put};
use support::cluster::{Cluster, status};
use support::server::{MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use tonic::transport::Channel;
use tonic::{Code, Status};

const TIMEOUT: Duration = Duration::from_secs(20);

fn cluster(server: &Server) -> ClusterClient<Channel> {
    ClusterClient::new(channel(server.endpoint(), TIMEOUT))
}

pub(crate) async fn add(
    server: &Server,
    addresses: &MemberAddresses,
    is_learner: bool,
) -> Result<Member, Status> {
    let request = MemberAddRequest { peer_ur_ls: vec![addresses.peer_url.clone()], is_learner };
    let response = cluster(server).member_add(request).await?.into_inner();
    assert!(response.members.contains(response.member.as_ref().expect("it was added")));
    Ok(response.member.expect("it was added"))
}

async fn list(server: &Server) -> Vec<Member> {
    let request = MemberListRequest { linearizable: true };
    cluster(server).member_list(request).await.expect("it answers").into_inner().members
}

async fn remove(server: &Server, id: u64) -> Result<(), Status> {
    cluster(server).member_remove(MemberRemoveRequest { id }).await.map(drop)
}

async fn id_of(server: &Server) -> u64 {
    let status = status(server.endpoint()).await.expect("it answers");
    status.header.expect("a status has a header").member_id
}

/// Starts a member that has been added to the cluster; `all` includes it.
pub(crate) fn join(addresses: &MemberAddresses, all: &[MemberAddresses]) -> Server {
    Server::spawn(&program_under_test(), addresses, all, &["--initial-cluster-state=existing"])
}

async fn write(server: &Server, numbers: std::ops::Range<usize>) {
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    for number in numbers {
        kv.put(put(format!("k/{number:06}"), "v")).await.expect("it is acknowledged");
    }
}

async fn count(server: &Server) -> i64 {
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    let all = RangeRequest { range_end: "k0".into(), count_only: true, ..get("k/") };
    kv.range(all).await.expect("it answers").into_inner().count
}

/// Pauses `server` and writes through `other`. A successful write proves that the remaining members are voters.
async fn serves_without(server: &Server, other: &Server, from: usize) {
    server.signal(Signal::STOP);
    let mut kv = kv(channel(other.endpoint(), TIMEOUT));
    let deadline = clock::now() + TIMEOUT;
    // Retry, because requests in flight to the paused leader are lost.
    while let Err(status) = kv.put(put(format!("k/{from:06}"), "v")).await {
        assert!(clock::now() < deadline, "there is no majority: {status}");
    }
    server.signal(Signal::CONT);
}

async fn until_ended(server: &mut Server) -> Option<i32> {
    let deadline = clock::now() + TIMEOUT;
    loop {
        if let Some(status) = server.ended() {
            return status.code();
        }
        assert!(clock::now() < deadline, "it still runs");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// `addresses` with the machine's host name instead of its IP address.
fn by_name(addresses: &MemberAddresses) -> MemberAddresses {
    let peer_url = addresses.peer_url.replace("127.0.0.1", "LOCALHOST");
    MemberAddresses { peer_url, ..addresses.clone() }
}

/// As in etcd, a member can be started with its IP address although the cluster lists it by host name. That holds for a
/// member of a new cluster and for a member that joins. With `ETCD_SERVER`, etcd is tested as well.
#[tokio::test]
async fn member_listed_by_host_name_starts_by_address() {
    let etcd = oracle("ETCD_SERVER").map(PathBuf::from);
    for program in [program_under_test()].into_iter().chain(etcd) {
        let all_addresses = ["a", "b"].map(MemberAddresses::free);
        let mut one =
            Server::spawn(&program, &all_addresses[0], &[by_name(&all_addresses[0])], &[]);
        one.until_ready().await;
        let added = add(&one, &by_name(&all_addresses[1]), false).await.expect("it is added");
        let flags = ["--initial-cluster-state=existing"];
        let mut two = Server::spawn(&program, &all_addresses[1], &all_addresses, &flags);
        two.until_ready().await;
        assert_eq!(id_of(&two).await, added.id);
    }
}

/// Regression: the flags of the first member name no other member. After it had lost its data, that member formed a new
/// cluster with the old IDs and became its leader.
#[tokio::test]
async fn first_member_without_its_data_forms_no_new_cluster() {
    let all_addresses: Vec<MemberAddresses> = ["a", "b"].map(MemberAddresses::free).into();
    let mut one = Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses[..1], &[]);
    one.until_ready().await;
    add(&one, &all_addresses[1], false).await.expect("it is added");
    let mut two = join(&all_addresses[1], &all_addresses);
    two.until_ready().await;
    one.kill().await;
    fs::remove_dir_all(&one.launched().data_dir).expect("remove the data");
    one.restart();
    assert_eq!(until_ended(&mut one).await, Some(1));
    one.until_line("has already been bootstrapped", TIMEOUT).await;
    // A supervisor restarts it, now with the data of the new cluster.
    one.restart();
    assert_eq!(until_ended(&mut one).await, Some(1));
}

/// In a Kubernetes StatefulSet, a member's flags always describe a new cluster, even when the member restarts after it
/// was replaced.
#[tokio::test]
#[ignore = "slow"]
async fn replaced_member_returns_with_the_flags_of_a_new_cluster() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[0], 0..10).await;
    let id = id_of(&cluster.members[2]).await;
    let mut lost = cluster.members.remove(2);
    lost.kill().await;
    let launch = lost.launched().clone();
    fs::remove_dir_all(&launch.data_dir).expect("remove the data");
    let request = ReplaceRequest { id, peer_urls: vec![launch.addresses.peer_url.clone()] };
    let channel = channel(cluster.members[0].endpoint(), TIMEOUT);
    OperateClient::new(channel).replace(request).await.expect("it is replaced");
    let mut back = Server::launch(launch);
    back.until_ready().await;
    assert_eq!(count(&back).await, 10);
    assert_ne!(id_of(&back).await, id);
}

/// A removed leader transfers leadership, learns of its removal, and exits as an etcd member does. If it is restarted,
/// it exits again. Its old ID and data cannot be reused.
#[tokio::test]
#[ignore = "slow"]
async fn removed_member_exits_and_cannot_return() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[0], 0..10).await;
    let leader = cluster.leader().await;
    let id = id_of(&cluster.members[leader]).await;
    remove(&cluster.members[leader], id).await.expect("it is removed by its own word");
    let mut gone = cluster.members.remove(leader);
    assert_eq!(until_ended(&mut gone).await, Some(0));
    write(&cluster.members[0], 10..20).await;
    assert_eq!(list(&cluster.members[1]).await.len(), 2);
    let refused = remove(&cluster.members[0], id).await.expect_err("it is gone");
    assert_eq!(
        (refused.code(), refused.message()),
        (Code::NotFound, "etcdserver: member not found")
    );
    gone.restart();
    assert_eq!(until_ended(&mut gone).await, Some(0), "it hears the same again");
    fs::remove_dir_all(&gone.launched().data_dir).expect("remove the data");
    gone.restart();
    assert_eq!(until_ended(&mut gone).await, Some(0), "its id is not given out again");
    assert_eq!(count(&cluster.members[0]).await, 20);
}

#[tokio::test]
async fn learner_serves_only_reads_until_promoted() {
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let mut one = Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses[..1], &[]);
    one.until_ready().await;
    write(&one, 0..10).await;
    let learner = add(&one, &all_addresses[1], true).await.expect("it is added");
    let refused = add(&one, &all_addresses[2], true).await.expect_err("one learner is enough");
    assert_eq!(refused.message(), "etcdserver: too many learner members in cluster");
    let mut client = cluster(&one);
    let refused = client.member_promote(MemberPromoteRequest { id: learner.id }).await;
    let refused = refused.expect_err("it does not run");
    assert!(refused.message().contains("in sync with leader"), "{refused}");
    let mut two = join(&all_addresses[1], &all_addresses[..2]);
    two.until_ready().await;
    let mut reader = kv(channel(two.endpoint(), TIMEOUT));
    let refused = reader.range(get("k/000001")).await.expect_err("it may be far behind");
    // clientv3 retries at another endpoint only if the error has exactly this code and message.
    assert_eq!(refused.message(), "etcdserver: rpc not supported for learner");
    assert_eq!(refused.code(), Code::FailedPrecondition);
    let late = RangeRequest { serializable: true, ..get("k/000001") };
    reader.range(late).await.expect("it answers what it has");
    assert!(status(two.endpoint()).await.expect("it answers").is_learner);
    client.member_promote(MemberPromoteRequest { id: learner.id }).await.expect("it has all");
    write(&two, 10..20).await;
    assert!(!status(two.endpoint()).await.expect("it answers").is_learner);
    let again = client.member_promote(MemberPromoteRequest { id: learner.id }).await;
    let refused = again.expect_err("it votes");
    assert_eq!(refused.message(), "etcdserver: can only promote a learner member");
}

/// A machine is lost with its disk. A new member replaces it in a single membership change, even at the same address.
#[tokio::test]
#[ignore = "slow"]
async fn dead_member_is_replaced_in_one_change() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[0], 0..10).await;
    let id = id_of(&cluster.members[2]).await;
    let mut dead = cluster.members.remove(2);
    dead.kill().await;
    let addresses = dead.launched().addresses.clone();
    let all = dead.launched().all.clone();
    let channel = channel(cluster.members[0].endpoint(), TIMEOUT);
    let request = ReplaceRequest { id, peer_urls: vec![addresses.peer_url.clone()] };
    let added = OperateClient::new(channel).replace(request).await.expect("it is added");
    let added = added.into_inner().member.expect("it was added").id;
    let mut new = join(&addresses, &all);
    new.until_ready().await;
    write(&new, 10..20).await;
    let deadline = clock::now() + TIMEOUT;
    while list(&new).await.len() > 3 {
        assert!(clock::now() < deadline, "the dead one is still there");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let ids: Vec<u64> = list(&new).await.iter().map(|member| member.id).collect();
    assert!(ids.contains(&added) && !ids.contains(&id), "{ids:x?}");
    serves_without(&cluster.members[0], &new, 20).await;
    assert_eq!(count(&cluster.members[1]).await, 21);
}

#[tokio::test]
#[ignore = "slow"]
async fn member_moves_to_another_address() {
    let mut cluster_of_three = Cluster::start(&program_under_test(), 3);
    write(&cluster_of_three.members[0], 0..10).await;
    let id = id_of(&cluster_of_three.members[2]).await;
    let mut moved = cluster_of_three.members.remove(2);
    moved.kill().await;
    let mut launch = moved.launched().clone();
    launch.addresses.peer_url = MemberAddresses::free("elsewhere").peer_url;
    let here = &cluster_of_three.members[0];
    let peer_ur_ls = vec![launch.addresses.peer_url.clone()];
    let used = vec![here.launched().addresses.peer_url.clone()];
    let refused = cluster(here).member_update(MemberUpdateRequest { id, peer_ur_ls: used }).await;
    let refused = refused.expect_err("another member is there");
    assert_eq!(refused.message(), "etcdserver: Peer URLs already exists");
    let request = MemberUpdateRequest { id, peer_ur_ls };
    cluster(here).member_update(request).await.expect("it may move");
    // Follow etcd's documentation: the flags give the new address, and the data directory identifies the member.
    launch.all[2] = launch.addresses.clone();
    launch.extra.push("--initial-cluster-state=existing".to_owned());
    let mut back = Server::launch(launch);
    back.until_ready().await;
    write(&back, 10..20).await;
    assert_eq!(id_of(&back).await, id);
    serves_without(here, &back, 20).await;
}

/// Two of three disks are lost: the remaining member continues alone with all its data, and the cluster grows again.
#[tokio::test]
#[ignore = "slow"]
async fn recovery_from_a_lost_majority_keeps_the_remaining_data() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[0], 0..50).await;
    let deadline = clock::now() + TIMEOUT;
    for lost in [0, 2] {
        cluster.members[lost].kill().await;
    }
    let leader = async || status(cluster.members[1].endpoint()).await.map_or(0, |it| it.leader);
    while leader().await != 0 {
        assert!(clock::now() < deadline, "one of three members has no leader");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // As in etcd, the error comes soon, not after the request timeout.
    let begun = clock::now();
    let refused = add(&cluster.members[1], &MemberAddresses::free("early"), false).await;
    assert_eq!(refused.expect_err("no majority").message(), "etcdserver: unhealthy cluster");
    assert!(clock::now() - begun < Duration::from_secs(5), "the time for a request is seven");
    cluster.members[1].kill().await;
    let mut old = cluster.members.remove(2);
    let mut left = cluster.members.remove(1);
    let mut launch = left.launched().clone();
    launch.extra.push("--force-new-cluster".to_owned());
    for _ in 0..2 {
        let mut forced = Server::launch(launch.clone());
        forced.until_ready().await;
        assert_eq!(count(&forced).await, 50);
        assert_eq!(list(&forced).await.len(), 1);
        forced.kill().await;
    }
    left.restart();
    left.until_ready().await;
    write(&left, 50..60).await;
    // One of the members that were assumed lost comes back.
    old.restart();
    assert_eq!(until_ended(&mut old).await, Some(0), "it is refused, not taken in");
    let addresses = MemberAddresses::free("new");
    add(&left, &addresses, false).await.expect("it is added");
    let mut new = join(&addresses, &[left.launched().addresses.clone(), addresses.clone()]);
    new.until_ready().await;
    assert_eq!(count(&new).await, 60);
}

/// Operators have to know how many more members may fail, and which member lags behind.
#[tokio::test]
async fn leader_reports_tolerated_failures() {
    let cluster = Cluster::start(&program_under_test(), 3);
    let leader = cluster.leader().await;
    let away = (leader + 1) % 3;
    let channel = channel(cluster.members[leader].endpoint(), TIMEOUT);
    let mut operate = OperateClient::new(channel);
    let mut until = async |tolerated: u64, away: usize| {
        let deadline = clock::now() + TIMEOUT;
        loop {
            let outlook = operate.outlook(OutlookRequest {}).await.expect("it leads").into_inner();
            let absent = outlook.members.iter().filter(|member| !member.is_present).count();
            if (outlook.failures_tolerated, absent) == (tolerated, away) {
                return;
            }
            assert!(clock::now() < deadline, "{outlook:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    until(1, 0).await;
    cluster.members[away].signal(Signal::STOP);
    until(0, 1).await;
    cluster.members[away].signal(Signal::CONT);
    until(1, 0).await;
    let other = OperateClient::new(self::channel(cluster.members[away].endpoint(), TIMEOUT))
        .outlook(OutlookRequest {})
        .await;
    assert_eq!(other.expect_err("it follows").message(), "etcdserver: not leader");
}

mod long {
    use super::*;

    /// The cluster serves throughout. etcd, in contrast, is unavailable from the moment the second member is added until
    /// that member runs.
    #[tokio::test]
    #[ignore = "slow"]
    async fn cluster_grows_to_three_without_interruption() {
        let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
        let mut one =
            Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses[..1], &[]);
        one.until_ready().await;
        write(&one, 0..10).await;
        let added = add(&one, &all_addresses[1], false).await.expect("it is added");
        assert!(!added.is_learner);
        let refused =
            add(&one, &all_addresses[2], false).await.expect_err("the second does not run");
        assert_eq!(refused.code(), Code::Unknown, "{refused}");
        write(&one, 10..20).await;
        let mut two = join(&all_addresses[1], &all_addresses[..2]);
        two.until_ready().await;
        assert_eq!(id_of(&two).await, added.id);
        assert_eq!(count(&two).await, 20);
        add(&two, &all_addresses[2], false).await.expect("it is added by way of a follower");
        let mut three = join(&all_addresses[2], &all_addresses);
        three.until_ready().await;
        write(&three, 20..30).await;
        let names: Vec<String> = list(&three).await.into_iter().map(|member| member.name).collect();
        assert_eq!(names.len(), 3);
        assert!(["a", "b", "c"].iter().all(|name| names.iter().any(|it| it == name)), "{names:?}");
        // Pause each member in turn: if the cluster keeps serving, all three are voters.
        let members = [&one, &two, &three];
        for (at, away) in members.iter().enumerate() {
            serves_without(away, members[(at + 1) % 3], 30 + at).await;
        }
        assert_eq!(count(&one).await, 33);
    }
}
