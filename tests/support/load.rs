//! Clients that record acknowledged writes, and a check that each of them was applied exactly once.
//!
//! There are two kinds of clients. A putter writes each of its keys once, so a key with version 2 reveals a write that
//! was applied twice. A counter client increments shared numbers by compare-and-swap. The load panics at once if two
//! clients increment a counter to the same value, or if a read misses an acknowledged increment. Everything runs on the
//! thread of the test; nothing here is `Send`.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, RequestOp, TxnRequest};
use quorate_tasks::clock;
use tonic::transport::Channel;

use super::client::{channel, get, kv, put, read_all, revision};

/// Request timeout. After a timeout, the outcome of the request is unknown, and the client switches to another member.
const DEADLINE: Duration = Duration::from_millis(500);

/// Delay before a client retries after a failure.
const RETRY: Duration = Duration::from_millis(20);

/// A putter switches to the next member after this many writes, so that each member receives writes.
const PUTS_A_MEMBER: u64 = 100;

/// The number of counters, which all counter clients share.
const COUNTERS: usize = 3;

/// The number of clients of each kind.
#[derive(Clone, Copy, Debug)]
pub struct Clients {
    /// Clients that write a new key each time.
    pub putters: usize,
    /// Clients that increment shared counters.
    pub counters: usize,
}

/// The acknowledged and the uncertain writes.
#[derive(Debug, Default)]
pub struct Ledger {
    /// Keys whose write was acknowledged, with its revision.
    puts: BTreeMap<String, i64>,
    /// Keys whose write has an unknown outcome.
    in_doubt: BTreeSet<String>,
    counters: BTreeMap<String, Counter>,
    /// The time of each acknowledgement, in order.
    acks: Vec<Instant>,
}

#[derive(Debug, Default)]
struct Counter {
    /// The acknowledged values of the counter, each with the revision of its write.
    reached: BTreeMap<i64, i64>,
    /// The number of increments with unknown outcome.
    in_doubt: usize,
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    endpoints: Vec<String>,
    clients: Clients,
    seed: u64,
    stopped: Cell<bool>,
    ledger: RefCell<Ledger>,
    /// The next key of each putter.
    next: RefCell<Vec<u64>>,
}

impl Load {
    /// A load of `clients` on the members at `endpoints`; [`Load::run`] runs it.
    pub fn new(endpoints: Vec<String>, clients: Clients, seed: u64) -> Load {
        let stopped = Cell::new(false);
        let ledger = RefCell::default();
        let next = RefCell::new(vec![0; clients.putters]);
        Load { endpoints, clients, seed, stopped, ledger, next }
    }

    /// Writes until [`Load::stop`]. Calling `run` again resumes the load.
    pub async fn run(&self) {
        self.stopped.set(false);
        let putters = join_all((0..self.clients.putters).map(|client| self.put_keys(client)));
        let counters = join_all((0..self.clients.counters).map(|client| self.count(client)));
        futures_util::future::join(putters, counters).await;
    }

    /// Stops the clients after their current requests.
    pub fn stop(&self) {
        self.stopped.set(true);
    }

    /// The number of acknowledged writes.
    pub fn acknowledged(&self) -> usize {
        self.ledger.borrow().acks.len()
    }

    /// The number of writes with unknown outcome.
    pub fn in_doubt(&self) -> usize {
        let ledger = self.ledger.borrow();
        ledger.in_doubt.len() + ledger.counters.values().map(|count| count.in_doubt).sum::<usize>()
    }

