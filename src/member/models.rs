//! What the member needs to know about each API and data model, apart from their commands. All matches are exhaustive,
//! so that the compiler asks for a new model.

use std::sync::Arc;

use super::{Client, Member};
use crate::level::V0_4;
use crate::limits;
use crate::pb::quorate::command::RedisCommands;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::peer::{HashReply, ModelSum};
use crate::state::{Api, ModelKind};

/// The maximum size of a command of `api`. `etcd_bytes_max` is `--max-request-bytes`.
pub(super) fn request_bytes_max(api: Api, etcd_bytes_max: usize) -> usize {
    match api {
        Api::Etcd => etcd_bytes_max,
        Api::Redis => limits::REDIS_REQUEST_BYTES_MAX,
        // The front end limits each request in the command.
        Api::ZooKeeper => limits::REQUEST_BYTES_MAX,
        Api::DynamoDb => limits::DYNAMODB_REQUEST_BYTES_MAX,
    }
}

/// Whether `--quota-backend-bytes` applies to the data of `api`. The others have limits of their own.
pub(super) fn counts_for_quota(api: Api) -> bool {
    match api {
        Api::Etcd => true,
        Api::Redis | Api::ZooKeeper | Api::DynamoDb => false,
    }
}

/// Whether a connection of `api` has several commands in admission, so that one that waited would be overtaken.
pub(super) fn admits_in_order(api: Api) -> bool {
    match api {
        Api::ZooKeeper => true,
        Api::Etcd | Api::Redis | Api::DynamoDb => false,
    }
}

/// A command that uses the data model without changing what clients see.
pub(super) fn no_op(kind: ModelKind) -> Body {
    match kind {
        ModelKind::DynamoDb => Body::Dynamodb(quorate_dynamodb::Command::work().encode().into()),
        ModelKind::Redis => Body::Redis(RedisCommands::default()),
        ModelKind::ZooKeeper => {
            Body::Zookeeper(quorate_zookeeper::Command::RenewSessions(Vec::new()).encode().into())
        }
    }
}

/// The checksums of the data model in the reply of a member.
pub(super) fn sums_in(reply: &HashReply, kind: ModelKind) -> &[ModelSum] {
    match kind {
        ModelKind::DynamoDb => &reply.dynamodb,
        ModelKind::Redis => &reply.redis,
        ModelKind::ZooKeeper => &reply.zookeeper,
    }
}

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

    /// Makes `apply` undo an [open-ended](crate::state::Space::is_open_ended) command that adds more than `room_bytes`.
    /// Returns false if the cluster's feature level cannot do that.
    ///
    /// The command carries the resulting size of the data, not the growth, so that concurrent commands share the room.
    pub(super) fn limit_growth(&self, command: &mut Body, room_bytes: u64) -> bool {
        let Body::Redis(redis) = command else { return false };
        if self.node.peers().version().cluster_version().level < V0_4 {
            return false;
        }
        let state = &self.node.replica().state;
        let bytes = state.summarize(|summary| summary.redis.bytes, |state| state.redis_bytes().0);
        // Without room, the limit must not creep up with each command.
        let bytes_max = if room_bytes == 0 { 0 } else { bytes.saturating_add(room_bytes) };
        redis.keys_bytes_max = Some(bytes_max);
        true
    }
}
