//! Limits disk usage: automatic compaction, defragmentation, the alarm for `--quota-backend-bytes`, and the pace of
//! upkeep.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use super::range::run_blocking;
use super::{Client, Error, Member};
use crate::clock;
use crate::limits;
use crate::pb::etcdserverpb::alarm_request::AlarmAction;
use crate::pb::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType, CompactionRequest};
use crate::pb::quorate::command::command::Body;
use crate::state::RequestError;
use crate::storage::Backend;
use crate::tasks;

/// The interval at which the quota is checked.
const QUOTA_POLL: Duration = Duration::from_millis(500);

/// An upper bound for the rate at which clients can fill the disk.
const DISK_BYTES_PER_MICROSECOND: u64 = 100;

/// The maximum time between automatic compactions by age, as in etcd.
const AUTO_COMPACTION_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The interval of automatic compactions by revision, as in etcd.
const AUTO_COMPACTION_POLL: Duration = Duration::from_secs(300);

/// How long a defragmentation waits for a running compaction: less than etcdctl waits for the response.
const COMPACTION_WAIT: Duration = Duration::from_secs(2);

/// The pause between batches of expired keys or outdated records, in which other commands can be written.
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(2);

/// The maximum pause, which applies while the storage has a large backlog.
const MAINTENANCE_PAUSE_MAX: Duration = Duration::from_millis(50);

/// How much history automatic compaction keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Everything: there is no automatic compaction.
    #[default]
    Off,
    /// Revisions that are younger than this.
    Periodic(Duration),
    /// This many revisions.
    Revisions(i64),
}

impl Member {
    /// The active alarms.
    pub fn alarms(&self) -> Vec<AlarmMember> {
        self.node
            .replica()
            .state
            .summarize(|known| known.alarms.clone(), |state| state.alarms().to_vec())
    }

    /// Raises the NOSPACE alarm when the quota is exceeded. It stays active until an operator disarms it.
    pub(super) async fn monitor_quota(self: Arc<Self>, client: Client) {
        let member_id = self.identity.member_id.0;
        let alarm = i32::from(AlarmType::Nospace);
        let quota = self.options.quota_bytes.cast_unsigned();
        if quota == 0 {
            return;
        }
        let state = &self.node.replica().state;
        let mut before = 0;
        let mut reclaimed_revision = 0;
        loop {
            let compact_revision = self.revisions().compact;
            let size = state.size_bytes();
            // Reclaim before the quota is reached: the storage frees the space of compacted revisions lazily, and its
            // reported size lags even further.
            if size > quota - quota / 8 && compact_revision > reclaimed_revision {
                reclaimed_revision = compact_revision;
                self.defragment_in_background(compact_revision);
            }
            let left = quota.saturating_sub(size);
            tokio::time::sleep(quota_check_interval(left, size > before)).await;
            before = size;
            let alarms = self.node.replica().state.read_async().await.alarms().to_vec();
            // The alarm may be disarmed while a defragmentation runs. Until that has finished, writes are refused
            // without an alarm.
            let is_waiting = self.defragmentation.is_pending();
            let is_raised = alarms.contains(&AlarmMember { member_id, alarm });
            if !self.check_quota() || is_waiting || is_raised {
                continue;
            }
            // The alarm does not clear itself, so get the exact size first: the estimate may include records that were
            // just removed.
            if let Err(error) = self.defragment().await {
                tracing::warn!(%error, "cannot determine the used space");
            }
            if !self.check_quota() || self.defragmentation.is_pending() {
                continue;
            }
            let action = AlarmAction::Activate.into();
            let raise = Body::Alarm(AlarmRequest { action, member_id, alarm });
            match self.propose(&client, raise).await {
                Ok(_) => tracing::warn!(
                    quota,
                    "the quota is used up and writes are refused; delete keys, compact, defragment, then disarm the alarm"
                ),
                Err(Error::Stopped) => return,
                Err(error) => tracing::warn!(%error, "cannot raise the NOSPACE alarm yet"),
            }
        }
    }

    /// Checks the quota. While it is exceeded, this member refuses writes that add data.
    fn check_quota(&self) -> bool {
        let quota = self.options.quota_bytes.cast_unsigned();
        let is_over = quota > 0 && self.node.replica().state.size_bytes() > quota;
        self.is_over_quota.store(is_over, Relaxed);
        is_over
    }

