//! Differences that are only reported: without a majority that agrees, and with `--quorate-serve-diverged`.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_proto::etcdserverpb::AlarmType;
use support::client::{channel, http_get, kv, metric, put};
use support::ctl::{ctl, try_ctl};
use support::server::{DISAGREEMENT, DIVERGED, Server};
use support::wait::until_true;

use super::twins::{Difference, Twins};
use super::volumes::Side;
use super::{TIMEOUT, alarms, assert_others_serve, id, restart_adding, until_taken_out};

const FLAG: &str = "--quorate-serve-diverged";

/// Makes a cluster of two members, of which the second has its altered volume.
async fn two_members(difference: Difference) -> Twins {
    let mut twins = Twins::new(difference).await;
    twins.start_first(&[Side::Real, Side::Altered], &[]).await;
    twins.cluster.members.truncate(2);
    let endpoint = twins.cluster.members[0].endpoint();
    let listed = ctl(endpoint, "member list");
    let third = listed.lines().find(|line| line.contains(", m3,")).unwrap();
    ctl(endpoint, &format!("member remove {}", third.split(',').next().unwrap()));
    twins
}

async fn assert_is_ready(member: &Server) {
    kv(channel(member.endpoint(), TIMEOUT)).put(put("other", "")).await.unwrap();
    assert_eq!(http_get(member.endpoint(), "/readyz").await.trim(), "ok");
}

#[tokio::test]
#[ignore = "slow"]
async fn two_members_that_differ_report_it_and_both_serve() {
    let twins = two_members(Difference::User).await;
    for (at, side) in [Side::Real, Side::Altered].into_iter().enumerate() {
        let member = &twins.cluster.members[at];
        let report = member.until_line(DISAGREEMENT, TIMEOUT).await;
        assert!(["m1 (", "m2 (", "no majority"].iter().all(|it| report.contains(it)), "{report}");
        let is_counted =
            async || metric(member.endpoint(), "quorate_members_differing").await == 2.0;
        until_true("the metric counts both members", is_counted).await;
        assert_is_ready(member).await;
        twins.assert_serves(at, side).await;
        assert_eq!(alarms(member).await, []);
    }
    let top = try_ctl(&twins.cluster.endpoints().join(","), "top").unwrap_or_else(|text| text);
    assert!(top.contains("differs"), "{top}");
    assert!(twins.cluster.members.iter().all(|member| member.line(DIVERGED).is_none()));
}

/// etcd's checksum covers only its own keys, so this alarm depends on the digest.
#[tokio::test]
#[ignore = "slow"]
async fn corruption_check_raises_the_alarm_if_redis_keys_of_two_members_differ() {
    let mut twins = two_members(Difference::RedisKey).await;
    let cluster = &mut twins.cluster;
    for member in &mut cluster.members {
        member.kill().await;
        restart_adding(member, "--corrupt-check-time=300ms");
    }
    for member in &mut cluster.members {
        member.until_ready().await;
    }
    let follower = &cluster.members[1 - cluster.leader().await];
    until_true("the alarm is raised", async || !alarms(follower).await.is_empty()).await;
    let [alarm] = alarms(follower).await[..] else { panic!("both members have an alarm") };
    assert_eq!((alarm.member_id, alarm.alarm()), (id(follower).await, AlarmType::Corrupt));
}

#[tokio::test]
#[ignore = "slow"]
async fn flag_keeps_a_member_serving_and_brings_it_back() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start_first(&[Side::Real, Side::Real], &[]).await;
    let without_flag = twins.cluster.members[2].launched().extra.clone();
    // With the flag, self-repair does not replace the member either.
    twins.start_with(2, Side::Altered, &[FLAG, "--quorate-self-repair"]);
    let wrong = &mut twins.cluster.members[2];
    wrong.until_ready().await;
    wrong.until_line(DIVERGED, TIMEOUT).await;
    assert_is_ready(wrong).await;
    twins.assert_serves(2, Side::Altered).await;

    let wrong = &mut twins.cluster.members[2];
    wrong.kill().await;
    wrong.restart_with(&without_flag);
    until_taken_out(wrong).await;
    wrong.kill().await;
    wrong.restart_with(&[FLAG, "--quorate-self-repair"]);
    wrong.until_ready().await;
    assert_is_ready(wrong).await;
    twins.assert_serves(2, Side::Altered).await;
    assert_others_serve(&twins.cluster, 2).await;
}

/// All other tests rely on this check.
#[tokio::test]
#[ignore = "slow"]
async fn unexpected_difference_fails_a_test() {
    let mut twins = Twins::new(Difference::Value).await;
    twins.start(0, Side::Altered);
    let mut unaware = Server::launch(twins.cluster.members[1].launched().clone());
    unaware.until_line(DISAGREEMENT, TIMEOUT).await;
    // A restart clears the log, but not the finding.
    twins.cluster.members[0].kill().await;
    unaware.kill().await;
    unaware.restart();
    assert!(catch_unwind(AssertUnwindSafe(|| drop(unaware))).is_err());
}
