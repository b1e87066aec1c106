//! What this member has seen of the others: whom it does not reach, and why it has no leader.
//!
//! It says nothing about the cluster as a whole, because the members that it does not reach may have a majority.

use std::fmt;

use futures_util::future::join_all;

use super::Membership;
use crate::peers::Traffic;
use crate::replica::member_list::list_members;
use crate::types::MemberNode;

/// A member of the current membership.
#[derive(Debug, Clone)]
pub struct Peer {
    /// Its id.
    pub id: u64,
    /// Its entry in the membership, with the name that it has published.
    pub node: MemberNode,
    /// Whether its vote counts.
    pub is_voter: bool,
    /// Whether it has ever published its client URLs.
    pub has_started: bool,
    /// The error with which this member's calls to it fail.
    pub failure: Option<String>,
}

impl Peer {
    /// Its name, or its peer URLs until it has one.
    pub fn name(&self) -> String {
        match self.node.name.as_str() {
            "" => self.node.peer_urls.join(","),
            name => name.to_owned(),
        }
    }
}

impl Membership {
    /// All members, including this one, ordered by name.
    pub fn peers(&self) -> Vec<Peer> {
        let state = &self.engine.replica.state;
        let published = state.summarize(|known| known.members.clone(), list_members);
        let membership = self.engine.membership();
        let failure = |id, traffic| self.engine.peers.link(id, traffic).ok()?.failure();
        let describe = |(&id, node): (&u64, &MemberNode)| {
            let published = published.iter().find(|member| member.id == id);
            let name = published.map_or(&node.name, |member| &member.name).clone();
            let mut links = Traffic::ALL.into_iter().filter(|_| id != self.engine.member_id);
            Peer {
                id,
                node: MemberNode { name, ..node.clone() },
                is_voter: membership.voter_ids().any(|voter| voter == id),
                has_started: published.is_some_and(|member| !member.client_ur_ls.is_empty()),
                failure: links.find_map(|traffic| failure(id, traffic)),
            }
        };
        let mut peers = Vec::from_iter(membership.nodes().map(describe));
        peers.sort_by_key(Peer::name);
        peers
    }

    /// Finds out why this member has no leader, or cannot reach it.
    pub async fn outage(&self) -> Outage {
        let me = self.engine.member_id;
        if let Some(leader) = self.view.leader().filter(|_| !self.view.follows_minority()) {
            return Outage::CutOff { leader: self.describe_member(leader) };
        }
        if let Some(leader) = self.find_leader().await {
            let urls = self.engine.peers.urls(me).unwrap_or_default().join(",");
            return Outage::Unreached { leader: self.describe_member(leader), urls };
        }
        let voters = Vec::from_iter(self.peers().into_iter().filter(|peer| peer.is_voter));
        let is_absent = |it: &&Peer| it.id != me && !self.engine.peers.can_replicate_to(it.id);
        Outage::Leaderless(Electorate {
            voters: voters.len(),
            absent: voters.iter().filter(is_absent).map(Peer::name).collect(),
            lacks_entries: self.elections.lacks_min_log_id(),
        })
    }

    /// A member that leads with a majority. Only such a member returns a read index.
    async fn find_leader(&self) -> Option<u64> {
        let peers = &self.engine.peers;
        let reachable = peers.others().into_iter().filter(|id| peers.is_up(*id, Traffic::Requests));
        let ask = async |id| peers.read_index(id, peers.timeouts().call()).await.ok().map(|_| id);
        join_all(reachable.map(ask)).await.into_iter().flatten().next()
    }

    fn describe_member(&self, id: u64) -> String {
        let peer = self.peers().into_iter().find(|peer| peer.id == id);
        peer.map_or_else(|| format!("{id:x}"), |peer| peer.name())
    }
}

/// What a member has observed about why it cannot serve.
pub enum Outage {
    /// The heartbeats of a leader arrive, but other calls between it and this member fail.
    CutOff {
        /// The leader's name.
        leader: String,
    },
    /// This member reaches a leader with a majority, but gets no heartbeats from it.
    Unreached {
        /// The leader's name.
        leader: String,
        /// This member's peer URLs.
        urls: String,
    },
    /// This member finds no leader.
    Leaderless(Electorate),
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Outage::CutOff { leader } => write!(
                f,
                "the leader {leader} reaches this member with heartbeats, but other calls between them fail. Check name \
                 resolution, firewalls and peer certificates"
            ),
            Outage::Unreached { leader, urls } => write!(
                f,
                "the cluster has the leader {leader}, which this member reaches, but which does not reach this member. \
                 Check that its peer URL {urls} leads here, and firewalls and peer certificates"
            ),
            Outage::Leaderless(electorate) => electorate.fmt(f),
        }
    }
}

/// The voters, as seen by a member that finds no leader.
pub struct Electorate {
    voters: usize,
    /// The voters that this member cannot reach.
    absent: Vec<String>,
    /// This member votes only for a candidate with entries that it lacks itself; see `recovery/rejoin.rs`. That
    /// prevents an election only if a disk has lost them.
    lacks_entries: bool,
}

impl fmt::Display for Electorate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Electorate { voters, absent, lacks_entries } = self;
        if absent.is_empty() {
            return f.write_str("it reaches all voters, but they elect none");
        }
        write!(f, "it does not reach {}", absent.join(" and "))?;
        let reachable = voters - absent.len();
        if reachable <= voters / 2 {
            write!(f, ", so {reachable} of {voters} members are reachable from here")
        } else if *lacks_entries {
            write!(
                f,
                ". Member {} must return, because the others lack an acknowledged entry: was a disk restored from an \
                 older copy?",
                absent.join(" or ")
            )
        } else {
            write!(f, ". If this lasts, member {} must return", absent.join(" or "))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_says_who_is_not_reached() {
        let describe = |absent: &[&str]| {
            let absent = absent.iter().map(ToString::to_string).collect();
            Electorate { voters: 3, absent, lacks_entries: true }.to_string()
        };
        assert_eq!(
            describe(&["m2", "m3"]),
            "it does not reach m2 and m3, so 1 of 3 members are reachable from here"
        );
        assert!(describe(&["m1"]).contains("Member m1 must return"));
        assert!(describe(&[]).starts_with("it reaches all voters"));
    }
}
