//! `sync`: mirrors the keys with a prefix to files in a directory, and runs a command for each revision.
//!
//! - [`source`]: the revisions of the prefix
//! - [`files`]: maps keys to files
//! - [`directory`]: switches from one revision to the next
//! - [`generation`]: the files of one revision
//! - [`link`]: the path that readers use

mod directory;
mod files;
mod generation;
mod link;
mod source;
#[cfg(test)]
mod tests;

use std::ffi::OsString;
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use clap::Args;
use rustix::fs::Mode;
use rustix::process::umask;
use serde_json::json;
use tokio::time::{sleep_until, timeout};

use self::directory::Directory;
use self::files::Files;
use self::source::{Keys, Source, Update};
use crate::commands::client_and_format;
use crate::commands::keys::path::directory_prefix;
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::terminal::paint::{counted, readable};
use crate::terminal::program;
use crate::terminal::signals::Signals;

/// Long help of `sync`.
pub(crate) const HELP: &str = "\
Writes each key below PREFIX as a file in DIRECTORY, and follows the changes.

DIRECTORY must be new or empty. It becomes a symbolic link that switches atomically from one revision to the next. \
Keys that cannot be files in it are skipped with a warning.

COMMAND runs at the start and after each revision, with QUORATE_SYNC_REVISION and QUORATE_SYNC_DIRECTORY in its \
environment. The next revision waits until it exits. If it fails, sync continues.

  quoratectl sync /app/ /etc/app/config -- systemctl reload app";

/// A warning is printed if the command runs longer than this, because it delays the next revision.
const COMMAND_PATIENCE: Duration = Duration::from_secs(10);

/// Flags and arguments of `sync`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SyncArgs {
    /// Write the current revision, run the command, and exit
    #[arg(long)]
    once: bool,
    /// Permissions of the files in octal, such as 0600; by default 0644 less the umask
    #[arg(long, value_parser = parse_mode)]
    mode: Option<u32>,
    /// The keys below this become files
    #[arg(value_name = "PREFIX")]
    prefix: OsString,
    /// Where the files appear
    #[arg(value_name = "DIRECTORY")]
    directory: PathBuf,
    /// A program and its arguments
    #[arg(value_name = "COMMAND", last = true)]
    command: Vec<OsString>,
}

fn parse_mode(text: &str) -> Result<u32, String> {
    let mode = u32::from_str_radix(text, 8).ok().filter(|mode| (0o400..=0o777).contains(mode));
    mode.ok_or_else(|| "want an octal mode from 0400 to 0777, such as 0640".to_owned())
}

fn default_mode() -> u32 {
    // The umask can only be read by setting it.
    let mask = umask(Mode::empty());
    umask(mask);
    0o644 & !mask.bits()
}

/// Runs `sync`.
pub(crate) async fn run(
    args: &SyncArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    crate::local::check(&args.directory)?;
    let (client, format) = client_and_format(flags)?;
    let is_json = format.is_json()?;
    let prefix = directory_prefix(args.prefix.as_bytes());
    let directory = Directory::open(&args.directory, args.mode.unwrap_or_else(default_mode))?;
    let source = Source::new(&client, &prefix);
    let mut syncer = Syncer { args, files: Files::new(&prefix), directory, is_json, out };
    if args.once {
        let update = source.current().await?;
        let revision = update.revision;
        syncer.publish(update, true)?;
        return syncer.run_command(revision).await;
    }
    let mut signals = Signals::install()?;
    tokio::select! {
        biased;
        () = signals.next() => Ok(()),
        result = Box::pin(syncer.follow(source)) => result,
    }
}

struct Syncer<'a> {
    args: &'a SyncArgs,
    files: Files,
    directory: Directory,
    is_json: bool,
    out: &'a mut dyn Write,
}

impl Syncer<'_> {
    /// Publishes one revision after another. Returns only on an error.
    async fn follow(&mut self, mut source: Source<'_>) -> Result<(), Error> {
        let mut is_first = true;
        loop {
            let update = self.next(&mut source).await?;
            let revision = update.revision;
            if self.publish(update, is_first)? {
                self.notify(revision).await;
            }
            if std::mem::take(&mut is_first) {
                self.directory.add_spare(&self.files)?;
            }
            // Yield to the runtime. During a backlog this loop might otherwise never suspend, and would starve signal
            // handling and the connection.
            tokio::task::yield_now().await;
        }
    }

    /// Waits until there is an update and the directory can accept it. Meanwhile, expires the generations whose grace
    /// period is over.
    async fn next(&mut self, source: &mut Source<'_>) -> Result<Update, Error> {
        let mut update = pin!(source.next(&self.files));
        while let Some(expiry) = self.directory.next_expiry() {
            tokio::select! {
                biased;
                () = sleep_until(expiry.into()) => self.directory.expire(&self.files)?,
                update = &mut update, if !self.directory.is_full(&self.files) => return update,
            }
        }
        update.await
    }

    /// Switches the directory to the update's revision. Returns false without switching if the update is a full reload
    /// that changes no file. A full reload of all keys can follow a reconnection.
    fn publish(&mut self, update: Update, is_first: bool) -> Result<bool, Error> {
        let revision = update.revision;
        let (effect, is_news) = match update.keys {
            Keys::All(keys) => (self.files.replace(keys), is_first),
            Keys::Changed(changes) => (self.files.apply(changes), true),
        };
        for (key, reason) in &effect.skipped {
            eprintln!("Warning: skipping the key {}: {reason}", readable(key));
        }
        if !is_news && effect.changed.is_empty() {
            return Ok(false);
        }
        self.directory.publish(revision, &self.files, &effect.changed)?;
        let changed = effect.changed.len();
        if self.is_json {
            writeln!(self.out, "{}", json!({ "revision": revision, "changed": changed }))?;
        } else {
            let verb = if is_first { "written" } else { "changed" };
            writeln!(self.out, "Revision {revision}: {} {verb}", counted(changed, "file"))?;
        }
        self.out.flush()?;
        Ok(true)
    }

    /// Runs the command, and reports its problems as warnings.
    async fn notify(&self, revision: i64) {
        let mut command = pin!(self.run_command(revision));
        let result = match timeout(COMMAND_PATIENCE, &mut command).await {
            Ok(result) => result,
            Err(_) => {
                eprintln!(
                    "Warning: the command is still running; later revisions wait until it exits"
                );
                command.await
            }
        };
        if let Err(error) = result {
            eprintln!("Warning: the command failed at revision {revision}: {error}");
        }
    }

    async fn run_command(&self, revision: i64) -> Result<(), Error> {
        let variables = [
            ("QUORATE_SYNC_REVISION", revision.to_string().into()),
            ("QUORATE_SYNC_DIRECTORY", self.directory.path().into()),
        ];
        program::run_cancelable(&self.args.command, &variables).await
    }
}
