//! The voters that a backup records, which a restore compares with the members that it creates.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use prost::Message;
use quorate_base::config::{InitialCluster, Url};
use quorate_etcd_files::read::BoltError;
use quorate_proto::quorate::peer::StoredMembership;
use quorate_state::State;
use serde_json::Value;

use crate::error::Error;
use crate::snapshot::file;

/// The members of the cluster that was backed up.
pub(crate) struct Members {
    /// The names of the voters, by peer URL.
    voters: BTreeMap<String, String>,
    /// The names of members that have joined since the base of a continuous backup. Its log has no membership changes,
    /// so neither their URLs nor the members that they have replaced are known.
    joined: Vec<String>,
}

impl Members {
    /// The voters in a snapshot file. Malformed entries are skipped, because a restore does not need them.
    pub(super) fn of_file(path: &Path) -> Result<Members, Error> {
        let mut members = BTreeMap::new();
        let read = file::open(path)?.read(&|bucket| bucket == b"members", &mut |_, _, value| {
            let member: Value = serde_json::from_slice(value).unwrap_or_default();
            let name = member["name"].as_str().unwrap_or_default();
            let urls = member["peerURLs"]
                .as_array()
                .filter(|_| member["isLearner"].as_bool() != Some(true));
            for url in urls.into_iter().flatten().filter_map(Value::as_str) {
                members.insert(url.to_owned(), name.to_owned());
            }
            Ok::<_, BoltError>(())
        });
        read.map_err(|error| file::damaged(path, &error))?;
        Ok(Members { voters: members, joined: Vec::new() })
    }

    /// The voters in a state that was rebuilt from a continuous backup.
    pub(crate) fn of_state(state: &State) -> Members {
        let stored = StoredMembership::decode(state.membership()).unwrap_or_default();
        let membership = stored.membership.unwrap_or_default();
        let mut members = BTreeMap::new();
        for node in &membership.nodes {
            if node.votes_when_ready
                || membership.voter_sets.iter().any(|set| set.ids.contains(&node.id))
            {
                let name = state.members().get(&node.id).map_or(&node.name, |it| &it.name);
                members.extend(node.peer_urls.iter().map(|url| (url.clone(), name.clone())));
            }
        }
        let is_new = |id: u64| membership.nodes.iter().all(|node| node.id != id);
        let joined = state.members().values().filter(|member| is_new(member.member_id));
        Members { voters: members, joined: joined.map(|member| member.name.clone()).collect() }
    }

    /// Whether `cluster` may consist of these members.
    fn match_list(&self, cluster: &InitialCluster) -> bool {
        let urls: BTreeSet<&str> = cluster.all_urls().map(Url::as_str).collect();
        if self.joined.is_empty() {
            return self.voters.is_empty() || self.voters.keys().eq(urls);
        }
        urls.len() >= self.voters.len()
            && self.joined.iter().all(|name| cluster.peer_urls(name).is_some())
    }

    /// Warns if `cluster` has other members. If it `is_fallback`, a list in the member's settings replaces it.
    pub(super) fn warn_unless(&self, cluster: &InitialCluster, is_fallback: bool) {
        if self.match_list(cluster) {
            return;
        }
        let voters = self.voters.iter().map(|(url, name)| format!("{name}={url}"));
        let joined = self.joined.iter().map(|name| format!(" later {name}"));
        let saved: Vec<String> = voters.chain(joined).collect();
        let advice = match is_fallback {
            true => {
                "The restored cluster has only one, unless the settings of that member list others"
            }
            false => {
                "Unless you intend that, restore again with all of today's members in --initial-cluster"
            }
        };
        eprintln!(
            "Warning: the backup had other members: {}. {advice}",
            saved.join(",").escape_debug()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn list_must_have_members_that_joined_after_the_base() {
        let voters = [("http://h:1", "a"), ("http://h:2", "b")]
            .map(|(url, name)| (url.to_owned(), name.to_owned()));
        let matches = |members: &Members, list: &str| {
            members.match_list(&InitialCluster::parse(&list.replace("=u", "=http://h:")).unwrap())
        };
        let mut members = Members { voters: voters.into(), joined: Vec::new() };
        assert!(matches(&members, "b=u2, a=u1"));
        assert!(!matches(&members, "a=u1") && !matches(&members, "a=u1,b=u3"));
        members.joined.push("c".to_owned());
        assert!(matches(&members, "a=u1,c=u3"));
        assert!(!matches(&members, "a=u1,b=u2") && !matches(&members, "c=u3"));
    }
}
