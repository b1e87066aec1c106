//! The flags of `migrate`, and the check against a mistaken `--from`. The flags and the check apply to all kinds of
//! sources.

use std::fmt::Display;
use std::path::PathBuf;

use clap::Args;

use super::exact::CopyVerb;
use crate::error::Error;
use crate::terminal::paint::counted;

/// Arguments of `migrate`.
#[derive(Args, Clone, Debug)]
#[command(subcommand_negates_reqs = true)]
pub(crate) struct MigrateArgs {
    #[command(subcommand)]
    pub(crate) verb: Option<CopyVerb>,
    /// Members of the cluster to copy, separated by commas, the URL of a Redis or ZooKeeper server, or RDB files
    #[arg(long, value_delimiter = ',', required_unless_present = "data_dir")]
    pub(crate) from: Vec<String>,
    /// Log in to the source as NAME or NAME:PASSWORD
    #[arg(long, default_value = "")]
    pub(crate) from_user: String,
    /// Where to copy a Redis or ZooKeeper server; by default port 6379 or 2181 of the endpoints
    #[arg(long, value_name = "URL")]
    pub(crate) to: Option<String>,
    /// Data directory of a ZooKeeper server of the source; only its files identify container and TTL nodes
    #[arg(long, value_name = "DIR")]
    pub(crate) from_data_dir: Option<PathBuf>,
    /// Replace keys that the target already has, and delete those that the source does not have
    #[arg(long)]
    pub(crate) overwrite: bool,
    /// Accept that both sides differ in what cannot be copied, such as Redis functions or the TTLs of znodes
    #[arg(long)]
    pub(crate) leave_behind: bool,
    /// Accept a target that needs no login or certificate, although the source does
    #[arg(long)]
    pub(crate) allow_open_target: bool,
    /// Exit when both sides are equal, instead of following writes until Ctrl-C
    #[arg(long)]
    pub(crate) once: bool,
    /// For scripts that call etcdutl: the data directory of a stopped member. Only checks the directory
    #[arg(long)]
    pub(crate) data_dir: Option<PathBuf>,
    /// A version of etcd; used with --data-dir
    #[arg(long, default_value = "")]
    pub(crate) target_version: String,
    /// Ignored; used with --data-dir
    #[arg(long, hide = true)]
    pub(crate) force: bool,
}

impl MigrateArgs {
    /// Refuses the difference that `text` describes, unless `--leave-behind` accepts it. `remedy` is how to avoid it.
    pub(crate) fn check_left_behind(&self, text: String, remedy: &str) -> Result<(), Error> {
        if self.leave_behind {
            return Ok(());
        }
        Err(Error::Hinted { text, hint: format!("{remedy}, or pass --leave-behind.") })
    }
}

/// Refuses an empty source if the target has data. The source's address is probably wrong: the user is unlikely to want
/// everything on the target deleted.
pub(crate) fn check_source<N: Default + Display + PartialEq>(
    source: N,
    target: N,
    noun: &str,
) -> Result<(), Error> {
    if source != N::default() || target == N::default() {
        return Ok(());
    }
    let target = counted(target, noun);
    Err(Error::General(format!(
        "the source has no {noun}s, but the target has {target} that would be deleted; nothing was changed"
    )))
}
