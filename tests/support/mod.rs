//! Shared code of the integration tests: member processes, clusters, and script runners.

use tokio::sync::Mutex;

pub(crate) mod certificates;
pub(crate) mod checkers;
pub(crate) mod client;
pub(crate) mod cluster;
pub(crate) mod conformance;
pub(crate) mod dynamodb;
pub(crate) mod failpoints;
pub(crate) mod faults;
pub(crate) mod files;
pub(crate) mod fuzz;
pub(crate) mod history;
pub(crate) mod load;
pub(crate) mod ports;
pub(crate) mod power_loss;
pub(crate) mod program;
pub(crate) mod purge;
pub(crate) mod redis;
pub(crate) mod relay;
pub(crate) mod script;
pub(crate) mod server;
pub(crate) mod settings;
pub(crate) mod skip;
pub(crate) mod store;
pub(crate) mod watch;
pub(crate) mod watch_history;
pub(crate) mod watchdog;
pub(crate) mod workload;
pub(crate) mod zookeeper;

/// Held by tests that use the whole machine or measure time, so that they run one at a time. For cargo-nextest,
/// they are in the group `busy` of `.config/nextest.toml`.
pub(crate) static BUSY: Mutex<()> = Mutex::const_new(());

/// The seed of a randomised test. It is printed first, and `QUORATE_SEED` sets it.
pub(crate) fn seed() -> u64 {
    let given = std::env::var("QUORATE_SEED").ok();
    let seed = given.map_or_else(|| fastrand::u64(..), |seed| seed.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    seed
}

/// The number in the environment variable `name`, or `default`.
pub(crate) fn number(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is not a number")),
        Err(_) => default,
    }
}

/// Whether the machine is otherwise idle, so that tests may enforce time limits.
pub(crate) fn is_strict() -> bool {
    std::env::var("QUORATE_STRICT").is_ok_and(|value| value == "1")
}
