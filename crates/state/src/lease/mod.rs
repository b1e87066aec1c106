//! Leases and their keys.
//!
//! A lease expires at a time on the state's clock, and each renewal moves that time. The state does not revoke expired
//! leases by itself. Instead, the leader proposes a revocation that includes the expiry time that the leader has seen.
//! If a renewal precedes the revocation in the log, the expiry time no longer matches, and the revocation has no
//! effect.
//!
//! The keys of a lease are not stored with the lease. When a state is opened, each key is attached to the lease that
//! its latest pair names.
//!
//! **Invariant:** an attached key is live, and its pair names its lease.

mod record;
mod renewals;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, ControlFlow};
use std::sync::Arc;

use super::State;
use super::error::RequestError;
use super::legacy;
use super::response::LeaseInfo;
use super::schema::{self, damaged};
use crate::copy::CopyError;
use crate::digest::Subject;
use crate::kv::write::PendingWrites;
use crate::mvcc::usage::RECORD_BYTES;
use quorate_data_model::{Cost, Priority};
use quorate_proto::etcdserverpb::LeaseGrantRequest;
use quorate_proto::quorate::operate::copy_change;
use quorate_storage::{Backend, StorageError};

pub use record::Lease;
pub(crate) use record::{expiry_ms, stored};
use renewals::Renewals;

/// The maximum TTL of a lease in seconds, as in etcd.
pub(crate) const LEASE_TTL_SECONDS_MAX: i64 = 9_000_000_000;

/// The memory of a lease without its keys, including the leader's timer.
const LEASE_BYTES: u64 = 400;

/// A lease with a longer TTL or more keys than this probably holds data, not locks.
const LOCK_TTL_SECONDS_MAX: i64 = 300;
const LOCK_KEYS_MAX: usize = 16;

fn priority(ttl_seconds: i64, keys: usize) -> Priority {
    match (ttl_seconds, keys) {
        (..=LOCK_TTL_SECONDS_MAX, ..=LOCK_KEYS_MAX) => Priority::Lock,
        (_, ..=LOCK_KEYS_MAX) => Priority::Medium,
        _ => Priority::Low,
    }
}

impl Lease {
    /// How much of the memory reserve `new_keys` small keys of this lease may use.
    pub(crate) fn priority(&self, new_keys: usize) -> Priority {
        priority(self.ttl_seconds, self.keys.len() + new_keys)
    }
}

/// A copy of the expiry times of all leases. Sorting many leases is slow, so the copy is sorted without the state's
/// lock.
#[derive(Debug)]
pub struct LeaseExpiries(Vec<(u64, u64, i64)>);

impl LeaseExpiries {
    /// The ids of the leases, ordered by expiry time. Leases that expire in the same millisecond are in the order in
    /// which this process last granted or renewed them.
    pub fn into_ids(mut self) -> Vec<i64> {
        self.0.sort_unstable();
        self.0.into_iter().map(|(_, _, id)| id).collect()
    }
}

/// All leases.
#[derive(Debug, Default)]
pub(super) struct Leases {
    pub(super) leases: BTreeMap<i64, Lease>,
    /// The lease of every attached key.
    attached: BTreeMap<Arc<[u8]>, i64>,
    /// Keys that name a lease that does not exist. Only imported data and copies contain them.
    orphaned: BTreeMap<i64, BTreeSet<Arc<[u8]>>>,
    /// The number of changes of expiry times.
    updates: u64,
    pub(super) renewals: Renewals,
}

