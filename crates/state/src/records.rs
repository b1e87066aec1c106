//! Records in the storage. A long record is stored in a value file, or split into chunks.
//!
//! The storage reads, compresses and writes about a hundred entries (a leaf) at a time, and keeps several hundred
//! leaves in memory. With values of 64 KiB, a single read would load 8 MiB, and the leaves in memory would take
//! gigabytes. So no entry is much longer than [`CHUNK_BYTES`].
//!
//! ```text
//! r <main> <sub>             →  <kind> <encoded pair>                                      short
//!
//! r <main> <sub>             →  <kind | 0x40> <length: 4 bytes BE> <pair without value>    separate
//! v <main> <sub>             →  <kind> <encoded pair>, in a value file
//!
//! r <main> <sub>             →  <kind | 0x80> <length: 4 bytes BE> <chunk 0>               chunked
//! r <main> <sub> <n: 4 BE>   →  <chunk n>, from 1 on
//! ```
//! The first storage entry of a long record is its *head*. It is always written and removed in the same batch as the
//! rest of the record. From feature level 3 on, records with long values use the *separate* layout; see [`Layout`].
//! Chunks are still used for records from lower levels until `migration` has moved them, for very long keys, and for
//! the other data models.

use std::ops::ControlFlow;

use bytes::{Bytes, BytesMut};

use super::legacy;
use super::level::Level;
use super::mvcc::record::Pair;
use super::revision::Revision;
use super::schema::{self, RECORD_KEY_BYTES, RecordKey, damaged};
use quorate_storage::{Backend, Batch, StorageError};

/// The maximum size of a chunk.
const CHUNK_BYTES: usize = 512;
/// The number of entries in a full leaf.
const LEAF_ENTRIES: u64 = 128;
/// The overhead per entry, including its key, that the storage counts in its backlog.
const ENTRY_OVERHEAD_BYTES: usize = 80;
/// Set in the kind of a record that is split into chunks.
const IS_CHUNKED: u8 = 0x80;
/// Set in the kind of the head of a separate record.
const IS_SEPARATE: u8 = 0x40;
/// The typical size of such a head in the storage.
const SEPARATE_HEAD_BYTES: usize = 128;
/// The maximum memory that is reserved for a long record before its chunks have been read.
const RESERVED_BYTES_MAX: usize = 64 * 1024;
/// The size of kind and length, before the first chunk.
const LONG_HEAD_BYTES: usize = 5;
/// `get_all` scans past the records that it does not want. After this many unwanted bytes in a row, it seeks directly
/// to the next wanted record.
const SKIPPED_BYTES_MAX: usize = 64 * 1024;
/// The length of a chunk's key.
const CHUNK_KEY_BYTES: usize = RECORD_KEY_BYTES + 4;

fn chunk_key(record: &[u8], number: usize) -> Bytes {
    let number = u32::try_from(number).expect("a request has fewer chunks");
    Bytes::from([record, &number.to_be_bytes()].concat())
}

/// The storage layout for long records of etcd's keys. It does not affect any result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Layout {
    Chunked,
    Separate,
}

impl Layout {
    pub(super) fn at(level: Level) -> Layout {
        if legacy::stores_values_in_chunks(level) { Layout::Chunked } else { Layout::Separate }
    }

    /// Turns `whole`, whose values consist of the kind and the encoded pair, into storage entries.
    pub(super) fn entries(self, whole: Batch) -> Batch {
        let is_short = |value: &Option<Bytes>| value.as_deref().is_some_and(is_short_value);
        if whole.writes.iter().all(|(_, value)| is_short(value)) {
            // The usual case: nothing is copied.
            return whole;
        }
        let mut batch = Batch::default();
        batch.writes.reserve(whole.writes.len());
        for (at, value) in whole.writes {
            self.put(&mut batch, at, value.expect("a record is only written"));
        }
        batch
    }

    /// Writes a record to the storage key `at`. `value` consists of the kind and the encoded pair.
    pub(super) fn put(self, batch: &mut Batch, at: Bytes, value: Bytes) {
        let head = (self == Layout::Separate).then(|| separate_head(&value)).flatten();
        let Some(head) = head else { return put(batch, at, value) };
        batch.put(schema::value_key(&at).to_vec(), value);
        batch.put(at, head);
    }
}

