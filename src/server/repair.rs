//! Self-repair of a member whose files are damaged, outdated or have diverged: it sets them aside, and starts again
//! without data.
//!
//! The files move only once the other members have shown that they have a majority. Until then, the files may be the
//! best copy of the data that is left.
//!
//! Diverged data may be the right one, and its cause may be a bug that strikes again. So a member repairs a divergence
//! only if it has no diverged files from an earlier repair.

use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::config::Config;
use quorate_base::data_dir::{self, DataDir, DataDirError};
use quorate_base::identity::Identity;
use quorate_member::Member;
use quorate_raft::{Node, Problem, SelfRepair, TcpConnector};
use quorate_state::level;

use super::exit::ExitReason;
use super::notify;
use super::signals::Signals;
use crate::bootstrap::import::restore;
use crate::bootstrap::{BootError, InitialMembership, OpenError};

/// How long a removed member continues to run, so that its clients get their responses.
const REMOVED_PAUSE: Duration = Duration::from_secs(1);

/// The interval at which a member looks for a leader and other members, before it checks its settings.
const CLUSTER_POLL: Duration = Duration::from_secs(1);

/// Whether self-repair may be able to remove the cause of `error`.
pub(super) fn may_help(error: &OpenError) -> bool {
    error.is_damage() || matches!(error, OpenError::DataDir(DataDirError::OtherOwner { .. }))
}

/// Handles a failed start, and the removal of the member.
pub(super) struct Repair<'c> {
    config: &'c Config,
    cluster: SelfRepair,
    /// The owner of the data directory at the start; `None` if it was empty or could not be opened.
    owner: Option<Identity>,
}

