//! A list, stored as an array of rows. A row is a short run of consecutive elements. If there are several rows, each
//! row has its own record.
//!
//! The cost of a push or pop is therefore independent of the list's length, both in memory and on disk. An element in
//! the middle is found by adding up the lengths of rows.
//!
//! From feature level 2 on, removing an element writes only a tombstone. The row keeps its record, and a second record
//! lists the positions of the removed elements. A command that deletes elements all over a long list or stream
//! therefore writes a few bytes per row instead of 4 KB. Once half of a row's elements or bytes are removed, the whole
//! row is written again. A [bulk removal](BULK_BYTES) waits longer.
//!
//! - `undo`: undo frames

mod undo;

use std::collections::{BTreeMap, VecDeque};

use super::footprint::{BULK_BYTES, BULK_REWRITE_FACTOR, Footprint, allocations, trimmed};
use super::frames::{Epoch, Frames};
use super::journal::{self, Journal, TOMBSTONES, put_bytes, put_number};
use super::parts::StoredPart;
use super::row::{ROW_ELEMENTS, Row};
use super::table::RecordLocation;
use crate::Rules;
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// From feature level 3 on, a row with more bytes than this is split when one of its elements is replaced or an element
/// is inserted. Otherwise each small change to the row could write gigabytes. Pushes alone never make a row this large.
const SPLIT_BYTES: usize = 128 << 20;
/// The approximate memory of an element besides its bytes.
const ELEMENT_BYTES: usize = 32;
/// The number of the first row. It is chosen so that the list has equal room to grow at both ends.
const FIRST_ROW: u64 = 1 << 62;
/// The number of the first row if the list is divided into rows at feature level 2 or later. Such a list leaves gaps
/// between its row numbers. When a row is split, the new row gets a number from the gap.
const FIRST_SPACED_ROW: u64 = 3 << 61;
/// The boundary between the two numbering schemes. Row numbers below this value are consecutive, and row numbers at or
/// above it have gaps. No list is long enough to reach the boundary from either side.
const SPACED_ROWS: u64 = 5 << 60;
/// The distance between row numbers in a list with gaps. A row can be split this many times at the same position before
/// the gap is used up.
const ROW_DISTANCE: u64 = 1 << 10;

/// The step between row numbers when a row is added at an end of the list. `number` is the number of the row that is
/// currently at that end.
fn distance(number: u64) -> u64 {
    if number >= SPACED_ROWS { ROW_DISTANCE } else { 1 }
}

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Left,
    Right,
}

/// The position of an element.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Position {
    row: usize,
    at: usize,
}

/// A list of elements.
#[derive(Debug, Clone, Default)]
pub(crate) struct List {
    rows: VecDeque<Row>,
    len: usize,
    bytes: usize,
    /// The `Row::number` of each row that has changed since it was last saved.
    changed: Vec<u64>,
    /// Deleted rows.
    emptied: Vec<(u64, RecordLocation)>,
    /// Whether the rows have their own records.
    is_parted: bool,
    /// The sum of [`Row::unsaved_bytes`].
    unsaved: usize,
    frames: Frames<Frame>,
}

/// An undo frame. It holds the list's `len` and `bytes`, and the lengths of `changed` and `emptied`, from when the
/// frame began. It also holds the changes to the rows since then.
#[derive(Debug, Clone)]
struct Frame {
    epoch: Epoch,
    len: usize,
    bytes: usize,
    changed: usize,
    emptied: usize,
    unsaved: usize,
    /// The changes in order, each with the index that its row had at that time.
    rows: Vec<(usize, RowChange)>,
    /// The index in `rows` of each [`RowChange::Thinned`], by the slot of its row.
    thinned: BTreeMap<u64, usize>,
}

#[derive(Debug, Clone)]
enum RowChange {
    /// The row when it was copied.
    Changed(Box<Row>),
    Thinned(Box<Thinned>),
    Inserted,
    /// The row was removed. Its content need not be saved here, because another change of the same row always comes
    /// first.
    Removed,
}

