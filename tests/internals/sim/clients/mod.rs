//! Simulated clients of the Redis, ZooKeeper and DynamoDB APIs, and the checks of their responses. Also contains etcd
//! clients that retry their writes.

pub(crate) mod dynamodb;
pub(crate) mod redis;
pub(crate) mod repeating;
pub(crate) mod responses;
pub(crate) mod zookeeper;
