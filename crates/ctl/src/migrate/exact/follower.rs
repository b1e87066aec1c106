//! Brings the events and the compactions of the source to the copy.
//!
//! The follower keeps no position of its own: whenever its watch breaks, it asks the copy where to continue. The copy
//! skips the events that it has, so several followers can run at once.

use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use prost::Message;
use quorate_client::raw::Refusal;
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::quorate::operate::copy_change::Change;
use tokio::sync::{Mutex, watch};
use tokio::time::{sleep, timeout};
use tonic::{Status, Streaming};

use super::batch::{Batch, Part};
use super::cluster::RETRY_PAUSE;
use super::sides::{NEW_COPY, Progress, Sides, compacted, other_history};
use super::stream::{self, Response};
use super::users::Gate;
use crate::client::Session;
use crate::error::Error;

/// How often the source is asked for its revision and its compactions.
pub(super) const POLL: Duration = Duration::from_millis(500);

/// A watch is opened again if it is silent for this long although the source is ahead. The time doubles while that does
/// not help, because the member may be preparing a large response.
const SILENCE_MAX: Duration = Duration::from_secs(3);

/// Keeps a copy up to date while [`Follower::during`] runs.
pub(super) struct Follower<'a> {
    pub(super) sides: &'a Sides,
    /// A revision that the copy has reached.
    copied: watch::Sender<i64>,
    /// The latest known revision of the source.
    latest: Cell<i64>,
    /// The compact revision of the copy. A comparison holds the lock, because the hashes depend on it.
    pub(super) compact_revision: Mutex<i64>,
    /// The key of the latest event.
    witness: RefCell<Option<Bytes>>,
    /// Fragments are requested until the copy has this revision.
    fragments_until: Cell<i64>,
    silence_max: Cell<Duration>,
    /// The last revision before the latest gap in a watch.
    gap_after: Cell<Option<i64>>,
    /// Whether events have to pass the gate.
    pub(super) checks_users: Cell<bool>,
    gate: Gate,
}

impl<'a> Follower<'a> {
    pub(super) fn new(sides: &'a Sides, progress: &Progress, checks_users: bool) -> Follower<'a> {
        Follower {
            sides,
            copied: watch::Sender::new(progress.revision),
            latest: Cell::new(progress.revision),
            compact_revision: Mutex::new(progress.compact_revision),
            witness: RefCell::new(None),
            fragments_until: Cell::new(0),
            silence_max: Cell::new(SILENCE_MAX),
            gap_after: Cell::new(None),
            checks_users: Cell::new(checks_users),
            gate: Gate::new(),
        }
    }

    /// Follows the source until `work` has finished.
    pub(super) async fn during<R>(
        &self,
        work: impl Future<Output = Result<R, Error>>,
    ) -> Result<R, Error> {
        beside(self.run(), work).await
    }

    /// Follows the source until that fails.
    pub(super) fn run(&self) -> LocalBoxFuture<'_, Error> {
        Box::pin(async {
            tokio::select! {
                biased;
                Err(error) = self.copy_events().boxed_local() => error,
                Err(error) = self.poll().boxed_local() => error,
            }
        })
    }

    /// Waits until the copy has `revision`, which the source has reached.
    pub(super) async fn reach(&self, revision: i64) {
        self.latest.update(|latest| latest.max(revision));
        // The sender lives as long as `self`.
        drop(self.copied.subscribe().wait_for(|copied| *copied >= revision).await);
    }

    /// Waits until the copy has every write that the source has acknowledged so far. Returns that revision.
    pub(super) async fn catch_up(&self) -> Result<i64, Error> {
        let revision = self.sides.source_revision().await?;
        self.reach(revision).await;
        Ok(revision)
    }

    /// A revision that the copy has reached.
    pub(super) fn copied(&self) -> i64 {
        *self.copied.borrow()
    }

