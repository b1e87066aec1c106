//! A row of a [list](super::list): consecutive elements that share a record, plus tombstones for the elements that were
//! removed.

use std::collections::VecDeque;

use super::footprint::RECORD_BYTES;
use super::journal::{take_bytes, take_number};
use super::parts::StoredPart;
use super::table::RecordLocation;
use crate::reply::Data;

/// The maximum number of elements in a row.
pub(super) const ROW_ELEMENTS: usize = 128;
/// Once a row reaches this size, no more elements are added to it.
const ROW_BYTES: usize = 4096;

#[derive(Debug, Clone)]
pub(super) struct Row {
    /// Increases from row to row.
    pub(super) number: u64,
    pub(super) elements: VecDeque<Data>,
    pub(super) bytes: usize,
    pub(super) location: RecordLocation,
    pub(super) is_changed: bool,
    /// Whether the next record has to contain the whole row.
    pub(super) is_rewritten: bool,
    /// The elements that were removed since the row's record was written. Boxed to keep rows small, because there are
    /// many short lists.
    pub(super) tombstones: Option<Box<Tombstones>>,
    /// The epoch of the latest undo frame that has saved this row or recorded its insertion.
    pub(super) epoch: u64,
}

/// The elements that were removed from a row but are still in its record.
#[derive(Debug, Clone, Default)]
pub(super) struct Tombstones {
    /// Their positions in the record, in ascending order.
    pub(super) positions: Vec<u32>,
    pub(super) bytes: usize,
    pub(super) location: RecordLocation,
}

impl Row {
    pub(super) fn new(number: u64) -> Row {
        Row {
            number,
            elements: VecDeque::new(),
            bytes: 0,
            location: RecordLocation::default(),
            is_changed: false,
            is_rewritten: false,
            tombstones: None,
            epoch: 0,
        }
    }

    /// The size of the record that saving it would write. Lengths and tombstones take about a byte for each element.
    pub(super) fn unsaved_bytes(&self) -> usize {
        let is_whole = self.is_rewritten || self.location.slot == 0;
        let bytes = RECORD_BYTES + ROW_ELEMENTS + if is_whole { self.bytes } else { 0 };
        if self.is_changed { bytes } else { 0 }
    }

    /// Records that an element of `len` bytes was removed at index `at`. The row is marked to be rewritten instead once
    /// it has shrunk by `rewrite_factor`.
    pub(super) fn add_tombstone(&mut self, at: usize, len: usize, rewrite_factor: usize) {
        if self.is_rewritten || self.location.slot == 0 {
            return;
        }
        let Tombstones { positions, bytes, .. } = self.tombstones.get_or_insert_default().as_mut();
        *bytes += len;
        let ratio = rewrite_factor - 1;
        if positions.len() >= ratio * self.elements.len() || *bytes > ratio * self.bytes {
            self.is_rewritten = true;
            return;
        }
        let mut position = at as u32;
        let mut before = 0;
        while positions.get(before).is_some_and(|removed| *removed <= position) {
            position += 1;
            before += 1;
        }
        positions.insert(before, position);
    }

    /// The location of the record with the tombstones, if there is one.
    pub(super) fn tombstones_location(&self) -> Option<RecordLocation> {
        let location = self.tombstones.as_ref().map(|tombstones| tombstones.location);
        location.filter(|location| location.slot != 0)
    }

    /// A stored row with its tombstones, but without its elements; `None` if the tombstones are damaged.
    pub(super) fn stored(part: &StoredPart) -> Option<Row> {
        let mut row = Row { location: part.location, ..Row::new(part.number) };
        let Some((location, record)) = &part.tombstones else { return Some(row) };
        let mut record = &record[..];
        let mut positions = Vec::new();
        while !record.is_empty() {
            positions.push(u32::try_from(take_number(&mut record)?).ok()?);
        }
        row.tombstones = Some(Box::new(Tombstones { positions, bytes: 0, location: *location }));
        Some(row)
    }

    /// Appends those of the stored `elements` that have no tombstone; `None` if either is damaged.
    pub(super) fn load(&mut self, mut elements: &[u8]) -> Option<()> {
        let mut none = Tombstones::default();
        let Tombstones { positions, bytes, .. } =
            self.tombstones.as_deref_mut().unwrap_or(&mut none);
        let mut removed = 0;
        while !elements.is_empty() {
            let element = take_bytes(&mut elements)?;
            if positions
                .get(removed)
                .is_some_and(|at| *at as usize == removed + self.elements.len())
            {
                removed += 1;
                *bytes += element.len();
            } else {
                self.bytes += element.len();
                self.elements.push_back(element.into());
            }
        }
        (removed == positions.len()).then_some(())
    }

    pub(super) fn is_full(&self) -> bool {
        self.elements.len() >= ROW_ELEMENTS || self.bytes >= ROW_BYTES
    }
}
