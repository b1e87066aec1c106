//! The operations that the state performs on all data models. Each function here destructures [`Models`] or matches on
//! [`ModelKind`]. When a model is added, the function therefore does not compile until it handles that model.

use quorate_data_model::DataModel as _;
use quorate_storage::{Backend, StorageError};

use super::kind::ModelKind;
use super::store::{ModelExport, ModelPart, ModelStore};
use crate::kv::write::PendingWrites;
use crate::level::Level;
use crate::{State, legacy};

/// The stores of all data models.
#[derive(Debug)]
pub(crate) struct Models {
    pub(crate) dynamodb: ModelStore<quorate_dynamodb::Tables>,
    pub(crate) redis: ModelStore<quorate_redis::Keyspace>,
    pub(crate) zookeeper: ModelStore<quorate_zookeeper::Tree>,
}

impl Models {
    /// Loads the models of a state at feature level `level`.
    pub(crate) fn read(backend: &dyn Backend, level: Level) -> Result<Models, StorageError> {
        let mut models = Models {
            dynamodb: ModelStore::read(backend)?,
            redis: ModelStore::read(backend)?,
            zookeeper: ModelStore::read(backend)?,
        };
        models.set_level(level);
        Ok(models)
    }

    /// Makes all later commands execute under the rules of `level`.
    pub(crate) fn set_level(&mut self, level: Level) {
        // Only Redis needs the level. A command of any other model specifies the rules that apply to it.
        let Models { dynamodb: _, redis, zookeeper: _ } = self;
        redis.model.set_rules(legacy::redis_rules(level));
    }

    /// Adds the changes of the current entry to `pending`.
    pub(crate) fn finish(&mut self, pending: &mut PendingWrites) {
        let Models { dynamodb, redis, zookeeper } = self;
        redis.finish(pending);
        dynamodb.finish(pending);
        zookeeper.finish(pending);
    }

    /// The parts of the models in a snapshot or a backup, ordered by storage key.
    pub(crate) fn parts(&self) -> Vec<ModelPart> {
        let Models { dynamodb, redis, zookeeper } = self;
        [dynamodb.part(), redis.part(), zookeeper.part()].into_iter().flatten().collect()
    }
}

impl State {
    /// Exports all data models for a backup. Returns `None` if no model was ever used.
    pub fn export_models(&self) -> Option<ModelExport> {
        ModelExport::new(self.models.parts(), self.level(), self.time_unix_ms())
    }

    /// For each data model, a checksum of its metadata. The metadata includes the position (`Slot`) at which the next
    /// record will be stored.
    pub fn model_checksums(&self) -> [u32; ModelKind::ALL.len()] {
        let Models { dynamodb, redis, zookeeper } = &self.models;
        [dynamodb.checksum(), redis.checksum(), zookeeper.checksum()]
    }

    /// Whether anything was ever stored in the data model.
    pub fn uses_model(&self, kind: ModelKind) -> bool {
        match kind {
            ModelKind::DynamoDb => !self.models.dynamodb.model.is_unused(),
            ModelKind::Redis => !self.models.redis.model.is_unused(),
            ModelKind::ZooKeeper => !self.models.zookeeper.model.is_unused(),
        }
    }
}
