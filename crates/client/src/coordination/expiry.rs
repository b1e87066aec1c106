//! The holder's view of a lease: the earliest time at which the lease can expire, and the renewals that postpone this
//! deadline.
//!
//! The cluster counts the TTL from when it receives a renewal. The holder counts from when it *sent* that renewal, so
//! the holder's deadline is never later than the cluster's, however long the request or the response was in flight.

use std::time::Duration;

use quorate_proto::etcdserverpb::LeaseKeepAliveResponse;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::lease;
use crate::client::Client;
use crate::clock::uptime;
use crate::error::Error;
use crate::transport::connector::backoff;
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;
use crate::transport::status;

/// Renewals per TTL.
const RENEWALS: u32 = 5;

/// Bounds of the time to wait for the first attempt of a renewal before trying another member.
const PATIENCE_MIN: Duration = Duration::from_millis(500);
const PATIENCE_MAX: Duration = Duration::from_secs(3);

/// Pause before a failed step is tried again.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Maximum sleep between checks of a deadline. A single long sleep would miss the deadline, because timers stop while
/// the machine is suspended.
const SLEEP_MAX: Duration = Duration::from_millis(100);

/// Why a lock, a leadership or a lease was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    /// No renewal was confirmed in time. This loss is reported a quarter of the TTL before the lease can expire.
    #[error("the lease could not be renewed in time")]
    NotRenewed,
    /// Another client has revoked the lease or deleted the key.
    #[error("the lease was revoked or the key was deleted")]
    Revoked,
}

/// The deadline of a lease, shared by its holder and the task that renews it. A loss is final.
#[derive(Clone, Debug)]
pub(super) struct Expiry {
    pub(super) ttl: Duration,
    state: watch::Sender<State>,
}

/// What is known about a lease.
#[derive(Debug)]
pub(super) struct State {
    /// A value of [`uptime`].
    deadline: Duration,
    loss: Option<Loss>,
}

impl Expiry {
    /// Tracks a lease. `sent` is the [`uptime`] at which the request that granted or renewed the lease was sent.
    pub(super) fn new(sent: Duration, ttl: Duration) -> Self {
        Self { ttl, state: watch::Sender::new(State { deadline: sent + ttl, loss: None }) }
    }

    /// How long before its deadline the lease counts as lost.
    pub(super) fn notice_period(&self) -> Duration {
        self.ttl / 4
    }

    pub(super) fn time_left(&self) -> Duration {
        self.state.borrow().deadline.saturating_sub(uptime())
    }

    pub(super) fn loss(&self) -> Option<Loss> {
        self.loss_in(&self.state.borrow())
    }

    fn loss_in(&self, state: &State) -> Option<Loss> {
        let is_late = uptime() + self.notice_period() >= state.deadline;
        state.loss.or(is_late.then_some(Loss::NotRenewed))
    }

    /// Returns a receiver that is notified of each renewal and of the loss.
    pub(super) fn subscribe(&self) -> watch::Receiver<State> {
        self.state.subscribe()
    }

    /// Waits until the lease is lost. This works even if the task that renews the lease is not running.
    pub(super) async fn lost(&self) -> Loss {
        let mut changes = self.subscribe();
        loop {
            if let Some(loss) = self.loss() {
                return loss;
            }
            let left = self.time_left().saturating_sub(self.notice_period());
            timeout(left.min(SLEEP_MAX), changes.changed()).await.ok();
        }
    }

    /// Records a loss, unless there was an earlier one.
    pub(super) fn lose(&self, loss: Loss) {
        self.state.send_modify(|state| state.loss = self.loss_in(state).or(Some(loss)));
    }

    /// Records that no time is left.
    pub(super) fn expire(&self) {
        self.state.send_modify(|state| state.deadline = Duration::ZERO);
    }

    fn extend(&self, deadline: Duration) {
        self.state.send_modify(|state| {
            if self.loss_in(state).is_none() {
                state.deadline = state.deadline.max(deadline);
            }
        });
    }

    /// Keeps renewing the lease with `renew` until the lease is lost.
    pub(super) async fn maintain<F>(&self, client: &Client, renew: impl Fn(Session) -> F)
    where
        F: Future<Output = Result<LeaseKeepAliveResponse, Error>>,
    {
        let renewals = async {
            let mut renewer = Renewer::new(client);
            while let Some(renewal) = renewer.next(self.ttl, &renew).await {
                self.extend(renewal.deadline);
            }
            Loss::Revoked
        };
        self.lose(tokio::select! {
            loss = self.lost() => loss,
            loss = renewals => loss,
        });
    }
}

