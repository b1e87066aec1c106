//! Decides whether a member without data is new or has lost its data, and how its cluster starts.
//!
//! A member that lost its data has forgotten its votes and the entries that it acknowledged. If it ran again with the
//! same id, it could help to elect a leader that lacks acknowledged entries. So a member without data first asks the
//! other members whether it has run before. etcd asks as well, but trusts the response of any single member. In
//! Quorate, a member that has a log reports the caller as new only after a majority has confirmed that the member's own
//! data is current.
//!
//! Members of a new cluster have no log and respond that they are *blank*. If some members do not respond, the caller
//! waits for a timeout and then accepts a majority of blank responses, because a new cluster may start while a minority
//! of its members is missing. A member that has shown data is not missing: even if it has other ids and refuses the
//! request, no empty cluster is formed until it responds as blank.
//!
//! **Limit:** members that lost their data regard themselves as new if no member with data can be reached before the
//! timeout. The cluster that they then form has a different incarnation id (the random id that a cluster gets when it
//! is formed); see `peers/version.rs`.
//!
//! A member may start with imported data, called its [`BaseSnapshot`]. The cluster starts from the newest base
//! snapshot. Only the member that owns that snapshot decides to start from it. The other members wait until the owner
//! has made the snapshot the state of the cluster. If any member has a base snapshot, only members with a base snapshot
//! count towards the majority. The reason is that etcd stores every acknowledged write on a majority of its members. So
//! only the base snapshots of a majority are certain to include all acknowledged writes. The exception is a moment that
//! `quoratectl backup restore` has chosen, which needs to be on only one member, and never loses to newer data; see
//! `restore`.
//!
//! Among copies of one backup, the random id determines the owner. The others then import their own copies at the same
//! time, under the owner's id. An id is stored only with a finished import, so a later restore does not get it again.
//!
//! **Invariant:** two members that can reach each other do not decide differently. Each request describes the caller's
//! base snapshot. Before a member decides, it takes into account every request that it has received. After it has
//! decided, it reports its decision to every caller.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::io;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_base::limits;
use quorate_proto::quorate::peer::Standing;
use quorate_state::level::Level;
use quorate_tasks::clock;
use tonic::{Code, Status};

use super::Membership;
use super::join::{LogProbe, is_from_empty_member, probe_log};
use super::restore::{self, Answer, OtherCluster};
use super::waiting::Waiting;
use crate::log::LogStore;
use crate::peers::bootstrap_plan::{BaseSnapshot, BootstrapPlan, BootstrapStatus};
use crate::peers::{Peers, RemovedMembers, failure_reason, is_refusal_by_incarnation};

/// The time, in election timeouts, for which blank members wait for a member that does not respond. After that, they
/// start the cluster without the silent member. The wait is long, because that member may be the only one that still
/// has data.
const HANGING_ELECTION_TIMEOUTS: u32 = 5;

/// The time, in election timeouts, to wait for a silent member that has newer data than this member. The silent member
/// may already have made its data the state of the cluster.
const NEWER_DATA_ELECTION_TIMEOUTS: u32 = 60;

/// The time, in election timeouts, to wait for a member that is not running, that is, whose host refuses connections.
const DOWN_ELECTION_TIMEOUTS: u32 = 2;

/// The result of a round of requests.
#[derive(Debug, PartialEq, Eq)]
enum Finding {
    /// This member is new, and its cluster starts with this base snapshot or, if it is `None`, without data.
    New(Option<BaseSnapshot>),
    /// This member has run before, or the cluster is going ahead without this member's base snapshot.
    Known,
    Undecided,
}

/// The data that a member without a log can start from.
#[derive(Debug, Clone, Copy)]
pub struct InitialData {
    /// Its imported data, if any.
    pub base: Option<BaseSnapshot>,
    /// Set by `--force-new-cluster`, which declares that the majority is permanently lost. With the flag, a member that
    /// has a base snapshot does not wait for a majority.
    pub is_forced: bool,
    /// Whether this member must not help to form a cluster without data.
    pub needs_base: bool,
}

