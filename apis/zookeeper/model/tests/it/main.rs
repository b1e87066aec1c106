//! Tests of the crate as the server uses it: log entries, storage, restarts and raw client input.

mod config;
mod limits;
mod member;
mod model;
mod oracle;
#[path = "../../../../../tests/support/skip.rs"]
mod skip;
mod traps;
mod wire;
mod zxids;
