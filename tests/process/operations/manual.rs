//! Reads the code blocks of the manual through `tests/blocks.sh`.

use std::process::Command;

use support::program::output;
use support::repository;

/// The output of the script, whose header explains the `arguments`. Pages are relative to the repository.
pub(super) fn blocks(arguments: &[&str]) -> String {
    let mut script = Command::new(repository().join("tests/blocks.sh"));
    String::from_utf8(output(script.args(arguments).current_dir(repository())).stdout).unwrap()
}
