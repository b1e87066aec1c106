//! Compares `--initial-cluster` with the members that the data lists.
//!
//! As in etcd, the data takes precedence, and operators leave outdated lists in their settings. So a difference is only
//! a warning, with one exception: a list cannot be outdated if it has members that the data has never had. A member
//! that has always been alone would then serve a second cluster, at an address where clients expect the listed one.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_base::config::{Config, Url};
use quorate_base::identity::{ClusterId, Identity};
use quorate_raft::types::MemberNode;

/// The data has always been that of a single member, but the settings list others.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {path} has never had another member, but --initial-cluster lists {listed}: this member would serve a \
     second cluster. Nothing was changed. To keep this cluster of one and its writes, list only this member until \
     `quoratectl member add` has added another. To join the others instead, move its data directory aside. If a restore \
     has just left out --initial-cluster, repeat it with that list"
)]
pub struct SecondCluster {
    path: PathBuf,
    listed: String,
}

/// Refuses the data of `identity` if it would serve a second cluster. `members` are the members in the data, and
/// `has_removed` finds out whether the cluster has had more.
pub(super) fn check_not_alone(
    config: &Config,
    identity: Identity,
    members: &BTreeMap<u64, MemberNode>,
    has_removed: impl FnOnce() -> bool,
) -> Result<(), SecondCluster> {
    let listed = &config.initial_cluster;
    let lists_others = listed.members(&config.initial_cluster_token).len() > 1;
    // The cluster id is a hash of the initial members.
    let began_alone = identity.cluster_id == ClusterId::of_members(&[identity.member_id]);
    if !lists_others
        || config.force_new_cluster
        || !began_alone
        || members.len() > 1
        || has_removed()
    {
        return Ok(());
    }
    Err(SecondCluster { path: config.data_dir.clone(), listed: listed.to_string() })
}

/// Warns if `--initial-cluster` lacks one of the voters among `members`, or has a URL that is no member's.
pub(super) fn warn_of_differences(
    config: &Config,
    members: &BTreeMap<u64, MemberNode>,
    voters: &BTreeSet<u64>,
) {
    // A member that is joining does not know the members yet.
    if !config.has_explicit_identity || members.is_empty() {
        return;
    }
    let listed: BTreeSet<&str> = config.initial_cluster.all_urls().map(Url::as_str).collect();
    let stored: Vec<&str> =
        members.values().flat_map(|node| &node.peer_urls).map(String::as_str).collect();
    let mut of_voters =
        voters.iter().filter_map(|id| members.get(id)).flat_map(|node| &node.peer_urls);
    if of_voters.all(|url| listed.contains(url.as_str()))
        && listed.iter().all(|url| stored.contains(url))
    {
        return;
    }
    tracing::warn!(
        listed = %config.initial_cluster,
        members = stored.join(","),
        "--initial-cluster differs from the members in the data, which take precedence. Compare it with `quoratectl \
         member list`: a restore, and a start without data, rely on it"
    );
}
