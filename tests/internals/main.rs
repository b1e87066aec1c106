//! The integration tests that link the server's library.
//!
//! Every change of the server recompiles them, so a test that only drives processes belongs in `tests/process/`.
#![expect(clippy::unwrap_used, reason = "helpers of a test fail it by a panic, as tests do")]

mod data_formats;
mod fuzz;
mod installations;
mod interface;
mod manifests;
mod remedies;
mod sim;
mod state;
