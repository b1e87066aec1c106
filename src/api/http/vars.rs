//! `/debug/vars`: variables in the format of Go's `expvar`, and raft's status as in etcd.
//!
//! Variables that only a Go program has, such as allocator statistics, are omitted.

use std::collections::BTreeMap;

use quorate_member::Member;
use rustix::process::{Resource, getrlimit};
use serde::Serialize;

#[derive(Serialize)]
struct RaftStatus {
    id: String,
    term: u64,
    commit: u64,
    lead: String,
    #[serde(rename = "raftState")]
    state: &'static str,
    applied: u64,
    /// Empty on followers: only the leader tracks the progress of others.
    progress: BTreeMap<String, Progress>,
}

#[derive(Serialize)]
struct Progress {
    #[serde(rename = "match")]
    matching: u64,
    next: u64,
    state: &'static str,
}

/// The page's JSON text.
pub(super) fn text(member: &Member) -> String {
    let limit = getrlimit(Resource::Nofile).current;
    let vars = [
        ("cmdline", json(&command_line(std::env::args()))),
        ("file_descriptor_limit", json(&limit)),
        ("raft.status", json(&raft_status(member))),
    ];
    let vars = vars.map(|(name, value)| format!("\"{name}\": {value}"));
    format!("{{\n{}\n}}\n", vars.join(",\n"))
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("numbers and texts are JSON")
}

/// Returns the command line with passwords masked. The ZooKeeper settings are masked too, because they may contain a
/// password.
fn command_line(arguments: impl Iterator<Item = String>) -> Vec<String> {
    let mut is_secret = false;
    let hide = |argument: String| {
        let was_secret = std::mem::replace(&mut is_secret, false);
        if was_secret {
            return "***".to_owned();
        }
        let is_hidden =
            |flag: &&str| flag.contains("password") || flag.contains("zookeeper-settings");
        let Some(flag) = argument.strip_prefix('-').filter(is_hidden) else { return argument };
        match flag.split_once('=') {
            Some((name, _)) => format!("-{name}=***"),
            None => {
                is_secret = true;
                argument
            }
        }
    };
    arguments.map(hide).collect()
}

fn raft_status(member: &Member) -> RaftStatus {
    let node = member.node();
    let leadership = node.leadership();
    let leader = leadership.leader.filter(|_| node.has_leader());
    let commit = node.committed_index();
    let fault_tolerance = node.membership.fault_tolerance();
    let known = fault_tolerance.iter().flat_map(|fault_tolerance| &fault_tolerance.members);
    let progress = known.map(|other| {
        let matching = commit.saturating_sub(other.entries_behind);
        let state = if other.is_present { "StateReplicate" } else { "StateProbe" };
        (format!("{:x}", other.id), Progress { matching, next: matching + 1, state })
    });
    RaftStatus {
        id: member.identity().member_id.to_string(),
        term: leadership.client_term(),
        commit,
        lead: format!("{:x}", leader.unwrap_or(0)),
        state: match leader {
            Some(_) if leadership.is_leader => "StateLeader",
            Some(_) => "StateFollower",
            None => "StateCandidate",
        },
        applied: node.applied_index(),
        progress: progress.collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hides_passwords() {
        let given =
            ["quorate", "--name=a", "--discovery-password=p", "-discovery-password", "p", "b"];
        let shown = command_line(given.into_iter().map(str::to_owned));
        let expected =
            ["quorate", "--name=a", "--discovery-password=***", "-discovery-password", "***", "b"];
        assert_eq!(shown, expected);
    }
}
