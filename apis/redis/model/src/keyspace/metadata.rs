//! The replicated metadata of the keyspace, which is the same on every member.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_data_model::Digest;

use super::journal::{put_bytes, put_number, take_bytes, take_number};

/// The number of databases that clients can select.
pub const DATABASES: usize = 16;
/// The database with the scripts, which clients cannot select.
pub(crate) const SCRIPTS: usize = DATABASES;
/// The number of stored databases: those of clients, and [`SCRIPTS`].
pub(crate) const STORED_DATABASES: usize = DATABASES + 1;

/// The name under which the time-of-day offset is stored. The offset is stored as a setting, because older releases
/// preserve settings that they do not know.
const DAY_OFFSET: &str = "quorate-day-offset-ms";
/// The checksum of the written records is also stored as a setting, so that older releases preserve it.
const SUM: &str = "quorate-sum";

/// The first slot at feature level 2. It is far above all slots that can have been used at level 1. At level 1, SMOVE
/// could leave cluster members with different slot counters. That matters because random choices and key versions
/// depend on slots. So all members jump to this slot when level 2 begins, which makes their counters agree again.
pub(super) const FIRST_SLOT: u64 = 1 << 48;

/// The upper limit for slots and clocks. Reaching it would take 146,000 years at a million changes per second.
const COUNT_MAX: u64 = 1 << 62;

/// The metadata.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Metadata {
    /// The slot of the next record, and the version of the next change.
    pub(crate) next_slot: u64,
    /// The seed for hashes, chosen at random when the first command is applied.
    pub(crate) seed: u64,
    /// How far the keys' clock is ahead of the cluster's clock. The *keys' clock* is the clock by which keys expire.
    pub(crate) ahead_ms: u64,
    /// The difference between the time of day and the keys' clock; negative if the time of day is behind.
    pub(crate) day_offset_ms: i64,
    /// Maps each database number to the index at which the database is stored. Swapping two databases only swaps their
    /// indexes.
    pub(crate) database_indexes: [u8; STORED_DATABASES],
    /// The first valid slot, by database index. Records in lower slots were deleted by FLUSHDB or FLUSHALL.
    pub(crate) floors: [u64; STORED_DATABASES],
    /// The most recent result of TIME in a script, in microseconds. It is stored so that every script gets a different
    /// time.
    pub(crate) script_time_us: u64,
    /// The settings that were changed with CONFIG SET. They are shared with savepoints.
    pub(crate) settings: Arc<BTreeMap<String, String>>,
    /// A checksum of all records written at feature level 2 or later.
    pub(crate) sum: u32,
}

impl Default for Metadata {
    fn default() -> Self {
        Metadata {
            next_slot: 1,
            seed: 0,
            ahead_ms: 0,
            day_offset_ms: 0,
            database_indexes: std::array::from_fn(|at| at as u8),
            floors: [0; STORED_DATABASES],
            script_time_us: 0,
            settings: Arc::default(),
            sum: 0,
        }
    }
}

