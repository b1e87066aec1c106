//! Reads the commands of `docs/operations.md` and `docs/troubleshooting.md`.
//!
//! If the opening fence of a code block lists machines after `sh`, the block runs on those machines. Any other block
//! runs on the operator's machine. An HTML comment that begins with `test:` has one of these meanings:
//!
//! | comment | meaning |
//! |---|---|
//! | `run TITLE` | the text sends its reader to that section |
//! | `deploy m1 m3` | the text sends its reader to "Deploy the settings", for these machines |
//! | `m2 dies`, `m2 may die`, `m2 is new`, `m2 is replaced`, `all disks are lost` | an event before the next block |
//! | `time passes` | `TIME` is set to a moment in the backup, after which a key is written |
//! | `certificates are copied` | the reader has done that, as the text says |
//! | `no cluster`, `no TLS`, `only m1`, `released settings`, `etcd` | the chapter does not begin with the runbook's cluster |
//! | `after TITLE`, `needs etcd` | it also needs that chapter, or etcd's programs |
//! | `by hand` | the chapter starts its members without the package |
//!
//! Tests add `--yes --allow-removal` to `member apply`, which would ask.

use std::fs;
use std::sync::LazyLock;

use support::repository;

pub(super) const SET_UP: &str = "Set up three members with TLS";
pub(super) const DEPLOY: &str = "Deploy the settings";
pub(super) const FORM: &str = "Form the cluster";
pub(super) const USERS: &str = "Users and roles";

/// `member apply` for a script.
pub(super) const APPLY: &str = "member apply --yes --allow-removal";

static RUNBOOK: LazyLock<String> = LazyLock::new(|| read("docs/operations.md"));
pub(super) static TROUBLESHOOTING: LazyLock<String> =
    LazyLock::new(|| read("docs/troubleshooting.md"));

fn read(path: &str) -> String {
    fs::read_to_string(repository().join(path)).unwrap()
}

pub(super) enum Action {
    /// Commands for the operator's shell.
    Shell(String),
    /// Any comment other than `run` and `deploy`.
    Comment(String),
}

impl Action {
    pub(super) fn text(&self) -> &str {
        let (Action::Shell(text) | Action::Comment(text)) = self;
        text
    }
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

/// The text of a section with each pair's first string replaced by the second, which the section must contain.
pub(super) fn adapted(title: &str, replacements: &[(&str, &str)]) -> String {
    replacements.iter().fold(section(title).to_owned(), |text, (old, new)| {
        assert!(text.contains(old), "{title:?} no longer contains `{old}`");
        text.replace(old, new)
    })
}

/// The actions of `text`. A block for several machines gives one for each.
pub(super) fn actions(text: &str) -> Vec<Action> {
    let mut found = Vec::new();
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        if let Some(comment) = line.strip_prefix("<!-- test: ") {
            let comment = comment.strip_suffix(" -->").unwrap();
            found.extend(match comment.split_once(' ') {
                Some(("run", title)) => actions(section(title)),
                Some(("deploy", machines)) => actions(&adapted(DEPLOY, &[("m1 m2 m3", machines)])),
                _ => vec![Action::Comment(comment.to_owned())],
            });
        }
        let Some(machines) = line.strip_prefix("```sh") else { continue };
        let code = Vec::from_iter(lines.by_ref().take_while(|line| *line != "```")).join("\n");
        for machine in machines.split_whitespace() {
            found.push(Action::Shell(remote(number(machine), &code)));
        }
        if machines.is_empty() {
            found.push(Action::Shell(code.replace("member apply", APPLY)));
        }
    }
    found
}

/// The number in a name such as `m2`.
pub(super) fn number(machine: &str) -> u8 {
    machine[1..].parse().unwrap()
}

/// The names of `machines`, such as `m1,m3`.
pub(super) fn names(machines: &[u8], separator: &str) -> String {
    Vec::from_iter(machines.iter().map(|machine| format!("m{machine}"))).join(separator)
}

/// A command for the operator's shell that runs `code` on a machine.
pub(super) fn remote(machine: u8, code: &str) -> String {
    format!("ssh root@m{machine} 'set -euo pipefail\n{}'", code.replace('\'', r"'\''"))
}

/// Replaces each word in `code` that consists of `prefix` and the number of a machine, as a reader does whose machines
/// differ from the examples.
pub(super) fn rename(code: &str, prefix: &str, new: impl Fn(u8) -> String) -> String {
    let mut result = String::new();
    let mut rest = code;
    while let Some((before, after)) = rest.split_once(prefix) {
        result += before;
        rest = after;
        if let Some(digit @ b'1'..=b'5') = after.bytes().next()
            && !result.ends_with(char::is_alphanumeric)
        {
            result += &new(digit - b'0');
            rest = &after[1..];
        } else {
            result += prefix;
        }
    }
    result + rest
}

#[test]
fn only_machines_are_renamed() {
    let code = rename("for M in m1 m2; do rm m1=//m3:2380 arm1 m$1", "m", |old| format!("n{old}"));
    assert_eq!(code, "for M in n1 n2; do rm n1=//n3:2380 arm1 m$1");
}
