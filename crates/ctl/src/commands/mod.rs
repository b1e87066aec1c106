//! The commands, by topic. Each defines its flags, sends requests and prints the result. Only `main.rs` imports them.
//!
//! - [`keys`]: reading, writing and watching keys
//! - [`coordination`]: leases, locks and elections
//! - [`cluster`]: members and their state
//! - [`access`]: users, roles and certificates
//! - [`data`]: snapshots, backups and copies between clusters
//! - [`performance`]: benchmarks and checks
//! - [`dynamodb`]: access keys and tables of the DynamoDB API
//! - [`zookeeper`]: znodes, sessions and watches of the ZooKeeper API
//! - [`completion`]: shell completion

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod coordination;
pub(crate) mod data;
pub(crate) mod dynamodb;
#[cfg(test)]
mod fuzz_tests;
pub(crate) mod keys;
pub(crate) mod performance;
pub(crate) mod zookeeper;
