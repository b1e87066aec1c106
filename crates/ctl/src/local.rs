//! Local files that commands write, and the use of standard output instead of a file.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions};
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use quorate_space::Volume;
use tempfile::TempDir;

use crate::error::{Error, at};
use crate::go::format_bytes;

/// Fails if `path` begins with a URL scheme, such as `s3://`. It also fails for `s3:/`, because tools that normalise
/// paths collapse the two slashes.
///
/// To the operating system, `s3://bucket/backups` is a path below the directory `s3:`. Without this check, a backup to
/// that URL would succeed, but stay on the local disk.
pub(crate) fn check(path: impl AsRef<OsStr>) -> Result<(), Error> {
    let path = path.as_ref().to_string_lossy();
    let is_scheme = |text: &str| {
        text.starts_with(|c: char| c.is_ascii_alphabetic())
            && text.chars().all(|c| c.is_ascii_alphanumeric() || "+-.".contains(c))
    };
    match path.split_once(":/") {
        // The error omits the rest of the URL, because it may contain a password.
        Some((scheme, _)) if is_scheme(scheme) => Err(Error::BadArgs(format!(
            "{scheme}:// is not supported: name a local path, and copy the files with another tool. For a local \
             directory named {scheme}:, begin the path with ./"
        ))),
        _ => Ok(()),
    }
}

/// If `path` is `-`, returns standard output as a file for binary data. Fails if standard output is a terminal.
pub(crate) fn standard_output(path: &Path) -> Result<Option<File>, Error> {
    if path.as_os_str() != "-" {
        return Ok(None);
    }
    if io::stdout().is_terminal() {
        let text = "standard output is a terminal: redirect it, or name a file";
        return Err(Error::BadArgs(text.to_owned()));
    }
    Ok(Some(io::stdout().as_fd().try_clone_to_owned()?.into()))
}

/// Creates or replaces a file so that only its owner can read it, because snapshots contain all values and password
/// hashes.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let created = match fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => OpenOptions::new().write(true).create_new(true).mode(0o600).open(path),
    };
    created.map_err(at(path))
}

/// A directory below `$TMPDIR` that only its owner can read.
pub(crate) fn scratch_dir() -> io::Result<TempDir> {
    let private = fs::Permissions::from_mode(0o700);
    tempfile::Builder::new().prefix("quorate-backup-").permissions(private).tempdir()
}

/// Fails unless `bytes` can be written to the disk of `dir`.
pub(crate) fn check_space(dir: &Path, bytes: u64) -> Result<(), Error> {
    let free = Volume::open(dir).map_err(at(dir))?.measure();
    if free >= bytes {
        return Ok(());
    }
    let (dir, needed, free) = (dir.display(), format_bytes(bytes), format_bytes(free));
    Err(Error::General(format!(
        "not enough disk space in {dir}: {needed} are needed, and {free} are free"
    )))
}

/// The path of an incomplete file. The file is removed on drop, unless it has been renamed.
pub(crate) struct Part(pub(crate) PathBuf);

impl Drop for Part {
    fn drop(&mut self) {
        // Ignore errors: the file may have been renamed, or never created.
        fs::remove_file(&self.0).ok();
    }
}

/// Creates a directory that only its owner can read.
pub(crate) fn create_private_dir(dir: &Path) -> Result<(), Error> {
    Ok(fs::DirBuilder::new().recursive(true).mode(0o700).create(dir)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_urls_are_refused() {
        for url in
            ["s3://bucket/a", "S3:/bucket", "gs://b", "https://h/a", "file:///a", "git+ssh://h"]
        {
            assert!(check(url).is_err(), "{url}");
        }
        for path in ["", "-", "./s3://bucket", "/a/s3://b", "a/b:/c", "12:00.db", "backup:1/a"] {
            assert!(check(path).is_ok(), "{path}");
        }
    }
}
