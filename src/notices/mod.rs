//! The member's diagnosis of itself and its cluster: everything that answers "is it safe to leave alone?". The results
//! are posted on the [`Board`](quorate_base::notices::Board), from which all tools show them.
//!
//! - `health`: this member's health status, alarms, and differing data
//! - `peers`: the other members, and how many more may fail
//! - `certificates`: those that expire
//! - `upkeep`: limits, backups, leftovers, and an outdated list of members
//! - `finding`: what these share
//!
//! **Invariant:** a notice says only what this member has seen. The members that it does not reach may be serving, so
//! it advises nothing that would harm them.

mod certificates;
mod finding;
mod health;
mod peers;
mod upkeep;

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures_util::future::join;
use quorate_base::config::{Config, Url};
use quorate_base::metrics::Metrics;
use quorate_base::notices::{Finding, Source};
use quorate_member::Member;
use quorate_raft::Waiting;
use quorate_tasks::{self as tasks, clock};
use tokio::time::sleep;

pub(crate) use self::finding::TICK;
use self::finding::critical;
pub(crate) use self::health::disagreement;

/// The notices of `member`. Those about its health and the other members are brought up to date first.
pub(crate) fn current(member: &Member, metrics: &Metrics) -> Vec<Finding> {
    let mut findings = health::findings(member, metrics);
    findings.extend(peers::findings(member));
    metrics.notices.post(Source::Cluster, findings);
    if member.node().has_leader() {
        metrics.notices.post(Source::Leader, Vec::new());
    }
    metrics.notices.findings()
}

/// The notice of a member that waits for `reason`, which includes the remedy.
pub(crate) fn waiting(reason: &str) -> Finding {
    critical("waiting", reason)
}

/// The notice of a member that serves only its status for `reason`, which includes the remedy.
pub(crate) fn restricted(reason: &str) -> Finding {
    critical("restricted", reason)
}

/// Keeps the notices of a server up to date, from its start on.
pub(crate) struct Observer {
    metrics: Arc<Metrics>,
    waiting: Arc<Waiting>,
    member: Arc<OnceLock<Arc<Member>>>,
    /// The data directory, and the log directory if it is separate.
    dirs: Vec<PathBuf>,
    /// The peer URLs that follow from `--quorate-members`; `None` without that flag.
    listed: Option<Vec<Url>>,
}

impl Observer {
    /// Starts to observe the server with `config`, whose member will be in `member`.
    pub(crate) fn spawn(
        config: &Config,
        metrics: &Arc<Metrics>,
        waiting: &Arc<Waiting>,
        member: &Arc<OnceLock<Arc<Member>>>,
    ) {
        let observer = Observer {
            metrics: Arc::clone(metrics),
            waiting: Arc::clone(waiting),
            member: Arc::clone(member),
            dirs: std::iter::once(&config.data_dir).chain(&config.wal_dir).cloned().collect(),
            listed: config
                .members
                .as_ref()
                .map(|_| config.initial_cluster.all_urls().cloned().collect()),
        };
        // The loops are separate, because a disk that hangs holds up the second.
        tasks::spawn("notices", async move {
            join(observer.observe_cluster(), observer.observe_upkeep()).await;
        });
    }

    async fn observe_cluster(&self) {
        let board = &self.metrics.notices;
        sleep(TICK).await;
        loop {
            sleep(TICK).await;
            let reason = self.waiting.reason();
            board.post(Source::Waiting, reason.as_deref().map(waiting).into_iter().collect());
            let Some(member) = self.member.get() else { continue };
            current(member, &self.metrics);
            if !member.node().has_leader() {
                let outage = member.node().membership.outage().await;
                board.post(Source::Leader, vec![peers::no_leader(&outage)]);
            }
        }
    }

    async fn observe_upkeep(&self) {
        let mut backups = Vec::new();
        loop {
            let now_ms = clock::unix_ms();
            let mut findings = certificates::findings(&self.metrics.certificates, now_ms);
            if let Some(member) = self.member.get() {
                // An entry may be holding the state. Its records change rarely.
                backups = member.backups.try_records().unwrap_or(backups);
                findings.extend(upkeep::stopped_backups(&backups, now_ms));
                findings.extend(upkeep::near_limits(member));
                let peers = member.node().membership.peers();
                findings.extend(self.listed.as_ref().and_then(|it| upkeep::outdated(it, &peers)));
            }
            let dirs = self.dirs.clone();
            let leftovers = tasks::spawn_blocking(move || upkeep::leftovers(&dirs));
            findings.extend(leftovers.await.unwrap_or_default());
            self.metrics.notices.post(Source::Upkeep, findings);
            sleep(TICK).await;
        }
    }
}
