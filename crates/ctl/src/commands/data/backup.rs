//! `backup run`: saves snapshots on a schedule, verifies each by reading it back, and keeps only the newest snapshots.
//!
//! ```text
//! DIR/snapshot-20261218T170000Z.db    a verified snapshot
//!     quorate_backup.prom             metrics for the textfile collector of Prometheus' node exporter
//! ```
//! Existing snapshots are never changed. After a restart, the schedule continues from the newest one.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use clap::{Args, Subcommand};

use crate::client::with_password;
use crate::commands::data::snapshot;
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::terminal::paint::counted;
use crate::terminal::signals::Signals;
use crate::{calendar, go, local};

/// Maximum delay before a failed snapshot is retried.
const RETRY: Duration = Duration::from_secs(60);

/// An incomplete file that has not been written to for this long is considered abandoned.
const ABANDONED_AGE: Duration = Duration::from_secs(60 * 60);

const METRICS: &str = "quorate_backup.prom";
const FAILURES: &str = "quorate_backup_failures";

/// `backup` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    verb: BackupVerb,
}

#[derive(Clone, Debug, Subcommand)]
enum BackupVerb {
    /// Save verified snapshots on a schedule, and delete old ones
    Run(RunArgs),
}

/// Arguments of `backup run`.
#[derive(Args, Clone, Debug)]
struct RunArgs {
    /// Directory of the snapshots
    #[arg(long)]
    dir: PathBuf,
    /// Interval between snapshots
    #[arg(long, default_value = "1h", value_parser = go::parse_duration)]
    every: Duration,
    /// Number of snapshots to keep
    #[arg(long, default_value = "48")]
    keep: usize,
    /// Save one snapshot and exit, for use with another scheduler
    #[arg(long)]
    once: bool,
}

/// Runs `backup`.
pub(crate) async fn run(
    args: &BackupArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let BackupVerb::Run(args) = &args.verb;
    local::check(&args.dir)?;
    fs::create_dir_all(&args.dir).map_err(at(&args.dir))?;
    report_readable(&args.dir)?;
    let flags = &with_password(flags)?;
    let mut signals = Signals::install()?;
    if args.once {
        return tokio::select! {
            saved = attempt(args, flags, out) => saved,
            () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
        };
    }
    let mut has_failed = false;
    loop {
        // Ignore an unreadable directory here: the backup attempt then fails and is retried.
        let newest = snapshots(&args.dir).ok().and_then(|mut all| all.pop());
        let age = newest.map(|(written, _)| written.elapsed().unwrap_or_default());
        let wait = age.map_or(Duration::ZERO, |age| args.every.saturating_sub(age));
        let wait = if has_failed { wait.max(RETRY.min(args.every)) } else { wait };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            () = signals.next() => return Ok(()),
        }
        let saved = tokio::select! {
            saved = attempt(args, flags, out) => saved,
            () = signals.next() => return Ok(()),
        };
        has_failed = saved.is_err();
        if let Err(error) = saved {
            eprintln!("The backup failed: {error}");
        }
        out.flush()?;
    }
}

/// Saves one snapshot, and records the result in the metrics.
async fn attempt(args: &RunArgs, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    let saved = save(args, flags, out).await;
    let failures = if saved.is_ok() { 0 } else { failures(&args.dir) + 1 };
    let written = write_metrics(&args.dir, failures);
    saved.and(written)
}

/// Saves one snapshot, reads it back, and deletes old ones.
async fn save(args: &RunArgs, flags: &GlobalFlags, out: &mut dyn Write) -> Result<(), Error> {
    // Remove the separators: some file systems do not allow colons.
    let now = calendar::format(calendar::now()).replace(['-', ':'], "");
    let saved = args.dir.join(format!("snapshot-{now}.db"));
    let status = snapshot::save_verified(flags, &saved).await?;
    let others = status.other_data().map(|data| format!(", {data}")).unwrap_or_default();
    let path = saved.display();
    let revision = status.revision;
    writeln!(out, "Saved {path}: revision {revision}, {}{others}", counted(status.keys, "key"))?;
    Ok(delete_old(&args.dir, &saved, args.keep)?)
}

/// Deletes old snapshots until `keep` remain. The snapshot `saved` is always kept. Also deletes incomplete files that
/// killed processes left behind.
fn delete_old(dir: &Path, saved: &Path, keep: usize) -> io::Result<()> {
    let mut old = snapshots(dir)?;
    // Never delete `saved`, even if it looks older than the others because the clock was set back.
    old.retain(|(_, path)| path != saved);
    old.truncate((old.len() + 1).saturating_sub(keep.max(1)));
    let mut incomplete = files(dir, "Z.db.part")?;
    incomplete.retain(|(written, _)| written.elapsed().is_ok_and(|age| age > ABANDONED_AGE));
    old.iter().chain(&incomplete).try_for_each(|(_, path)| fs::remove_file(path))
}

