//! Decides which segments are merged or rewritten next.
//!
//! Two adjacent segments are merged if their live pairs fit into one segment, and a segment without live pairs is
//! dropped. The last segment of each prefix is left alone, because it still grows. With these rules, the files take
//! less than twice the space of their live pairs, and each pair is written twice on average.
//!
//! If disk space is short, single segments are rewritten as well, so that deleting even a small part of the data frees
//! space.

use std::ops::Range;

use super::segment::Segment;

/// A single segment is rewritten only if that frees at least this many bytes.
const RETURNED_BYTES_MIN: u64 = 128 * 1024;

/// How urgently disk space is needed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Urgency {
    /// There is plenty of free space.
    Normal,
    /// Free space is so low that large commands may be refused.
    Short,
    /// Free space is so low that commands are refused.
    Full,
}

/// Adjacent segments whose live pairs are to be copied to a new one.
pub(crate) struct Merge {
    /// The positions of these segments in the list of all segments.
    pub(super) segments: Range<usize>,
    /// The estimated size of the new segment.
    pub(super) live_bytes: u64,
    /// The total size of the old segments.
    pub(super) file_bytes: u64,
}

/// Chooses the next merge: of all merges that are due, the one that copies the fewest bytes.
pub(super) fn next(segments: &[Segment], segment_bytes: u64, urgency: Urgency) -> Option<Merge> {
    let runs = (0..segments.len()).flat_map(|at| [at..at + 1, at..at + 2]);
    let due = runs.filter_map(|run| {
        let merged = segments.get(run.clone())?;
        let live_bytes: u64 = merged.iter().map(Segment::live_bytes).sum();
        let file_bytes: u64 = merged.iter().map(Segment::bytes).sum();
        let prefix = merged[0].last().prefix();
        let is_closed = segments.get(run.end).is_some_and(|next| next.last().prefix() == prefix);
        let dead_bytes = file_bytes - live_bytes;
        let is_due = match (merged.len(), urgency) {
            (2, _) => is_closed && live_bytes <= segment_bytes,
            _ if is_closed && live_bytes == 0 => true,
            (_, Urgency::Normal) => false,
            // Use a higher threshold for the last segment. Pairs are removed from it all the time, and it must not be
            // rewritten after every removal.
            (_, Urgency::Short) if !is_closed => dead_bytes >= segment_bytes / 2,
            (_, Urgency::Short) => dead_bytes >= RETURNED_BYTES_MIN.max(file_bytes / 4),
            (_, Urgency::Full) => dead_bytes >= RETURNED_BYTES_MIN.max(file_bytes / 16),
        };
        let is_sound = merged.iter().all(|segment| !segment.is_damaged);
        (is_due && is_sound).then_some(Merge { segments: run, live_bytes, file_bytes })
    });
    due.min_by_key(|merge| merge.live_bytes)
}
