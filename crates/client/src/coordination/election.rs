//! Elections and locks, and the guard that a leader or lock holder receives.

use std::future::pending;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use tokio::time::sleep;

use super::campaign::{Campaign, Term};
use super::expiry::{Loss, State};
use super::observer::{Leader, Observer};
use super::queue::Queue;
use super::task::Task;
use crate::client::Client;
use crate::error::Error;
use crate::txn::Compare;

const TTL_DEFAULT: Duration = Duration::from_secs(10);

/// An election, in which candidates lead in the order of their arrival.
///
/// It shares its queue with `quoratectl elect` and etcd's clients, and needs read and write access to the keys that
/// begin with `NAME/`.
///
/// ```no_run
/// # async fn work(fencing_token: i64) {}
/// # async fn example(client: quorate_client::Client) -> Result<(), quorate_client::Error> {
/// let guard = quorate_client::Election::new(&client, "scheduler").campaign("node-1").await?;
/// tokio::select! {
///     loss = guard.lost() => eprintln!("no longer the leader: {loss}"),
///     () = work(guard.fencing_token()) => {}
/// }
/// guard.release().await
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Election {
    queue: Queue,
    ttl: Duration,
    wait: Option<Duration>,
}

impl Election {
    /// Creates a handle for the election `name`. This sends no request.
    pub fn new(client: &Client, name: impl AsRef<[u8]>) -> Self {
        Self { queue: Queue::new(client, name.as_ref()), ttl: TTL_DEFAULT, wait: None }
    }

    /// Sets how long a failed leader keeps its place in the queue. The default is 10 seconds. The TTL is rounded up to
    /// whole seconds, and raised to the cluster's minimum, usually two seconds.
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// Limits the wait for other candidates. After this time, a campaign leaves the queue and fails with
    /// [`Error::Held`]. Zero tries once. Until then, temporary failures are retried even before the candidate has
    /// entered the queue. A request in progress is completed, so an outage can add the client's timeout.
    #[must_use]
    pub fn wait_at_most(self, wait: Duration) -> Self {
        Self { wait: Some(wait), ..self }
    }

    /// Waits until this candidate leads and its predecessor has either released its guard or passed its deadline.
    /// Observers see `value` as the leader's value.
    ///
    /// Fails if the queue cannot be reached within the client's timeout, or if access is denied. Once in the queue, the
    /// candidate keeps waiting during outages and at a full quota, and rejoins the queue if it loses its lease. Drop
    /// the future to withdraw.
    pub async fn campaign(&self, value: impl AsRef<[u8]>) -> Result<Guard, Error> {
        let guard = self.run(value, self.wait, pending::<()>()).await?;
        Ok(guard.expect("only the future that never completes can end the campaign"))
    }

    /// Like [`Election::campaign`], but withdraws when the future `give_up`, such as a timer or a shutdown signal,
    /// completes. In that case, returns `None` once the candidate has left the queue.
    ///
    /// If `give_up` is complete from the start, as a timer of zero is, the candidate still tries once.
    pub async fn campaign_until(
        &self,
        value: impl AsRef<[u8]>,
        give_up: impl Future,
    ) -> Result<Option<Guard>, Error> {
        let mut give_up = pin!(give_up);
        // Even a timer of zero completes only with the next tick of the runtime's clock.
        let tries_once = tokio::select! {
            biased;
            _ = &mut give_up => true,
            () = sleep(Duration::from_millis(1)) => false,
        };
        match tries_once {
            true => self.try_campaign(value).await,
            false => self.run(value, self.wait, give_up).await,
        }
    }

    /// Like [`Election::campaign`], but returns `None` instead of waiting for another candidate.
    pub async fn try_campaign(&self, value: impl AsRef<[u8]>) -> Result<Option<Guard>, Error> {
        match self.run(value, Some(Duration::ZERO), pending::<()>()).await {
            Err(Error::Held { .. }) => Ok(None),
            result => result,
        }
    }

    async fn run(
        &self,
        value: impl AsRef<[u8]>,
        wait: Option<Duration>,
        give_up: impl Future,
    ) -> Result<Option<Guard>, Error> {
        let value = Bytes::copy_from_slice(value.as_ref());
        let campaign = Campaign::new(self.queue.clone(), value, self.ttl, wait);
        let (elected, term) = oneshot::channel();
        let task = Task::spawn(|stop| campaign.run(elected, stop));
        let term = tokio::select! {
            biased;
            _ = give_up => None,
            term = term => term.ok(),
        };
        let Some(term) = term else { return task.finish().await.map(|()| None) };
        let changes = term.expiry.subscribe();
        Ok(Some(Guard { queue: self.queue.clone(), term, changes, task }))
    }

    /// Returns the current leader. That leader may not have started its work yet, because it may still be waiting for
    /// its predecessor's deadline.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        Ok(self.queue.first().await?.0.map(Leader::new))
    }

    /// Follows the leader and its value.
    pub fn observe(&self) -> Observer {
        Observer::new(self.queue.clone())
    }
}

/// A lock: an [`Election`] without values. It shares its queue with `quoratectl lock` and etcd's clients.
#[derive(Clone, Debug)]
pub struct Lock(Election);

