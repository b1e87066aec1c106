//! Scenarios with one fixed fault each, instead of faults drawn at random.

mod calls;
mod connections;
mod delivery;
mod disks;
mod distance;
mod divergence;
mod expiry;
mod failover;
mod forks;
mod formations;
mod grown;
mod health;
mod links;
mod liveness;
mod membership;
mod overload;
mod queue;
mod request_ids;
mod self_repair;
mod stalls;
mod stamps;
mod succession;
pub(crate) mod takeover;
mod waiters;

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use quorate::pb::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest,
    RangeRequest, WatchCreateRequest,
};
use quorate::pb::quorate::peer::peer_client::PeerClient;
use quorate::pb::quorate::peer::{AppendRequest, ConfirmRequest, Entry, LogId, Vote};
use quorate::raft::Health;
use quorate::{clock, level, limits};
use support::history::{Op, Outcome, Reply};
use support::workload::{ClusterClient, WatchStream};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request};

use super::plan::Plan;
use super::run::{check_convergence, connection, in_simulation};
use crate::sim::clients::redis;
use crate::sim::machines::host::{CLUSTER_ID, Crash, Host, World, member_id};

/// Upper bound of a scenario, in simulated time.
const SCENARIO_TIME_MAX: Duration = Duration::from_secs(600);

const MS: Duration = Duration::from_millis(1);
const SECOND: Duration = Duration::from_secs(1);

/// A cluster of three members with fast disks, a fast network and a short log.
pub(crate) struct SimCluster {
    pub(crate) world: Arc<World>,
    pub(crate) hosts: Rc<[Arc<Host>]>,
}

/// Runs `scenario` with `seed` and returns the violations.
pub(crate) fn run_scenario(seed: u64, scenario: impl AsyncFnOnce(&SimCluster)) -> Vec<String> {
    run_scenario_in(Plan::without_faults(seed), scenario)
}

/// Runs `scenario` in a world configured by `plan`.
pub(crate) fn run_scenario_in(plan: Plan, scenario: impl AsyncFnOnce(&SimCluster)) -> Vec<String> {
    in_simulation(plan, async |world, hosts| {
        let cluster = SimCluster { world: Arc::clone(world), hosts: Rc::clone(hosts) };
        if timeout(SCENARIO_TIME_MAX, scenario(&cluster)).await.is_err() {
            cluster
                .violated("scenarios end (liveness)", format!("not within {SCENARIO_TIME_MAX:?}"));
        }
        let violations = cluster.world.checks.violations();
        if !violations.is_empty() && std::env::var_os("QUORATE_SCENARIO").is_some() {
            eprintln!("{}", cluster.world.log.text());
        }
        violations
    })
}

