//! The writes of an import. Each is one revision, and succeeds only if its keys have not changed since the comparison.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::bulk_client::BulkClient;
use quorate_proto::quorate::operate::{ImportRequest, ImportedKey};
use quorate_state::{ROLLBACK_BYTES_MAX, bulk};

use crate::client::{Client, Repeat, Session};
use crate::commands::keys::diff::Difference;
use crate::commands::keys::past::is_unsupported;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::{counted, readable};

/// Operations in a transaction; etcd accepts 128 by default.
const TXN_KEYS_MAX: usize = 100;

/// Bytes in a transaction; etcd accepts 1.5 MiB by default.
const TXN_BYTES_MAX: u64 = 1024 * 1024;

/// The largest response that gRPC clients accept by default.
const WATCH_BYTES_MAX: u64 = 4 << 20;

/// About what a pair takes besides its key and value.
const PAIR_OVERHEAD_BYTES: u64 = 32;

/// The timeout allows for a connection that is this slow.
const BYTES_PER_SECOND_MIN: u64 = 512 * 1024;

/// `flags`, with a size limit and a timeout that suffice to write `wanted` in one request.
pub(super) fn with_room_for(wanted: &BTreeMap<Bytes, Bytes>, flags: &GlobalFlags) -> GlobalFlags {
    let overhead = bulk::key_size(&ImportedKey::default());
    let bytes: u64 =
        wanted.iter().map(|(key, value)| (key.len() + value.len()) as u64 + overhead).sum();
    let extra = Duration::from_secs(bytes.min(bulk::BYTES_MAX) / BYTES_PER_SECOND_MIN);
    GlobalFlags {
        max_request_bytes: flags.max_request_bytes.max(bulk::BYTES_MAX.cast_signed()),
        command_timeout: flags.command_timeout.saturating_add(extra),
        ..flags.clone()
    }
}

/// The changes of an import, and how they are sent.
pub(super) struct Batches {
    /// The puts, then the deletions.
    keys: Vec<ImportedKey>,
    /// Whether to use `Bulk/Import` instead of transactions.
    is_bulk: bool,
}

impl Batches {
    /// Uses one transaction if that suffices, and otherwise `Bulk/Import` if the cluster has it and `splits` is false.
    pub(super) async fn new(
        client: &Client,
        changes: &[Difference],
        splits: bool,
    ) -> Result<Batches, Error> {
        let key = |change: &Difference| ImportedKey {
            key: Bytes::copy_from_slice(change.key()),
            value: change.new.as_ref().map(|new| new.value.clone()).unwrap_or_default(),
            delete: change.new.is_none(),
            mod_revision: change.old.as_ref().map_or(0, |old| old.mod_revision),
        };
        let mut batches = Batches { keys: changes.iter().map(key).collect(), is_bulk: false };
        if !splits && batches.iter().count() > 1 {
            let call = |session: Session, request| async move {
                BulkClient::new(session.channel).import(request).await
            };
            batches.is_bulk = match client.call(Repeat::Safe, &ImportRequest::default(), call).await
            {
                Err(error) if is_unsupported(&error) => false,
                probed => probed?.succeeded,
            };
        }
        Ok(batches)
    }

    fn iter(&self) -> impl Iterator<Item = &[ImportedKey]> {
        let (keys_max, bytes_max, size): (_, _, fn(&ImportedKey) -> u64) = match self.is_bulk {
            true => (usize::MAX, bulk::BYTES_MAX, bulk::key_size),
            false => (TXN_KEYS_MAX, TXN_BYTES_MAX, |it| (2 * it.key.len() + it.value.len()) as u64),
        };
        let mut rest = &self.keys[..];
        std::iter::from_fn(move || {
            let mut bytes = 0;
            let fits = |key: &&ImportedKey| {
                bytes += size(key);
                bytes <= bytes_max
            };
            let count = rest.iter().take(keys_max).take_while(fits).count();
            rest.split_off(..count.max(1))
        })
    }

    /// Warns of what the size of `changes` implies.
    pub(super) fn warn(&self, changes: &[Difference], splits: bool) {
        let size = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64 + PAIR_OVERHEAD_BYTES;
        let deleted = |it: &Difference| it.key().len() as u64 + PAIR_OVERHEAD_BYTES;
        let events: u64 =
            changes.iter().map(|it| it.new.as_ref().map_or_else(|| deleted(it), size)).sum();
        if self.is_bulk && events > WATCH_BYTES_MAX {
            eprintln!(
                "Warning: this import ends the watches of clients that accept only 4 MiB. --split avoids that"
            );
        }
        let pairs: u64 = changes.iter().flat_map(|it| it.old.iter().chain(&it.new)).map(size).sum();
        if pairs + changes.len() as u64 * bulk::key_size(&ImportedKey::default())
            > ROLLBACK_BYTES_MAX
        {
            eprintln!("Warning: this import may be too large to undo with one `rollback`");
        }
        let reason = match self.is_bulk {
            true => "it exceeds 32 MiB",
            false if splits => "of --split",
            false => "not all members run Quorate 0.5.0 or later",
        };
        let count = self.iter().count();
        if count > 1 {
            eprintln!(
                "Warning: this import takes {count} revisions, because {reason}. Clients see the steps in between"
            );
        }
    }

