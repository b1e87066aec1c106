//! The protocol behind a [`Guard`](super::Guard). It ensures that the holder of a lock has stopped its work before the
//! next holder starts.
//!
//! Candidates wait in the same queue of keys that etcd's clients use (see [`candidate`](super::candidate)). The queue
//! alone is not enough: if the holder's lease is revoked or its key is deleted, the lock becomes free before the holder
//! notices. Two mechanisms close that gap:
//!
//! 1. **The term lease.** A term is a candidate's time as the holder. To begin its term, the first candidate in the
//!    queue grants a second lease, whose ID is derived from the name of the lock. The grant fails while the
//!    predecessor's term lease exists. The predecessor revokes its term lease to confirm that its work has stopped;
//!    otherwise the lease expires after the predecessor's deadline. A lease suits this purpose: it needs no permission,
//!    is invisible in the queue, survives compactions and the deletion of keys, and leaves nothing behind.
//! 2. **Notices.** Another client could revoke the term lease, too. A holder therefore announces the beginning and the
//!    end of its term by writing a short-lived key. If a waiting candidate has not seen the end of the term, it waits
//!    until the holder's deadline has passed on the candidate's own clock.
//!
//! If both of the holder's leases are revoked, a candidate that arrives afterwards finds no trace of the holder. Only
//! fencing tokens protect against that case, and against a restore from a backup that lacks these leases.
//!
//! At its quota, the cluster refuses the term lease and the notices. A term without them would not be protected, so the
//! successor keeps waiting.

use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{join, try_join};
use quorate_proto::etcdserverpb::LeaseKeepAliveResponse;
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::Code;

use super::blocker::{Awaited, Blocker};
use super::expiry::{Expiry, Loss, RETRY_PAUSE, Renewer};
use super::handover::Handover;
use super::lease;
use super::queue::{Entry, Notice, Queue, Ticket};
use super::task::Stop;
use crate::clock::uptime;
use crate::error::Error;
use crate::transport::session::Session;
use crate::watcher::{End, Watcher};

/// How much longer the term lease lives than the key's lease. When the key of a crashed holder expires, the successor
/// therefore still finds the term lease. From the time left on that lease, the successor can tell that the key expired
/// and was not revoked.
const TERM_MARGIN: Duration = Duration::from_secs(1);

/// How often a candidate polls the term lease while waiting for it to end. Leases cannot be watched.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// A candidate's time as the holder.
#[derive(Clone, Debug)]
pub(super) struct Term {
    pub(super) ticket: Ticket,
    pub(super) expiry: Expiry,
    /// The revision at which the term began.
    pub(super) revision: i64,
    /// Whether the notice `Began` was posted.
    is_announced: bool,
}

/// What a candidate knows about the latest holder.
#[derive(Clone, Copy)]
enum Predecessor {
    /// The holder may still be renewing its leases, which have this TTL.
    Running(Duration),
    /// The holder's work will have stopped by this [`uptime`].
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

/// One candidate, from joining the queue until leaving it.
pub(super) struct Campaign {
    queue: Queue,
    value: Bytes,
    ttl: Duration,
    lease: Option<Lease>,
    predecessor: Predecessor,
    handover: Option<Handover>,
    /// Whether the candidate has ever entered the queue. Once it has, the candidate retries during outages instead of
    /// failing.
    has_entered: bool,
    /// The [`uptime`] from which the candidate neither waits nor retries.
    give_up_at: Option<Duration>,
}

impl Campaign {
    pub(super) fn new(queue: Queue, value: Bytes, ttl: Duration, wait: Option<Duration>) -> Self {
        let give_up_at = wait.map(|wait| uptime().saturating_add(wait));
        let predecessor = Notice::Ended.into();
        Self {
            queue,
            value,
            ttl,
            lease: None,
            predecessor,
            handover: None,
            has_entered: false,
            give_up_at,
        }
    }

    fn is_retried(&self, error: &Error) -> bool {
        error.is_temporary() && self.give_up_at.map_or(self.has_entered, |time| uptime() < time)
    }

    /// Campaigns, sends the new term to `elected`, and holds the term until `stop` completes. Then leaves the queue.
    pub(super) async fn run(
        mut self,
        elected: oneshot::Sender<Term>,
        stop: Stop,
    ) -> Result<(), Error> {
        let term = self.win(&stop).await;
        let end_handover = async {
            if let Some(handover) = self.handover {
                handover.end(&self.queue.client).await;
            }
        };
        join(self.hold_and_leave(term, elected, stop), end_handover).await.0
    }

