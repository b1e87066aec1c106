//! Hashes: fields with values, and the deadlines of the fields that expire.
//!
//! The deadlines are a sorted set with records of its own. So a hash without deadlines has the same records as before
//! feature level 3, and setting the first deadline in a large hash does not rewrite the hash's values.
//!
//! This type has no clock, and contains expired fields until they are removed. Commands hide them; see `fields`.
//!
//! **Invariant:** every field that has a deadline also has a value.

use super::dict::Dict;
use super::footprint::Footprint;
use super::frames::{Epoch, Frames, Undoable};
use super::journal::{Journal, put_bytes, put_number, take_bytes, take_number};
use super::parts::{PartsOf, Role};
use super::sorted::Sorted;
use super::table::RecordLocation;
use crate::reply::Data;

/// Fields with values. Deadlines are in milliseconds on the keys' clock, and 0 stands for none.
#[derive(Debug, Clone)]
pub(crate) struct Hash {
    values: Dict<Data>,
    /// `None` until a field gets a deadline. It is kept when it becomes empty, because it may still have a record.
    deadlines: Option<Box<Deadlines>>,
    /// For each undo frame, whether `deadlines` existed when the frame began.
    frames: Frames<bool>,
}

#[derive(Debug, Clone)]
struct Deadlines {
    /// The number under which the parts are stored; 0 until they are first saved.
    owner: u64,
    /// The fields, with their deadlines as scores. A score is exact up to the year 287,000.
    fields: Sorted,
}

impl Undoable for Hash {
    fn begin_frame(&mut self, epoch: Epoch) {
        self.values.begin_frame(epoch);
        self.frames.push(self.deadlines.is_some());
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.fields.begin_frame(epoch);
        }
    }

    fn undo_frame(&mut self) {
        self.values.undo_frame();
        match (self.frames.pop(), &mut self.deadlines) {
            (true, Some(deadlines)) => deadlines.fields.undo_frame(),
            _ => self.deadlines = None,
        }
    }

    fn drop_frames(&mut self) {
        self.values.drop_frames();
        self.frames.take();
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.fields.drop_frames();
        }
    }
}

impl Hash {
    pub(crate) fn new(seed: u64) -> Hash {
        Hash { values: Dict::new(seed), deadlines: None, frames: Frames::default() }
    }

    /// The fields with their values, including those that have expired.
    pub(crate) fn stored(&self) -> &Dict<Data> {
        &self.values
    }

    /// The number of fields, including those that have expired.
    pub(crate) fn len(&self) -> usize {
        self.values.len()
    }

    /// The approximate memory that the hash takes.
    pub(crate) fn bytes(&self) -> usize {
        self.values.bytes() + self.expiring().map_or(0, Sorted::bytes)
    }

    pub(super) fn footprint(&self) -> Footprint {
        self.values.footprint() + self.expiring().map(Sorted::footprint).unwrap_or_default()
    }

    /// Sets the value of `field` and removes its deadline. Returns whether the field is new.
    pub(crate) fn set(&mut self, field: Data, value: Data) -> bool {
        self.persist(&field);
        self.values.set(field, value).is_none()
    }

    /// Sets the value of `field` and keeps its deadline.
    pub(crate) fn update(&mut self, field: Data, value: Data) {
        self.values.set(field, value);
    }

    /// Removes `field`, and returns its value.
    pub(crate) fn remove(&mut self, field: &[u8]) -> Option<Data> {
        self.persist(field);
        self.values.remove(field)
    }

    /// Sets the deadline of `field`, which must exist.
    pub(crate) fn set_deadline(&mut self, field: Data, deadline_ms: u64) {
        let empty = || Box::new(Deadlines { owner: 0, fields: Sorted::new(self.values.seed()) });
        self.deadlines.get_or_insert_with(empty).fields.set(field, deadline_ms as f64);
    }

    /// Removes the deadline of `field`. Returns whether it had one.
    pub(crate) fn persist(&mut self, field: &[u8]) -> bool {
        self.deadlines.as_mut().is_some_and(|it| it.fields.remove(field).is_some())
    }

    fn expiring(&self) -> Option<&Sorted> {
        self.deadlines.as_ref().map(|deadlines| &deadlines.fields)
    }

