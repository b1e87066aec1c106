//! Maps keys to files.
//!
//! This module accepts only paths that stay inside the directory. The files depend only on the keys that exist, not on
//! the order in which they were written, so all machines have the same files.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_proto::mvccpb::KeyValue;

/// The longest file name on Linux.
const NAME_BYTES_MAX: usize = 255;

/// Longer paths are skipped. Linux accepts 4096 bytes, including the path of the directory.
const PATH_BYTES_MAX: usize = 2048;

/// Deeper paths are skipped, because removing a tree takes a file descriptor for each level.
const DEPTH_MAX: usize = 100;

/// A key and its new value; `None` if it was deleted.
pub(super) type Change = (Bytes, Option<Bytes>);

/// Keys that have no file, and why.
pub(super) type Skipped = Vec<(Bytes, &'static str)>;

/// The files of a prefix, by their relative paths.
#[derive(Clone)]
pub(super) struct Files {
    prefix: Vec<u8>,
    /// The value for each path. If the keys `a` and `a/b` both exist, this map has both, although `a` has to be a
    /// directory on disk. `a` becomes a file only once no keys below it are left.
    values: BTreeMap<String, Bytes>,
    /// The published content of each file that differs from it now; `None` if the file is new.
    published: BTreeMap<String, Option<Bytes>>,
    /// Names at the top level that keys cannot have.
    reserved: &'static [&'static str],
}

impl Files {
    pub(super) fn new(prefix: &[u8], reserved: &'static [&'static str]) -> Self {
        Self {
            prefix: prefix.to_vec(),
            values: BTreeMap::new(),
            published: BTreeMap::new(),
            reserved,
        }
    }

    /// The paths of the files that were created, changed or removed since [`Files::mark_published`]. A change that was
    /// undone does not count.
    pub(super) fn changed(&self) -> BTreeSet<String> {
        self.published.keys().cloned().collect()
    }

    /// Records that the directory has these files.
    pub(super) fn mark_published(&mut self) {
        self.published.clear();
    }

    /// The files as they were at [`Files::mark_published`].
    pub(super) fn as_published(&self) -> Cow<'_, Files> {
        if self.published.is_empty() {
            return Cow::Borrowed(self);
        }
        let unchanged = self.iter().filter(|(path, _)| !self.published.contains_key(*path));
        let earlier = self.published.iter().filter_map(|(path, old)| Some((path, old.as_ref()?)));
        let values = unchanged.chain(earlier).map(|(path, value)| (path.clone(), value.clone()));
        Cow::Owned(Files { values: values.collect(), ..Files::new(&self.prefix, self.reserved) })
    }

    /// The path and the content of each file.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&String, &Bytes)> {
        self.values.iter().filter(|(path, _)| self.get(path).is_some())
    }

    /// Whether `key` has a valid path.
    pub(super) fn accepts(&self, key: &[u8]) -> bool {
        self.path_of(key).is_ok()
    }

    /// The number of keys with valid paths.
    pub(super) fn len(&self) -> usize {
        self.values.len()
    }

    /// The content of the file at `path`.
    pub(super) fn get(&self, path: &str) -> Option<&Bytes> {
        let value = self.values.get(path)?;
        let directory = format!("{path}/");
        let next = self.values.range(directory.clone()..).next();
        next.is_none_or(|(next, _)| !next.starts_with(&directory)).then_some(value)
    }

    /// The paths for which [`Files::get`] may return something.
    pub(super) fn paths(&self) -> BTreeSet<String> {
        self.values.keys().cloned().collect()
    }

    /// The files of `keys`, with the same prefix and layout as these.
    pub(super) fn of_keys<'k>(&self, keys: impl Iterator<Item = &'k KeyValue>) -> Files {
        let valid =
            |kv: &KeyValue| Some((self.path_of(&kv.key).ok()?.to_owned(), kv.value.clone()));
        Files {
            values: keys.filter_map(valid).collect(),
            ..Files::new(&self.prefix, self.reserved)
        }
    }

    /// Applies the changes of one revision, in their order.
    pub(super) fn apply(&mut self, changes: impl IntoIterator<Item = Change>) -> Skipped {
        let mut skipped = Vec::new();
        let mut values = BTreeMap::new();
        for (key, value) in changes {
            match self.path_of(&key) {
                Ok(path) => drop(values.insert(path.to_owned(), value)),
                Err(reason) if value.is_some() => skipped.push((key, reason)),
                Err(_) => {}
            }
        }
        let affected = values.keys().flat_map(|path| parents(path).chain([path.as_str()]));
        let before: BTreeMap<&str, Option<Bytes>> =
            affected.map(|path| (path, self.get(path).cloned())).collect();
        for (path, value) in &values {
            match value {
                // Copy the value, or it would keep the whole response in memory.
                Some(value) => self.values.insert(path.clone(), Bytes::copy_from_slice(value)),
                None => self.values.remove(path),
            };
        }
        for (path, old) in before {
            let new = self.get(path).cloned();
            let published = self.published.remove(path).unwrap_or_else(|| old.clone());
            if new != published {
                self.published.insert(path.to_owned(), published);
            }
            let is_hidden = new.is_none() && self.values.contains_key(path);
            if is_hidden && (old.is_some() || values.contains_key(path)) {
                skipped.push((self.key_of(path), "other keys make it a directory"));
            }
        }
        skipped
    }

    /// Replaces all keys.
    pub(super) fn replace(&mut self, keys: BTreeMap<Bytes, Bytes>) -> Skipped {
        let deleted: Vec<Change> =
            self.values.keys().map(|path| (self.key_of(path), None)).collect();
        self.apply(
            deleted.into_iter().chain(keys.into_iter().map(|(key, value)| (key, Some(value)))),
        )
    }

    /// Replaces all keys with those of `other`.
    pub(super) fn assign(&mut self, other: &Files) {
        let keys = other.values.iter().map(|(path, value)| (self.key_of(path), value.clone()));
        self.replace(keys.collect());
    }

    /// Whether [`Files::replace`] with these sorted keys would change nothing.
    pub(super) fn equals<'k>(&self, keys: impl Iterator<Item = (&'k Bytes, &'k Bytes)>) -> bool {
        let valid = keys.filter_map(|(key, value)| Some((self.path_of(key).ok()?, value)));
        valid.eq(self.values.iter().map(|(path, value)| (path.as_str(), value)))
    }

    /// Whether the files at `paths` were written from `keys`: one of them is a setting, or all are there.
    pub(super) fn stem_from<'k>(
        &self,
        keys: impl Iterator<Item = &'k KeyValue>,
        paths: &BTreeSet<String>,
    ) -> bool {
        let is_among =
            |kv: &&KeyValue| self.path_of(&kv.key).is_ok_and(|path| paths.contains(path));
        let found = Vec::from_iter(keys.filter(is_among));
        found.len() == paths.len() || found.iter().any(|kv| kv.lease == 0)
    }

    fn path_of<'a>(&self, key: &'a [u8]) -> Result<&'a str, &'static str> {
        unreserved_path_of(&key[self.prefix.len()..], self.reserved)
    }

    /// The key of the file at `path`.
    pub(super) fn key_of(&self, path: &str) -> Bytes {
        [&self.prefix, path.as_bytes()].concat().into()
    }
}

