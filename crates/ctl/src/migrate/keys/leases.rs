//! Copies the leases of the source, and renews the copies as long as the originals exist.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use super::side::Side;
use crate::client::now;
use crate::error::Error;

/// Interval at which the leases of the source are listed.
const LIST: Duration = Duration::from_secs(10);

/// Leases that are due are renewed together, at most this often. The shortest TTL is two seconds.
const RENEW: Duration = Duration::from_millis(500);

/// Maximum number of leases per renewal call, small enough to finish within the command timeout.
const RENEWALS_PER_CALL: usize = 500;

/// The copied leases, with the times of their renewals.
pub(super) struct Leases<'a> {
    from: &'a Side,
    to: &'a Side,
    /// Leases of the target, with their TTL and the time of their next renewal.
    granted: BTreeMap<i64, (Duration, Instant)>,
    listed_at: Instant,
    renewed_at: Instant,
}

impl<'a> Leases<'a> {
    pub(super) fn new(from: &'a Side, to: &'a Side) -> Leases<'a> {
        let now = now();
        Leases { from, to, granted: BTreeMap::new(), listed_at: now, renewed_at: now }
    }

    /// Copies the lease `id` if necessary. Returns the lease ID to attach to the copies of that lease's keys: `id`
    /// itself, or 0 if the source no longer has the lease. In the latter case, the source has also deleted those keys,
    /// and their deletion is copied later.
    pub(super) async fn of_copy(&mut self, id: i64) -> Result<i64, Error> {
        if id == 0 || self.granted.contains_key(&id) {
            return Ok(id);
        }
        // Renew first: copying many leases can take so long that the earliest copies would expire.
        self.renew_due().await?;
        let lease = self.from.time_to_live(id).await?;
        // Only a negative TTL means that the lease is gone: a live lease reports 0 in its last second.
        if lease.ttl < 0 {
            return Ok(0);
        }
        let is_new = self.to.grant(id, lease.granted_ttl).await?;
        let ttl = Duration::from_secs(lease.granted_ttl.unsigned_abs());
        // If the target already has the lease, renew it immediately. Such a lease was left by an interrupted migration,
        // and may expire soon.
        let renew_at = if is_new { now() + ttl / 3 } else { now() };
        self.granted.insert(id, (ttl, renew_at));
        Ok(id)
    }

    /// Copies all leases, including leases without keys, and revokes the target's leases that the source no longer has.
    /// The caller must first write any pending changes that use leases.
    pub(super) async fn copy_all(&mut self) -> Result<(), Error> {
        self.listed_at = now();
        let source: BTreeSet<i64> = self.from.leases().await?.into_iter().collect();
        for id in self.to.leases().await? {
            if !source.contains(&id) {
                self.renew_due().await?;
                self.to.revoke(id).await?;
                self.granted.remove(&id);
            }
        }
        for id in source {
            self.of_copy(id).await?;
        }
        Ok(())
    }

    /// Renews all leases that are due, and periodically copies new leases. As with [`Leases::copy_all`], the caller
    /// must first write any pending changes that use leases.
    pub(super) async fn renew(&mut self) -> Result<(), Error> {
        if now() - self.listed_at >= LIST {
            self.copy_all().await?;
        }
        self.renew_due().await
    }

    /// Renews all leases that are due.
    pub(super) async fn renew_due(&mut self) -> Result<(), Error> {
        if now() - self.renewed_at < RENEW {
            return Ok(());
        }
        self.renewed_at = now();
        let due = self.granted.iter().filter(|(_, (_, renew_at))| now() >= *renew_at);
        let due: Vec<i64> = due.map(|(id, _)| *id).collect();
        for ids in due.chunks(RENEWALS_PER_CALL) {
            let expired = self.to.renew(ids).await?;
            for id in ids {
                let Some((ttl, renew_at)) = self.granted.get_mut(id) else { continue };
                // Grant an expired lease again, because pending changes may need it. Its expiry has deleted its keys at
                // the target; the final comparison reports them as missing.
                if expired.contains(id) {
                    self.to.grant(*id, ttl.as_secs().cast_signed()).await?;
                }
                *renew_at = now() + *ttl / 3;
            }
        }
        Ok(())
    }
}
