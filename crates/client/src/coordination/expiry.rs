//! The holder's view of a lease: the earliest time at which the lease can expire, and the renewals that postpone this
//! deadline.
//!
//! The cluster counts the TTL from when it receives a renewal. The holder counts from when it *sent* that renewal, so
//! the holder's deadline is never later than the cluster's, however long the request or the response was in flight.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::client::Client;
use crate::clock::uptime;
use crate::error::Error;

/// Renewals per TTL.
const RENEWALS: u32 = 5;

/// Minimum time to wait for a renewal before trying another member.
const PATIENCE_MIN: Duration = Duration::from_millis(500);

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
    pub(super) async fn maintain<F>(&self, client: &Client, renew: impl Fn() -> F)
    where
        F: Future<Output = Result<Option<Duration>, Error>>,
    {
        let renewals = async {
            while let Some(deadline) = next_renewal(client, self.ttl, &renew).await {
                self.extend(deadline);
            }
            Loss::Revoked
        };
        self.lose(tokio::select! {
            loss = self.lost() => loss,
            loss = renewals => loss,
        });
    }
}

/// Waits until a renewal is due, and then retries `renew` until it succeeds. Returns the new deadline, or `None` if
/// `renew` reports that the lease is gone.
pub(super) async fn next_renewal<F>(
    client: &Client,
    ttl: Duration,
    renew: impl Fn() -> F,
) -> Option<Duration>
where
    F: Future<Output = Result<Option<Duration>, Error>>,
{
    sleep(ttl / RENEWALS).await;
    let mut patience = (ttl / RENEWALS).max(PATIENCE_MIN);
    loop {
        let sent = uptime();
        let mut session = None;
        let attempt = async {
            session = Some(client.session(None).await?);
            renew().await
        };
        match timeout(patience, attempt).await {
            Ok(Ok(ttl)) => return ttl.map(|ttl| sent + ttl),
            Ok(Err(_)) => sleep(RETRY_PAUSE).await,
            Err(_) => {
                session.inspect(|session| client.current.fail(session));
                // Wait longer next time, in case the cluster is just slow.
                patience = (patience * 3 / 2).min(ttl);
            }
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
