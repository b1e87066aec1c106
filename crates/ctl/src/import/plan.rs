//! What an import changes: the difference between files and the store.

use std::collections::BTreeMap;
use std::io::Write;

use bytes::Bytes;
use quorate_client::raw::prefix_range;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::ImportGuard;
use quorate_state::{KeyRange, RequestError};
use tonic::Code;

use crate::client::Client;
use crate::client::pages::{Pages, read_first};
use crate::client::range::range;
use crate::commands::keys::diff::{self, Difference};
use crate::commands::keys::past::is_refusal;
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// A comparison starts over at most this often because its revision was compacted.
const RESTARTS_MAX: usize = 5;

/// The state that an import or a copy establishes.
pub(super) struct Goal {
    pub(super) keys: BTreeMap<Bytes, Bytes>,
    /// No other key with this prefix remains, unless it has a lease.
    pub(super) prune: Option<Bytes>,
}

/// The changes that lead to a [`Goal`].
#[derive(Default)]
pub(super) struct Plan {
    /// Keys that differ between the goal and the store. The `new` side of each difference has no revision yet.
    pub(super) changes: Vec<Difference>,
    /// The keys that are the same in the goal and in the store.
    pub(super) unchanged: Vec<KeyValue>,
    /// Further keys that the command concerns. They are neither compared nor written, but `--wait` may use them.
    pub(super) skipped: Vec<Bytes>,
    /// Holds while the keys without a lease in the pruned range are as they were compared.
    pub(super) pruned: Option<ImportGuard>,
}

impl Goal {
    /// Compares the goal with the current state of the store.
    pub(super) async fn plan(&self, client: &Client) -> Result<Plan, Error> {
        let Some(first) = self.keys.keys().next() else { return Ok(Plan::default()) };
        let head = RangeRequest { key: first.clone(), count_only: true, ..RangeRequest::default() };
        let mut restarts = 0;
        loop {
            let revision = range(client, &head, false).await?.header.unwrap_or_default().revision;
            match self.plan_at(client, revision).await {
                Err(error) if is_compacted(&error) && restarts < RESTARTS_MAX => restarts += 1,
                plan => return plan,
            }
        }
    }

    /// Compares the goal with the store at `revision`.
    pub(super) async fn plan_at(&self, client: &Client, revision: i64) -> Result<Plan, Error> {
        let get =
            |key: &Bytes| RangeRequest { key: key.clone(), revision, ..RangeRequest::default() };
        let mut plan = Plan::default();
        let keys: Vec<Bytes> = self.keys.keys().cloned().collect();
        for ((key, value), old) in self.keys.iter().zip(read_first(client, &keys, get).await?) {
            let new = KeyValue { key: key.clone(), value: value.clone(), ..KeyValue::default() };
            match old {
                // Share the goal's bytes, so that the response is freed.
                Some(old) if old.value == value => {
                    plan.unchanged.push(KeyValue { key: new.key, value: new.value, ..old });
                }
                old => plan.changes.push(Difference { old, new: Some(new) }),
            }
        }
        let Some(prefix) = &self.prune else { return Ok(plan) };
        let (key, range_end) = prefix_range(prefix);
        let names = RangeRequest { range_end: range_end.clone(), keys_only: true, ..get(&key) };
        let mut pages = Pages::new(client, names);
        while let Some(page) = pages.next().await? {
            let keys = page.into_iter().map(|kv| kv.key).filter(|key| !self.keys.contains_key(key));
            let found = read_first(client, &Vec::from_iter(keys), get).await?.into_iter().flatten();
            // Do not prune keys with a lease: they belong to running clients, and are never exported.
            let extra = found.filter(|kv| kv.lease == 0);
            plan.changes.extend(extra.map(|old| Difference { old: Some(old), new: None }));
        }
        let count =
            plan.existing().filter(|kv| kv.lease == 0 && kv.key.starts_with(prefix)).count();
        plan.pruned = Some(ImportGuard { key, range_end, revision, count: count as i64 });
        Ok(plan)
    }
}

