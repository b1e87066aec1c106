//! etcd's optional corruption checks: compare the data of all members by checksums of their histories.
//!
//! Unlike the digest, which members always compare, these checksums read the stored keys. So they also find a difference
//! that is older than the digest, or that a disk has caused. As in etcd, an alarm then stops all writes, and an operator
//! replaces the member that the alarm names.
//!
//! The digest stands in for the other APIs. A member that it takes out is skipped, so that the others keep serving.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_base::limits;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmMember, AlarmRequest, AlarmType};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer::HashReply;
use quorate_state::level::FLOOR;
use quorate_state::{HashResult, RequestError};
use quorate_tasks::clock;

use crate::{Client, Error, Maintenance};

/// How long a member may take to apply the revision at which hashes are compared.
const HASH_APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// The timeout for computing a hash.
const HASH_TIMEOUT: Duration = Duration::from_secs(600);

/// The members whose data differs from the rest, according to the checksums in `replies`. The first reply is from the
/// member that runs the check.
///
/// The checksum of the majority is considered correct. If there is no majority, the member that runs the check is
/// considered correct.
fn differing_members(replies: &[(u64, HashReply)], members: usize) -> BTreeSet<u64> {
    let Some((_, own)) = replies.first() else { return BTreeSet::new() };
    // Only compare members with the same compact revision and feature level, because the checksum may depend on both.
    let basis = |it: &HashReply| (it.compact_revision, it.level);
    let comparable = replies.iter().filter(|(_, it)| basis(it) == basis(own));
    let count = |hash: u32| comparable.clone().filter(|(_, it)| it.hash == hash).count();
    let is_majority = |hash: &u32| count(*hash) * 2 > members;
    let correct = comparable.clone().map(|(_, it)| it.hash).find(is_majority).unwrap_or(own.hash);
    comparable.filter(|(_, it)| it.hash != correct).map(|(id, _)| *id).collect()
}

/// Whether the data of a starting member may be wrong. `replies` begins with the starting member's checksum, which must
/// match the majority of the members that respond. If only one other member responds and its checksum differs, either
/// of the two members may be wrong.
fn is_suspect(replies: &[(u64, HashReply)]) -> bool {
    let differing = differing_members(replies, replies.len());
    let differs = replies.first().is_some_and(|(own, _)| differing.contains(own));
    differs || (replies.len() == 2 && !differing.is_empty())
}

impl Maintenance {
    /// While this member is the leader, runs the corruption checks: periodically, and after compactions.
    pub(crate) async fn compare_members(self: Arc<Self>, client: Client) {
        let checks = self.options.corruption_checks;
        let often = async {
            while !checks.interval.is_zero() {
                tokio::time::sleep(checks.interval).await;
                self.compare_at(self.reads.revision(), &client).await;
            }
        };
        let after_compaction = async {
            let mut compared = 0;
            while !checks.after_compaction.is_zero() {
                tokio::time::sleep(checks.after_compaction).await;
                let compacted = self.node.state.read_async().await.compact_revision();
                if compacted > compared && self.compare_at(compacted, &client).await {
                    tracing::info!(revision = compacted, "finished compaction hash check");
                    compared = compacted;
                }
            }
        };
        join(often, after_compaction).await;
    }

    /// Compares all members at `revision`, and raises an alarm for each member that differs. Returns false if the check
    /// could not be performed.
    async fn compare_at(self: &Arc<Self>, revision: i64, client: &Client) -> bool {
        if !self.node.is_leader() {
            return false;
        }
        let (mut replies, mut members) = self.hashes(revision).await;
        if !self.to_alarm(&replies, members).is_empty() {
            self.let_digest_decide().await;
            if !self.node.is_leader() {
                return false;
            }
            (replies, members) = self.hashes(revision).await;
        }
        for member_id in self.to_alarm(&replies, members) {
            let id = format!("{member_id:x}");
            tracing::error!(
                member = id,
                revision,
                "the data of this member differs from the others and writes are refused; replace the member \
                 (quoratectl member replace {id} --peer-urls=URL), then disarm the alarm"
            );
            let alarm = AlarmType::Corrupt.into();
            if self.reads.alarms().contains(&AlarmMember { member_id, alarm }) {
                continue;
            }
            let action = AlarmAction::Activate.into();
            let raise = Body::Alarm(AlarmRequest { action, member_id, alarm });
            if let Err(error) = self.writes.propose(client, raise).await {
                tracing::warn!(%error, "cannot raise the CORRUPT alarm yet");
                return false;
            }
        }
        replies.len() > 1 || members == 1
    }

    /// The members that differ, by their checksums in `replies` or by their digests, and that are not taken out.
    fn to_alarm(&self, replies: &[(u64, HashReply)], members: usize) -> BTreeSet<u64> {
        let mut differing = differing_members(replies, members);
        if let Some(disagreement) = self.node.health.disagreement() {
            // As with checksums, the member that runs the check counts as correct unless a majority contradicts it.
            let is_wrong = |id: &u64| disagreement.has_majority || *id != self.identity.member_id.0;
            differing.extend(disagreement.members.iter().copied().filter(is_wrong));
        }
        differing.retain(|id| !self.node.health.is_taken_out(*id));
        differing
    }

