//! The keys of all databases: typed values, their expiry, and the records that store them.
//!
//! ```text
//! begin(time) ─▶ Work: commands change values ─▶ finish() ─▶ records to add and to remove, events
//!                          View: commands read values
//! ```
//! The same calls give the same keyspace, replies and records on every member: the time and the seed for random numbers
//! are arguments. A key is gone once the keyspace's clock has passed its expiry, even before it is removed.
//!
//! - `entry`: a key with its value. `table`: names in the order of their hashes. `dict`, `list`, `sorted`, `ranks`,
//!   `stream`: values with several elements. `chunked`: long strings.
//! - `misses`: the event for reads of missing keys. `evict`: eviction when memory is full.
//! - `value`: the types. `view`: reading. `work`: changing. `events`: events for other connections.
//! - `transaction`: MULTI. `undo`, `frames`: savepoints. `steps`: the budget of a log entry.
//! - `times`: when keys were written. `removals`: the versions of removed keys.
//! - `journal`: changes of records. `metadata`: clocks, settings and the order of databases. `load`: loading a keyspace
//!   from its records. `trace`: commands for INFO, MONITOR and SLOWLOG.

use std::cell::Cell;
use std::collections::BTreeSet;

use quorate_data_model::Slot;

pub(crate) mod chunked;
pub(crate) mod dict;
pub(crate) mod entry;
pub(crate) mod events;
pub(crate) mod evict;
mod frames;
pub(crate) mod group;
pub(crate) mod journal;
pub(crate) mod list;
mod load;
pub(crate) mod metadata;
mod misses;
mod model;
pub(crate) mod ranks;
mod removals;
pub(crate) mod sorted;
mod steps;
pub(crate) mod stream;
pub(crate) mod table;
mod times;
mod trace;
mod transaction;
mod undo;
pub(crate) mod value;
pub(crate) mod view;
pub(crate) mod work;

pub use events::Notice;
pub use evict::{Candidate, Order, Policy};
pub use journal::Journal;
pub use load::Loader;
pub use steps::is_deferrable;
pub use trace::{ScriptCalls, ScriptStats};
pub use view::View;
pub use work::{Guard, Work, unique_time_us};

use crate::Rules;
use crate::reply::Data;
use crate::script::Programs;
use entry::{Entry, put_record_head};
use journal::kind;
use metadata::{Metadata, STORED_DATABASES};
use removals::Removals;
use steps::Steps;
use table::{Named as _, Table};
use times::Times;
use trace::Trace;
use transaction::Transaction;
use undo::UndoLog;
use value::Value;

/// The maximum number of expired keys that [`Keyspace::expire`] removes.
const EXPIRED_AT_ONCE: usize = 200;
/// The maximum number of expired keys that are removed at the start of a log entry. It is lower, because clients are
/// waiting.
const EXPIRED_PER_ENTRY_MAX: usize = 16;

/// The first slot at feature level 2, far above all slots that level 1 can have used. At level 1, SMOVE could leave
/// members with different slots, and random choices and versions depend on slots. Level 2 begins at a common slot, so
/// that members agree again.
const FIRST_SLOT: u64 = 1 << 48;

/// The keys of a database.
#[derive(Debug)]
pub(crate) struct Database {
    pub(crate) table: Table<Entry>,
    /// The expiry times, with the hashes of their keys.
    pub(crate) deadlines: BTreeSet<(u64, u64)>,
    pub(crate) bytes: usize,
}

impl Default for Database {
    fn default() -> Self {
        Database { table: Table::new(), deadlines: BTreeSet::new(), bytes: 0 }
    }
}

