//! Leases and locks as the console shows them, and a cache of recent results that clients share.

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_locks::Standing;
use quorate_state::Caller;

/// How long a result is cached for clients with the same permissions. Every open console polls every two seconds.
const SHARED_FOR: Duration = Duration::from_secs(2);
/// The maximum number of cached results. Each user has at most one. When the cache is full, the oldest is dropped.
const SHARED_MAX: usize = 16;
/// The oldest results are also dropped while the cache is larger than this.
const SHARED_BYTES_MAX: usize = 4 << 20;
/// Longer keys and names of locks are shortened to this length.
const NAME_BYTES_MAX: usize = 256;

/// A lease in the console.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaseOverview {
    /// Its id.
    pub id: i64,
    /// The granted TTL in seconds.
    pub ttl_seconds: i64,
    /// The time until it expires unless it is renewed. A follower may report up to a second less than the leader.
    pub remaining_ms: u64,
    /// The first few keys that are attached to the lease.
    pub keys: Vec<Vec<u8>>,
    /// The number of its keys.
    pub key_count: usize,
}

/// A key in the queue for a lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Contender {
    /// The key's create revision, which orders the queue.
    pub create_revision: i64,
    /// The lease of the key. When the lease expires or is revoked, the key leaves the queue.
    pub lease_id: i64,
    /// The key.
    pub key: Vec<u8>,
}

/// A lock or an election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Lock {
    /// Its name, without the slash.
    pub name: Vec<u8>,
    /// Whether the first contender holds it.
    pub standing: Standing,
    /// The contenders that the client may see, oldest first. Never empty.
    pub queue: Vec<Contender>,
}

/// Leases, and the queues of locks and elections. Such a queue consists of keys that are attached to leases.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Coordination {
    /// The number of leases that were searched and that the client may see.
    pub lease_count: usize,
    /// The leases with the lowest ids, up to a limit. Renewals do not change that order.
    pub leases: Vec<LeaseOverview>,
    /// Locks and elections, by name.
    pub locks: Vec<Lock>,
    /// Whether all leases and their keys were searched.
    pub is_complete: bool,
    /// The approximate memory of `locks`.
    pub bytes: usize,
}

/// Copies `name`. A long name is truncated and gets its checksum appended, so that different names stay different.
pub(super) fn shortened(name: &[u8]) -> Vec<u8> {
    if name.len() <= NAME_BYTES_MAX {
        return name.to_vec();
    }
    let end = format!("...{:08x}", crc32c::crc32c(name));
    [&name[..NAME_BYTES_MAX - end.len()], end.as_bytes()].concat()
}

/// A cache of the latest search results, so that the work does not grow with the number of open consoles.
#[derive(Debug, Default)]
pub(crate) struct SharedCoordination(Vec<SharedResult>);

#[derive(Debug)]
pub(crate) struct SharedResult {
    pub(crate) caller: Caller,
    /// `AccessControl::permissions_version` before the search.
    pub(super) permissions: u64,
    pub(crate) at: Instant,
    pub(crate) found: Arc<Coordination>,
}

impl SharedCoordination {
    /// The cached result for `caller`, unless it is too old or permissions have changed since it was computed.
    pub(crate) fn find(
        &mut self,
        caller: &Caller,
        permissions: u64,
        now: Instant,
    ) -> Option<Arc<Coordination>> {
        self.0.retain(|cached| {
            cached.permissions == permissions
                && now.saturating_duration_since(cached.at) < SHARED_FOR
        });
        self.0
            .iter()
            .find(|cached| cached.caller == *caller)
            .map(|cached| Arc::clone(&cached.found))
    }

    /// Adds `result` to the cache for other clients, and returns its content.
    pub(crate) fn add(&mut self, result: SharedResult) -> Arc<Coordination> {
        while self.0.len() == SHARED_MAX
            || self.0.iter().map(|cached| cached.found.bytes).sum::<usize>() > SHARED_BYTES_MAX
        {
            self.0.remove(0);
        }
        let found = Arc::clone(&result.found);
        self.0.push(result);
        found
    }
}

#[cfg(test)]
mod tests {
    use quorate_state::Credential;

    use super::*;

    /// Regression: sixty locks with names of 1 MB took 334 MiB for one request.
    #[test]
    fn long_names_are_shortened_and_stay_different() {
        let [one, other] = [b"a", b"b"].map(|end| shortened(&[&[7; 5000][..], end].concat()));
        assert!(one != other && one.len() == NAME_BYTES_MAX);
        assert_eq!(shortened(b"jobs"), b"jobs");
    }

    /// Regression test: every open console searched all leases every two seconds.
    #[test]
    fn results_are_shared_by_clients_with_the_same_permissions() {
        let mut shared = SharedCoordination::default();
        let at = quorate_tasks::clock::now();
        let user = |number: usize| Caller::User {
            name: number.to_string().into(),
            credential: Credential::Certificate,
        };
        let found = Arc::new(Coordination { lease_count: 7, ..Coordination::default() });
        for number in 0..=SHARED_MAX {
            let found = Arc::clone(&found);
            shared.add(SharedResult { caller: user(number), permissions: 3, at, found });
        }
        let later = at + SHARED_FOR / 2;
        assert!(shared.find(&user(0), 3, later).is_none(), "the oldest one was dropped");
        assert_eq!(shared.find(&user(1), 3, later), Some(found));
        assert_eq!(shared.find(&Caller::Anonymous, 3, later), None);
        assert_eq!(shared.find(&user(1), 3, at + SHARED_FOR), None, "too old");
        shared.add(SharedResult { caller: user(1), permissions: 3, at, found: Arc::default() });
        assert_eq!(shared.find(&user(1), 4, later), None, "permissions have changed");
    }
}
