//! Keeps a history that has *forked* from this member's out of its elections and its log.
//!
//! Two members have forked if they have committed different entries at one index. That happens when one of them runs on
//! a volume from a copy of the cluster. Raft alone would let the side with the higher term win.
//!
//! | from a member that has forked | this member |
//! |---|---|
//! | a request for a vote | refuses it, and does not reveal its term |
//! | entries, a heartbeat, a snapshot | refuses them before openraft sees them, so it counts for no commit |
//! | the reply to a rejoin check | ignores it; see `recovery/rejoin.rs` |
//!
//! Neither side can tell by itself that it is right. But a leader that has committed an entry of its own term has a
//! majority on its side, so a member that has forked from it has *diverged*; see `comparison/`.
//!
//! **Invariant:** a member votes for and follows only a member whose log may contain its last committed entry. Every
//! Raft leader has all committed entries, so within one cluster, this refuses no candidate that could win.
//! `tests/model/` checks the rule.
//!
//! **Limits:** the rule needs a voter that has committed an entry since the fork, and a lineage that reaches back to
//! that entry. If the real cluster has committed nothing, the copy is indistinguishable from its own future.

use std::sync::Arc;

use openraft::raft::{AppendEntriesRequest, VoteRequest};
use openraft::vote::leader_id_adv::LeaderId;
use parking_lot::Mutex;
use tonic::Status;

use super::comparison::Comparison;
use crate::codec;
use crate::log::{Claim, Contradiction, LogStore};
use crate::peers::Peers;
use crate::types::{Term, TypeConfig};

/// How a candidate's history relates to the entries that this member has committed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Candidate {
    /// It may have them all.
    Eligible,
    /// It has another entry in place of one of them, which it has not committed.
    Lacking,
    /// It has forked from this member.
    Forked,
}

/// Checks the histories of candidates and leaders.
pub(crate) struct Forks {
    log: LogStore,
    peers: Arc<Peers>,
    comparison: Arc<Comparison>,
    /// The last leader whose log this process has accepted.
    accepted: Mutex<Option<LeaderId<Term, u64>>>,
}

impl Forks {
    pub(super) fn new(log: &LogStore, peers: &Arc<Peers>, comparison: &Arc<Comparison>) -> Forks {
        Forks {
            log: log.clone(),
            peers: Arc::clone(peers),
            comparison: Arc::clone(comparison),
            accepted: Mutex::default(),
        }
    }

    /// Judges the sender of `request` by its `claim`.
    pub(crate) fn judge_candidate(
        &self,
        request: &VoteRequest<TypeConfig>,
        claim: &Claim,
    ) -> Candidate {
        // The claim is newer than a request that was held back, so only the claim can show a fork.
        let of_request = || {
            let found = self.log.contradiction(claim, request.last_log_id.into_iter())?;
            Some(Contradiction { is_fork: false, ..found })
        };
        match self.log.contradiction(claim, [].into_iter()).or_else(of_request) {
            None => Candidate::Eligible,
            Some(Contradiction { is_fork: false, .. }) => {
                let last =
                    request.last_log_id.as_ref().map(codec::log_id_to_pb).unwrap_or_default();
                // The simulation checks with this line that the candidate could not have won.
                tracing::debug!(
                    last.term,
                    last.leader,
                    last.index,
                    "refusing a candidate that lacks a committed entry"
                );
                Candidate::Lacking
            }
            Some(Contradiction { is_fork: true, index }) => {
                self.peers.report_fork(request.vote.leader_id.node_id, index);
                Candidate::Forked
            }
        }
    }

    /// Checks the `request` of a leader with `claim`. `is_confirmed` is false if the leader's own commits prove nothing.
    ///
    /// # Errors
    /// If the leader's log contradicts a committed entry. openraft assumes that it cannot, and would acknowledge entries
    /// that this member does not have.
    pub(crate) fn check_leader(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
        claim: &Claim,
        is_confirmed: bool,
    ) -> Result<(), Status> {
        let leader = request.vote.leader_id;
        let is_outdated = self.log.saved_vote().is_some_and(|vote| vote > request.vote);
        // An outdated leader may have entries that were replaced, even in its own log since it built the request. Its
        // claim is newer then, and says nothing about them. openraft tells it of its successor.
        let entries = request.entries.iter().map(|entry| entry.log_id);
        let ids = request.prev_log_id.into_iter().chain(entries).filter(|_| !is_outdated);
        let found = self.log.contradiction(claim, ids);
        let Some(found) = found.filter(|found| found.is_fork || !is_outdated) else {
            if !is_outdated {
                *self.accepted.lock() = Some(leader);
                self.peers.removed_members().confirm();
            }
            return Ok(());
        };
        let has_majority = claim.committed.is_some_and(|committed| committed.leader_id == leader);
        if found.is_fork && has_majority && is_confirmed {
            self.comparison.forked_from(leader.node_id, found.index);
        }
        Err(self.peers.refuse_history(leader.node_id, found))
    }

    /// Checks a snapshot of the member `sender`, which ends with the committed entry of `claim`.
    ///
    /// # Errors
    /// If the sender has forked from this member.
    pub(crate) fn check_snapshot(&self, sender: u64, claim: &Claim) -> Result<(), Status> {
        match self.log.contradiction(claim, [].into_iter()) {
            Some(found) if found.is_fork => Err(self.peers.refuse_history(sender, found)),
            _ => Ok(()),
        }
    }

    /// The last leader whose log this process has accepted.
    pub(crate) fn accepted_leader(&self) -> Option<LeaderId<Term, u64>> {
        *self.accepted.lock()
    }
}
