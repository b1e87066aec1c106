//! Two liveness invariants, under hung and full disks, expensive entries and outages:
//!
//! - A lease that is renewed on time survives. A lease that is not renewed expires within its TTL plus the duration of
//!   the stall.
//! - A connected client either learns of a change within a bounded time, or is disconnected.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, join_all};
use quorate::api::redis::service::RedisService;
use quorate::api::zookeeper::service::{ConnectionStatus, Registration, ZooKeeperService};
use quorate::clock;
use quorate::member::Member;
use quorate::pb::etcdserverpb::{LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest};
use quorate::pb::quorate::command::{RedisCommand, RedisCommands};
use quorate::raft::Problem;
use quorate_redis::reply::Reply as RedisReply;
use quorate_zookeeper::{Command, Grant, PASSWORD_BYTES};
use support::history::{Op, Outcome, Reply};
use support::workload::ClusterClient;
use tokio::time::{sleep, timeout};

use crate::sim::machines::host::{Crash, Host, NO_ROOM};
use crate::sim::machines::net::Link;
use crate::sim::plan::Plan;
use crate::sim::run::connection;
use crate::sim::scenarios::{MS, SECOND, SimCluster, run_scenario, run_scenario_in};

const SURVIVES: &str = "a lease that is renewed on time survives (docs/limits.md)";
const EXPIRES: &str = "a lease expires within its TTL plus the stall (docs/limits.md)";
const LEARNS: &str =
    "a connected client learns of a change within a bound (crates/raft/src/health/)";
const STALLS: &str = "a large entry delays a stall by up to 30 s (docs/limits.md)";

const LEASE: i64 = 5;
const OTHER_LEASE: i64 = 6;
const TTL: Duration = Duration::from_secs(5);

/// How long a [`Trouble`] lasts: much longer than the TTL.
const TROUBLE_TIME: Duration = Duration::from_secs(20);

/// A fault that affects some of the members.
#[derive(Debug, Clone, Copy)]
enum Trouble {
    LogHangs,
    StateHangs,
    DiskIsFull,
    Paused,
    CutOff,
}

impl SimCluster {
    fn set_trouble(&self, trouble: Trouble, at: usize, is_on: bool) {
        let host = &self.hosts[at];
        match trouble {
            Trouble::LogHangs => host.stall(if is_on { TROUBLE_TIME } else { Duration::ZERO }),
            Trouble::StateHangs => host.hang_state(is_on),
            Trouble::DiskIsFull => {
                let used: usize = host.disk().files().values().map(Vec::len).sum();
                host.disk().limit_bytes(is_on.then_some(used as u64));
            }
            Trouble::Paused => host.pause(is_on),
            Trouble::CutOff => {
                let others = (0..self.hosts.len()).filter(|other| *other != at);
                others.for_each(|other| self.block(at, other, is_on));
            }
        }
    }

    pub(super) async fn call(&self, at: usize, op: Op) -> Outcome {
        connection(&self.world, &self.hosts, at).call(op).await
    }

    pub(super) async fn grant(&self, at: usize) {
        let grant = LeaseGrantRequest { id: LEASE, ttl: TTL.as_secs().cast_signed() };
        let granted = self.call(at, Op::Grant(grant)).await;
        assert!(matches!(granted, Outcome::Ok(_)), "{granted:?}");
    }

    /// Sends a keep-alive, and returns the TTL in the response; `None` without a response.
    async fn keep_alive(&self, at: usize) -> Option<Duration> {
        match self.call(at, Op::KeepAlive(LeaseKeepAliveRequest { id: LEASE })).await {
            Outcome::Ok(Reply::KeepAlive(reply)) => Some(SECOND * reply.ttl as u32),
            _ => None,
        }
    }

    /// Keeps renewing the lease for `time`, the way etcd's clientv3 does. That client gives up when the last TTL that
    /// it received has elapsed.
    pub(super) async fn renew_for(&self, at: usize, time: Duration) {
        let end = clock::now() + time;
        while clock::now() < end {
            match self.keep_alive(at).await {
                Some(promised) if !promised.is_zero() => sleep(promised / 3).await,
                answer => return self.violated(SURVIVES, format!("the answer was {answer:?}")),
            }
        }
    }

