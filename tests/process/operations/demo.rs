//! `quorate demo` serves all four APIs with data that changes, and leaves nothing behind.

use std::fs;
use std::io::{BufRead, BufReader, Lines, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_tasks::clock;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use support::ctl::try_ctl;
use support::redis::Redis;
use support::server::program_under_test;

const TIMEOUT: Duration = Duration::from_secs(120);

/// Held while a demo runs, because two demos that start at the same time can choose the same ports.
static RUNNING: Mutex<()> = Mutex::new(());

/// A running demo, killed when dropped.
struct Demo {
    process: Child,
    lines: Lines<BufReader<ChildStdout>>,
    _alone: MutexGuard<'static, ()>,
}

impl Demo {
    fn spawn(folder: &Path) -> Demo {
        let alone = RUNNING.lock().unwrap_or_else(PoisonError::into_inner);
        let mut command = Command::new(program_under_test());
        let mut process =
            command.arg("demo").env("TMPDIR", folder).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        Demo { process, lines, _alone: alone }
    }

    fn introduction(&mut self) -> String {
        let mut text = String::new();
        while !text.contains("Ctrl-C") {
            text += &(self.lines.next().expect("the demo introduces itself").unwrap() + "\n");
        }
        text
    }

    /// Presses Ctrl-C, and checks that the demo exits cleanly and deletes its data in `folder`.
    fn stop(mut self, folder: &Path) {
        kill_process(Pid::from_child(&self.process), Signal::INT).unwrap();
        assert_eq!(self.lines.by_ref().last().unwrap().unwrap(), "Stopping the members ...");
        assert!(self.process.wait().unwrap().success());
        assert_eq!(fs::read_dir(folder).unwrap().count(), 0, "the data are deleted");
    }
}

impl Drop for Demo {
    fn drop(&mut self) {
        drop(self.process.kill().and_then(|()| self.process.wait()));
    }
}

/// Asserts that a member serves its own page, but neither another origin nor another host name.
pub(super) fn assert_closed_to_web_pages(url: &str) {
    for (host, origin, status) in [
        ("localhost", "localhost", 200),
        ("localhost", "page.example", 403),
        ("page.example", "page.example", 421),
    ] {
        let mut socket = TcpStream::connect(url.trim_start_matches("http://")).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        let fields = format!("Host: {host}\r\nOrigin: http://{origin}\r\nContent-Length: 2");
        let request = format!("POST /v3/maintenance/status HTTP/1.1\r\n{fields}\r\n\r\n{{}}");
        socket.write_all(request.as_bytes()).unwrap();
        let line = BufReader::new(socket).lines().next().unwrap().unwrap();
        assert!(line.starts_with(&format!("HTTP/1.1 {status} ")), "{fields}: {line}");
    }
}

/// Polls `read` until it has returned two different results.
fn wait_for_change(what: &str, read: impl Fn() -> Option<String>) {
    let deadline = clock::now() + TIMEOUT;
    let mut first = None;
    while read().is_none_or(|now| *first.get_or_insert_with(|| now.clone()) == now) {
        assert!(clock::now() < deadline, "{what} stays at {first:?}");
        std::thread::sleep(Duration::from_millis(250));
    }
}

#[test]
#[ignore = "slow"]
fn data_of_all_apis_keeps_changing_when_a_member_is_killed() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = Demo::spawn(folder.path());
    let text = demo.introduction();
    let words = |start: &str| -> Vec<&str> {
        let line = text.lines().find(|line| line.trim().starts_with(start)).expect(&text);
        line.split([' ', ',']).filter(|word| !word.is_empty()).collect()
    };
    assert_closed_to_web_pages(words("n1")[1]);
    let [_, endpoint, redis, ..] = words("n3")[..] else { panic!("{text}") };
    let on_n3 = |line: &str| try_ctl(endpoint, line).ok();
    assert_eq!(on_n3("get demo/greeting").unwrap(), "demo/greeting\nHello from Quorate\n");
    assert!(on_n3("history demo/config/limits").unwrap().matches("connections").count() >= 3);
    let top: Value = serde_json::from_str(&on_n3("top --interval=10ms -w json").unwrap()).unwrap();
    assert_eq!(top["members"].as_array().unwrap().len(), 3);
    wait_for_change("the load", || {
        let top = on_n3("top --interval=10ms -w json")?;
        let apis = &serde_json::from_str::<Value>(&top).unwrap()["members"][2]["apis"];
        (*apis == json!(["etcd", "redis", "zookeeper", "dynamodb"])).then_some(top)
    });

    // The samples write through n1 until it fails.
    let pid = Pid::from_raw(words("n1")[4].parse().unwrap()).unwrap();
    kill_process(pid, Signal::KILL).unwrap();
    let znodes = format!("--server=zookeeper://{}", words("ZooKeeper:")[3]);
    wait_for_change("the key", || on_n3("get demo/jobs/latest"));
    wait_for_change("the znode", || on_n3(&format!("zookeeper get /demo/status {znodes}")));
    wait_for_change("the table", || on_n3("dynamodb scan orders"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let rolls = async || {
        Redis::at(redis.trim_start_matches("redis://")).await?.try_call("GET demo:rolls").await
    };
    wait_for_change("the counter", || {
        runtime.block_on(rolls()).ok().filter(|it| !it.starts_with('-'))
    });
    wait_for_change("the elected worker", || {
        let leader =
            on_n3("get --prefix demo/scheduler/ --sort-by=create --limit=1 --print-value-only");
        leader.filter(|name| name.starts_with("worker-"))
    });
    demo.stop(folder.path());
}

/// Regression: if the demo was stopped during its start, it reported that a member did not start.
#[test]
fn demo_can_be_stopped_while_it_starts() {
    let folder = tempfile::tempdir().unwrap();
    let mut demo = Demo::spawn(folder.path());
    assert_eq!(demo.lines.next().unwrap().unwrap(), "Starting three members ...");
    demo.stop(folder.path());
}
