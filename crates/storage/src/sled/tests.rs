//! Crash tests: kills, power loss and damaged files. They all accept only two outcomes. Either the store contains
//! exactly the commits `1..=n`, where `n` is at least the last checkpoint, or the store reports that it cannot be read.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use super::pack::leaf_lookups;
use super::usage::disk_bytes;
use super::{SledBackend, SledOptions, segments, values};
use crate::tests::{append_only_key, seed, value_key};
use crate::{Backend, Batch, StorageError};

/// Number of live revisions.
const LIVE: u64 = 3_000;

/// Number of times the child is killed; `QUORATE_KILLS` overrides it.
fn kills() -> usize {
    std::env::var("QUORATE_KILLS").ok().and_then(|text| text.parse().ok()).unwrap_or(12)
}

/// Options for frequent flushes and reopens, so that the process is likely to be killed during one of them. Each flush
/// punches holes.
pub(super) fn eager() -> SledOptions {
    SledOptions {
        flush_writes_max: 700,
        reopen_bytes: 300_000,
        segment_bytes: 50_000,
        low_space_bytes: u64::MAX,
        ..SledOptions::default()
    }
}

/// Options without flushes between checkpoints, and without holes.
pub(super) fn lazy() -> SledOptions {
    let flush_interval = std::time::Duration::from_secs(3600);
    SledOptions { flush_interval, low_space_bytes: 0, ..SledOptions::default() }
}

fn key(commit: u64) -> Vec<u8> {
    [b"r".as_slice(), &commit.to_be_bytes()].concat()
}

fn value(commit: u64) -> Vec<u8> {
    let length = commit as usize * 37 % 400 + if commit.is_multiple_of(997) { 100_000 } else { 0 };
    let mut value = commit.to_be_bytes().repeat(length.div_ceil(8));
    value.truncate(length);
    value
}

/// Whether revision `n` is never removed. The neighbouring revisions are removed, so its leaf becomes sparse.
fn is_kept(n: u64) -> bool {
    n.is_multiple_of(40)
}

/// Value of the append-only pair of commit `n`.
fn short_value(commit: u64) -> Vec<u8> {
    value(commit)[..commit as usize * 37 % 100].to_vec()
}

/// The append-only pairs of `commits`, in key order.
fn append_only_pairs(commits: impl Iterator<Item = u64>) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut pairs: Vec<_> = commits.map(|n| (append_only_key(n), short_value(n))).collect();
    pairs.sort();
    pairs
}

/// Builds commit `n`, which adds revision `n`, removes an old revision, and updates the counter. It adds and removes
/// append-only pairs and long values in the same way.
pub(super) fn numbered(n: u64) -> Batch {
    let mut batch = Batch::default();
    batch.put(key(n), value(n));
    batch.put(append_only_key(n), short_value(n));
    batch.put(value_key(n), short_value(n));
    if n > LIVE && !is_kept(n - LIVE) {
        batch.remove(key(n - LIVE));
        batch.remove(append_only_key(n - LIVE));
        batch.remove(value_key(n - LIVE));
    }
    batch.put("mcount", n.to_be_bytes().to_vec());
    batch
}

/// Returns the number of commits in the store, after checking that its content is exactly the result of these commits.
pub(super) fn checked_count(store: &SledBackend) -> Result<u64, StorageError> {
    let count = store.get(b"mcount")?;
    let count = count.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()));
    let oldest = count.saturating_sub(LIVE) + 1;
    let all = (1..=count).filter(|n| *n >= oldest || is_kept(*n));
    let mut expected = all.clone();
    let mut visit = |found: &[u8], stored: &[u8]| {
        let expected = expected.next().expect("the store has extra records");
        assert_eq!(found, key(expected), "of {count} commits");
        assert_eq!(stored, value(expected), "of commit {expected}");
        ControlFlow::Continue(())
    };
    store.scan(b"r", b"s", &mut visit)?;
    assert_eq!(expected.next(), None, "the last commits are missing");
    let mut pairs = Vec::new();
    store.scan(segments::FIRST, segments::END, &mut |key, value| {
        pairs.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    })?;
    assert!(pairs == append_only_pairs(all.clone()), "of {count} commits");
    let mut expected = all.map(|n| (value_key(n), short_value(n)));
    store.scan(values::FIRST, values::END, &mut |key, value| {
        assert_eq!(Some((key.to_vec(), value.to_vec())), expected.next(), "of {count} commits");
        ControlFlow::Continue(())
    })?;
    assert_eq!(expected.next(), None, "long values are missing");
    Ok(count)
}

