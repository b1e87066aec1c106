//! The flags of the APIs besides etcd's.
//!
//! - `redis`, `zookeeper`, `dynamodb`: one file for each API.
//! - `zoo_cfg`: `--quorate-zookeeper-config`.

pub(super) mod dynamodb;
pub(super) mod redis;
pub(super) mod zoo_cfg;
pub(super) mod zookeeper;