impl SimCluster {
    /// Waits until one of `members` leads, and returns it.
    pub(crate) async fn leader(&self, members: impl Iterator<Item = usize> + Clone) -> usize {
        loop {
            let leads = |at: &usize| {
                self.hosts[*at].with(|member, _| member.node().is_leader()) == Some(true)
            };
            match members.clone().find(leads) {
                Some(leader) => return leader,
                None => sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Transfers the leadership to the member `to`, and retries until it leads.
    async fn move_leader(&self, to: usize) {
        let id = member_id(to);
        while !self.hosts[to].leads() {
            let leader = &self.hosts[self.leader(0..self.hosts.len()).await];
            leader.call(|member, _| async move { member.cluster.move_leader(id).await }).await;
            sleep(Duration::from_millis(20)).await;
        }
    }

    /// Gives the members of a new cluster time to connect and to publish their names. A member without a published name
    /// does not count as started.
    pub(crate) async fn settle(&self) {
        sleep(Duration::from_millis(500)).await;
    }

    pub(crate) fn violated(&self, rule: &str, what: String) {
        self.world.checks.violated(rule, what);
    }

    fn check(&self, holds: bool, rule: &str, what: impl std::fmt::Display) {
        if !holds {
            self.world.checks.violated(rule, what);
        }
    }

    /// Returns the leader, once the members have raised the feature level and know each other's health and distance.
    async fn settled_leader(&self) -> usize {
        self.leader(0..self.hosts.len()).await;
        sleep(3 * SECOND).await;
        self.leader(0..self.hosts.len()).await
    }

    fn others(&self, member: usize) -> impl Iterator<Item = usize> {
        (0..self.hosts.len()).filter(move |at| *at != member)
    }

    fn health(&self, at: usize) -> Health {
        self.hosts[at].with(|member, _| member.node().health.status()).expect("it is up")
    }

    /// The highest term of any running member.
    fn term(&self) -> u64 {
        let term =
            |host: &Arc<Host>| host.with(|member, _| member.node().leadership().client_term());
        self.hosts.iter().filter_map(term).max().expect("a member is up")
    }

    fn check_term(&self, term_max: u64, rule: &str) {
        let term = self.term();
        self.check(term <= term_max, rule, format!("term {term} instead of {term_max}"));
    }

    /// Checks that a client that retries can put a key at the member `at` within `limit`.
    async fn check_put(&self, at: usize, limit: Duration, rule: &str) {
        let is_done = timeout(limit, self.put(at, 1, 10)).await.is_ok();
        self.check(is_done, rule, format!("no put at m{at} within {limit:?}"));
    }

    /// How long one attempt to put a key at the member `at` takes; `None` if it fails.
    async fn timed_put(&self, at: usize) -> Option<Duration> {
        let began = clock::now();
        let put = Op::Put(PutRequest { key: "k0".into(), ..PutRequest::default() });
        matches!(self.call(at, put).await, Outcome::Ok(_)).then(|| clock::now() - began)
    }

    /// Blocks or unblocks the links between two members, in both directions.
    pub(crate) fn block(&self, one: usize, other: usize, is_blocked: bool) {
        for (from, to) in [(one, other), (other, one)] {
            self.world.net.change(from, to, |link| link.is_blocked = is_blocked);
        }
    }

    /// Retries `op` at the member `at` until it succeeds.
    async fn call_until_ok(&self, at: usize, op: Op) -> i64 {
        let connection = connection(&self.world, &self.hosts, at);
        loop {
            if let Outcome::Ok(reply) = connection.call(op.clone()).await {
                return reply.header().expect("a reply has a header").revision;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Puts `count` keys with values of `bytes` bytes at the member `at`, and returns the revisions.
    pub(crate) async fn put(&self, at: usize, count: u64, bytes: usize) -> BTreeSet<i64> {
        let mut revisions = BTreeSet::new();
        for number in 0..count {
            let key = format!("k{number}").into();
            let value = vec![b'v'; bytes].into();
            let put = PutRequest { key, value, ..PutRequest::default() };
            revisions.insert(self.call_until_ok(at, Op::Put(put)).await);
        }
        revisions
    }

    /// Reads until the watcher has received the events of all revisions in `missing`.
    async fn check_events(&self, watch: &mut impl WatchStream, mut missing: BTreeSet<i64>) {
        let all = async {
            while !missing.is_empty() {
                let Some(response) = watch.next().await else { return };
                for event in response.events {
                    missing.remove(&event.kv.expect("an event has a pair").mod_revision);
                }
            }
        };
        // On a timeout, the revisions left in `missing` are reported.
        drop(timeout(Duration::from_secs(60), all).await);
        if let Some(first) = missing.first() {
            let text = format!("{} events are missing, first {first}", missing.len());
            self.violated("watch: gapless (etcd, Watch API guarantees)", text);
        }
    }
}

/// A message from the member `from` to the member `to`.
fn peer_request<T>(from: usize, to: usize, message: T) -> Request<T> {
    let mut request = Request::new(message);
    let ids = [CLUSTER_ID, member_id(from), member_id(to)];
    for (name, id) in ["quorate-cluster-id", "quorate-from", "quorate-to"].into_iter().zip(ids) {
        request.metadata_mut().insert(name, format!("{id:x}").parse().expect("it is ASCII"));
    }
    request.metadata_mut().insert("quorate-knows-level", level::LATEST.0.into());
    request
}

fn watch_all() -> WatchCreateRequest {
    WatchCreateRequest { key: "k".into(), range_end: "l".into(), ..WatchCreateRequest::default() }
}

/// A leader whose disk hangs must be replaced. In etcd, a leader sends no heartbeats while it waits for its disk. In
/// Quorate the leader keeps sending heartbeats, and the followers acknowledge them. Without a separate check for a hung
/// disk, the leader would keep its leadership but never answer a keep-alive.
fn disk_of_the_leader_hangs(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let first = cluster.leader(0..3).await;
        let other = (first + 1) % 3;
        cluster.call_until_ok(other, Op::Grant(LeaseGrantRequest { id: 5, ttl: 600 })).await;
        cluster.hosts[first].stall(Duration::from_secs(300));
        // Sleep, so that the keep-alive needs the disk. A keep-alive is answered from memory as long as the last logged
        // renewal is at most a second old.
        sleep(Duration::from_secs(2)).await;
        let begun = clock::now();
        let limit = cluster.world.plan.election_timeout * 10;
        cluster.call_until_ok(other, Op::KeepAlive(LeaseKeepAliveRequest { id: 5 })).await;
        let took = clock::now() - begun;
        if took > limit {
            cluster.violated("a leader whose disk hangs is replaced", format!("{took:?}"));
        }
        cluster.leader((0..3).filter(|at| *at != first)).await;
        cluster.hosts[first].stall(Duration::ZERO);
    })
}

/// A watch stream whose client stops reading falls behind, but loses no event once the client reads again.
fn watcher_does_not_read(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let at = cluster.leader(0..3).await;
        let mut watch = connection(&cluster.world, &cluster.hosts, at).watch(watch_all());
        watch.next().await.expect("it is created");
        let revisions = cluster.put(at, 200, 64 << 10).await;
        cluster.check_events(&mut watch, revisions).await;
    })
}

/// A partitioned member catches up by snapshot, and its watchers still receive every event.
fn snapshot_comes_below_a_watcher(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let lagging = (leader + 1) % 3;
        let mut watch = connection(&cluster.world, &cluster.hosts, lagging).watch(watch_all());
        watch.next().await.expect("it is created");
        (0..3).filter(|at| *at != lagging).for_each(|at| cluster.block(lagging, at, true));
        let revisions = cluster.put(leader, 200, 1000).await;
        // Waits for the periodic purge of the log.
        sleep(Duration::from_secs(60)).await;
        cluster.world.net.heal();
        cluster.check_events(&mut watch, revisions).await;
        assert!(cluster.world.log.text().contains("applied snapshot"), "there was no snapshot");
    })
}

/// Deleted keys do not reappear on a member that installs a snapshot while the others compact.
fn compaction_meets_a_snapshot(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let lagging = (leader + 1) % 3;
        (0..3).filter(|at| *at != lagging).for_each(|at| cluster.block(lagging, at, true));
        cluster.put(leader, 200, 1000).await;
        let key = Bytes::from("k");
        let range_end = Bytes::from("l");
        let delete = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
        let revision = cluster.call_until_ok(leader, Op::Delete(delete)).await;
        sleep(Duration::from_secs(60)).await;
        cluster.world.net.heal();
        let slow = Some(cluster.world.plan.seed % 7 * 2_000 + 4_000);
        let from = cluster.leader((0..3).filter(|at| *at != lagging)).await;
        cluster.world.net.change(from, lagging, |link| link.bytes_per_second = slow);
        while !cluster.world.log.text().contains("sending database snapshot") {
            sleep(Duration::from_millis(50)).await;
        }
        sleep(Duration::from_secs(1)).await;
        cluster
            .call_until_ok(from, Op::Compact(CompactionRequest { revision, physical: false }))
            .await;
        sleep(Duration::from_secs(5)).await;
        cluster.world.net.heal();
        check_convergence(&cluster.world, &cluster.hosts).await;
        assert!(cluster.world.log.text().contains("applied snapshot"), "there was no snapshot");
    })
}