pub(super) fn open_and_count(dir: &Path) -> Result<u64, StorageError> {
    checked_count(&SledBackend::open(dir, lazy())?)
}

/// A scan must stop at the end of its range, although sled's own iterators read all leaves after that end.
#[test]
fn scan_reads_no_leaf_after_its_end() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), lazy()).unwrap();
    (1..=10_000).for_each(|n| {
        let mut batch = Batch::default();
        batch.put(key(n), value(n));
        store.commit(batch).unwrap();
    });
    store.checkpoint().unwrap();
    let visits = || store.shared.handles.with(|database| Ok(leaf_lookups(database))).unwrap();
    let scanned = |start: &[u8], end: &[u8]| {
        let mut pairs = 0;
        let before = visits();
        let mut visit = |_: &[u8], _: &[u8]| {
            pairs += 1;
            ControlFlow::Continue(())
        };
        store.scan(start, end, &mut visit).unwrap();
        (pairs, visits() - before)
    };
    let (pairs, leaves) = scanned(b"a", b"b");
    assert_eq!(pairs, 0);
    assert!(leaves <= 2, "an empty scan looked at {leaves} leaves");
    let (pairs, leaves) = scanned(&key(100), &key(110));
    assert_eq!(pairs, 10);
    assert!(leaves <= 4, "a scan of 10 records looked at {leaves} leaves");
}

/// This is not a real test, but the child process that `kill_leaves_an_exact_prefix` kills.
#[test]
fn crash_child() {
    let Some(dir) = std::env::var_os("QUORATE_CRASH_DIR") else { return };
    let store = SledBackend::open(PathBuf::from(dir), eager()).unwrap();
    let mut count = checked_count(&store).unwrap();
    loop {
        for _ in 0..500 {
            count += 1;
            store.commit(numbered(count)).unwrap();
        }
        store.checkpoint().unwrap();
        writeln!(std::io::stdout(), "checkpoint {count}").unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn kill_leaves_an_exact_prefix() {
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let mut last_checkpoint = 0;
    for _ in 0..kills() {
        let mut child = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "sled::tests::crash_child", "--nocapture"])
            .env("QUORATE_CRASH_DIR", dir.path())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let lines = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut checkpoints = lines.filter_map(|line| {
            line.unwrap().split_once("checkpoint ").and_then(|(_, count)| count.parse().ok())
        });
        for _ in 0..random.usize(1..12) {
            last_checkpoint = checkpoints.next().expect("the child runs until it is killed");
        }
        // Kill at a random point between checkpoints.
        std::thread::sleep(std::time::Duration::from_micros(random.u64(0..20_000)));
        child.kill().unwrap();
        child.wait().unwrap();
        last_checkpoint = checkpoints.last().unwrap_or(last_checkpoint);
        let count = open_and_count(dir.path()).unwrap();
        assert!(count >= last_checkpoint, "{count} is behind the checkpoint {last_checkpoint}");
    }
}

/// Creates or extends a closed store with the numbered `commits`.
fn build(dir: &Path, commits: std::ops::RangeInclusive<u64>) {
    let store = SledBackend::open(dir, lazy()).unwrap();
    commits.for_each(|n| store.commit(numbered(n)).unwrap());
    store.checkpoint().unwrap();
}