impl Leases {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.leases.len() as u64 * LEASE_BYTES
    }

    /// Adds a lease without keys.
    fn add(&mut self, granted: LeaseInfo) {
        let LeaseInfo { id, ttl_seconds, expires_at_ms } = granted;
        self.updates += 1;
        let lease =
            Lease { ttl_seconds, expires_at_ms, update: self.updates, keys: BTreeSet::new() };
        self.leases.insert(id, lease);
    }

    /// Renews a lease if it exists.
    pub(super) fn renew(&mut self, id: i64, now_ms: u64) -> Option<LeaseInfo> {
        let lease = self.leases.get_mut(&id)?;
        self.updates += 1;
        lease.renew(now_ms, self.updates);
        Some(lease.info(id))
    }

    /// Attaches `key`, which is being put, to a lease. An id of 0 means no lease. The lease normally exists. It can be
    /// missing only in a copy, or if the put has `ignore_lease` and the key was imported without its lease.
    pub(super) fn attach(&mut self, key: &[u8], lease_id: i64) {
        if lease_id == 0 {
            return self.detach(key);
        }
        if self.attached.get(key) == Some(&lease_id) && self.keys_of(lease_id).contains(key) {
            return;
        }
        self.detach(key);
        let key: Arc<[u8]> = key.into();
        self.keys_of(lease_id).insert(Arc::clone(&key));
        self.attached.insert(key, lease_id);
    }

    /// The lease that `key` names; 0 for none.
    pub(super) fn lease_of(&self, key: &[u8]) -> i64 {
        self.attached.get(key).copied().unwrap_or(0)
    }

    /// Detaches `key` from its lease, if it has one.
    pub(super) fn detach(&mut self, key: &[u8]) {
        if self.attached.is_empty() {
            return;
        }
        let Some(lease_id) = self.attached.remove(key) else { return };
        if let Some(lease) = self.leases.get_mut(&lease_id) {
            lease.keys.remove(key);
        }
        if let Some(keys) = self.orphaned.get_mut(&lease_id) {
            keys.remove(key);
            if keys.is_empty() {
                self.orphaned.remove(&lease_id);
            }
        }
    }

    /// The keys that name this lease, whether or not it exists.
    fn keys_of(&mut self, lease_id: i64) -> &mut BTreeSet<Arc<[u8]>> {
        match self.leases.get_mut(&lease_id) {
            Some(lease) => &mut lease.keys,
            None => self.orphaned.entry(lease_id).or_default(),
        }
    }

    /// Attaches orphaned keys whose lease has been granted in the meantime. Below level 2, such keys are attached only
    /// when a member is restarted.
    pub(super) fn adopt_keys(&mut self) {
        let leases = &mut self.leases;
        let orphaned = &mut self.orphaned;
        orphaned.retain(|lease_id, keys| {
            let Some(lease) = leases.get_mut(lease_id) else { return true };
            lease.keys.append(keys);
            false
        });
    }

    /// Whether a key from `start` (inclusive) to `end` (exclusive) is attached to any lease. Without `end`, the range
    /// is open.
    pub(super) fn has_key_in(&self, start: &[u8], end: Option<&[u8]>) -> bool {
        let keys = self.attached.range::<[u8], _>((Bound::Included(start), Bound::Unbounded));
        let mut keys = keys.take_while(|(key, _)| end.is_none_or(|end| ***key < *end));
        // Skip orphaned keys, whose lease is missing. They are few, so the search is short.
        keys.any(|(_, lease_id)| self.leases.contains_key(lease_id))
    }

    /// Removes a lease and returns its keys in order. The caller must delete them.
    pub(super) fn remove(&mut self, lease_id: i64) -> Option<BTreeSet<Arc<[u8]>>> {
        self.leases.remove(&lease_id).map(|lease| lease.keys)
    }

    /// Loads the leases without their keys.
    pub(super) fn read(backend: &dyn Backend) -> Result<Self, StorageError> {
        let (start, end) = schema::lease_keys();
        let mut leases = Leases::default();
        let mut is_malformed = false;
        backend.scan(start, end, &mut |key, value| {
            let Some((id, (ttl_seconds, expires_at_ms))) =
                schema::lease_id(key).zip(schema::decode_lease(value))
            else {
                is_malformed = true;
                return ControlFlow::Break(());
            };
            leases.add(LeaseInfo { id, ttl_seconds, expires_at_ms });
            ControlFlow::Continue(())
        })?;
        if is_malformed {
            return Err(damaged("a lease is malformed"));
        }
        leases.renewals = Renewals::read(backend, |id, time_unix_ms| {
            // Ignore the result: some of the renewed leases no longer exist.
            leases.renew(id, time_unix_ms);
        })?;
        Ok(leases)
    }

    /// Records the lease of a key while the state is loaded. Records come in revision order, so the latest record of a
    /// key wins.
    pub(super) fn note_record(&mut self, key: &[u8], lease_id: i64) {
        if lease_id == 0 {
            self.attached.remove(key);
        } else {
            self.attached.insert(key.into(), lease_id);
        }
    }

    /// Attaches all keys after the records were loaded. With `allow_missing`, keys may name a lease that does not
    /// exist.
    pub(super) fn attach_keys(&mut self, allow_missing: bool) -> Result<(), StorageError> {
        for (key, lease_id) in &self.attached {
            let keys = match self.leases.get_mut(lease_id) {
                Some(lease) => &mut lease.keys,
                None if allow_missing => self.orphaned.entry(*lease_id).or_default(),
                None => return Err(damaged(format!("a key's lease {lease_id:x} does not exist"))),
            };
            keys.insert(Arc::clone(key));
        }
        Ok(())
    }
}

