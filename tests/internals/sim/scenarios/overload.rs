//! Clients whose load must not starve other clients or members.

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::api::redis::service::RedisService;
use quorate::limits;
use quorate::pb::quorate::command::{RedisCommand, RedisCommands};
use quorate::raft::Problem;
use quorate_redis::reply::Reply;
use tokio::time::{sleep, timeout};

use super::liveness::with_log_in_memory;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, run_scenario, run_scenario_in};

/// A smaller write at a follower overtakes the large values that the leader's clients have queued. Each of those fills a
/// whole log entry.
pub(crate) fn large_values_starve_no_follower(seed: u64) -> Vec<String> {
    const WRITERS: usize = 4 * limits::PROPOSALS_IN_FLIGHT_MAX;
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        cluster.hosts.iter().for_each(|host| host.set_flush_time(50 * MS));
        let large = (0..WRITERS).map(|_| cluster.put(leader, 1, limits::PROPOSAL_BYTES_MAX));
        let small = async {
            // Wait until the large writes are queued.
            sleep(20 * MS).await;
            cluster.put((leader + 1) % 3, 1, 20_000).await
        };
        let (large, small) = tokio::join!(biased; join_all(large), small);
        let earlier = large.iter().filter(|revisions| revisions.first() < small.first()).count();
        let what = format!("it waited for {earlier} of {WRITERS}");
        cluster.check(earlier <= WRITERS / 2, "followers may write beside large values", what);
    })
}

/// Regression: a bulk writer filled the storage's backlog, so that `apply` stopped for all clients.
pub(crate) fn bulk_writer_waits_for_the_storage(seed: u64) -> Vec<String> {
    const RULE: &str = "only bulk writers wait for the storage (docs/limits.md)";
    run_scenario(seed, async |cluster| {
        cluster.hosts.iter().for_each(|host| host.set_flush_time(MS));
        let leader = cluster.settled_leader().await;
        let at = |after: usize| (leader + after) % 3;
        // The members that are behind and that of the writer, counted from the leader.
        for (behind, writer, waits) in [(&[0][..], 1, true), (&[1, 2], 0, true), (&[1], 0, false)] {
            behind.iter().for_each(|after| cluster.hosts[at(*after)].set_backlog(9 << 20));
            sleep(SECOND).await;
            let bulk = timeout(2 * SECOND, cluster.put(at(writer), 8, 100_000));
            let small = async {
                sleep(SECOND / 2).await;
                cluster.check_put(at(writer), 200 * MS, RULE).await;
            };
            let (bulk, ()) = tokio::join!(biased; bulk, small);
            cluster.check(bulk.is_err() == waits, RULE, format!("{behind:?} are behind"));
            cluster.hosts.iter().for_each(|host| host.set_backlog(0));
        }
        cluster.hosts[leader].set_backlog(9 << 20);
        sleep(8 * SECOND).await;
        let successor = cluster.leader(0..3).await;
        cluster.check(successor != leader, RULE, format!("m{leader} is behind, and still leads"));
    })
}

/// Regression: members reported a stall and paused the clock of leases, although their storage made progress.
pub(crate) fn overload_with_progress_is_no_stall(seed: u64) -> Vec<String> {
    run_scenario(seed, async |cluster| {
        let leader = cluster.settled_leader().await;
        let drain = async {
            for excess in (1..10).rev() {
                for host in cluster.hosts.iter() {
                    host.set_backlog(limits::STORAGE_BACKLOG_BYTES_MAX + excess);
                    let health =
                        host.with(|member, _| member.node().health.status()).expect("it is up");
                    let rule = "overload is no stall (crates/raft/src/health/)";
                    cluster.check(!health.has(Problem::Stalled), rule, format!("{health:?}"));
                }
                sleep(SECOND).await;
            }
            cluster.hosts.iter().for_each(|host| host.set_backlog(0));
        };
        tokio::join!(biased; drain, cluster.put(leader, 1, 1));
    })
}

/// Scripts are applied on a separate thread. In this scenario, each script takes up to three election timeouts.
pub(crate) fn long_scripts_cost_no_leadership(seed: u64) -> Vec<String> {
    const SCRIPTS: usize = 6;
    let defaults = with_log_in_memory(seed);
    let plan = Plan { blocking_max: 3 * defaults.election_timeout, ..defaults };
    run_scenario_in(plan, async |cluster| {
        let leader = cluster.leader(0..3).await;
        let term = || cluster.hosts[leader].with(|member, _| member.node().leadership().term);
        let before = term();
        let arguments = ["eval", "return redis.call('incr','n')", "0"];
        let script = RedisCommand {
            database: 0,
            arguments: arguments.map(|text| Bytes::copy_from_slice(text.as_bytes())).to_vec(),
        };
        for number in 0..SCRIPTS {
            let commands = vec![script.clone()];
            let commands = RedisCommands { commands, ..RedisCommands::default() };
            let host = &cluster.hosts[(leader + number) % 3];
            // The script is applied, whether or not the response arrives in time.
            drop(
                host.call(|member, client| async move {
                    RedisService::of(&member).write(&client, commands).await
                })
                .await,
            );
        }
        if term() != before {
            let what = format!("term {:?} after {before:?}", term());
            cluster.violated("scripts cost no leadership", what);
        }
        let get = ["get", "n"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
        let count = cluster.hosts[leader].with(|member, _| {
            let state = member.reads.blocking_state();
            state.redis(0, 0, 0).call(&get)
        });
        if !matches!(count, Some(Reply::Bulk(_))) {
            cluster.violated("clients make progress", format!("no script was applied: {count:?}"));
        }
    })
}
