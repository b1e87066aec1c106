//! Three members with data below the lowest feature level at which this release serves.
//!
//! The fixture is a cluster of release 0.5.0 with data in all four APIs. A downgrade holds its level, and its members
//! were killed after a write, so each has a tail to replay. To write it again, delete it and run
//! `QUORATE_TEST_SERVER=PROGRAM cargo test --test process write_the_fixture_of_a_cluster -- --ignored`.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use quorate_state::level::{FLOOR, LATEST, Level};
use support::client::{http_get, http_post_with};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::fixtures::{lock_addresses, pack, unpack};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tempfile::TempDir;

use super::releases::{change_and_compare, level_of, stop, until_level};
use super::upgrade_apis::{API_FLAGS, Clients, FutureClock, fixture};

const RELEASE: &str = "0.5.0";
const LEVEL: Level = Level(4);

const TIMEOUT: Duration = Duration::from_secs(60);

const WAITS: &str = "waits until a majority runs release";

/// The machines of the fixture's cluster.
struct Machines {
    scratch: TempDir,
    all: Vec<MemberAddresses>,
}

impl Machines {
    /// The caller must hold [`lock_addresses`].
    fn empty() -> Machines {
        let addresses = |number| MemberAddresses {
            peer_url: format!("http://127.90.5.{number}:47113"),
            ..MemberAddresses::free(&format!("m{number}"))
        };
        Machines { scratch: tempfile::tempdir().unwrap(), all: (1..=3).map(addresses).collect() }
    }

    fn with_old_data() -> Machines {
        let machines = Machines::empty();
        unpack(&fixture(RELEASE, "cluster.gz"), machines.scratch.path());
        machines
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        self.scratch.path().join(&self.all[at].name)
    }

    fn launch(&self, at: usize, flags: &[&str]) -> Launch {
        let flags = [&API_FLAGS, flags].concat();
        let alone = Launch::alone(&program_under_test(), &self.data_dir(at), &flags);
        Launch { addresses: self.all[at].clone(), all: self.all.clone(), ..alone }
    }

    fn start(&self, at: usize) -> Server {
        Server::launch(self.launch(at, &[]))
    }
}

async fn until_ready(cluster: &mut Cluster) {
    join_all(cluster.members.iter_mut().map(Server::until_ready)).await;
}

/// Waits until all members serve, and panics unless each has the `expected` data.
async fn assert_serve(cluster: &mut Cluster, expected: &str) {
    until_ready(cluster).await;
    for member in &cluster.members {
        assert!(level_of(member) >= FLOOR);
        assert_eq!(Clients::new(member).await.describe().await, expected);
    }
}

fn contents() -> String {
    fs::read_to_string(fixture(RELEASE, "cluster.txt")).unwrap()
}

