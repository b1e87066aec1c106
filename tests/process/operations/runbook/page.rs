//! Reads the commands of `docs/operations.md` and `docs/troubleshooting.md`.
//!
//! If the opening fence of a code block lists machines after `sh`, the block runs on those machines. Any other block
//! runs on the operator's machine. An HTML comment that begins with `test:` has one of these meanings:
//!
//! | comment | meaning |
//! |---|---|
//! | `run TITLE` | the text sends its reader to that section |
//! | `m2 dies`, `m2 may die`, `m2 boots`, `certificates are copied` | an event before the next block |
//! | `no cluster`, `no TLS`, `only m1`, `etcd` | the chapter does not begin with three members that have TLS and users |
//! | `after TITLE`, `needs etcd` | it also needs that chapter, or etcd's programs |

use std::fs;
use std::sync::LazyLock;

use support::repository;

pub(super) const SET_UP: &str = "Set up three members with TLS";
pub(super) const SET_UP_PLAIN: &str = "Set up three members";
pub(super) const USERS: &str = "Users and roles";

static RUNBOOK: LazyLock<String> = LazyLock::new(|| read("docs/operations.md"));
pub(super) static TROUBLESHOOTING: LazyLock<String> =
    LazyLock::new(|| read("docs/troubleshooting.md"));

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

#[derive(Clone)]
pub(super) enum Action {
    /// Commands for the operator's shell.
    Shell(String),
    /// Any comment other than `run`.
    Comment(&'static str),
}

/// The titles and texts of the chapters, including their sections.
pub(super) fn chapters() -> impl Iterator<Item = (&'static str, &'static str)> {
    RUNBOOK.split("\n## ").skip(1).map(|chapter| chapter.split_once('\n').unwrap())
}

/// The text from a heading of any level to the next, in either page.
pub(super) fn section(title: &str) -> &'static str {
    let heading = format!("## {title}\n");
    let found = RUNBOOK.split_once(&heading).or_else(|| TROUBLESHOOTING.split_once(&heading));
    let (_, rest) = found.unwrap_or_else(|| panic!("the runbook has no heading {title:?}"));
    rest.split("\n##").next().unwrap()
}

/// The actions of `text`. A block for several machines gives one for each.
pub(super) fn actions(text: &'static str) -> Vec<Action> {
    let mut found = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(comment) = line.strip_prefix("<!-- test: ") {
            let comment = comment.trim_end_matches(" -->");
            match comment.strip_prefix("run ") {
                Some(title) => found.extend(actions(section(title))),
                None => found.push(Action::Comment(comment)),
            }
        }
        let Some(machines) = line.strip_prefix("```sh") else { continue };
        let code = Vec::from_iter(lines.by_ref().take_while(|line| *line != "```")).join("\n");
        for machine in machines.split_whitespace() {
            found.push(Action::Shell(remote(number(machine), &code)));
        }
        if machines.is_empty() {
            found.push(Action::Shell(code));
        }
    }
    found
}

/// The number in a name such as `m2`.
pub(super) fn number(machine: &str) -> u8 {
    machine[1..].parse().unwrap()
}

/// A command for the operator's shell that runs `code` on a machine.
pub(super) fn remote(machine: u8, code: &str) -> String {
    format!("ssh root@10.0.0.{machine} 'set -euo pipefail\n{}'", code.replace('\'', r"'\''"))
}

/// Replaces the number of each machine in `code`, as a reader does whose machines differ from the examples.
pub(super) fn renumber(code: &str, new: impl Fn(u8) -> u8) -> String {
    let mut result = String::new();
    for (at, character) in code.char_indices() {
        let before = &code[..at];
        let is_machine = before.ends_with("10.0.0.")
            || before.strip_suffix('m').is_some_and(|rest| !rest.ends_with(char::is_alphanumeric))
            || before.trim_end_matches([' ', '1', '2', '3']).ends_with("for M in");
        result.push(match u8::try_from(character) {
            Ok(digit @ b'1'..=b'4') if is_machine => char::from(b'0' + new(digit - b'0')),
            _ => character,
        });
    }
    result
}

#[test]
fn only_machines_are_renumbered() {
    let code = renumber("for M in 1 2; do x m1=10.0.0.1:2380 127.0.0.1 arm1 $1", |old| old + 1);
    assert_eq!(code, "for M in 2 3; do x m2=10.0.0.2:2380 127.0.0.1 arm1 $1");
}