/// A deposed leader is reconnected to one voter, which already follows another leader. The deposed leader must not
/// serve stale reads.
fn deposed_leader_reads(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let old = cluster.leader(0..3).await;
        cluster.put(old, 1, 10).await;
        (0..3).filter(|at| *at != old).for_each(|at| cluster.block(old, at, true));
        let new = cluster.leader((0..3).filter(|at| *at != old)).await;
        let written = cluster.put(new, 1, 10).await;
        let written = *written.first().expect("one put");
        let third = 3 - old - new;
        let reads = async {
            let connection = connection(&cluster.world, &cluster.hosts, old);
            for _ in 0..200 {
                let get = RangeRequest { key: "k0".into(), ..RangeRequest::default() };
                if let Outcome::Ok(Reply::Range(read)) = connection.call(Op::Range(get)).await {
                    let found = read.kvs[0].mod_revision;
                    if found < written {
                        let text = format!("revision {found} after {written} was acknowledged");
                        cluster.violated("reads are linearizable (Raft, section 6.4)", text);
                        return;
                    }
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        let connect = async {
            sleep(Duration::from_millis(100)).await;
            cluster.block(old, third, false);
            sleep(Duration::from_secs(5)).await;
            cluster.world.net.heal();
        };
        tokio::join!(biased; reads, connect);
    })
}

/// A voter that follows a new leader must not confirm the leadership of the deposed leader. Otherwise the deposed
/// leader would serve stale reads.
fn deposed_leader_requests_confirmation(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let old = cluster.leader(0..3).await;
        let node = |at: usize| cluster.hosts[at].with(|member, _| member.node().leadership().term);
        let term = node(old).expect("it is up");
        (0..3).filter(|at| *at != old).for_each(|at| cluster.block(old, at, true));
        let new = cluster.leader((0..3).filter(|at| *at != old)).await;
        cluster.put(new, 1, 10).await;
        cluster.world.net.heal();
        let third = 3 - old - new;
        let vote = Some(Vote { term, candidate: member_id(old), committed: true });
        let question =
            peer_request(old, third, stream::iter([ConfirmRequest { sequence: 1, vote }]));
        let mut client = PeerClient::new(cluster.world.net.connection(old, third));
        let answers = client.confirm(question).await.expect("a voter answers");
        let answer = answers.into_inner().message().await.expect("an answer");
        if answer.expect("one answer").holds {
            let text = format!("m{third} confirms the leader of term {term}");
            cluster.violated(
                "a voter confirms only the vote that it holds (crates/raft/src/peers/confirmations.rs)",
                text,
            );
        }
    })
}

/// A leader is partitioned, an interim leader takes over, and then the first leader is elected again. The interim
/// leader's lease clock is behind that of the first leader. The interim leader writes nothing to the log, but answers a
/// keep-alive from memory. The lease must last for a full TTL after that answer.
fn leader_with_a_fast_lease_clock_returns(seed: u64) -> Vec<String> {
    const TTL_SECONDS: i64 = 20;
    run_scenario(seed, async |cluster| {
        let cut_off = |at: usize, is_blocked: bool| {
            (0..3).filter(|other| *other != at).for_each(|other| {
                cluster.block(at, other, is_blocked);
            });
        };
        let first = cluster.leader(0..3).await;
        let others = (0..3).filter(|at| *at != first);
        cluster
            .call_until_ok(first, Op::Grant(LeaseGrantRequest { id: 5, ttl: TTL_SECONDS }))
            .await;
        let key = Bytes::from("k");
        let value = Bytes::from("v");
        let put = PutRequest { key: key.clone(), value, lease: 5, ..PutRequest::default() };
        cluster.call_until_ok(first, Op::Put(put.clone())).await;
        // Replicate an entry without committing it. The next leader commits it seconds later.
        for other in others.clone() {
            cluster.world.net.change(other, first, |link| link.is_blocked = true);
        }
        let connection_of_first = connection(&cluster.world, &cluster.hosts, first);
        let stays = timeout(Duration::from_millis(100), connection_of_first.call(Op::Put(put)));
        drop(stays.await);
        (0..3).for_each(|at| cut_off(at, true));
        sleep(Duration::from_secs(4)).await;
        cluster.world.net.heal();
        cut_off(first, true);
        let second = cluster.leader(others).await;
        let renewed_at = clock::now();
        cluster.call_until_ok(second, Op::KeepAlive(LeaseKeepAliveRequest { id: 5 })).await;
        let lives_until = renewed_at + Duration::from_secs(TTL_SECONDS.unsigned_abs());
        let term_led = |at: usize| {
            let leadership = cluster.hosts[at].with(|member, _| member.node().leadership());
            leadership.filter(|now| now.is_leader).map_or(0, |now| now.term)
        };
        let mut leader = second;
        while leader != first {
            cluster.world.net.heal();
            cut_off(leader, true);
            let term = term_led(leader);
            while term_led(leader) <= term {
                sleep(Duration::from_millis(20)).await;
                leader = (0..3).max_by_key(|at| term_led(*at)).expect("there are three");
            }
        }
        cluster.world.net.heal();
        while clock::now() < lives_until {
            let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
            if let Outcome::Ok(Reply::Range(read)) = connection_of_first.call(Op::Range(get)).await
                && read.kvs.is_empty()
                && clock::now() < lives_until
            {
                let early = lives_until - clock::now();
                cluster.violated("a lease never ends early", format!("{early:?} too early"));
                return;
            }
            sleep(Duration::from_millis(50)).await;
        }
    })
}

