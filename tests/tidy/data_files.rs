//! Checks that the programs spell the names of a data directory's files in one place only.

use crate::source::occurs;
use crate::{Finding, finds, is_server, passes};

const HOME: &str = "crates/base/src/data_dir/names.rs";
const NAMES: &str = include_str!("../../crates/base/src/data_dir/names.rs");

/// Finds those names in the arguments of calls that build a path.
pub(crate) fn check(path: &str, text: &str) -> Vec<Finding> {
    if !is_server(path) && !path.starts_with("crates/ctl/") {
        return Vec::new();
    }
    let lines = text.lines().take_while(|line| *line != "mod tests {").zip(1..);
    let mut findings = Vec::new();
    for (line, number) in lines.filter(|(line, _)| occurs("(\"", line)) {
        let arguments = [".join(\"", ".child(\""].iter().flat_map(|call| line.split(call).skip(1));
        for name in arguments.filter_map(|rest| rest.split(['"', '/']).next()) {
            if occurs(&format!("&str = \"{name}\";"), NAMES) {
                findings.push(Finding::new(path, number, format!("take `{name}` from {HOME}")));
            }
        }
    }
    findings
}

#[test]
fn names_are_found_outside_of_tests() {
    let code = "fn f() {\n    dir.join(\"member/IDENTITY\");\n}\n";
    finds("crates/ctl/src/a.rs", &format!("//! Header.\n{code}"), "3: take `member` from");
    passes("src/a.rs", &format!("//! Header.\n#[cfg(test)]\nmod tests {{\n{code}}}\n"));
    passes("src/a.rs", "//! Header.\nfn f() {\n    dir.join(\"members\");\n}\n");
}
