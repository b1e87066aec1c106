//! `backup`: saves a cluster to a directory or a bucket, on a schedule or continuously, and restores it from there.
//!
//! - [`args`]: the flags of `run`
//! - [`schedule`]: `run`, which saves snapshots
//! - [`continuous`]: `run --continuous`, which saves bases and the log
//! - [`restore`]: the command `restore`
//! - [`destination`]: the directory that it writes to
//! - [`verify`]: the command `verify`
//! - [`catalog`]: the names of the objects, and which of them depend on each other
//! - [`labels`]: the objects that record owners and parents
//! - [`claims`]: the owners of snapshots, and their retention
//! - [`history`]: the histories of several clusters in one backup
//! - [`owner`]: which history a running cluster owns
//! - [`plan`]: which objects a restore needs; `list`
//! - [`replay`]: rebuilds a state from a base and the log
//! - [`frames`]: the format of bases and segments
//! - [`store`]: directories and buckets
//! - [`listing`]: listings of buckets, which may be late or cut short
//! - [`transfer`]: uploads and downloads
//! - [`http`]: the HTTP client for buckets
//! - [`age`]: encrypts and decrypts objects
//! - [`metrics`]: the age of the backup, for Prometheus

mod age;
mod args;
mod catalog;
mod claims;
mod continuous;
mod destination;
mod frames;
mod history;
mod http;
mod labels;
mod listing;
mod metrics;
mod owner;
mod plan;
mod replay;
mod restore;
mod schedule;
mod store;
mod transfer;
mod verify;

use std::fs;
use std::io::Write;
use std::path::PathBuf;

use clap::{ArgMatches, Args, Subcommand};

pub(crate) use self::destination::mark_if_restore;

use self::args::RunArgs;
use self::catalog::Catalog;
use self::store::{Location, Store, blocking};
use crate::client::with_password;
use crate::commands::data::snapshot::target::create_private_dir;
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::local;

/// `backup` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    verb: BackupVerb,
}

#[derive(Clone, Debug, Subcommand)]
enum BackupVerb {
    /// Save verified snapshots on a schedule, or every write continuously, and delete old ones
    Run(RunArgs),
    /// Show which times can be restored, and the gaps between them
    List {
        /// Directory of the backup, or s3://BUCKET/PREFIX
        #[arg(value_name = "URL")]
        location: PathBuf,
    },
    /// Restore into a temporary directory, and compare hashes
    Verify(verify::VerifyArgs),
    /// Create the data directory of a member of a new cluster, with the newest state or an earlier one
    ///
    /// Without --initial-cluster, the member takes the list from its settings. On a machine whose settings have
    /// ETCD_QUORATE_MEMBERS, or that lists several members and has no data, the default is that member's data directory.
    Restore(Box<restore::RestoreArgs>),
}

/// Whether the parsed command line selects a command that may open the storage, to [`replay`] a continuous backup.
pub(crate) fn opens_storage(matches: &ArgMatches) -> bool {
    let verb = matches.subcommand_matches("backup").and_then(ArgMatches::subcommand_name);
    matches!(verb, Some("restore" | "verify"))
}

/// Runs `backup`.
pub(crate) async fn run(
    args: &BackupArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    // Any other format gives text, because scripts may have set one for all commands.
    let is_json = flags.write_out == "json";
    match &args.verb {
        BackupVerb::Run(args) => {
            let args = RunArgs { is_json, ..args.clone().resolve_mode()? };
            Box::pin(save(&args, flags, out)).await
        }
        BackupVerb::List { location } => {
            let store = Store::open(Location::parse(location)?, None)?;
            let catalog = blocking(move || Catalog::read_existing(&store)).await?;
            Ok(plan::describe(&catalog, is_json, out)?)
        }
        BackupVerb::Verify(args) => verify::run(args, is_json, out).await,
        BackupVerb::Restore(args) => restore::restore(args, is_json, out).await,
    }
}

/// Runs `backup run`.
async fn save(args: &RunArgs, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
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
