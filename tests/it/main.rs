//! The integration tests, compiled into one binary.
#![expect(clippy::unwrap_used, reason = "helpers of a test fail it by a panic, as tests do")]

#[path = "../support/mod.rs"]
mod support;

mod client;
mod cluster;
mod compatibility;
mod durability;
mod dynamodb;
mod election;
mod etcd;
mod fuzz;
mod isolation;
mod lifecycle;
mod operations;
mod redis;
mod sim;
mod state;
mod zookeeper;
