//! Retention for clients, and the leader's task that keeps the retained history within its limits.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate_base::limits;
use quorate_base::memory::Charge;
use quorate_proto::quorate::command::RetentionChange;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::{self, Change, Evict, Purge};
use quorate_proto::quorate::operate::{
    ForgottenDeletions, ListChangesRequest, Moment, PurgeRequest, PurgeResult, RetentionRule,
    RetentionStatus,
};
use quorate_state::level::V0_9;
use quorate_state::{
    Access, KeyRange, RequestError, SUMMARY_BYTES_MAX, TOMBSTONE_BYTES, Trim, keeps_history,
    plan_eviction, plan_forgetting, plan_purge, plan_summary, plan_trim,
};
use quorate_tasks::clock;

use crate::{Client, Error, KeyHistory, run_blocking};

/// The leader looks for expired versions this many times within the shortest period of all rules.
const CHECKS_PER_PERIOD: u64 = 100;

/// The bounds of the interval between these checks, in seconds.
const CHECK_SECONDS_MIN: u64 = 1;
const CHECK_SECONDS_MAX: u64 = 600;

/// The longest interval after a check that has failed, in seconds.
const RETRY_SECONDS_MAX: u64 = 10;

/// The last of these rounds takes history from all keys of a rule. One round nearly always suffices.
const EVICTION_ROUNDS: usize = 8;

