//! Locks and elections that never let two programs run at once.
//!
//! - [`program`]: the life of the program of `quoratectl lock` and `elect`
//! - [`succession`]: when a successor may start
//! - [`standing`]: whom the console and `locks` name as the holder
//! - [`flags`]: limited waits, health checks, stop signals and stop timeouts
//! - [`recovery`]: restores, a full quota, and keys that block a queue
//! - [`random_faults`]: five candidates under a random series of faults
//! - [`library`]: the guards, observers and sessions of `quorate-client`
//! - [`contest`]: candidates whose programs detect each other

mod contest;
mod flags;
mod library;
mod program;
mod random_faults;
mod recovery;
mod standing;
mod succession;
