//! Messages: why revisions were written, in the words of their authors.
//!
//! Each message has a storage key of its own. In a block of stamps, it would be written again with every later revision
//! of the block, so writes without a message would pay for it.
//!
//! All messages are also kept in memory, where they count as history: against its share until their revision is
//! compacted, and like retained history from then on.
//!
//! **Invariant:** a message exists as long as the stamp of its revision does.

use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeBounds};

use bytes::Bytes;
use quorate_proto::MESSAGE_BYTES_MAX;
use quorate_storage::{Backend, Batch, StorageError};

use crate::schema::{self, damaged};

/// What a message takes besides its text: its place in the map, or its key in the storage.
const OVERHEAD_BYTES: u64 = 96;

/// The memory of a message with `text`, which also bounds its disk space. 0 for no message.
pub(crate) fn message_bytes(text: &[u8]) -> u64 {
    if text.is_empty() { 0 } else { OVERHEAD_BYTES + text.len() as u64 }
}

/// Whether `text` can be stored as a message.
pub(crate) fn is_message(text: &[u8]) -> bool {
    (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && str::from_utf8(text).is_ok()
}

/// The messages of all revisions that have one.
#[derive(Debug, Default)]
pub(crate) struct Messages {
    texts: BTreeMap<i64, Bytes>,
    memory_bytes: u64,
}

impl Messages {
    pub(super) fn read(backend: &dyn Backend) -> Result<Messages, StorageError> {
        let mut messages = Messages::default();
        let mut is_malformed = false;
        let (start, end) = schema::message_keys();
        backend.scan(start, end, &mut |key, text| {
            match schema::message_revision(key).filter(|_| is_message(text)) {
                Some(revision) => messages.insert(revision, Bytes::copy_from_slice(text)),
                None => is_malformed = true,
            }
            ControlFlow::Continue(())
        })?;
        if is_malformed {
            return Err(damaged("the message of a revision is malformed"));
        }
        Ok(messages)
    }

    fn insert(&mut self, revision: i64, text: Bytes) {
        self.memory_bytes += message_bytes(&text);
        let replaced = self.texts.insert(revision, text);
        debug_assert!(replaced.is_none(), "a revision is written once");
    }

    /// Adds the message of a new revision.
    pub(super) fn add(&mut self, revision: i64, text: &str, batch: &mut Batch) {
        let text = Bytes::copy_from_slice(text.as_bytes());
        debug_assert!(is_message(&text), "the proposer has checked it");
        batch.put(schema::message_key(revision), text.clone());
        self.insert(revision, text);
    }

    /// Removes the messages of those `revisions` that have no stamp.
    pub(super) fn remove_unstamped(
        &mut self,
        revisions: impl RangeBounds<i64>,
        has_stamp: impl Fn(i64) -> bool,
        batch: &mut Batch,
    ) {
        for (revision, text) in self.texts.extract_if(revisions, |it, _| !has_stamp(*it)) {
            self.memory_bytes -= message_bytes(&text);
            batch.remove(schema::message_key(revision));
        }
    }

    /// The message of `revision`, if it has one.
    pub(crate) fn get(&self, revision: i64) -> Option<&str> {
        let text = self.texts.get(&revision)?;
        Some(str::from_utf8(text).expect("the text was a string, or was checked"))
    }

    /// The [`message_bytes`] of `revision`.
    pub(crate) fn bytes_of(&self, revision: i64) -> u64 {
        self.texts.get(&revision).map_or(0, |text| message_bytes(text))
    }

    /// The sum of [`message_bytes`].
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.memory_bytes
    }

    /// The revisions with their messages, oldest first.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (i64, &Bytes)> {
        self.texts.iter().map(|(revision, text)| (*revision, text))
    }
}
