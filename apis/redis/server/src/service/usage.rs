//! Records how Redis keys are used, for the eviction policies that depend on it. The leader decides what to evict.
//!
//! Writes need no tracking: a key's version increases with each change, so it shows when the key was last written.
//! Reads are counted in a fixed-size table, in which each key hashes to a *slot*. Keys that share a slot look more
//! recently used than they are, and are evicted a little later. Followers report to the leader which slots they have
//! read.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

use parking_lot::RwLock;
use quorate_redis::{Candidate, Order, Policy};

/// Number of slots, a power of two.
const SLOTS: usize = 1 << 20;

/// Usage of keys; empty unless the eviction policy needs it.
#[derive(Default)]
pub(crate) struct KeyUsage {
    is_on: AtomicBool,
    slots: RwLock<Option<Slots>>,
}

struct Slots {
    /// When each slot was last read, expressed as the newest version of any key at that moment.
    last: Box<[AtomicU64]>,
    /// Recent number of reads.
    reads: Box<[AtomicU32]>,
    /// One bit per slot, set if it was read since the last report to the leader.
    recent_reads: Box<[AtomicU64]>,
}

impl Slots {
    fn new() -> Slots {
        fn zeros<T: Default>(count: usize) -> Box<[T]> {
            std::iter::repeat_with(T::default).take(count).collect()
        }
        Slots { last: zeros(SLOTS), reads: zeros(SLOTS), recent_reads: zeros(SLOTS / 64) }
    }

    fn add_read(&self, slot: usize, version: u64) {
        self.last[slot].fetch_max(version, Relaxed);
        self.reads[slot].fetch_add(1, Relaxed);
    }
}

fn slot(key_hash: u64) -> usize {
    key_hash as usize % SLOTS
}

impl KeyUsage {
    /// Whether reads must be recorded.
    pub(crate) fn is_on(&self) -> bool {
        self.is_on.load(Relaxed)
    }

    /// Starts or stops recording reads, as required by `policy`.
    pub(crate) fn set_policy(&self, policy: Option<Policy>) {
        let is_on =
            policy.is_some_and(|policy| matches!(policy.order, Order::Recent | Order::Frequent));
        if is_on != self.is_on() {
            *self.slots.write() = is_on.then(Slots::new);
            self.is_on.store(is_on, Relaxed);
        }
    }

    /// Records a read of the key with hash `key_hash`; `version` is the newest version of any key.
    pub(crate) fn record_read(&self, key_hash: u64, version: u64) {
        if let Some(slots) = &*self.slots.read() {
            let slot = slot(key_hash);
            slots.add_read(slot, version);
            slots.recent_reads[slot / 64].fetch_or(1 << (slot % 64), Relaxed);
        }
    }

    /// The recent number of reads of the key with hash `key_hash`, as far as this member knows.
    pub(crate) fn reads(&self, key_hash: u64) -> u32 {
        self.slots.read().as_ref().map_or(0, |slots| slots.reads[slot(key_hash)].load(Relaxed))
    }

    /// Records reads that another member has reported.
    pub(crate) fn record_remote_reads(&self, read: &[u32], version: u64) {
        if let Some(slots) = &*self.slots.read() {
            read.iter().for_each(|slot| slots.add_read(*slot as usize % SLOTS, version));
        }
    }

    /// Takes the slots that were read since the last call, up to about `count` of them.
    pub(crate) fn take_recent_reads(&self, count: usize) -> Vec<u32> {
        let slots = self.slots.read();
        let words = slots.iter().flat_map(|slots| slots.recent_reads.iter().enumerate());
        let mut recent_reads = Vec::new();
        for (at, word) in words.filter(|(_, word)| word.load(Relaxed) != 0) {
            if recent_reads.len() >= count {
                break;
            }
            let bits = word.swap(0, Relaxed);
            recent_reads
                .extend((0..64).filter(|bit| bits >> bit & 1 == 1).map(|bit| at as u32 * 64 + bit));
        }
        recent_reads
    }

    /// Halves all counters, so that keys that are no longer used become candidates for eviction.
    pub(crate) fn decay(&self) {
        if let Some(slots) = &*self.slots.read() {
            for reads in &slots.reads {
                reads.store(reads.load(Relaxed) / 2, Relaxed);
            }
        }
    }

    /// Selects the least used of `candidates` until their total size reaches `bytes`. Selects at most one in
    /// `policy.samples` of the candidates.
    pub(crate) fn least_used(
        &self,
        policy: Policy,
        mut candidates: Vec<Candidate>,
        mut bytes: u64,
    ) -> Vec<Candidate> {
        if let Some(slots) = &*self.slots.read() {
            candidates.sort_by_cached_key(|candidate| {
                let slot = slot(candidate.key_hash);
                let last = slots.last[slot].load(Relaxed).max(candidate.version);
                match policy.order {
                    Order::Frequent => (slots.reads[slot].load(Relaxed), last),
                    _ => (0, last),
                }
            });
            candidates.truncate(candidates.len().div_ceil(policy.samples));
        }
        candidates.retain(|candidate| {
            let is_needed = bytes > 0;
            bytes = bytes.saturating_sub(candidate.bytes);
            is_needed
        });
        candidates
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keys(count: u64) -> Vec<Candidate> {
        let key = |number| Candidate {
            database: 0,
            name: format!("key {number}").into(),
            version: number,
            key_hash: number * 7919,
            bytes: 100,
        };
        (1..=count).map(key).collect()
    }

    fn versions(keys: &[Candidate]) -> Vec<u64> {
        keys.iter().map(|key| key.version).collect()
    }

    #[test]
    fn keys_that_any_member_reads_are_kept() {
        let policy = |order| Policy { order, volatile_only: false, samples: 5 };
        let leader = KeyUsage::default();
        let other = KeyUsage::default();
        for order in [Order::Recent, Order::Frequent] {
            leader.set_policy(Some(policy(order)));
            other.set_policy(Some(policy(order)));
            let all = keys(50);
            all[..20].iter().for_each(|key| leader.record_read(key.key_hash, 51));
            all[20..30].iter().for_each(|key| other.record_read(key.key_hash, 51));
            let recent_reads = other.take_recent_reads(100);
            assert_eq!((recent_reads.len(), other.take_recent_reads(100).len()), (10, 0));
            leader.record_remote_reads(&recent_reads, 52);
            let least = leader.least_used(policy(order), all.clone(), 1_000_000);
            assert_eq!(versions(&least), (31..=40).collect::<Vec<_>>());
            assert_eq!(leader.least_used(policy(order), all, 250).len(), 3);
            leader.decay();
        }
        leader.set_policy(Some(policy(Order::Random)));
        assert!(!leader.is_on());
        assert_eq!(leader.least_used(policy(Order::Random), keys(9), 200).len(), 2);
    }
}
