//! The first events of a revision that is too large for one log entry.
//!
//! Readers must see a revision as a whole, so its events are only collected until the last ones arrive.
//!
//! A deletion can have millions of events, which neither `quoratectl` nor a log entry can hold. The members need
//! memory for its keys until the last part arrives.

use std::ops::ControlFlow;

use bytes::Bytes;
use quorate_storage::{Backend, Batch, StorageError};

use crate::mvcc::record::Pair;
use crate::schema::{self, StoredPair, damaged};

/// The size of a stored chunk. The module `records` explains why the storage's entries are short.
const CHUNK_BYTES: usize = 512;

/// Takes the first pair from `pairs`, in which each is preceded by its length. `None` if it is malformed.
pub(super) fn take_pair<'p>(pairs: &mut &'p [u8]) -> Option<Pair<'p>> {
    let length = prost::decode_length_delimiter(&mut *pairs).ok()?;
    let pair = Pair::decode(pairs.split_off(..length)?)?;
    pair.is_sound(pair.version > 0).then_some(pair)
}

/// Events of the revision after the state's.
#[derive(Debug, Default)]
pub(crate) struct Staged {
    /// In the format of [`take_pair`].
    pairs: Vec<u8>,
    events: u64,
}

impl Staged {
    pub(crate) fn read(backend: &dyn Backend) -> Result<Staged, StorageError> {
        let mut pairs = Vec::new();
        let (start, end) = schema::staged_keys();
        backend.scan(start, end, &mut |_, chunk| {
            pairs.extend_from_slice(chunk);
            ControlFlow::Continue(())
        })?;
        let mut events = 0;
        let mut rest = &pairs[..];
        while !rest.is_empty() {
            take_pair(&mut rest).ok_or_else(|| damaged("a staged event is malformed"))?;
            events += 1;
        }
        Ok(Staged { pairs, events })
    }

    pub(crate) fn events(&self) -> u64 {
        self.events
    }

    pub(super) fn pairs(&self) -> &[u8] {
        &self.pairs
    }

    /// Appends `events` events, which are encoded in `pairs`.
    pub(super) fn append(&mut self, pairs: &[u8], events: u64, batch: &mut Batch) {
        let first_changed = self.pairs.len() / CHUNK_BYTES;
        self.pairs.extend_from_slice(pairs);
        self.events += events;
        self.chunks_from(first_changed).for_each(|(key, chunk)| batch.put(key, chunk));
    }

    /// Removes the stored events.
    pub(super) fn discard(self, batch: &mut Batch) {
        let chunks = self.pairs.len().div_ceil(CHUNK_BYTES);
        (0..chunks).for_each(|number| batch.remove(schema::staged_key(number as u64)));
    }

    /// The events as storage pairs.
    pub(crate) fn stored(&self) -> impl Iterator<Item = StoredPair> {
        self.chunks_from(0)
    }

    fn chunks_from(&self, first: usize) -> impl Iterator<Item = StoredPair> {
        let chunks = self.pairs.chunks(CHUNK_BYTES).enumerate().skip(first);
        chunks.map(|(number, it)| (schema::staged_key(number as u64), Bytes::copy_from_slice(it)))
    }
}