/// The removals from a row that was not copied yet.
#[derive(Debug, Clone)]
struct Thinned {
    /// The row before the first of them, but with only the removed elements, in the order of their removal.
    before: Row,
    /// The index that each element had when it was removed.
    indexes: Vec<u16>,
}

impl List {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The approximate memory that the list takes.
    pub(crate) fn bytes(&self) -> usize {
        self.bytes + self.len * ELEMENT_BYTES
    }

    pub(super) fn footprint(&self) -> Footprint {
        let rows = self.rows.len().max(1);
        let memory = 160 + 128 * rows + 44 * self.len + allocations(self.bytes);
        Footprint {
            memory,
            unsaved: if self.is_parted { self.unsaved } else { self.bytes + 2 * self.len },
        }
    }

    /// Whether it has more than one row.
    pub(crate) fn is_large(&self) -> bool {
        self.rows.len() > 1
    }

    pub(crate) fn push(&mut self, end: End, element: Data) {
        meter::charge_accesses(1);
        if !meter::charge(60 + element.len() / 4, 44 + element.len()) {
            return;
        }
        let last = match end {
            End::Left => self.rows.front(),
            End::Right => self.rows.back(),
        };
        if last.is_none_or(Row::is_full) {
            let number = last.map_or(FIRST_ROW, |row| row.number);
            match end {
                End::Left => self.insert_row(0, Row::new(number - distance(number))),
                End::Right => self.insert_row(self.rows.len(), Row::new(number + distance(number))),
            }
        }
        let at = if end == End::Left { 0 } else { self.rows.len() - 1 };
        self.rewrites(at, element.len() as isize, 1);
        let elements = &mut self.rows[at].elements;
        match end {
            End::Left => elements.push_front(element),
            End::Right => elements.push_back(element),
        }
    }

    pub(crate) fn pop(&mut self, end: End) -> Option<Data> {
        let row = if end == End::Left { 0 } else { self.rows.len().checked_sub(1)? };
        let last = self.rows.get(row)?.elements.len().checked_sub(1)?;
        self.remove(Position { row, at: if end == End::Left { 0 } else { last } })
    }

    /// Like [`List::changes`], but also marks the row to be written in full. Used for all changes except removals.
    fn rewrites(&mut self, at: usize, bytes: isize, elements: isize) {
        self.save_row(at);
        self.unsaved -= self.rows[at].unsaved_bytes();
        self.rows[at].is_rewritten = true;
        self.changes(at, bytes, elements);
        self.unsaved += self.rows[at].unsaved_bytes();
    }

    /// Records a change of row `at`, with the differences in size and length.
    fn changes(&mut self, at: usize, bytes: isize, elements: isize) {
        let row = &mut self.rows[at];
        row.bytes = row.bytes.strict_add_signed(bytes);
        self.bytes = self.bytes.strict_add_signed(bytes);
        self.len = self.len.strict_add_signed(elements);
        if !row.is_changed {
            row.is_changed = true;
            self.changed.push(row.number);
        }
    }

    fn drop_if_empty(&mut self, at: usize) {
        if !self.rows[at].elements.is_empty() {
            return;
        }
        meter::charge(4 * at.min(self.rows.len() - at), 0);
        self.unsaved -= self.rows[at].unsaved_bytes();
        self.rows.shrink_to(trimmed(self.rows.len(), self.rows.capacity()));
        if let Some(row) = self.remove_row(at).filter(|row| row.location.slot != 0) {
            self.emptied.push((row.number, row.location));
            let tombstones = row.tombstones_location();
            self.emptied.extend(tombstones.map(|location| (row.number + TOMBSTONES, location)));
        }
    }

    /// The row that contains the element at `index`, and the element's offset in it.
    fn find(&self, mut index: usize) -> Option<(usize, usize)> {
        if (self.len / 2..self.len).contains(&index) {
            let mut start = self.len;
            return self.rows.iter().enumerate().rev().find_map(|(at, row)| {
                start -= row.elements.len();
                Some((at, index.checked_sub(start)?))
            });
        }
        for (at, row) in self.rows.iter().enumerate() {
            if index < row.elements.len() {
                return Some((at, index));
            }
            index -= row.elements.len();
        }
        None
    }