    /// Sends a script to the member `at`. The `slow` members take [`TROUBLE_TIME`] to apply it.
    async fn begin_long_script(&self, at: usize, slow: impl Iterator<Item = usize> + Clone) {
        slow.clone().for_each(|at| self.hosts[at].set_blocking_time(Some(TROUBLE_TIME)));
        drop(timeout(SECOND / 4, redis(&self.hosts[at], &["eval", "repeat until 1", "0"])).await);
        sleep(SECOND / 4).await;
        for host in slow.map(|at| &self.hosts[at]) {
            assert_eq!(host.with(|member, _| member.node().state.is_busy()), Some(true));
            host.set_blocking_time(None);
        }
    }

    async fn check_other_lease_is_not_renewed(&self, at: usize) {
        let answer = self.call(at, Op::KeepAlive(LeaseKeepAliveRequest { id: OTHER_LEASE })).await;
        if matches!(&answer, Outcome::Ok(Reply::KeepAlive(reply)) if reply.ttl > 0) {
            self.violated("only a lease that exists is renewed", format!("{answer:?}"));
        }
    }

    fn check_stalled(&self, at: usize, expected: bool) {
        let health = self.hosts[at].with(|member, _| member.node().health.status());
        if health.map(|health| health.has(Problem::Stalled)) != Some(expected) {
            self.violated(STALLS, format!("m{at}: {health:?}"));
        }
    }

    fn has_lease(&self, at: usize) -> bool {
        self.hosts[at].with(|member, _| member.reads.blocking_state().lease(LEASE).is_some())
            != Some(false)
    }

    pub(super) async fn check_expiry(&self, at: usize, limit: Duration) {
        sleep(limit).await;
        if self.has_lease(at) {
            self.violated(EXPIRES, format!("it exists {limit:?} after its last renewal"));
        }
    }
}

pub(super) async fn redis(host: &Host, words: &[&str]) -> Option<RedisReply> {
    let arguments = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect();
    let commands = vec![RedisCommand { database: 0, arguments }];
    let commands = RedisCommands { commands, ..RedisCommands::default() };
    host.call(
        |member, client| async move { RedisService::of(&member).write(&client, commands).await },
    )
    .await??
    .pop()
}

/// Regression: keep-alives waited for expensive entries, and the lease expired meanwhile.
pub(crate) fn leases_outlast_expensive_entries(seed: u64) -> Vec<String> {
    // A script takes up to this long.
    let script_time = TTL;
    // A simulated script spends its time before the member starts measuring, so distant members would pipeline it.
    let plan = Plan { blocking_max: script_time, link: Link::near(), ..with_log_in_memory(seed) };
    run_scenario_in(plan, async |cluster| {
        let leader = cluster.leader(0..3).await;
        // Wait until the feature level has risen, because applying that change may take as long as running a script.
        sleep(2 * script_time).await;
        cluster.grant(leader).await;
        let is_over = Cell::new(false);
        let scripts = join_all(cluster.hosts.iter().map(async |host| {
            while !is_over.get() {
                redis(host, &["eval", "repeat until 1", "0"]).await;
            }
        }));
        let holder = async {
            cluster.renew_for((leader + seed as usize) % 3, 3 * TROUBLE_TIME).await;
            // Check the expiry at the current leader. Leadership may have moved, and a follower falls behind if its
            // scripts happen to run more slowly.
            cluster.check_expiry(cluster.leader(0..3).await, TTL + 3 * script_time).await;
            is_over.set(true);
        };
        join(scripts, holder).await;
    })
}

/// Regression: a leader that was elected during an expensive entry answered no keep-alives until it had applied it.
pub(crate) fn leases_outlast_an_election_during_a_script(seed: u64) -> Vec<String> {
    run_scenario_in(with_log_in_memory(seed), async |cluster| {
        let first = cluster.leader(0..3).await;
        let survivor = (first + 1 + seed as usize % 2) % 3;
        cluster.settle().await;
        cluster.grant(first).await;
        let grant = LeaseGrantRequest { id: OTHER_LEASE, ttl: 600 };
        cluster.call_until_ok(first, Op::Grant(grant)).await;
        // Only the first leader finishes the script, and with it the revocation that follows.
        let others = (0..3).filter(|at| *at != first);
        cluster.begin_long_script(first, others.clone()).await;
        cluster.call_until_ok(first, Op::Revoke(LeaseRevokeRequest { id: OTHER_LEASE })).await;
        cluster.hosts[first].crash(Crash::Kill).await;
        cluster.leader(others).await;
        let renewals = cluster.renew_for(survivor, TROUBLE_TIME / 2);
        join(cluster.check_other_lease_is_not_renewed(survivor), renewals).await;
        // The last promise during the script must hold without another keep-alive.
        let is_busy = || cluster.hosts[survivor].with(|member, _| member.node().state.is_busy());
        let mut promised_until = clock::now();
        while is_busy() == Some(true) {
            promised_until = clock::now() + cluster.keep_alive(survivor).await.unwrap_or_default();
            sleep(SECOND / 4).await;
        }
        sleep(promised_until.saturating_duration_since(clock::now())).await;
        if !cluster.has_lease(survivor) {
            cluster.violated(SURVIVES, "it ended within the promised TTL".to_owned());
        }
        cluster.check_expiry(survivor, TTL + 2 * SECOND).await;
    })
}

