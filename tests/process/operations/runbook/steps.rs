//! The procedures and mistakes of the sequence. Each begins and ends with the voters on machines 1 to 3.
//!
//! After a mistake, a step checks the machines, and then does what the members advise.

use std::mem;

use support::skip::oracle;

use super::check;
use super::lab::{DATA, MACHINES};
use super::operator::{CHANGE, Operator, VOTERS};
use super::page::{APPLY, actions, block};

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) run: fn(&mut Operator),
}

pub(super) const STEPS: &[Step] = &[
    Step { name: "apis", run: |it| it.follow("Serve Redis, ZooKeeper and DynamoDB clients") },
    Step { name: "compact", run: |it| it.follow("Look after a cluster") },
    Step { name: "certificates", run: |it| it.follow("Renew certificates") },
    Step { name: "upgrade", run: |it| it.follow("Upgrade, one by one") },
    Step { name: "backup", run: ensure_backup },
    Step { name: "replica", run: add_replica },
    Step { name: "new-disk", run: |it| it.follow("Replace a machine") },
    Step { name: "missing-mount", run: miss_mounts },
    Step { name: "old-disk", run: return_old_disk },
    Step { name: "other-name", run: |it| replace(it, |it| it.follow(CHANGE)) },
    Step { name: "used-spare", run: |it| replace(it, with_used_spare) },
    Step { name: "outdated-list", run: |it| replace(it, with_outdated_list) },
    Step { name: "long-list", run: list_too_many },
    Step { name: "five", run: grow_and_shrink },
    Step { name: "two-applies", run: apply_two_lists },
    Step { name: "majority", run: lose_majority },
    Step { name: "all-disks", run: lose_all_disks },
    Step { name: "all-disks-failed", run: lose_all_disks_and_fail },
    Step { name: "earlier", run: go_back },
    Step { name: "earlier-failed", run: fail_to_go_back },
    Step { name: "earlier-forgotten", run: go_back_without_a_machine },
    Step { name: "etcd", run: move_to_etcd_and_back },
];

const ALL_DISKS: &str = "If all disks are lost";
const PREPARE: &str = "Go back to an earlier time";
const STOP: &str = "Stop the members";
const START: &str = "Start with the restored data";

/// A time before every backup, which makes a restore fail.
const UNCOVERED: &str = "2025-01-01T00:00:00Z";

/// The last command of [`START`]. After a mistake, it would only wait for its timeout.
const HEALTH: &str = "quoratectl --command-timeout=60s endpoint health";

/// Makes machine 1 the one with the continuous backup, and gives that the current endpoints.
fn ensure_backup(operator: &mut Operator) {
    let has_backup = |&machine: &u8| operator.lab.is_enabled(machine, "quorate-backup");
    if let Some(machine) = VOTERS.into_iter().find(has_backup) {
        operator.lab.swap(1, machine);
    }
    operator.follow("Back up continuously");
    operator.check(&VOTERS);
}

fn add_replica(operator: &mut Operator) {
    remove_replica(operator);
    operator.follow("Add a read replica");
    operator.has_replica = true;
}

fn remove_replica(operator: &mut Operator) {
    if mem::take(&mut operator.has_replica) {
        operator.follow("Remove a read replica");
        operator.retire(4);
    }
}

/// Stops the replica before a new cluster forms. It returns later, with its old data.
fn stop_replica(operator: &mut Operator) {
    operator.lab.power_off(4);
    operator.has_replica = false;
}

