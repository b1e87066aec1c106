//! The program that `lock` and `elect` run: its input, environment variables, signals and exit, and how it is
//! terminated when the processes that supervise it fail.

use std::io::Write;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use support::program::quoratectl;
use support::relay::Relay;
use support::wait::block_until;

use super::contest::{Candidate, Contest, LONG_TTL, POLITE, SHORT_TTL, STUBBORN};

/// A program that ignores SIGTERM. One of its children has left the program's process group, and another has left its
/// session.
const ESCAPING: &str = "trap '' TERM; timeout 600 sleep 600 & (setsid sleep 600 &); started; wait";

const LEFT_BEHIND: &str = "Warning: stopped the processes that the program left behind; a service must stay in the foreground\n";

fn lost(what: &str, reason: &str) -> (Option<i32>, String) {
    (Some(75), format!("Error: lost the {what} and stopped the program: {reason}\n"))
}

#[test]
fn program_gets_input_and_token_and_passes_on_its_exit_code() {
    let (_server, contest) = Contest::alone();
    let script = r#"cat; echo "$ETCD_LOCK_KEY $ETCD_LOCK_REV $QUORATE_LOCK_KEY $QUORATE_FENCING_TOKEN"
        "$0" get --prefix "" -w json; exit 7"#;
    for verb in [&["lock", "job"][..], &["elect", "job", "me"]] {
        let mut command = contest.command(verb);
        command.args(["--", "sh", "-c", script]).arg(quoratectl());
        command.env("QUORATE_FENCING_TOKEN", "of an outer lock").stdin(Stdio::piped());
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"input\n").unwrap();
        let output = child.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(7));
        let text = String::from_utf8(output.stdout).unwrap();
        let lines: Vec<&str> = text.lines().collect();
        let keys: Value = serde_json::from_str(lines[2]).unwrap();
        assert_eq!(keys["count"], 1);
        let key = format!("job/{:x}", keys["kvs"][0]["lease"].as_i64().unwrap());
        let token = &keys["kvs"][0]["create_revision"];
        assert_eq!(lines[..2], ["input", &format!("{key} {token} {key} {token}")]);
    }
}

#[test]
fn program_that_cannot_start_releases_the_leadership() {
    let (_server, contest) = Contest::alone();
    let mut command = contest.command(&["elect", "job", "me", "--", "/no/such"]);
    let error = "Error: fork/exec /no/such: no such file or directory\n";
    assert_eq!(Candidate::spawn(&mut command).exit(), (Some(1), error.to_owned()));
    assert_eq!(contest.leases(), [""; 0]);
}

#[test]
fn program_without_a_proposal_or_the_dashes_is_refused() {
    let contest = Contest::new("unix:///nonexistent");
    for words in ["job -- sh x", "job me sh", "-l job me -- sh", "job me --ttl=0 -- sh"] {
        let mut command = contest.command(&["elect"]);
        assert_eq!(Candidate::spawn(command.args(words.split(' '))).exit().0, Some(128), "{words}");
    }
}

#[test]
fn children_of_a_program_that_exits_are_gone_before_the_next_starts() {
    let (_server, contest) = Contest::alone();
    let mut first = contest.elect("a", SHORT_TTL, &format!("trap 'exit 0' USR1; {ESCAPING}"));
    let term = contest.term(0);
    let _second = contest.elect("b", SHORT_TTL, POLITE);
    contest.queue_of(2);
    kill_process(term.program, Signal::USR1).unwrap();
    contest.term(1);
    assert_eq!(first.exit(), (Some(0), LEFT_BEHIND.to_owned()));
}

#[test]
fn lock_spares_a_daemon_but_no_other_child() {
    let (_server, contest) = Contest::alone();
    let script = "setsid sh -c 'echo $$ >daemon; exec sleep 60' 9>&- >&- 2>&- &
        sleep 600 & until [ -s daemon ]; do sleep 0.01; done";
    assert_eq!(contest.start(&["lock", "job"], "a", script).exit(), (Some(0), String::new()));
    assert!(!contest.is_running());
    let daemon = Pid::from_raw(contest.file("daemon").trim().parse().unwrap()).unwrap();
    kill_process(daemon, Signal::KILL).expect("the daemon still runs");
}

