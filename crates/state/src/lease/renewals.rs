//! Stored renewals of leases, in the order of the log.
//!
//! A renewal does not rewrite the lease's own record, so the expiry time in that record becomes outdated. Instead, each
//! log entry stores a record that lists the leases that it renewed, often dozens. So a renewal appends eight bytes to
//! the storage instead of rewriting a lease record.
//!
//! ```text
//! mrenew/ <index> <n>  →  <clock> <id> <id> …        up to IDS_MAX ids of one log entry
//!
//!   oldest ─────────── through ─────────── newest
//!   └─ these records are folded └─ these records stay
//! ```
//! When there are too many renewal records, a *fold* removes the older records in two phases, each in small steps.
//! First, it rewrites the record of each lease whose latest renewal is in one of the older records. Then it removes
//! those older records. If a lease is renewed regularly, its latest renewal is among the newer records, so a fold
//! rarely has to write the lease's own record.
//!
//! **Invariant:** the expiry time of a lease is the maximum of the time in its own record and the times that result
//! from all stored renewals of its id. Renewals of an earlier lease with the same id do no harm. The clock never runs
//! backwards, so those renewals are older than the grant of the current lease.

use std::collections::{BTreeMap, VecDeque};
use std::ops::{Bound, ControlFlow};

use crate::kv::write::PendingWrites;
use crate::lease::record::{Lease, expiry_ms, stored};
use crate::response::LeaseInfo;
use crate::schema::{self, damaged};
use quorate_storage::{Backend, StorageError};

/// The maximum number of ids in a record. The limit keeps the storage's entries short; the module `records` explains
/// why that matters.
const IDS_MAX: usize = 63;
/// If the stored renewals are larger than this, the older half of them is folded into the leases' own records.
const BYTES_MAX: usize = 2 * 1024 * 1024;
/// With many leases, the limit is this many bytes per lease instead of `BYTES_MAX`. That is enough for several renewals
/// of each lease.
const BYTES_MAX_PER_LEASE: usize = 32;
/// The approximate size of a record without its ids.
const RECORD_OVERHEAD_BYTES: usize = 96;
/// The number of writes that one step of a fold may make. Each newly stored renewal raises this limit by two, so that a
/// fold finishes before many renewals accumulate.
const STEP_WRITES: usize = 128;
/// One step of a fold examines at most this many leases for each write that it may make.
const STEP_LEASES_PER_WRITE: usize = 8;

/// The records of one log entry.
#[derive(Debug, Clone, Copy)]
struct Entry {
    index: u64,
    time_unix_ms: u64,
    records: u32,
    bytes: u32,
}

/// The stored renewals.
#[derive(Debug)]
pub(crate) struct Renewals {
    /// Oldest first.
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
    fold: Option<Fold>,
}

/// The state of a fold of the oldest entries.
#[derive(Debug, Clone, Copy)]
struct Fold {
    /// The last entry to fold.
    through: Entry,
    /// The last lease that was examined; `None` before the first one.
    after: Option<i64>,
    is_written: bool,
}

impl Default for Renewals {
    fn default() -> Self {
        Renewals { entries: VecDeque::new(), bytes: 0, bytes_max: BYTES_MAX, fold: None }
    }
}

impl Renewals {
    /// Stores the renewals that the log entry at `index` made at `time_unix_ms`.
    pub(crate) fn add(
        &mut self,
        index: u64,
        time_unix_ms: u64,
        renewed: &[LeaseInfo],
        pending: &mut PendingWrites,
    ) {
        for renewed in renewed.chunks(IDS_MAX) {
            let number = match self.entries.back() {
                Some(last) if last.index == index => last.records,
                _ => 0,
            };
            let value = schema::encode_renewals(time_unix_ms, renewed.iter().map(|lease| lease.id));
            self.count(index, time_unix_ms, value.len());
            pending.metadata.put(schema::renewals_key(index, number), value);
        }
    }

    /// Counts a stored record.
    fn count(&mut self, index: u64, time_unix_ms: u64, value_bytes: usize) {
        let bytes = value_bytes + RECORD_OVERHEAD_BYTES;
        self.bytes += bytes;
        let bytes = u32::try_from(bytes).expect("a record is short");
        match self.entries.back_mut() {
            Some(last) if last.index == index => {
                last.records += 1;
                last.bytes += bytes;
            }
            _ => self.entries.push_back(Entry { index, time_unix_ms, records: 1, bytes }),
        }
    }

