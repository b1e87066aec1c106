//! Lists the files below a directory and detects changes to them; also unpacks the data of a former etcd member.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use flate2::read::GzDecoder;

/// All files below `dir`, sorted.
pub fn files_below(dir: &Path) -> Vec<PathBuf> {
    let mut files = Vec::new();
    let entries = fs::read_dir(dir).unwrap_or_else(|error| panic!("list {dir:?}: {error}"));
    for entry in entries {
        let path = entry.expect("a listed file").path();
        if path.is_dir() { files.extend(files_below(&path)) } else { files.push(path) }
    }
    files.sort();
    files
}

/// A fingerprint that distinguishes two states of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Print {
    bytes: usize,
    crc32c: u32,
    modified: SystemTime,
}

/// The fingerprints of all files below `dir` except `except`, a path relative to `dir`.
pub fn prints(dir: &Path, except: &str) -> BTreeMap<PathBuf, Print> {
    let mut files = files_below(dir);
    files.retain(|path| *path != dir.join(except));
    let print = |path: PathBuf| {
        let content = fs::read(&path).unwrap_or_else(|error| panic!("read {path:?}: {error}"));
        let metadata = fs::metadata(&path).expect("a file that was just read");
        let modified = metadata.modified().expect("files here have times");
        (path, Print { bytes: content.len(), crc32c: crc32c::crc32c(&content), modified })
    };
    files.into_iter().map(print).collect()
}

/// Unpacks the etcd data of the fixture `name`: the database into the directory `member`, and the log into `wal_dir`.
pub fn left_by_etcd(name: &str, member: &Path, wal_dir: &Path) {
    let fixture = crate::repository().join("tests/fixtures").join(name);
    let log = wal_dir.join("0000000000000000-0000000000000000.wal");
    for (packed, path) in [("snap.gz", member.join("snap/db")), ("wal.gz", log)] {
        let packed = File::open(fixture.join(packed)).expect("a fixture");
        let mut bytes = Vec::new();
        GzDecoder::new(packed).read_to_end(&mut bytes).expect("it is packed");
        fs::create_dir_all(path.parent().expect("it was joined")).expect("make a directory");
        fs::write(path, bytes).expect("write a file");
    }
}
