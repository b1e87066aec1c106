//! Decides which value files are rewritten.
//!
//! Normally, nothing is rewritten until a third of all bytes are dead. Then the file with the largest share of dead
//! bytes is rewritten. So the files take at most 1.5 times the space of their live values, and at most two bytes are
//! moved for each byte that is freed. If disk space is short, files with fewer dead values are rewritten as well.
//!
//! With less than 256 MiB free beyond the reserve, or for `Defragment`, a file is rewritten if a quarter of it is dead.
//! On a full disk, a sixteenth suffices. No file is rewritten while a snapshot of the files is sent.

use std::cmp::Reverse;

use super::file::{FRAMES_MAX, ValueFile};
use crate::sled::segments::Urgency;

/// A file is rewritten only if that frees at least this many bytes, or if it is small.
const RETURNED_BYTES_MIN: u64 = 128 * 1024;

/// A file is small if it is filled to less than 1/`SMALL_PART`. Small files are left by each restart, and from when the
/// store was smaller. If there are more than `SMALL_FILES_MAX`, they are merged to save file descriptors.
const SMALL_PART: u32 = 16;
const SMALL_FILES_MAX: usize = 8;

/// A file that could be rewritten.
pub(super) struct Candidate<'f> {
    pub(super) number: u32,
    pub(super) file: &'f ValueFile,
    /// Whether values are still appended to it.
    pub(super) is_open: bool,
}

/// The files that are due to be rewritten, the most profitable first. `file_bytes` is the size of a full file.
pub(super) fn due(
    mut files: Vec<Candidate<'_>>,
    file_bytes: u64,
    urgency: Urgency,
) -> Vec<Candidate<'_>> {
    files.retain(|it| it.file.live_frames > 0 && !it.file.is_damaged());
    let closed = files.iter().filter(|it| !it.is_open).map(|it| it.file);
    let is_small = |file: &ValueFile| {
        file.live_bytes < file_bytes / u64::from(SMALL_PART)
            && file.live_frames < FRAMES_MAX / SMALL_PART
    };
    let is_crowded = closed.clone().filter(|file| is_small(file)).count() > SMALL_FILES_MAX;
    let is_wasteful = 2 * closed.clone().map(ValueFile::dead_bytes).sum::<u64>()
        > closed.map(|file| file.live_bytes).sum();
    files.retain(|&Candidate { file, is_open, .. }| {
        let frees = |part: u64| file.dead_bytes() >= RETURNED_BYTES_MIN.max(file.bytes / part);
        let is_routine = !is_open
            && (is_crowded && is_small(file) || is_wasteful && 3 * file.dead_bytes() >= file.bytes);
        match urgency {
            Urgency::Normal => is_routine,
            Urgency::Short => is_routine || frees(4),
            Urgency::Full => frees(16),
        }
    });
    files.sort_by_key(|it| Reverse(it.file.dead_bytes() * 1024 / it.file.bytes));
    files
}