/// The maximum number of evicted ranges that a log line names.
const RANGES_LOGGED: usize = 5;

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
        let rules = self.reads.state().await.retention_rules().to_vec();
        let mut list = Vec::new();
        for rule in rules {
            list.push(self.plan_trim(rule).await?.status);
        }
        Ok(list)
    }

    /// Purges the history of a range before its last change. This includes the tombstones that a rule keeps for
    /// watches. The response has no header.
    ///
    /// # Errors
    /// If the range has no history; see also [`KeyHistory::change_retention`].
    pub async fn purge(
        self: &Arc<Self>,
        client: &Client,
        PurgeRequest { key, range_end }: PurgeRequest,
        memory: &mut Charge,
    ) -> Result<PurgeResult, Error> {
        let newest = ListChangesRequest { key, range_end, limit: 1, ..Default::default() };
        let last = self.list_changes(client, newest.clone(), memory).await?.changes.pop();
        let last = last.map(|it| Moment { revision: it.revision, time_unix_ms: it.time_unix_ms });
        let forgotten = self.plan_purge(&newest).await?;
        // The history lacks a deletion of which only the tombstone is left.
        let revision = last.map(|it| it.revision).max(forgotten.as_ref().map(|it| it.revision));
        let revision = revision.ok_or(RequestError::KeyNotFound)?;
        let ListChangesRequest { key, range_end, .. } = newest;
        let purge = Purge { key, range_end, oldest: last, forgotten: forgotten.clone() };
        self.change_retention(client, Change::Purge(purge)).await?;
        let is_compacted = revision <= self.reads.revisions().compact;
        Ok(PurgeResult { header: None, revision, is_compacted, forgotten })
    }

    /// Finds the deletions that a purge of `range` has to forget, on a blocking thread.
    async fn plan_purge(
        self: &Arc<Self>,
        range: &ListChangesRequest,
    ) -> Result<Option<ForgottenDeletions>, Error> {
        let history = Arc::clone(self);
        let ListChangesRequest { key, range_end, .. } = range.clone();
        let plan = move || {
            let lock = || history.reads.blocking_state();
            Ok::<_, Error>(plan_purge(&lock, &key, &range_end))
        };
        run_blocking(plan).await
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

    /// While this member leads, trims the history after each compaction, change of the rules or new level, and periodically.
    pub(crate) async fn enforce_retention(self: Arc<Self>, client: Client) {
        let mut checked = (0, Vec::new(), self.node.level());
        let mut checked_at = clock::now();
        let mut seconds_max = CHECK_SECONDS_MAX;
        loop {
            tokio::time::sleep(limits::TIMEOUT_POLL).await;
            let current = match self.node.state.try_read() {
                Some(state) => (
                    state.compact_revision(),
                    state.retention_rules().to_vec(),
                    state.cluster_version().level,
                ),
                None => continue,
            };
            // Nothing expires under a watch rule, so its periodic check only repeats one that has failed.
            let period_of = |rule: &RetentionRule| {
                if keeps_history(rule) { rule.keep_seconds } else { u64::MAX }
            };
            let Some(period) = current.1.iter().map(period_of).min() else { continue };
            let interval = (period / CHECKS_PER_PERIOD).clamp(CHECK_SECONDS_MIN, seconds_max);
            let is_due =
                current != checked || clock::now() >= checked_at + Duration::from_secs(interval);
            if !is_due || !self.node.is_leader() {
                continue;
            }
            seconds_max = CHECK_SECONDS_MAX;
            if let Err(error) = self.enforce(&client, &current.1).await {
                tracing::warn!(%error, "cannot trim the retained history");
                seconds_max = RETRY_SECONDS_MAX;
            }
            (checked, checked_at) = (current, clock::now());
        }
    }

    async fn enforce(
        self: &Arc<Self>,
        client: &Client,
        rules: &[RetentionRule],
    ) -> Result<(), Error> {
        let level = self.reads.state().await.cluster_version().level;
        if level >= V0_9 {
            self.summarize(client).await?;
        }
        for rule in rules {
            self.trim(client, rule).await?;
            let is_summarized = level >= V0_9 && !keeps_history(rule);
            if !is_summarized {
                self.forget_tombstones(client, rule).await?;
            }
        }
        Ok(())
    }

    /// Replaces the tombstones of the rules without values; see [`plan_summary`].
    async fn summarize(self: &Arc<Self>, client: &Client) -> Result<(), Error> {
        let history = Arc::clone(self);
        let plan = move || {
            let lock = || history.reads.blocking_state();
            Ok::<_, Error>(plan_summary(&lock, SUMMARY_BYTES_MAX))
        };
        let Some(summary) = run_blocking(plan).await? else { return Ok(()) };
        self.change_retention(client, Change::Summarize(summary)).await
    }

    /// Bounds the tombstones that `rule` keeps for watches; see [`plan_forgetting`].
    async fn forget_tombstones(
        self: &Arc<Self>,
        client: &Client,
        rule: &RetentionRule,
    ) -> Result<(), Error> {
        let compacted = self.reads.revisions().compact;
        for round in 1..=EVICTION_ROUNDS {
            let history = Arc::clone(self);
            let planned = rule.clone();
            let plan = move || {
                let lock = || history.reads.blocking_state();
                let is_last = round == EVICTION_ROUNDS;
                Ok::<_, Error>(plan_forgetting(&lock, &planned, TOMBSTONE_BYTES, is_last))
            };
            let ranges = run_blocking(plan).await?;
            if ranges.is_empty() {
                break;
            }
            let keys = names_of(&ranges);
            let forget = Evict { rule: Some(rule.clone()), ranges };
            self.change_retention(client, Change::Forget(forget)).await?;
            tracing::info!(
                prefix = %rule.prefix.escape_ascii(),
                keys,
                "forgot old deletions; watches of these keys from before them cannot resume"
            );
            // New tombstones must not use up the rounds. Their compaction causes another check.
            if self.reads.revisions().compact != compacted {
                break;
            }
        }
        Ok(())
    }

    /// Enforces the size of `rule`, and then its period.
    async fn trim(self: &Arc<Self>, client: &Client, rule: &RetentionRule) -> Result<(), Error> {
        let mut trim = self.plan_trim(rule.clone()).await?;
        let compacted = self.reads.revisions().compact;
        for round in 1..=EVICTION_ROUNDS {
            if !trim.is_early {
                break;
            }
            self.evict(client, rule, round == EVICTION_ROUNDS).await?;
            trim = self.plan_trim(rule.clone()).await?;
            // New history must not use up the rounds. Its compaction causes another check.
            if trim.is_early && self.reads.revisions().compact != compacted {
                return Ok(());
            }
        }
        if let oldest @ Some(_) = trim.oldest {
            let change = retention_change::Trim { rule: Some(rule.clone()), oldest };
            self.change_retention(client, Change::Trim(change)).await?;
        }
        if trim.is_early {
            self.report_loss(rule, "all");
        }
        Ok(())
    }

    /// Takes history from the keys that use the most space; see [`plan_eviction`].
    async fn evict(
        self: &Arc<Self>,
        client: &Client,
        rule: &RetentionRule,
        is_last: bool,
    ) -> Result<(), Error> {
        let history = Arc::clone(self);
        let planned = rule.clone();
        let plan = move || {
            let lock = || history.reads.blocking_state();
            Ok::<_, Error>(plan_eviction(&lock, &planned, history.agreed_time_ms(), is_last))
        };
        let ranges = run_blocking(plan).await?;
        if ranges.is_empty() {
            return Ok(());
        }
        let keys = names_of(&ranges);
        let evict = Evict { rule: Some(rule.clone()), ranges };
        self.change_retention(client, Change::Evict(evict)).await?;
        self.report_loss(rule, &keys);
        Ok(())
    }

    fn report_loss(&self, rule: &RetentionRule, keys: &str) {
        self.node.peers().metrics().retention_evictions.fetch_add(1, Ordering::Relaxed);
        tracing::warn!(
            prefix = %rule.prefix.escape_ascii(),
            max_bytes = rule.bytes_max,
            keys,
            "a retention rule has reached its size limit, so keys have lost history before the end of its period; \
             raise --max-bytes, or give those keys a rule of their own"
        );
    }

    /// Scans the history of `rule` on a blocking thread.
    async fn plan_trim(self: &Arc<Self>, rule: RetentionRule) -> Result<Trim, Error> {
        let history = Arc::clone(self);
        let plan = move || {
            let lock = || history.reads.blocking_state();
            Ok::<_, Error>(plan_trim(&lock, rule, history.agreed_time_ms()))
        };
        run_blocking(plan).await
    }

    /// The time of day, or 0 unless the members agree on it: nothing may expire by this member's clock alone.
    fn agreed_time_ms(&self) -> u64 {
        let time_of_day = &self.node.clocks.time_of_day;
        if time_of_day.is_agreed() { time_of_day.unix_ms() } else { 0 }
    }
}

/// The first of `ranges`, for the log.
fn names_of(ranges: &[Purge]) -> String {
    let name = |range: &Purge| KeyRange::new(&range.key, &range.range_end).to_string();
    let mut names = Vec::from_iter(ranges.iter().take(RANGES_LOGGED).map(name));
    if ranges.len() > RANGES_LOGGED {
        names.push(format!("and {} more", ranges.len() - RANGES_LOGGED));
    }
    names.join(", ")
}