/// Determines how this member starts. The member has no data except perhaps its [`InitialData`], and its cluster
/// consists of itself and `others`. Returns `None` if the member has run before or was removed, or if the cluster is
/// going ahead without this member's base snapshot. Repeats its requests until the result is certain, and publishes the
/// result in `bootstrap_status`. `waiting` learns why it takes long.
pub async fn bootstrap_plan(
    peers: &Peers,
    bootstrap_status: &BootstrapStatus,
    InitialData { base: own, is_forced, needs_base }: InitialData,
    others: &[u64],
    waiting: &Waiting,
) -> Option<BootstrapPlan> {
    let election_timeout = peers.timeouts().election;
    bootstrap_status.set_base(own);
    if own.is_some_and(|own| own.restore.is_some()) {
        tokio::time::sleep(peers.timeouts().reconnect()).await;
    }
    let mut survey = Survey::new(peers.member_id(), own, others);
    survey.needs_majority = !(is_forced && own.is_some());
    // Reports of a removal are evaluated below, once it is known whose they are.
    peers.version().require_proof(true);
    loop {
        let own = survey.own;
        let timeout = peers.timeouts().join();
        let earlier_callers = bootstrap_status.callers();
        let mut answers = join_all(others.iter().map(|id| peers.standing(*id, own, timeout))).await;
        survey.check_other_clusters(peers, &mut answers, waiting).await?;
        survey.record_data(peers, &answers).await;
        let now = clock::now();
        let callers = bootstrap_status.callers();
        // A member that has restarted since it responded has drawn another id.
        if own.is_some() && callers != earlier_callers {
            continue;
        }
        survey.record(&answers, &callers, now);
        let max_wait = survey.max_wait(&answers) * election_timeout;
        let errors = survey.failures(peers, &answers);
        let answers: Vec<Option<Answer>> = answers.into_iter().map(Result::ok).collect();
        if own.is_some_and(|own| !is_forced && restore::is_left_over(own, &answers)) {
            survey.own = own.map(BaseSnapshot::withdrawn);
            bootstrap_status.set_base(survey.own);
            continue;
        }
        let waited = now.saturating_duration_since(survey.since);
        let round = Round { needs_base, ..survey.round(&answers, waited < max_wait) };
        match round.finding() {
            Finding::New(base) if survey.misses_moment(base) => return None,
            Finding::New(base) => {
                let imports = |base| own.is_some_and(|own| own.has_data_of(&base));
                let published = base.map(|base| if imports(base) { base.selected() } else { base });
                // If another member has called meanwhile, the next round takes its request into account.
                if bootstrap_status.decide(published, &callers) {
                    peers.version().require_proof(base.is_some());
                    return Some(round.plan(base, peers.version().supported()));
                }
            }
            Finding::Known => return None,
            Finding::Undecided => {}
        }
        if survey.is_log_due(now, DOWN_ELECTION_TIMEOUTS * election_timeout) {
            let left = max_wait.saturating_sub(waited);
            waiting.set_reason(&survey.log_reason(peers, &round, left, errors));
        }
        tokio::time::sleep(limits::JOIN_RETRY).await;
    }
}

/// What this member has learned so far.
struct Survey<'a> {
    member_id: u64,
    own: Option<BaseSnapshot>,
    others: &'a [u64],
    /// The base snapshot that each known member last reported.
    bases: BTreeMap<u64, Option<BaseSnapshot>>,
    /// Whether each member has last reported a failed restore. That still counts while it is stopped to repeat it.
    failed_restores: BTreeMap<u64, bool>,
    /// The members whose last response has shown data. That still counts while they are silent, as during a restart.
    with_data: BTreeSet<u64>,
    /// The URLs of the members with data that call this one, although the list lacks them.
    callers_with_data: Vec<String>,
    other_cluster: OtherCluster,
    /// Whether all members have responded in the last round that they have no data.
    are_all_empty: bool,
    /// When a member was last added to `bases`; initially the start of the survey.
    since: Instant,
    logged_at: Option<Instant>,
    needs_majority: bool,
}

