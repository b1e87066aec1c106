//! The ZooKeeper API.

mod tls;
mod traps;
mod znodes;
