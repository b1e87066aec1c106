//! The settings with which a machine starts, and to which it repairs its files.

use std::fs::{self, File};

use rustix::process::Signal;
use support::ctl::{command_line, ctl};
use support::program::output;
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::programs;
use crate::operations::rollout::{Machine, restore_after};

/// Stops the rollout with a bad value, and returns the machine that has failed with it.
fn stop_rollout(fleet: &Fleet) -> String {
    fleet.not_applied("put /app/v bad --wait");
    fleet.having_run("bad").remove(0)
}

/// The one of two machines that is not `victim`.
fn other_than(victim: &str) -> &'static str {
    if victim == "m0" { "m1" } else { "m0" }
}

#[test]
#[ignore = "slow"]
fn new_machine_starts_with_the_last_completed_rollout() {
    for program in programs() {
        let mut fleet = Fleet::of(&program, 2, 1);
        fleet.ctl("put /app/v good --wait");
        // The settings are older than the history, as they usually are.
        fleet.until_proven("good");
        fleet.compact();
        let victim = stop_rollout(&fleet);
        fleet.start("new", &[]);
        fleet.until_turns("waiting", 2);
        assert_eq!(fleet.read("new/v"), "good");
        assert_eq!(fleet.once_in_new_directory().0, "good");
        assert_eq!(fleet.having_run("bad"), [victim]);
        fleet.ctl("put /app/v better --wait");
    }
}

#[test]
#[ignore = "slow"]
fn change_that_follows_a_rollout_at_once_does_not_keep_it_from_being_proven() {
    let fleet = Fleet::new(3, 2);
    fleet.ctl("put /app/v good --wait");
    fleet.not_applied("put /app/v bad --wait");
    fleet.until_proven("good");
}

#[test]
#[ignore = "slow"]
fn machine_without_files_and_history_waits_until_the_settings_are_proven_ones_again() {
    for program in programs() {
        let mut fleet = Fleet::of(&program, 2, 1);
        let victim = stop_rollout(&fleet);
        fleet.compact();
        fleet.start("new", &[]);
        let log = File::create(fleet.path("pod.log")).unwrap();
        let mut once = Machine(fleet.sync("pod").arg("--once").stderr(log).spawn().unwrap());
        for log in ["new.log", "pod.log"] {
            let reason = format!("has stopped at {victim}");
            block_until("it says why", || fleet.read(log).contains(&reason).then_some(()));
        }
        assert_eq!([fleet.read("new/v"), fleet.read("pod/v")], ["", ""]);

        // Without a running machine, only the hash shows that these are the proven settings.
        ["m0", "m1"].into_iter().for_each(|name| fleet.signal(name, Signal::STOP));
        fleet.ctl("put /app/v first");
        assert!(once.0.wait().unwrap().success());
        assert_eq!(fleet.read("pod/v"), "first");
        block_until("it starts", || (fleet.read("new/v") == "first").then_some(()));
    }
}

#[test]
#[ignore = "slow"]
fn first_machines_take_turns_for_settings_that_were_never_proven() {
    let mut fleet = Fleet::new(0, 1);
    fleet.ctl("put /app/v bad");
    ["a", "b", "c"].into_iter().for_each(|name| fleet.start(name, &[]));
    fleet.until_listed("0 current, 2 behind, 1 rejected");
    fleet.until_turns("waiting", 2);
    assert_eq!(fleet.having_run("bad").len(), 1);
    assert!(fleet.ctl("put /app/v good --wait").contains("Applied by 3"));
}

#[test]
#[ignore = "slow"]
fn retained_history_and_own_files_are_sources_of_proven_settings() {
    let mut fleet = Fleet::new(2, 1);
    // The rule is younger than the compaction of the proven revision.
    fleet.compact();
    fleet.ctl("retention set /app/ --keep=1h");
    let other = other_than(&stop_rollout(&fleet));
    fleet.compact();
    assert_eq!(fleet.once_in_new_directory().0, "first");

    fleet.ctl("retention purge /app/ --prefix --yes");
    fleet.compact();
    fleet.stop(other, Signal::TERM);
    output(fleet.sync(other).arg("--once"));
    fleet.take_runs();
    fleet.start(other, &[]);
    fleet.until_turns("waiting", 1);
    assert_eq!(fleet.read(&format!("{other}/v")), "first");
    assert!(
        !fleet.take_runs().contains(&format!("{other}=first")),
        "its command has succeeded with these"
    );
}

