//! Tests the procedure in `docs/operations.md` for an entry that crashes members. A failpoint aborts a member when it
//! applies a put of a certain key, so the tests need `tests/run.sh --features=failpoints crashing_entry::`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use futures_util::future::join_all;
use support::client::{assert_same_data, channel, get, kv, put};
use support::cluster::Cluster;
use support::program::output;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(60);

const FLAG: &str = "--quorate-skip-entry=";

const BUG: &str = "apply_put_of_key=return(poison)";

/// Starts three members. Each member for which `is_affected` is set crashes when it applies a put of the key `poison`.
fn start(is_affected: [bool; 3]) -> (Cluster, TempDir) {
    let scratch = tempfile::tempdir().unwrap();
    let all: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let launch = |(addresses, is_affected): (&MemberAddresses, bool)| {
        let failpoints = ("FAILPOINTS".into(), BUG.into());
        Server::launch(Launch {
            addresses: addresses.clone(),
            all: all.clone(),
            environment: is_affected.then_some(failpoints).into_iter().collect(),
            ..Launch::alone(&program_under_test(), &scratch.path().join(&addresses.name), &[])
        })
    };
    let mut members: Vec<Server> = all.iter().zip(is_affected).map(launch).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    (Cluster { members }, scratch)
}

async fn try_put(member: &Server, key: String) -> Option<String> {
    let written = kv(channel(member.endpoint(), DEADLINE)).put(put(key.clone(), "v")).await;
    written.is_ok().then_some(key)
}

async fn has_key(member: &Server, key: &str) -> bool {
    let read = kv(channel(member.endpoint(), DEADLINE)).range(get(key)).await;
    read.expect("the cluster serves").into_inner().count == 1
}

