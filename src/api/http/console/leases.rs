//! Leases and locks as JSON. Keys are in base64, as in the JSON gateway.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_base::memory::Charge;
use quorate_locks::Standing;
use quorate_member::{
    Client, Contender, Coordination, Error, LeaseOverview, Member, run_blocking_with,
};
use serde::Serialize;

use super::json::text;

/// The leases and locks that `client` may see.
pub(super) async fn page(
    member: &Member,
    client: &Client,
    mut memory: Charge,
) -> Result<Vec<u8>, Error> {
    loop {
        let found = member.leases.coordination(client).await?;
        // There is one copy in base64, and one in JSON.
        if memory.try_reserve(3 * found.bytes) {
            // Encode on a blocking thread: thousands of locks take milliseconds.
            return run_blocking_with(&mut memory, move |_| {
                Ok(text(&LeasesAndLocks::from(&*found)))
            })
            .await;
        }
        drop(found);
        memory.wait_for_retry().await?;
    }
}

#[derive(Serialize)]
struct LeasesAndLocks {
    lease_count: usize,
    leases: Vec<Lease>,
    locks: Vec<Lock>,
    /// Whether all leases and locks were counted.
    is_complete: bool,
}

#[derive(Serialize)]
struct Lease {
    id: String,
    ttl_seconds: i64,
    remaining_ms: u64,
    keys: Vec<String>,
    key_count: usize,
}

#[derive(Serialize)]
struct Lock {
    name: String,
    /// Whether the first of `queue` holds the lock; see [`Standing::name`].
    state: &'static str,
    /// The key that blocks the queue.
    blocked_by: Option<String>,
    /// The candidates, oldest first.
    queue: Vec<Claim>,
}

#[derive(Serialize)]
struct Claim {
    key: String,
    lease_id: String,
    create_revision: i64,
}

impl From<&Coordination> for LeasesAndLocks {
    fn from(found: &Coordination) -> LeasesAndLocks {
        LeasesAndLocks {
            lease_count: found.lease_count,
            leases: found.leases.iter().map(Lease::from).collect(),
            locks: found.locks.iter().map(Lock::from).collect(),
            is_complete: found.is_complete,
        }
    }
}

impl From<&LeaseOverview> for Lease {
    fn from(lease: &LeaseOverview) -> Lease {
        Lease {
            id: format!("{:x}", lease.id),
            ttl_seconds: lease.ttl_seconds,
            remaining_ms: lease.remaining_ms,
            keys: lease.keys.iter().map(|key| STANDARD.encode(key)).collect(),
            key_count: lease.key_count,
        }
    }
}

impl From<&quorate_member::Lock> for Lock {
    fn from(lock: &quorate_member::Lock) -> Lock {
        Lock {
            name: STANDARD.encode(&lock.name),
            state: lock.standing.name(),
            blocked_by: match &lock.standing {
                Standing::Blocked(key) => Some(STANDARD.encode(key)),
                Standing::Held | Standing::Handover | Standing::Unknown => None,
            },
            queue: lock.queue.iter().map(Claim::from).collect(),
        }
    }
}

impl From<&Contender> for Claim {
    fn from(contender: &Contender) -> Claim {
        Claim {
            key: STANDARD.encode(&contender.key),
            lease_id: format!("{:x}", contender.lease_id),
            create_revision: contender.create_revision,
        }
    }
}
