//! `backup restore` and `backup verify`. Both turn the chosen moment into a verified snapshot file.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use clap::Args;

use super::age::Identity;
use super::catalog::{CHAINS, Catalog};
use super::plan::{self, Plan, Target};
use super::store::{Location, Store, blocking};
use super::{export, frames, replay};
use crate::commands::data::snapshot::restore::{self, RestoreOptions, Source};
use crate::commands::data::snapshot::{Status, read_status};
use crate::commands::keys::history::Time;
use crate::error::Error;
use crate::local::{create_private, scratch_dir};
use crate::terminal::paint::counted;
use crate::terminal::progress::byte_bar;
use crate::terminal::signals::Signals;

/// The highest rate at which a cluster is assumed to create revisions: a million a second.
const REVISIONS_PER_MS: u64 = 1000;

/// The maximum lag of this machine's clock behind the backup. With more, deriving a revision from the clock fails.
const CLOCK_SKEW_MS_MAX: u64 = 5000;

/// How often a restore starts again because its objects have expired. The retention may be shorter than a restore.
const RESTARTS_MAX: usize = 3;

/// Arguments of `backup verify`: a backup, and a moment in it.
#[derive(Args, Clone, Debug)]
pub(super) struct MomentArgs {
    /// Directory of the backup, or s3://BUCKET/PREFIX
    #[arg(value_name = "URL")]
    location: PathBuf,
    /// Use the state at this time instead of the newest, such as 2026-12-26T14:05:07Z or '10m ago'
    #[arg(long, value_parser = Time::parse)]
    time: Option<Time>,
    /// Use the state at this revision instead of the newest
    #[arg(long, conflicts_with = "time", value_parser = clap::value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// File with the private key of an encrypted backup, from age-keygen
    #[arg(long, value_name = "FILE")]
    identity: Option<PathBuf>,
}

/// Arguments of `backup restore`.
#[derive(Args, Clone, Debug)]
pub(super) struct RestoreArgs {
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    options: RestoreOptions,
    /// Keep the revision and the history. Clients that have seen later revisions must be restarted
    #[arg(long, conflicts_with = "bump_revision")]
    keep_revision: bool,
}

/// A verified snapshot file with the chosen moment.
struct Fetched {
    file: PathBuf,
    status: Status,
    /// No write in the file is newer.
    time: Time,
}

impl MomentArgs {
    fn open(&self) -> Result<Store, Error> {
        let identities = self.identity.as_deref().map(Identity::read_all).transpose()?;
        let mut store = Store::open(Location::parse(&self.location)?)?;
        store.identities = identities.unwrap_or_default().into();
        Ok(store)
    }

    /// Creates the snapshot file in `scratch`, and describes it in `out`. With `compares`, also computes hashes.
    fn fetch(&self, scratch: &Path, compares: bool, out: &mut Vec<u8>) -> Result<Fetched, Error> {
        let store = self.open()?;
        let target = self.time.map(Target::Time).or(self.revision.map(Target::Revision));
        let file = scratch.join("snapshot.db");
        let target = target.unwrap_or(Target::Newest);
        let (time, name) = with_current_plan(&store, target, |plan| {
            // Discard what a failed attempt has left. If that fails, so does creating it again.
            fs::remove_file(&file).ok();
            fs::remove_dir_all(state_dir(&file)).ok();
            let mut report = Vec::new();
            let written = write_file(&store, plan, target, &file, compares.then_some(&mut report))?;
            out.append(&mut report);
            Ok(written)
        })?;
        let in_backup = |error: Error| {
            let name = format!("{}/{name}", store.location);
            Error::General(error.to_string().replace(&file.display().to_string(), &name))
        };
        // Require a checksum. `read_status` does not, so it would accept a file that is truncated at a page boundary.
        if file.metadata()?.len() % 512 == 0 {
            return Err(store.failure(&name, &frames::damaged("it has no checksum")));
        }
        let status = read_status(&file).map_err(in_backup)?;
        let others = status.other_data().map(|data| format!(", {data}")).unwrap_or_default();
        let keys = counted(status.keys, "key");
        writeln!(out, "Verified revision {}: {keys}{others}", status.store_revision)?;
        let (time, bound) = match time {
            LastWrite::At(time) => (time, ""),
            LastWrite::Before(time) => (time, " or earlier"),
        };
        writeln!(out, "The last write is from {time}{bound}")?;
        Ok(Fetched { file, status, time })
    }
}

