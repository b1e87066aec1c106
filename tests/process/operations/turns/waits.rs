//! A wait succeeds only if the reporters have run the values of its change.

use std::fs;
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, ChildStderr, Stdio};

use super::fleet::Fleet;
use crate::client::setup::programs;
use crate::operations::rollout::Machine;

#[test]
#[ignore = "slow"]
fn wait_fails_if_its_values_were_replaced_before_all_had_run_them() {
    for program in programs() {
        let fleet = Fleet::of(&program, 2, 1);
        let cases = [
            ("put /app/key 1", "del /app/key", false),
            ("put /app/key 1", "put /app/key 2", false),
            ("del /app/key", "put /app/key 2", false),
            ("put /app/key 3", "put /app/other 1", true),
            ("put /app/key 4", "put /app/key 4", true),
        ];
        for (change, later, is_kept) in cases {
            fleet.set("hold-first", true);
            let wait = fleet.spawn(&format!("{change} --wait"));
            fleet.until_turns("applying", 1);
            let written: serde_json::Value =
                fleet.ctl(&format!("{later} -w json")).parse().unwrap();
            fleet.set("hold-first", false);
            let output = wait.wait_with_output().unwrap();
            let printed = String::from_utf8(output.stderr).unwrap();
            assert_eq!(
                output.status.code(),
                Some(if is_kept { 0 } else { 78 }),
                "{later}: {printed}"
            );
            let replacement = format!("replaced by revision {},", written["header"]["revision"]);
            assert_eq!(printed.contains(&replacement), !is_kept, "{later}: {printed}");
            fleet.ctl("rollout /app/ --wait");
        }
    }
}

#[test]
fn wait_for_a_change_that_is_rolled_back_fails() {
    let fleet = Fleet::new(2, 1);
    fleet.set("hold-slow", true);
    let waits = ["put /app/v slow --undo-on-failure", "rollout /app/ --wait"]
        .map(|line| start_wait(&fleet, line));
    fleet.ctl("rollback /app/ --to=2 --yes");
    fleet.set("hold-slow", false);
    for (mut wait, mut printed) in waits {
        let mut error = String::new();
        printed.read_to_string(&mut error).unwrap();
        assert_eq!(wait.wait().unwrap().code(), Some(78), "{error}");
        assert!(error.contains("replaced by revision"), "{error}");
    }
}

#[test]
fn wait_for_a_prefix_ignores_later_changes_of_keys_that_all_have_run() {
    let fleet = Fleet::new(2, 1);
    fleet.ctl("put /app/other 1 --wait");
    fleet.set("hold-slow", true);
    fleet.ctl("put /app/v slow");
    let (mut wait, _printed) = start_wait(&fleet, "rollout /app/ --wait");
    fleet.ctl("put /app/other 2");
    fleet.ctl("put /app/added 1");
    fleet.set("hold-slow", false);
    assert!(wait.wait().unwrap().success());
}

/// Starts a command, and returns it with the rest of its standard error once it waits for the reporters.
fn start_wait(fleet: &Fleet, line: &str) -> (Child, BufReader<ChildStderr>) {
    let mut wait = fleet.spawn(line);
    let mut printed = BufReader::new(wait.stderr.take().unwrap());
    assert!(printed.by_ref().lines().any(|line| line.unwrap().starts_with("Waiting")));
    (wait, printed)
}

#[test]
fn output_of_a_machine_is_shown_once_and_not_with_keys_only() {
    let fleet = Fleet::new(0, 1);
    let check =
        r#"--check=! grep s3cret "$QUORATE_SYNC_DIRECTORY/v" || { echo 'in "v"'; exit 124; }"#;
    let _machine = Machine(fleet.sync("web").arg(check).stdout(Stdio::null()).spawn().unwrap());
    fleet.until_listed("1 current");
    let file = fleet.path("app.yaml");
    fs::write(&file, "v: s3cret").unwrap();
    let import = format!("import {} --prefix=/app/ --yes --wait", file.display());
    for line in [&format!("{import} --undo-on-failure"), &import, "rollout /app/ --wait"] {
        let error = fleet.not_applied(&format!("{line} --keys-only"));
        assert!(error.contains("the check failed") && !error.contains("s3cret"), "{error}");
    }
    let error = fleet.not_applied(&import);
    assert_eq!(error.matches("s3cret\n    in \"v\"").count(), 1, "{error}");
    assert_eq!(error.matches("s3cret").count(), 1, "{error}");
}
