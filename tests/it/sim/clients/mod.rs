//! Clients of the Redis, ZooKeeper and DynamoDB APIs with the checks of their responses, and etcd clients that repeat
//! their writes.

pub(crate) mod dynamodb;
pub(crate) mod redis;
pub(crate) mod repeating;
pub(crate) mod responses;
pub(crate) mod zookeeper;
