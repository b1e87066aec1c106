//! A switch asks about the members of the source before the fence, does not wait for dead ones, and notices a restart.

use std::fs::File;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};

use quorate_tasks::clock;
use rustix::net::{AddressFamily, SocketType, bind, listen, socket, sockopt};
use rustix::pty::{OpenptFlags, ioctl_tiocgptpeer, openpt, unlockpt};

use super::switch::{BEGUN, FENCED, OPENED, WAITING};
use super::*;

/// Drops all packets to the port of `url`, as a dead machine does, until the result is dropped. Linux ignores new
/// connections while the backlog of a listener is full.
fn drop_packets(url: &str) -> impl Sized + use<> {
    let address: SocketAddr = url.trim_start_matches("http://").parse().unwrap();
    let listener = socket(AddressFamily::INET, SocketType::STREAM, None).unwrap();
    sockopt::set_socket_reuseaddr(&listener, true).unwrap();
    bind(&listener, &address).unwrap();
    listen(&listener, 0).unwrap();
    (listener, TcpStream::connect_timeout(&address, Duration::from_millis(200)))
}

/// A stop command that kills members, and then hangs until it is released or dropped.
struct Script {
    dir: TempDir,
    line: String,
}

impl Script {
    fn killing(members: &[Server]) -> Script {
        let dir = tempfile::tempdir().unwrap();
        let pids: Vec<String> = members.iter().map(|it| it.process_id().to_string()).collect();
        let hold = dir.path().join("hold");
        File::create(&hold).unwrap();
        let line = format!(
            "kill -9 {}; while [ -e {} ]; do sleep 0.05; done",
            pids.join(" "),
            hold.display()
        );
        Script { dir, line }
    }

    fn release(&self) {
        std::fs::remove_file(self.dir.path().join("hold")).unwrap();
    }

    /// `migrate switch --yes` with this script, and the arguments of `line`.
    fn switch(&self, trial: &Trial, line: &str) -> Command {
        let line = format!("migrate switch --yes --from={} {line}", trial.from());
        let mut command = ctl::command_line(&trial.to(), line.trim_end());
        command.args(["--stop-command", &self.line]);
        command
    }
}

/// Starts `command` on a terminal, on which `typed` is waiting.
fn start_on_terminal(command: &mut Command, typed: &str) -> (Running, File) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let mut user = File::from(openpt(flags).unwrap());
    unlockpt(&user).unwrap();
    let terminal = ioctl_tiocgptpeer(&user, flags).unwrap();
    user.write_all(typed.as_bytes()).unwrap();
    (Running::with_input(command, terminal.into()), user)
}

/// Waits until `command` has failed with `text`, and checks that the source was never fenced.
async fn assert_refused(trial: &Trial, mut command: Running, text: &str) {
    assert!(!command.succeeds().await);
    command.until_line(text).await;
    assert!(!command.log().contains(BEGUN));
    try_put(trial.source.members[0].endpoint(), "not fenced").await.unwrap();
}

/// Regression: the switch stopped two members, and then waited for the stop command to give up on the third.
#[tokio::test]
#[ignore = "slow"]
async fn dead_machine_is_confirmed_before_the_fence_and_delays_nothing() {
    for (number, program) in sources().into_iter().enumerate() {
        let mut trial = Trial::of(Cluster::start(&program, 3), &[]);
        trial.source.members[2].kill().await;
        let addresses = &trial.source.members[2].launched().addresses;
        let _dead = [&addresses.client_url, &addresses.peer_url].map(|url| drop_packets(url));
        let script = Script::killing(&trial.source.members[..2]);
        let unasked = Running::start(&mut script.switch(&trial, ""));
        assert_refused(&trial, unasked, "--confirm-stopped=member3").await;

        let line = if number % 2 == 0 { "--confirm-stopped=member3" } else { "" };
        let (mut switch, _user) = start_on_terminal(&mut script.switch(&trial, line), "y\n");
        switch.until_line(FENCED).await;
        let fenced_at = clock::now();
        assert_eq!(switch.log().contains("member3 is silent"), line.is_empty());
        switch.until_line(OPENED).await;
        try_put(trial.copy.members[0].endpoint(), "k").await.unwrap();
        eprintln!("{}: writes paused for {:?}", program.display(), clock::now() - fenced_at);
        switch.until_line("Waiting for --stop-command to end").await;
        script.release();
        assert!(switch.succeeds().await);
    }
}

