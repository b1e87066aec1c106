//! Streams: the changes of a table's items within the last day.
//!
//! Each change is a record in the storage. The record contains the item's old image, new image, both or neither,
//! depending on the stream's view type. Only the location of the record is in memory. A stream that was disabled, or
//! whose table was deleted, stays readable for a day. Old changes are removed in steps; see
//! [`super::Tables::has_work`]. Changes that are less than a day old are removed only if all streams together exceed
//! their size limit, or if their stream is dropped.

use std::collections::VecDeque;

use quorate_data_model::{Slot, Stored, Writer};

use crate::codec::{Reader, put_number};

/// How long changes can be read, the same as in AWS.
pub(crate) const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;
/// The maximum number of changes that one step removes, and the approximate maximum size of their records. A step takes
/// a few milliseconds.
const TRIMMED_AT_ONCE: (usize, usize) = (1000, 4 << 20);
/// About how much memory a stream takes without its changes.
const OVERHEAD: usize = 256;
/// The overhead of a change beyond its record: the record's key in the storage, and the record's location in memory.
const CHANGE_OVERHEAD: u64 = 64;
/// The value of `ended_ms` that marks a dropped stream. It cannot be a real time, because the cluster's clock starts at
/// a higher value.
pub(super) const DROPPED_MS: u64 = 1;

/// The number of bytes that a change counts towards the size limit of streams. `len` is the length of the change's
/// record, or 0 if there is no record.
pub(super) fn counted_bytes(len: usize) -> u64 {
    if len == 0 { 0 } else { len as u64 + CHANGE_OVERHEAD }
}

/// Which images of an item a stream shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum View {
    KeysOnly,
    NewImage,
    OldImage,
    NewAndOldImages,
}

impl View {
    const ALL: [View; 4] = [View::KeysOnly, View::NewImage, View::OldImage, View::NewAndOldImages];

    /// The name in `StreamViewType`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            View::KeysOnly => "KEYS_ONLY",
            View::NewImage => "NEW_IMAGE",
            View::OldImage => "OLD_IMAGE",
            View::NewAndOldImages => "NEW_AND_OLD_IMAGES",
        }
    }

    pub(crate) fn from_name(name: &str) -> Option<View> {
        View::ALL.into_iter().find(|view| view.name() == name)
    }

    pub(crate) fn from_code(code: u8) -> Option<View> {
        View::ALL.get(usize::from(code)).copied()
    }

    pub(super) fn has_old(self) -> bool {
        matches!(self, View::OldImage | View::NewAndOldImages)
    }

    pub(super) fn has_new(self) -> bool {
        matches!(self, View::NewImage | View::NewAndOldImages)
    }
}

/// What happened to an item.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Event {
    Insert,
    Modify,
    Remove,
}

/// The time of a change, and whether it is a TTL expiry.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Cause {
    pub(crate) time_ms: u64,
    pub(crate) is_expiry: bool,
}

/// The properties of a stream besides its changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct StreamDefinition {
    /// A slot at or before the stream's first change. This slot identifies the stream.
    pub(crate) first: u64,
    /// Changes before this slot were removed.
    pub(crate) start: u64,
    pub(crate) view: View,
    /// When the stream was enabled. This time is unique among the streams of all tables with the same name.
    pub(crate) created_ms: u64,
    /// When it was disabled, or [`DROPPED_MS`].
    pub(crate) ended_ms: Option<u64>,
}

/// Where a change is stored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Change {
    pub(crate) slot: u64,
    /// The Unix time of the change, the same as in its record.
    pub(crate) seconds: u32,
    pub(crate) len: u32,
}

impl Change {
    pub(crate) fn new((slot, len): Stored, seconds: u32) -> Change {
        Change { slot: slot.main, seconds, len }
    }

    pub(crate) fn stored(self) -> Stored {
        (Slot { main: self.slot, sub: 0 }, self.len)
    }
}

/// A stream.
#[derive(Debug)]
pub(crate) struct Stream {
    pub(crate) definition: StreamDefinition,
    /// In the order of their slots.
    pub(crate) changes: VecDeque<Change>,
    /// The sum of their [`counted_bytes`].
    pub(super) bytes: u64,
}

impl StreamDefinition {
    pub(crate) fn is_enabled(&self) -> bool {
        self.ended_ms.is_none()
    }

    /// Whether the stream was dropped: it is hidden from clients, and its changes are being removed.
    pub(crate) fn is_dropped(&self) -> bool {
        self.ended_ms == Some(DROPPED_MS)
    }
}

impl Stream {
    pub(super) fn new(definition: StreamDefinition) -> Stream {
        Stream { definition, changes: VecDeque::new(), bytes: 0 }
    }

    pub(super) fn push(&mut self, change: Change) {
        self.bytes += counted_bytes(change.len as usize);
        self.changes.push_back(change);
    }

    pub(crate) fn put(&self, out: &mut Vec<u8>) {
        let StreamDefinition { first, start, view, created_ms, ended_ms } = self.definition;
        out.push(view as u8);
        // `ended_ms` is 0 while the stream is enabled.
        for number in [first, start, created_ms, ended_ms.unwrap_or(0)] {
            put_number(out, number);
        }
    }

    pub(crate) fn read(reader: &mut Reader<'_>) -> Option<Stream> {
        let view = View::from_code(reader.byte()?)?;
        let first = reader.number()?;
        let start = reader.number()?;
        let created_ms = reader.number()?;
        let ended_ms = Some(reader.number()?).filter(|ended_ms| *ended_ms > 0);
        Some(Stream::new(StreamDefinition { first, start, view, created_ms, ended_ms }))
    }

    pub(crate) fn memory(&self) -> usize {
        OVERHEAD + self.changes.len() * size_of::<Change>()
    }

    /// Whether the stream itself can be removed.
    pub(super) fn is_over(&self, now_ms: u64) -> bool {
        let ended_ms = self.definition.ended_ms;
        let is_old = ended_ms.is_some_and(|ended| now_ms >= ended + RETENTION_MS);
        self.changes.is_empty() && (is_old || self.definition.is_dropped())
    }

    pub(super) fn has_old_change(&self, now_ms: u64) -> bool {
        let is_old = |change: &Change| now_ms >= u64::from(change.seconds) * 1000 + RETENTION_MS;
        self.changes.front().is_some_and(|first| is_old(first) || self.definition.is_dropped())
    }

    /// Removes some old changes.
    pub(super) fn trim(&mut self, now_ms: u64, writer: &mut Writer) {
        let mut count = 0;
        let mut bytes = 0;
        while self.has_old_change(now_ms) && count < TRIMMED_AT_ONCE.0 && bytes < TRIMMED_AT_ONCE.1
        {
            count += 1;
            bytes += self.remove_oldest(writer);
        }
    }

    /// Removes the oldest change, if there is one. Returns the length of its record.
    pub(super) fn remove_oldest(&mut self, writer: &mut Writer) -> usize {
        let Some(change) = self.changes.pop_front() else { return 0 };
        // The change needs no tombstone, because the new `start` in the table's record already marks it as removed.
        writer.remove(change.stored());
        self.definition.start = change.slot + 1;
        self.bytes -= counted_bytes(change.len as usize);
        change.len as usize
    }
}
