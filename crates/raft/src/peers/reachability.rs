//! Which members cannot be reached, and which respond but receive no entries.
//!
//! After a call to a member has failed, callers that do not depend on that member skip it for a while. openraft's own
//! calls are not enough to track which members are reachable, because on a follower, openraft calls other members only
//! during an election.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// How long a member is skipped after a failed call, unless that member calls this member in the meantime. On a leader,
/// a silent member stays skipped: an unacknowledged append fails in less than this time, and each failure restarts the
/// period.
const SKIP_TIME: Duration = Duration::from_secs(5);

/// The failures of calls to other members.
#[derive(Debug, Default)]
pub(super) struct Reachability {
    /// The members whose last call failed, with the time until which they are skipped.
    failed: Mutex<BTreeMap<u64, Instant>>,
    /// When the last entries failed to get to a member that could be reached.
    undelivered: Mutex<BTreeMap<u64, Instant>>,
}

impl Reachability {
    /// Records that a call to `member` has failed. Returns true if the previous call had not failed.
    pub(super) fn call_failed(&self, member: u64, now: Instant) -> bool {
        self.undelivered.lock().remove(&member);
        self.failed.lock().insert(member, now + SKIP_TIME).is_none()
    }

    /// Records that entries have failed to get to `member`, unless it cannot be reached at all. Returns whether the
    /// previous attempt has failed, too.
    pub(super) fn delivery_failed(&self, member: u64, now: Instant) -> bool {
        !self.is_unreachable(member) && self.undelivered.lock().insert(member, now).is_some()
    }

    /// Clears the failed delivery to `member`.
    pub(super) fn delivered(&self, member: u64) {
        self.undelivered.lock().remove(&member);
    }

    /// When the last entries failed to get to `member`; `None` if they have arrived.
    pub(super) fn delivery_failed_at(&self, member: u64) -> Option<Instant> {
        self.undelivered.lock().get(&member).copied()
    }

    /// Clears the failure of `member`, after a successful call or the member's removal. Returns whether the previous
    /// call had failed.
    pub(super) fn clear(&self, member: u64) -> bool {
        self.failed.lock().remove(&member).is_some()
    }

    /// Records that `member` has sent a message, which means that the next call to it will probably succeed.
    pub(super) fn was_contacted_by(&self, member: u64, now: Instant) {
        if let Some(skipped_until) = self.failed.lock().get_mut(&member) {
            *skipped_until = now;
        }
    }

    /// Whether the last call to `member` failed.
    pub(super) fn is_unreachable(&self, member: u64) -> bool {
        self.failed.lock().contains_key(&member)
    }

    /// Whether a caller that does not depend on `member` should skip it.
    pub(super) fn is_skipped(&self, member: u64, now: Instant) -> bool {
        self.failed.lock().get(&member).is_some_and(|skipped_until| now < *skipped_until)
    }
}

#[cfg(test)]
mod tests {
    use quorate_tasks::clock;

    use super::*;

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
