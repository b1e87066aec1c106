//! Logs the loss and the recovery of the majority. A member logs a further line only if the cause changes.

use std::fmt;
use std::sync::Arc;

use futures_util::future::join_all;

use super::Membership;
use crate::peers::Traffic;

/// An election usually completes within this many election timeouts. A longer time without a leader means that
/// something is wrong.
const ELECTION_TIMEOUTS: u32 = 2;

impl Membership {
    /// Logs whenever the majority is lost or recovered. Runs until the node stops.
    pub(crate) async fn report_majority(self: Arc<Self>) {
        let mut has_leader = self.view.watch_has_leader();
        // A new cluster has no majority to lose. But a member that must catch up knows that there was a leader.
        let mut had_leader = self.elections.lacks_min_log_id();
        loop {
            let election_time_max = self.engine.election_timeout() * ELECTION_TIMEOUTS;
            let mut reported = None;
            while tokio::time::timeout(election_time_max, has_leader.wait_for(|it| *it))
                .await
                .is_err()
            {
                let outage = self.outage().await;
                let is_news = had_leader || matches!(outage, Outage::Unreached { .. });
                let outage = outage.to_string();
                if is_news && !self.view.has_leader() && reported.as_ref() != Some(&outage) {
                    tracing::warn!("{outage}");
                    reported = Some(outage);
                }
            }
            if reported.is_some() {
                tracing::info!("the cluster has a leader again and accepts writes");
            }
            had_leader = true;
            if has_leader.wait_for(|has_leader| !has_leader).await.is_err() {
                return;
            }
        }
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
        let voters: Vec<u64> = self.engine.membership().voter_ids().collect();
        let is_absent = |id: &&u64| **id != me && !self.engine.peers.can_replicate_to(**id);
        Outage::Leaderless(Electorate {
            voters: voters.len(),
            absent: voters.iter().filter(is_absent).map(|id| self.describe_member(*id)).collect(),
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
        match self.engine.membership().get_node(&id) {
            Some(node) if !node.name.is_empty() => format!("{} ({id:x})", node.name),
            _ => format!("{id:x}"),
        }
    }
}

/// What a member has observed about why it cannot serve.
pub enum Outage {
    /// The heartbeats of a leader arrive, but other calls between it and this member fail.
    CutOff {
        /// The leader's name and id.
        leader: String,
    },
    /// This member reaches a leader with a majority, but gets no heartbeats from it.
    Unreached {
        /// The leader's name and id.
        leader: String,
        /// This member's peer URLs.
        urls: String,
    },
    /// This member finds no leader.
    Leaderless(Electorate),
}

impl Outage {
    /// Whether too few members respond for a majority. Only then can they be lost.
    pub fn lacks_majority(&self) -> bool {
        matches!(self, Outage::Leaderless(electorate) if electorate.missing() > 0)
    }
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

impl Electorate {
    /// How many more voters a majority needs.
    fn missing(&self) -> usize {
        (self.voters / 2 + 1).saturating_sub(self.voters - self.absent.len())
    }
}

impl fmt::Display for Electorate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters = self.voters;
        let reachable = voters - self.absent.len();
        let missing = self.missing();
        if missing > 0 {
            write!(f, "{reachable} of {voters} members are reachable: no writes until ")?;
            return match missing {
                1 => write!(f, "another one is back"),
                _ => write!(f, "{missing} more are back"),
            };
        }
        write!(
            f,
            "no leader for {reachable} reachable members of {voters}: no writes until one is elected"
        )?;
        let absent = self.absent.join(" or ");
        if absent.is_empty() {
            Ok(())
        } else if self.lacks_entries {
            write!(
                f,
                ". Member {absent} must return, because the others lack an acknowledged entry: was a disk restored \
                 from an older copy?"
            )
        } else {
            write!(f, ". If this lasts, member {absent} must return")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_says_who_is_missing() {
        let describe = |absent, voters| {
            Electorate { voters, absent: vec!["m1".to_owned(); absent], lacks_entries: true }
                .to_string()
        };
        assert_eq!(
            describe(2, 3),
            "1 of 3 members are reachable: no writes until another one is back"
        );
        assert_eq!(describe(4, 5), "1 of 5 members are reachable: no writes until 2 more are back");
        assert!(describe(1, 3).starts_with("no leader for 2 reachable members of 3"));
        assert!(describe(1, 3).contains("Member m1 must return"));
    }
}
