//! All consumer groups of a stream, with their totals and their undo frames.

use std::collections::BTreeMap;

use super::footprint::Footprint;
use super::frames::{Epoch, Frames, Undoable};
use super::group::{GROUP_RECORD_BYTES, Group};
use super::journal::{Journal, put_bytes, put_number, take_bytes, take_number};
use super::parts::PartsOf;
use super::table::RecordLocation;
use crate::Rules;
use crate::meter::{self, Metering as _};
use crate::reply::{Data, Error};

/// The maximum total size of a stream's groups. Each group counts as the length of its name plus
/// [`GROUP_RECORD_BYTES`].
const GROUPS_BYTES_MAX: usize = 8 * 1024 * 1024;
/// From feature level 3 on, if a stream has more groups than this, the consumers and pending entries of its groups are
/// stored in separate records. Otherwise they may be stored in the stream's own record.
const FEW_GROUPS: usize = 16;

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
    footprint: Footprint,
}

impl Totals {
    fn add(&mut self, name: &[u8], group: &Group) {
        self.name_bytes += name.len();
        self.bytes += group.bytes();
        self.pending += group.len();
        self.footprint = self.footprint + group.footprint(name.len());
    }

    fn subtract(&mut self, name: &[u8], group: &Group) {
        self.name_bytes -= name.len();
        self.bytes -= group.bytes();
        self.pending -= group.len();
        self.footprint = self.footprint - group.footprint(name.len());
    }
}

/// An earlier state of the groups of a stream.
#[derive(Debug, Clone)]
struct Frame {
    epoch: Epoch,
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
    fn begin_frame(&mut self, epoch: Epoch) {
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
        self.all.iter().metered(50, 0)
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
            meter::keep(1024 + name.len());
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
        meter::charge_extra(1500);
        let is_new = meter::charge(500, 600 + name.len()) && !self.all.contains_key(name);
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

    pub(super) fn footprint(&self) -> Footprint {
        self.totals.footprint + Footprint::of_memory(2600 * self.len().min(1))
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
            self.totals.subtract(name, group);
            if are_many {
                group.make_large();
            }
            let mut body = Vec::new();
            journal.digest.add(name);
            group.save(journal, &mut body);
            self.totals.add(name, group);
            put_bytes(out, name);
            put_bytes(out, &body);
        }
    }

    /// As [`Group::load`].
    pub(super) fn load(seed: u64, from: &mut &[u8], parts: PartsOf<'_>) -> Option<Groups> {
        let mut groups = Groups::default();
        for _ in 0..take_number(from)? {
            let name = take_bytes(from)?;
            let mut body = take_bytes(from)?;
            let group = Group::load(seed, name, &mut body, parts)?;
            (body.is_empty() && groups.add(name, group)).then_some(())?;
        }
        Some(groups)
    }

    /// As [`Group::finish_load`].
    pub(super) fn finish_load(&mut self) -> Option<()> {
        for (name, group) in &mut self.all {
            self.totals.subtract(name, group);
            group.finish_load()?;
            self.totals.add(name, group);
        }
        Some(())
    }
}
