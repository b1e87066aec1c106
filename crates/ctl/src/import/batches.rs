//! The writes of an import. Each is one revision, and succeeds only if its keys have not changed since the comparison.
//!
//! The first also guards the keys that the import leaves as they are. Only `GuardedBulk` can do that completely: a Txn
//! has too few conditions, and one on a range sees leased keys but no deletions.
//!
//! If an import takes several revisions or has several ranges, or the server is etcd and there are over 100 keys, it
//! compares the keys again just before and after it writes.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;
use quorate_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{Compare, DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::guarded_bulk_client::GuardedBulkClient;
use quorate_proto::quorate::operate::{
    GuardedImportRequest, ImportGuard, ImportResponse, ImportedKey,
};
use quorate_state::{ROLLBACK_BYTES_MAX, bulk};

use super::plan::Plan;
use crate::client::{Client, Repeat, Session};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::diff::Difference;
use crate::keys::past::is_unsupported;
use crate::terminal::paint::{counted, readable};

/// Operations in a transaction; etcd accepts 128 by default.
const TXN_KEYS_MAX: usize = 100;

/// Bytes in a transaction; etcd accepts 1.5 MiB by default.
const TXN_BYTES_MAX: u64 = 1024 * 1024;

/// The largest response that gRPC clients accept by default.
const WATCH_BYTES_MAX: u64 = 4 << 20;

/// The largest request that etcd and Quorate accept by default. `make-mirror` sends each revision as one.
const REQUEST_BYTES_MAX: u64 = 3 << 19;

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

/// The call that writes a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Call {
    Txn,
    GuardedBulk,
}

/// The changes of an import, and how they are sent.
pub(super) struct Batches {
    /// The puts, then the deletions.
    keys: Vec<ImportedKey>,
    /// Whether a batch may exceed the limits of a transaction.
    is_bulk: bool,
    call: Call,
    /// As many guards as fit into the first batch.
    guards: Vec<ImportGuard>,
    /// Whether a success proves that the store has reached the goal.
    pub(super) is_atomic: bool,
}

/// Why not all batches were written.
pub(super) enum Failure {
    /// Another client has changed a key, and nothing was written.
    Outdated,
    /// Any other cause. What was applied has been printed.
    Other(Error),
}

/// The error for a key that has changed since the comparison.
pub(super) fn conflict() -> Error {
    Error::General("another client changed a key meanwhile".to_owned())
}

async fn send_guarded(
    session: Session,
    request: tonic::Request<GuardedImportRequest>,
) -> tonic::Result<tonic::Response<ImportResponse>> {
    GuardedBulkClient::new(session.channel).import(request).await
}

impl Batches {
    /// Uses one transaction if that suffices, and otherwise `GuardedBulk`, unless the server is etcd. With `splits`,
    /// batches keep the size of a transaction.
    pub(super) async fn new(client: &Client, plan: &Plan, splits: bool) -> Result<Batches, Error> {
        let key = |change: &Difference| ImportedKey {
            key: Bytes::copy_from_slice(change.key()),
            value: change.new.as_ref().map(|new| new.value.clone()).unwrap_or_default(),
            delete: change.new.is_none(),
            mod_revision: change.old.as_ref().map_or(0, |old| old.mod_revision),
        };
        let mut batches = Batches::of(plan.changes.iter().map(key).collect());
        batches.add_guards(plan);
        if batches.is_atomic || batches.keys.is_empty() {
            return Ok(batches);
        }
        // An empty import only tests whether the call exists.
        match client.call(Repeat::Safe, &Default::default(), send_guarded).await {
            Err(error) if is_unsupported(&error) => return Ok(batches),
            probed => probed?,
        };
        batches.call = Call::GuardedBulk;
        batches.is_bulk = !splits && batches.count() > 1;
        batches.add_guards(plan);
        Ok(batches)
    }

    fn of(keys: Vec<ImportedKey>) -> Batches {
        Batches { keys, is_bulk: false, call: Call::Txn, guards: Vec::new(), is_atomic: false }
    }

    /// Takes as many guards of `plan` as the first batch has room for.
    fn add_guards(&mut self, plan: &Plan) {
        let first = self.iter().next().unwrap_or_default();
        let (wanted, count_max, bytes_max): (Vec<_>, _, _) = match self.call {
            Call::GuardedBulk => (plan.guards().collect(), usize::MAX, bulk::BYTES_MAX),
            Call::Txn => (plan.txn_guards().collect(), TXN_KEYS_MAX - first.len(), TXN_BYTES_MAX),
        };
        let mut bytes: u64 = first.iter().map(bulk::key_size).sum();
        let fits = |guard: &&ImportGuard| {
            bytes += bulk::guard_size(guard);
            bytes <= bytes_max
        };
        self.guards = wanted.iter().take(count_max).take_while(fits).cloned().collect();
        let is_exact = plan.ranges.len() <= usize::from(self.call == Call::GuardedBulk);
        self.is_atomic = self.count() == 1 && self.guards.len() == wanted.len() && is_exact;
    }

