//! The procedures and slips of the sequence. Each begins and ends with the voters on machines 1 to 3.
//!
//! After a slip, a step checks the machines, and then does what the members advise.

use quorate_tasks::clock;
use support::skip::oracle;
use support::wait::block_until;

use super::check::{self, Keys};
use super::lab::MACHINES;
use super::operator::{Operator, VOTERS};
use super::page::remote;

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
    Step { name: "self-repair", run: |it| it.follow("Turn on self-repair") },
    Step { name: "backup", run: ensure_backup },
    Step { name: "replica", run: add_replica },
    Step { name: "replace", run: |it| replace(it, |it| it.follow(REPLACE)) },
    Step { name: "replace-used-spare", run: |it| replace(it, with_used_spare) },
    Step { name: "replace-forgotten", run: |it| replace(it, with_forgotten_list) },
    Step { name: "majority", run: lose_majority_and_grow },
    Step { name: "grow-used-spare", run: grow_with_used_spare },
    Step { name: "old-disk", run: return_old_disk },
    Step { name: "restore", run: restore_snapshot },
    Step { name: "restore-continuous", run: restore_continuous },
    Step { name: "restore-forgotten", run: restore_with_forgotten_machine },
    Step { name: "restore-refused", run: restore_refused },
    Step { name: "restore-unlisted", run: restore_unlisted },
    Step { name: "in-place-twice", run: restore_in_place_twice },
    Step { name: "in-place-refused", run: |it| fail_in_place(it, &format!("{LIST} {UNCOVERED}")) },
    Step { name: "in-place-unlisted", run: |it| fail_in_place(it, "") },
    Step { name: "etcd", run: move_to_etcd_and_back },
];

const REPLACE: &str = "Replace a machine";
const GROW: &str = "Grow from one to three";
const STOP: &str = "Stop the members";
const RESTORE: &str = "Restore a snapshot";
const START: &str = "Start with the restored data";

/// The flags without which a restore creates a cluster of one.
const LIST: &str = r#"--initial-cluster="$ETCD_INITIAL_CLUSTER" --initial-advertise-peer-urls="$ETCD_INITIAL_ADVERTISE_PEER_URLS""#;

/// A flag that makes a restore fail.
const UNCOVERED: &str = "--time=2025-01-01T00:00:00Z";

/// The last command of [`START`]. After a slip, it would only wait for its timeout.
const HEALTH: &str = "quoratectl --command-timeout=60s endpoint health";

/// Makes machine 1 the one with the continuous backup, and waits until that has all writes.
fn ensure_backup(operator: &mut Operator) {
    match VOTERS.into_iter().find(|&machine| operator.lab.is_enabled(machine, "quorate-backup")) {
        Some(machine) => operator.lab.swap(1, machine),
        None => operator.follow("Back up continuously"),
    }
    operator.check(&VOTERS);
    let written_seconds = clock::unix_ms() / 1000;
    block_until("the backup has all writes", || {
        let metrics = operator.lab.read(1, "var/lib/quorate-backup/quorate_backup.prom");
        let (_, rest) = metrics.split_once("\nquorate_backup_continuous_timestamp_seconds ")?;
        let saved_seconds: u64 = rest.split(['.', '\n']).next()?.parse().ok()?;
        (saved_seconds > written_seconds).then_some(())
    });
}

fn add_replica(operator: &mut Operator) {
    remove_replica(operator);
    operator.follow("Add a read replica");
    operator.has_replica = true;
}

fn remove_replica(operator: &mut Operator) {
    if operator.has_replica {
        operator.follow("Remove a member");
        operator.has_replica = false;
    }
}

/// Stops the replica before a new cluster forms. It may return later, with its old data.
fn stop_replica(operator: &mut Operator) {
    operator.lab.power_off(4);
    operator.has_replica = false;
}

