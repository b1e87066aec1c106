//! An upper bound of the bytes that a command stores. It is used for admission control, and never affects the result of
//! a command.

use super::command::{Action, Body, Command, EncodedWrite, ItemWrite, read_writes};
use super::key::{AsKeyRef, RANGE_BYTES_MAX};
use super::row::OVERHEAD;
use super::state::Tables;
use super::table::{STEP_ITEMS, Table};
use crate::expression::apply::ENCODED_BYTES_MAX;

/// An upper bound of the fixed fields of any record, together with its key in the storage.
const RECORD_BYTES: usize = 96;
/// The maximum growth of an item per update action, not counting the action's own encoding and the values that the
/// action copies. The allowance covers the digits of a sum, and the growth of the length prefixes of enclosing maps and
/// lists.
const ACTION_BYTES: usize = 128;
/// An upper bound of the combined size of both key attribute names. It also bounds the size of an index name together
/// with its consumed capacity.
const NAMES_BYTES: usize = 2100;
/// An upper bound of the size of an item's key.
const KEY_BYTES: usize = 3100;

impl Tables {
    /// An upper bound of the bytes that an encoded command would add to the tables in their current state. It includes
    /// items, index entries, changes in streams, and responses that are kept for retries. Space that the command frees
    /// is not subtracted.
    ///
    /// The bound is 0 for commands that only remove something, even if a stream keeps the image of a deleted item.
    /// Tombstones are not counted. Neither are table records that are rewritten because a stream is trimmed.
    pub fn stored_bytes_max(&self, encoded: &[u8]) -> u64 {
        let bytes = match read_writes(encoded) {
            Some(writes) => self.stored_by_writes(&writes),
            None => Command::decode(encoded)
                .and_then(|command| self.stored_by_change(&command.body))
                .map_or(0, |bytes| bytes + encoded.len() + RECORD_BYTES),
        };
        bytes as u64
    }

    fn stored_by_writes(&self, writes: &[EncodedWrite]) -> usize {
        let frees = |it: &EncodedWrite| matches!(it.write.action, Action::Delete | Action::Check);
        if writes.iter().all(frees) {
            return 0;
        }
        let stored =
            |it: &EncodedWrite| Some(stored_by_write(self.tables.get(&it.write.table)?, it));
        // Add one record for the token or attempt by which a retry of the request is recognized.
        RECORD_BYTES + writes.iter().filter_map(stored).sum::<usize>()
    }

    /// The bytes that a command other than a write stores besides its own content; `None` if it adds nothing.
    fn stored_by_change(&self, body: &Body) -> Option<usize> {
        // The table's record is written again. If an index is added, the record may also contain the backfill cursor,
        // which is a key.
        let rewritten = |name: &str, adds_index: bool| {
            let table = self.table(name)?;
            let entries = table.len().min(STEP_ITEMS) * entry_bytes_max(KEY_BYTES, RANGE_BYTES_MAX);
            Some(table.stored.1 as usize + if adds_index { KEY_BYTES + entries } else { 0 })
        };
        match body {
            Body::CreateTable { .. } | Body::SetAccessKey { .. } => Some(RECORD_BYTES),
            Body::UpdateTable { table, update } => {
                let removes = update.removed.is_some() || update.stream == Some(None);
                let adds = update.added.is_some() || update.stream.flatten().is_some();
                rewritten(table, update.added.is_some()).filter(|_| adds || !removes)
            }
            Body::Tag { table, added, .. } => rewritten(table, false).filter(|_| !added.is_empty()),
            Body::SetExpiry { table, is_enabled, .. } => {
                rewritten(table, true).filter(|_| *is_enabled)
            }
            // A write reaches this arm only if its encoding is damaged.
            Body::Write(..)
            | Body::Batch(..)
            | Body::Transact { .. }
            | Body::DeleteTable { .. }
            | Body::DropStreams { .. }
            | Body::RemoveAccessKey { .. }
            | Body::Expire { .. }
            | Body::Work => None,
        }
    }
}

/// The size of an index entry for an item with a key and other attributes of these lengths.
fn entry_bytes_max(key_len: usize, attributes_len: usize) -> usize {
    // In the worst case, each byte of the index's sort key is escaped twice: once when the values of up to four
    // attributes are joined, and once in the entry.
    OVERHEAD + 24 + key_len + 3 * (key_len + attributes_len).min(RANGE_BYTES_MAX)
}

fn stored_by_write(table: &Table, encoded: &EncodedWrite) -> usize {
    let ItemWrite { key, action, returns, reports_units, .. } = &encoded.write;
    let old = table.row(key.key_ref()).map_or(0, |row| row.attributes().len());
    let key = key.bytes.len();
    let new = match action {
        Action::Check => return 0,
        Action::Delete => 0,
        Action::Put(_) => encoded.len,
        Action::Update(update) => {
            let added = encoded.len + update.targets().count() * ACTION_BYTES;
            (old + added + update.copy_count() * (key + old)).min(ENCODED_BYTES_MAX)
        }
    };
    let mut bytes = RECORD_BYTES + key + new + table.indexes.len() * entry_bytes_max(key, new);
    if let Some(stream) = table.latest_stream().filter(|stream| stream.is_enabled()) {
        bytes += RECORD_BYTES + key;
        bytes +=
            usize::from(stream.view.has_old()) * old + usize::from(stream.view.has_new()) * new;
    }
    if encoded.keeps_response {
        bytes += usize::from(returns.has_attributes()) * (NAMES_BYTES + key + old.max(new));
        bytes += usize::from(*reports_units) * table.indexes.len() * NAMES_BYTES;
    }
    bytes
}
