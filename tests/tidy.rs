//! Checks the rules of `CONTRIBUTING.md` that a program can check: layers, pure crates, sizes, links and file headers.
//!
//! The checks read the sources as text, so they do not need the server to be built. Each rule takes
//! a path and a text and returns findings. The tests next to each rule prove that it finds a planted violation.

#[path = "tidy/cycles.rs"]
mod cycles;
#[path = "tidy/data_files.rs"]
mod data_files;
#[path = "tidy/dependencies.rs"]
mod dependencies;
#[path = "tidy/layers.rs"]
mod layers;
#[path = "tidy/links.rs"]
mod links;
#[path = "tidy/named_tests.rs"]
mod named_tests;
#[path = "tidy/purity.rs"]
mod purity;
#[path = "tidy/raft_parts.rs"]
mod raft_parts;
#[path = "tidy/size.rs"]
mod size;
#[path = "tidy/source.rs"]
mod source;
#[path = "tidy/text.rs"]
mod text;
#[path = "tidy/tour.rs"]
mod tour;

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// One broken rule.
#[derive(Debug, PartialEq, Eq)]
struct Finding {
    path: String,
    line: usize,
    rule: String,
}

impl Finding {
    fn new(path: &str, line: usize, rule: impl Into<String>) -> Self {
        Self { path: path.to_owned(), line, rule: rule.into() }
    }
}

#[test]
fn the_repository_follows_the_rules() {
    let files = files_below("");
    assert!(files.contains_key("src/lib.rs"), "started outside of the repository");
    let mut findings: Vec<Finding> =
        files.iter().flat_map(|(path, text)| check_file(path, text)).collect();
    findings.extend(size::check_directories(files.keys()));
    findings.extend(dependencies::check(&files));
    findings.extend(links::check(&files, |path| root().join(path).exists()));
    let mut report = String::new();
    for Finding { path, line, rule } in &findings {
        writeln!(report, "{path}:{line}: {rule}").expect("writing to a String cannot fail");
    }
    assert!(findings.is_empty(), "{} findings:\n{report}", findings.len());
}

#[test]
fn there_are_no_import_cycles() {
    let mut found = Vec::new();
    for package in packages() {
        let mut files = files_below(&package);
        files.retain(|path, _| is_product_code(path));
        found.extend(cycles::find(&files).into_iter().map(|cycle| (package.clone(), cycle)));
    }
    assert!(found.is_empty(), "import cycles: {found:?}");
}

/// Comments and pages refer to files by their path from the root.
#[test]
fn mentioned_files_exist() {
    let files = files_below("");
    let mut missing = Vec::new();
    for (path, text) in files.iter().filter(|(path, _)| text::can_mention_files(path)) {
        for (number, line) in text.lines().enumerate().filter(|(_, line)| line.contains('/')) {
            let mentioned = text::mentioned_files(line).filter(|name| !files.contains_key(*name));
            missing.extend(mentioned.map(|name| format!("{path}:{}: {name}", number + 1)));
        }
    }
    assert!(missing.is_empty(), "there are no such files: {missing:#?}");
}

/// Steps of `tests/long.sh` apply these patches to a copy of the tree.
#[test]
fn patches_apply_to_the_tree() {
    for patch in ["tests/mutants.patch", "tests/next-level.patch"] {
        let git =
            Command::new("git").args(["apply", "--check", patch]).current_dir(root()).output();
        // Skip the check if git is not installed: the tree is then an unchanged download.
        let Ok(output) = git else { return };
        let errors = String::from_utf8(output.stderr).expect("git writes UTF-8");
        assert!(
            output.status.success(),
            "{patch} does not apply; the header comment of its script says how to renew it:\n{errors}"
        );
    }
}

/// The rules apply to a new crate automatically, without the crate being listed anywhere.
#[test]
fn rules_reach_every_crate() {
    let packages = packages();
    for name in ["src/", "crates/data-model/src/", "crates/tasks/src/", "apis/zookeeper/model/src/"]
    {
        assert!(packages.iter().any(|package| package == name), "{name} is missing: {packages:?}");
    }
    for package in packages {
        let path = format!("{package}planted/file.rs");
        let clock = "//! Header.\nfn f() {\n    std::time::SystemTime::now();\n}\n";
        finds(&path, clock, "3: `SystemTime::now`");
        finds(&path, &format!("//! Header.\n{}", "const A: u8 = 1;\n".repeat(600)), "601 lines");
        let is_forbidden =
            |word: &&&str| purity::is_pure(&path) && !purity::is_exception(&path, word);
        for word in purity::IMPURE.iter().filter(is_forbidden) {
            let code = format!("//! Header.\nfn f() {{\n    {word};\n}}\n");
            finds(&path, &code, &format!("3: `{word}` makes members differ"));
        }
    }
}

