//! The flags of `backup run`.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::age::Recipient;
use super::labels::Id;
use crate::go;

/// The longest `--upload-interval`. A history that is silent for much longer has no uploader.
pub(super) const UPLOAD_INTERVAL_MAX: Duration = Duration::from_mins(1);

fn parse_upload_interval(text: &str) -> Result<Duration, String> {
    let interval = go::parse_duration(text)?;
    let is_valid = (Duration::from_millis(100)..=UPLOAD_INTERVAL_MAX).contains(&interval);
    if is_valid { Ok(interval) } else { Err("expected 100ms to 1m".to_owned()) }
}

/// Arguments of `backup run`.
#[derive(Args, Clone, Debug, Default)]
pub(super) struct RunArgs {
    /// Directory of the backup, or s3://BUCKET/PREFIX with settings from the variables AWS_*
    #[arg(long)]
    pub(super) dir: PathBuf,
    /// Interval between snapshots, or between the bases of --continuous
    #[arg(long, default_value = "1h", value_parser = go::parse_duration)]
    pub(super) every: Duration,
    /// Number of this cluster's snapshots to keep
    #[arg(long, default_value = "48", conflicts_with = "continuous")]
    pub(super) keep: usize,
    /// Save one snapshot and exit, for use with another scheduler
    #[arg(long, conflicts_with = "continuous")]
    pub(super) once: bool,
    /// Also save the log, so that any moment can be restored
    #[arg(long)]
    pub(super) continuous: bool,
    /// How far back the moments of --continuous can be restored
    #[arg(long, default_value = "48h", value_parser = go::parse_duration, requires = "continuous")]
    pub(super) retain: Duration,
    /// Interval between uploads of the log, which is about what a disaster loses
    #[arg(long, default_value = "1s", value_parser = parse_upload_interval, requires = "continuous")]
    pub(super) upload_interval: Duration,
    /// Interval between checks that the current base and its log are still in the backup
    #[arg(long, default_value = "1m", value_parser = go::parse_duration, requires = "continuous")]
    pub(super) check_interval: Duration,
    /// Declare that this cluster replaces another history in the backup; may be repeated
    #[arg(long, value_name = "ID", value_parser = Id::parse)]
    pub(super) supersede: Vec<Id>,
    /// Encrypt to this public key of age; may be repeated
    #[arg(long, value_name = "KEY", value_parser = Recipient::parse)]
    pub(super) encrypt_to: Vec<Recipient>,
    /// Directory of quorate_backup.prom, for Prometheus; by default --dir, unless that is a bucket
    #[arg(long, value_name = "DIR")]
    pub(super) metrics_dir: Option<PathBuf>,
    /// Also serve /metrics and /readyz of --continuous over HTTP, such as at 0.0.0.0:2381
    #[arg(long, value_name = "IP:PORT", requires = "continuous")]
    pub(super) listen_metrics: Option<SocketAddr>,
}
