//! Applies committed entries to the state.
//!
//! - `state_machine`: openraft's state machine
//! - `announce`: describes membership changes in log messages
//! - `crashing_entry`: the members agree to skip a command that crashes them, or to install the snapshot of a member
//!   that has applied it

mod announce;
pub(super) mod crashing_entry;
pub(super) mod state_machine;
