//! Members compare their [digests](quorate_state::State::digest), within the heartbeats.
//!
//! Each heartbeat asks for the follower's digest at one index, and tells it the newest digest that a majority of the
//! voters has. Every member, including the leader, checks its own digest against that one. A member that differs has
//! *diverged*. Unless `--quorate-serve-diverged` is set, it is then *taken out*: it stops serving, and its data does not
//! spread. `health/divergence.rs` lists what that involves.
//!
//! - `history`: this member's recent digests
//! - `tally`: the leader's search for a majority
//!
//! **Invariants:**
//! - A member diverges only if a majority of the voters has one digest at an index, and the member itself has another, or
//!   if it has forked from a majority (`forks.rs`). So neither a lag nor an outdated message can take a member out.
//! - A member that is taken out stays so until it is replaced, or restarted with `--quorate-serve-diverged` or
//!   `--force-new-cluster`.

mod history;
mod tally;
#[cfg(test)]
mod tests;

use parking_lot::Mutex;
use quorate_proto::quorate::peer::{self as pb, Agreement, DigestSample, Disagreement};
use quorate_state::State;
use quorate_tasks::watch;

use self::history::History;
use self::tally::Tally;
use crate::types::StoredMembership;

/// The finding that this member differs from a majority of the voters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Divergence {
    /// An earlier process has found it.
    Recorded,
    /// This member has committed another entry at `index` than `leader`, which has a majority.
    Forked { leader: u64, index: u64 },
    /// This process has found it by the digests.
    Found {
        /// The voters that agree with each other.
        majority: Vec<u64>,
        /// An index at which this member differs from them.
        index: u64,
        /// The last index at which this member is known to have agreed with a majority.
        last_equal_index: Option<u64>,
    },
}

/// This member's part in the comparison.
pub(crate) struct Comparison {
    member_id: u64,
    /// `--quorate-serve-diverged`.
    serves_diverged: bool,
    inner: Mutex<Inner>,
    divergence: watch::Sender<Option<Divergence>>,
    /// What the leader has found, according to its last heartbeat.
    disagreement: watch::Sender<Option<Disagreement>>,
}

#[derive(Default)]
struct Inner {
    history: History,
    /// The last index at which this member has agreed with a majority.
    last_equal_index: Option<u64>,
    /// Exists while this member leads.
    tally: Option<Tally>,
}

impl Comparison {
    /// `has_diverged` is set if an earlier process has recorded a divergence.
    pub(crate) fn new(member_id: u64, has_diverged: bool, serves_diverged: bool) -> Comparison {
        Comparison {
            member_id,
            serves_diverged,
            inner: Mutex::default(),
            divergence: watch::Sender::new(has_diverged.then_some(Divergence::Recorded)),
            disagreement: watch::Sender::new(None),
        }
    }

    /// Records the digest of `state`, which has just applied an entry.
    pub(crate) fn applied(&self, state: &State) {
        if let Some((at, digest)) = state.applied().zip(state.digest()) {
            self.inner.lock().history.push(DigestSample { index: at.index, digest });
        }
    }

    /// Starts again from `state`, which was just opened or installed.
    pub(crate) fn state_replaced(&self, state: &State) {
        self.inner.lock().history.clear();
        self.applied(state);
    }

    /// Records the current members, and whether this member leads them.
    pub(crate) fn set_role(&self, is_leader: bool, membership: &StoredMembership) {
        let mut inner = self.inner.lock();
        if !is_leader {
            inner.tally = None;
            return;
        }
        let tally = inner.tally.get_or_insert_with(|| Tally::new(self.member_id));
        let is_member = |id| membership.get_node(&id).is_some();
        tally.set_members(membership.get_joint_config().clone(), is_member);
        // No heartbeat would do this after the last follower was removed.
        self.publish(tally.disagreement());
    }

    /// On the leader, the part of the next heartbeat to `follower`.
    pub(crate) fn request_for(&self, follower: u64) -> Option<pb::Comparison> {
        let Inner { history, tally, .. } = &mut *self.inner.lock();
        let tally = tally.as_mut()?;
        let asked_index = tally.ask(follower, history)?;
        // Publish now instead of after each answer, because by now the others have usually answered, too.
        let disagreement = tally.disagreement();
        self.publish(disagreement.clone());
        let agreement = tally.agreement_for(follower, history);
        Some(pb::Comparison { asked_index, agreement, disagreement })
    }

