//! Which members cannot be reached.
//!
//! Callers that can do without a member skip it for a while after a failed call. This tracking cannot rely on
//! openraft's calls: a follower makes none, except to campaign.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a member is skipped after a failed call, unless it calls this one. This is longer than a leader takes to
/// notice unacknowledged appends, so the leader skips a silent member without gaps.
const SKIP_TIME: Duration = Duration::from_secs(5);

/// The members whose last call failed, with the time until which they are skipped.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    failed: Mutex<BTreeMap<u64, Instant>>,
}

impl Reachability {
    /// A call to `member` has failed. Returns true if the call before had not failed.
    pub(super) fn call_failed(&self, member: u64, now: Instant) -> bool {
        self.failed.lock().insert(member, now + SKIP_TIME).is_none()
    }

    /// A call to `member` has succeeded, or the member was removed. Returns whether the call before had failed.
    pub(super) fn clear(&self, member: u64) -> bool {
        self.failed.lock().remove(&member).is_some()
    }

    /// `member` has sent a message, so the next call will probably succeed.
    pub(super) fn was_contacted_by(&self, member: u64, now: Instant) {
        if let Some(skipped_until) = self.failed.lock().get_mut(&member) {
            *skipped_until = now;
        }
    }

    /// Whether the last call to `member` failed.
    pub(super) fn is_unreachable(&self, member: u64) -> bool {
        self.failed.lock().contains_key(&member)
    }

    /// Whether a caller that can do without `member` should skip it.
    pub(super) fn is_skipped(&self, member: u64, now: Instant) -> bool {
        self.failed.lock().get(&member).is_some_and(|skipped_until| now < *skipped_until)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::clock;

    /// Regression: a follower that had once failed to reach a member never called it again.
    #[test]
    fn member_is_skipped_for_a_while() {
        let now = clock::now();
        let reachability = Reachability::default();
        assert!(!reachability.is_skipped(3, now));
        assert!(reachability.call_failed(3, now), "the first failure is reported");
        assert!(!reachability.call_failed(3, now));
        assert!(reachability.is_skipped(3, now));
        assert!(!reachability.is_skipped(3, now + SKIP_TIME), "it is called again");
        reachability.was_contacted_by(3, now);
        assert!(!reachability.is_skipped(3, now), "it runs");
        assert!(reachability.is_unreachable(3), "no call has succeeded yet");
        assert!(reachability.clear(3));
        assert!(!reachability.is_unreachable(3));
    }
}
