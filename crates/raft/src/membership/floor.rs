//! Keeps a member whose data is below the lowest feature level that it serves out of Raft, until a majority can raise it.
//!
//! The other members may run a release that does not support [`FLOOR`], and still serve clients. If this member won
//! their votes, it would raise the level, and they would stop. So it only asks them for their releases, and refuses
//! their calls. To them it looks like a member that is down. The majority may be gone again after the wait, so the
//! member also never asks such members for a vote, and accepts no transfer of leadership until the level has risen.
//!
//! A sole voter does not wait. So `--force-new-cluster` opens the last directory of a cluster at any level.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use quorate_base::limits;
use quorate_state::level::{FLOOR, release_of};
use quorate_tasks::clock;
use tonic::Code;

use super::waiting::Waiting;
use crate::peers::{Peers, failure_reason};
use crate::types::StoredMembership;

/// Waits until a majority of the voters in `members` supports [`FLOOR`], or until the cluster turns out to be at that
/// level already, in which case `members` may be outdated. `waiting` learns why it takes long.
pub async fn wait_for_upgraded_majority(
    peers: &Peers,
    members: &StoredMembership,
    waiting: &Waiting,
) {
    peers.update(members.nodes().map(|(id, node)| (*id, node.peer_urls.as_slice())));
    let me = peers.member_id();
    let others = Vec::from_iter(members.voter_ids().filter(|id| *id != me));
    // A shorter wait is that for the other members of an ordinary start.
    let mut report_at = clock::now() + peers.timeouts().election;
    let mut upgraded = BTreeSet::from([me]);
    let mut obstacles = Vec::new();
    while !has_majority(members.get_joint_config(), &upgraded) && !peers.version().has_seen_floor()
    {
        if clock::now() >= report_at && !obstacles.is_empty() {
            report_at = clock::now() + limits::JOIN_LOG_INTERVAL;
            let reason = reason(&obstacles);
            tracing::warn!("{reason}");
            waiting.set_reason(&reason);
        }
        if !obstacles.is_empty() {
            tokio::time::sleep(limits::JOIN_RETRY).await;
        }
        // Ask everybody again, because a member may have gone back to its old release.
        upgraded = BTreeSet::from([me]);
        obstacles.clear();
        for (id, obstacle) in
            others.iter().zip(join_all(others.iter().map(|id| ask(peers, *id))).await)
        {
            match obstacle {
                Some(obstacle) => obstacles.push(obstacle),
                None => drop(upgraded.insert(*id)),
            }
        }
    }
    waiting.end();
}

/// Whether `upgraded` has a majority of each set of voters. There are two while the membership changes.
fn has_majority(configs: &[BTreeSet<u64>], upgraded: &BTreeSet<u64>) -> bool {
    let is_majority =
        |voters: &BTreeSet<u64>| 2 * voters.intersection(upgraded).count() > voters.len();
    configs.iter().all(is_majority)
}

/// Why a member does not count as upgraded.
struct Obstacle {
    text: String,
    /// Whether it runs, but does not take this member for one of its cluster.
    is_refusal: bool,
}

async fn ask(peers: &Peers, member: u64) -> Option<Obstacle> {
    let urls = peers.urls(member).unwrap_or_default().join(",");
    if let Err(status) = peers.standing(member, None, peers.timeouts().join()).await {
        let text = format!("{urls}: {}", failure_reason(&status));
        return Some(Obstacle { text, is_refusal: status.code() == Code::FailedPrecondition });
    }
    let supported = peers.version().supported_by(member).unwrap_or_default();
    let text = format!("{urls} runs release {}", release_of(supported));
    (supported < FLOOR).then_some(Obstacle { text, is_refusal: false })
}

fn reason(obstacles: &[Obstacle]) -> String {
    let texts = Vec::from_iter(obstacles.iter().map(|it| it.text.as_str())).join("; ");
    // If this member continued alone beside one that refuses it, there would be two clusters.
    if obstacles.iter().any(|it| it.is_refusal) {
        return format!("this member waits, because other members refuse it ({texts})");
    }
    format!(
        "this member's data is below feature level {FLOOR}, so it waits until a majority runs release {} or later \
         ({texts}). Upgrade and start the other members. If they are lost, see \"Survive a lost majority\" in the runbook",
        release_of(FLOOR)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_member_is_not_advised_to_continue_alone() {
        let obstacle = |is_refusal| Obstacle { text: "why".to_owned(), is_refusal };
        assert!(reason(&[obstacle(false)]).contains("lost majority"));
        let refused = reason(&[obstacle(false), obstacle(true)]);
        assert!(refused.contains("why; why") && !refused.contains("lost majority"), "{refused}");
    }

    #[test]
    fn each_set_of_voters_needs_a_majority() {
        let has = |configs: &[&[u64]], upgraded: &[u64]| {
            let set = |ids: &&[u64]| BTreeSet::from_iter(ids.iter().copied());
            has_majority(&Vec::from_iter(configs.iter().map(set)), &set(&upgraded))
        };
        assert!(has(&[&[1]], &[1]) && has(&[&[1, 2, 3]], &[1, 3]));
        assert!(!has(&[&[1, 2]], &[1]));
        assert!(!has(&[&[1, 2, 3]], &[1, 9]), "a learner does not count");
        assert!(!has(&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3]));
    }
}
