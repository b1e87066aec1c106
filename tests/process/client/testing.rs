//! The temporary member that the client offers to the tests of applications.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

use quorate_client::testing::{Member, MemberBuilder};
use quorate_tasks::clock;
use rustix::process::{Signal, getpid, kill_process};
use support::ports::free_port;
use support::server::program_under_test;

/// The file to which the child process writes its member's directory.
const REPORT: &str = "QUORATE_TEST_MEMBER_REPORT";

fn builder() -> MemberBuilder {
    Member::builder().program(program_under_test())
}

/// Whether `directory` exists, or a process has it in its command line.
fn is_in_use(directory: &Path) -> bool {
    let processes = fs::read_dir("/proc").unwrap().flatten();
    let mut lines =
        processes.flat_map(|process| fs::read_to_string(process.path().join("cmdline")));
    directory.exists() || lines.any(|line| line.contains(directory.to_str().unwrap()))
}

#[tokio::test]
async fn members_are_independent_and_removed_on_drop() {
    let first = builder().start().unwrap();
    let second = builder().flag("--max-request-bytes=1000").start().unwrap();
    first.client().await.unwrap().put("key", [0; 2000]).await.unwrap();
    let directory = first.directory().to_owned();
    assert!(is_in_use(&directory));
    drop(first);
    assert!(!is_in_use(&directory));
    let client = second.client().await.unwrap();
    client.put("key", [0; 2000]).await.unwrap_err();
    assert!(client.get("key").await.unwrap().is_none());
}

#[test]
fn failed_start_names_its_cause() {
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("http://{}", taken.local_addr().unwrap());
    // This member never has a majority, because the other one does not respond.
    let own = format!("http://127.0.0.1:{}", free_port());
    let without_majority = builder()
        .flag(format!("--initial-advertise-peer-urls={own}"))
        .flag(format!("--initial-cluster=default={own},other={taken}"));
    let on_taken_port = builder().flag(format!("--listen-metrics-urls={taken}"));
    for (builder, kind, text) in [
        (builder().program("/nonexistent/quorate"), ErrorKind::NotFound, "set QUORATE_BIN"),
        (builder().flag("--colour"), ErrorKind::Other, "not defined: -colour"),
        (builder().flag("--election-timeout=1"), ErrorKind::Other, "--election-timeout"),
        (builder().flag("--log-level=error"), ErrorKind::InvalidInput, "--log-level cannot"),
        (
            without_majority.timeout(Duration::from_millis(200)),
            ErrorKind::TimedOut,
            "was not ready after",
        ),
        (on_taken_port, ErrorKind::AddrInUse, &taken),
    ] {
        let error = builder.start().unwrap_err();
        assert!(error.kind() == kind && error.to_string().contains(text), "{text}: {error:?}");
    }
}

#[test]
fn member_of_a_killed_test_is_removed() {
    let report = tempfile::NamedTempFile::new().unwrap();
    let mut child = Command::new(env::current_exe().unwrap());
    child.args(["--ignored", "child_is_killed_with_a_member"]).env(REPORT, report.path());
    // A member that inherited ETCD_DATA_DIR would refuse to start.
    child.env("QUORATE_BIN", program_under_test()).env("ETCD_DATA_DIR", "/nonexistent");
    let output = child.output().unwrap();
    let directory = fs::read_to_string(report).unwrap();
    assert!(!directory.is_empty(), "{output:?}");
    let deadline = clock::now() + Duration::from_secs(60);
    while is_in_use(Path::new(&directory)) {
        assert!(clock::now() < deadline, "{directory} or its member remains");
        thread::sleep(Duration::from_millis(20));
    }
}

#[test]
#[ignore = "a program that another test starts"]
fn child_is_killed_with_a_member() {
    let Some(report) = env::var_os(REPORT) else { return };
    let member = Member::start().unwrap();
    fs::write(report, member.directory().to_str().unwrap()).unwrap();
    kill_process(getpid(), Signal::KILL).unwrap();
}
