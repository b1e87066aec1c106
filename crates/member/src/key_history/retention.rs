//! Retention for clients, and the leader's task that keeps the retained history within its limits.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_proto::quorate::command::RetentionChange;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::{self, Change, Purge};
use quorate_proto::quorate::operate::{
    ListChangesRequest, Moment, PurgeRequest, RetentionRule, RetentionStatus,
};
use quorate_state::{Access, KeyRange, RequestError, Trim, TrimPlan};
use quorate_tasks::clock;

use crate::{Client, Error, KeyHistory, run_blocking};

/// The leader looks for expired versions this many times within the shortest period of all rules.
const CHECKS_PER_PERIOD: u64 = 100;

/// The bounds of the interval between these checks, in seconds.
const CHECK_SECONDS_MIN: u64 = 1;
const CHECK_SECONDS_MAX: u64 = 600;

impl KeyHistory {
    /// Proposes a change of retention.
    ///
    /// # Errors
    /// See [`Writes::propose`](crate::Writes::propose); also if the change is refused.
    pub async fn change_retention(&self, client: &Client, change: Change) -> Result<(), Error> {
        let command = Body::Retention(RetentionChange { change: Some(change) });
        self.writes.propose(client, command).await?.outcome?;
        Ok(())
    }

    /// The rules, and what each retains once its limits are enforced.
    ///
    /// # Errors
    /// See [`Reads::barrier`](crate::Reads::barrier).
    pub async fn list_retention(
        self: &Arc<Self>,
        client: &Client,
    ) -> Result<Vec<RetentionStatus>, Error> {
        self.reads.barrier(client.worker()).await?;
        Ok(self.plan_trims().await?.into_iter().map(|trim| trim.status).collect())
    }

    /// Purges the history of a range before its last change, and returns the revision of that change.
    ///
    /// # Errors
    /// If the range has no history; see also [`KeyHistory::change_retention`].
    pub async fn purge(
        self: &Arc<Self>,
        client: &Client,
        PurgeRequest { key, range_end }: PurgeRequest,
        memory: &mut Charge,
    ) -> Result<i64, Error> {
        let newest = ListChangesRequest { key, range_end, limit: 1, ..Default::default() };
        let last = self.list_changes(client, newest.clone(), memory).await?.changes.pop();
        let last = last.ok_or(RequestError::KeyNotFound)?;
        let oldest = Some(Moment { revision: last.revision, time_unix_ms: last.time_unix_ms });
        let purge = Purge { key: newest.key, range_end: newest.range_end, oldest };
        self.change_retention(client, Change::Purge(purge)).await?;
        Ok(last.revision)
    }

    /// A revision at which the keys of `range` were as at `unix_ms`.
    ///
    /// # Errors
    /// If it is unknown, or the client may not read the range; see also
    /// [`Reads::barrier`](crate::Reads::barrier).
    pub async fn retained_revision_at(
        &self,
        client: &Client,
        range: KeyRange<'_>,
        unix_ms: u64,
    ) -> Result<i64, Error> {
        self.reads.barrier(client.worker()).await?;
        let state = self.reads.state().await;
        state.permits(client.caller(), Access::Read(range)).map_err(RequestError::from)?;
        Ok(state.retained_revision_at(range, unix_ms)?)
    }

    /// While this member leads, trims the history after each compaction or change of the rules, and periodically.
    pub(crate) async fn enforce_retention(self: Arc<Self>, client: Client) {
        let mut checked = (0, Vec::new());
        let mut checked_at = clock::now();
        loop {
            tokio::time::sleep(limits::TIMEOUT_POLL).await;
            let current = match self.node.state.try_read() {
                Some(state) => (state.compact_revision(), state.retention_rules().to_vec()),
                None => continue,
            };
            let Some(period) = current.1.iter().map(|rule| rule.keep_seconds).min() else {
                continue;
            };
            let interval = (period / CHECKS_PER_PERIOD).clamp(CHECK_SECONDS_MIN, CHECK_SECONDS_MAX);
            let is_due =
                current != checked || clock::now() >= checked_at + Duration::from_secs(interval);
            if !is_due || !self.node.is_leader() {
                continue;
            }
            // A failure needs no retry of its own: a new leader checks at once, and this one after the interval.
            if let Err(error) = self.trim(&client).await {
                tracing::warn!(%error, "cannot trim the retained history");
            }
            (checked, checked_at) = (current, clock::now());
        }
    }

    async fn trim(self: &Arc<Self>, client: &Client) -> Result<(), Error> {
        for Trim { oldest, status } in self.plan_trims().await? {
            if oldest.is_some() {
                let trim = retention_change::Trim { rule: status.rule, oldest };
                self.change_retention(client, Change::Trim(trim)).await?;
            }
        }
        Ok(())
    }

    /// Scans the history of each rule on a blocking thread.
    async fn plan_trims(self: &Arc<Self>) -> Result<Vec<Trim>, Error> {
        // Let nothing expire by this member's clock alone.
        let time_of_day = &self.node.clocks.time_of_day;
        let unix_ms = if time_of_day.is_agreed() { time_of_day.unix_ms() } else { 0 };
        let rules = self.reads.state().await.retention_rules().to_vec();
        let history = Arc::clone(self);
        let plan = move |rule: RetentionRule| {
            let mut plan = TrimPlan::new(rule);
            while !plan.step(&history.reads.blocking_state()) {}
            plan.finish(&history.reads.blocking_state(), unix_ms)
        };
        run_blocking(move || Ok::<_, Error>(rules.into_iter().map(plan).collect())).await
    }
}