    /// Repeats the compactions of the source, as far as the copy has come.
    pub(super) async fn follow_compaction(&self) -> Result<(), Error> {
        let mut known = self.compact_revision.lock().await;
        let copied = self.copied();
        let latest = self.sides.source_revision().await?;
        if latest < copied {
            return Err(other_history(&format!(
                "it is at revision {latest}, and the copy at {copied}"
            )));
        }
        self.latest.update(|known| known.max(latest));
        let revision = self.sides.source.compact_revision(*known, copied).await?;
        if revision == *known {
            return Ok(());
        }
        // If old releases of etcd compact while a watch catches up, it can miss the deletions of that very revision.
        if !self.sides.have_same_keys(revision).await? {
            return Err(Error::Hinted {
                text: format!(
                    "the keys of the copy differ from those of the source at revision {revision}"
                ),
                hint: format!(
                    "The source may have compacted a deletion before it was copied. {NEW_COPY}"
                ),
            });
        }
        self.sides.change(0, Change::CompactRevision(revision)).await?;
        *known = revision;
        Ok(())
    }

    async fn poll(&self) -> Result<Infallible, Error> {
        loop {
            sleep(POLL).await;
            self.follow_compaction().await?;
            // An open watch falls behind, too, if the copy is slow or was down.
            self.sides.check_backlog(self.latest.get() - self.copied())?;
        }
    }

    async fn copy_events(&self) -> Result<Infallible, Error> {
        let source = &self.sides.source;
        loop {
            let witness = self.witness.borrow().clone();
            let revision = self.sides.check_continuity(witness).await?.revision;
            self.copied.send_modify(|copied| *copied = revision.max(*copied));
            let Some(session) = self.session().await else { continue };
            let fragments = revision < self.fragments_until.get();
            let opening = stream::open(&session, revision + 1, fragments);
            let ended = match timeout(source.flags.command_timeout, opening).await {
                Ok(Ok(responses)) => self.copy_stream(responses, revision, fragments).await?,
                Ok(Err(status)) => Some(status),
                Err(_) => Some(Status::unavailable("the watch was not created in time")),
            };
            match ended {
                Some(status) if stream::is_too_large(&status) && !fragments => {
                    self.fragments_until.set(self.sides.source_revision().await?);
                }
                Some(status) => {
                    // Prefer another member. This waits for a connection, which the next read does, too.
                    source.client.session(Some(&session)).now_or_never();
                    match Refusal::InvalidToken.is(&status) {
                        // The token has expired, and the next read logs in again.
                        true => sleep(RETRY_PAUSE).await,
                        false => source.pause_after(quorate_client::Error::Rpc(status)).await?,
                    }
                }
                None => {}
            }
        }
    }

    /// The session for the next watch; `None` if no member is available.
    async fn session(&self) -> Option<Session> {
        let source = &self.sides.source;
        match self.sides.backlog.is_large() {
            true => source.session_for_scan().await.ok(),
            false => {
                timeout(source.flags.command_timeout, source.client.session(None)).await.ok()?.ok()
            }
        }
    }

    /// Copies the events after `revision` until the stream fails, or has to be opened again for another reason.
    async fn copy_stream(
        &self,
        mut responses: Streaming<Response>,
        revision: i64,
        has_fragments: bool,
    ) -> Result<Option<Status>, Error> {
        let mut batch = Batch::after(revision);
        let mut is_in_revision = false;
        loop {
            // Everything that has arrived while the copy was busy goes into one request.
            let received = match responses.message().now_or_never() {
                Some(received) => received,
                None if is_in_revision => self.receive(&mut responses, batch.revision() - 1).await,
                None => {
                    self.send(batch.finish()).await?;
                    if has_fragments && batch.revision() >= self.fragments_until.get() {
                        return Ok(None);
                    }
                    self.receive(&mut responses, batch.revision()).await
                }
            };
            let response = match received {
                Ok(Some(response)) if !response.canceled => response,
                ended => {
                    // The source may have compacted these events by now.
                    if !is_in_revision {
                        self.send(batch.finish()).await?;
                    }
                    return Ok(Some(ended.map_or_else(|status| status, reason_of_end)));
                }
            };
            self.sides.check_origin(&response.header.unwrap_or_default())?;
            is_in_revision = response.fragment;
            if !self.add(response, &mut batch).await? {
                return self.skipped(batch.revision()).map(|()| None);
            }
        }
    }