    /// The number of fields that have a deadline.
    pub(crate) fn expiring_len(&self) -> usize {
        self.expiring().map_or(0, Sorted::len)
    }

    /// The deadline of `field`.
    pub(crate) fn deadline_ms(&self, field: &[u8]) -> u64 {
        self.expiring().and_then(|it| it.score(field)).map_or(0, |score| score as u64)
    }

    /// The fields that have deadlines, earliest first.
    pub(crate) fn by_deadline(&self) -> impl Iterator<Item = (u64, &Data)> {
        let all = self.expiring().into_iter().flat_map(|it| it.ranks().from(0));
        all.map(|(score, field)| (score as u64, field))
    }

    /// The earliest deadline.
    pub(crate) fn first_deadline_ms(&self) -> u64 {
        self.expiring().and_then(|it| it.ranks().bounds()).map_or(0, |(first, _)| first as u64)
    }

    /// The deadline after which no field is left; 0 if a field has no deadline.
    pub(crate) fn end_ms(&self) -> u64 {
        let all = self.expiring().filter(|it| it.len() == self.len());
        all.and_then(|it| it.ranks().bounds()).map_or(0, |(_, last)| last as u64)
    }

    /// The number of fields that have expired at `now_ms`.
    pub(crate) fn expired_len(&self, now_ms: u64) -> usize {
        self.expiring().map_or(0, |it| it.ranks().count_before(|score, _| (score as u64) < now_ms))
    }

    /// A copy that has no records in the storage yet.
    pub(crate) fn copied(&self, seed: u64) -> Hash {
        let mut copy = Hash::new(seed);
        for (field, value) in self.values.iter() {
            copy.update(Data::clone(field), Data::clone(value));
        }
        for (deadline_ms, field) in self.by_deadline() {
            copy.set_deadline(Data::clone(field), deadline_ms);
        }
        copy
    }

    /// As [`Dict::forget_marks`].
    pub(crate) fn forget_marks(&mut self) {
        self.values.forget_marks();
    }

    /// Whether [`Hash::save`] writes the format with deadlines.
    pub(crate) fn stores_deadlines(&self) -> bool {
        self.deadlines.is_some()
    }

    /// As [`Dict::save`]. The deadlines come first, preceded by their owner number and their length.
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        if let Some(deadlines) = &mut self.deadlines {
            if deadlines.owner == 0 {
                deadlines.owner = journal.reserve();
            }
            let mut saved = Vec::new();
            deadlines.fields.save(deadlines.owner, journal, &mut saved);
            put_number(out, deadlines.owner);
            put_bytes(out, &saved);
        }
        self.values.save(owner, journal, out);
    }

    /// As [`Dict::record_locations`].
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        let mut locations = self.values.record_locations();
        locations.extend(self.expiring().into_iter().flat_map(Sorted::record_locations));
        locations
    }

    /// The inverse of [`Hash::save`]; see [`Dict::load`].
    pub(super) fn load(
        seed: u64,
        owner: u64,
        has_deadlines: bool,
        from: &mut &[u8],
        parts: PartsOf<'_>,
    ) -> Option<Hash> {
        let mut hash = Hash::new(seed);
        if has_deadlines {
            let owner = take_number(from)?;
            let fields =
                Sorted::load(seed, &mut take_bytes(from)?, || parts(owner, Role::Deadlines))?;
            hash.deadlines = Some(Box::new(Deadlines { owner, fields }));
        }
        hash.values = Dict::load(seed, from, || parts(owner, Role::Elements))?;
        Some(hash)
    }

    /// As [`Dict::load_part`].
    pub(super) fn load_part(&mut self, role: &Role, number: u64, body: &[u8]) -> Option<()> {
        match role {
            Role::Deadlines => self.deadlines.as_mut()?.fields.load_part(number, body),
            _ => self.values.load_part(number, body),
        }
    }

    /// As [`Sorted::finish_load`]. Returns `None` if a deadline lacks its field.
    pub(super) fn finish_load(&mut self) -> Option<()> {
        if let Some(deadlines) = &mut self.deadlines {
            deadlines.fields.finish_load();
        }
        let is_sound = |(deadline_ms, field): (u64, &Data)| {
            deadline_ms != 0 && self.values.get(field).is_some()
        };
        self.by_deadline().all(is_sound).then_some(())
    }
}
