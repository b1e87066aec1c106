//! Decides whether a snapshot is sent as files or as records, based on earlier failed transfers to the same member.
//!
//! A transfer of files is faster and can resume, but fails if sled changes too much meanwhile. Records have no such
//! limit.

use std::collections::BTreeMap;

use parking_lot::Mutex;

/// Sending records makes the receiver delete the value files that it has kept. So if it has kept any, the sender falls
/// back to records only after this many transfers of files have failed without progress.
const RESUMPTIONS_MAX: u32 = 3;

/// A transfer of a snapshot.
#[derive(Debug, Clone, Copy)]
pub(super) struct Attempt {
    /// Whether the state may be sent as files.
    pub(super) has_files: bool,
    /// The size of the value files that the receiver had before this transfer.
    kept_bytes: u64,
    /// The number of transfers of files that have failed before this one without increasing `kept_bytes`.
    failures: u32,
}

/// For each member, the last transfer if it has stalled or was rejected.
#[derive(Default)]
pub(super) struct FailedTransfers(Mutex<BTreeMap<u64, Attempt>>);

impl FailedTransfers {
    /// The next transfer to `member`, which has kept `kept_bytes` of value files.
    pub(super) fn next(&self, member: u64, kept_bytes: u64) -> Attempt {
        let failures = match self.0.lock().get(&member) {
            // The last transfer of files has failed without progress.
            Some(last) if last.has_files && kept_bytes <= last.kept_bytes => last.failures + 1,
            // After progress, or after a failed transfer of records, files get a new chance.
            _ => 0,
        };
        let failures_max = if kept_bytes > 0 { RESUMPTIONS_MAX } else { 1 };
        Attempt { has_files: failures < failures_max, kept_bytes, failures }
    }

    /// Records that `attempt` has failed.
    pub(super) fn add(&self, member: u64, attempt: Attempt) {
        self.0.lock().insert(member, attempt);
    }

    /// Records that a transfer has succeeded.
    pub(super) fn clear(&self, member: u64) {
        self.0.lock().remove(&member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// For a series of failing transfers: whether each is sent as files, given the bytes that the receiver has kept so
    /// far.
    fn series<const N: usize>(kept_bytes: [u64; N]) -> [bool; N] {
        let failed = FailedTransfers::default();
        kept_bytes.map(|kept_bytes| {
            let attempt = failed.next(1, kept_bytes);
            failed.add(1, attempt);
            attempt.has_files
        })
    }

    #[test]
    fn records_follow_files_that_make_no_progress() {
        assert_eq!(series([0, 0, 0, 0]), [true, false, true, false]);
        assert_eq!(series([0, 1, 2, 3, 4]), [true; 5]);
        assert_eq!(series([0, 5, 5, 5, 5, 0]), [true, true, true, true, false, true]);
    }
}
