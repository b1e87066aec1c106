//! Renews one lease in the caller's task, and returns each response.

use std::time::Duration;

use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};

use super::expiry::{Renewal, Renewer, sleep_until_uptime};
use super::lease;
use crate::client::{Client, Repeat};
use crate::clock::uptime;
use crate::error::Error;

/// Renews a lease three times per TTL. The TTL counts from when the last confirmed renewal was sent, and includes time
/// in which the machine was suspended.
pub struct KeepAlive<'a> {
    renewer: Renewer<'a>,
    id: i64,
    ttl: Duration,
    /// The earliest [`uptime`] at which the lease can expire.
    deadline: Duration,
    next_at: Duration,
}

impl<'a> KeepAlive<'a> {
    /// Prepares to renew the lease `id`. Until the first response arrives, the lease is assumed to expire after `ttl`.
    pub fn new(client: &'a Client, id: i64, ttl: Duration) -> Self {
        let deadline = uptime().saturating_add(ttl);
        Self { renewer: Renewer::new(client), id, ttl, deadline, next_at: Duration::ZERO }
    }

    /// Renews the lease until it is revoked, or may have expired.
    pub async fn run(&mut self) {
        while self.next().await.is_some() {}
    }

    /// Sends the next renewal when it is due, and returns the response; `None` if the lease no longer exists, or may
    /// have expired.
    pub async fn next(&mut self) -> Option<LeaseKeepAliveResponse> {
        let (client, id) = (self.renewer.client, self.id);
        let renewal = async {
            sleep_until_uptime(self.next_at).await;
            self.renewer.renew(self.ttl, |session| lease::renew_at(client, session, id)).await
        };
        let Renewal { response, deadline } = tokio::select! {
            biased;
            () = sleep_until_uptime(self.deadline) => return None,
            renewal = renewal => renewal?,
        };
        self.ttl = lease::duration(response.ttl);
        (self.deadline, self.next_at) = (deadline, deadline - self.ttl * 2 / 3);
        Some(response)
    }

    /// Renews the lease once, immediately. The response may report that the lease does not exist.
    pub async fn once(&mut self) -> Result<LeaseKeepAliveResponse, Error> {
        let request = LeaseKeepAliveRequest { id: self.id };
        self.renewer.client.call(Repeat::Safe, &request, lease::send_renewal).await
    }
}
