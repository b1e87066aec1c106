//! Replacing members beside a difference. Their data is kept, because the majority may be the wrong side.

use std::fs;
use std::path::PathBuf;

use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{MemberListRequest, MemberPromoteRequest};
use support::client::{assert_same_data, channel, check_ready, kv, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::server::{DISAGREEMENT, Server};
use support::wait::until_true;
use tonic::Code;

use super::twins::{Difference, Twins};
use super::volumes::Side;
use super::{TIMEOUT, assert_others_serve, kill_all, restart_adding, until_taken_out};
use crate::cluster::self_repair::kept;

pub(super) const SELF_REPAIR: &str = "--quorate-self-repair";

/// Waits until the third member has replaced itself, and votes again. Returns where its former files are.
pub(super) async fn until_repaired(cluster: &Cluster) -> PathBuf {
    let repaired = &cluster.members[2];
    repaired.until_line("self-repair replaces this member", TIMEOUT).await;
    let port = repaired.endpoint().rsplit(':').next().unwrap().parse().unwrap();
    until_true("the new member is ready", async || check_ready(port).is_ok()).await;
    let listed = ctl(repaired.endpoint(), "member list");
    assert_eq!(Vec::from_iter(listed.lines().map(|line| line.ends_with("false"))), [true; 3]);
    assert_same_data(&cluster.endpoints()).await;
    let [files]: [PathBuf; 1] = kept(&repaired.launched().data_dir).try_into().unwrap();
    assert!(files.join("member/DIVERGED").exists());
    files
}

/// Starts the stopped `member` without its data, so that it replaces itself.
fn restart_empty(member: &mut Server) {
    fs::remove_dir_all(&member.launched().data_dir).unwrap();
    restart_adding(member, SELF_REPAIR);
}

/// Starts the stopped third member as a cluster of its own, which must have the real data.
async fn assert_recovers_real_data(twins: &mut Twins) {
    let flags = twins.cluster.members[2].launched().extra.clone();
    restart_adding(&mut twins.cluster.members[2], "--force-new-cluster");
    assert_serves_real_data(twins).await;
    twins.cluster.members[2].kill().await;
    twins.cluster.members[2].restart_with(&flags);
    assert_serves_real_data(twins).await;
}

async fn assert_serves_real_data(twins: &mut Twins) {
    let member = &mut twins.cluster.members[2];
    member.until_ready().await;
    kv(channel(member.endpoint(), TIMEOUT)).put(put("other", "")).await.unwrap();
    twins.assert_serves(2, Side::Real).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn self_repair_replaces_a_member_once_and_then_waits_for_the_operator() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start_first(&[Side::Real, Side::Real], &[SELF_REPAIR]).await;
    twins.start_with(2, Side::Altered, &[SELF_REPAIR]);
    let files = until_repaired(&twins.cluster).await;
    twins.assert_serves(2, Side::Real).await;

    let mut twins = Twins::of(twins.cluster, Difference::RedisKey).await;
    twins.start_first(&[Side::Real, Side::Real], &[]).await;
    twins.start(2, Side::Altered);
    let wrong = &mut twins.cluster.members[2];
    wrong.until_line("self-repair leaves this member to the operator", TIMEOUT).await;
    wrong.kill().await;
    wrong.restart();
    until_taken_out(wrong).await;
    assert_eq!(kept(&wrong.launched().data_dir), [files]);
    assert_others_serve(&twins.cluster, 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn real_member_among_two_wrong_ones_forms_a_new_cluster() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start_first(&[Side::Altered, Side::Altered], &[]).await;
    twins.start(2, Side::Real);
    until_taken_out(&twins.cluster.members[2]).await;
    assert_others_serve(&twins.cluster, 2).await;
    kill_all(&mut twins.cluster).await;
    assert_recovers_real_data(&mut twins).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn real_data_that_self_repair_has_set_aside_forms_a_new_cluster() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start_first(&[Side::Altered, Side::Altered], &[SELF_REPAIR]).await;
    twins.start_with(2, Side::Real, &[SELF_REPAIR]);
    let files = until_repaired(&twins.cluster).await;
    twins.assert_serves(2, Side::Altered).await;
    kill_all(&mut twins.cluster).await;

    let current = twins.cluster.members[2].launched().data_dir.join("member");
    fs::remove_dir_all(&current).unwrap();
    fs::rename(files.join("member"), current).unwrap();
    assert_recovers_real_data(&mut twins).await;
}

/// Regression: the comparison waited for the lost member, so its replacement stayed a learner.
#[tokio::test]
#[ignore = "slow"]
async fn lost_member_is_replaced_while_another_one_is_taken_out() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start_first(&[Side::Real, Side::Real], &[]).await;
    twins.start(2, Side::Altered);
    until_taken_out(&twins.cluster.members[2]).await;
    let leader = twins.cluster.leader().await;
    let lost = &mut twins.cluster.members[1 - leader];
    lost.kill().await;
    restart_empty(lost);
    lost.until_ready().await;
    assert_others_serve(&twins.cluster, 2).await;
    twins.assert_serves(1 - leader, Side::Real).await;
}

/// Regression: a wrong leader and its copy outvoted the only member with the real data.
#[tokio::test]
#[ignore = "slow"]
async fn copy_of_a_leader_that_may_be_wrong_is_not_promoted() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start(0, Side::Real);
    twins.start(2, Side::Altered);
    for at in [0, 2] {
        twins.cluster.members[at].until_ready().await;
    }
    twins.cluster.make_leader(2).await;
    twins.cluster.members[2].until_line(DISAGREEMENT, TIMEOUT).await;
    restart_empty(&mut twins.cluster.members[1]);

    let client = ClusterClient::new(channel(twins.cluster.members[2].endpoint(), TIMEOUT));
    let started_learner = async || {
        let list = client.clone().member_list(MemberListRequest::default()).await.unwrap();
        list.into_inner().members.into_iter().find(|it| it.is_learner && !it.name.is_empty())
    };
    until_true("the copy has caught up", async || started_learner().await.is_some()).await;
    let id = started_learner().await.expect("it stays a learner").id;
    let refusal = client.clone().member_promote(MemberPromoteRequest { id }).await.unwrap_err();
    assert_eq!(refusal.code(), Code::FailedPrecondition, "{refusal}");
    twins.assert_serves(0, Side::Real).await;
}
