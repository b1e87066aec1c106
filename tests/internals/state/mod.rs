//! The state machine alone, without a process.

mod bench;
pub(crate) mod model;
mod script;
mod scripts;
