//! Checks how files begin, and finds text that does not belong in a repository: markers of unfinished work, paths that
//! are specific to one machine, and hosts of package registries.

use crate::Finding;
use crate::source::{is_word, occurs};
use crate::{finds, passes};

pub(crate) fn check(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = check_machine_traces(path, text);
    if path.starts_with("tests/scripts/") {
        findings.extend(check_script_header(path, text));
    }
    if path.ends_with(".rs") && !is_generated(path) {
        findings.extend(check_header(path, text));
        findings.extend(check_unfinished(path, text));
    }
    if can_mention_files(path) && path != "tests/report.sh" {
        findings.extend(check_skips(path, text));
    }
    findings
}

/// Whether `protoc` wrote the file.
pub(crate) fn is_generated(path: &str) -> bool {
    path.starts_with("crates/proto/src/generated/")
}

/// Whether the files that are mentioned in the file at `path` must exist.
pub(crate) fn can_mention_files(path: &str) -> bool {
    let is_text = [".rs", ".md", ".sh", ".proto"].iter().any(|end| path.ends_with(end));
    // The following files are exempt, because they mention files that exist only in other releases or in a patch.
    let is_exempt = ["CHANGELOG.md", "tests/internals/sim/mutants.rs", "tests/tidy"];
    is_text && !is_generated(path) && !is_exempt.iter().any(|exempt| path.starts_with(exempt))
}

/// The paths of source files and pages in a line.
pub(crate) fn mentioned_files(line: &str) -> impl Iterator<Item = &str> {
    let words = line.split(|c: char| !is_word(c) && !"/.-".contains(c));
    words.map(|word| word.trim_end_matches('.')).filter(|word| {
        let is_ours =
            ["src/", "apis/", "crates/", "docs/", "tests/"].iter().any(|it| word.starts_with(it));
        is_ours && [".rs", ".md", ".sh", ".patch", ".proto"].iter().any(|end| word.ends_with(end))
    })
}

/// Finds skips that are only printed, which `.ci/run` would mistake for passed checks.
fn check_skips(path: &str, text: &str) -> Vec<Finding> {
    let calls = ["println!(\"skip", "echo 'skip", "echo \"skip"];
    let rule = "report a skip through tests/support/skip.rs or tests/report.sh";
    let lines = text.lines().enumerate();
    let skips = lines.filter(|(_, line)| calls.iter().any(|call| line.contains(call)));
    skips.map(|(number, _)| Finding::new(path, number + 1, rule)).collect()
}

fn check_header(path: &str, text: &str) -> Vec<Finding> {
    if text.starts_with("//! ") {
        return Vec::new();
    }
    vec![Finding::new(path, 1, "the file does not open with `//!`: say what it is")]
}

fn check_script_header(path: &str, text: &str) -> Vec<Finding> {
    if text.starts_with('#') {
        return Vec::new();
    }
    vec![Finding::new(path, 1, "the script does not open with `#`: say what it proves")]
}

fn check_unfinished(path: &str, text: &str) -> Vec<Finding> {
    // The words are built with `concat!`, so that this file does not trigger its own check.
    let words = [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("dbg", "!")];
    let words: Vec<&str> = words.into_iter().filter(|word| occurs(word, text)).collect();
    let mut findings = Vec::new();
    for (number, line) in text.lines().enumerate() {
        for word in &words {
            let whole = line.match_indices(word).any(|(at, _)| {
                !line[..at].ends_with(is_word) && !line[at + word.len()..].starts_with(is_word)
            });
            if whole {
                findings.push(Finding::new(
                    path,
                    number + 1,
                    format!("{word} is for issues, not code"),
                ));
            }
        }
    }
    findings
}

/// Paths of one machine, and hosts of package registries.
fn check_machine_traces(path: &str, text: &str) -> Vec<Finding> {
    let traces = [
        concat!("/ro", "ot/"),
        concat!("/ho", "me/"),
        concat!("/Us", "ers/"),
        concat!("index.", "crates.io"),
        concat!("static.", "crates.io"),
        concat!("proxy.", "golang.org"),
        concat!("replace", "-with"),
        concat!("spar", "se+"),
        concat!("arti", "factory"),
    ];
    let traces: Vec<&str> = traces.into_iter().filter(|trace| occurs(trace, text)).collect();
    let mut findings = Vec::new();
    for (number, line) in text.lines().enumerate() {
        if let Some(trace) = traces.iter().find(|trace| line.contains(**trace)) {
            let rule = format!("{trace} is a trace of one machine or of a registry");
            findings.push(Finding::new(path, number + 1, rule));
        }
        let registry = "source = \"registry+https://github.com/rust-lang/crates.io-index\"";
        if path == "Cargo.lock" && line.starts_with("source = ") && line != registry {
            findings.push(Finding::new(
                path,
                number + 1,
                "a crate comes from elsewhere than crates.io",
            ));
        }
    }
    findings
}

#[test]
fn missing_headers_unfinished_work_and_traces_are_found() {
    finds("src/a.rs", "// plain\n", "does not open with `//!`");
    finds("tests/process/a.rs", "use std::fs;\n", "does not open with `//!`");
    finds("tests/scripts/mvcc/a", "put a=1\n", "does not open with `#`");
    passes("tests/scripts/mvcc/a", "# A put.\nput a=1\n");
    for word in [concat!("TO", "DO"), concat!("FIX", "ME"), concat!("dbg", "!")] {
        finds("src/a.rs", &format!("//! Header.\n// {word} later\n"), "2: ");
    }
    passes("src/a.rs", concat!("//! Header.\n// MASTO", "DON, TO", "DOS\n"));
    finds("README.md", concat!("run /ho", "me/ann/x\n"), "trace of one machine");
    finds("deploy/Dockerfile", concat!("ENV X=https://index.", "crates.io\n"), "registry");
    finds("Cargo.lock", "source = \"registry+https://example.com/index\"\n", "elsewhere");
    passes("Cargo.lock", "source = \"registry+https://github.com/rust-lang/crates.io-index\"\n");
    passes("README.md", "see https://crates.io and ~/bin\n");
}

#[test]
fn mentioned_files_are_recognized() {
    let line = "// See `src/net/listen.rs`, docs/a.md. Not src/net, lib.rs or x/src/a.rs.";
    assert_eq!(mentioned_files(line).collect::<Vec<_>>(), ["src/net/listen.rs", "docs/a.md"]);
}

#[test]
fn hidden_skips_are_found() {
    finds("tests/process/a.rs", "//! A.\neprintln!(\"skipped: no root\");\n", "2: report a skip");
    finds("tests/a.sh", "echo 'skipped: no root'\n", "1: report a skip");
}
