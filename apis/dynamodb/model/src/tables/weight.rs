//! Estimates the work of conditions and updates.
//!
//! The estimates decide which thread applies a command, and whether the command is previewed, that is, evaluated before
//! it is proposed. They are a function of the log, so they also count against the limits of an entry.

use std::slice;

use super::command::{Action, Body, Command, ItemWrite, read_writes};
use super::key::AsKeyRef;
use super::state::Tables;
use crate::error::Error;

/// A command that searches more bytes than this is not previewed. Searching this many bytes takes about 10 ms.
const PREVIEW_BYTES_MAX: u64 = 8 << 20;

/// A transaction that searches more bytes than this is refused, since it would block all other writes for about a
/// second. For example, 100 items of 400 KB with 27 paths each reach this limit.
const TRANSACTION_SEARCHED_MAX: u64 = 1 << 30;

impl ItemWrite {
    /// The number of paths that are looked up in the item.
    fn path_count(&self) -> u64 {
        let mut count = 0;
        if let Some(condition) = &self.condition {
            condition.visit_paths(&mut |_| count += 1);
        }
        if let Action::Update(update) = &self.action {
            count += update.paths().len() as u64;
        }
        count
    }
}

impl Tables {
    /// The approximate number of item bytes that an encoded command has to search.
    pub fn searched_bytes(&self, encoded: &[u8]) -> u64 {
        if let Some(writes) = read_writes(encoded) {
            return self.searched_by(&writes);
        }
        let indexing = Command::decode(encoded).filter(|it| it.body.added_index().is_some());
        indexing.and_then(|it| self.table(it.body.table()?)).map_or(0, |it| it.items_memory as u64)
    }

    /// The number of bytes that `writes` search. Each path is charged the size of the whole item, since the value at
    /// the path may make up most of the item.
    pub(super) fn searched_by(&self, writes: &[ItemWrite]) -> u64 {
        let searched = |write: &ItemWrite| {
            let paths = write.path_count();
            let table = self.tables.get(&write.table).filter(|_| paths > 0);
            let item = table.and_then(|table| table.item(write.key.key_ref()));
            item.map_or(0, |item| paths.saturating_mul(item.others.payload.len() as u64))
        };
        writes.iter().map(searched).fold(0, u64::saturating_add)
    }

    /// Refuses a transaction that would take too long.
    pub(super) fn check_weight(&self, writes: &[ItemWrite]) -> Result<(), Error> {
        if self.searched_by(writes) > TRANSACTION_SEARCHED_MAX {
            return Err(Error::validation(
                "The expressions of the transaction search more than 1 GB of items",
            ));
        }
        Ok(())
    }

    /// Whether a preview of `command` could delay other requests.
    pub(super) fn is_long(&self, command: &Command) -> bool {
        let writes = match &command.body {
            Body::Write(write, _) => slice::from_ref(write),
            Body::Transact { writes, .. } => &writes[..],
            _ => return false,
        };
        self.searched_by(writes) > PREVIEW_BYTES_MAX
    }
}
