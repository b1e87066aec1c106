//! Settings for compaction and corruption checks, and the feature gates.

use std::time::Duration;

use super::error::ConfigError;
use super::feature_gates::{GATES, Gate};
use super::flags::Values;
use super::syntax::values;
use crate::metrics::Feature;

pub(super) fn features(values: &Values) -> Vec<Feature> {
    let feature = |&Gate { name, stage, .. }: &Gate| {
        let is_on = values.gate(name);
        Feature { name, stage, is_on }
    };
    GATES.iter().map(feature).collect()
}

/// When the members' data is compared.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CorruptionChecks {
    /// Whether a starting member compares its data with the others before it serves clients.
    pub at_start: bool,
    /// The interval at which the leader compares the data; zero disables it.
    pub interval: Duration,
    /// The interval at which the leader checks for a new compaction and, if there was one, compares the members' data
    /// as of that compaction. Zero disables the check.
    pub after_compaction: Duration,
}

pub(super) fn corruption_checks(values: &Values) -> CorruptionChecks {
    let is_on = |gate, old_name| values.gate(gate) || values.bool(old_name);
    let after_compaction = is_on("CompactHashCheck", "experimental-compact-hash-check-enabled");
    CorruptionChecks {
        at_start: is_on("InitialCorruptCheck", "experimental-initial-corrupt-check"),
        interval: values.duration("corrupt-check-time"),
        after_compaction: if after_compaction {
            values.duration("compact-hash-check-time")
        } else {
            Duration::ZERO
        },
    }
}

/// The rate at which compacted history is deleted. If both fields are zero, the rate adapts to the load.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct CompactionPace {
    /// The number of records to delete between pauses.
    pub batch_records: usize,
    /// The duration of a pause.
    pub pause: Duration,
}

pub(super) fn compaction_pace(values: &Values) -> CompactionPace {
    CompactionPace {
        // As in etcd, 0 and negative numbers mean the default.
        batch_records: usize::try_from(values.int("compaction-batch-limit")).unwrap_or(0),
        pause: values.duration("compaction-sleep-interval"),
    }
}

/// `--auto-compaction-mode` and `--auto-compaction-retention`: how much history automatic compactions keep.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AutoCompaction {
    /// No retention is set: keep as much as leaves room for writes.
    WhenFull,
    /// Keep the history for this long; zero keeps everything.
    Periodic(Duration),
    /// Keep this many revisions; 0 keeps everything.
    Revisions(i64),
}

/// Parses the auto-compaction flags. As in etcd, a plain number means hours or revisions, depending on the mode. Any
/// other value is parsed as a duration. In the mode `revision`, the duration in nanoseconds is taken as the number of
/// revisions.
pub(super) fn auto_compaction(values: &Values) -> Result<AutoCompaction, ConfigError> {
    let text = values.text("auto-compaction-retention");
    if text.is_empty() {
        return Ok(AutoCompaction::WhenFull);
    }
    let number = text.parse::<i64>().ok().filter(|number| *number >= 0);
    let duration = || {
        let parsed = values::parse_duration(&text);
        parsed.map_err(|_| ConfigError::CompactionRetention(text.clone()))
    };
    let by_revision = values.text("auto-compaction-mode") == "revision";
    Ok(match (by_revision, number) {
        (true, Some(number)) => AutoCompaction::Revisions(number),
        (true, None) => {
            AutoCompaction::Revisions(i64::try_from(duration()?.as_nanos()).unwrap_or(i64::MAX))
        }
        (false, Some(hours)) => AutoCompaction::Periodic(Duration::from_secs(
            hours.cast_unsigned().saturating_mul(3600),
        )),
        (false, None) => AutoCompaction::Periodic(duration()?),
    })
}
