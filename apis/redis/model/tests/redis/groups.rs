//! A consumer group with many consumers and entries is stored in parts, and is the same after a restart.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_data_model::Slot;
use quorate_redis::reply::Reply;
use quorate_redis::{Garbage, Keyspace, Loader, Notice};

use crate::entry::BeginEntry as _;

/// Too many entries to fit into the key's own record.
const MANY: usize = 500;

#[derive(Default)]
struct Disk {
    space: Keyspace,
    records: BTreeMap<Slot, Vec<u8>>,
}

fn words(line: &str) -> Vec<Bytes> {
    line.split(' ').map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Disk {
    fn call(&mut self, line: &str) -> Reply {
        let words = words(line);
        self.space.begin_entry(1_000_000, 7, false);
        let reply = self.space.work(0).call(&words);
        let (journal, _) = self.space.finish();
        self.records.extend(journal.added);
        let garbage = self.space.take_garbage().into_iter().flat_map(Garbage::records);
        for (slot, len) in journal.removed.into_iter().chain(journal.orphaned).chain(garbage) {
            if let Some(record) = self.records.remove(&slot) {
                assert_eq!(record.len(), len as usize);
            }
        }
        reply
    }

    fn restart(&mut self) {
        let (space, stale) = Loader::load(&self.space.encoded_metadata(), &self.records).unwrap();
        assert!(stale.is_empty(), "nothing is left behind: {stale:?}");
        assert_eq!(space.bytes(), self.space.bytes());
        self.space = space;
    }
}

#[test]
fn large_groups_are_stored_in_parts_and_reloaded() {
    let mut disk = Disk::default();
    disk.call("xgroup create s g 0 mkstream");
    for number in 1..=MANY {
        disk.call(&format!("xadd s {number}-0 field value"));
        disk.call(&format!("xreadgroup group g consumer-{number} count 1 streams s >"));
    }
    let full = disk.call("xinfo stream s full count 0");
    let longest = disk.records.values().map(Vec::len).max().unwrap();
    assert!(longest < 10_000, "{longest} bytes are written for each entry that is read");
    disk.restart();
    assert_eq!(disk.call("xinfo stream s full count 0"), full);
    // Loaded data can be changed like new data.
    for number in 1..=MANY {
        assert_eq!(disk.call(&format!("xack s g {number}-0")), Reply::Integer(1));
        disk.call(&format!("xgroup delconsumer s g consumer-{number}"));
    }
    disk.restart();
    disk.call("xgroup destroy s g");
    disk.restart();
    disk.call("del s");
    assert!(disk.records.is_empty(), "{:?}", disk.records);
}

/// Regression: the stream's record, which is rewritten on every change, grew by up to 8 KB per consumer group.
#[test]
fn consumers_of_many_groups_have_their_own_records() {
    let mut disk = Disk::default();
    let consumer = "c".repeat(2000);
    for number in 1..=100 {
        disk.call(&format!("xadd s {number}-0 field value"));
        disk.call(&format!("xgroup create s {number} 0"));
        disk.call(&format!("xreadgroup group {number} {consumer} streams s >"));
        if number % 9 == 0 {
            disk.restart();
        }
    }
    let full = disk.call("xinfo stream s full count 0");
    let longest = disk.records.values().map(Vec::len).max().unwrap();
    assert!(longest < 10_000, "{longest} bytes are written for each change");
    disk.restart();
    assert_eq!(disk.call("xinfo stream s full count 0"), full);
    for number in 1..=100 {
        let pending = disk.call(&format!("xgroup delconsumer s {number} {consumer}"));
        assert_eq!(pending, Reply::Integer(number));
    }
    disk.restart();
    disk.call("del s");
    assert!(disk.records.is_empty(), "{:?}", disk.records);
}

#[test]
fn idle_times_increase_without_writes() {
    let mut disk = Disk::default();
    for line in
        ["xgroup create s g 0 mkstream", "xadd s 1-0 f v", "xreadgroup group g c streams s >"]
    {
        disk.call(line);
    }
    let later = disk.space.view(0, 1_000_000, 1_004_000, 0);
    let pending = |line: &str| match later.call(&words(line)) {
        Reply::Array(found) => found.len(),
        other => panic!("{other:?}"),
    };
    assert_eq!(pending("xpending s g idle 4000 - + 10"), 1);
    assert_eq!(pending("xpending s g idle 4001 - + 10"), 0);
    assert_eq!(later.call(&words("object idletime s")), Reply::Integer(4));
}

/// Regression: clients blocked on a consumer group waited forever once its stream was renamed or moved to another
/// database.
#[test]
fn blocked_consumers_are_woken_when_their_stream_is_gone() {
    for command in ["del s", "rename s t", "renamenx s t", "move s 1", "set s text"] {
        let mut disk = Disk::default();
        disk.call("xgroup create s g 0 mkstream");
        disk.space.begin_entry(1_000_000, 7, false);
        disk.space.work(0).call(&words(command));
        let woken = Notice::Ready { database: 0, key: (&b"s"[..]).into(), is_for_all: true };
        assert!(disk.space.finish().1.contains(&woken), "{command}");
    }
}

#[test]
fn blocked_clients_are_woken_by_a_flush() {
    let mut disk = Disk::default();
    disk.call("xgroup create s g 0 mkstream");
    disk.space.begin_entry(1_000_000, 7, false);
    disk.space.work(0).call(&words("flushall"));
    assert!(disk.space.finish().1.contains(&Notice::Swapped));
}
