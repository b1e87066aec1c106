//! The procedures on machines whose data directories are mount points, which cannot be renamed or removed.

use support::seed;
use support::skip::{oracle, skip};

use super::lab::{DATA, Lab, MACHINES};
use super::operator::{Operator, VOTERS};
use super::steps::STEPS;

/// Whether `lab` can have disks. Records a skip otherwise.
fn can_mount(lab: &Lab) -> bool {
    if !lab.has_namespace() {
        skip("this user may not create a mount namespace");
    }
    lab.has_namespace()
}

/// Gives each machine a disk for its data. Returns false if that is not permitted.
pub(super) fn mount_data_directories(lab: &Lab) -> bool {
    if !can_mount(lab) {
        return false;
    }
    for machine in MACHINES {
        lab.mount(machine, DATA, "quorate");
    }
    true
}

/// Runs the steps with these names, and checks the cluster after each.
fn run_steps(operator: &mut Operator, names: &[&str]) {
    for name in names {
        let step = STEPS.iter().find(|step| step.name == *name).expect("a step");
        (step.run)(operator);
        operator.check(&VOTERS);
    }
}

fn run_on_mount_points(names: &[&str]) {
    let mut operator = Operator::new(Lab::new(true), seed());
    if mount_data_directories(&operator.lab) {
        operator.set_up();
        operator.check(&VOTERS);
        run_steps(&mut operator, names);
    }
}

/// Regression: the restore succeeded beside the disk, and then could not take its place.
#[test]
#[ignore = "slow"]
fn restoring() {
    run_on_mount_points(&["earlier-failed", "earlier", "all-disks-failed"]);
}

#[test]
#[ignore = "slow"]
fn replacing_members() {
    run_on_mount_points(&["other-name", "old-disk", "majority", "new-disk"]);
}

/// The disk is mounted above the data directory on machine 1, and at it on machine 2. On machine 3, it is
/// at the directory to which the data moves.
#[test]
#[ignore = "slow"]
fn moving_from_etcd_and_back() {
    if oracle("ETCD_SERVER").is_none() || oracle("ETCDUTL").is_none() {
        return;
    }
    let mut operator = Operator::new(Lab::new(true), seed());
    if !can_mount(&operator.lab) {
        return;
    }
    operator.lab.mount(1, "/var/lib/etcd", "etcd");
    operator.lab.mount(2, "/var/lib/etcd/data", "etcd");
    operator.lab.mount(3, DATA, "quorate");
    operator.set_up_etcd();
    operator.check(&VOTERS);
    operator.follow("Take over etcd's data");
    operator.check(&VOTERS);
    for machine in [1, 2] {
        operator.lab.on(machine, "test -e /var/lib/etcd/data/member/IDENTITY");
    }
    operator.follow("Move back to etcd");
    operator.check(&VOTERS);
}

#[test]
fn data_and_log_are_set_aside_on_their_own_disks() {
    let lab = Lab::new(true);
    if !can_mount(&lab) {
        return;
    }
    lab.mount(1, DATA, "quorate");
    lab.mount(1, &format!("{DATA}/log"), "quorate");
    lab.on(1, &format!("echo ETCD_WAL_DIR={DATA}/log >>/etc/default/quorate"));
    // The second time, the member starts beside the files of the first.
    let form = format!(
        "quoratectl member init --data-dir={DATA}; quoratectl --command-timeout=60s put a 1"
    );
    for _ in 0..2 {
        lab.on(
            1,
            &format!(
                "systemctl start quorate; {form}; systemctl stop quorate; quoratectl member reset"
            ),
        );
    }
    let identities = lab.on(1, &format!("cd {DATA}; ls old-*/member/IDENTITY log/old-*/IDENTITY"));
    assert_eq!(identities.lines().count(), 4, "{identities}");
    lab.on(1, &format!("cd {DATA}; test ! -e member; ls -d lost+found log/lost+found"));
}
