//! `sync --max-parallel`: changes in turn.
//!
//! - `fleet`: the machines of the directed tests
//! - `stops`: what stops a rollout, and what lets it continue
//! - `starts`: the settings with which a machine starts
//! - `reverts`: a machine that has failed goes back
//! - `departures`: machines come and go
//! - `waits`: what `--wait` confirms
//! - `undo`: `--undo-on-failure`
//! - `library`: turns in the Rust client

mod departures;
pub(crate) mod fleet;
mod library;
mod reverts;
mod starts;
mod stops;
mod undo;
mod waits;
