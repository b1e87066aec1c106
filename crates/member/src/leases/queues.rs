//! Collects the queues of locks and elections from the keys of leases, and looks up who holds them.
//!
//! **Invariant:** a queue names only keys that the caller may read.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_locks::{CandidateKey, Oldest, Queue, Standing, handover_lease};
use quorate_state::{Access, Caller, KeyRange, State};

use super::coordination::{Contender, Lock, shortened};

/// To learn whether a key is attached to a lease, only this many of the lease's keys are compared.
const COMPARED_KEYS_MAX: usize = 1000;

/// The candidates and notices that a search has found.
#[derive(Default)]
pub(super) struct Queues {
    /// By the shortened name of the queue.
    candidates: BTreeMap<Vec<u8>, Vec<Candidate>>,
    /// The leases of notices, by the shortened name of the queue.
    notices: BTreeMap<Vec<u8>, i64>,
}

struct Candidate {
    /// Shared with the state, because a key can have megabytes.
    key: Arc<[u8]>,
    lease_id: i64,
    create_revision: i64,
}

impl Queues {
    /// Adds `key`, which is attached to the lease `lease_id`, if it belongs to a queue.
    pub(super) fn add(&mut self, state: &State, key: Arc<[u8]>, lease_id: i64) {
        if let Some(name) = quorate_locks::queue_of(&key, lease_id) {
            let create_revision = state.create_revision(&key).unwrap_or(0);
            let queue = self.candidates.entry(shortened(name)).or_default();
            queue.push(Candidate { key, lease_id, create_revision });
        } else if let Some(name) = quorate_locks::queue_of_notice(&key) {
            self.notices.insert(shortened(name), lease_id);
        }
    }

    /// Removes the queue with the first name, and returns it as `caller` sees it.
    pub(super) fn take(&mut self, state: &State, caller: &Caller) -> Option<Lock> {
        let (name, mut candidates) = self.candidates.pop_first()?;
        candidates.sort_unstable_by_key(|candidate| candidate.create_revision);
        let standing = match self.standing(state, caller, &candidates[0]) {
            Standing::Blocked(key) => Standing::Blocked(shortened(&key)),
            other => other,
        };
        let contender = |Candidate { key, lease_id, create_revision }| Contender {
            create_revision,
            lease_id,
            key: shortened(&key),
        };
        Some(Lock { name, standing, queue: candidates.into_iter().map(contender).collect() })
    }

    fn standing(&self, state: &State, caller: &Caller, first: &Candidate) -> Standing {
        let name = CandidateKey::parse(&first.key).expect("only candidates were added").name;
        // `0` is the byte after `/`.
        let [start, end] = [b"/", b"0"].map(|last| [name, last].concat());
        let keys = KeyRange::new(&start, &end);
        let may_read = state.permits(caller, Access::Read(keys)).is_ok();
        let oldest = state.first_created(keys).filter(|_| may_read);
        let oldest = oldest.as_ref().map(|oldest| Oldest {
            key: &oldest.key,
            create_revision: oldest.create_revision,
            lease: self.lease_of(state, &oldest.key).unwrap_or(0),
        });
        let has_handover_lease = state.lease(handover_lease(&first.key)).is_some();
        Queue { name, first_revision: first.create_revision, has_handover_lease, oldest }.standing()
    }

    /// The lease of a notice's or a candidate's key. Reading the pair instead could take a disk access.
    fn lease_of(&self, state: &State, key: &[u8]) -> Option<i64> {
        if let Some(name) = quorate_locks::queue_of_notice(key) {
            return self.notices.get(&shortened(name)).copied();
        }
        CandidateKey::parse(key)?.leases.into_iter().find(|id| {
            let is_attached = |lease: &quorate_state::Lease| {
                lease.keys().take(COMPARED_KEYS_MAX).any(|attached| attached == key)
            };
            state.lease(*id).is_some_and(is_attached)
        })
    }
}
