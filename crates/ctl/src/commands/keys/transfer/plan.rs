//! What an import changes: the difference between files and the store.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::Write;

use bytes::Bytes;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use tonic::Code;

use crate::client::Client;
use crate::client::pages::{Pages, read_first, read_keys};
use crate::commands::keys::diff::{self, Difference};
use crate::error::Error;
use crate::terminal::paint::{counted, readable};

/// The changes of an import.
pub(super) struct Plan {
    /// Keys that differ between the files and the store. The `new` side of each difference has no revision yet.
    pub(super) changes: Vec<Difference>,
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
