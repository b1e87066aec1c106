//! Self-repair replaces a member that is taken out. Its data is kept, because the majority may be the wrong side.

use std::fs;
use std::path::PathBuf;

use support::client::{assert_same_data, channel, check_ready, kv, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::wait::until_true;

use super::drill::{Difference, Drill, Side};
use super::{TIMEOUT, assert_others_serve, kill_all, restart_adding, until_taken_out};
use crate::cluster::self_repair::kept;

const SELF_REPAIR: &str = "--quorate-self-repair";

/// Waits until the third member has replaced itself, and votes again. Returns where its former files are.
async fn until_repaired(cluster: &Cluster) -> PathBuf {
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

/// Starts the stopped third member as a cluster of its own, which must have the real data.
async fn assert_recovers_real_data(drill: &mut Drill) {
    let flags = drill.cluster.members[2].launched().extra.clone();
    restart_adding(&mut drill.cluster.members[2], "--force-new-cluster");
    assert_serves_real_data(drill).await;
    drill.cluster.members[2].kill().await;
    drill.cluster.members[2].restart_with(&flags);
    assert_serves_real_data(drill).await;
}

async fn assert_serves_real_data(drill: &mut Drill) {
    let member = &mut drill.cluster.members[2];
    member.until_ready().await;
    kv(channel(member.endpoint(), TIMEOUT)).put(put("other", "")).await.unwrap();
    drill.assert_serves(2, Side::Real).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn self_repair_replaces_a_member_once_and_then_waits_for_the_operator() {
    let mut drill = Drill::new(Difference::Value).await;
    drill.start_first(&[Side::Real, Side::Real], &[SELF_REPAIR]).await;
    drill.start_with(2, Side::Drill, &[SELF_REPAIR]);
    let files = until_repaired(&drill.cluster).await;
    drill.assert_serves(2, Side::Real).await;

    let mut drill = Drill::run(drill.cluster, Difference::RedisKey).await;
    drill.start_first(&[Side::Real, Side::Real], &[]).await;
    drill.start(2, Side::Drill);
    let wrong = &mut drill.cluster.members[2];
    wrong.until_line("self-repair leaves this member to the operator", TIMEOUT).await;
    wrong.kill().await;
    wrong.restart();
    until_taken_out(wrong).await;
    assert_eq!(kept(&wrong.launched().data_dir), [files]);
    assert_others_serve(&drill.cluster, 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn real_member_among_two_wrong_ones_forms_a_new_cluster() {
    let mut drill = Drill::new(Difference::Value).await;
    drill.start_first(&[Side::Drill, Side::Drill], &[]).await;
    drill.start(2, Side::Real);
    until_taken_out(&drill.cluster.members[2]).await;
    assert_others_serve(&drill.cluster, 2).await;
    kill_all(&mut drill.cluster).await;
    assert_recovers_real_data(&mut drill).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn real_data_that_self_repair_has_set_aside_forms_a_new_cluster() {
    let mut drill = Drill::new(Difference::Value).await;
    drill.start_first(&[Side::Drill, Side::Drill], &[SELF_REPAIR]).await;
    drill.start_with(2, Side::Real, &[SELF_REPAIR]);
    let files = until_repaired(&drill.cluster).await;
    drill.assert_serves(2, Side::Drill).await;
    kill_all(&mut drill.cluster).await;

    let current = drill.cluster.members[2].launched().data_dir.join("member");
    fs::remove_dir_all(&current).unwrap();
    fs::rename(files.join("member"), current).unwrap();
    assert_recovers_real_data(&mut drill).await;
}
