//! `backup run`: saves snapshots on a schedule, verifies each by reading it back, and keeps the cluster's newest ones.
//!
//! A snapshot for a bucket, or one that is to be encrypted, is first saved and verified as a compressed scratch file.
//! The contents of existing snapshots are never changed. After a restart, the schedule continues from the newest one.

use std::cell::Cell;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::rc::Rc;
use std::time::{Duration, Instant};
use std::{fs, io};

use quorate_etcd_files::packed::DatabaseFile;
use quorate_etcd_files::read::Source;
use serde_json::json;

use super::args::RunArgs;
use super::catalog::{self, Catalog};
use super::labels::Claim;
use super::metrics::Metrics;
use super::owner::count_histories;
use super::record;
use super::store::{ENCRYPTED, Store, blocking};
use crate::client::{Client, now};
use crate::error::{Error, at};
use crate::flags::GlobalFlags;
use crate::keys::time::Time;
use crate::local::scratch_dir;
use crate::snapshot::download;
use crate::snapshot::file::PIECE_BYTES;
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
        protect_snapshots(store, dir)?;
    }
    let mut signals = Signals::install()?;
    if args.once {
        return tokio::select! {
            outcome = attempt(args, store, flags, out) => outcome.result,
            () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
        };
    }
    // Only the first wait depends on the time of day. A wrong clock must not cause a burst of snapshots, which would
    // displace the older ones.
    let newest_ms = tokio::select! {
        (checked, newest_ms) = async { (check_encryption(store).await, newest_ms(store).await) } => {
            // Ignore other errors: the first attempt then fails, and is retried.
            if let Err(error @ Error::Permanent(_)) = checked {
                return Err(error);
            }
            newest_ms
        }
        () = signals.next() => return Ok(()),
    };
    let age = newest_ms.map(|it| Duration::from_millis(Time::now().unix_ms.saturating_sub(it)));
    let wait = age.map_or(Duration::ZERO, |age| args.every.saturating_sub(age));
    let current_until = Cell::new(now() + wait);
    let current = || (now() < current_until.get()).then(Rc::default);
    let client = Client::new(flags)?;
    tokio::select! {
        result = Box::pin(repeat(args, store, flags, &current_until, out)) => result,
        never = Box::pin(record::keep_recorded(&client, &store.location, current)) => match never {},
        () = signals.next() => Ok(()),
    }
}

/// Saves a snapshot at `current_until`, and then on the schedule. Moves that time after each success.
async fn repeat(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    current_until: &Cell<Instant>,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut wait = current_until.get().saturating_duration_since(now());
    loop {
        tokio::time::sleep(wait).await;
        let begun = now();
        let Outcome { is_stored, result: saved } = attempt(args, store, flags, out).await;
        if is_stored {
            current_until.set(now() + args.every.max(2 * record::POLL_INTERVAL));
        }
        wait = args.every.saturating_sub(begun.elapsed());
        if let Err(error) = saved {
            if matches!(error, Error::Permanent(_)) {
                return Err(error);
            }
            eprintln!("The backup failed: {error}");
            if !is_stored {
                wait = RETRY.min(args.every);
            }
        }
        out.flush()?;
    }
}

/// The backup's directory; `None` for a bucket, or if snapshots are encrypted.
fn plain_directory(store: &Store) -> Option<&Path> {
    store.location.directory().filter(|_| store.recipients.is_empty())
}

/// Fails if a snapshot would add plain text to an encrypted backup.
async fn check_encryption(store: &Store) -> Result<(), Error> {
    if !store.recipients.is_empty() {
        return Ok(());
    }
    let store = store.clone();
    blocking(move || Catalog::read_newest(&store)?.check_encryption(&store)).await
}

/// When the newest snapshot was saved. Ignores errors: the next attempt then fails, and is retried.
async fn newest_ms(store: &Store) -> Option<u64> {
    let store = store.clone();
    let snapshots = blocking(move || Catalog::read_snapshots(&store)).await.ok()?;
    // Ignore snapshots that a wrong clock has dated in the future.
    snapshots.iter().map(|it| it.unix_ms).rfind(|unix_ms| *unix_ms <= Time::now().unix_ms)
}

/// How an attempt ended.
struct Outcome {
    /// Whether the snapshot is in the backup. If only a later step has failed, no other snapshot is due.
    is_stored: bool,
    result: Result<(), Error>,
}

