//! The tests that drive real processes of the server and of `quoratectl`.
//!
//! They do not link the server, so a change of the server does not recompile them. Tests that need its library are in
//! `tests/internals/`. `docs/testing.md` explains the modules named `busy`, `long` and `failpoints`.
#![expect(clippy::unwrap_used, reason = "helpers of a test fail it by a panic, as tests do")]

mod client;
mod cluster;
mod compatibility;
mod durability;
mod dynamodb;
mod election;
mod etcd;
mod isolation;
mod lifecycle;
mod operations;
mod redis;
mod stale;
mod zookeeper;