#[tokio::test]
#[ignore = "it writes a fixture, and checks nothing"]
async fn manual_write_the_fixture_of_a_cluster() {
    let _lock = lock_addresses().await;
    let machines = Machines::empty();
    let scratch = tempfile::tempdir().unwrap();
    let future = FutureClock::new(scratch.path());
    let start = |at| Server::launch(Launch { within: future.within(), ..machines.launch(at, &[]) });
    let mut cluster = Cluster { members: (0..3).map(start).collect() };
    until_ready(&mut cluster).await;
    assert_eq!(level_of(&cluster.members[0]), LEVEL);
    ctl(cluster.members[0].endpoint(), "downgrade enable 3.6");
    Clients::new(&cluster.members[0]).await.fill().await;
    fs::write(fixture(RELEASE, "cluster.txt"), change_and_compare(&cluster).await).unwrap();
    join_all(cluster.members.iter_mut().map(Server::kill)).await;
    fs::write(fixture(RELEASE, "cluster.gz"), pack(machines.scratch.path())).unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn members_that_start_at_once_cancel_the_downgrade_and_serve() {
    let _lock = lock_addresses().await;
    let machines = Machines::with_old_data();
    let mut cluster = Cluster { members: (0..3).map(|at| machines.start(at)).collect() };
    assert_serve(&mut cluster, &contents()).await;
    change_and_compare(&cluster).await;
    until_level(&cluster, LATEST).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn first_member_waits_for_a_second_and_the_third_may_be_dead() {
    let _lock = lock_addresses().await;
    let machines = Machines::with_old_data();
    let first = machines.start(0);
    let line = first.until_line(WAITS, TIMEOUT).await;
    assert!(line.contains(&machines.all[1].peer_url), "{line}");
    assert!(http_get(first.endpoint(), "/health").await.contains(WAITS));
    assert_eq!(level_of(&first), LEVEL);

    let mut cluster = Cluster { members: vec![first, machines.start(1)] };
    assert_serve(&mut cluster, &contents()).await;
    let changed = change_and_compare(&cluster).await;
    assert_eq!(level_of(&cluster.members[0]), FLOOR, "the release of the third member is unknown");
    let endpoint = cluster.members[0].endpoint();
    let refusal = try_ctl(endpoint, "put explained value --message=why").unwrap_err();
    assert!(refusal.contains("cannot store a message"), "{refusal}");
    let header = "grpc-metadata-quorate-message: why\r\n";
    let (_, refusal) = http_post_with(endpoint, "/v3/kv/put", header, r#"{"key": "aw=="}"#).await;
    assert!(refusal.contains("only from feature level 8 on"), "{refusal}");
    assert_eq!(ctl(endpoint, "get explained") + &ctl(endpoint, "get k"), "");
    assert!(ctl(endpoint, "history app/config").contains("Revision "));

    let mut late = Cluster { members: vec![machines.start(2)] };
    assert_serve(&mut late, &changed).await;
    cluster.members.append(&mut late.members);
    until_level(&cluster, LATEST).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn last_directory_opens_without_a_majority() {
    let _lock = lock_addresses().await;
    let machines = Machines::with_old_data();
    let mut member = machines.start(0);
    member.until_line(WAITS, TIMEOUT).await;
    let refusal = try_ctl(member.endpoint(), "--command-timeout=1s member continue-alone --yes");
    assert!(refusal.unwrap_err().contains("--force-new-cluster"));
    member.kill().await;

    let mut member = Server::launch(machines.launch(0, &["--force-new-cluster"]));
    member.until_ready().await;
    assert_eq!(level_of(&member), LATEST, "the downgrade is canceled");
    // The past is compacted, and everything after it is unchanged.
    let mut clients = Clients::new(&member).await;
    clients.past_read = "get app/config";
    let present = |text: &str| text.split_once("user get ann").unwrap().1.to_owned();
    assert_eq!(present(&clients.describe().await), present(&contents()));
}

/// Needs the program of a release below the floor in `QUORATE_OLD_SERVER`. Run it when the floor moves.
#[tokio::test]
#[ignore = "it needs an old release"]
async fn manual_running_cluster_below_the_floor_is_upgraded() {
    let old = std::env::var_os("QUORATE_OLD_SERVER").expect("QUORATE_OLD_SERVER is set");
    let new = program_under_test();
    for (is_at_once, upgraded) in [(true, 3), (false, 3), (false, 2)] {
        let mut cluster = Cluster::start_with(Path::new(&old), 3, &API_FLAGS);
        Clients::new(&cluster.members[0]).await.fill().await;
        let mut data = change_and_compare(&cluster).await;
        if is_at_once {
            join_all(cluster.members.iter_mut().map(stop)).await;
            cluster.members.iter_mut().for_each(|member| member.restart_as(&new));
        } else {
            let mut first = cluster.members.remove(0);
            stop(&mut first).await;
            let leader = cluster.leader().await;
            let term = status_term(&cluster.members[leader]).await;
            first.restart_as(&new);
            eprintln!("{}", first.until_line(WAITS, TIMEOUT).await);
            data = change_and_compare(&cluster).await;
            assert_eq!(status_term(&cluster.members[leader]).await, term, "no election is caused");
            cluster.members.insert(0, first);
            cluster.members.truncate(upgraded);
            for member in &mut cluster.members[1..] {
                member.kill().await;
                member.restart_as(&new);
                member.until_line("ready to serve", TIMEOUT).await;
            }
        }
        assert_serve(&mut cluster, &data).await;
        change_and_compare(&cluster).await;
    }
}

async fn status_term(member: &Server) -> u64 {
    support::cluster::status(member.endpoint()).await.expect("the member responds").raft_term
}
