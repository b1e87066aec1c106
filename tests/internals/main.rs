//! The integration tests that link the server's library.
//!
//! Every change of the server recompiles them, so a test that only drives processes belongs in `tests/process/`.

mod data_formats;
mod fuzz;
mod installations;
mod interface;
mod manifests;
mod remedies;
mod sim;
mod state;
