//! Leases, locks and elections.
//!
//! [`Election`] and [`Lock`] return a [`Guard`], which carries the fencing token and tells its holder when to stop.
//! An [`Observer`] follows the leader, and a [`LeaseSession`] keeps a lease alive. They are built on:
//!
//! - `campaign`: the protocol that keeps a successor from starting too early
//! - `queue`: the keys and requests of that protocol
//! - `blocker`: the key that a candidate waits for
//! - `handover`: shows tools that the first candidate still waits
//! - `expiry`: the holder's deadline, and renewals
//! - `task`: the background task
//!
//! The following modules offer only the features of etcd's own clients:
//!
//! - [`lease`]: grants, renews, revokes and inspects leases
//! - [`keep_alive`]: renews a lease until it expires
//! - [`candidate`]: a place in the queue of a lock or an election

mod blocker;
mod campaign;
pub mod candidate;
mod election;
mod expiry;
mod handover;
pub mod keep_alive;
pub mod lease;
mod observer;
mod queue;
mod session;
pub(crate) mod task;

pub use self::election::{Election, Guard, Lock};
pub use self::expiry::Loss;
pub use self::observer::{Leader, Observer};
pub use self::session::LeaseSession;
