//! Leases and locks for the console: searches the leases, and their keys for queues.

use std::sync::Arc;

use quorate_state::{Access, Caller, KeyRange, Lease, State};
use quorate_tasks::{self as tasks, clock};

use super::coordination::{Contender, Coordination, LeaseOverview, SharedResult, shortened};
use super::queues::Queues;
use crate::{Client, Error, Leases};

/// The maximum number of listed leases. Further ones are only counted.
const LEASES_LISTED_MAX: usize = 200;
/// The maximum number of keys that are listed for a lease.
const LEASE_KEYS_LISTED_MAX: usize = 5;
/// The maximum number of leases that are searched. If there are more, the result is incomplete.
const LEASES_SEARCHED_MAX: usize = 100_000;
/// The maximum number of keys that are searched for locks. If there are more, the result is incomplete.
const KEYS_SEARCHED_MAX: usize = 50_000;
/// The number of leases and keys that are searched under one read lock, so that writes wait less than a millisecond.
const SEARCHED_PER_LOCK: usize = 1000;
/// The number of queues that are looked up under one read lock.
const QUEUES_PER_LOCK: usize = 100;
/// All keys.
const ALL_KEYS: KeyRange<'static> = KeyRange::Span { start: b"\0", end: None };

impl Leases {
    /// The leases and locks whose keys `client` may read. The result is at most two seconds old.
    ///
    /// # Errors
    /// If authentication is enabled and the client is not authenticated.
    pub async fn coordination(
        self: &Arc<Self>,
        client: &Client,
    ) -> Result<Arc<Coordination>, Error> {
        self.access.permits(client, Access::Any).await?;
        let caller = client.caller().clone();
        let permissions = self.access.permissions_version();
        let mut shared = Arc::clone(&self.shared_coordination).lock_owned().await;
        if let Some(found) = shared.find(&caller, permissions, clock::now()) {
            return Ok(found);
        }
        let leases = Arc::clone(self);
        // The search continues if the client disconnects, because other clients can share the result.
        let search = tasks::spawn_blocking(move || {
            let found = Arc::new(leases.search_leases(&caller));
            let result = SharedResult { caller, permissions, at: clock::now(), found };
            shared.add(result)
        });
        Ok(search.await.expect("a panic ends the process"))
    }

    fn search_leases(&self, caller: &Caller) -> Coordination {
        let (mut leases, sees_all) = {
            let state = self.reads.blocking_state();
            let leases = state.leases().take(LEASES_SEARCHED_MAX + 1);
            let leases: Vec<_> = leases.map(|lease| lease.id).collect();
            (leases, state.permits(caller, Access::Read(ALL_KEYS)).is_ok())
        };
        let is_complete = leases.len() <= LEASES_SEARCHED_MAX;
        leases.truncate(LEASES_SEARCHED_MAX);
        leases.sort_unstable();
        let found = Coordination { is_complete, ..Coordination::default() };
        let now_ms = self.node.clocks.now_ms();
        let queues = Queues::default();
        let mut search =
            Search { caller, sees_all, now_ms, keys_left: KEYS_SEARCHED_MAX, found, queues };
        let mut leases = leases.into_iter();
        while leases.len() > 0 {
            let state = self.reads.blocking_state();
            let mut searched = 0;
            while searched < SEARCHED_PER_LOCK
                && let Some(id) = leases.next()
            {
                searched += 1 + state.lease(id).map_or(0, |lease| search.add(&state, id, lease));
            }
        }
        let Search { mut found, mut queues, .. } = search;
        for lease in &mut found.leases {
            // On the leader, use the lessor's table, because only that table includes renewals that were not
            // replicated. A follower has no table, so its remaining time is too low by at most a second.
            let remaining_ms = self.lessor.remaining_ms(lease.id, now_ms);
            lease.remaining_ms = remaining_ms.unwrap_or(lease.remaining_ms);
        }
        loop {
            let state = self.reads.blocking_state();
            let count = found.locks.len();
            let locks = std::iter::from_fn(|| queues.take(&state, caller));
            found.locks.extend(locks.take(QUEUES_PER_LOCK));
            if found.locks.len() == count {
                break;
            }
        }
        let contenders = found.locks.iter().flat_map(|lock| &lock.queue);
        // A queue also has its name, and perhaps the key that blocks it.
        found.bytes = contenders.map(|it| 3 * (size_of::<Contender>() + it.key.len())).sum();
        found
    }
}

/// A search for the leases and locks that `caller` may see.
struct Search<'a> {
    caller: &'a Caller,
    /// Whether the caller may read all keys.
    sees_all: bool,
    now_ms: u64,
    /// How many more keys may be searched.
    keys_left: usize,
    found: Coordination,
    queues: Queues,
}

impl Search<'_> {
    /// Adds the lease `id`. Returns the number of its keys that were searched.
    fn add(&mut self, state: &State, id: i64, lease: &Lease) -> usize {
        let key_count = lease.keys().len();
        let is_searched = key_count <= self.keys_left;
        let searched = if is_searched { key_count } else { 0 };
        self.keys_left -= searched;
        self.found.is_complete &= is_searched;
        let may_read = |key: &[u8]| {
            self.sees_all || state.permits(self.caller, Access::Read(KeyRange::Key(key))).is_ok()
        };
        let mut readable = if is_searched { lease.shared_keys() } else { Vec::new() };
        readable.retain(|key| may_read(key));
        // As in etcd's API, a lease is visible to clients that may read all its keys. A key in a queue is visible
        // whatever else its lease has.
        let may_see = self.sees_all || (searched > 0 && readable.len() == key_count);
        readable.into_iter().for_each(|key| self.queues.add(state, key, id));
        if !may_see {
            return searched;
        }
        self.found.lease_count += 1;
        if self.found.leases.len() < LEASES_LISTED_MAX {
            self.found.leases.push(LeaseOverview {
                id,
                ttl_seconds: lease.ttl_seconds(),
                remaining_ms: match state.is_copy() {
                    true => lease.ttl_seconds().unsigned_abs() * 1000,
                    false => lease.expires_at_ms().saturating_sub(self.now_ms),
                },
                keys: lease.keys().take(LEASE_KEYS_LISTED_MAX).map(shortened).collect(),
                key_count,
            });
        }
        searched
    }
}