/// Restarts crashed members, as a supervisor does, until `is_done` returns something.
async fn supervise<T>(cluster: &mut Cluster, is_done: impl Fn(&[Server]) -> Option<T>) -> T {
    let supervised = async {
        loop {
            for at in 0..cluster.members.len() {
                let has_ended = cluster.members[at].ended().is_some();
                if has_ended {
                    cluster.members[at].until_silent().await;
                }
                if let Some(result) = is_done(&cluster.members) {
                    return result;
                }
                if has_ended {
                    cluster.members[at].restart();
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    match tokio::time::timeout(DEADLINE, supervised).await {
        Ok(result) => result,
        Err(_) => {
            panic!("{:#?}", cluster.members.iter().map(Server::recent_log).collect::<Vec<_>>())
        }
    }
}

/// Follows the procedure: copies the suggested flag from a member's log output, and restarts all members with that flag
/// until each member is past the entry.
async fn recover(cluster: &mut Cluster) {
    let advice = |members: &[Server]| members.iter().find_map(|member| member.line(FLAG));
    let advice = supervise(cluster, advice).await;
    let flag = advice[advice.find(FLAG).unwrap()..].split(';').next().unwrap();
    assert!(flag.contains(':'), "the message names the command: {advice}");
    relaunch(cluster, &[flag]).await;
    let is_past = |member: &Server| member.line("no longer needs").is_some();
    supervise(cluster, |members| members.iter().all(is_past).then_some(())).await;
    assert_eq!(cluster.members.iter().find_map(|member| member.line("may lose")), None);
    // The bug is still there, but no member replays the entry.
    relaunch(cluster, &[]).await;
    join_all(cluster.members.iter_mut().map(Server::until_ready)).await;
}

async fn relaunch(cluster: &mut Cluster, flags: &[&str]) {
    let extra: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let launch = |member: Server| Launch { extra: extra.clone(), ..member.launched().clone() };
    // Dropping a member kills it.
    let launches: Vec<Launch> = cluster.members.drain(..).map(launch).collect();
    cluster.members = launches.into_iter().map(Server::launch).collect();
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn command_that_crashes_every_member_is_skipped() {
    let (mut cluster, _scratch) = start([true; 3]);
    let leader = &cluster.members[cluster.leader().await];
    let mut acknowledged = vec![try_put(leader, "before".to_owned()).await.unwrap()];
    let keys = (0..20).map(|at| if at == 10 { "poison".to_owned() } else { format!("key{at}") });
    acknowledged.extend(join_all(keys.map(|key| try_put(leader, key))).await.into_iter().flatten());
    recover(&mut cluster).await;

    for member in &cluster.members {
        assert!(!has_key(member, "poison").await);
        for key in &acknowledged {
            assert!(has_key(member, key).await, "{key} was acknowledged");
        }
    }
    assert!(try_put(&cluster.members[0], "after".to_owned()).await.is_some());
    assert_same_data(&cluster.endpoints()).await;
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn members_take_the_snapshot_of_one_that_has_applied_the_entry() {
    let (mut cluster, _scratch) = start([false, true, true]);
    cluster.make_leader(0).await;
    assert!(try_put(&cluster.members[0], "poison".to_owned()).await.is_some());
    recover(&mut cluster).await;

    for member in &cluster.members {
        assert!(has_key(member, "poison").await, "it was acknowledged");
    }
    assert!(try_put(&cluster.members[1], "after".to_owned()).await.is_some());
    assert_same_data(&cluster.endpoints()).await;
}

/// Kills the member, and starts it with `flags` and `failpoints`.
fn relaunched(member: Server, flags: &[&str], failpoints: &str) -> Server {
    let extra = flags.iter().map(|flag| (*flag).to_owned()).collect();
    let environment = vec![("FAILPOINTS".into(), failpoints.into())];
    let launch = Launch { extra, environment, ..member.launched().clone() };
    drop(member);
    Server::launch(launch)
}

/// A sole member that has acknowledged the puts `poison` and `later`, has lost them from its state, and has then died
/// while it replayed the first. Also returns the flag that skips that put.
async fn died_in_acknowledged_entry(data_dir: &Path) -> (Server, String) {
    let mut member = Server::launch(Launch::alone(&program_under_test(), data_dir, &[]));
    member.until_ready().await;
    member.kill().await;
    // Put an older state back, because a kill alone loses the puts only if they were not flushed yet.
    let (state, older) = (data_dir.join("member/state"), data_dir.join("older"));
    output(Command::new("cp").arg("-a").args([&state, &older]));
    member.restart();
    member.until_ready().await;
    for key in ["poison", "later"] {
        assert!(try_put(&member, key.to_owned()).await.is_some());
    }
    member.kill().await;
    fs::remove_dir_all(&state).unwrap();
    fs::rename(older, state).unwrap();
    let mut member = relaunched(member, &[], BUG);
    member.until_exit(DEADLINE).await;
    let marker = fs::read_to_string(data_dir.join("member/REPLAYING")).unwrap();
    (member, format!("{FLAG}{}", marker.split(' ').next().unwrap()))
}

/// Regression: any death during a replay counted as proof that the entry was never applied.
#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn entry_that_was_applied_before_is_not_skipped() {
    let scratch = tempfile::tempdir().unwrap();
    let (member, flag) = died_in_acknowledged_entry(scratch.path()).await;
    let mut member = relaunched(member, &[], BUG);
    member.until_exit(DEADLINE).await;
    member.until_silent().await;
    assert!(member.line("cannot be skipped").is_some(), "{}", member.recent_log());
    assert_eq!(member.line(FLAG), None);
    let mut member = relaunched(member, &[&flag], BUG);
    member.until_exit(DEADLINE).await;
    let mut member = relaunched(member, &[&flag], "");
    member.until_ready().await;
    member.until_line("refusing to skip", DEADLINE).await;
    assert!(has_key(&member, "poison").await && has_key(&member, "later").await);
}

#[tokio::test]
#[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
async fn entry_with_an_unknown_past_is_tried_again_and_then_skipped_with_a_warning() {
    for is_poisonous in [false, true] {
        let scratch = tempfile::tempdir().unwrap();
        let (member, flag) = died_in_acknowledged_entry(scratch.path()).await;
        fs::remove_file(scratch.path().join("member/APPLIED")).unwrap();
        let mut member = relaunched(member, &[&flag], if is_poisonous { BUG } else { "" });
        if is_poisonous {
            member.until_exit(DEADLINE).await;
            member.restart();
            member.until_line("skipping it may lose an acknowledged write", DEADLINE).await;
        }
        member.until_ready().await;
        assert_eq!(has_key(&member, "poison").await, !is_poisonous);
        assert!(has_key(&member, "later").await);
    }
}
