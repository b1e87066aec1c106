//! The ZooKeeper API.

mod traps;
mod znodes;
