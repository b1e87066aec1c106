//! What an import changes: the difference between files and the store.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write;
use std::ops::Range;

use bytes::Bytes;
use quorate_client::raw::prefix_range;
use quorate_proto::etcdserverpb::RangeRequest;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::ImportGuard;
use quorate_state::{KeyRange, RequestError};

use crate::client::Client;
use crate::client::pages::{Pages, read_first, read_ranges};
use crate::client::range::range;
use crate::error::Error;
use crate::keys::diff::{self, Difference};
use crate::keys::past::is_refusal;
use crate::keys::reports;

/// A comparison starts over at most this often because its revision was compacted.
const RESTARTS_MAX: usize = 5;

/// The state that an import or a copy establishes.
pub(super) struct Goal {
    pub(super) keys: BTreeMap<Bytes, Bytes>,
    /// No other key with this prefix remains, unless it has a lease or is a report.
    pub(super) prune: Option<Bytes>,
    /// These lists, as in `Shapes::lists`, have no other items, unless those have a lease.
    pub(super) lists: BTreeSet<Bytes>,
}

/// The keys from `start` up to `end`, which is `\0` if there is no limit.
pub(super) struct Span {
    pub(super) start: Bytes,
    end: Bytes,
}

impl Span {
    fn between(stem: &[u8], start: &[u8], end: &[u8]) -> Span {
        Span { start: [stem, start].concat().into(), end: [stem, end].concat().into() }
    }

    pub(super) fn of_key(key: &[u8]) -> Span {
        Span::between(key, b"", b"\0")
    }

    /// `0` is the byte after `/`.
    pub(super) fn below(name: &[u8]) -> Span {
        Span::between(name.strip_suffix(b"/").unwrap_or(name), b"/", b"0")
    }

    /// A span that includes the item `name/0` and the keys below it.
    pub(super) fn first_item(name: &[u8]) -> Span {
        Span::between(name.strip_suffix(b"/").unwrap_or(name), b"/0", b"/00")
    }

    /// The keys that continue `stem` with a digit. `:` is the byte after `9`.
    pub(super) fn numbered(stem: &[u8]) -> Span {
        Span::between(stem, b"0", b":")
    }

    /// The span as a range. It must have a limit.
    pub(super) fn range(&self) -> Range<Bytes> {
        debug_assert!(self.start < self.end);
        self.start.clone()..self.end.clone()
    }

    /// How many of the sorted `keys` are in the span.
    fn count(&self, keys: &[&Bytes]) -> usize {
        let rest = &keys[keys.partition_point(|key| **key < self.start)..];
        rest.partition_point(|key| self.end == "\0" || **key < self.end)
    }

    fn request(&self, revision: i64) -> RangeRequest {
        let (key, range_end) = (self.start.clone(), self.end.clone());
        RangeRequest { key, range_end, revision, ..RangeRequest::default() }
    }
}

/// For each of `spans`, the stored keys that `plan` has not compared. Most spans have none, so all are counted in a
/// few requests first.
pub(super) async fn other_keys(
    client: &Client,
    spans: &[Span],
    plan: &Plan,
) -> Result<Vec<Vec<Bytes>>, Error> {
    let mut known = Vec::from_iter(plan.existing().map(|kv| &kv.key));
    known.sort();
    let count = |span: &Span| RangeRequest { count_only: true, ..span.request(plan.revision) };
    let counts = read_ranges(client, spans, count, |range| range.count).await?;
    let mut found = Vec::new();
    for (span, count) in spans.iter().zip(counts) {
        let mut others = Vec::new();
        if count != span.count(&known) as i64 {
            let names = RangeRequest { keys_only: true, ..span.request(plan.revision) };
            let mut pages = Pages::new(client, names);
            while let Some(page) = pages.next().await? {
                let keys = page.into_iter().map(|kv| kv.key);
                others.extend(keys.filter(|key| known.binary_search(&key).is_err()));
            }
        }
        found.push(others);
    }
    Ok(found)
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
    /// One for the pruned range and each list. It holds while the keys without a lease there are as they were compared.
    pub(super) ranges: Vec<ImportGuard>,
    /// The revision of the comparison, or 0.
    pub(super) revision: i64,
}

impl Goal {
    /// Compares the goal with the current state of the store.
    pub(super) async fn plan(&self, client: &Client) -> Result<Plan, Error> {
        let first_item = || self.lists.first().map(|stem| Span::numbered(stem).start);
        let Some(key) = self.keys.keys().next().cloned().or_else(first_item) else {
            return Ok(Plan::default());
        };
        let head = RangeRequest { key, count_only: true, ..RangeRequest::default() };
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
        let mut plan = Plan { revision, ..Plan::default() };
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
        self.plan_deletions(client, &mut plan).await?;
        Ok(plan)
    }

    /// Whether `key` is in the pruned range.
    pub(super) fn prunes(&self, key: &[u8]) -> bool {
        self.prune.as_ref().is_some_and(|prefix| key.starts_with(prefix))
    }

