//! Rollback: restores the keys of a range to their state at an earlier revision. All changes are written as one new
//! revision.
//!
//! The command names only the range and the revision. Every member reads the old values from its own history. Before
//! proposing, the proposer computes the same [`RollbackPlan`] in steps, to learn the rollback's size or to show a
//! preview to the client. The command is refused if a key that it does not leave alone has changed since that plan
//! was made. So a rollback that succeeds does exactly what was planned.

use std::sync::Arc;

use bytes::Bytes;
use quorate_data_model::Cost;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};
use quorate_proto::mvccpb::event::EventType;
use quorate_proto::mvccpb::{Event, KeyValue};
use quorate_proto::quorate::command::{Command, Rollback};
use quorate_storage::{Backend, StorageError};

use super::change_list::decode_record;
use super::count::NewPair;
use super::key_range::KeyRange;
use super::key_scan::KeyScan;
use super::write::WriteTxn;
use crate::compact::pins::Pin;
use crate::mvcc::entry::{Entry, KeyVersion};
use crate::response::RollbackResult;
use crate::retention::Retention;
use crate::revision::Revision;
use crate::{Access, RequestError, State, legacy, records};

/// The maximum size of a rollback. For each key that was written after the target revision, the size includes the old
/// pair, the current pair, and 256 bytes of overhead. The text of [`RequestError::RollbackTooLarge`] states both this
/// limit and the overhead.
pub const ROLLBACK_BYTES_MAX: u64 = 32 << 20;

/// The overhead that is counted per key. It limits a rollback to about 110,000 keys even if they are tiny. Reading and
/// writing that many keys takes a few seconds.
pub(crate) const KEY_OVERHEAD_BYTES: u64 = 256;

/// The keys that a rollback has to compare.
#[derive(Debug)]
pub struct RollbackPlan {
    scan: KeyScan,
    selection: Selection,
    pin: Pin,
}

#[derive(Debug)]
struct Selection {
    revision: i64,
    seen_revision: i64,
    bytes_max: u64,
    bytes: u64,
    /// For each key that was written after `revision`, its records at `revision` and at `seen_revision`.
    pairs: Vec<[Option<Revision>; 2]>,
    /// Whether a write after `seen_revision` has outdated the plan.
    is_outdated: bool,
    /// Whether any write in the range outdates the plan, even that of a key with a lease.
    is_strict: bool,
    compact_revision: i64,
    retention: Arc<Retention>,
}

/// What a rollback changes, and what it leaves alone.
#[derive(Debug, Default)]
pub struct Difference {
    /// The changes, in key order. `kv` is the old pair, or only the key if the rollback deletes it. `prev_kv` is the
    /// current pair.
    pub changes: Vec<Event>,
    /// The keys that differ but are left alone, because they have or had a lease.
    pub leased_keys: Vec<Bytes>,
}

impl Selection {
    fn add(&mut self, entry: &Entry) -> Result<(), RequestError> {
        if self.revision < self.retention.purged(entry.key()) {
            return Ok(());
        }
        // Ignore compacted versions with a lease, because members delete them at different times.
        let at = |main| {
            entry.live_at(main).filter(|it| main >= self.compact_revision || !it.has_lease())
        };
        let [old, seen, latest] = [self.revision, self.seen_revision, i64::MAX].map(at);
        let lacks_old = |new: KeyVersion| old.is_none() && new.create_revision <= self.revision;
        let is_left_alone = |new: Option<KeyVersion>| {
            old.iter().chain(&new).any(KeyVersion::has_lease)
                || new.map_or(old.is_none(), lacks_old)
        };
        self.is_outdated |= match self.is_strict {
            true => entry.latest().main > self.seen_revision,
            false => seen != latest && !(is_left_alone(seen) && is_left_alone(latest)),
        };
        if old == seen || seen.is_some_and(lacks_old) {
            return Ok(());
        }
        let versions = [old, seen];
        let bytes: u64 = versions.iter().flatten().map(|version| u64::from(version.len)).sum();
        self.bytes += bytes + KEY_OVERHEAD_BYTES;
        self.pairs.push(versions.map(|version| version.as_ref().map(KeyVersion::revision)));
        if self.bytes > self.bytes_max { Err(RequestError::RollbackTooLarge) } else { Ok(()) }
    }
}

impl RollbackPlan {
    /// Starts the plan for `request`.
    ///
    /// # Errors
    /// If the request has no key, or its revisions cannot be read.
    pub fn new(state: &State, request: &Rollback) -> Result<Self, RequestError> {
        let &Rollback { revision, seen_revision, bytes_max, .. } = request;
        if request.key.is_empty() {
            return Err(RequestError::EmptyKey);
        }
        if revision.max(seen_revision) > state.revision() {
            return Err(RequestError::FutureRev);
        }
        if !(1..=seen_revision).contains(&revision) {
            return Err(RequestError::RollbackRevision);
        }
        match state.horizon(KeyRange::new(&request.key, &request.range_end)).check(revision) {
            Err(RequestError::Purged | RequestError::Evicted) if request.skips_purged => {}
            checked => checked?,
        }
        Ok(RollbackPlan {
            scan: KeyScan::new(&request.key, &request.range_end),
            selection: Selection {
                revision,
                seen_revision,
                bytes_max: bytes_max.min(ROLLBACK_BYTES_MAX),
                bytes: 0,
                pairs: Vec::new(),
                is_outdated: false,
                is_strict: legacy::outdates_rollback_by_any_write(state.level()),
                compact_revision: state.compact_revision(),
                retention: Arc::clone(&state.retention),
            },
            pin: state.pins.pin(revision),
        })
    }