/// Regression: during an expensive entry, the keep-alive of a lease that did not exist held up all other keep-alives at
/// the same follower.
pub(crate) fn unknown_lease_delays_no_keep_alive(seed: u64) -> Vec<String> {
    run_scenario_in(with_log_in_memory(seed), async |cluster| {
        let leader = cluster.leader(0..3).await;
        let follower = (leader + 1) % 3;
        cluster.settle().await;
        cluster.grant(leader).await;
        cluster.begin_long_script(leader, 0..3).await;
        let renewals = cluster.renew_for(follower, TROUBLE_TIME);
        join(cluster.check_other_lease_is_not_renewed(follower), renewals).await;
    })
}

/// Regression: the time to decode a command with millions of arguments counted towards a stall.
pub(crate) fn decoding_a_large_entry_is_no_stall(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { ring_bytes: 16 << 20, ..with_log_in_memory(seed) }, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let slow = (leader + 1) % 3;
        cluster.settle().await;
        cluster.hosts[slow].set_blocking_time(Some(TROUBLE_TIME));
        redis(&cluster.hosts[leader], &["del", &"k".repeat(5 << 20)]).await;
        sleep(TROUBLE_TIME / 2).await;
        let applied = |at: usize| cluster.hosts[at].with(|member, _| member.node().applied_index());
        assert!(applied(slow) < applied(leader), "the entry is still being decoded");
        cluster.check_stalled(slow, false);
        cluster.hosts[slow].set_blocking_time(None);
        sleep(TROUBLE_TIME).await;
    })
}

/// Regression: all members disconnected their clients while they stored a long string that was quick to apply.
pub(crate) fn storing_a_large_entry_is_no_stall(seed: u64) -> Vec<String> {
    run_scenario_in(with_log_in_memory(seed), async |cluster| {
        let first = cluster.leader(0..3).await;
        let survivor = (first + 1 + seed as usize % 2) % 3;
        cluster.settle().await;
        cluster.grant(first).await;
        sleep(SECOND).await;
        cluster.hosts.iter().for_each(|host| host.set_backlog(64 << 20));
        cluster.renew_for(survivor, TTL).await;
        (0..3).for_each(|at| cluster.check_stalled(at, false));

        // A new leader renews leases although it cannot apply its first entry.
        cluster.hosts[first].crash(Crash::Kill).await;
        cluster.leader((0..3).filter(|at| *at != first)).await;
        cluster.renew_for(survivor, TTL).await;

        // A disk that never finishes is still detected.
        sleep(30 * SECOND).await;
        cluster.check_stalled(survivor, true);
        cluster.hosts.iter().for_each(|host| host.set_backlog(0));
    })
}

/// A plan that keeps the whole log in memory. A read from disk would take as long as a script, which would look like a
/// hung disk.
pub(super) fn with_log_in_memory(seed: u64) -> Plan {
    Plan { ring_bytes: 1 << 20, snapshot_count: 10_000, ..Plan::without_faults(seed) }
}

/// Regression: all leases expired at once when a majority came back, before their clients could renew them.
pub(crate) fn outages_do_not_count_against_leases(seed: u64) -> Vec<String> {
    let troubles = [Trouble::LogHangs, Trouble::StateHangs, Trouble::Paused, Trouble::CutOff];
    let scenario = |trouble| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.leader(0..3).await;
            cluster.settle().await;
            cluster.grant(leader).await;
            let key_ttl = TROUBLE_TIME * 2;
            redis(&cluster.hosts[leader], &["set", "k", "v", "px", "40000"]).await;
            let set_at = clock::now();
            (0..3).for_each(|at| cluster.set_trouble(trouble, at, true));
            // The client sends three keep-alives, and then backs off.
            let attempts = async {
                for _ in 0..3 {
                    join(cluster.keep_alive(leader), sleep(TTL / 3)).await;
                }
            };
            join(attempts, sleep(TROUBLE_TIME)).await;
            (0..3).for_each(|at| cluster.set_trouble(trouble, at, false));
            sleep(SECOND).await;
            while cluster.keep_alive(leader).await.is_none() {
                sleep(SECOND / 10).await;
            }
            cluster.renew_for(leader, TTL).await;
            cluster.check_expiry(leader, TTL + 2 * SECOND).await;

            let expected = (set_at + key_ttl).saturating_duration_since(clock::now()).as_millis();
            match redis(&cluster.hosts[leader], &["pttl", "k"]).await {
                Some(RedisReply::Integer(left)) if expected.abs_diff(left.max(0) as u128) < 200 => {
                }
                left => {
                    let what = format!("{left:?} instead of {expected} ms");
                    cluster.violated("TTLs of Redis keys do not stretch (docs/redis.md)", what);
                }
            }
        })
    };
    with_each(&troubles, scenario)
}