    /// An upper bound of the time to find the element at `index`, in nanoseconds.
    pub(crate) fn search_nanos(&self, index: usize) -> usize {
        2 * self.rows.len().min(index).min(self.len.saturating_sub(index))
    }

    /// The position of the first element for which `is_before` is false. `is_before` must also be false for all later
    /// elements.
    pub(crate) fn partition(&self, is_before: impl Fn(&Data) -> bool) -> Position {
        let is_before = &is_before;
        let row = self.rows.partition_point(|row| row.elements.back().is_some_and(is_before));
        let at = self.rows.get(row).map_or(0, |row| row.elements.partition_point(is_before));
        Position { row, at }
    }

    /// The number of elements before a position, up to `count_max`. The time is proportional to the result.
    pub(crate) fn count_before(&self, position: Position, count_max: usize) -> usize {
        let rows = self.rows.range(..position.row).map(|row| row.elements.len());
        sum_up_to(rows.chain([position.at]), count_max)
    }

    /// As [`List::count_before`], for the elements from a position on.
    pub(crate) fn count_from(&self, position: Position, count_max: usize) -> usize {
        let rows = self.rows.range(position.row..).map(|row| row.elements.len());
        sum_up_to(rows, count_max.saturating_add(position.at)) - position.at
    }

    /// The elements from a position on.
    pub(crate) fn from(&self, position: Position) -> impl Iterator<Item = &Data> {
        self.rows
            .range(position.row..)
            .flat_map(|row| &row.elements)
            .skip(position.at)
            .metered(20, 0)
    }

    /// The elements before a position, in reverse order.
    pub(crate) fn back_from(&self, position: Position) -> impl Iterator<Item = &Data> {
        let row = self.rows.get(position.row).into_iter();
        let row = row.flat_map(move |row| row.elements.range(..position.at).rev());
        row.chain(self.rows.range(..position.row).rev().flat_map(|row| row.elements.iter().rev()))
            .metered(20, 0)
    }

    /// Removes the element at a position.
    pub(crate) fn remove(&mut self, position: Position) -> Option<Data> {
        self.rows.get(position.row)?.elements.get(position.at).filter(|_| meter::charge(80, 0))?;
        self.save_element(position);
        let is_bulk = self.has_cheap_removals() && self.unsaved > BULK_BYTES;
        let rewrite_factor = if is_bulk { BULK_REWRITE_FACTOR } else { 2 };
        self.unsaved -= self.rows[position.row].unsaved_bytes();
        let elements = &mut self.rows[position.row].elements;
        let element = elements.remove(position.at)?;
        elements.shrink_to(trimmed(elements.len(), elements.capacity()));
        self.changes(position.row, -(element.len() as isize), -1);
        self.rows[position.row].add_tombstone(position.at, element.len(), rewrite_factor);
        self.unsaved += self.rows[position.row].unsaved_bytes();
        self.drop_if_empty(position.row);
        Some(element)
    }

    pub(crate) fn get(&self, index: usize) -> Option<&Data> {
        let (row, at) = self.find(index)?;
        self.rows[row].elements.get(at)
    }

    /// Replaces the element at `index`, which must exist. Returns whether the whole list was divided into new rows.
    pub(crate) fn replace(&mut self, index: usize, element: Data, rules: Rules) -> bool {
        let Some((row, at)) = self.find(index) else { return false };
        let before = self.rows[row].elements[at].len();
        self.rewrites(row, element.len() as isize - before as isize, 0);
        self.rows[row].elements[at] = element;
        self.split_if_large(row, at, rules)
    }

    /// Inserts `element` before the element at `index`, or at the end. Like [`List::replace`], returns whether the
    /// whole list was divided into new rows.
    pub(crate) fn insert(&mut self, index: usize, element: Data, rules: Rules) -> bool {
        let Some((row, at)) = self.find(index) else {
            self.push(End::Right, element);
            return false;
        };
        self.rewrites(row, element.len() as isize, 1);
        self.rows[row].elements.insert(at, element);
        self.split_if_large(row, at, rules)
    }

