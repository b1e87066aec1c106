//! Backups in a directory or a bucket, saved on a schedule or continuously. [`restore`](crate::restore) reads them.
//!
//! - [`args`]: the flags of `run`
//! - [`schedule`]: `run`, which saves snapshots
//! - [`continuous`]: `run --continuous`, which saves bases and the log
//! - [`catalog`]: the names of the objects, and which of them depend on each other
//! - [`labels`]: the objects that record owners and parents
//! - [`claims`]: the owners of snapshots, and their retention
//! - [`history`]: the histories of several clusters in one backup
//! - [`owner`]: which history a running cluster owns
//! - [`plan`]: which objects a restore needs; `list`
//! - [`frames`]: the format of bases and segments. [`entry`]: that of log entries
//! - [`store`]: directories and buckets
//! - [`listing`]: listings of buckets, which may be late or cut short
//! - [`transfer`]: uploads and downloads
//! - [`http`]: the HTTP client for buckets
//! - [`age`]: encrypts and decrypts objects
//! - [`record`]: the record of its last success in the cluster; `dismiss`
//! - [`metrics`]: the age of the backup, for Prometheus

pub(crate) mod age;
pub(crate) mod args;
pub(crate) mod catalog;
mod claims;
mod continuous;
pub(crate) mod entry;
pub(crate) mod frames;
pub(crate) mod history;
mod http;
pub(crate) mod labels;
pub(crate) mod listing;
pub(crate) mod metrics;
mod owner;
pub(crate) mod plan;
pub(crate) mod record;
mod schedule;
pub(crate) mod store;
pub(crate) mod transfer;

use std::fs;
use std::io::Write;

use self::args::RunArgs;
use self::store::{Location, Store};
use crate::client::with_password;
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::local::{self, create_private_dir};

/// Runs `backup run`.
pub(crate) async fn save(
    args: &RunArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let location = Location::parse(&args.dir)?;
    args.metrics_dir.iter().try_for_each(local::check)?;
    for dir in location.directory().into_iter().chain(args.metrics_dir.as_deref()) {
        fs::create_dir_all(dir).map_err(at(dir))?;
    }
    if let Some(dir) = location.directory().filter(|_| args.continuous) {
        // Fail at once if the directory is read-only.
        create_private_dir(&dir.join(catalog::CHAINS))?;
    }
    let mut store = Store::open(location, None)?.with_listing_lag(args.listing_lag);
    store.recipients = args.encrypt_to.clone().into();
    let flags = &with_password(flags)?;
    let result = match args.continuous {
        true => Box::pin(continuous::run(args, store.clone(), flags, out)).await,
        false => schedule::run(args, &store, flags, out).await,
    };
    store.abort_uploads().await;
    result
}
