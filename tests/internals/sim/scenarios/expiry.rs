//! Expiry in all four APIs, at the longest round trip that each election timeout permits.

use std::sync::Arc;

use quorate::api::dynamodb::service::DynamoDbService;
use quorate::clock;
use quorate::member::Member;
use quorate::memory::{Charge, Consumer};
use quorate_dynamodb::{Call, Request};
use quorate_redis::reply::Reply;
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::liveness::{open_session, redis};
use crate::sim::machines::host::Host;
use crate::sim::plan::Plan;
use crate::sim::scenarios::{MS, SECOND, run_scenario_in};

const EXPIRES: &str = "expiry works at every permitted distance (docs/limits.md)";

/// Calls `operation` for the table `things`.
async fn dynamodb(host: &Host, operation: &str, mut body: Json) -> Json {
    body["TableName"] = "things".into();
    let body = body.to_string();
    let request =
        Request::parse(&Call { operation, body: body.as_bytes(), ..Call::default() }).unwrap();
    let execute = |member: Arc<Member>, client| async move {
        let mut memory = Charge::new(&Consumer::unlimited());
        Ok(DynamoDbService::of(&member).call(&client, &request, &mut memory).await.ok())
    };
    serde_json::from_slice(&host.call(execute).await.flatten().expect(operation)).unwrap()
}

async fn put_expiring_item(host: &Host) {
    let table = json!({
        "BillingMode": "PAY_PER_REQUEST",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
    });
    dynamodb(host, "CreateTable", table).await;
    let ttl = json!({"TimeToLiveSpecification": {"Enabled": true, "AttributeName": "until"}});
    dynamodb(host, "UpdateTimeToLive", ttl).await;
    let until = host.with(|_, _| clock::unix_ms() / 1000 + 4).expect("it is up").to_string();
    dynamodb(host, "PutItem", json!({"Item": {"id": {"S": "a"}, "until": {"N": until}}})).await;
}

/// Regression: fixed time limits between members kept ZooKeeper's sessions from ever expiring.
pub(crate) fn everything_expires_at_the_longest_distance(seed: u64) -> Vec<String> {
    let scenario = |(heartbeat_ms, election_ms): (u32, u32)| {
        let round_trip = election_ms * MS / 4;
        let plan = Plan {
            heartbeat_interval: heartbeat_ms * MS,
            election_timeout: election_ms * MS,
            // Timers round the link's own delay up to a millisecond.
            distance: round_trip / 2 - MS,
            call_timeout: 20 * SECOND,
            snapshot_count: 10_000,
            ..Plan::without_faults(seed)
        };
        run_scenario_in(plan, async |cluster| {
            cluster.settled_leader().await;
            sleep(20 * round_trip).await;
            let at = (cluster.leader(0..3).await + seed as usize) % 3;
            let host = &cluster.hosts[at];
            let term = cluster.term();
            put_expiring_item(host).await;
            redis(host, &["set", "lock", "1", "px", "4000"]).await.expect("it is set");
            cluster.grant(at).await;
            let opened = host.call(|member, client| open_session(member, client, 4000)).await;
            let (session, _connection) = opened.expect("the cluster is healthy");

            cluster.check_expiry(at, 6 * SECOND + 3 * round_trip).await;
            let check = |is_gone, what| {
                cluster.check(is_gone, EXPIRES, format!("{what} at {round_trip:?}"))
            };
            let has_ended = |member: &Arc<Member>, _: &_| {
                member.reads.blocking_state().zookeeper().session(session).is_none()
            };
            check(host.with(has_ended) == Some(true), "a session");
            check(redis(host, &["del", "lock"]).await == Some(Reply::Integer(0)), "a Redis key");
            check(dynamodb(host, "Scan", json!({})).await["Count"] == 0, "an item");
            check(cluster.health(at).problem().is_none(), "a health problem");
            cluster.check_term(term, EXPIRES);
        })
    };
    [(100, 1000), (20, 1000), (200, 1000), (100, 5000), (1000, 5000)]
        .into_iter()
        .flat_map(scenario)
        .collect()
}
