//! The list of the data models.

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
}
