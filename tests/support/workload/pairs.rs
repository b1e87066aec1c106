//! Clients of plain keys: hot registers, Txns on several keys, and readers of ranges and past revisions.

use bytes::Bytes;
use fastrand::Rng;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest, TxnRequest,
};

use super::request::{
    all, below, delete, end, get, if_changed_at, if_created_at, if_value, put, txn,
};
use super::{COMPACTION_PAUSES, Client, ClusterClient, Workload};
use crate::history::{Op, Reply};

/// The number of hot keys.
const REGISTERS: usize = 5;

/// The number of keys that are changed together by Txns.
const ACCOUNTS: usize = 6;

fn register(rng: &mut Rng) -> String {
    format!("r/{}", rng.usize(..REGISTERS))
}

fn account(rng: &mut Rng) -> String {
    format!("t/{}", rng.usize(..ACCOUNTS))
}

impl Workload {
    /// Gets, puts, replaces and deletes a few hot keys.
    pub(super) async fn registers<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        let mut last = None::<(String, Bytes)>;
        while !self.stopped.get() {
            let key = register(&mut rng);
            let op = match (rng.u8(..20), &last) {
                (0..6, _) => Op::Range(get(key.clone())),
                (6, _) => Op::Range(RangeRequest { serializable: true, ..get(key.clone()) }),
                (7, _) => Op::Range(below("r/")),
                (8, _) => Op::Delete(delete(key.clone())),
                (9, _) => Op::Delete(DeleteRangeRequest { range_end: end("r/"), ..delete("r/3") }),
                (10, _) => self.create(&key, &mut rng),
                (11..15, Some((key, value))) => {
                    let then = Request::RequestPut(put(key.clone(), self.value(&mut rng)));
                    let otherwise = Request::RequestRange(get(key.clone()));
                    let holds = if_value(key.clone(), value.clone());
                    Op::Txn(txn([holds], [then], [otherwise]))
                }
                _ => {
                    let prev_kv = rng.bool();
                    Op::Put(PutRequest { prev_kv, ..put(key.clone(), self.value(&mut rng)) })
                }
            };
            if let Some(Reply::Range(reply)) = self.call(&client, &mut rng, op).await
                && let [kv] = &reply.kvs[..]
            {
                last = Some((key, kv.value.clone()));
            }
        }
    }

    /// Creates a key if it does not exist, otherwise reads it.
    fn create(&self, key: &str, rng: &mut Rng) -> Op {
        let key = key.to_owned();
        let then = Request::RequestPut(put(key.clone(), self.value(rng)));
        let otherwise = Request::RequestRange(get(key.clone()));
        Op::Txn(txn([if_created_at(key, 0)], [then], [otherwise]))
    }

    /// Reads several keys and changes them together, if they have not changed since.
    pub(super) async fn txns<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        while !self.stopped.get() {
            let one = account(&mut rng);
            let other = account(&mut rng);
            if one == other {
                continue;
            }
            let read = [&one, &other].map(|key| Request::RequestRange(get(key.clone())));
            let Some(Reply::Txn(reply)) =
                self.call(&client, &mut rng, Op::Txn(txn([], read.clone(), []))).await
            else {
                continue;
            };
            let found = reply.responses.iter().map(changed_at);
            let keys = [&one, &other].map(|key| Bytes::from(key.clone()));
            let compares = keys.into_iter().zip(found).map(|(key, at)| if_changed_at(key, at));
            let compares: Vec<_> = compares.collect();
            let then = self.changes(&one, &other, &mut rng);
            let op = Op::Txn(TxnRequest { compare: compares, ..txn([], then, read) });
            self.call(&client, &mut rng, op).await;
            if rng.u8(..6) == 0 {
                self.call(&client, &mut rng, Op::Range(below("t/"))).await;
            }
        }
    }

    /// The operations of a Txn on two keys.
    fn changes(&self, one: &str, other: &str, rng: &mut Rng) -> Vec<Request> {
        let one = one.to_owned();
        let other = other.to_owned();
        let first = Request::RequestPut(put(one.clone(), self.value(rng)));
        let last = match rng.u8(..5) {
            0 => Request::RequestDeleteRange(delete(other.clone())),
            1 => {
                let inner = Request::RequestPut(put(other.clone(), self.value(rng)));
                let holds = if_changed_at(other.clone(), 0);
                Request::RequestTxn(txn([holds], [inner], [Request::RequestRange(get(other))]))
            }
            _ => Request::RequestPut(put(other, self.value(rng))),
        };
        vec![first, last, Request::RequestRange(get(one))]
    }

    /// Reads ranges linearizably, serializably, and at past revisions.
    pub(super) async fn reads<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        while !self.stopped.get() {
            let prefix = ["r/", "t/", "l/", "k/", ""][rng.usize(..5)];
            let range = if prefix.is_empty() { all() } else { below(prefix) };
            let from = self.compacted.get().max(1);
            let newest = self.newest.get().max(from);
            let past = match rng.u8(..5) {
                // Sometimes read a revision that may be compacted, or a future revision.
                0 => from - rng.i64(1..5),
                1 => newest + rng.i64(0..3),
                _ => rng.i64(from..=newest),
            };
            let range = RangeRequest {
                serializable: rng.bool(),
                revision: if rng.u8(..3) == 0 { past.max(1) } else { 0 },
                limit: if rng.u8(..4) == 0 { rng.i64(1..4) } else { 0 },
                count_only: rng.u8(..8) == 0,
                keys_only: rng.u8(..8) == 0,
                sort_order: if rng.u8(..4) == 0 { rng.i32(0..3) } else { 0 },
                sort_target: rng.i32(0..4),
                ..range
            };
            self.call(&client, &mut rng, Op::Range(range)).await;
            if rng.u8(..4) == 0 {
                client.connection.switch_member();
            }
        }
    }

    /// Compacts the history from time to time. Only revisions that every watcher of all keys has received are
    /// compacted.
    pub(super) async fn compacts<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        while !self.stopped.get() {
            // Sleep in steps, or a cluster would idle for minutes after the workload has stopped.
            for _ in (0..rng.u32(COMPACTION_PAUSES)).take_while(|_| !self.stopped.get()) {
                client.connection.sleep(self.mix.pause_max).await;
            }
            let seen = self.floors.borrow().values().min().copied().unwrap_or(0);
            let revision = seen - rng.i64(0..300);
            if revision > self.compacted.get() {
                let op = Op::Compact(CompactionRequest { revision, physical: rng.bool() });
                if self.call(&client, &mut rng, op).await.is_some() {
                    self.compacted.set(revision);
                }
            }
        }
    }
}

/// The mod revision of the only key of a read; 0 if it does not exist.
fn changed_at(op: &quorate_proto::etcdserverpb::ResponseOp) -> i64 {
    match &op.response {
        Some(quorate_proto::etcdserverpb::response_op::Response::ResponseRange(reply)) => {
            reply.kvs.first().map_or(0, |kv| kv.mod_revision)
        }
        _ => 0,
    }
}
