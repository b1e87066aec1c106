//! Keys as paths, for `import --prefix` and `sync`.

/// The prefix of the keys below `path`: `/app` means `/app/`, and does not include `/apple`. A path that ends with a
/// separator of any kind, such as `app:` or `APP_`, is a prefix already.
pub(super) fn directory_prefix(path: &[u8]) -> Vec<u8> {
    let ends_with_name = path.last().is_some_and(|last| !last.is_ascii_punctuation());
    [path, if ends_with_name { b"/" } else { b"" }].concat()
}
