//! The commands, by topic. Each defines its flags, sends requests and prints the result.
//!
//! - [`keys`]: reading, writing and watching keys
//! - [`coordination`]: leases, locks and elections
//! - [`cluster`]: members and their state
//! - [`access`]: users, roles and certificates
//! - [`data`]: snapshots, backups and migrations
//! - [`performance`]: benchmarks and checks
//! - [`dynamodb`]: access keys and tables of the DynamoDB API
//! - [`zookeeper`]: znodes, sessions and watches of the ZooKeeper API
//! - [`completion`]: shell completion

pub(crate) mod access;
pub(crate) mod cluster;
pub(crate) mod completion;
pub(crate) mod coordination;
pub(crate) mod data;
pub(crate) mod dynamodb;
#[cfg(test)]
mod fuzz_tests;
pub(crate) mod keys;
pub(crate) mod performance;
pub(crate) mod zookeeper;

use std::io::Write;

use crate::flags::GlobalFlags;
use crate::print::{Format, Printer};

/// Creates a printer according to the global flags.
fn printer<'a>(format: Format, flags: &GlobalFlags, out: &'a mut dyn Write) -> Printer<'a> {
    Printer { format, hex: flags.hex, value_only: false, out }
}
