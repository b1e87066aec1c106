//! Machines come and go without an operator.

use std::process::Stdio;
use std::time::Duration;

use quorate_tasks::clock;
use rustix::process::Signal;
use serde_json::Value;
use support::ctl::command_line;
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::programs;

const PROVEN: &str = "quorate-reports:/app/#/proven";

fn leaving_fleet(count: usize) -> Fleet {
    let mut fleet = Fleet::new(0, 1);
    (0..count).for_each(|number| fleet.start(&format!("m{number}"), &["--leave"]));
    fleet.until_listed(&format!("{count} current"));
    fleet.until_proven("first");
    fleet
}

#[test]
fn machine_that_leaves_in_its_turn_puts_its_files_back_and_frees_it() {
    let mut fleet = leaving_fleet(3);
    fleet.set("hold-good", true);
    let mut put = fleet.spawn("put /app/v good --undo-on-failure");
    let leaver = &fleet.until_having("good", 1)[0];
    fleet.stop(leaver, Signal::TERM);
    assert_eq!(fleet.read(&format!("{leaver}/v")), "first");
    fleet.start("new", &["--leave"]);
    fleet.set("hold-good", false);
    assert!(put.wait().unwrap().success());
    fleet.until_listed("3 current");
}

#[test]
#[ignore = "slow"]
fn machine_that_leaves_after_a_failure_stops_the_rollout_until_the_undo() {
    let mut fleet = leaving_fleet(3);
    fleet.not_applied("put /app/v bad --wait");
    let victim = &fleet.until_turns("failed", 1)[0];
    fleet.stop(victim, Signal::TERM);
    assert!(fleet.not_applied("rollout /app/ --wait").contains("it is gone, and had failed"));
    assert_eq!(fleet.having_run("bad"), [victim.as_str()]);
    fleet.compact();
    assert!(fleet.ctl("put /app/v first --wait").contains("Applied by 2"));
    fleet.ctl("put /app/v good --wait");
}

/// Regression: the undo did not reach the machines that had the change, and no later change reached any.
#[test]
#[ignore = "slow"]
fn undo_passes_a_machine_that_has_died_in_its_turn() {
    for program in programs() {
        let mut fleet = Fleet::of(&program, 3, 1);
        fleet.set("hold-good", true);
        let mut put = fleet.spawn("put /app/v good --undo-on-failure --ignore-gone");
        let first = &block_until("a command runs", || fleet.having_run("good").pop());
        // Its command ends, but the next turn begins only once the file is back.
        fleet.signal(first, Signal::STOP);
        fleet.set("hold-good", false);
        block_until("its command has ended", || fleet.read("ends").contains("good").then_some(()));
        fleet.set("hold-good", true);
        fleet.signal(first, Signal::CONT);
        let second = fleet.until_having("good", 2).into_iter().find(|it| it != first).unwrap();
        fleet.stop(&second, Signal::KILL);
        fleet.compact();
        assert_eq!(put.wait().unwrap().code(), Some(78));
        assert_eq!(fleet.having("first").len(), 2);
        fleet.until_turns("lost", 0);
        fleet.ctl("put /app/v better --wait --ignore-gone");
    }
}

#[test]
#[ignore = "slow"]
fn proof_without_a_hash_is_compared_through_the_history() {
    let mut fleet = leaving_fleet(2);
    fleet.not_applied("put /app/v bad --wait");
    let mut proven: Value = fleet.ctl(&format!("get {PROVEN} --print-value-only")).parse().unwrap();
    proven.as_object_mut().unwrap().remove("hash").unwrap();
    fleet.ctl(&format!("put {PROVEN} {proven}"));
    let victim = &fleet.until_turns("failed", 1)[0];
    fleet.stop(victim, Signal::TERM);
    fleet.ctl("put /app/v first --wait");
    assert!(fleet.ctl(&format!("get {PROVEN}")).contains("hash"));
}

#[test]
#[ignore = "slow"]
fn good_changes_complete_while_machines_are_replaced() {
    const MACHINES: usize = 20;
    // Much shorter than in a deployment, because the turns are, too.
    const REPLACEMENT_INTERVAL: Duration = Duration::from_millis(700);
    let mut fleet = leaving_fleet(MACHINES);
    let mut replaced = 0;
    let mut replaced_at = clock::now();
    for change in 0..10 {
        let line = format!("put /app/v good{change} --undo-on-failure");
        let mut put =
            command_line(fleet.server.endpoint(), &line).stdout(Stdio::null()).spawn().unwrap();
        let status = block_until("the change is complete", || {
            if clock::now() - replaced_at > REPLACEMENT_INTERVAL {
                // The machine whose command has run last is the most likely one to be in its turn.
                let runs = fleet.read("runs");
                let mut names = runs.lines().rev().filter_map(|run| Some(run.split_once('=')?.0));
                let leaver = names.find(|name| fleet.is_running(name)).unwrap();
                fleet.stop(leaver, Signal::TERM);
                fleet.start(&format!("new{replaced}"), &["--leave"]);
                replaced += 1;
                replaced_at = clock::now();
            }
            put.try_wait().unwrap()
        });
        assert!(status.success(), "{line}");
    }
    assert!(replaced > 0);
    fleet.until_having("good9", MACHINES);
}
