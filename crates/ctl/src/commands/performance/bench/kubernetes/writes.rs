//! Creates and updates objects, and compacts their history.

use std::cell::{Cell, RefCell};
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::response_op::Response;
use quorate_proto::etcdserverpb::{
    CompactionRequest, Compare, PutRequest, RangeRequest, RequestOp, TxnRequest,
};

use super::objects::Resource;
use super::{Run, kv_client};
use crate::client::{Session, now};
use crate::error::Error;

impl Run<'_> {
    /// Writes every object once. The order is random, because pods are not created in the order of their names.
    pub(super) async fn create_objects(&self) -> Result<(), Error> {
        let mut order: Vec<u32> = (0..).take(self.revisions.borrow().len()).collect();
        self.rng.borrow_mut().shuffle(&mut order);
        let order = RefCell::new(order);
        let next = || order.borrow_mut().pop();
        let client = async |session: &Session| {
            while let Some(number) = next() {
                // Retry on a conflict, which occurs once if an earlier run has left the object behind.
                while !self.write(session, number as usize).await? {}
            }
            Ok::<(), Error>(())
        };
        try_join_all(self.client_sessions().map(client)).await.map(drop)
    }

    /// Updates `rate` random objects of `resource` per second, until the measurement is over.
    pub(super) async fn update_objects(&self, resource: Resource, rate: u64, start: Instant) {
        if rate == 0 {
            return;
        }
        let started = Cell::new(0_u64);
        let next_offset = || {
            let sequence = started.replace(started.get() + 1);
            Duration::from_secs_f64(sequence as f64 / rate as f64)
        };
        let client = async |session: &Session| {
            while self.wait_turn(start, next_offset()).await {
                let number = self.rng.borrow_mut().usize(self.objects.numbers(resource));
                let sent = now();
                match self.write(session, number).await {
                    Ok(true) => self.results.borrow_mut().written(resource, sent.elapsed()),
                    Ok(false) => self.results.borrow_mut().conflicts += 1,
                    Err(error) => self.count_error(&error),
                }
            }
        };
        join_all(self.client_sessions().map(client)).await;
    }

    /// Compacts periodically to the revision that was current one interval earlier, as kube-apiserver does.
    pub(super) async fn compact(&self, start: Instant) {
        let interval = self.args.compact_interval;
        let (mut offset, mut compacted, mut revision) = (interval, 0, self.revision.get());
        while !interval.is_zero() && self.wait_turn(start, offset).await {
            offset = offset.saturating_add(interval);
            let target = std::mem::replace(&mut revision, self.revision.get());
            if target == std::mem::replace(&mut compacted, target) {
                continue;
            }
            let session = &self.sessions[0];
            let request = session.request(CompactionRequest { revision: target, physical: false });
            match self.response(kv_client(session).compact(request)).await {
                Ok(_) => self.results.borrow_mut().compactions += 1,
                Err(error) => self.count_error(&error),
            }
        }
    }

    /// The connection of each client.
    fn client_sessions(&self) -> impl Iterator<Item = &Session> {
        self.sessions.iter().cycle().take(self.args.clients)
    }

    /// Replaces an object if it is unchanged, and otherwise reads it. Returns whether it was replaced.
    async fn write(&self, session: &Session, number: usize) -> Result<bool, Error> {
        let request = session.request(self.update_request(number));
        let response = self.response(kv_client(session).txn(request)).await?;
        let revision = match response.responses.into_iter().next().and_then(|op| op.response) {
            Some(Response::ResponseRange(range)) => {
                range.kvs.first().map_or(0, |kv| kv.mod_revision)
            }
            _ => response.header.map_or(0, |header| header.revision),
        };
        self.revisions.borrow_mut()[number] = revision;
        self.revision.set(self.revision.get().max(revision));
        Ok(response.succeeded)
    }

    fn update_request(&self, number: usize) -> TxnRequest {
        let key = self.objects.key(number);
        let value = self.objects.value(number, self.origin.elapsed(), &mut self.rng.borrow_mut());
        let is_unchanged = Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.clone(),
            target_union: Some(TargetUnion::ModRevision(self.revisions.borrow()[number])),
            ..Compare::default()
        };
        let put = PutRequest { key: key.clone(), value, ..PutRequest::default() };
        let get = RangeRequest { key, ..RangeRequest::default() };
        TxnRequest {
            compare: vec![is_unchanged],
            success: vec![RequestOp { request: Some(Request::RequestPut(put)) }],
            failure: vec![RequestOp { request: Some(Request::RequestRange(get)) }],
        }
    }
}
