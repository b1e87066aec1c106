//! Tests of a store on a small disk, of scattered removals, and of damage that a running store finds.

use std::ops::{ControlFlow, Range};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use std::{fs, thread};

use quorate_space::Volume;
use tempfile::TempDir;

use super::pack::leaf_reads;
use super::tests::{files_below, lazy};
use super::usage::disk_bytes;
use super::{SledBackend, SledOptions};
use crate::{Backend, Batch};

const MIB: u64 = 1 << 20;

/// The size of a value, and the number of values in a MiB.
const VALUE_BYTES: usize = 512;
const PER_MIB: u64 = 2048;

/// A directory with a size limit. Writes never fail, but the directory records whether the limit was ever exceeded.
struct SmallDisk {
    dir: TempDir,
    volume: Arc<Volume>,
    size: Arc<AtomicU64>,
    excess: Arc<AtomicU64>,
}

impl SmallDisk {
    fn new() -> SmallDisk {
        let dir = tempfile::tempdir().unwrap();
        let size = Arc::new(AtomicU64::new(512 * MIB));
        let excess = Arc::<AtomicU64>::default();
        let (path, limit, seen) = (dir.path().to_owned(), Arc::clone(&size), Arc::clone(&excess));
        let volume = Volume::new(4 * MIB, move || {
            let (limit, used) = (limit.load(SeqCst), disk_bytes(&path)?);
            seen.fetch_max(used.saturating_sub(limit), SeqCst);
            Ok(limit.saturating_sub(used))
        });
        SmallDisk { dir, volume, size, excess }
    }

    fn open(&self) -> SledBackend {
        let volume = Some(Arc::clone(&self.volume));
        // Flush often, so that merged files are deleted without a caller asking for a flush.
        let flush_interval = Duration::from_millis(10);
        let options = SledOptions {
            volume,
            flush_interval,
            segment_bytes: MIB,
            low_space_bytes: u64::MAX,
            ..lazy()
        };
        SledBackend::open(self.dir.path(), options).unwrap()
    }

    fn used_bytes(&self) -> u64 {
        disk_bytes(self.dir.path()).unwrap()
    }

    fn leave(&self, bytes: u64) {
        self.size.store(self.used_bytes() + bytes, SeqCst);
        self.volume.measure();
    }

    fn wait_paused(&self) {
        while !self.volume.is_paused() {
            thread::yield_now();
        }
    }

    fn assert_never_exceeded(&self) {
        assert_eq!(self.excess.load(SeqCst), 0);
    }
}

/// A key that is stored in sled if `prefix` is `r`, an append-only key if it is `k`, and that of a long value if it is
/// `v`.
fn key(prefix: u8, number: u64) -> Vec<u8> {
    [&[prefix][..], &number.to_be_bytes(), &[0; 4]].concat()
}

fn puts(prefix: u8, numbers: Range<u64>) -> Batch {
    let mut batch = Batch::default();
    for number in numbers {
        let mut value = vec![0; VALUE_BYTES];
        fastrand::Rng::with_seed(number).fill(&mut value);
        batch.put(key(prefix, number), value);
    }
    batch
}

fn removals(prefix: u8, numbers: impl Iterator<Item = u64>) -> Batch {
    let mut batch = Batch::default();
    numbers.for_each(|number| batch.remove(key(prefix, number)));
    batch
}

fn count(store: &SledBackend, prefix: u8) -> u64 {
    let mut count = 0;
    let mut visit = |_: &[u8], _: &[u8]| {
        count += 1;
        ControlFlow::Continue(())
    };
    store.scan(&[prefix], &[prefix + 1], &mut visit).unwrap();
    count
}

/// Regression: all merges ran at once, and filled the disk before a flush deleted the first old file.
#[test]
#[ignore = "slow"]
fn removals_return_space_on_a_full_disk() {
    const PAIRS: u64 = 10 * PER_MIB;
    for (prefix, tenths) in b"kv".iter().flat_map(|&it| [(it, 2), (it, 6), (it, 10)]) {
        let disk = SmallDisk::new();
        let store = disk.open();
        store.commit(puts(prefix, 0..PAIRS)).unwrap();
        store.checkpoint().unwrap();
        let full = disk.used_bytes();
        disk.leave(2 * MIB + MIB / 4);
        store.commit(removals(prefix, (0..PAIRS).filter(|number| number % 10 < tenths))).unwrap();
        store.checkpoint().unwrap();
        // Wait for the writer, which keeps freeing space without further calls.
        while disk.used_bytes() > full - full * tenths / 20 {
            thread::yield_now();
        }
        drop(store);
        assert_eq!(count(&disk.open(), prefix), PAIRS - PAIRS * tenths / 10);
        disk.assert_never_exceeded();
    }
}

#[test]
fn merge_that_does_not_fit_is_postponed() {
    for prefix in *b"kv" {
        let disk = SmallDisk::new();
        let store = disk.open();
        store.commit(puts(prefix, 0..4 * PER_MIB)).unwrap();
        store.checkpoint().unwrap();
        let full = disk.used_bytes();
        disk.leave(MIB);
        store.commit(removals(prefix, (0..4 * PER_MIB).step_by(2))).unwrap();
        store.reclaim().unwrap();
        assert!(disk.used_bytes() >= full - MIB / 4);
        disk.leave(2 * MIB);
        store.reclaim().unwrap();
        assert!(disk.used_bytes() < full - MIB);
        disk.assert_never_exceeded();
    }
}

