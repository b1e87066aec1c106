//! Redis's keys: a data model without revisions, history and quota.
//!
//! The crate `crates/redis` contains the data types and commands. The state adds what every data model gets (see
//! `model_store`), access control, and the replay of an entry in which a script reached a limit (see `apply`).

mod apply;

use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, Notice, Rules};
use quorate_storage::{Backend, Batch, StorageError};

use super::model_store::{ModelStore, StoredModel};
use super::schema;
use crate::level::{Level, V0_3};

impl StoredModel for Keyspace {
    const METADATA: &'static [u8] = schema::REDIS;
    const PREFIX: u8 = schema::REDIS_PREFIX;
}

/// The keys of all databases.
#[derive(Debug, Default)]
pub(super) struct Redis {
    pub(super) store: ModelStore<Keyspace>,
    notices: Vec<Notice>,
    /// Scripts and transactions of this entry that were undone, in order, with their replies.
    refused: Vec<(Place, Reply)>,
    /// The place of the next command.
    place: Place,
    /// The index of the first `Body::Redis` in this entry that runs under the current feature level.
    raised_at: usize,
}

fn rules(level: Level) -> Rules {
    if level >= V0_3 { Rules::Level2 } else { Rules::Level1 }
}

/// The place of a Redis command in a log entry: the number of the `Body::Redis` that contains it, and its number within
/// that body.
type Place = (usize, usize);

impl Redis {
    /// Loads the keys from the storage.
    pub(super) fn read<B: Backend>(backend: &B) -> Result<Redis, StorageError> {
        Ok(Redis { store: ModelStore::read(backend)?, ..Redis::default() })
    }

    /// Whether a script or a transaction has to be undone; see [`Keyspace::is_torn`].
    pub(super) fn is_torn(&self) -> bool {
        self.store.model.is_torn()
    }

    /// Returns to the state after the previous entry, which the storage contains.
    pub(super) fn undo_entry<B: Backend>(&mut self, backend: &B) -> Result<(), StorageError> {
        // Freed first, because there may not be enough memory for both.
        let remains = std::mem::take(&mut self.store.model).abandon();
        // Only the model is replaced: `self.store` keeps its list of outdated records.
        let mut keyspace = ModelStore::<Keyspace>::read(backend)?.model;
        keyspace.resume(remains);
        self.store.restart_entry(keyspace);
        self.place = Place::default();
        Ok(())
    }

    /// Executes further commands by the rules of `level`.
    pub(super) fn set_level(&mut self, level: Level) {
        self.raised_at = self.place.0;
        self.store.model.set_rules(rules(level));
    }

    /// During a replay, restores the rules under which the next command originally ran. `level` is the current feature
    /// level. Commands that precede a level increase in this entry ran under [`Rules::Level1`], since replays only
    /// happen from [`Rules::Level2`] on.
    fn restore_rules(&mut self, level: Level) {
        let was_raised = self.place.0 >= self.raised_at;
        self.store.model.set_rules(if was_raised { rules(level) } else { Rules::Level1 });
    }

    /// Adds the entry's changes to `batch`.
    pub(super) fn finish(&mut self, batch: &mut Batch) {
        self.raised_at = 0;
        if let Some(notices) = self.store.finish(batch) {
            self.notices.extend(notices);
            self.refused.clear();
            self.place = Place::default();
        }
    }
}
