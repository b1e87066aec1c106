//! 64 clients increment counters while leaders are killed and responses are lost.
//!
//! Every increment writes its own id, so the history shows how often it was applied.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{Client, Error, Event, KeyValue};
use support::cluster::Cluster;
use support::seed;
use tokio::sync::Semaphore;
use tokio::sync::watch::{Sender, channel};
use tokio::task::JoinSet;

use super::proxy::{Mode, Proxy};
use super::setup::{connect, has_request_ids, programs, soon};

const CLIENTS: usize = 64;
const COUNTERS: usize = 16;

/// The number of increments per kill. A fixed number bounds the load on a busy machine. The leader is killed once a
/// third of these increments have finished.
const INCREMENTS_PER_KILL: usize = 400;

/// What a client was told about an increment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Acknowledged { revision: i64 },
    Unknown,
    Failed,
}

/// Parses a value of the form `<id> <count>`.
fn parse(kv: &KeyValue) -> (String, Option<i64>) {
    let (id, count) = kv.value_str().unwrap().split_once(' ').unwrap();
    (id.to_owned(), count.parse().ok())
}

/// Increments `counter`. Even-numbered counters store the count in the value and need compare-and-swap. Odd-numbered
/// counters use plain puts, and the key's version is the count.
async fn increment(client: &Client, counter: usize, id: &str) -> Result<i64, Error> {
    let key = format!("counter/{counter}");
    if counter % 2 == 1 {
        return client.put(key, format!("{id} -")).await;
    }
    let next =
        |old: Option<&KeyValue>| format!("{id} {}", old.map_or(0, |kv| parse(kv).1.unwrap()) + 1);
    Ok(client.update(key, next).await?.mod_revision)
}

async fn work(
    client: Client,
    number: usize,
    ended: Sender<usize>,
    permits: Arc<Semaphore>,
) -> Vec<(String, Outcome)> {
    let mut outcomes = Vec::new();
    while let Ok(permit) = permits.acquire().await {
        permit.forget();
        let id = format!("{number}.{}", outcomes.len());
        let result = increment(&client, number % COUNTERS, &id).await;
        let outcome = match result.inspect_err(|error| eprintln!("{id}: {error}")) {
            Ok(revision) => Outcome::Acknowledged { revision },
            Err(error) if error.is_outcome_unknown() => Outcome::Unknown,
            Err(_) => Outcome::Failed,
        };
        outcomes.push((id, outcome));
        ended.send_modify(|count| *count += 1);
    }
    outcomes
}

async fn run(program: &Path, kills: usize) {
    let seed = seed();
    let mut cluster = Cluster::start(program, 3);
    let mut proxies = Vec::new();
    for (index, member) in (0..).zip(&cluster.members) {
        proxies.push(Proxy::start(member.endpoint(), seed ^ index).await);
    }
    proxies.iter().for_each(|proxy| proxy.set(Mode::Lossy(25)));
    let (ended, mut progress) = channel(0);
    let permits = Arc::new(Semaphore::new(0));
    let mut workers = JoinSet::new();
    for number in 0..CLIENTS {
        let builder = Client::builder(proxies.iter().map(|proxy| &proxy.endpoint));
        // All clients and proxies share one thread. On a busy machine, its delays must not look like failed members.
        let patience = Duration::from_secs(10);
        let builder = builder.probe_timeout(patience).connect_timeout(patience);
        let client = builder.timeout(Duration::from_secs(30)).build().unwrap();
        workers.spawn(work(client, number, ended.clone(), Arc::clone(&permits)));
    }
    let mut until_ended = async |goal: usize| {
        soon(progress.wait_for(|count| *count >= goal)).await.unwrap();
    };
    for begun in (0..kills).map(|kill| kill * INCREMENTS_PER_KILL) {
        let leader = cluster.leader().await;
        permits.add_permits(INCREMENTS_PER_KILL);
        until_ended(begun + INCREMENTS_PER_KILL / 3).await;
        cluster.members[leader].kill().await;
        // Do not wait for each client's last write: a write that was forwarded to the killed leader may take long to
        // fail.
        until_ended(begun + INCREMENTS_PER_KILL - CLIENTS).await;
        cluster.members[leader].restart();
        cluster.members[leader].until_ready().await;
    }
    permits.close();
    let outcomes = soon(workers.join_all()).await.into_iter().flatten().collect();
    let lost: u64 = proxies.iter().map(Proxy::lost).sum();
    eprintln!("{kills} leaders killed, {lost} responses lost");
    let unacknowledged = check(&connect(cluster.endpoints()).await, &outcomes).await;
    assert!(lost > 0);
    match has_request_ids(program) {
        true => assert_eq!(unacknowledged, 0, "every write is repeated until it is answered"),
        false => assert!(unacknowledged > 0, "no response to an applied write was lost"),
    }
}

/// Compares what the clients were told with the history and with the final counters. Returns the number of
/// increments that were applied, but not acknowledged.
async fn check(client: &Client, outcomes: &BTreeMap<String, Outcome>) -> usize {
    let listing = client.get_prefix("counter/").await.unwrap();
    let counts = listing.kvs.iter().map(|kv| parse(kv).1.unwrap_or(kv.version));
    let total = usize::try_from(counts.sum::<i64>()).unwrap();

    let last = listing.kvs.iter().map(|kv| kv.mod_revision).max().unwrap();
    let mut watch = client.watch_prefix("counter/").from_revision(1).await.unwrap();
    let mut applied = BTreeMap::new();
    while watch.revision() < last {
        let changes = soon(watch.next()).await.unwrap();
        let [Event::Put { kv, .. }] = &changes.events[..] else { panic!("{changes:?}") };
        let (id, count) = parse(kv);
        assert!(count.is_none_or(|count| count == kv.version), "an update was lost: {kv:?}");
        assert_eq!(applied.insert(id, changes.revision), None, "applied twice: {kv:?}");
    }
    assert_eq!(applied.len(), total);

    let (mut acknowledged, mut unknown) = (0, 0);
    for (id, outcome) in outcomes {
        match outcome {
            Outcome::Acknowledged { revision } => {
                assert_eq!(applied.get(id), Some(revision), "{id} was acknowledged");
                acknowledged += 1;
            }
            Outcome::Unknown => unknown += 1,
            Outcome::Failed => {
                assert_eq!(applied.get(id), None, "{id} was reported as not applied")
            }
        }
    }
    eprintln!(
        "total {total}, acknowledged {acknowledged}, unknown {unknown} of {}",
        outcomes.len()
    );
    assert!((acknowledged..=acknowledged + unknown).contains(&total));
    assert!(acknowledged > outcomes.len() / 2, "too few increments have succeeded");
    total - acknowledged
}

#[tokio::test]
#[ignore = "slow"]
async fn acknowledged_increments_count_once() {
    for program in programs() {
        run(&program, 2).await;
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "slow"]
    async fn acknowledged_increments_count_once_through_many_kills() {
        for program in programs() {
            run(&program, 20).await;
        }
    }
}