    /// On the leader, records the `answer` of `follower`.
    pub(crate) fn record_answer(&self, follower: u64, answer: DigestSample) {
        let inner = &mut *self.inner.lock();
        let Some(tally) = &mut inner.tally else { return };
        tally.record(follower, answer, &inner.history);
        if let Some(agreement) = tally.agreement().cloned() {
            self.check(inner, agreement);
        }
    }

    /// On the leader, records that `follower` refuses it, because their logs contradict each other.
    pub(crate) fn record_contradiction(&self, follower: u64) {
        let Inner { history, tally, .. } = &mut *self.inner.lock();
        if let Some((tally, newest)) = tally.as_mut().zip(history.newest()) {
            tally.record_contradiction(follower, newest.index);
        }
    }

    /// Records that this member has committed another entry at `index` than `leader`, which has a majority.
    pub(crate) fn forked_from(&self, leader: u64, index: u64) {
        self.divergence.send_if_modified(|divergence| {
            let is_first = divergence.is_none();
            divergence.get_or_insert(Divergence::Forked { leader, index });
            is_first
        });
        let members = vec![self.member_id];
        self.publish(Some(Disagreement { members, has_majority: true, last_equal_index: None }));
    }

    /// On a follower, handles the `request` of its leader, and returns the answer.
    pub(crate) fn answer(&self, request: pb::Comparison) -> Option<DigestSample> {
        let inner = &mut *self.inner.lock();
        if let Some(agreement) = request.agreement {
            self.check(inner, agreement);
        }
        self.publish(request.disagreement);
        inner.history.at(request.asked_index).or_else(|| inner.history.newest())
    }

    /// Checks this member's digest against the majority's, if it has one for that index.
    fn check(&self, inner: &mut Inner, agreement: Agreement) {
        let Agreement { sample: Some(agreed), members: majority } = agreement else { return };
        let index = agreed.index;
        let Some(own) = inner.history.at(index) else { return };
        if own == agreed {
            inner.last_equal_index = inner.last_equal_index.max(Some(index));
        }
        let last_equal_index = inner.last_equal_index;
        self.divergence.send_if_modified(|divergence| {
            match divergence {
                None if own != agreed => {
                    *divergence = Some(Divergence::Found { majority, index, last_equal_index });
                }
                // Agreement at an earlier index says nothing about the difference.
                Some(Divergence::Found { index: differing, .. }) if index < *differing => {
                    return false;
                }
                // A snapshot has replaced this member's state, or the operator has replaced the other members.
                Some(_) if own == agreed && self.serves_diverged => *divergence = None,
                _ => return false,
            }
            true
        });
    }

    fn publish(&self, now: Option<Disagreement>) {
        self.disagreement.send_if_modified(|before| {
            let has_changed = *before != now;
            *before = now;
            has_changed
        });
    }

    /// On the leader, whether `follower` is known to have this member's digest at `index` or later.
    pub(crate) fn is_equal_since(&self, follower: u64, index: u64) -> bool {
        self.inner.lock().tally.as_ref().is_some_and(|tally| tally.is_equal_since(follower, index))
    }

    /// On the leader, the voters that differ from it, while no majority has shown who is right.
    pub(crate) fn dissenters(&self) -> Vec<u64> {
        self.inner.lock().tally.as_ref().map(Tally::dissenters).unwrap_or_default()
    }

    /// Whether this member differs from a majority of the voters.
    pub(crate) fn has_diverged(&self) -> bool {
        self.divergence.borrow().is_some()
    }

    /// Whether this member has diverged, and must not serve.
    pub(crate) fn is_taken_out(&self) -> bool {
        !self.serves_diverged && self.has_diverged()
    }

    /// Completes once [`Comparison::is_taken_out`] is true.
    pub(crate) async fn wait_taken_out(&self) {
        let is_taken_out = |divergence: &Option<_>| !self.serves_diverged && divergence.is_some();
        // The sender lives as long as `self`.
        drop(self.divergence.subscribe().wait_for(is_taken_out).await);
    }

    /// Notifies when this member diverges, and when it no longer differs.
    pub(crate) fn watch_divergence(&self) -> watch::Receiver<Option<Divergence>> {
        self.divergence.subscribe()
    }

    /// Notifies when the leader finds that other members differ than before.
    pub(crate) fn watch_disagreement(&self) -> watch::Receiver<Option<Disagreement>> {
        self.disagreement.subscribe()
    }
}
