//! Finds the initial members of a cluster through DNS ([`records`], `--discovery-srv`) or through another cluster
//! ([`registry`], `--discovery-endpoints`).

mod records;
mod registry;

use std::sync::Arc;

use quorate_base::config::{ClusterState, Config, ConfigError, Discovery, InitialCluster, Url};
use quorate_base::data_dir;
use quorate_raft::MemberRecords;

use self::records::SrvRecords;

/// The records in which a member can look for its cluster later, when other members than the initial ones may run. Call
/// this before [`find_cluster`], which replaces the advertised URLs.
pub(crate) fn records(config: &Config) -> Option<Arc<dyn MemberRecords>> {
    Some(Arc::new(SrvRecords::of(config)?))
}

/// Fills in the initial cluster in `config`, if discovery is configured and the member has no data. A member with data
/// keeps the cluster that it discovered at its first start.
///
/// # Errors
/// No cluster is found, or this member is not part of it.
pub(crate) async fn find_cluster(config: &mut Config) -> Result<(), ConfigError> {
    if data_dir::has_data(&config.data_dir) {
        // As in etcd, a member with data skips discovery. Its identity comes from the data, because the flags may have
        // been removed or changed.
        return match saved_cluster(config) {
            // Use the cluster that was discovered earlier. A member that was stopped before its cluster had started
            // still needs this list of members.
            Some((token, cluster)) => {
                config.initial_cluster_token = token;
                // A member that continues alone takes its URLs from the list, so those must be current.
                let records = SrvRecords::of(config).filter(|_| config.force_new_cluster);
                let current = records.and_then(|records| records.members().ok());
                let current = current.filter(|current| current.peer_urls(&config.name).is_some());
                adopt(config, current.unwrap_or(cluster))
            }
            None => {
                if config.discovery.is_some() {
                    config.initial_cluster_state = ClusterState::Existing;
                }
                Ok(())
            }
        };
    }
    let Some(discovery) = config.discovery.clone() else { return Ok(()) };
    if let Discovery::Cluster(registry) = &discovery {
        config.initial_cluster_token.clone_from(&registry.token);
    }
    let cluster = match discovery {
        Discovery::Srv { domain, .. } => {
            let cluster = SrvRecords::of(config).expect("the domain is set").members()?;
            if cluster.all_urls().any(Url::is_secure) && config.tls.peers.trusted_ca.is_none() {
                // As in etcd, require peer certificates to be valid for the discovery domain. An attacker who forges
                // DNS records can have a valid certificate for the host in those records, but not for the domain.
                config.tls.peers.server_name = Some(domain);
            }
            cluster
        }
        Discovery::Cluster(registry) => {
            let own =
                InitialCluster::single_member(&config.name, &config.initial_advertise_peer_urls);
            registry::join(&registry, &config.tls, &own).await?
        }
    };
    tracing::info!(%cluster, "the initial cluster was discovered");
    let saved = format!("{}\n{cluster}\n", config.initial_cluster_token);
    if let Err(error) = data_dir::save_discovered(&config.data_dir, &saved) {
        tracing::warn!(%error, "cannot save the initial cluster");
    }
    adopt(config, cluster)
}

/// Returns the token and the members of the cluster that this member discovered earlier. Returns `None` if the member's
/// name has changed since.
fn saved_cluster(config: &Config) -> Option<(String, InitialCluster)> {
    let saved = data_dir::discovered(&config.data_dir)?;
    let (token, cluster) = saved.trim_end().rsplit_once('\n')?;
    let cluster = InitialCluster::parse(cluster).ok()?;
    cluster.peer_urls(&config.name)?;
    Some((token.to_owned(), cluster))
}

/// Makes `cluster` the initial cluster of `config`.
fn adopt(config: &mut Config, cluster: InitialCluster) -> Result<(), ConfigError> {
    let own = cluster.peer_urls(&config.name);
    let own = own.ok_or_else(|| ConfigError::NotDiscovered(config.name.clone()))?;
    // As in etcd: the discovered URLs take precedence over the flags.
    config.initial_advertise_peer_urls = own.to_vec();
    config.initial_cluster = cluster;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a member that was stopped before its cluster had started waited forever for that cluster.
    #[tokio::test]
    async fn restarted_member_still_knows_the_discovered_cluster() {
        let dir = tempfile::TempDir::new().unwrap();
        let config = |name: &str, discovery: &[&str]| {
            let own = [format!("--name={name}"), format!("--data-dir={}", dir.path().display())];
            let flags = discovery.iter().map(|&flag| flag.to_owned()).chain(own);
            let none = std::iter::empty::<(&str, &str)>();
            let no_file = |_: &std::path::Path| Err(std::io::ErrorKind::NotFound.into());
            Config::from_env(flags, none, no_file).unwrap().config
        };
        let cluster = "a=http://127.0.0.1:2,b=http://127.0.0.1:3";
        data_dir::save_discovered(dir.path(), &format!("t\n{cluster}\n")).unwrap();
        std::fs::write(dir.path().join("member/IDENTITY"), "").unwrap();
        // Nothing listens on this port, and no request is sent to it.
        let changed = ["--discovery-endpoints=http://127.0.0.1:1", "--discovery-token=other"];
        for flags in [&changed[..], &[]] {
            let mut found = config("a", flags);
            find_cluster(&mut found).await.unwrap();
            assert_eq!(found.initial_cluster.to_string(), cluster);
            assert_eq!(found.initial_cluster_token, "t");
            assert_eq!(found.initial_cluster_state, ClusterState::New);
        }
        // The identity comes from the data, even if the name has changed.
        let mut renamed = config("c", &changed);
        find_cluster(&mut renamed).await.unwrap();
        assert_eq!(renamed.initial_cluster_state, ClusterState::Existing);
    }
}