/// Deleted data that still takes memory and disk space.
#[derive(Debug)]
pub enum Garbage {
    /// A collection.
    #[doc(hidden)]
    Value(#[expect(private_interfaces, reason = "only records() looks inside")] Value),
    /// All keys of a flushed database.
    #[doc(hidden)]
    Database(usize, #[expect(private_interfaces, reason = "as above")] Table<Entry>),
}

impl Garbage {
    /// Frees the memory, and returns the records that can be removed. This may take long.
    pub fn records(self) -> Vec<(Slot, u32)> {
        let mut records = Vec::new();
        let mut add = |slot: u64, len| records.push((Slot { main: slot, sub: 0 }, len));
        match self {
            Garbage::Value(value) => {
                value
                    .record_locations()
                    .into_iter()
                    .for_each(|location| add(location.slot, location.len));
            }
            Garbage::Database(_, mut table) => {
                while let Some((items, _)) = table.take_apart() {
                    for item in items {
                        add(item.it.version, item.it.record_len());
                        let record_locations =
                            item.it.value().map_or(Vec::new(), Value::record_locations);
                        record_locations
                            .into_iter()
                            .for_each(|location| add(location.slot, location.len));
                    }
                }
            }
        }
        records
    }
}

/// How much a log entry has changed so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangeCounts {
    next_slot: u64,
    touched: usize,
    notices: usize,
}

/// The keys of all databases.
#[derive(Debug)]
pub struct Keyspace {
    pub(crate) databases: Vec<Database>,
    pub(crate) metadata: Metadata,
    /// The rules for commands; see [`Keyspace::set_rules`].
    pub(crate) rules: Rules,
    /// The enabled classes of keyspace notifications, from `notify-keyspace-events`.
    pub(crate) events: u32,
    /// The eviction policy, from `maxmemory-policy`.
    policy: Option<Policy>,
    /// Whether commands that need memory are refused. It is updated before each of them.
    pub(crate) is_out_of_memory: bool,
    /// The transaction that is being executed.
    pub(crate) transaction: Option<Transaction>,
    pub(crate) journal: Journal,
    /// Records in lower slots existed before this log entry.
    begun_slot: u64,
    /// The keys that this log entry has changed, with their database indexes. Short strings are included only if they
    /// were deleted.
    touched: Vec<(u8, Box<[u8]>)>,
    pub(crate) notices: Vec<Notice>,
    /// How many of `notices` are `keymiss` events.
    pub(crate) missed: usize,
    garbage: Vec<Garbage>,
    times: Times,
    removals: Removals,
    undo: UndoLog,
    /// From level 3 on: the steps that this log entry has used.
    steps: Steps,
    expired: u64,
    evicted: u64,
    now_ms: u64,
    random: u64,
    pub(crate) programs: Programs,
    /// The maximum number of script steps, if it is not the default.
    script_steps: Option<u64>,
    /// Whether the last script reached a limit after it had changed something, and has to be undone.
    pub(crate) is_torn: bool,
    pub(crate) trace: Trace,
}

impl Default for Keyspace {
    fn default() -> Self {
        Keyspace::new(Metadata::default())
    }
}

impl Keyspace {
    fn new(metadata: Metadata) -> Keyspace {
        let mut space = Keyspace {
            databases: (0..STORED_DATABASES).map(|_| Database::default()).collect(),
            rules: Rules::default(),
            events: 0,
            policy: None,
            is_out_of_memory: false,
            transaction: None,
            journal: Journal { next_slot: metadata.next_slot, ..Journal::default() },
            begun_slot: metadata.next_slot,
            removals: Removals::since(&metadata),
            metadata,
            touched: Vec::new(),
            notices: Vec::new(),
            missed: 0,
            garbage: Vec::new(),
            times: Times::default(),
            undo: UndoLog::default(),
            steps: Steps::default(),
            expired: 0,
            evicted: 0,
            now_ms: 0,
            random: 0,
            programs: Programs::default(),
            script_steps: None,
            is_torn: false,
            trace: Trace::default(),
        };
        space.cache_settings();
        space
    }

    /// Caches settings that commands need frequently.
    pub(crate) fn cache_settings(&mut self) {
        self.events = self.setting("notify-keyspace-events").and_then(events::classes).unwrap_or(0);
        self.policy = self.policy_of();
    }

