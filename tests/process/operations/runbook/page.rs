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

use crate::operations::manual::blocks;

pub(super) const SET_UP: &str = "Set up three members with TLS";
pub(super) const DEPLOY: &str = "Deploy the settings";
pub(super) const FORM: &str = "Form the cluster";
pub(super) const USERS: &str = "Users and roles";

/// `member apply` for a script.
pub(super) const APPLY: &str = "member apply --yes --allow-removal";

const RUNBOOK_PATH: &str = "docs/operations.md";
const TROUBLESHOOTING_PATH: &str = "docs/troubleshooting.md";

static RUNBOOK: LazyLock<String> = LazyLock::new(|| read(RUNBOOK_PATH));
pub(super) static TROUBLESHOOTING: LazyLock<String> = LazyLock::new(|| read(TROUBLESHOOTING_PATH));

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

/// The titles of the chapters.
pub(super) fn titles() -> impl Iterator<Item = &'static str> {
    RUNBOOK.lines().filter_map(|line| line.strip_prefix("## "))
}

/// The steps of a chapter, including its sections, in the format of `tests/blocks.sh`.
pub(super) fn chapter(title: &str) -> String {
    blocks(&["--chapter", RUNBOOK_PATH, "sh", title])
}

/// The steps from a heading of any level to the next, in either page.
pub(super) fn section(title: &str) -> String {
    let is_in_runbook = RUNBOOK.contains(&format!("## {title}\n"));
    let page = if is_in_runbook { RUNBOOK_PATH } else { TROUBLESHOOTING_PATH };
    blocks(&["--steps", page, "sh", title])
}

/// The steps of a section with each pair's first string replaced by the second, which they must contain.
pub(super) fn adapted(title: &str, replacements: &[(&str, &str)]) -> String {
    replacements.iter().fold(section(title), |text, (old, new)| {
        assert!(text.contains(old), "{title:?} no longer contains `{old}`");
        text.replace(old, new)
    })
}

/// The actions of `steps`. A block for several machines gives one for each.
pub(super) fn actions(steps: &str) -> Vec<Action> {
    let mut found = Vec::new();
    let mut lines = Vec::new();
    for line in steps.lines() {
        if let Some(comment) = line.strip_prefix("<!-- test: ") {
            let comment = comment.strip_suffix(" -->").unwrap();
            found.extend(match comment.split_once(' ') {
                Some(("run", title)) => actions(&section(title)),
                Some(("deploy", machines)) => actions(&adapted(DEPLOY, &[("m1 m2 m3", machines)])),
                _ => vec![Action::Comment(comment.to_owned())],
            });
        } else if let Some(machines) = line.strip_prefix("@end") {
            let code = lines.join("\n");
            lines.clear();
            for machine in machines.split_whitespace() {
                found.push(Action::Shell(remote(number(machine), &code)));
            }
            if machines.is_empty() {
                found.push(Action::Shell(code.replace("member apply", APPLY)));
            }
        } else {
            lines.push(line);
        }
    }
    found
}

/// The steps of the one block that contains `text` in a section of the runbook.
pub(super) fn block(title: &str, text: &str) -> String {
    blocks(&["--steps", RUNBOOK_PATH, "sh", title, text])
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
