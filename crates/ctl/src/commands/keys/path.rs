//! Keys as paths, for `import --prefix` and `sync`.

/// The prefix of the keys below `path`: `/app` becomes `/app/`, so that it does not match `/apple`. A path that ends
/// with any kind of separator, such as `app:` or `APP_`, is returned unchanged.
pub(super) fn directory_prefix(path: &[u8]) -> Vec<u8> {
    let ends_with_name = path.last().is_some_and(|last| !last.is_ascii_punctuation());
    [path, if ends_with_name { b"/" } else { b"" }].concat()
}
