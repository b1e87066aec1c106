//! `sync --max-parallel`: changes in turn.
//!
//! - `fleet`: the machines of the directed tests
//! - `stops`: what stops a rollout, and what lets it continue
//! - `starts`: the settings with which a machine starts
//! - `undo`: `--undo-on-failure`
//! - `library`: turns in the Rust client

mod fleet;
mod library;
mod starts;
mod stops;
mod undo;
