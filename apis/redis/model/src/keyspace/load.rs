//! Loads a keyspace from its records.
//!
//! The records arrive in the order in which they were written (slot order). So the last record for a key, or for a part
//! of a large value, is the valid one. The loader returns the obsolete records, so that they can be removed. A record
//! is obsolete if a newer one replaces it, if it is part of a deleted collection, or if its key was deleted by FLUSHDB
//! or FLUSHALL.
//!
//! One value may take most of the memory, so the contents of parts are never collected. Loading takes two passes:
//!
//! 1. Values without parts go straight into the keyspace. Of a part, only the location is noted. At the end, the other
//!    values are created with empty parts.
//! 2. Each valid part is decoded into its place. This pass is skipped if there are none.

use std::collections::BTreeMap;

use super::Keyspace;
use super::entry::Entry;
use super::metadata::{Metadata, STORED_DATABASES};
use quorate_data_model::Slot;

use super::journal::{TOMBSTONES, kind, take_bytes, take_number};
use super::parts::{PartIndex, PartsOf, Role};
use super::table::Named as _;
use super::value::Value;

/// The slot and the length of the last record for a key.
struct RecordSlot {
    slot: Slot,
    len: u32,
}

/// The record of a key whose value may have parts.
struct Head {
    stored: RecordSlot,
    kind: u8,
    deadline_ms: u64,
    body: Vec<u8>,
}

impl Head {
    /// The key with empty parts; see [`Value::load`].
    fn entry(
        &self,
        seed: u64,
        database_index: u8,
        name: &[u8],
        parts: PartsOf<'_>,
    ) -> Option<Entry> {
        let value = Value::load(self.kind, self.stored.len, seed, &self.body, parts)?;
        let mut entry = Entry::new(database_index, name, self.deadline_ms, value);
        entry.version = self.stored.slot.main;
        Some(entry)
    }
}

/// Creates a keyspace from its records.
pub struct Loader {
    space: Keyspace,
    /// In the first pass: the keys with parts, by database index and name.
    heads: BTreeMap<(u8, Box<[u8]>), Head>,
    /// `None` after the first pass.
    parts: Option<PartIndex>,
    /// In the second pass: the keys with parts, and their database indexes.
    unfinished: Vec<(u8, Entry)>,
    /// For each owner number in use, the index of its key in `unfinished`.
    owners: BTreeMap<u64, (usize, Role)>,
    /// The obsolete records. Sorted after the first pass.
    stale: Vec<(Slot, u32)>,
}

impl Loader {
    /// Creates a loader from `metadata`, the output of [`Keyspace::encoded_metadata`]. Returns `None` if the metadata
    /// is damaged.
    pub fn new(metadata: &[u8]) -> Option<Loader> {
        let space = Keyspace::new(Metadata::decode(metadata)?);
        Some(Loader {
            space,
            heads: BTreeMap::new(),
            parts: Some(PartIndex::default()),
            unfinished: Vec::new(),
            owners: BTreeMap::new(),
            stale: Vec::new(),
        })
    }

    /// Loads records that are in memory. The result is that of [`Loader::finish`].
    pub fn load(
        metadata: &[u8],
        records: &BTreeMap<Slot, Vec<u8>>,
    ) -> Option<(Keyspace, Vec<(Slot, u32)>)> {
        let mut loader = Loader::new(metadata)?;
        loop {
            records.iter().try_for_each(|(slot, record)| loader.take(*slot, record))?;
            if !loader.end_pass()? {
                return loader.finish();
            }
        }
    }

