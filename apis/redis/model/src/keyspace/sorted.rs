//! Sorted sets: members by name, and in the order of their scores.

use std::ops::Range;

use super::dict::Dict;
use super::footprint::Footprint;
use super::frames::{Epoch, Undoable};
use super::journal::Journal;
use super::parts::StoredPart;
use super::ranks::Ranks;
use super::table::RecordLocation;
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// The memory of a member in [`Ranks`].
const RANK_BYTES: usize = 32;

/// Members, each with a score.
#[derive(Debug, Clone)]
pub(crate) struct Sorted {
    scores: Dict<f64>,
    ranks: Ranks,
}

impl Undoable for Sorted {
    fn begin_frame(&mut self, epoch: Epoch) {
        self.scores.begin_frame(epoch);
    }

    /// Restores the scores and updates the ranks. The rank index may end up divided into different rows than before,
    /// just as it may after a restart.
    fn undo_frame(&mut self) {
        let members = self.scores.undo_fields();
        members.removed.iter().for_each(|(member, score)| self.ranks.remove(*score, member));
        members.restored.into_iter().for_each(|(member, score)| self.ranks.insert(score, member));
    }

    fn drop_frames(&mut self) {
        self.scores.drop_frames();
    }
}

impl Sorted {
    pub(crate) fn new(seed: u64) -> Sorted {
        Sorted { scores: Dict::new(seed), ranks: Ranks::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.scores.len()
    }

    /// The approximate memory that the set takes.
    pub(crate) fn bytes(&self) -> usize {
        // Add 24 bytes per member, for a second pointer to it and a second copy of its score.
        self.scores.bytes() + self.len() * 24
    }

    pub(super) fn footprint(&self) -> Footprint {
        self.scores.footprint() + Footprint::of_memory(128 + self.len() * RANK_BYTES)
    }

    pub(crate) fn is_large(&self) -> bool {
        self.scores.is_large()
    }

    pub(crate) fn score(&self, member: &[u8]) -> Option<f64> {
        self.scores.get(member).copied()
    }

    /// Sets the score of `member`, and returns the previous one.
    pub(crate) fn set(&mut self, member: Data, score: f64) -> Option<f64> {
        meter::charge(0, RANK_BYTES).then_some(())?;
        // Turns -0 into 0.
        let score = score + 0.0;
        let before = self.scores.force_set(Data::clone(&member), score);
        if let Some(before) = before {
            self.ranks.remove(before, &member);
        }
        self.ranks.insert(score, member);
        before
    }

    pub(crate) fn remove(&mut self, member: &[u8]) -> Option<f64> {
        let score = self.scores.remove(member)?;
        self.ranks.remove(score, member);
        Some(score)
    }

    /// Removes the members with these ranks, without collecting them first.
    pub(crate) fn remove_ranks(&mut self, ranks: Range<usize>) {
        // Begin at the end, so that fewer members and rows have to move.
        for rank in ranks.rev().metered(60, 0) {
            let member = self.ranks.member_at(rank).cloned().expect("the ranks exist");
            self.remove(&member);
        }
    }

    /// The members in order.
    pub(crate) fn ranks(&self) -> &Ranks {
        &self.ranks
    }

    /// The members by name.
    pub(crate) fn scores(&self) -> &Dict<f64> {
        &self.scores
    }

    /// As [`Dict::forget_marks`].
    pub(crate) fn forget_marks(&mut self) {
        self.scores.forget_marks();
    }

    /// As [`Dict::save`].
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        self.scores.save(owner, journal, out);
    }

    /// As [`Dict::record_locations`].
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        self.scores.record_locations()
    }

    /// As [`Dict::load`].
    pub(super) fn load(
        seed: u64,
        from: &mut &[u8],
        parts: impl FnOnce() -> Option<Vec<StoredPart>>,
    ) -> Option<Sorted> {
        Some(Sorted { scores: Dict::load(seed, from, parts)?, ranks: Ranks::default() })
    }

    /// As [`Dict::load_part`].
    pub(super) fn load_part(&mut self, number: u64, body: &[u8]) -> Option<()> {
        self.scores.load_part(number, body)
    }

    /// Builds the ranks, once all parts are loaded.
    pub(super) fn finish_load(&mut self) {
        let mut members = Vec::with_capacity(self.len());
        members.extend(self.scores.iter().map(|(member, score)| (*score, Data::clone(member))));
        self.ranks = Ranks::new(members);
    }
}
