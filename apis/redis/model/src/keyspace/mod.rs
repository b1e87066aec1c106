//! The keys of all databases: typed values, their expiry, and the records that store them.
//!
//! ```text
//! begin(time) ─▶ Work: commands change values ─▶ finish() ─▶ records to add and to remove, events
//!                          View: commands read values
//! ```
//! The same calls give the same keyspace, replies and records on every member, because the time and the seed for random
//! numbers are passed in as arguments. Commands treat a key as missing once the keyspace's clock has passed the key's
//! expiry, even if the key has not been removed yet.
//!
//! This file has the state of the [`Keyspace`]. These files contain its parts:
//!
//! - `database`: the keys of a database. `table`: names in the order of their hashes. `entry`: a key with its value.
//! - `value`: the types. `chunked`: long strings. `dict`, `hash`, `list`, `row`, `sorted`, `ranks`,
//!   `row_lengths`, `stream`, `stream_id`, `group`, `groups`: values with several elements.
//! - `journal`: changes of records. `metadata`: clocks, settings and the order of databases.
//! - `policy`: eviction policies. `events`: events for other connections.
//! - `trace`: commands for INFO, MONITOR and SLOWLOG. `accesses`: reads and changes, for CLIENT TRACKING.
//! - `undo_log`, `frames`: earlier states. `times`: when keys were written. `removals`: the versions of removed keys.
//!
//! These files operate on it:
//!
//! - `log_entry`: begins and finishes log entries. `view`: reading. `work`: changing. `evict`: eviction.
//! - `fields`: the expiry of fields of hashes.
//! - `undo`: savepoints. `transaction`: MULTI. `steps`: the budget of a log entry. `recording`: configures `trace` and
//!   `accesses`.
//! - `limits`: enforces the limits of a log entry. `task`, `footprint`: what counts against them.
//! - `load`, `parts`: loading a keyspace from its records.
//! - `model`: the keyspace as a data model of the replicated state.

mod accesses;
pub(crate) mod chunked;
pub(crate) mod database;
pub(crate) mod dict;
pub(crate) mod entry;
pub(crate) mod events;
pub(crate) mod evict;
pub(crate) mod fields;
mod footprint;
mod frames;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod hash;
pub(crate) mod journal;
pub(crate) mod limits;
pub(crate) mod list;
mod load;
mod log_entry;
pub(crate) mod metadata;
mod model;
mod parts;
pub(crate) mod policy;
pub(crate) mod ranks;
mod recording;
mod removals;
mod row;
mod row_lengths;
pub(crate) mod sorted;
pub(crate) mod steps;
pub(crate) mod stream;
pub(crate) mod stream_id;
pub(crate) mod table;
pub(crate) mod task;
mod times;
mod trace;
mod transaction;
mod undo;
mod undo_log;
pub(crate) mod value;
pub(crate) mod view;
pub(crate) mod work;

use crate::Rules;
use crate::meter;
use crate::reply::{Data, Error};
use crate::script::Programs;
use accesses::Accesses;
use database::Database;
use entry::Entry;
use events::class;
use metadata::{FIRST_SLOT, Metadata, SCRIPTS, STORED_DATABASES};
use removals::Removals;
use task::{Steps, Task, Usage};
use times::Times;
use trace::Trace;
use undo_log::UndoLog;

pub use accesses::Tracker;
pub use database::Garbage;
pub use events::{Access, Notice};
pub use evict::Candidate;
pub use journal::Journal;
pub use load::Loader;
pub use policy::{Order, Policy};
pub use task::KeyspaceLimits;
pub use trace::{ScriptCalls, ScriptStats};
pub use view::View;
pub use work::{Guard, Work, unique_time_us};

/// How much a log entry has changed so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ChangeCounts {
    next_slot: u64,
    touched: usize,
    notices: usize,
}

