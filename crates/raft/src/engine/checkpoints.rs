//! Periodically makes the state durable (a checkpoint), and purges log entries that are no longer needed.
//!
//! The log is purged up to the last checkpoint, but the newest entries are retained so that slightly slower followers
//! can catch up from them. openraft does not purge entries that it is currently sending, so a slow follower that keeps
//! acknowledging could pin the log forever. To prevent that, the stream to such a follower is closed once the log is
//! twice as long as intended, and the follower gets a snapshot. A snapshot of a large state takes minutes, so with such
//! a state the leader retains more entries for lagging members. On a nearly full disk, checkpoints are frequent, and no
//! more log is retained than necessary.
//!
//! For a lagging member, the leader retains up to an eighth of the state's size. While the member receives a snapshot,
//! that rises to a quarter, or to 4 GiB if that is more. These fractions never take more than a quarter of the disk
//! space that is available to the log.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use openraft::errors::Fatal;
use quorate_base::limits;
use quorate_tasks::clock;

use super::{Engine, last_acknowledged};
use crate::log::PurgePoint;
use crate::types::TypeConfig;

/// The maximum time between checkpoints while the state is changing.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(30);

/// Entries that a lagging member lacks are retained up to 1/`LACKED_LOG_PART` of the state's size.
const LACKED_LOG_PART: u64 = 8;

/// The log for the receiver of a snapshot is retained up to 1/`PINNED_LOG_PART` of the state's size. A limit of the
/// whole size might never be reached, because writes can grow the state as fast as the log.
const PINNED_LOG_PART: u64 = 4;

/// The task that creates checkpoints and purges the log.
pub(crate) struct Checkpointer {
    pub(crate) engine: Arc<Engine>,
    pub(crate) purge_point: Arc<PurgePoint>,
}

impl Checkpointer {
    /// Creates checkpoints and purges the log, until openraft stops.
    pub(crate) async fn run(self) {
        let mut checkpointed = self.engine.replica.applied_index();
        let mut last = clock::now();
        let mut applied = self.engine.replica.applied();
        // Whether a purge is due or was not completed.
        let mut is_purge_due = false;
        // The smallest size of the log since the last checkpoint.
        let mut bytes_min = 0;
        loop {
            tokio::time::sleep(limits::CHECKPOINT_POLL).await;
            let index = *applied.borrow_and_update();
            let entries = index.saturating_sub(checkpointed);
            let bytes = self.engine.replica.log.retained_bytes();
            let retained_max = self.engine.options.log_retained_bytes_max;
            bytes_min = bytes.min(bytes_min);
            // Also require growth. A log that is retained for a lagging member stays long, and would otherwise trigger
            // a checkpoint at every poll.
            let is_long = bytes >= retained_max && bytes - bytes_min >= retained_max / 2;
            let due = entries >= self.engine.options.snapshot_count
                || self.engine.replica.disk.is_low()
                || is_long
                || clock::now().saturating_duration_since(last) >= CHECKPOINT_INTERVAL;
            if entries > 0 && due {
                checkpointed = index;
                bytes_min = bytes;
                last = clock::now();
                if self.engine.raft.trigger().snapshot().await.is_err() {
                    return;
                }
                is_purge_due = true;
            }
            if is_purge_due {
                match self.purge_log_if_due().await {
                    Ok(is_done) => is_purge_due = !is_done,
                    Err(_) => return,
                }
            }
            if self.engine.replica.disk.is_low() && self.purge_for_space().await.is_err() {
                return;
            }
        }
    }

    /// Purges all entries that are checkpointed and that every member has. This frees an old segment for reuse when the
    /// disk has no space for a new one. The other members' disks are probably just as full, so the purge must not force
    /// a lagging member to receive a snapshot.
    async fn purge_for_space(&self) -> Result<(), Fatal<TypeConfig>> {
        let Some(target) = self.engine.replica.log.purge_index_keeping(0, 0) else { return Ok(()) };
        let upto = self.unpinned_index(target).min(self.engine.replica.checkpointed_index());
        let upto = upto.min(self.acknowledged_by_all());
        if upto > 0 { self.purge(upto).await } else { Ok(()) }
    }

    async fn purge(&self, upto: u64) -> Result<(), Fatal<TypeConfig>> {
        let checkpointed = self.engine.replica.checkpointed_index();
        debug_assert!(upto <= checkpointed, "the log is purged only up to a checkpoint");
        self.engine.raft.trigger().purge_log(upto).await
    }

