//! A consumer group of a stream: its position, and its pending entries.

use std::collections::{BTreeMap, BTreeSet};

use super::dict::{Dict, Part};
use super::footprint::Footprint;
use super::frames::{Epoch, Frames, Undoable};
use super::journal::{Journal, put_bytes, put_number, take_bytes, take_number};
use super::parts::{PartsOf, Role};
use super::stream_id::Id;
use super::table::RecordLocation;
use crate::meter::{self, Metering as _};
use crate::reply::Data;

/// The approximate memory of a pending entry besides its slot in the [`Dict`].
const PENDING_BYTES: usize = 64;
/// The approximate memory of a consumer besides its name.
const CONSUMER_BYTES: usize = 128;

/// The approximate number of bytes that a group adds to its stream's record, not counting its name and its consumers.
pub(super) const GROUP_RECORD_BYTES: usize = 64;
/// An entry that was delivered to a consumer, but not acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Pending {
    /// The consumer's number.
    consumer: u32,
    /// The time of the last delivery, in milliseconds on the keys' clock.
    pub(crate) given_ms: u64,
    /// The number of deliveries.
    pub(crate) times: u64,
}

impl Part for Pending {
    fn write(&self, out: &mut Vec<u8>) {
        put_number(out, u64::from(self.consumer));
        put_number(out, self.given_ms);
        put_number(out, self.times);
    }

    fn read(from: &mut &[u8]) -> Option<Pending> {
        let consumer = u32::try_from(take_number(from)?).ok()?;
        Some(Pending { consumer, given_ms: take_number(from)?, times: take_number(from)? })
    }

    fn bytes(&self) -> usize {
        size_of::<Pending>()
    }
}

/// Identifies a consumer within its group. Code that runs once per entry uses this number instead of the consumer's
/// name, which may be megabytes long.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerNumber(u32);

/// The stored data of a consumer besides its name.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ConsumerInfo {
    /// Identifies the consumer in pending entries.
    number: u32,
    /// The time of its last request, in milliseconds on the keys' clock.
    pub(crate) seen_ms: u64,
    /// The time of the last delivery to it.
    pub(crate) active_ms: Option<u64>,
}

impl Part for ConsumerInfo {
    fn write(&self, out: &mut Vec<u8>) {
        put_number(out, u64::from(self.number));
        put_number(out, self.seen_ms);
        put_number(out, self.active_ms.map_or(0, |at| at + 1));
    }

    fn read(from: &mut &[u8]) -> Option<ConsumerInfo> {
        let number = u32::try_from(take_number(from)?).ok()?;
        let seen_ms = take_number(from)?;
        let active_ms = take_number(from)?.checked_sub(1);
        Some(ConsumerInfo { number, seen_ms, active_ms })
    }

    fn bytes(&self) -> usize {
        size_of::<ConsumerInfo>()
    }
}

/// A consumer of a group.
#[derive(Debug, Clone)]
pub(crate) struct Consumer {
    name: Data,
    pub(crate) info: ConsumerInfo,
    pending: BTreeSet<Id>,
}

impl Consumer {
    /// The number of its pending entries.
    pub(crate) fn pending(&self) -> usize {
        self.pending.len()
    }
}

/// A consumer group.
#[derive(Debug, Clone)]
pub(crate) struct Group {
    /// The id of the last delivered entry.
    pub(crate) last: Id,
    /// The number of entries that were ever added to the stream up to `last` (`entries-read` in XINFO); `None` if it is
    /// unknown.
    pub(crate) read: Option<u64>,
    consumers: BTreeMap<u32, Consumer>,
    /// Maps each consumer's name to its key in `consumers`.
    numbers: BTreeMap<Data, u32>,
    /// The consumers in their stored form.
    known: Dict<ConsumerInfo>,
    /// The pending entries by id, in their stored form.
    pending: Dict<Pending>,
    ids: BTreeSet<Id>,
    /// The owner numbers under which the parts of `known` and `pending` are stored; 0 until they are first saved.
    owners: [u64; 2],
    /// Earlier values of `last` and `read`.
    frames: Frames<(Id, Option<u64>)>,
}

impl Undoable for Group {
    fn begin_frame(&mut self, epoch: Epoch) {
        self.frames.push((self.last, self.read));
        self.known.begin_frame(epoch);
        self.pending.begin_frame(epoch);
    }

    /// Restores `known` and `pending`, and then updates the in-memory indexes to match.
    fn undo_frame(&mut self) {
        let id_of = |bytes: &Data| Id::read(&mut &bytes[..]).expect("the name is an id");
        (self.last, self.read) = self.frames.pop();
        let pending = self.pending.undo_fields();
        for (id, entry) in &pending.removed {
            self.ids.remove(&id_of(id));
            self.release(entry.consumer, id_of(id));
        }
        let known = self.known.undo_fields();
        let mut removed = BTreeMap::new();
        for (name, info) in &known.removed {
            self.numbers.remove(name);
            removed.extend(self.consumers.remove(&info.number).map(|it| (it.name, it.pending)));
        }
        for (name, info) in known.restored {
            // If the consumer also existed before the undo, keep its set of pending entries. The loops over
            // `pending.removed` and `pending.restored` bring that set up to date.
            let pending = removed.remove(&name).unwrap_or_default();
            self.numbers.insert(Data::clone(&name), info.number);
            self.consumers.insert(info.number, Consumer { name, info, pending });
        }
        for (id, entry) in &pending.restored {
            self.ids.insert(id_of(id));
            let consumer = self.consumers.get_mut(&entry.consumer);
            consumer.expect("a pending entry has a consumer").pending.insert(id_of(id));
        }
    }