/// The state of a running transaction. The memory limit is checked when the transaction begins. Its commands may then
/// exceed the limit slightly.
#[derive(Debug)]
pub(crate) struct Transaction {
    /// The result of [`Keyspace::changes`] before its first command.
    changes: ChangeCounts,
    /// From feature level 3 on: the steps that its commands have used.
    steps: Steps,
    /// The error for the limit that the transaction has reached, if any.
    refusal: Option<Error>,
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
    /// Whether commands that need memory are refused. The flag is updated before each such command.
    pub(crate) is_out_of_memory: bool,
    /// Whether the current command was called by a script.
    pub(crate) is_in_script: bool,
    /// The transaction that is being executed.
    pub(crate) transaction: Option<Transaction>,
    pub(crate) journal: Journal,
    /// The first slot of this log entry. Records in lower slots existed before the entry began.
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
    /// From feature level 3 on: the steps that this log entry has used.
    steps: Steps,
    expired: u64,
    expired_fields: u64,
    evicted: u64,
    now_ms: u64,
    random: u64,
    pub(crate) programs: Programs,
    /// The maximum number of script steps, if it is not the default.
    script_steps: Option<u64>,
    /// Whether the last script has to be rolled back, because it reached a limit after it had changed something.
    pub(crate) is_torn: bool,
    /// See [`Keyspace::set_room`].
    room_bytes_max: u64,
    /// See [`Keyspace::set_limits`].
    pub(crate) limits: Option<KeyspaceLimits>,
    pub(crate) usage: Usage,
    task: Option<Task>,
    /// See [`Keyspace::take_deferral`].
    is_deferred: bool,
    pub(crate) trace: Trace,
    pub(crate) accesses: Accesses,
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
            is_in_script: false,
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
            expired_fields: 0,
            evicted: 0,
            now_ms: 0,
            random: 0,
            programs: Programs::default(),
            script_steps: None,
            is_torn: false,
            room_bytes_max: u64::MAX,
            limits: None,
            usage: Usage::default(),
            task: None,
            is_deferred: false,
            trace: Trace::default(),
            accesses: Accesses::default(),
        };
        space.cache_settings();
        space
    }

    /// Caches settings that commands need frequently.
    pub(crate) fn cache_settings(&mut self) {
        self.events = self.setting("notify-keyspace-events").and_then(events::classes).unwrap_or(0);
        let samples = self.setting("maxmemory-samples");
        self.policy =
            self.setting("maxmemory-policy").and_then(|name| Policy::parse(name, samples));
    }

    /// Sets the rules for commands from now on. The caller derives them from the log, so that they change at the same
    /// log entry on all members.
    pub fn set_rules(&mut self, rules: Rules) {
        self.rules = rules;
    }

    /// Sets the connection to which the following commands belong. It affects only [`Notice::Accesses`].
    pub fn set_tracker(&mut self, tracker: Tracker) {
        self.accesses.tracker = tracker;
    }

    /// The policy when memory is full; `None` if commands that need memory are refused instead.
    pub fn policy(&self) -> Option<Policy> {
        self.policy
    }

    /// The rules for commands.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// The version of `entry` as it is shown to clients and other members. All keys written before feature level 2
    /// report the same version, because their slots may differ between members.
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

    /// Hints that the keys `names` of database `number` will be used next. It has no effect on any result.
    pub fn prefetch<'n>(&self, number: usize, names: impl Iterator<Item = &'n [u8]>) {
        /// Hashing a longer name twice would cost more than the hint saves.
        const NAME_BYTES_MAX: usize = 128;
        /// More keys would push each other out of the cache.
        const NAMES_MAX: usize = 1024;
        let names = names.take(NAMES_MAX).filter(|name| name.len() <= NAME_BYTES_MAX);
        let hashes: Vec<u64> = names.map(|name| self.hash(name)).collect();
        self.database(number).table.prefetch(&hashes);
    }

    /// Whether nothing was ever stored here.
    pub fn is_unused(&self) -> bool {
        self.metadata == Metadata::default()
    }

    /// Counters for the changes that this log entry has made so far. Every change alters the result, so comparing two
    /// results shows whether anything changed in between.
    pub(crate) fn changes(&self) -> ChangeCounts {
        ChangeCounts {
            next_slot: self.journal.next_slot,
            touched: self.touched.len(),
            // `keymiss` events do not count, because reading a missing key changes nothing.
            notices: self.notices.len() - self.missed,
        }
    }

    /// The messages of a keyspace notification in database `number`; empty if its class is not enabled.
    pub(crate) fn notification(
        &self,
        number: usize,
        class: u32,
        event: &str,
        name: &[u8],
    ) -> Vec<Notice> {
        if self.events & class == 0 || number == SCRIPTS {
            return Vec::new();
        }
        if !meter::charge(300 + name.len(), 2 * (events::NOTICE_BYTES + name.len())) {
            return Vec::new();
        }
        let message = |kind: &str, of: &[u8], payload: &[u8]| Notice::Message {
            channel: Data::from([format!("__{kind}@{number}__:").as_bytes(), of].concat()),
            is_sharded: false,
            payload: Data::from(payload),
        };
        let mut messages = Vec::new();
        if self.events & class::KEYSPACE != 0 {
            messages.push(message("keyspace", name, event.as_bytes()));
        }
        if self.events & class::KEYEVENT != 0 {
            messages.push(message("keyevent", event.as_bytes(), name));
        }
        messages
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

    /// Sets the keys' clock to `ahead_ms` ahead of the cluster's clock. The keys' clock never moves back.
    pub fn set_ahead(&mut self, ahead_ms: u64) {
        let forward_ms = ahead_ms.saturating_sub(self.metadata.ahead_ms);
        self.now_ms += forward_ms;
        self.metadata.ahead_ms += forward_ms;
    }

    /// Advances the keys' clock by `omitted_ms`, the time that the leader has left out of the cluster's clock. The call
    /// never advances the keys' clock past the time of day `unix_ms`, so it is idempotent.
    pub fn count_omitted_time(&mut self, unix_ms: u64, omitted_ms: u64) {
        let missed_ms = unix_ms.saturating_sub(self.day_of(self.now_ms)).min(omitted_ms);
        self.set_ahead(self.metadata.ahead_ms + missed_ms);
    }

    /// Sets the time of day. `unix_ms` is the wall clock time at the start of the log entry.
    ///
    /// Expiry is measured on the keys' clock. This clock ignores corrections of the wall clocks, so that a correction
    /// cannot make a lock expire early or late. The cluster's clock stands still during an outage. Afterwards, the
    /// keys' clock is advanced by the missed time, up to `outage_ms_max`.
    pub fn set_time_of_day(&mut self, unix_ms: u64, outage_ms_max: u64) {
        // A shorter gap does not count as an outage: the clocks of members may differ by this much.
        const OUTAGE_MS_MIN: u64 = 1000;
        // The leader reads the two clocks at slightly different moments. Following that would shift the Unix time of
        // every deadline. This is half of the difference at which the leader corrects the time of day.
        const JITTER_MS_MAX: u64 = 50;
        const UNIX_MS_MAX: u64 = 1 << 53;
        if self.rules < Rules::Level2 {
            return;
        }
        let unix_ms = unix_ms.min(UNIX_MS_MAX);
        let missed_ms = unix_ms.saturating_sub(self.day_of(self.now_ms)).min(outage_ms_max);
        if missed_ms >= OUTAGE_MS_MIN {
            self.set_ahead(self.metadata.ahead_ms + missed_ms);
        }
        let is_jitter = unix_ms.abs_diff(self.day_of(self.now_ms)) <= JITTER_MS_MAX;
        if !is_jitter || self.rules < Rules::Level5 {
            self.metadata.day_offset_ms = unix_ms.cast_signed() - self.now_ms.cast_signed();
        }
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

    /// The maximum memory that the keys may take at the end of a script or SORT that begins now. It is the larger of
    /// the memory limit and the current memory use, plus an eighth of the limit.
    pub(crate) fn bytes_max_within(&self) -> u64 {
        let bytes_max = self.bytes_max();
        bytes_max.max(self.bytes() as u64).saturating_add(bytes_max / 8)
    }

    /// Sets the total size of keys for which the members have enough disk space and memory; `None` means no limit. The
    /// value applies until the next call. At feature level 3, scripts and SORT may not make the total size of the
    /// keys grow beyond this value. In an entry with limits, only 0 has an effect: locks get no extra disk space.
    pub fn set_room(&mut self, bytes_max: Option<u64>) {
        self.room_bytes_max = bytes_max.filter(|_| self.rules >= Rules::Level3).unwrap_or(u64::MAX);
    }

    /// Whether the keys can grow by `more_bytes` without exceeding the limit from `set_room`.
    pub(crate) fn has_room_for(&self, more_bytes: usize) -> bool {
        self.limits.is_some()
            || self.room_bytes_max == u64::MAX
            || (self.bytes() + more_bytes) as u64 <= self.room_bytes_max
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