    /// Adds the next record; `None` if it is damaged.
    pub fn take(&mut self, slot: Slot, record: &[u8]) -> Option<()> {
        let stored = RecordSlot { slot, len: u32::try_from(record.len()).ok()? };
        if slot.main >= self.space.metadata.next_slot {
            return None;
        }
        let (&kind, mut rest) = record.split_first()?;
        if kind == kind::PART {
            let owner = take_number(&mut rest)?;
            let number = take_number(&mut rest)?;
            if let Some(parts) = &mut self.parts {
                parts.add(owner, number, (slot, stored.len), rest);
            } else if number < TOMBSTONES && self.stale.binary_search(&(slot, stored.len)).is_err()
            {
                let (at, role) = self.owners.get(&owner)?;
                self.unfinished[*at].1.value_mut()?.load_part(role, number, rest)?;
            }
            return Some(());
        }
        if self.parts.is_none() {
            return Some(());
        }
        let (&database_index, mut rest) = rest.split_first()?;
        let deadline_ms = take_number(&mut rest)?;
        let name = take_bytes(&mut rest)?;
        if usize::from(database_index) >= STORED_DATABASES || name.len() > u32::MAX as usize {
            return None;
        }
        if slot.main < self.space.metadata.floors[usize::from(database_index)] {
            self.stale.push((slot, stored.len));
            return Some(());
        }
        self.forget(database_index, name);
        match kind {
            kind::NO_KEY => self.stale.push((slot, stored.len)),
            kind::STRING => self.add(database_index, Entry::read(slot.main, record)?),
            _ => {
                let head = Head { stored, kind, deadline_ms, body: rest.to_vec() };
                let mut has_parts = false;
                let entry = head.entry(self.space.seed(), database_index, name, &mut |_, _| {
                    has_parts = true;
                    None
                });
                if has_parts {
                    self.heads.insert((database_index, name.into()), head);
                } else {
                    self.finish_entry(database_index, entry?)?;
                }
            }
        }
        Some(())
    }

    /// Marks an older record of this key as obsolete.
    fn forget(&mut self, database_index: u8, name: &[u8]) {
        let hash = self.space.hash(name);
        let database = &mut self.space.databases[usize::from(database_index)];
        if let Some(entry) = database.table.remove(hash, name) {
            database.remove_deadlines(hash, &entry);
            database.bytes -= entry.bytes();
            database.memory -= entry.footprint().memory;
            self.stale.push((Slot { main: entry.version, sub: 0 }, entry.record_len()));
        }
        if !self.heads.is_empty()
            && let Some(head) = self.heads.remove(&(database_index, name.into()))
        {
            self.stale.push((head.stored.slot, head.stored.len));
        }
    }

    fn add(&mut self, database_index: u8, entry: Entry) {
        let hash = self.space.hash(entry.name());
        let database = &mut self.space.databases[usize::from(database_index)];
        database.bytes += entry.bytes();
        database.memory += entry.footprint().memory;
        database.add_deadlines(hash, &entry);
        database.table.insert(hash, entry);
    }

    /// Adds a key whose parts are all loaded; `None` if they contradict each other.
    fn finish_entry(&mut self, database_index: u8, mut entry: Entry) -> Option<()> {
        entry.value_mut()?.finish_load()?;
        self.add(database_index, entry);
        Some(())
    }

    /// Ends a pass over all records. Returns whether another one is needed; `None` if a collection lacks parts.
    pub fn end_pass(&mut self) -> Option<bool> {
        let Some(mut parts) = self.parts.take() else { return Some(false) };
        parts.sort(&mut self.stale);
        self.unfinished.reserve_exact(self.heads.len());
        for ((database_index, name), head) in std::mem::take(&mut self.heads) {
            let entry =
                head.entry(self.space.seed(), database_index, &name, &mut |owner, role| {
                    let other = self.owners.insert(owner, (self.unfinished.len(), role));
                    parts.take(owner).filter(|_| other.is_none())
                })?;
            self.unfinished.push((database_index, entry));
        }
        self.stale.extend(parts.into_orphans(|owner| self.owners.contains_key(&owner)));
        // Sort by slot, so that each deletion mark is removed after the records that it invalidates. If the mark were
        // removed first, a later load could take those records as valid.
        self.stale.sort_unstable();
        Some(!self.unfinished.is_empty())
    }

    /// The keyspace and the obsolete records; `None` if a collection is damaged.
    pub fn finish(mut self) -> Option<(Keyspace, Vec<(Slot, u32)>)> {
        assert!(self.heads.is_empty(), "the first pass has ended");
        self.owners.clear();
        for (database_index, entry) in std::mem::take(&mut self.unfinished) {
            self.finish_entry(database_index, entry)?;
        }
        Some((self.space, self.stale))
    }
}
