//! A member's memory does not grow with its age: with constant live data, the second half of a run adds at most 5 %,
//! or 4 MiB if that is more.
//!
//! Each test loads one API of three members that have authentication, frequent compactions and a changing leader. Its
//! clients are short-lived, and use names that never recur. Threads and file descriptors must not grow either.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_AGEING_MINUTES` | the length of each test (3); from 20 on, it covers DynamoDB's transaction tokens, too |
//! | `QUORATE_AGEING_RATE` | clients a second; by default, as many as the members serve |
//!
//! - [`usage`]: what is measured, and how much it may grow
//! - [`etcd`], [`redis`], [`zookeeper`], [`dynamodb`]: the clients. The first also has the calls of the operator

mod dynamodb;
mod etcd;
mod redis;
mod usage;
mod zookeeper;

use std::cell::Cell;
use std::error::Error;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_tasks::clock;
use support::cluster::Cluster;
use support::number;
use support::ports::free_port;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tempfile::TempDir;
use tokio::time::{sleep_until, timeout};

use self::usage::Usage;

const MEMBERS: usize = 3;
const CLIENTS_AT_ONCE: usize = 16;

/// A client that takes longer has failed.
const TIMEOUT: Duration = Duration::from_secs(20);

/// The samples of a run, whatever its length.
const SAMPLES: usize = 600;
const SAMPLES_PER_LINE: usize = SAMPLES / 20;

/// The number of samples that are compared, around the middle and at the end. Each member leads for an equal part of
/// such a window, because a leader needs more memory.
const WINDOW: usize = SAMPLES / 10;

/// Further failures of clients are only counted.
const FAILURES_SHOWN_MAX: u64 = 20;

/// History, tokens and streams reach their full size early in the first half.
const FLAGS: [&str; 3] = [
    "--auto-compaction-retention=5s",
    "--auth-token-ttl=10",
    "--quorate-dynamodb-stream-bytes=262144",
];

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// A client's number, from which its names and its behaviour follow.
#[derive(Clone, Copy)]
struct Client(u64);

impl Client {
    /// All names have the same length, so that the live data does not grow with the number.
    fn name(self) -> String {
        format!("c{:010}", self.0)
    }

    /// The index of the member that it connects to.
    fn member(self) -> usize {
        self.0 as usize % MEMBERS
    }

    /// True for one in `count` clients, evenly spread over the members.
    fn is_one_in(self, count: u64) -> bool {
        (self.0 / MEMBERS as u64).is_multiple_of(count)
    }

    /// Whether it disconnects without cleaning up, so that its data has to expire.
    fn dies(self) -> bool {
        self.is_one_in(4)
    }
}

/// A cluster under load.
struct Run {
    cluster: Cluster,
    length: Duration,
    /// Clients a second; `None` if each starts as soon as another has ended.
    rate: Option<u64>,
    started: Cell<u64>,
    served: Cell<u64>,
    failed: Cell<u64>,
    _data: TempDir,
}

impl Run {
    /// Starts the members. `url_flag` lacks only the address at which they serve an API besides etcd's.
    async fn start(url_flag: Option<&str>) -> Run {
        let data = tempfile::tempdir().unwrap();
        let all: Vec<MemberAddresses> =
            (1..=MEMBERS).map(|number| MemberAddresses::free(&format!("member{number}"))).collect();
        let launch = |addresses: &MemberAddresses| {
            let data_dir = data.path().join(&addresses.name);
            let mut launch = Launch::alone(&program_under_test(), &data_dir, &FLAGS);
            // Not port 0: the previous test may have left all ephemeral ports in TIME_WAIT.
            launch.extra.extend(url_flag.map(|flag| format!("{flag}127.0.0.1:{}", free_port())));
            launch.addresses = addresses.clone();
            launch.all = all.clone();
            // With small segments, the number of open files would follow the length of the log.
            Server::launch(launch.with_default_segments())
        };
        let mut members: Vec<Server> = all.iter().map(launch).collect();
        for member in &mut members {
            member.until_ready().await;
        }
        crate::etcd::auth::enable(members[0].endpoint()).await;
        Run {
            cluster: Cluster { members },
            length: Duration::from_secs(60 * number("QUORATE_AGEING_MINUTES", 3)),
            rate: Some(number("QUORATE_AGEING_RATE", 0)).filter(|&rate| rate > 0),
            started: Cell::new(0),
            served: Cell::new(0),
            failed: Cell::new(0),
            _data: data,
        }
    }

    /// The URL of the etcd API of the member that `client` connects to.
    fn endpoint(&self, client: Client) -> &str {
        self.cluster.members[client.member()].endpoint()
    }

    /// The addresses of all members for another API.
    async fn addresses(&self, address: impl AsyncFn(&Server) -> String) -> Vec<String> {
        join_all(self.cluster.members.iter().map(|member| address(member))).await
    }

    /// Whether records that members keep for `lifetime` stop accumulating by the middle of the run. Otherwise they
    /// are growing live data, and clients must not create them.
    fn outlasts(&self, lifetime: Duration) -> bool {
        self.length / 2 >= lifetime
    }

