//! Programs other than the server under test.

use std::env;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::LazyLock;

/// The command-line client: `QUORATE_TEST_CTL` if it is set. It is a separate package, which cargo builds only on
/// request.
pub(crate) fn quoratectl() -> &'static Path {
    static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| {
        if let Some(program) = env::var_os("QUORATE_TEST_CTL") {
            return program.into();
        }
        let program = Path::new(env!("CARGO_BIN_EXE_quorate")).with_file_name("quoratectl");
        // `tests/run.sh` builds it once, because nextest runs each test in a process of its own.
        if env::var_os("QUORATE_TEST_CTL_IS_BUILT").is_some() {
            return program;
        }
        let target = program.parent().and_then(Path::parent).expect("cargo's folder for a profile");
        let mut cargo = Command::new(env::var_os("CARGO").unwrap_or("cargo".into()));
        // Remove the variables that cargo has set for this test. The build script of `ring` reruns whenever they
        // change. If they stayed set, this build would recompile `ring` and the server, and the next ordinary build
        // would recompile them again.
        for (name, _) in env::vars_os() {
            let prefixes = ["CARGO_PKG_", "CARGO_MANIFEST_"];
            if name.to_str().is_some_and(|name| prefixes.iter().any(|it| name.starts_with(it))) {
                cargo.env_remove(name);
            }
        }
        // Build one of quoratectl's tests, which also builds the binary. Unlike `cargo build`, this reuses the
        // dependencies that were compiled for the current tests.
        cargo
            .args(["test", "--locked", "--no-run", "--test", "prompt", "--target-dir"])
            .arg(target);
        let directory =
            program.parent().and_then(Path::file_name).expect("it is named after the profile");
        output(cargo.arg("--profile").arg(if directory == "debug" {
            "dev".as_ref()
        } else {
            directory
        }));
        program
    });
    &PROGRAM
}

/// The output of `command`, which must succeed.
pub(crate) fn output(command: &mut Command) -> Output {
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
