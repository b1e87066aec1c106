//! Reports the checks that cannot run on this machine, so that a skipped test is not mistaken for a passed one.
//!
//! A skip is printed, and appended to the file that `QUORATE_REPORT` names, in the format of `tests/report.sh`.
//! `.ci/run` lists these lines at the end. This source file is also compiled into the tests of other crates.
#![allow(unreachable_pub, reason = "other crates include this file as a private module")]

use std::fs::File;
use std::io::{self, Write};
use std::{env, thread};

/// Reports that the current test omits some or all of its checks.
pub fn skip(reason: &str) {
    let thread = thread::current();
    let test = thread.name().unwrap_or("a test");
    let line = format!("skipped: {test}: {}\n", reason.replace('\n', " "));
    // Write to stderr directly, because the test harness would hide the output of `eprintln!`.
    io::stderr().write_all(line.as_bytes()).expect("standard error is open");
    if let Some(path) = env::var_os("QUORATE_REPORT") {
        let report = File::options().create(true).append(true).open(path);
        report
            .and_then(|mut file| file.write_all(line.as_bytes()))
            .expect("the report is writable");
    }
}

/// The program or address of a real server to compare with, from one of the variables that `tests/oracles.sh` sets.
/// Reports a skip if `variable` is not set.
pub fn oracle(variable: &str) -> Option<String> {
    let value = env::var(variable).ok();
    if value.is_none() {
        skip(&format!("{variable} is not set; see tests/oracles.sh"));
    }
    value
}