/// Runs `scenario` with each of `troubles`, and adds the trouble to its violations.
fn with_each(troubles: &[Trouble], scenario: impl Fn(Trouble) -> Vec<String>) -> Vec<String> {
    let run =
        |&trouble| scenario(trouble).into_iter().map(move |text| format!("{text} ({trouble:?})"));
    troubles.iter().flat_map(run).collect()
}

/// Regression: after an outage, the new leader subtracted the time without a leader from the TTL of leases.
pub(crate) fn new_leader_does_not_count_an_outage(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let (restarted, survivor) = ((leader + 1) % 3, (leader + 2) % 3);
        cluster.settle().await;
        // One follower is killed before the grant. Only the other follower, `survivor`, receives the grant, so only
        // that follower can win the next election.
        cluster.hosts[restarted].crash(Crash::Kill).await;
        cluster.grant(survivor).await;
        cluster.hosts[leader].crash(Crash::Kill).await;
        sleep(TROUBLE_TIME).await;
        cluster.hosts[restarted].start().await;
        cluster.leader(std::iter::once(survivor)).await;
        sleep(2 * SECOND).await;
        cluster.renew_for(survivor, TTL).await;
        cluster.check_expiry(survivor, TTL + SECOND).await;
    })
}

/// Regression: the only member answered no keep-alives while its disk hung.
pub(crate) fn only_member_renews_leases_without_its_disk(seed: u64) -> Vec<String> {
    run_scenario_in(Plan { members: 1, ..Plan::without_faults(seed) }, async |cluster| {
        cluster.leader(0..1).await;
        cluster.settle().await;
        cluster.grant(0).await;
        cluster.renew_for(0, TTL).await;
        cluster.hosts[0].stall(2 * TROUBLE_TIME);
        cluster.renew_for(0, TROUBLE_TIME).await;
        let asked_at = clock::now();
        let promised = cluster.keep_alive(0).await.unwrap_or_default();
        // The acknowledged TTL must be honoured even if none of the renewals reach the disk.
        cluster.hosts[0].crash(Crash::PowerLoss).await;
        cluster.hosts[0].stall(Duration::ZERO);
        cluster.hosts[0].start().await;
        sleep((asked_at + promised).saturating_duration_since(clock::now())).await;
        if promised.is_zero() || !cluster.has_lease(0) {
            cluster.violated(SURVIVES, format!("it ended within the promised {promised:?}"));
        }
        cluster.check_expiry(0, TTL + 2 * SECOND).await;
    })
}

/// While all logs hang, the leader promises the time that a lease has left anyway. Its successor keeps the promise.
pub(crate) fn leader_renews_leases_without_any_disk(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let survivor = (leader + 1) % 3;
        cluster.call_until_ok(leader, Op::Grant(LeaseGrantRequest { id: LEASE, ttl: 10 })).await;
        cluster.hosts.iter().for_each(|host| host.stall(TROUBLE_TIME));
        let stall = sleep(TROUBLE_TIME - SECOND);
        join(cluster.renew_for((leader + seed as usize % 2) % 3, TROUBLE_TIME * 3 / 4), stall)
            .await;
        let asked_at = clock::now();
        let promised = cluster.keep_alive(leader).await.unwrap_or_default();
        // If all members lose power, the renewals are lost with it.
        let crashed = if seed.is_multiple_of(2) { leader..leader + 1 } else { 0..3 };
        join_all(cluster.hosts[crashed].iter().map(|host| host.crash(Crash::PowerLoss))).await;
        join_all(cluster.others(leader).map(|at| cluster.hosts[at].start())).await;
        sleep((asked_at + promised).saturating_duration_since(clock::now())).await;
        let is_kept = !promised.is_zero() && cluster.has_lease(survivor);
        cluster.check(is_kept, SURVIVES, format!("it ended within the promised {promised:?}"));
        cluster.check_expiry(survivor, 10 * SECOND).await;
    })
}