/// The head of `record` in the separate layout; `None` if the value is too short or the key too long for that layout.
pub(super) fn separate_head(record: &[u8]) -> Option<Vec<u8>> {
    let (kind, kv) = record.split_first().filter(|_| !is_short_value(record))?;
    let pair = Pair::decode(kv).filter(|pair| pair.value.len() > CHUNK_BYTES)?;
    let pair = Some(Pair { value: &[], ..pair }).filter(|it| it.encoded_len() <= CHUNK_BYTES)?;
    let mut head = Vec::with_capacity(LONG_HEAD_BYTES + pair.encoded_len());
    head.push(kind | IS_SEPARATE);
    head.extend_from_slice(&u32::try_from(record.len()).ok()?.to_be_bytes());
    pair.encode(&mut head);
    Some(head)
}

fn is_short_value(value: &[u8]) -> bool {
    value.len() <= 1 + CHUNK_BYTES
}

/// Writes a record to the storage key `at`, in chunks if it is long.
pub(super) fn put(batch: &mut Batch, at: Bytes, value: Bytes) {
    if is_short_value(&value) {
        return batch.put(at, value);
    }
    let length = u32::try_from(value.len()).expect("a request is shorter");
    let mut head = BytesMut::with_capacity(LONG_HEAD_BYTES + CHUNK_BYTES);
    head.extend_from_slice(&[value[0] | IS_CHUNKED]);
    head.extend_from_slice(&length.to_be_bytes());
    head.extend_from_slice(&value[1..=CHUNK_BYTES]);
    batch.put(at.clone(), head);
    for (number, begin) in (1..value.len()).step_by(CHUNK_BYTES).enumerate().skip(1) {
        let end = value.len().min(begin + CHUNK_BYTES);
        batch.put(chunk_key(&at, number), value.slice(begin..end));
    }
}

/// Whether a record whose pair has `len` bytes fits into one storage entry.
pub(super) fn is_short(len: u32) -> bool {
    len as usize <= CHUNK_BYTES
}

/// Removes the record at `revision`, whose pair has `len` bytes. Returns the size of its entries in the storage's
/// leaves.
pub(super) fn remove(
    backend: &dyn Backend,
    batch: &mut Batch,
    revision: Revision,
    len: u32,
) -> Result<LeafUse, StorageError> {
    let at = schema::record_key(revision);
    let value_key = schema::value_key(&at);
    if is_short(len) || !backend.contains(&value_key)? {
        remove_at(batch, at, len);
        return Ok(LeafUse::chunked(len));
    }
    batch.remove(at.to_vec());
    batch.remove(value_key.to_vec());
    Ok(LeafUse { bytes: SEPARATE_HEAD_BYTES, entry_bytes: SEPARATE_HEAD_BYTES })
}

/// The space that a record takes in the storage's leaves.
#[derive(Debug, Clone, Copy)]
pub(super) struct LeafUse {
    pub(super) bytes: usize,
    /// The size that is assumed for the neighboring entries.
    entry_bytes: usize,
}

impl LeafUse {
    fn chunked(len: u32) -> LeafUse {
        LeafUse { bytes: len as usize, entry_bytes: CHUNK_BYTES }
    }
}

/// An estimate of the bytes that the storage rewrites to remove the record at `revision`. `previous` is the revision of
/// the record that was removed before it.
///
/// The records between these two revisions are kept, so the storage must copy them, but it copies at most one leaf. The
/// bytes of the removed record are only read and not written, so they are counted at half their size.
pub(super) fn removal_work_bytes(
    previous: Option<Revision>,
    revision: Revision,
    LeafUse { bytes, entry_bytes }: LeafUse,
) -> usize {
    let kept_records = match previous {
        None => u64::MAX,
        Some(previous) if previous.main == revision.main => {
            u64::from(revision.sub.abs_diff(previous.sub).saturating_sub(1))
        }
        // Assume that each revision in between changes as many keys as the revision `previous`.
        Some(previous) => (revision.main.abs_diff(previous.main) - 1)
            .saturating_mul(u64::from(previous.sub) + 1)
            .saturating_add(revision.sub.into()),
    };
    let kept_bytes = kept_records.saturating_mul(bytes.max(entry_bytes) as u64);
    kept_bytes.min(LEAF_ENTRIES * entry_bytes as u64) as usize + (bytes + ENTRY_OVERHEAD_BYTES) / 2
}

