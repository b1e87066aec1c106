//! Begins log entries as a member does: with limits, unless a test has chosen rules that predate them.
//!
//! The crate's unit tests use this file, too.

use quorate_redis::{Keyspace, KeyspaceLimits, Rules};

/// Limits that no test reaches by accident.
pub(crate) const AMPLE: KeyspaceLimits = KeyspaceLimits {
    steps: 1_500_000_000,
    scratch_bytes: 1 << 30,
    disk_bytes: 1 << 30,
    share_bytes: 1 << 30,
    reserve_bytes: 64 << 10,
};

pub(crate) trait BeginEntry {
    /// Like [`Keyspace::begin`], and sets [`AMPLE`] limits from level 4 on.
    fn begin_entry(&mut self, cluster_ms: u64, seed: u64, keeps_removed: bool);
}

impl BeginEntry for Keyspace {
    fn begin_entry(&mut self, cluster_ms: u64, seed: u64, keeps_removed: bool) {
        self.begin(cluster_ms, seed, keeps_removed);
        self.set_limits((self.rules() >= Rules::Level4).then_some(AMPLE));
    }
}
