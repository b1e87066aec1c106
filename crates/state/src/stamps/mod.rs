//! Stamps: the time and the author of each revision, and its message if it has one.
//!
//! Stamps are stored separately from the records, so that pairs and their hashes stay the same as in etcd. All stamps
//! are also kept in memory, in encoded blocks.
//!
//! Inside the records, a stamp would also be repeated for every key of its revision. Separate blocks cost a write for
//! each entry, and differ between members during a compaction.
//!
//! - `block`: the encoding. `messages`: stored outside the blocks. `load`: reads the stamps at startup.
//!
//! **Invariant:** a stamp exists as long as a record of its revision does. So a compaction keeps the stamps of the
//! current values.

mod block;
mod load;
mod messages;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::command::command::Body;
use quorate_storage::Batch;

use crate::level::V0_9;
use crate::schema;
use crate::{RequestError, State};
pub(crate) use block::Author;
use block::{BLOCK_REVISIONS, Block, BlockWriter, Row};
pub(crate) use load::StampLoader;
use messages::Messages;
pub(crate) use messages::{is_message, message_bytes};

/// Longer user names are cut off, which bounds the size of a block.
const USER_BYTES_MAX: usize = 256;

/// The time of day can go back a little, for example when the leader changes. If it goes back by less than this limit,
/// a revision gets the time of the previous revision. A larger step back is treated as a clock correction, and the
/// stamps use the new time.
const SKEW_MS_MAX: u64 = 10_000;

/// The stamps of all revisions.
#[derive(Debug, Default)]
pub(crate) struct Stamps {
    /// The blocks by their number, which is the revision divided by [`BLOCK_REVISIONS`].
    blocks: BTreeMap<i64, Block>,
    /// The block to which stamps are being added.
    open: Option<OpenBlock>,
    /// The newest revision that has a stamp, and its time.
    newest: Option<(i64, u64)>,
    pub(crate) messages: Messages,
}

#[derive(Debug)]
struct OpenBlock {
    number: i64,
    writer: BlockWriter,
    /// Whether the current log entry has added a stamp that is not in `Stamps::blocks` yet.
    is_changed: bool,
}

/// The number of the block that contains `revision`, and the position of `revision` within that block.
fn place(revision: i64) -> (i64, u8) {
    (revision.div_euclid(BLOCK_REVISIONS), revision.rem_euclid(BLOCK_REVISIONS) as u8)
}

impl<'a> Author<'a> {
    pub(crate) fn of(command: &'a Command) -> Author<'a> {
        let user = &command.user;
        match command.body {
            Some(Body::LeaseExpire(_)) => Author::LeaseExpiry,
            _ if user.is_empty() => Author::Anonymous,
            _ => Author::User(&user[..user.floor_char_boundary(USER_BYTES_MAX)]),
        }
    }
}

/// A revision that was just written.
pub(crate) struct NewRevision<'a> {
    pub(crate) revision: i64,
    pub(crate) unix_ms: u64,
    pub(crate) author: Author<'a>,
    /// Empty if there is none.
    pub(crate) message: &'a str,
    pub(crate) records: usize,
}

impl Stamps {
    /// Adds the stamp of the newest revision. It is stored by [`Stamps::finish`].
    pub(crate) fn add(&mut self, new: NewRevision<'_>, batch: &mut Batch) {
        let NewRevision { revision, mut unix_ms, author, message, records } = new;
        if !message.is_empty() {
            self.messages.add(revision, message, batch);
        }
        if let Some((previous, previous_ms)) = self.newest
            && previous + 1 == revision
            && previous_ms.saturating_sub(unix_ms) < SKEW_MS_MAX
        {
            unix_ms = unix_ms.max(previous_ms);
        }
        self.newest = Some((revision, unix_ms));
        let (number, offset) = place(revision);
        if self.open.as_ref().is_some_and(|open| open.number != number) {
            self.finish(batch);
            self.open = None;
        }
        let open = self.open.get_or_insert_with(|| {
            let earlier = self.blocks.get(&number).map(Block::rows);
            let writer = BlockWriter::with_rows(earlier.unwrap_or_default());
            OpenBlock { number, writer, is_changed: false }
        });
        open.writer.push(Row { offset, unix_ms, records: records as u64, author });
        open.is_changed = true;
    }

    /// Adds the stamps of the current entry to `batch`.
    pub(crate) fn finish(&mut self, batch: &mut Batch) {
        if let Some(open) = self.open.as_mut().filter(|open| open.is_changed) {
            open.is_changed = false;
            let block = open.writer.block().expect("a row was added");
            batch.put(schema::stamps_key(open.number), block.bytes.clone());
            self.blocks.insert(open.number, block);
        }
    }

