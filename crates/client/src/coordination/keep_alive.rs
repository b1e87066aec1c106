//! Renews one lease, and reconnects if the stream fails.

use std::time::{Duration, Instant};

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseKeepAliveResponse};
use tokio::sync::mpsc;
use tokio::time::{sleep_until, timeout, timeout_at};
use tonic::{Status, Streaming};

use crate::client::Client;
use crate::clock::now;
use crate::error::Error;
use crate::transport::session::Session;
use crate::watcher::outgoing;

/// Delay before a failed renewal is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Minimum time to wait for the response to a renewal before trying another member.
const ANSWER_TIME_MIN: Duration = Duration::from_secs(1);

/// Renews a lease three times per TTL.
pub struct KeepAlive<'a> {
    client: &'a Client,
    id: i64,
    ttl: Duration,
    /// When the lease expires unless it is renewed.
    deadline: Instant,
    next_at: Instant,
    open: Option<Open>,
    failed: Option<Session>,
}

struct Open {
    requests: mpsc::Sender<LeaseKeepAliveRequest>,
    responses: Streaming<LeaseKeepAliveResponse>,
    session: Session,
}

impl<'a> KeepAlive<'a> {
    /// Prepares to renew the lease `id`. Until the first response arrives, the lease is assumed to expire after `ttl`.
    pub fn new(client: &'a Client, id: i64, ttl: Duration) -> Self {
        let now = now();
        Self { client, id, ttl, deadline: now + ttl, next_at: now, open: None, failed: None }
    }

    /// Renews the lease until it expires or is revoked.
    pub async fn run(&mut self) {
        while self.next().await.is_some() {}
    }

    /// Sends the next renewal when it is due, and returns the response; `None` if the lease no longer exists.
    pub async fn next(&mut self) -> Option<LeaseKeepAliveResponse> {
        loop {
            let deadline = self.deadline;
            match timeout_at(deadline.into(), self.renew()).await {
                Err(_) => return None,
                Ok(Ok(response)) if response.ttl <= 0 => return None,
                Ok(Ok(response)) => {
                    self.ttl = Duration::from_secs(response.ttl.unsigned_abs());
                    let now = now();
                    self.next_at = now + self.ttl / 3;
                    self.deadline = now + self.ttl;
                    return Some(response);
                }
                Ok(Err(_)) => {
                    self.next_at = now() + RETRY_PAUSE;
                }
            }
        }
    }

    /// Renews the lease once, immediately. The response may report that the lease does not exist.
    pub async fn once(&mut self) -> Result<LeaseKeepAliveResponse, Error> {
        self.next_at = now();
        self.renew().await
    }

    async fn renew(&mut self) -> Result<LeaseKeepAliveResponse, Error> {
        sleep_until(self.next_at.into()).await;
        let response_timeout = (self.ttl / 3).max(ANSWER_TIME_MIN);
        timeout(response_timeout, self.exchange()).await.unwrap_or(Err(Error::Timeout(Vec::new())))
    }

    async fn exchange(&mut self) -> Result<LeaseKeepAliveResponse, Error> {
        let request = LeaseKeepAliveRequest { id: self.id };
        let lost = || Error::Rpc(Status::unavailable("the stream of renewals has ended"));
        let mut open = match self.open.take() {
            Some(open) => {
                open.requests.send(request).await.map_err(|_| lost())?;
                open
            }
            None => self.open(request).await?,
        };
        // If no response arrives, the next attempt avoids this endpoint.
        self.failed = Some(open.session.clone());
        let response = open.responses.message().await.map_err(Error::Rpc)?.ok_or_else(lost)?;
        self.failed = None;
        self.open = Some(open);
        Ok(response)
    }

    /// Opens a stream and sends the first request. Some servers do not respond until they have received a request.
    async fn open(&mut self, request: LeaseKeepAliveRequest) -> Result<Open, Error> {
        let session = self.client.session(self.failed.as_ref()).await?;
        self.failed = Some(session.clone());
        let (requests, queue) = mpsc::channel(1);
        requests.try_send(request).expect("the queue is new and has room");
        let message = session.request(outgoing(queue));
        let mut lease = LeaseClient::new(session.channel.clone());
        let responses = lease.lease_keep_alive(message).await;
        let responses =
            responses.inspect_err(|status| self.client.record_failure(&session, status));
        Ok(Open { requests, responses: responses.map_err(Error::Rpc)?.into_inner(), session })
    }
}
