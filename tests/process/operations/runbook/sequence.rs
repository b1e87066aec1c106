//! The chapters in random order on the same machines, with TLS and users, and with the mistakes that people make.
//!
//! A seed determines the steps, the part of each machine, and the reboots, but not the timing. With an
//! even seed, the data directories are mount points.
//!
//! After each section and each mistake, the members that serve must be one cluster with the acknowledged or restored
//! keys. Every other member must log what to do. After each step, the users must still apply, and the cluster must have
//! the expected members.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_RUNBOOK_MINUTES` | the length of the test; it takes a new seed and new machines every 16 steps |
//! | `QUORATE_RUNBOOK_STEPS` | only these comma-separated steps, in this order |

use std::env;
use std::time::Duration;

use quorate_tasks::clock;
use support::{number, seed};

use super::check;
use super::lab::Lab;
use super::mount_points::mount_data_directories;
use super::operator::{Operator, VOTERS};
use super::page::USERS;
use super::steps::{STEPS, Step};

/// The steps that `QUORATE_RUNBOOK_STEPS` names, or else `count` random ones, of which some come twice in a row.
fn choose_steps(mut random: fastrand::Rng, count: usize) -> Vec<Step> {
    if let Ok(names) = env::var("QUORATE_RUNBOOK_STEPS") {
        let known = Vec::from_iter(STEPS.iter().map(|step| step.name));
        let find = |name| {
            let step = STEPS.iter().find(|step| step.name == name).copied();
            step.unwrap_or_else(|| panic!("there is no step {name:?}, only {known:?}"))
        };
        return names.split(',').map(find).collect();
    }
    let mut steps = STEPS.to_vec();
    random.shuffle(&mut steps);
    let repeat = |step| vec![step; if random.u8(..5) == 0 { 2 } else { 1 }];
    steps.into_iter().flat_map(repeat).take(count).collect()
}

fn set_up(operator: &mut Operator) {
    operator.follow("Install");
    match operator.random.u8(..4) {
        0 => {
            operator.set_up_without_tls();
            operator.follow("Turn on TLS");
        }
        1 => {
            operator.set_up_as_released();
            operator.follow("Move to one file");
        }
        _ => operator.set_up(),
    }
    operator.follow(USERS);
    operator.follow("Add a user");
    operator.check(&VOTERS);
}

fn apply(operator: &mut Operator, step: Step) {
    // Any voter may play any part.
    for machine in [3, 2] {
        operator.lab.swap(machine, operator.random.u8(1..=machine));
    }
    (step.run)(operator);
    // A member that has left returns once, before the operator retires it.
    operator.lab.boot(4);
    operator.lab.boot(5);
    let members = operator.members();
    assert_eq!(operator.check(members), members, "a member that has left still serves");
    assert_eq!(check::members(&operator.lab), members);
    for spare in [4, 5].into_iter().filter(|spare| !members.contains(spare)) {
        operator.retire(spare);
    }
    let get = "ETCDCTL_USER=ann:secret quoratectl --command-timeout=60s get";
    let error = operator.lab.try_run(&format!("{get} /app/color; {get} other")).unwrap_err();
    assert!(error.contains("blue") && error.contains("permission denied"), "{error}");
}

#[test]
#[ignore = "slow"]
fn there_is_one_cluster_after_every_chapter() {
    let minutes = number("QUORATE_RUNBOOK_MINUTES", 0);
    let end = clock::now() + Duration::from_secs(60 * minutes);
    let is_over = || minutes > 0 && clock::now() >= end;
    // A long run keeps starting over, so that it tries each set-up, with and without host names.
    let count = if minutes == 0 { 6 } else { 16 };
    let mut seed = seed();
    loop {
        // Without a namespace, the lists have addresses.
        let mut operator = Operator::new(Lab::new(seed % 4 != 3), seed);
        let steps = choose_steps(operator.random.fork(), count);
        let names = Vec::from_iter(steps.iter().map(|step| step.name)).join(",");
        eprintln!("QUORATE_SEED={seed} QUORATE_RUNBOOK_STEPS={names}");
        if seed.is_multiple_of(2) {
            mount_data_directories(&operator.lab);
        }
        set_up(&mut operator);
        operator.has_reboots = true;
        let mut seeds = operator.random.fork();
        for step in steps.into_iter().take_while(|_| !is_over()) {
            eprintln!("step {}", step.name);
            // What one step draws can depend on its timing, which must not change the later ones.
            operator.random = seeds.fork();
            apply(&mut operator, step);
        }
        if minutes == 0 || is_over() {
            return;
        }
        seed = seed.wrapping_add(1);
    }
}
