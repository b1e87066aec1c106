//! Members return at new addresses, while their names still resolve to the old ones.
//!
//! The C library resolves the name `127.2` to 127.0.0.2, so these tests need no name server. All calls on this machine
//! come from 127.0.0.1. A member moves by listening there instead.

use std::net::TcpListener;
use std::process::Command;
use std::time::Duration;

use rustix::process::Signal;
use support::client::{channel, kv, put};
use support::cluster::Cluster;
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

/// From the second member on, the names of the others are outdated, too. So a member must remember where they are.
async fn restart_all_at_new_addresses(is_old_address_silent: bool) {
    let mut old = start();
    let mut moved: Vec<Server> = Vec::new();
    let mut listeners = Vec::new();
    for member in &mut old.members {
        stop(member).await;
        listeners.extend(is_old_address_silent.then(|| silence_old_address(member)));
        let mut member = start_at(member, NEW);
        member.until_ready().await;
        kv(channel(member.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
        moved.push(member);
    }
    for member in &moved {
        assert_eq!(member.line("lost majority"), None);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn rolling_restart_outruns_the_name_server() {
    restart_all_at_new_addresses(false).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn silent_old_addresses_keep_no_member_out() {
    restart_all_at_new_addresses(true).await;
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
