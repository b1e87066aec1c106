//! Redis's data types and commands, implemented as a deterministic state machine whose only inputs are commands and
//! time.
//!
//! The server keeps a [`Keyspace`] in its replicated state. For each log entry with Redis commands, the server calls
//! `Keyspace::begin` with a timestamp, executes the commands, and calls `Keyspace::finish`. The results are replies,
//! events, and records for the disk. This crate uses no clocks, random numbers, tasks or sockets, so every member
//! computes the same results.
//!
//! - `call`: calls a command by its name. `execute`: executes a command that has already been looked up.
//! - [`command`]: the table of commands. `spec`: the types of the table's rows. `commands`: the implementations of the
//!   commands. [`syntax`]: the syntax of their arguments.
//! - [`cost`]: estimates how long commands take. [`stored`]: estimates how much data they can store.
//! - `meter`: measures a running command, and stops it at its limits.
//! - `rules`: differences between feature levels.
//! - `keyspace`: keys, types, expiry and records.
//! - [`settings`]: CONFIG. `script`: Lua.
//! - [`split`]: splits long-running commands into parts.
//! - [`rdb`]: the format of DUMP, RESTORE and RDB files.
//! - `geohash`: encodes geographic positions as numbers. [`reply`]: replies. [`resp`]: the protocol. [`number`],
//!   [`glob`]: Redis's formats of numbers and patterns.

#[cfg(test)]
extern crate self as quorate_redis;

mod call;
pub mod command;
mod commands;
pub mod cost;
#[cfg(test)]
#[path = "../tests/redis/entry.rs"]
mod entry;
mod execute;
mod geohash;
pub mod glob;
mod keyspace;
mod meter;
pub mod number;
pub mod rdb;
pub mod reply;
pub mod resp;
mod rules;
mod script;
pub mod settings;
mod spec;
pub mod split;
pub mod stored;
pub mod syntax;

pub use call::is_deferrable;
pub use commands::{
    check_subcommand, consumer_group, find_subcommand, full_name, full_names, known_ids,
    subcommands_of,
};
pub use keyspace::metadata::DATABASES;
pub use keyspace::{
    Access, Candidate, Garbage, Guard, Journal, Keyspace, KeyspaceLimits, Loader, Notice, Order,
    Policy, ScriptCalls, ScriptStats, Tracker, View, Work, unique_time_us,
};
pub use rules::Rules;
pub use script::{SCRIPT_STACK_BYTES, declares_reads_only, has_patched_lua};

/// The prefix of the error that each command of a refused transaction gets as its reply. EXEC returns the error to the
/// client only once.
pub const ABORTED: &str = "EXECABORT Transaction discarded because of: ";
