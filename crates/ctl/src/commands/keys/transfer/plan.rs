//! What an import changes: the difference between files and the store, and the transactions that apply it.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest, TxnResponse,
};
use quorate_proto::mvccpb::KeyValue;

use crate::client::pages::{Pages, read_keys};
use crate::client::{Client, Repeat, Session};
use crate::commands::keys::diff::{self, Difference};
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// Operations in a transaction; etcd accepts 128 by default.
const OPERATIONS_MAX: usize = 100;

/// Bytes in a transaction; etcd accepts 1.5 MiB by default.
const BYTES_MAX: usize = 1024 * 1024;

/// The changes of an import.
pub(super) struct Plan {
    /// Keys that differ between the files and the store. The `new` side of each difference has no revision yet.
    changes: Vec<Difference>,
    /// The number of keys that are the same in the files and in the store.
    unchanged: usize,
}

impl Plan {
    /// Compares `wanted` with the store. Keys with the prefix `prune` are deleted unless they are in `wanted`.
    pub(super) async fn new(
        client: &Client,
        wanted: &BTreeMap<Bytes, Bytes>,
        prune: Option<&OsString>,
    ) -> Result<Plan, Error> {
        let mut plan = Plan { changes: Vec::new(), unchanged: 0 };
        let keys: Vec<Bytes> = wanted.keys().cloned().collect();
        for (key, old) in keys.iter().zip(read_keys(client, &keys).await?) {
            let value = wanted[key].clone();
            if old.as_ref().is_some_and(|old| old.value == value) {
                plan.unchanged += 1;
                continue;
            }
            let new = KeyValue { key: key.clone(), value, ..KeyValue::default() };
            plan.changes.push(Difference { old, new: Some(new) });
        }
        let Some(prefix) = prune else { return Ok(plan) };
        let mut pages = Pages::of_prefix(client, prefix, 0);
        while let Some(page) = pages.next().await? {
            let keys = page.into_iter().map(|kv| kv.key).filter(|key| !wanted.contains_key(key));
            let found = read_keys(client, &keys.collect::<Vec<_>>()).await?.into_iter().flatten();
            // Do not prune keys with a lease: they belong to running clients, and are never exported.
            let extra = found.filter(|kv| kv.lease == 0);
            plan.changes.extend(extra.map(|old| Difference { old: Some(old), new: None }));
        }
        Ok(plan)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty()
    }

    /// The keys that are pruned.
    pub(super) fn deleted_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter(|change| change.new.is_none()).map(Difference::key)
    }

    /// Prints every difference, and then the number of differences.
    pub(super) fn show(&self, out: &mut dyn Write) -> Result<(), Error> {
        for difference in &self.changes {
            diff::show(difference, out)?;
        }
        writeln!(out, "{}, {} unchanged", diff::summary(&self.changes), self.unchanged)?;
        Ok(())
    }

    /// Applies all changes, and returns their number. Each transaction succeeds only if its keys have not changed since
    /// the comparison.
    pub(super) async fn apply(&self, client: &Client) -> Result<usize, Error> {
        let mut applied = 0;
        let mut rest = &self.changes[..];
        while !rest.is_empty() {
            let (now, later) = rest.split_at(batch(rest));
            if !write(client, now).await?.succeeded {
                let first = readable(now[0].key());
                let text = format!(
                    "another client changed a key meanwhile, so {} from {first} on did not take effect. Run the \
                     command again to see the current difference",
                    counted(rest.len(), "change")
                );
                return Err(Error::General(text));
            }
            applied += now.len();
            rest = later;
        }
        Ok(applied)
    }
}

/// How many of the first changes fit into one transaction; at least one.
fn batch(changes: &[Difference]) -> usize {
    let mut bytes = 0;
    let fits = |change: &&Difference| {
        bytes += change.key().len() * 2 + change.new.as_ref().map_or(0, |new| new.value.len());
        bytes <= BYTES_MAX
    };
    changes.iter().take(OPERATIONS_MAX).take_while(fits).count().max(1)
}

async fn write(client: &Client, changes: &[Difference]) -> Result<TxnResponse, Error> {
    let compare = |change: &Difference| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: Bytes::copy_from_slice(change.key()),
        target_union: Some(TargetUnion::ModRevision(
            change.old.as_ref().map_or(0, |old| old.mod_revision),
        )),
        ..Compare::default()
    };
    let operation = |change: &Difference| {
        let request = match &change.new {
            Some(new) => Request::RequestPut(PutRequest {
                key: new.key.clone(),
                value: new.value.clone(),
                ignore_lease: change.old.is_some(),
                ..PutRequest::default()
            }),
            None => Request::RequestDeleteRange(DeleteRangeRequest {
                key: Bytes::copy_from_slice(change.key()),
                ..DeleteRangeRequest::default()
            }),
        };
        RequestOp { request: Some(request) }
    };
    let request = TxnRequest {
        compare: changes.iter().map(compare).collect(),
        success: changes.iter().map(operation).collect(),
        failure: Vec::new(),
    };
    send(client, Repeat::Never, request).await
}

async fn send(client: &Client, repeat: Repeat, request: TxnRequest) -> Result<TxnResponse, Error> {
    let limit = client.response_bytes_max();
    let call = |session: Session, request| async move {
        KvClient::new(session.channel).max_decoding_message_size(limit).txn(request).await
    };
    client.call(repeat, &request, call).await
}
