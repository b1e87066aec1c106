//! Controls the library `interpose.c` in one member through a page of shared memory. The library shifts the member's
//! wall clock and delays its flushes.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::machine::compile;

/// Offsets of the numbers in the page.
const CLOCK_AT: u64 = 0;
const FLUSH_AT: u64 = 8;
const SLOW_FLUSHES_AT: u64 = 16;
const PAGE_BYTES: u64 = 24;

/// The page of one member. It must not be truncated while a member runs.
#[derive(Debug)]
pub struct Page {
    path: PathBuf,
    file: File,
}

impl Page {
    /// Compiles the library into `dir`.
    pub fn library(dir: &Path) -> PathBuf {
        compile(dir, "interpose", include_str!("interpose.c"), &["-shared", "-fPIC"])
    }

    /// Creates a page with no clock shift and no flush delay.
    pub fn new(dir: &Path) -> Page {
        std::fs::create_dir_all(dir).expect("make a directory");
        let path = dir.join("page");
        let file = File::create(&path).expect("make a file");
        file.set_len(PAGE_BYTES).expect("make a file longer");
        Page { path, file }
    }

    /// The command prefix that loads `library` with this page into a program.
    pub fn within(&self, library: &Path) -> Vec<OsString> {
        let setting = |name: &str, path: &Path| {
            let mut setting = OsString::from(name);
            setting.push(path);
            setting
        };
        let load = setting("LD_PRELOAD=", library);
        let page = setting("QUORATE_INTERPOSE=", &self.path);
        vec!["env".into(), load, page]
    }

    /// Shifts the wall clock by `milliseconds` relative to the machine's.
    pub fn shift_clock(&self, milliseconds: i64) {
        self.write(CLOCK_AT, milliseconds * 1_000_000);
    }

    /// Delays every flush by `longer`.
    pub fn slow_flushes(&self, longer: Duration) {
        self.write(FLUSH_AT, i64::try_from(longer.as_nanos()).expect("not for years"));
    }

    /// The number of flushes that have been delayed so far, including flushes that are still in progress.
    pub fn count_slow_flushes(&self) -> i64 {
        let bytes = std::fs::read(&self.path).expect("read a page");
        let number = bytes[SLOW_FLUSHES_AT as usize..].first_chunk();
        i64::from_ne_bytes(*number.expect("the last number"))
    }

    fn write(&self, at: u64, number: i64) {
        self.file.write_all_at(&number.to_ne_bytes(), at).expect("write a page");
    }
}
