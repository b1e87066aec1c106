//! Shared code of the integration tests: member processes, clients, fault injection and history checkers.
//!
//! This crate does not depend on the server, so a change of the server does not recompile it.
#![expect(
    missing_docs,
    async_fn_in_trait,
    clippy::new_without_default,
    reason = "only tests use this crate"
)]

use std::env;
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub mod certificates;
pub mod checkers;
pub mod client;
pub mod cluster;
pub mod conformance;
pub mod ctl;
pub mod deploy;
pub mod dynamodb;
pub mod failpoints;
pub mod faults;
pub mod files;
pub mod fixtures;
pub mod fuzz;
pub mod history;
pub mod interface;
pub mod limits;
pub mod load;
pub mod ports;
pub mod power_loss;
pub mod program;
pub mod purge;
pub mod redis;
pub mod relay;
pub mod server;
pub mod settings;
pub mod skip;
pub mod stale;
pub mod store;
pub mod wait;
pub mod watch;
pub mod watch_history;
pub mod watchdog;
pub mod workload;
pub mod zookeeper;

/// The root of the repository.
pub fn repository() -> &'static Path {
    static ROOT: LazyLock<PathBuf> = LazyLock::new(|| {
        // Prefer the value at run time, because `tests/mutants.sh` reuses this build in a copy of the tree.
        let package = env::var_os("CARGO_MANIFEST_DIR");
        let package = PathBuf::from(package.unwrap_or(env!("CARGO_MANIFEST_DIR").into()));
        let root = package.ancestors().find(|directory| directory.join("Cargo.lock").exists());
        root.expect("the package is in the workspace").to_owned()
    });
    &ROOT
}

/// The seed of a randomised test. It is printed first, and `QUORATE_SEED` sets it.
pub fn seed() -> u64 {
    let given = env::var("QUORATE_SEED").ok();
    let seed = given.map_or_else(|| fastrand::u64(..), |seed| seed.parse().unwrap());
    eprintln!("QUORATE_SEED={seed}");
    seed
}

/// The number in the environment variable `name`, or `default`.
pub fn number(name: &str, default: u64) -> u64 {
    match env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name} is not a number")),
        Err(_) => default,
    }
}

/// Whether the machine is otherwise idle, so that tests may enforce time limits.
pub fn is_strict() -> bool {
    env::var("QUORATE_STRICT").is_ok_and(|value| value == "1")
}