/// The directories that lead to `path`, from the outermost.
pub(super) fn parents(path: &str) -> impl DoubleEndedIterator<Item = &str> {
    path.match_indices('/').map(|(end, _)| &path[..end])
}

/// Like [`path_of`], but also refuses the `reserved` names at the top level.
pub(super) fn unreserved_path_of<'a>(
    rest: &'a [u8],
    reserved: &[&str],
) -> Result<&'a str, &'static str> {
    let path = path_of(rest)?;
    if reserved.contains(&parents(path).next().unwrap_or(path)) {
        return Err("the name is reserved in a volume");
    }
    Ok(path)
}

/// Converts the part of a key after the prefix to a relative path. The error says why it is not a valid path.
fn path_of(rest: &[u8]) -> Result<&str, &'static str> {
    let path = str::from_utf8(rest).map_err(|_| "it is not UTF-8")?;
    if path.len() > PATH_BYTES_MAX || parents(path).count() >= DEPTH_MAX {
        return Err("the path is too long");
    }
    for name in path.split('/') {
        match name {
            "" if path.starts_with('/') => return Err("the path would be absolute"),
            "" => return Err("a name in the path is empty"),
            "." | ".." => return Err("the path contains . or .."),
            _ if name.contains('\0') => return Err("it contains a NUL character"),
            _ if name.len() > NAME_BYTES_MAX => return Err("a name in the path is too long"),
            _ => {}
        }
    }
    Ok(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_paths_are_refused() {
        let long =
            ["x".repeat(256), "x/".repeat(100) + "x", ("x".repeat(200) + "/").repeat(11) + "x"];
        let paths = [
            "",
            "/etc/passwd",
            "..",
            "../a",
            "a/../../b",
            "a/..",
            ".",
            "./a",
            "a//b",
            "a/",
            "a\0b",
        ];
        for path in paths.into_iter().chain(long.iter().map(String::as_str)) {
            assert!(path_of(path.as_bytes()).is_err(), "{path}");
        }
        assert!(path_of(b"a\xff").is_err());
        for path in
            ["a", "a/b", "...", "..data", ".env", "a\\..\\b", "é b", "-rf", &"x".repeat(255)]
        {
            assert_eq!(path_of(path.as_bytes()), Ok(path));
        }
    }

    #[test]
    fn directory_hides_a_key_until_it_is_empty() {
        let mut files = Files::new(b"/p/", &[]);
        let mut apply = |key: &'static str, value: Option<&'static str>| {
            files.mark_published();
            let skipped = files.apply([(key.into(), value.map(Bytes::from))]);
            (Vec::from_iter(files.changed()).join(" "), skipped.len(), files.get("a").cloned())
        };
        assert_eq!(apply("/p/a", Some("1")), ("a".to_owned(), 0, Some("1".into())));
        assert_eq!(apply("/p/a.b", Some("1")), ("a.b".to_owned(), 0, Some("1".into())));
        assert_eq!(apply("/p/a/b/c", Some("2")), ("a a/b/c".to_owned(), 1, None));
        assert_eq!(apply("/p/a/b/c", Some("3")), ("a/b/c".to_owned(), 0, None));
        assert_eq!(apply("/p/a", Some("4")), (String::new(), 1, None));
        assert_eq!(apply("/p/a/b/c", None), ("a a/b/c".to_owned(), 0, Some("4".into())));
    }
}