    /// Runs `visit` for one client after another, and checks the members.
    async fn check(&self, visit: impl AsyncFn(Client) -> Outcome) {
        let began = clock::now();
        let clients = join_all((0..CLIENTS_AT_ONCE).map(|_| self.run_clients(began, &visit)));
        let samples = tokio::select! {
            samples = self.take_samples(began) => samples,
            _ = clients => unreachable!("clients keep coming"),
            () = self.rotate_leader(began) => unreachable!("the leader keeps changing"),
        };
        let middle = &samples[(SAMPLES - WINDOW) / 2..][..WINDOW];
        let end = &samples[SAMPLES - WINDOW..];
        let mut problems = Vec::new();
        for member in 0..MEMBERS {
            let middle = Usage::median(middle.iter().map(|sample| sample.usage[member]));
            let end = Usage::median(end.iter().map(|sample| sample.usage[member]));
            let summary = format!("member{}: {middle} in the middle, {end} at the end", member + 1);
            eprintln!("{summary}");
            if end.has_grown_from(middle) {
                problems.push(summary);
            }
        }

        let served = self.served.get();
        let failed = self.failed.get();
        assert!(failed <= served / 200, "{failed} clients failed, and {served} were served");
        // Members that have stopped serving do not grow either.
        let served_late = served - samples[SAMPLES / 2].served;
        let expected = self.rate.unwrap_or(20) * self.length.as_secs() / 2;
        assert!(served_late >= expected / 2, "the second half served only {served_late} clients");
        assert!(problems.is_empty(), "members have grown: {problems:#?}");
    }

    async fn run_clients(&self, began: Instant, visit: &impl AsyncFn(Client) -> Outcome) {
        loop {
            let client = Client(self.started.replace(self.started.get() + 1));
            if let Some(rate) = self.rate {
                let due = began + Duration::from_secs_f64(client.0 as f64 / rate as f64);
                sleep_until(due.into()).await;
            }
            let outcome = timeout(TIMEOUT, Box::pin(visit(client))).await;
            match outcome.unwrap_or_else(|elapsed| Err(elapsed.into())) {
                Ok(()) => self.served.set(self.served.get() + 1),
                Err(error) => {
                    self.failed.set(self.failed.get() + 1);
                    if self.failed.get() <= FAILURES_SHOWN_MAX {
                        eprintln!("client {} failed: {error}", client.name());
                    }
                    // Yield, because an immediate error would make this a busy loop.
                    tokio::task::yield_now().await;
                }
            }
        }
    }

    async fn rotate_leader(&self, began: Instant) {
        let term = self.length / (SAMPLES / WINDOW * MEMBERS) as u32;
        for turn in 1..u32::MAX {
            sleep_until((began + term * turn).into()).await;
            etcd::make_leader(&self.cluster, turn as usize % MEMBERS).await;
        }
    }

    async fn take_samples(&self, began: Instant) -> Vec<Sample> {
        let mut samples = Vec::new();
        for count in 1..=SAMPLES {
            let elapsed = self.length * count as u32 / SAMPLES as u32;
            sleep_until((began + elapsed).into()).await;
            let usage = std::array::from_fn(|member| Usage::of(&self.cluster.members[member]));
            samples.push(Sample { usage, served: self.served.get() });
            if count.is_multiple_of(SAMPLES_PER_LINE) {
                self.print_line(elapsed, &samples[count - SAMPLES_PER_LINE..]);
            }
        }
        samples
    }

    fn print_line(&self, elapsed: Duration, samples: &[Sample]) {
        let median = |member: usize| Usage::median(samples.iter().map(|it| it.usage[member]));
        let members: Vec<String> = (0..MEMBERS).map(|member| median(member).to_string()).collect();
        eprintln!(
            "{:>4} s: {:>7} served, {} failed | {}",
            elapsed.as_secs(),
            self.served.get(),
            self.failed.get(),
            members.join(" | ")
        );
    }
}

struct Sample {
    usage: [Usage; MEMBERS],
    /// The clients that were served since the start.
    served: u64,
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn etcd_clients_leave_no_memory_behind() {
        let run = Run::start(None).await;
        run.check(async |client| etcd::visit(&run, client).await).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn redis_clients_leave_no_memory_behind() {
        let run = Run::start(Some("--quorate-redis-urls=redis://")).await;
        let addresses = run.addresses(support::redis::address).await;
        redis::fill_script_store(&addresses[0]).await;
        run.check(async |client| redis::visit(&run, &addresses[client.member()], client).await)
            .await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn zookeeper_clients_leave_no_memory_behind() {
        let run = Run::start(Some("--quorate-zookeeper-urls=zookeeper://")).await;
        let addresses = run.addresses(support::zookeeper::address).await;
        zookeeper::create_parents(&addresses[0]).await;
        run.check(async |client| zookeeper::visit(&addresses[client.member()], client).await).await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn dynamodb_clients_leave_no_memory_behind() {
        let run = Run::start(Some("--quorate-dynamodb-urls=http://")).await;
        let application = dynamodb::Application::set_up(&run).await;
        run.check(async |client| application.visit(client).await).await;
    }
}
