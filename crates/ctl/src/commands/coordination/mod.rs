//! Commands for leases, locks and elections.
//!
//! - [`lease`]: grants, renews, lists and revokes leases
//! - [`lock`]: acquires and holds a lock
//! - [`locks`]: lists holders and waiters
//! - [`elect`]: campaigns in an election, or observes it
//! - [`supervisor`]: runs the program of `lock` and `elect`, and stops it in time

pub(crate) mod elect;
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod locks;
pub(crate) mod supervisor;
