//! Tracks whether this member has a live leader. A member that is the leader itself counts as having one while it is in
//! contact with a majority.
//!
//! openraft keeps reporting the last leader after that leader has fallen silent. Likewise, a leader that has lost its
//! majority keeps reporting itself. In both cases etcd reports no leader, and clients with the `require-leader` option
//! depend on that behaviour.

use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::clock;
use crate::tasks::watch;

/// When a leader was last heard from, and whether this member currently has a leader.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    last_request: Mutex<Instant>,
    has_leader: watch::Sender<bool>,
}

impl LeaderContact {
    pub(crate) fn new() -> Self {
        LeaderContact {
            last_request: Mutex::new(clock::now()),
            has_leader: watch::Sender::new(false),
        }
    }

    /// Records that a leader has sent a request.
    pub(crate) fn record(&self) {
        *self.last_request.lock() = clock::now();
    }

    /// Whether a leader has sent a request within the last `timeout`.
    pub(crate) fn is_recent(&self, timeout: Duration) -> bool {
        clock::now().saturating_duration_since(*self.last_request.lock()) <= timeout
    }

    pub(crate) fn publish(&self, has_leader: bool) {
        self.has_leader
            .send_if_modified(|before| std::mem::replace(before, has_leader) != has_leader);
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.has_leader.subscribe()
    }
}
