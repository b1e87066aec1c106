//! Streams: entries of fields with values, ordered by ids that only increase.
//!
//! The entries are elements of a [`List`]; the stream adds metadata about its ids.

use std::cmp::Ordering;

use super::footprint::Footprint;
use super::frames::{Epoch, Frames, Undoable};
use super::groups::Groups;
use super::journal::{self, Journal};
use super::list::{End, List, Position};
use super::parts::{PartsOf, Role};
use super::stream_id::Id;
use super::table::RecordLocation;
use crate::meter;
use crate::reply::Data;

/// A stored entry: its id, then alternating fields and values.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Entry<'a>(&'a Data);

impl<'a> Entry<'a> {
    pub(crate) fn id(self) -> Id {
        Id::read(&mut &self.0[..]).expect("an entry begins with its id")
    }

    /// The approximate size of the entry.
    pub(crate) fn bytes(self) -> usize {
        self.0.len()
    }

    /// Alternating fields and values.
    pub(crate) fn parts(self) -> impl Iterator<Item = &'a [u8]> {
        let mut rest = self.0.get(Id::BYTES..).unwrap_or_default();
        std::iter::from_fn(move || journal::take_bytes(&mut rest))
    }
}

/// A stream: its entries, and counters and ids that also cover deleted entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct Stream {
    entries: List,
    /// The highest id that was ever used.
    pub(crate) last: Id,
    /// The number of entries that were ever added.
    pub(crate) added: u64,
    /// The highest id of an entry that was deleted individually: by XDEL, not by trimming.
    pub(crate) deleted: Id,
    pub(crate) groups: Groups,
    frames: Frames<Frame>,
}

/// The earlier metadata of a stream.
#[derive(Debug, Clone)]
struct Frame {
    last: Id,
    added: u64,
    deleted: Id,
}

impl Undoable for Stream {
    fn begin_frame(&mut self, epoch: Epoch) {
        self.frames.push(Frame { last: self.last, added: self.added, deleted: self.deleted });
        self.entries.begin_frame(epoch);
        self.groups.begin_frame(epoch);
    }

    fn undo_frame(&mut self) {
        Frame { last: self.last, added: self.added, deleted: self.deleted } = self.frames.pop();
        self.entries.undo_frame();
        self.groups.undo_frame();
    }

    fn drop_frames(&mut self) {
        self.frames.take();
        self.entries.drop_frames();
        self.groups.drop_frames();
    }
}

impl Stream {
    /// The number of entries plus one. The result is never 0, because a stream, unlike other collections, is not
    /// deleted when it becomes empty.
    pub(crate) fn len(&self) -> usize {
        self.count() + 1
    }

    pub(crate) fn count(&self) -> usize {
        self.entries.len()
    }

