//! The tests that drive real processes of the server and of `quoratectl`.
//!
//! They do not link the server, so a change of the server does not recompile them. Tests that need its library are in
//! `tests/internals/`. `docs/testing.md` explains the modules named `busy`, `long` and `failpoints`.
//!
//! The process tests in `apis/` are modules of this program, because each further program would take seconds to link.

mod ageing;
mod client;
mod cluster;
mod compatibility;
mod durability;
#[path = "../../apis/dynamodb/tests/mod.rs"]
mod dynamodb;
mod election;
mod etcd;
mod isolation;
mod lifecycle;
mod operations;
#[path = "../../apis/redis/tests/mod.rs"]
mod redis;
mod stale;
#[path = "../../apis/zookeeper/tests/mod.rs"]
mod zookeeper;