/// A keep-alive reaches a follower after the lease has expired, but while the leader cannot commit the expiry. The
/// follower must not query the leader in a tight loop.
fn keep_alive_waits_for_a_pending_expiry(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let follower = (leader + 1) % 3;
        cluster.call_until_ok(leader, Op::Grant(LeaseGrantRequest { id: 5, ttl: 3 })).await;
        let stall = |time| {
            (0..3).filter(|at| *at != leader).for_each(|at| cluster.hosts[at].stall(time));
        };
        stall(Duration::from_secs(300));
        sleep(Duration::from_secs(5)).await;
        let calls = cluster.world.net.counts().calls;
        let connection = connection(&cluster.world, &cluster.hosts, follower);
        let answer = connection.call(Op::KeepAlive(LeaseKeepAliveRequest { id: 5 }));
        drop(timeout(Duration::from_secs(10), answer).await);
        let calls = cluster.world.net.counts().calls - calls;
        if calls > 1000 {
            let text = format!("{calls} calls in 10 s");
            cluster.violated("a follower polls an expiring lease at a bounded rate", text);
        }
        stall(Duration::ZERO);
    })
}

/// Leadership is transferred after a long time without writes. If the seed is even, the new leader is a member that was
/// partitioned until shortly before the transfer. The idle time counts towards the TTL of leases.
fn idle_time_counts_towards_ttls(seed: u64) -> Vec<String> {
    const TTL: Duration = Duration::from_secs(60);
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let lagging = (leader + 1) % 3;
        let next = if seed.is_multiple_of(2) { lagging } else { (leader + 2) % 3 };
        let cut_off = |at: usize| {
            (0..3).filter(|other| *other != at).for_each(|other| cluster.block(at, other, true));
        };
        cut_off(lagging);
        cluster.call_until_ok(leader, Op::Grant(LeaseGrantRequest { id: 5, ttl: 60 })).await;
        let granted = clock::now();
        let key = Bytes::from("k");
        let value = Bytes::from("v");
        let put = PutRequest { key: key.clone(), value, lease: 5, ..PutRequest::default() };
        cluster.call_until_ok(leader, Op::Put(put)).await;
        sleep(Duration::from_secs(40)).await;
        cluster.world.net.heal();
        sleep(Duration::from_secs(3)).await;
        let old = cluster.leader(0..3).await;
        let id = member_id(next);
        cluster.hosts[old]
            .call(|member, _| async move { member.cluster.move_leader(id).await })
            .await;
        cluster.leader(std::iter::once(next)).await;
        cut_off(leader);
        loop {
            let get = RangeRequest { key: key.clone(), ..RangeRequest::default() };
            let read = connection(&cluster.world, &cluster.hosts, next).call(Op::Range(get)).await;
            if matches!(read, Outcome::Ok(Reply::Range(read)) if read.kvs.is_empty()) {
                return;
            }
            let late = (clock::now() - granted).saturating_sub(TTL);
            if late > Duration::from_secs(5) {
                let text = format!("the lease still exists {late:?} after its expiry");
                return cluster.violated("a lease ends (remaining TTL survives)", text);
            }
            sleep(Duration::from_millis(50)).await;
        }
    })
}

/// Regression: the link to a follower was slower than the writes, but no append timed out. So the leader sent no
/// snapshot, and retained the log for this follower without bound.
fn slow_follower_holds_no_log(seed: u64) -> Vec<String> {
    const ROUNDS: usize = 60;
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let slow = (leader + 1) % 3;
        cluster.world.net.change(leader, slow, |link| link.bytes_per_second = Some(128 << 10));
        let mut longest = 0;
        for _ in 0..ROUNDS {
            let begun = clock::now();
            // Write four times as much data as the link can carry in a second.
            let written = cluster.put(leader, 32, 16 << 10).await;
            // Compaction keeps the snapshot small.
            let revision = *written.last().expect("they are acknowledged");
            let compact = CompactionRequest { revision, physical: false };
            cluster.call_until_ok(leader, Op::Compact(compact)).await;
            sleep((begun + Duration::from_secs(1)).saturating_duration_since(clock::now())).await;
            let retained = cluster.hosts[leader].with(|_, log| log.retained_bytes());
            longest = longest.max(retained.unwrap_or_default());
        }
        // The leader does not purge its log while the follower receives a snapshot, nor for half a minute afterwards,
        // unless the log reaches a size limit. Add a margin to that limit, because the purge runs a few seconds after
        // the limit is reached.
        let limit = (limits::LOG_PINNED_TIMES_MAX + 8) * cluster.world.plan.log_retained_bytes_max;
        if longest > limit {
            let text = format!("{longest} bytes of {} were kept", ROUNDS * 32 * (16 << 10));
            cluster.violated("the log is dropped, however slow a follower is", text);
        }
        cluster.world.net.heal();
    })
}

/// Regression: members had two networks, and the first network failed. Appends switched to the second network, but
/// votes, reads and forwarded writes did not.
fn first_network_is_lost(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let first = cluster.leader(0..3).await;
        cluster.put(first, 1, 10).await;
        cluster.world.net.fail_first_network();
        cluster.hosts[first].crash(Crash::Kill).await;
        let others = (0..3).filter(|at| *at != first);
        let begun = clock::now();
        let leader = cluster.leader(others.clone()).await;
        let follower = 3 - first - leader;
        cluster.put(follower, 1, 10).await;
        let get = RangeRequest { key: "k0".into(), ..RangeRequest::default() };
        cluster.call_until_ok(follower, Op::Range(get)).await;
        let took = clock::now() - begun;
        let limit = cluster.world.plan.election_timeout * 15;
        if took > limit {
            cluster.violated("members take the URL that works", format!("after {took:?}"));
        }
    })
}

