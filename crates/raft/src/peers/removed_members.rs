//! Remembers which members were removed from the cluster, and notifies them.
//!
//! The leader sends nothing more to a removed member, usually not even the entry that removes it. Instead, the removed
//! member finds out through its own requests: every other member refuses them, and the removed member then stops. The
//! id of a removed member is refused forever, because a member that lost its data and returned with the same id would
//! have forgotten its votes.
//!
//! This member's volume may be from a copy of the cluster, which has removed members that the real one still has. So
//! it tells a removed member to stop only after it has itself been leader or follower since it started. It reports a
//! forced removal at once, because the removed members may be a majority of their own. `formation/removal.rs` decides
//! that, and detects a copy that is its own leader.
//!
//! A member that was told records that in its log. Otherwise such a majority would serve again after a restart, while
//! the others are away.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

use http::HeaderMap;
use parking_lot::RwLock;
use quorate_state::State;
use quorate_tasks::watch;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

use super::version::PeerVersion;

/// Metadata key of the response to a removed member.
const REMOVED: &str = "quorate-removed";

/// The removed members, as far as this member knows.
#[derive(Debug)]
pub struct RemovedMembers {
    member_id: u64,
    removed: RwLock<BTreeSet<u64>>,
    /// See [`State::settled_removals`].
    settled: RwLock<Vec<u64>>,
    /// Whether this process has led, or followed a leader.
    is_confirmed: AtomicBool,
    /// Whether this member was removed itself.
    is_removed: watch::Sender<bool>,
}

impl RemovedMembers {
    pub(crate) fn new(member_id: u64) -> RemovedMembers {
        RemovedMembers {
            member_id,
            removed: RwLock::default(),
            settled: RwLock::default(),
            is_confirmed: AtomicBool::new(false),
            is_removed: watch::Sender::new(false),
        }
    }

    /// Takes the removed members from `state`. They may include this one.
    pub fn update(&self, state: &State) {
        self.set(state.removed_members());
        state.settled_removals().clone_into(&mut self.settled.write());
    }

    /// Records that a majority shares this member's history.
    pub(crate) fn confirm(&self) {
        self.is_confirmed.store(true, Relaxed);
    }

    pub(super) fn set(&self, removed: &[u64]) {
        // The list only grows, so comparing lengths is enough.
        if self.removed.read().len() != removed.len() {
            *self.removed.write() = removed.iter().copied().collect();
        }
        if removed.contains(&self.member_id) {
            self.set_removed();
        }
    }

    /// Whether `member` was removed.
    pub(super) fn contains(&self, member: u64) -> bool {
        self.removed.read().contains(&member)
    }

    /// Whether no member was ever removed.
    pub(super) fn is_empty(&self) -> bool {
        self.removed.read().is_empty()
    }

    /// Whether [`RemovedMembers::confirm`] has been called.
    pub(super) fn is_confirmed(&self) -> bool {
        self.is_confirmed.load(Relaxed)
    }

    /// Whether `member` is among [`State::settled_removals`].
    pub(super) fn is_settled(&self, member: u64) -> bool {
        self.settled.read().contains(&member)
    }

    /// The response that makes a removed member stop.
    pub(super) fn refusal(version: &PeerVersion) -> Status {
        let text = "the member has been permanently removed from the cluster";
        let mut status = Status::new(Code::FailedPrecondition, text);
        status.metadata_mut().insert(REMOVED, MetadataValue::from_static("1"));
        version.write_metadata(status.metadata_mut());
        status
    }

    /// Whether `status` is such a response.
    pub(crate) fn is_refusal(status: &Status) -> bool {
        status.metadata().contains_key(REMOVED)
    }

    /// Checks whether the response of another member reports that this member was removed. Another incarnation of the
    /// cluster may have removed the same id, which does not count.
    pub(super) fn check_response(&self, headers: &HeaderMap, version: &PeerVersion) {
        if headers.contains_key(REMOVED) && version.is_own_cluster(headers) {
            self.set_removed();
        }
    }

    /// Records that this member was removed.
    pub(crate) fn set_removed(&self) {
        self.is_removed.send_replace(true);
    }

    /// Whether this member was removed, as far as it knows.
    pub fn is_removed(&self) -> bool {
        *self.is_removed.borrow()
    }

    /// Completes once this member knows that it was removed.
    pub async fn wait_removed(&self) {
        // The sender lives as long as `self`.
        drop(self.is_removed.subscribe().wait_for(|is_removed| *is_removed).await);
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn removed_member_is_notified() {
        let receiver = RemovedMembers::new(1);
        let caller = RemovedMembers::new(2);
        let version = PeerVersion::new(quorate_state::level::LATEST);
        assert!(!receiver.contains(2));
        receiver.set(&[7, 2]);
        assert!(receiver.contains(2) && !receiver.contains(3));
        let refusal = RemovedMembers::refusal(&version).into_http::<tonic::body::Body>();
        assert!(caller.wait_removed().now_or_never().is_none());
        caller.check_response(&HeaderMap::new(), &version);
        assert!(caller.wait_removed().now_or_never().is_none());
        caller.check_response(refusal.headers(), &version);
        assert!(caller.wait_removed().now_or_never().is_some());
        assert!(receiver.wait_removed().now_or_never().is_none());
        receiver.set(&[7, 2, 1]);
        assert!(receiver.wait_removed().now_or_never().is_some(), "according to its own log");
    }
}
