//! `--undo-on-failure`.

use std::fs;
use std::process::Stdio;

use support::ctl::{command_line, try_ctl};
use support::program::quoratectl;
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::programs;
use crate::operations::rollout::Machine;

#[test]
#[ignore = "slow"]
fn every_command_that_writes_undoes_its_rejected_change() {
    for program in programs() {
        let fleet = Fleet::of(&program, 2, 1);
        let file = fleet.path("app.yaml");
        fs::write(&file, "{v: bad, added: 1}").unwrap();
        fleet.ctl("put /app/kept 1 --wait");
        fleet.ctl("put /staging/v bad");
        let import = format!("import {} --prefix=/app/ --prune=/app/ --yes", file.display());
        for line in ["put /app/v bad --wait", &import, "copy /staging/ /app/ --yes"] {
            let error = fleet.not_applied(&format!("{line} --undo-on-failure"));
            assert!(error.contains("it was undone") && !error.contains("To undo"), "{error}");
            assert_eq!(["v", "kept", "added"].map(|key| fleet.stored(key)), ["first", "1", ""]);
            assert_eq!(fleet.having("first").len(), 2, "it has waited for the undo");
        }
        let mut edit = command_line(fleet.server.endpoint(), "edit /app/v --undo-on-failure");
        assert_eq!(edit.env("VISUAL", "echo bad >").output().unwrap().status.code(), Some(78));
        assert_eq!(fleet.stored("v"), "first");
        assert_eq!(fleet.ctl("put /app/v good --undo-on-failure").lines().next(), Some("OK"));
    }
}

#[test]
#[ignore = "slow"]
fn deletion_and_rollback_are_undone_even_after_a_compaction() {
    let fleet = Fleet::new(2, 1);
    fleet.not_applied("put /app/v bad --wait");
    let bad = fleet.revision();
    fleet.ctl("put /app/v good --wait");
    assert!(
        fleet
            .not_applied(&format!("rollback /app/ --to={bad} --yes --undo-on-failure"))
            .contains("was undone")
    );
    assert_eq!(fleet.stored("v"), "good");

    fleet.ctl("put /app/kept 1 --wait");
    fleet.set("hold-", true);
    let mut del = command_line(fleet.server.endpoint(), "del /app/v --undo-on-failure");
    let log = fs::File::create(fleet.path("del.log")).unwrap();
    let del = del.stdout(Stdio::piped()).stderr(log).spawn().unwrap();
    block_until("it waits", || fleet.read("del.log").contains("Waiting").then_some(()));
    let victim = &fleet.until_having("", 1)[0];
    fleet.compact();
    fleet.set(&format!("broken-{victim}"), true);
    fleet.set("hold-", false);
    let output = del.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &output.stdout[..]), (Some(78), &b"1\n"[..]));
    assert_eq!(fleet.stored("v"), "good");
}

#[test]
fn change_is_not_undone_after_another() {
    let fleet = Fleet::new(2, 1);
    for other_change in ["put /app/other 1", "del /app/other", "put /app/v bad"] {
        fleet.set("hold-bad", true);
        let put = fleet.spawn("put /app/v bad --undo-on-failure");
        fleet.until_having("bad", 1);
        fleet.ctl(other_change);
        fleet.set("hold-bad", false);
        let output = put.wait_with_output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            output.status.code() == Some(78) && error.contains("not undone, because"),
            "{error}"
        );
        assert_eq!(fleet.stored("v"), "bad");
        fleet.ctl("put /app/v first --wait");
    }
}

/// Regression: the undo returned to the first of two bad changes.
#[test]
#[ignore = "slow"]
fn change_is_not_undone_to_settings_that_have_not_run_everywhere() {
    let fleet = Fleet::new(2, 1);
    for (earlier, later) in
        [("put /app/v flaky", "put /app/v bad"), ("put /app/v bad", "put /app/color red")]
    {
        fleet.not_applied(&format!("{earlier} --wait"));
        let error = fleet.not_applied(&format!("{later} --undo-on-failure"));
        assert!(error.contains("has not run the settings before it"), "{error}");
        assert_eq!(fleet.stored("v"), "bad");
        fleet.ctl("put /app/v first --wait");
    }
    assert!(fleet.not_applied("put /app/v bad --undo-on-failure").contains("it was undone"));
}

#[test]
#[ignore = "slow"]
fn put_that_has_replaced_a_lease_is_undone_with_it() {
    let fleet = Fleet::new(1, 1);
    let granted = fleet.ctl("lease grant 600");
    let lease = granted.split(' ').nth(1).unwrap();
    let is_leased = || fleet.ctl(&format!("lease timetolive {lease} --keys")).contains("/app/v");
    fleet.not_applied(&format!("put /app/v bad --lease={lease} --undo-on-failure"));
    assert!(fleet.stored("v") == "first" && !is_leased());
    fleet.ctl(&format!("put /app/v leased --lease={lease} --wait"));
    fleet.not_applied("put /app/v bad --undo-on-failure");
    assert!(fleet.stored("v") == "leased" && is_leased());
}

/// Regression: each change gave the machine three new attempts, so the wait never saw a final rejection.
#[test]
#[ignore = "slow"]
fn rejection_becomes_final_on_a_busy_prefix() {
    let fleet = Fleet::new(0, 1);
    let script =
        r#"[ "$(cat web/v)" != bad ] || { "$0" --endpoints="$1" put /app/busy $$; exit 1; }"#;
    let mut sync = fleet.sync("web");
    sync.args(["--", "sh", "-c", script]).arg(quoratectl()).arg(fleet.server.endpoint());
    let _machine = Machine(sync.stdout(Stdio::null()).spawn().unwrap());
    fleet.until_listed("1 current");
    assert!(
        fleet
            .not_applied("put /app/v bad --wait=50s --undo-on-failure")
            .contains("has also changed /app/busy")
    );
    fleet.ctl("put /app/v good --wait");
}

#[test]
#[ignore = "slow"]
fn timeout_undoes_nothing_and_undo_has_no_such_flag() {
    let fleet = Fleet::new(1, 1);
    fleet.set("hold-slow", true);
    assert!(
        fleet.not_applied("put /app/v slow --wait=1s --undo-on-failure").contains("was not undone")
    );
    assert_eq!(fleet.stored("v"), "slow");
    fleet.set("hold-slow", false);
    assert!(
        try_ctl(fleet.server.endpoint(), "undo 2 --undo-on-failure")
            .unwrap_err()
            .contains("unknown flag")
    );
}