    /// The size of renewals above which a fold starts, for this number of leases.
    fn bytes_max(&self, leases: usize) -> usize {
        fail::fail_point!("fold_often", |_| 2000);
        self.bytes_max.max(BYTES_MAX_PER_LEASE.saturating_mul(leases))
    }

    /// Returns a new fold if the stored renewals exceed their maximum size. The fold covers the oldest entries, which
    /// together make up half of the total size of the stored renewals.
    fn due(&self, leases: usize) -> Option<Fold> {
        if self.bytes <= self.bytes_max(leases) {
            return None;
        }
        // Exclude the newest entry, because records may still be added to it.
        let older = self.entries.len().saturating_sub(1);
        let mut bytes = 0;
        let through = self.entries.iter().take(older).find(|entry| {
            bytes += entry.bytes as usize;
            bytes * 2 >= self.bytes
        });
        through.map(|&through| Fold { through, after: None, is_written: false })
    }

    /// Removes about `writes_max` of the records that a fold covers. Returns true once all of them are removed.
    fn remove(&mut self, through: Entry, writes_max: usize, pending: &mut PendingWrites) -> bool {
        let mut writes = 0;
        while let Some(&first) = self.entries.front()
            && first.index <= through.index
        {
            if writes >= writes_max {
                return false;
            }
            for number in 0..first.records {
                pending.metadata.remove(schema::renewals_key(first.index, number));
            }
            writes += first.records as usize;
            self.bytes -= first.bytes as usize;
            self.entries.pop_front();
        }
        true
    }

    /// Continues the current fold, or starts one if it is due. `added` is the number of renewals that were just stored.
    pub(crate) fn fold_step(
        &mut self,
        leases: &BTreeMap<i64, Lease>,
        added: usize,
        pending: &mut PendingWrites,
    ) {
        let due = || self.due(leases.len());
        let Some(mut fold) = self.fold.or_else(due) else { return };
        let writes_max = STEP_WRITES + 2 * added;
        if !fold.is_written {
            fail::fail_point!("fold_before_leases");
            self.write_renewed(leases, &mut fold, writes_max, pending);
            fail::fail_point!("fold_after_leases");
            self.fold = Some(fold);
        } else if self.remove(fold.through, writes_max, pending) {
            fail::fail_point!("fold_after_removal");
            self.fold = None;
        }
    }

    /// Writes some of the leases whose latest renewal is in the folded entries.
    fn write_renewed(
        &self,
        leases: &BTreeMap<i64, Lease>,
        fold: &mut Fold,
        writes_max: usize,
        pending: &mut PendingWrites,
    ) {
        let first_ms = self.entries.front().map_or(0, |first| first.time_unix_ms);
        let last_ms = fold.through.time_unix_ms;
        let from = fold.after.map_or(Bound::Unbounded, Bound::Excluded);
        let mut leases = leases.range((from, Bound::Unbounded));
        let mut writes = 0;
        for _ in 0..writes_max * STEP_LEASES_PER_WRITE {
            let Some((&id, lease)) = leases.next() else {
                fold.is_written = true;
                return;
            };
            fold.after = Some(id);
            // Write a lease only if its last renewal is within the folded time span. Any other lease was either written
            // earlier, or has a newer renewal whose record is kept.
            let bounds = [first_ms, last_ms].map(|at_ms| expiry_ms(at_ms, lease.ttl_seconds()));
            if (bounds[0]..=bounds[1]).contains(&lease.expires_at_ms()) {
                let (key, value) = stored(&lease.info(id));
                pending.metadata.put(key, value);
                writes += 1;
                if writes == writes_max {
                    return;
                }
            }
        }
    }