/// Replaces machine 2 by way of `chapter`. It becomes the spare.
fn replace(operator: &mut Operator, chapter: fn(&mut Operator)) {
    remove_replica(operator);
    chapter(operator);
    operator.lab.swap(2, 4);
}

/// The spare has run alone, and keeps that data.
fn with_used_spare(operator: &mut Operator) {
    operator.start_alone(4);
    let rest = operator.slip(REPLACE, "set_aside 10.0.0.4", "");
    operator.check(&[1, 3]);
    operator.perform(&rest);
}

/// Machine 3 keeps its outdated list, and must start all the same.
fn with_forgotten_list(operator: &mut Operator) {
    operator.lab.set_forgotten(3, true);
    operator.follow(REPLACE);
    operator.lab.set_forgotten(3, false);
    operator.lab.reboot(&[3]);
    operator.check(&[1, 3, 4]);
    operator.follow("Update the member lists");
}

fn lose_majority(operator: &mut Operator) {
    stop_replica(operator);
    operator.follow("Survive a lost majority");
    operator.check(&[1]);
    check::lists_are_current(&operator.lab, &[1], &[1]);
}

/// The lost machines return, and are a majority of the old members.
fn lose_majority_and_grow(operator: &mut Operator) {
    lose_majority(operator);
    operator.lab.boot(2);
    operator.lab.boot(3);
    operator.check(&[1]);
    operator.follow(GROW);
}

fn grow_with_used_spare(operator: &mut Operator) {
    lose_majority(operator);
    operator.start_alone(2);
    let rest = operator.slip(GROW, "set_aside 10.0.0.2", "");
    operator.check(&[1]);
    operator.perform(&rest);
}

/// Machine 3 boots with any data that it has ever had.
fn return_old_disk(operator: &mut Operator) {
    operator.lab.run("set_aside 10.0.0.3");
    operator.check(&[1, 2]);
    let disks = operator.lab.on(3, "ls -d /var/lib/quorate/data/old-*");
    let disk = operator.random.fork().choice(Vec::from_iter(disks.lines())).unwrap();
    eprintln!("  machine 3 boots with {disk}");
    operator.lab.on(3, &format!("cp -a {disk}/* /var/lib/quorate/data/; systemctl enable quorate"));
    bring_back(operator);
}

/// Boots machine 3, which must not disturb the others, and replaces its member unless it serves.
fn bring_back(operator: &mut Operator) {
    operator.lab.boot(3);
    if !operator.check(&[1, 2]).contains(&3) {
        operator.follow("Bring back a machine with old data");
    }
}

/// Saves a snapshot, and then writes a key that a restore will lose. Returns the saved keys.
fn save_snapshot(operator: &mut Operator) -> Keys {
    operator.follow("Back up, and restore");
    let saved = operator.keys.clone();
    operator.check(&VOTERS);
    stop_replica(operator);
    saved
}

fn restore(operator: &mut Operator, saved: &Keys) {
    [STOP, RESTORE, START].into_iter().for_each(|title| operator.follow(title));
    operator.keys.clone_from(saved);
}

fn restore_snapshot(operator: &mut Operator) {
    let saved = save_snapshot(operator);
    restore(operator, &saved);
}

fn restore_continuous(operator: &mut Operator) {
    ensure_backup(operator);
    stop_replica(operator);
    operator.follow("Restore the continuous backup");
}

/// Machine 3 misses a restore, which may be the second of that snapshot. It is either down or keeps running.
fn restore_with_forgotten_machine(operator: &mut Operator) {
    let saved = save_snapshot(operator);
    if operator.random.bool() {
        restore(operator, &saved);
        operator.check(&VOTERS);
    }
    if operator.random.bool() {
        eprintln!("  machine 3 is down");
        operator.lab.power_off(3);
    }
    operator.lab.set_forgotten(3, true);
    operator.follow(STOP);
    operator.follow(RESTORE);
    operator.slip(START, HEALTH, "");
    operator.lab.set_forgotten(3, false);
    operator.keys = saved;
    if operator.check(&[]).is_empty() {
        eprintln!("  the others wait for machine 3 to stop");
        operator.lab.power_off(3);
    }
    operator.check(&[1, 2]);
    bring_back(operator);
}