impl<'a> Survey<'a> {
    fn new(member_id: u64, own: Option<BaseSnapshot>, others: &'a [u64]) -> Survey<'a> {
        Survey {
            member_id,
            own,
            others,
            bases: BTreeMap::new(),
            failed_restores: BTreeMap::new(),
            with_data: BTreeSet::new(),
            callers_with_data: Vec::new(),
            other_cluster: OtherCluster::Absent,
            are_all_empty: false,
            since: clock::now(),
            logged_at: None,
            needs_majority: true,
        }
    }

    /// Looks for members of other clusters, among the `answers` and the callers. Returns `None` if this member was
    /// removed, or must not form a cluster beside one that is running.
    async fn check_other_clusters(
        &mut self,
        peers: &Peers,
        answers: &mut [Result<Answer, Status>],
        waiting: &Waiting,
    ) -> Option<()> {
        let has_base = self.own.is_some();
        let may_form = has_base && self.needs_majority;
        self.other_cluster =
            restore::ignore_other_clusters(peers, self.others, answers, may_form).await;
        if self.other_cluster == OtherCluster::Serving {
            return None;
        }
        if answers.iter().any(|answer| answer.as_ref().is_err_and(RemovedMembers::is_refusal)) {
            peers.removed_members().set_removed();
            return None;
        }
        self.callers_with_data.clear();
        if !is_confirmed(answers) {
            self.callers_with_data = restore::callers_with_data(peers, waiting, has_base).await?;
        }
        if has_base && !self.callers_with_data.is_empty() {
            self.other_cluster = OtherCluster::Ignored;
        }
        Some(())
    }

    /// Whether the cluster has started with `base`, although this member has restored another moment.
    fn misses_moment(&self, base: Option<BaseSnapshot>) -> bool {
        let conflict = self
            .own
            .zip(base)
            .filter(|(own, base)| own.restore.is_some() && own.conflicts_with(base));
        let Some((own, base)) = conflict else { return false };
        tracing::warn!("this member has restored {own}, but the cluster has started with {base}");
        true
    }

    /// Two members with different moments. A silent member's last report counts.
    fn conflict(&self) -> Option<[(u64, BaseSnapshot); 2]> {
        let all = [(&self.member_id, &self.own)].into_iter().chain(&self.bases);
        restore::find_conflict(&Vec::from_iter(all.filter_map(|(id, base)| Some((*id, (*base)?)))))
    }

    fn record(
        &mut self,
        answers: &[Result<Answer, Status>],
        callers: &BTreeMap<u64, Option<BaseSnapshot>>,
        now: Instant,
    ) {
        self.are_all_empty = answers.iter().all(|answer| match answer {
            Ok((standing, _)) => *standing == Standing::Blank,
            Err(status) => is_from_empty_member(status),
        });
        for (other, answer) in self.others.iter().zip(answers) {
            if let Ok((_, plan)) = answer {
                self.failed_restores.insert(*other, plan.awaits_restore);
            }
            let reported = answer.as_ref().map(|(_, plan)| plan.base).ok();
            let Some(base) = reported.or_else(|| callers.get(other).copied()) else { continue };
            // Each member that appears restarts the wait for the others.
            if self.bases.insert(*other, base).is_none() {
                self.since = now;
            }
        }
    }

    /// Records which members have data, according to their `answers`. That does not matter to a member that a running
    /// cluster expects. For one with imported data, `restore` decides.
    async fn record_data(&mut self, peers: &Peers, answers: &[Result<Answer, Status>]) {
        if self.own.is_some() || is_confirmed(answers) {
            return;
        }
        let checks = self.others.iter().zip(answers).map(|(id, answer)| log_of(peers, *id, answer));
        for (other, log) in self.others.iter().zip(join_all(checks).await) {
            match log {
                LogProbe::NotBlank => self.with_data.insert(*other),
                LogProbe::Blank => self.with_data.remove(other),
                LogProbe::Silent => continue,
            };
        }
    }

    /// Logs and returns why the member does not start; see [`Round::log_reason`].
    fn log_reason(
        &self,
        peers: &Peers,
        round: &Round<'_>,
        left: Duration,
        errors: Option<String>,
    ) -> String {
        if let Some(outdated) = peers.outdated_members() {
            let reason = format!(
                "this member is new, and cannot start beside {outdated}: upgrade the other members first"
            );
            tracing::warn!("{reason}");
            reason
        } else if let Some(conflict) = self.conflict() {
            let reason = restore::describe_conflict(peers, conflict);
            tracing::warn!("{reason}");
            reason
        } else if round.has_other_data && round.count(Standing::Unsure) == 0 {
            self.log_other_data(peers)
        } else {
            round.log_reason(left, errors)
        }
    }

    /// Names the members with data, and the ways out. Only the operator knows whether that data is wanted. Returns the
    /// message.
    fn log_other_data(&self, peers: &Peers) -> String {
        let urls = |id: &u64| peers.urls(*id).unwrap_or_default().join(",");
        let others = self.with_data.iter().map(urls).chain(self.callers_with_data.iter().cloned());
        let others = Vec::from_iter(others).join(" and ");
        let own = urls(&peers.member_id());
        let reason = format!(
            "this member has no data, and forms no cluster beside the data at {others}. If that data is wanted, add \
             this member to its cluster, which it then joins: quoratectl member add NAME --peer-urls={own}, or `member \
             replace` for a lost machine. If that cluster has no majority, see \"Survive a lost majority\" in the \
             runbook first. If the data is a leftover, stop its member, move its data directory aside, and start it \
             again; if it stays down, restart this member"
        );
        tracing::warn!("{reason}");
        reason
    }

    /// The URLs of the silent members and of the callers with data, each with its problem; `None` if there are none.
    fn failures(&self, peers: &Peers, answers: &[Result<Answer, Status>]) -> Option<String> {
        let silent = self.others.iter().zip(answers).filter_map(|(other, answer)| {
            let reason = failure_reason(answer.as_ref().err()?);
            let urls = peers.urls(*other).unwrap_or_default().join(",");
            Some(format!("{urls}: {reason}"))
        });
        let callers = self.callers_with_data.iter().map(|url| restore::describe_caller(url));
        let failures = Vec::from_iter(silent.chain(callers)).join("; ");
        (!failures.is_empty()).then_some(failures)
    }

    /// How many election timeouts to wait for the members that are silent now.
    fn max_wait(&self, answers: &[Result<Answer, Status>]) -> u32 {
        let silent = self.others.iter().zip(answers);
        let silent = silent.filter_map(|(other, answer)| Some((other, answer.as_ref().err()?)));
        let timeouts = silent.map(|(other, error)| {
            let base = self.bases.get(other).copied().flatten();
            if self.own.zip(base).is_some_and(|(own, base)| base > own) {
                NEWER_DATA_ELECTION_TIMEOUTS
            } else if is_refused(error) || is_from_empty_member(error) {
                DOWN_ELECTION_TIMEOUTS
            } else {
                HANGING_ELECTION_TIMEOUTS
            }
        });
        timeouts.max().unwrap_or(0)
    }

    fn round<'r>(&self, answers: &'r [Option<Answer>], waits_for_silent: bool) -> Round<'r> {
        let has_base = self.own.is_some() || self.bases.values().any(Option::is_some);
        let needs_majority = self.needs_majority;
        Round {
            answers,
            own: self.own,
            awaits_restore: self.own.is_none() && self.failed_restores.values().any(|it| *it),
            has_other_data: self.own.is_none()
                && !(self.with_data.is_empty() && self.callers_with_data.is_empty()),
            has_conflict: self.conflict().is_some(),
            is_chosen: self.own.is_some_and(|own| own.moment.is_some()),
            other_cluster: self.other_cluster,
            are_all_empty: self.are_all_empty,
            has_base,
            waits_for_silent,
            needs_majority,
            needs_base: false,
        }
    }

    fn is_log_due(&mut self, now: Instant, first: Duration) -> bool {
        let is_due = match self.logged_at {
            Some(at) => now.saturating_duration_since(at) >= limits::JOIN_LOG_INTERVAL,
            None => now.saturating_duration_since(self.since) >= first,
        };
        if is_due {
            self.logged_at = Some(now);
        }
        is_due
    }
}