/// Only ensures that the TTL is positive. The minimum TTL is a local setting, so the proposer enforces it.
fn granted_ttl_seconds(requested: i64) -> i64 {
    fail::fail_point!("lease_lasts_longer", |_| requested + 1);
    requested.max(1)
}

impl PendingWrites {
    /// Stores a new lease.
    fn add_lease(&mut self, lease: &LeaseInfo) {
        self.digest.add_lease(lease);
        let (key, value) = stored(lease);
        self.metadata.put(key, value);
    }

    /// Removes a lease from the storage.
    pub(crate) fn remove_lease(&mut self, id: i64) {
        self.digest.add_number(Subject::RemovedLease, id.cast_unsigned());
        self.metadata.remove(schema::lease_key(id));
    }
}

impl State {
    /// The lease with this id.
    pub fn lease(&self, lease_id: i64) -> Option<&Lease> {
        self.leases.leases.get(&lease_id)
    }

    /// All leases, ordered by id.
    pub fn leases(&self) -> impl ExactSizeIterator<Item = LeaseInfo> {
        self.leases.leases.iter().map(|(&id, lease)| lease.info(id))
    }

    /// When each lease expires.
    pub fn lease_expiries(&self) -> LeaseExpiries {
        let expiry = |(&id, lease): (&i64, &Lease)| (lease.expires_at_ms, lease.update, id);
        LeaseExpiries(self.leases.leases.iter().map(expiry).collect())
    }

    pub(super) fn grant_lease(
        &mut self,
        request: &LeaseGrantRequest,
        pending: &mut PendingWrites,
    ) -> Result<LeaseInfo, RequestError> {
        let &LeaseGrantRequest { id, ttl: ttl_seconds } = request;
        if id == 0 {
            // As in etcd, the id 0 means "no lease" and cannot be granted.
            return Err(RequestError::LeaseNotFound);
        }
        if ttl_seconds > LEASE_TTL_SECONDS_MAX {
            return Err(RequestError::LeaseTtlTooLarge);
        }
        if self.leases.leases.contains_key(&id) {
            return Err(RequestError::LeaseExists);
        }
        self.check_share(priority(ttl_seconds, 0), LEASE_BYTES)?;
        self.meter.charge(Cost::records(RECORD_BYTES))?;
        let ttl_seconds = granted_ttl_seconds(ttl_seconds);
        let expires_at_ms = expiry_ms(self.time_unix_ms, ttl_seconds);
        let lease = LeaseInfo { id, ttl_seconds, expires_at_ms };
        self.leases.add(lease);
        if !legacy::leaves_keys_unattached(self.level()) {
            self.leases.adopt_keys();
        }
        pending.add_lease(&lease);
        Ok(lease)
    }

