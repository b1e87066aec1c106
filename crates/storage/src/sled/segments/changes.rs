//! The changes that a group of commits makes to append-only pairs.

use std::io;

use bytes::Bytes;

use super::id::Id;

/// Inserted and removed pairs.
#[derive(Default)]
pub(crate) struct GroupChanges {
    /// The inserted pairs. The value is `None` if the same group removes the pair again.
    pub(super) added: Vec<(Id, Option<Bytes>)>,
    pub(super) removed: Vec<Id>,
}

impl GroupChanges {
    /// Adds a write.
    pub(crate) fn push(&mut self, key: &[u8], value: Option<Bytes>) -> io::Result<()> {
        let id = Id::from_key(key)?;
        match value {
            Some(value) => self.added.push((id, Some(value))),
            None => self.removed.push(id),
        }
        Ok(())
    }

    /// Sorts the inserted pairs, and drops the value of each pair that the same group removes again.
    pub(super) fn normalize(&mut self) {
        // The pairs of one log entry come in any order, but they all sort after the pairs of earlier entries.
        self.added.sort_by_key(|(id, _)| *id);
        let Some(&(first, _)) = self.added.first() else { return };
        let added = &mut self.added;
        self.removed.retain(|id| {
            let found = (*id >= first).then(|| added.binary_search_by_key(id, |(id, _)| *id));
            let Some(Ok(at)) = found else { return true };
            added[at].1 = None;
            false
        });
    }
}