#[test]
#[ignore = "slow"]
fn restart_runs_no_command_and_then_takes_a_turn_for_what_it_has_missed() {
    let mut fleet = Fleet::new(2, 1);
    fleet.stop("m0", Signal::TERM);
    fleet.start("m0", &[]);
    fleet.until_listed("2 current");
    assert_eq!(fleet.take_runs(), [""; 0]);

    fleet.stop("m0", Signal::TERM);
    fleet.ctl("put /app/v good --wait --ignore-gone");
    fleet.set("hold-good", true);
    fleet.start("m0", &[]);
    assert_eq!(fleet.until_turns("applying", 1), ["m0"]);
    fleet.set("hold-good", false);
    fleet.until_listed("2 current");
}

#[test]
#[ignore = "slow"]
fn once_follows_completed_rollouts_and_leaves_the_proof_to_the_command() {
    let mut fleet = Fleet::new(1, 1);
    output(fleet.sync("pod").arg("--once"));
    fleet.ctl("put /app/v good --wait");
    fleet.until_proven("good");
    output(fleet.sync("pod").arg("--once"));
    assert_eq!(fleet.read("pod/v"), "good");
    fleet.start("pod", &[]);
    fleet.until_listed("2 current");
    assert_eq!(fleet.take_runs(), ["m0=good", "pod=good"]);
}

#[test]
#[ignore = "slow"]
fn edited_files_are_repaired_to_the_proven_settings() {
    let mut fleet = Fleet::new(2, 1);
    let other = other_than(&stop_rollout(&fleet));
    let file = format!("{other}/v");
    let until_repaired = |fleet: &Fleet| {
        let run = format!("{other}=first\n");
        block_until("the command runs", || fleet.read("runs").contains(&run).then_some(()));
        assert_eq!(fleet.read(&file), "first");
        fleet.until_turns("waiting", 1);
        assert!(!fleet.take_runs().contains(&format!("{other}=bad")));
    };
    fs::write(fleet.path(&file), "edited").unwrap();
    until_repaired(&fleet);

    fleet.stop(other, Signal::TERM);
    fs::write(fleet.path(&file), "edited").unwrap();
    fleet.start(other, &[]);
    until_repaired(&fleet);
}

#[test]
#[ignore = "slow"]
fn machine_that_fails_at_its_start_gets_later_changes_first_but_not_the_bad_one() {
    let mut fleet = Fleet::new(2, 1);
    let victim = stop_rollout(&fleet);
    fleet.set("broken-new", true);
    fleet.start("new", &[]);
    fleet.until_turns("failed", 2);
    // Its retry succeeds with the settings that it has.
    fleet.set("broken-new", false);
    fleet.until_turns("waiting", 2);
    assert_eq!(fleet.having_run("bad"), [victim]);

    fleet.ctl("put /app/v good --wait");
    fleet.until_proven("good");
    fleet.set("broken-late", true);
    fleet.start("late", &[]);
    fleet.until_turns("failed", 1);
    assert!(fleet.not_applied("put /app/v better --wait").contains("stopped at late"));
    assert_eq!(fleet.having("better"), ["late"]);
}

#[test]
#[ignore = "slow"]
fn machine_that_fails_at_its_start_and_ends_blocks_no_other() {
    let mut fleet = Fleet::new(2, 1);
    fleet.set("broken-pod", true);
    fleet.start("pod", &[]);
    fleet.until_turns("failed", 1);
    fleet.stop("pod", Signal::TERM);
    fleet.ctl("put /app/v good --wait --ignore-gone");

    // Unlike the command, the check is tried again only with the permission of the turns.
    let mut sync = fleet.sync("picky");
    let sync = sync.args(["--report=picky", "--check=echo >> checks; exit 124"]);
    let picky = Machine(sync.spawn().unwrap());
    block_until("it has retried", || (fleet.read("checks").len() > 1).then_some(()));
    picky.stop(Signal::TERM);
    fleet.ctl("put /app/v better --undo-on-failure --ignore-gone");
}

