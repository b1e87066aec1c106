//! Fuzz tests for every decoder of untrusted or possibly damaged bytes.
//!
//! Each target runs for a second by default; `support/fuzz.rs` describes how to run one longer, and how to reproduce an
//! input. Decoders that are private to a module are fuzzed next to it: `cargo test fuzz` runs them all.

mod client;
mod config;
mod files;
mod log;
mod peer;
mod redis;
mod state;