/// Saves one snapshot, deletes old ones, and records the result in the metrics.
async fn attempt(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Outcome {
    let (saved_ms, mut result) = match Box::pin(save(args, store, flags, out)).await {
        Ok(claim) => {
            let (store, keep) = (store.clone(), args.keep);
            let pruned = blocking(move || {
                claim.delete_earlier(&store, keep)?;
                Ok(count_histories(&store, &Catalog::read_newest(&store)?, claim.history(), 0))
            });
            (Some(claim.unix_ms), pruned.await)
        }
        Err(error) => (None, Err(error)),
    };
    if let Some(dir) = args.metrics_dir.as_deref().or(store.location.directory()) {
        let mut metrics = Metrics::read(Some(dir));
        metrics.histories = *result.as_ref().unwrap_or(&metrics.histories);
        metrics.failures = if result.is_ok() { 0 } else { metrics.failures + 1 };
        metrics.last_success = match saved_ms {
            Some(unix_ms) => unix_ms / 1000,
            None if metrics.last_success == 0 => newest_ms(store).await.unwrap_or(0) / 1000,
            None => metrics.last_success,
        };
        result = result.and(metrics.write(Some(dir)).map(|()| metrics.histories));
    }
    Outcome { is_stored: saved_ms.is_some(), result: result.map(drop) }
}

/// Saves one snapshot, and reads it back.
async fn save(
    args: &RunArgs,
    store: &Store,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<Claim, Error> {
    // The claim checks this again, but by then the snapshot may be in the directory.
    check_encryption(store).await?;
    store.remove_abandoned("");
    let scratch;
    let dir = match plain_directory(store) {
        Some(dir) => dir,
        None => {
            scratch = scratch_dir()?;
            scratch.path()
        }
    };
    let begun = Time::now();
    // Add a random number, because another process may begin in the same second.
    let part =
        catalog::snapshot_name(begun.unix_ms).replace('-', &format!("-{}-", fastrand::u32(..)));
    let verified =
        download::save_verified(flags, &dir.join(part + ".part"), plain_directory(store).is_none())
            .await?;
    let claim = Claim::make(args, store, &verified, begun).await?;
    let (file, name) = (verified.file.0.clone(), catalog::snapshot_name(claim.unix_ms));
    let saved = if plain_directory(store).is_some() {
        let path = dir.join(name);
        fs::rename(file, &path).map_err(at(&path))?;
        fs::File::open(dir)?.sync_all()?;
        path.display().to_string()
    } else {
        let target = store.clone();
        let uploaded =
            move || upload(&target, &file, &name).map_err(|it| target.failure(&name, &it));
        format!("{}/{}", store.location, blocking(uploaded).await?)
    };
    let status = &verified.status;
    if args.is_json {
        let line = json!({ "changed": true, "saved": saved, "revision": status.revision, "keys": status.keys });
        writeln!(out, "{line}")?;
    } else {
        writeln!(out, "Saved {saved}: revision {}, {}", status.revision, status.contents())?;
    }
    Ok(claim)
}

/// Copies a file to the object `name`, and returns the object's full name.
fn upload(store: &Store, file: &Path, name: &str) -> io::Result<String> {
    let file = DatabaseFile::open(file)?;
    let (bytes, progress) = (file.bytes()?, byte_bar());
    progress.set_length(bytes);
    let (mut upload, mut piece) = (store.create(name)?, vec![0; PIECE_BYTES]);
    for at in (0..bytes).step_by(PIECE_BYTES) {
        piece.truncate(usize::try_from(bytes - at).unwrap_or(PIECE_BYTES));
        file.read_at(at, &mut piece)?;
        upload.write_all(&piece)?;
        progress.set_position(at);
    }
    progress.finish_and_clear();
    Ok(upload.finish()?.name)
}

/// Removes the permissions of other users from snapshots, which have all values and password hashes. Release 0.2.0
/// created files that everybody can read.
fn protect_snapshots(store: &Store, dir: &Path) -> Result<(), Error> {
    const OTHERS: u32 = 0o007;
    for snapshot in
        Catalog::read_snapshots(store)?.iter().filter(|it| !it.name.ends_with(ENCRYPTED))
    {
        let path = dir.join(&snapshot.name);
        let mode = fs::metadata(&path).map_or(0, |file| file.permissions().mode());
        // Go on after a failure: without new snapshots, the old one would be just as readable.
        if mode & OTHERS != 0
            && let Err(error) =
                fs::set_permissions(&path, fs::Permissions::from_mode(mode & !OTHERS))
        {
            eprintln!(
                "Warning: cannot hide {} from the other users of this machine: {error}",
                path.display()
            );
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::super::store::Location;
    use super::*;
    use crate::flags::of_words;

    /// Regression: `backup run --once` counted no failures.
    #[tokio::test]
    async fn failures_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let args = RunArgs { dir: path.clone(), keep: 1, once: true, ..RunArgs::default() };
        let store = Store::open(Location::Directory(path.clone()), None).unwrap();
        let endpoint = format!("--endpoints=unix://{}/missing", path.display());
        let flags = of_words(&[endpoint, "--command-timeout=10ms".to_owned()]).unwrap();
        Metrics { last_success: u64::MAX, ..Metrics::default() }.write(Some(&path)).unwrap();
        fs::write(path.join("snapshot-29991231T000000Z.db"), "").unwrap();
        for count in 1..3 {
            attempt(&args, &store, &flags, &mut Vec::new()).await.result.unwrap_err();
            assert_eq!(Metrics::read(Some(&path)).failures, count);
            let text = fs::read_to_string(path.join("quorate_backup.prom")).unwrap();
            assert!(text.contains("timestamp_seconds 0\n"), "a future time is no success: {text}");
        }
    }
}
