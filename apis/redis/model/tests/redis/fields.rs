//! The expiry of hash fields while time passes. `differential.rs` compares the commands with Redis, but only with times
//! to live that outlast the test.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use fastrand::Rng;
use quorate_data_model::Slot;
use quorate_redis::reply::Reply;
use quorate_redis::{Garbage, Keyspace, Loader, Notice, Rules, Tracker};

use crate::dump::flat;
use crate::entry::BeginEntry as _;

fn words(line: &str) -> Vec<Bytes> {
    line.split_whitespace().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

/// A keyspace with its records, as on a member.
#[derive(Default)]
struct Member {
    space: Keyspace,
    disk: BTreeMap<Slot, Vec<u8>>,
    now_ms: u64,
    /// The notices of the last log entry.
    notices: Vec<Notice>,
    /// The size of the records that the last log entry has written.
    written_bytes: usize,
}

impl Member {
    /// Applies a log entry.
    fn entry<T>(&mut self, apply: impl FnOnce(&mut Keyspace) -> T) -> T {
        self.space.begin_entry(self.now_ms, 7, false);
        let result = apply(&mut self.space);
        let (journal, notices) = self.space.finish();
        self.notices = notices;
        self.written_bytes = journal.added.iter().map(|(_, record)| record.len()).sum();
        self.disk.extend(journal.added);
        let garbage = self.space.take_garbage().into_iter().flat_map(Garbage::records);
        for (slot, _) in journal.removed.into_iter().chain(journal.orphaned).chain(garbage) {
            self.disk.remove(&slot);
        }
        result
    }

    fn call(&mut self, line: &str) -> String {
        flat(&self.entry(|space| space.work(0).call(&words(line))))
    }

    /// Executes a read without a log entry, so that nothing is removed.
    fn read(&self, line: &str) -> String {
        flat(&self.space.view(0, self.now_ms, self.now_ms, self.now_ms).call(&words(line)))
    }

    /// Removes everything that has expired, as the leader does. Returns the number of log entries.
    fn expire_all(&mut self) -> usize {
        let mut entries = 0;
        while self.space.has_expired(self.now_ms) {
            self.entry(Keyspace::expire);
            entries += 1;
        }
        entries
    }

    fn restart(&mut self) {
        let (space, outdated) = Loader::load(&self.space.encoded_metadata(), &self.disk).unwrap();
        assert_eq!((space.bytes(), outdated), (self.space.bytes(), Vec::new()));
        self.space = space;
    }

    /// The keyspace notifications of the last log entry, if `Kh` and `g` are enabled.
    fn events(&self) -> Vec<&str> {
        let events = self.notices.iter().filter_map(|notice| match notice {
            Notice::Message { payload, .. } => str::from_utf8(payload).ok(),
            _ => None,
        });
        events.collect()
    }

    /// Adds `count` fields to the hash `h`, which expire after 10 ms.
    fn add_expiring(&mut self, count: usize, value: &str) {
        let pairs: String = (0..count).map(|number| format!(" f{number} {value}")).collect();
        assert_eq!(self.call(&format!("hsetex h px 10 fields {count}{pairs}")), "1");
    }
}

#[test]
fn expired_fields_are_hidden_before_they_are_removed() {
    for count in [3, 3000] {
        let mut member = Member::default();
        member.add_expiring(count, "1");
        member.call("hset h kept 1");
        member.call("rpush names h");
        member.now_ms = 10;
        assert_eq!(member.read("hpttl h fields 3 f0 kept none"), "0 -1 -2");
        member.now_ms = 11;
        for (command, expected) in [
            ("hmget h f0 kept", "null 1"),
            ("hget h f0", "null"),
            ("hexists h f0", "0"),
            ("hstrlen h f0", "0"),
            ("hlen h", "1"),
            ("hgetall h", "kept 1"),
            ("hkeys h", "kept"),
            ("hvals h", "1"),
            ("hscan h 0 count 9999", "0 kept 1"),
            ("hrandfield h", "kept"),
            ("hrandfield h 5 withvalues", "kept 1"),
            ("hrandfield h -3", "kept kept kept"),
            ("httl h fields 1 f0", "-2"),
            ("sort_ro names by nosort get *->f0 get *->kept", "null 1"),
        ] {
            assert_eq!(member.read(command), expected, "{command} with {count} expired fields");
        }
    }
}

#[test]
fn hash_without_unexpired_fields_does_not_exist() {
    let mut member = Member::default();
    member.call("config set notify-keyspace-events Kghx");
    member.add_expiring(3000, "1");
    member.now_ms = 11;
    assert_eq!(["exists h", "type h", "keys *"].map(|it| member.read(it)), ["0", "none", ""]);
    assert_eq!(member.expire_all(), 1);
    assert_eq!(member.events(), ["hexpired", "del"]);
    assert_eq!((member.space.expired_fields(), member.space.expired()), (3000, 0));
    assert!(member.disk.is_empty() && member.space.bytes() == 0);
}

#[test]
#[ignore = "slow"]
fn each_log_entry_removes_a_bounded_amount() {
    for (count, value_bytes) in [(20_000, 1), (200, 100_000)] {
        let mut member = Member::default();
        member.add_expiring(count, &"x".repeat(value_bytes));
        member.call("hset h kept 1");
        member.now_ms = 11;
        while member.space.has_expired(member.now_ms) {
            let before = member.space.expired_fields();
            member.entry(Keyspace::expire);
            let removed = member.space.expired_fields() - before;
            assert!((1..=216).contains(&removed), "{removed}");
            assert!(member.written_bytes < 6 << 20, "{}", member.written_bytes);
        }
        assert_eq!(member.space.expired_fields(), count as u64);
        member.restart();
        assert_eq!(member.read("hgetall h"), "kept 1");
    }
}

#[test]
fn read_is_late_if_its_result_depends_on_a_field_that_is_due() {
    let mut member = Member::default();
    member.add_expiring(1, "1");
    member.call("hset h kept 1");
    let is_late = |command: &str, clock_ms| {
        let view = member.space.view(0, 5, clock_ms, 0);
        view.call(&words(command));
        view.is_late()
    };
    for command in ["hget h f0", "hlen h", "hgetall h", "hscan h 0", "hrandfield h", "dump h"] {
        assert!(is_late(command, 11) && !is_late(command, 10), "{command}");
    }
    assert!(!is_late("hget h kept", 11) && !is_late("exists h", 11));
}

#[test]
fn expiry_of_a_field_is_a_change_for_watch_and_for_caches() {
    let mut member = Member::default();
    member.add_expiring(1, "1");
    member.call("hset h kept 1");
    let version = |member: &Member, now_ms| member.space.view(0, now_ms, now_ms, 0).version(b"h");
    let watched = version(&member, 0);
    assert!(version(&member, 10) == watched && version(&member, 11) != watched);

    member.space.view(0, 0, 0, 0).record_accesses();
    member.space.set_tracker(Tracker { id: 5, tracks_reads: true });
    member.now_ms = 11;
    member.expire_all();
    assert_ne!(version(&member, 11), watched);
    let [Notice::Accesses(accesses)] = &member.notices[..] else { panic!("{:?}", member.notices) };
    assert_eq!(
        (&*accesses[0].key, accesses[0].is_change, accesses[0].tracker),
        (&b"h"[..], true, 0)
    );
}

#[test]
fn times_to_live_follow_the_hash() {
    let mut member = Member::default();
    member.call("hset h a 1 b 2 c 3");
    member.call("hpexpire h 100 fields 2 a b");
    member.call("hincrby h a 1");
    member.call("hset h b 3");
    for command in ["copy h copied", "rename h renamed", "copy copied moved", "move moved 1"] {
        member.call(command);
    }
    member.now_ms = 40;
    member.restart();
    for key in ["copied", "renamed"] {
        assert_eq!(member.read(&format!("hpttl {key} fields 3 a b c")), "60 -1 -1", "{key}");
    }
    member.now_ms = 101;
    member.expire_all();
    assert_eq!(member.space.expired_fields(), 3);
}

#[test]
fn dump_keeps_the_time_of_day_and_leaves_out_expired_fields() {
    let mut source = Member::default();
    source.entry(|space| space.set_time_of_day(1_000_000, 0));
    source.add_expiring(1, "1");
    source.call("hset h a 1 b 2");
    source.call("hpexpire h 500 fields 1 a");
    let Reply::Bulk(payload) = source.space.view(0, 11, 11, 0).call(&words("dump h")) else {
        panic!("a dump")
    };
    let restore = [words("restore h 0"), vec![Bytes::copy_from_slice(&payload)]].concat();
    let mut target = Member { now_ms: 5_000_000, ..Member::default() };
    target.entry(|space| space.set_time_of_day(1_000_100, 0));
    assert_eq!(target.entry(|space| space.work(0).call(&restore)), Reply::OK);
    assert_eq!(target.read("hpttl h fields 3 f0 a b"), "-2 400 -1");

    let mut old = Member::default();
    old.space.set_rules(Rules::Level2);
    assert!(flat(&old.entry(|space| space.work(0).call(&restore))).contains("Bad data format"));
}

#[test]
fn commands_are_unknown_below_level_3() {
    let mut member = Member::default();
    member.space.set_rules(Rules::Level2);
    member.call("hset h a 1");
    assert!(member.call("hexpire h 1 fields 1 a").contains("unknown command 'hexpire'"));
    let reply = member.call("eval return(redis.call('httl','h','fields',1,'a')) 0");
    assert!(reply.contains("Unknown Redis command called from script"), "{reply}");
}

/// Commands for the random test. `K` stands for a key, `F` for a field, `T` for a time to live, and `*` for hundreds of
/// fields with values, preceded by their number.
const SHAPES: &str = "hsetex K px T fields * | hsetex K px T fields * | hsetex K keepttl fields * \
    | hsetex K fnx px T fields 1 F 1 | hsetex K fxx fields 1 F 1 | hset K F 1 | hsetnx K F 1 | hincrby K F 1 \
    | hdel K F F | hgetdel K fields 2 F F | hgetex K px T fields 2 F F | hpersist K fields 1 F \
    | hpexpire K T fields 2 F F | hpexpire K T gt fields 1 F | hpttl K fields 2 F F | hlen K | hgetall K \
    | hscan K 0 count 9999 | hrandfield K 9999 | exists K | ttl K | pexpire K T | copy K K replace | rename K K \
    | set K 1 nx keepttl | del K";

fn random_command(random: &mut Rng) -> String {
    let shapes: Vec<&str> = SHAPES.split('|').collect();
    let shape = random.choice(shapes).unwrap();
    let word = |word: &str| match word {
        "K" => format!("h{}", random.u8(..3)),
        "F" => format!("f{}", random.u8(..8) * 25),
        "T" => random.u8(..40).to_string(),
        "*" => {
            let count = random.usize(1..600);
            (0..count).fold(count.to_string(), |all, number| format!("{all} f{number} 1"))
        }
        word => word.to_owned(),
    };
    shape.split_whitespace().map(word).collect::<Vec<_>>().join(" ")
}

/// Compares three members. The first removes expired fields only at the usual rate, so that many remain. The second is
/// like the first, but restarts. The third removes all expired fields before each command.
#[test]
#[ignore = "slow"]
fn replies_do_not_depend_on_when_fields_are_removed() {
    let seed = std::env::var("QUORATE_SEED").map_or(fastrand::u64(..), |it| it.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let mut members: [Member; 3] = Default::default();
    let mut now_ms = 1000;
    let mut with_backlog = 0;
    for number in 0..5000 {
        now_ms += random.u64(..4);
        members.iter_mut().for_each(|member| member.now_ms = now_ms);
        if random.u8(..20) == 0 {
            members[1].restart();
        }
        members[2].expire_all();
        let command = random_command(&mut random);
        let [lazy, restarted, eager] = members.each_mut().map(|member| member.call(&command));
        assert_eq!(lazy, restarted, "command {number}");
        let sorted = |reply: &str| {
            let mut words = words(reply);
            let is_unordered =
                ["hgetall", "hscan", "hrand"].iter().any(|it| command.starts_with(it));
            if is_unordered {
                words.sort_unstable();
            }
            words
        };
        assert_eq!(sorted(&lazy), sorted(&eager), "command {number}: {command}");
        with_backlog += usize::from(members[0].space.has_expired(now_ms));
    }
    assert!(members[0].disk == members[1].disk, "the records differ");
    assert_eq!(members[0].space.encoded_metadata(), members[1].space.encoded_metadata());
    assert!(with_backlog > 50, "{with_backlog}");
}
