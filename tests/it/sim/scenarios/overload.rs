//! Clients whose load must not starve other clients or members.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate::pb::etcdserverpb::PutRequest;
use quorate::pb::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::reply::Reply;
use tokio::time::sleep;

use crate::sim::plan::Plan;
use crate::sim::run::connection;
use crate::sim::scenarios::{run_scenario, run_scenario_in};
use crate::support::history::{Op, Outcome};
use crate::support::workload::ClusterClient;

/// Small writes at a follower must succeed while other clients write large values. Each large value fills a whole log
/// entry, and another large value is always queued.
pub(crate) fn large_values_starve_no_follower(seed: u64) -> Vec<String> {
    const WRITERS: usize = 6;
    const LARGE: usize = 600 << 10;
    // The number of large writes per client. The limit bounds the memory of the run. The large writes still outlast the
    // small writes, because each small write waits for only a few entries.
    const WRITES_MAX: usize = 30;
    run_scenario(seed, async |cluster| {
        let leader = cluster.leader(0..3).await;
        cluster.settle().await;
        let put = |key: String, bytes: usize| {
            let key = key.into();
            let value = vec![b'v'; bytes].into();
            Op::Put(PutRequest { key, value, ..PutRequest::default() })
        };
        let large = (0..WRITERS).map(|number| async move {
            let connection = connection(&cluster.world, &cluster.hosts, leader);
            for _ in 0..WRITES_MAX {
                connection.call(put(format!("large{number}"), LARGE)).await;
            }
        });
        let small = async {
            // Wait until the large writes are in flight.
            sleep(Duration::from_millis(100)).await;
            let connection = connection(&cluster.world, &cluster.hosts, (leader + 1) % 3);
            for number in 0..5 {
                let outcome = connection.call(put(format!("small{number}"), 1)).await;
                if !matches!(outcome, Outcome::Ok(_)) {
                    let what = format!("write {number}: {outcome:?}");
                    cluster.violated("followers may write beside large values", what);
                }
            }
        };
        tokio::select! {
            biased;
            () = small => {}
            _ = join_all(large) => {
                let what = "the small writes waited for all large ones".to_owned();
                cluster.violated("followers may write beside large values", what);
            }
        }
    })
}

/// Scripts are applied on a separate thread. In this scenario, each script takes up to three election timeouts.
pub(crate) fn long_scripts_cost_no_leadership(seed: u64) -> Vec<String> {
    const SCRIPTS: usize = 6;
    let defaults = Plan::without_faults(seed);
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
                host.call(
                    |member, client| async move { member.redis_write(&client, commands).await },
                )
                .await,
            );
        }
        if term() != before {
            let what = format!("term {:?} after {before:?}", term());
            cluster.violated("scripts cost no leadership", what);
        }
        let get = ["get", "n"].map(|word| Bytes::copy_from_slice(word.as_bytes()));
        let count = cluster.hosts[leader].with(|member, _| {
            let state = member.state();
            state.redis(0, 0, 0).call(&get)
        });
        if !matches!(count, Some(Reply::Bulk(_))) {
            cluster.violated("clients make progress", format!("no script was applied: {count:?}"));
        }
    })
}