    /// Loads the stored renewals, and calls `renew` with the lease id and the time of each.
    pub(crate) fn read(
        backend: &dyn Backend,
        mut renew: impl FnMut(i64, u64),
    ) -> Result<Renewals, StorageError> {
        let mut renewals = Renewals::default();
        let (start, end) = schema::renewals_keys();
        let mut is_malformed = false;
        backend.scan(start, end, &mut |key, value| {
            let Some((index, (time_unix_ms, ids))) =
                schema::renewals_index(key).zip(schema::decode_renewals(value))
            else {
                is_malformed = true;
                return ControlFlow::Break(());
            };
            renewals.count(index, time_unix_ms, value.len());
            for id in ids {
                renew(id, time_unix_ms);
            }
            ControlFlow::Continue(())
        })?;
        if is_malformed { Err(damaged("a record of renewals is malformed")) } else { Ok(renewals) }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Options, Position, State};
    use quorate_proto::etcdserverpb::{LeaseGrantRequest, LeaseRevokeRequest};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, LeaseRenew};
    use quorate_storage::memory::Memory;

    fn open(backend: &Arc<Memory>) -> State {
        State::open(backend.clone(), Options { value_cache_bytes: 0 }).unwrap()
    }

    fn apply(state: &mut State, time_unix_ms: u64, bodies: Vec<Body>) {
        let index = state.applied().map_or(1, |at| at.index + 1);
        let at = Position { index, term: 1, leader: 1 };
        let commands: Vec<Command> = bodies.into_iter().map(Command::from).collect();
        state.run_entry(at, time_unix_ms, &commands).unwrap();
    }

    fn draw(random: &mut fastrand::Rng, leases: i64) -> Body {
        let id = random.i64(1..=leases);
        match random.u32(..20) {
            0 => Body::LeaseRevoke(LeaseRevokeRequest { id }),
            1..5 => Body::LeaseGrant(LeaseGrantRequest { id, ttl: random.i64(1..9) }),
            _ => {
                let some = random.i64(1..150);
                let ids = (0..some).map(|_| random.i64(1..=leases)).collect();
                Body::LeaseRenew(LeaseRenew { ids })
            }
        }
    }

    fn stored_keys(backend: &Memory) -> usize {
        let (start, end) = schema::renewals_keys();
        let mut keys = 0;
        let mut visit = |_: &[u8], _: &[u8]| {
            keys += 1;
            ControlFlow::Continue(())
        };
        backend.scan(start, end, &mut visit).unwrap();
        keys
    }

    #[test]
    #[ignore = "slow"]
    fn leases_are_restored_after_every_entry() {
        let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
        let seed = seed.unwrap_or_else(|| fastrand::u64(..));
        eprintln!("QUORATE_SEED={seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let backend = Arc::new(Memory::new());
        let leases = 1500;
        let bytes_max = 20_000;
        let mut state = State::latest_in(backend.clone(), Options { value_cache_bytes: 0 });
        let mut clock_ms = 1000;
        let mut folds = 0;
        let mut keys_max = 0;
        for _ in 0..3000 {
            clock_ms += random.u64(..50);
            state.leases.renewals.bytes_max = bytes_max;
            let was_folding = state.leases.renewals.fold.is_some();
            let bodies = (0..random.u32(1..4)).map(|_| draw(&mut random, leases)).collect();
            apply(&mut state, clock_ms, bodies);
            let is_folding = state.leases.renewals.fold.is_some();
            folds += u32::from(was_folding && !is_folding);
            let again = open(&backend);
            assert!(state.leases().eq(again.leases()), "the stored leases are the same");
            let keys = stored_keys(&backend);
            keys_max = keys_max.max(keys);
            let counted: u32 = again.leases.renewals.entries.iter().map(|one| one.records).sum();
            assert_eq!(keys, counted as usize);
            if random.u32(..100) == 0 {
                state = again;
            }
        }
        assert!(folds > 10, "{folds} folds");
        let bytes_max = bytes_max.max(BYTES_MAX_PER_LEASE * 1500);
        assert!(keys_max <= 3 * bytes_max / RECORD_OVERHEAD_BYTES, "{keys_max} records");
        eprintln!("{folds} folds, {keys_max} records at most");
    }

    #[test]
    fn regularly_renewed_lease_is_rarely_written() {
        let backend = Arc::new(Memory::new());
        let mut state = State::latest_in(backend.clone(), Options { value_cache_bytes: 0 });
        let ids: Vec<i64> = (1..=1000).collect();
        let grant = |&id: &i64| Body::LeaseGrant(LeaseGrantRequest { id, ttl: 10 });
        apply(&mut state, 0, ids.iter().map(grant).collect());
        state.leases.renewals.bytes_max = 0;
        for round in 1..100 {
            let ids = ids.clone();
            apply(&mut state, round * 3000, vec![Body::LeaseRenew(LeaseRenew { ids })]);
        }
        let end_of_grant = schema::encode_lease(10, 10_000);
        for id in ids {
            let stored = backend.get(&schema::lease_key(id)).unwrap();
            assert_eq!(stored.as_ref(), Some(&end_of_grant));
        }
        assert!(open(&backend).leases().eq(state.leases()));
        assert!(stored_keys(&backend) <= 100, "old renewals go");
    }
}
