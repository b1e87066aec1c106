//! Shows tools that the first candidate of a queue still waits for the previous holder to stop.
//!
//! Only the candidate knows that, so it keeps a [`handover_lease`] meanwhile. No other candidate reads this lease, and
//! failures are ignored: they only make a tool name the next holder too early or too late.

use std::time::Duration;

use quorate_locks::handover_lease;

use super::lease;
use crate::client::Client;
use crate::clock::uptime;

/// A handover lease that may exist.
#[derive(Clone, Copy)]
pub(super) struct Handover {
    lease: i64,
    /// The [`uptime`] from which the lease has to be renewed.
    renew_at: Duration,
}

impl Handover {
    /// Makes the handover lease of `key` outlast `wait`, by up to `margin`. `known` is the state of an earlier call.
    pub(super) async fn show(
        known: &mut Option<Handover>,
        client: &Client,
        key: &[u8],
        wait: Duration,
        margin: Duration,
    ) {
        let lease = handover_lease(key);
        let earlier = known.filter(|known| known.lease == lease);
        if earlier.is_some_and(|earlier| uptime() < earlier.renew_at) {
            return;
        }
        // Record the lease first, so that it is revoked even if this call is cancelled.
        *known = Some(Handover { lease, renew_at: uptime() + wait + margin / 2 });
        if earlier.is_none() || matches!(lease::renew(client, lease).await, Ok(None)) {
            lease::grant_as(client, lease, lease::seconds(wait + margin)).await.ok();
        }
    }

    /// Revokes the lease.
    pub(super) async fn end(self, client: &Client) {
        client.within_timeout(lease::discard(client, self.lease)).await.ok();
    }
}
