//! Tests of long values: the model, disk space, damage, and resumed copies. The crash tests in `tests` include them,
//! too.

use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, thread};

use super::tests::{files_below, lazy};
use super::usage::disk_bytes;
use super::{FileImport, SledBackend, SledOptions, kept_files};
use crate::memory::Memory;
use crate::tests::{all, pairs, seed, value_key};
use crate::{Backend, Batch};

const FILE_BYTES: u64 = 256 * 1024;
const VALUE_BYTES: usize = 4000;

fn small_files() -> SledOptions {
    SledOptions { segment_bytes: FILE_BYTES, ..lazy() }
}

fn random_value(number: u64) -> Vec<u8> {
    let mut value = vec![0; VALUE_BYTES];
    fastrand::Rng::with_seed(number).fill(&mut value);
    value
}

fn put_all(store: &SledBackend, numbers: impl Iterator<Item = u64>) {
    let mut batch = Batch::default();
    numbers.for_each(|number| batch.put(value_key(number), random_value(number)));
    store.commit(batch).unwrap();
    store.checkpoint().unwrap();
}

fn remove_all(store: &SledBackend, numbers: impl Iterator<Item = u64>) {
    let mut batch = Batch::default();
    numbers.for_each(|number| batch.remove(value_key(number)));
    store.commit(batch).unwrap();
    store.checkpoint().unwrap();
}

/// The value files of the store in `dir`, without their tables.
fn value_files(dir: &Path) -> Vec<PathBuf> {
    let mut files = files_below(&dir.join("values"));
    files.retain(|path| path.file_name().unwrap().len() == 16);
    files
}

/// Flips a bit of the value that [`put_all`] has written for `number`.
fn flip_a_bit(dir: &Path, number: u64) {
    let start = &random_value(number)[..32];
    for path in value_files(dir) {
        if let Some(at) = fs::read(&path).unwrap().windows(32).position(|bytes| bytes == start) {
            let file = fs::File::options().write(true).open(path).unwrap();
            return file.write_all_at(&[start[0] ^ 1], at as u64).unwrap();
        }
    }
    panic!("no file has the value {number}");
}

#[test]
fn random_values_match_the_model() {
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let options = SledOptions { segment_bytes: 50_000, flush_bytes_max: 200_000, ..lazy() };
    let memory = Memory::new();
    for _ in 0..3 {
        let store = SledBackend::open(dir.path(), options.clone()).unwrap();
        assert!(all(&store) == all(&memory));
        for round in 0..200_u32 {
            let mut batch = Batch::default();
            for _ in 0..random.usize(0..20) {
                let key = value_key(random.u64(0..500));
                store.prefetch(&key);
                match random.u8(0..3) {
                    0 => batch.remove(key),
                    1 => batch.put(key, vec![random.u8(..); random.usize(0..9000)]),
                    _ => batch.put(key, random_value(random.u64(..))),
                }
            }
            batch.put(["round", "week"][round as usize % 2], round.to_be_bytes().to_vec());
            memory.commit(batch.clone()).unwrap();
            store.commit(batch).unwrap();
            if random.u8(0..5) == 0 {
                store.wait_applied().unwrap();
            }
            let key = value_key(random.u64(0..500));
            assert_eq!(store.get(&key).unwrap(), memory.get(&key).unwrap());
            assert_eq!(store.contains(&key).unwrap(), memory.contains(&key).unwrap());
            if random.u8(0..20) == 0 {
                let start =
                    [&key[..random.usize(..=key.len())], &[0][..random.usize(..2)]].concat();
                let end = value_key(random.u64(0..600));
                assert!(pairs(&store, &start, &end) == pairs(&memory, &start, &end));
            }
        }
        assert!(all(&store) == all(&memory));
    }
}

#[test]
fn dead_values_are_reclaimed_while_readers_see_the_live_ones() {
    const VALUES: u64 = 2000;
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), small_files()).unwrap();
    put_all(&store, 0..VALUES);
    let full = store.size_bytes();
    let files = value_files(dir.path());

    remove_all(&store, (0..VALUES).step_by(4));
    assert!(store.size_bytes() < full * 4 / 5, "dead values do not count towards the size");
    assert_eq!(value_files(dir.path()), files, "a quarter is not worth a rewrite");

    remove_all(&store, (0..VALUES).filter(|number| number % 4 != 1));
    let bytes_max = store.size_bytes() * 3 / 2 + 2 * FILE_BYTES;
    while disk_bytes(&dir.path().join("values")).unwrap() > bytes_max {
        for number in (1..VALUES).step_by(4) {
            assert!(store.get(&value_key(number)).unwrap().unwrap() == random_value(number));
        }
        store.reclaim().unwrap();
    }
    remove_all(&store, 0..VALUES);
    assert_eq!(files_below(&dir.path().join("values")), Vec::<PathBuf>::new());
}