    /// Replaces the leases of a copy whose ids are in the range of `request`. The keys of a removed lease stay.
    pub(super) fn replace_leases(
        &mut self,
        request: &copy_change::Leases,
        pending: &mut PendingWrites,
    ) -> Result<(), RequestError> {
        let ids = request.first_id..=request.last_id;
        let wanted = &request.leases;
        let is_sound = |lease: &LeaseGrantRequest| {
            lease.id != 0
                && ids.contains(&lease.id)
                && (1..=LEASE_TTL_SECONDS_MAX).contains(&lease.ttl)
        };
        let is_sorted = wanted.is_sorted_by(|one, next| one.id < next.id);
        if ids.is_empty() || !is_sorted || !wanted.iter().all(is_sound) {
            return Err(CopyError::Malformed.into());
        }
        let is_outdated = |(id, lease): &(&i64, &Lease)| {
            let found = wanted.binary_search_by_key(id, |it| &it.id);
            !found.is_ok_and(|at| wanted[at].ttl == lease.ttl_seconds)
        };
        let outdated = self.leases.leases.range(ids).filter(is_outdated);
        let outdated: Vec<i64> = outdated.map(|(id, _)| *id).collect();
        let is_new = |it: &&LeaseGrantRequest| {
            self.lease(it.id).is_none_or(|lease| lease.ttl_seconds != it.ttl)
        };
        let new: Vec<_> = wanted.iter().filter(is_new).collect();
        let growth = new.len().saturating_sub(outdated.len()) as u64;
        self.check_share(Priority::Lock, growth * LEASE_BYTES)?;
        self.meter.charge(Cost::records(new.len() as u64 * RECORD_BYTES))?;
        for id in outdated {
            let keys = self.leases.remove(id).filter(|keys| !keys.is_empty());
            self.leases.orphaned.extend(keys.map(|keys| (id, keys)));
            pending.remove_lease(id);
        }
        for &LeaseGrantRequest { id, ttl: ttl_seconds } in new {
            let expires_at_ms = expiry_ms(self.time_unix_ms, ttl_seconds);
            let lease = LeaseInfo { id, ttl_seconds, expires_at_ms };
            self.leases.add(lease);
            pending.add_lease(&lease);
        }
        self.leases.adopt_keys();
        Ok(())
    }

    /// Renews those leases that exist.
    pub(super) fn renew_leases(
        &mut self,
        ids: &[i64],
        pending: &mut PendingWrites,
    ) -> Vec<LeaseInfo> {
        let mut renewed = Vec::with_capacity(ids.len());
        for &id in ids {
            renewed.extend(self.leases.renew(id, self.time_unix_ms));
        }
        renewed.iter().for_each(|lease| pending.digest.add_lease(lease));
        let index = self.applied.expect("an entry is being applied").index;
        let leases = &mut self.leases;
        leases.renewals.add(index, self.time_unix_ms, &renewed, pending);
        leases.renewals.fold_step(&leases.leases, renewed.len(), pending);
        renewed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Options, Position};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, LeaseRenew};
    use quorate_storage::memory::Memory;

    /// Regression: LeaseLeases ordered leases by id if they were granted within the same millisecond. etcd orders even
    /// those leases by time, because its clock has nanosecond resolution.
    #[test]
    fn leases_of_one_millisecond_are_ordered_by_grant_and_renewal() {
        let options = Options { value_cache_bytes: 0 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let grant = |id| Body::LeaseGrant(LeaseGrantRequest { id, ttl: 30 });
        let renew = |id| Body::LeaseRenew(LeaseRenew { ids: vec![id] });
        let shorter = Body::LeaseGrant(LeaseGrantRequest { id: 9, ttl: 10 });
        let bodies = [grant(7), grant(3), grant(5), renew(3), shorter];
        let commands = bodies.map(Command::from);
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 1_000, &commands).unwrap();
        assert_eq!(state.lease_expiries().into_ids(), [9, 7, 5, 3]);
    }
}
