//! What stops a rollout, and what lets it continue.

use rustix::process::Signal;
use support::ctl::try_ctl;
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::programs;
use crate::operations::rollout::Machine;

#[test]
#[ignore = "slow"]
fn good_change_goes_to_as_many_at_a_time_as_allowed() {
    for program in programs() {
        let fleet = Fleet::of(&program, 5, 2);
        fleet.set("hold-good", true);
        fleet.ctl("put /app/v good");
        fleet.until_turns("waiting", 3);
        let holders = fleet.until_turns("applying", 2);
        assert_eq!(fleet.until_having("good", 2), holders);
        assert!(
            fleet.ctl("rollout /app/").contains(&format!("the turn of {}", holders.join(", ")))
        );
        assert!(fleet.not_applied("rollout /app/ --wait=1s").contains("it is the turn of"));

        fleet.set("hold-good", false);
        assert!(fleet.ctl("rollout /app/ --wait").contains("Applied by 5 reporters"));
        assert_eq!(fleet.take_runs().len(), 5);
    }
}

#[test]
fn bad_value_stays_on_one_machine_until_it_is_undone() {
    for program in programs() {
        let fleet = Fleet::of(&program, 3, 1);
        let error = fleet.not_applied("put /app/v bad --wait");
        let [victim] = &fleet.having_run("bad")[..] else { panic!("not one victim: {error}") };
        assert!(error.contains(&format!("stopped at {victim}: the command failed")), "{error}");
        assert!(
            error.contains("no bad") && error.contains(&format!("--give-up={victim}")),
            "{error}"
        );

        fleet.not_applied("put /app/unrelated 1 --wait");
        fleet.not_applied("del /app/unrelated --wait");

        let (_, undo) = error.trim().split_once("To undo: quoratectl ").unwrap();
        fleet.ctl(&format!("{undo} --yes --wait"));
        let runs = [format!("{victim}=bad"), format!("{victim}=first")];
        assert_eq!(fleet.take_runs(), runs, "the others need no command");
        fleet.ctl("put /app/v next --wait");
    }
}

#[test]
#[ignore = "slow"]
fn undo_of_a_value_that_the_check_has_refused_runs_no_command() {
    let fleet = Fleet::new(3, 1);
    assert!(fleet.not_applied("put /app/v invalid --wait").contains("the check failed"));
    fleet.until_turns("failed", 1);
    fleet.ctl("put /app/v first --wait");
    fleet.until_turns("failed", 0);
    assert_eq!(fleet.take_runs(), [""; 0]);
}

#[test]
#[ignore = "slow"]
fn rejection_stops_the_other_slots_too() {
    let fleet = Fleet::new(4, 2);
    fleet.set("hold-good", true);
    fleet.ctl("put /app/v good");
    let holders = fleet.until_having("good", 2);
    fleet.set(&format!("broken-{}", holders[0]), true);
    // Its turn would end before the failure is known.
    fleet.signal(&holders[1], Signal::STOP);
    fleet.set("hold-good", false);
    fleet.until_turns("failed", 1);
    fleet.signal(&holders[1], Signal::CONT);
    fleet.until_listed("1 current, 2 behind, 1 rejected");
    fleet.until_turns("applying", 0);
    fleet.not_applied("rollout /app/ --wait");
    assert_eq!(fleet.having_run("good"), holders);
    assert_eq!(fleet.once_in_new_directory().0, "first", "a success on one machine proves nothing");
}

#[test]
#[ignore = "slow"]
fn turn_outlasts_a_stop_forgetting_and_a_restart() {
    let mut fleet = Fleet::new(2, 1);
    fleet.set("hold-bad", true);
    fleet.ctl("put /app/v bad");
    let victim = &fleet.until_having("bad", 1)[0];
    fleet.stop(victim, Signal::TERM);
    assert_eq!(&fleet.until_turns("lost", 1)[0], victim);
    assert_eq!(fleet.read(&format!("{victim}/v")), "first");
    assert!(fleet.ctl("rollout /app/ --forget-gone").contains("Forgot 0"));
    let forget = try_ctl(fleet.server.endpoint(), &format!("rollout /app/ --forget={victim}"));
    assert!(forget.unwrap_err().contains("--give-up"));
    assert!(
        fleet
            .not_applied("rollout /app/ --wait --ignore-gone")
            .contains("died, hung or lost contact")
    );

    // It starts with the earlier settings, which succeed. That must not free its turn.
    fleet.set("hold-bad", false);
    fleet.take_runs();
    fleet.start(victim, &[]);
    fleet.until_listed("0 current, 1 behind, 1 rejected");
    assert_eq!(fleet.take_runs(), [format!("{victim}=bad"), format!("{victim}=first")]);
    fleet.ctl("put /app/v good --wait");
}

