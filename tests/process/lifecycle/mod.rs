//! The lifecycle test: services start once, and must keep working while an operator applies the procedures of
//! `docs/operations.md` in random order.
//!
//! The cluster has TLS and users, and half of the services know only the address of an HAProxy. After each step, and
//! during each fault, the operator changes settings and deposes the leaders. Every service must catch up in time.
//! Elected programs must not overlap, tokens must grow, transactions must be seen whole, and increments must count
//! once. Restores that ignore the runbook's precautions relax the first two rules. No service may exit, except a
//! candidate with 75.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_LIFECYCLE_MINUTES` | the length of the test (3); 0 runs each step once, in about seven minutes |
//! | `QUORATE_LIFECYCLE_STEPS` | only these comma-separated steps, in this order; once, unless the minutes are set |
//! | `QUORATE_RECOVERY_SECONDS` | the time that the services have to catch up (20) |
//!
//! - [`steps`]: the procedures and faults. A new one is a function and a row of `STEPS`
//! - [`operator`]: what steps are made of, and the check that follows each
//! - [`services`]: the clients, and what is expected of each
//! - [`machines`]: the members, the links between them, and HAProxy
//! - [`pki`]: the certificates of members and services
//! - [`process`]: a service's process and its log
//! - [`store`]: the test's own reads and writes

mod machines;
mod operator;
mod pki;
mod process;
mod services;
mod steps;
mod store;

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use quorate_tasks::clock;

use self::operator::Operator;
use self::steps::{STEPS, Step, UPGRADE};
use support::server::program_under_test;
use support::skip::skip;
use support::{number, seed};

/// The path in one of the variables that `tests/lifecycle.sh` sets. Reports a skip if it is missing.
fn tool(variable: &str) -> Option<String> {
    let report = |_: &_| skip(&format!("{variable} is not set; see tests/lifecycle.sh"));
    env::var(variable).inspect_err(report).ok()
}

/// The steps that `QUORATE_LIFECYCLE_STEPS` names, in its order.
fn named_steps() -> Option<Vec<Step>> {
    let find = |name| {
        let step = STEPS.iter().find(|step| step.name == name).copied();
        let names: Vec<_> = STEPS.iter().map(|step| step.name).collect();
        step.unwrap_or_else(|| panic!("there is no step {name:?}, only {names:?}"))
    };
    let names = env::var("QUORATE_LIFECYCLE_STEPS").ok()?;
    Some(names.split(',').map(find).collect())
}

/// All steps in random order. The upgrade comes early, so that a short run mostly tests this release.
fn shuffled_steps(random: &mut fastrand::Rng) -> Vec<Step> {
    let mut steps = STEPS.to_vec();
    random.shuffle(&mut steps);
    let upgrade = steps.iter().position(|step| step.name == UPGRADE).unwrap();
    steps.swap(upgrade, random.usize(..2));
    steps
}

#[test]
#[ignore = "slow"]
fn services_outlive_every_procedure() {
    let seed = seed();
    let Some(haproxy) = tool("HAPROXY") else { return };
    let named = named_steps();
    let minutes = number("QUORATE_LIFECYCLE_MINUTES", if named.is_some() { 0 } else { 3 });
    let upgrades = named.as_deref().unwrap_or(STEPS).iter().any(|step| step.name == UPGRADE);
    let old_server = upgrades.then(|| tool("QUORATE_OLD_SERVER")).flatten();
    let server = old_server.map_or_else(program_under_test, PathBuf::from);

    let end = clock::now() + Duration::from_secs(60 * minutes);
    let mut operator = Operator::start(seed, server, &haproxy);
    let mut random = fastrand::Rng::with_seed(seed);
    let rounds = (0..if minutes == 0 { 1 } else { usize::MAX })
        .flat_map(|_| named.clone().unwrap_or_else(|| shuffled_steps(&mut random)));
    for step in rounds {
        operator.apply(step);
        if minutes > 0 && clock::now() >= end {
            break;
        }
    }
}
