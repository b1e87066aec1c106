//! `backup verify`: restores into a scratch directory, and optionally reads every object.

use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use quorate_base::data_dir::names::DATABASE;
use quorate_proto::quorate::operate::StatePart;

use super::backup::{MomentArgs, Purpose, fetch_snapshot};
use super::replay;
use crate::backup::catalog::Catalog;
use crate::backup::frames::Reader;
use crate::backup::metrics;
use crate::backup::plan;
use crate::backup::plan::Target;
use crate::backup::store::{Store, blocking};
use crate::duration;
use crate::error::Error;
use crate::keys::time::Time;
use crate::local::{self, scratch_dir};
use crate::terminal::paint::counted;
use crate::terminal::progress::StatusLine;
use crate::terminal::signals::Signals;

/// Arguments of `backup verify`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyArgs {
    #[command(flatten)]
    moment: MomentArgs,
    /// Also read every other object, or with --history those of that history
    #[arg(long)]
    all: bool,
    /// Fail if the newest moment is older than this
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, conflicts_with_all = ["time", "revision"])]
    max_age: Option<Duration>,
    /// The same, unless --max-age, --time or --revision is set. An older snapshot causes only a warning. Only for
    /// quorate-backup-verify.service
    #[arg(long, value_name = "DURATION", value_parser = duration::parse, hide = true)]
    default_max_age: Option<Duration>,
    /// Write the result to quorate_backup_verify.prom in this directory, for Prometheus
    #[arg(long, value_name = "DIR")]
    metrics_dir: Option<PathBuf>,
}

/// Runs `backup verify`.
pub(crate) async fn run(
    args: &VerifyArgs,
    is_json: bool,
    out: &mut dyn Write,
) -> Result<(), Error> {
    args.metrics_dir.iter().try_for_each(local::check)?;
    // Handle signals, so that the unencrypted copy is removed.
    let mut signals = Signals::install()?;
    let verified = async {
        let scratch = scratch_dir()?;
        let (args, dir) = (args.clone(), scratch.path().to_owned());
        blocking(move || verify(&args, &dir, is_json)).await
    };
    let report = tokio::select! {
        report = verified => report,
        () = signals.next() => Err(Error::Interrupted("interrupted".to_owned())),
    };
    let recorded =
        args.metrics_dir.iter().try_for_each(|dir| metrics::write_verified(dir, report.is_ok()));
    out.write_all(&report?)?;
    recorded
}

fn verify(args: &VerifyArgs, dir: &Path, is_json: bool) -> Result<Vec<u8>, Error> {
    let (store, mut report) = (args.moment.open()?, Vec::new());
    if args.all {
        let catalog = Catalog::read_existing(&store)?
            .only(|id| args.moment.history.is_none_or(|it| it == id));
        let failures = read_all(&store, &catalog, dir)?;
        // An uploader may have deleted expired objects meanwhile.
        let current = Catalog::read(&store)?;
        let left: BTreeSet<&str> = current.objects().map(|(_, name)| name).collect();
        let (mut problems, holes) = (plan::holes(&catalog), plan::holes(&current));
        problems.retain(|hole| holes.contains(hole));
        problems.extend(
            failures
                .iter()
                .filter(|(name, _)| left.contains(name))
                .map(|(_, error)| error.to_string()),
        );
        if !problems.is_empty() {
            return Err(Error::General(format!(
                "the backup is damaged:\n  {}",
                problems.join("\n  ")
            )));
        }
        writeln!(report, "Read {}", counted(catalog.objects().count() - failures.len(), "object"))?;
    }
    let begun = Time::now();
    let fetched = args.moment.fetch(&store, dir, Purpose::Verify)?;
    let age = Duration::from_millis(begun.unix_ms.saturating_sub(fetched.covered.unix_ms));
    let default_max_age =
        args.default_max_age.filter(|_| matches!(args.moment.target(), Target::Newest));
    if args.max_age.or(default_max_age).is_some_and(|age_max| age > age_max) {
        let text = format!("the backup ends at {}, which is older than --max-age", fetched.covered);
        // No default suits every schedule of snapshots.
        if args.max_age.is_some() || !fetched.is_snapshot() {
            return Err(Error::General(text));
        }
        eprintln!("Warning: {text}; set that flag to suit the interval between snapshots");
    }
    if is_json {
        return Ok(format!("{}\n", fetched.to_json(false)).into_bytes());
    }
    Ok([report, fetched.report].concat())
}

/// Returns the objects that cannot be read.
fn read_all<'c>(
    store: &Store,
    catalog: &'c Catalog,
    dir: &Path,
) -> Result<Vec<(&'c str, Error)>, Error> {
    let (progress, mut failures) = (StatusLine::new(), Vec::new());
    let mut record = |name: &'c str, result: Result<(), Error>| {
        progress.report(|| format!("Read {name}"));
        let Err(error) = result else { return Ok(()) };
        failures.push((name, error));
        // Stop if the bucket is away, instead of waiting for each object in turn.
        store.list_top().map(drop)
    };
    for snapshot in &catalog.snapshots {
        record(&snapshot.name, fetch_snapshot(store, snapshot, &dir.join(DATABASE)).map(drop))?;
    }
    for span in catalog.spans() {
        for base in span.bases {
            record(
                &base.name,
                read_base(store, &base.name).map_err(|error| store.failure(&base.name, &error)),
            )?;
        }
        for segments in span.segments.chunks(replay::DOWNLOADS_MAX) {
            let names: Vec<&str> = segments.iter().map(|it| it.name.as_str()).collect();
            for (segment, stored) in segments.iter().zip(store.download_all(&names)?) {
                let pages = stored.and_then(|stored| replay::read_pages(store, segment, &stored));
                record(
                    &segment.name,
                    pages.map(drop).map_err(|error| store.failure(&segment.name, &error)),
                )?;
            }
        }
    }
    progress.clear();
    Ok(failures)
}

fn read_base(store: &Store, name: &str) -> io::Result<()> {
    let mut parts = Reader::open(store, name, store.download(name)?.1)?;
    while parts.next::<StatePart>()?.is_some() {}
    Ok(())
}
