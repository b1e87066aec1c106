//! Revisions, the logical clock of the store; and positions in the log.
//!
//! A step that can lose writes skips ahead to a revision that follows the wall clock. Unlike a fixed amount, that also
//! exceeds the revisions of clusters that were recovered from the same data before.

/// The highest average rate at which a cluster is assumed to create revisions: 100,000 a second.
const REVISIONS_PER_MS: u64 = 100;

/// The start of 2025. Revisions that count from here stay below 10^14 until 2056. Lua prints only 14 digits.
pub const EPOCH_MS: u64 = 1_735_689_600_000;

/// The minimum number of revisions that [`unused_after`] skips, for clocks that are a few seconds apart.
const SKIPPED_MIN: u64 = 5000 * REVISIONS_PER_MS;

/// Recoveries in quick succession can put a revision this far ahead of the clock.
const AHEAD_MAX: u64 = 60_000 * REVISIONS_PER_MS;

/// The revision that no cluster has reached by `unix_ms`, unless it has skipped further ahead.
pub fn of_clock(unix_ms: u64) -> u64 {
    unix_ms.saturating_sub(EPOCH_MS).saturating_mul(REVISIONS_PER_MS)
}

/// A revision that a cluster has not reached by `now_ms`, if it was at `revision` at an unknown earlier time.
pub fn unused_after(revision: u64, now_ms: u64) -> u64 {
    let clock = of_clock(now_ms);
    // The clock is no bound for a cluster that is ahead of it, so assume the highest rate for all of the time.
    let skipped = if revision > clock + AHEAD_MAX { clock } else { 0 };
    clock.max(revision.saturating_add(skipped.max(SKIPPED_MIN)))
}

/// The revision of a change. Ordered by time.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Revision {
    /// The revision that clients see: the number of transactions that changed something.
    pub main: i64,
    /// The number of the change within its transaction, from 0.
    pub sub: u32,
}

impl Revision {
    /// The revision of the first change in transaction `main`.
    pub const fn first(main: i64) -> Self {
        Revision { main, sub: 0 }
    }
}

/// A raft log id: identifies an entry uniquely in the history of a cluster.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The index in the log.
    pub index: u64,
    /// The term of the leader that proposed the entry.
    pub term: u64,
    /// The id of that leader.
    pub leader: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn later_recovery_from_the_same_data_skips_further() {
        let after = |revision, second: u64| unused_after(revision, EPOCH_MS + second * 1000);
        assert_eq!([after(7, 100), after(7, 160)], [10_000_000, 16_000_000]);
        assert_eq!(after(16_000_000, 160), 16_500_000);
        assert_eq!([after(900_000_000, 100), after(900_000_000, 160)], [910_000_000, 916_000_000]);
        assert_eq!(unused_after(900_000_000, 0), 900_500_000);
    }
}
