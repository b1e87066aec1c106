//! Redis keys: a data model without revisions, history and quota.
//!
//! The crate `crates/redis` contains the data types and commands. The state adds what every data model gets (see
//! `models/store.rs`), and access control (see `apply`).

mod apply;

use quorate_redis::{Keyspace, Notice, Rules};
use quorate_storage::{Backend, Batch, StorageError};

use crate::level::{Level, V0_3, V0_4};
use crate::models::store::{ModelStore, StoredModel};
use crate::schema;

impl StoredModel for Keyspace {
    const METADATA: &'static [u8] = schema::REDIS;
    const PREFIX: u8 = schema::REDIS_PREFIX;
}

/// The keys of all databases.
#[derive(Debug, Default)]
pub(crate) struct Redis {
    pub(crate) store: ModelStore<Keyspace>,
    notices: Vec<Notice>,
}

fn rules(level: Level) -> Rules {
    match level {
        _ if level >= V0_4 => Rules::Level3,
        _ if level >= V0_3 => Rules::Level2,
        _ => Rules::Level1,
    }
}

impl Redis {
    /// Loads the keys from the storage.
    pub(crate) fn read<B: Backend>(backend: &B) -> Result<Redis, StorageError> {
        Ok(Redis { store: ModelStore::read(backend)?, ..Redis::default() })
    }

    /// Executes further commands by the rules of `level`.
    pub(crate) fn set_level(&mut self, level: Level) {
        self.store.model.set_rules(rules(level));
    }

    /// Adds the entry's changes to `batch`.
    pub(crate) fn finish(&mut self, batch: &mut Batch) {
        if let Some(notices) = self.store.finish(batch) {
            self.notices.extend(notices);
        }
    }
}
