//! The file `quorate_backup.prom`, for the textfile collector of Prometheus' node exporter.

use std::fs;
use std::path::Path;

use crate::error::{Error, at};

const FILE: &str = "quorate_backup.prom";
const LAST_SUCCESS: &str = "quorate_backup_last_success_timestamp_seconds";
const FAILURES: &str = "quorate_backup_failures";

/// The state of `backup run`.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Metrics {
    /// The newest moment that can be restored, in seconds of Unix time; 0 if there is none.
    pub(super) last_success: u64,
    /// Attempts that failed since the last success.
    pub(super) failures: u64,
    /// How often a continuous backup has lost the log; `None` for snapshots.
    pub(super) gaps: Option<u64>,
}

impl Metrics {
    /// What an earlier process has written to `dir`, except for the gaps.
    pub(super) fn read(dir: Option<&Path>) -> Metrics {
        let text = dir.and_then(|dir| fs::read_to_string(dir.join(FILE)).ok()).unwrap_or_default();
        let value = |name| {
            let value = text.lines().find_map(|line| line.strip_prefix(name));
            value.and_then(|value| value.trim().parse().ok()).unwrap_or(0)
        };
        Metrics { last_success: value(LAST_SUCCESS), failures: value(FAILURES), gaps: None }
    }

    /// Replaces the file atomically, as the collector requires. Does nothing without a directory.
    pub(super) fn write(&self, dir: Option<&Path>) -> Result<(), Error> {
        let Some(dir) = dir else { return Ok(()) };
        let mut text = String::new();
        let mut add = |name: &str, kind: &str, help: &str, value: u64| {
            text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
        };
        add(LAST_SUCCESS, "gauge", "The newest moment that can be restored.", self.last_success);
        add(FAILURES, "gauge", "Attempts that failed since then.", self.failures);
        if let Some(gaps) = self.gaps {
            let help = "The continuous backup has every write before this time.";
            add("quorate_backup_continuous_timestamp_seconds", "gauge", help, self.last_success);
            let help = "How often the log could not be continued, so that a new base was needed.";
            add("quorate_backup_gaps_total", "counter", help, gaps);
        }
        // Two processes may share the directory.
        let part = dir.join(format!("{FILE}.{}.part", std::process::id()));
        fs::write(&part, text).map_err(at(&part))?;
        Ok(fs::rename(part, dir.join(FILE))?)
    }
}