    /// Notes that `batch` removes one record of each of the `revisions`, and drops the stamps of revisions with no
    /// records left.
    pub(crate) fn remove_records(&mut self, revisions: &[i64], batch: &mut Batch) {
        for revisions in revisions.chunk_by(|a, b| place(*a).0 == place(*b).0) {
            let mut removed = [0; BLOCK_REVISIONS as usize];
            revisions.iter().for_each(|revision| removed[usize::from(place(*revision).1)] += 1);
            let left = |row: &Row<'_>| row.records.saturating_sub(removed[usize::from(row.offset)]);
            self.recount(place(revisions[0]).0, left, batch);
        }
    }

    /// Sets the number of records in each row of a block, and drops the rows that have no records left, with their
    /// messages.
    fn recount(&mut self, number: i64, records: impl Fn(&Row<'_>) -> u64, batch: &mut Batch) {
        let Some(before) = self.blocks.get(&number) else { return };
        let counted = before.rows().into_iter().map(|row| Row { records: records(&row), ..row });
        let left: Vec<Row<'_>> = counted.filter(|row| row.records > 0).collect();
        let first = number * BLOCK_REVISIONS;
        let has_stamp = |revision| left.iter().any(|row| row.offset == place(revision).1);
        self.messages.remove_unstamped(first..first + BLOCK_REVISIONS, has_stamp, batch);
        match BlockWriter::with_rows(left).block() {
            Some(block) if block.bytes == before.bytes => {}
            Some(block) => {
                batch.put(schema::stamps_key(number), block.bytes.clone());
                self.blocks.insert(number, block);
            }
            None => {
                batch.remove(schema::stamps_key(number));
                self.blocks.remove(&number);
            }
        }
        self.open.take_if(|open| open.number == number);
    }

    /// The time and the author of `revision`, if they are known.
    pub(crate) fn get(&self, revision: i64) -> Option<(u64, Author<'_>)> {
        let (number, offset) = place(revision);
        let row = self.blocks.get(&number)?.rows().into_iter().find(|row| row.offset == offset)?;
        Some((row.unix_ms, row.author))
    }

    /// The last revision whose time is at or before `unix_ms`. A binary search is not possible, because the time of day
    /// can go back.
    pub(crate) fn last_by(&self, unix_ms: u64) -> Option<i64> {
        let (number, block) = self.blocks.iter().rfind(|(_, it)| it.earliest_ms <= unix_ms)?;
        let row = block.rows().into_iter().rfind(|row| row.unix_ms <= unix_ms)?;
        Some(number * BLOCK_REVISIONS + i64::from(row.offset))
    }

    /// The blocks with their numbers.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = (i64, Bytes)> {
        self.blocks.iter().map(|(number, block)| (*number, block.bytes.clone()))
    }
}

/// Whether `block` is well-formed.
pub(crate) fn is_block(block: &[u8]) -> bool {
    Block::parse(block).is_some()
}

impl State {
    /// The last revision that was written at or before `unix_ms`.
    ///
    /// # Errors
    /// If that revision is compacted, or has no stamp.
    pub fn revision_at(&self, unix_ms: u64) -> Result<i64, RequestError> {
        let revision = self.last_stamped_by(unix_ms);
        revision.filter(|it| *it >= self.compact_revision()).ok_or(RequestError::TimeUnknown)
    }

    /// The last revision up to `unix_ms` of which a record is left.
    pub(crate) fn last_stamped_by(&self, unix_ms: u64) -> Option<i64> {
        // Revision 1, the empty store, has no stamp. It was the current revision until revision 2 was written.
        let was_empty = || (self.revision == 1 || self.stamps.get(2).is_some()).then_some(1);
        self.stamps.last_by(unix_ms).or_else(was_empty)
    }

    /// The stamps for a backup, as blocks with their numbers; see [`Import::stamps`](crate::Import::stamps).
    pub fn export_stamps(&self) -> Vec<(i64, Bytes)> {
        self.stamps.blocks().collect()
    }

    /// The messages for a backup, with their revisions; see [`Import::message`](crate::Import::message).
    pub fn export_messages(&self) -> Vec<(i64, Bytes)> {
        self.stamps.messages.iter().map(|(revision, text)| (revision, text.clone())).collect()
    }

    /// The message to store with the revision that `command` makes; empty if there is none.
    pub(crate) fn message_of<'c>(&self, command: &'c Command) -> &'c str {
        if self.level() >= V0_9 { &command.message } else { "" }
    }
}
