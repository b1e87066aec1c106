//! `sync`: mirrors the keys with a prefix to files in a directory, and runs a command for each revision.
//!
//! - [`args`]: the command line
//! - [`syncer`]: the steps of an update
//! - [`guard`]: keeps an empty prefix from deleting the files
//! - [`retry`]: when a failed step is tried again
//! - [`report`]: tells the cluster the outcome
//! - [`turn`]: waits for the turn of `--max-parallel`
//! - [`start`]: the settings with which such a machine starts
//! - [`proof`]: the files with which its command has last succeeded
//! - [`rejection`]: the files from which it has gone back
//! - [`source`]: the revisions of the prefix
//! - [`files`]: maps keys to files
//! - [`inventory`]: the leases and the version of those keys
//! - [`provenance`]: where the published files come from
//! - [`drift`]: repairs files that were changed by hand
//! - [`directory`]: switches from one revision to the next
//! - [`generation`]: the files of one revision
//! - [`link`]: the link to the current generation
//! - [`volume`]: the real directory of `--layout=volume`
//! - [`disk`]: shared file system operations
//! - [`command`]: runs the check and the command

mod args;
mod command;
mod directory;
mod disk;
mod drift;
mod files;
mod generation;
mod guard;
mod inventory;
mod link;
mod proof;
mod provenance;
mod rejection;
mod report;
mod retry;
mod source;
mod start;
mod syncer;
#[cfg(test)]
mod tests;
mod turn;
mod volume;

use std::io::Write;
use std::os::unix::ffi::OsStrExt;

use quorate_client::rollout::{Reporter, Turns};
use rustix::fs::Mode;
use rustix::process::umask;

pub(crate) use self::args::SyncArgs;
use self::directory::Directory;
use self::files::Files;
use self::provenance::Provenance;
use self::report::Reports;
use self::source::Source;
use self::syncer::{Progress, Syncer};
use self::turn::TurnTaker;
use crate::client::Client;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::keys::path::directory_prefix;
use crate::print::Format;
use crate::terminal::signals::Signals;

/// Long help of `sync`.
pub(crate) const HELP: &str = "\
Writes each key below PREFIX as a file in DIRECTORY, and follows the changes.

DIRECTORY must be new or empty. It becomes a symbolic link that switches atomically from one revision to the next. \
With --layout=volume it is a real directory, which can be watched with inotify or be a mount point. \
Keys that cannot be files in it are skipped with a warning. Files that are changed by hand are repaired.

COMMAND runs at the start and after each revision, with QUORATE_SYNC_REVISION and QUORATE_SYNC_DIRECTORY in its \
environment. The next revision waits until it exits. If it fails, sync continues, or retries with --latest. The \
check has the same variables, with the directory of the new files.

With --report, a revision counts as applied once its files are written and COMMAND has exited with 0. So let COMMAND \
fail unless the service has accepted the files; a signal alone does not show that.

With --max-parallel, the machines of PREFIX apply a change in turns, and one that fails or dies in its turn stops the \
rollout. If COMMAND fails three times or hangs, the machine goes back to the files of its last success, and runs it with \
these. A machine starts with the last proven settings, and so does --once, which takes no turn. COMMAND does not run \
if it has last succeeded with the same files. `quoratectl rollout` shows the turns.

  quoratectl sync /app/ /etc/app/config --service --max-parallel=1 -- /usr/local/bin/reload-and-verify-app";

/// The relative path for the part of a key after the prefix. The error says why some layout skips that key.
pub(crate) fn file_path(rest: &[u8]) -> Result<&str, &'static str> {
    files::unreserved_path_of(rest, volume::RESERVED)
}

#[allow(clippy::useless_conversion, reason = "a mode has 16 bits on macOS")]
fn default_mode() -> u32 {
    // The umask can only be read by setting it.
    let mask = umask(Mode::empty());
    umask(mask);
    0o644 & !u32::from(mask.bits())
}

/// Runs `sync`.
pub(crate) async fn run(
    args: &SyncArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    crate::local::check(&args.directory)?;
    let format = Format::parse(&flags.write_out)?;
    let client =
        if args.max_parallel.is_some() { Client::for_fleet(flags) } else { Client::new(flags) }?;
    let is_json = format.is_json()?;
    let prefix = directory_prefix(args.prefix.as_bytes());
    let mode = args.mode.unwrap_or_else(default_mode);
    let directory = Directory::open(&args.directory, args.layout(), mode, args.access(flags))?;
    let reporter = args.reporter_name().map(|name| Reporter::new(&client, &prefix, &name));
    let reporter = reporter.transpose()?;
    let turns = reporter.as_ref().zip(args.max_parallel).map(|(reporter, max_parallel)| {
        TurnTaker::new(Turns::new(reporter, max_parallel, args.turn_time_limit()))
    });
    let mut syncer = Syncer {
        args,
        client: &client,
        prefix: &prefix,
        source: Source::new(&client, &prefix, args.is_latest()),
        files: Files::new(&prefix, args.layout().reserved()),
        provenance: Provenance::read(directory.store()),
        directory,
        reports: reporter.map(Reports::new),
        turns,
        progress: Progress::default(),
        is_json,
        out,
    };
    // Ctrl-C reaches a command in our own process group without a handler.
    if args.once && !args.runner().has_groups {
        return Box::pin(syncer.once()).await;
    }
    let mut signals = Signals::install()?;
    if args.once {
        return tokio::select! {
            () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
            result = Box::pin(syncer.once()) => result,
        };
    }
    let result = tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        result = Box::pin(syncer.follow()) => result,
    };
    syncer.close(result.as_ref().err()).await;
    result
}
