//! [`SoleMember`]: when a member may read its own state without a read round.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use quorate_state::Position;

use crate::types::{StoredMembership, Vote};

/// Tracks whether this member is the only one of its cluster and has applied everything that it ever acknowledged.
///
/// In that case a read of the applied state is linearizable without a read round: no other member can commit or
/// acknowledge a write, and this member acknowledges a write only after applying it. The log store reports each
/// membership entry *before* the entry can be replicated, so local reads stop before another member can act on a new
/// membership.
#[derive(Debug)]
pub struct SoleMember {
    member_id: u64,
    /// The term of the vote that was stored when the process started. Local reads wait until this member has applied an
    /// entry that it wrote as the leader of a later term, because only then is every earlier entry known to be applied.
    term_at_start: AtomicU64,
    membership: Mutex<EffectiveMembership>,
    can_read: AtomicBool,
}

#[derive(Debug, Default)]
struct EffectiveMembership {
    /// False until a membership was reported.
    is_known: bool,
    /// The entry that contains the membership.
    index: u64,
    is_sole_member: bool,
    /// The term of this member's last vote, provided that the vote was for this member itself.
    own_candidacy: Option<u64>,
}

impl SoleMember {
    /// Starts without a known membership, so local reads are not allowed yet.
    pub fn new(member_id: u64) -> Self {
        SoleMember {
            member_id,
            term_at_start: AtomicU64::new(0),
            membership: Mutex::default(),
            can_read: AtomicBool::new(false),
        }
    }

    pub(crate) fn member_id(&self) -> u64 {
        self.member_id
    }

    pub(crate) fn set_term_at_start(&self, term: u64) {
        self.term_at_start.store(term, Ordering::Release);
    }

    /// Sets the membership that openraft recovered at startup, unless the log store has already reported a newer one.
    pub(crate) fn membership_recovered(&self, stored: &StoredMembership) {
        if !self.membership.lock().is_known {
            self.membership_changed(stored);
        }
    }

    /// Records that a membership has taken effect in the log, whether or not it is committed. `stored` is empty if a
    /// truncation has removed the last membership entry.
    pub(crate) fn membership_changed(&self, stored: &StoredMembership) {
        let mut membership = self.membership.lock();
        self.can_read.store(false, Ordering::SeqCst);
        membership.is_known = true;
        membership.index = stored.log_id().as_ref().map_or(0, |log_id| log_id.index());
        let voters: BTreeSet<u64> = stored.voter_ids().collect();
        // Count learners as members, too, because a learner may apply a committed entry before this member does.
        let has_one_member = stored.nodes().count() == 1;
        membership.is_sole_member =
            has_one_member && voters.len() == 1 && voters.contains(&self.member_id);
    }

    /// Called before this member saves `vote`. If the vote is for another member, that member may then commit writes.
    pub(crate) fn voted(&self, vote: &Vote) {
        let own = (vote.leader_id.node_id == self.member_id).then_some(vote.leader_id.term.0);
        let mut membership = self.membership.lock();
        if membership.own_candidacy != own {
            membership.own_candidacy = own;
            self.can_read.store(false, Ordering::SeqCst);
        }
    }

    /// Records that the entry at `at` was applied.
    pub(crate) fn applied(&self, at: Position) {
        if self.can_read.load(Ordering::Relaxed) {
            return;
        }
        let membership = self.membership.lock();
        let is_own_entry = at.leader == self.member_id
            && at.term > self.term_at_start.load(Ordering::Acquire)
            && Some(at.term) == membership.own_candidacy
            && at.index >= membership.index;
        if membership.is_sole_member && is_own_entry {
            self.can_read.store(true, Ordering::SeqCst);
        }
    }

    /// Whether the applied state may be read without a read round.
    pub fn can_read(&self) -> bool {
        self.can_read.load(Ordering::SeqCst)
    }
}
