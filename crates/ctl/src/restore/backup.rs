//! `backup restore`: puts the chosen moment into a data directory, as a rebuilt state or a compressed snapshot.

use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_base::data_dir::names::{DATABASE, STATE};
use quorate_etcd_files::packed::Writer;
use quorate_state::ModelKind;
use quorate_state::revision::{EPOCH_MS, of_clock};
use serde_json::{Value, json};
use sha2::{Digest, Sha256};

use super::destination::DestinationArgs;
use super::members::Members;
use super::replay;
use super::snapshot::{self, RestoreOptions, Source, hex};
use crate::backup::age::read_identities;
use crate::backup::catalog::{Catalog, Point, Snapshot};
use crate::backup::frames;
use crate::backup::history::Histories;
use crate::backup::labels::Id;
use crate::backup::listing::parse_lag;
use crate::backup::plan::{self, Plan, Replay, Target};
use crate::backup::store::{Location, Store, blocking};
use crate::backup::transfer::PATIENCE_MAX;
use crate::duration;
use crate::error::{Error, at};
use crate::keys::time::Time;
use crate::local::{Part, check_space, create_private};
use crate::snapshot::file::{SUM_BYTES, Status, read_status};
use crate::terminal::progress::byte_bar;

/// Release 0.4.0 restored to the Unix time in microseconds, which is above this revision.
const MICROSECONDS_MIN: u64 = 1_000_000_000_000_000;

/// The maximum lag of this machine's clock behind the backup. With more, deriving a revision from the clock fails.
const CLOCK_SKEW_MS_MAX: u64 = 5000;

/// If the whole backup seems older than this, the clock is suspect.
const BACKUP_AGE_MS_MAX: u64 = 365 * 86_400_000;

/// How often a restore starts again because its objects have expired. The retention may be shorter than a restore.
const RESTARTS_MAX: usize = 3;

/// A backup, and a moment in it.
#[derive(Args, Clone, Debug)]
pub(crate) struct MomentArgs {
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
    /// The history to use, if several clusters have written to the backup; see `backup list`
    #[arg(long, value_name = "ID", value_parser = Id::parse)]
    pub(crate) history: Option<Id>,
    /// Give up once the bucket has failed for this long
    #[arg(long, default_value = "5m", value_name = "DURATION", value_parser = parse_patience)]
    retry_for: Duration,
    /// How long a bucket may take to list a new object. A restore first waits that long
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = parse_lag)]
    listing_lag: Duration,
}

fn parse_patience(text: &str) -> Result<Duration, String> {
    Some(duration::parse(text)?)
        .filter(|it| *it <= PATIENCE_MAX)
        .ok_or_else(|| "expected at most 15m".to_owned())
}

/// Arguments of `backup restore`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RestoreArgs {
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    options: RestoreOptions,
    #[command(flatten)]
    destination: DestinationArgs,
}

/// What a moment is fetched for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Restore,
    /// Also compares hashes, and accepts no damaged base.
    Verify,
}

/// The chosen moment on the local disk.
pub(crate) struct Fetched {
    source: Source,
    status: Status,
    /// No write is newer.
    time: Time,
    /// Whether that is the time of the last write, which is known only if the write was replayed.
    is_time_exact: bool,
    /// Up to when the objects that were read show the cluster's state.
    pub(crate) covered: Time,
    pub(crate) report: Vec<u8>,
}

impl Fetched {
    pub(crate) fn is_snapshot(&self) -> bool {
        self.source.position.is_none()
    }

    /// The result for `-w json`.
    pub(crate) fn to_json(&self, has_changed: bool) -> Value {
        json!({
            "changed": has_changed,
            "revision": self.status.store_revision,
            "keys": self.status.keys,
            "last_write": self.time.to_string(),
            "last_write_exact": self.is_time_exact,
            "history": self.source.history.map(|id| Id(id).to_string()),
        })
    }
}

impl MomentArgs {
    pub(crate) fn target(&self) -> Target {
        let target = self.time.map(Target::Time).or(self.revision.map(Target::Revision));
        target.unwrap_or(Target::Newest)
    }

    pub(crate) fn open(&self) -> Result<Store, Error> {
        let identities = self.identity.as_deref().map(read_identities).transpose()?;
        let mut store = Store::open(Location::parse(&self.location)?, Some(self.retry_for))?;
        store.identities = identities.unwrap_or_default().into();
        Ok(store.with_listing_lag(self.listing_lag))
    }