    /// Returns the space of deleted and compacted data to the file system. If a running compaction takes too long, the
    /// space that it frees is returned later, in the background.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn defragment(self: &Arc<Self>) -> Result<(), Error> {
        let revision = self.revisions().compact;
        let compacted = self.compaction_finished(revision);
        let is_compacted = tokio::time::timeout(COMPACTION_WAIT, compacted).await.is_ok();
        if !is_compacted {
            self.defragment_in_background(revision);
        }
        self.reclaim().await
    }

    /// Returns the space of compacted data once the compaction at `revision` has finished. Until then, an exceeded
    /// quota raises no alarm.
    fn defragment_in_background(self: &Arc<Self>, revision: i64) {
        if !self.defragmentation.request(revision) {
            return;
        }
        let member = Arc::clone(self);
        tasks::spawn("defragmentation", async move {
            let mut next = Some(revision);
            while let Some(revision) = next {
                member.compaction_finished(revision).await;
                if let Err(error) = member.reclaim().await {
                    tracing::warn!(%error, "cannot reclaim the space of compacted revisions");
                }
                next = member.defragmentation.finish(revision);
            }
        });
    }

    async fn reclaim(&self) -> Result<(), Error> {
        let backend = self.node.replica().state.backend();
        run_blocking(move || backend.reclaim()).await?;
        self.check_quota();
        Ok(())
    }

    /// Checks for free disk space, for commands that add data.
    ///
    /// # Errors
    /// [`RequestError::NoSpace`].
    pub fn check_disk_space(&self) -> Result<(), Error> {
        if self.node.replica().space_low() { Err(RequestError::NoSpace.into()) } else { Ok(()) }
    }

    /// Pauses between two batches to let client writes through, and until the storage has written most of its backlog.
    pub(super) async fn pause_maintenance(&self) {
        let until = clock::now() + MAINTENANCE_PAUSE_MAX;
        loop {
            tokio::time::sleep(MAINTENANCE_PAUSE).await;
            let backlog_bytes = self.node.replica().state.backlog_bytes();
            if backlog_bytes <= limits::MAINTENANCE_BACKLOG_BYTES_MAX || clock::now() >= until {
                return;
            }
        }
    }

    /// Runs automatic compaction according to `--auto-compaction-retention` while this member leads.
    pub(super) async fn auto_compact(self: Arc<Self>, client: Client) {
        match self.options.auto_compaction {
            AutoCompaction::Off => {}
            AutoCompaction::Periodic(period) => self.compact_by_age(&client, period).await,
            AutoCompaction::Revisions(revisions_kept) => {
                self.compact_by_count(&client, revisions_kept).await
            }
        }
    }

    /// As in etcd, the first compaction happens after one period. The others follow once per period, or every hour if
    /// the period is longer. Followers record revisions as well, so that a new leader can continue.
    async fn compact_by_age(&self, client: &Client, period: Duration) {
        let interval = period.min(AUTO_COMPACTION_INTERVAL_MAX);
        let check_interval = interval / 10;
        let revisions_max = usize::try_from(period.as_nanos() / check_interval.as_nanos().max(1));
        let revisions_max = revisions_max.unwrap_or(usize::MAX).saturating_add(1);
        let mut revisions = VecDeque::new();
        let mut last = (clock::now(), 0);
        let mut wait = period;
        loop {
            revisions.push_back(self.revision());
            if revisions.len() > revisions_max {
                revisions.pop_front();
            }
            tokio::time::sleep(check_interval).await;
            let revision = revisions.front().copied().unwrap_or(0);
            let is_due = clock::now().saturating_duration_since(last.0) >= wait;
            if !self.node.is_leader() || !is_due || revision == last.1 {
                continue;
            }
            wait = interval;
            if self.compact_to(client, revision).await {
                last = (clock::now(), revision);
            }
        }
    }

    async fn compact_by_count(&self, client: &Client, revisions_kept: i64) {
        let mut last = 0;
        loop {
            tokio::time::sleep(AUTO_COMPACTION_POLL).await;
            let revision = self.revision() - revisions_kept;
            if self.node.is_leader() && revision > 0 && revision != last {
                last = if self.compact_to(client, revision).await { revision } else { last };
            }
        }
    }

    /// Compacts history up to `revision`; true if it is compacted now.
    async fn compact_to(&self, client: &Client, revision: i64) -> bool {
        let request = CompactionRequest { revision, physical: false };
        match self.propose(client, Body::Compact(request)).await.map(|applied| applied.outcome) {
            Ok(Ok(_)) => {
                tracing::info!(revision, "completed auto compaction");
                true
            }
            Ok(Err(RequestError::Compacted)) => true,
            Ok(Err(refusal)) => {
                tracing::warn!(revision, %refusal, "failed auto compaction");
                false
            }
            Err(error) => {
                tracing::warn!(revision, %error, "failed auto compaction");
                false
            }
        }
    }
}

/// The delay until the next quota check if `left` bytes remain. Short enough that clients writing at disk speed do not
/// overshoot the quota by much.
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
