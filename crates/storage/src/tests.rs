//! Tests that every backend has to pass: it must behave like [`Memory`].

use std::ops::ControlFlow;
use std::sync::Arc;

use super::memory::Memory;
use super::sled::{SledBackend, SledOptions};
use super::{APPEND_ONLY_PREFIXES, Backend, Batch, VALUE_PREFIX};

/// All pairs of the store.
pub(super) fn all(store: &dyn Backend) -> Vec<(Vec<u8>, Vec<u8>)> {
    pairs(store, b"", b"\xff\xff")
}

pub(super) fn pairs(store: &dyn Backend, start: &[u8], end: &[u8]) -> Vec<(Vec<u8>, Vec<u8>)> {
    let mut pairs = Vec::new();
    let mut visit = |key: &[u8], value: &[u8]| {
        pairs.push((key.to_vec(), value.to_vec()));
        ControlFlow::Continue(())
    };
    store.scan(start, end, &mut visit).unwrap();
    pairs
}

/// The seed of a random test: `QUORATE_SEED` if set. It is printed so that a failure can be reproduced.
pub(super) fn seed() -> u64 {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|text| text.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    seed
}

fn with_each_backend(test: impl Fn(&dyn Backend)) {
    test(&Memory::new());
    let dir = tempfile::tempdir().unwrap();
    test(&SledBackend::open(dir.path(), SledOptions::default()).unwrap());
}

#[test]
fn commit_is_visible_and_last_write_wins() {
    with_each_backend(|store| {
        let mut batch = Batch::default();
        batch.put("a", "1");
        batch.put("b", "1");
        batch.put("a", "2");
        batch.remove("b");
        store.commit(batch).unwrap();
        assert_eq!(store.get(b"a").unwrap().unwrap(), "2");
        assert_eq!(store.get(b"b").unwrap(), None);
        store.checkpoint().unwrap();
        assert_eq!(all(store), vec![(b"a".to_vec(), b"2".to_vec())]);
    });
}

