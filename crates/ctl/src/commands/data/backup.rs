//! `backup`: its subcommands. [`crate::backup`] saves, and [`crate::restore`] restores and verifies.

use std::io::Write;
use std::path::PathBuf;

use clap::{ArgMatches, Args, Subcommand};

use crate::backup::args::RunArgs;
use crate::backup::catalog::Catalog;
use crate::backup::store::{Location, Store, blocking};
use crate::backup::{plan, record, save};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::restore::{backup as restore, verify};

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
    /// End the members' notice about backups that have stopped on purpose
    Dismiss {
        /// Only this backup, even if it has not been reported yet
        #[arg(value_name = "URL")]
        location: Option<PathBuf>,
    },
    /// Restore into a temporary directory, and compare hashes
    Verify(verify::VerifyArgs),
    /// Create the data directory of a member of a new cluster, with the newest state or an earlier one
    ///
    /// Without --initial-cluster, the member takes the list from its settings. On a machine whose settings have
    /// ETCD_QUORATE_MEMBERS, or that lists several members and has no data, the default is that member's data directory.
    Restore(Box<restore::RestoreArgs>),
}

/// Whether the parsed command line selects a command that may open the storage, to replay a continuous backup.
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
        BackupVerb::Dismiss { location } => record::dismiss(location.as_deref(), flags, out).await,
        BackupVerb::Verify(args) => verify::run(args, is_json, out).await,
        BackupVerb::Restore(args) => restore::restore(args, is_json, out).await,
    }
}
