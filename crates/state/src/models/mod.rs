//! The data models of the Redis, ZooKeeper and DynamoDB APIs. They have no revisions and no history.
//!
//! - `kind`: the list of the models.
//! - `all`: the operations that the state performs on every model.
//! - `reports`: notices and statistics for the front ends.
//! - `store`: the records of one model.
//! - `redis`, `zookeeper`, `dynamodb`: the commands and reads of each model.

pub(crate) mod all;
pub(crate) mod dynamodb;
pub(crate) mod kind;
pub(crate) mod redis;
pub(crate) mod reports;
pub(crate) mod store;
pub(crate) mod zookeeper;