/// The operator overlooks that the restore has failed, and continues. Then all machines reboot.
fn restore_refused(operator: &mut Operator) {
    let saved = save_snapshot(operator);
    operator.follow(STOP);
    operator.slip(RESTORE, "backup restore", &format!("backup restore {UNCOVERED}"));
    // As in an interactive shell, an error does not end the block.
    operator.slip(START, "on 10.0.0.1 'ls", "set +e; on 10.0.0.1 'ls");
    operator.lab.reboot(&MACHINES);
    assert!(operator.check(&[]).is_empty(), "the old data passes for the restored data");
    if operator.random.bool() {
        restore(operator, &saved);
    } else {
        for machine in VOTERS {
            operator.lab.on(machine, "systemctl enable --now --no-block quorate");
        }
    }
}

fn restore_unlisted(operator: &mut Operator) {
    let saved = save_snapshot(operator);
    operator.follow(STOP);
    operator.slip(RESTORE, LIST, "");
    operator.slip(START, HEALTH, "");
    operator.keys.clone_from(&saved);
    assert!(operator.check(&[]).is_empty(), "a cluster of one serves in place of three");
    restore(operator, &saved);
}

/// Restores as with etcd and the runbook of 0.5.0: each machine moves its data away, and runs `command`. Its settings
/// permit a new cluster. The machines then reboot, whether the command has succeeded or not.
fn restore_in_place(operator: &Operator, machines: &[u8], command: &str) {
    eprintln!("  on {machines:?}: {command}");
    let lab = &operator.lab;
    for &machine in machines {
        lab.on(machine, "sed -i /_CLUSTER_STATE=/d /etc/default/quorate; rm -rf /tmp/backup");
        // A single snapshot needs no choice of a history.
        lab.run(&format!(
            "set_aside 10.0.0.{machine}; on 10.0.0.{machine} 'systemctl enable quorate; mkdir /tmp/backup'
            scp \"$(ls backup/snapshot-*.db | tail -n 1)\" root@10.0.0.{machine}:/tmp/backup/"
        ));
        let code = format!(
            ". /etc/default/quorate; quoratectl {command} --name=$ETCD_NAME --data-dir=$ETCD_DATA_DIR"
        );
        let result = lab.try_run(&remote(machine, &code));
        assert_eq!(result.is_err(), command.contains(UNCOVERED), "{result:?}");
    }
    lab.reboot(machines);
}

/// One file is restored twice with the same flags. Machine 3 returns with its disk of the first time.
fn restore_in_place_twice(operator: &mut Operator) {
    let saved = save_snapshot(operator);
    let command = format!(
        "snapshot restore /tmp/backup/*.db --bump-revision=1000000000 --mark-compacted {LIST}"
    );
    restore_in_place(operator, &VOTERS, &command);
    operator.keys.clone_from(&saved);
    operator.check(&VOTERS);
    // Give that disk a higher term and a longer log than the second cluster will have.
    for _ in 0..2 {
        operator.lab.reboot(&VOTERS);
        operator.check(&VOTERS);
    }
    operator.lab.power_off(3);
    restore_in_place(operator, &[1, 2], &command);
    operator.keys = saved;
    operator.check(&[1, 2]);
    bring_back(operator);
}

/// Restores on each machine with `flags`, which cannot give the intended cluster.
fn fail_in_place(operator: &mut Operator, flags: &str) {
    let saved = save_snapshot(operator);
    restore_in_place(operator, &VOTERS, &format!("backup restore /tmp/backup {flags}"));
    operator.keys.clone_from(&saved);
    assert!(operator.check(&[]).is_empty(), "a member serves after a wrong restore");
    restore(operator, &saved);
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
    operator.follow("Move from etcd");
}