    /// The number of revisions that the changes take.
    pub(super) fn count(&self) -> usize {
        self.iter().count()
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
    pub(super) fn warn(&self, changes: &[Difference]) {
        let size = |kv: &KeyValue| (kv.key.len() + kv.value.len()) as u64 + PAIR_OVERHEAD_BYTES;
        let deleted = |it: &Difference| it.key().len() as u64 + PAIR_OVERHEAD_BYTES;
        let events: u64 =
            changes.iter().map(|it| it.new.as_ref().map_or_else(|| deleted(it), size)).sum();
        let largest = changes.iter().flat_map(|it| &it.new).max_by_key(|kv| size(kv));
        if let Some(kv) = largest.filter(|kv| size(kv) > REQUEST_BYTES_MAX) {
            eprintln!(
                "Warning: {} exceeds 1.5 MiB, which members accept only with a larger --max-request-bytes",
                readable(&kv.key)
            );
        }
        if self.is_bulk && events > REQUEST_BYTES_MAX {
            eprintln!(
                "Warning: this import exceeds 1.5 MiB in one revision, which stops mirrors such as `etcdctl \
                 make-mirror`. --split avoids that"
            );
        }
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
    }

    /// Fails if the changes take several revisions.
    pub(super) fn check_single(&self) -> Result<(), Error> {
        if self.count() <= 1 {
            return Ok(());
        }
        let limit = if self.is_bulk { "32 MiB" } else { "100 keys or 1 MiB" };
        Err(Error::Hinted {
            text: format!(
                "the changes exceed {limit}, the most that this cluster writes in one revision; nothing was changed"
            ),
            hint: "--split writes several revisions. Clients then see the steps in between."
                .to_owned(),
        })
    }

    /// Applies all changes, and returns the revisions from the first to the last.
    pub(super) async fn apply(&self, client: &Client) -> Result<RangeInclusive<i64>, Failure> {
        let mut applied = 0;
        let mut first = None;
        let mut revision = 0;
        for batch in self.iter() {
            let guards = if applied == 0 { &self.guards[..] } else { &[] };
            let mut uncertain = 0;
            let written = async {
                let written = self.write(client, batch, guards).await;
                if written.as_ref().is_err_and(quorate_client::Error::is_outcome_unknown) {
                    uncertain = batch.len();
                }
                written
            };
            let error = match client.explained(written).await {
                Ok(ImportResponse { succeeded: true, header }) => {
                    applied += batch.len();
                    revision = header.unwrap_or_default().revision;
                    first.get_or_insert(revision);
                    continue;
                }
                Ok(_) if applied == 0 => return Err(Failure::Outdated),
                Ok(_) => conflict(),
                Err(error) => error,
            };
            self.print_failure(applied, uncertain);
            return Err(Failure::Other(error));
        }
        Ok(first.unwrap_or(revision)..=revision)
    }

    /// Prints [`Batches::report`], and what to do.
    pub(super) fn print_failure(&self, applied: usize, uncertain: usize) {
        let report = self.report(applied, uncertain);
        eprintln!("{report}Run the command again to see the current difference.");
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
        guards: &[ImportGuard],
    ) -> Result<ImportResponse, quorate_client::Error> {
        if self.call == Call::Txn {
            let call = |session: Session, request| async move {
                KvClient::new(session.channel).txn(request).await
            };
            let response = client.call_once(&transaction(keys, guards), call).await?;
            return Ok(ImportResponse { header: response.header, succeeded: response.succeeded });
        }
        let mut keys = keys.to_vec();
        keys.sort_by(|one, other| one.key.cmp(&other.key));
        client
            .call_once(&GuardedImportRequest { keys, guards: guards.to_vec() }, send_guarded)
            .await
    }
}

fn transaction(keys: &[ImportedKey], guards: &[ImportGuard]) -> TxnRequest {
    let compare = |key: &Bytes, result: CompareResult, mod_revision| Compare {
        result: result.into(),
        target: CompareTarget::Mod.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::ModRevision(mod_revision)),
        ..Compare::default()
    };
    let written = keys.iter().map(|it| compare(&it.key, CompareResult::Equal, it.mod_revision));
    let guarded = guards.iter().map(|it| match it.range_end.is_empty() {
        true => compare(&it.key, CompareResult::Equal, it.revision),
        false => Compare {
            range_end: it.range_end.clone(),
            ..compare(&it.key, CompareResult::Less, it.revision + 1)
        },
    });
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
        compare: written.chain(guarded).collect(),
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
        Batches { is_bulk, ..Batches::of((0..count).map(key).collect()) }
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
