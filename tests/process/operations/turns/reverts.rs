//! A machine whose command has failed in its turn goes back to the files of its last success.

use std::fs;
use std::process::Stdio;

use rustix::process::Signal;
use support::ctl::try_ctl;
use support::program::output;
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::programs;
use crate::operations::rollout::Machine;

#[test]
#[ignore = "slow"]
fn machine_tries_again_only_after_a_change_or_a_request() {
    for program in programs() {
        let mut fleet = Fleet::of(&program, 2, 1);
        let refusal = try_ctl(fleet.server.endpoint(), "rollout /app/ --retry").unwrap_err();
        assert!(refusal.contains("no running machine"), "{refusal}");
        let error = fleet.not_applied("put /app/v flaky --wait");
        assert!(error.contains("gone back to revision 2") && error.contains("--retry"), "{error}");
        let victim = &fleet.until_turns("failed", 1)[0];
        let attempt = [format!("{victim}=first"), format!("{victim}=flaky")];
        assert_eq!((fleet.having("first").len(), fleet.take_runs()), (2, attempt.to_vec()));
        assert!(fleet.ctl("rollout /app/ -w json").contains(r#""reverted":true"#));

        fleet.stop(victim, Signal::TERM);
        fleet.start(victim, &[]);
        fleet.until_listed("0 current, 1 behind, 1 rejected");
        assert!(fleet.not_applied("put /app/v flaky --wait").contains("gone back"));
        assert_eq!(fleet.take_runs(), [""; 0], "neither a restart nor the same value is a change");

        for line in ["rollout /app/ --retry --wait", "put /app/other 1 --wait"] {
            fleet.not_applied(line);
            assert_eq!(fleet.take_runs(), attempt, "{line}");
        }
        fleet.set("steady", true);
        assert!(fleet.ctl("rollout /app/ --retry --wait").contains("Applied by 2"));
    }
}

#[test]
#[ignore = "slow"]
fn failure_is_final_after_three_attempts_and_the_old_files_are_retried_if_they_fail_too() {
    let fleet = Fleet::new(0, 1);
    let script =
        r#"v=$(cat web/v); echo "$v" >> attempts; [ "$v" != bad ] || touch down; [ ! -e down ]"#;
    let mut sync = fleet.sync("web");
    let _machine =
        Machine(sync.args(["--", "sh", "-c", script]).stdout(Stdio::null()).spawn().unwrap());
    fleet.until_listed("1 current");
    assert!(fleet.not_applied("put /app/v bad --wait").contains("which fails, too"));
    fleet.set("down", false);
    block_until("the old files work", || {
        (!fleet.ctl("rollout /app/").contains("which fails, too")).then_some(())
    });
    let attempts = fleet.read("attempts");
    assert!(attempts.starts_with("first\nbad\nbad\nbad\nfirst\nfirst\n"), "{attempts}");
    assert_eq!(attempts.matches("bad").count(), 3);
    fleet.until_turns("failed", 1);
    fleet.ctl("put /app/v first --wait");
    fleet.until_turns("failed", 0);
}

#[test]
#[ignore = "slow"]
fn machine_goes_back_past_all_changes_of_its_turn_and_keeps_no_other_files() {
    let fleet = Fleet::new(1, 1);
    fleet.ctl("put /app/deleted 1 --wait");
    let file = fleet.path("app.yaml");
    fs::write(&file, "{v: bad, added: {key: 1}}").unwrap();
    let import = format!("import {} --prefix=/app/ --prune=/app/ --yes --wait", file.display());
    for line in [&import, "put /app/v invalid --wait", "put /app/v bad --wait"] {
        fleet.not_applied(line);
        assert_eq!([fleet.read("m0/v"), fleet.read("m0/deleted")], ["first", "1"], "{line}");
        assert!(!fleet.path("m0/added").exists());
    }
    fleet.ctl("put /app/v good --wait");
    assert_eq!([fleet.read("m0/added/key"), fleet.read("m0/deleted")], ["1", ""]);
    block_until("no generation has the old value", || {
        let mut generations = fs::read_dir(fleet.path("m0/..sync")).unwrap().flatten();
        generations.all(|it| !it.path().join("deleted").exists()).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn machine_that_was_given_up_does_not_start_with_what_it_has_gone_back_from() {
    let mut fleet = Fleet::new(2, 1);
    fleet.not_applied("put /app/v flaky --wait");
    let victim = &fleet.until_turns("failed", 1)[0];
    fleet.set("steady", true);
    fleet.ctl(&format!("rollout /app/ --give-up={victim}"));
    fleet.until_proven("flaky");
    fleet.stop(victim, Signal::TERM);
    output(fleet.sync(victim).arg("--once"));
    assert_eq!(fleet.read(&format!("{victim}/v")), "first");
    fleet.start(victim, &[]);
    fleet.until_listed("1 current, 1 rejected");
    fleet.ctl("rollout /app/ --all-at-once --wait");
}

#[test]
fn machine_without_turns_keeps_the_files_that_fail() {
    let fleet = Fleet::new(0, 1);
    let line = "sync /app/ web --service --report=web";
    let mut sync = support::ctl::command_line(fleet.server.endpoint(), line);
    sync.args(["--", "sh", "-c", "! grep -q bad web/v"]).current_dir(fleet.path(""));
    let _machine = Machine(sync.stdout(Stdio::null()).spawn().unwrap());
    fleet.until_listed("1 current");
    fleet.not_applied("put /app/v bad --wait");
    assert_eq!(fleet.read("web/v"), "bad");
}

/// Regression: the machine rejected these settings again without an attempt.
#[test]
#[ignore = "slow"]
fn machine_forgets_a_failure_that_was_undone_while_it_was_stopped() {
    let mut fleet = Fleet::new(1, 1);
    fleet.not_applied("put /app/v flaky --wait");
    fleet.stop("m0", Signal::TERM);
    fleet.ctl("put /app/v first");
    fleet.start("m0", &[]);
    fleet.until_listed("1 current");
    fleet.set("steady", true);
    fleet.ctl("put /app/v flaky --wait");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn machine_that_has_died_in_its_turn_goes_back_without_the_cluster() {
    let mut fleet = Fleet::new(1, 1);
    fleet.ctl("put /app/v fatal");
    fleet.until_having("fatal", 1);
    fleet.stop("m0", Signal::KILL);
    fleet.server.kill().await;
    fleet.start("m0", &[]);
    fleet.until_having("first", 1);
}
