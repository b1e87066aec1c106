//! Accounting for the memory that a member's clients use: connections, requests, responses, watches and subscriptions
//! of all APIs. The state has limits of its own.
//!
//! Each connection is a [`Consumer`] of the member's [`Account`]. Everything that allocates memory for a connection
//! owns a [`Charge`], which counts that memory in one of two ways:
//!
//! | | what | when memory is short |
//! |---|---|---|
//! | *held* | requests, watches, subscriptions, small responses | the largest consumers are evicted: their connections are closed |
//! | *reserved* | large responses, before they are built | the response waits, and consumers that do not read theirs are evicted |
//!
//! **Invariants:**
//! - A small request never waits for memory. Its connection counts the memory locally, without taking the account's
//!   lock.
//! - A charge releases its reservation before it waits for a new one, so waiting charges cannot deadlock.
//!
//! - `account`: the limit, admission of connections, and checks for clients that do not read.
//! - `ledger`: the account's bookkeeping and decisions.
//! - `consumer`: a connection.
//! - `charge`: a part of a connection's memory.
//! - `machine`: the memory that the process may use.
//! - `process`: the memory that the process has left. If that is little, the account's limit shrinks.

mod account;
mod charge;
mod consumer;
mod ledger;
mod machine;
mod process;
#[cfg(test)]
mod tests;

pub use account::Account;
pub use charge::{Charge, OutOfMemory, SMALL_BYTES_MAX};
pub use consumer::Consumer;
pub use ledger::ClientKind;
pub use machine::memory_bytes;
pub use process::{MemoryReservation, ProcessMemory, SMALL_WRITE_BYTES};
