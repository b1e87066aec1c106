//! The members of a sorted set in the order of their scores, indexed by score and by rank.
//!
//! The members are stored in rows of a few hundred each. A Fenwick tree of the rows' lengths converts between
//! ranks and rows in logarithmic time.

use std::cmp::Ordering;

use super::footprint::trimmed;
use super::row_lengths::RowLengths;
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// A row is split when it has more members than this.
const ROW_MEMBERS: usize = 256;

/// Members with scores, in order.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ranks {
    rows: Vec<Vec<(f64, Data)>>,
    /// The lengths of all rows but the last, so that a set with one row needs no allocation for them.
    lengths: RowLengths,
    len: usize,
}

fn compare(one: (f64, &[u8]), other: (f64, &[u8])) -> Ordering {
    let scores = one.0.partial_cmp(&other.0).expect("no score is NaN");
    scores.then_with(|| one.1.cmp(other.1))
}

impl Ranks {
    /// Creates the index from members in any order.
    pub(crate) fn new(mut members: Vec<(f64, Data)>) -> Ranks {
        members.sort_unstable_by(|one, other| compare((one.0, &one.1), (other.0, &other.1)));
        let len = members.len();
        let rows = members.chunks(ROW_MEMBERS / 2).map(<[_]>::to_vec).collect();
        let mut ranks = Ranks { rows, lengths: RowLengths::default(), len };
        ranks.index_rows_from(0);
        ranks
    }

    /// Updates `lengths` after the rows from `first` on have moved.
    fn index_rows_from(&mut self, first: usize) {
        let indexed = &self.rows[..self.rows.len().saturating_sub(1)];
        let first = first.min(indexed.len());
        self.lengths.replace_from(first, indexed[first..].iter().map(Vec::len));
    }

    /// The row that contains this member, or would contain it.
    fn row_of(&self, score: f64, member: &[u8]) -> usize {
        let is_before = |row: &Vec<(f64, Data)>| {
            row.last().is_some_and(|(at, it)| compare((*at, it), (score, member)).is_lt())
        };
        meter::charge_accesses(self.len.max(1).ilog2() as usize / 2);
        meter::charge(self.len.max(1).ilog2() as usize * (20 + member.len() / 16), 0);
        self.rows.partition_point(is_before)
    }

    pub(crate) fn insert(&mut self, score: f64, member: Data) {
        let at = self.row_of(score, &member).min(self.rows.len().saturating_sub(1));
        if self.rows.is_empty() {
            self.rows = vec![Vec::new()];
        }
        let row = &mut self.rows[at];
        let place =
            row.partition_point(|(it, name)| compare((*it, name), (score, &member)).is_lt());
        if row.len() == row.capacity() {
            row.reserve_exact(row.len() / 4 + 2);
        }
        row.insert(place, (score, member));
        self.len += 1;
        if row.len() > ROW_MEMBERS {
            let half = row.split_off(row.len() / 2);
            row.shrink_to_fit();
            self.rows.insert(at + 1, half);
            self.index_rows_from(at);
        } else {
            self.lengths.add(at, 1);
        }
    }

    pub(crate) fn remove(&mut self, score: f64, member: &[u8]) {
        let at = self.row_of(score, member);
        let Some(row) = self.rows.get_mut(at) else { return };
        let place = row.binary_search_by(|(it, name)| compare((*it, name), (score, member)));
        if let Ok(place) = place {
            row.remove(place);
            row.shrink_to(trimmed(row.len(), row.capacity()));
            self.len -= 1;
            if row.is_empty() {
                self.rows.remove(at);
                self.index_rows_from(at);
            } else {
                self.lengths.add(at, -1);
            }
        }
    }

    /// The number of members before the first one for which `is_before` is false. `is_before` must also be false for
    /// all later members.
    pub(crate) fn count_before(&self, is_before: impl Fn(f64, &[u8]) -> bool) -> usize {
        let is_whole =
            |row: &Vec<(f64, Data)>| row.last().is_none_or(|(at, it)| is_before(*at, it));
        let whole = self.rows.partition_point(is_whole);
        let Some(row) = self.rows.get(whole) else { return self.len };
        self.lengths.sum_before(whole) + row.partition_point(|(at, it)| is_before(*at, it))
    }