pub(super) fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() { files.extend(files_below(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

fn copy(from: &Path, to: &Path) {
    for file in files_below(from) {
        let target = to.join(file.strip_prefix(from).unwrap());
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::copy(&file, target).unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn damaged_file_is_detected_or_harmless() {
    let original = tempfile::tempdir().unwrap();
    build(original.path(), 1..=5_000);
    build(original.path(), 5_001..=6_000);
    let mut found = 0;
    for file in files_below(original.path()) {
        let bytes = fs::read(&file).unwrap();
        let name = file.strip_prefix(original.path()).unwrap();
        let mut damaged = vec![None];
        if !bytes.is_empty() {
            damaged.push(Some(bytes[..bytes.len() / 2].to_vec()));
            damaged.push(Some(Vec::new()));
            for at in [0, bytes.len() / 2, bytes.len() - 1] {
                let mut flipped = bytes.clone();
                flipped[at] ^= 4;
                damaged.push(Some(flipped));
            }
        }
        for (kind, content) in damaged.into_iter().enumerate() {
            let dir = tempfile::tempdir().unwrap();
            copy(original.path(), dir.path());
            match &content {
                Some(content) => fs::write(dir.path().join(name), content).unwrap(),
                None => fs::remove_file(dir.path().join(name)).unwrap(),
            }
            match open_and_count(dir.path()) {
                Ok(count) => assert_eq!(count, 6_000, "{} with damage {kind}", name.display()),
                Err(error) => {
                    assert!(error.to_string().contains(dir.path().to_str().unwrap()), "{error}");
                    found += 1;
                }
            }
        }
    }
    assert!(found > 10, "only {found} damaged files were detected");
}

/// When sled is closed, it flushes once more. If an earlier read has failed, that flush fails and sled aborts the
/// process. One read that can fail is that of the last sequence number, when the store is opened.
#[test]
#[ignore = "slow"]
fn damage_found_during_open_does_not_abort() {
    let original = tempfile::tempdir().unwrap();
    build(original.path(), 1..=4_000);
    for n in 1..10 {
        build(original.path(), 4_000 + 30 * n - 29..=4_000 + 30 * n);
    }
    let mut found = 0;
    for file in files_below(&original.path().join("sled/slabs")) {
        let bytes = fs::read(&file).unwrap();
        let name = file.strip_prefix(original.path()).unwrap();
        for half in [0..bytes.len() / 2, bytes.len() / 2..bytes.len()] {
            let mut flipped = bytes.clone();
            flipped[half].iter_mut().for_each(|byte| *byte ^= 4);
            let dir = tempfile::tempdir().unwrap();
            copy(original.path(), dir.path());
            fs::write(dir.path().join(name), flipped).unwrap();
            match open_and_count(dir.path()) {
                Ok(count) => assert_eq!(count, 4_270, "{} is damaged", name.display()),
                Err(error) => {
                    assert!(error.to_string().contains(dir.path().to_str().unwrap()), "{error}");
                    found += 1;
                }
            }
        }
    }
    assert!(found > 0, "no damage was detected");
}

/// While another thread starts a child process, the child briefly holds copies of this process's file locks.
/// Regression: a reopen at that moment failed. The writer exited, and unflushed commits were lost although the store
/// was closed cleanly.
#[test]
fn open_waits_for_a_briefly_held_lock() {
    let dir = tempfile::tempdir().unwrap();
    build(dir.path(), 1..=10);
    let database = fs::File::open(dir.path().join("sled")).unwrap();
    // Use the blocking call: a child process of another test may hold the lock at this moment.
    database.lock().unwrap();
    let (sender, opened) = std::sync::mpsc::channel();
    std::thread::scope(|scope| {
        scope.spawn(|| sender.send(open_and_count(dir.path())).unwrap());
        let early = opened.recv_timeout(std::time::Duration::from_millis(300));
        assert!(early.is_err(), "opened although the lock was held: {early:?}");
        database.unlock().unwrap();
        assert_eq!(opened.recv().unwrap().unwrap(), 10);
    });
}

/// A flush writes leaves, syncs them, appends to the metadata log and syncs the log. Before the second sync, any subset
/// of the written pages may be on disk, and the store must still open with the previous state. Some of these pages lie
/// in holes that were punched after earlier flushes.
#[test]
#[ignore = "slow"]
fn power_loss_during_a_flush_is_atomic() {
    let mut random = fastrand::Rng::with_seed(seed());
    let before = tempfile::tempdir().unwrap();
    let after = tempfile::tempdir().unwrap();
    let store = SledBackend::open(after.path(), eager()).unwrap();
    for n in 1..=4_000 {
        store.commit(numbered(n)).unwrap();
    }
    drop(store);
    let store = SledBackend::open(after.path(), lazy()).unwrap();
    copy(after.path(), before.path());
    for n in 4_001..=4_800 {
        store.commit(numbered(n)).unwrap();
    }
    store.checkpoint().unwrap();
    for round in 0..20 {
        let dir = tempfile::tempdir().unwrap();
        copy(before.path(), dir.path());
        let log_too = round % 2 == 1;
        for file in files_below(after.path()) {
            let name = file.strip_prefix(after.path()).unwrap();
            let old = fs::read(before.path().join(name));
            let new = fs::read(&file).unwrap();
            let mut mixed = old.unwrap_or_default();
            if ["sled/slabs", "rows", "values"].iter().any(|dir| name.starts_with(dir)) {
                mix_pages(&mut mixed, &new, || log_too || random.bool());
            } else if name.starts_with("sled/metadata") && log_too && new.len() > mixed.len() {
                let cut = random.usize(mixed.len()..=new.len());
                mixed.extend_from_slice(&new[mixed.len()..cut]);
                mixed.resize(random.usize(cut..=new.len()), 0); // The new length was written before the data.
            } else {
                continue;
            }
            fs::write(dir.path().join(name), mixed).unwrap();
        }
        let count = open_and_count(dir.path()).unwrap();
        assert!(count == 4_000 || (log_too && count == 4_800), "round {round}: {count}");
    }
}

fn mix_pages(mixed: &mut Vec<u8>, new: &[u8], mut take_new: impl FnMut() -> bool) {
    for (page, content) in new.chunks(4096).enumerate() {
        if take_new() {
            let at = page * 4096;
            mixed.resize(mixed.len().max(at + content.len()), 0);
            mixed[at..at + content.len()].copy_from_slice(content);
        }
    }
}

/// Regression: deletions used up the last space of a nearly full disk, and the member could not start again.
#[test]
fn removals_return_disk_space() {
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), eager()).unwrap();
    let chunk = |n: u32| [b"r".as_slice(), &n.to_be_bytes()].concat();
    for record in 0..150 {
        let mut batch = Batch::default();
        for n in 0..200 {
            let value: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(512).collect();
            batch.put(chunk(record * 200 + n), value);
        }
        store.commit(batch).unwrap();
    }
    store.checkpoint().unwrap();
    let full = disk_bytes(dir.path()).unwrap();
    for record in (0..150).step_by(3) {
        let mut batch = Batch::default();
        (0..200).for_each(|n| batch.remove(chunk(record * 200 + n)));
        store.commit(batch).unwrap();
        store.checkpoint().unwrap();
        let bytes = disk_bytes(dir.path()).unwrap();
        assert!(bytes < full + full / 20, "{bytes} instead of {full} bytes");
    }
    let bytes = disk_bytes(dir.path()).unwrap();
    assert!(bytes < full * 4 / 5, "{bytes} of {full} bytes are left");
}

/// Regression: a flush that copied all leaves doubled the reported size until the next flush, which raised the NOSPACE
/// alarm.
#[test]
fn free_slots_do_not_count_towards_the_size() {
    const KEYS: u64 = 300;
    const VALUE_BYTES: u64 = 20_000;
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), lazy()).unwrap();
    // The slot of a large leaf is up to 50 % larger than the leaf.
    let is_size_of = |keys: u64, size: u64| {
        let bytes = keys * VALUE_BYTES;
        assert!((bytes..bytes * 5 / 3).contains(&size), "{size} bytes for {keys} keys");
    };
    for _ in 0..4 {
        for n in 0..KEYS {
            let mut value = vec![0; VALUE_BYTES as usize];
            random.fill(&mut value);
            let mut batch = Batch::default();
            batch.put(key(n), value);
            store.commit(batch).unwrap();
        }
        store.checkpoint().unwrap();
        is_size_of(KEYS, store.size_bytes());
    }
    let mut batch = Batch::default();
    (KEYS / 3..KEYS).for_each(|n| batch.remove(key(n)));
    store.commit(batch).unwrap();
    store.reclaim().unwrap();
    is_size_of(KEYS / 3, store.size_bytes());
    drop(store);
    is_size_of(KEYS / 3, SledBackend::open(dir.path(), lazy()).unwrap().size_bytes());
}

/// A flush may free a slot that a reader has just looked up. No hole may be punched in that slot until the reader is
/// done.
#[test]
fn readers_never_see_a_hole() {
    const KEYS: u64 = 4_000;
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), SledOptions { cache_bytes: 0, ..eager() }).unwrap();
    (1..=KEYS).for_each(|n| store.commit(numbered(n)).unwrap());
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for seed in 0..2 {
            let mut random = fastrand::Rng::with_seed(seed);
            let (store, is_done) = (&store, &is_done);
            scope.spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    let n = random.u64(KEYS - LIVE + 1..=KEYS);
                    assert_eq!(store.get(&key(n)).unwrap().unwrap(), value(n));
                }
            });
        }
        for _ in 0..20 {
            let mut batch = Batch::default();
            for _ in 0..20 {
                let n = random.u64(KEYS - LIVE + 1..=KEYS);
                batch.put(key(n), value(n));
            }
            store.commit(batch).unwrap();
            store.checkpoint().unwrap();
        }
        is_done.store(true, Ordering::Relaxed);
    });
}

