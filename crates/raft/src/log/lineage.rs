//! [`Lineage`]: which leader wrote each entry of a history, including entries that were purged.
//!
//! Two logs that have the same id at one index are equal up to there, and terms are unique among copies of a cluster.
//! So one id, checked against a lineage, shows whether two histories agree up to that entry.

use quorate_state::{LEADERSHIPS_MAX, State};

use crate::codec;
use crate::types::LogId;

/// The leaders of a range of entries that has no gaps.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The first entry of each leadership within the range, oldest first.
    starts: Vec<LogId>,
    /// The end of the range, unless `starts` is empty.
    last_index: u64,
}

/// What another member has said about its history.
#[derive(Debug, Default)]
pub(crate) struct Claim {
    /// Its log. Empty if it has not sent that.
    pub(crate) lineage: Lineage,
    /// The last entry that it knows to be committed.
    pub(crate) committed: Option<LogId>,
}

/// An entry that this member has committed, and that another member's log contradicts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Contradiction {
    pub(crate) index: u64,
    /// Whether the other member has committed its entry, too. That never happens within one cluster.
    pub(crate) is_fork: bool,
}

impl Lineage {
    /// `None` unless the indexes of `starts` increase, and do not exceed `last_index`.
    pub(crate) fn new(starts: Vec<LogId>, last_index: u64) -> Option<Lineage> {
        let is_valid = starts.is_sorted_by(|one, next| one.index < next.index)
            && starts.last().is_none_or(|last| last.index <= last_index);
        is_valid.then_some(Lineage { starts, last_index })
    }

    /// The lineage that knows only the entry `only`.
    pub(crate) fn of(only: Option<LogId>) -> Lineage {
        Lineage { starts: Vec::from_iter(only), last_index: only.map_or(0, |only| only.index) }
    }

    /// The lineage of the entries that `state` has applied.
    pub(crate) fn of_state(state: &State) -> Lineage {
        let applied = state.applied().map(codec::log_id_of);
        let starts: Vec<LogId> = state.leaderships().map(codec::log_id_of).collect();
        match applied {
            Some(applied) if !starts.is_empty() => Lineage { starts, last_index: applied.index },
            _ => Lineage::of(applied),
        }
    }

    /// The starts of the newest leaderships, as many as members tell each other.
    pub(crate) fn recent_starts(&self) -> &[LogId] {
        &self.starts[self.starts.len().saturating_sub(LEADERSHIPS_MAX)..]
    }

    /// The last entry.
    pub(crate) fn last(&self) -> Option<LogId> {
        self.at(self.last_index)
    }

    /// The entry at `index`, if that is within the range.
    pub(super) fn at(&self, index: u64) -> Option<LogId> {
        let count = self.starts.partition_point(|start| start.index <= index);
        let start = self.starts[..count].last().filter(|_| index <= self.last_index)?;
        Some(LogId::new(start.leader_id, index))
    }

    /// Whether `id` may be part of this history. Outside of the range, only the order of leaders can exclude it.
    pub(super) fn admits(&self, id: LogId) -> bool {
        let Some((first, last)) = self.starts.first().zip(self.starts.last()) else { return true };
        match self.at(id.index) {
            Some(known) => known == id,
            None if id.index < first.index => id.leader_id <= first.leader_id,
            None => id.leader_id >= last.leader_id,
        }
    }

    /// Appends `id`. After a gap, it begins a new range.
    pub(super) fn push(&mut self, id: LogId) {
        if id.index != self.last_index + 1 {
            self.starts.clear();
        }
        if self.starts.last().is_none_or(|last| last.leader_id != id.leader_id) {
            self.starts.push(id);
        }
        self.last_index = id.index;
    }

    /// Removes the entries from `index` on.
    pub(super) fn truncate(&mut self, index: u64) {
        self.starts.truncate(self.starts.partition_point(|start| start.index < index));
        self.last_index = self.last_index.min(index.saturating_sub(1));
    }

    /// Extends the range back by that of `older`, if that ends within this lineage or directly before it.
    pub(super) fn prepend(&mut self, older: &Lineage) {
        let Some((first, end)) = self.starts.first().copied().zip(older.last()) else { return };
        if end.index + 1 == first.index || self.at(end.index) == Some(end) {
            let count = older.starts.partition_point(|start| start.index < first.index);
            self.starts.splice(..0, older.starts[..count].iter().copied());
            self.starts.dedup_by_key(|start| start.leader_id);
        }
    }

    /// Forgets the leaderships that are neither recent, nor have entries from `first_retained` on.
    pub(super) fn forget_old(&mut self, first_retained: u64) {
        let begun = self.starts.partition_point(|start| start.index <= first_retained);
        let surplus = self.starts.len().saturating_sub(LEADERSHIPS_MAX);
        self.starts.drain(..surplus.min(begun.saturating_sub(1)));
    }

