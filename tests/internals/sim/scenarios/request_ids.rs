//! A scenario of writes with request ids, which take effect once however often they are repeated.
//!
//! The version of a key serves as a counter. Every execution of a put increments the version, and `prev_kv` in the
//! response shows the version before the increment.

use std::cell::{Cell, RefCell};
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate::pb::etcdserverpb::PutResponse;
use quorate::pb::etcdserverpb::request_op::Request;
use quorate::pb::etcdserverpb::response_op::Response;
use support::history::{Op, Outcome, Reply};
use support::workload::ClusterClient;
use support::workload::request::{get, put, txn};
use tokio::time::sleep;

use crate::sim::machines::connection::SimClient;
use crate::sim::machines::host::Crash;
use crate::sim::machines::net::FIRST_CLIENT;
use crate::sim::run::{check_convergence, connection};
use crate::sim::scenarios::{SimCluster, run_scenario};

const RULE: &str = "a write with a request id takes effect once (crates/state/src/requests)";

const CLIENTS: usize = 6;

const COUNTERS: [&str; 2] = ["counter/a", "counter/b"];

/// An acknowledged increment.
struct Increment {
    counter: &'static str,
    id: String,
    op: Op,
    reply: Reply,
}

/// The clients and what they have observed.
struct Clients<'c> {
    cluster: &'c SimCluster,
    is_stopped: Cell<bool>,
    acknowledged: RefCell<Vec<Increment>>,
    /// The number of increments that had already been applied when a retry got them acknowledged.
    replayed: Cell<usize>,
}

/// Clients increment counters while leaders crash and responses are lost. Then a member catches up by snapshot and
/// becomes the leader, and all members lose power. Each acknowledged increment must be counted once, and a retry must
/// return the original response.
pub(crate) fn repeated_increments_count_once(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let clients = Clients {
            cluster,
            is_stopped: Cell::new(false),
            acknowledged: RefCell::default(),
            replayed: Cell::new(0),
        };
        let mut rng = Rng::with_seed(seed);
        let increments = join_all((0..CLIENTS).map(|client| clients.run(client, rng.fork())));
        let faults = async {
            for crash in [Crash::Kill, Crash::PowerLoss, Crash::Kill] {
                lose_responses_and_leader(cluster, crash).await;
            }
            let lagging = (cluster.leader(0..3).await + 1) % 3;
            (0..3).filter(|at| *at != lagging).for_each(|at| cluster.block(lagging, at, true));
            sleep(Duration::from_secs(4)).await;
            clients.is_stopped.set(true);
            lagging
        };
        let (_, lagging) = tokio::join!(biased; increments, faults);
        clients.check_counters((lagging + 1) % 3).await;

        catch_up_by_snapshot(cluster, lagging).await;
        cluster.move_leader(lagging).await;
        clients.check_repetitions(lagging).await;

        for host in &*cluster.hosts {
            host.crash(Crash::PowerLoss).await;
        }
        join_all(cluster.hosts.iter().map(|host| host.start())).await;
        for at in 0..3 {
            clients.check_repetitions(at).await;
            clients.check_counters(at).await;
        }
        check_convergence(&cluster.world, &cluster.hosts).await;
        if clients.replayed.get() == 0 {
            cluster.violated(RULE, "no client repeated a write that had been applied".to_owned());
        }
    })
}

/// Holds back all responses to clients, crashes the leader, and restarts it once another member leads.
async fn lose_responses_and_leader(cluster: &SimCluster, crash: Crash) {
    let net = &cluster.world.net;
    let links =
        || (0..3).flat_map(|at| (0..CLIENTS).map(move |client| (at, FIRST_CLIENT + client)));
    sleep(Duration::from_secs(2)).await;
    let leader = cluster.leader(0..3).await;
    links().for_each(|(at, client)| net.change(at, client, |link| link.is_blocked = true));
    sleep(Duration::from_millis(200)).await;
    cluster.hosts[leader].crash(crash).await;
    links().for_each(|(at, client)| net.cut(at, client));
    // Let the calls fail first. Otherwise healing the links would deliver their responses.
    sleep(Duration::from_millis(1)).await;
    net.heal();
    cluster.leader(0..3).await;
    cluster.hosts[leader].start().await;
}

