//! A file that names the command that is being replayed, so that the next start knows where the process crashed.
//!
//! A member that crashes while applying an entry replays that entry after its restart, and crashes in it again. So it
//! is enough to write the marker for entries that are already in the log at startup. Entries that arrive later are
//! applied without this overhead. The file is not flushed, because it only has to survive a crash of the process, not
//! of the machine.

use std::fs::{File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use crate::state::Position;

/// The size of the file. It is overwritten in place, which also works on a full disk.
const FILE_BYTES: usize = 96;

/// Where a process has crashed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Crash {
    pub(crate) entry: Position,
    /// The number of the command in the entry, from 1; 0 if the crash was outside of all commands.
    pub(crate) command: u32,
}

/// The open file.
#[derive(Debug)]
pub struct ReplayMarker {
    file: File,
    last_crash: Option<Crash>,
}

impl ReplayMarker {
    /// Opens or creates the file at `path`.
    pub(crate) fn open(path: &Path) -> io::Result<ReplayMarker> {
        let mut options = OpenOptions::new();
        let file = options.read(true).write(true).create(true).mode(0o600).open(path)?;
        let mut content = [0; FILE_BYTES];
        let last_crash = file.read_exact_at(&mut content, 0).ok().and_then(|()| parse(&content));
        let marker = ReplayMarker { file, last_crash };
        if last_crash.is_none() {
            marker.clear();
        }
        Ok(marker)
    }

    /// The command that was being replayed when an earlier process exited, if any.
    pub(crate) fn last_crash(&self) -> Option<Crash> {
        self.last_crash
    }

    /// Records that `command` of `entry` is being applied; see [`Crash::command`].
    pub(crate) fn set(&self, entry: Position, command: u32) {
        let Position { index, term, leader } = entry;
        self.write(&format!("{index} {term} {leader} {command}"));
    }

    /// Records that no entry is being replayed.
    pub(crate) fn clear(&self) {
        self.write("");
    }

    fn write(&self, text: &str) {
        let line = format!("{text:width$}\n", width = FILE_BYTES - 1);
        // Ignore errors: without the record, a crash merely goes unexplained.
        self.file.write_all_at(line.as_bytes(), 0).ok();
    }
}

fn parse(content: &[u8]) -> Option<Crash> {
    let mut numbers = str::from_utf8(content).ok()?.split_whitespace();
    let mut next = || numbers.next()?.parse::<u64>().ok();
    let entry = Position { index: next()?, term: next()?, leader: next()? };
    Some(Crash { entry, command: next()?.try_into().ok()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_command_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("marker");
        let open = || ReplayMarker::open(&path).unwrap();
        assert_eq!(open().last_crash(), None);
        let entry = Position { index: u64::MAX, term: u64::MAX, leader: u64::MAX };
        open().set(entry, u32::MAX);
        assert_eq!(open().last_crash(), Some(Crash { entry, command: u32::MAX }));
        assert!(open().last_crash().is_some(), "a start that replays nothing keeps the record");
        open().clear();
        assert_eq!(open().last_crash(), None);
        std::fs::write(&path, [0xff; 200]).unwrap();
        assert_eq!(open().last_crash(), None);
    }
}