/// The time of the last write. It is known exactly only if the write was replayed.
enum LastWrite {
    At(Time),
    Before(Time),
}

/// Calls `read` with the plan for `target`, and again with a new plan if objects were deleted meanwhile. An uploader
/// deletes expired objects regardless of readers.
fn with_current_plan<T>(
    store: &Store,
    target: Target,
    mut read: impl FnMut(&Plan<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut catalog = Catalog::read_existing(store)?;
    for _ in 0..RESTARTS_MAX {
        let plan = plan::select(&catalog, target)?;
        let error = match read(&plan) {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        match store.list(CHAINS) {
            Ok(names) if !names.iter().any(|name| name == plan.first_to_expire()) => {
                catalog = Catalog::of(names);
            }
            _ => return Err(error),
        }
    }
    read(&plan::select(&catalog, target)?)
}

/// The scratch directory in which the state for the snapshot `file` is rebuilt.
fn state_dir(file: &Path) -> PathBuf {
    file.with_file_name("state")
}

/// Writes the snapshot `file` for `target`. Also returns the name of the snapshot or base that it came from. If there
/// is a `report`, compares hashes and describes them there.
fn write_file(
    store: &Store,
    plan: &Plan<'_>,
    target: Target,
    file: &Path,
    mut report: Option<&mut Vec<u8>>,
) -> Result<(LastWrite, String), Error> {
    let plan = match plan {
        Plan::Replay(plan) => plan,
        Plan::Snapshot(snapshot) => {
            let name = &snapshot.name;
            download(store, name, file).map_err(|error| store.failure(name, &error))?;
            // Add a second, because the time in the name is rounded down to whole seconds.
            return Ok((
                LastWrite::Before(Time { unix_ms: snapshot.unix_ms + 1000 }),
                name.clone(),
            ));
        }
    };
    let dir = state_dir(file);
    if let (Some(report), Some(previous)) = (&mut report, plan.previous) {
        replay::compare_bases(store, plan, previous, &dir)?;
        let (from, to) = (previous.at.time(), plan.base.at.time());
        writeln!(report, "The base of {from} and its log give the hashes of the base of {to}")?;
    }
    let rebuilt = replay::rebuild(store, plan, target, &dir)?;
    if let Some(report) = report {
        let (keys, _) = rebuilt.hashes()?;
        writeln!(
            report,
            "Hash of the keys, as in `endpoint hashkv --rev={}`: {}",
            keys.hash_revision, keys.hash
        )?;
    }
    export::write(&rebuilt.state, file)?;
    let time = rebuilt.last_write_ms.map(|unix_ms| LastWrite::At(Time { unix_ms }));
    let time = time.unwrap_or(LastWrite::Before(Time { unix_ms: rebuilt.base_ms }));
    drop(rebuilt);
    fs::remove_dir_all(dir)?;
    Ok((time, plan.base.name.clone()))
}

fn download(store: &Store, name: &str, file: &Path) -> io::Result<()> {
    let (bytes, stored) = store.download(name)?;
    let progress = byte_bar();
    progress.set_length(bytes);
    io::copy(&mut store.decrypt(name, progress.wrap_read(stored))?, &mut create_private(file)?)?;
    progress.finish_and_clear();
    Ok(())
}

/// Runs `backup verify`.
pub(super) async fn verify(args: &MomentArgs, out: &mut dyn Write) -> Result<(), Error> {
    // Handle signals, so that the unencrypted copy is removed.
    let mut signals = Signals::install()?;
    let scratch = scratch_dir()?;
    let (args, path) = (args.clone(), scratch.path().to_owned());
    let verified = blocking(move || {
        let mut report = Vec::new();
        args.fetch(&path, true, &mut report).map(|_| report)
    });
    tokio::select! {
        report = verified => Ok(out.write_all(&report?)?),
        () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
    }
}

/// Runs `backup restore`.
pub(super) async fn restore(args: &RestoreArgs, out: &mut dyn Write) -> Result<(), Error> {
    let RestoreArgs { moment, options, keep_revision } = args.clone();
    let restored = blocking(move || {
        let mut report = Vec::new();
        restore::create(&options, |scratch| {
            let Fetched { file, status, time } = moment.fetch(scratch, false, &mut report)?;
            let revision = status.store_revision.cast_unsigned();
            let mut bump_revision = options.bump_revision;
            if bump_revision == 0 && !keep_revision {
                bump_revision = revisions_to_skip(revision, time, Time::now())?;
                writeln!(
                    report,
                    "The revision advances to {}. To restore the same on another member, add: \
                     --bump-revision={bump_revision} --mark-compacted",
                    revision + bump_revision
                )?;
            }
            Ok(Source { file, bump_revision })
        })?;
        Ok(report)
    });
    out.write_all(&restored.await?)?;
    writeln!(out, "Restored to {}", args.options.data_dir().display())?;
    Ok(args.options.write_next_step(out)?)
}

/// How far to advance a store that had `revision` at the time `then`, so that no lost revision is used again.
///
/// The new revision is at least the current time in microseconds. Unlike a fixed amount, that also exceeds the
/// revisions of clusters that were restored from the same backup before.
fn revisions_to_skip(revision: u64, then: Time, now: Time) -> Result<u64, Error> {
    if now.unix_ms + CLOCK_SKEW_MS_MAX < then.unix_ms {
        return Err(Error::Hinted {
            text: format!("this machine's clock ({now}) is behind the backup ({then})"),
            hint: "Set the clock, or use --bump-revision or --keep-revision.".to_owned(),
        });
    }
    let elapsed_ms = now.unix_ms.saturating_sub(then.unix_ms).max(1);
    Ok((now.unix_ms * REVISIONS_PER_MS).saturating_sub(revision).max(elapsed_ms * REVISIONS_PER_MS))
}

#[cfg(test)]
mod tests {
    use super::super::catalog::{Owner, Point, base_name, new_chain_name, snapshot_name};
    use super::super::store::tests::empty_store;
    use super::*;

    fn store_with(names: &[String]) -> (tempfile::TempDir, Store) {
        let (dir, store) = empty_store();
        for name in names {
            store.create(name).unwrap().finish().unwrap();
        }
        (dir, store)
    }

    fn open_oldest(store: &Store, plan: &Plan<'_>) -> Result<String, Error> {
        store.download(plan.first_to_expire())?;
        Ok(plan.first_to_expire().to_owned())
    }

    #[test]
    fn a_base_that_expires_after_the_listing_is_left_out() {
        let chain = new_chain_name(0, Owner { incarnation: 1, branch: None });
        let bases =
            [1000, 2000].map(|unix_ms| base_name(&chain, Point { index: 4, revision: 1, unix_ms }));
        let read = |target| {
            let (_dir, store) = store_with(&bases);
            with_current_plan(&store, target, |plan| {
                store.delete(
                    Catalog::read(&store)?.expired(Point { index: 5, ..Point::default() }),
                )?;
                open_oldest(&store, plan)
            })
        };
        assert_eq!(read(Target::Newest).unwrap(), bases[1]);
        let error = read(Target::Time(Time { unix_ms: 1500 })).unwrap_err().to_string();
        assert!(error.contains("does not cover"), "{error}");
    }

    #[test]
    fn restarts_are_limited() {
        let (_dir, store) = store_with(&[snapshot_name(0)]);
        let mut attempts = 0;
        let result = with_current_plan(&store, Target::Newest, |plan| {
            attempts += 1;
            store.create(&snapshot_name(attempts * 1000))?.finish()?;
            store.delete(vec![plan.first_to_expire().to_owned()])?;
            open_oldest(&store, plan)
        });
        assert!(result.unwrap_err().to_string().contains("not found"));
        assert_eq!(attempts, RESTARTS_MAX as u64 + 1);
    }

    #[test]
    fn damage_causes_no_restart() {
        let (_dir, store) = store_with(&[snapshot_name(0)]);
        let mut results = vec![Ok(()), Err(Error::General("damaged".to_owned()))];
        let result = with_current_plan(&store, Target::Newest, |_| results.pop().unwrap());
        assert_eq!(result.unwrap_err().to_string(), "damaged");
    }

    #[test]
    fn revisions_follow_the_clock() {
        let second = |second: u64| Time { unix_ms: second * 1000 };
        let after = |revision, then, now| {
            revisions_to_skip(revision, second(then), second(now)).map(|skip| revision + skip)
        };
        assert_eq!(after(7, 100, 160).unwrap(), 160_000_000);
        assert_eq!(after(900_000_000, 100, 160).unwrap(), 960_000_000);
        assert!(after(7, 100, 60).unwrap_err().to_string().contains("clock"));
    }
}
