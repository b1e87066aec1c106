//! Tracks the defragmentation that is waiting for a compaction to finish, if any.

use parking_lot::Mutex;

/// The revision of the compaction that a defragmentation waits for; `None` if no defragmentation is pending.
#[derive(Debug, Default)]
pub(crate) struct PendingDefragmentation(Mutex<Option<i64>>);

impl PendingDefragmentation {
    /// Whether a defragmentation is pending.
    pub(super) fn is_pending(&self) -> bool {
        self.0.lock().is_some()
    }

    /// Requests a defragmentation after the compaction at `revision`. Returns true if the caller has to start it.
    /// Returns false if another defragmentation is already pending, in which case the new one runs afterwards.
    pub(crate) fn request(&self, revision: i64) -> bool {
        let mut pending = self.0.lock();
        let is_first = pending.is_none();
        *pending = (*pending).max(Some(revision));
        is_first
    }

    /// Records that the defragmentation after the compaction at `revision` has finished. If another defragmentation was
    /// requested meanwhile, returns the revision of its compaction.
    pub(crate) fn finish(&self, revision: i64) -> Option<i64> {
        let mut pending = self.0.lock();
        *pending = pending.filter(|requested| *requested > revision);
        *pending
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: the space freed by a compaction was not reclaimed if a defragmentation was already waiting for an
    /// earlier compaction. The unreclaimed space could trigger the quota alarm.
    #[test]
    fn defragmentation_is_repeated_for_a_later_compaction() {
        let defragmentation = PendingDefragmentation::default();
        assert!(defragmentation.request(5));
        assert!(!defragmentation.request(9) && !defragmentation.request(7));
        assert_eq!(defragmentation.finish(5), Some(9));
        assert!(defragmentation.is_pending());
        assert_eq!(defragmentation.finish(9), None);
        assert!(defragmentation.request(10), "none is pending");
    }
}
