//! Notices files that were changed by hand: before each revision, and periodically.
//!
//! A check reads all files. In a large directory, checks are therefore spaced by their own duration.

use std::collections::BTreeSet;
use std::io;
use std::time::{Duration, Instant};

use super::directory::Directory;
use super::files::Files;
use super::generation::Differences;
use crate::client::now;
use crate::terminal::paint::readable;

/// The time between periodic checks: at least the interval, and at least that many times the duration of the last one.
const INTERVAL: Duration = Duration::from_secs(5);
const IDLE_DURATIONS: u32 = 100;

/// With more files than this, a revision skips the check unless that many times the last one's duration has passed.
const ALWAYS_FILES_MAX: usize = 200;
const BUSY_DURATIONS: u32 = 20;

/// The maximum number of paths in a warning.
const PATHS_SHOWN: usize = 5;

/// What the last check has taken and found.
pub(super) struct DriftCheck {
    ended_at: Instant,
    took: Duration,
    /// Whether it has asked for the command to run. The next check follows at once, and finds what that has changed.
    needs_reload: bool,
    foreign: BTreeSet<String>,
}

impl DriftCheck {
    pub(super) fn new() -> DriftCheck {
        let took = Duration::ZERO;
        DriftCheck { ended_at: now(), took, needs_reload: false, foreign: BTreeSet::new() }
    }

    /// The time of the next periodic check.
    pub(super) fn due_at(&self) -> Instant {
        if self.needs_reload {
            return self.ended_at;
        }
        self.ended_at + INTERVAL.max(self.took * IDLE_DURATIONS)
    }

    /// Repairs the directory, unless it is too soon. Returns whether the service should read its files again.
    pub(super) fn run(&mut self, directory: &mut Directory, files: &Files) -> io::Result<bool> {
        let begun = now();
        if files.len() > ALWAYS_FILES_MAX && begun < self.ended_at + self.took * BUSY_DURATIONS {
            return Ok(false);
        }
        let Differences { changed: repaired, added: foreign } =
            directory.repair(&files.as_published())?;
        let root = directory.path().display();
        if !repaired.is_empty() {
            let paths = listed(repaired.iter());
            eprintln!(
                "Warning: repaired files in {root} that were changed by hand or by a program: {paths}"
            );
        }
        if !foreign.is_subset(&self.foreign) {
            let paths = listed(foreign.difference(&self.foreign));
            eprintln!("Warning: {root} has files without a key: {paths}");
        }
        // If the command itself changes the files, running it after each repair would never end.
        let needs_reload = !repaired.is_empty() && !self.needs_reload;
        // The flushes of a repair say nothing about the next check.
        let took = if repaired.is_empty() { begun.elapsed() } else { Duration::ZERO };
        *self = DriftCheck { ended_at: now(), took, needs_reload, foreign };
        Ok(needs_reload)
    }
}

fn listed<'p>(mut paths: impl Iterator<Item = &'p String>) -> String {
    let shown = paths.by_ref().take(PATHS_SHOWN).map(|path| readable(path.as_bytes()));
    let shown = Vec::from_iter(shown).join(", ");
    match paths.count() {
        0 => shown,
        others => format!("{shown} and {others} more"),
    }
}