/// Some machines boot without the mount of their data, which returns at the next boot.
fn miss_mounts(operator: &mut Operator) {
    let machines = &VOTERS[operator.random.usize(..3)..];
    eprintln!("  {machines:?} boot without their mounts");
    let files = format!("shopt -s extglob\nset -- {DATA}/!(lost+found)\n");
    let unmount = format!(r#"{files}mkdir /tmp/disk; mv "$@" /tmp/disk/"#);
    let mount = format!(r#"{files}rm -rf "$@"; mv /tmp/disk/* {DATA}/; rmdir /tmp/disk"#);
    machines.iter().for_each(|&machine| operator.lab.power_off(machine));
    machines.iter().for_each(|&machine| operator.lab.while_off(machine, &unmount));
    if machines == [3] {
        operator.check(&VOTERS);
    } else {
        assert!(operator.check(&[]).is_empty(), "a member serves without a majority");
    }
    machines.iter().for_each(|&machine| operator.lab.while_off(machine, &mount));
    bring_back(operator);
}

/// Machine 3 boots with any data that it has ever had.
fn return_old_disk(operator: &mut Operator) {
    operator.lab.on(3, "systemctl stop quorate; quoratectl member reset");
    operator.lab.power_off(3);
    operator.check(&[1, 2]);
    let draw = operator.random.u16(..);
    let copy = format!(
        r#"disks=({DATA}/old-*/member); cp -a "${{disks[{draw} % ${{#disks[@]}}]}}" {DATA}/"#
    );
    operator.lab.while_off(3, &copy);
    bring_back(operator);
}

/// Boots machine 3, which must not disturb the others, and resets its member unless it serves.
fn bring_back(operator: &mut Operator) {
    operator.lab.boot(3);
    if !operator.check(&[1, 2]).contains(&3) {
        operator.bring_back(3);
    }
}

/// Replaces machine 2 with machine 4 by way of `chapter`, and exchanges their parts.
fn replace(operator: &mut Operator, chapter: fn(&mut Operator)) {
    remove_replica(operator);
    chapter(operator);
    operator.lab.swap(2, 4);
}

/// The spare has run alone, and keeps that data. So it does not start with the cluster's settings.
fn with_used_spare(operator: &mut Operator) {
    // A machine that was reset would wait instead of forming a cluster.
    operator.lose_disks(&[4]);
    operator.start_alone(4);
    let rest = operator.follow_until(CHANGE, "for M in m4");
    let (deploy, rest) = rest.split_first().unwrap();
    let error = operator.try_block(deploy.text()).expect_err("a machine with other data starts");
    assert!(error.contains("quoratectl member reset"), "{error}");
    operator.try_block(rest[0].text()).expect_err("a machine with other data is added");
    assert_eq!(check::members(&operator.lab), VOTERS);
    operator.bring_back(4);
    operator.perform(rest);
}

/// Machine 3 keeps its outdated list, and then loses its disk.
fn with_outdated_list(operator: &mut Operator) {
    operator.follow_with(CHANGE, &[("<!-- test: deploy m1 m3 -->\n", "")]);
    operator.lose_disks(&[3]);
    operator.check(&[1, 3, 4]);
    operator.deploy(&[1, 3]);
}

/// The list names two machines that were never added. With a third empty disk, they are a majority of it.
fn list_too_many(operator: &mut Operator) {
    remove_replica(operator);
    operator.edit_list(&MACHINES);
    operator.deploy(&MACHINES);
    assert_eq!(operator.check(&VOTERS), VOTERS, "a machine has joined unasked");
    operator.lab.power_off(1);
    operator.lab.power_off(2);
    operator.lose_disks(&[3]);
    assert!(operator.check(&[]).is_empty(), "the empty machines have formed a cluster");
    operator.lab.boot(1);
    operator.lab.boot(2);
    operator.check(&VOTERS);
    operator.edit_list(&VOTERS);
    operator.deploy(&VOTERS);
}

/// Grows to five members, and shrinks to a random three of them.
fn grow_and_shrink(operator: &mut Operator) {
    remove_replica(operator);
    operator.change_members(&VOTERS, &[4, 5]);
    operator.check(&MACHINES);
    assert_eq!(check::members(&operator.lab), MACHINES);
    for machine in [5, 4] {
        operator.lab.swap(machine, operator.random.u8(1..=machine));
    }
    operator.change_members(&VOTERS, &[]);
}

/// Two operators apply different lists at the same time. Either may fail.
fn apply_two_lists(operator: &mut Operator) {
    remove_replica(operator);
    operator.edit_list(&MACHINES);
    operator.deploy(&[4, 5]);
    let both = format!("for LIST in m1,m3,m4 m1,m2,m5; do quoratectl {APPLY} $LIST & done; wait");
    eprintln!("{}", operator.lab.run(&both));
    let serving = operator.check(&[1]);
    assert!(serving.len() >= 3, "only {serving:?} are left");
    for machine in [2, 3].into_iter().filter(|machine| !serving.contains(machine)) {
        operator.bring_back(machine);
    }
    operator.change_members(&VOTERS, &[]);
}

/// The lost machines may return first, and are then a majority of the old members.
fn lose_majority(operator: &mut Operator) {
    stop_replica(operator);
    let rest = operator.follow_until("Survive a lost majority", "m2 is new");
    if operator.random.bool() {
        operator.lab.boot(2);
        operator.lab.boot(3);
    }
    assert_eq!(operator.check(&[1]), [1]);
    operator.lab.power_off(3);
    operator.perform(&rest);
}

fn lose_all_disks(operator: &mut Operator) {
    ensure_backup(operator);
    stop_replica(operator);
    operator.follow(ALL_DISKS);
}

/// The first restore fails, and all machines reboot before the second.
fn lose_all_disks_and_fail(operator: &mut Operator) {
    ensure_backup(operator);
    stop_replica(operator);
    let rest = operator.follow_until(ALL_DISKS, "backup restore");
    let wrong = rest[0].text().replace("--identity", &format!("--time={UNCOVERED} --identity"));
    operator.try_block(&wrong).expect_err("the backup has no such time");
    operator.lab.reboot(&MACHINES);
    assert!(operator.check(&[]).is_empty(), "a member serves after a failed restore");
    operator.perform(&rest);
}

/// Stops the members, and starts them with the prepared restore. Does not wait for them.
fn switch_to_restore(operator: &mut Operator) {
    stop_replica(operator);
    operator.follow(STOP);
    // A reboot would start the old cluster again.
    let has_reboots = mem::take(&mut operator.has_reboots);
    operator.follow_with(START, &[(HEALTH, "true")]);
    operator.has_reboots = has_reboots;
    operator.keys.clone_from(&operator.earlier_keys);
}

fn go_back(operator: &mut Operator) {
    ensure_backup(operator);
    operator.follow(PREPARE);
    switch_to_restore(operator);
}

/// The restore fails, so the old cluster must start again with all its keys.
fn fail_to_go_back(operator: &mut Operator) {
    ensure_backup(operator);
    let rest = operator.follow_until(PREPARE, "backup restore");
    let wrong = rest[0].text().replace("$TIME", UNCOVERED);
    operator.try_block(&wrong).expect_err("the backup has no such time");
    operator.follow(STOP);
    let resets = actions(&block(START, "member reset"));
    operator.try_block(resets[0].text()).expect_err("machine 1 is reset without a restore");
    operator.lab.on(1, &format!("rm -r {DATA}/restore.new"));
    operator.lab.reboot(&MACHINES);
}

/// Machine 3 misses the restore. It is either down or keeps running.
fn go_back_without_a_machine(operator: &mut Operator) {
    ensure_backup(operator);
    operator.follow(PREPARE);
    if operator.random.bool() {
        eprintln!("  machine 3 is down");
        operator.lab.power_off(3);
    }
    operator.lab.set_forgotten(3, true);
    switch_to_restore(operator);
    operator.lab.set_forgotten(3, false);
    if operator.lab.is_down(3) {
        operator.check(&[1, 2]);
        bring_back(operator);
    } else {
        assert!(!operator.check(&[]).contains(&3), "the old data is still served");
        operator.bring_back(3);
    }
}

fn move_to_etcd_and_back(operator: &mut Operator) {
    if oracle("ETCD_SERVER").is_none() || oracle("ETCDUTL").is_none() {
        return;
    }
    remove_replica(operator);
    for machine in VOTERS {
        operator.lab.on(machine, "systemctl disable --now quorate-backup");
    }
    operator.follow("Move back to etcd");
    operator.check(&VOTERS);
    for machine in VOTERS {
        operator.lab.on(machine, "quoratectl member reset");
    }
    operator.follow("Take over etcd's data");
    operator.check(&VOTERS);
    operator.deploy(&VOTERS);
}