fn guard_of(kv: &KeyValue) -> ImportGuard {
    ImportGuard {
        key: kv.key.clone(),
        range_end: Bytes::new(),
        revision: kv.mod_revision,
        count: 1,
    }
}

pub(super) fn is_compacted(error: &Error) -> bool {
    is_refusal(error, RequestError::Compacted)
}

impl Plan {
    /// The compared keys that are in the store.
    pub(super) fn existing(&self) -> impl Iterator<Item = &KeyValue> {
        self.changes.iter().flat_map(|change| &change.old).chain(&self.unchanged)
    }

    /// The keys that are put or deleted.
    pub(super) fn changed_keys(&self) -> Vec<Bytes> {
        self.changes.iter().map(|change| Bytes::copy_from_slice(change.key())).collect()
    }

    /// The keys that the command concerns, whether or not they change.
    pub(super) fn all_keys(&self) -> impl Iterator<Item = Bytes> {
        let others = self.unchanged.iter().map(|kv| &kv.key).chain(&self.skipped);
        self.changed_keys().into_iter().chain(others.cloned())
    }

    /// The keys that are pruned.
    pub(super) fn deleted_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter(|change| change.new.is_none()).map(Difference::key)
    }

    /// The guards that all hold while the keys which are not written stay as they were compared.
    pub(super) fn guards(&self) -> impl Iterator<Item = ImportGuard> {
        let range = self.pruned.as_ref().map(|it| KeyRange::new(&it.key, &it.range_end));
        let is_covered =
            move |kv: &KeyValue| kv.lease == 0 && range.is_some_and(|it| it.contains(&kv.key));
        let others = self.unchanged.iter().filter(move |kv| !is_covered(kv)).map(guard_of);
        self.pruned.iter().cloned().chain(others)
    }

    /// Like [`Plan::guards`], for a Txn, whose condition on a range does not notice deleted keys.
    pub(super) fn txn_guards(&self) -> impl Iterator<Item = ImportGuard> {
        self.pruned.iter().cloned().chain(self.unchanged.iter().map(guard_of))
    }

    /// Prints every difference, and then the number of differences.
    pub(super) fn show(&self, keys_only: bool, out: &mut dyn Write) -> Result<(), Error> {
        diff::show_all(&self.changes, keys_only, out)?;
        writeln!(out, "{}, {} unchanged", diff::summary(&self.changes), self.unchanged.len())?;
        out.flush()?;
        let leased = Vec::from_iter(self.existing().filter(|kv| kv.lease != 0));
        if let Some(first) = leased.first() {
            eprintln!(
                "Warning: a lease is attached to {}, such as {}. It stays attached, so the value vanishes when the \
                 lease ends. To keep it, delete the key first",
                counted(leased.len(), "key"),
                readable(&first.key)
            );
        }
        Ok(())
    }
}

/// Warns if the store has items after the ends of lists, which an import without `--prune` keeps.
pub(super) async fn warn_of_removed_items(
    client: &Client,
    wanted: &BTreeMap<Bytes, Bytes>,
    list_ends: &[Bytes],
) -> Result<(), Error> {
    // An item is one key, or the keys below it. `0` is the byte after `/`.
    let item = |key: &Bytes| RangeRequest {
        key: key.clone(),
        range_end: [&key[..], b"0"].concat().into(),
        limit: 1,
        keys_only: true,
        ..RangeRequest::default()
    };
    let found = match read_first(client, list_ends, item).await {
        // The import itself needs permissions only for the keys in the files.
        Err(Error::Rpc(status)) if status.code() == Code::PermissionDenied => return Ok(()),
        found => found?,
    };
    let kept: Vec<_> =
        found.into_iter().flatten().filter(|kv| !wanted.contains_key(&kv.key)).collect();
    if let Some(first) = kept.first() {
        eprintln!(
            "Warning: the store has more items than the files in {}, such as {}. They stay, unless --prune covers them",
            counted(kept.len(), "list"),
            readable(&first.key)
        );
    }
    Ok(())
}