    /// Turns [`Error::NoBackup`] into an ordinary failure if the flags name a moment, which shows that a backup should
    /// exist.
    fn unless_expected(&self, error: Error) -> Error {
        let is_expected = self.time.is_some() || self.revision.is_some() || self.history.is_some();
        match error {
            Error::NoBackup(error) if is_expected => *error,
            error => error,
        }
    }

    /// Creates the file `db` or the directory `state` in `dir`.
    pub(crate) fn fetch(
        &self,
        store: &Store,
        dir: &Path,
        purpose: Purpose,
    ) -> Result<Fetched, Error> {
        if purpose == Purpose::Restore {
            // Nothing in a listing shows that the newest objects are missing from it.
            store.wait_for_listings()?;
        }
        let target = self.target();
        let mut fetched = with_current_plan(store, self.history, target, |plan| {
            // Discard what a failed attempt has left. If that fails, so does creating it again.
            fs::remove_file(dir.join(DATABASE)).ok();
            fs::remove_dir_all(dir.join(STATE)).ok();
            let copies = if purpose == Purpose::Restore { 2 } else { 1 };
            check_space(dir, copies * estimate_bytes(store, plan)?)?;
            let mut fetched = match plan {
                Plan::Snapshot(snapshot) => fetch_snapshot(store, snapshot, &dir.join(DATABASE))?,
                Plan::Replay(replay) => {
                    fetch_state(store, replay, target, &dir.join(STATE), purpose)?
                }
            };
            fetched.source.history = Some(plan.history().0);
            fetched.source.last_write_ms = fetched.time.unix_ms;
            Ok(fetched)
        })?;
        let Fetched { status, time, is_time_exact, report, .. } = &mut fetched;
        writeln!(report, "Verified revision {}: {}", status.store_revision, status.contents())?;
        writeln!(
            report,
            "The last write is from {time}{}",
            if *is_time_exact { "" } else { " or earlier" }
        )?;
        Ok(fetched)
    }
}

