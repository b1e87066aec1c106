//! The cost of a change in turn grows linearly with the number of machines, each of which is a real `sync`.
//!
//! With `QUORATE_STRICT=1`, 100 and 1,000 machines take 50 turns at a time, and the time is limited. That needs an
//! optimised build and an idle machine. Otherwise all three numbers are a tenth as large.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use quorate_client::Client;
use quorate_tasks::clock;
use support::client::{http_get, sample};
use support::ctl::{command_line, ctl, try_ctl};
use support::is_strict;
use support::server::{Server, program_under_test};
use support::wait::until_true;
use tempfile::TempDir;

use crate::client::setup::connect;

/// The prefix of the keys that coordinate the turns.
const COORDINATION: &str = "quorate-reports:/app/#/";

const CHANGE_TIME_MAX: Duration = Duration::from_secs(20);

/// How much more a change may cost per machine in a fleet of ten times the size. Quadratic growth would give 10. It is
/// well above 1, because half of the small fleet finds a free turn, and a machine that queues gets more events.
const GROWTH_MAX: f64 = 3.0;

/// Machines are watched for this long while nothing changes. It exceeds the time to live of their leases.
const IDLE_SECONDS: u64 = 12;

/// Machines start in groups of this size, so that no wait depends on the size of the fleet.
const STARTS_MAX: usize = 100;

/// A running `sync`. Dropping it sends SIGKILL.
struct Machine(Child);

impl Drop for Machine {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

/// The member's counters at one moment.
struct Counters {
    time: Instant,
    /// Unary requests and messages on streams.
    requests: f64,
    events: f64,
}

/// What one change has cost.
#[derive(Debug)]
struct Cost {
    time: Duration,
    requests_per_machine: f64,
    events_per_machine: f64,
}

struct Fleet {
    machines: Vec<Machine>,
    home: TempDir,
    client: Client,
    server: Server,
}

impl Fleet {
    /// Starts a member and `count` machines, and waits until these are current.
    async fn start(count: usize, parallel_max: usize) -> Fleet {
        let server = Server::start_alone(&program_under_test());
        let at = &server.endpoint().to_owned();
        let home = tempfile::tempdir().unwrap();
        let mut fleet = Fleet { machines: Vec::new(), home, client: connect([at]).await, server };
        let revision = fleet.client.put("/app/a", "1").await.unwrap();
        for number in 1..=count {
            let line = format!(
                "sync /app/ m{number} --max-parallel={parallel_max} --report=m{number} -- true"
            );
            let mut sync = command_line(at, &line);
            sync.current_dir(fleet.home.path()).stdout(Stdio::null());
            fleet.machines.push(Machine(sync.spawn().unwrap()));
            if number == 1 {
                // Each machine that starts before this would print a warning.
                fleet.until_proven(revision).await;
            }
            if number.is_multiple_of(STARTS_MAX) || number == count {
                let summary = format!("\n{number} current\n");
                let is_listed = async || ctl(at, "rollout /app/").ends_with(&summary);
                until_true("the new machines are current", is_listed).await;
            }
        }
        fleet
    }

    async fn counters(&self) -> Counters {
        let page = http_get(self.server.endpoint(), "/metrics").await;
        let received = page.lines().filter(|it| it.starts_with("grpc_server_msg_received_total{"));
        let value = |line: &str| line.rsplit_once(' ').unwrap().1.parse::<f64>().unwrap();
        Counters {
            time: clock::now(),
            requests: received.map(value).sum(),
            events: sample(&page, "etcd_debugging_mvcc_events_total").unwrap(),
        }
    }

    /// Waits for the last writes of the rollout of `revision`, which may follow the last report.
    async fn until_proven(&self, revision: i64) {
        until_true("the settings are proven, and all turns have ended", async || {
            match &self.client.get_prefix(COORDINATION).await.unwrap().kvs[..] {
                [only] => only.key.ends_with(b"/proven") && only.mod_revision > revision,
                _ => false,
            }
        })
        .await;
    }

    /// Asserts that idle machines cause no revision, and returns their requests per second.
    async fn stay_idle(&self) -> f64 {
        let at = self.server.endpoint();
        let before = self.counters().await;
        let revision = self.client.get_prefix("/app/").await.unwrap().revision;
        let granted = ctl(at, &format!("lease grant {IDLE_SECONDS}"));
        ctl(at, &format!("put timer x --lease={}", granted.split(' ').nth(1).unwrap()));
        let mut timer = self.client.watch("timer").from_revision(revision + 2).await.unwrap();
        let expired = timer.next().await.unwrap();
        let after = self.counters().await;
        let last = self.client.get_prefix("/app/").await.unwrap().revision;
        assert_eq!([expired.revision, last], [revision + 2; 2], "only the timer is written");
        (after.requests - before.requests) / (after.time - before.time).as_secs_f64()
    }
}

/// Rolls out one change to `count` machines.
async fn measure(count: u16, parallel_max: usize) -> Cost {
    let fleet = Fleet::start(count.into(), parallel_max).await;
    let before = fleet.counters().await;
    let printed = try_ctl(fleet.server.endpoint(), "put /app/a 2 --wait").unwrap();
    let time = clock::now() - before.time;
    assert!(printed.contains(&format!("Applied by {count} reporters")), "{printed}");
    let after = fleet.counters().await;
    fleet.until_proven(fleet.client.get("/app/a").await.unwrap().unwrap().mod_revision).await;

    // The machines renew their leases with or without a change, and a larger rollout lasts for more renewals.
    let idle_requests = fleet.stay_idle().await * (after.time - before.time).as_secs_f64();
    let cost = Cost {
        time,
        requests_per_machine: (after.requests - before.requests - idle_requests) / f64::from(count),
        events_per_machine: (after.events - before.events) / f64::from(count),
    };
    eprintln!("{count} machines, {parallel_max} at a time: {cost:.1?}");
    cost
}

mod busy {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    #[ignore = "slow"]
    async fn change_in_turn_costs_linearly_and_idle_machines_write_nothing() {
        let (count, parallel_max) = if is_strict() { (1000, 50) } else { (100, 5) };
        let small = measure(count / 10, parallel_max).await;
        let large = measure(count, parallel_max).await;
        // Each machine receives the change and writes a report, or else the counters miss something.
        assert!(small.requests_per_machine >= 1.0 && small.events_per_machine >= 1.0);
        assert!(large.requests_per_machine <= GROWTH_MAX * small.requests_per_machine);
        assert!(large.events_per_machine <= GROWTH_MAX * small.events_per_machine);
        assert!(!is_strict() || large.time < CHANGE_TIME_MAX);
    }
}
