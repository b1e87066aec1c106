//! `--format=files`: a directory in which each file is one key, named by its relative path.
//!
//! `import` and `export` accept the same names, all of which `sync` writes in any layout.
//!
//! - [`tree`]: the entries of directories, and where their links lead
//! - [`mod@read`]: the keys of such a tree
//! - [`mod@write`]: writes keys as files

mod read;
#[cfg(test)]
mod tests;
mod tree;
mod write;

use std::ffi::OsStr;
use std::fmt::Display;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

pub(super) use self::read::read;
pub(super) use self::write::write;
use crate::error::Error;
use crate::terminal::paint::readable;

/// Whether `name` is that of git's directory, or of the file that replaces it in a worktree or a submodule. Git reserves
/// it in any letter case.
fn is_git(name: &OsStr) -> bool {
    name.eq_ignore_ascii_case(".git")
}

fn readable_path(path: &Path) -> String {
    readable(path.as_os_str().as_bytes())
}

fn error_at(path: &Path, reason: impl Display) -> Error {
    Error::General(format!("{}: {reason}", readable_path(path)))
}

/// Fails if `sync` would skip the key `name`, which stands for the file `source`.
fn check_name(name: &Path, source: &Path) -> Result<(), Error> {
    match crate::sync::file_path(name.as_os_str().as_bytes()) {
        Ok(_) => Ok(()),
        Err(reason) => Err(error_at(source, format!("`sync` would skip this name: {reason}"))),
    }
}