/// The responses of all other members; `None` for a silent one.
#[derive(Clone, Copy, Default)]
struct Round<'a> {
    answers: &'a [Option<Answer>],
    /// This member's base snapshot.
    own: Option<BaseSnapshot>,
    /// Whether any member has a base snapshot. For a silent member, its last response counts.
    has_base: bool,
    /// Whether to keep waiting for silent members.
    waits_for_silent: bool,
    needs_majority: bool,
    /// Whether this member's data is a chosen moment, so that members without data count towards the majority.
    is_chosen: bool,
    /// Whether members have restored different moments.
    has_conflict: bool,
    /// As in [`InitialData`].
    needs_base: bool,
    /// As in [`Survey`].
    are_all_empty: bool,
    other_cluster: OtherCluster,
    /// Whether this member has no data, and a restore has failed on another one.
    awaits_restore: bool,
    /// Whether this member has no data, and another one has shown the data of a cluster.
    has_other_data: bool,
}

impl Round<'_> {
    /// Whether this member imports its own data under the id of `newest`: as the owner, or because it has a copy and
    /// the owner has decided. With `--force-new-cluster` it does not wait for the owner, which may lack a majority.
    fn imports(&self, newest: BaseSnapshot) -> bool {
        let is_decided = newest == newest.selected() || !self.needs_majority;
        self.own.is_some_and(|own| own.id == newest.id || (is_decided && own.has_data_of(&newest)))
    }

    fn count(&self, standing: Standing) -> usize {
        self.answers.iter().flatten().filter(|(it, _)| *it == standing).count()
    }

    fn bases(&self) -> impl Iterator<Item = BaseSnapshot> {
        self.answers.iter().flatten().filter_map(|(_, plan)| plan.base)
    }

    fn finding(&self) -> Finding {
        if self.count(Standing::Known) > 0 {
            return Finding::Known;
        }
        // The cluster is running, and has confirmed that this member is new.
        if self.count(Standing::New) > 0 {
            return match (self.own, self.bases().max()) {
                // The cluster has started empty, so joining it would discard this member's data.
                (Some(_), None) => Finding::Known,
                (_, base) => Finding::New(base),
            };
        }
        // A member has a log, but cannot confirm that it is current. This member may have run before.
        if self.count(Standing::Unsure) > 0 {
            return Finding::Undecided;
        }
        // From here on, all members that have responded are blank.
        let new_if =
            |is_enough, base| if is_enough { Finding::New(base) } else { Finding::Undecided };
        let blank = self.count(Standing::Blank);
        let is_complete = blank == self.answers.len() && self.other_cluster == OtherCluster::Absent;
        let majority = if self.needs_majority { self.answers.len().div_ceil(2) + 1 } else { 1 };
        let suffices = |count| is_complete || (!self.waits_for_silent && count >= majority);
        let newest = self.bases().chain(self.own).max();
        // The owner has made its base snapshot the state of the cluster.
        if newest.is_some_and(|newest| newest.is_adopted()) {
            return new_if(suffices(blank + 1), newest);
        }
        // This member may only follow such an owner.
        if self.needs_base || self.awaits_restore || self.has_other_data || self.has_conflict {
            return Finding::Undecided;
        }
        // Another member has already decided to start without data.
        if self.answers.iter().flatten().any(|(_, plan)| plan.begins_empty) {
            return match self.own {
                Some(_) => Finding::Known,
                None => new_if(suffices(blank + 1), None),
            };
        }
        match newest {
            // No responding member has data. Start empty, unless a silent member has reported some.
            None => new_if(is_complete || (!self.has_base && suffices(blank + 1)), None),
            Some(newest) if self.imports(newest) => {
                // Members without data cannot outvote one that still has the data of the previous cluster.
                let counts_all = self.is_chosen && self.other_cluster == OtherCluster::Absent;
                let others = if counts_all { blank } else { self.bases().count() };
                new_if(suffices(others + 1), Some(newest))
            }
            // The owner of the newest base snapshot decides.
            Some(_) => Finding::Undecided,
        }
    }

    /// The plan to start with `base`, at the highest level up to `supported` that the responses allow.
    fn plan(&self, base: Option<BaseSnapshot>, supported: Level) -> BootstrapPlan {
        let levels = self.answers.iter().flatten().map(|(_, plan)| plan.level);
        let level = levels.fold(supported, Level::min);
        BootstrapPlan { level, base, begins_empty: base.is_none(), ..BootstrapPlan::default() }
    }

    /// Logs and returns why the member does not start. `left` is the remaining time to wait for silent members, and
    /// `error` has the reasons why they are silent.
    fn log_reason(&self, left: Duration, error: Option<String>) -> String {
        let silent = self.answers.iter().filter(|answer| answer.is_none()).count();
        let unsure = self.count(Standing::Unsure);
        let after_timeout = Round { waits_for_silent: false, ..*self };
        let is_newer =
            |base: BaseSnapshot| self.own.is_none_or(|own| base.position() > own.position());
        let reason;
        if matches!(after_timeout.finding(), Finding::New(_)) {
            reason = "other members of the new cluster cannot be reached; it will start without them soon";
            tracing::warn!(silent, seconds_left = left.as_secs() + 1, error, "{reason}");
        } else if self.other_cluster != OtherCluster::Absent {
            reason = "this member waits with its imported data, because another member has other data. If the restore is \
                      to replace that, run `quoratectl member reset` there";
            tracing::warn!(error, "{reason}");
        } else if self.bases().any(is_newer) {
            reason =
                "another member has newer data, which becomes the state of the cluster; waiting";
            tracing::info!("{reason}");
        } else if self.has_base {
            reason = "the cluster starts with existing data, and waits for all members, or for a majority that has such \
                      data. Start the missing members. If one still runs with older data, stop it and move its data \
                      directory aside";
            let with_data = self.bases().count() + usize::from(self.own.is_some());
            tracing::warn!(silent, with_data, error, "{reason}");
        } else if self.awaits_restore {
            reason = "this member has no data, and waits because a restore has failed or is incomplete on another \
                      member; see the log of that member";
            tracing::warn!("{reason}");
        } else if self.needs_base && self.are_all_empty {
            reason = "this member has no data, and waits for a running cluster, a restore or `quoratectl member init`";
            tracing::warn!(silent, error, "{reason}");
        } else {
            reason =
                "this member has no data; waiting for other members to report whether it is new";
            tracing::warn!(silent, unsure, error, "{reason}");
        }
        error.map_or_else(|| reason.to_owned(), |error| format!("{reason} ({error})"))
    }
}

