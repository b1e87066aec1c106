//! A file that names the command that is being replayed, so that the next start knows where the process crashed.
//!
//! A member that crashes while applying an entry replays that entry after its restart, and crashes in it again. So it
//! is enough to write the marker for entries that are already in the log at startup. Entries that arrive later are
//! applied without this overhead. The file is not flushed, because it only has to survive a crash of the process, not
//! of the machine.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};
use std::time::Duration;

use quorate_state::Position;
use quorate_tasks::clock;

use super::applied_marker::{AppliedMarker, Past};

/// The size of the file. It is overwritten in place, which also works on a full disk.
const FILE_BYTES: usize = 96;

/// Ends every line, to show that the process has also maintained the [`AppliedMarker`]. The files of release 0.4.0
/// lack it.
const TRACKED: &str = "tracked";
/// See [`Crash::is_flagged`].
const FLAGGED: &str = "flagged";

/// A write to the page cache takes microseconds. One that takes this long has probably waited for the disk.
const SLOW_WRITE: Duration = Duration::from_millis(20);

/// After a slow write, the files count as slow until this many writes in a row were fast.
const FAST_WRITES_MIN: u32 = 32;

/// The files that tell the next start how far this process got.
#[derive(Debug)]
pub struct Markers {
    pub(crate) replay: ReplayMarker,
    applied: Option<AppliedMarker>,
    fast_writes_due: AtomicU32,
}

impl Markers {
    /// Opens or creates both files. `last_index` is the last entry that the member has.
    pub(crate) fn open(replay: &Path, applied: &Path, last_index: u64) -> Option<Markers> {
        let markers = ReplayMarker::open(replay).ok().map(|replay| {
            let applied = AppliedMarker::open(applied, last_index, replay.is_tracked).ok();
            Markers { replay, applied, fast_writes_due: AtomicU32::new(0) }
        });
        if markers.as_ref().is_none_or(|markers| markers.applied.is_none()) {
            // The next start must not trust a file that this process does not maintain.
            fs::remove_file(applied).ok();
        }
        // Rewrite the line, so that it ends with `TRACKED`.
        markers.inspect(|Markers { replay, .. }| match replay.last_crash {
            Some(crash) => replay.set(crash),
            None => replay.clear(),
        })
    }

    /// See [`AppliedMarker::past`].
    pub(crate) fn past(&self, index: u64) -> Past {
        self.applied.as_ref().map_or(Past::Unknown, |applied| applied.past(index))
    }

    /// Whether the entry `index` has worked before, and precedes the last crash. Recording its replay would erase that
    /// crash, which must still be known if the operator restarts the member now.
    pub(crate) fn precedes_crash(&self, index: u64) -> bool {
        self.replay.last_crash.is_some_and(|crash| index < crash.entry.index)
            && self.past(index) == Past::Applied
    }

    /// See [`AppliedMarker::record`].
    pub(crate) fn record_applied(&self, index: u64) {
        let Some(applied) = &self.applied else { return };
        let began = clock::now();
        applied.record(index);
        let is_slow = clock::now() >= began + SLOW_WRITE;
        let due = self.fast_writes_due.load(Relaxed).saturating_sub(1);
        self.fast_writes_due.store(if is_slow { FAST_WRITES_MIN } else { due }, Relaxed);
    }

    /// Whether writing the files has recently waited for the disk, so that the raft thread must leave it to another.
    pub(crate) fn are_slow(&self) -> bool {
        self.fast_writes_due.load(Relaxed) > 0
    }
}

/// Where a process has crashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Crash {
    pub(crate) entry: Position,
    /// The number of the command in the entry, from 1; 0 if the crash was outside of all commands.
    pub(crate) command: u32,
    /// Whether the process was started with `--quorate-skip-entry` for this entry.
    pub(crate) is_flagged: bool,
}

/// The open file.
#[derive(Debug)]
pub(crate) struct ReplayMarker {
    file: File,
    last_crash: Option<Crash>,
    is_tracked: bool,
}

impl ReplayMarker {
    /// Opens or creates the file at `path`.
    fn open(path: &Path) -> io::Result<ReplayMarker> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).mode(0o600).open(path)?;
        let mut content = [0; FILE_BYTES];
        let text =
            file.read_exact_at(&mut content, 0).ok().and_then(|()| str::from_utf8(&content).ok());
        let text = text.unwrap_or_default();
        Ok(ReplayMarker { file, last_crash: parse(text), is_tracked: text.contains(TRACKED) })
    }

    /// The command that was being replayed when an earlier process exited, if any.
    pub(crate) fn last_crash(&self) -> Option<Crash> {
        self.last_crash
    }

    /// Records what is being applied, as the `crash` that the next start finds if this process exits now.
    pub(crate) fn set(&self, crash: Crash) {
        let Crash { entry: Position { index, term, leader }, command, is_flagged } = crash;
        let flagged = if is_flagged { FLAGGED } else { "" };
        self.write(&format!("{index} {term} {leader} {command} {flagged}"));
    }

    /// Records that no entry is being replayed.
    pub(crate) fn clear(&self) {
        self.write("");
    }

    fn write(&self, text: &str) {
        let line = format!("{text:width$}{TRACKED}\n", width = FILE_BYTES - TRACKED.len() - 1);
        // Ignore errors: without the record, a crash merely goes unexplained.
        self.file.write_all_at(line.as_bytes(), 0).ok();
    }
}

fn parse(text: &str) -> Option<Crash> {
    let mut numbers = text.split_whitespace();
    let mut next = || numbers.next()?.parse::<u64>().ok();
    let entry = Position { index: next()?, term: next()?, leader: next()? };
    Some(Crash { entry, command: next()?.try_into().ok()?, is_flagged: text.contains(FLAGGED) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_command_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        let open = || Markers::open(&path, &dir.path().join("applied"), 0).unwrap().replay;
        assert_eq!(open().last_crash(), None);
        let entry = Position { index: u64::MAX, term: u64::MAX, leader: u64::MAX };
        let crash = Crash { entry, command: u32::MAX, is_flagged: true };
        open().set(crash);
        assert_eq!(open().last_crash(), Some(crash));
        assert!(open().last_crash().is_some(), "a start that replays nothing keeps the record");
        open().clear();
        assert_eq!(open().last_crash(), None);
        fs::write(&path, [0xff; 200]).unwrap();
        assert_eq!(open().last_crash(), None);
    }

    #[test]
    fn replay_of_applied_entries_keeps_a_later_crash() {
        let dir = tempfile::tempdir().unwrap();
        let open = || Markers::open(&dir.path().join("a"), &dir.path().join("b"), 9).unwrap();
        open().record_applied(5);
        assert!(!open().precedes_crash(5));
        let entry = Position { index: 7, term: 2, leader: 1 };
        open().replay.set(Crash { entry, command: 1, is_flagged: false });
        assert_eq!([5, 6, 7].map(|index| open().precedes_crash(index)), [true, false, false]);
    }

    #[test]
    fn crash_of_release_0_4_has_an_unknown_past() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        let open = |last| Markers::open(&path, &dir.path().join("applied"), last).unwrap();
        open(0).record_applied(5);
        assert_eq!(open(6).past(6), Past::NeverApplied);
        fs::write(&path, format!("{:95}\n", "6 2 1 3")).unwrap();
        let entry = Position { index: 6, term: 2, leader: 1 };
        assert_eq!(
            open(6).replay.last_crash(),
            Some(Crash { entry, command: 3, is_flagged: false })
        );
        assert_eq!(open(6).past(6), Past::Unknown);
    }
}
