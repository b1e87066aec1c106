//! Runs a program with the flags, environment variables and configuration files that a script specifies.
//!
//! | line | meaning |
//! |---|---|
//! | `flag --x=1` | adds an argument |
//! | `variable ETCD_X=1` | sets an environment variable |
//! | `file x: 1` | a line of a configuration file, after the settings that every member needs here |
//! | `whole x: 1` | a line of a configuration file without these settings |
//! | `stop INT` | the signal that stops a ready member; default: `TERM` |
//!
//! `$C` stands for the member's client URL, `$P` for its peer URL, and `$D` for its own directory. If the member became
//! ready, the output is `serves` and the signal that stopped the member. Otherwise the output is the exit code and the
//! reason.

use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use quorate_tasks::clock;
use rustix::process::Signal;
use serde_json::Value;

use super::conformance::run::Outcome;
use super::conformance::script::{Case, Topic};
use super::server::{Launch, Server};

/// Timeout for a program to become ready or to exit.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Maximum number of concurrent processes.
const AT_ONCE: usize = 4;

/// Starts `program` once for each case of `topic`.
pub async fn run(program: &Path, topic: &Topic) -> Vec<Outcome> {
    let cases = topic.cases.iter().map(|case| run_case(program, case));
    stream::iter(cases).buffered(AT_ONCE).collect().await
}

async fn run_case(program: &Path, case: &Case) -> Outcome {
    let folder = tempfile::tempdir().expect("a folder of its own");
    let mut launch = Launch::alone(program, &folder.path().join("data"), &[]);
    let client = launch.addresses.client_url.clone();
    let peer = launch.addresses.peer_url.clone();
    let names = [("$C", &*client), ("$P", &*peer), ("$D", path_text(folder.path()))];
    let filled = |text: &str| names.iter().fold(text.to_owned(), |text, (n, v)| text.replace(n, v));
    let mut file = Vec::new();
    let mut is_whole = false;
    let mut signal = Signal::TERM;
    for line in case.requests() {
        let (verb, rest) = line.split_once(' ').unwrap_or((line, ""));
        let text = filled(rest);
        match verb {
            "flag" => launch.extra.push(text),
            "variable" => {
                let (name, value) = text.split_once('=').expect("a name and a value");
                launch.environment.push((name.into(), value.into()));
            }
            "file" => file.push(text),
            "whole" => {
                is_whole = true;
                file.push(text);
            }
            "stop" => signal = if rest == "INT" { Signal::INT } else { Signal::TERM },
            _ => panic!("line {}: no such verb: {line}", case.line),
        }
    }
    if !file.is_empty() {
        let needed = "name: alone\ndata-dir: $D/data\nlisten-client-urls: $C\nadvertise-client-urls: \
                      $C\nlisten-peer-urls: $P\ninitial-advertise-peer-urls: $P\ninitial-cluster: \
                      alone=$P\n";
        let start = if is_whole { String::new() } else { filled(needed) };
        let path = folder.path().join("config.yaml");
        std::fs::write(&path, start + &file.join("\n") + "\n").expect("the folder is new");
        launch.extra.push(format!("--config-file={}", path_text(&path)));
    }
    let mut output = outcome(Server::launch(launch), signal).await;
    for line in &mut output {
        *line = names.iter().fold(std::mem::take(line), |line, (n, v)| line.replace(v, n));
    }
    Outcome { output }
}

fn path_text(path: &Path) -> &str {
    path.to_str().expect("scratch folders have plain names")
}

/// Waits until the member is ready or has exited by itself. A member that became ready is then stopped with `signal`.
async fn outcome(mut server: Server, signal: Signal) -> Vec<String> {
    let deadline = clock::now() + TIMEOUT;
    let mut serves = false;
    while !serves && server.ended().is_none() && clock::now() < deadline {
        serves = server.line("ready to serve client requests").is_some();
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    if !serves && server.ended().is_none() {
        return vec!["neither serves nor ends".to_owned()];
    }
    if serves {
        server.signal(signal);
        let status = server.until_exit(TIMEOUT).await;
        let end = match (status.code(), status.signal()) {
            (Some(code), _) => format!("exit {code}"),
            (None, signal) => format!("signal {}", signal.unwrap_or(0)),
        };
        return vec!["serves".to_owned(), end];
    }
    let status = server.until_exit(TIMEOUT).await;
    if status.success() {
        return vec!["exit 0".to_owned()];
    }
    let code = status.code().map_or("signal".to_owned(), |code| format!("exit {code}"));
    // Wait until the pipe is closed, so that all lines have been read.
    server.until_silent().await;
    vec![code, reason(&server.recent_log())]
}

/// The log message that states why a program exited.
fn reason(words: &str) -> String {
    let decisive = ["failed to verify flags", "discovery failed", "cannot start"];
    let mut reasons = words.lines().filter_map(|line| {
        if let Some((_, reason)) = line.split_once("quorate: failed to verify flags: ") {
            return Some(reason.to_owned());
        }
        let event: Value = serde_json::from_str(line).ok()?;
        let text = event["msg"].as_str().unwrap_or_default();
        if let Some(variable) = event["environment-variable"].as_str()
            && event["level"] == "fatal"
        {
            return Some(format!("{text}: {variable}"));
        }
        let is_decisive = decisive.contains(&text);
        is_decisive.then(|| event["error"].as_str().unwrap_or_default().to_owned())
    });
    let plain = words.lines().find(|line| !line.is_empty() && !line.starts_with('{'));
    let plain = plain.map(|line| if line.starts_with("panic: ") { "panic" } else { line });
    let reason = reasons.next_back().or_else(|| plain.map(str::to_owned)).unwrap_or_default();
    reason.trim_end().to_owned()
}
