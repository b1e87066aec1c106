//! The undo frames of a list.
//!
//! A row is copied before its first insertion or replacement. Until then, only its removed elements are kept.

use std::collections::{BTreeMap, VecDeque};

use super::{Frame, List, Position, RowChange, Thinned};
use crate::keyspace::frames::{Epoch, Undoable};
use crate::keyspace::row::Row;
use crate::meter;
use crate::reply::Data;

impl Thinned {
    fn revert(self, row: &mut Row) {
        let mut elements = std::mem::take(&mut row.elements);
        elements.reserve_exact(self.indexes.len());
        for (at, element) in self.indexes.into_iter().zip(self.before.elements).rev() {
            elements.insert(at.into(), element);
        }
        *row = Row { elements, ..self.before };
    }
}

impl Undoable for List {
    fn begin_frame(&mut self, epoch: Epoch) {
        let List { len, bytes, unsaved, .. } = *self;
        let changed = self.changed.len();
        let emptied = self.emptied.len();
        self.frames.push(Frame {
            epoch,
            len,
            bytes,
            changed,
            emptied,
            unsaved,
            rows: Vec::new(),
            thinned: BTreeMap::new(),
        });
    }

    fn undo_frame(&mut self) {
        let frame = self.frames.pop();
        for (at, change) in frame.rows.into_iter().rev() {
            match change {
                RowChange::Changed(row) => self.rows[at] = *row,
                RowChange::Thinned(thinned) => thinned.revert(&mut self.rows[at]),
                RowChange::Inserted => drop(self.rows.remove(at)),
                RowChange::Removed => self.rows.insert(at, Row::new(0)),
            }
        }
        self.len = frame.len;
        self.bytes = frame.bytes;
        self.unsaved = frame.unsaved;
        self.changed.truncate(frame.changed);
        self.emptied.truncate(frame.emptied);
    }

    fn drop_frames(&mut self) {
        self.frames.take();
    }
}

impl List {
    /// Saves row `at` in the top frame, unless the frame can already restore it. Call this before the row changes.
    pub(super) fn save_row(&mut self, at: usize) {
        let row = &mut self.rows[at];
        if let Some(frame) = self.frames.top().filter(|frame| frame.epoch.number != row.epoch) {
            // An empty row counts nothing, because it exists only after loading.
            meter::keep(16 * row.elements.len() + 160 * row.elements.len().min(1));
            frame.rows.push((at, RowChange::Changed(Box::new(row.clone()))));
            row.epoch = frame.epoch.number;
        }
    }

    pub(super) fn insert_row(&mut self, at: usize, mut row: Row) {
        if let Some(frame) = self.frames.top() {
            frame.rows.push((at, RowChange::Inserted));
            row.epoch = frame.epoch.number;
        }
        self.rows.reserve_exact(usize::from(self.rows.is_empty()));
        self.rows.insert(at, row);
    }

    pub(super) fn remove_row(&mut self, at: usize) -> Option<Row> {
        if let Some(frame) = self.frames.top() {
            frame.rows.push((at, RowChange::Removed));
        }
        self.rows.remove(at)
    }

    /// See [`Epoch::has_cheap_removals`]. False without a frame, and if the rows have no records of their own.
    pub(super) fn has_cheap_removals(&self) -> bool {
        self.is_parted && self.frames.last().is_some_and(|frame| frame.epoch.has_cheap_removals())
    }

    /// Like [`List::save_row`], before the element at `position` is removed.
    pub(super) fn save_element(&mut self, position: Position) {
        let row = &self.rows[position.row];
        if !self.has_cheap_removals() || row.location.slot == 0 {
            return self.save_row(position.row);
        }
        let Some(frame) = self.frames.top().filter(|frame| frame.epoch.number != row.epoch) else {
            return;
        };
        let at = *frame.thinned.entry(row.location.slot).or_insert_with(|| {
            meter::keep(256 + 4 * row.tombstones.as_ref().map_or(0, |it| it.positions.len()));
            let before =
                Row { elements: VecDeque::new(), tombstones: row.tombstones.clone(), ..*row };
            frame.rows.push((
                position.row,
                RowChange::Thinned(Box::new(Thinned { before, indexes: Vec::new() })),
            ));
            frame.rows.len() - 1
        });
        let (_, RowChange::Thinned(thinned)) = &mut frame.rows[at] else {
            unreachable!("the index refers to such changes only");
        };
        // Count only the index. The element leaves its row, and is still counted.
        meter::keep(4);
        let removed = &mut thinned.before.elements;
        if removed.len() == removed.capacity() {
            removed.reserve_exact((removed.len() / 4 + 2).min(row.elements.len()));
        }
        removed.push_back(Data::clone(&row.elements[position.at]));
        thinned.indexes.push(u16::try_from(position.at).expect("rows are far shorter"));
    }
}
