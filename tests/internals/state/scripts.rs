//! Golden-file tests of the state. Each script lists commands with their results, and describes one scenario.
//!
//! `QUORATE_BLESS=1` rewrites the results; explain in the commit why they changed.

use std::fs;
use std::path::{Path, PathBuf};

use super::script;

fn scripts(folder: &str) -> Vec<PathBuf> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts").join(folder);
    let mut files: Vec<_> =
        fs::read_dir(folder).unwrap().map(|file| file.unwrap().path()).collect();
    files.sort();
    assert!(!files.is_empty());
    files
}

fn run(folder: &str) {
    for file in scripts(folder) {
        let before = fs::read_to_string(&file).unwrap();
        let after = script::run(&before);
        if std::env::var_os("QUORATE_BLESS").is_some() {
            fs::write(&file, after).unwrap();
        } else {
            assert_eq!(before, after, "{} has changed", file.display());
        }
    }
}

#[test]
fn mvcc() {
    run("mvcc");
}

#[test]
fn range() {
    run("range");
}

#[test]
fn txn() {
    run("txn");
}

#[test]
fn lease() {
    run("lease");
}

#[test]
fn compact() {
    run("compact");
}
