//! Members with `--quorate-self-repair` replace themselves after their data was lost or damaged, and form a cluster
//! only after `quoratectl member init`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use support::client::{assert_same_data, channel, get, kv, put};
use support::cluster::{Cluster, status};
use support::ctl::stdout;
use support::load::{Clients, Load};
use support::program::quoratectl;
use support::relay::Relay;
use support::seed;
use support::server::{Launch, MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);

const FLAG: &str = "--quorate-self-repair";

fn ctl(arguments: &[&str]) -> String {
    stdout(Command::new(quoratectl()).arg("--command-timeout=60s").args(arguments))
}

fn data_dir(member: &Server) -> PathBuf {
    member.launched().data_dir.clone()
}

pub(super) fn init(member: &Server) -> String {
    ctl(&["member", "init", "--data-dir", data_dir(member).to_str().unwrap()])
}

async fn id(member: &Server) -> u64 {
    let mut client = kv(channel(member.endpoint(), TIMEOUT));
    client.range(get("key")).await.unwrap().into_inner().header.unwrap().member_id
}

/// Forms a cluster of three members that has `key`. `flags` returns further flags for the member of that name.
async fn form(flags: impl Fn(&str) -> Vec<String>) -> Cluster {
    let all = ["m1", "m2", "m3"].map(MemberAddresses::free);
    let spawn = |addresses: &MemberAddresses| {
        let flags = flags(&addresses.name);
        let flags: Vec<&str> = flags.iter().map(String::as_str).chain([FLAG]).collect();
        Server::spawn(&program_under_test(), addresses, &all, &flags)
    };
    let mut members: Vec<Server> = all.iter().map(spawn).collect();
    for member in &members {
        member.until_line("quoratectl member init", TIMEOUT).await;
    }
    for member in &members {
        init(member);
    }
    for member in &mut members {
        member.until_ready().await;
    }
    kv(channel(members[0].endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    Cluster { members }
}

/// Kills `member`, damages its files with `harm`, and expects it to return under a new id, with the data.
async fn assert_repairs(member: &mut Server, harm: impl FnOnce(&Path)) {
    let former = id(member).await;
    member.kill().await;
    harm(&data_dir(member));
    member.restart();
    member.until_ready().await;
    assert_ne!(id(member).await, former);
    let found = kv(channel(member.endpoint(), TIMEOUT)).range(get("key")).await.unwrap();
    assert_eq!(found.into_inner().kvs[0].value, "value");
}

fn wipe(dir: &Path) {
    fs::remove_dir_all(dir).unwrap();
}

/// The directories of damaged files in `dir`.
pub(super) fn kept(dir: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
    paths
        .filter(|path| path.file_name().unwrap().to_str().unwrap().starts_with("damaged-"))
        .collect()
}

#[tokio::test]
#[ignore = "slow"]
async fn damaged_files_are_kept_and_replaced() {
    let logs = tempfile::tempdir().unwrap();
    let wal_dir =
        |name: &str| (name == "m3").then(|| format!("--wal-dir={}/m3", logs.path().display()));
    let mut cluster = form(|name| wal_dir(name).into_iter().collect()).await;
    let [m1, m2, m3] = &mut cluster.members[..] else { unreachable!() };

    assert_repairs(m1, |dir| fs::write(dir.join("member/IDENTITY"), "garbage").unwrap()).await;
    let [damaged] = &kept(&data_dir(m1))[..] else { panic!("{}", m1.recent_log()) };
    assert_eq!(fs::read_to_string(damaged.join("member/IDENTITY")).unwrap(), "garbage");

    let delete_segments = |dir: &Path| {
        let paths =
            fs::read_dir(dir.join("member/wal")).unwrap().map(|entry| entry.unwrap().path());
        let segments = paths.filter(|path| path.extension().is_some_and(|it| it == "wal"));
        segments.for_each(|path| fs::remove_file(path).unwrap());
    };
    assert_repairs(m2, delete_segments).await;
    assert_eq!(kept(&data_dir(m2)).len(), 1);

    assert_repairs(m3, |_| wipe(&logs.path().join("m3"))).await;
    assert_repairs(m3, wipe).await;
    assert!(kept(&logs.path().join("m3")).iter().any(|dir| dir.join("IDENTITY").exists()));

    // Simulate a crash while the files are set aside: one or both entries of the log's directory have been moved.
    for entries in [&["IDENTITY"][..], &["IDENTITY", "wal"]] {
        let home = logs.path().join("m3");
        let aside = home.join(format!("damaged-{}", entries.len()));
        let interrupt = |_: &Path| {
            fs::create_dir(&aside).unwrap();
            entries.iter().for_each(|name| fs::rename(home.join(name), aside.join(name)).unwrap());
        };
        assert_repairs(m3, interrupt).await;
    }
    assert_same_data(&cluster.endpoints()).await;
}

/// Repairs `member` without `volume`, and returns a function that brings the volume back.
async fn start_without(member: &mut Server, volume: PathBuf) -> impl FnOnce() + use<> {
    let away = volume.with_extension("away");
    assert_repairs(member, |_| fs::rename(&volume, &away).unwrap()).await;
    move || {
        wipe(&volume);
        fs::rename(away, volume).unwrap();
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn files_of_a_former_self_are_replaced_unless_it_was_removed() {
    let logs = tempfile::tempdir().unwrap();
    let wal_dir =
        |name: &str| (name == "m3").then(|| format!("--wal-dir={}/m3", logs.path().display()));
    let mut cluster = form(|name| wal_dir(name).into_iter().collect()).await;
    for (at, volume) in [(0, data_dir(&cluster.members[0])), (2, logs.path().join("m3"))] {
        let mount = start_without(&mut cluster.members[at], volume).await;
        assert_repairs(&mut cluster.members[at], |_| mount()).await;
    }
    let [m1, m2, _] = &mut cluster.members[..] else { unreachable!() };
    for file in ["member/IDENTITY", "member/state/CURRENT"] {
        assert_repairs(m2, |dir| fs::write(dir.join(file), b"\xff").unwrap()).await;
    }
    assert_eq!(m1.line("could not replace"), None);

    let (removed, kept_before) = (format!("{:x}", id(m2).await), kept(&data_dir(m2)).len());
    ctl(&["--endpoints", m1.endpoint(), "member", "remove", &removed]);
    assert!(m2.until_exit(TIMEOUT).await.success());
    m2.restart();
    assert!(m2.until_exit(TIMEOUT).await.success());
    assert_eq!(kept(&data_dir(m2)).len(), kept_before);
}

#[tokio::test]
#[ignore = "slow"]
async fn former_self_that_starts_before_the_others_is_replaced() {
    let mut cluster = form(|_| Vec::new()).await;
    let [m1, m2, m3] = &mut cluster.members[..] else { unreachable!() };
    let mount = start_without(m1, data_dir(m1)).await;
    kv(channel(m1.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    for member in [&mut *m1, m2, m3] {
        member.kill().await;
    }
    mount();
    let mut launch = m1.launched().clone();
    launch.extra.push("--listen-metrics-urls=http://127.0.0.1:0".to_owned());
    let mut former = Server::launch(launch);
    former.until_line("serving metrics", TIMEOUT).await;
    m2.restart();
    m3.restart();
    former.until_line("restarts for self-repair", TIMEOUT).await;
    former.until_ready().await;
}

#[tokio::test]
async fn member_that_lists_only_itself_warns_once_the_cluster_grows() {
    let all = [MemberAddresses::free("first")];
    let mut first = Server::spawn(&program_under_test(), &all[0], &all, &[FLAG]);
    first.until_line("If the cluster has others, add them to the list", TIMEOUT).await;
    init(&first);
    first.until_ready().await;
    let url = MemberAddresses::free("second").peer_url;
    ctl(&[
        "--endpoints",
        first.endpoint(),
        "member",
        "add",
        "second",
        "--learner",
        "--peer-urls",
        &url,
    ]);
    first.until_line("self-repair could not replace this member", TIMEOUT).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn members_wait_without_a_majority_and_keep_their_files() {
    let mut cluster = form(|_| Vec::new()).await;
    let [m1, m2, m3] = &mut cluster.members[..] else { unreachable!() };
    assert!(init(m1).contains("already belongs to a cluster"));
    assert!(!data_dir(m1).join("member/INIT").exists());
    let identity = data_dir(m2).join("member/IDENTITY");
    let intact = fs::read(&identity).unwrap();
    m1.kill().await;
    m2.kill().await;
    wipe(&data_dir(m1));
    fs::write(&identity, "garbage").unwrap();
    m1.restart();
    m2.restart();
    m1.until_line("has no data, and waits: the other members have no majority", TIMEOUT).await;
    m2.until_line("damaged data in place, and waits: the other members have no majority", TIMEOUT)
        .await;
    assert_eq!(kept(&data_dir(m2)).len(), 0);
    assert!(status(m1.endpoint()).await.is_none());

    // With m2 restored by hand, there is a majority again.
    m2.kill().await;
    fs::write(&identity, intact).unwrap();
    m2.restart();
    m1.until_ready().await;
    m1.until_line("replaces its former self", TIMEOUT).await;
    let found = kv(channel(m3.endpoint(), TIMEOUT)).range(get("key")).await.unwrap();
    assert_eq!(found.into_inner().count, 1);
}

#[tokio::test]
async fn replica_waits_until_it_is_added_and_stays_a_replica() {
    let voter = Server::start_alone(&program_under_test());
    kv(channel(voter.endpoint(), TIMEOUT)).put(put("key", "value")).await.unwrap();
    let addresses = MemberAddresses::free("replica");
    let all = [voter.launched().addresses.clone(), addresses.clone()];
    let mut replica = Server::spawn(&program_under_test(), &addresses, &all, &[FLAG]);
    replica.until_line("quoratectl member add", TIMEOUT).await;
    let add = ["member", "add", "replica", "--replica", "--peer-urls", &addresses.peer_url];
    ctl(&[&["--endpoints", voter.endpoint()], &add[..]].concat());
    replica.until_ready().await;

    // A second process with the same name and peer URL, but other ports.
    let scratch = tempfile::tempdir().unwrap();
    let elsewhere = MemberAddresses::free("replica");
    let mut extra = vec![format!("--initial-advertise-peer-urls={}", addresses.peer_url)];
    extra.push(FLAG.to_owned());
    let data_dir = scratch.path().to_owned();
    let copy = Server::launch(Launch {
        addresses: elsewhere,
        data_dir,
        extra,
        ..replica.launched().clone()
    });
    copy.until_line("another process serves", TIMEOUT).await;
    drop(copy);

    assert_repairs(&mut replica, wipe).await;
    let listed = ctl(&["--endpoints", voter.endpoint(), "member", "list"]);
    let learners: Vec<bool> = listed.lines().map(|line| line.ends_with("true")).collect();
    assert!(learners == [true, false] || learners == [false, true], "{listed}");
}

/// Regression: a second machine could not reach the first under their common name, and evicted it.
#[tokio::test]
#[ignore = "slow"]
async fn second_machine_waits_while_the_first_responds_to_the_leader() {
    let voter = Server::start_alone(&program_under_test());
    let listener = MemberAddresses::free("twice");
    let relay = Relay::start(&listener.peer_url, |_| Vec::new());
    let addresses = MemberAddresses { peer_url: relay.url(), ..listener.clone() };
    let all = [voter.launched().addresses.clone(), addresses.clone()];
    let start = |at: &MemberAddresses| {
        let own = MemberAddresses { client_url: at.client_url.clone(), ..addresses.clone() };
        let listen = format!("--listen-peer-urls={}", at.peer_url);
        Server::spawn(&program_under_test(), &own, &all, &[FLAG, &listen])
    };
    let add = ["member", "add", "twice", "--replica", "--peer-urls", &addresses.peer_url];
    ctl(&[&["--endpoints", voter.endpoint()], &add[..]].concat());
    let mut first = start(&listener);
    first.until_ready().await;

    // Only the leader's open connections still lead to the first machine.
    relay.set_refusing(true);
    let second = start(&MemberAddresses::free("twice"));
    second.until_line("another process serves", TIMEOUT).await;
    assert_eq!(second.line("replaces its former self"), None);
    first.kill().await;
    second.until_line("replaces its former self", TIMEOUT).await;
}

/// Regression: the member waited for a majority that no longer existed, and ignored SIGTERM.
#[tokio::test]
async fn a_restored_member_refuses_its_former_log_instead_of_repairing_itself() {
    let scratch = tempfile::tempdir().unwrap();
    let wal_dir = format!("--wal-dir={}/log", scratch.path().display());
    let mut member = Server::start_alone_with(&program_under_test(), &[&wal_dir]);
    let snapshot = format!("{}/snapshot.db", scratch.path().display());
    ctl(&["--endpoints", member.endpoint(), "snapshot", "save", &snapshot]);
    member.kill().await;

    let restored = scratch.path().join("restored");
    let launch = Launch::alone(&program_under_test(), &restored, &[&wal_dir, FLAG]);
    let peer = &launch.addresses.peer_url;
    let line = format!(
        "snapshot restore {snapshot} --data-dir={} --name=alone --initial-cluster=alone={peer} \
         --initial-advertise-peer-urls={peer}",
        restored.display()
    );
    ctl(&line.split(' ').collect::<Vec<_>>());
    let mut member = Server::launch(launch);
    assert!(!member.until_exit(TIMEOUT).await.success());
    member.until_line(&wal_dir["--wal-dir=".len()..], TIMEOUT).await;
}

mod busy {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn all_disks_are_wiped_in_turn_under_load() {
        let mut cluster = form(|_| Vec::new()).await;
        let endpoints = cluster.endpoints();
        let load = Load::new(endpoints.clone(), Clients { putters: 8, counters: 2 }, seed());
        let wipe_all = async {
            for member in &mut cluster.members {
                load.until_more(50, TIMEOUT).await;
                assert_repairs(member, wipe).await;
            }
            load.stop();
        };
        futures_util::future::join(wipe_all, load.run()).await;
        for endpoint in &endpoints {
            load.check(endpoint).await;
        }
        assert_same_data(&endpoints).await;
        assert_eq!(ctl(&["--endpoints", &endpoints[0], "member", "list"]).lines().count(), 3);
    }
}
