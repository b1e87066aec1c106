//! Writes keys as the files of a new directory.
//!
//! It writes all keys or none, because `import --prune` would delete those that the directory lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::path::Path;

use bytes::Bytes;

use super::{error_at, is_git};
use crate::error::{Error, at};
use crate::terminal::paint::readable;

/// Writes `keys`, which all begin with `prefix`, below `directory`. That must be new, or have nothing but `.git`.
pub(crate) fn write(
    directory: &Path,
    prefix: &[u8],
    keys: &BTreeMap<Bytes, Bytes>,
) -> Result<(), Error> {
    if keys.is_empty() {
        return Err(Error::General(format!(
            "there is no key to export below {}",
            readable(prefix)
        )));
    }
    let mut files = BTreeMap::new();
    for (key, value) in keys {
        let path = path_of(key, prefix, keys).map_err(|reason| Error::Hinted {
            text: format!("the key {} cannot be a file: {reason}", readable(key)),
            hint: "Nothing was written. Export a longer prefix, or leave out --format.".to_owned(),
        })?;
        files.insert(path, value);
    }
    check_empty(directory)?;
    let written = files.iter().try_for_each(|(path, value)| create(&directory.join(path), value));
    if written.is_err() {
        for name in BTreeSet::from_iter(files.keys().filter_map(|path| path.iter().next())) {
            let path = directory.join(name);
            // Ignore errors: the entry may not have been created yet.
            fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path)).ok();
        }
    }
    Ok(written?)
}

/// The relative path of `key` among `keys`. The error says why it has none.
fn path_of<'k>(
    key: &'k [u8],
    prefix: &[u8],
    keys: &BTreeMap<Bytes, Bytes>,
) -> Result<&'k Path, &'static str> {
    let path = Path::new(crate::sync::file_path(&key[prefix.len()..])?);
    // Git runs the programs that these files name, and `import` skips them.
    if path.iter().any(is_git) {
        return Err("the name .git is reserved");
    }
    let below = Bytes::from([key, b"/"].concat());
    if keys.range(below.clone()..).next().is_some_and(|(next, _)| next.starts_with(&below)) {
        return Err("other keys make it a directory");
    }
    Ok(path)
}

fn check_empty(directory: &Path) -> Result<(), Error> {
    let entries = match fs::read_dir(directory) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        entries => entries.map_err(at(directory))?,
    };
    for entry in entries {
        if !is_git(&entry.map_err(at(directory))?.file_name()) {
            return Err(error_at(directory, "the directory has files; name a new or empty one"));
        }
    }
    Ok(())
}

/// Replaces no file, because two keys have the same one on a file system that ignores letter case.
fn create(path: &Path, contents: &[u8]) -> io::Result<()> {
    let parent = path.parent().expect("the file is in the directory");
    fs::create_dir_all(parent).map_err(at(parent))?;
    File::create_new(path).and_then(|mut file| file.write_all(contents)).map_err(at(path))
}
