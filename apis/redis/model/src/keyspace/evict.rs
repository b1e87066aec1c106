//! Eviction of keys when memory is full, according to `maxmemory-policy`.
//!
//! Usually the leader evicts keys in advance, because it knows how keys are used. It selects some [`Candidate`]s and
//! proposes their eviction. A candidate is evicted only if it has not changed in the meantime.
//!
//! If writes fill the memory faster than the leader evicts, each command that needs memory evicts keys itself. Such a
//! command selects the least recently written keys, and ignores reads. The reason is that all members must evict the
//! same keys. Every member knows when a key was written, but only the member that served a read knows about that read.

use bytes::Bytes;

use super::Keyspace;
use super::database::Database;
use super::entry::Entry;
use super::events::class;
use super::metadata::DATABASES;
use super::policy::{Order, Policy};
use super::table::Named as _;
use super::work::Work;

/// The maximum number of keys that one command evicts.
const REMOVED_FOR_ROOM_MAX: usize = 10_000;
/// The maximum number of keys to examine when looking for a key that has an expiry.
const LOOKED_AT_FOR_ONE: usize = 16;

/// A key that may be evicted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its database.
    pub database: usize,
    /// Its name.
    pub name: Bytes,
    /// The version, which increases with every change of the key.
    pub version: u64,
    /// The result of [`super::View::key_hash`] for this key.
    pub key_hash: u64,
    /// The approximate memory that the key takes.
    pub bytes: u64,
}

impl Keyspace {
    /// Whether the keys exceed the memory limit.
    pub(crate) fn is_full(&self) -> bool {
        self.bytes() as u64 > self.bytes_max()
    }

    /// Whether the keys exceed the memory limit by more than an eighth.
    pub(crate) fn is_overfull(&self) -> bool {
        let bytes_max = self.bytes_max();
        self.bytes() as u64 > bytes_max.saturating_add(bytes_max / 8)
    }

    /// The number of evicted keys since the keyspace was loaded.
    pub fn evicted(&self) -> u64 {
        self.evicted
    }

    /// Samples about `count` keys that `policy` may evict, all from one database. The result is empty if there are no
    /// such keys. `random` selects the database and the keys.
    pub fn candidates(&self, policy: Policy, random: u64, count: usize) -> Vec<Candidate> {
        let (database, entries) = self.some_entries(policy, random, count);
        let candidate = |entry: &Entry| Candidate {
            database,
            name: Bytes::copy_from_slice(entry.name()),
            version: self.version_of(entry),
            key_hash: self.hash(entry.name()),
            bytes: entry.bytes() as u64,
        };
        entries.into_iter().map(candidate).collect()
    }

    fn some_entries(&self, policy: Policy, random: u64, count: usize) -> (usize, Vec<&Entry>) {
        let size = |database: &Database| {
            if policy.volatile_only { database.deadlines.len() } else { database.table.len() }
        };
        let all = (0..DATABASES).map(|number| size(self.database(number))).sum::<usize>() as u64;
        if all == 0 {
            return (0, Vec::new());
        }
        // Choose a database weighted by its size, so that each key has the same probability.
        let mut turn = random % all;
        let number = (0..DATABASES).find(|number| {
            let size = size(self.database(*number)) as u64;
            let is_here = turn < size;
            turn = turn.saturating_sub(size);
            is_here
        });
        let number = number.unwrap_or(0);
        let database = self.database(number);
        if policy.order != Order::Deadline {
            let found = database.some(policy.volatile_only, random.rotate_left(32), count);
            if !found.is_empty() {
                return (number, found);
            }
        }
        (number, database.next_to_end(count))
    }
}

impl Database {
    /// About `count` keys with adjacent hashes, from a random position on.
    fn some(&self, volatile_only: bool, random: u64, count: usize) -> Vec<&Entry> {
        let pages = if volatile_only { LOOKED_AT_FOR_ONE } else { 2 };
        let mut found = Vec::new();
        let mut cursor = super::table::cursor(random);
        for _ in 0..pages {
            let (page, next) = self.table.scan(cursor, count);
            let entries = page.into_iter().map(|item| &item.it);
            found.extend(entries.filter(|it| !volatile_only || it.deadline_ms() != 0));
            if found.len() >= count {
                break;
            }
            cursor = next;
        }
        found
    }

