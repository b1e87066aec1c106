//! A consumer group of a stream: its position, and its pending entries.

use std::collections::{BTreeMap, BTreeSet};

use super::dict::{Dict, Part};
use super::frames::{Frames, Undoable};
use super::journal::{Journal, put_bytes, put_number, take_bytes, take_number};
use super::stream_id::Id;
use super::table::RecordLocation;
use crate::Rules;
use crate::reply::{Data, Error};

/// The approximate memory of a pending entry besides its slot in the [`Dict`].
const PENDING_BYTES: usize = 64;
/// The approximate memory of a consumer besides its name.
const CONSUMER_BYTES: usize = 128;

/// The approximate number of bytes that a group adds to its stream's record, not counting its name and its consumers.
const GROUP_RECORD_BYTES: usize = 64;
/// The maximum total size of a stream's groups. Each group counts as the length of its name plus
/// [`GROUP_RECORD_BYTES`].
const GROUPS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// From feature level 3 on, if a stream has more groups than this, the consumers and pending entries of its groups are
/// stored in separate records. Otherwise they may be stored in the stream's own record.
const FEW_GROUPS: usize = 16;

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
    fn begin_frame(&mut self, epoch: u64) {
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
        ConsumerNumber(self.numbers[name])
    }

    /// Records a request of the consumer `name`, and creates the consumer if necessary. Returns whether it is new.
    pub(crate) fn touch_consumer(&mut self, name: &[u8], now_ms: u64) -> bool {
        if let Some(consumer) = self.consumer_mut(name) {
            consumer.info.seen_ms = now_ms;
            let info = consumer.info;
            self.known.set(name.into(), info);
            return false;
        }
        let number = self.consumers.last_key_value().map_or(0, |(last, _)| last + 1);
        self.add(name.into(), ConsumerInfo { number, seen_ms: now_ms, active_ms: None });
        true
    }

    fn add(&mut self, name: Data, info: ConsumerInfo) {
        self.numbers.insert(Data::clone(&name), info.number);
        self.known.set(Data::clone(&name), info);
        self.consumers.insert(info.number, Consumer { name, info, pending: BTreeSet::new() });
    }

    /// Records a delivery to a consumer.
    pub(crate) fn active(&mut self, name: &[u8], now_ms: u64) {
        if let Some(consumer) = self.consumer_mut(name) {
            consumer.info.active_ms = Some(now_ms);
            let info = consumer.info;
            self.known.set(name.into(), info);
        }
    }

    /// Removes a consumer and its pending entries. Returns the number of these entries.
    pub(crate) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let consumer = self.consumers.remove(&self.numbers.remove(name)?)?;
        self.known.remove(name);
        for id in &consumer.pending {
            self.ids.remove(id);
            self.pending.remove(&id.bytes());
        }
        Some(consumer.pending.len())
    }

    /// Assigns the pending entry `id` to a consumer, even if the entry belonged to another consumer.
    pub(crate) fn assign_pending(&mut self, id: Id, to: ConsumerNumber, given_ms: u64, times: u64) {
        let ConsumerNumber(number) = to;
        let pending = Pending { consumer: number, given_ms, times };
        let before = self.pending.set(id.bytes()[..].into(), pending);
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
        ids.filter_map(|id| {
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

    /// As [`Dict::save`].
    pub(super) fn save(&mut self, journal: &mut Journal, out: &mut Vec<u8>) {
        if self.owners == [0; 2] {
            self.owners = [journal.reserve(), journal.reserve()];
        }
        self.owners.iter().for_each(|owner| put_number(out, *owner));
        out.extend_from_slice(&self.last.bytes());
        put_number(out, self.read.map_or(0, |read| read + 1));
        let mut known = Vec::new();
        self.known.save(self.owners[0], journal, &mut known);
        put_bytes(out, &known);
        self.pending.save(self.owners[1], journal, out);
    }

    /// The inverse of [`Group::save`]. `parts` returns the parts of an owner. Returns `None` if they are damaged.
    pub(super) fn load(
        seed: u64,
        from: &mut &[u8],
        parts: &mut dyn FnMut(u64) -> Vec<(u64, RecordLocation, Vec<u8>)>,
    ) -> Option<Group> {
        let owners = [take_number(from)?, take_number(from)?];
        let last = Id::read(from)?;
        let read = take_number(from)?.checked_sub(1);
        let mut group = Group { owners, ..Group::new(seed, last, read) };
        let known = Dict::<ConsumerInfo>::load(seed, &mut take_bytes(from)?, &parts(owners[0]))?;
        known.iter().for_each(|(name, info)| group.add(Data::clone(name), *info));
        // Use the loaded map instead of the map that `add` has just built. Only the loaded map knows where its records
        // are stored.
        group.known = known;
        group.pending = Dict::load(seed, from, &parts(owners[1]))?;
        for (id, pending) in group.pending.iter() {
            let id = Id::read(&mut &id[..])?;
            let consumer = group.consumers.get_mut(&pending.consumer)?;
            consumer.pending.insert(id);
            group.ids.insert(id);
        }
        Some(group)
    }
}

/// The groups of a stream, by name.
#[derive(Debug, Clone, Default)]
pub(crate) struct Groups {
    all: BTreeMap<Data, Group>,
    /// The records of deleted groups.
    gone: Vec<RecordLocation>,
    totals: Totals,
    frames: Frames<Frame>,
}

/// Sums over all groups. The sums are cached because every change of the stream needs them.
#[derive(Debug, Clone, Copy, Default)]
struct Totals {
    name_bytes: usize,
    bytes: usize,
    pending: usize,
}

impl Totals {
    fn add(&mut self, name: &[u8], group: &Group) {
        self.name_bytes += name.len();
        self.bytes += group.bytes();
        self.pending += group.len();
    }

    fn subtract(&mut self, name: &[u8], group: &Group) {
        self.name_bytes -= name.len();
        self.bytes -= group.bytes();
        self.pending -= group.len();
    }
}

/// An earlier state of the groups of a stream.
#[derive(Debug, Clone)]
struct Frame {
    epoch: u64,
    gone: usize,
    /// The earlier state of each group that was accessed since the frame began.
    used: BTreeMap<Data, Earlier>,
}

#[derive(Debug, Clone)]
enum Earlier {
    /// The group did not exist.
    Missing,
    /// The group still exists, and has begun a frame.
    Present,
    /// The group began a frame, and was then removed.
    Removed(Box<Group>),
}

impl Undoable for Groups {
    fn begin_frame(&mut self, epoch: u64) {
        self.frames.push(Frame { epoch, gone: self.gone.len(), used: BTreeMap::new() });
    }

    fn undo_frame(&mut self) {
        let frame = self.frames.pop();
        self.gone.truncate(frame.gone);
        for (name, earlier) in frame.used {
            let current = self.all.remove(&name).inspect(|it| self.totals.subtract(&name, it));
            let mut group = match earlier {
                Earlier::Missing => continue,
                Earlier::Present => current.expect("it was not removed"),
                Earlier::Removed(group) => *group,
            };
            group.undo_frame();
            self.totals.add(&name, &group);
            self.all.insert(name, group);
        }
    }

    fn drop_frames(&mut self) {
        for name in self.frames.take().into_iter().flat_map(|frame| frame.used.into_keys()) {
            if let Some(group) = self.all.get_mut(&name) {
                group.drop_frames();
            }
        }
    }
}

impl Groups {
    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Data, &Group)> {
        self.all.iter()
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&Group> {
        self.all.get(name)
    }

    /// Changes a group; `None` if it does not exist.
    pub(crate) fn change<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&mut Group) -> R,
    ) -> Option<R> {
        let group = self.all.get_mut(name)?;
        if let Some(frame) = self.frames.top().filter(|frame| !frame.used.contains_key(name)) {
            frame.used.insert(name.into(), Earlier::Present);
            group.begin_frame(frame.epoch);
        }
        self.totals.subtract(name, group);
        let result = change(group);
        self.totals.add(name, group);
        Some(result)
    }

    /// The approximate size of the groups in the stream's record. Every change of the stream rewrites this record.
    pub(crate) fn record_bytes(&self) -> usize {
        self.totals.name_bytes + self.len() * GROUP_RECORD_BYTES
    }

    /// Checks that the groups are within their size limit. If `added` is set, the check includes a new group with that
    /// name.
    pub(crate) fn check_size(&self, added: Option<&[u8]>, rules: Rules) -> Result<(), Error> {
        let bytes = self.record_bytes() + added.map_or(0, |name| name.len() + GROUP_RECORD_BYTES);
        if bytes > GROUPS_BYTES_MAX && rules >= Rules::Level3 {
            return Err(Error::new("ERR the consumer groups of the stream exceed 8 MiB"));
        }
        Ok(())
    }

    /// Adds a group; returns false if the name exists.
    pub(crate) fn add(&mut self, name: &[u8], group: Group) -> bool {
        let is_new = !self.all.contains_key(name);
        if is_new {
            self.totals.add(name, &group);
            self.all.insert(name.into(), group);
            if let Some(frame) = self.frames.top() {
                frame.used.entry(name.into()).or_insert(Earlier::Missing);
            }
        }
        is_new
    }

    /// Removes a group; returns whether it existed.
    pub(crate) fn remove(&mut self, name: &[u8]) -> bool {
        // Begin the group's frame, so that the removal can be undone.
        self.change(name, |_| {});
        let Some(group) = self.all.remove(name) else { return false };
        self.totals.subtract(name, &group);
        self.gone.extend(group.record_locations());
        let earlier = self.frames.top().and_then(|frame| frame.used.get_mut(name));
        if let Some(earlier @ Earlier::Present) = earlier {
            *earlier = Earlier::Removed(Box::new(group));
        }
        true
    }

    /// The approximate memory that the groups take.
    pub(super) fn bytes(&self) -> usize {
        self.totals.name_bytes + self.totals.bytes
    }

    /// The number of pending entries of all groups.
    pub(crate) fn pending(&self) -> usize {
        self.totals.pending
    }

    /// A copy with its own records.
    pub(super) fn copied(&self, seed: u64) -> Groups {
        let mut copy = Groups::default();
        for (name, group) in &self.all {
            copy.add(name, group.copied(seed));
        }
        copy
    }

    /// As [`Group::record_locations`].
    pub(super) fn record_locations(&self) -> impl Iterator<Item = RecordLocation> {
        self.all.values().flat_map(Group::record_locations).chain(self.gone.iter().copied())
    }

    /// As [`Group::save`].
    pub(super) fn save(&mut self, journal: &mut Journal, out: &mut Vec<u8>) {
        self.gone.drain(..).for_each(|location| journal.orphaned(location));
        if self.all.is_empty() {
            return;
        }
        put_number(out, self.all.len() as u64);
        let are_many = self.all.len() > FEW_GROUPS && journal.rules >= Rules::Level3;
        for (name, group) in &mut self.all {
            if are_many {
                group.known.make_large();
                group.pending.make_large();
            }
            let mut body = Vec::new();
            group.save(journal, &mut body);
            put_bytes(out, name);
            put_bytes(out, &body);
        }
    }

    /// As [`Group::load`].
    pub(super) fn load(
        seed: u64,
        from: &mut &[u8],
        parts: &mut dyn FnMut(u64) -> Vec<(u64, RecordLocation, Vec<u8>)>,
    ) -> Option<Groups> {
        let mut groups = Groups::default();
        for _ in 0..take_number(from)? {
            let name = take_bytes(from)?;
            let mut body = take_bytes(from)?;
            let group = Group::load(seed, &mut body, parts)?;
            (body.is_empty() && groups.add(name, group)).then_some(())?;
        }
        Some(groups)
    }
}