impl Lock {
    /// Creates a handle for the lock `name`. This sends no request.
    pub fn new(client: &Client, name: impl AsRef<[u8]>) -> Self {
        Self(Election::new(client, name))
    }

    /// See [`Election::ttl`].
    #[must_use]
    pub fn ttl(self, ttl: Duration) -> Self {
        Self(self.0.ttl(ttl))
    }

    /// See [`Election::wait_at_most`].
    #[must_use]
    pub fn wait_at_most(self, wait: Duration) -> Self {
        Self(self.0.wait_at_most(wait))
    }

    /// Acquires the lock if it is free, and returns `None` otherwise.
    pub async fn try_acquire(&self) -> Result<Option<Guard>, Error> {
        self.0.try_campaign("").await
    }

    /// Waits for the lock; see [`Election::campaign`]. The lock is not reentrant.
    pub async fn acquire(&self) -> Result<Guard, Error> {
        self.0.campaign("").await
    }

    /// Waits for the lock until `give_up` completes; see [`Election::campaign_until`].
    pub async fn acquire_until(&self, give_up: impl Future) -> Result<Option<Guard>, Error> {
        self.0.campaign_until("", give_up).await
    }
}

/// A held lock or leadership. A background task renews its lease, so do not block the runtime.
///
/// Stop the work when [`Guard::lost`] completes, and then call [`Guard::release`]. Dropping the guard releases the lock
/// in the background, so the work must not outlive the guard.
///
/// A process can be paused between checking the guard and acting on the result. If such a late action would do harm,
/// send the [fencing token](Guard::fencing_token) with the action, and have the receiver check the token.
#[derive(Debug)]
#[must_use = "dropping the guard releases it"]
pub struct Guard {
    queue: Queue,
    term: Term,
    changes: watch::Receiver<State>,
    task: Task,
}

impl Guard {
    /// The create revision of the key. It grows with each holder. A resource can lock out former holders by remembering
    /// the largest token it has seen and refusing smaller tokens.
    pub fn fencing_token(&self) -> i64 {
        self.term.ticket.token
    }

    /// Returns a condition for transactions in this cluster. The condition holds only while the holder's key exists.
    pub fn fence(&self) -> Compare {
        Compare::create_revision(self.key()).equals(self.fencing_token())
    }

    /// The holder's key in the queue.
    pub fn key(&self) -> &Bytes {
        &self.term.ticket.key
    }

    /// The lease of the holder's key. Other keys that are attached to this lease are deleted when the lease ends.
    pub fn lease(&self) -> i64 {
        self.term.ticket.lease
    }

    /// The revision of the store when the guard was acquired.
    pub fn revision(&self) -> i64 {
        self.term.revision
    }

    /// The TTL that the cluster has granted.
    pub fn ttl(&self) -> Duration {
        self.term.expiry.ttl
    }

    /// The time until the guard's deadline. After the deadline, a successor may start even if this guard was not
    /// released. The deadline is measured from when the last confirmed renewal was sent. Time in which the machine was
    /// suspended counts as elapsed.
    pub fn time_left(&self) -> Duration {
        self.term.expiry.time_left()
    }

    /// The [time left](Guard::time_left) at which the guard counts as lost: a quarter of the TTL.
    pub fn notice_period(&self) -> Duration {
        self.term.expiry.notice_period()
    }

    /// Completes when the guard is lost. If renewals fail, that happens before the lease can expire. If the lease is
    /// revoked, it happens as soon as the revocation is noticed. The work must stop within [`Guard::time_left`].
    /// Cancel-safe.
    pub async fn lost(&self) -> Loss {
        self.term.expiry.lost().await
    }

    /// Returns the result of [`Guard::lost`] without waiting; `None` if the guard is not lost. A loss is final.
    pub fn loss(&self) -> Option<Loss> {
        self.term.expiry.loss()
    }

    /// Waits for the next renewal or loss. This is for callers that forward the deadline, for example to another
    /// process. Cancel-safe.
    pub async fn changed(&mut self) {
        self.changes.changed().await.expect("the guard keeps a sender");
    }

    /// Changes the value that observers see. Returns false if the key no longer exists.
    pub async fn proclaim(&self, value: impl AsRef<[u8]>) -> Result<bool, Error> {
        self.queue.proclaim(&self.term.ticket, Bytes::copy_from_slice(value.as_ref())).await
    }

    /// Keeps the key at the head of the queue for at least `time` from now, even after [`Guard::release`] and the end of
    /// this process. That lets a short job run once, although its machines start it at slightly different times.
    ///
    /// Call it once, when the work is done: the key moves to a lease that is not renewed. Returns false if the key no longer
    /// exists.
    pub async fn linger(&self, time: Duration) -> Result<bool, Error> {
        self.queue.linger(&self.term.ticket, time).await
    }

    /// Confirms that the work has stopped, so that the successor starts at once. Call this even after a loss, since the
    /// successor may still be waiting. If the release fails, the successor waits for the deadline.
    pub async fn release(self) -> Result<(), Error> {
        self.task.finish().await
    }
}
