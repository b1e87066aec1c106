//! Clients that hold leases with attached keys, or a lock.

use std::time::Duration;

use bytes::Bytes;
use fastrand::Rng;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest,
    PutRequest, RangeRequest,
};

use super::request::{delete, end, get, if_created_at, put, txn};
use super::{Client, ClusterClient, Workload};
use crate::history::{Op, Reply};

/// The lock for which the clients compete.
const LOCK: &str = "k/lock";

/// The key that the holder of the lock writes.
const WORK: &str = "k/work";

impl Workload {
    /// Grants a lease, and returns its id and TTL.
    async fn grant<D: ClusterClient>(
        &self,
        client: &Client<'_, D>,
        rng: &mut Rng,
    ) -> Option<(i64, Duration)> {
        let ttl = self.mix.ttl_seconds_min + rng.i64(0..3);
        let op = Op::Grant(LeaseGrantRequest { id: 0, ttl });
        match self.call(client, rng, op).await {
            Some(Reply::Grant(reply)) => Some((reply.id, Duration::from_secs(reply.ttl as u64))),
            _ => None,
        }
    }

    /// Sends a keep-alive; false if the lease is certainly gone.
    async fn keep_alive<D: ClusterClient>(
        &self,
        client: &Client<'_, D>,
        rng: &mut Rng,
        id: i64,
    ) -> bool {
        let op = Op::KeepAlive(LeaseKeepAliveRequest { id });
        !matches!(self.call(client, rng, op).await, Some(Reply::KeepAlive(reply)) if reply.ttl <= 0)
    }

    /// Attaches keys to leases, keeps some leases alive, revokes some, and lets others expire.
    pub(super) async fn leases<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        while !self.stopped.get() {
            let Some((id, ttl)) = self.grant(&client, &mut rng).await else { continue };
            let prefix = format!("l/{}/{}/", client.number, self.number());
            for number in 0..rng.u8(1..5) {
                let put = put(format!("{prefix}{number}"), self.value(&mut rng));
                let op = Op::Put(PutRequest { lease: id, ..put });
                self.call(&client, &mut rng, op).await;
            }
            for _ in 0..rng.u8(..5) {
                if self.stopped.get() {
                    return;
                }
                client.connection.sleep(ttl.mul_f64(0.2 + 0.4 * rng.f64())).await;
                if rng.u8(..3) == 0 {
                    client.connection.switch_member();
                }
                if !self.keep_alive(&client, &mut rng, id).await {
                    break;
                }
            }
            if rng.u8(..3) == 0 {
                self.call(&client, &mut rng, Op::Revoke(LeaseRevokeRequest { id })).await;
            }
            self.until_gone(&client, &mut rng, (&prefix, id)).await;
        }
    }

    /// Reads until all keys of a lease are gone.
    async fn until_gone<D: ClusterClient>(
        &self,
        client: &Client<'_, D>,
        rng: &mut Rng,
        (prefix, id): (&str, i64),
    ) {
        let keys = RangeRequest { range_end: end(prefix), ..get(prefix.to_owned()) };
        while !self.stopped.get() {
            client.connection.sleep(Duration::from_millis(rng.u64(50..600))).await;
            if rng.u8(..3) == 0 {
                let op = Op::TimeToLive(LeaseTimeToLiveRequest { id, keys: rng.bool() });
                self.call(client, rng, op).await;
            }
            match self.call(client, rng, Op::Range(keys.clone())).await {
                Some(Reply::Range(reply)) if reply.kvs.is_empty() => return,
                _ => {}
            }
        }
    }

    /// Acquires the lock, writes while it is held, and then releases it or lets its lease expire.
    pub(super) async fn locks<D: ClusterClient>(&self, client: Client<'_, D>, mut rng: Rng) {
        while !self.stopped.get() {
            let Some((id, ttl)) = self.grant(&client, &mut rng).await else { continue };
            let mine = self.value(&mut rng);
            let Some(created) = self.acquire(&client, &mut rng, (&mine, id)).await else {
                continue;
            };
            let mut left = rng.u8(1..12);
            while left > 0 && !self.stopped.get() {
                left -= 1;
                let then = Request::RequestPut(put(WORK, self.value(&mut rng)));
                let otherwise = Request::RequestRange(get(LOCK));
                let op = Op::Txn(txn([if_created_at(LOCK, created)], [then], [otherwise]));
                match self.call(&client, &mut rng, op).await {
                    Some(Reply::Txn(reply)) if !reply.succeeded => break,
                    _ => {}
                }
                client.connection.sleep(ttl.mul_f64(0.3 * rng.f64())).await;
                if rng.bool() && !self.keep_alive(&client, &mut rng, id).await {
                    break;
                }
            }
            // Some holders do not release the lock.
            if rng.u8(..3) > 0 {
                let then = Request::RequestDeleteRange(delete(LOCK));
                let op = Op::Txn(txn([if_created_at(LOCK, created)], [then], []));
                self.call(&client, &mut rng, op).await;
            }
        }
    }

    /// Tries once to acquire the lock, and returns the revision at which it was acquired.
    async fn acquire<D: ClusterClient>(
        &self,
        client: &Client<'_, D>,
        rng: &mut Rng,
        (mine, lease): (&Bytes, i64),
    ) -> Option<i64> {
        let take = Request::RequestPut(PutRequest { lease, ..put(LOCK, mine.clone()) });
        let look = Request::RequestRange(get(LOCK));
        match self.call(client, rng, Op::Txn(txn([if_created_at(LOCK, 0)], [take], [look]))).await {
            Some(Reply::Txn(reply)) if reply.succeeded => {
                reply.header.map(|header| header.revision)
            }
            Some(_) => {
                client.connection.sleep(Duration::from_millis(rng.u64(20..400))).await;
                None
            }
            // The outcome is unknown, so read the lock's key to find out whether this client holds the lock.
            None => match self.call(client, rng, Op::Range(get(LOCK))).await {
                Some(Reply::Range(reply)) => {
                    let held = reply.kvs.iter().find(|kv| kv.value == *mine);
                    held.map(|kv| kv.create_revision)
                }
                _ => None,
            },
        }
    }
}