/// Removes the short or chunked record at the storage key `at`, which has `len` bytes after its kind.
pub(super) fn remove_at(batch: &mut Batch, at: [u8; RECORD_KEY_BYTES], len: u32) {
    batch.remove(at.to_vec());
    for number in 1..(len as usize).div_ceil(CHUNK_BYTES) {
        batch.remove(chunk_key(&at, number));
    }
}

/// A long record of which some chunks have been read.
struct PartialRecord {
    revision: Revision,
    value: BytesMut,
    length: usize,
    chunks: u32,
}

impl PartialRecord {
    /// Reads the head of a record. Returns `entry` itself unless the record is chunked.
    fn begin(revision: Revision, entry: &[u8]) -> Option<Result<&[u8], PartialRecord>> {
        let (kind, rest) = entry.split_first()?;
        if kind & IS_CHUNKED == 0 {
            return Some(Ok(entry));
        }
        let (length, chunk) = rest.split_first_chunk::<4>()?;
        let length = u32::from_be_bytes(*length) as usize;
        // Cap the allocation: the length is not trusted until the chunks have been read.
        let mut value = BytesMut::with_capacity(length.min(RESERVED_BYTES_MAX));
        value.extend_from_slice(&[kind & !IS_CHUNKED]);
        value.extend_from_slice(chunk);
        (chunk.len() == CHUNK_BYTES && length > value.len()).then_some(Err(PartialRecord {
            revision,
            value,
            length,
            chunks: 1,
        }))
    }

    /// Appends `chunk`. Returns false if it is not the expected next chunk of this record.
    fn take(&mut self, revision: Revision, number: u32, chunk: &[u8]) -> bool {
        let fits = self.value.len() + chunk.len() <= self.length;
        if self.revision != revision || self.chunks != number || !fits {
            return false;
        }
        self.value.extend_from_slice(chunk);
        self.chunks += 1;
        true
    }

    fn is_whole(&self) -> bool {
        self.value.len() == self.length
    }
}

/// Visits the records with storage keys in `start..end` in order, until `visit` breaks.
///
/// `start` must not be between a head and its chunks.
pub(super) fn scan(
    backend: &dyn Backend,
    start: &[u8],
    end: &[u8],
    visit: &mut dyn FnMut(Revision, &[u8]) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let mut failure = None;
    scan_leaves(backend, start, end, &mut |revision, stored| {
        let read = match stored {
            Stored::Head { .. } => get(backend, revision),
            Stored::Whole(record) => return visit(revision, record),
        };
        match read {
            Ok(Some(record)) => visit(revision, &record),
            // A compaction has removed the record since its head was read.
            Ok(None) => ControlFlow::Continue(()),
            Err(error) => {
                failure = Some(error);
                ControlFlow::Break(())
            }
        }
    })?;
    failure.map_or(Ok(()), Err)
}

/// The part of a record that is stored in the leaves.
pub(super) enum Stored<'r> {
    /// The kind and the encoded pair.
    Whole(&'r [u8]),
    /// The head of a separate put: the length of the whole encoded pair, and the encoded pair without its value.
    Head { kv_len: u32, kv: &'r [u8] },
}

impl Stored<'_> {
    /// Interprets the short entry at `key`.
    pub(super) fn of<'r>(key: &[u8], entry: &'r [u8]) -> Option<Stored<'r>> {
        let Some(rest) = entry.strip_prefix(&[IS_SEPARATE]).filter(|_| schema::is_record(key))
        else {
            return Some(Stored::Whole(entry));
        };
        let (length, kv) = rest.split_first_chunk()?;
        Some(Stored::Head { kv_len: u32::from_be_bytes(*length).checked_sub(1)?, kv })
    }
}

