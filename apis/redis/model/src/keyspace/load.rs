//! Loads a keyspace from its records.
//!
//! The records arrive in the order in which they were written (slot order). So the last record for a key, or for a part
//! of a large value, is the valid one. The loader returns the obsolete records, so that they can be removed. A record
//! is obsolete if a newer one replaces it, if it is part of a deleted collection, or if its key was deleted by FLUSHDB
//! or FLUSHALL.

use std::collections::{BTreeMap, HashMap};

use super::Keyspace;
use super::entry::Entry;
use super::metadata::{Metadata, STORED_DATABASES};
use quorate_data_model::Slot;

use super::journal::{kind, take_bytes, take_number};
use super::table::{Named as _, RecordLocation};
use super::value::Value;

/// The slot and the length of the last record for a key or part.
struct RecordSlot {
    slot: Slot,
    len: u32,
}

/// The last record of a key whose value may have parts.
struct Head {
    stored: RecordSlot,
    kind: u8,
    deadline_ms: u64,
    body: Vec<u8>,
}

struct PartRecord {
    stored: RecordSlot,
    body: Vec<u8>,
}

/// Collects records, and creates a keyspace from them.
pub struct Loader {
    space: Keyspace,
    /// The last record of each key, by database index and name. Plain strings are not collected here: they are
    /// numerous, so they go straight into the keyspace.
    heads: BTreeMap<(u8, Box<[u8]>), Head>,
    /// The last record of each part, by owner number and part number.
    parts: HashMap<u64, BTreeMap<u64, PartRecord>>,
    stale: Vec<(Slot, u32)>,
}

impl Loader {
    /// Creates a loader from `metadata`, the output of [`Keyspace::encoded_metadata`]. Returns `None` if the metadata
    /// is damaged.
    pub fn new(metadata: &[u8]) -> Option<Loader> {
        let space = Keyspace::new(Metadata::decode(metadata)?);
        Some(Loader { space, heads: BTreeMap::new(), parts: HashMap::new(), stale: Vec::new() })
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
            let part = PartRecord { stored, body: rest.to_vec() };
            let before = self.parts.entry(owner).or_default().insert(number, part);
            self.stale.extend(before.map(|part| (part.stored.slot, part.stored.len)));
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
            kind::CHUNKED_STRING
            | kind::LIST
            | kind::HASH
            | kind::EXPIRING_HASH
            | kind::SET
            | kind::SORTED
            | kind::STREAM
            | kind::GROUPED_STREAM => {
                let head = Head { stored, kind, deadline_ms, body: rest.to_vec() };
                self.heads.insert((database_index, name.into()), head);
            }
            _ => return None,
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

    /// The keyspace and the obsolete records; `None` if a collection lacks parts.
    pub fn finish(mut self) -> Option<(Keyspace, Vec<(Slot, u32)>)> {
        for ((database_index, name), head) in std::mem::take(&mut self.heads) {
            let owned = |owner| {
                let mut parts = Vec::new();
                let owned = self.parts.remove(&owner).unwrap_or_default();
                for (number, PartRecord { stored, body }) in owned {
                    if stored.slot.sub == 0 {
                        parts.push((
                            number,
                            RecordLocation { slot: stored.slot.main, len: stored.len },
                            body,
                        ));
                    } else {
                        self.stale.push((stored.slot, stored.len));
                    }
                }
                parts
            };
            let seed = self.space.metadata.seed;
            let value = Value::load(head.kind, head.stored.len, seed, &head.body, owned)?;
            let mut entry = Entry::new(database_index, &name, head.deadline_ms, value);
            entry.version = head.stored.slot.main;
            self.add(database_index, entry);
        }
        let orphans = self.parts.into_values().flat_map(BTreeMap::into_values);
        self.stale.extend(orphans.map(|part| (part.stored.slot, part.stored.len)));
        // Sort by slot, so that each deletion mark is removed after the records that it invalidates. If the mark were
        // removed first, a later load could take those records as valid.
        self.stale.sort_unstable();
        Some((self.space, self.stale))
    }
}
