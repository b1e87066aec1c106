//! Limits disk usage: automatic compaction, defragmentation, and throttling of background work.
//!
//! - `compact`, `migration`: remove compacted history; move old records to value files.
//! - `defragmentation`: requests for a defragmentation after a compaction.
//! - `make_room`: compacts a history that is about to stop writes.
//! - `quota_alarm`: raises NOSPACE. `corruption`: compares the members' data.

pub(super) mod compact;
pub(super) mod corruption;
pub(super) mod defragmentation;
mod make_room;
pub(super) mod migration;
pub(super) mod quota_alarm;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::identity::Identity;
use quorate_base::limits;
use quorate_proto::etcdserverpb::CompactionRequest;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::RequestError;
use quorate_tasks::{self as tasks, clock};

use super::{AutoCompaction, Client, Error, MemberOptions, Reads, Writes, run_blocking};
use compact::Compactor;
use defragmentation::PendingDefragmentation;

/// The maximum time between automatic compactions by age, as in etcd.
const AUTO_COMPACTION_INTERVAL_MAX: Duration = Duration::from_secs(3600);

/// The interval of automatic compactions by revision, as in etcd.
const AUTO_COMPACTION_POLL: Duration = Duration::from_secs(300);

/// How long a defragmentation waits for a running compaction. This is shorter than etcdctl's timeout for the response.
const COMPACTION_WAIT: Duration = Duration::from_secs(2);

/// The pause between batches of expired keys or outdated records. It lets other commands be written.
const MAINTENANCE_PAUSE: Duration = Duration::from_millis(2);

/// The maximum pause, which applies while the storage has a large backlog.
const MAINTENANCE_PAUSE_MAX: Duration = Duration::from_millis(50);

/// Keeps the storage small and intact.
pub struct Maintenance {
    pub(super) identity: Identity,
    pub(super) options: Arc<MemberOptions>,
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    pub(super) writes: Arc<Writes>,
    pub(super) compactor: Arc<Compactor>,
    pub(super) defragmentation: PendingDefragmentation,
    pub(super) on_fatal: Arc<dyn Fn(&str) + Send + Sync>,
}

impl Maintenance {
    /// Returns the space of deleted and compacted data to the file system. If a running compaction takes too long, the
    /// space that it frees is returned later, in the background.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn defragment(self: &Arc<Self>) -> Result<(), Error> {
        let revision = self.reads.revisions().compact;
        let compacted = self.compaction_finished(revision);
        let is_compacted = tokio::time::timeout(COMPACTION_WAIT, compacted).await.is_ok();
        if !is_compacted {
            self.defragment_in_background(revision);
        }
        self.reclaim().await
    }

    /// Reclaims the space of compacted data once the compaction at `revision` has finished. Until then, the quota
    /// may be exceeded a little.
    pub(super) fn defragment_in_background(self: &Arc<Self>, revision: i64) {
        if !self.defragmentation.request(revision) {
            return;
        }
        let maintenance = Arc::clone(self);
        tasks::spawn("defragmentation", async move {
            let mut next = Some(revision);
            while let Some(revision) = next {
                maintenance.compaction_finished(revision).await;
                maintenance.reclaim_compacted().await;
                next = maintenance.defragmentation.finish(revision);
            }
        });
    }

    /// Like [`Maintenance::reclaim`], for background work, which only logs a failure.
    async fn reclaim_compacted(&self) {
        if let Err(error) = self.reclaim().await {
            tracing::warn!(%error, "cannot reclaim the space of compacted revisions");
        }
    }

    async fn reclaim(&self) -> Result<(), Error> {
        let backend = self.node.state.backend();
        run_blocking(move || backend.reclaim()).await?;
        self.update_quota();
        Ok(())
    }

    /// Pauses between two batches to let client writes through. The pause lasts until the storage has written most of
    /// its backlog, up to `MAINTENANCE_PAUSE_MAX`.
    pub async fn pause_maintenance(&self) {
        let until = clock::now() + MAINTENANCE_PAUSE_MAX;
        loop {
            tokio::time::sleep(MAINTENANCE_PAUSE).await;
            let backlog_bytes = self.node.state.backlog_bytes();
            if backlog_bytes <= limits::MAINTENANCE_BACKLOG_BYTES_MAX || clock::now() >= until {
                return;
            }
        }
    }

    /// Runs automatic compaction according to `--auto-compaction-retention` while this member leads.
    pub(super) async fn auto_compact(self: Arc<Self>, client: Client) {
        match self.options.auto_compaction {
            AutoCompaction::Off => {}
            AutoCompaction::WhenFull => self.compact_when_full(&client).await,
            AutoCompaction::Periodic(period) => self.compact_by_age(&client, period).await,
            AutoCompaction::Revisions(revisions_kept) => {
                self.compact_by_count(&client, revisions_kept).await
            }
        }
    }

    /// Compacts revisions that are older than `period`. As in etcd, the first compaction happens after one period.
    /// Later compactions follow once per period, or every hour if the period is longer. Followers sample the current
    /// revision just as the leader does, so that a new leader can keep to the schedule.
    async fn compact_by_age(&self, client: &Client, period: Duration) {
        let interval = period.min(AUTO_COMPACTION_INTERVAL_MAX);
        let check_interval = interval / 10;
        let revisions_max = usize::try_from(period.as_nanos() / check_interval.as_nanos().max(1));
        let revisions_max = revisions_max.unwrap_or(usize::MAX).saturating_add(1);
        let mut revisions = VecDeque::new();
        let mut last = (clock::now(), 0);
        let mut wait = period;
        loop {
            revisions.push_back(self.reads.revision());
            if revisions.len() > revisions_max {
                revisions.pop_front();
            }
            tokio::time::sleep(check_interval).await;
            let revision = revisions.front().copied().unwrap_or(0);
            let is_due = clock::now().saturating_duration_since(last.0) >= wait;
            if !self.may_compact() || !is_due || revision == last.1 {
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
            let revision = self.reads.revision() - revisions_kept;
            if self.may_compact() && revision > 0 && revision != last {
                last = if self.compact_to(client, revision).await { revision } else { last };
            }
        }
    }

    /// Whether this member compacts for the cluster. A copy follows the compactions of its source instead.
    fn may_compact(&self) -> bool {
        self.node.is_leader() && !self.reads.is_copy()
    }

    /// Compacts the history up to `revision`. Returns whether the history is compacted up to there afterwards.
    async fn compact_to(&self, client: &Client, revision: i64) -> bool {
        let request = CompactionRequest { revision, physical: false };
        match self
            .writes
            .propose(client, Body::Compact(request))
            .await
            .map(|applied| applied.outcome)
        {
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

    /// Waits until everything below `revision` has been removed physically on this member.
    pub async fn compaction_finished(&self, revision: i64) {
        self.compactor.finished(revision).await;
    }
}