#[test]
fn read_error_is_permanent_and_close_does_not_hang() {
    let dir = tempfile::tempdir().unwrap();
    build(dir.path(), 1..=1_000);
    let store = SledBackend::open(dir.path(), lazy()).unwrap();
    for file in files_below(&dir.path().join("sled/slabs")) {
        fs::write(file, b"").unwrap();
    }
    assert!(store.get(&key(500)).is_err());
    assert!(store.get(&key(500)).is_err());
    assert!(store.commit(numbered(1_001)).is_err());
    assert!(store.checkpoint().is_err());
}

#[test]
fn on_drain_fires_when_the_backlog_shrinks() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), lazy()).unwrap();
    let (wake, woken) = std::sync::mpsc::channel();
    store.on_drain(10_000, Box::new(move || wake.send(()).unwrap()));
    let mut big = Batch::default();
    big.put("pair", vec![0; 20_000]);
    store.commit(big).unwrap();
    woken.recv().unwrap();
    assert!(store.backlog_bytes() < 10_000);
    store.checkpoint().unwrap();
    assert!(store.size_bytes() > 0);
}

/// Regression: the process was killed during sled's recovery, at the moment when sled has no metadata log. The next
/// open then removed the only snapshot, and the open after that found the store almost empty. See `manifest::prepare`.
#[test]
fn open_after_a_kill_between_two_logs_keeps_all_data() {
    let dir = tempfile::tempdir().unwrap();
    build(dir.path(), 1..=1_000);
    for _ in 0..3 {
        assert_eq!(open_and_count(dir.path()).unwrap(), 1_000);
        for file in files_below(&dir.path().join("sled/metadata")) {
            if file.file_name().unwrap().to_str().unwrap().starts_with("log_") {
                assert_eq!(fs::metadata(&file).unwrap().len(), 0, "nothing was written");
                fs::remove_file(file).unwrap();
            }
        }
    }
}