/// A cluster that retains little log.
fn with_short_log(seed: u64, retained_kib: u64) -> Plan {
    Plan { log_retained_bytes_max: retained_kib << 10, ..Plan::without_faults(seed) }
}

/// Makes a member lag until the entries that it needs are purged. It then catches up by a snapshot of 1 MiB, which is
/// transferred at `kib_per_second`. Meanwhile clients write `kib_written` KiB per second for `seconds`. Returns the
/// maximum size of the leader's log and the number of installed snapshots.
async fn catch_up(
    cluster: &SimCluster,
    kib_per_second: u64,
    (kib_written, seconds): (u64, u64),
) -> (u64, u64) {
    let leader = cluster.leader(0..3).await;
    let lagging = (leader + 1) % 3;
    (0..3).filter(|at| *at != lagging).for_each(|at| cluster.block(lagging, at, true));
    cluster.put(leader, 64, 16 << 10).await;
    // Waits for the periodic purge of the log.
    sleep(Duration::from_secs(60)).await;
    cluster.world.net.heal();
    let slow = Some(kib_per_second << 10);
    cluster.world.net.change(leader, lagging, |link| link.bytes_per_second = slow);
    let mut longest = 0;
    for _ in 0..seconds {
        let begun = clock::now();
        cluster.put(leader, kib_written / 16, 16 << 10).await;
        sleep((begun + Duration::from_secs(1)).saturating_duration_since(clock::now())).await;
        let retained = cluster.hosts[leader].with(|_, log| log.retained_bytes());
        longest = longest.max(retained.unwrap_or_default());
    }
    cluster.world.net.heal();
    check_convergence(&cluster.world, &cluster.hosts).await;
    (longest, cluster.world.checks.installs())
}

/// Regression: the log is not purged while a follower receives a snapshot, so a slow follower made the log fill the
/// leader's disk.
fn slow_receiver_fills_no_disk(seed: u64) -> Vec<String> {
    run_scenario_in(with_short_log(seed, 64), async |cluster| {
        let (longest, _) = catch_up(cluster, 20, (48, 60)).await;
        let limit = (limits::LOG_PINNED_TIMES_MAX + 4) * cluster.world.plan.log_retained_bytes_max;
        if longest > limit {
            let text = format!("{longest} bytes were kept, the limit is {limit}");
            cluster.violated("the log is dropped, however slowly a snapshot is taken", text);
        }
    })
}

/// The majority depends on a follower whose snapshot congests the link, so that heartbeats are late.
fn slow_snapshot_restores_the_majority(seed: u64) -> Vec<String> {
    run_scenario_in(with_short_log(seed, 64), async |cluster| {
        let leader = cluster.leader(0..3).await;
        let (lagging, lost) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.settle().await;
        [leader, lost].into_iter().for_each(|at| cluster.block(lagging, at, true));
        cluster.put(leader, 64, 16 << 10).await;
        // Waits for the periodic purge of the log.
        sleep(Duration::from_secs(60)).await;
        cluster.world.net.heal();
        cluster.world.net.change(leader, lagging, |link| link.bytes_per_second = Some(128 << 10));
        [leader, lagging].into_iter().for_each(|at| cluster.block(lost, at, true));
        let written = timeout(Duration::from_secs(30), cluster.put(leader, 1, 10)).await;
        if written.is_err() || cluster.world.checks.installs() == 0 {
            cluster.violated(
                "a snapshot needs no majority (crates/raft/src/election/heartbeats.rs)",
                format!("{written:?}"),
            );
        }
    })
}

/// A leader reaches only one of four followers, whose vote two others need.
fn leader_of_a_minority_is_replaced(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 5, ..Plan::without_faults(seed) }, async |cluster| {
        let leader = cluster.leader(0..5).await;
        cluster.settle().await;
        let at = |offset: usize| (leader + offset) % 5;
        (0..4).for_each(|offset| cluster.block(at(4), at(offset), true));
        (2..4).for_each(|offset| cluster.block(leader, at(offset), true));
        sleep(Duration::from_secs(4)).await;
        if !(1..4).any(|offset| cluster.hosts[at(offset)].leads()) {
            cluster.violated(
                "a majority elects a leader (crates/raft/src/election/heartbeats.rs)",
                format!("m{leader} prevents it"),
            );
        }
    })
}

/// After installing its snapshot, a follower needs more than half a minute to catch up with the writers. It must not
/// need a second snapshot.
fn fast_receiver_needs_one_snapshot(seed: u64) -> Vec<String> {
    run_scenario_in(with_short_log(seed, 256), async |cluster| {
        let (_, installed) = catch_up(cluster, 64, (48, 100)).await;
        if installed != 1 {
            cluster.violated(
                "a follower that is faster than the writers catches up",
                format!("{installed} snapshots"),
            );
        }
    })
}

