//! Yields the revisions of a prefix one by one, and continues after failovers, compactions and restores.
//!
//! After a restore from a backup, the cluster's history differs from the one that `sync` has seen. The cluster still
//! accepts a watch from any revision. To detect a restore, the keys at the last known revision are read again whenever
//! the watch breaks. If they are unchanged, the watch continues from that revision. Otherwise all keys are replaced
//! with the cluster's current keys.
//!
//! With `--latest`, all revisions up to the cluster's current one are merged into one update.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::raw::Refusal;
use quorate_client::raw::{Leader, Watcher, prefix_range};
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};
use quorate_proto::mvccpb::KeyValue;
use quorate_proto::mvccpb::event::EventType;
use tokio::time::{sleep, timeout, timeout_at};
use tonic::Code;

use super::files::Files;
use super::generation::Label;
use crate::client::pages::Pages;
use crate::client::{Client, Repeat, Session, now};
use crate::error::Error;
use crate::keys::past;

/// The pause after a failed attempt to connect.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a watch has ended, so that a member that ends every watch does not cause a busy loop.
const BREAK_PAUSE: Duration = Duration::from_millis(100);

/// With `--latest`, a watch that needs longer than this to catch up is abandoned, and all keys are read instead.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// A step to another revision.
#[derive(Clone)]
pub(super) struct Update {
    pub(super) label: Label,
    pub(super) keys: Keys,
}

/// The keys of an update.
#[derive(Clone)]
pub(super) enum Keys {
    /// All keys that exist, and the incarnation of their cluster if it has one.
    All { keys: BTreeMap<Bytes, KeyValue>, incarnation: Option<u64> },
    /// The keys that were written or deleted since the previous update.
    Changed(BTreeMap<Bytes, Option<KeyValue>>),
}

/// Reads and watches a prefix.
pub(super) struct Source<'a> {
    client: &'a Client,
    key: Bytes,
    range_end: Bytes,
    /// All changes up to this revision were returned or are in `pending`; 0 at the start.
    revision: i64,
    /// The last read of all keys. The watch may repeat the events up to its revision.
    loaded: Label,
    loaded_incarnation: Option<u64>,
    pending: VecDeque<Update>,
    watcher: Option<Watcher>,
    is_latest: bool,
    has_warned: bool,
}

impl<'a> Source<'a> {
    pub(super) fn new(client: &'a Client, prefix: &[u8], is_latest: bool) -> Self {
        let (key, range_end) = prefix_range(prefix);
        Self {
            client,
            key,
            range_end,
            revision: 0,
            loaded: Label::default(),
            loaded_incarnation: None,
            pending: VecDeque::new(),
            watcher: None,
            is_latest,
            has_warned: false,
        }
    }

    /// Reads all keys at the current revision.
    pub(super) async fn current(&self) -> Result<Update, Error> {
        let (revision, keys) = self.read(0).await?;
        let keys = Keys::All { keys, incarnation: self.incarnation() };
        Ok(Update { label: Label { revision, ..self.head().await? }, keys })
    }

    /// Reads all keys at `revision`; `None` if the cluster does not have that revision.
    pub(super) async fn past(
        &self,
        revision: i64,
    ) -> Result<Option<BTreeMap<Bytes, KeyValue>>, Error> {
        match self.read(revision).await {
            Err(error) if is_revision_missing(&error) => Ok(None),
            result => Ok(Some(result?.1)),
        }
    }

    /// Reads the [last proven settings](quorate_client::Client::proven_revision) of the cluster that `newest` is from;
    /// `None` if there are none, or they are no longer in the history.
    pub(super) async fn proven(&self, newest: &Update) -> Result<Option<Update>, Error> {
        let revision = self.client.explained(self.client.proven_revision(&self.key)).await?;
        let Some(revision) = revision else { return Ok(None) };
        let keys = match self.past(revision).await? {
            None => self.retained(revision).await?,
            keys => keys,
        };
        let incarnation = self.incarnation();
        let label = Label { revision, ..newest.label };
        Ok(keys.map(|keys| Update { label, keys: Keys::All { keys, incarnation } }))
    }