/// Regression: a leader with a slow disk renewed a lease from memory after a follower had acknowledged its revocation.
pub(crate) fn revoked_lease_is_not_renewed(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let grant = LeaseGrantRequest { id: OTHER_LEASE, ttl: 60 };
        cluster.call_until_ok(leader, Op::Grant(grant)).await;
        cluster.hosts[leader].set_flush_time(300 * MS);
        let revoke = LeaseRevokeRequest { id: OTHER_LEASE };
        cluster.call_until_ok((leader + 1) % 3, Op::Revoke(revoke)).await;
        cluster.check_other_lease_is_not_renewed(leader).await;
        // The leader tells a lease that does not exist from one whose grant it has not applied.
        cluster.check(
            cluster.keep_alive(leader).await == Some(Duration::ZERO),
            EXPIRES,
            "no answer",
        );
        cluster.grant((leader + 1) % 3).await;
        cluster.check(cluster.keep_alive(leader).await == Some(TTL), SURVIVES, "it is unknown");
    })
}

/// Regression: a follower that still received messages from the leader, but had stopped applying entries, kept its
/// clients connected. A leader that had stopped applying entries kept its leadership.
pub(crate) fn clients_learn_of_changes_or_are_disconnected(seed: u64) -> Vec<String> {
    let troubles = [Trouble::LogHangs, Trouble::StateHangs, Trouble::DiskIsFull, Trouble::CutOff];
    let scenario = |trouble| {
        run_scenario(seed, async |cluster| {
            let leader = cluster.leader(0..3).await;
            cluster.settle().await;
            let victim = (leader + seed as usize % 2) % 3;
            let healthy = (leader + 2) % 3;
            let session = cluster.hosts[victim]
                .call(|member, client| open_session(member, client, 6000))
                .await
                .map(|it| it.1)
                .expect("it is healthy");
            cluster.hosts[victim].allow_error(NO_ROOM);
            cluster.set_trouble(trouble, victim, true);
            // Write enough data to fill the free space in the log's files.
            let changed = cluster.put(healthy, 100, 1024).await.pop_last();
            sleep(6 * SECOND).await;
            let seen = cluster.hosts[victim].with(|member, _| {
                let is_connected = session.events().status() == ConnectionStatus::Open
                    || !member.node().health.status().is_out_of_service;
                is_connected.then(|| member.reads.revision())
            });
            if let Some(Some(seen)) = seen.filter(|seen| *seen < changed) {
                let what = format!("m{victim} is at {seen}, not at {changed:?}");
                cluster.violated(LEARNS, what);
            }
            cluster.set_trouble(trouble, victim, false);
            sleep(TROUBLE_TIME).await;
            if cluster.hosts[victim].with(|member, _| member.node().health.is_serving())
                == Some(false)
            {
                cluster
                    .violated("a member recovers (crates/raft/src/health/)", format!("m{victim}"));
            }
        })
    };
    with_each(&troubles, scenario)
}

/// The follower lacks only one entry, and acknowledges heartbeats. Only its report shows that its log hangs.
pub(crate) fn follower_whose_log_hangs_counts_as_failed(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.settle().await;
        cluster.hosts[(leader + 1) % 3].stall(30 * SECOND);
        cluster.put(leader, 1, 10).await;
        sleep(6 * SECOND).await;
        for second in 6..25 {
            let health =
                cluster.hosts[leader].with(|member, _| member.node().membership.fault_tolerance());
            if health.flatten().expect("it still leads").failures_tolerated > 0 {
                let rule = "a member whose log hangs counts as failed (crates/raft/src/health/)";
                cluster.violated(rule, format!("after {second} s"));
            }
            sleep(SECOND).await;
        }
    })
}

/// Opens a ZooKeeper session. Returns its id and its connection.
pub(super) async fn open_session(
    member: Arc<Member>,
    client: quorate::member::Client,
    timeout_ms: i32,
) -> Result<(i64, quorate::api::zookeeper::service::ZooKeeperConnection), quorate::member::Error> {
    let command = Command::CreateSession { password: [1; PASSWORD_BYTES], timeout_ms };
    let register = |grant: &Grant| Registration {
        session: grant.session,
        epoch: grant.epoch,
        timeout_ms,
        ids: Vec::new(),
        sees_all: false,
        statistics: Arc::default(),
    };
    let opened = ZooKeeperService::of(&member).open_session(&client, command, 0, register).await;
    let (grant, connection) = opened.expect("the cluster is healthy");
    Ok((grant.session, connection))
}