/// A follower receives an uncommitted entry, and then receives a snapshot before its disk has flushed that entry. Users
/// of openraft have reported a panic in this situation. Quorate avoids it by waiting for the flush.
fn snapshot_overtakes_a_flush(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let slow = (leader + 1) % 3;
        let third = (leader + 2) % 3;
        cluster.put(leader, 1, 10).await;
        cluster.hosts[slow].stall(Duration::from_secs(100));
        cluster.block(leader, third, true);
        let key = Bytes::from("k");
        let value = Bytes::from("v");
        let put = Op::Put(PutRequest { key, value, ..PutRequest::default() });
        let connection = connection(&cluster.world, &cluster.hosts, leader);
        // Only the slow member receives the entry, so it is not committed.
        drop(timeout(Duration::from_millis(200), connection.call(put)).await);
        cluster.block(leader, third, false);
        cluster.block(leader, slow, true);
        cluster.put(leader, 200, 1000).await;
        sleep(Duration::from_secs(40)).await;
        cluster.world.net.heal();
        sleep(Duration::from_secs(80)).await;
        check_convergence(&cluster.world, &cluster.hosts).await;
        assert!(cluster.world.log.text().contains("applied snapshot"), "there was no snapshot");
    })
}

/// A follower cannot decode the appends of its leader. The leader must get the reason in every response, and the
/// follower must log the reason only once.
fn undecodable_append_is_reported(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let follower = (leader + 1) % 3;
        let term = cluster.hosts[leader].with(|member, _| member.node().leadership().term);
        let vote =
            Vote { term: term.expect("it is up"), candidate: member_id(leader), committed: true };
        for _ in 0..3 {
            let behind_a_hole = Entry {
                log_id: Some(LogId { term: 1, leader: member_id(leader), index: 7 }),
                body: None,
                checksum: None,
            };
            let append = AppendRequest {
                vote: Some(vote),
                entries: vec![behind_a_hole],
                ..AppendRequest::default()
            };
            let request = peer_request(leader, follower, stream::iter([append]));
            let mut client = PeerClient::new(cluster.world.net.connection(leader, follower));
            let answers = client.append(request).await.expect("a stream of answers");
            let answer = answers.into_inner().message().await;
            if !answer.as_ref().is_err_and(|status| status.code() == Code::InvalidArgument) {
                cluster
                    .violated("a leader learns why its entries are refused", format!("{answer:?}"));
            }
        }
        let count =
            cluster.world.log.text().matches("cannot decode an append request of a member").count();
        if count != 1 {
            cluster.violated("it is logged once", format!("{count} times"));
        }
    })
}

/// A leader's machine is suspended just after the leader has renewed a lease. Meanwhile another member becomes the
/// leader and expires the lease. When the machine resumes, its clock shows that no time has passed.
fn suspended_leader_answers_for_no_lease(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let first = cluster.leader(0..3).await;
        cluster.call_until_ok(first, Op::Grant(LeaseGrantRequest { id: 5, ttl: 3 })).await;
        cluster.call_until_ok(first, Op::KeepAlive(LeaseKeepAliveRequest { id: 5 })).await;
        (0..3).filter(|at| *at != first).for_each(|at| cluster.block(first, at, true));
        cluster.hosts[first].sleep(Duration::from_secs(20)).await;
        let connection = connection(&cluster.world, &cluster.hosts, first);
        let answer = connection.call(Op::KeepAlive(LeaseKeepAliveRequest { id: 5 })).await;
        if matches!(&answer, Outcome::Ok(Reply::KeepAlive(alive)) if alive.ttl > 0) {
            cluster.violated("a deposed leader renews no lease", format!("{answer:?}"));
        }
        cluster.world.net.heal();
    })
}

/// Runs a scenario with a seed and returns its violations.
type Scenario = fn(u64) -> Vec<String>;

