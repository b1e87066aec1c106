//! `--wait`, `--hold`, `--health-command`, `--stop-signal` and `--stop-timeout`.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use quorate_tasks::clock;
use rustix::process::Signal;
use support::program::quoratectl;
use support::wait::block_until;

use super::contest::{Candidate, Contest, LONG_TTL, POLITE, STUBBORN};

fn elect(contest: &Contest, flags: &[&str], script: &str) -> Candidate {
    contest.start(&[&["elect", "job", "a", "--ttl=300"], flags].concat(), "a", script)
}

#[test]
fn wait_that_runs_out_has_its_own_exit_code_and_leaves_the_queue() {
    let (_server, contest) = Contest::alone();
    let _holder = elect(&contest, &["--wait=0"], POLITE);
    let error =
        format!("Error: gave up waiting for the owner of the key {}\n", contest.term(0).key);
    for line in [
        "lock job --wait=0 true",
        "lock job --wait=0",
        "elect job b --wait=200ms -- true",
        "elect job b --wait=200ms",
    ] {
        let exit = Candidate::spawn(contest.command(&[]).args(line.split(' '))).exit();
        assert_eq!(exit, (Some(73), error.clone()), "{line}");
    }
    assert_eq!(contest.leases().len(), 2);
}

#[test]
fn unhealthy_program_is_killed_and_hands_over() {
    let (_server, contest) = Contest::alone();
    let check = "--health-command=echo $QUORATE_LOCK_KEY >>checks; test ! -e sick";
    let mut first =
        elect(&contest, &[check, "--health-interval=10ms", "--stop-timeout=100ms"], STUBBORN);
    let key = contest.term(0).key;
    let _second = contest.elect("b", LONG_TTL, POLITE);
    block_until("checks have passed", || {
        (contest.file("checks").matches(&key).count() > 3).then_some(())
    });
    fs::write(contest.folder.path().join("sick"), "").unwrap();
    contest.term(1);
    let (code, error) = first.exit();
    assert_eq!(
        (code, error.matches("health check failed: exit status 1").count()),
        (Some(75), 3),
        "{error}"
    );
}

#[test]
fn health_check_that_hangs_fails_and_is_killed() {
    let (_server, contest) = Contest::alone();
    let check = "--health-command=setsid sleep 600 & echo $! >>checks; wait";
    let flags = [check, "--health-interval=10ms", "--health-timeout=200ms"];
    let (code, error) = elect(&contest, &flags, POLITE).exit();
    assert!(code == Some(75) && error.ends_with("timed out after 200ms\n"), "{error}");
    assert!(contest.file("checks").lines().all(|pid| !Path::new("/proc").join(pid).exists()));
}

#[test]
fn stop_signal_lets_the_main_process_wait_for_its_child() {
    let script = "trap 'echo >finish; wait $!; echo $? >child; exit 0' USR2; sleep 600 &
        until [ -e finish ]; do sleep 0.01; done & started; wait";
    for is_revoked in [false, true] {
        let (_server, contest) = Contest::alone();
        let mut holder = elect(&contest, &["--stop-signal=usr2"], script);
        let term = contest.term(0);
        match is_revoked {
            true => contest.revoke(term.lease()),
            false => holder.signal(Signal::TERM),
        }
        assert_eq!(holder.exit().0, Some(if is_revoked { 75 } else { 0 }));
        assert_eq!(contest.file("child"), "0\n");
        assert!(!contest.is_running());
    }
}

#[test]
fn stop_timeout_ends_a_program_that_ignores_sigterm() {
    let (_server, contest) = Contest::alone();
    let mut holder = elect(&contest, &["--stop-timeout=100ms"], STUBBORN);
    contest.term(0);
    holder.signal(Signal::TERM);
    let (code, error) = holder.exit();
    assert!(code == Some(255) && error.contains("--stop-timeout"), "{error}");
    assert!(!contest.is_running());
    assert_eq!(contest.leases(), [""; 0]);
}

/// Regression: a short cron job ran on every machine, because each had finished before the next began.
#[test]
fn hold_keeps_the_lock_after_the_program_has_exited() {
    let (_server, contest) = Contest::alone();
    let run = |line: &str| Candidate::spawn(contest.command(&[]).args(line.split(' '))).exit().0;
    assert_eq!([(); 3].map(|()| run("lock --wait=0 --hold=1h job -- true")), [0, 73, 73].map(Some));
    assert!(contest.ctl(&["locks"]).contains("held"));

    let begun = clock::now();
    assert_eq!(run("lock --hold=2 --ttl=5m other -- false"), Some(1));
    assert_eq!(run("lock --wait=1d other -- true"), Some(0));
    assert!(begun.elapsed() >= Duration::from_secs(2));
}

#[test]
fn unhealthy_program_has_its_own_stop_timeout() {
    let (_server, contest) = Contest::alone();
    let check = ["--health-command=test ! -e sick", "--health-interval=10ms"];
    let flags = [check, ["--stop-timeout=1h", "--health-stop-timeout=100ms"]].concat();
    let mut holder = elect(&contest, &flags, STUBBORN);
    contest.term(0);
    fs::write(contest.folder.path().join("sick"), "").unwrap();
    assert_eq!(holder.exit().0, Some(75));
}

/// Regression: a script's background job ignores SIGQUIT, and passed that on to the program.
#[test]
fn stop_signal_reaches_a_program_that_a_script_has_started() {
    let (server, _contest) = Contest::alone();
    let script = r#""$0" lock --stop-signal=QUIT job -- sh -c 'trap "exit 7" QUIT; kill -QUIT $$' & wait $!"#;
    let mut shell = Command::new("sh");
    shell.args(["-c", script]).arg(quoratectl()).env("QUORATECTL_ENDPOINTS", server.endpoint());
    assert_eq!(shell.status().unwrap().code(), Some(7));
}
