//! What the member needs to know about each API and data model, other than its commands. All matches are exhaustive, so
//! that a new model does not compile until it is handled here.

use crate::limits;
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, RedisCommands};
use crate::pb::quorate::peer::{HashReply, ModelSum};
use crate::state::{Api, ModelKind};

/// The maximum size of `command`. `etcd_bytes_max` is `--max-request-bytes`.
pub(super) fn request_bytes_max(command: &Command, etcd_bytes_max: usize) -> usize {
    match Api::of(command) {
        // The front end limits the size of each pair, and of the whole import.
        Api::Etcd if matches!(command.body, Some(Body::Import(_))) => limits::REQUEST_BYTES_MAX,
        Api::Etcd => etcd_bytes_max,
        Api::Redis => limits::REDIS_REQUEST_BYTES_MAX,
        // One command can hold several requests. The front end limits the size of each request.
        Api::ZooKeeper => limits::REQUEST_BYTES_MAX,
        Api::DynamoDb => limits::DYNAMODB_REQUEST_BYTES_MAX,
    }
}

/// Whether `--quota-backend-bytes` applies to the data of `api`. APIs to which it does not apply have their own limits.
pub(super) fn counts_for_quota(api: Api) -> bool {
    match api {
        Api::Etcd => true,
        Api::Redis | Api::ZooKeeper | Api::DynamoDb => false,
    }
}

/// Whether the commands of `api` must be admitted in order. That is the case if a connection submits commands
/// concurrently, because waiting for admission could then reorder them.
pub(super) fn admits_in_order(api: Api) -> bool {
    match api {
        Api::ZooKeeper => true,
        Api::Etcd | Api::Redis | Api::DynamoDb => false,
    }
}

/// A command that is applied to the data model but changes nothing that clients can see.
pub(super) fn no_op(kind: ModelKind) -> Body {
    match kind {
        ModelKind::DynamoDb => Body::Dynamodb(quorate_dynamodb::Command::work().encode().into()),
        ModelKind::Redis => Body::Redis(RedisCommands::default()),
        ModelKind::ZooKeeper => {
            Body::Zookeeper(quorate_zookeeper::Command::RenewSessions(Vec::new()).encode().into())
        }
    }
}

/// The checksums that a member's `reply` contains for the data model `kind`.
pub(super) fn sums_in(reply: &HashReply, kind: ModelKind) -> &[ModelSum] {
    match kind {
        ModelKind::DynamoDb => &reply.dynamodb,
        ModelKind::Redis => &reply.redis,
        ModelKind::ZooKeeper => &reply.zookeeper,
    }
}
