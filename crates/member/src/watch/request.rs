//! A request to create a watcher, and its result.

use quorate_state::EventKind;

use super::group::Keys;

/// A request to create a watcher.
#[derive(Debug, Clone)]
pub struct WatchRequest {
    /// The id that the client requested; 0 for an automatic one.
    pub id: i64,
    /// The keys to watch; `None` if the requested range is empty.
    pub keys: Option<Keys>,
    /// The first revision to deliver; 0 means the revision after the current revision.
    pub start_revision: i64,
    pub(super) options: WatchOptions,
    pub(super) may_replay: bool,
}

/// Options of a watch request.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct WatchOptions {
    pub(super) no_put: bool,
    pub(super) no_delete: bool,
    pub(super) prev_kv: bool,
    pub(super) progress_notify: bool,
    pub(super) fragment: bool,
}

impl WatchOptions {
    pub(super) fn passes(self, kind: EventKind) -> bool {
        match kind {
            EventKind::Put => !self.no_put,
            EventKind::Delete => !self.no_delete,
        }
    }
}

impl WatchRequest {
    /// Watches `keys` from `start_revision` on.
    pub fn new(keys: Option<Keys>, start_revision: i64) -> Self {
        WatchRequest {
            id: 0,
            keys,
            start_revision,
            options: WatchOptions::default(),
            may_replay: false,
        }
    }

    /// Looks for the first events in the retained history, if the start revision is compacted.
    #[must_use]
    pub fn with_replay(mut self, may_replay: bool) -> Self {
        self.may_replay = may_replay;
        self
    }

    /// Requests a specific id.
    #[must_use]
    pub fn with_id(mut self, id: i64) -> Self {
        self.id = id;
        self
    }

    /// Filters out puts or deletes.
    #[must_use]
    pub fn without(mut self, puts: bool, deletes: bool) -> Self {
        self.options.no_put = puts;
        self.options.no_delete = deletes;
        self
    }

    /// Includes previous pairs.
    #[must_use]
    pub fn with_prev_kv(mut self, wanted: bool) -> Self {
        self.options.prev_kv = wanted;
        self
    }

    /// Sends progress at each [tick](super::WatchStream::tick) if there were no events since the previous tick.
    #[must_use]
    pub fn with_progress(mut self, wanted: bool) -> Self {
        self.options.progress_notify = wanted;
        self
    }

    /// Allows a delivery to be split into several responses.
    #[must_use]
    pub fn with_fragments(mut self, wanted: bool) -> Self {
        self.options.fragment = wanted;
        self
    }
}

/// Revisions of the state when a watcher is created.
#[derive(Debug, Clone, Copy)]
pub struct Revisions {
    /// The current revision.
    pub current: i64,
    /// The compact revision.
    pub compact: i64,
}

/// The result of creating a watcher.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Created {
    /// The watcher's id on the stream.
    pub id: i64,
    /// The store's revision at that time.
    pub revision: i64,
}

/// Why a watcher cannot be created. The texts are etcd's.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum CreateError {
    /// The start revision is negative.
    #[error("etcdserver: mvcc: required revision has been compacted")]
    Compacted,
    /// The id is in use on the stream.
    #[error("mvcc: duplicate watch ID provided on the WatchStream")]
    DuplicateId,
    /// The range is empty.
    #[error("mvcc: watcher range is empty")]
    EmptyRange,
}
