//! Compares the flags with the members that the data lists.
//!
//! As in etcd, the data takes precedence, and operators leave outdated lists in their settings, or write future ones.
//! So a difference is only a warning, unless it shows that the data was not meant for this machine:
//!
//! - A backup was restored for one member, but the list has several.
//! - The data has never had another member, and the list has several, but neither that member nor one that it can have
//!   become by moving.
//! - The flags describe another of the stored members.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use quorate_base::config::{Config, StoredHost, Url};
use quorate_base::identity::{ClusterId, Identity, MemberId};
use quorate_dial::hosts;
use quorate_raft::types::MemberNode;

/// The data has always been that of a single member, but the settings are for a cluster of several.
#[derive(Debug, thiserror::Error)]
#[error(
    "the data in {path} has never had another member than {stored}, but --initial-cluster lists {listed}: this member \
     would serve a second cluster. Nothing was changed. To keep this cluster of one and its writes, list only this \
     member until `quoratectl member add` has added another. To join the others instead, run `quoratectl member reset`. \
     If a restore has just left out --initial-cluster, run `member reset --discard-restore`, and repeat it with that list"
)]
pub struct SecondCluster {
    path: PathBuf,
    /// The peer URLs in the data.
    stored: String,
    listed: String,
}

/// Refuses a backup that was restored for `members`, if that is only one and the settings list several.
pub(super) fn check_restored(
    config: &Config,
    members: &BTreeMap<u64, MemberNode>,
) -> Result<(), SecondCluster> {
    let listed = &config.initial_cluster;
    let lists_others = listed.members(&config.initial_cluster_token).len() > 1;
    if !lists_others || config.force_new_cluster || members.len() > 1 {
        return Ok(());
    }
    let stored: Vec<&str> = stored_urls(members).collect();
    let path = config.data_dir.clone();
    Err(SecondCluster { path, stored: stored.join(","), listed: listed.to_string() })
}

/// Refuses the data of `identity` if it has served as a cluster of one that has no place in the list, as on a spare
/// machine that once ran on `localhost`. `members` are the members in the data.
pub(super) fn check_served(
    config: &Config,
    identity: Identity,
    members: &BTreeMap<u64, MemberNode>,
    has_had_others: bool,
) -> Result<(), SecondCluster> {
    // The cluster id is a hash of the initial members.
    let began_alone = identity.cluster_id == ClusterId::of_members(&[identity.member_id]);
    let listed: Vec<Url> = config.initial_cluster.all_urls().cloned().collect();
    let has_place = |node| is_at(node, &listed) || has_moved(config, node);
    if !began_alone || has_had_others || members.values().any(has_place) {
        return Ok(());
    }
    check_restored(config, members)
}

/// Whether the flags give `node` another address, or another name for its address: they have its name, and other machines
/// could reach it.
fn has_moved(config: &Config, node: &MemberNode) -> bool {
    let mut stored = node.peer_urls.iter().filter_map(|url| Url::parse(url).ok());
    node.name == config.name && stored.any(|url| !url.is_local())
}

/// The member among `members` that the flags describe, if that is not the `owner` of the data. The disk is then a copy
/// of another machine's, and its owner would vote twice.
pub(super) fn described_instead(
    config: &Config,
    owner: MemberId,
    members: &BTreeMap<u64, MemberNode>,
    has_changed_members: bool,
) -> Option<MemberId> {
    let own = members.get(&owner.0)?;
    let urls = own_urls(config);
    if is_at(own, &urls) {
        return None;
    }
    let has_own_name = own.name == config.name;
    // The URLs in the flags may be older or newer than the data, and belong to another member there.
    let may_have_moved = has_own_name && (has_changed_members || config.force_new_cluster);
    let is_described = |node: &MemberNode| {
        if node.name == config.name {
            !has_own_name || (is_at(node, &urls) && !config.force_new_cluster)
        } else {
            !may_have_moved && is_at(node, &urls)
        }
    };
    let mut others = members.iter().filter(|(id, _)| **id != owner.0);
    others.find(|(_, node)| is_described(node)).map(|(id, _)| MemberId(*id))
}

/// The host and the name of `own`, if this member has guessed others.
pub(super) fn corrected_host(config: &Config, own: &MemberNode) -> Option<StoredHost> {
    let guess = config.members.as_ref()?.guessed_host.as_ref()?;
    let url = Url::parse(own.peer_urls.first()?).ok()?;
    let host = hosts::parse_list(url.host()).ok()?.pop()?;
    (host != *guess || own.name != config.name).then(|| StoredHost { host, name: own.name.clone() })
}