    /// Splits a row if a change at index `at` has made it too large. Returns whether the whole list had to be rebuilt.
    fn split_if_large(&mut self, row: usize, at: usize, rules: Rules) -> bool {
        let Row { ref elements, bytes, .. } = self.rows[row];
        let is_heavy = rules >= Rules::Level3 && bytes > SPLIT_BYTES && elements.len() > 1;
        if elements.len() <= 2 * ROW_ELEMENTS && !is_heavy {
            return false;
        }
        if rules >= Rules::Level2 && self.split_row(row, at, is_heavy) {
            return false;
        }
        self.rebuild(if rules < Rules::Level2 { FIRST_ROW + 1 } else { FIRST_SPACED_ROW });
        true
    }

    /// Splits a row in half. Returns false if there is no free row number for the new row.
    ///
    /// `at` is the index of the last insertion, and more insertions at that position are likely. So the half that
    /// contains `at` stays in the old row. The other half moves to the new row, which gets the free number farthest
    /// from the old row's number. That leaves the most free numbers for further splits of the old row.
    ///
    /// `is_heavy` means that the row exceeds `SPLIT_BYTES`. Both halves are then likely to be split again, so the new
    /// row gets the number in the middle of the gap.
    fn split_row(&mut self, row: usize, at: usize, is_heavy: bool) -> bool {
        let Row { number, ref elements, .. } = self.rows[row];
        let half = elements.len() / 2;
        let is_before = at >= half;
        let other = if is_before { row.checked_sub(1) } else { Some(row + 1) };
        let other = other.and_then(|other| self.rows.get(other)).map(|row| row.number);
        let new_number = match other {
            // Rows that do not have their own records yet are renumbered later.
            _ if !self.is_parted => number,
            _ if number < SPACED_ROWS => return false,
            Some(other) if other.abs_diff(number) == 1 => return false,
            Some(other) if is_heavy => other.midpoint(number),
            Some(other) => {
                if is_before {
                    other + 1
                } else {
                    other - 1
                }
            }
            None if is_before => number - ROW_DISTANCE,
            None => number + ROW_DISTANCE,
        };
        let old = &mut self.rows[row];
        let mut new = Row { is_changed: true, is_rewritten: true, ..Row::new(new_number) };
        new.elements = old.elements.split_off(half);
        if is_before {
            std::mem::swap(&mut new.elements, &mut old.elements);
        }
        new.bytes = new.elements.iter().map(|element| element.len()).sum();
        old.bytes -= new.bytes;
        self.unsaved += new.unsaved_bytes() - new.bytes;
        self.changed.push(new_number);
        self.insert_row(if is_before { row } else { row + 1 }, new);
        true
    }

    /// Divides the list into new rows. The first one gets the number `first`.
    fn rebuild(&mut self, first: u64) {
        let elements: Vec<Data> = self.iter().metered(0, 24).cloned().collect();
        self.truncate(0);
        self.insert_row(self.rows.len(), Row::new(first));
        elements.into_iter().for_each(|element| self.push(End::Right, element));
    }

    /// Keeps only the first `len` elements.
    pub(crate) fn truncate(&mut self, len: usize) {
        while self.len > len && self.pop(End::Right).is_some() {}
    }