    /// Sets the rules for commands from now on. The caller derives them from the log, so that they change at the same
    /// log entry on all members.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// The rules for commands.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// The version of `entry` for clients and other members. Everything written before level 2 has the same version,
    /// because members may have different slots for it.
    pub(crate) fn version_of(&self, entry: &Entry) -> u64 {
        if self.rules >= Rules::Level2 { entry.version.max(FIRST_SLOT - 1) } else { entry.version }
    }

    /// The seed for the order of names.
    pub(crate) fn seed(&self) -> u64 {
        self.metadata.seed
    }

    fn hash(&self, name: &[u8]) -> u64 {
        table::hash(self.metadata.seed, name)
    }

    fn database_index(&self, number: usize) -> usize {
        usize::from(self.metadata.database_indexes[number])
    }

    pub(crate) fn database(&self, number: usize) -> &Database {
        &self.databases[self.database_index(number)]
    }

    /// Whether nothing was ever stored here.
    pub fn is_unused(&self) -> bool {
        self.metadata == Metadata::default()
    }

    /// Begins a log entry at `cluster_ms` on the cluster's clock. `seed` is used if the keyspace has none yet. With
    /// `keeps_removed`, outdated records may be kept for a while, see [`Journal`].
    pub fn begin(&mut self, cluster_ms: u64, seed: u64, keeps_removed: bool) {
        if self.metadata.seed == 0 {
            self.metadata.seed = seed.max(1);
        }
        if self.rules >= Rules::Level2 {
            self.metadata.next_slot = self.metadata.next_slot.max(FIRST_SLOT);
        }
        self.now_ms = cluster_ms + self.metadata.ahead_ms;
        self.times.note(self.metadata.next_slot, self.now_ms);
        self.random = self.metadata.seed ^ self.now_ms ^ self.metadata.next_slot.rotate_left(32);
        self.journal =
            Journal { next_slot: self.metadata.next_slot, keeps_removed, ..Journal::default() };
        self.begun_slot = self.metadata.next_slot;
        self.steps = Steps::default();
        self.trace.begin();
        self.expire_some(EXPIRED_PER_ENTRY_MAX);
    }

    /// Counts the changes of this log entry. The result differs after every change.
    pub(crate) fn changes(&self) -> ChangeCounts {
        ChangeCounts {
            next_slot: self.journal.next_slot,
            touched: self.touched.len(),
            // `keymiss` events do not count, because reading a missing key changes nothing.
            notices: self.notices.len() - self.missed,
        }
    }

    /// Removes a batch of expired keys.
    pub fn expire(&mut self) {
        self.expire_some(EXPIRED_AT_ONCE);
    }

    fn expire_some(&mut self, mut left: usize) {
        for number in 0..STORED_DATABASES {
            while left > 0
                && let Some(&(deadline_ms, hash)) = self.database(number).deadlines.first()
                && deadline_ms < self.now_ms
            {
                let (mut found, _) = self.database(number).table.scan(hash, 1);
                found.retain(|item| item.it.deadline_ms() == deadline_ms);
                let names: Vec<Box<[u8]>> =
                    found.iter().map(|item| item.it.name().into()).collect();
                assert!(!names.is_empty(), "a deadline belongs to a key");
                let mut work = self.work(number);
                names.iter().for_each(|name| work.expire(name));
                left = left.saturating_sub(names.len());
            }
        }
    }

    /// The number of expired keys that were removed since the keyspace was loaded.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// Whether expired keys are waiting to be removed at `cluster_ms`.
    pub fn has_expired(&self, cluster_ms: u64) -> bool {
        let now_ms = cluster_ms + self.metadata.ahead_ms;
        let first =
            |database: &Database| database.deadlines.first().map(|(deadline_ms, _)| *deadline_ms);
        self.databases.iter().filter_map(first).any(|deadline_ms| deadline_ms < now_ms)
    }