/// Waits until [`uptime`] has reached `time`.
pub(super) async fn sleep_until_uptime(time: Duration) {
    while let Some(left) = time.checked_sub(uptime()) {
        sleep(left.min(SLEEP_MAX)).await;
    }
}

/// A renewal that the cluster has confirmed.
pub(super) struct Renewal {
    pub(super) response: LeaseKeepAliveResponse,
    /// The earliest [`uptime`] at which the lease can expire.
    pub(super) deadline: Duration,
}

/// Sends the renewals of one lease.
pub(super) struct Renewer<'a> {
    pub(super) client: &'a Client,
    /// The session of the last renewal. It is used while the client has no other: members that apply an expensive
    /// entry fail their probes, but still renew leases.
    session: Option<Session>,
}

impl<'a> Renewer<'a> {
    pub(super) fn new(client: &'a Client) -> Self {
        Self { client, session: client.current.peek() }
    }

    /// Like [`Renewer::renew`], but first waits until a renewal is due.
    pub(super) async fn next<F>(
        &mut self,
        ttl: Duration,
        send: impl Fn(Session) -> F,
    ) -> Option<Renewal>
    where
        F: Future<Output = Result<LeaseKeepAliveResponse, Error>>,
    {
        sleep(ttl / RENEWALS).await;
        self.renew(ttl, send).await
    }

    /// Retries `send` until it succeeds. Returns `None` if the lease is gone.
    pub(super) async fn renew<F>(
        &mut self,
        ttl: Duration,
        send: impl Fn(Session) -> F,
    ) -> Option<Renewal>
    where
        F: Future<Output = Result<LeaseKeepAliveResponse, Error>>,
    {
        let (current, begun) = (&self.client.current, uptime());
        let mut patience = (ttl / RENEWALS).clamp(PATIENCE_MIN, PATIENCE_MAX);
        loop {
            let session = match current.peek().or(self.session.take()) {
                Some(session) => Ok(session),
                None => current.get().await,
            };
            if let Ok(session) = session {
                let sent = uptime();
                match timeout(patience, send(session.clone())).await {
                    Ok(Ok(response)) => {
                        self.session = Some(session);
                        let deadline = sent + lease::renewed_ttl(&response)?;
                        return Some(Renewal { response, deadline });
                    }
                    Ok(Err(error)) => self.recover(&session, &error),
                    Err(_) => {
                        current.fail(&session);
                        // Wait longer next time, in case the cluster is just slow.
                        patience = (patience * 3 / 2).min(ttl.max(PATIENCE_MIN));
                        continue;
                    }
                }
            }
            sleep(backoff(uptime() - begun).min(patience / 4)).await;
        }
    }

    fn recover(&self, session: &Session, error: &Error) {
        let Some(error) = error.status() else { return };
        self.client.record_failure(session, error);
        if self.client.settings().is_token_expired(error.message()) {
            self.client.current.expire(session);
        } else if status::is_temporary(error) && !Refusal::Overloaded.is(error) {
            self.client.current.fail(session);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TTL: Duration = Duration::from_secs(4000);

    #[test]
    fn renewal_extends_the_deadline_only_before_a_loss() {
        let expiry = Expiry::new(uptime(), TTL);
        expiry.extend(uptime() + 2 * TTL);
        assert!(expiry.time_left() > TTL && expiry.loss().is_none());
        expiry.lose(Loss::Revoked);
        expiry.extend(uptime() + 3 * TTL);
        assert!(expiry.time_left() <= 2 * TTL);
        assert_eq!(expiry.loss(), Some(Loss::Revoked));
    }

    #[test]
    fn lease_is_lost_for_good_in_the_last_quarter_of_its_ttl() {
        let expiry = Expiry::new(uptime(), TTL);
        expiry.state.send_modify(|state| state.deadline = uptime() + TTL / 4);
        expiry.extend(uptime() + TTL);
        expiry.lose(Loss::Revoked);
        assert_eq!(expiry.loss(), Some(Loss::NotRenewed));
        assert!(expiry.time_left() > TTL / 5);
    }
}
