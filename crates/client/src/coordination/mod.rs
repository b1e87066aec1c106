//! Leases, locks and elections.
//!
//! - [`lease`]: grants, revokes and inspects leases
//! - [`keep_alive`]: lease renewals that reconnect
//! - [`candidate`]: the queue of a lock or an election

pub mod candidate;
pub mod keep_alive;
pub mod lease;