/// Calls `read` with the plan for `target`, and again with a new plan if objects were deleted meanwhile. An uploader
/// deletes expired objects regardless of readers.
fn with_current_plan<T>(
    store: &Store,
    history: Option<Id>,
    target: Target,
    mut read: impl FnMut(&Plan<'_>) -> Result<T, Error>,
) -> Result<T, Error> {
    let mut catalog = plan::narrow(&Catalog::read_existing(store)?, history, target)?;
    for _ in 0..RESTARTS_MAX {
        let plan = plan::select(&catalog, target)?;
        let error = match read(&plan) {
            Ok(result) => return Ok(result),
            Err(error) => error,
        };
        // Do not wait a second time for a bucket that is away.
        match Store::open(store.location.clone(), None).and_then(|store| Catalog::read(&store)) {
            Ok(all) if !all.objects().any(|(_, name)| name == plan.first_to_expire()) => {
                catalog = plan::narrow(&all, history, target)?;
            }
            _ => return Err(error),
        }
    }
    read(&plan::select(&catalog, target)?)
}

/// A low estimate of the size of the store, so that no restore is refused that would fit.
fn estimate_bytes(store: &Store, plan: &Plan<'_>) -> Result<u64, Error> {
    Ok(match plan {
        Plan::Snapshot(it) => {
            store.size(&it.name)?.min(it.claim.map_or(0, |claim| claim.store_bytes))
        }
        // The storage compresses better than gzip.
        Plan::Replay(replay) => store.size(&replay.base.name)? / 4 * 3,
    })
}

/// Downloads and verifies a snapshot.
pub(crate) fn fetch_snapshot(
    store: &Store,
    snapshot: &Snapshot,
    file: &Path,
) -> Result<Fetched, Error> {
    let name = &snapshot.name;
    download(store, name, file).map_err(|error| match quorate_space::is_full(&error) {
        true => at(file)(error).into(),
        false => store.failure(name, &error),
    })?;
    let status = read_status(file).map_err(|error| {
        let name = format!("{}/{name}", store.location);
        Error::General(error.to_string().replace(&file.display().to_string(), &name))
    })?;
    let source = Source {
        sha256: hex(&Sha256::digest(format!("{name} {}", status.hash))),
        ..Source::default()
    };
    // Add a second, because the time in the name is rounded down to whole seconds.
    let time = Time { unix_ms: snapshot.unix_ms + 1000 };
    Ok(Fetched { source, status, time, is_time_exact: false, covered: time, report: Vec::new() })
}

fn download(store: &Store, name: &str, file: &Path) -> io::Result<()> {
    let (bytes, stored) = store.download(name)?;
    let (progress, mut file) = (byte_bar(), Writer::new(create_private(file)?, true)?);
    progress.set_length(bytes);
    let bytes = io::copy(&mut store.decrypt(name, progress.wrap_read(stored))?, &mut file)?;
    progress.finish_and_clear();
    // Require a checksum. `read_status` does not, so it would accept a file that is truncated at a page boundary.
    if bytes % 512 != SUM_BYTES as u64 {
        return Err(frames::damaged("it has no checksum"));
    }
    file.finish()
}

fn fetch_state(
    store: &Store,
    plan: &Replay<'_>,
    target: Target,
    dir: &Path,
    purpose: Purpose,
) -> Result<Fetched, Error> {
    let mut report = Vec::new();
    if let (Purpose::Verify, Some(previous)) = (purpose, plan.earlier.last()) {
        replay::compare_bases(store, plan, previous, dir)?;
        let (from, to) = (previous.at.time(), plan.base.at.time());
        writeln!(report, "The base of {from} and its log give the hashes of the base of {to}")?;
    }
    let rebuilt = replay::rebuild(store, plan, target, dir)?;
    if purpose == Purpose::Verify {
        let (keys, _) = rebuilt.hashes()?;
        writeln!(
            report,
            "Hash of the keys, as in `endpoint hashkv --rev={}`: {}",
            keys.hash_revision, keys.hash
        )?;
    }
    let state = &rebuilt.state;
    state.backend().checkpoint()?;
    let name = |kind| match kind {
        ModelKind::DynamoDb => "DynamoDB",
        ModelKind::Redis => "Redis",
        ModelKind::ZooKeeper => "ZooKeeper",
    };
    let status = Status {
        store_revision: state.revision(),
        keys: usize::try_from(state.key_count()).unwrap_or(0),
        others: ModelKind::ALL
            .into_iter()
            .filter(|kind| state.uses_model(*kind))
            .map(name)
            .collect(),
        ..Status::default()
    };
    let applied = state.applied().unwrap_or_default();
    let identity = (
        state.cluster_version(),
        applied,
        state.time_unix_ms(),
        state.revision(),
        state.model_checksums(),
    );
    let sha256 = hex(&Sha256::digest(format!("{identity:?}")));
    let log_ms = plan.segments.iter().map(|segment| segment.end.unix_ms);
    Ok(Fetched {
        source: Source {
            sha256,
            position: Some((applied.term, applied.index)),
            members: Some(Members::of_state(state)),
            ..Source::default()
        },
        status,
        time: Time { unix_ms: rebuilt.last_write_ms.unwrap_or(rebuilt.base_ms) },
        is_time_exact: rebuilt.last_write_ms.is_some(),
        covered: Time { unix_ms: log_ms.fold(plan.base.at.unix_ms, u64::max) },
        report,
    })
}

/// Runs `backup restore`.
pub(crate) async fn restore(
    args: &RestoreArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let RestoreArgs { moment, options, destination } = args.clone();
    let is_prepared = destination.prepare;
    let destination = destination.resolve(options)?;
    let restored = blocking(move || {
        let options = &destination.options;
        let mut report = Vec::new();
        let mut result = Value::Null;
        snapshot::create(options, |dir| {
            destination.check_log()?;
            let store = moment.open().map_err(|error| moment.unless_expected(error))?;
            let fetched = moment.fetch(&store, dir, Purpose::Restore);
            let fetched = fetched.map_err(|error| moment.unless_expected(error))?;
            result = fetched.to_json(true);
            report = fetched.report;
            let catalog = Catalog::read_newest(&store)?;
            let histories = Histories::of(&catalog);
            let restored = fetched.source.history.and_then(|id| histories.get(Id(id)));
            if let Some(history) = restored.filter(|_| histories.0.len() > 1) {
                eprintln!("History {}", histories.describe(history));
            }
            let mut bump_revision = options.bump_revision;
            let mut skips_to = None;
            if bump_revision == 0 && !options.keep_revision {
                let own = Point {
                    index: 0,
                    revision: fetched.status.store_revision,
                    unix_ms: fetched.time.unix_ms,
                };
                let revision =
                    unused_revision(own, &known_points(&store, &catalog, own, dir), Time::now())?;
                bump_revision = revision - own.revision.cast_unsigned();
                // The cluster still runs beside a prepared restore, and may itself skip ahead before that takes effect.
                skips_to = is_prepared.then_some(revision);
                let at_least = if is_prepared { "at least " } else { "" };
                writeln!(
                    report,
                    "The revision advances to {at_least}{revision}. To restore the same on another member, add: \
                     --bump-revision={bump_revision} --mark-compacted"
                )?;
            }
            result["bump_revision"] = bump_revision.into();
            Ok(Source { bump_revision, skips_to, ..fetched.source })
        })?;
        let data_dir = options.data_dir().display().to_string();
        if is_json {
            result["data_dir"] = data_dir.into();
            result["members"] = options.members().into();
            result["prepared"] = is_prepared.into();
            return Ok(format!("{result}\n").into_bytes());
        }
        writeln!(report, "Restored to {data_dir}")?;
        destination.write_next_step(&mut report)?;
        Ok(report)
    });
    Ok(out.write_all(&restored.await?)?)
}

/// The revisions that the clusters of all histories have reached. May download a snapshot into `dir`.
fn known_points(store: &Store, catalog: &Catalog, restored: Point, dir: &Path) -> Vec<Point> {
    let mut points: Vec<Point> = catalog.spans().iter().map(|span| span.end).collect();
    points.extend(catalog.snapshots.iter().map(Snapshot::point));
    // Without a claim, only the file has the revision.
    let unclaimed = catalog.snapshots.iter().rfind(|snapshot| snapshot.claim.is_none());
    if let Some(snapshot) = unclaimed.filter(|snapshot| snapshot.unix_ms >= restored.unix_ms) {
        let file = Part(dir.join("newest"));
        match fetch_snapshot(store, snapshot, &file.0) {
            Ok(newest) => {
                points.push(Point { revision: newest.status.store_revision, ..snapshot.point() })
            }
            Err(error) => {
                eprintln!("Warning: the revision of the newest snapshot is unknown: {error}")
            }
        }
    }
    points
}

/// A revision that no cluster can have reached by `now`, if it was at `restored` or at one of the `others`.
///
/// It follows the clock. Unlike a fixed amount, that also exceeds the revisions of clusters that were restored from the
/// same backup before, and have saved nothing.
fn unused_revision(restored: Point, others: &[Point], now: Time) -> Result<u64, Error> {
    if now.unix_ms + CLOCK_SKEW_MS_MAX < restored.unix_ms.max(EPOCH_MS) {
        return Err(Error::Hinted {
            text: format!(
                "this machine's clock ({now}) is behind the backup ({})",
                restored.time()
            ),
            hint: "Set the clock, or use --bump-revision or --keep-revision.".to_owned(),
        });
    }
    snapshot::check_clock(now)?;
    let newest_ms = others.iter().map(|point| point.unix_ms).fold(restored.unix_ms, u64::max);
    if now.unix_ms > newest_ms + BACKUP_AGE_MS_MAX {
        eprintln!(
            "Warning: the new revision follows this machine's clock ({now}), which is over a year ahead of the backup \
             ({}). If the clock is wrong, set it, and restore again",
            Time { unix_ms: newest_ms }
        );
    }
    let reached = |point: &Point| {
        let revision = point.revision.cast_unsigned();
        let since_ms = point.unix_ms.min(now.unix_ms) - CLOCK_SKEW_MS_MAX.min(point.unix_ms);
        let floor = if revision >= MICROSECONDS_MIN { now.unix_ms * 1000 } else { 0 };
        floor.max(revision + 1 + of_clock(now.unix_ms) - of_clock(since_ms))
    };
    Ok(others.iter().chain([&restored]).map(reached).fold(of_clock(now.unix_ms), u64::max))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::backup::catalog::{Owner, base_name, new_chain_name, snapshot_name};
    use crate::backup::store::tests::empty_store;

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
            with_current_plan(&store, None, target, |plan| {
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
        let result = with_current_plan(&store, None, Target::Newest, |plan| {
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
        let result = with_current_plan(&store, None, Target::Newest, |_| results.pop().unwrap());
        assert_eq!(result.unwrap_err().to_string(), "damaged");
    }

    #[test]
    fn revisions_follow_the_clock() {
        let at =
            |revision, second: u64| Point { index: 0, revision, unix_ms: EPOCH_MS + second * 1000 };
        let after = |others: &[Point], now| unused_revision(at(7, 100), others, at(0, now).time());
        assert_eq!(after(&[], 160).unwrap(), 16_000_000);
        assert!(after(&[], 31 * 365 * 86_400).unwrap() < 10_u64.pow(14));
        assert_eq!(after(&[at(900_000_000, 105)], 160).unwrap(), 906_000_001);
        let microseconds = |second| at(0, second).unix_ms * 1000;
        assert_eq!(
            after(&[at(microseconds(110).cast_signed(), 120)], 160).unwrap(),
            microseconds(160)
        );
        assert!(after(&[], 60).unwrap_err().to_string().contains("clock"));
        assert!(after(&[], 74 * 365 * 86_400).unwrap_err().to_string().contains("clock (2098"));
    }
}