#[test]
#[ignore = "slow"]
fn lock_stops_daemons_when_its_program_is_asked_to_stop_or_dies_of_a_signal() {
    // The signal goes to `quoratectl`. With `None`, the test kills the program instead.
    for (trap, signal) in [
        (":", Some(Signal::TERM)),
        ("trap 'exit 0' TERM", Some(Signal::TERM)),
        ("trap 'exit 0' INT", Some(Signal::INT)),
        (":", None),
    ] {
        let (_server, contest) = Contest::alone();
        let script = format!(
            r#"{trap}; setsid sh -c 'trap "" INT TERM; echo >daemon; exec sleep 60' >&- 2>&- &
            until [ -s daemon ]; do sleep 0.01; done; started; wait"#
        );
        let mut holder = contest.start(&["lock", "job", "--ttl=4"], "a", &script);
        let term = contest.term(0);
        match signal {
            Some(signal) => holder.signal(signal),
            None => kill_process(term.program, Signal::KILL).unwrap(),
        }
        holder.exit();
        assert!(!contest.is_running(), "{trap}, {signal:?}");
    }
}

#[test]
fn program_that_starts_a_session_holds_the_lock_and_gets_signals() {
    for verb in [&["lock", "job"][..], &["elect", "job", "a"]] {
        let (_server, contest) = Contest::alone();
        let script = r#"exec setsid sh -c 'trap "exit 7" TERM; sleep 60 & echo $$ >pid; wait'"#;
        let mut holder = contest.start(verb, "a", &format!("started; {script}"));
        let term = contest.term(0);
        let pid = block_until("the session starts", || contest.file("pid").trim().parse().ok());
        assert_eq!(Pid::from_raw(pid), Some(term.program), "setsid has forked");
        assert_eq!(contest.queue_of(1), [term.lease()]);
        holder.signal(Signal::TERM);
        assert_eq!(holder.exit().0, Some(7));
        assert!(!contest.is_running());
    }
}

#[test]
fn group_that_the_program_creates_is_killed_with_the_watchdog() {
    for wrapper in ["setsid", "timeout 60"] {
        let (_server, contest) = Contest::alone();
        let script = format!("started; exec {wrapper} sh -c 'sleep 60 & echo >ready; wait'");
        let holder = contest.elect("a", LONG_TTL, &script);
        let term = contest.term(0);
        block_until("the child runs", || (!contest.file("ready").is_empty()).then_some(()));
        holder.signal(Signal::STOP);
        kill_process(term.watchdog, Signal::KILL).unwrap();
        block_until("the program is gone", || (!contest.is_running()).then_some(()));
    }
}

#[test]
fn signals_are_forwarded_and_the_lock_is_held_until_the_exit() {
    let (_server, contest) = Contest::alone();
    let script = "for s in HUP INT TERM; do trap \"echo $s >>signals\" $s; done; trap 'exit 3' USR2
        started; while :; do sleep 0.1 & wait; done";
    let mut holder = contest.start(&["lock", "job"], "a", script);
    let term = contest.term(0);
    for (signal, name) in [(Signal::HUP, "HUP\n"), (Signal::INT, "INT\n"), (Signal::TERM, "TERM\n")]
    {
        holder.signal(signal);
        block_until("the signal arrives", || contest.file("signals").ends_with(name).then_some(()));
    }
    let mut waiter = contest.elect("b", LONG_TTL, POLITE);
    assert_eq!(contest.queue_of(2)[0], term.lease());
    // Only the last signal is meant for a candidate that waits.
    for signal in [Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2, Signal::TERM] {
        waiter.signal(signal);
    }
    let (code, error) = waiter.exit();
    assert!(code == Some(1) && error.ends_with("Error: context canceled\n"), "{error}");
    assert_eq!(contest.queue_of(1), [term.lease()]);
    holder.signal(Signal::USR2);
    assert_eq!(holder.exit().0, Some(3));
}

#[test]
fn program_at_a_terminal_reads_it_and_gets_ctrl_c_once() {
    let (_server, contest) = Contest::alone();
    let program = r#"trap "echo INT >>log" INT; read a; read b </dev/tty; echo $a $b >>log
        until read c; do :; done; exit $c"#;
    let line = format!("exec '{}' lock job -- sh -c '{program}'", quoratectl().display());
    let mut script = Command::new("script");
    script.args(["-qec", &line, "/dev/null"]).current_dir(contest.folder.path());
    script.env("SHELL", "/bin/sh").env("QUORATECTL_ENDPOINTS", &contest.endpoints);
    let mut terminal = Candidate::spawn(script.stdin(Stdio::piped()).stdout(Stdio::null()));
    let mut keyboard = terminal.0.stdin.take().unwrap();
    keyboard.write_all(b"one\ntwo\n").unwrap();
    block_until("the program has read", || (contest.file("log") == "one two\n").then_some(()));
    keyboard.write_all(b"\x03").unwrap();
    // Type another line, because the shell may not run its trap until it has read a line.
    keyboard.write_all(b"4\n").unwrap();
    assert_eq!(terminal.exit().0, Some(4));
    assert_eq!(contest.file("log"), "one two\nINT\n");
}

