//! Copies another store into a cluster, through the public API of both.
//!
//! - [`args`]: the flags
//! - [`access`]: refuses a target that serves everybody
//! - [`keys`]: copies the keys and leases of etcd or Quorate
//! - [`exact`]: the subcommands, for a copy that keeps revisions and users, and the switch to it
//! - [`redis`]: copies Redis servers, and loads RDB files
//! - [`zookeeper`]: copies ZooKeeper ensembles

mod access;
mod args;
pub(crate) mod exact;
pub(crate) mod keys;
pub(crate) mod redis;
pub(crate) mod zookeeper;

pub(crate) use self::args::MigrateArgs;
