//! The wait of a member that belongs to no cluster yet: its reason, what the operator has told the member, and who
//! calls it.
//!
//! Nothing of this is stored. So a permission cannot outlive the request that gave it, or be copied with a disk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_base::config::Url;
use quorate_tasks::clock;
use tokio::sync::watch;

/// How long a call counts as an introduction. A cluster calls every second for as long as it lists this member.
const CALL_LIFETIME: Duration = Duration::from_secs(30);

/// The URLs of further callers are ignored, because the member asks all of them several times a second.
const CALLER_URLS_MAX: usize = 64;

/// The wait of a starting member.
#[derive(Debug, Default)]
pub struct Waiting {
    reason: watch::Sender<Option<Arc<str>>>,
    /// The number of [`FormingPermit`]s.
    permits: AtomicUsize,
    introduced_urls: Mutex<Vec<String>>,
    /// The peer URLs of the members that have called, and when each has last done so.
    callers: Mutex<BTreeMap<String, Instant>>,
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

    /// Takes the call of a member with `peer_urls` as an introduction to its cluster.
    pub(crate) fn record_call(&self, peer_urls: &[String]) {
        let now = clock::now();
        let mut callers = self.callers.lock();
        for url in peer_urls.iter().filter(|url| Url::parse(url).is_ok()) {
            if callers.len() < CALLER_URLS_MAX || callers.contains_key(url) {
                callers.insert(url.clone(), now);
            }
        }
    }

    /// The URLs of [`Waiting::introduce`], and those of recent callers.
    pub(super) fn introduced_urls(&self) -> Vec<String> {
        let mut callers = self.callers.lock();
        callers.retain(|_, called_at| clock::now() < *called_at + CALL_LIFETIME);
        let mut urls = self.introduced_urls.lock().clone();
        urls.retain(|url| !callers.contains_key(url));
        urls.extend(callers.keys().cloned());
        urls
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_and_recent_callers_are_introduced() {
        let waiting = Waiting::default();
        waiting.record_call(&["http://a:1", "http://b:1", "no URL"].map(str::to_owned));
        assert_eq!(waiting.introduced_urls(), ["http://a:1", "http://b:1"]);
        let expired = clock::now().checked_sub(CALL_LIFETIME).unwrap();
        waiting.callers.lock().insert("http://a:1".to_owned(), expired);
        assert_eq!(waiting.introduced_urls(), ["http://b:1"]);

        waiting.record_call(&Vec::from_iter((1..100).map(|port| format!("http://c:{port}"))));
        assert_eq!(waiting.introduced_urls().len(), CALLER_URLS_MAX);
    }
}
