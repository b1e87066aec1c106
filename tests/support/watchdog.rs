//! A timeout for tests with member processes under plain `cargo test`, which has none. Under cargo-nextest, the
//! timeouts of `.config/nextest.toml` apply instead.

use std::io::Write;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;
use std::{env, fs, io, process, thread};

use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(600);

thread_local! {
    /// Dropped when the test's thread exits, which disarms its watchdog.
    static RUNNING: Sender<()> = spawn_watchdog();
}

/// Fails the run if the current test is still running ten minutes after its first call of this function.
pub fn arm() {
    let runs_slow_tests = env::args().any(|argument| argument.ends_with("-ignored"));
    if env::var_os("NEXTEST").is_none() && !runs_slow_tests {
        RUNNING.with(|_| ());
    }
}

#[expect(clippy::disallowed_methods, reason = "the thread ends with the test")]
fn spawn_watchdog() -> Sender<()> {
    let test = thread::current().name().unwrap_or("a test").to_owned();
    let (running, finished) = channel();
    thread::spawn(move || {
        if finished.recv_timeout(TIMEOUT) == Err(RecvTimeoutError::Timeout) {
            // The test harness would hide the output of `eprintln!`.
            writeln!(io::stderr(), "test {test} timed out after {TIMEOUT:?}").ok();
            // A thread cannot be killed, so the process exits, which runs no destructors.
            kill_children();
            process::exit(101);
        }
    });
    running
}

fn kill_children() {
    let parent = format!("\nPPid:\t{}\n", process::id());
    for entry in fs::read_dir("/proc").into_iter().flatten().flatten() {
        let pid = entry.file_name().to_str().and_then(|name| Pid::from_raw(name.parse().ok()?));
        let status = fs::read_to_string(entry.path().join("status")).unwrap_or_default();
        if let Some(pid) = pid.filter(|_| status.contains(&parent)) {
            kill_process(pid, Signal::KILL).ok();
        }
    }
}
