//! Checks the test commands that appear in documentation, comments and scripts: each must run the tests that it is
//! meant to run. Also checks that tests report their skips.
//!
//! The check is needed because `cargo test` succeeds even if its filter matches no test, and silently leaves out the
//! tests that are marked as slow.

use std::collections::BTreeMap;

use crate::Finding;
use crate::source::occurs;

/// The page with the table of tests. The first column lists test files, and the last column has the commands that run
/// them.
const TABLE: &str = "tests/README.md";

/// Whether and why a test is ignored.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mark {
    None,
    /// Ignored because it is slow. The script `tests/run.sh` runs it.
    Slow,
    /// Not a real test: a benchmark, or a function that another test runs as a child process.
    NoTest,
}

struct Test<'f> {
    path: &'f str,
    /// The name of the test with its module path. Inline modules are left out of the path.
    name: String,
    package: String,
    /// The name of its test program; `None` for a unit test.
    target: Option<&'f str>,
    mark: Mark,
}

/// A call of `cargo test` or `tests/run.sh`.
#[derive(Default)]
struct Selection<'t> {
    is_script: bool,
    package: Option<&'t str>,
    target: Option<&'t str>,
    only_units: bool,
    only_ignored: bool,
    includes_ignored: bool,
    filters: Vec<&'t str>,
}

impl<'t> Selection<'t> {
    /// Parses the `arguments` of a call; `None` if they contain a placeholder, or select no particular tests.
    fn parse(is_script: bool, arguments: &'t str) -> Option<Selection<'t>> {
        let arguments = arguments.split(['`', '"', '\'', '#', '|', ';', '&']).next()?;
        if arguments.contains(['{', '<', '$', '[', '\\']) || arguments.contains("--slow") {
            return None;
        }
        let target = is_script.then_some("it");
        let mut selection = Selection { is_script, target, ..Selection::default() };
        let mut words = arguments.split([' ', '=']).filter(|word| !word.is_empty());
        while let Some(word) = words.next() {
            match word {
                "-p" | "--package" => selection.package = words.next(),
                "--test" => selection.target = words.next(),
                "--tests" => selection.target = None,
                "--lib" => (selection.only_units, selection.target) = (true, None),
                "--features" | "--suite" | "--profile" | "--bin" => drop(words.next()),
                "--ignored" => selection.only_ignored = true,
                "--include-ignored" => selection.includes_ignored = true,
                _ if word.starts_with('-') => {}
                _ => selection.filters.push(word),
            }
        }
        let has_target = !is_script && (selection.target.is_some() || selection.package.is_some());
        (has_target || selection.only_units || !selection.filters.is_empty()).then_some(selection)
    }

    fn matches(&self, test: &Test<'_>) -> bool {
        self.package.is_none_or(|package| package == test.package)
            && self.target.is_none_or(|target| Some(target) == test.target)
            && (!self.only_units || test.target.is_none())
            && (self.filters.is_empty() || self.filters.iter().any(|it| test.name.contains(it)))
    }

    fn runs(&self, test: &Test<'_>) -> bool {
        self.matches(test)
            && match test.mark {
                Mark::None => !self.only_ignored,
                Mark::Slow => self.is_script || self.only_ignored || self.includes_ignored,
                Mark::NoTest => self.only_ignored || self.includes_ignored,
            }
    }

    /// Describes what is wrong with the selection, if anything. The selection is meant to run tests from each of
    /// `files`.
    fn problem(&self, tests: &[Test<'_>], files: &[&str]) -> Option<String> {
        let run: Vec<&Test<'_>> = tests.iter().filter(|test| self.runs(test)).collect();
        if run.is_empty() {
            return Some("the command runs no test".to_owned());
        }
        let is_left_out =
            |it: &&Test<'_>| it.mark == Mark::Slow && self.matches(it) && !self.runs(it);
        if let Some(test) = tests.iter().find(is_left_out).filter(|_| !self.filters.is_empty()) {
            return Some(format!(
                "the command leaves out the slow test {}; use tests/run.sh",
                test.name
            ));
        }
        if let Some(test) = run.iter().find(|it| it.mark == Mark::NoTest && self.includes_ignored) {
            return Some(format!(
                "the command runs {}, which is no test; use tests/run.sh",
                test.name
            ));
        }
        let is_in = |test: &Test<'_>, file: &str| {
            test.path.starts_with(file) || test.path.starts_with(&format!("tests/{file}"))
        };
        let mut with_tests = files.iter().filter(|file| tests.iter().any(|test| is_in(test, file)));
        let missed = with_tests.find(|file| !run.iter().any(|test| is_in(test, file)))?;
        Some(format!("the command runs no test of {missed}"))
    }
}

/// The tests in the file at `path`.
fn tests_in<'f>(path: &'f str, text: &str) -> Vec<Test<'f>> {
    let (package, inner) = match path.strip_prefix("crates/").and_then(|it| it.split_once('/')) {
        Some(("ctl", inner)) => ("quoratectl".to_owned(), inner),
        Some((name, inner)) => (format!("quorate-{name}"), inner),
        None => ("quorate".to_owned(), path),
    };
    let inner = inner.trim_end_matches(".rs").trim_end_matches("/mod");
    let (target, module) = match inner.split_once('/') {
        Some(("tests", rest)) if rest.starts_with("support/") => (Some("it"), rest),
        Some(("tests", rest)) => {
            let (target, module) = rest.split_once('/').unwrap_or((rest, ""));
            (Some(target), module)
        }
        Some((_, module)) => (None, module),
        None => (None, ""),
    };
    let mut tests = Vec::new();
    let mut pending = None;
    for line in text.lines().map(str::trim) {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            pending = Some(Mark::None);
        } else if line.starts_with("#[ignore") {
            pending = Some(Mark::Slow);
        } else if let Some((_, rest)) = line.split_once("fn ")
            && let Some(mark) = pending.take()
        {
            let is_test = !rest.starts_with("manual_") && !rest.starts_with("child_");
            let mark = if is_test { mark } else { Mark::NoTest };
            let name = format!(
                "{}::{}",
                module.replace('/', "::"),
                rest.split('(').next().unwrap_or(rest)
            );
            tests.push(Test { path, name, package: package.clone(), target, mark });
        }
    }
    tests
}