    /// Adds the deletions of pruned keys and further items to `plan`, and the guards of their ranges.
    async fn plan_deletions(&self, client: &Client, plan: &mut Plan) -> Result<(), Error> {
        let mut spans = Vec::new();
        let mut stems: Vec<Option<&Bytes>> = Vec::new();
        if let Some(prefix) = &self.prune {
            let (start, end) = prefix_range(prefix);
            spans.push(Span { start, end });
            stems.push(None);
        }
        for stem in self.lists.iter().filter(|stem| !self.prunes(stem)) {
            // A list within an item is replaced with that item.
            if !stems.last().copied().flatten().is_some_and(|outer| is_item(outer, stem)) {
                spans.push(Span::numbered(stem));
                stems.push(Some(stem));
            }
        }
        let revision = plan.revision;
        let get =
            |key: &Bytes| RangeRequest { key: key.clone(), revision, ..RangeRequest::default() };
        let mut others = BTreeSet::new();
        let mut deleted = BTreeSet::new();
        let mut known = Vec::from_iter(plan.existing().map(|kv| &kv.key));
        known.sort();
        for (keys, stem) in other_keys(client, &spans, plan).await?.into_iter().zip(stems) {
            // Numbers without a first item, as in `ports/80`, are the names of a mapping.
            let is_list = stem.is_some_and(|stem| {
                let first = Span::first_item(stem);
                stem.ends_with(b"[")
                    || first.count(&known) + first.count(&Vec::from_iter(&keys)) > 0
            });
            let is_deleted = |key: &&Bytes| match stem {
                Some(stem) => is_list && is_item(stem, key),
                None => !reports::is_skipped(self.prune.as_deref().unwrap_or_default(), key),
            };
            deleted.extend(keys.iter().filter(is_deleted).cloned());
            others.extend(keys);
        }
        let others = read_first(client, &Vec::from_iter(others), get).await?;
        // Keys with a lease belong to running clients, and are never exported.
        let others = Vec::from_iter(others.into_iter().flatten().filter(|kv| kv.lease == 0));
        let unleased = plan.existing().filter(|kv| kv.lease == 0).chain(&others);
        let mut unleased = Vec::from_iter(unleased.map(|kv| &kv.key));
        unleased.sort();
        let guard = |span: Span| {
            let count = span.count(&unleased) as i64;
            ImportGuard { key: span.start, range_end: span.end, revision, count }
        };
        plan.ranges = spans.into_iter().map(guard).collect();
        let deleted = others.into_iter().filter(|kv| deleted.contains(&kv.key));
        plan.changes.extend(deleted.map(|old| Difference { old: Some(old), new: None }));
        Ok(())
    }
}

/// Whether `key` is an item of the list `stem`, or a part of one.
pub(super) fn is_item(stem: &[u8], key: &[u8]) -> bool {
    let Some(rest) = key.strip_prefix(stem) else { return false };
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    let is_index = digits == 1 || (digits > 1 && rest[0] != b'0');
    is_index && matches!(rest.get(digits), None | Some(b'/' | b']'))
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

    /// The keys that are deleted.
    pub(super) fn deleted_keys(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().filter(|change| change.new.is_none()).map(Difference::key)
    }

    /// The guards that all hold while the keys which are not written stay as they were compared. Of the
    /// ranges, only the first is among them, because `GuardedBulk` accepts no more.
    pub(super) fn guards(&self) -> impl Iterator<Item = ImportGuard> {
        let range = self.ranges.first().map(|it| KeyRange::new(&it.key, &it.range_end));
        let is_covered =
            move |kv: &KeyValue| kv.lease == 0 && range.is_some_and(|it| it.contains(&kv.key));
        let others = self.unchanged.iter().filter(move |kv| !is_covered(kv)).map(guard_of);
        self.ranges.first().cloned().into_iter().chain(others)
    }

    /// Like [`Plan::guards`], for a Txn, whose condition on a range does not notice deleted keys.
    pub(super) fn txn_guards(&self) -> impl Iterator<Item = ImportGuard> {
        self.ranges.iter().cloned().chain(self.unchanged.iter().map(guard_of))
    }

    /// Prints every difference, and then the number of differences.
    pub(super) fn show(&self, keys_only: bool, out: &mut dyn Write) -> Result<(), Error> {
        diff::show_all(&self.changes, keys_only, out)?;
        writeln!(out, "{}, {} unchanged", diff::summary(&self.changes), self.unchanged.len())?;
        out.flush()?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_numbers_name_items() {
        for key in ["a/0", "a/12", "a/1/name"] {
            assert!(is_item(b"a/", key.as_bytes()), "{key}");
        }
        for key in ["a", "a/", "a/2fa", "a/007", "a/10.0.0.1", "a/name", "b/0"] {
            assert!(!is_item(b"a/", key.as_bytes()), "{key}");
        }
        assert!(is_item(b"a[", b"a[1].name"));
    }
}