    /// Removes up to `count_max` elements that equal `element`, and returns how many were removed. The search begins at
    /// `end`. Because lists may be long, it stops as soon as it has found `count_max` matches.
    pub(crate) fn remove_equal(&mut self, element: &[u8], count_max: usize, end: End) -> usize {
        let is_equal = |other: &Data| other[..] == *element;
        // The affected rows, each with the matches to remove from it.
        let mut found = Vec::new();
        let mut left = count_max;
        for step in 0..self.rows.len() {
            let at = if end == End::Left { step } else { self.rows.len() - 1 - step };
            let matches = self.rows[at].elements.iter().filter(|other| is_equal(other)).count();
            let count = matches.min(left);
            let first = if end == End::Left { 0 } else { matches - count };
            if count > 0 {
                found.push((at, first..first + count));
            }
            left -= count;
            let nanos = 10 * self.rows[at].elements.len() + self.rows[at].bytes / 16;
            meter::charge_accesses(self.rows[at].elements.len() / 8);
            if !meter::charge(nanos, 0) || left == 0 {
                break;
            }
        }
        found.sort_unstable_by_key(|(at, _)| *at);
        let rows = self.rows.len();
        for (at, gone) in found {
            let at = at - (rows - self.rows.len());
            let elements = self.rows[at].elements.iter().enumerate();
            let matches = elements.filter(|(_, other)| is_equal(other)).map(|(index, _)| index);
            let matches: Vec<usize> = matches.collect();
            for index in matches[gone].iter().rev() {
                self.remove(Position { row: at, at: *index });
            }
        }
        count_max - left
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = &Data> {
        let all = self.rows.iter().flat_map(|row| row.elements.iter());
        all.metered_by(|element| {
            meter::charge_extra(35);
            meter::charge(10 + element.len() / 16, 0)
        })
    }

    /// Up to `count` elements from index `start` on.
    pub(crate) fn range(&self, start: usize, count: usize) -> impl Iterator<Item = &Data> {
        let (row, at) = self.find(start).unwrap_or((self.rows.len(), 0));
        let rows = self.rows.iter().skip(row).flat_map(|row| row.elements.iter());
        rows.skip(at).take(count).metered(20, 0)
    }

    /// Appends the data for the key's own record to `out`, and writes the records of changed rows to `journal`.
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        self.unsaved = 0;
        if self.is_large() && !self.is_parted {
            self.is_parted = true;
            self.changed.clear();
            // Renumber the rows. Their current numbers depend on how the rows were created, which a restarted member
            // does not know.
            let is_spaced = journal.rules >= Rules::Level2;
            let first = if is_spaced { FIRST_SPACED_ROW } else { FIRST_ROW };
            let numbers = (first..).step_by(distance(first) as usize);
            for (row, number) in self.rows.iter_mut().zip(numbers) {
                row.number = number;
                row.is_changed = true;
                self.changed.push(number);
            }
        }
        for number in std::mem::take(&mut self.changed) {
            let Ok(at) = self.rows.binary_search_by_key(&number, |row| row.number) else {
                continue;
            };
            let row = &mut self.rows[at];
            if !std::mem::take(&mut row.is_changed) || !self.is_parted {
                continue;
            }
            if !row.is_rewritten
                && journal.rules >= Rules::Level2
                && let Some(tombstones) = &mut row.tombstones
            {
                let mut record = journal::part_head(owner, number + TOMBSTONES);
                let positions = tombstones.positions.iter();
                positions.for_each(|at| put_number(&mut record, u64::from(*at)));
                journal.replaced(tombstones.location);
                tombstones.location = journal.add(record);
                continue;
            }
            let mut record = journal::part_head(owner, number);
            row.elements.iter().for_each(|element| put_bytes(&mut record, element));
            journal.replaced(row.location);
            row.location = journal.add(record);
            row.is_rewritten = false;
            let tombstones = row.tombstones_location();
            self.emptied.extend(tombstones.map(|location| (number + TOMBSTONES, location)));
            row.tombstones = None;
        }
        for (number, location) in std::mem::take(&mut self.emptied) {
            journal.replaced(location);
            if self.rows.binary_search_by_key(&number, |row| row.number).is_err() {
                journal.ended(|| journal::part_head(owner, number));
            }
        }
        out.push(u8::from(self.is_parted));
        if !self.is_parted {
            self.iter().for_each(|element| put_bytes(out, element));
        }
    }

