//! Reading the keyspace: the interface for read-only commands.

use std::cell::Cell;

use super::Keyspace;
use super::database::Database;
use super::entry::{Entry, Text};
use super::hash::Hash;
use super::metadata::{DATABASES, SCRIPTS};
use super::policy::Order;
use super::task::KeyspaceLimits;
use super::value::{Typed, Value};
use crate::cost::MatchMeter;
use crate::glob;
use crate::meter::{self, Reading};
use crate::reply::{Data, Error};
use crate::{Rules, number};

/// A database at a point in time.
#[derive(Debug, Clone)]
pub struct View<'a> {
    pub(crate) space: &'a Keyspace,
    /// The database number that clients use.
    pub(crate) number: usize,
    /// The time on the clock by which keys expire, in milliseconds. A key has expired once this time is past its
    /// deadline.
    pub(crate) now_ms: u64,
    /// The current time as the reading member estimates it, on the same scale as `now_ms`. It is at least `now_ms`.
    pub(crate) clock_ms: u64,
    pub(crate) random: Cell<u64>,
    /// Whether the reader found a key or field that has expired according to `clock_ms`, but not yet according to
    /// `now_ms`. Other members may still return such a key or field.
    pub(crate) is_late: Cell<bool>,
    /// Whether every member executes the command, as part of a log entry, and must return the same reply.
    pub(crate) is_replicated: bool,
    /// For OBJECT FREQ: how often this member has recently read the key; 0 for replicated commands.
    pub(crate) reads: Cell<u32>,
    /// The remaining budget for metered work, shared by all commands that use this view.
    pub(crate) meter: Cell<MatchMeter>,
    /// What is left of the limits for reads; see [`View::limited`].
    pub(crate) room: Cell<Option<Reading>>,
}

/// The initial budget for metered work: about 150 ms. The budget grows with each element that a command processes.
const METER: MatchMeter = MatchMeter::new(1 << 26);

impl Keyspace {
    /// Returns a read-only view of database `number`. `state_ms` is the cluster's clock according to the replicated
    /// state. `clock_ms` is the reading member's own estimate of that clock, which may be later.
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
            meter: Cell::new(METER),
            room: Cell::new(None),
        }
    }

    /// Returns a read-only view of database `number`, as the commands of the current log entry see it.
    pub(crate) fn view_at_entry(&self, number: usize) -> View<'_> {
        View {
            space: self,
            number,
            now_ms: self.now_ms,
            clock_ms: self.now_ms,
            random: Cell::new(self.random ^ self.metadata.next_slot),
            is_late: Cell::new(false),
            is_replicated: true,
            reads: Cell::new(0),
            meter: Cell::new(METER),
            room: Cell::new(None),
        }
    }
}

impl<'a> View<'a> {
    /// Whether the read found a key that has expired on the reader's clock, but not yet on the cluster's clock. If so,
    /// the read has to be retried once the cluster's clock has advanced. Treating that key as expired is not safe: a
    /// client could see the key missing here, and then find it on another member.
    pub fn is_late(&self) -> bool {
        self.is_late.get()
    }

    /// Limits the time and the memory of all commands that use this view together.
    pub fn limited(self, limits: KeyspaceLimits) -> Self {
        self.room.set(Some(limits.metered()));
        self
    }

    /// The time of day, in milliseconds of Unix time.
    pub fn unix_ms(&self) -> u64 {
        self.space.day_of(self.clock_ms)
    }