    /// The last entry that all members have acknowledged. Only the leader knows this index; followers return
    /// `u64::MAX`.
    fn acknowledged_by_all(&self) -> u64 {
        self.acknowledged().into_iter().min().unwrap_or(u64::MAX)
    }

    /// The last entry that each member has acknowledged. Empty on a follower.
    fn acknowledged(&self) -> Vec<u64> {
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let replication = metrics.replication.iter().flatten();
        replication.map(|(_, matched)| matched.as_ref().map_or(0, |at| at.index)).collect()
    }

    /// The size to which a log may grow for the sake of other members: `wanted_bytes`, but at most a quarter of the sum
    /// of the log's size and the free space on its disk.
    fn affordable_bytes(&self, wanted_bytes: u64) -> u64 {
        wanted_bytes.min(
            self.engine
                .replica
                .disk
                .log_room_bytes()
                .saturating_add(self.engine.replica.log.retained_bytes())
                / 4,
        )
    }

    /// Purges the log down to the retention limits. Returns false if some of the excess must be kept for now.
    async fn purge_log_if_due(&self) -> Result<bool, Fatal<TypeConfig>> {
        let log = &self.engine.replica.log;
        let bytes = log.retained_bytes();
        let retained_max = self.engine.options.log_retained_bytes_max;
        let target = log.purge_index_keeping(self.engine.options.catchup_entries, retained_max / 2);
        let Some(target) = target else { return Ok(true) };
        // Limit the purge to the last completed checkpoint, not to what openraft regards as the snapshot. At startup,
        // openraft's snapshot is the current state, which may not be durable yet. A checkpoint that was just triggered
        // is not complete yet either.
        let upto =
            self.purgeable_index(target, bytes).min(self.engine.replica.checkpointed_index());
        let upto = upto.min(self.unlacked_index());
        if upto > 0 {
            self.purge(upto).await?;
            // A slow follower's stream may be postponing the purge. End it; the follower gets a snapshot.
            if bytes > 2 * retained_max {
                self.purge_point.raise(upto);
            }
        }
        Ok(upto == target)
    }

    /// The index up to which the log of a large state can be purged, so that members that are behind need no snapshot.
    fn unlacked_index(&self) -> u64 {
        let bytes_max =
            self.affordable_bytes(self.engine.replica.state.size_bytes() / LACKED_LOG_PART);
        // Retain nothing extra if the usual retention is as large, or if the disk is nearly full.
        if bytes_max <= limits::LOG_RETAINED_BYTES_MAX || self.engine.replica.disk.is_low() {
            return u64::MAX;
        }
        let too_old = self.engine.replica.log.purge_index_keeping(u64::MAX, bytes_max).unwrap_or(0);
        // Ignore members that need a snapshot anyway.
        let purged = self.engine.raft.metrics().borrow_watched().purged.map_or(0, |at| at.index);
        let reachable = self.acknowledged().into_iter().filter(|at| *at >= purged.max(too_old));
        reachable.min().unwrap_or(u64::MAX)
    }

    /// The index up to which the log can be purged, at most `upto`. `bytes` is the size of the log. Entries are kept if
    /// a member that is being sent a snapshot needs them to catch up afterwards, unless the log is too long or the disk
    /// is nearly full.
    fn purgeable_index(&self, upto: u64, bytes: u64) -> u64 {
        let pins = &self.engine.replica.log_pins;
        let held_max = limits::LOG_PINNED_TIMES_MAX * self.engine.options.log_retained_bytes_max;
        // Raise the limit for a large state, which takes longer to send.
        let scaled_max =
            self.affordable_bytes(self.engine.replica.state.size_bytes() / PINNED_LOG_PART);
        if bytes > held_max.max(scaled_max) || self.engine.replica.disk.is_low() {
            if pins.release_all() {
                tracing::warn!(
                    bytes,
                    "the log is too long to be retained for the receiver of a snapshot"
                );
            }
            return upto;
        }
        self.unpinned_index(upto)
    }

    /// Like `purgeable_index`, but always keeps the entries that a member needs to catch up after its snapshot.
    fn unpinned_index(&self, upto: u64) -> u64 {
        let metrics = self.engine.raft.metrics();
        let metrics = metrics.borrow_watched();
        let last = metrics.last_log_index.unwrap_or(0);
        let matched = |member| last_acknowledged(&metrics, member).map(|at| at.index);
        self.engine.replica.log_pins.purgeable(upto, last, clock::now(), matched)
    }
}
