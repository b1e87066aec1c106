//! Commands that read, write and watch keys.
//!
//! - [`kv`]: `get`, `put`, `del` and `compaction`
//! - [`follow`]: `get --watch`
//! - [`txn`]: `txn` and its input language
//! - [`watch`]: the command `watch`
//! - [`browse`]: `ls` and `tree`
//! - [`edit`]: the command `edit`
//! - [`diff`]: the command `diff`
//! - [`history`]: `history`, `rollback` and `retention`
//! - [`rollout`]: the command `rollout`

pub(crate) mod browse;
pub(crate) mod diff;
pub(crate) mod edit;
pub(crate) mod follow;
pub(crate) mod history;
pub(crate) mod kv;
pub(crate) mod rollout;
pub(crate) mod txn;
pub(crate) mod watch;