    fn drop_frames(&mut self) {
        self.frames.take();
        self.known.drop_frames();
        self.pending.drop_frames();
    }
}

impl Group {
    pub(crate) fn new(seed: u64, last: Id, read: Option<u64>) -> Group {
        Group {
            last,
            read,
            consumers: BTreeMap::new(),
            numbers: BTreeMap::new(),
            known: Dict::new(seed),
            pending: Dict::new(seed),
            ids: BTreeSet::new(),
            owners: [0; 2],
            frames: Frames::default(),
        }
    }

    /// The approximate memory that the group takes.
    pub(super) fn bytes(&self) -> usize {
        let consumers = self.known.bytes() + self.known.len() * CONSUMER_BYTES;
        self.pending.bytes() + self.ids.len() * PENDING_BYTES + consumers + CONSUMER_BYTES
    }

    /// Its footprint, if its name has `name_bytes`. The constants are mostly nodes of B-trees.
    pub(super) fn footprint(&self, name_bytes: usize) -> Footprint {
        let consumers = self.known.len();
        let indexes = 1300 * consumers.min(1) + 400 * consumers + 64 * self.ids.len();
        // A consumer's name is copied with its first request.
        let memory = 300 + name_bytes + indexes + self.known.bytes();
        self.known.footprint()
            + self.pending.footprint()
            + Footprint { memory, unsaved: GROUP_RECORD_BYTES + name_bytes }
    }

    /// The number of pending entries.
    pub(crate) fn len(&self) -> usize {
        self.ids.len()
    }

    /// The id of the last pending entry.
    pub(crate) fn last_pending(&self) -> Option<Id> {
        self.ids.last().copied()
    }

    /// Its consumers, by name.
    pub(crate) fn consumers(&self) -> impl ExactSizeIterator<Item = (&Data, &Consumer)> {
        self.numbers.iter().map(|(name, number)| (name, &self.consumers[number]))
    }

