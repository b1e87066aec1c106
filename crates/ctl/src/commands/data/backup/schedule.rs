//! `backup run`: saves snapshots on a schedule, verifies each by reading it back, and keeps only the newest snapshots.
//!
//! A snapshot for a bucket, or one that is to be encrypted, is first saved and verified in a scratch directory.
//! Existing snapshots are never changed. After a restart, the schedule continues from the newest one.

use std::io::Write;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use super::args::RunArgs;
use super::catalog::{self, Catalog};
use super::metrics::Metrics;
use super::store::{ABANDONED_AGE, Store, blocking};
use crate::commands::data::snapshot;
use crate::commands::keys::history::Time;
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::local::scratch_dir;
use crate::terminal::paint::counted;
use crate::terminal::progress::byte_bar;
use crate::terminal::signals::Signals;

/// Maximum delay before a failed snapshot is retried.
const RETRY: Duration = Duration::from_secs(60);

/// Runs until a signal arrives, or saves one snapshot.
pub(super) async fn run(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    if let Some(dir) = store.location.directory() {
        report_readable(dir)?;
    }
    let mut signals = Signals::install()?;
    if args.once {
        return tokio::select! {
            saved = attempt(args, store, flags, out) => saved,
            () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
        };
    }
    let mut has_failed = false;
    loop {
        let next = async {
            let age = newest(store).await.map(|saved| saved.elapsed().unwrap_or_default());
            let wait = age.map_or(Duration::ZERO, |age| args.every.saturating_sub(age));
            let wait = if has_failed { wait.max(RETRY.min(args.every)) } else { wait };
            tokio::time::sleep(wait).await;
            attempt(args, store, flags, out).await
        };
        let saved = tokio::select! {
            saved = Box::pin(next) => saved,
            () = signals.next() => return Ok(()),
        };
        has_failed = saved.is_err();
        if let Err(error) = saved {
            eprintln!("The backup failed: {error}");
        }
        out.flush()?;
    }
}

/// The backup's directory; `None` for a bucket, or if snapshots are encrypted.
fn plain_directory(store: &Store) -> Option<&Path> {
    store.location.directory().filter(|_| store.recipients.is_empty())
}

/// When the newest snapshot was saved. Ignores errors: the next attempt then fails, and is retried.
async fn newest(store: &Store) -> Option<SystemTime> {
    if let Some(dir) = plain_directory(store) {
        return Some(snapshots(dir).ok()?.pop()?.0);
    }
    let store = store.clone();
    let catalog = blocking(move || Catalog::read(&store)).await.ok()?;
    // Ignore snapshots that a wrong clock has dated in the future, or the metric would always report a fresh backup.
    let now = Time::now();
    let newest = catalog.snapshots.iter().rfind(|it| it.unix_ms <= now.unix_ms)?;
    Some(UNIX_EPOCH + Duration::from_millis(newest.unix_ms))
}

/// Saves one snapshot, and records the result in the metrics.
async fn attempt(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let saved = Box::pin(save(args, store, flags, out)).await;
    let Some(dir) = args.metrics_dir.as_deref().or(store.location.directory()) else {
        return saved;
    };
    let mut metrics = Metrics::read(Some(dir));
    metrics.failures = if saved.is_ok() { 0 } else { metrics.failures + 1 };
    if let Some(newest) = newest(store).await {
        metrics.last_success = newest.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    }
    saved.and(metrics.write(Some(dir)))
}

/// Saves one snapshot, reads it back, and deletes old ones.
async fn save(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let name = catalog::snapshot_name(Time::now().unix_ms);
    let mut report = |path: &dyn std::fmt::Display, status: snapshot::Status| {
        let others = status.other_data().map(|data| format!(", {data}")).unwrap_or_default();
        let keys = counted(status.keys, "key");
        writeln!(out, "Saved {path}: revision {}, {keys}{others}", status.revision)
    };
    if let Some(dir) = plain_directory(store) {
        let saved = dir.join(name);
        report(&saved.display(), snapshot::save_verified(flags, &saved).await?)?;
        return Ok(delete_old(dir, &saved, args.keep)?);
    }
    let scratch = scratch_dir()?;
    let file = scratch.path().join(&name);
    let status = snapshot::save_verified(flags, &file).await?;
    let (target, keep) = (store.clone(), args.keep);
    let uploaded = move || upload(&target, &file, &name).map_err(|it| target.failure(&name, &it));
    let saved = blocking(uploaded).await?;
    report(&format!("{}/{saved}", store.location), status)?;
    let store = store.clone();
    blocking(move || {
        let all = Catalog::read(&store)?.snapshots.into_iter().map(|snapshot| snapshot.name);
        let mut old: Vec<String> = all.filter(|name| *name != saved).collect();
        old.truncate((old.len() + 1).saturating_sub(keep.max(1)));
        store.remove_abandoned("");
        store.delete(old)
    })
    .await
}

/// Copies a file to the object `name`, and returns the object's full name.
fn upload(store: &Store, file: &Path, name: &str) -> io::Result<String> {
    let file = fs::File::open(file)?;
    let progress = byte_bar();
    progress.set_length(file.metadata()?.len());
    let mut upload = store.create(name)?;
    io::copy(&mut progress.wrap_read(file), &mut upload)?;
    progress.finish_and_clear();
    upload.finish()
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

#[cfg(test)]
mod tests {
    use super::super::store::Location;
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
    async fn failures_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let args = RunArgs {
            dir: path.clone(),
            every: Duration::ZERO,
            keep: 1,
            once: true,
            continuous: false,
            retain: Duration::ZERO,
            encrypt_to: Vec::new(),
            metrics_dir: None,
            listen_metrics: None,
        };
        let store = Store::open(Location::Directory(path.clone())).unwrap();
        let endpoint = format!("--endpoints=unix://{}/missing", path.display());
        let flags = of_words(&[endpoint, "--command-timeout=10ms".to_owned()]).unwrap();
        for count in 1..3 {
            attempt(&args, &store, &flags, &mut Vec::new()).await.unwrap_err();
            assert_eq!(Metrics::read(Some(&path)).failures, count);
        }
    }
}
