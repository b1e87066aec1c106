//! The programs under test, and a helper that runs any program.
//!
//! Cargo tells a test the path of a program only within the program's own package. So the server and `quoratectl` are
//! found relative to the test executable, and refused if they are older than their sources.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

use crate::{repository, stale};

/// The server: `QUORATE_TEST_SERVER` if it is set, otherwise the one that was built with the tests.
pub fn program_under_test() -> PathBuf {
    static PROGRAM: LazyLock<PathBuf> =
        LazyLock::new(|| find("QUORATE_TEST_SERVER", "quorate", "."));
    PROGRAM.clone()
}

/// The command-line client: `QUORATE_TEST_CTL` if it is set, otherwise the one that was built with the tests.
pub fn quoratectl() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> =
        LazyLock::new(|| find("QUORATE_TEST_CTL", "quoratectl", "crates/ctl"));
    &PROGRAM
}

/// Cargo's output directory for the profile of this test, such as `target/debug`.
pub fn directory() -> PathBuf {
    let test = env::current_exe().expect("a test knows its path");
    test.ancestors()
        .nth(5)
        .expect("cargo puts tests into PROFILE/build/PACKAGE/HASH/out")
        .to_owned()
}

/// The path in `variable`, or else the program `name` of the package in the directory `package`.
fn find(variable: &str, name: &str, package: &str) -> PathBuf {
    if let Some(program) = env::var_os(variable) {
        return program.into();
    }
    let program = directory().join(name);
    let remedy = format!(
        "run `cargo build` with the same profile and features first, or use tests/run.sh, or set {variable}"
    );
    assert!(program.exists(), "{} does not exist; {remedy}", program.display());
    // `tests/run.sh` has just built the programs. It starts a process for each test, so with this check an edit during
    // the run would fail all remaining tests.
    if env::var_os("QUORATE_TEST_PROGRAMS_ARE_BUILT").is_none()
        && let Some(source) = stale::newer_source(&program, repository(), Path::new(package))
    {
        panic!(
            "{} is stale, because {} has changed; {remedy}",
            program.display(),
            source.display()
        );
    }
    program
}

/// The output of `command`, which must succeed.
pub fn output(command: &mut Command) -> Output {
    let output = command.output().unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string().replace("\\n", "\n");
    assert!(
        output.status.success(),
        "{command:?} ended with {}\n{}\n{}",
        output.status,
        text(&output.stdout),
        text(&output.stderr)
    );
    output
}
