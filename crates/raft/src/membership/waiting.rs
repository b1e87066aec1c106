//! What a member that belongs to no cluster yet shares with its operator: why it waits, and what it has been told.
//!
//! Nothing of this is stored. So a permission cannot outlive the request that gave it, or be copied with a disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use parking_lot::Mutex;
use tokio::sync::watch;

/// The wait of a starting member.
#[derive(Debug, Default)]
pub struct Waiting {
    reason: watch::Sender<Option<Arc<str>>>,
    /// The number of [`FormingPermit`]s.
    permits: AtomicUsize,
    introduced_urls: Mutex<Vec<String>>,
}

/// Lets the member form an empty cluster until this value is dropped.
#[derive(Debug)]
pub struct FormingPermit<'w>(&'w Waiting);

impl Drop for FormingPermit<'_> {
    fn drop(&mut self) {
        self.0.permits.fetch_sub(1, Relaxed);
    }
}

impl Waiting {
    /// Records what the member waits for, and the remedy.
    pub fn set_reason(&self, reason: &str) {
        self.reason.send_if_modified(|known| {
            let is_new = known.as_deref() != Some(reason);
            *known = Some(reason.into());
            is_new
        });
    }

    /// Records that the member no longer waits for others.
    pub fn end(&self) {
        self.reason.send_if_modified(|known| known.take().is_some());
    }

    /// Why the member waits; `None` if it does not.
    pub fn reason(&self) -> Option<Arc<str>> {
        self.reason.borrow().clone()
    }

    /// Follows [`Waiting::reason`].
    pub fn watch(&self) -> watch::Receiver<Option<Arc<str>>> {
        self.reason.subscribe()
    }

    /// Completes once the member waits, or no longer does.
    pub async fn until(&self, is_waiting: bool) {
        // Cannot fail, because `self` has the sender.
        drop(self.watch().wait_for(|reason| reason.is_some() == is_waiting).await);
    }

    /// Lets the member form an empty cluster.
    pub fn permit_forming(&self) -> FormingPermit<'_> {
        self.permits.fetch_add(1, Relaxed);
        FormingPermit(self)
    }

    /// Whether a [`FormingPermit`] exists.
    pub fn may_form(&self) -> bool {
        self.permits.load(Relaxed) > 0
    }

    /// Makes the member also look for its cluster at `peer_urls`, because its settings may list no current member.
    pub fn introduce(&self, peer_urls: Vec<String>) {
        *self.introduced_urls.lock() = peer_urls;
    }

    pub(super) fn introduced_urls(&self) -> Vec<String> {
        self.introduced_urls.lock().clone()
    }
}
