//! The list of the data models.

use quorate_proto::quorate::command::RedisCommands;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer::{HashReply, ModelSum};

/// The pattern for a command of any data model. With it, a `match` is exhaustive without naming the models.
#[macro_export]
macro_rules! model_command {
    () => {
        Body::Dynamodb(_) | Body::Redis(_) | Body::Zookeeper(_)
    };
}

/// The data models other than etcd's keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "they are named after their APIs")]
pub enum ModelKind {
    DynamoDb,
    Redis,
    ZooKeeper,
}

impl ModelKind {
    /// All models, in the order of their keys in the storage. A new model needs a key prefix in the storage. The length
    /// of this array is the number of prefixes. So after a prefix is added, the code does not compile until the new
    /// model is listed here.
    pub const ALL: [ModelKind; quorate_storage::APPEND_ONLY_PREFIXES.len()] =
        [ModelKind::DynamoDb, ModelKind::Redis, ModelKind::ZooKeeper];

    /// A command that is applied to the data model but changes nothing that clients can see.
    pub fn no_op(self) -> Body {
        match self {
            ModelKind::DynamoDb => {
                Body::Dynamodb(quorate_dynamodb::Command::work().encode().into())
            }
            ModelKind::Redis => Body::Redis(RedisCommands::default()),
            ModelKind::ZooKeeper => Body::Zookeeper(
                quorate_zookeeper::Command::RenewSessions(Vec::new()).encode().into(),
            ),
        }
    }

    /// The checksums that a member's `reply` contains for the data model.
    pub fn sums_in(self, reply: &HashReply) -> &[ModelSum] {
        match self {
            ModelKind::DynamoDb => &reply.dynamodb,
            ModelKind::Redis => &reply.redis,
            ModelKind::ZooKeeper => &reply.zookeeper,
        }
    }

    /// A reply with the `sums` of each data model.
    pub fn hash_reply(sums: impl Fn(ModelKind) -> Vec<ModelSum>) -> HashReply {
        let [dynamodb, redis, zookeeper] = ModelKind::ALL.map(sums);
        HashReply { dynamodb, redis, zookeeper, ..HashReply::default() }
    }
}