    /// Waits for the next response, unless the member keeps back the events after `revision`.
    async fn receive(
        &self,
        responses: &mut Streaming<Response>,
        revision: i64,
    ) -> Result<Option<Response>, Status> {
        loop {
            let is_behind = self.latest.get() > revision;
            let wait = if is_behind { self.silence_max.get() } else { POLL };
            match timeout(wait, responses.message()).await {
                Ok(received) => return received,
                Err(_) if is_behind => {
                    self.silence_max.set(wait * 2);
                    return Err(Status::unavailable("its watch reports no events"));
                }
                Err(_) => {}
            }
        }
    }

    /// Notes that the watch has skipped the revision after `revision`. Another command may have copied that in time, so
    /// this fails only if the next watch has the same gap.
    fn skipped(&self, revision: i64) -> Result<(), Error> {
        match self.gap_after.replace(Some(revision)) == Some(revision) {
            true => Err(compacted(self.copied())),
            false => Ok(()),
        }
    }

    /// Adds the events of `response` to `batch`. Returns false if a revision is missing.
    async fn add(&self, response: Response, batch: &mut Batch) -> Result<bool, Error> {
        let mut last_key = None;
        for event in response.events {
            let pair = KeyValue::decode(event.pair.clone());
            let pair = pair.map_err(|error| Error::General(format!("the source: {error}")))?;
            if !batch.is_continued_by(pair.mod_revision) {
                return self.send(batch.finish()).await.map(|()| false);
            }
            self.send(batch.push(pair.mod_revision, &event.pair)).await?;
            last_key = Some(pair.key);
        }
        if let Some(key) = last_key {
            // Copy the key, or it would keep the whole response in memory.
            self.witness.replace(Some(Bytes::copy_from_slice(&key)));
            if !response.fragment {
                self.silence_max.set(SILENCE_MAX);
            }
        }
        Ok(true)
    }

    /// Sends `part` until the copy has all of it. One log entry may not have room for that.
    async fn send(&self, part: Option<Part>) -> Result<(), Error> {
        let Some(Part { events, end }) = part else { return Ok(()) };
        if self.checks_users.get() {
            self.gate.admit(self.sides, end.0 + i64::from(events.continues)).await?;
        }
        loop {
            let reached = self.sides.change(0, Change::Events(events.clone())).await?;
            let reached = reached.expect("events belong to no attempt");
            self.copied.send_modify(|copied| *copied = reached.0.max(*copied));
            if reached >= end {
                return Ok(());
            }
        }
    }
}

/// Runs `work`, unless the future of [`Follower::run`] fails first.
pub(super) async fn beside<R>(
    following: impl Future<Output = Error>,
    work: impl Future<Output = Result<R, Error>>,
) -> Result<R, Error> {
    tokio::select! {
        biased;
        result = work => result,
        error = following => Err(error),
    }
}

/// Why a stream has ended with `last`. If the cause is a compaction, the check before the next stream reports it.
fn reason_of_end(last: Option<Response>) -> Status {
    let reason = last.map(|response| response.cancel_reason).unwrap_or_default();
    // etcd formats a status as the reason.
    match reason.split_once(" desc = ").map_or(&reason[..], |(_, message)| message) {
        "" => Status::unavailable("its watch has ended"),
        message if Refusal::PermissionDenied.matches(message) => Status::permission_denied(message),
        message => Status::unavailable(message),
    }
}
