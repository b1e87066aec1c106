//! Locks and elections that never let two programs run at once.
//!
//! - [`program`]: the life of the program of `quoratectl lock` and `elect`
//! - [`succession`]: when a successor may start
//! - [`random_faults`]: five candidates under a random series of faults
//! - [`library`]: the guards, observers and sessions of `quorate-client`
//! - [`contest`]: candidates whose programs detect each other
//! - [`relay`]: TCP connections that can be cut

mod contest;
mod library;
mod program;
mod random_faults;
mod relay;
mod succession;