    /// Like [`Ranks::count_before`], but compares only names. Members are ordered by name only if their scores are
    /// equal. If the scores differ, the result is of little use, but it still does not depend on how the members are
    /// divided into rows.
    pub(crate) fn count_names_before(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let score_at = |rank| self.from(rank).next().map(|(score, _)| score);
        if score_at(0) == score_at(self.len.saturating_sub(1)) {
            return self.count_before(|_, name| is_before(name));
        }
        let mut low = 0;
        let mut high = self.len;
        while low < high {
            let middle = low.midpoint(high);
            if self.from(middle).next().is_some_and(|(_, name)| is_before(name)) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        low
    }

    /// The number of members before this one.
    pub(crate) fn rank(&self, score: f64, member: &[u8]) -> usize {
        self.count_before(|at, it| compare((at, it), (score, member)).is_lt())
    }

    /// The lowest and the highest score. Unlike the iterators, this works even if the meter is spent.
    pub(super) fn bounds(&self) -> Option<(f64, f64)> {
        Some((self.rows.first()?.first()?.0, self.rows.last()?.last()?.0))
    }

    /// The member with this rank.
    pub(super) fn member_at(&self, rank: usize) -> Option<&Data> {
        let (row, at) = self.lengths.find(rank);
        self.rows.get(row)?.get(at).map(|(_, member)| member)
    }

    /// The members from rank `start` on.
    pub(crate) fn from(&self, start: usize) -> impl Iterator<Item = (f64, &Data)> {
        let (row, at) = self.lengths.find(start);
        self.rows[row..]
            .iter()
            .flatten()
            .skip(at)
            .map(|(score, member)| (*score, member))
            .metered_by(|(_, member)| meter::visit(member))
    }

    /// The members from rank `start` on, in descending order.
    pub(crate) fn down_from(&self, start: usize) -> impl Iterator<Item = (f64, &Data)> {
        let (row, end) = self.lengths.find(self.len.min(start + 1));
        let first = self.rows.get(row).map_or(&[][..], |row| &row[..end]);
        let all = self.rows[..row].iter().flatten().chain(first).rev();
        all.map(|(score, member)| (*score, member)).metered_by(|(_, member)| meter::visit(member))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranks_agree_with_a_sorted_vector() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut ranks = Ranks::default();
        let mut row = Vec::<(i32, Data)>::new();
        for _ in 0..5000 {
            let score = random.i32(-50..50);
            let member = Data::from(random.u16(..500).to_be_bytes());
            if let Some(at) = row.iter().position(|(_, it)| *it == member) {
                let (score, member) = row.remove(at);
                ranks.remove(f64::from(score), &member);
            } else {
                ranks.insert(f64::from(score), member.clone());
                row.push((score, member));
                row.sort();
            }
            if !row.is_empty() {
                let at = random.usize(..row.len());
                assert_eq!(ranks.rank(f64::from(row[at].0), &row[at].1), at);
                let up = ranks.from(at).map(|(score, it)| (score as i32, it.clone()));
                assert!(up.eq(row[at..].iter().cloned()));
                let down = ranks.down_from(at).map(|(score, it)| (score as i32, it.clone()));
                assert!(down.eq(row[..=at].iter().rev().cloned()));
            }
        }
        assert!(ranks.len > 200);
        let anew =
            Ranks::new(row.iter().map(|(score, it)| (f64::from(*score), it.clone())).collect());
        for name in 0u16..500 {
            let count = |ranks: &Ranks| ranks.count_names_before(|it| *it < name.to_be_bytes()[..]);
            assert_eq!(count(&ranks), count(&anew));
        }
        let members = row.iter().rev().map(|(score, it)| (f64::from(*score), it.clone())).collect();
        assert!(Ranks::new(members).from(0).eq(ranks.from(0)));
    }

    #[test]
    fn ranks_stay_right_while_rows_are_split_and_removed() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut ranks = Ranks::default();
        let mut model = Vec::<u32>::new();
        for round in 0..80 {
            let start = random.u32(..6000);
            let scores = if round == 60 { 0..8000 } else { start..start + random.u32(..2000) };
            let is_removal = round % 3 == 0;
            for score in scores {
                match model.binary_search(&score) {
                    Ok(at) if is_removal => ranks.remove(model.remove(at).into(), b""),
                    Err(at) if !is_removal => {
                        model.insert(at, score);
                        ranks.insert(score.into(), Data::from([]));
                    }
                    _ => {}
                }
            }
            let score_of = |found: Option<(f64, &Data)>| found.map(|(score, _)| score as u32);
            for (rank, score) in model.iter().enumerate() {
                assert_eq!(ranks.rank((*score).into(), b""), rank);
                assert_eq!(score_of(ranks.from(rank).next()), Some(*score));
                assert_eq!(score_of(ranks.down_from(rank).next()), Some(*score));
            }
            assert_eq!(ranks.rank(f64::MAX, b""), model.len());
            assert_eq!(score_of(ranks.from(model.len() + 1).next()), None);
            assert_eq!(score_of(ranks.down_from(model.len()).next()), model.last().copied());
        }
    }
}
