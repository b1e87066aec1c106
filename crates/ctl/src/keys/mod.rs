//! What the commands for keys share with [`import`](crate::import), [`sync`](crate::sync) and backups.
//!
//! - [`path`]: keys as paths
//! - [`past`]: reads earlier revisions, also from the retained history
//! - [`diff`]: compares two revisions
//! - [`mod@time`]: the times that `--at` and `--to` accept. [`moment`]: their revisions
//! - [`leased`]: the flag `--keep-leases`
//! - [`message`]: the flag `--message`
//! - [`preview`]: the flags `--dry-run`, `--exit-code` and `--keys-only`
//! - [`reports`]: which commands skip the keys of rollouts
//! - [`rollout`]: who has applied a change, and the flag `--wait`

pub(crate) mod diff;
pub(crate) mod leased;
pub(crate) mod message;
pub(crate) mod moment;
pub(crate) mod past;
pub(crate) mod path;
pub(crate) mod preview;
pub(crate) mod reports;
pub(crate) mod rollout;
pub(crate) mod time;
