//! Checks that no command of the four APIs, even a very large one, makes another client lose its lock.
//!
//! Each command is sent to three members with limited memory and small disks; `programs` combines them. Meanwhile
//! another client, the `bystander`, holds a lease with an election, a ZooKeeper session and a Redis lock, and makes
//! small writes. It must not lose the lease, the session or the lock, and none of its writes may take longer than an
//! endless Redis script runs until it is aborted. No member may exit or exceed its memory limit.
//!
//! Each API has a file of cases, with a test that checks that the cases cover the API's command table. So after a
//! command is added, `cargo test` fails until the command has a case. To run only some cases, set `QUORATE_CASES` to a
//! comma-separated list of name prefixes.

mod bystander;
mod dynamodb;
mod etcd;
mod programs;
mod redis;
mod zookeeper;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_tasks::clock;
use support::server::{Server, with_memory};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::small_cluster::SmallCluster;
use bystander::Bystander;

const DISK_MIB: usize = 1536;
const MEMORY_BYTES: u64 = 2 << 30;

const FLAGS: [&str; 3] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

/// The time in which the members must have answered or refused all copies of a request.
const TIMEOUT: Duration = Duration::from_secs(300);

/// The addresses of the APIs of a member.
#[derive(Clone)]
struct Addresses {
    etcd: String,
    redis: String,
    zookeeper: String,
    dynamodb: String,
}

impl Addresses {
    async fn of(member: &Server) -> Addresses {
        Addresses {
            etcd: member.endpoint().to_owned(),
            redis: support::redis::address(member).await,
            zookeeper: support::zookeeper::address(member).await,
            dynamodb: support::dynamodb::address(member).await,
        }
    }
}

/// The outcome of the first request on a connection.
#[derive(Debug)]
enum Outcome {
    Executed,
    /// The member refused the request to protect itself.
    Refused(String),
    /// The request of the case is invalid, which is a bug in the test.
    Invalid(String),
}

/// Sends the cases, and prints the result of each case.
struct Load<'a> {
    members: &'a [Server],
    addresses: Vec<Addresses>,
    bystander: &'a Bystander,
    cases: Cell<usize>,
    /// The cases that were refused.
    refused: Cell<usize>,
    invalid: RefCell<Vec<String>>,
}

impl Load<'_> {
    fn is_selected(name: &str) -> bool {
        let selected = std::env::var("QUORATE_CASES").unwrap_or_default();
        selected.split(',').any(|start| name.starts_with(start))
    }

    /// Runs a case. `send` sends a given number of copies of its request on a new connection.
    async fn run(&self, name: &str, send: impl AsyncFn(&Addresses, usize) -> Outcome) {
        let began = clock::now();
        let member =
            &self.addresses[self.cases.replace(self.cases.get() + 1) % self.addresses.len()];
        let outcome = tokio::time::timeout(TIMEOUT, send(member, 1)).await;
        let outcome = outcome.unwrap_or_else(|_| panic!("{name} gets no response"));
        let logs = || Vec::from_iter(self.members.iter().map(Server::recent_log)).join("\n\n");
        assert!(!self.bystander.is_harmed(), "the bystander was harmed in {name}:\n{}", logs());
        let waited = self.bystander.end_case(name);
        let peaks = self.members.iter().map(|member| {
            let peak = member.memory_bytes("VmHWM");
            peak.unwrap_or_else(|| panic!("a member exited in {name}: {}", member.recent_log()))
        });
        let peak = peaks.max().unwrap();
        let took = clock::now() - began;
        eprintln!(
            "{name:.70}: {took:.1?}, longest wait {waited:.0?}, peak {} MiB, {outcome:?}",
            peak >> 20
        );
        assert!(peak < MEMORY_BYTES, "a member exceeded its memory in {name}");
        match outcome {
            Outcome::Executed => {}
            Outcome::Refused(_) => self.refused.set(self.refused.get() + 1),
            Outcome::Invalid(error) => self.invalid.borrow_mut().push(format!("{name}: {error}")),
        }
    }
}

/// Writes `parts` to a new connection, and reads until the member closes it. Returns the first bytes that were read.
async fn exchange(address: &str, parts: &[&[u8]]) -> Vec<u8> {
    const KEPT_BYTES: usize = 4096;
    let mut stream = TcpStream::connect(address).await.expect("the member listens");
    let (mut reader, mut writer) = stream.split();
    let write = async {
        for part in parts {
            // Ignore errors: the member may close the connection to protect itself.
            drop(writer.write_all(part).await);
        }
    };
    let read = async {
        let mut first = Vec::new();
        let mut buffer = vec![0; 1 << 20];
        while let Ok(len @ 1..) = reader.read(&mut buffer).await {
            first.extend(&buffer[..len.min(KEPT_BYTES - first.len())]);
        }
        first
    };
    tokio::join!(write, read).1
}

/// Panics unless `covered` has exactly the commands in `table`.
fn assert_covers<T: Ord + std::fmt::Debug>(
    table: impl IntoIterator<Item = T>,
    covered: impl IntoIterator<Item = T>,
) {
    let (table, covered) = (BTreeSet::from_iter(table), BTreeSet::from_iter(covered));
    let different: Vec<_> = table.symmetric_difference(&covered).collect();
    assert!(
        different.is_empty(),
        "commands without a case, or cases without a command: {different:?}"
    );
}

#[tokio::test]
#[ignore = "slow"]
async fn no_command_costs_another_client_its_lock() {
    let within = with_memory(MEMORY_BYTES >> 20);
    let Some(cluster) = SmallCluster::start_with(3, DISK_MIB, &FLAGS, &within).await else {
        return;
    };
    let addresses = join_all(cluster.members.iter().map(Addresses::of)).await;
    let script_time = redis::time_of_a_script(&addresses[0]).await;
    eprintln!("an endless script runs for {script_time:.1?}");

    let bystander = Bystander::start(addresses[0].clone()).await;
    let load = Load {
        members: &cluster.members,
        addresses,
        bystander: &bystander,
        cases: Cell::new(0),
        refused: Cell::new(0),
        invalid: RefCell::default(),
    };
    Box::pin(etcd::run(&load)).await;
    Box::pin(zookeeper::run(&load)).await;
    Box::pin(dynamodb::run(&load)).await;
    Box::pin(redis::run(&load)).await;
    let (cases, refused) = (load.cases.get(), load.refused.get());
    eprintln!("{cases} cases, of which {refused} were refused");
    assert_eq!(load.invalid.into_inner(), [""; 0], "these cases are wrong");
    // Allow 50% more, because the time of a script varies with the load of the machine.
    bystander.finish(script_time * 3 / 2);
    assert!(cases > 0 && refused <= 1 + cases / 5, "refusing most commands proves nothing");
}