    /// The approximate memory that the stream takes.
    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes() + self.groups.bytes() + 48
    }

    pub(super) fn footprint(&self) -> Footprint {
        self.entries.footprint() + self.groups.footprint() + Footprint::of_memory(160)
    }

    /// Adds an entry. `id` must be higher than all earlier ids.
    pub(crate) fn add<'a>(&mut self, id: Id, parts: impl Iterator<Item = &'a [u8]>) {
        if meter::is_spent() {
            return;
        }
        let mut entry = id.bytes().to_vec();
        parts.for_each(|part| journal::put_bytes(&mut entry, part));
        self.entries.push(End::Right, Data::from(entry));
        self.last = id;
        self.added += 1;
    }

    /// The position of the first entry whose id is at least `id`.
    fn position(&self, id: Id) -> Position {
        meter::charge_accesses(5);
        meter::charge(200, 0);
        self.entries.partition(|entry| Entry(entry).id() < id)
    }

    /// The number of entries with lower ids, up to `count_max`.
    pub(crate) fn count_before(&self, id: Id, count_max: usize) -> usize {
        self.entries.count_before(self.position(id), count_max)
    }

    /// The number of entries from the id `from` on, up to `count_max`.
    pub(crate) fn count_from(&self, from: Id, count_max: usize) -> usize {
        self.entries.count_from(self.position(from), count_max)
    }

    /// The entries from the id `from` on.
    pub(crate) fn from(&self, from: Id) -> impl Iterator<Item = Entry<'_>> {
        self.entries.from(self.position(from)).map(Entry)
    }

    /// The entries with ids below `end`, in reverse order. If `end` is `None`, all entries are returned.
    pub(crate) fn back_from(&self, end: Option<Id>) -> impl Iterator<Item = Entry<'_>> {
        let position =
            self.entries.partition(|entry| end.is_none_or(|end| Entry(entry).id() < end));
        self.entries.back_from(position).map(Entry)
    }

    /// Up to `count` entries from index `from` on.
    pub(crate) fn entries(&self, from: usize, count: usize) -> impl Iterator<Item = Entry<'_>> {
        self.entries.range(from, count).map(Entry)
    }

    /// Deletes the first `count` entries.
    pub(crate) fn trim(&mut self, count: usize) {
        for _ in 0..count {
            self.entries.pop(End::Left);
        }
    }

    /// Deletes the entry with this id; returns whether it existed.
    pub(crate) fn delete(&mut self, id: Id) -> bool {
        let position = self.position(id);
        let found = self.entries.from(position).next().map(Entry);
        let is_there = found.is_some_and(|entry| entry.id() == id);
        if is_there {
            self.entries.remove(position);
            self.deleted = self.deleted.max(id);
        }
        is_there
    }

    /// The entry with this id.
    pub(crate) fn entry(&self, id: Id) -> Option<Entry<'_>> {
        self.from(id).next().filter(|entry| entry.id() == id)
    }

    /// The last entry.
    pub(crate) fn top(&self) -> Option<Entry<'_>> {
        self.entries(self.count().checked_sub(1)?, 1).next()
    }

    /// The first entry.
    pub(crate) fn first(&self) -> Option<Entry<'_>> {
        self.entries(0, 1).next()
    }

    /// Whether an entry with an id of at least `from` was deleted individually.
    pub(crate) fn has_gap(&self, from: Id) -> bool {
        self.count() > 0 && self.deleted != Id::default() && from <= self.deleted
    }

    /// The number of entries that were ever added with ids up to `id`; `None` if the number is unknown.
    pub(crate) fn number_of(&self, id: Id) -> Option<u64> {
        let Some(first) = self.first().map(Entry::id) else {
            return (self.added == 0 || id <= self.last).then_some(self.added);
        };
        if id != Id::default() && id < self.deleted {
            return None;
        }
        let gone = self.added.saturating_sub(self.count() as u64);
        match (id.cmp(&self.last), id.cmp(&first)) {
            (Ordering::Equal, _) => Some(self.added),
            (Ordering::Greater, _) => None,
            _ if self.deleted != Id::default() && self.deleted >= first => None,
            (_, Ordering::Less) => Some(gone),
            (_, Ordering::Equal) => Some(gone + 1),
            _ => None,
        }
    }

    /// A copy of the entries and groups, with its own records.
    pub(crate) fn copied(&self, seed: u64) -> Stream {
        let mut entries = List::default();
        self.entries.iter().for_each(|entry| entries.push(End::Right, Data::clone(entry)));
        let Stream { last, added, deleted, .. } = *self;
        Stream {
            entries,
            last,
            added,
            deleted,
            groups: self.groups.copied(seed),
            frames: Frames::default(),
        }
    }

    /// As [`List::save`].
    pub(crate) fn save(&mut self, owner: u64, journal: &mut Journal, out: &mut Vec<u8>) {
        let start = out.len();
        out.extend_from_slice(&self.last.bytes());
        out.extend_from_slice(&self.deleted.bytes());
        journal::put_number(out, self.added);
        journal.digest.add(&out[start..]);
        self.groups.save(journal, out);
        let after_groups = out.len();
        self.entries.save(owner, journal, out);
        journal.digest.add(&out[after_groups..]);
    }

    /// As [`List::record_locations`].
    pub(crate) fn record_locations(&self) -> Vec<RecordLocation> {
        let mut record_locations = self.entries.record_locations();
        record_locations.extend(self.groups.record_locations());
        record_locations
    }

    /// As [`List::load`].
    pub(super) fn load(
        seed: u64,
        owner: u64,
        has_groups: bool,
        from: &mut &[u8],
        parts: PartsOf<'_>,
    ) -> Option<Stream> {
        let last = Id::read(from)?;
        let deleted = Id::read(from)?;
        let added = journal::take_number(from)?;
        let groups = if has_groups { Groups::load(seed, from, parts)? } else { Groups::default() };
        let entries = List::load(from, || parts(owner, Role::Elements))?;
        Some(Stream { entries, last, added, deleted, groups, frames: Frames::default() })
    }

    /// As [`List::load_part`].
    pub(super) fn load_part(&mut self, role: &Role, number: u64, body: &[u8]) -> Option<()> {
        match role {
            Role::Consumers(name) | Role::Pending(name) => {
                self.groups.change(name, |group| group.load_part(role, number, body))?
            }
            _ => self.entries.load_part(number, body),
        }
    }

    /// As [`Groups::finish_load`]. Also checks that each entry has an id.
    pub(super) fn finish_load(&mut self) -> Option<()> {
        self.groups.finish_load()?;
        self.entries.iter().all(|entry| entry.len() >= Id::BYTES).then_some(())
    }
}
