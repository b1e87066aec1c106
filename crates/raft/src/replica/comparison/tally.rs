//! [`Tally`]: the leader finds out which digest a majority of the voters has, and who differs.
//!
//! The leader's own digest counts no more than any other, because the leader may be the member that is wrong. So the
//! followers have to be compared with each other, at one index. A *round* asks all of them about the index that the
//! leader has last applied. It ends once a majority has given the same answer, or a voter can no longer answer.

use std::collections::{BTreeMap, BTreeSet};

use quorate_proto::quorate::peer::{Agreement, DigestSample, Disagreement};

use super::history::History;

/// What one leader has learned about the digests of the members.
#[derive(Debug)]
pub(super) struct Tally {
    leader: u64,
    /// Two sets while the membership changes.
    voter_sets: Vec<BTreeSet<u64>>,
    round: Option<Round>,
    /// The result of the last round that has found a majority.
    agreement: Option<Agreement>,
    followers: BTreeMap<u64, Follower>,
}

/// The answers about one index.
#[derive(Debug)]
struct Round {
    index: u64,
    digests: BTreeMap<u64, u64>,
}

/// How a follower's answers compare with the leader's digests.
#[derive(Debug, Default)]
struct Follower {
    /// The index of its last answer.
    answered_index: u64,
    /// The last index at which both were equal.
    equal_index: Option<u64>,
    /// The first index at which they were found to differ, unless they have been equal since.
    differing_index: Option<u64>,
}

impl Tally {
    pub(super) fn new(leader: u64) -> Tally {
        Tally {
            leader,
            voter_sets: Vec::new(),
            round: None,
            agreement: None,
            followers: BTreeMap::new(),
        }
    }

    /// Sets the voters, and forgets the followers that are no longer members.
    pub(super) fn set_members(
        &mut self,
        voter_sets: Vec<BTreeSet<u64>>,
        is_member: impl Fn(u64) -> bool,
    ) {
        self.voter_sets = voter_sets;
        self.followers.retain(|id, _| is_member(*id));
        self.count();
    }

    /// The index to ask the follower `id` about; `None` while the leader has no digest.
    pub(super) fn ask(&mut self, id: u64, own: &History) -> Option<u64> {
        let round_index = self.round_index(own)?;
        // A round stays open while too few voters answer, and must not hold up the learner that replaces one of them.
        if self.is_voter(id) { Some(round_index) } else { Some(own.newest()?.index) }
    }

    /// The index of the current round. Begins a round if none is open.
    fn round_index(&mut self, own: &History) -> Option<u64> {
        if let Some(round) = &self.round {
            return Some(round.index);
        }
        let DigestSample { index, digest } = own.newest()?;
        self.round = Some(Round { index, digests: BTreeMap::from([(self.leader, digest)]) });
        // A sole voter is a majority by itself.
        self.count();
        Some(index)
    }

    fn is_voter(&self, id: u64) -> bool {
        self.voter_sets.iter().any(|voters| voters.contains(&id))
    }

    /// Records the `answer` of the follower `id`.
    pub(super) fn record(&mut self, id: u64, answer: DigestSample, own: &History) {
        let index = answer.index;
        let follower = self.followers.entry(id).or_default();
        follower.answered_index = index;
        match own.at(index) {
            Some(sample) if sample == answer => {
                follower.equal_index = follower.equal_index.max(Some(index));
                // After a restart, a follower that differs may replay older entries, which proves nothing.
                follower.differing_index.take_if(|differing| *differing <= index);
            }
            Some(_) => {
                // The follower may have come back with another disk.
                follower.equal_index.take_if(|equal| *equal >= index);
                follower.differing_index =
                    Some(follower.differing_index.unwrap_or(index).min(index));
            }
            None => {}
        }

        let is_voter = self.is_voter(id);
        let Some(round) = self.round.as_mut().filter(|_| is_voter) else { return };
        if index == round.index {
            round.digests.insert(id, answer.digest);
            self.count();
        } else if index > round.index {
            // The voter is past the round's index, and has no digest for it.
            self.round = None;
        }
    }

    /// Records that the log of the follower `id` contradicts that of the leader, which has applied the entry at `index`.
    pub(super) fn record_contradiction(&mut self, id: u64, index: u64) {
        let follower = self.followers.entry(id).or_default();
        // It has come back with another disk.
        follower.equal_index = None;
        follower.differing_index.get_or_insert(index);
    }

    /// Ends the round if a majority has given the same answer.
    fn count(&mut self) {
        let Some(Round { index, digests, .. }) = &self.round else { return };
        for &digest in digests.values() {
            let members: Vec<u64> =
                digests.keys().copied().filter(|id| digests[id] == digest).collect();
            if self.is_majority(&members) {
                let sample = Some(DigestSample { index: *index, digest });
                self.agreement = Some(Agreement { sample, members });
                self.round = None;
                return;
            }
        }
    }

    fn is_majority(&self, members: &[u64]) -> bool {
        let has_majority = |voters: &BTreeSet<u64>| {
            members.iter().filter(|id| voters.contains(id)).count() > voters.len() / 2
        };
        !self.voter_sets.is_empty() && self.voter_sets.iter().all(has_majority)
    }

    pub(super) fn agreement(&self) -> Option<&Agreement> {
        self.agreement.as_ref()
    }

    /// The newest digest of the majority that the follower `id` can check. A follower that lags gets an earlier one of
    /// the leader, if the leader is part of the majority: members that agree at one index have agreed at all earlier ones.
    pub(super) fn agreement_for(&self, id: u64, own: &History) -> Option<Agreement> {
        let mut agreement = self.agreement.clone()?;
        if let Some(Follower { answered_index, .. }) = self.followers.get(&id)
            && *answered_index < agreement.sample?.index
            && agreement.members.contains(&self.leader)
            && let Some(earlier) = own.at(*answered_index)
        {
            agreement.sample = Some(earlier);
        }
        Some(agreement)
    }

    /// Whether the follower `id` has the leader's digest at `index` or later.
    pub(super) fn is_equal_since(&self, id: u64, index: u64) -> bool {
        self.followers.get(&id).is_some_and(|follower| {
            follower.differing_index.is_none() && follower.equal_index >= Some(index)
        })
    }

    /// The voters that differ from the leader, while no majority has shown who is right.
    pub(super) fn dissenters(&self) -> Vec<u64> {
        let undecided = self.disagreement().filter(|it| !it.has_majority);
        let members = undecided.into_iter().flat_map(|it| it.members);
        members.filter(|id| *id != self.leader && self.is_voter(*id)).collect()
    }

    /// The members whose digests differ, if there are any.
    pub(super) fn disagreement(&self) -> Option<Disagreement> {
        let differing = self.followers.iter().filter(|(_, it)| it.differing_index.is_some());
        let last_equal_index = differing.clone().map(|(_, it)| it.equal_index).min()?;
        let found_by = differing.clone().filter_map(|(_, it)| it.differing_index).max()?;
        let mut members: Vec<u64> = differing.map(|(id, _)| *id).collect();
        let Some(agreement) = &self.agreement else {
            members.push(self.leader);
            return Some(Disagreement { members, has_majority: false, last_equal_index });
        };
        if !agreement.members.contains(&self.leader) {
            return Some(Disagreement {
                members: vec![self.leader],
                has_majority: true,
                last_equal_index,
            });
        }
        // An agreement from before the difference does not show who is right.
        let has_majority = agreement.sample.is_some_and(|sample| sample.index >= found_by);
        if !has_majority {
            members.push(self.leader);
        }
        Some(Disagreement { members, has_majority, last_equal_index })
    }
}
