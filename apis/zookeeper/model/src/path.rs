//! Paths of znodes.

use crate::Code;

/// Nodes that always exist and cannot be deleted.
const SYSTEM_PATHS: [&str; 4] = ["/", "/zookeeper", "/zookeeper/quota", "/zookeeper/config"];

fn is_forbidden(character: char) -> bool {
    matches!(character,
        '\0'..='\u{1f}' | '\u{7f}'..='\u{9f}' | '\u{e000}'..='\u{f8ff}' | '\u{fff0}'..='\u{ffff}')
        // ZooKeeper forbids UTF-16 surrogates, and Java represents every character above U+FFFF as a pair of them.
        || character > '\u{ffff}'
}

/// Checks a whole path.
pub(crate) fn validate(path: &str) -> Result<(), Code> {
    let names = path.strip_prefix('/').ok_or(Code::BadArguments)?;
    let is_valid = |name: &str| !matches!(name, "" | "." | "..") && !name.contains(is_forbidden);
    if names.is_empty() || names.split('/').all(is_valid) {
        Ok(())
    } else {
        Err(Code::BadArguments)
    }
}

/// Splits a path at its last slash. The parent of `/a` is "". Fails only if the path has no slash or contains a NUL;
/// `create` validates the whole path later.
pub(crate) fn split(path: &str) -> Result<(&str, &str), Code> {
    let parts = path.rsplit_once('/').filter(|_| !path.contains('\0'));
    parts.ok_or(Code::BadArguments)
}

/// The parent and name of a node that is to be deleted.
pub(crate) fn split_deletable(path: &str) -> Result<(&str, &str), Code> {
    if SYSTEM_PATHS.contains(&path) { Err(Code::BadArguments) } else { split(path) }
}

/// The parent of a valid path other than `/`.
pub(crate) fn parent(path: &str) -> &str {
    match path.rsplit_once('/') {
        Some(("", _)) | None => "/",
        Some((parent, _)) => parent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_valid_as_in_zookeeper() {
        for path in ["/", "/a", "/a/b", "/...", "/a/.b", "/a b", "/é", "/\u{d7ff}", "/\u{ffef}"] {
            assert_eq!(validate(path), Ok(()), "{path:?}");
        }
        let malformed = [
            "",
            "a",
            "a/b",
            "/a/",
            "//",
            "//a",
            "/a//b",
            "/.",
            "/..",
            "/a/./b",
            "/a/..",
            "/\0",
            "/\n",
            "/\u{7f}",
            "/\u{9f}",
            "/\u{e000}",
            "/\u{fff0}",
            "/\u{fffd}",
            "/\u{1f600}",
        ];
        for path in malformed {
            assert_eq!(validate(path), Err(Code::BadArguments), "{path:?}");
        }
        assert_eq!((parent("/a"), parent("/a/b/c")), ("/", "/a/b"));
    }
}