/// Like [`scan`], but reads no value file.
pub(super) fn scan_leaves(
    backend: &dyn Backend,
    start: &[u8],
    end: &[u8],
    visit: &mut dyn FnMut(Revision, Stored<'_>) -> ControlFlow<()>,
) -> Result<(), StorageError> {
    let mut partial: Option<PartialRecord> = None;
    let mut error = None;
    let mut is_stopped = false;
    backend.scan(start, end, &mut |key, entry| {
        let next = match (RecordKey::of(key), &mut partial) {
            (Some(RecordKey::Head(revision)), None) => {
                match PartialRecord::begin(revision, entry) {
                    Some(Ok(entry)) => Stored::of(key, entry).map(|it| visit(revision, it)),
                    Some(Err(begun)) => {
                        partial = Some(begun);
                        Some(ControlFlow::Continue(()))
                    }
                    None => None,
                }
            }
            (Some(RecordKey::Chunk(revision, number)), Some(long)) => {
                long.take(revision, number, entry).then(|| {
                    let whole = partial.take_if(|long| long.is_whole());
                    whole.map_or(ControlFlow::Continue(()), |long| {
                        visit(revision, Stored::Whole(&long.value))
                    })
                })
            }
            _ => None,
        };
        let Some(flow) = next else {
            error = Some(damaged(format!("the record at key {key:02x?} is malformed")));
            return ControlFlow::Break(());
        };
        is_stopped = flow.is_break();
        flow
    })?;
    match error {
        Some(error) => Err(error),
        None if partial.is_some() && !is_stopped => Err(damaged("a record lacks its last chunks")),
        None => Ok(()),
    }
}

/// The record at `revision`: its kind and encoded pair. `None` if it does not exist or is being removed.
pub(super) fn get(
    backend: &dyn Backend,
    revision: Revision,
) -> Result<Option<Bytes>, StorageError> {
    let at = schema::record_key(revision);
    // Try the value files first, which saves reading the head. A miss costs only a lookup in memory.
    if let Some(record) = backend.get(&schema::value_key(&at))? {
        return Ok(Some(record));
    }
    let Some(entry) = backend.get(&at)? else { return Ok(None) };
    let malformed = || damaged(format!("the record at revision {} is malformed", revision.main));
    let mut long = match PartialRecord::begin(revision, &entry).ok_or_else(malformed)? {
        Ok([IS_SEPARATE, ..]) => return Err(missing_value(revision)),
        Ok(_) => return Ok(Some(entry)),
        Err(long) => long,
    };
    let mut is_sound = true;
    let start = chunk_key(&at, 0);
    let end = [&at[..], &[u8::MAX; 5]].concat();
    backend.scan(&start, &end, &mut |key, chunk| {
        is_sound = key.len() == CHUNK_KEY_BYTES
            && RecordKey::of(key).is_some_and(|name| match name {
                RecordKey::Chunk(revision, number) => long.take(revision, number, chunk),
                RecordKey::Head(_) => false,
            });
        if is_sound { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    // Return `None` if chunks are missing: a compaction may have removed some or all of them since the head was read.
    Ok((is_sound && long.is_whole()).then(|| long.value.freeze()))
}

/// The error for a separate record whose head exists, but whose value is in no value file.
pub(super) fn missing_value(revision: Revision) -> StorageError {
    damaged(format!("the value of the record at revision {} is missing", revision.main))
}

/// Reads a data model's records at the storage keys `wanted`, which must be sorted. A record that does not exist or is
/// being removed is returned as `None`. Records that are close to each other are read by one scan.
pub(super) fn get_all(
    backend: &dyn Backend,
    wanted: &[[u8; RECORD_KEY_BYTES]],
) -> Result<Vec<Option<Bytes>>, StorageError> {
    let mut found = vec![None; wanted.len()];
    let Some(last) = wanted.last() else { return Ok(found) };
    let end = [&last[..], &[u8::MAX; 5]].concat();
    let mut malformed = None;
    let mut next = 0;
    while let Some(start) = wanted.get(next) {
        next = wanted.len();
        let mut partial: Option<PartialRecord> = None;
        let mut skipped_bytes = 0;
        backend.scan(start, &end, &mut |key, entry| {
            let head = key.get(..RECORD_KEY_BYTES).unwrap_or(key);
            let at = match wanted.binary_search_by(|wanted| wanted[..].cmp(head)) {
                Ok(at) => at,
                Err(following) if skipped_bytes >= SKIPPED_BYTES_MAX => {
                    next = following;
                    return ControlFlow::Break(());
                }
                Err(_) => {
                    skipped_bytes += key.len() + entry.len();
                    return ControlFlow::Continue(());
                }
            };
            skipped_bytes = 0;
            match RecordKey::of(key) {
                Some(RecordKey::Head(revision)) => match PartialRecord::begin(revision, entry) {
                    Some(Ok(value)) => found[at] = Some(Bytes::copy_from_slice(value)),
                    Some(Err(begun)) => partial = Some(begun),
                    None => malformed = Some(key.to_vec()),
                },
                Some(RecordKey::Chunk(revision, number)) => {
                    let is_last = |long: &mut PartialRecord| {
                        long.take(revision, number, entry) && long.is_whole()
                    };
                    found[at] = partial.take_if(is_last).map(|long| long.value.freeze());
                }
                None => malformed = Some(key.to_vec()),
            }
            ControlFlow::Continue(())
        })?;
    }
    match malformed {
        Some(key) => Err(damaged(format!("the record at key {key:02x?} is malformed"))),
        None => Ok(found),
    }
}

/// The record at `revision`, which must exist.
pub(super) fn read(backend: &dyn Backend, revision: Revision) -> Result<Bytes, StorageError> {
    let record = get(backend, revision)?;
    record.ok_or_else(|| damaged(format!("no record at revision {}", revision.main)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_storage::memory::Memory;

    fn record(main: i64, kv_len: usize) -> (Bytes, Bytes) {
        let at = Bytes::copy_from_slice(&schema::record_key(Revision::first(main)));
        let value: Vec<u8> = (0..=kv_len).map(|n| if n == 0 { 1 } else { n as u8 ^ 7 }).collect();
        (at, Bytes::from(value))
    }

    const LENGTHS: [usize; 9] = [0, 1, 511, 512, 513, 1023, 1024, 1025, 70_000];

    fn filled() -> Memory {
        let store = Memory::new();
        let mut batch = Batch::default();
        for (main, length) in (1..).zip(LENGTHS) {
            let (at, value) = record(main, length);
            put(&mut batch, at, value);
        }
        assert!(batch.writes.iter().all(|(key, value)| {
            RecordKey::of(key).is_some()
                && value.as_ref().is_some_and(|value| value.len() <= 512 + 5)
        }));
        store.commit(batch).unwrap();
        store
    }

    fn scanned(store: &Memory) -> Result<Vec<(i64, Bytes)>, StorageError> {
        let mut found = Vec::new();
        scan(store, b"r", b"s", &mut |revision, value| {
            found.push((revision.main, Bytes::copy_from_slice(value)));
            ControlFlow::Continue(())
        })?;
        Ok(found)
    }

    #[test]
    fn long_records_are_read_back() {
        let store = filled();
        let expected: Vec<_> =
            (1..).zip(LENGTHS).map(|(main, length)| (main, record(main, length).1)).collect();
        assert_eq!(scanned(&store).unwrap(), expected);
        for (main, value) in expected {
            assert_eq!(read(&store, Revision::first(main)).unwrap(), value);
        }
        assert_eq!(get(&store, Revision::first(99)).unwrap(), None);
    }

    #[test]
    fn several_records_are_read_like_single_ones() {
        let store = filled();
        let mut batch = Batch::default();
        for (main, length) in (10..).zip([70_000, 3, 70_000, 70_000, 2000, 600]) {
            let (at, value) = record(main, length);
            put(&mut batch, at, value);
        }
        // Simulate two records whose removal is in progress.
        batch.remove(schema::record_key(Revision::first(12)).to_vec());
        batch.remove(chunk_key(&schema::record_key(Revision::first(14)), 2));
        store.commit(batch).unwrap();
        for step in 1..8 {
            for first in 1..=step {
                let revisions = || (first..18).step_by(step as usize).map(Revision::first);
                let keys: Vec<_> = revisions().map(schema::record_key).collect();
                let single: Vec<_> = revisions().map(|at| get(&store, at).unwrap()).collect();
                assert!(get_all(&store, &keys).unwrap() == single, "from {first} by {step}");
            }
        }
    }

    #[test]
    fn remove_deletes_all_chunks() {
        let store = filled();
        let mut batch = Batch::default();
        for (main, length) in (1..).zip(LENGTHS) {
            let len = u32::try_from(length).unwrap();
            remove(&store, &mut batch, Revision { main, sub: 0 }, len).unwrap();
        }
        store.commit(batch).unwrap();
        store.scan(b"", b"\xff", &mut |key, _| panic!("{key:02x?} is left")).unwrap();
    }

    #[test]
    fn missing_chunk_fails_scan_and_hides_record() {
        let last = i64::try_from(LENGTHS.len()).unwrap();
        let at = schema::record_key(Revision::first(last));
        for number in [1, 70, 136] {
            let store = filled();
            let mut batch = Batch::default();
            batch.remove(chunk_key(&at, number));
            store.commit(batch).unwrap();
            assert!(scanned(&store).is_err());
            assert_eq!(get(&store, Revision::first(last)).unwrap(), None);
        }
    }
}