/// Regression: all of them got the next change at once, although they had only been waiting for their retry.
#[test]
#[ignore = "slow"]
fn machines_that_have_failed_at_their_start_still_take_turns() {
    let mut fleet = Fleet::new(1, 1);
    for name in ["a", "b", "c"] {
        fleet.set(&format!("broken-{name}"), true);
        fleet.start(name, &[]);
    }
    fleet.until_turns("failed", 3);
    fleet.not_applied("put /app/v bad --wait");
    fleet.not_applied("put /app/unrelated 1 --wait");
    let victims = fleet.having("bad");
    assert!(victims.len() == 1 && victims != ["m0"], "{victims:?}");
    ["a", "b", "c"].into_iter().for_each(|name| fleet.set(&format!("broken-{name}"), false));
    fleet.ctl("put /app/v good --wait");
}

#[test]
fn operator_can_release_settings_for_once_while_no_machine_runs() {
    let mut fleet = Fleet::new(0, 1);
    fleet.start("m0", &["--leave"]);
    fleet.until_proven("first");
    fleet.stop("m0", Signal::TERM);
    fleet.ctl("put /app/v good");
    let (value, printed) = fleet.once_in_new_directory();
    assert!(value == "first" && printed.contains("--all-at-once"), "{printed}");
    fleet.ctl("rollout /app/ --all-at-once");
    assert_eq!(fleet.once_in_new_directory().0, "good");
}

/// Regression: a success from the lost history counted for the restored settings, and made them the proven ones.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn restore_brings_back_the_stop_and_the_proven_settings() {
    let mut fleet = Fleet::new(1, 1);
    fleet.ctl("retention set /app/ --keep=1h");
    stop_rollout(&fleet);
    let at = fleet.server.endpoint().to_owned();
    restore_after(&mut fleet.server, async || drop(ctl(&at, "put /app/v lost --wait"))).await;
    fleet.until_listed("0 current, 1 rejected");
    assert_eq!(fleet.until_turns("failed", 1), ["m0"]);
    assert_eq!(fleet.once_in_new_directory().0, "first");
    fleet.ctl("put /app/v good --wait");
}

#[test]
fn machine_without_history_does_not_start_again_with_the_files_that_have_killed_it() {
    let mut fleet = Fleet::new(2, 1);
    fleet.ctl("put /app/v fatal");
    let victim = &fleet.until_having("fatal", 1)[0];
    fleet.stop(victim, Signal::KILL);
    fleet.ctl("put /app/v good");
    fleet.compact();
    output(fleet.sync(victim).arg("--once"));
    assert_eq!(fleet.read(&format!("{victim}/v")), "first");
}

#[test]
fn key_that_cannot_be_a_file_does_not_keep_the_others_from_being_proven() {
    let fleet = Fleet::new(2, 1);
    fs::write(fleet.path("app.json"), r#"{"/app/v": "good", "/app/../x": "1"}"#).unwrap();
    let error =
        fleet.not_applied(&format!("import {} --yes --wait", fleet.path("app.json").display()));
    assert!(error.contains("skipping the key"), "{error}");
    fleet.until_having("good", 2);
    block_until("it is proven", || (fleet.once_in_new_directory().0 == "good").then_some(()));
}

#[test]
fn mistyped_prefix_does_not_empty_the_directory() {
    let mut fleet = Fleet::new(1, 1);
    fleet.stop("m0", Signal::TERM);
    let line = "sync /typo/ m0 --service --max-parallel=1 --report=m0";
    let mut sync = command_line(fleet.server.endpoint(), line);
    let _machine = Machine(sync.current_dir(fleet.path("")).spawn().unwrap());
    block_until("it refuses", || fleet.ctl("rollout /typo/").contains("is empty").then_some(()));
    assert_eq!(fleet.read("m0/v"), "first");
}