#[test]
fn scan_respects_bounds_and_break() {
    with_each_backend(|store| {
        for settled in [true, false] {
            let mut batch = Batch::default();
            for i in 0..10_000_u32 {
                if (i % 2 == 0) == settled {
                    batch.put(i.to_be_bytes().to_vec(), "value");
                }
            }
            store.commit(batch).unwrap();
            if settled {
                store.checkpoint().unwrap();
            }
        }
        let found = pairs(store, &7_u32.to_be_bytes(), &9_003_u32.to_be_bytes());
        let expected: Vec<_> = (7..9_003_u32).map(|i| i.to_be_bytes().to_vec()).collect();
        assert_eq!(found.into_iter().map(|(key, _)| key).collect::<Vec<_>>(), expected);
        assert!(pairs(store, b"b", b"a").is_empty());
        let mut left = 5;
        let mut visit = |_: &[u8], _: &[u8]| {
            left -= 1;
            if left == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        store.scan(b"", b"\xff", &mut visit).unwrap();
        assert_eq!(left, 0);
    });
}

#[test]
fn random_batches_match_the_model() {
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let options =
        SledOptions { reopen_bytes: 100_000, flush_writes_max: 2_000, ..SledOptions::default() };
    let memory = Memory::new();
    for _ in 0..3 {
        let store = SledBackend::open(dir.path(), options.clone()).unwrap();
        assert_eq!(all(&store), all(&memory));
        for _ in 0..300 {
            let mut batch = Batch::default();
            for _ in 0..random.usize(0..100) {
                let key = random.u16(0..5_000).to_be_bytes().to_vec();
                match random.u8(0..3) {
                    0 => batch.remove(key),
                    _ => batch.put(key, vec![random.u8(..); random.usize(0..300)]),
                }
            }
            memory.commit(batch.clone()).unwrap();
            store.commit(batch).unwrap();
            let key = random.u16(0..5_000).to_be_bytes();
            assert_eq!(store.get(&key).unwrap(), memory.get(&key).unwrap());
            if random.u8(0..20) == 0 {
                let a = random.u16(..).to_be_bytes();
                let b = random.u16(..).to_be_bytes();
                assert_eq!(pairs(&store, &a, &b), pairs(&memory, &a, &b));
            }
        }
        assert_eq!(all(&store), all(&memory));
    }
}

/// Regression: Redis values, which have append-only keys, used up the quota for etcd values.
#[test]
fn append_only_pairs_do_not_count_towards_the_size() {
    const BYTES: usize = 1_000_000;
    let mut value = vec![0; BYTES];
    fastrand::Rng::with_seed(1).fill(&mut value);
    with_each_backend(|store| {
        let growth = |key: Vec<u8>| {
            let before = store.size_bytes();
            let mut batch = Batch::default();
            batch.put(key, value.clone());
            store.commit(batch).unwrap();
            let queued = store.size_bytes().saturating_sub(before);
            store.checkpoint().unwrap();
            let written = store.size_bytes().saturating_sub(before);
            store.reclaim().unwrap();
            [queued, written, store.size_bytes().saturating_sub(before)]
        };
        let few = BYTES as u64 / 10;
        let append_only = growth(append_only_key(1));
        let other = growth(b"other".to_vec());
        assert!(append_only.iter().all(|growth| *growth < few), "{append_only:?}");
        assert!(other.iter().all(|growth| *growth > few), "{other:?}");
    });
}

/// An append-only key. Consecutive numbers cycle through the prefixes; keys with the same prefix sort by `number`.
pub(super) fn append_only_key(number: u64) -> Vec<u8> {
    let prefix = APPEND_ONLY_PREFIXES[number as usize % APPEND_ONLY_PREFIXES.len()];
    [&[prefix][..], &number.to_be_bytes(), &[0; 4]].concat()
}

/// The key of a long value.
pub(super) fn value_key(number: u64) -> Vec<u8> {
    [&[VALUE_PREFIX][..], &number.to_be_bytes(), &[0; 4]].concat()
}

#[test]
fn random_append_only_pairs_match_the_model() {
    let mut random = fastrand::Rng::with_seed(seed());
    let dir = tempfile::tempdir().unwrap();
    let options = SledOptions {
        segment_bytes: 20_000,
        flush_writes_max: 1_000,
        flush_bytes_max: 50_000,
        ..SledOptions::default()
    };
    let memory = Memory::new();
    let mut next = 1;
    let mut live = Vec::new();
    let key = append_only_key;
    let piece = |number: u64| [key(number), vec![0, 0, 1, 0]].concat();
    for _ in 0..4 {
        let store = SledBackend::open(dir.path(), options.clone()).unwrap();
        assert_eq!(all(&store), all(&memory));
        for round in 0..300_u32 {
            let mut batch = Batch::default();
            for _ in 0..random.usize(0..60) {
                if live.is_empty() || random.bool() {
                    batch.put(key(next), vec![random.u8(..); random.usize(0..300)]);
                    if next.is_multiple_of(5) {
                        batch.put(piece(next), "more");
                    }
                    live.push(next);
                    next += random.u64(1..4);
                } else {
                    // Most pairs are removed soon after they were written.
                    let newest = live.len() - live.len().min(50);
                    let from = if random.u8(0..4) == 0 { 0 } else { newest };
                    let gone = live.remove(random.usize(from..live.len()));
                    batch.remove(key(gone));
                    batch.remove(piece(gone));
                }
            }
            batch.put("round", round.to_be_bytes().to_vec());
            memory.commit(batch.clone()).unwrap();
            store.commit(batch).unwrap();
            if random.u8(0..20) == 0 {
                let a = key(random.u64(0..next));
                let b = key(random.u64(0..next));
                assert_eq!(pairs(&store, &a, &b), pairs(&memory, &a, &b));
                assert_eq!(store.get(&a).unwrap(), memory.get(&a).unwrap());
            }
        }
        assert_eq!(all(&store), all(&memory));
    }
    // Reopen the store and reclaim, because closing it does not wait for the merges that are due.
    SledBackend::open(dir.path(), options).unwrap().reclaim().unwrap();
    let live_bytes: usize = all(&memory).iter().map(|(key, value)| key.len() + value.len()).sum();
    let files = std::fs::read_dir(dir.path().join("rows")).unwrap();
    let file_bytes: u64 = files.map(|file| file.unwrap().metadata().unwrap().len()).sum();
    let bytes_max = 3 * live_bytes as u64 + 100_000;
    assert!(file_bytes < bytes_max, "{file_bytes} bytes for {live_bytes}");
}

#[test]
fn readers_never_see_a_counter_decrease() {
    let dir = tempfile::tempdir().unwrap();
    let options =
        SledOptions { reopen_bytes: 200_000, flush_writes_max: 1_000, ..SledOptions::default() };
    let store = Arc::new(SledBackend::open(dir.path(), options).unwrap());
    let read = |store: &SledBackend| {
        let value = store.get(b"counter").unwrap();
        value.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()))
    };
    const COMMITS: u64 = 20_000;
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                let mut last = 0;
                while last < COMMITS {
                    let now = read(&store);
                    assert!(now >= last, "{now} after {last}");
                    // Once the counter that a commit wrote is visible, all other writes of that commit must be visible
                    // too.
                    if now > 0 {
                        assert!(store.get(&now.to_be_bytes()).unwrap().is_some());
                    }
                    last = now;
                }
            });
        }
        for i in 1..=COMMITS {
            let mut batch = Batch::default();
            batch.put(i.to_be_bytes().to_vec(), vec![1; 100]);
            batch.put("counter", i.to_be_bytes().to_vec());
            store.commit(batch).unwrap();
            assert_eq!(read(&store), i);
        }
    });
}