    /// The locations of the rows' records.
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        let emptied = self.emptied.iter().map(|(_, location)| *location);
        let tombstones = self.rows.iter().filter_map(Row::tombstones_location);
        let rows = self.rows.iter().map(|row| row.location);
        let record_locations = rows.chain(tombstones).chain(emptied);
        record_locations.filter(|location| location.slot != 0).collect()
    }

    /// The inverse of [`List::save`]. Rows with their own records stay empty until [`List::load_part`] fills them.
    /// Returns `None` if the records are damaged.
    pub(super) fn load(
        from: &mut &[u8],
        parts: impl FnOnce() -> Option<Vec<StoredPart>>,
    ) -> Option<Self> {
        let (&is_parted, rest) = from.split_first()?;
        *from = rest;
        if is_parted == 0 {
            // A list that was stored as a single row is loaded as a single row, however full that row is. Otherwise,
            // this member would write different records than the other members.
            let mut list = List { rows: [Row::new(FIRST_ROW)].into(), ..List::default() };
            list.load_part(FIRST_ROW, std::mem::take(from))?;
            return Some(list);
        }
        let rows = parts()?
            .iter()
            .filter(|part| !part.is_empty())
            .map(Row::stored)
            .collect::<Option<_>>()?;
        Some(List { rows, is_parted: true, ..List::default() })
    }

    /// Fills the row `number`; `None` if `body` is damaged.
    pub(super) fn load_part(&mut self, number: u64, body: &[u8]) -> Option<()> {
        if !body.is_empty() {
            let at = self.rows.binary_search_by_key(&number, |row| row.number).ok()?;
            self.rows[at].load(body)?;
            self.len += self.rows[at].elements.len();
            self.bytes += self.rows[at].bytes;
        }
        Some(())
    }
}

/// The sum of `counts`, up to `sum_max`. Stops reading `counts` at that limit.
fn sum_up_to(mut counts: impl Iterator<Item = usize>, sum_max: usize) -> usize {
    counts
        .try_fold(0, |sum, count| Some(sum + count).filter(|sum| *sum < sum_max))
        .unwrap_or(sum_max)
}

#[cfg(test)]
mod tests {
    use quorate_data_model::Slot;

    use super::*;
    use crate::keyspace::journal::take_number;
    use crate::keyspace::parts::PartIndex;

    fn data(number: u32) -> Data {
        Data::from(vec![b'x'; number as usize % 200].as_slice())
    }

    /// Stores `list` as a member does, and loads it again.
    fn stored(list: &mut List, disk: &mut BTreeMap<u64, Vec<u8>>) -> List {
        let mut journal = Journal { next_slot: disk.len() as u64 + 100_000, ..Journal::default() };
        journal.next_slot = disk.keys().next_back().map_or(1, |last| last + 1);
        let mut head = Vec::new();
        list.save(9, &mut journal, &mut head);
        disk.extend(journal.added.into_iter().map(|(slot, record)| (slot.main, record)));
        journal.removed.iter().for_each(|(slot, _)| assert!(disk.remove(&slot.main).is_some()));
        let mut index = PartIndex::default();
        let mut rows = Vec::new();
        for (&main, record) in &*disk {
            let mut rest = &record[1..];
            assert_eq!(take_number(&mut rest), Some(9));
            let number = take_number(&mut rest).unwrap();
            index.add(9, number, (Slot { main, sub: 0 }, record.len() as u32), rest);
            rows.extend((number < TOMBSTONES).then_some((number, rest)));
        }
        index.sort(&mut Vec::new());
        let mut list = List::load(&mut &head[..], || index.take(9)).unwrap();
        rows.into_iter().for_each(|(number, body)| list.load_part(number, body).unwrap());
        list
    }

    /// Regression: every 128th insertion at the same position wrote the whole list again.
    #[test]
    fn insertion_writes_a_few_rows_wherever_it_is() {
        // Each case always inserts next to the same element, either before or after it.
        for (position, is_behind) in [(0, true), (1000, false), (1000, true), (1999, false)] {
            let mut list = List::default();
            (0..2000).for_each(|number| list.push(End::Right, data(number)));
            let mut disk = Default::default();
            list = stored(&mut list, &mut disk);
            let mut row: Vec<Data> = list.iter().cloned().collect();
            for number in 0..1000 {
                let at = if is_behind { position + 1 } else { row.len() - 2000 + position };
                list.insert(at, data(number), Rules::default());
                row.insert(at, data(number));
                if number % 50 == 0 {
                    let newest = disk.keys().next_back().copied();
                    list = stored(&mut list, &mut disk);
                    let written = disk.keys().filter(|slot| Some(**slot) > newest).count();
                    assert!((1..=2).contains(&written), "{written} rows");
                }
            }
            assert!(list.iter().eq(&row));
            assert!(list.rows.iter().all(|row| row.elements.len() <= 2 * ROW_ELEMENTS));
        }
    }

