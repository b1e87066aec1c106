//! An in-memory backend for tests, scripts and simulations.
//!
//! It is also the reference model for tests of the disk backend, and therefore as simple as possible.

use std::collections::BTreeMap;
use std::ops::{Bound, ControlFlow};

use bytes::Bytes;
use parking_lot::RwLock;

use crate::{APPEND_ONLY_PREFIXES, Backend, Batch, StorageError};

/// How many pairs a scan copies before it releases the lock to writers.
const SCAN_CHUNK: usize = 256;

/// An ordered map in memory. Its data is lost when it is dropped.
#[derive(Debug, Default)]
pub struct Memory {
    map: RwLock<BTreeMap<Bytes, Bytes>>,
}

impl Memory {
    /// Creates an empty store.
    pub fn new() -> Self {
        Memory::default()
    }

    /// A copy of all pairs.
    pub fn pairs(&self) -> BTreeMap<Bytes, Bytes> {
        self.map.read().clone()
    }

    fn chunk(&self, from: Bound<&[u8]>, end: &[u8]) -> Vec<(Bytes, Bytes)> {
        let map = self.map.read();
        let range = map.range::<[u8], _>((from, Bound::Excluded(end)));
        range.take(SCAN_CHUNK).map(|(key, value)| (key.clone(), value.clone())).collect()
    }
}

impl dyn Backend {
    /// An independent store in memory with the same pairs, for tests.
    ///
    /// # Panics
    /// If the pairs cannot be read.
    pub fn copy(&self) -> Memory {
        let mut pairs = BTreeMap::new();
        let mut visit = |key: &[u8], value: &[u8]| {
            pairs.insert(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
            ControlFlow::Continue(())
        };
        self.scan(b"", b"\xff", &mut visit).expect("the store is readable");
        Memory::from(pairs)
    }
}

impl From<BTreeMap<Bytes, Bytes>> for Memory {
    fn from(pairs: BTreeMap<Bytes, Bytes>) -> Memory {
        Memory { map: RwLock::new(pairs) }
    }
}

impl Backend for Memory {
    fn get(&self, key: &[u8]) -> Result<Option<Bytes>, StorageError> {
        Ok(self.map.read().get(key).cloned())
    }

    fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        visit: &mut dyn FnMut(&[u8], &[u8]) -> ControlFlow<()>,
    ) -> Result<(), StorageError> {
        if start >= end {
            return Ok(());
        }
        let mut chunk = self.chunk(Bound::Included(start), end);
        loop {
            for (key, value) in &chunk {
                if visit(key, value).is_break() {
                    return Ok(());
                }
            }
            match chunk.last() {
                Some((last, _)) if chunk.len() == SCAN_CHUNK => {
                    chunk = self.chunk(Bound::Excluded(last), end);
                }
                _ => return Ok(()),
            }
        }
    }

    fn commit(&self, batch: Batch) -> Result<(), StorageError> {
        let mut map = self.map.write();
        for (key, value) in batch.writes {
            match value {
                Some(value) => map.insert(key, value),
                None => map.remove(&key),
            };
        }
        Ok(())
    }

    fn checkpoint(&self) -> Result<(), StorageError> {
        Ok(())
    }

    fn backlog_bytes(&self) -> usize {
        0
    }

    fn size_bytes(&self) -> u64 {
        let map = self.map.read();
        let is_counted =
            |key: &Bytes| key.first().is_none_or(|it| !APPEND_ONLY_PREFIXES.contains(it));
        let counted = map.iter().filter(|(key, _)| is_counted(key));
        counted.map(|(key, value)| (key.len() + value.len()) as u64).sum()
    }
}
