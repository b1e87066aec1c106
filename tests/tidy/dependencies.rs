//! Checks the dependencies that an application gets with `quorate-client`. They must include none of the server's
//! crates, and no features that are meant for tests. Also checks that the tests and the programs share their builds.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use crate::Finding;

/// The client, and the directories in `crates/` that it may depend on.
const CLIENT_CRATES: &[&str] = &["client", "dial", "locks", "proto", "tls"];

/// Checks the dependencies in the manifests of [`CLIENT_CRATES`].
pub(crate) fn check(files: &BTreeMap<String, String>) -> Vec<Finding> {
    let mut findings = Vec::new();
    for name in CLIENT_CRATES {
        let path = format!("crates/{name}/Cargo.toml");
        findings.extend(check_manifest(&path, &files[&path]));
    }
    findings
}

fn check_manifest(path: &str, manifest: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    let mut section = "";
    for (number, line) in manifest.lines().enumerate() {
        let line = line.split('#').next().unwrap_or_default();
        if line.starts_with('[') {
            section = line;
        }
        if !section.contains("dependencies") || section.contains("dev-dependencies") {
            continue;
        }
        let name = line.split(['.', ' ', '=']).next().unwrap_or_default();
        let ours = name.strip_prefix("quorate").map(|rest| rest.trim_start_matches('-'));
        if ours.is_some_and(|ours| !CLIENT_CRATES.contains(&ours)) {
            let rule = format!("applications must not get `{name}` with the client");
            findings.push(Finding::new(path, number + 1, rule));
        }
        if name == "tokio" && (line.contains("workspace") || line.contains("test-util")) {
            let rule = "applications must not get tokio's `test-util`, which the workspace enables";
            findings.push(Finding::new(path, number + 1, rule));
        }
    }
    findings
}

#[test]
fn dependencies_that_applications_must_not_get_are_found() {
    let count = |manifest: &str| check_manifest("Cargo.toml", manifest).len();
    assert_eq!(count("[dependencies]\nquorate-state.workspace = true\n"), 1);
    assert_eq!(count("[dependencies]\nquorate = { path = \"../..\" }\n"), 1);
    assert_eq!(count("[dependencies]\ntokio = { workspace = true }\n"), 1);
    assert_eq!(count("[dependencies]\nquorate-tls.workspace = true\ntokio = \"1\"\n"), 0);
    assert_eq!(count("[dev-dependencies]\nquorate-state.workspace = true\n"), 0);
}

/// If the tests enabled more features of a dependency, `cargo test` would compile it again after `cargo run`, and with
/// it everything that depends on it.
#[test]
fn tests_reuse_the_dependencies_of_the_programs() {
    let builds = |edges: &str| -> BTreeSet<String> {
        let output = Command::new(env!("CARGO"))
            .args([
                "tree",
                "--locked",
                "--offline",
                // Without it, the tree merges the builds of a package for macros and for programs, and shows the
                // dependencies of only one of them.
                "--target=host-tuple",
                "--prefix=none",
                "--format={p} {f}",
                "-e",
                edges,
            ])
            .current_dir(crate::root())
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        let lines = str::from_utf8(&output.stdout).unwrap().lines();
        lines.map(|line| line.trim_end_matches(" (*)").to_owned()).collect()
    };
    let tests = builds("normal,build,dev");
    let not_reused: Vec<_> = builds("normal,build").difference(&tests).cloned().collect();
    assert!(not_reused.is_empty(), "the tests need other features of {not_reused:#?}");
}
