//! Refuses URLs where a file or a directory is expected.
//!
//! To the operating system, `s3://bucket/backups` is a path below the directory `s3:`. A backup to it would succeed,
//! but stay on the local disk.

use std::ffi::OsStr;

use crate::error::Error;

/// Fails if `path` begins with a scheme, as in `s3://`. Tools that normalise paths turn that into `s3:/`.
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