/// The calls of `cargo test` and `tests/run.sh` in a line.
fn selections_in(line: &str) -> Vec<Selection<'_>> {
    let calls = [(false, "cargo test "), (true, "tests/run.sh ")];
    let found = calls.into_iter().flat_map(|(is_script, call)| {
        line.match_indices(call).map(move |(at, _)| (is_script, &line[at + call.len()..]))
    });
    found.filter_map(|(is_script, arguments)| Selection::parse(is_script, arguments)).collect()
}

/// Checks the commands and the skips in all `files`.
pub(crate) fn check(files: &BTreeMap<String, String>) -> Vec<Finding> {
    let sources = files.iter().filter(|(path, _)| path.ends_with(".rs"));
    let tests: Vec<Test<'_>> = sources.flat_map(|(path, text)| tests_in(path, text)).collect();
    let mut findings = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| crate::text::can_mention_files(path)) {
        if !["cargo test ", "tests/run.sh ", "\"skip", "'skip"].iter().any(|it| occurs(it, text)) {
            continue;
        }
        for (number, line) in text.lines().enumerate() {
            let subject = line.split('|').nth(1).filter(|_| path == TABLE).unwrap_or_default();
            let files: Vec<&str> = subject.split('`').skip(1).step_by(2).collect();
            let selections = selections_in(line);
            // If a table row has several commands, do not require each command to cover all of the row's files.
            let files = if selections.len() == 1 { &files[..] } else { &[] };
            let problems = selections.iter().filter_map(|it| it.problem(&tests, files));
            findings.extend(problems.map(|problem| Finding::new(path, number + 1, problem)));
            let prints_skip = ["println!(\"skip", "echo 'skip", "echo \"skip"];
            if path != "tests/report.sh" && prints_skip.iter().any(|call| line.contains(call)) {
                let rule = "report a skip through tests/support/skip.rs or tests/report.sh";
                findings.push(Finding::new(path, number + 1, rule));
            }
        }
    }
    findings
}

#[test]
fn wrong_selections_and_hidden_skips_are_found() {
    let source = "#[test]\nfn quick() {}\n#[tokio::test]\n#[ignore = \"slow\"]\nasync fn long() {}\n\
                  #[test]\n#[ignore = \"a child\"]\nfn child_a() {}\n";
    let found = |line: &str| {
        let files = [("tests/it/a.rs", source), ("crates/b/tests/c.rs", source), (TABLE, line)];
        let findings = check(&files.map(|(path, text)| (path.to_owned(), text.to_owned())).into());
        findings.into_iter().map(|finding| finding.rule).collect::<String>()
    };
    for (line, expected) in [
        ("`cargo test --test it missing`", "runs no test"),
        ("`cargo test -p quorate-b c::`", "runs no test"),
        ("`tests/run.sh child`", "runs no test"),
        ("`cargo test --test it a::`", "leaves out the slow test a::long"),
        ("`cargo test --test it a:: -- --include-ignored`", "runs a::child"),
        ("| `it/a.rs` | `cargo test -p quorate-b --test c` |", "no test of it/a.rs"),
        ("eprintln!(\"skipped: no root\");", "report a skip"),
    ] {
        assert!(found(line).contains(expected), "{line}: {}", found(line));
    }
    for line in
        ["| `it/a.rs` | `A=1 tests/run.sh --release a::` |", "`cargo test child -- --ignored`"]
    {
        assert_eq!(found(line), "", "{line}");
    }
}
