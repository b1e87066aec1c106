//! Clients of the Redis, ZooKeeper and DynamoDB APIs, and the checks of their responses.

pub(crate) mod dynamodb;
pub(crate) mod redis;
pub(crate) mod responses;
pub(crate) mod zookeeper;