    /// Applies all changes. An error says which of them were applied.
    pub(super) async fn apply(&self, client: &Client) -> Result<(), Error> {
        let mut applied = 0;
        for batch in self.iter() {
            let mut uncertain = 0;
            let written = async {
                let written = self.write(client, batch).await;
                if written.as_ref().is_err_and(quorate_client::Error::is_outcome_unknown) {
                    uncertain = batch.len();
                }
                written
            };
            let error = match client.explained(written).await {
                Ok(true) => {
                    applied += batch.len();
                    continue;
                }
                Ok(false) => Error::General("another client changed a key meanwhile".to_owned()),
                Err(error) => error,
            };
            eprintln!(
                "{}Run the command again to see the current difference.",
                self.report(applied, uncertain)
            );
            return Err(error);
        }
        Ok(())
    }

    /// Describes an import that has failed after `applied` changes, with an unknown outcome for the next `uncertain`.
    fn report(&self, applied: usize, uncertain: usize) -> String {
        let (applied, rest) = self.keys.split_at(applied);
        let (uncertain, rest) = rest.split_at(uncertain);
        let parts = [
            ("Applied", applied),
            ("Applied completely or not at all", uncertain),
            ("Not applied", rest),
        ];
        let lines = parts.into_iter().filter_map(|(label, keys)| {
            let [first, last] = [keys.first()?, keys.last()?].map(|it| readable(&it.key));
            Some(format!("{label}: {}, from {first} to {last}\n", counted(keys.len(), "change")))
        });
        lines.collect()
    }

    async fn write(
        &self,
        client: &quorate_client::Client,
        keys: &[ImportedKey],
    ) -> Result<bool, quorate_client::Error> {
        if !self.is_bulk {
            let call = |session: Session, request| async move {
                KvClient::new(session.channel).txn(request).await
            };
            return Ok(client.call_once(&transaction(keys), call).await?.succeeded);
        }
        let mut request = ImportRequest { keys: keys.to_vec() };
        request.keys.sort_by(|one, other| one.key.cmp(&other.key));
        let call = |session: Session, request| async move {
            BulkClient::new(session.channel).import(request).await
        };
        Ok(client.call_once(&request, call).await?.succeeded)
    }
}

fn transaction(keys: &[ImportedKey]) -> TxnRequest {
    let compare = |it: &ImportedKey| Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Mod.into(),
        key: it.key.clone(),
        target_union: Some(TargetUnion::ModRevision(it.mod_revision)),
        ..Compare::default()
    };
    let operation = |ImportedKey { key, value, delete, mod_revision }| {
        let request = match delete {
            true => Request::RequestDeleteRange(DeleteRangeRequest { key, ..Default::default() }),
            false => Request::RequestPut(PutRequest {
                key,
                value,
                ignore_lease: mod_revision != 0,
                ..Default::default()
            }),
        };
        RequestOp { request: Some(request) }
    };
    TxnRequest {
        compare: keys.iter().map(compare).collect(),
        success: keys.iter().cloned().map(operation).collect(),
        failure: Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batches(count: usize, value_bytes: usize, is_bulk: bool) -> Batches {
        let value = Bytes::from(vec![0; value_bytes]);
        let key = |number| ImportedKey {
            key: format!("k{number}").into(),
            value: value.clone(),
            ..Default::default()
        };
        Batches { keys: (0..count).map(key).collect(), is_bulk }
    }

    #[test]
    fn batches_end_before_their_limits() {
        let sizes = |batches: Batches| batches.iter().map(<[_]>::len).collect::<Vec<_>>();
        assert_eq!(sizes(batches(250, 1, false)), [100, 100, 50]);
        assert_eq!(sizes(batches(2, 1 << 20, false)), [1, 1]);
        assert_eq!(sizes(batches(5000, 1000, true)), [5000]);
        assert_eq!(sizes(batches(40, 1 << 20, true)), [31, 9]);
    }

    #[test]
    fn failure_says_what_was_applied() {
        assert_eq!(
            batches(250, 1, false).report(100, 100),
            "Applied: 100 changes, from k0 to k99\nApplied completely or not at all: 100 changes, from k100 to k199\n\
             Not applied: 50 changes, from k200 to k249\n"
        );
    }
}