    /// Waits until the digest has taken out the members that it can.
    async fn let_digest_decide(&self) {
        tokio::time::sleep(2 * self.options.election_timeout).await;
    }

    /// Returns the checksums of all members that respond, with this member's first, and the size of the cluster.
    async fn hashes(self: &Arc<Self>, revision: i64) -> (Vec<(u64, HashReply)>, usize) {
        let own = self.identity.member_id.0;
        let Some(mine) = Arc::clone(self).hash_at(revision).await else { return (Vec::new(), 0) };
        let members = self.node.members();
        let others = members.iter().map(|member| member.id).filter(|id| *id != own);
        let requests = others.map(|id| async move {
            let answer = self.node.peers().hash(id, revision, HASH_TIMEOUT).await;
            Some((id, answer.ok()?))
        });
        let replies = join_all(requests).await.into_iter().flatten();
        ([(own, mine)].into_iter().chain(replies).collect(), members.len())
    }

    /// Computes this member's checksum at `revision`. Waits up to `HASH_APPLY_TIMEOUT` for that revision to be applied.
    /// Returns `None` if the checksum cannot be computed, or if the member has not reached the floor yet.
    pub(crate) async fn hash_at(self: Arc<Self>, revision: i64) -> Option<HashReply> {
        let deadline = clock::now() + HASH_APPLY_TIMEOUT;
        loop {
            match self.reads.hash(revision).await {
                Ok(HashResult { hash, compact_revision, .. }) => {
                    let level = self.node.level();
                    let reply = HashReply { hash, compact_revision, level: level.0 };
                    return (level >= FLOOR).then_some(reply);
                }
                Err(Error::Request(RequestError::FutureRev)) if clock::now() < deadline => {
                    tokio::time::sleep(limits::MAINTENANCE_BACKLOG_POLL).await;
                }
                Err(_) => return None,
            }
        }
    }

    /// Exits the process if this member's data differs from the other members' data. Called before the member is ready.
    pub async fn compare_at_start(self: &Arc<Self>) {
        if !self.options.corruption_checks.at_start {
            return;
        }
        tracing::info!("comparing this member's data with the other members");
        let may_be_wrong = async || {
            let own = self.identity.member_id.0;
            let (replies, _) = self.hashes(self.reads.revision()).await;
            let differs =
                self.node.health.disagreement().is_some_and(|it| it.members.contains(&own));
            // A member that is taken out keeps running, because the others may need its vote.
            (differs || is_suspect(&replies)) && !self.node.health.is_taken_out(own)
        };
        if !may_be_wrong().await {
            return;
        }
        self.let_digest_decide().await;
        if may_be_wrong().await {
            let text = "found data inconsistency with peers: replace this member, or start it without \
                        the initial corruption check if you are certain that its data is correct";
            (self.on_fatal)(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn differing(replies: &[(u64, u32, i64)], members: usize) -> Vec<u64> {
        let replies = replies.iter().map(|&(id, hash, compact_revision)| {
            (id, HashReply { hash, compact_revision, level: FLOOR.0 })
        });
        differing_members(&replies.collect::<Vec<_>>(), members).into_iter().collect()
    }

    #[test]
    fn majority_is_correct() {
        assert_eq!(differing(&[(1, 7, 0), (2, 7, 0), (3, 7, 0)], 3), [0_u64; 0]);
        assert_eq!(differing(&[(1, 7, 0), (2, 8, 0), (3, 7, 0)], 3), [2]);
        assert_eq!(differing(&[(1, 7, 0), (2, 8, 0), (3, 8, 0)], 3), [1]);
        assert_eq!(differing(&[(1, 7, 0), (2, 8, 0)], 3), [2], "one does not respond");
        assert_eq!(differing(&[(1, 7, 0), (2, 8, 0), (3, 9, 0)], 3), [2, 3]);
    }

    /// Regression: in a cluster of five, a member started with wrong data if only two others responded.
    #[test]
    fn starting_member_has_to_agree_with_those_that_respond() {
        let is_suspect = |hashes: &[u32]| {
            let reply = |&hash: &u32| HashReply { hash, ..Default::default() };
            is_suspect(&(1..).zip(hashes.iter().map(reply)).collect::<Vec<_>>())
        };
        for hashes in [&[][..], &[7], &[7, 7], &[7, 7, 8], &[7, 8, 7, 7, 7]] {
            assert!(!is_suspect(hashes), "{hashes:?}");
        }
        for hashes in [&[7, 8][..], &[7, 8, 8], &[7, 8, 8, 8]] {
            assert!(is_suspect(hashes), "{hashes:?}");
        }
    }

    #[test]
    fn members_with_another_compact_revision_are_not_compared() {
        assert_eq!(differing(&[(1, 7, 5), (2, 8, 6), (3, 7, 5)], 3), [0_u64; 0]);
        assert_eq!(differing(&[], 0), [0_u64; 0]);
    }
}