    /// Database `number`, for changes.
    pub fn work(&mut self, number: usize) -> Work<'_> {
        Work { space: self, number, guard: None }
    }

    /// As [`Keyspace::work`], with a check of the permissions of scripts.
    pub fn guarded_work<'a>(&'a mut self, number: usize, guard: Guard<'a>) -> Work<'a> {
        Work { space: self, number, guard: Some(guard) }
    }

    /// Database `number`, read-only, for a reader whose copy of the cluster's clock shows `clock_ms`.
    pub fn view(&self, number: usize, state_ms: u64, clock_ms: u64, random: u64) -> View<'_> {
        let ahead_ms = self.metadata.ahead_ms;
        View {
            space: self,
            number,
            now_ms: state_ms + ahead_ms,
            clock_ms: clock_ms.max(state_ms) + ahead_ms,
            random: Cell::new(random),
            is_late: Cell::new(false),
            is_replicated: false,
            reads: Cell::new(0),
        }
    }

    /// Database `number`, read-only, as the commands of the current log entry see it.
    fn view_at_entry(&self, number: usize) -> View<'_> {
        View {
            space: self,
            number,
            now_ms: self.now_ms,
            clock_ms: self.now_ms,
            random: Cell::new(self.random ^ self.metadata.next_slot),
            is_late: Cell::new(false),
            is_replicated: true,
            reads: Cell::new(0),
        }
    }

    /// Finishes a log entry, and returns its changes on disk and its events.
    pub fn finish(&mut self) -> (Journal, Vec<Notice>) {
        self.journal.close_gaps();
        self.journal.rules = self.rules;
        let mut touched = std::mem::take(&mut self.touched);
        if touched.len() > 1 {
            touched.sort_unstable();
            touched.dedup();
        }
        if !touched.is_empty() {
            // Reserve a slot, because deletion marks use sub-slots of the last reserved one, which must belong to this
            // log entry.
            self.journal.reserve();
        }
        for (database_index, name) in touched {
            let hash = self.hash(&name);
            let journal = &mut self.journal;
            match self.databases[usize::from(database_index)].table.get_mut(hash, &name) {
                Some(entry) => {
                    let version = entry.version;
                    let deadline_ms = entry.deadline_ms();
                    // The record of a short string has already been added.
                    let Some(value) = entry.value_mut() else { continue };
                    let mut record = Vec::new();
                    put_record_head(&mut record, value.kind(), database_index, deadline_ms, &name);
                    value.save(journal, &mut record);
                    journal.add_at(version, record);
                }
                None => journal.ended(|| {
                    let mut record = Vec::new();
                    put_record_head(&mut record, kind::NO_KEY, database_index, 0, &name);
                    record
                }),
            }
        }
        self.metadata.next_slot = self.journal.next_slot;
        self.begun_slot = self.metadata.next_slot;
        if self.rules >= Rules::Level2 {
            // Leave deletion marks, which have a sub-slot, out of the checksum: they exist only on members that are
            // keeping outdated records.
            let shared = self.journal.added.iter().filter(|(slot, _)| slot.sub == 0);
            self.metadata.sum = shared.fold(self.metadata.sum, |sum, (slot, record)| {
                let sum = crc32c::crc32c_append(sum, &slot.main.to_be_bytes());
                let parts = journal::compared(record).expect("it was just written");
                parts.into_iter().fold(sum, crc32c::crc32c_append)
            });
        }
        self.missed = 0;
        (std::mem::take(&mut self.journal), std::mem::take(&mut self.notices))
    }

    /// Returns the deleted data that still takes memory, to be freed on another thread.
    pub fn take_garbage(&mut self) -> Vec<Garbage> {
        std::mem::take(&mut self.garbage)
    }

    /// Whether [`Keyspace::take_garbage`] would return anything.
    pub fn has_garbage(&self) -> bool {
        !self.garbage.is_empty()
    }

    /// The keyspace's metadata, to be stored.
    pub fn encoded_metadata(&self) -> Vec<u8> {
        self.metadata.encode()
    }

    /// The slot of the next record.
    pub fn next_slot(&self) -> u64 {
        self.metadata.next_slot
    }

    /// Sets the keys' clock to `ahead_ms` ahead of the cluster's clock. It never moves back.
    pub fn set_ahead(&mut self, ahead_ms: u64) {
        let forward_ms = ahead_ms.saturating_sub(self.metadata.ahead_ms);
        self.now_ms += forward_ms;
        self.metadata.ahead_ms += forward_ms;
    }

    /// Advances the keys' clock by `omitted_ms`, which the leader has left out of the cluster's clock. The clock
    /// advances at most to the time of day `unix_ms`, so that repeating the call has no effect.
    pub fn count_omitted_time(&mut self, unix_ms: u64, omitted_ms: u64) {
        let missed_ms = unix_ms.saturating_sub(self.day_of(self.now_ms)).min(omitted_ms);
        self.set_ahead(self.metadata.ahead_ms + missed_ms);
    }

    /// Sets the time of day: the members' wall clocks show `unix_ms` at the start of the log entry.
    ///
    /// Expiry is measured on the keys' clock, which does not follow corrections of the wall clocks, so that no lock
    /// expires early or late because of them. After an outage, during which the cluster's clock stood still, the keys'
    /// clock advances by the missed time, but by at most `outage_ms_max`.
    pub fn set_time_of_day(&mut self, unix_ms: u64, outage_ms_max: u64) {
        // A shorter gap does not count as an outage: the clocks of members may differ by this much.
        const OUTAGE_MS_MIN: u64 = 1000;
        const UNIX_MS_MAX: u64 = 1 << 53;
        if self.rules < Rules::Level2 {
            return;
        }
        let unix_ms = unix_ms.min(UNIX_MS_MAX);
        let missed_ms = unix_ms.saturating_sub(self.day_of(self.now_ms)).min(outage_ms_max);
        if missed_ms >= OUTAGE_MS_MIN {
            self.set_ahead(self.metadata.ahead_ms + missed_ms);
        }
        self.metadata.day_offset_ms = unix_ms.cast_signed() - self.now_ms.cast_signed();
    }

    /// Converts a time of the keys' clock to Unix time, in milliseconds.
    pub(crate) fn day_of(&self, clock_ms: u64) -> u64 {
        clock_ms.saturating_add_signed(self.metadata.day_offset_ms)
    }

    /// The inverse of [`Keyspace::day_of`].
    pub(crate) fn clock_of(&self, unix_ms: i64) -> i64 {
        unix_ms.saturating_sub(self.metadata.day_offset_ms)
    }

    /// A setting that was changed with CONFIG SET.
    pub fn setting(&self, name: &str) -> Option<&str> {
        self.metadata.settings.get(name).map(String::as_str)
    }

    /// The approximate memory that all keys take.
    pub fn bytes(&self) -> usize {
        self.databases.iter().map(|database| database.bytes).sum()
    }

    /// The memory that the keys may take at the end of a script or SORT that begins now: the limit or the current
    /// memory, whichever is larger, plus an eighth of the limit.
    pub(crate) fn bytes_max_within(&self) -> u64 {
        let bytes_max = self.bytes_max();
        bytes_max.max(self.bytes() as u64).saturating_add(bytes_max / 8)
    }

    /// The memory limit of the keys.
    pub fn bytes_max(&self) -> u64 {
        const BYTES_MAX_DEFAULT: u64 = 2 << 30;
        let set = self.metadata.settings.get("maxmemory").and_then(|bytes| bytes.parse().ok());
        match set {
            None => BYTES_MAX_DEFAULT,
            Some(0) => u64::MAX,
            Some(bytes) => bytes,
        }
    }

    /// The number of keys in database `number`, and how many of them have an expiry.
    pub fn keys(&self, number: usize) -> (usize, usize) {
        let database = self.database(number);
        (database.table.len(), database.deadlines.len())
    }
}
