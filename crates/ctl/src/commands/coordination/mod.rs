//! Commands for leases, locks and elections.
//!
//! - [`lease`]: grants, renews, lists and revokes leases
//! - [`lock`]: acquires and holds a lock
//! - [`locks`]: lists holders and waiters
//! - [`elect`]: campaigns in an election, or observes it

pub(crate) mod elect;
#[cfg_attr(not(target_os = "linux"), expect(dead_code, reason = "there is no supervisor"))]
pub(crate) mod lease;
pub(crate) mod lock;
pub(crate) mod locks;
