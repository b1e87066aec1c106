//! Yields the revisions of a prefix one by one, and continues after failovers, compactions and restores.
//!
//! After a restore from a backup, the cluster's history differs from the one that `sync` has seen. The cluster still
//! accepts a watch from any revision. To detect a restore, the keys at the last known revision are read again whenever
//! the watch breaks. If they are unchanged, the watch continues from that revision. Otherwise all keys are replaced
//! with the cluster's current keys.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_client::raw::{Leader, Watcher, prefix_range};
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};
use quorate_proto::mvccpb::event::EventType;
use tokio::time::sleep;
use tonic::Code;

use super::files::{Change, Files};
use crate::client::Client;
use crate::client::pages::Pages;
use crate::error::Error;

/// The pause after a failed attempt to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// The pause after a watch has ended, so that a member that ends every watch does not cause a busy loop.
const BREAK_PAUSE: Duration = Duration::from_millis(100);

/// A step to another revision.
pub(super) struct Update {
    pub(super) revision: i64,
    pub(super) keys: Keys,
}

/// The keys of an update.
pub(super) enum Keys {
    /// All keys that exist.
    All(BTreeMap<Bytes, Bytes>),
    /// The keys that the revision wrote or deleted.
    Changed(Vec<Change>),
}

/// Reads and watches a prefix.
pub(super) struct Source<'a> {
    client: &'a Client,
    key: Bytes,
    range_end: Bytes,
    /// All changes up to this revision were returned or are in `pending`; 0 at the start.
    revision: i64,
    pending: VecDeque<Update>,
    watcher: Option<Watcher>,
}

impl<'a> Source<'a> {
    pub(super) fn new(client: &'a Client, prefix: &[u8]) -> Self {
        let (key, range_end) = prefix_range(prefix);
        Self { client, key, range_end, revision: 0, pending: VecDeque::new(), watcher: None }
    }

    /// Reads all keys at the current revision.
    pub(super) async fn current(&self) -> Result<Update, Error> {
        let (revision, keys) = self.read(0).await?;
        Ok(Update { revision, keys: Keys::All(keys) })
    }

    /// Waits for the next update. `files` must reflect all earlier updates. Fails only if retrying cannot help.
    pub(super) async fn next(&mut self, files: &Files) -> Result<Update, Error> {
        loop {
            if let Some(update) = self.pending.pop_front() {
                return Ok(update);
            }
            let Some(watcher) = &mut self.watcher else {
                self.connect_with_retries(files).await?;
                continue;
            };
            match watcher.next_or_break().await {
                Ok(Some(response)) if !response.canceled => self.take(response),
                // If the cause is permanent, such as a revoked permission, the next connection reports it.
                _ => {
                    self.watcher = None;
                    sleep(BREAK_PAUSE).await;
                }
            }
        }
    }

    /// Splits a response into its revisions.
    fn take(&mut self, response: WatchResponse) {
        if response.events.is_empty() {
            self.revision = self.revision.max(response.header.map_or(0, |header| header.revision));
        }
        let known = self.revision;
        for event in response.events {
            let is_put = event.r#type() == EventType::Put;
            let Some(kv) = event.kv.filter(|kv| kv.mod_revision > known) else { continue };
            if kv.mod_revision > self.revision {
                self.revision = kv.mod_revision;
                self.pending
                    .push_back(Update { revision: self.revision, keys: Keys::Changed(Vec::new()) });
            }
            if let Some(Update { keys: Keys::Changed(changes), .. }) = self.pending.back_mut() {
                changes.push((kv.key, is_put.then_some(kv.value)));
            }
        }
    }

    async fn connect_with_retries(&mut self, files: &Files) -> Result<(), Error> {
        let mut has_warned = false;
        while let Err(error) = self.connect(files).await {
            if is_permanent(&error) {
                return Err(error);
            }
            if !std::mem::replace(&mut has_warned, true) {
                eprintln!("Warning: cannot read the keys, retrying: {error}");
            }
            sleep(RETRY_PAUSE).await;
        }
        if has_warned {
            eprintln!("The cluster is available again.");
        }
        Ok(())
    }

    /// Resumes the watch, or starts over with all keys. The watch is always started before the keys are read. If the
    /// cluster is restored between the two steps, the watch then breaks, so the restore cannot go unnoticed.
    async fn connect(&mut self, files: &Files) -> Result<(), Error> {
        if self.revision > 0 {
            let watcher = self.watch(self.revision + 1).await?;
            match self.read(self.revision).await {
                Ok((_, keys)) if files.equals(&keys) => {
                    self.watcher = Some(watcher);
                    return Ok(());
                }
                Err(error) if !is_revision_missing(&error) => return Err(error),
                _ => {}
            }
        }
        let watcher = self.watch(0).await?;
        let update = self.current().await?;
        self.revision = update.revision;
        self.pending.push_back(update);
        self.watcher = Some(watcher);
        Ok(())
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
    async fn read(&self, revision: i64) -> Result<(i64, BTreeMap<Bytes, Bytes>), Error> {
        let (key, range_end) = (self.key.clone(), self.range_end.clone());
        let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
        let mut pages = Pages::new(self.client, request);
        let mut keys = BTreeMap::new();
        while let Some(page) = pages.next().await? {
            keys.extend(page.into_iter().map(|kv| (kv.key, kv.value)));
        }
        Ok((pages.revision(), keys))
    }
}

/// Whether a revision was compacted, or has not been reached.
fn is_revision_missing(error: &Error) -> bool {
    matches!(error, Error::Rpc(status) if status.message().contains("required revision"))
}

/// Whether the cluster refuses the client itself, for example because of a wrong password or a missing permission.
fn is_permanent(error: &Error) -> bool {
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