/// What the `answer` of `member` shows about its data.
async fn log_of(peers: &Peers, member: u64, answer: &Result<Answer, Status>) -> LogProbe {
    match answer {
        Ok((Standing::Blank, _)) => LogProbe::Blank,
        Ok(_) => LogProbe::NotBlank,
        Err(status) if is_refusal_by_incarnation(status) => LogProbe::NotBlank,
        // The member has other ids. It may be a replacement, or only have a wrong list.
        Err(status) if status.code() == Code::FailedPrecondition => {
            probe_log(peers.connector(), &peers.urls(member).unwrap_or_default()).await
        }
        Err(_) => LogProbe::Silent,
    }
}

/// Whether a running cluster has confirmed that this member is new.
fn is_confirmed(answers: &[Result<Answer, Status>]) -> bool {
    answers.iter().flatten().any(|(standing, _)| *standing == Standing::New)
}

/// Whether the host is up, but no member is running there.
fn is_refused(status: &Status) -> bool {
    let mut cause: Option<&(dyn Error + 'static)> = status.source();
    while let Some(error) = cause {
        if let Some(error) = error.downcast_ref::<io::Error>()
            && error.kind() == io::ErrorKind::ConnectionRefused
        {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Whether `log` belongs to a cluster that has not started. Such a log contains no entry that a leader wrote, but may
/// contain the initial membership or the last position of a base snapshot.
///
/// Votes are ignored, because the first members of a new cluster vote before the remaining members have started. If a
/// vote made a member non-blank, the early and the late members would wait for each other.
pub(crate) fn is_blank(log: &LogStore) -> bool {
    log.last_log_id().is_none_or(|last| last.leader_id.term.0 == 0)
}

impl Membership {
    /// What this member knows about `asker`, which has no data.
    pub(crate) async fn standing_of(&self, asker: u64) -> Standing {
        if is_blank(&self.engine.replica.log) {
            return Standing::Blank;
        }
        if self.has_run(asker).await {
            return Standing::Known;
        }
        // Even a stale state proves that a member has run, but only a current one proves that it has not.
        if !self.read_index.is_up_to_date(self.engine.peers.timeouts().join() / 4 * 3).await {
            return Standing::Unsure;
        }
        if self.has_run(asker).await { Standing::Known } else { Standing::New }
    }

    /// The incarnation id of the cluster; `None` if it started without data.
    pub(crate) async fn imported_incarnation(&self) -> Option<u64> {
        let state = self.engine.replica.state.read_async().await;
        state.is_imported().then(|| state.cluster_version().incarnation)
    }

    /// Whether `member` has published its name, or has acknowledged entries to this leader.
    async fn has_run(&self, member: u64) -> bool {
        let is_listed =
            self.engine.replica.state.read_async().await.members().contains_key(&member);
        is_listed || self.engine.has_acknowledged(member)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Standing::{Blank, Known, New, Unsure};

    const SILENT: Option<Answer> = None;

    fn replies(standing: Standing) -> Option<Answer> {
        Some((standing, BootstrapPlan::default()))
    }

    fn replies_with(standing: Standing, base: BaseSnapshot) -> Option<Answer> {
        Some((standing, BootstrapPlan { base: Some(base), ..BootstrapPlan::default() }))
    }

    fn round(
        answers: &[Option<Answer>],
        own: Option<BaseSnapshot>,
        has_base: bool,
        waits_for_silent: bool,
    ) -> Round<'_> {
        Round { answers, own, has_base, waits_for_silent, needs_majority: true, ..Round::default() }
    }

    /// The findings of a member with the base snapshot `own`, before and after the timeout.
    fn findings_with(own: Option<BaseSnapshot>, answers: &[Option<Answer>]) -> [Finding; 2] {
        let has_base = own.is_some() || answers.iter().flatten().any(|(_, it)| it.base.is_some());
        [true, false]
            .map(|waits_for_silent| round(answers, own, has_base, waits_for_silent).finding())
    }

    fn findings(answers: &[Option<Answer>]) -> [Finding; 2] {
        findings_with(None, answers)
    }

    const EMPTY: Finding = Finding::New(None);

    #[test]
    fn single_member_is_new() {
        assert_eq!(findings(&[]), [EMPTY, EMPTY]);
    }

    #[test]
    fn one_known_answer_decides() {
        for other in [SILENT, replies(Unsure), replies(Blank), replies(New), replies(Known)] {
            assert_eq!(findings(&[other, replies(Known)]), [Finding::Known, Finding::Known]);
        }
    }

    #[test]
    fn one_new_answer_decides() {
        for other in [SILENT, replies(Unsure), replies(Blank), replies(New)] {
            assert_eq!(findings(&[other, replies(New)]), [EMPTY, EMPTY]);
        }
    }

    #[test]
    fn new_cluster_starts_without_minority() {
        let blank = replies(Blank);
        assert_eq!(findings(&[blank, blank]), [EMPTY, EMPTY]);
        assert_eq!(findings(&[blank, SILENT]), [Finding::Undecided, EMPTY]);
        assert_eq!(findings(&[SILENT, SILENT]), [Finding::Undecided, Finding::Undecided]);
        assert_eq!(findings(&[SILENT]), [Finding::Undecided, Finding::Undecided]);
        assert_eq!(findings(&[blank, blank, SILENT, SILENT]), [Finding::Undecided, EMPTY]);
        assert_eq!(findings(&[blank, blank, SILENT]), [Finding::Undecided, EMPTY]);
        assert_eq!(
            findings(&[blank, SILENT, SILENT, SILENT]),
            [Finding::Undecided, Finding::Undecided]
        );
        assert_eq!(findings(&[blank, SILENT, SILENT]), [Finding::Undecided, Finding::Undecided]);
    }

    /// A member that cannot reach a majority may lack acknowledged entries.
    #[test]
    fn unsure_member_delays_decision() {
        assert_eq!(findings(&[replies(Unsure), SILENT]), [Finding::Undecided, Finding::Undecided]);
        assert_eq!(
            findings(&[replies(Unsure), replies(Blank)]),
            [Finding::Undecided, Finding::Undecided]
        );
        assert_eq!(
            findings(&[replies(Blank), replies(Blank), replies(Unsure)]),
            [Finding::Undecided, Finding::Undecided]
        );
    }

    const OLD: BaseSnapshot =
        BaseSnapshot { term: 2, index: 10, id: 1, restore: None, moment: None };
    const NEWER: BaseSnapshot = BaseSnapshot { index: 20, id: 2, ..OLD };

    /// Only members with data count towards the majority, because a member without data holds no acknowledged writes.
    #[test]
    fn majority_counts_members_with_data() {
        let newest = Finding::New(Some(NEWER));
        assert_eq!(
            findings_with(Some(NEWER), &[replies(Blank), SILENT]),
            [Finding::Undecided, Finding::Undecided]
        );
        assert_eq!(findings_with(Some(NEWER), &[replies_with(Blank, OLD), SILENT])[1], newest);
        assert_eq!(
            findings_with(Some(NEWER), &[replies(Blank), replies(Blank)])[0],
            newest,
            "all have responded"
        );
        // The member with data has responded before, but is silent now.
        assert_eq!(
            round(&[replies(Blank), SILENT], None, true, false).finding(),
            Finding::Undecided
        );
        // With --force-new-cluster, no other member is needed.
        let forced =
            Round { needs_majority: false, ..round(&[SILENT, SILENT], Some(OLD), true, false) };
        assert_eq!(forced.finding(), Finding::New(Some(OLD)));
        let waiting = Round { waits_for_silent: true, ..forced };
        assert_eq!(waiting.finding(), Finding::Undecided);
        let known = Round { answers: &[replies(Known), SILENT], ..forced };
        assert_eq!(known.finding(), Finding::Known);
    }

    #[test]
    fn members_that_join_a_restored_one_form_no_empty_cluster() {
        let joining =
            |answers| Round { needs_base: true, ..round(answers, None, false, false) }.finding();
        let adopted = BaseSnapshot::adopted(OLD.id);
        let blank = [replies(Blank); 2];
        let restored = [replies_with(Blank, adopted), SILENT];
        assert_eq!(joining(&blank), Finding::Undecided);
        assert_eq!(joining(&restored), Finding::New(Some(adopted)));
    }

    #[test]
    fn other_data_prevents_an_empty_cluster_but_no_restore() {
        let finding = |answers| {
            Round { has_other_data: true, ..round(answers, None, false, false) }.finding()
        };
        let adopted = BaseSnapshot::adopted(OLD.id);
        let blank = [replies(Blank), SILENT];
        let restored = [replies_with(Blank, adopted), SILENT];
        let running = [replies(New), SILENT];
        assert_eq!(finding(&blank), Finding::Undecided);
        assert_eq!(finding(&restored), Finding::New(Some(adopted)));
        assert_eq!(finding(&running), EMPTY);
    }

    #[test]
    fn owner_of_newest_data_decides() {
        let open = [Finding::Undecided, Finding::Undecided];
        assert_eq!(
            findings_with(Some(OLD), &[replies_with(Blank, NEWER), replies_with(Blank, OLD)]),
            open
        );
        assert_eq!(findings(&[replies_with(Blank, NEWER), replies(Blank)]), open);
        let selected = OLD.selected();
        assert_eq!(
            findings_with(Some(NEWER), &[replies_with(Blank, selected), replies_with(Blank, OLD)]),
            open
        );
        let adopted = BaseSnapshot::adopted(OLD.id);
        let adopts_base = [Finding::New(Some(adopted)), Finding::New(Some(adopted))];
        assert_eq!(
            findings_with(Some(NEWER), &[replies_with(Blank, adopted), replies_with(Blank, OLD)]),
            adopts_base
        );
        assert_eq!(findings(&[replies_with(Blank, adopted), replies(Blank)]), adopts_base);
    }

    #[test]
    fn copy_of_a_backup_is_imported_once_its_owner_has_decided() {
        let restore = Some(crate::Restore { digest: 77, bump_revision: 0 });
        let own = BaseSnapshot { restore, ..OLD };
        let finding = |other| {
            round(&[replies_with(Blank, other), replies(Blank)], Some(own), true, true).finding()
        };
        let owner = BaseSnapshot { id: 9, ..own };
        assert_eq!(finding(owner), Finding::Undecided);
        assert_eq!(finding(owner.selected()), Finding::New(Some(owner.selected())));
    }

    /// Regression: empty members formed a cluster while the third was stopped to repeat its restore.
    #[test]
    fn failed_restore_counts_while_its_member_is_silent() {
        let mut survey = Survey::new(1, None, &[2, 3]);
        let reply =
            |awaits_restore| Ok((Blank, BootstrapPlan { awaits_restore, ..Default::default() }));
        for (answer, expected) in [
            (reply(true), Finding::Undecided),
            (Err(Status::unavailable("")), Finding::Undecided),
            (reply(false), Finding::New(None)),
        ] {
            let answers = [answer, reply(false)];
            survey.record(&answers, &BTreeMap::new(), clock::now());
            assert_eq!(survey.round(&answers.map(Result::ok), false).finding(), expected);
        }
    }

    /// Regression: the newest of two chosen moments won.
    #[test]
    fn other_moment_counts_until_its_member_reports_that_it_is_gone() {
        let chosen = |base: BaseSnapshot| {
            let moment = crate::Moment { history: 1, index: base.index, last_write_ms: 0 };
            Some(BaseSnapshot { moment: Some(moment), ..base })
        };
        let mut survey = Survey::new(1, chosen(NEWER), &[2, 3]);
        let reply = |base| Ok((Blank, BootstrapPlan { base, ..Default::default() }));
        for (answer, expected) in [
            (reply(chosen(OLD)), Finding::Undecided),
            (Err(Status::unavailable("")), Finding::Undecided),
            (reply(None), Finding::New(chosen(NEWER))),
        ] {
            let answers = [answer, reply(None)];
            survey.record(&answers, &BTreeMap::new(), clock::now());
            assert_eq!(survey.round(&answers.map(Result::ok), false).finding(), expected);
        }
    }

    /// Regression: a new cluster waited a minute for an unreachable member.
    #[test]
    fn timeout_depends_on_silent_members() {
        let refused = || {
            let error = io::Error::from(io::ErrorKind::ConnectionRefused);
            let mut status = Status::unavailable("nothing listens");
            status.set_source(std::sync::Arc::new(error));
            Err(status)
        };
        let hangs = || Err(Status::deadline_exceeded("no answer"));
        let blank = || Ok(replies(Blank).unwrap());
        let max_wait =
            |own, callers: &[(u64, Option<BaseSnapshot>)], answers: [Result<Answer, Status>; 2]| {
                let mut survey = Survey::new(1, own, &[5, 6]);
                survey.record(&answers, &callers.iter().copied().collect(), clock::now());
                survey.max_wait(&answers)
            };
        assert_eq!(max_wait(None, &[], [blank(), refused()]), DOWN_ELECTION_TIMEOUTS);
        assert_eq!(max_wait(None, &[], [blank(), hangs()]), HANGING_ELECTION_TIMEOUTS);
        assert_eq!(max_wait(Some(OLD), &[(6, None)], [blank(), refused()]), DOWN_ELECTION_TIMEOUTS);
        let newer = [(6, Some(NEWER))];
        assert_eq!(max_wait(Some(OLD), &newer, [blank(), refused()]), NEWER_DATA_ELECTION_TIMEOUTS);
        assert_eq!(max_wait(Some(OLD), &newer, [blank(), blank()]), 0);
    }

    #[test]
    fn late_base_snapshot_is_not_used() {
        let known = [Finding::Known, Finding::Known];
        assert_eq!(findings_with(Some(NEWER), &[replies(New), SILENT]), known);
        let mut decided = replies(Blank);
        decided.as_mut().unwrap().1.begins_empty = true;
        assert_eq!(findings_with(Some(NEWER), &[decided, SILENT]), known);
        assert_eq!(findings(&[decided, SILENT]), [Finding::Undecided, EMPTY]);
        let adopted = BaseSnapshot::adopted(OLD.id);
        let adopts_base = [Finding::New(Some(adopted)), Finding::New(Some(adopted))];
        assert_eq!(findings_with(Some(NEWER), &[replies_with(New, adopted), SILENT]), adopts_base);
    }
}
