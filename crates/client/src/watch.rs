//! Watches that return whole revisions, each exactly once and in order, even if members fail.

use std::collections::VecDeque;

use bytes::Bytes;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, StreamExt};
use quorate_proto::etcdserverpb::{RangeRequest, WatchCreateRequest, WatchResponse};
use quorate_proto::mvccpb;
use quorate_proto::mvccpb::event::EventType;

use crate::client::Client;
use crate::error::Error;
use crate::key_value::{KeyValue, bytes};
use crate::range::prefix_range;
use crate::watcher::{End, Leader, Watcher};

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// The key was created or overwritten.
    Put {
        /// Its new state.
        kv: KeyValue,
        /// The previous state of the key, if the key existed. Set only with [`WatchBuilder::with_previous`].
        previous: Option<KeyValue>,
    },
    /// The key was deleted, or its lease has ended.
    Delete {
        /// The key.
        key: Bytes,
        /// The last state of the key. Set only with [`WatchBuilder::with_previous`].
        previous: Option<KeyValue>,
    },
}

/// All changes that one revision made to the watched keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changes {
    /// The revision.
    pub revision: i64,
    /// At least one event; several if a transaction or a deletion changed several keys.
    pub events: Vec<Event>,
}

/// The options of a watch. Await it to start the watch.
#[derive(Clone, Debug)]
#[must_use = "a watch does not start until it is awaited"]
pub struct WatchBuilder {
    client: Client,
    request: WatchCreateRequest,
}

/// A running watch. Dropping it ends the watch.
///
/// The watch continues on another member if the current member fails, hangs or loses contact with the majority. While
/// no member is available, the watch waits.
#[derive(Debug)]
pub struct Watch {
    watcher: Watcher,
    /// Revisions of the last response that were not returned yet.
    received: VecDeque<Changes>,
    revision: i64,
    ended: Option<Error>,
}

impl Client {
    /// Watches one key. Once the watch has started, it reports every later change.
    pub fn watch(&self, key: impl AsRef<[u8]>) -> WatchBuilder {
        let request = WatchCreateRequest { key: bytes(key), ..WatchCreateRequest::default() };
        WatchBuilder { client: self.clone(), request }
    }

    /// Watches all keys that begin with `prefix`. If you only want to keep a copy of these keys, [`Client::view`] is
    /// simpler.
    pub fn watch_prefix(&self, prefix: impl AsRef<[u8]>) -> WatchBuilder {
        let (key, range_end) = prefix_range(prefix.as_ref());
        let request = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
        WatchBuilder { client: self.clone(), request }
    }
}

impl WatchBuilder {
    /// Starts with the changes of `revision`, which may be in the past. 0 means the next revision.
    pub fn from_revision(mut self, revision: i64) -> Self {
        self.request.start_revision = revision.max(0);
        self
    }

    /// Adds the previous state of the key to each event, unless that state was compacted.
    pub fn with_previous(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    /// `is_after_read` is explained at [`Watcher::after_read`].
    pub(crate) async fn start(self, mut is_after_read: bool) -> Result<Watch, Error> {
        let Self { client, mut request } = self;
        if request.start_revision == 0 {
            // Get the start revision with a linearizable read. Otherwise a lagging member would report writes that were
            // acknowledged before the watch started.
            let key = request.key.clone();
            let read = RangeRequest { key, count_only: true, ..RangeRequest::default() };
            let header = client.range(&read).await?.header.unwrap_or_default();
            request.start_revision = header.revision + 1;
            is_after_read = true;
        }
        let revision = request.start_revision - 1;
        let mut watcher = Watcher::new(&client, request, Leader::Optional).showing_progress();
        if is_after_read {
            watcher = watcher.after_read();
        }
        client.within_timeout(watcher.start()).await?;
        Ok(Watch { watcher, received: VecDeque::new(), revision, ended: None })
    }
}

impl IntoFuture for WatchBuilder {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        self.start(false).boxed()
    }
}

impl Watch {
    /// Waits for the next revision that changes a watched key. Cancel-safe.
    ///
    /// An error ends the watch, and later calls return the same error. After [`Error::Compacted`] or
    /// [`Error::HistoryChanged`], read the keys again and watch from the revision after that read.
    pub async fn next(&mut self) -> Result<Changes, Error> {
        loop {
            if let Some(changes) = self.next_or_break().await? {
                return Ok(changes);
            }
        }
    }

    /// Like [`Watch::next`], but returns `None` when the stream breaks.
    pub(crate) async fn next_or_break(&mut self) -> Result<Option<Changes>, Error> {
        loop {
            if let Some(changes) = self.next_received() {
                return Ok(Some(changes));
            }
            if let Some(error) = &self.ended {
                return Err(error.clone());
            }
            let Some(response) = self.watcher.next_or_break().await.transpose() else {
                return Ok(None);
            };
            self.ended = self.receive(response).err();
        }
    }

    /// Waits for a new stream after a break.
    pub(crate) async fn resume(&mut self) -> Result<(), Error> {
        self.watcher.start().await
    }

    /// The revision up to which all changes were returned. To continue with a new watch, start at the next revision.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// Converts the watch to a stream, which ends after its first error.
    pub fn into_stream(self) -> BoxStream<'static, Result<Changes, Error>> {
        let step = async |watch: Option<Watch>| {
            let mut watch = watch?;
            let next = watch.next().await;
            let watch = next.is_ok().then_some(watch);
            Some((next, watch))
        };
        stream::unfold(Some(self), step).fuse().boxed()
    }

    /// The next revision, if it has already arrived.
    pub(crate) fn next_received(&mut self) -> Option<Changes> {
        let changes = self.received.pop_front()?;
        self.revision = changes.revision;
        Some(changes)
    }

    /// Splits a response into revisions. Members never spread a revision over several responses.
    fn receive(&mut self, response: Result<WatchResponse, End>) -> Result<(), Error> {
        let response = response.map_err(|end| match end {
            End::Failed(error) => error,
            End::Canceled => Error::WatchCanceled(self.watcher.cancel_reason.clone()),
        })?;
        if response.compact_revision != 0 {
            return Err(Error::Compacted { revision: response.compact_revision });
        }
        if response.events.is_empty() {
            self.revision = self.revision.max(response.header.unwrap_or_default().revision);
        }
        for event in response.events {
            let revision = event.kv.as_ref().map_or(0, |kv| kv.mod_revision);
            match self.received.back_mut() {
                Some(last) if last.revision == revision => last.events.push(event.into()),
                _ => self.received.push_back(Changes { revision, events: vec![event.into()] }),
            }
        }
        Ok(())
    }
}

impl Event {
    /// The key that changed.
    pub fn key(&self) -> &Bytes {
        match self {
            Self::Put { kv, .. } => &kv.key,
            Self::Delete { key, .. } => key,
        }
    }
}

impl From<mvccpb::Event> for Event {
    fn from(event: mvccpb::Event) -> Self {
        let kind = event.r#type();
        let (kv, previous) = (event.kv.unwrap_or_default(), event.prev_kv.map(KeyValue::from));
        match kind {
            EventType::Put => Self::Put { kv: kv.into(), previous },
            EventType::Delete => Self::Delete { key: kv.key, previous },
        }
    }
}