/// The peer URLs that the flags give this member. The default is left out, because it says nothing about this machine.
pub(super) fn own_urls(config: &Config) -> Vec<Url> {
    let listed = config.initial_cluster.peer_urls(&config.name).unwrap_or_default();
    let listed = listed.iter().filter(|_| config.has_explicit_identity);
    let advertised = config.initial_advertise_peer_urls.iter();
    listed.chain(advertised.filter(|url| !url.is_default_peer_url())).cloned().collect()
}

/// Whether `node` has the host and the port of one of `urls`.
fn is_at(node: &MemberNode, urls: &[Url]) -> bool {
    let mut stored = node.peer_urls.iter().filter_map(|url| Url::parse(url).ok());
    stored.any(|stored| urls.iter().any(|url| url.has_address_of(&stored)))
}

fn stored_urls(members: &BTreeMap<u64, MemberNode>) -> impl Iterator<Item = &str> {
    members.values().flat_map(|node| &node.peer_urls).map(String::as_str)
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
    let listed: Vec<&str> = config.initial_cluster.all_urls().map(Url::as_str).collect();
    // A final dot does not make another URL.
    let has = |urls: &[&str], url: &str| {
        urls.iter().any(|it| it.replace(".:", ":") == url.replace(".:", ":"))
    };
    let stored: Vec<&str> = stored_urls(members).collect();
    let mut of_voters =
        voters.iter().filter_map(|id| members.get(id)).flat_map(|node| &node.peer_urls);
    if of_voters.all(|url| has(&listed, url)) && listed.iter().all(|url| has(&stored, url)) {
        return;
    }
    tracing::warn!(
        listed = %config.initial_cluster,
        members = stored.join(","),
        "--initial-cluster differs from the members in the data, which take precedence. Compare it with `quoratectl \
         member list`: a restore, and a start without data, rely on it"
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_of(flags: &str) -> Config {
        let no_file = |_: &_| unreachable!("no --config-file");
        Config::from_env(flags.split(' '), [("", ""); 0], no_file).unwrap().config
    }

    /// Regression: an etcd that had shrunk to one member and moved could not be taken over with its old list.
    #[test]
    fn single_member_that_has_moved_is_no_spare_machine() {
        let config = config_of("--name=m1 --initial-cluster=m1=http://h1:1,m2=http://h2:1");
        let member_id = MemberId(1);
        let identity = Identity { cluster_id: ClusterId::of_members(&[member_id]), member_id };
        for (name, url, is_accepted) in [
            ("spare", "http://h1:1", true),
            ("m1", "http://10.0.0.1:1", true),
            ("spare", "http://10.0.0.1:1", false),
            ("m1", "http://localhost:2380", false),
            ("m1", "http://127.0.0.1:2380", false),
        ] {
            let peer_urls = vec![url.to_owned()];
            let node = MemberNode { name: name.to_owned(), peer_urls, ..MemberNode::default() };
            let checked = check_served(&config, identity, &[(1, node)].into(), false);
            assert_eq!(checked.is_ok(), is_accepted, "{name}={url}");
        }
    }

    /// The member that `flags` describe instead of member 1, in a cluster of `m1` and `m2`.
    fn described(flags: &str, has_changed_members: bool) -> Option<u64> {
        let config = config_of(flags);
        let node = |id| {
            let peer_urls = vec![format!("http://h{id}:1")];
            (id, MemberNode { name: format!("m{id}"), peer_urls, ..MemberNode::default() })
        };
        let members = [1, 2].map(node).into();
        described_instead(&config, MemberId(1), &members, has_changed_members).map(|id| id.0)
    }

    #[test]
    fn only_the_name_or_the_url_of_another_member_describes_it() {
        for has_changed in [false, true] {
            for (flags, expected) in [
                ("--name=m1", None),
                ("--name=m1 --initial-advertise-peer-urls=http://new:1", None),
                ("--name=new --initial-cluster=new=http://new:1", None),
                ("--name=m2 --initial-cluster=m2=http://h1:1", None),
                ("--name=m1 --initial-cluster=m1=http://h2:1 --force-new-cluster", None),
                ("--name=m2", Some(2)),
                (
                    "--name=m2 --initial-cluster=m2=http://h2:1 --initial-cluster-state=existing",
                    Some(2),
                ),
                ("--name=new --initial-advertise-peer-urls=http://h2:1", Some(2)),
                ("--name=m1 --initial-cluster=m1=http://h2:1", (!has_changed).then_some(2)),
            ] {
                assert_eq!(described(flags, has_changed), expected, "{flags}");
            }
        }
    }
}
