//! The flags of the commands that show a difference before they apply it.

use std::io::{self, IsTerminal};

use clap::Args;

use crate::error::Error;

/// How the difference is shown, and whether the command ends there.
#[derive(Args, Clone, Copy, Debug, Default)]
pub(crate) struct PreviewArgs {
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Let --dry-run exit with 79 if anything would change
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Show the names of the keys that change, but no values; the default without a terminal or --dry-run
    #[arg(long)]
    pub(crate) keys_only: bool,
}

impl PreviewArgs {
    /// Whether the difference as text has no values. These may be secrets, and the output of a pipeline ends up in a log.
    pub(crate) fn hides_values(self) -> bool {
        self.keys_only || !(self.dry_run || io::stdout().is_terminal())
    }

    /// The result of a dry run that has found this number of `changes`.
    pub(crate) fn end_dry_run(self, changes: usize) -> Result<(), Error> {
        debug_assert!(self.dry_run);
        if self.exit_code && changes > 0 { Err(Error::Differs) } else { Ok(()) }
    }
}