#[test]
fn files_are_neither_rewritten_nor_deleted_during_an_export() {
    let [source, partial, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let store = SledBackend::open(source.path(), small_files()).unwrap();
    put_all(&store, 0..500);
    let (expected, files) = (all(&store), value_files(source.path()));
    let mut export = store.export_files(0).unwrap();
    remove_all(&store, (0..500).filter(|number| *number < 250 || number % 2 == 0));
    store.reclaim().unwrap();
    assert_eq!(value_files(source.path()), files);
    let mut import = FileImport::new(target.path(), partial.path(), lazy()).unwrap();
    while let Some(block) = export.next_block().unwrap() {
        import.write(block).unwrap();
    }
    assert!(all(&import.finish().unwrap()) == expected);
    drop(export);
    store.reclaim().unwrap();
    assert!(value_files(source.path()).len() <= files.len() / 2);
}

#[test]
fn restarts_do_not_accumulate_small_files() {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..14 {
        let store = SledBackend::open(dir.path(), lazy()).unwrap();
        put_all(&store, number..number + 1);
        // Files are merged in the background, so closing the store at once could leave them as they are.
        store.reclaim().unwrap();
    }
    assert!(value_files(dir.path()).len() <= 10);
    assert_eq!(all(&SledBackend::open(dir.path(), lazy()).unwrap()).len(), 14);
}

#[test]
fn flipped_bit_is_found_and_never_served_or_copied() {
    for finder in ["read", "rewrite", "export", "scrub"] {
        let dir = tempfile::tempdir().unwrap();
        put_all(&SledBackend::open(dir.path(), small_files()).unwrap(), 0..300);
        flip_a_bit(dir.path(), 100);
        let scrub_delay = Duration::from_secs(if finder == "scrub" { 0 } else { 3600 });
        let options = SledOptions { scrub_delay, ..small_files() };
        let store = SledBackend::open(dir.path(), options).expect("a start reads no values");
        match finder {
            "read" => drop(store.get(&value_key(100)).unwrap_err()),
            "rewrite" => remove_all(&store, (0..300).filter(|number| number % 100 != 0)),
            "export" => {
                let mut export = store.export_files(0).unwrap();
                assert!(
                    std::iter::from_fn(|| export.next_block().transpose()).any(|it| it.is_err())
                );
            }
            _ => {}
        }
        while !store.is_damaged() {
            thread::yield_now();
        }
        let error = store.get(&value_key(100)).unwrap_err().to_string();
        assert!(error.contains("wrong checksum") && error.contains("/values/"), "{error}");
        put_all(&store, 300..301);
        assert!(store.get(&value_key(200)).unwrap().unwrap() == random_value(200), "{finder}");
        drop(store);
        let store = SledBackend::open(dir.path(), lazy()).unwrap();
        let [damaged] = store.damaged_at_open() else { panic!("the damage is remembered") };
        assert!(
            store.is_damaged() && damaged.key[..] == value_key(100)[..] && damaged.marker.exists()
        );
    }
}

#[test]
fn damage_is_forgotten_once_the_value_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let store = SledBackend::open(dir.path(), small_files()).unwrap();
    put_all(&store, 0..50);
    flip_a_bit(dir.path(), 7);
    store.get(&value_key(7)).unwrap_err();
    remove_all(&store, 7..8);
    drop(store);
    let store = SledBackend::open(dir.path(), small_files()).unwrap();
    assert_eq!((all(&store).len(), store.is_damaged()), (49, false));
}

#[test]
fn interrupted_copy_resumes() {
    let mut random = fastrand::Rng::with_seed(seed());
    let [source, partial, target] = [(); 3].map(|()| tempfile::tempdir().unwrap());
    let store = SledBackend::open(source.path(), small_files()).unwrap();
    put_all(&store, 0..2000);
    let copy = |dir: &Path, value_bytes_max: usize| {
        let mut export = store.export_files(0).unwrap().resuming(kept_files(partial.path()));
        let mut import = FileImport::new(dir, partial.path(), lazy()).unwrap();
        let mut value_bytes = 0;
        while value_bytes < value_bytes_max
            && let Some(mut block) = export.next_block().unwrap()
        {
            value_bytes += if block.name.starts_with("values/") { block.data.len() } else { 0 };
            // The last block is cut off anywhere, even within a value.
            block.data.truncate(block.data.len() - value_bytes.saturating_sub(value_bytes_max));
            import.write(block).unwrap();
        }
        (import, value_bytes)
    };
    let first_bytes = random.usize(1500..1900) * VALUE_BYTES;
    drop(copy(tempfile::tempdir().unwrap().path(), first_bytes));

    remove_all(&store, 0..200);
    put_all(&store, 2000..2100);
    let (import, value_bytes) = copy(target.path(), usize::MAX);
    assert!(value_bytes < 700 * VALUE_BYTES, "{value_bytes} bytes were sent the second time");
    assert!(all(&import.finish().unwrap()) == all(&store));
    assert_eq!(value_files(target.path()).len(), value_files(source.path()).len());
    assert!(kept_files(partial.path()).is_empty());
}
