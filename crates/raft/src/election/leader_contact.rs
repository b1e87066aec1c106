//! Tracks whether this member has a live leader. A member that is the leader itself counts as having one while it is in
//! contact with a majority.
//!
//! openraft keeps reporting the last leader after that leader has fallen silent. Likewise, a leader that has lost its
//! majority keeps reporting itself. In both cases etcd reports no leader, and clients with the `require-leader` option
//! depend on that behaviour.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_tasks::{clock, watch};
use tokio::sync::Notify;

/// When a leader was last heard from, and whether this member currently has a leader.
#[derive(Debug)]
pub(crate) struct LeaderContact {
    last_request: Mutex<Instant>,
    has_leader: watch::Sender<bool>,
    /// The sender of each open append stream.
    streams: Mutex<Vec<u64>>,
    broken: Notify,
}

impl LeaderContact {
    pub(crate) fn new() -> Self {
        LeaderContact {
            last_request: Mutex::new(clock::now()),
            has_leader: watch::Sender::new(false),
            streams: Mutex::default(),
            broken: Notify::new(),
        }
    }

    /// Records that a leader has sent a request.
    pub(crate) fn record(&self) {
        *self.last_request.lock() = clock::now();
    }

    /// When a leader last sent a request.
    pub(crate) fn last(&self) -> Instant {
        *self.last_request.lock()
    }

    /// Whether a leader has sent a request within the last `timeout`.
    pub(crate) fn is_recent(&self, timeout: Duration) -> bool {
        clock::now().saturating_duration_since(*self.last_request.lock()) <= timeout
    }

    pub(crate) fn stream_opened(&self, leader: u64) {
        self.streams.lock().push(leader);
    }

    /// Records the end of an append stream. It `is_broken` unless the leader has ended it.
    pub(crate) fn stream_ended(&self, leader: u64, is_broken: bool) {
        let mut streams = self.streams.lock();
        if let Some(at) = streams.iter().position(|sender| *sender == leader) {
            streams.swap_remove(at);
        }
        if is_broken {
            self.broken.notify_one();
        }
    }

    /// Whether an append stream of `leader` is open.
    pub(crate) fn is_connected(&self, leader: u64) -> bool {
        self.streams.lock().contains(&leader)
    }

    /// Waits until an append stream has broken.
    pub(crate) async fn wait_broken(&self) {
        self.broken.notified().await;
    }

    pub(crate) fn publish(&self, has_leader: bool) {
        self.has_leader
            .send_if_modified(|before| std::mem::replace(before, has_leader) != has_leader);
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<bool> {
        self.has_leader.subscribe()
    }
}