/// Regression: sled writes its settings without a sync, so a member that lost power during its first start could never
/// be started again.
#[test]
fn torn_settings_of_a_new_store_are_replaced() {
    for torn in [&[][..], &[0; 64], &[1, 0, 128]] {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir_all(dir.path().join("sled/metadata")).unwrap();
        fs::write(dir.path().join("sled/durability_cookie"), torn).unwrap();
        build(dir.path(), 1..=20);
        assert_eq!(open_and_count(dir.path()).unwrap(), 20);
        // The settings of a store with data are not replaced.
        fs::write(dir.path().join("sled/durability_cookie"), torn).unwrap();
        open_and_count(dir.path()).unwrap_err();
    }
}

#[test]
#[ignore = "slow"]
fn sparse_leaves_are_packed() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), SledOptions::default()).unwrap();
    (1..=50_000).for_each(|n| store.commit(numbered(n)).unwrap());
    store.checkpoint().unwrap();
    checked_count(&store).unwrap();
    let (records, leaves) = leaves(&store);
    assert!(leaves < records / 8, "{records} records in {leaves} leaves");
}

/// Numbers of records and leaves.
fn leaves(store: &SledBackend) -> (usize, usize) {
    let count = |database: &super::database::Database| {
        let before = leaf_lookups(database);
        let records = database.iter().count();
        Ok((records, leaf_lookups(database) - before))
    };
    store.shared.handles.with(count).unwrap()
}

/// Versions before 0.2.0 stored append-only pairs in sled.
#[test]
fn append_only_pairs_are_migrated_from_sled() {
    use super::handles::{close_database, open_database};

    let dir = tempfile::tempdir().unwrap();
    let database = open_database(&dir.path().join("sled"), &lazy()).unwrap();
    for n in 1..=9_000 {
        database.insert(append_only_key(n), short_value(n)).unwrap();
    }
    database.flush().unwrap();
    close_database(database).unwrap();
    for _ in 0..2 {
        let store = SledBackend::open(dir.path(), eager()).unwrap();
        let mut found = Vec::new();
        store
            .scan(segments::FIRST, segments::END, &mut |key, value| {
                found.push((key.to_vec(), value.to_vec()));
                ControlFlow::Continue(())
            })
            .unwrap();
        assert!(found == append_only_pairs(1..=9_000));
        assert_eq!(
            store.shared.handles.with(|it| Ok(it.range(segments::FIRST..).count())).unwrap(),
            0
        );
    }
}
