//! The first entry of each recent leadership, from feature level 8 on.
//!
//! The list says which leader wrote each applied entry, long after the log was purged. Members use it to tell whether
//! their histories have forked. It is part of the state, so that it also travels with snapshots. It is not part of the
//! digest, which already covers the position of every entry.

use std::collections::VecDeque;
use std::ops::ControlFlow;

use quorate_storage::{Backend, Batch, StorageError};

use crate::schema::{self, StoredPair, damaged};
use crate::{Position, State};

/// The number of leaderships that are remembered. An older fork goes unnoticed.
pub const LEADERSHIPS_MAX: usize = 1000;

/// Oldest first. The first item is the entry with which the list began, which may be from the middle of a leadership.
#[derive(Debug, Default)]
pub(crate) struct Leaderships(VecDeque<Position>);

impl Leaderships {
    pub(crate) fn read(backend: &dyn Backend) -> Result<Leaderships, StorageError> {
        let (start, end) = schema::leadership_keys();
        let mut starts = Vec::new();
        backend.scan(start, end, &mut |key, value| {
            starts.push(schema::decode_leadership(key, value));
            ControlFlow::Continue(())
        })?;
        let starts: Option<VecDeque<Position>> = starts.into_iter().collect();
        starts.map(Leaderships).ok_or_else(|| damaged("a leadership is malformed"))
    }

    /// The storage pairs, for a snapshot.
    pub(crate) fn stored(&self) -> impl Iterator<Item = StoredPair> {
        self.0.iter().copied().map(schema::encode_leadership)
    }

    /// Records the entry `at` if it has another leader than the previous one.
    pub(crate) fn record(&mut self, at: Position, batch: &mut Batch) {
        if self.0.back().is_some_and(|last| last.term == at.term && last.leader == at.leader) {
            return;
        }
        let (key, value) = schema::encode_leadership(at);
        batch.put(key, value);
        self.0.push_back(at);
        if self.0.len() > LEADERSHIPS_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            batch.remove(schema::encode_leadership(oldest).0);
        }
    }
}

impl State {
    /// The first applied entry of each recent leadership, oldest first. Empty below feature level 8.
    pub fn leaderships(&self) -> impl Iterator<Item = Position> {
        self.leaderships.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use quorate_storage::memory::Memory;

    use super::*;

    #[test]
    fn newest_leaderships_are_stored() {
        let backend = Memory::new();
        let mut leaderships = Leaderships::default();
        let at = |index| Position { index, term: index / 2, leader: 7 };
        for index in 0..2 * (LEADERSHIPS_MAX as u64 + 3) {
            let mut batch = Batch::default();
            leaderships.record(at(index), &mut batch);
            backend.commit(batch).unwrap();
        }
        let expected: Vec<Position> = (6..).step_by(2).take(LEADERSHIPS_MAX).map(at).collect();
        assert_eq!(leaderships.0, expected);
        assert_eq!(Leaderships::read(&backend).unwrap().0, expected);
    }
}
