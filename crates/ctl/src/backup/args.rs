//! The flags of `backup run`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{ArgGroup, ArgMatches, Args, Command, FromArgMatches, ValueEnum};

use super::age::Recipient;
use super::labels::Id;
use super::listing::parse_lag;
use crate::duration;
use crate::error::Error;
use crate::go;

/// The longest `--upload-interval`. A history that is silent for much longer has no uploader.
pub(crate) const UPLOAD_INTERVAL_MAX: Duration = Duration::from_mins(1);

fn parse_upload_interval(text: &str) -> Result<Duration, String> {
    let interval = duration::parse(text)?;
    let is_valid = (Duration::from_millis(100)..=UPLOAD_INTERVAL_MAX).contains(&interval);
    if is_valid { Ok(interval) } else { Err("expected 100ms to 1m".to_owned()) }
}

/// Arguments of `backup run`.
#[derive(Args, Clone, Debug, Default)]
#[command(group(ArgGroup::new("kind").args(["continuous", "mode"]).multiple(true)))]
pub(crate) struct RunArgs {
    // This field comes first, because clap removes each flag from the matches when it fills the flag's field.
    #[command(flatten)]
    pub(crate) given: Given,
    /// Directory of the backup, or s3://BUCKET/PREFIX with settings from the variables AWS_*
    #[arg(long)]
    pub(crate) dir: PathBuf,
    /// Interval between snapshots, or between the bases of --continuous
    #[arg(long, default_value = "1h", value_parser = duration::parse)]
    pub(crate) every: Duration,
    /// Number of this cluster's snapshots to keep
    #[arg(long, default_value = "48", conflicts_with = "continuous")]
    pub(crate) keep: usize,
    /// Save one snapshot and exit, for use with another scheduler
    #[arg(long, conflicts_with = "continuous")]
    pub(crate) once: bool,
    /// Also save the log, so that any moment can be restored
    #[arg(long)]
    pub(crate) continuous: bool,
    /// What to save, whether or not --continuous is set; MODE in the settings of quorate-backup.service
    #[arg(long)]
    pub(crate) mode: Option<Mode>,
    /// How far back the moments of --continuous can be restored
    #[arg(long, default_value = "48h", value_parser = duration::parse_with_unit, requires = "kind")]
    pub(crate) retain: Duration,
    /// Interval between uploads of the log, which is about what a disaster loses
    #[arg(long, default_value = "1s", value_parser = parse_upload_interval, requires = "kind")]
    pub(crate) upload_interval: Duration,
    /// Interval between checks that the current base and its log are still in the backup
    #[arg(long, default_value = "1m", value_parser = duration::parse, requires = "kind")]
    pub(crate) check_interval: Duration,
    /// How long a bucket may take to list a new object, before the object counts as lost
    #[arg(long, default_value = "30s", value_name = "DURATION", value_parser = parse_lag)]
    pub(crate) listing_lag: Duration,
    /// Declare that this cluster replaces another history in the backup; may be repeated
    #[arg(long, value_name = "ID", value_parser = Id::parse)]
    pub(crate) supersede: Vec<Id>,
    /// Encrypt to this public key of age; may be repeated
    #[arg(long, value_name = "KEY", value_parser = Recipient::parse)]
    pub(crate) encrypt_to: Vec<Recipient>,
    /// Directory of quorate_backup.prom, for Prometheus; by default --dir, unless that is a bucket
    #[arg(long, value_name = "DIR")]
    pub(crate) metrics_dir: Option<PathBuf>,
    /// Also serve /metrics and /readyz of --continuous over HTTP, such as at 0.0.0.0:2381
    #[arg(long, value_name = "IP:PORT", requires = "kind")]
    pub(crate) listen_metrics: Option<SocketAddr>,
    /// Whether each line of output is JSON.
    #[arg(skip)]
    pub(crate) is_json: bool,
}

/// The values of `--mode`.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Mode {
    /// Bases and the log
    Continuous,
    /// Snapshots in etcd's format
    Snapshots,
    /// What the other flags suggest, with a warning if that is snapshots. Only for quorate-backup.service
    #[value(hide = true)]
    Auto,
}

/// The flags that only one mode accepts.
const CONTINUOUS_FLAGS: [&str; 4] =
    ["retain", "upload-interval", "check-interval", "listen-metrics"];
const SNAPSHOT_FLAGS: [&str; 2] = ["keep", "once"];

impl RunArgs {
    /// Sets `continuous` according to `--mode`. Fails if a flag belongs to the other mode.
    pub(crate) fn resolve_mode(mut self) -> Result<RunArgs, Error> {
        let Some(mode) = self.mode else { return Ok(self) };
        self.continuous = match mode {
            Mode::Continuous => true,
            Mode::Snapshots => false,
            Mode::Auto => self.suggests_continuous(),
        };
        let (name, refused) = match self.continuous {
            true => ("continuous", self.given.find(&SNAPSHOT_FLAGS)),
            false => ("snapshots", self.given.find(&CONTINUOUS_FLAGS)),
        };
        if let Some(flag) = refused {
            return Err(Error::BadArgs(format!("--{flag} cannot be used in the mode {name}")));
        }
        if matches!(mode, Mode::Auto) && !self.continuous {
            eprintln!(
                "Warning: this backup is not continuous: it saves a snapshot every {}. Set MODE=continuous or \
                 MODE=snapshots in /etc/quorate/backup.conf",
                go::format_duration(self.every)
            );
        }
        Ok(self)
    }

    /// Interprets a settings file without `MODE`. Such a file selects snapshots by replacing the unit's
    /// `FLAGS=--continuous` with nothing, or with a schedule. Flags that have another purpose do not select them.
    fn suggests_continuous(&self) -> bool {
        let has = |flags: &[&'static str]| self.given.find(flags).is_some();
        if has(&["continuous"]) {
            return self.continuous;
        }
        let has_schedule = has(&SNAPSHOT_FLAGS) || has(&["every"]);
        has(&CONTINUOUS_FLAGS)
            || (has(&["encrypt-to", "supersede", "listing-lag"]) && !has_schedule)
    }
}

/// The names of the flags that were set, as opposed to those that have their default. It adds no flag.
#[derive(Clone, Debug, Default)]
pub(crate) struct Given(Vec<String>);

impl Given {
    /// The first of `flags` that was set.
    fn find(&self, flags: &[&'static str]) -> Option<&'static str> {
        flags.iter().copied().find(|flag| self.0.iter().any(|given| given == flag))
    }
}

impl FromArgMatches for Given {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Given, clap::Error> {
        let ids = matches.ids().map(clap::Id::as_str);
        let given = ids.filter(|id| matches.value_source(id) == Some(ValueSource::CommandLine));
        Ok(Given(given.map(|id| id.replace('_', "-")).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Given::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Given {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}