    /// Holds `term`, if the campaign has led to one, and leaves the queue.
    async fn hold_and_leave(
        &self,
        term: Result<Option<Term>, Error>,
        elected: oneshot::Sender<Term>,
        stop: Stop,
    ) -> Result<(), Error> {
        if let Ok(Some(term)) = &term {
            // Ignore a failure to send. It means that the caller has given up, in which case `stop` has completed, too.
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

    /// Campaigns until a term begins. Returns `None` if `stop` completes first.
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
                Err(error) if self.is_retried(&error) => {
                    self.queue.client.pause_after(&error).await
                }
                Err(error) => return Err(error),
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Keeps a key in the queue until it is the oldest key and the predecessor has stopped. Returns the key's ticket
    /// and the TTL of its lease.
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
            let mut renewer = Renewer::new(client);
            while renewer.next(ttl, |session| lease::renew_at(client, session, id)).await.is_some()
            {
            }
        };
        let turn = async {
            loop {
                match self.follow_queue(id).await {
                    Ok(Some(ticket)) => return Ok((ticket, ttl)),
                    Ok(None) => sleep(RETRY_PAUSE).await,
                    Err(error) if self.is_retried(&error) => client.pause_after(&error).await,
                    Err(error) => return Err(error),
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
        self.find_predecessor(notice).await?;
        let mut blocker = Blocker::new(Awaited::Term(self.queue.term_lease));
        let mut watcher = self.queue.watch(revision);
        // The notice `Ended` is attached to the term lease. So once the notice is deleted, assume without a request
        // that the lease is gone. This is safe: if the lease does still exist, the grant in `begin_term` fails.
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
            let awaited =
                ahead.front().cloned().map_or(Awaited::Term(self.queue.term_lease), Awaited::Key);
            if blocker.awaited != awaited {
                blocker = Blocker::new(awaited);
            }
            if let Some(time) = self.give_up_at {
                let held = || Error::Held { blocker: blocker.describe() };
                patience = patience.min(time.checked_sub(uptime()).ok_or_else(held)?);
            }
            if ahead.is_empty() {
                let began = uptime();
                let client = &self.queue.client;
                Handover::show(&mut self.handover, client, &ticket.key, patience, self.ttl).await;
                patience = patience.saturating_sub(uptime() - began);
            }
            let events = tokio::select! {
                biased;
                response = watcher.next() => match response {
                    Ok(response) if !response.canceled => response.events,
                    _ => return Ok(None),
                },
                () = blocker.overlooked(&self.queue.client) => return Ok(None),
                () = sleep(patience) => continue,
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

    /// Updates what is known about the latest holder, after entering a queue that had `notice`.
    async fn find_predecessor(&mut self, notice: Option<Notice>) -> Result<(), Error> {
        if let Some(notice) = notice {
            self.predecessor = notice.into();
        } else if let Some(term) = lease::inspect(&self.queue.client, self.queue.term_lease).await?
        {
            self.predecessor = Predecessor::Running(term.granted.saturating_sub(TERM_MARGIN));
        } else if let Predecessor::Running(ttl) = self.predecessor {
            // Without its term lease, the holder cannot extend its deadline.
            self.predecessor = Predecessor::StoppedBy(uptime() + ttl);
        }
        Ok(())
    }

    /// Returns the [`uptime`] by which the predecessor's work will have stopped. Call this only after the predecessor's
    /// key is gone, because until then the predecessor can extend its deadline.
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

    /// Grants the term lease. Returns `None` if another candidate holds that lease, if this candidate's key is gone, or
    /// if the requests took so long that the lease already counts as lost.
    async fn begin_term(&self, ticket: Ticket, ttl: Duration) -> Result<Option<Term>, Error> {
        let Queue { client, term_lease, .. } = &self.queue;
        let sent = uptime();
        let grant = lease::grant_as(client, *term_lease, lease::seconds(ttl + TERM_MARGIN));
        let (granted, renewed) = join(grant, lease::renew(client, ticket.lease)).await;
        match granted {
            Err(error)
                if error
                    .status()
                    .is_some_and(|status| status.code() == Code::FailedPrecondition) =>
            {
                return Ok(None);
            }
            granted => granted?,
        };
        let begin = async {
            let expiry = Expiry::new(sent, renewed?.ok_or(Error::LeaseExpired)?.min(ttl));
            let mut revision = self.queue.find_alone(&ticket).await?;
            let is_announced = revision.is_none();
            if is_announced {
                revision = self.queue.post_began(&ticket, ttl).await?;
            }
            let revision = revision.filter(|_| expiry.loss().is_none());
            Ok(revision.map(|revision| Term { ticket, expiry, revision, is_announced }))
        };
        let term = begin.await;
        if !matches!(term, Ok(Some(_))) {
            self.end_term(&Expiry::new(sent, ttl)).await?;
        }
        term
    }

    /// Renews the key's lease and the term lease until `stop` completes or the lock is lost. Even after a loss, this
    /// returns only when `stop` completes.
    async fn hold(&self, term: &Term, stop: Stop) {
        let Term { ticket, expiry, .. } = term;
        let guard = async {
            expiry.maintain(&self.queue.client, |session| self.renew(session, term)).await;
            if expiry.loss() == Some(Loss::Revoked) {
                self.expire_if_unprotected(term).await;
            }
        };
        let hold = async {
            tokio::select! {
                _ = stop.clone() => {}
                _ = join(guard, self.watch_key(term)) => drop(stop.await),
            }
        };
        // If the removal fails, the notice is deleted when its lease ends.
        let tidy = async {
            if term.is_announced {
                self.queue.remove_notice(ticket).await.ok();
            }
        };
        join(hold, tidy).await;
    }

    /// Renews both leases. The TTL in the result is not positive if the key or its lease is gone.
    async fn renew(&self, session: Session, term: &Term) -> Result<LeaseKeepAliveResponse, Error> {
        let renew = |id| lease::renew_at(&self.queue.client, session.clone(), id);
        let (mut own, of_term) =
            try_join(renew(term.ticket.lease), renew(self.queue.term_lease)).await?;
        if own.ttl > 0 && of_term.ttl <= 0 {
            let is_held = self.replace_term_lease(&term.ticket, lease::duration(own.ttl)).await?;
            return Ok(LeaseKeepAliveResponse { ttl: if is_held { own.ttl } else { 0 }, ..own });
        }
        own.ttl = own.ttl.min(of_term.ttl - lease::seconds(TERM_MARGIN));
        // Read the key only after both renewals, and extend the deadline only if the key still exists. A successor
        // assumes that the deadline is never extended once the key is gone. The read also detects a deposed etcd leader
        // that still confirms renewals.
        if own.ttl > 0 && self.queue.find(&term.ticket).await?.is_none() {
            own.ttl = 0;
        }
        Ok(own)
    }

    /// Grants the term lease again. Every user may revoke it, because it has no key, but no successor can begin while the
    /// holder's key exists. Returns false if that key is gone.
    async fn replace_term_lease(&self, ticket: &Ticket, ttl: Duration) -> Result<bool, Error> {
        let Queue { client, term_lease, .. } = &self.queue;
        if self.queue.find(ticket).await?.is_none() {
            return Ok(false);
        }
        lease::grant_as(client, *term_lease, lease::seconds(ttl + TERM_MARGIN)).await?;
        // A candidate that has found no term lease assumes that the holder's deadline is final.
        let is_held = self.queue.post_began(ticket, ttl).await?.is_some();
        self.queue.remove_notice(ticket).await?;
        Ok(is_held)
    }

    /// Records the loss when the key is deleted, or has vanished in a restore from a backup.
    async fn watch_key(&self, term: &Term) {
        let Term { ticket, expiry, .. } = term;
        let mut watcher = self.queue.watch(term.revision);
        loop {
            if next_deletion(&mut watcher, &ticket.key).await.is_ok_and(|is_deleted| is_deleted) {
                return expiry.lose(Loss::Revoked);
            }
            sleep(RETRY_PAUSE).await;
            let found = loop {
                match self.queue.find(ticket).await {
                    Ok(found) => break found,
                    Err(error) => self.queue.client.pause_after(&error).await,
                }
            };
            let Some(revision) = found else { break };
            watcher = self.queue.watch(revision);
        }
        // If the watch cannot resume, the cluster may have been restored, and a successor may hold the term lease.
        let limit = self.queue.client.settings().probe_timeout;
        let resumed = timeout(limit, next_deletion(&mut watcher, &ticket.key)).await;
        expiry.lose(Loss::Revoked);
        if matches!(resumed, Ok(Err(_))) {
            expiry.expire();
        }
    }

    /// Sets the time left to zero once the key and the term lease are both gone: a successor could start at any time.
    async fn expire_if_unprotected(&self, term: &Term) {
        while !term.expiry.time_left().is_zero() {
            if matches!(self.has_term_lease().await, Ok(false))
                && matches!(self.queue.find(&term.ticket).await, Ok(None))
            {
                return term.expiry.expire();
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Confirms that the work has stopped, by posting a notice and revoking the term lease. Does nothing after the
    /// deadline, because the term lease may belong to a successor by then.
    async fn end_term(&self, expiry: &Expiry) -> Result<(), Error> {
        if expiry.time_left().is_zero() {
            return Ok(());
        }
        // Continue even if this fails. A missing notice only makes the successor wait longer. The timeouts keep both
        // requests from being retried after the deadline.
        let Ok(posted) = timeout(expiry.time_left(), self.queue.post_ended()).await else {
            return Ok(());
        };
        if expiry.time_left().is_zero() {
            return posted;
        }
        let revoke = lease::revoke(&self.queue.client, self.queue.term_lease);
        let Ok(revoked) = timeout(expiry.time_left(), revoke).await else { return posted };
        match posted.and(revoked) {
            Err(error) if !lease::is_gone(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// Waits for the deletion of `key`. Returns false if the watch breaks first.
async fn next_deletion(watcher: &mut Watcher, key: &Bytes) -> Result<bool, End> {
    let is_deletion = |event: &Event| {
        event.r#type() == EventType::Delete && event.kv.iter().any(|kv| kv.key == *key)
    };
    while let Some(response) = watcher.next_or_break().await? {
        if response.events.iter().any(is_deletion) {
            return Ok(true);
        }
    }
    Ok(false)
}
