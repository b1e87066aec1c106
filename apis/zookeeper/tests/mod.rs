//! The ZooKeeper API.

mod config;
mod tls;
mod traps;
mod znodes;
mod zxids;
