//! The command line of `sync`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::command::Runner;
use super::directory::Layout;
use crate::go;

/// Flags and arguments of `sync`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SyncArgs {
    /// Write the current revision, run the command, and exit
    #[arg(long)]
    pub(super) once: bool,
    /// Skip outdated revisions and unchanged contents, and retry a failed check or command
    #[arg(long)]
    pub(super) latest: bool,
    /// A shell command that must accept the new files in $QUORATE_SYNC_DIRECTORY before the switch
    #[arg(long, value_name = "COMMAND")]
    pub(super) check: Option<OsString>,
    /// Kill the check or the command after this time, such as 30s; by default there is no limit
    #[arg(long, value_name = "DURATION", value_parser = go::parse_duration)]
    exec_timeout: Option<Duration>,
    /// Whether DIRECTORY is a symbolic link (link) or a real directory (volume)
    #[arg(long, value_enum, default_value = "link")]
    pub(super) layout: Layout,
    /// Let an empty state of another cluster or prefix delete the existing files
    #[arg(long)]
    pub(super) allow_empty: bool,
    /// Permissions of the files in octal, such as 0600; by default 0644 less the umask
    #[arg(long, value_parser = parse_mode)]
    pub(super) mode: Option<u32>,
    /// The keys below this become files
    #[arg(value_name = "PREFIX")]
    pub(super) prefix: OsString,
    /// Where the files appear
    #[arg(value_name = "DIRECTORY")]
    pub(super) directory: PathBuf,
    /// A program and its arguments
    #[arg(value_name = "COMMAND", last = true)]
    pub(super) command: Vec<OsString>,
}

impl SyncArgs {
    pub(super) fn runner(&self) -> Runner {
        let timeout = self.exec_timeout.filter(|timeout| !timeout.is_zero());
        Runner { timeout, has_groups: timeout.is_some() || self.check.is_some() }
    }
}

fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
    mode.ok_or_else(|| "want an octal mode from 0400 to 0777, such as 0640".to_owned())
}