#[test]
#[ignore = "slow"]
fn machine_that_dies_stops_the_rollout_only_in_its_turn() {
    let mut fleet = Fleet::new(4, 1);
    fleet.set("hold-good", true);
    fleet.ctl("put /app/v good");
    let waiter = &fleet.until_turns("waiting", 3)[0];
    fleet.stop(waiter, Signal::KILL);
    fleet.set("hold-good", false);
    fleet.until_listed("3 current, 1 gone");
    fleet.until_proven("good");
    fleet.ctl("rollout /app/ --forget-gone");

    assert!(fleet.not_applied("put /app/v fatal --wait").contains("To undo"));
    let victim = &fleet.until_turns("lost", 1)[0];
    assert_eq!(fleet.having("fatal"), [victim.as_str()]);
    let error = fleet.not_applied("put /app/v better --undo-on-failure");
    assert!(error.contains("was not undone"), "that would bring the fatal value back: {error}");
    assert!(
        fleet.ctl(&format!("rollout /app/ --give-up={victim} --wait")).contains("Applied by 2")
    );
}

#[test]
#[ignore = "slow"]
fn command_that_hangs_stops_the_rollout() {
    let mut fleet = Fleet::new(0, 1);
    ["m0", "m1"].into_iter().for_each(|name| fleet.start(name, &["--exec-timeout=3s"]));
    fleet.until_listed("2 current");
    fleet.set("hold-slow", true);
    assert!(fleet.not_applied("put /app/v slow --wait").contains("killed after the timeout"));
    assert_eq!(fleet.having_run("slow").len(), 1);
}

#[test]
#[ignore = "slow"]
fn machine_that_was_given_up_stops_nothing_until_it_succeeds() {
    let fleet = Fleet::new(3, 1);
    let refusal = try_ctl(fleet.server.endpoint(), "rollout /app/ --give-up=m0").unwrap_err();
    assert!(refusal.contains("holds no turn"), "{refusal}");
    fleet.set("broken-m0", true);
    fleet.not_applied("put /app/v good --wait");
    fleet.ctl("rollout /app/ --give-up=m0");
    fleet.until_listed("2 current, 1 rejected");
    let error = fleet.not_applied("put /app/v better --undo-on-failure");
    assert!(error.contains("1 of 3") && fleet.stored("v") == "better", "{error}");
    fleet.until_proven("better");

    fleet.set("broken-m0", false);
    fleet.ctl("put /app/v best --wait");
    fleet.until_turns("given-up", 0);
    fleet.set("broken-m0", true);
    assert!(fleet.not_applied("put /app/v last --wait").contains("stopped at m0"));
}

#[test]
#[ignore = "slow"]
fn urgent_change_reaches_all_at_once_but_the_next_does_not() {
    let fleet = Fleet::new(4, 1);
    fleet.set("hold-urgent", true);
    fleet.ctl("put /app/v urgent");
    fleet.until_turns("waiting", 3);
    fleet.ctl("rollout /app/ --all-at-once");
    fleet.until_having("urgent", 4);
    assert_eq!(fleet.once_in_new_directory().0, "urgent");
    fleet.set("hold-urgent", false);
    fleet.ctl("rollout /app/ --wait");
    fleet.not_applied("put /app/v bad --wait");
    assert_eq!(fleet.having_run("bad").len(), 1);
}

#[test]
#[ignore = "slow"]
fn machine_without_the_permission_keeps_its_files() {
    let mut fleet = Fleet::new(1, 1);
    fleet.stop("m0", Signal::TERM);
    let users = ["user add root:r", "user add app:a", "role add app", "user grant-role app app"];
    for line in users
        .into_iter()
        .chain(["role grant-permission app read /app/ --prefix", "put /app/v good"])
    {
        fleet.ctl(line);
    }
    fleet.ctl("auth enable");
    for name in ["m0", "new"] {
        fleet.start(name, &["--user=app:a"]);
        let log = format!("{name}.log");
        block_until("it says why", || {
            fleet.read(&log).contains("needs the permission to read and write").then_some(())
        });
    }
    assert_eq!([fleet.read("m0/v"), fleet.read("new/v")], ["first", ""]);
    fleet.ctl("--user=root:r role grant-permission app readwrite quorate-reports:/app/ --prefix");
    fleet.until_having("good", 2);
}

/// Each turn takes 35 s, so the rollout outlasts the minute that a wait otherwise has.
#[test]
#[ignore = "slow"]
fn wait_lasts_while_machines_finish_their_turns() {
    let fleet = Fleet::new(0, 1);
    let slow = r#"[ "$(cat "$QUORATE_SYNC_DIRECTORY/v")" = first ] || sleep 35"#;
    let _machines = ["a", "b"].map(|name| {
        let mut sync = fleet.sync(name);
        sync.arg(format!("--report={name}")).args(["--", "sh", "-c", slow]);
        Machine(sync.spawn().unwrap())
    });
    fleet.until_listed("2 current");
    assert!(fleet.ctl("put /app/v good --wait").contains("Applied by 2 reporters"));
}
