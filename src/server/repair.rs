//! Self-repair of a member whose files are damaged: it sets them aside, and starts again as a member without data.
//!
//! The files move only once the other members have shown that they have a majority. Until then, the files may be the
//! best copy of the data that is left.

use std::sync::Arc;

use crate::bootstrap::{BootError, InitialMembership, OpenError};
use crate::config::Config;
use crate::raft::{Node, SelfRepair, TcpConnector};
use crate::{data_dir, level};

/// Waits until this running member is damaged, and the others can do without its vote. Its next start repairs it.
pub(super) async fn wait_replaceable(node: &Node) {
    node.wait_health(|health| health.is_replaceable).await;
    tracing::error!(
        "the data is damaged, and the other members have a majority; restarting for self-repair"
    );
}

/// Handles a failed start.
pub(super) struct Repair<'c> {
    config: &'c Config,
    cluster: SelfRepair,
}

impl<'c> Repair<'c> {
    pub(super) fn new(
        config: &'c Config,
        membership: &InitialMembership,
        connector: Arc<TcpConnector>,
    ) -> Repair<'c> {
        let name = config.name.clone();
        let listed = membership.peer_urls_by_name();
        Repair {
            config,
            cluster: SelfRepair { connector, known_level: level::LATEST, name, listed },
        }
    }

    /// Sets the files aside if `error` reports damage and self-repair is on. Otherwise returns the error.
    pub(super) async fn set_aside(
        self,
        error: BootError<OpenError>,
    ) -> Result<(), BootError<OpenError>> {
        let Config { self_repair, force_new_cluster, data_dir, wal_dir, .. } = self.config;
        let is_damage = matches!(&error, BootError::Files(error) if error.is_damage());
        // `--force-new-cluster` declares that no other member can help.
        if !is_damage || !self_repair || *force_new_cluster {
            return Err(error);
        }
        tracing::error!(%error, "the data is damaged; self-repair replaces this member");
        self.cluster.wait_for_majority().await;
        let kept = data_dir::set_aside(data_dir, wal_dir.as_deref());
        let kept = kept.map_err(|error| BootError::Files(error.into()))?;
        tracing::warn!(path = %kept.display(), "the damaged files are kept; delete them when you no longer need them");
        Ok(())
    }
}