/// All scenarios.
pub(crate) const SCENARIOS: &[(&str, Scenario)] = &[
    ("disk_of_the_leader_hangs", disk_of_the_leader_hangs),
    ("watcher_does_not_read", watcher_does_not_read),
    ("snapshot_comes_below_a_watcher", snapshot_comes_below_a_watcher),
    ("compaction_meets_a_snapshot", compaction_meets_a_snapshot),
    ("deposed_leader_reads", deposed_leader_reads),
    ("deposed_leader_requests_confirmation", deposed_leader_requests_confirmation),
    ("leader_with_a_fast_lease_clock_returns", leader_with_a_fast_lease_clock_returns),
    ("keep_alive_waits_for_a_pending_expiry", keep_alive_waits_for_a_pending_expiry),
    ("idle_time_counts_towards_ttls", idle_time_counts_towards_ttls),
    ("slow_follower_holds_no_log", slow_follower_holds_no_log),
    ("two_disks_are_lost_beside_a_silent_member", disks::two_disks_are_lost_beside_a_silent_member),
    ("a_restored_disk_beside_a_member_that_lags", disks::a_restored_disk_beside_a_member_that_lags),
    ("the_newest_segment_is_lost", disks::the_newest_segment_is_lost),
    ("a_write_waits_for_a_majority_of_disks", disks::a_write_waits_for_a_majority_of_disks),
    ("an_empty_disk_is_refused", disks::an_empty_disk_is_refused),
    (
        "a_restored_disk_without_contact_to_the_leader",
        disks::a_restored_disk_without_contact_to_the_leader,
    ),
    ("a_first_member_is_restored_beside_two", grown::a_first_member_is_restored_beside_two),
    ("a_first_member_is_restored_beside_one", grown::a_first_member_is_restored_beside_one),
    (
        "a_first_member_is_restored_while_it_is_off",
        grown::a_first_member_is_restored_while_it_is_off,
    ),
    (
        "a_first_member_is_restored_over_its_successor",
        grown::a_first_member_is_restored_over_its_successor,
    ),
    (
        "a_first_member_loses_its_disk_while_it_is_off",
        grown::a_first_member_loses_its_disk_while_it_is_off,
    ),
    (
        "a_first_member_is_killed_soon_after_its_restore",
        grown::a_first_member_is_killed_soon_after_its_restore,
    ),
    (
        "a_first_member_is_restored_with_its_learner",
        grown::a_first_member_is_restored_with_its_learner,
    ),
    (
        "a_first_member_is_restored_beside_its_new_leader",
        grown::a_first_member_is_restored_beside_its_new_leader,
    ),
    (
        "a_learner_returns_after_its_restored_leader",
        grown::a_learner_returns_after_its_restored_leader,
    ),
    ("a_snapshot_brings_other_members", grown::a_snapshot_brings_other_members),
    ("releases_change_one_by_one", disks::releases_change_one_by_one),
    (
        "a_member_that_never_starts_gets_no_vote",
        membership::a_member_that_never_starts_gets_no_vote,
    ),
    ("an_interrupted_change_is_completed", membership::an_interrupted_change_is_completed),
    (
        "an_interrupted_replacement_is_completed",
        membership::an_interrupted_replacement_is_completed,
    ),
    ("a_removed_learner_is_notified", membership::a_removed_learner_is_notified),
    ("members_are_replaced_during_a_join", membership::members_are_replaced_during_a_join),
    ("the_only_member_is_replaced", membership::the_only_member_is_replaced),
    ("three_disks_are_repaired_in_turn", self_repair::three_disks_are_repaired_in_turn),
    ("two_of_five_disks_are_repaired_at_once", self_repair::two_of_five_disks_are_repaired_at_once),
    ("two_wiped_members_form_no_cluster", self_repair::two_wiped_members_form_no_cluster),
    (
        "second_machine_with_one_id_grants_no_vote",
        self_repair::second_machine_with_one_id_grants_no_vote,
    ),
    ("keys_set_after_an_outage_keep_their_ttl", redis::keys_set_after_an_outage_keep_their_ttl),
    ("wrong_wall_clocks_move_no_lock", redis::wrong_wall_clocks_move_no_lock),
    ("corrected_time_survives_a_restart", redis::corrected_time_survives_a_restart),
    ("time_does_not_jump_at_the_first_write", redis::time_does_not_jump_at_the_first_write),
    ("expiring_keys_do_not_repeat_a_read", redis::expiring_keys_do_not_repeat_a_read),
    ("first_network_is_lost", first_network_is_lost),
    ("slow_receiver_fills_no_disk", slow_receiver_fills_no_disk),
    ("fast_receiver_needs_one_snapshot", fast_receiver_needs_one_snapshot),
    ("slow_snapshot_restores_the_majority", slow_snapshot_restores_the_majority),
    ("leader_of_a_minority_is_replaced", leader_of_a_minority_is_replaced),
    ("snapshot_overtakes_a_flush", snapshot_overtakes_a_flush),
    ("undecodable_append_is_reported", undecodable_append_is_reported),
    ("the_newest_data_arrive_last", takeover::the_newest_data_arrive_last),
    (
        "formation_second_restore_keeps_out_the_first",
        formations::second_restore_keeps_out_the_first,
    ),
    ("formation_restore_of_a_minority_is_refused", formations::restore_of_a_minority_is_refused),
    ("formation_unstarted_restore_gives_way", formations::unstarted_restore_gives_way),
    ("formation_restore_survives_crashes", formations::restore_survives_crashes),
    ("suspended_leader_answers_for_no_lease", suspended_leader_answers_for_no_lease),
    ("large_values_starve_no_follower", overload::large_values_starve_no_follower),
    ("bulk_writer_waits_for_the_storage", overload::bulk_writer_waits_for_the_storage),
    ("overload_with_progress_is_no_stall", overload::overload_with_progress_is_no_stall),
    ("long_scripts_cost_no_leadership", overload::long_scripts_cost_no_leadership),
    ("leases_outlast_expensive_entries", liveness::leases_outlast_expensive_entries),
    (
        "leases_outlast_an_election_during_a_script",
        liveness::leases_outlast_an_election_during_a_script,
    ),
    ("unknown_lease_delays_no_keep_alive", liveness::unknown_lease_delays_no_keep_alive),
    ("outages_do_not_count_against_leases", liveness::outages_do_not_count_against_leases),
    ("decoding_a_large_entry_is_no_stall", liveness::decoding_a_large_entry_is_no_stall),
    ("storing_a_large_entry_is_no_stall", liveness::storing_a_large_entry_is_no_stall),
    ("new_leader_does_not_count_an_outage", liveness::new_leader_does_not_count_an_outage),
    (
        "only_member_renews_leases_without_its_disk",
        liveness::only_member_renews_leases_without_its_disk,
    ),
    (
        "clients_learn_of_changes_or_are_disconnected",
        liveness::clients_learn_of_changes_or_are_disconnected,
    ),
    ("round_trips_outlast_heartbeat_intervals", links::round_trips_outlast_heartbeat_intervals),
    ("silent_voters_delay_one_read", links::silent_voters_delay_one_read),
    ("distant_replica_delays_no_write", links::distant_replica_delays_no_write),
    ("messages_reach_a_member_that_is_back", links::messages_reach_a_member_that_is_back),
    (
        "zookeeper_sessions_outlast_a_lost_majority",
        links::zookeeper_sessions_outlast_a_lost_majority,
    ),
    ("repeated_increments_count_once", request_ids::repeated_increments_count_once),
    ("wrong_wall_clock_dates_no_revision", stamps::wrong_wall_clock_dates_no_revision),
    (
        "follower_whose_log_hangs_counts_as_failed",
        liveness::follower_whose_log_hangs_counts_as_failed,
    ),
    ("waiters_repeat_their_calls", waiters::repeat_their_calls),
    ("slow_disks_elect_a_leader", health::slow_disks_elect_a_leader),
    ("two_stalled_members_of_five_do_not_lead", health::two_stalled_members_of_five_do_not_lead),
    (
        "slow_cluster_keeps_leader_clients_and_leases",
        health::slow_cluster_keeps_leader_clients_and_leases,
    ),
    ("slow_leader_hands_over_once", health::slow_leader_hands_over_once),
    ("damaged_leader_hands_over", health::damaged_leader_hands_over),
    ("diverged_leader_steps_down_alone", divergence::diverged_leader_steps_down_alone),
    ("diverged_member_is_found_while_it_lags", divergence::diverged_member_is_found_while_it_lags),
    ("fork_copy_that_is_ahead_wins_no_election", forks::copy_that_is_ahead_wins_no_election),
    ("fork_copy_that_is_behind_gets_no_snapshot", forks::copy_that_is_behind_gets_no_snapshot),
    ("fork_new_leader_takes_no_term_from_a_copy", forks::new_leader_takes_no_term_from_a_copy),
    ("fork_copy_of_an_idle_cluster_is_taken_out", forks::copy_of_an_idle_cluster_is_taken_out),
    (
        "fork_replica_from_a_copy_does_not_stop_its_sole_voter",
        forks::replica_from_a_copy_does_not_stop_its_sole_voter,
    ),
    ("killed_leader_is_replaced_at_once", failover::killed_leader_is_replaced_at_once),
    ("first_leader_is_lost", failover::first_leader_is_lost),
    (
        "majority_elects_in_one_timeout_after_a_power_cut",
        failover::majority_elects_in_one_timeout_after_a_power_cut,
    ),
    ("slow_restart_causes_no_election", failover::slow_restart_causes_no_election),
    ("leader_with_a_closed_port_hands_over", failover::leader_with_a_closed_port_hands_over),
    ("false_suspicions_do_not_add_up", failover::false_suspicions_do_not_add_up),
    ("restored_disk_prevents_a_fast_failover", failover::restored_disk_prevents_a_fast_failover),
    ("requests_take_one_round_trip", distance::requests_take_one_round_trip),
    ("reads_see_an_early_commit", distance::reads_see_an_early_commit),
    ("early_commit_needs_a_majority_of_disks", distance::early_commit_needs_a_majority_of_disks),
    ("early_commit_outlasts_its_leader", distance::early_commit_outlasts_its_leader),
    (
        "intact_followers_elect_without_their_leader",
        distance::intact_followers_elect_without_their_leader,
    ),
    ("repairs_follow_each_other_at_once", self_repair::repairs_follow_each_other_at_once),
    ("revoked_lease_is_not_renewed", liveness::revoked_lease_is_not_renewed),
    ("leader_renews_leases_without_any_disk", liveness::leader_renews_leases_without_any_disk),
    ("leader_changes_without_dialing", connections::leader_changes_without_dialing),
    ("follower_that_is_cut_off_says_so", connections::follower_that_is_cut_off_says_so),
    ("follower_of_a_minority_says_so", connections::follower_of_a_minority_says_so),
    (
        "leader_that_cannot_send_entries_hands_over",
        delivery::leader_that_cannot_send_entries_hands_over,
    ),
    (
        "leader_that_cannot_receive_writes_hands_over",
        delivery::leader_that_cannot_receive_writes_hands_over,
    ),
    (
        "leader_without_a_better_successor_says_so",
        delivery::leader_without_a_better_successor_says_so,
    ),
    ("slow_entries_cut_no_leader_off", delivery::slow_entries_cut_no_leader_off),
    ("leader_behind_a_slow_link_hands_over", delivery::leader_behind_a_slow_link_hands_over),
    (
        "slow_links_do_not_pass_leadership_around",
        delivery::slow_links_do_not_pass_leadership_around,
    ),
    (
        "preferred_leader_that_cannot_commit_stays_away",
        delivery::preferred_leader_that_cannot_commit_stays_away,
    ),
    ("short_stalls_cause_no_election", stalls::short_stalls_cause_no_election),
    ("stall_during_a_flush_blames_no_disk", stalls::stall_during_a_flush_blames_no_disk),
    ("leader_that_hears_nothing_is_replaced", stalls::leader_that_hears_nothing_is_replaced),
    ("only_heartbeats_pass", connections::only_heartbeats_pass),
    (
        "no_handover_to_a_member_without_connections",
        connections::no_handover_to_a_member_without_connections,
    ),
    ("lagging_member_is_passed_over", succession::lagging_member_is_passed_over),
    ("leader_with_a_hung_disk_stops", succession::leader_with_a_hung_disk_stops),
    ("near_member_succeeds", succession::near_member_succeeds),
    ("preferred_member_succeeds", succession::preferred_member_succeeds),
    ("slow_candidate_deposes_no_leader", succession::slow_candidate_deposes_no_leader),
    (
        "slow_voter_flushes_only_for_the_election",
        succession::slow_voter_flushes_only_for_the_election,
    ),
    (
        "everything_expires_at_the_longest_distance",
        expiry::everything_expires_at_the_longest_distance,
    ),
];

#[test]
#[ignore = "slow"]
fn sim_scenarios_pass() {
    const SEEDS: u64 = 2;
    let only = std::env::var("QUORATE_SCENARIO").unwrap_or_default();
    let chosen: Vec<_> = SCENARIOS.iter().filter(|(name, _)| name.contains(&*only)).collect();
    assert!(!chosen.is_empty(), "no scenario has a name with {only}");
    let mut failed = Vec::new();
    for (name, scenario) in chosen {
        for seed in 1..=SEEDS {
            let violations = std::panic::catch_unwind(|| scenario(seed))
                .unwrap_or_else(|_| vec!["a panic".to_owned()]);
            if !violations.is_empty() {
                eprintln!("{name}, seed {seed}: {violations:?}");
                failed.push((name, seed));
            }
        }
    }
    assert!(failed.is_empty(), "{failed:?}");
}