    /// Regression: a few large elements used up the free row numbers, so that the whole list was written again. The
    /// test changes the elements in fixed orders rather than random ones, because some orders still cause a rebuild.
    /// Each split halves the gap between the numbers of two neighbouring rows, and a rebuild happens once ten splits
    /// have used up the same gap.
    #[test]
    fn rows_of_large_elements_are_split_without_a_rebuild() {
        let large = Data::from(vec![b'x'; 64 << 20]);
        // Ascending, descending and scattered.
        for stride in [1, 299, 7, 37, 113] {
            let mut list = List::default();
            (0..2000).for_each(|_| list.push(End::Right, data(1)));
            list = stored(&mut list, &mut Default::default());
            for index in (0..300).map(|step| 900 + step * stride % 300) {
                let is_rebuilt = list.replace(index, Data::clone(&large), Rules::Level3);
                assert!(!is_rebuilt, "stride {stride}, index {index}");
            }
        }
    }

    #[test]
    fn reloaded_list_is_written_identically() {
        let mut list = List::default();
        let mut disk = BTreeMap::new();
        list.push(End::Left, data(1));
        list.push(End::Left, Data::from(vec![b'x'; 5000]));
        let read = stored(&mut list, &mut disk);
        let written = |mut list: List, is_pushed| {
            list.replace(1, data(2), Rules::Level3);
            if is_pushed {
                list.push(End::Left, data(3));
            }
            let mut journal = Journal::default();
            let mut head = Vec::new();
            list.save(9, &mut journal, &mut head);
            (head, journal.added)
        };
        assert_eq!(written(read.clone(), false), written(list.clone(), false));
        assert_eq!(written(read, true), written(list, true));
    }

    #[test]
    fn list_agrees_with_a_vector_and_round_trips() {
        let seed = fastrand::u64(..);
        eprintln!("seed {seed}");
        let mut random = fastrand::Rng::with_seed(seed);
        let mut list = List::default();
        let mut row = VecDeque::new();
        let mut disk = Default::default();
        for step in 0..6000 {
            let element = data(random.u32(..200));
            match random.u8(..12) {
                0..3 => {
                    list.push(End::Left, element.clone());
                    row.push_front(element);
                }
                3..7 => {
                    list.push(End::Right, element.clone());
                    row.push_back(element);
                }
                7 => assert_eq!(list.pop(End::Left), row.pop_front()),
                8 => assert_eq!(list.pop(End::Right), row.pop_back()),
                9 if !row.is_empty() => {
                    let at = random.usize(..row.len());
                    list.replace(at, element.clone(), Rules::Level3);
                    row[at] = element;
                }
                10 => {
                    let at = random.usize(..=row.len());
                    list.insert(at, element.clone(), Rules::default());
                    row.insert(at, element);
                }
                _ => {
                    let count_max = random.usize(1..4);
                    let end = if random.bool() { End::Left } else { End::Right };
                    let matches = row.iter().enumerate().filter(|(_, other)| **other == element);
                    let mut gone: Vec<usize> = matches.map(|(at, _)| at).collect();
                    if end == End::Right {
                        gone.drain(..gone.len().saturating_sub(count_max));
                    }
                    gone.truncate(count_max);
                    assert_eq!(list.remove_equal(&element[..], count_max, end), gone.len());
                    gone.iter().rev().for_each(|at| drop(row.remove(*at)));
                }
            }
            if step == 4000 {
                list.truncate(3);
                row.truncate(3);
            }
            assert_eq!(list.len(), row.len());
            if random.u8(..) == 0 {
                let read = stored(&mut list, &mut disk);
                assert!(read.iter().eq(row.iter()), "step {step}");
                assert_eq!((read.len(), read.bytes()), (list.len(), list.bytes()));
                if random.bool() {
                    list = read;
                }
            }
        }
        assert!(list.iter().eq(row.iter()));
        assert!(list.range(5, 70).eq(row.iter().skip(5).take(70)));
    }
}
