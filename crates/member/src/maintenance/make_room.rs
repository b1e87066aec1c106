//! Compacts the older half of etcd's history when it is about to stop writes, unless `--auto-compaction-retention` is set.
//!
//! History can use up its share of the memory, the quota, or the disk. The leader compacts once the history takes three
//! quarters of the room that the data leaves it in one of them. The rest absorbs the writes that arrive until the space
//! is free again. Quotas and disks can differ, so a follower also compacts for its own, but later than the leader would.

use quorate_base::limits;
use quorate_proto::etcdserverpb::AlarmType;

use crate::{AutoCompaction, Client, Maintenance};

/// The leader compacts when the history is this many times as large as the room that is left.
const LEADER_RATIO: u64 = 3;
const FOLLOWER_RATIO: u64 = 7;

/// History below this part of the quota, or this size on the disk, is not what fills them. It is kept.
const QUOTA_PART_MIN: u64 = 64;
const DISK_BYTES_MIN: u64 = 1 << 20;

impl Maintenance {
    /// Keeps room for writes, for as long as the member runs.
    pub(super) async fn compact_when_full(&self, client: &Client) {
        let mut reclaimed_revision = 0;
        loop {
            tokio::time::sleep(limits::TIMEOUT_POLL).await;
            let (compact_revision, history_bytes) = {
                let state = self.node.state.read_async().await;
                // The last compaction has yet to free its space.
                if state.deleted_revision() < state.compact_revision() {
                    continue;
                }
                (state.compact_revision(), state.history_stored_bytes())
            };
            if self.is_memory_short() {
                self.compact_older_half(client, "memory").await;
            } else if let Some(limit) = self.short_storage(history_bytes) {
                if reclaimed_revision >= compact_revision {
                    self.compact_older_half(client, limit).await;
                    continue;
                }
                // The storage frees compacted space lazily, so that may suffice.
                reclaimed_revision = compact_revision;
                self.reclaim_compacted().await;
            }
        }
    }

    /// Whether this member leads, and the history nears its share of the voters' memory.
    fn is_memory_short(&self) -> bool {
        let history = self.writes.proposer.limiter.history(&self.node);
        let left = history.share_bytes.saturating_sub(history.bytes);
        self.node.is_leader() && history.share_bytes > 0 && history.bytes / LEADER_RATIO > left
    }

    /// The limit of this member's storage that a history of `history_bytes` is about to reach.
    fn short_storage(&self, history_bytes: u64) -> Option<&'static str> {
        let ratio = if self.node.is_leader() { LEADER_RATIO } else { FOLLOWER_RATIO };
        let left_min = history_bytes / ratio;
        let quota = self.options.quota_bytes.cast_unsigned();
        // The storage compresses, so the history can be larger than the quota.
        let is_near_quota =
            quota.saturating_sub(self.node.state.size_bytes()) < left_min.min(quota / (ratio + 1));
        // Under the alarm, a compaction would not let writes resume. It would only interfere with the operator's.
        let has_alarm = || self.reads.alarms().iter().any(|it| it.alarm() == AlarmType::Nospace);
        if is_near_quota && history_bytes > quota / QUOTA_PART_MIN && !has_alarm() {
            return Some("quota");
        }
        let left_min = left_min.min(self.node.state.size_bytes() / ratio);
        let is_near_disk = self.node.disk.account.room_bytes() < left_min;
        (is_near_disk && history_bytes > DISK_BYTES_MIN).then_some("disk")
    }

    /// Frees some of an exceeded quota, if writes have outpaced [`Maintenance::compact_when_full`]. They wait meanwhile.
    /// Returns false if the history is not the cause, or has to stay. A compaction that fails, as without a leader,
    /// returns true, because an alarm would outlast that failure.
    pub(super) async fn make_room_in_quota(&self, client: &Client) -> bool {
        if self.options.auto_compaction != AutoCompaction::WhenFull {
            return false;
        }
        let (is_deleting, history_bytes) = {
            let state = self.node.state.read_async().await;
            (state.deleted_revision() < state.compact_revision(), state.history_stored_bytes())
        };
        if !is_deleting {
            let is_cause =
                history_bytes > self.options.quota_bytes.cast_unsigned() / QUOTA_PART_MIN;
            if !is_cause || !self.compact_older_half(client, "quota").await {
                return false;
            }
        }
        self.compaction_finished(self.reads.revisions().compact).await;
        self.reclaim_compacted().await;
        true
    }

    /// Returns whether there was history to compact.
    async fn compact_older_half(&self, client: &Client, limit: &str) -> bool {
        // A copy follows the compactions of its source instead.
        if self.reads.is_copy() {
            return false;
        }
        let middle = self.node.state.read_async().await.middle_of_history();
        let Some(revision) = middle else { return false };
        if self.compact_to(client, revision).await {
            tracing::warn!(
                revision,
                limit,
                "compacted the older half of etcd's history, which was about to stop writes; \
                 --auto-compaction-retention sets how much is kept, and 0 keeps all"
            );
        }
        true
    }
}