    pub(crate) fn database(&self) -> &'a Database {
        self.space.database(self.number)
    }

    /// Another database at the same point in time.
    pub fn of(&self, number: usize) -> View<'a> {
        View { number, ..self.clone() }
    }

    /// The entry of `name`, unless it has expired.
    pub(crate) fn entry(&self, name: &[u8]) -> Option<&'a Entry> {
        meter::charge_accesses(4);
        meter::charge(100 + name.len() / 2, 0);
        let entry = self.database().table.get(self.space.hash(name), name)?;
        self.is_there(entry).then_some(entry)
    }

    /// Whether work counts against the budget. False for log entries below feature level 3, because their results must
    /// match those of release 0.3.0.
    fn is_metered(&self) -> bool {
        !self.is_replicated || self.space.rules >= Rules::Level3
    }

    /// Whether `name` matches `pattern`. Fails if the budget for metered work is used up.
    pub(crate) fn fits(&self, pattern: &[u8], name: &[u8]) -> Result<bool, Error> {
        if !self.is_metered() {
            return Ok(glob::fits_at_level_2(pattern, name));
        }
        let mut meter = self.meter.get();
        meter::charge_accesses(2);
        meter::require(40 + name.len() / 2, 0)?;
        let fits = glob::fits_name(pattern, name, &mut meter);
        self.meter.set(meter);
        fits
    }

    /// Counts `bytes` that are about to be copied or hashed for one element. Fails like [`View::fits`].
    pub(crate) fn count_bytes(&self, bytes: usize) -> Result<(), Error> {
        let mut meter = self.meter.get();
        let is_left = !self.is_metered() || meter.count_bytes(bytes);
        self.meter.set(meter);
        is_left.then_some(()).ok_or(Error::new("ERR the command looks up too many bytes"))
    }

    /// Counts `nanos` of work towards the budgets of the script and the log entry. Never makes the command fail.
    pub(crate) fn count_nanos(&self, nanos: usize) {
        if self.is_metered() {
            let mut meter = self.meter.get();
            meter.count_nanos(nanos);
            self.meter.set(meter);
        }
    }

    /// Whether `entry` has not expired.
    pub(crate) fn is_there(&self, entry: &Entry) -> bool {
        !self.has_passed(entry.end_ms())
    }

    /// Whether the deadline of a key or a field has passed. 0 stands for none.
    pub(crate) fn has_passed(&self, deadline_ms: u64) -> bool {
        if deadline_ms == 0 {
            return false;
        }
        if (self.now_ms..self.clock_ms).contains(&deadline_ms) {
            self.is_late.set(true);
        }
        deadline_ms < self.now_ms
    }

    /// The time since `entry` was written, with a precision of about a second. It differs between members, so it is 0
    /// for replicated commands.
    pub(crate) fn idle_ms(&self, entry: &Entry) -> u64 {
        if self.is_replicated {
            return 0;
        }
        self.clock_ms.saturating_sub(self.space.times.of(entry.version).unwrap_or(self.clock_ms))
    }

    /// Sets how often this member has recently read the key of the next command. OBJECT FREQ returns this number.
    pub fn set_reads(&self, reads: u32) {
        self.reads.set(reads);
    }

    /// Whether `maxmemory-policy` evicts the least frequently used keys. Always false for replicated commands at level
    /// 1, where OBJECT ignores the policy.
    pub(crate) fn is_lfu(&self) -> bool {
        let is_known = !self.is_replicated || self.space.rules >= Rules::Level2;
        is_known && self.space.policy().is_some_and(|policy| policy.order == Order::Frequent)
    }

    /// The string at `name`.
    pub(crate) fn string(&self, name: &[u8]) -> Result<Option<Text<'a>>, Error> {
        self.entry(name).map(|entry| entry.text().ok_or(Error::WRONG_TYPE)).transpose()
    }

    /// The collection at `name`.
    pub(crate) fn get<T: Typed>(&self, name: &[u8]) -> Result<Option<&'a T>, Error> {
        let value = self.collection(name)?;
        value.map(|value| T::of(value).ok_or(Error::WRONG_TYPE)).transpose()
    }

    /// As [`View::get`], for a collection of any type.
    pub(crate) fn collection(&self, name: &[u8]) -> Result<Option<&'a Value>, Error> {
        let value = |entry: &'a Entry| entry.value().filter(|value| value.is_collection());
        self.entry(name).map(|entry| value(entry).ok_or(Error::WRONG_TYPE)).transpose()
    }

    /// Returns a different pseudorandom number with each call.
    pub(crate) fn random(&self) -> u64 {
        let (state, number) = next_random(self.random.get());
        self.random.set(state);
        number
    }

    /// A short hash of `name`. Collisions are rare.
    pub fn key_hash(&self, name: &[u8]) -> u64 {
        self.space.hash(name)
    }

    /// A version that is higher than the version of every existing key. Future changes get this version or a higher
    /// one.
    pub fn newest(&self) -> u64 {
        self.space.metadata.next_slot
    }

    /// The version of the key `name`, which is different after every change; 0 if the key does not exist.
    pub fn version(&self, name: &[u8]) -> u64 {
        let Some(entry) = self.entry(name) else { return 0 };
        // The expiry of a field counts as a change, even before the field is removed. So mix the number of expired
        // fields into the version's highest bits, which slot numbers never reach.
        let hash = entry.value().and_then(Hash::of);
        let expired = hash.map_or(0, |hash| self.fields_of(hash).expired_len());
        self.space.version_of(entry) ^ (expired as u64).reverse_bits()
    }

    /// Whether the key `name` may have existed with `version` or a higher version, even if it has since been removed.
    /// The result differs between members.
    pub fn has_existed_since(&self, name: &[u8], version: u64) -> bool {
        let hash = self.space.hash(name);
        let last = self.database().table.get(hash, name).map_or(0, |entry| entry.version);
        last.max(self.space.removals.newest(self.number, hash)) >= version
    }

    /// The source of the script with this checksum.
    pub fn script(&self, checksum: &[u8]) -> Option<Data> {
        self.of(SCRIPTS).string(checksum).ok().flatten().map(Text::shared)
    }
}