/// Reconnects the partitioned member `lagging` after the others have purged the entries that it lacks.
async fn catch_up_by_snapshot(cluster: &SimCluster, lagging: usize) {
    cluster.put((lagging + 1) % 3, 50, 1000).await;
    // Waits for the periodic purge of the log.
    sleep(Duration::from_secs(60)).await;
    let installs = cluster.world.checks.installs();
    cluster.world.net.heal();
    check_convergence(&cluster.world, &cluster.hosts).await;
    assert!(cluster.world.checks.installs() > installs, "there was no snapshot");
}

impl Clients<'_> {
    fn connection(&self, client: usize) -> SimClient {
        connection(&self.cluster.world, &self.cluster.hosts, client)
    }

    /// Increments counters until the clients are stopped. Each increment is repeated until it is acknowledged.
    async fn run(&self, client: usize, mut rng: Rng) {
        let connection = self.connection(client);
        for number in (0..).take_while(|_| !self.is_stopped.get()) {
            let counter = COUNTERS[rng.usize(..COUNTERS.len())];
            let id = format!("{client}-{number}");
            let put = put(counter, id.clone());
            let op = match rng.bool() {
                true => Op::Put(put),
                false => Op::Txn(txn([], [Request::RequestPut(put)], [])),
            };
            let reply = loop {
                let applied = self.newest_revision();
                if let Outcome::Ok(reply) = connection.call_with_id(op.clone(), Some(&id)).await {
                    self.replayed.update(|count| count + usize::from(reply.revision() <= applied));
                    break reply;
                }
                connection.switch_member();
                sleep(Duration::from_millis(50)).await;
            };
            self.acknowledged.borrow_mut().push(Increment { counter, id, op, reply });
            sleep(Duration::from_millis(rng.u64(..400))).await;
        }
    }

    /// The highest revision that a running member has applied.
    fn newest_revision(&self) -> i64 {
        let hosts = self.cluster.hosts.iter();
        hosts
            .filter_map(|host| host.with(|member, _| member.reads.blocking_state().revision()))
            .max()
            .unwrap_or(0)
    }

    /// Checks that each counter at the member `at` equals the number of its acknowledged increments, and that no two
    /// increments started from the same value.
    async fn check_counters(&self, at: usize) {
        for counter in COUNTERS {
            let Reply::Range(read) = self.reply(at, Op::Range(get(counter)), None).await else {
                unreachable!("a Range has a RangeResponse");
            };
            let value = read.kvs.first().map_or(0, |kv| kv.version);
            let acknowledged = self.acknowledged.borrow();
            let increments = acknowledged.iter().filter(|it| it.counter == counter);
            let mut previous: Vec<i64> = increments.map(|it| previous_value(&it.reply)).collect();
            previous.sort_unstable();
            if !previous.iter().copied().eq(0..value) {
                let count = previous.len();
                let text = format!("{counter} is {value} after {count} increments of {previous:?}");
                self.cluster.violated(RULE, text);
            }
        }
    }

    /// Resends a sample of the increments, including the last increment, to the member `at`. Checks that the responses
    /// match the original responses.
    async fn check_repetitions(&self, at: usize) {
        let acknowledged = self.acknowledged.take();
        for Increment { id, op, reply: first, .. } in acknowledged.iter().rev().step_by(10) {
            let repeated = self.reply(at, op.clone(), Some(id)).await;
            // The headers may differ in the member and the term.
            let is_same = repeated.revision() == first.revision()
                && put_response(&repeated).prev_kv == put_response(first).prev_kv;
            if !is_same {
                let text = format!("m{at} answers {id} with {repeated:?} instead of {first:?}");
                self.cluster.violated(RULE, text);
                break;
            }
        }
        self.acknowledged.replace(acknowledged);
    }

    /// Retries `op` at the member `at` until it succeeds.
    async fn reply(&self, at: usize, op: Op, id: Option<&str>) -> Reply {
        let connection = self.connection(at);
        loop {
            if let Outcome::Ok(reply) = connection.call_with_id(op.clone(), id).await {
                return reply;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// The response to the put of an increment.
fn put_response(reply: &Reply) -> &PutResponse {
    match reply {
        Reply::Put(put) => put,
        Reply::Txn(txn) => match &txn.responses[0].response {
            Some(Response::ResponsePut(put)) => put,
            other => panic!("a put was answered with {other:?}"),
        },
        other => panic!("an increment was answered with {other:?}"),
    }
}

/// The value of the counter before the increment.
fn previous_value(reply: &Reply) -> i64 {
    put_response(reply).prev_kv.as_ref().map_or(0, |kv| kv.version)
}
