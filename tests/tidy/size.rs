//! Bounds on the length of files and functions, and on the size of directories.

use std::collections::{BTreeMap, BTreeSet};

use crate::Finding;
use crate::source::{functions, product_code};
use crate::{finds, passes};

const FILE_LINES_MAX: usize = 600;
const FUNCTION_LINES_MAX: usize = 70;
const DIRECTORY_ENTRIES_MAX: usize = 22;

pub(crate) fn check(path: &str, code: &str) -> Vec<Finding> {
    let mut findings = Vec::new();
    // In `code`, test modules have been replaced by blank lines. Test modules are at the end of a file, so trimming
    // excludes them from the count.
    let lines = code.trim_end().lines().count();
    if lines > FILE_LINES_MAX {
        let rule = format!("{lines} lines of {FILE_LINES_MAX}: split the file by topic");
        findings.push(Finding::new(path, lines, rule));
    }
    for function in functions(code) {
        if function.lines > FUNCTION_LINES_MAX {
            let name = function.name;
            let lines = function.lines;
            let rule = format!("`{name}` has {lines} lines of {FUNCTION_LINES_MAX}: split it");
            findings.push(Finding::new(path, function.line, rule));
        }
    }
    findings
}

/// Checks the directories of the server, given the `paths` of all files.
pub(crate) fn check_directories<'p>(paths: impl Iterator<Item = &'p String>) -> Vec<Finding> {
    let mut directories: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for mut path in paths.map(String::as_str).filter(|path| crate::is_server(path)) {
        while let Some((parent, name)) = path.rsplit_once('/') {
            directories.entry(parent).or_default().insert(name);
            path = parent;
        }
    }
    directories.retain(|_, names| names.len() > DIRECTORY_ENTRIES_MAX);
    let rule = format!("more than {DIRECTORY_ENTRIES_MAX} entries: group them by topic");
    directories.keys().map(|path| Finding::new(path, 1, &rule)).collect()
}

#[test]
fn crowded_directories_are_found() {
    let paths: Vec<_> = (0..=DIRECTORY_ENTRIES_MAX).map(|it| format!("src/a/{it}/b.rs")).collect();
    assert_eq!(check_directories(paths.iter())[0].path, "src/a");
    assert_eq!(check_directories(paths[1..].iter()), []);
}

#[test]
fn long_files_and_functions_are_found_and_tests_do_not_count() {
    let lines = |count: usize| "    let x = 1;\n".repeat(count);
    let function = |body| format!("//! Header.\nfn long(a: [u8; 3]) -> u8 {{\n{}}}\n", lines(body));
    passes("src/a.rs", &function(FUNCTION_LINES_MAX - 2));
    finds("src/a.rs", &function(FUNCTION_LINES_MAX - 1), "2: `long` has 71 lines of 70");
    let file = |count| format!("//! Header.\n{}", "// line\nconst A: u8 = 1;\n".repeat(count));
    passes("src/a.rs", &file(299));
    finds("src/a.rs", &file(300), "601 lines of 600");
    let tests = format!("//! Header.\n#[cfg(test)]\nmod tests {{\n{}}}\n", function(900));
    passes("src/a.rs", &tests);
    passes("src/a/tests.rs", &function(900));
    let declared = "//! Header.\ntrait T {\n    fn a(&self, f: fn(u8) -> u8);\n    fn b() {}\n}\n";
    let found = functions(&product_code(declared));
    assert_eq!(found.len(), 1);
    assert_eq!((found[0].line, found[0].name.as_str(), found[0].lines), (4, "b", 1));
}
