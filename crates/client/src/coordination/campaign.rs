//! The protocol behind a [`Guard`](super::Guard): a holder's work has stopped before its successor's begins.
//!
//! The order of the candidates is that of etcd's queue (see [`candidate`](super::candidate)). The queue alone is not
//! enough, because a revoked lease or a deleted key frees it before the holder knows. Two things close that gap:
//!
//! 1. **The term lease.** The first candidate in the queue also grants a lease whose ID follows from the name. The
//!    grant fails while the predecessor's term lease exists. The predecessor revokes that lease to confirm that its
//!    work has stopped; otherwise it expires after the predecessor's deadline. A lease needs no permission, is
//!    invisible in the queue, survives the deletion of keys and compactions, and leaves nothing behind.
//! 2. **Notices.** The term lease could be revoked, too. So a holder announces the beginning and the end of its term
//!    with a key that exists for a moment. A waiting candidate that has not seen the end waits out the holder's
//!    deadline on its own clock.
//!
//! If both leases are revoked, a candidate that arrives later finds no trace of the holder. Only fencing covers that.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, try_join};
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::expiry::{Expiry, Loss, RETRY_PAUSE, next_renewal};
use super::lease;
use super::queue::{Entry, Notice, Queue, Ticket};
use super::task::Stop;
use crate::clock::uptime;
use crate::error::Error;
use crate::transport::status;

/// How much longer the term lease lives than the key's lease. After a holder crashes, its successor thus still finds
/// the term lease, and can tell an expiry from a revocation.
const TERM_MARGIN: Duration = Duration::from_secs(1);

/// How often the term lease is read while its end is awaited. Leases cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A candidate's time as the holder.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) ticket: Ticket,
    pub(super) expiry: Expiry,
    /// The revision at which it began.
    pub(super) revision: i64,
}

/// What a candidate knows about the latest holder.
#[derive(Clone, Copy)]
enum Predecessor {
    /// It may still be renewing leases with this TTL.
    Running(Duration),
    /// Its work has stopped by this [`uptime`].
    StoppedBy(Duration),
}

impl From<Notice> for Predecessor {
    fn from(notice: Notice) -> Self {
        match notice {
            Notice::Began(ttl) => Self::Running(ttl),
            Notice::Ended => Self::StoppedBy(Duration::ZERO),
        }
    }
}

/// The lease of a candidate's key.
#[derive(Clone, Copy)]
struct Lease {
    id: i64,
    ttl: Duration,
}

/// One candidate, from its arrival until it has left.
pub(super) struct Campaign {
    queue: Queue,
    value: Bytes,
    ttl: Duration,
    lease: Option<Lease>,
    predecessor: Predecessor,
    /// Whether it has reached the queue once. From then on it waits through outages.
    has_entered: bool,
}

impl Campaign {
    pub(super) fn new(queue: Queue, value: Bytes, ttl: Duration) -> Self {
        let predecessor = Notice::Ended.into();
        Self { queue, value, ttl, lease: None, predecessor, has_entered: false }
    }

    /// Campaigns, passes the term to `elected`, and holds it until `stop`. Then it leaves the queue.
    pub(super) async fn run(
        mut self,
        elected: oneshot::Sender<Term>,
        stop: Stop,
    ) -> Result<(), Error> {
        let term = self.win(&stop).await;
        if let Ok(Some(term)) = &term {
            // Ignore a failure: if the caller has given up, `stop` has completed, too.
            elected.send(term.clone()).ok();
            self.hold(term, stop).await;
        }
        let leave = async {
            let confirmed = match &term {
                Ok(Some(term)) => self.end_term(&term.expiry).await,
                _ => Ok(()),
            };
            let Some(lease) = self.lease else { return confirmed };
            confirmed.and(lease::discard(&self.queue.client, lease.id).await)
        };
        let left = self.queue.client.within_timeout(leave).await;
        term.and(left)
    }