    fn next_to_end(&self, count: usize) -> Vec<&Entry> {
        let next = self.deadlines.iter().take(count);
        let named = next.flat_map(|(deadline_ms, hash)| {
            let (found, _) = self.table.scan(*hash, 1);
            let entries = found.into_iter().map(|item| &item.it);
            entries.filter(|entry| entry.deadline_ms() == *deadline_ms)
        });
        named.collect()
    }
}

impl Work<'_> {
    /// Evicts keys until the memory limit is met, as far as the policy allows.
    pub(crate) fn make_room(&mut self) {
        let mut removed = 0;
        self.space.is_out_of_memory = false;
        while self.space.is_full() {
            let victim = self.space.policy.filter(|_| removed < REMOVED_FOR_ROOM_MAX);
            let victim = victim.and_then(|policy| self.victim(policy));
            let Some((number, name)) = victim else {
                self.space.is_out_of_memory = true;
                return;
            };
            self.of(number).evict(&name);
            removed += 1;
        }
    }

    /// Evicts keys until their memory is at most `bytes_max`. Returns false if the policy does not allow that. Keys
    /// with a version from `first_slot` on were just written, and are evicted only if no others are found.
    pub(super) fn evict_down_to(&mut self, bytes_max: u64, first_slot: u64) -> bool {
        let Some(policy) = self.space.policy else { return false };
        let mut spared = 0;
        while self.space.memory_bytes() > bytes_max {
            let Some((number, name)) = self.victim(policy) else { return false };
            let is_new =
                self.view().of(number).entry(&name).is_some_and(|it| it.version >= first_slot);
            if is_new && spared < LOOKED_AT_FOR_ONE {
                spared += 1;
                continue;
            }
            // If a write could evict nothing but itself, refuse it as Redis does.
            let is_alone =
                || self.space.databases.iter().map(|it| it.deadlines.len()).sum::<usize>() == 1;
            if is_new && policy.volatile_only && is_alone() {
                return false;
            }
            self.of(number).evict(&name);
            spared = 0;
        }
        true
    }

    /// The next key to evict: the least recently written key in a sample.
    fn victim(&mut self, policy: Policy) -> Option<(usize, Box<[u8]>)> {
        let random = self.random();
        let (number, entries) = self.space.some_entries(policy, random, policy.samples);
        let first = match policy.order {
            Order::Recent | Order::Frequent => entries.iter().min_by_key(|entry| entry.version),
            Order::Random | Order::Deadline => entries.first(),
        };
        first.map(|entry| (number, entry.name().into()))
    }

    fn evict(&mut self, name: &[u8]) {
        self.remove_unrequested(name);
        self.space.evicted += 1;
        self.notify(class::EVICTED, "evicted", name);
    }

    /// Evicts `name`, unless its version has changed.
    pub fn evict_unchanged(&mut self, name: &[u8], version: u64) {
        if self.view().version(name) == version {
            self.evict(name);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;
    use crate::entry::BeginEntry as _;
    use crate::reply::{Error, Reply};

    fn words(text: &str) -> Vec<Bytes> {
        text.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
    }

    fn execute(space: &mut Keyspace, text: &str) -> Reply {
        space.begin_entry(1000, 7, false);
        let reply = space.work(0).call(&words(text));
        let _ = space.finish();
        reply
    }

    fn filled(policy: &str) -> Keyspace {
        let mut space = Keyspace::default();
        execute(&mut space, &format!("config set maxmemory 100kb maxmemory-policy {policy}"));
        for number in 0..2000 {
            let end =
                if number % 4 == 0 { format!(" px {}", 10_000 + number) } else { String::new() };
            execute(&mut space, &format!("set key:{number} {}{end}", "x".repeat(100)));
        }
        space
    }

    fn left(space: &Keyspace) -> Vec<u32> {
        let names =
            space.database(0).table.iter().map(|item| item.it.name().escape_ascii().to_string());
        let mut left: Vec<u32> = names.map(|name| name[4..].parse().unwrap()).collect();
        left.sort_unstable();
        left
    }

    #[test]
    fn keys_with_the_oldest_writes_are_evicted() {
        let space = filled("allkeys-lru");
        let left = left(&space);
        assert!(space.bytes() <= 100 * 1024 + 300, "{} bytes", space.bytes());
        assert!(left.len() > 400, "{} keys are left", left.len());
        assert_eq!(space.evicted() as usize, 2000 - left.len());
        // The oldest key in a sample of five is evicted, so few of the first 1000 keys remain.
        let old = left.iter().filter(|number| **number < 1000).count();
        // With random eviction, a fifth of the remaining keys would be old.
        assert!(old * 10 < left.len(), "{old} old keys of {}", left.len());
    }

    #[test]
    fn volatile_policies_evict_only_expiring_keys() {
        for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
            let mut space = filled(policy);
            let left = left(&space);
            let ending = left.iter().filter(|number| **number % 4 == 0).count();
            assert_eq!(ending, 0, "{policy}: they went before anything was refused");
            let refused = execute(&mut space, "set more 1");
            assert_eq!(refused, Reply::Error(Error::OUT_OF_MEMORY), "{policy}");
            assert_eq!(execute(&mut space, "del key:1"), Reply::Integer(1));
        }
    }

    #[test]
    fn object_responds_according_to_the_policy() {
        let mut space = Keyspace::default();
        execute(&mut space, "set key value");
        for (policy, is_lfu) in
            [("allkeys-lru", false), ("volatile-lfu", true), ("noeviction", false)]
        {
            execute(&mut space, &format!("config set maxmemory-policy {policy}"));
            let refused = |reply: &Reply| matches!(reply, Reply::Error(_));
            let [freq, idle] = ["freq", "idletime"].map(|part| format!("object {part} key"));
            let view = space.view(0, 1000, 1000, 0);
            view.set_reads(1000);
            let read = [view.call(&words(&freq)), view.call(&words(&idle))];
            assert_eq!(read.each_ref().map(refused), [!is_lfu, is_lfu], "{policy}: {read:?}");
            assert!(!is_lfu || read[0] == Reply::Integer(19), "{read:?}");
            // Inside MULTI, all members must return the same reply, including members of earlier releases.
            assert_eq!(refused(&execute(&mut space, &freq)), !is_lfu);
            space.set_rules(Rules::Level1);
            assert!(refused(&execute(&mut space, &freq)) && !refused(&execute(&mut space, &idle)));
            space.set_rules(Rules::default());
        }
    }

    #[test]
    fn changed_candidate_is_not_evicted() {
        let mut space = filled("allkeys-random");
        let policy = space.policy().unwrap();
        let chosen = space.candidates(policy, 99, 10);
        assert!(chosen.len() >= 10 && chosen.iter().all(|it| it.bytes > 100));
        let name = chosen[0].name.escape_ascii().to_string();
        execute(&mut space, &format!("set {name} again"));
        space.begin_entry(1000, 7, false);
        chosen.iter().for_each(|it| space.work(0).evict_unchanged(&it.name, it.version));
        let _ = space.finish();
        let stays = chosen.iter().filter(|it| space.view(0, 1000, 0, 0).version(&it.name) != 0);
        assert_eq!(stays.map(|it| &it.name).collect::<Vec<_>>(), [&chosen[0].name]);
    }

    #[test]
    fn eviction_precedes_a_script_but_does_not_interrupt_it() {
        let mut space = filled("allkeys-lru");
        let script = "eval return(redis.call('set','a','b')and(#redis.call('keys','*'))) 0";
        let before = space.keys(0).0 as i64;
        let Reply::Integer(seen) = execute(&mut space, script) else { panic!("a number of keys") };
        assert!(seen >= before - 2, "{seen} of {before} keys");
    }

    #[test]
    fn running_script_cannot_fill_the_memory() {
        for policy in ["noeviction", "allkeys-lru"] {
            let mut space = Keyspace::default();
            execute(&mut space, &format!("config set maxmemory 100kb maxmemory-policy {policy}"));
            let script = "eval for\ti=1,1e4\tdo\tredis.call('set',i,string.rep('x',1000))end 0";
            let refused = execute(&mut space, script);
            assert!(
                matches!(&refused, Reply::Error(Error(text)) if text.starts_with("OOM")),
                "{refused:?}"
            );
            assert!(space.bytes() < 120 * 1024, "{} bytes", space.bytes());
        }
    }
}
