//! The control characters in names, keys and values reach neither a terminal nor the log's console format.

use std::process::{Command, Stdio};

use support::ctl::{ctl, stdout};
use support::program::quoratectl;
use support::server::{MemberAddresses, Server, program_under_test};

/// Would clear the screen, and ring the bell.
const TEXT: &str = "a\x1b[2J\x07\u{9b}b";

/// Both output streams of `quoratectl` on a terminal.
fn on_terminal(endpoint: &str, line: &str) -> String {
    let line =
        format!("'{}' --endpoints={endpoint} --command-timeout=60s {line}", quoratectl().display());
    let mut script = Command::new("script");
    script.args(["--quiet", "--command", &line, "/dev/null"]);
    stdout(script.env("NO_COLOR", "1").env("SHELL", "/bin/sh").stdin(Stdio::null()))
}

fn assert_escaped(shown: &str) {
    let is_layout = |character| "\r\n\t".contains(character);
    assert!(shown.contains("[2J"), "{shown:?}");
    assert!(!shown.contains(|it: char| it.is_control() && !is_layout(it)), "{shown:?}");
}

#[test]
#[ignore = "slow"]
fn text_of_users_and_members_does_not_control_a_terminal() {
    let all = [MemberAddresses::free(TEXT)];
    let mut member = Server::spawn(&program_under_test(), &all[0], &all, &["--log-format=console"]);
    member.wait_until_ready();
    let endpoint = member.endpoint();
    for line in
        ["put @ @", "user add @ --no-password", "role add @", "role grant-permission @ read @"]
    {
        ctl(endpoint, &line.replace('@', TEXT));
    }
    for line in [
        "member list",
        "member list -w table",
        "member list -w json",
        "member apply 127.0.0.1",
        "user list",
        "role get '@'",
        "get a --prefix",
        "ls",
        "history '@'",
        "snapshot status '@'",
    ] {
        assert_escaped(&on_terminal(endpoint, &line.replace('@', TEXT)));
    }
    assert_escaped(&member.lines("").join("\n"));
    assert_escaped(&ctl(endpoint, "member apply 127.0.0.1"));
    // Scripts get the bytes, as from etcdctl.
    assert_eq!(ctl(endpoint, "user list"), format!("{TEXT}\n"));
}