    /// Waits until `count` more writes are acknowledged. Panics if the time `limit` passes without an acknowledged
    /// write.
    pub async fn until_more(&self, count: usize, limit: Duration) {
        let enough = self.acknowledged() + count;
        let began = clock::now();
        while self.acknowledged() < enough {
            let last = self.ledger.borrow().acks.last().map_or(began, |last| began.max(*last));
            assert!(clock::now() < last + limit, "no writes are acknowledged for {limit:?}");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The longest interval between two successive acknowledgements. Only intervals that end within `from..to` count.
    pub fn longest_gap(&self, from: Instant, to: Instant) -> Duration {
        let ledger = self.ledger.borrow();
        let pairs = ledger.acks.windows(2).filter(|pair| pair[1] >= from && pair[1] < to);
        pairs.map(|pair| pair[1] - pair[0]).max().unwrap_or_default()
    }

    fn connect(&self) -> Vec<KvClient<Channel>> {
        self.endpoints.iter().map(|endpoint| kv(channel(endpoint, DEADLINE))).collect()
    }

    async fn put_keys(&self, client: usize) {
        let mut rng = fastrand::Rng::with_seed(self.seed ^ client as u64);
        let mut members = self.connect();
        let mut at = client;
        while !self.stopped.get() {
            let number = self.next.borrow()[client];
            self.next.borrow_mut()[client] += 1;
            at += usize::from(number % PUTS_A_MEMBER == PUTS_A_MEMBER - 1);
            let key = format!("load/put/{client:02}/{number:08}");
            let value = vec![b'v'; rng.usize(8..600)];
            let count = members.len();
            let answer = members[at % count].put(put(key.clone(), value)).await;
            match answer {
                Ok(answer) => {
                    let at_revision = revision(&answer.into_inner().header);
                    let mut ledger = self.ledger.borrow_mut();
                    ledger.puts.insert(key, at_revision);
                    ledger.acks.push(clock::now());
                }
                Err(_) => {
                    self.ledger.borrow_mut().in_doubt.insert(key);
                    at += 1;
                    tokio::time::sleep(RETRY).await;
                }
            }
        }
    }

    async fn count(&self, client: usize) {
        let mut rng = fastrand::Rng::with_seed(self.seed ^ (1000 + client as u64));
        let mut members = self.connect();
        let mut at = client;
        while !self.stopped.get() {
            let key = format!("load/count/{}", rng.usize(..COUNTERS));
            let count = members.len();
            if self.increment(&mut members[at % count], &key).await.is_none() {
                at += 1;
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    /// Reads the counter `key` and increments it by compare-and-swap; `None` after a failure.
    async fn increment(&self, member: &mut KvClient<Channel>, key: &str) -> Option<()> {
        let acknowledged = self.highest_acknowledged(key);
        let read = member.range(get(key)).await.ok()?.into_inner();
        let (value, at_revision) = match read.kvs.first() {
            Some(kv) => (number(&kv.value), kv.mod_revision),
            None => (0, 0),
        };
        assert!(
            value >= acknowledged,
            "a linearizable read of {key} gave {value} after {acknowledged}"
        );
        let answer = member.txn(replace(key, at_revision, value + 1)).await;
        let mut ledger = self.ledger.borrow_mut();
        let counter = ledger.counters.entry(key.to_owned()).or_default();
        match answer {
            Ok(answer) => {
                let answer = answer.into_inner();
                if answer.succeeded {
                    let twice = counter.reached.insert(value + 1, revision(&answer.header));
                    assert!(twice.is_none(), "two clients raised {key} to {}", value + 1);
                    ledger.acks.push(clock::now());
                }
                Some(())
            }
            Err(_) => {
                counter.in_doubt += 1;
                None
            }
        }
    }

    /// The highest acknowledged value of `key`.
    fn highest_acknowledged(&self, key: &str) -> i64 {
        let ledger = self.ledger.borrow();
        let last = ledger.counters.get(key).and_then(|counter| counter.reached.last_key_value());
        last.map_or(0, |(value, _)| *value)
    }

    /// Panics unless the member at `endpoint` has every acknowledged write, and none was applied twice.
    pub async fn check(&self, endpoint: &str) {
        self.check_puts(endpoint).await;
        self.check_counters(endpoint).await;
    }

    async fn check_puts(&self, endpoint: &str) {
        let (_, pages) = read_all(endpoint, "load/put/").await;
        let ledger = self.ledger.borrow();
        let mut missing = ledger.puts.clone();
        for kv in pages.iter().flat_map(|page| &page.kvs) {
            let key = str::from_utf8(&kv.key).expect("the keys of the load are ASCII");
            assert_eq!(kv.version, 1, "{endpoint}: {key} was written once, but applied again");
            match missing.remove(key) {
                Some(revision) => {
                    assert_eq!(kv.mod_revision, revision, "{endpoint}: revision of {key}")
                }
                None => assert!(ledger.in_doubt.contains(key), "{endpoint}: no client wrote {key}"),
            }
        }
        let count = missing.len();
        let first = missing.first_key_value();
        assert!(missing.is_empty(), "{endpoint}: {count} acknowledged writes are lost: {first:?}…");
        let revisions: BTreeSet<i64> = ledger.puts.values().copied().collect();
        assert_eq!(revisions.len(), ledger.puts.len(), "two writes returned the same revision");
    }

    async fn check_counters(&self, endpoint: &str) {
        let (_, pages) = read_all(endpoint, "load/count/").await;
        let ledger = self.ledger.borrow();
        let found: BTreeMap<&str, _> = pages
            .iter()
            .flat_map(|page| &page.kvs)
            .map(|kv| (str::from_utf8(&kv.key).expect("the keys of the load are ASCII"), kv))
            .collect();
        for (key, counter) in &ledger.counters {
            let certain = counter.reached.len() as i64;
            let (value, version) =
                found.get(&**key).map_or((0, 0), |kv| (number(&kv.value), kv.version));
            assert_eq!(value, version, "{endpoint}: {key} rises by one with every write");
            let possible = certain..=certain + counter.in_doubt as i64;
            assert!(possible.contains(&value), "{endpoint}: {key} is {value}, not in {possible:?}");
        }
    }
}

fn number(value: &[u8]) -> i64 {
    let text = str::from_utf8(value).expect("a counter is text");
    text.parse().expect("a counter is a number")
}

/// A Txn that sets `key` to `value` if it was last changed at `at_revision` (0: does not exist).
fn replace(key: &str, at_revision: i64, value: i64) -> TxnRequest {
    let compare = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: key.as_bytes().to_vec().into(),
        target_union: Some(TargetUnion::ModRevision(at_revision)),
        ..Compare::default()
    };
    let request = Some(Request::RequestPut(put(key, value.to_string())));
    TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp { request }],
        ..TxnRequest::default()
    }
}
