//! Whether this member exceeded `--quota-backend-bytes` at the last check. The `quota_alarm` module acts on the result.

use std::sync::atomic::AtomicBool;

use tokio::sync::Notify;

/// The result of the last check of the quota.
#[derive(Debug, Default)]
pub(super) struct Quota {
    pub(super) is_exceeded: AtomicBool,
    /// Notified after each check, and when the alarm was raised.
    pub(super) checked: Notify,
}
