//! Notices when a copy is so far behind that catching up harms the source.
//!
//! For each thousand revisions that etcd sends to a watch, it reads all that the watch still lacks, under the lock that
//! its writes need. With 150,000 revisions of 500 bytes, a put at that member takes 35 to 70 times as long, and a busy
//! source outruns the copy.

use std::cell::Cell;

/// A larger backlog is an error, or a warning with `--strict=false`.
const REVISIONS_MAX: i64 = 30_000;

/// The revisions of the source that the copy lacks.
pub(super) struct Backlog {
    /// Whether a large one is an error.
    pub(super) is_strict: bool,
    is_large: Cell<bool>,
}

impl Backlog {
    pub(super) fn new(is_strict: bool) -> Backlog {
        Backlog { is_strict, is_large: Cell::new(false) }
    }

    /// Whether the backlog has exceeded its limit, and has not shrunk to half of that since.
    pub(super) fn is_large(&self) -> bool {
        self.is_large.get()
    }

    /// Records that the copy lacks `revisions`. Returns whether that calls for the warning or the error.
    pub(super) fn update(&self, revisions: i64) -> bool {
        if self.is_strict {
            return revisions > REVISIONS_MAX;
        }
        // The margin keeps a backlog near the limit from repeating the warning.
        let limit = if self.is_large() { REVISIONS_MAX / 2 } else { REVISIONS_MAX };
        let was_large = self.is_large.replace(revisions > limit);
        self.is_large() && !was_large
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warning_is_repeated_only_after_the_copy_has_recovered() {
        let backlog = Backlog::new(false);
        let warns = |revisions| backlog.update(revisions);
        let sizes = [30_000, 30_001, 29_000, 90_000, 15_000, 29_000, 31_000];
        assert_eq!(sizes.map(warns), [false, true, false, false, false, false, true]);
    }

    #[test]
    fn strict_backlog_fails_every_time() {
        let backlog = Backlog::new(true);
        let fails = |revisions| backlog.update(revisions);
        assert_eq!([30_000, 30_001, 30_001].map(fails), [false, true, true]);
    }
}
