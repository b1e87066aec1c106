//! A lease that is renewed in the background.

use std::time::Duration;

use super::expiry::{Expiry, Loss};
use super::lease;
use super::task::Task;
use crate::client::Client;
use crate::clock::uptime;
use crate::error::Error;

/// A lease that is kept alive until this value is dropped. Keys that are attached to the lease are deleted after the
/// process dies, which is useful for service registration.
///
/// Dropping the session revokes the lease in the background.
#[derive(Debug)]
pub struct LeaseSession {
    id: i64,
    expiry: Expiry,
    task: Task,
}

impl LeaseSession {
    /// Grants a lease. `ttl` is rounded up to whole seconds, and raised to the cluster's minimum, usually two seconds.
    pub async fn new(client: &Client, ttl: Duration) -> Result<Self, Error> {
        let sent = uptime();
        let granted = lease::grant(client, lease::seconds(ttl)).await?;
        let id = granted.id;
        let expiry = Expiry::new(sent, lease::duration(granted.ttl));
        let (client, renewed) = (client.clone(), expiry.clone());
        let task = Task::spawn(|stop| async move {
            let renew = |session| lease::renew_at(&client, session, id);
            tokio::select! {
                _ = stop.clone() => {}
                () = renewed.maintain(&client, renew) => drop(stop.await),
            }
            lease::discard(&client, id).await
        });
        Ok(Self { id, expiry, task })
    }

    /// The ID of the lease.
    pub fn id(&self) -> i64 {
        self.id
    }

    /// The time until the lease can expire.
    pub fn time_left(&self) -> Duration {
        self.expiry.time_left()
    }

    /// Completes when only a quarter of the TTL is left, or when a renewal finds that the lease was revoked. The lease
    /// is then no longer renewed. Cancel-safe.
    pub async fn lost(&self) -> Loss {
        self.expiry.lost().await
    }

    /// Whether [`LeaseSession::lost`] would complete at once.
    pub(crate) fn is_lost(&self) -> bool {
        self.expiry.loss().is_some()
    }

    /// Revokes the lease, which deletes its keys. If the revocation fails, the lease expires after its TTL instead.
    pub async fn revoke(self) -> Result<(), Error> {
        self.task.finish().await
    }
}
