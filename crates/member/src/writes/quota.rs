//! Whether this member exceeded `--quota-backend-bytes` at the last check. The `quota_alarm` module acts on the result.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use tokio::sync::Notify;

/// How many checks are requested while this member admits as many bytes as the quota holds.
const CHECKS_PER_QUOTA: u64 = 64;

/// The result of the last check of the quota, and whether the next one is due.
#[derive(Debug, Default)]
pub(crate) struct Quota {
    pub(crate) is_exceeded: AtomicBool,
    /// Notified after each check, and when the alarm was raised.
    pub(crate) checked: Notify,
    /// Notified when so much was admitted that the next check should not wait for its timer.
    pub(crate) check_due: Notify,
    /// The bytes admitted since `check_due` was last notified.
    admitted_bytes: AtomicU64,
}

impl Quota {
    /// Counts an admitted command that stores `bytes`, and requests a check if one is due. With a timer alone, a fast
    /// client could write far beyond a small quota between two checks.
    pub(super) fn record_admitted(&self, bytes: u64, quota: u64) {
        let admitted = self.admitted_bytes.fetch_add(bytes, Relaxed).saturating_add(bytes);
        if quota > 0 && admitted > quota / CHECKS_PER_QUOTA {
            self.admitted_bytes.store(0, Relaxed);
            self.check_due.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn admitted_bytes_make_a_check_due() {
        let quota = Quota::default();
        let is_due_after = |bytes| {
            quota.record_admitted(bytes, 1000 * CHECKS_PER_QUOTA);
            quota.check_due.notified().now_or_never().is_some()
        };
        assert_eq!([600, 600, 600, 5000].map(is_due_after), [false, true, false, true]);
    }
}