    /// Campaigns until a term begins; `None` after `stop`.
    async fn win(&mut self, stop: &Stop) -> Result<Option<Term>, Error> {
        loop {
            let turn = tokio::select! {
                biased;
                _ = stop.clone() => return Ok(None),
                turn = self.wait_for_turn() => turn,
            };
            // Do not let `stop` cancel this step, or a term lease could be left behind.
            let term = match turn {
                Ok((ticket, ttl)) => self.begin_term(ticket, ttl).await,
                Err(error) => Err(error),
            };
            match term {
                Ok(Some(term)) => return Ok(Some(term)),
                Ok(None) => {}
                Err(error) if lease::is_gone(&error) => self.lease = None,
                Err(error) if self.has_entered && is_temporary(&error) => {}
                Err(error) => return Err(error),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Keeps a key in the queue until it is the oldest and the predecessor has stopped. Returns it with its TTL.
    async fn wait_for_turn(&mut self) -> Result<(Ticket, Duration), Error> {
        let client = &self.queue.client.clone();
        let Lease { id, ttl } = match self.lease {
            Some(lease) => lease,
            None => {
                let granted = lease::grant(client, lease::seconds(self.ttl)).await?;
                *self.lease.insert(Lease { id: granted.id, ttl: lease::duration(granted.ttl) })
            }
        };
        let renewals = async {
            while next_renewal(client, ttl, || lease::renew(client, id)).await.is_some() {}
        };
        let turn = async {
            loop {
                match self.follow_queue(id).await {
                    Ok(Some(ticket)) => return Ok((ticket, ttl)),
                    Err(error) if !(self.has_entered && is_temporary(&error)) => return Err(error),
                    _ => sleep(RETRY_PAUSE).await,
                }
            }
        };
        tokio::select! {
            turn = turn => turn,
            () = renewals => Err(Error::LeaseExpired),
        }
    }

    /// Enters the queue, and follows its changes until it is this candidate's turn. Returns `None` if the key was
    /// deleted or the watch has ended.
    async fn follow_queue(&mut self, lease: i64) -> Result<Option<Ticket>, Error> {
        let Entry { ticket, revision, mut ahead, notice } =
            self.queue.enter(lease, self.value.clone()).await?;
        self.has_entered = true;
        if let Some(notice) = notice {
            self.predecessor = notice.into();
        } else if let Some(term) = lease::inspect(&self.queue.client, self.queue.term_lease).await?
        {
            self.predecessor = Predecessor::Running(term.granted.saturating_sub(TERM_MARGIN));
        }
        let mut watcher = self.queue.watch(revision);
        // Once `Notice::Ended` is deleted, skip reading the term lease. Should it still exist, the grant fails.
        let mut is_released = false;
        loop {
            let mut patience = Duration::MAX;
            if ahead.is_empty() {
                let left = self.bound_predecessor().await?.saturating_sub(uptime());
                if left.is_zero() && (is_released || !self.has_term_lease().await?) {
                    return Ok(Some(ticket));
                }
                patience = left.max(POLL_INTERVAL);
            }
            let events = match timeout(patience, watcher.next()).await {
                Err(_) => continue,
                Ok(Ok(response)) if !response.canceled => response.events,
                Ok(_) => return Ok(None),
            };
            for event in events {
                let is_deletion = event.r#type() == EventType::Delete;
                let Some(kv) = event.kv else { continue };
                if kv.key == self.queue.notice_key {
                    is_released = is_deletion
                        && matches!(self.predecessor, Predecessor::StoppedBy(Duration::ZERO));
                }
                if !is_deletion {
                    let notice =
                        Notice::parse(&kv.value).filter(|_| kv.key == self.queue.notice_key);
                    self.predecessor = notice.map_or(self.predecessor, Predecessor::from);
                } else if kv.key == ticket.key {
                    return Ok(None);
                } else if ahead.pop_front_if(|first| *first == kv.key).is_some() {
                    self.bound_predecessor().await?;
                } else {
                    ahead.retain(|key| *key != kv.key);
                }
            }
        }
    }

    /// The [`uptime`] by which the predecessor's work has stopped. Its key must be gone, so that it cannot extend its
    /// deadline any more.
    async fn bound_predecessor(&mut self) -> Result<Duration, Error> {
        let time = match self.predecessor {
            Predecessor::StoppedBy(time) => time,
            Predecessor::Running(ttl) => {
                let term = lease::inspect(&self.queue.client, self.queue.term_lease).await?;
                // `term.left` is rounded down to whole seconds; `TERM_MARGIN` makes up for that.
                uptime() + term.map_or(ttl, |term| term.left.min(ttl))
            }
        };
        self.predecessor = Predecessor::StoppedBy(time);
        Ok(time)
    }

    async fn has_term_lease(&self) -> Result<bool, Error> {
        Ok(lease::inspect(&self.queue.client, self.queue.term_lease).await?.is_some())
    }

    /// Takes the term lease. Returns `None` if another candidate has it, if the key is gone, or if it took too long.
    async fn begin_term(&self, ticket: Ticket, ttl: Duration) -> Result<Option<Term>, Error> {
        let Queue { client, term_lease, .. } = &self.queue;
        let sent = uptime();
        let grant = lease::grant_as(client, *term_lease, lease::seconds(ttl + TERM_MARGIN));
        let (granted, renewed) = join(grant, lease::renew(client, ticket.lease)).await;
        match granted {
            Err(Error::Rpc(status)) if status.code() == Code::FailedPrecondition => {
                return Ok(None);
            }
            granted => granted?,
        };
        let begin = async {
            let expiry = Expiry::new(sent, renewed?.ok_or(Error::LeaseExpired)?.min(ttl));
            let revision = self.queue.post_began(&ticket, ttl).await?;
            let revision = revision.filter(|_| expiry.loss().is_none());
            Ok(revision.map(|revision| Term { ticket, expiry, revision }))
        };
        let term = begin.await;
        if !matches!(term, Ok(Some(_))) {
            self.end_term(&Expiry::new(sent, ttl)).await?;
        }
        term
    }

    /// Renews both leases until `stop` or a loss, and returns after `stop`.
    async fn hold(&self, term: &Term, stop: Stop) {
        let Term { ticket, expiry, revision } = term;
        let guard = async {
            tokio::select! {
                () = expiry.maintain(&self.queue.client, || self.renew(term)) => {}
                () = self.deleted(ticket, *revision) => expiry.lose(Loss::Revoked),
            }
            if expiry.loss() == Some(Loss::Revoked) {
                self.expire_if_unprotected(term).await;
            }
        };
        let hold = async {
            tokio::select! {
                _ = stop.clone() => {}
                () = guard => drop(stop.await),
            }
        };
        // Remove the notice, if one was posted (the revisions then differ). If that fails, it vanishes with its lease.
        let tidy = async {
            if *revision != ticket.token {
                self.queue.remove_notice(ticket).await.ok();
            }
        };
        join(hold, tidy).await;
    }

    /// Renews both leases. Returns their TTL, or `None` if one of them or the key is gone.
    async fn renew(&self, term: &Term) -> Result<Option<Duration>, Error> {
        let Queue { client, term_lease, .. } = &self.queue;
        let renewals = (lease::renew(client, term.ticket.lease), lease::renew(client, *term_lease));
        let (Some(own), Some(of_term)) = try_join(renewals.0, renewals.1).await? else {
            return Ok(None);
        };
        // The read comes last: a successor relies on the deadline not moving once the key is gone. It also exposes an
        // etcd that confirms renewals although it is no longer the leader.
        let ttl = own.min(of_term.saturating_sub(TERM_MARGIN));
        Ok(self.queue.contains(&term.ticket).await?.then_some(ttl))
    }

    /// Completes when the key is deleted. If the watch ends, the next renewal detects the deletion instead.
    async fn deleted(&self, ticket: &Ticket, revision: i64) {
        let is_own_deletion = |event: &Event| {
            event.r#type() == EventType::Delete && event.kv.iter().any(|kv| kv.key == ticket.key)
        };
        let mut watcher = self.queue.watch(revision);
        while let Ok(response) = watcher.next().await {
            if response.events.iter().any(is_own_deletion) {
                return;
            }
        }
        std::future::pending().await
    }

    /// Sets the time left to zero once the key and the term lease are both gone: a successor could start at any time.
    async fn expire_if_unprotected(&self, term: &Term) {
        while !term.expiry.time_left().is_zero() {
            if matches!(self.has_term_lease().await, Ok(false))
                && matches!(self.queue.contains(&term.ticket).await, Ok(false))
            {
                return term.expiry.expire();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Confirms that the work has stopped. After the deadline it does nothing, as the term lease may be a successor's.
    async fn end_term(&self, expiry: &Expiry) -> Result<(), Error> {
        if expiry.time_left().is_zero() {
            return Ok(());
        }
        // Without the notice, the successor only waits longer.
        let posted = self.queue.post_ended().await;
        if expiry.time_left().is_zero() {
            return posted;
        }
        match posted.and(lease::revoke(&self.queue.client, self.queue.term_lease).await) {
            Err(error) if !lease::is_gone(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Whether the cluster or the network is at fault, rather than the request.
pub(super) fn is_temporary(error: &Error) -> bool {
    // etcd reports overload and dropped proposals as `Unknown`.
    let is_temporary = |status| {
        status::is_member_failure(status)
            || status::is_overloaded(status)
            || status.code() == Code::Unknown
    };
    match error {
        Error::Timeout(_) => true,
        Error::OutcomeUnknown(cause) => self::is_temporary(cause),
        error => error.status().is_some_and(is_temporary),
    }
}
