//! A view and a counter of `quorate-client`. Each runs in a child process of the test's own executable.

use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;
use std::{env, slice};

use quorate_client::{Client, KeyValue};

use super::{Access, Follower, Goal, PASSWORD, Restore, Service, ensure};
use crate::lifecycle::pki;
use crate::lifecycle::process::{Kind, Process};
use crate::lifecycle::store::{PREFIX, Settings};

fn start_child(access: &Access, name: &str) -> Process {
    let mut command = access.program(env::current_exe().unwrap());
    let test = format!("lifecycle::services::library::child_{name}");
    command.args([&test, "--exact", "--ignored", "--nocapture", "--quiet"]);
    command.env("QUORATE_LOGS_IN", access.has_password.to_string());
    access.start(name, Kind::Daemon, command)
}

/// The client of a child process; `None` unless [`start_child`] has started this process.
fn client() -> Option<Client> {
    let logs_in = env::var("QUORATE_LOGS_IN").ok()? == "true";
    let builder = Client::builder([env::var("QUORATE_ENDPOINTS").unwrap()])
        .tls(pki::tls(Path::new(&env::var("QUORATE_CERTS").unwrap())))
        .observer(|notice| eprintln!("{notice:?}"));
    Some(if logs_in { builder.user("app", PASSWORD) } else { builder }.build().unwrap())
}

fn format(settings: &Settings) -> String {
    settings.iter().map(|(name, value)| format!("{name}={value}")).collect::<Vec<_>>().join(" ")
}

pub(super) fn start_view(access: &Access) -> Follower {
    Follower { process: start_child(access, "view"), format, shown: String::new() }
}

#[tokio::test]
#[ignore = "a child process of the lifecycle test"]
async fn child_view() {
    let Some(client) = client() else { return };
    let mut view = client.view_text(PREFIX).await.unwrap();
    let mut snapshot = view.current();
    loop {
        let settings = snapshot.iter().map(|(name, value)| (name.to_owned(), value.clone()));
        eprintln!("{}", format(&settings.collect()));
        snapshot = view.changed().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "a child process of the lifecycle test"]
async fn child_counter() {
    let Some(client) = client() else { return };
    let key = format!("/counters/{}", std::process::id());
    loop {
        let mut count = 0_u64;
        let increment = |old: Option<&KeyValue>| {
            count = old.map_or(0, |kv| kv.json::<u64>().unwrap()) + 1;
            count.to_string()
        };
        match client.update(&key, increment).await {
            Ok(_) => eprintln!("counted {count}"),
            Err(error) if error.is_outcome_unknown() => eprintln!("in doubt: {error}"),
            Err(error) => eprintln!("not counted: {error}"),
        }
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

/// An acknowledged increment counts once, one with an unknown outcome at most once, and a failed one never.
pub(super) struct Counter {
    process: Process,
    /// The possible results of the next increment.
    next: RangeInclusive<u64>,
    /// The increments since the check began. The first may have been sent before.
    increments: u64,
}

impl Counter {
    pub(super) fn start(access: &Access) -> Counter {
        Counter { process: start_child(access, "counter"), next: 1..=1, increments: 0 }
    }
}

impl Service for Counter {
    fn processes(&mut self) -> &mut [Process] {
        slice::from_mut(&mut self.process)
    }

    fn check_line(&mut self, _process: usize, line: &str) -> Result<(), String> {
        if line.starts_with("in doubt") {
            self.next = *self.next.start()..=self.next.end() + 1;
        } else if let Some(count) = line.strip_prefix("counted ") {
            let count = count.parse().unwrap();
            ensure(self.next.contains(&count), format!("it {line} instead of {:?}", self.next))?;
            self.next = count + 1..=count + 1;
            self.increments += 1;
        }
        Ok(())
    }

    fn begin_check(&mut self) {
        self.increments = 0;
    }

    fn check_progress(&mut self, _goal: &Goal) -> Result<(), String> {
        ensure(self.increments > 1, "it does not count")
    }

    /// A restore loses increments, and the id of one that is being repeated.
    fn expect_restore(&mut self, _kind: Restore) {
        self.next = 1..=self.next.end() + 1;
    }
}