impl Metadata {
    /// Adds the metadata to `digest`, except for the checksum, which covers writes from before the digest began.
    pub(super) fn add_to(&self, digest: &mut Digest) {
        let Metadata {
            next_slot,
            seed,
            ahead_ms,
            day_offset_ms,
            database_indexes,
            floors,
            script_time_us,
            ref settings,
            sum: _,
        } = *self;
        digest.add_numbers(&[
            next_slot,
            seed,
            ahead_ms,
            day_offset_ms.cast_unsigned(),
            script_time_us,
        ]);
        digest.add(&database_indexes);
        // Slots from before `FIRST_SLOT` may differ between members.
        digest.add(floors.map(|floor| floor.max(FIRST_SLOT).to_le_bytes()).as_flattened());
        for (name, value) in &**settings {
            digest.add(name.as_bytes());
            digest.add(value.as_bytes());
        }
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        let numbers = [self.next_slot, self.seed, self.ahead_ms];
        numbers.into_iter().for_each(|number| put_number(&mut out, number));
        out.extend_from_slice(&self.database_indexes);
        self.floors.iter().for_each(|floor| put_number(&mut out, *floor));
        for (name, value) in &*self.settings {
            put_bytes(&mut out, name.as_bytes());
            put_bytes(&mut out, value.as_bytes());
        }
        if self.day_offset_ms != 0 {
            put_bytes(&mut out, DAY_OFFSET.as_bytes());
            put_bytes(&mut out, self.day_offset_ms.to_string().as_bytes());
        }
        if self.sum != 0 {
            put_bytes(&mut out, SUM.as_bytes());
            put_bytes(&mut out, self.sum.to_string().as_bytes());
        }
        // Store `script_time_us` under the empty name, which no real setting has. Release 0.2.0 cannot read such a
        // setting. That is safe: at feature level 1, `script_time_us` stays 0 and is therefore not written.
        if self.script_time_us != 0 {
            put_bytes(&mut out, b"");
            put_number(&mut out, self.script_time_us);
        }
        out
    }

    /// The inverse of [`Metadata::encode`]; `None` if the data is damaged.
    pub(crate) fn decode(mut from: &[u8]) -> Option<Metadata> {
        let from = &mut from;
        let is_sound = |count: &u64| *count < COUNT_MAX;
        let mut metadata = Metadata {
            next_slot: take_number(from).filter(is_sound)?,
            seed: take_number(from)?,
            ahead_ms: take_number(from).filter(is_sound)?,
            ..Metadata::default()
        };
        let (database_indexes, rest) = from.split_first_chunk::<STORED_DATABASES>()?;
        *from = rest;
        metadata.database_indexes = *database_indexes;
        let next_slot = metadata.next_slot;
        for floor in &mut metadata.floors {
            *floor = take_number(from).filter(|floor| *floor <= next_slot)?;
        }
        let text = |from: &mut &[u8]| String::from_utf8(take_bytes(from)?.to_vec()).ok();
        while let Some(name) = text(from) {
            if name.is_empty() {
                metadata.script_time_us = take_number(from)?;
                break;
            }
            Arc::make_mut(&mut metadata.settings).insert(name, text(from)?);
        }
        if let Some(sum) = Arc::make_mut(&mut metadata.settings).remove(SUM) {
            metadata.sum = sum.parse().ok()?;
        }
        if let Some(offset_ms) = Arc::make_mut(&mut metadata.settings).remove(DAY_OFFSET) {
            metadata.day_offset_ms = offset_ms.parse().ok()?;
        }
        let mut sorted = metadata.database_indexes;
        sorted.sort_unstable();
        let is_sound = from.is_empty() && sorted == Metadata::default().database_indexes;
        is_sound.then_some(metadata)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_round_trips() {
        let mut metadata =
            Metadata { next_slot: 1 << 50, seed: u64::MAX, ahead_ms: 7, ..Metadata::default() };
        metadata.database_indexes.swap(0, 3);
        metadata.floors[2] = 99;
        metadata.script_time_us = 1 << 50;
        Arc::make_mut(&mut metadata.settings).insert("maxmemory".into(), "5".into());
        metadata.day_offset_ms = -86_400_000;
        metadata.sum = u32::MAX;
        let encoded = metadata.encode();
        assert_eq!(Metadata::decode(&encoded), Some(metadata));
        assert_eq!(Metadata::decode(&encoded[..encoded.len() - 1]), None);
        assert_eq!(Metadata::decode(&[]), None);
        // A tampered file: valid slots are below 2^62.
        let wrong = Metadata { next_slot: 1 << 63, ..Metadata::default() };
        assert_eq!(Metadata::decode(&wrong.encode()), None);
        // A floor above the next slot is refused, because records written later would be treated as flushed.
        let mut wrong = Metadata { next_slot: 9, ..Metadata::default() };
        wrong.floors[2] = 10;
        assert_eq!(Metadata::decode(&wrong.encode()), None);
    }
}
