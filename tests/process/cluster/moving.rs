//! Members return at new addresses, while their names still resolve to the old ones.
//!
//! The C library resolves the name `127.2` to 127.0.0.2, so these tests need no name server. All calls on this machine
//! come from 127.0.0.1. A member moves by listening there instead.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;
use std::{fs, io};

use rustix::process::Signal;
use support::client::{channel, kv, put};
use support::cluster::{Cluster, status};
use support::server::{MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);
const NAME: &str = "127.2";
const OLD: &str = "127.0.0.2";
const NEW: &str = "127.0.0.1";

fn start() -> Cluster {
    let mut all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    for member in &mut all {
        member.peer_url = member.peer_url.replace(NEW, NAME);
    }
    let spawn =
        |member| Server::spawn(&program_under_test(), member, &all, &[&listen_flag(member, OLD)]);
    let mut members: Vec<Server> = all.iter().map(spawn).collect();
    members.iter_mut().for_each(Server::wait_until_ready);
    Cluster { members }
}

fn listen_flag(member: &MemberAddresses, host: &str) -> String {
    format!("--listen-peer-urls={}", member.peer_url.replace(NAME, host))
}

async fn stop(member: &mut Server) {
    member.signal(Signal::TERM);
    member.until_exit(TIMEOUT).await;
}

/// Starts a second process with the data of the stopped `member`, which listens on `host`.
fn start_at(member: &Server, host: &str) -> Server {
    let mut launch = member.launched().clone();
    launch.extra = vec![listen_flag(&launch.addresses, host)];
    Server::launch(launch)
}

/// Accepts connections at the old address of `member`, but never responds.
fn silence_old_address(member: &Server) -> TcpListener {
    let url = member.launched().addresses.peer_url.replace(NAME, OLD);
    TcpListener::bind(url.trim_start_matches("http://")).unwrap()
}

async fn restart_at_new_address(is_old_address_silent: bool) {
    let mut cluster = start();
    let leader = cluster.leader().await;
    let old = &mut cluster.members[leader];
    stop(old).await;
    let _listener = is_old_address_silent.then(|| silence_old_address(old));
    let mut moved = start_at(old, NEW);
    moved.until_ready().await;
    kv(channel(moved.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    assert_eq!(moved.line("lost majority"), None);
}

#[tokio::test]
#[ignore = "slow"]
async fn restarted_member_outruns_the_name_server() {
    restart_at_new_address(false).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn silent_old_address_keeps_no_member_out() {
    restart_at_new_address(true).await;
}

/// Regression: members dialed the addresses in `member/SOURCES`. So a copy of a cluster's volumes sent entries to the
/// original of a member whose own copy had not started yet.
#[tokio::test]
#[ignore = "slow"]
async fn copy_of_a_cluster_does_not_call_its_original() {
    let mut cluster = start();
    let header = status(cluster.members[2].endpoint()).await.unwrap().header.unwrap();
    for member in &mut cluster.members {
        stop(member).await;
    }
    // The members now play the copies. The listener stands for the original of the third, at the address from which that
    // has called.
    let url = cluster.members[2].launched().addresses.peer_url.replace(NAME, NEW);
    let original = TcpListener::bind(url.trim_start_matches("http://")).unwrap();
    original.set_nonblocking(true).unwrap();
    let saved = |member: &Server| member.launched().data_dir.join("member/SOURCES");
    let start_copy = |member: &Server| {
        // As release 0.7.0 has left it.
        fs::write(saved(member), format!("{:x} {NEW}\n", header.member_id)).unwrap();
        start_at(member, OLD)
    };
    let mut copies: Vec<Server> = cluster.members[..2].iter().map(start_copy).collect();
    for copy in &mut copies {
        copy.until_ready().await;
        kv(channel(copy.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    }
    let call = original.accept().expect_err("no copy calls the original");
    assert_eq!(call.kind(), io::ErrorKind::WouldBlock);
}

/// Regression: the others turned to a clone of a member as soon as that member stopped.
#[tokio::test]
#[ignore = "slow"]
async fn clone_does_not_replace_a_member_that_stops() {
    let mut cluster = start();
    let leader = cluster.leader().await;
    let original = &mut cluster.members[(leader + 1) % 3];
    stop(original).await;
    let scratch = tempfile::tempdir().unwrap();
    let mut launch = original.launched().clone();
    let copy = scratch.path().join("clone");
    assert!(
        Command::new("cp").arg("-a").args([&launch.data_dir, &copy]).status().unwrap().success()
    );
    let mut original = start_at(original, OLD);
    original.until_ready().await;

    launch.data_dir = copy;
    launch.addresses.client_url = MemberAddresses::free("clone").client_url;
    launch.extra = vec![listen_flag(&launch.addresses, NEW)];
    let clone = Server::launch(launch);
    clone.until_line("has had no leader since it started", TIMEOUT).await;
    stop(&mut original).await;
    let leader = &cluster.members[leader];
    for _ in 0..100 {
        kv(channel(leader.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    }
    assert_eq!(clone.line("ready to serve client requests"), None);
}

/// The member listens neither at its name nor at the address from which it calls.
#[tokio::test]
#[ignore = "slow"]
async fn member_that_its_leader_cannot_reach_says_so() {
    let mut cluster = start();
    let follower = (cluster.leader().await + 1) % 3;
    stop(&mut cluster.members[follower]).await;
    let mut hidden = start_at(&cluster.members[follower], "127.0.0.3");
    let line = hidden.until_line("has had no leader since it started", TIMEOUT).await;
    assert!(line.contains("which does not reach this member"), "{line}");
    assert!(line.contains(&hidden.launched().addresses.peer_url), "{line}");
    assert_eq!(hidden.line("lost majority"), None);
    stop(&mut hidden).await;
    start_at(&hidden, NEW).until_ready().await;
}