    /// The last entry of each leader within `first..=last`, which are indexes.
    pub(super) fn ends(&self, first: u64, last: u64) -> Vec<LogId> {
        let changes = self.starts.iter().filter(|start| (first + 1..=last).contains(&start.index));
        let ends = changes.map(|start| start.index - 1).chain([last.min(self.last_index)]);
        ends.filter_map(|index| self.at(index)).collect()
    }

    /// Compares this member's history, which is committed up to `committed`, with another member's `claim`, and with
    /// further `ids` from that member's log.
    ///
    /// Entry 0 is ignored, because each member of a new cluster writes its own.
    pub(super) fn contradiction(
        &self,
        committed: LogId,
        claim: &Claim,
        ids: impl Iterator<Item = LogId>,
    ) -> Option<Contradiction> {
        let is_settled = |id: &LogId| (1..=committed.index).contains(&id.index);
        let mut settled = claim.committed.into_iter().chain(ids).filter(is_settled);
        let is_excluded = || committed.index > 0 && !claim.lineage.admits(committed);
        let index = match settled.find(|id| !self.admits(*id)) {
            Some(other) => other.index,
            None if is_excluded() => committed.index,
            None => return None,
        };
        let is_fork = claim.committed.is_some_and(|theirs| theirs.index >= index);
        Some(Contradiction { index, is_fork })
    }
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::peer as pb;

    use super::*;

    fn id(term: u64, index: u64) -> LogId {
        codec::log_id_from_pb(pb::LogId { term, leader: 1, index })
    }

    /// The lineage of entries with these `terms`, from the index `first` on.
    fn lineage(first: u64, terms: &[u64]) -> Lineage {
        let mut lineage = Lineage::default();
        (first..).zip(terms).for_each(|(index, term)| lineage.push(id(*term, index)));
        lineage
    }

    #[test]
    fn ids_are_checked_exactly_within_the_range_and_by_their_order_outside() {
        let known = lineage(5, &[3, 3, 6]);
        let admitted =
            |index| Vec::from_iter((2..=7).filter(|term| known.admits(id(*term, index))));
        assert_eq!([4, 6, 7, 8].map(admitted), [vec![2, 3], vec![3], vec![6], vec![6, 7]]);
        assert!(Lineage::default().admits(id(1, 1)));
    }

    #[test]
    fn only_a_lineage_of_the_same_history_is_prepended() {
        let joined = |older: Lineage| {
            let mut newer = lineage(4, &[2, 2, 5]);
            newer.prepend(&older);
            newer
        };
        let whole = lineage(1, &[1, 1, 2, 2, 2, 5]);
        assert_eq!(joined(lineage(1, &[1, 1, 2])), whole);
        assert_eq!(joined(whole.clone()), whole);
        for other in [lineage(1, &[1, 1]), lineage(1, &[1, 1, 3, 3]), lineage(5, &[2])] {
            assert_eq!(joined(other), lineage(4, &[2, 2, 5]));
        }
    }

    #[test]
    fn old_leaderships_are_forgotten_once_their_entries_are_purged() {
        let terms = Vec::from_iter(1..=LEADERSHIPS_MAX as u64 + 10);
        let mut known = lineage(1, &terms);
        known.forget_old(4);
        assert_eq!([3, 4].map(|index| known.at(index)), [None, Some(id(4, 4))]);
        known.forget_old(500);
        assert_eq!(known.starts, known.recent_starts());
        assert_eq!(known.starts[0], id(11, 11));
    }

    #[test]
    fn only_committed_entries_on_both_sides_are_a_fork() {
        let own = lineage(1, &[1, 1, 2, 2, 2]);
        let compare = |terms: &[u64], committed| {
            let lineage = lineage(1, terms);
            let claim = Claim { committed: lineage.at(committed), lineage };
            let found = own.contradiction(id(2, 4), &claim, [].into_iter());
            found.map(|found| (found.index, found.is_fork))
        };
        assert_eq!(compare(&[1, 1], 2), None, "it lags");
        assert_eq!(compare(&[1, 1, 2, 2, 3, 3], 6), None, "it has replaced an uncommitted entry");
        assert_eq!(compare(&[1, 1, 3], 2), Some((4, false)), "it cannot win, but may follow");
        assert_eq!(compare(&[1, 1, 1, 1, 1], 2), Some((4, false)), "it was deposed");
        assert_eq!(compare(&[1, 1, 3], 3), Some((3, true)), "a copy that is behind");
        assert_eq!(compare(&[1, 1, 3, 3, 3, 4], 6), Some((4, true)), "a copy that is ahead");
    }
}
