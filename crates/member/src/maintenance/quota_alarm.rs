//! `--quota-backend-bytes` and the NOSPACE alarm.
//!
//! The size of the storage is an estimate, which may include records that were removed. Because the alarm does not
//! clear itself, it is raised only after an exact measurement. Writes wait for the result of that measurement.
//!
//! **Invariant:** by the time a write is refused because of the quota, the alarm has been raised.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use quorate_proto::quorate::command::command::Body;

use crate::{Client, Error, Maintenance};

/// The interval at which the quota is checked.
const QUOTA_POLL: Duration = Duration::from_millis(500);

/// The rate at which clients are expected to fill the disk. Faster writes request further checks as they are admitted.
const DISK_BYTES_PER_MICROSECOND: u64 = 100;

/// Defines a margin of `quota / MARGIN_PART` bytes. Compacted space is reclaimed once the free part of the quota falls
/// below this margin. Until the space is reclaimed, the quota may be exceeded by the same margin.
const MARGIN_PART: u64 = 8;

impl Maintenance {
    /// Compares the size of the storage with the quota. Returns whether the quota is exceeded.
    pub(super) fn update_quota(&self) -> bool {
        let quota = self.options.quota_bytes.cast_unsigned();
        let margin = if self.defragmentation.is_pending() { quota / MARGIN_PART } else { 0 };
        let is_exceeded = quota > 0 && self.node.state.size_bytes() > quota + margin;
        self.writes.quota.is_exceeded.store(is_exceeded, Relaxed);
        self.writes.quota.checked.notify_waiters();
        is_exceeded
    }

    /// Raises the NOSPACE alarm when the quota is exceeded and no compaction makes room. It stays active until an
    /// operator disarms it.
    pub(crate) async fn monitor_quota(self: Arc<Self>, client: Client) {
        let member_id = self.identity.member_id.0;
        let alarm = i32::from(AlarmType::Nospace);
        let quota = self.options.quota_bytes.cast_unsigned();
        if quota == 0 {
            return;
        }
        let state = &self.node.state;
        let mut before = 0;
        let mut reclaimed_revision = 0;
        loop {
            let size = state.size_bytes();
            let left = quota.saturating_sub(size);
            let interval = quota_check_interval(left, size > before);
            // The timer covers writes through other members.
            drop(tokio::time::timeout(interval, self.writes.quota.check_due.notified()).await);
            before = size;
            let (compact_revision, is_raised) = {
                let state = state.read_async().await;
                (
                    state.compact_revision(),
                    state.alarms().contains(&AlarmMember { member_id, alarm }),
                )
            };
            // Reclaim space before the quota is reached. The storage frees the space of compacted revisions lazily, and
            // the size that it reports lags even further behind.
            let is_near = state.size_bytes() > quota - quota / MARGIN_PART;
            if is_near && compact_revision > reclaimed_revision {
                reclaimed_revision = compact_revision;
                self.defragment_in_background(compact_revision);
            }
            if !self.update_quota() || is_raised {
                continue;
            }
            if let Err(error) = self.defragment().await {
                tracing::warn!(%error, "cannot determine the used space");
            }
            if !self.update_quota() || self.make_room_in_quota(&client).await {
                continue;
            }
            let action = AlarmAction::Activate.into();
            let raise = Body::Alarm(AlarmRequest { action, member_id, alarm });
            match self.writes.propose(&client, raise).await {
                Ok(_) => tracing::warn!(
                    quota,
                    "the quota is used up and writes are refused; delete keys, compact, defragment, then disarm the alarm"
                ),
                Err(Error::Stopped) => return,
                Err(error) => tracing::warn!(%error, "cannot raise the NOSPACE alarm yet"),
            }
            self.writes.quota.checked.notify_waiters();
        }
    }
}

/// The delay until the next quota check, given that `left` bytes of the quota remain. The delay is so short that
/// clients cannot overshoot the quota by much at the expected rate.
fn quota_check_interval(left: u64, is_growing: bool) -> Duration {
    let shortest = if is_growing { QUOTA_POLL / 50 } else { QUOTA_POLL / 5 };
    Duration::from_micros(left / DISK_BYTES_PER_MICROSECOND).clamp(shortest, QUOTA_POLL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quota_is_checked_more_often_when_it_is_nearly_used_up() {
        let pause = |left, is_growing| quota_check_interval(left, is_growing).as_millis();
        assert_eq!(pause(1 << 30, true), 500);
        assert_eq!(pause(16_000_000, true), 160);
        assert_eq!((pause(100_000, true), pause(0, true)), (10, 10));
        assert_eq!(pause(0, false), 100, "there is no hurry if the size does not grow");
    }
}