/// A source of one member whose advertised URL does not lead to it, as in a container.
fn trial_with_hidden_member() -> Trial {
    let closed = format!("--advertise-client-urls={}", MemberAddresses::free("").client_url);
    Trial::of(Cluster::start_with(&program_under_test(), 1, &[&closed]), &[])
}

/// Regression: without a terminal, the switch killed the source, and then waited for a confirmation for ever.
#[tokio::test]
#[ignore = "slow"]
async fn hidden_member_is_confirmed_before_the_fence_and_stopped_by_the_command() {
    for line in ["", "--confirm-stopped=member1"] {
        let trial = trial_with_hidden_member();
        let script = Script::killing(&trial.source.members);
        let unasked = Running::start(&mut script.switch(&trial, ""));
        assert_refused(&trial, unasked, "--confirm-stopped=member1").await;
        let (declined, _user) = start_on_terminal(&mut script.switch(&trial, ""), "n\n");
        assert_refused(&trial, declined, "could not see these members").await;

        let (switch, _user) = start_on_terminal(&mut script.switch(&trial, line), "y\n");
        switch.until_line("Waiting for --stop-command to stop member1").await;
        assert!(try_put(&trial.to(), "k").await.is_err());
        script.release();
        switch.until_line(OPENED).await;
    }
}

/// Regression: the copy opened although nothing had stopped the member.
#[tokio::test]
#[ignore = "slow"]
async fn failed_stop_command_voids_the_flag_for_a_hidden_member() {
    let trial = trial_with_hidden_member();
    let mut script = Script::killing(&trial.source.members);
    script.release();
    script.line += "; false";
    let switch = Running::start(&mut script.switch(&trial, "--confirm-stopped=member1"));
    switch.until_line("without a --stop-command that fails").await;
    assert!(try_put(&trial.to(), "k").await.is_err());
    drop(switch);
    trial.migrate("switch --yes --confirm-stopped=member1").unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn failed_stop_command_voids_the_answer_about_a_hidden_member() {
    let trial = trial_with_hidden_member();
    let mut script = Script::killing(&trial.source.members);
    script.release();
    script.line += "; false";
    let (switch, mut user) = start_on_terminal(&mut script.switch(&trial, ""), "y\n");
    switch.until_line("--stop-command has failed").await;
    user.write_all(b"y\n").unwrap();
    switch.until_line(OPENED).await;
    assert!(switch.log().contains("Has its process exited?"));
}

/// Regression: a supervisor restarted the killed source, and neither command noticed.
#[tokio::test]
#[ignore = "slow"]
async fn restart_of_the_source_fails_the_switch_and_the_status() {
    // One member of three lacks a majority, so etcd listens, but does not respond.
    let sizes = [1, 3].into_iter().cycle();
    for (program, size) in sources().into_iter().zip(sizes) {
        let mut trial = Trial::of(Cluster::start(&program, size), &[]);
        let mut switch = trial.start("switch --yes");
        switch.until_line(WAITING).await;
        for member in &mut trial.source.members {
            member.kill().await;
        }
        switch.until_line(OPENED).await;
        trial.source.members[0].restart();
        assert!(!switch.succeeds().await);
        switch.until_line("the source is running again: member1").await;
        for line in ["status", "switch"] {
            let error = trial.migrate(line).unwrap_err();
            assert!(error.contains("has opened") && error.contains("running again"), "{error}");
        }
        trial.source.members[0].kill().await;
        assert!(trial.migrate("status").unwrap().contains("The source does not respond"));
        // By now, a load balancer leads to the copy.
        ctl(&trial.to(), &format!("migrate status --from={}", trial.to()));
    }
}
