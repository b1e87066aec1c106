//! Members whose data differs from that of the others.
//!
//! - `volumes`: swaps data directories
//! - `forks`: a volume from a copy of the cluster, which has another history
//! - `twins`: makes volumes whose data differs, although their history is the same
//! - `taken_out`: a member that differs from the majority stops serving, and the others carry on
//! - `reported`: differences that take no member out
//! - `recovery`: replacing members, and recovering the real data if the majority is the wrong side
//! - `failpoints`: bugs in one member's `apply`

mod failpoints;
mod forks;
mod recovery;
mod reported;
mod taken_out;
mod twins;
mod volumes;

use std::time::Duration;

use quorate_proto::etcdserverpb::{AlarmMember, AlarmRequest, RangeRequest, StatusResponse};
use quorate_state::level;
use support::client::{channel, get, http_get, kv, maintenance, metric, put};
use support::cluster::{Cluster, status};
use support::ports::free_port;
use support::server::{DIVERGED, Server};
use support::wait::{until, until_true};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The flags for the other three APIs. Their ports are reserved, so that a test can check that they are closed.
fn api_flags() -> Vec<String> {
    let apis = ["redis-urls=redis", "zookeeper-urls=zookeeper", "dynamodb-urls=http"];
    apis.map(|api| format!("--quorate-{api}://127.0.0.1:{}", free_port())).into()
}

/// Restarts a stopped member with one more flag.
fn restart_adding(member: &mut Server, flag: &str) {
    let mut flags = member.launched().extra.clone();
    flags.push(flag.to_owned());
    member.restart_with(&flags);
}

async fn kill_all(cluster: &mut Cluster) {
    for member in &mut cluster.members {
        member.kill().await;
    }
}

async fn status_of(member: &Server) -> StatusResponse {
    until("the member reports its status", async || status(member.endpoint()).await).await
}

async fn until_latest_level(member: &Server) {
    let level = async || metric(member.endpoint(), "quorate_feature_level").await;
    until_true("the level has risen", async || level().await == f64::from(level::LATEST.0)).await;
}

/// Waits until all members have applied all entries that the leader has now.
async fn until_applied(cluster: &Cluster) {
    let index = status_of(&cluster.members[cluster.leader().await]).await.raft_index;
    for member in &cluster.members {
        let has_applied = async || status_of(member).await.raft_applied_index >= index;
        until_true("all members have applied the last entry", has_applied).await;
    }
}

async fn id(member: &Server) -> u64 {
    status_of(member).await.header.unwrap().member_id
}

async fn alarms(member: &Server) -> Vec<AlarmMember> {
    let mut client = maintenance(channel(member.endpoint(), TIMEOUT));
    client.alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms
}

/// Waits until `member` refuses even serializable reads, because its data differs.
async fn until_taken_out(member: &Server) {
    let is_refused = async || {
        let read = RangeRequest { serializable: true, ..get("k") };
        let read = kv(channel(member.endpoint(), TIMEOUT)).range(read).await;
        read.is_err_and(|refusal| refusal.message().contains(DIVERGED))
    };
    until_true("the member is taken out", is_refused).await;
}

/// Checks that all members but `wrong` serve without an alarm, under a leader of their own.
async fn assert_others_serve(cluster: &Cluster, wrong: usize) {
    until_true("another member leads", async || cluster.leader().await != wrong).await;
    for (_, member) in cluster.members.iter().enumerate().filter(|(at, _)| *at != wrong) {
        let is_ready = async || http_get(member.endpoint(), "/readyz").await.trim() == "ok";
        until_true("the others are ready", is_ready).await;
        kv(channel(member.endpoint(), TIMEOUT)).put(put("other", "")).await.unwrap();
        assert_eq!(alarms(member).await, []);
    }
}
