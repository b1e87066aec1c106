//! Keeps several versions of a member's data directory, and swaps them while the member is stopped.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use support::program::output;
use support::server::Server;

/// A version of a data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    Real,
    /// It has the real log ids, but one command differs.
    Altered,
    /// It has run in a copy of the cluster.
    Drill,
}

/// Where the volume of `side` is kept.
pub(super) fn volume(member: &Server, side: Side) -> PathBuf {
    member.launched().data_dir.with_extension(format!("{side:?}"))
}

/// Keeps the data directory of the stopped `member` as its volume of `side`.
pub(super) fn save(member: &Server, side: Side) {
    copy(&member.launched().data_dir, &volume(member, side));
}

/// Starts the stopped `member` with a copy of its volume of `side`, and with `flags` as its additional flags.
pub(super) fn start(member: &mut Server, side: Side, flags: &[impl ToString]) {
    copy(&volume(member, side), &member.launched().data_dir);
    member.restart_with(flags);
}

/// Replaces the directory `to` with a copy of `from`.
fn copy(from: &Path, to: &Path) {
    if to.exists() {
        fs::remove_dir_all(to).unwrap();
    }
    output(Command::new("cp").arg("-a").arg(from).arg(to));
}
