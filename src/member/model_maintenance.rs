//! The periodic work of the data models.

use std::sync::Arc;

use super::{Client, Member};
use crate::state::ModelKind;

impl Member {
    /// Starts the background work that is due in each data model. Called several times per second.
    pub(super) fn maintain_models(self: &Arc<Self>, client: &Client) {
        for kind in ModelKind::ALL {
            match kind {
                ModelKind::DynamoDb => self.maintain_dynamodb(client),
                ModelKind::Redis => {
                    self.maintain_redis(client);
                    self.watch_redis_master();
                }
                ModelKind::ZooKeeper => self.maintain_zookeeper(client),
            }
        }
    }
}