fn check_file(path: &str, text: &str) -> Vec<Finding> {
    let mut findings = text::check(path, text);
    findings.extend(layers::check_core(path, text));
    if is_product_code(path) {
        let code = source::product_code(text);
        findings.extend(layers::check(path, &code));
        findings.extend(data_files::check(path, text));
        findings.extend(purity::check(path, &code));
        findings.extend(size::check(path, &code));
    }
    findings
}

/// Whether a file is compiled into a program or library, rather than into tests or by `protoc`.
fn is_product_code(path: &str) -> bool {
    let in_package = matches!(
        path.split('/').collect::<Vec<_>>()[..],
        ["src", ..] | ["crates", _, "src", ..] | ["apis", _, _, "src", ..]
    );
    let is_test = path.ends_with("tests.rs") || path.contains("/tests/");
    in_package && path.ends_with(".rs") && !is_test && !text::is_generated(path)
}

fn root() -> PathBuf {
    support::repository().to_owned()
}

/// The source directories of all packages: `src/`, `crates/*/src/` and `apis/*/*/src/`.
fn packages() -> Vec<String> {
    let mut packages = subdirectories("crates/");
    packages.extend(subdirectories("apis/").iter().flat_map(|api| subdirectories(api)));
    packages.push(String::new());
    let sources = packages.into_iter().map(|package| package + "src/");
    sources.filter(|sources| root().join(sources).is_dir()).collect()
}

/// The directories in `parent`. All paths start at the root, and end with a slash.
fn subdirectories(parent: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(parent)).expect("the repository is readable");
    let names = entries.map(|entry| entry.expect("the repository is readable").file_name());
    let paths = names.map(|name| format!("{parent}{}/", name.display()));
    paths.filter(|path| root().join(path).is_dir()).collect()
}

/// Whether a file belongs to a layer of the server above the state.
fn is_server(path: &str) -> bool {
    matches!(
        path.split('/').collect::<Vec<_>>()[..],
        ["src", ..]
            | ["crates", "base" | "grpc" | "member" | "raft", ..]
            | ["apis", _, "server", ..]
    )
}

/// The text files of the repository below a directory, by their paths from its root.
fn files_below(folder: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    collect(&root(), &root().join(folder), &mut files);
    files
}

fn collect(root: &Path, dir: &Path, files: &mut BTreeMap<String, String>) {
    let entries = fs::read_dir(dir).unwrap_or_else(|e| panic!("cannot list {dir:?}: {e}"));
    for entry in entries {
        let path = entry.unwrap_or_else(|e| panic!("cannot list {dir:?}: {e}")).path();
        let name = path.file_name().and_then(|n| n.to_str()).unwrap_or_default().to_owned();
        if path.is_dir() {
            let is_output = ["target", "node_modules", "local-cluster"].contains(&name.as_str())
                || name.ends_with(".etcd");
            if !is_output
                && (!name.starts_with('.') || [".ci", ".cargo", ".config"].contains(&&*name))
            {
                collect(root, &path, files);
            }
        } else if name == ".git" {
            // Skip `.git`. In a git worktree, it is a file that contains the path of the repository.
        } else if let Ok(text) = fs::read_to_string(&path) {
            let relative = path.strip_prefix(root).expect("the path begins with the root");
            files.insert(relative.to_string_lossy().into_owned(), text);
        }
    }
}

/// The findings of a file as `line: rule`.
fn broken(path: &str, text: &str) -> Vec<String> {
    check_file(path, text).iter().map(|f| format!("{}: {}", f.line, f.rule)).collect()
}

/// Asserts that a planted violation is found.
fn finds(path: &str, text: &str, expected: &str) {
    let found = broken(path, text);
    assert!(found.iter().any(|rule| rule.contains(expected)), "{path}: {found:?}\n{text}");
}

/// Asserts that a file breaks no rule.
fn passes(path: &str, text: &str) {
    assert_eq!(broken(path, text), [""; 0], "{path}\n{text}");
}
