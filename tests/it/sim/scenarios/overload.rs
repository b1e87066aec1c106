//! Clients whose load must not starve other clients or members.

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::api::redis::service::RedisService;
use quorate::limits;
use quorate::pb::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::reply::Reply;
use tokio::time::sleep;

use super::liveness::with_log_in_memory;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, run_scenario, run_scenario_in};

/// A small write at a follower overtakes the large values that the leader's clients have queued. Each of those fills a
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
            cluster.put((leader + 1) % 3, 1, 1).await
        };
        let (large, small) = tokio::join!(biased; join_all(large), small);
        let earlier = large.iter().filter(|revisions| revisions.first() < small.first()).count();
        let what = format!("it waited for {earlier} of {WRITERS}");
        cluster.check(earlier <= WRITERS / 2, "followers may write beside large values", what);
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
