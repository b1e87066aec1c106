//! Deleting scattered elements of a long list or stream writes few bytes, and the elements stay deleted.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_data_model::Slot;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, Loader, Rules};

use crate::entry::BeginEntry as _;

/// The number of elements: enough for about eighty rows, each with its own record.
const MANY: usize = 10_000;

/// A keyspace with its records. Outdated records are kept, as they are on a member while a snapshot is being read.
#[derive(Default)]
struct Disk {
    space: Keyspace,
    records: BTreeMap<Slot, Vec<u8>>,
}

impl Disk {
    /// Executes commands in one log entry, and returns the last reply with the size of the written records.
    fn call(&mut self, lines: &[String]) -> (Reply, usize) {
        self.space.begin_entry(1_000_000, 7, true);
        let mut reply = Reply::Null;
        for line in lines {
            let words = line.split(' ').map(|word| Bytes::from(word.to_owned()));
            reply = self.space.work(0).call(&words.collect::<Vec<_>>());
        }
        let (journal, _) = self.space.finish();
        let bytes = journal.added.iter().map(|(_, record)| record.len()).sum();
        self.records.extend(journal.added);
        (reply, bytes)
    }

    /// All elements.
    fn contents(&mut self) -> [Reply; 3] {
        let lines = ["xrange stream - +", "lrange list 0 -1", "xinfo stream stream"];
        lines.map(|line| self.call(&[line.to_owned()]).0)
    }

    /// The keyspace after a restart.
    fn reloaded(&self) -> Disk {
        let mut space = Loader::load(&self.space.encoded_metadata(), &self.records).unwrap().0;
        space.set_rules(self.space.rules());
        Disk { space, records: self.records.clone() }
    }

    /// The size of the records that are not outdated.
    fn valid_bytes(&self) -> usize {
        let (_, outdated) = Loader::load(&self.space.encoded_metadata(), &self.records).unwrap();
        let outdated: usize = outdated.iter().map(|(_, len)| *len as usize).sum();
        self.records.values().map(Vec::len).sum::<usize>() - outdated
    }
}

fn filled(rules: Rules) -> Disk {
    let mut disk = Disk::default();
    disk.space.set_rules(rules);
    let entries = (1..=MANY).map(|number| format!("xadd stream {number}-0 field value"));
    disk.call(&entries.collect::<Vec<_>>());
    let elements: String = (0..MANY).map(|number| format!(" {}", number % 100)).collect();
    disk.call(&[format!("rpush list{elements}")]);
    disk
}

/// Regression: deleting 1,000 of a million entries wrote 4 MB on each member.
#[test]
fn scattered_deletions_write_few_bytes() {
    let ids: String = (1..=MANY).step_by(100).map(|number| format!(" {number}-0")).collect();
    let commands = [format!("xdel stream{ids}"), "lrem list 0 7".to_owned()];
    let written = |rules| {
        let mut disk = filled(rules);
        commands.each_ref().map(|command| {
            let (reply, bytes) = disk.call(std::slice::from_ref(command));
            assert_eq!(reply, Reply::Integer(100));
            bytes
        })
    };
    let written_whole = written(Rules::Level1);
    assert!(written_whole.iter().all(|bytes| *bytes > 2 * MANY), "{written_whole:?}");
    let written = written(Rules::default());
    assert!(written.iter().all(|bytes| *bytes < 3000), "{written:?}");
}

#[test]
#[ignore = "slow"]
fn deleted_elements_stay_deleted_after_a_restart() {
    let mut disk = filled(Rules::default());
    let mut random = fastrand::Rng::with_seed(5);
    for round in 0..30 {
        let ids: String = (0..300).map(|_| format!(" {}-0", random.usize(1..=MANY))).collect();
        let count = random.i32(-60..60);
        let other = match round % 6 {
            0 => format!("xadd stream {}-0 field value", MANY + round + 1),
            1 => "lpop list 150".to_owned(),
            2 => "rpop list 150".to_owned(),
            3 => format!("linsert list before {} new", random.u8(..100)),
            4 => format!("xtrim stream maxlen {}", MANY - 300 * round),
            _ => "lset list 1000 changed".to_owned(),
        };
        let lrem = format!("lrem list {count} {}", random.u8(..100));
        let mut reloaded = disk.reloaded();
        for lines in [&[format!("xdel stream{ids}"), lrem][..], &[other]] {
            assert_eq!(reloaded.call(lines), disk.call(lines));
        }
        // The metadata contains a checksum of all records.
        assert_eq!(reloaded.space.encoded_metadata(), disk.space.encoded_metadata());
        assert!(disk.reloaded().contents() == disk.contents(), "in round {round}");
    }
}

/// Regression: a large deleted element stayed on disk until half of the elements in its row had been deleted, too.
#[test]
fn large_deleted_elements_leave_the_disk() {
    const LARGE: usize = 100_000;
    let mut disk = Disk::default();
    for number in 1..=20 {
        let small = (1..50).map(|at| format!("xadd stream {number}-{at} field small"));
        let large = format!("xadd stream {number}-50 field {}", "x".repeat(LARGE));
        disk.call(&small.chain([large]).collect::<Vec<_>>());
    }
    assert!(disk.valid_bytes() > 20 * LARGE);
    let ids: String = (1..=20).map(|number| format!(" {number}-50")).collect();
    assert_eq!(disk.call(&[format!("xdel stream{ids}")]).0, Reply::Integer(20));
    let bytes = disk.valid_bytes();
    assert!(bytes < LARGE, "{bytes} bytes for {} small entries", 20 * 49);
}