/// Regression: a commit that did not fit on the disk made the store fail, and fail again after each restart.
#[test]
fn commit_that_does_not_fit_waits_for_space() {
    for prefix in *b"krv" {
        let disk = SmallDisk::new();
        let store = disk.open();
        disk.leave(2 * MIB);
        store.commit(puts(prefix, 0..3 * PER_MIB)).unwrap();
        disk.wait_paused();
        assert_eq!((store.backlog_bytes(), disk.volume.available_bytes()), (0, 0));
        disk.leave(16 * MIB);
        store.checkpoint().unwrap();
        assert!(!disk.volume.is_low());
        assert_eq!(count(&store, prefix), 3 * PER_MIB);
        disk.assert_never_exceeded();
    }
}

#[test]
fn commit_that_does_not_fit_can_be_undone() {
    for prefix in *b"krv" {
        let disk = SmallDisk::new();
        let store = disk.open();
        disk.leave(2 * MIB);
        store.commit(puts(prefix, 0..3 * PER_MIB)).unwrap();
        disk.wait_paused();
        store.commit(removals(prefix, 10..3 * PER_MIB)).unwrap();
        store.checkpoint().unwrap();
        drop(store);
        assert_eq!(count(&disk.open(), prefix), 10);
        disk.assert_never_exceeded();
    }
}

#[test]
fn stopping_does_not_wait_for_space() {
    let disk = SmallDisk::new();
    let store = disk.open();
    disk.leave(0);
    store.commit(puts(b'r', 0..1)).unwrap();
    disk.wait_paused();
    disk.volume.close();
    assert_eq!(store.checkpoint().unwrap_err().source.kind(), std::io::ErrorKind::StorageFull);
}

/// Regression: unfinished merges filled the disk, and were removed only after sled had been opened.
#[test]
fn open_removes_unfinished_files_first_and_waits_for_space() {
    let disk = SmallDisk::new();
    disk.open().commit(puts(b'k', 0..10)).unwrap();
    let unfinished = disk.dir.path().join("rows/00000000000000ff.tmp");
    fs::write(&unfinished, vec![1; 2 * MIB as usize]).unwrap();
    disk.leave(0);
    assert_eq!(count(&disk.open(), b'k'), 10);
    assert!(!unfinished.exists());
    disk.leave(0);
    thread::scope(|scope| {
        let opened = scope.spawn(|| count(&disk.open(), b'k'));
        disk.wait_paused();
        disk.leave(4 * MIB);
        assert_eq!(opened.join().unwrap(), 10);
    });
}

/// Regression: only puts triggered flushes and reopens, so every leaf that a removal had changed stayed in memory.
#[test]
fn scattered_removals_do_not_accumulate_leaves() {
    const PAIRS: u64 = 8 * PER_MIB;
    let dir = tempfile::tempdir().unwrap();
    SledBackend::open(dir.path(), lazy()).unwrap().commit(puts(b'r', 0..PAIRS)).unwrap();
    let options = SledOptions { flush_bytes_max: 256 * 1024, reopen_bytes: 256 * 1024, ..lazy() };
    let store = SledBackend::open(dir.path(), options).unwrap();
    for number in (0..PAIRS).step_by(128) {
        store.commit(removals(b'r', number..number + 1)).unwrap();
        store.wait_applied().unwrap();
        // Every leaf that sled has read since it was last opened is still in memory.
        let leaves = store.shared.handles.with(|database| Ok(leaf_reads(database))).unwrap();
        assert!(leaves <= 32, "{leaves} leaves after removing {number}");
    }
}

fn flip_a_bit(dir: &Path) {
    let first = files_below(&dir.join("rows")).remove(0);
    let mut bytes = fs::read(&first).unwrap();
    bytes[100] ^= 1;
    fs::write(&first, bytes).unwrap();
}

/// Regression: only the reader got an error, and the damage was not reported anywhere else.
#[test]
fn damaged_segment_is_reported_and_the_rest_keeps_working() {
    for is_found_by_merge in [false, true] {
        let disk = SmallDisk::new();
        let store = disk.open();
        store.commit(puts(b'k', 0..3 * PER_MIB)).unwrap();
        store.checkpoint().unwrap();
        flip_a_bit(disk.dir.path());
        assert!(!store.is_damaged());
        if is_found_by_merge {
            store.commit(removals(b'k', 0..3 * PER_MIB - 1)).unwrap();
            store.reclaim().unwrap();
        } else {
            store.get(&key(b'k', 0)).unwrap_err();
        }
        assert!(store.is_damaged());
        store.commit(puts(b'r', 0..1)).unwrap();
        store.checkpoint().unwrap();
        assert!(store.get(&key(b'k', 3 * PER_MIB - 1)).unwrap().is_some());
    }
}
