//! The stored parts of large values, as loading sees them before it reads their contents; see `load`.

use std::collections::BTreeMap;

use quorate_data_model::{Slot, Stored};

use super::journal::{TOMBSTONES, number_len};
use super::table::RecordLocation;
use crate::reply::Data;

/// What the parts of an owner number are within their value.
#[derive(Debug)]
pub(crate) enum Role {
    Elements,
    /// The deadlines of a hash's fields.
    Deadlines,
    /// The consumers of the group with this name.
    Consumers(Data),
    /// The pending entries of the group with this name.
    Pending(Data),
}

/// The valid record of a row, a bucket or a chunk.
#[derive(Debug)]
pub(crate) struct StoredPart {
    pub(super) number: u64,
    pub(super) location: RecordLocation,
    /// The length of the record's header, which precedes the content.
    pub(super) head_len: u8,
    /// The location and the content of the record that lists its removed elements.
    pub(super) tombstones: Option<(RecordLocation, Box<[u8]>)>,
}

impl StoredPart {
    pub(super) fn is_empty(&self) -> bool {
        self.location.len == u32::from(self.head_len)
    }
}

/// Returns the parts of an owner number in the order of their numbers; `None` if they are not available.
pub(crate) type PartsOf<'a> = &'a mut dyn FnMut(u64, Role) -> Option<Vec<StoredPart>>;

/// The record of a part. The slot is split into two fields to save padding, because there may be millions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct PartRecord {
    owner: u64,
    number: u64,
    main: u64,
    sub: u32,
    len: u32,
}

impl PartRecord {
    fn stored(&self) -> Stored {
        (Slot { main: self.main, sub: self.sub }, self.len)
    }
}

/// Where the parts of all values are stored.
#[derive(Debug, Default)]
pub(super) struct PartIndex {
    records: Vec<PartRecord>,
    /// The content of the last tombstone record, by owner number and part number.
    tombstones: BTreeMap<(u64, u64), Box<[u8]>>,
}

impl PartIndex {
    /// Adds the next record, in the order of slots.
    pub(super) fn add(&mut self, owner: u64, number: u64, (slot, len): Stored, body: &[u8]) {
        self.records.push(PartRecord { owner, number, main: slot.main, sub: slot.sub, len });
        if number >= TOMBSTONES {
            self.tombstones.insert((owner, number), body.into());
        }
    }

    /// Prepares for [`PartIndex::take`]. Moves replaced records and deletion marks to `stale`.
    pub(super) fn sort(&mut self, stale: &mut Vec<Stored>) {
        self.records.sort_unstable();
        self.records.dedup_by(|newer, older| {
            let is_same_part = (newer.owner, newer.number) == (older.owner, older.number);
            if is_same_part {
                stale.push(std::mem::replace(older, *newer).stored());
            }
            is_same_part
        });
        stale.extend(
            self.records.extract_if(.., |record| record.sub != 0).map(|mark| mark.stored()),
        );
    }

    /// The parts of `owner` in the order of their numbers; `None` if tombstones lack their part.
    pub(super) fn take(&mut self, owner: u64) -> Option<Vec<StoredPart>> {
        let start = self.records.partition_point(|record| record.owner < owner);
        let end = self.records.partition_point(|record| record.owner <= owner);
        let mut parts: Vec<StoredPart> = Vec::with_capacity(end - start);
        for &PartRecord { number, main, len, .. } in &self.records[start..end] {
            let location = RecordLocation { slot: main, len };
            if number < TOMBSTONES {
                let head_len = (1 + number_len(owner) + number_len(number)) as u8;
                parts.push(StoredPart { number, location, head_len, tombstones: None });
                continue;
            }
            let at = parts.binary_search_by_key(&(number - TOMBSTONES), |part| part.number).ok()?;
            (parts[at].location.slot < main).then_some(())?;
            parts[at].tombstones = Some((location, self.tombstones.remove(&(owner, number))?));
        }
        Some(parts)
    }

    /// The records of the owner numbers that no value uses.
    pub(super) fn into_orphans(
        self,
        is_used: impl Fn(u64) -> bool,
    ) -> impl Iterator<Item = Stored> {
        self.records
            .into_iter()
            .filter(move |record| !is_used(record.owner))
            .map(|record| record.stored())
    }
}