    pub(crate) fn consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(self.numbers.get(name)?)
    }

    fn consumer_mut(&mut self, name: &[u8]) -> Option<&mut Consumer> {
        self.consumers.get_mut(self.numbers.get(name)?)
    }

    /// The number of the consumer `name`, which must exist.
    pub(crate) fn number_of(&self, name: &[u8]) -> ConsumerNumber {
        // It is missing if the meter is spent. The number is then not used.
        ConsumerNumber(self.numbers.get(name).copied().unwrap_or(0))
    }

    /// Records a request of the consumer `name`, and creates the consumer if necessary. Returns whether it is new.
    pub(crate) fn touch_consumer(&mut self, name: &[u8], now_ms: u64) -> bool {
        meter::charge_extra(1200);
        if !meter::charge(200, 400) {
            return false;
        }
        if let Some(consumer) = self.consumer_mut(name) {
            consumer.info.seen_ms = now_ms;
            let info = consumer.info;
            self.known.force_set(name.into(), info);
            return false;
        }
        let number = self.consumers.last_key_value().map_or(0, |(last, _)| last + 1);
        self.add(name.into(), ConsumerInfo { number, seen_ms: now_ms, active_ms: None });
        true
    }

    fn add(&mut self, name: Data, info: ConsumerInfo) {
        self.numbers.insert(Data::clone(&name), info.number);
        self.known.force_set(Data::clone(&name), info);
        self.consumers.insert(info.number, Consumer { name, info, pending: BTreeSet::new() });
    }

    /// Records a delivery to a consumer.
    pub(crate) fn active(&mut self, name: &[u8], now_ms: u64) {
        if let Some(consumer) = self.consumer_mut(name) {
            consumer.info.active_ms = Some(now_ms);
            let info = consumer.info;
            self.known.force_set(name.into(), info);
        }
    }

    /// Removes a consumer and its pending entries. Returns the number of these entries.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        meter::charge_accesses(8 * self.consumer(name)?.pending());
        // The removal cannot stop halfway, so check that its undo frame will fit.
        meter::require_room(self.pending.removal_bytes(self.consumer(name)?.pending())).ok()?;
        let consumer = self.consumers.remove(&self.numbers.remove(name)?)?;
        self.known.force_remove(name);
        for id in &consumer.pending {
            self.ids.remove(id);
            self.pending.force_remove(&id.bytes());
        }
        Some(consumer.pending.len())
    }

    /// Assigns the pending entry `id` to a consumer, even if the entry belonged to another consumer.
    pub(crate) fn assign_pending(&mut self, id: Id, to: ConsumerNumber, given_ms: u64, times: u64) {
        meter::charge_accesses(12);
        if !meter::charge(500, 64) {
            return;
        }
        let ConsumerNumber(number) = to;
        let pending = Pending { consumer: number, given_ms, times };
        let before = self.pending.force_set(id.bytes()[..].into(), pending);
        match before {
            Some(before) if before.consumer == number => return,
            Some(before) => self.release(before.consumer, id),
            None => drop(self.ids.insert(id)),
        }
        if let Some(consumer) = self.consumers.get_mut(&number) {
            consumer.pending.insert(id);
        }
    }

    fn release(&mut self, number: u32, id: Id) {
        if let Some(consumer) = self.consumers.get_mut(&number) {
            consumer.pending.remove(&id);
        }
    }

    /// Removes the entry `id` from the pending entries. Returns whether it was pending.
    pub(crate) fn acknowledge(&mut self, id: Id) -> bool {
        let Some(pending) = self.pending.remove(&id.bytes()) else { return false };
        meter::charge_accesses(20);
        self.ids.remove(&id);
        self.release(pending.consumer, id);
        true
    }

    pub(crate) fn pending(&self, id: Id) -> Option<Pending> {
        self.pending.get(&id.bytes()).copied()
    }

    /// The pending entries starting at the id `from`, each with the name of its consumer. If `of` is set, only the
    /// entries of that consumer are returned.
    pub(crate) fn pending_from<'a>(
        &'a self,
        from: Id,
        of: Option<&'a Consumer>,
    ) -> impl Iterator<Item = (Id, &'a Data, Pending)> {
        let ids = of.map_or(&self.ids, |consumer| &consumer.pending).range(from..);
        ids.metered(150, 0).filter_map(|id| {
            let pending = self.pending(*id)?;
            Some((*id, &self.consumers.get(&pending.consumer)?.name, pending))
        })
    }

    /// A copy with its own records.
    pub(super) fn copied(&self, seed: u64) -> Group {
        let mut pending = Dict::new(seed);
        for id in &self.ids {
            self.pending(*id).map(|it| pending.set(id.bytes()[..].into(), it));
        }
        let mut known = Dict::new(seed);
        for (name, consumer) in self.consumers() {
            known.set(Data::clone(name), consumer.info);
        }
        Group { known, pending, owners: [0; 2], frames: Frames::default(), ..self.clone() }
    }

    /// The locations of the records of its parts.
    pub(super) fn record_locations(&self) -> Vec<RecordLocation> {
        [self.known.record_locations(), self.pending.record_locations()].concat()
    }

    /// Gives the consumers and the pending entries records of their own.
    pub(super) fn make_large(&mut self) {
        self.known.make_large();
        self.pending.make_large();
    }

    /// As [`Dict::save`].
    pub(super) fn save(&mut self, journal: &mut Journal, out: &mut Vec<u8>) {
        if self.owners == [0; 2] {
            self.owners = [journal.reserve(), journal.reserve()];
        }
        self.owners.iter().for_each(|owner| put_number(out, *owner));
        let after_owners = out.len();
        out.extend_from_slice(&self.last.bytes());
        put_number(out, self.read.map_or(0, |read| read + 1));
        let mut known = Vec::new();
        self.known.save(self.owners[0], journal, &mut known);
        put_bytes(out, &known);
        self.pending.save(self.owners[1], journal, out);
        journal.digest.add(&out[after_owners..]);
    }

    /// The inverse of [`Group::save`] for the group `name`; see [`Dict::load`].
    pub(super) fn load(
        seed: u64,
        name: &[u8],
        from: &mut &[u8],
        parts: PartsOf<'_>,
    ) -> Option<Group> {
        let owners = [take_number(from)?, take_number(from)?];
        let last = Id::read(from)?;
        let read = take_number(from)?.checked_sub(1);
        let consumers = || parts(owners[0], Role::Consumers(name.into()));
        let known = Dict::load(seed, &mut take_bytes(from)?, consumers)?;
        let pending = Dict::load(seed, from, || parts(owners[1], Role::Pending(name.into())))?;
        Some(Group { known, pending, owners, ..Group::new(seed, last, read) })
    }

    /// As [`Dict::load_part`].
    pub(super) fn load_part(&mut self, role: &Role, number: u64, body: &[u8]) -> Option<()> {
        match role {
            Role::Consumers(_) => self.known.load_part(number, body),
            _ => self.pending.load_part(number, body),
        }
    }

    /// Builds the indexes, once all parts are loaded. Returns `None` if a pending entry lacks its consumer.
    pub(super) fn finish_load(&mut self) -> Option<()> {
        for (name, &info) in self.known.iter() {
            self.numbers.insert(Data::clone(name), info.number);
            let consumer = Consumer { name: Data::clone(name), info, pending: BTreeSet::new() };
            self.consumers.insert(info.number, consumer);
        }
        for (id, pending) in self.pending.iter() {
            let id = Id::read(&mut &id[..])?;
            self.consumers.get_mut(&pending.consumer)?.pending.insert(id);
            self.ids.insert(id);
        }
        Some(())
    }
}