    /// Whether the plan was started on `state`. False once a snapshot has replaced the state.
    pub fn belongs_to(&self, state: &State) -> bool {
        self.pin.belongs_to(&state.pins)
    }

    /// Scans more keys. Returns whether the plan is complete.
    ///
    /// # Errors
    /// If the rollback is too large.
    pub fn step(&mut self, state: &State) -> Result<bool, RequestError> {
        self.scan.step(&state.index, |entry| self.selection.add(entry).map(|()| 1))?;
        Ok(self.scan.is_done())
    }

    /// The size of a complete plan; see [`ROLLBACK_BYTES_MAX`].
    pub fn bytes(&self) -> u64 {
        self.selection.bytes
    }

    /// Whether a write after `seen_revision` has outdated the plan.
    pub fn is_outdated(&self) -> bool {
        self.selection.is_outdated
    }

    /// Reads and compares the pairs of a complete plan. `backend` is the state's storage; no lock is needed.
    pub fn difference(&self, backend: &dyn Backend) -> Result<Difference, StorageError> {
        self.compare(|revision| records::read(backend, revision))
    }

    /// Compares the old and the current pair of each key. `fetch` reads the value of a record.
    fn compare(
        &self,
        fetch: impl Fn(Revision) -> Result<Bytes, StorageError>,
    ) -> Result<Difference, StorageError> {
        let read = |at: Option<Revision>| at.map(|at| decode_record(fetch(at)?)).transpose();
        let content = |kv: &Option<KeyValue>| kv.as_ref().map(|kv| (kv.value.clone(), kv.lease));
        let mut difference = Difference::default();
        for &[old, current] in &self.selection.pairs {
            let (old, prev_kv) = (read(old)?, read(current)?);
            if content(&old) == content(&prev_kv) {
                continue;
            }
            if let Some(leased) = old.iter().chain(&prev_kv).find(|kv| kv.lease != 0) {
                difference.leased_keys.push(Bytes::copy_from_slice(&leased.key));
                continue;
            }
            let kind = if old.is_some() { EventType::Put } else { EventType::Delete };
            let only_key = |kv: &KeyValue| KeyValue { key: kv.key.clone(), ..KeyValue::default() };
            let kv = old.or_else(|| prev_kv.as_ref().map(only_key));
            difference.changes.push(Event { r#type: kind.into(), kv, prev_kv });
        }
        Ok(difference)
    }
}

impl Difference {
    /// The permissions that are required to make the changes.
    pub fn accesses(&self) -> impl Iterator<Item = Access<'_>> {
        let pairs = self.changes.iter().flat_map(|change| &change.kv);
        pairs.map(|kv| Access::Write(KeyRange::Key(&kv.key)))
    }
}

/// Executes `request`, the body of `command`. All checks come before the first write.
pub(crate) fn execute(
    txn: &mut WriteTxn<'_>,
    command: &Command,
    request: &Rollback,
) -> Result<Result<RollbackResult, RequestError>, StorageError> {
    let difference = match plan(txn, request) {
        Ok(plan) => plan.compare(|revision| txn.record(revision))?,
        Err(refusal) => return Ok(Err(refusal)),
    };
    let is_permitted = |access| txn.state().permits_command(command, access);
    if let Err(refusal) = difference.accesses().try_for_each(is_permitted) {
        return Ok(Err(refusal.into()));
    }
    if let Err(refusal) = txn.count(|state| count(state, &difference.changes)) {
        return Ok(Err(refusal));
    }
    let Difference { changes, leased_keys } = difference;
    let changed = changes.len();
    for change in changes {
        let kind = change.r#type();
        let KeyValue { key, value, .. } = change.kv.expect("a change has a key");
        match kind {
            EventType::Put => _ = txn.put(&PutRequest { key, value, ..PutRequest::default() })?,
            EventType::Delete => {
                txn.delete_range(&DeleteRangeRequest { key, ..DeleteRangeRequest::default() })?;
            }
        }
    }
    Ok(Ok(RollbackResult { changed, leased_keys }))
}

fn plan(txn: &mut WriteTxn<'_>, request: &Rollback) -> Result<RollbackPlan, RequestError> {
    let mut plan = RollbackPlan::new(txn.state(), request)?;
    txn.count(|state| state.count_history(KeyRange::new(&request.key, &request.range_end)))?;
    while !plan.step(txn.state())? {}
    if plan.is_outdated() {
        return Err(RequestError::RollbackOutdated);
    }
    // Only check the memory of the compared pairs, because they are freed while the new ones are written.
    txn.count(|state| state.meter.check(Cost::copy(plan.bytes())))?;
    txn.count(|state| state.meter.charge(Cost::steps(8 * plan.bytes())))?;
    Ok(plan)
}

fn count(state: &mut State, changes: &[Event]) -> Result<(), RequestError> {
    let pairs = |kind| changes.iter().filter(move |it| it.r#type() == kind).flat_map(|it| &it.kv);
    let puts: Vec<_> =
        pairs(EventType::Put).map(|kv| NewPair::new(&kv.key, &kv.value, 0)).collect();
    let mut deletions: Vec<_> = pairs(EventType::Delete).map(|kv| KeyRange::Key(&kv.key)).collect();
    state.count_writes(&puts, &mut deletions)
}

#[cfg(test)]
mod tests;