/// All snapshots with the times at which they were written, oldest first.
fn snapshots(dir: &Path) -> io::Result<Vec<(SystemTime, PathBuf)>> {
    files(dir, "Z.db")
}

fn files(dir: &Path, end: &str) -> io::Result<Vec<(SystemTime, PathBuf)>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(dir).map_err(at(dir))? {
        let path = entry?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if name.starts_with("snapshot-") && name.ends_with(end) {
            found.push((fs::metadata(&path)?.modified()?, path));
        }
    }
    found.sort();
    Ok(found)
}

/// Warns of snapshots that other users can read. Release 0.2.0 created such files.
fn report_readable(dir: &Path) -> io::Result<()> {
    let mut readable = Vec::new();
    for (_, path) in snapshots(dir)? {
        if fs::metadata(&path)?.mode() & 0o004 != 0 {
            readable.push(path);
        }
    }
    if let Some(first) = readable.first() {
        eprintln!(
            "Warning: every user of this machine may read {} of the snapshots, with all values and password hashes, \
             first {}. To fix this: chmod o-r {}/snapshot-*.db",
            readable.len(),
            first.display(),
            dir.display()
        );
    }
    Ok(())
}

/// Attempts that failed since the last success, according to the metrics.
fn failures(dir: &Path) -> u64 {
    let text = fs::read_to_string(dir.join(METRICS)).unwrap_or_default();
    let value = text.lines().find_map(|line| line.strip_prefix(FAILURES));
    value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
}

/// Replaces the metrics file atomically, as the collector requires.
fn write_metrics(dir: &Path, failures: u64) -> Result<(), Error> {
    let last = snapshots(dir)?.pop();
    let last = last.and_then(|(written, _)| written.duration_since(UNIX_EPOCH).ok());
    let last = last.map_or(0, |at| at.as_secs());
    let text = format!(
        "# HELP quorate_backup_last_success_timestamp_seconds When the newest verified snapshot was saved.\n\
         # TYPE quorate_backup_last_success_timestamp_seconds gauge\n\
         quorate_backup_last_success_timestamp_seconds {last}\n\
         # HELP {FAILURES} Attempts that failed since then.\n\
         # TYPE {FAILURES} gauge\n\
         {FAILURES} {failures}\n"
    );
    let part = dir.join(format!("{METRICS}.part"));
    fs::write(&part, text).map_err(at(&part))?;
    Ok(fs::rename(part, dir.join(METRICS))?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::flags::of_words;

    /// Creates a file whose modification time is `minutes_ago`.
    fn create(dir: &Path, name: &str, minutes_ago: u64) -> PathBuf {
        let path = dir.join(name);
        let file = fs::File::create(&path).unwrap();
        let now = fs::metadata(&path).unwrap().modified().unwrap();
        file.set_modified(now - Duration::from_secs(60 * minutes_ago)).unwrap();
        path
    }

    /// Regression: files were deleted in the order of their names, which could delete the new snapshot. Incomplete
    /// files were never deleted.
    #[test]
    fn the_new_snapshot_and_the_newest_others_are_kept() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path();
        create(dir, "snapshot-20991231T000000Z.db", 300);
        create(dir, "snapshot-20200101T000000Z.db", 200);
        create(dir, "snapshot-20200101T000001Z.db.part", 100);
        create(dir, "snapshot-20200101T000002Z.db.part", 1);
        let saved = create(dir, "snapshot-20200102T000000Z.db", 0);
        let names = || {
            let names = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
            let mut names: Vec<_> = names.map(|name| name.into_string().unwrap()).collect();
            names.sort();
            names.iter().map(|name| name[16..].to_owned()).collect::<Vec<_>>()
        };
        delete_old(dir, &saved, 2).unwrap();
        assert_eq!(names(), ["1T000000Z.db", "1T000002Z.db.part", "2T000000Z.db"]);
        delete_old(dir, &saved, 0).unwrap();
        assert_eq!(names(), ["1T000002Z.db.part", "2T000000Z.db"]);
    }

    /// Regression: `backup run --once` counted no failures.
    #[tokio::test]
    async fn failures_are_counted_until_a_success() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let every = Duration::from_secs(1);
        let args = RunArgs { dir: path.clone(), every, keep: 1, once: true };
        let endpoint = format!("--endpoints=unix://{}/missing", path.display());
        let flags = of_words(&[endpoint, "--command-timeout=10ms".to_owned()]).unwrap();
        for count in 1..3 {
            attempt(&args, &flags, &mut Vec::new()).await.unwrap_err();
            assert_eq!(failures(&path), count);
        }
        write_metrics(&path, 0).unwrap();
        assert_eq!(failures(&path), 0);
    }
}