impl<'c> Repair<'c> {
    pub(super) fn new(
        config: &'c Config,
        membership: &InitialMembership,
        connector: Arc<TcpConnector>,
        owner: Option<Identity>,
    ) -> Repair<'c> {
        let name = config.name.clone();
        let listed = membership.peer_urls_by_name();
        Repair {
            config,
            cluster: SelfRepair { connector, known_level: level::LATEST, name, listed },
            owner,
        }
    }

    fn is_on(&self) -> bool {
        // `--force-new-cluster` declares that no other member can help.
        self.config.self_repair && !self.config.force_new_cluster
    }

    /// Sets the files aside and requests a restart, if that removes the cause of `error`.
    pub(super) async fn after_failure(
        &self,
        error: BootError<OpenError>,
        mut signals: Option<Signals>,
    ) -> Result<ExitReason, BootError<OpenError>> {
        let is_repairable = tokio::select! {
            is_repairable = Box::pin(self.is_repairable(&error)) => is_repairable,
            signal = Signals::first_of(&mut signals) => return Ok(ExitReason::Signal(signal)),
        };
        if !is_repairable {
            return match error {
                BootError::Removed => Ok(ExitReason::Code(removed().await)),
                BootError::Restored => {
                    tracing::info!("{error}; restarting to import it");
                    Ok(ExitReason::Restart)
                }
                BootError::Added => {
                    tracing::info!("{error}; restarting to join it");
                    Ok(ExitReason::Restart)
                }
                error => Err(error),
            };
        }
        if matches!(error, BootError::Superseded) {
            tracing::warn!("{error}; it sets its files aside, and joins them");
            restore::mark_unfinished(self.config)
                .map_err(|error| BootError::Files(error.into()))?;
        }
        let kept = self.set_aside()?;
        tracing::warn!(path = %kept.display(), "the damaged files are kept; delete them when you no longer need them");
        Ok(ExitReason::Restart)
    }

    fn set_aside(&self) -> Result<PathBuf, BootError<OpenError>> {
        let Config { data_dir, wal_dir, .. } = self.config;
        data_dir::set_aside(data_dir, wal_dir.as_deref())
            .map_err(|error| BootError::Files(error.into()))
    }

    /// Whether the files have diverged, and self-repair may replace them.
    fn may_replace_diverged(&self) -> bool {
        let Config { data_dir, serves_diverged, .. } = self.config;
        self.is_on()
            && !serves_diverged
            && data_dir::has_diverged(data_dir)
            && !data_dir::has_diverged_copy(data_dir)
    }

    /// Sets diverged files aside and returns `None`, if the other members have a majority now. Otherwise the member
    /// starts with its files, because the others may need its vote.
    pub(super) async fn keep_unless_diverged(
        &self,
        data_dir: DataDir,
    ) -> Result<Option<DataDir>, BootError<OpenError>> {
        if !self.may_replace_diverged() || !Box::pin(self.cluster.has_majority()).await {
            return Ok(Some(data_dir));
        }
        // Release the lock.
        drop(data_dir);
        let kept = self.set_aside()?;
        tracing::warn!(
            path = %kept.display(),
            "self-repair replaces this member, and keeps its diverged files; delete them only once you know that the \
             majority has the right data"
        );
        Ok(None)
    }

    /// Whether the member should give up its files. Waits while that depends on members without a majority.
    async fn is_repairable(&self, error: &BootError<OpenError>) -> bool {
        let owners = match (error, self.owner) {
            // This needs no self-repair, because the member has acknowledged nothing, and keeps its id.
            (BootError::Superseded, _) => return true,
            _ if !self.is_on() => return false,
            (BootError::Files(error), _) if error.is_damage() => {
                tracing::error!(%error, "the data is damaged; self-repair replaces this member");
                notify::status(
                    "the data is damaged; self-repair waits for a majority of the other members",
                );
                // A failure only hides this process from `quoratectl member reset`.
                let _lock = data_dir::lock_damaged(&self.config.data_dir);
                self.cluster.wait_for_majority(Some(&self.cluster.listed.waiting)).await;
                return true;
            }
            // A volume that was missing at an earlier start returns with the files of a former self.
            (
                BootError::Removed
                | BootError::Stale(_)
                | BootError::Listed(_)
                | BootError::Files(OpenError::Settings(_)),
                Some(owner),
            ) => vec![owner],
            // The same has happened to only one of the data directory and `--wal-dir`.
            (
                BootError::Files(OpenError::DataDir(DataDirError::OtherOwner {
                    found,
                    expected,
                    ..
                })),
                None,
            ) => {
                vec![*found, *expected]
            }
            _ => return false,
        };
        let is_expected = self.cluster.is_expected_without(&owners).await;
        if is_expected {
            tracing::error!(%error, "the data is outdated; self-repair replaces this member");
        }
        is_expected
    }

    /// Waits until the running `member` learns that it was removed. Meanwhile, checks that it could repair itself.
    pub(super) async fn until_removed(&self, member: &Member) -> ExitReason {
        tokio::select! {
            () = member.cluster.wait_removed() => {}
            () = self.check_settings(member), if self.is_on() => member.cluster.wait_removed().await,
        }
        // A former self gets this far if the others were down when it started. Its next start sets the files aside.
        if self.is_on() && self.cluster.is_expected_without(&[member.identity()]).await {
            tracing::warn!(
                "this member was replaced at its own peer URLs; it restarts for self-repair"
            );
            return ExitReason::Restart;
        }
        ExitReason::Code(removed().await)
    }

    /// Waits until this running member is damaged or has diverged, and the others can do without its vote. Its next
    /// start repairs it.
    pub(super) async fn until_replaceable(&self, node: &Node) {
        node.health.wait_for(|health| health.is_replaceable && self.is_on()).await;
        if node.health.status().has(Problem::Diverged) {
            return Box::pin(self.until_diverged_is_replaceable()).await;
        }
        tracing::error!(
            "the data is damaged, and the other members have a majority; restarting for self-repair"
        );
    }

    async fn until_diverged_is_replaceable(&self) {
        if !self.may_replace_diverged() {
            let reason = match data_dir::has_diverged_copy(&self.config.data_dir) {
                true => {
                    "it has diverged before, and still has those files in damaged-*. Find the cause, move that \
                         directory out of the data directory, and restart the member"
                }
                false => "it could not record the divergence. Check its disk, and restart it",
            };
            tracing::error!("self-repair leaves this member to the operator, because {reason}");
            return std::future::pending().await;
        }
        // Restart only if the next start will find the others, or the member would restart again and again.
        self.cluster.wait_for_majority(None).await;
        tracing::error!(
            "the data has diverged, and the other members have a majority; restarting for self-repair"
        );
    }

    async fn check_settings(&self, member: &Member) {
        while !member.node().has_leader() || member.node().members().len() < 2 {
            tokio::time::sleep(CLUSTER_POLL).await;
        }
        self.cluster.check_settings(member.identity()).await;
    }
}

/// Logs, with etcd's messages, that this member was removed from its cluster. Then pauses, so that the response to the
/// removal request can still be sent. If a supervisor restarts the member, the member exits in the same way.
async fn removed() -> ExitCode {
    tracing::warn!("the member has been permanently removed from the cluster");
    tracing::warn!("the data-dir used by this member must be removed");
    tracing::warn!(
        "to use this machine again, run `quoratectl member reset`, start the member, and add it. Keep the old data if the \
         cluster was continued from one member: it may have the only copy of some writes. If that member is a \
         clone, stop it, and start this one once with --quorate-serve-diverged"
    );
    tokio::time::sleep(REMOVED_PAUSE).await;
    ExitCode::SUCCESS
}
