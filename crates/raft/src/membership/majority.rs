//! Logs the loss and the recovery of the majority. A member logs a further line only if the cause changes.

use std::fmt;
use std::sync::Arc;

use super::Membership;

/// An election usually completes within this many election timeouts. A longer time without a leader means that
/// something is wrong.
const ELECTION_TIMEOUTS: u32 = 2;

impl Membership {
    /// Logs whenever the majority is lost or recovered. Runs until the node stops.
    pub(crate) async fn report_majority(self: Arc<Self>) {
        let mut has_leader = self.view.watch_has_leader();
        // A new cluster has no majority to lose. But a member that must catch up knows that there was a leader.
        if !self.elections.lacks_min_log_id()
            && has_leader.wait_for(|has_leader| *has_leader).await.is_err()
        {
            return;
        }
        while has_leader.wait_for(|has_leader| !has_leader).await.is_ok() {
            let election_time_max = self.engine.election_timeout() * ELECTION_TIMEOUTS;
            let mut reported = None;
            while tokio::time::timeout(election_time_max, has_leader.wait_for(|it| *it))
                .await
                .is_err()
            {
                let outage = self.outage().to_string();
                if reported.as_ref() != Some(&outage) {
                    tracing::warn!("{outage}");
                    reported = Some(outage);
                }
            }
            if reported.is_some() {
                tracing::info!("the cluster has a leader again and accepts writes");
            }
        }
    }

    fn outage(&self) -> Outage {
        let voters: Vec<u64> = self.engine.membership().voter_ids().collect();
        let is_absent =
            |id: &&u64| **id != self.engine.member_id && !self.engine.peers.can_replicate_to(**id);
        Outage {
            voters: voters.len(),
            absent: voters.iter().filter(is_absent).map(|id| self.describe_member(*id)).collect(),
            lacks_entries: self.elections.lacks_min_log_id(),
        }
    }

    fn describe_member(&self, id: u64) -> String {
        match self.engine.membership().get_node(&id) {
            Some(node) if !node.name.is_empty() => format!("{} ({id:x})", node.name),
            _ => format!("{id:x}"),
        }
    }
}

/// What a member without a leader knows about the cause.
struct Outage {
    voters: usize,
    /// The voters that this member cannot reach.
    absent: Vec<String>,
    /// This member votes only for a candidate with entries that it lacks itself; see `recovery/rejoin.rs`.
    lacks_entries: bool,
}

impl fmt::Display for Outage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters = self.voters;
        let reachable = voters - self.absent.len();
        let missing = (voters / 2 + 1).saturating_sub(reachable);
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
                ". Member {absent} must return, because the others lack an entry that may be committed"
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
            Outage { voters, absent: vec!["m1".to_owned(); absent], lacks_entries: true }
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