/// Splitmix64: the next state, and the resulting number.
pub(crate) fn next_random(state: u64) -> (u64, u64) {
    let state = state.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let mixed = (state ^ (state >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    (state, mixed ^ (mixed >> 31))
}

/// Parses the number of a database.
pub(crate) fn database(text: &[u8], refusal: Error) -> Result<usize, Error> {
    let number = number::integer(text).map_err(|_| refusal)?;
    let number = usize::try_from(number).ok().filter(|number| *number < DATABASES);
    number.ok_or(Error::new("ERR DB index is out of range"))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::Loader;
    use crate::entry::BeginEntry as _;
    use crate::reply::Reply;

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    /// Regression test: a SET waited for more than a second while a million keys expired.
    #[test]
    fn write_removes_only_a_few_expired_keys() {
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        for number in 0..500 {
            space.work(0).call(&words(&format!("set key:{number} v px 100")));
        }
        let _ = space.finish();
        space.begin_entry(2000, 7, false);
        space.work(0).call(&words("set other v"));
        let left = space.keys(0).0;
        assert!((480..500).contains(&left), "{left} are left");
        space.expire();
        assert!(space.keys(0).0 <= left - 200);
    }

    #[test]
    fn expired_keys_are_found_in_every_database() {
        let mut space = Keyspace::default();
        space.begin_entry(1000, 7, false);
        space.work(3).call(&words("set k v px 100"));
        let _ = space.finish();
        let is_late = |clock_ms| {
            let view = space.view(0, 1000, clock_ms, 1);
            view.call_in(3, &words("get k"));
            view.is_late()
        };
        assert!(!is_late(1050));
        assert!(is_late(1200));
    }

    /// Regression: EXEC ran although a watched key had been created and removed since.
    #[test]
    fn missing_key_shows_that_it_existed() {
        let mut space = Keyspace::default();
        let execute = |space: &mut Keyspace, at_ms: u64, line: &str| {
            space.begin_entry(at_ms, 7, false);
            space.work(0).call(&words(line));
            let _ = space.finish();
        };
        let existed = |space: &Keyspace, seen: u64| {
            ["k", "other"]
                .map(|name| space.view(0, 5000, 5000, 0).has_existed_since(name.as_bytes(), seen))
        };
        execute(&mut space, 1000, "set k before px 100");
        // The key has expired. Removing it later does not count as a change.
        let mut seen = space.view(0, 1200, 1200, 0).newest();
        execute(&mut space, 1300, "set third 1");
        execute(&mut space, 1300, "flushall");
        assert_eq!(existed(&space, seen), [false, false]);
        for lines in [&["set k 1", "del k"][..], &["rpush k 1", "lpop k"], &["set k 1", "flushall"]]
        {
            lines.iter().for_each(|line| execute(&mut space, 1400, line));
            assert_eq!(existed(&space, seen), [true, false], "{lines:?}");
            seen = space.view(0, 1400, 1400, 0).newest();
            assert_eq!(existed(&space, seen), [false, false], "{lines:?}");
        }
        // A key that was written before WATCH is swapped in from another database, and then deleted.
        space.begin_entry(1400, 7, false);
        space.work(1).call(&words("set k 1"));
        let _ = space.finish();
        seen = space.view(0, 1400, 1400, 0).newest();
        ["swapdb 0 1", "del k"].iter().for_each(|line| execute(&mut space, 1400, line));
        assert!(existed(&space, seen)[0]);
        seen = space.view(0, 1400, 1400, 0).newest();
        assert_eq!(existed(&space, seen), [false, false]);
        execute(&mut space, 1400, "set third 1");
        let again = Loader::new(&space.encoded_metadata()).unwrap().finish().unwrap().0;
        assert_eq!(existed(&again, seen), [true, true], "unknown after loading the keys");
        assert_eq!(existed(&again, again.view(0, 1400, 1400, 0).newest()), [false, false]);
    }

    /// Regression: after the clock had been a day ahead, it was never corrected. `TIME` was wrong, and `EXAT` expired
    /// keys immediately.
    #[test]
    fn correcting_the_time_of_day_keeps_ttls() {
        const DAY_MS: u64 = 86_400_000;
        let mut space = Keyspace::default();
        let say = |space: &mut Keyspace, at_ms: u64, unix_ms: u64, line: &str| {
            space.begin_entry(at_ms, 7, false);
            space.set_time_of_day(unix_ms, 0);
            let reply = space.work(0).call(&words(line));
            let _ = space.finish();
            reply
        };
        // Reproduce the state that release 0.2.0 leaves behind.
        space.set_ahead(DAY_MS);
        assert_eq!(say(&mut space, 1000, 0, "set lock x px 5000"), Reply::OK);
        let unix_ms = 50 * DAY_MS;
        let day = unix_ms + 9000;
        say(&mut space, 2000, unix_ms, &format!("set token x pxat {day}"));
        for (line, answer) in [("pttl lock", 4000), ("pttl token", 9000)] {
            assert_eq!(say(&mut space, 2000, unix_ms, line), Reply::Integer(answer), "{line}");
        }
        let until = say(&mut space, 2000, unix_ms, "pexpiretime token");
        assert_eq!(until, Reply::Integer(day.cast_signed()));
        assert_eq!(say(&mut space, 2000, 3 * DAY_MS, "pttl lock"), Reply::Integer(4000));
        // An outage of two days counts towards the expiry of keys.
        space.begin_entry(2000, 7, false);
        space.set_time_of_day(5 * DAY_MS, u64::MAX);
        let _ = space.finish();
        assert_eq!(
            space.view(0, 2000, 2000, 0).call(&words("exists lock token")),
            Reply::Integer(0)
        );
        assert_eq!(space.view(0, 2000, 2000, 0).unix_ms(), 5 * DAY_MS);
        let again = Loader::new(&space.encoded_metadata()).unwrap().finish().unwrap().0;
        assert_eq!(again.view(0, 2000, 2000, 0).unix_ms(), 5 * DAY_MS);
    }
}