#[test]
fn waiting_candidate_ends_when_its_terminal_hangs_up() {
    let (_server, contest) = Contest::alone();
    contest.ctl(&["put", "job/blocker", ""]);
    let line = format!("exec 9>running; flock 9; exec '{}' lock job true", quoratectl().display());
    let mut script = Command::new("env");
    script.args(["--default-signal=HUP", "script", "-qec", &line, "/dev/null"]);
    script.current_dir(contest.folder.path());
    script.env("SHELL", "/bin/sh").env("QUORATECTL_ENDPOINTS", &contest.endpoints);
    let terminal = Candidate::spawn(script.stdin(Stdio::piped()).stdout(Stdio::null()));
    contest.queue_of(1);
    terminal.signal(Signal::KILL);
    block_until("the candidate is gone", || (!contest.is_running()).then_some(()));
}

#[test]
fn program_that_loses_its_lock_gets_sigterm_then_sigkill() {
    let (_server, contest) = Contest::alone();
    let script = "trap 'echo TERM >>signals' TERM; started; while :; do sleep 600 & wait; done";
    let mut holder = contest.start(&["lock", "job", "--ttl=4"], "a", script);
    contest.revoke(contest.term(0).lease());
    assert_eq!(holder.exit(), lost("lock", "the lease was revoked or the key was deleted"));
    assert_eq!(contest.file("signals"), "TERM\n");
    assert!(!contest.is_running());
}

#[test]
#[ignore = "slow"]
fn program_of_a_partitioned_candidate_is_gone_before_the_lease_expires() {
    let (server, contest) = Contest::alone();
    let (relay, link) = Relay::with_link(server.endpoint());
    let endpoint = format!("--endpoints={}", relay.url());
    let mut first = contest.start(&["elect", "job", "a", "--ttl=4", &endpoint], "a", ESCAPING);
    contest.term(0);
    link.set_cut(true);
    contest.queue_of(0);
    assert!(!contest.is_running());
    assert_eq!(first.exit(), lost("leadership", "the lease could not be renewed in time"));
}

#[test]
#[ignore = "slow"]
fn watchdog_stops_the_program_when_quoratectl_is_killed_or_stopped() {
    let (_server, contest) = Contest::alone();
    let killed = contest.elect("a", SHORT_TTL, ESCAPING);
    contest.term(0);
    let mut stopped = contest.elect("b", SHORT_TTL, ESCAPING);
    killed.signal(Signal::KILL);
    contest.term(1);
    let _last = contest.elect("c", SHORT_TTL, POLITE);
    stopped.signal(Signal::STOP);
    contest.term(2);
    stopped.signal(Signal::CONT);
    assert_eq!(stopped.exit().0, Some(75));
}

#[test]
fn quoratectl_stops_the_program_when_the_watchdog_is_killed() {
    let (_server, contest) = Contest::alone();
    let mut first = contest.elect("a", LONG_TTL, ESCAPING);
    let term = contest.term(0);
    let _second = contest.elect("b", LONG_TTL, POLITE);
    kill_process(term.watchdog, Signal::KILL).unwrap();
    contest.term(1);
    assert_eq!(first.exit(), lost("leadership", "the watchdog has exited"));
}

#[test]
fn stopped_watchdog_is_continued() {
    let (_server, contest) = Contest::alone();
    let mut holder = contest.elect("a", LONG_TTL, POLITE);
    let term = contest.term(0);
    kill_process(term.watchdog, Signal::STOP).unwrap();
    kill_process(term.program, Signal::USR1).unwrap();
    assert_eq!(holder.exit(), (Some(0), LEFT_BEHIND.to_owned()));
}

#[test]
fn process_group_is_killed_in_time_when_quoratectl_and_the_watchdog_are_stopped() {
    let (_server, contest) = Contest::alone();
    let mut first = contest.elect("a", SHORT_TTL, STUBBORN);
    let term = contest.term(0);
    let _second = contest.elect("b", SHORT_TTL, POLITE);
    first.signal(Signal::STOP);
    kill_process(term.watchdog, Signal::STOP).unwrap();
    contest.term(1);
    first.signal(Signal::CONT);
    assert_eq!(first.exit().0, Some(75));
}

#[test]
fn process_group_is_killed_with_the_watchdog() {
    let (_server, contest) = Contest::alone();
    let holder = contest.elect("a", LONG_TTL, STUBBORN);
    let term = contest.term(0);
    holder.signal(Signal::STOP);
    kill_process(term.watchdog, Signal::KILL).unwrap();
    block_until("the program is gone", || (!contest.is_running()).then_some(()));
}