    /// Like [`Source::past`], from the history that a retention rule keeps.
    async fn retained(&self, revision: i64) -> Result<Option<BTreeMap<Bytes, KeyValue>>, Error> {
        let mut pages = past::Source::Retained.pages(self.client, self.request(revision));
        let mut keys = BTreeMap::new();
        loop {
            match pages.next().await {
                Ok(Some(page)) => keys.extend(page.into_iter().map(|kv| (kv.key.clone(), kv))),
                Ok(None) => return Ok(Some(keys)),
                // It was compacted, purged or evicted.
                Err(Error::Rpc(status)) if status.code() == Code::OutOfRange => return Ok(None),
                Err(error) if past::is_unsupported(&error) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    }

    /// Like [`Source::next`], but returns all keys, and has no deadline.
    pub(super) async fn start_over(&mut self, files: &Files) -> Result<Update, Error> {
        debug_assert!(self.is_latest, "otherwise the watch would resume");
        self.watcher = None;
        self.pending.clear();
        loop {
            if let Some(update) = self.next(files, now()).await? {
                return Ok(update);
            }
        }
    }

    /// Makes `update`, which was the last one, the next one again.
    pub(super) fn put_back(&mut self, update: Update) {
        self.pending.push_front(update);
    }

    /// Waits for the next update, or returns `None` after `deadline`. The deadline does not interrupt a read, which
    /// might then never finish. `files` must reflect all earlier updates. Fails only if retrying cannot help.
    pub(super) async fn next(
        &mut self,
        files: &Files,
        deadline: Instant,
    ) -> Result<Option<Update>, Error> {
        loop {
            if let Some(update) = self.pending.pop_front() {
                return Ok(Some(update));
            }
            if self.watcher.is_none() {
                self.try_connect(files).await?;
                if self.watcher.is_none() && deadline <= now() {
                    return Ok(None);
                }
                continue;
            }
            let received = timeout_at(deadline.into(), self.receive()).await;
            let Ok(mut is_intact) = received else { return Ok(None) };
            if self.is_latest && !self.pending.is_empty() {
                is_intact = timeout(CATCH_UP_TIMEOUT, self.catch_up()).await.unwrap_or(false);
            }
            if !is_intact {
                // If the cause is permanent, such as a revoked permission, the next connection reports it.
                self.watcher = None;
                self.pending.clear();
                sleep(BREAK_PAUSE).await;
            }
        }
    }

    /// Takes one response of the watch. Returns false if the watch has broken. Cancel-safe.
    async fn receive(&mut self) -> bool {
        let Some(watcher) = &mut self.watcher else { return false };
        match watcher.next_or_break().await {
            Ok(Some(response)) if !response.canceled => self.take(response),
            _ => return false,
        }
        true
    }

    /// Takes the responses up to the cluster's current revision, and returns whether it got there. Taking only those
    /// that have arrived would leave a backlog in the network or in the member.
    async fn catch_up(&mut self) -> bool {
        let Ok(head) = self.head().await else { return false };
        while self.revision < head.revision {
            // The last revisions may have no events for this prefix. A member ignores the request during a backlog.
            self.watcher.iter_mut().for_each(Watcher::request_progress);
            if !self.receive().await {
                return false;
            }
        }
        true
    }

    /// Adds the events of a response to the pending updates.
    fn take(&mut self, response: WatchResponse) {
        if response.events.is_empty() {
            self.revision = self.revision.max(response.header.map_or(0, |header| header.revision));
        }
        for event in response.events {
            let is_put = event.r#type() == EventType::Put;
            let Some(kv) = event.kv.filter(|kv| kv.mod_revision > self.loaded.revision) else {
                continue;
            };
            self.revision = kv.mod_revision;
            let last = self.pending.back();
            if last.is_none_or(|last| !self.is_latest && last.label.revision < self.revision) {
                self.pending
                    .push_back(Update { label: self.loaded, keys: Keys::Changed(BTreeMap::new()) });
            }
            if let Some(Update { label, keys: Keys::Changed(changes) }) = self.pending.back_mut() {
                label.revision = self.revision;
                changes.insert(kv.key.clone(), is_put.then_some(kv));
            }
        }
    }

    /// Makes one attempt to connect, and pauses after a temporary failure.
    async fn try_connect(&mut self, files: &Files) -> Result<(), Error> {
        match self.connect(files).await {
            Err(error) if is_permanent(&error) => return Err(error),
            Err(error) => {
                if !std::mem::replace(&mut self.has_warned, true) {
                    eprintln!("Warning: cannot read the keys, retrying: {error}");
                }
                sleep(RETRY_PAUSE).await;
            }
            Ok(()) => {
                if std::mem::take(&mut self.has_warned) {
                    eprintln!("The cluster is available again.");
                }
            }
        }
        Ok(())
    }

    /// Resumes the watch, or starts over with all keys. The watch is always started before the keys are read. If the
    /// cluster is restored between the two steps, the watch then breaks, so the restore cannot go unnoticed.
    async fn connect(&mut self, files: &Files) -> Result<(), Error> {
        if self.revision > 0 && !self.is_latest {
            let watcher = self.watch(self.revision + 1).await?;
            let past = self.past(self.revision).await?;
            if let Some(keys) =
                past.filter(|keys| files.equals(keys.values().map(|kv| (&kv.key, &kv.value))))
            {
                // A restored cluster can have the same history under other ids.
                let label = Label { revision: self.revision, ..self.head().await? };
                let incarnation = self.incarnation();
                if label.source != self.loaded.source || incarnation != self.loaded_incarnation {
                    self.pending.push_back(Update { label, keys: Keys::All { keys, incarnation } });
                    self.loaded_incarnation = incarnation;
                }
                (self.loaded, self.watcher) = (label, Some(watcher));
                return Ok(());
            }
        }
        let watcher = self.watch(0).await?;
        let update = self.current().await?;
        (self.loaded, self.revision) = (update.label, update.label.revision);
        if let Keys::All { incarnation, .. } = update.keys {
            self.loaded_incarnation = incarnation;
        }
        self.pending.push_back(update);
        self.watcher = Some(watcher);
        Ok(())
    }

    /// The label of the cluster's current state.
    async fn head(&self) -> Result<Label, Error> {
        let request =
            RangeRequest { key: self.key.clone(), count_only: true, ..RangeRequest::default() };
        let call = |session: Session, request| async move {
            KvClient::new(session.channel).range(request).await
        };
        let header =
            self.client.call(Repeat::Safe, &request, call).await?.header.unwrap_or_default();
        let source = crc32c::crc32c(&[&header.cluster_id.to_be_bytes(), &self.key[..]].concat());
        Ok(Label { revision: header.revision, source })
    }

    /// The id that changes when the cluster is formed again. etcd has none.
    pub(super) fn incarnation(&self) -> Option<u64> {
        self.client.cluster()?.incarnation
    }

    async fn watch(&self, start_revision: i64) -> Result<Watcher, Error> {
        let request = WatchCreateRequest {
            key: self.key.clone(),
            range_end: self.range_end.clone(),
            start_revision,
            // Progress notifications advance the watch's revision while the prefix is idle. Otherwise the revision from
            // which to resume would eventually be compacted.
            progress_notify: true,
            ..WatchCreateRequest::default()
        };
        let mut watcher = Watcher::new(self.client, request, Leader::Optional);
        let started = self.client.within_timeout(watcher.start()).await;
        if let Err(Error::General(_)) = started {
            // The member gave its reason for refusing the watch only as text. Send a read, which fails for the same
            // reason but returns a status code.
            self.read(0).await?;
        }
        started.map(|()| watcher)
    }

    /// Reads the keys at `revision`, or at the current revision if it is 0. Also returns the revision that was read.
    async fn read(&self, revision: i64) -> Result<(i64, BTreeMap<Bytes, KeyValue>), Error> {
        let mut pages = Pages::new(self.client, self.request(revision));
        let mut keys = BTreeMap::new();
        while let Some(page) = pages.next().await? {
            keys.extend(page.into_iter().map(|kv| (kv.key.clone(), kv)));
        }
        Ok((pages.revision(), keys))
    }

    fn request(&self, revision: i64) -> RangeRequest {
        let (key, range_end) = (self.key.clone(), self.range_end.clone());
        RangeRequest { key, range_end, revision, ..RangeRequest::default() }
    }
}

/// Whether a revision was compacted, or has not been reached.
fn is_revision_missing(error: &Error) -> bool {
    error.is(Refusal::Compacted) || error.is(Refusal::FutureRevision)
}

/// Whether the cluster refuses the client itself, for example because of a wrong password or a missing permission.
pub(super) fn is_permanent(error: &Error) -> bool {
    match error {
        Error::Connection(error) => is_permanent(error),
        Error::Rpc(status) => matches!(
            status.code(),
            Code::InvalidArgument
                | Code::PermissionDenied
                | Code::Unauthenticated
                | Code::Unimplemented
        ),
        _ => false,
    }
}
