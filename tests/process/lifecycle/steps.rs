//! The procedures and faults. Each begins and ends with three healthy members, and is followed by a check.

use std::time::Duration;
use std::{fs, mem};

use quorate_client::Tls;
use rustix::process::Signal;
use support::certificates::Authority;
use support::server::{Launch, Server, program_under_test};

use super::machines::{MACHINES, Machine};
use super::operator::{Operator, note};
use super::pki;
use super::process::{Kind, Process};
use super::services::{Access, BACKUP_DIR, PASSWORD, Restore, TTL};

#[derive(Clone, Copy)]
pub(super) struct Step {
    pub(super) name: &'static str,
    pub(super) run: fn(&mut Operator),
}

/// The step before which the members run the last release.
pub(super) const UPGRADE: &str = "upgrade";

pub(super) const STEPS: &[Step] = &[
    Step { name: "restart", run: restart_all },
    Step { name: UPGRADE, run: upgrade },
    Step { name: "certificates", run: renew_certificates },
    Step { name: "ca", run: replace_ca },
    Step { name: "users", run: change_users },
    Step { name: "replace", run: replace_all },
    Step { name: "grow", run: |it| resize_and_return(it, MACHINES) },
    Step { name: "shrink", run: |it| resize_and_return(it, 1) },
    Step { name: "compact", run: compact_missed_changes },
    Step { name: "quota", run: exhaust_quota },
    Step { name: "restore-backup", run: |it| restore_backup(it, restore_all) },
    Step { name: "restore-late", run: |it| restore_backup(it, restore_one_late) },
    Step { name: "drill", run: drill },
    Step { name: "empty-bucket", run: empty_bucket },
    Step { name: "restore-snapshot", run: |it| restore_snapshot(it, Restore::ByRunbook) },
    Step { name: "restore-at-once", run: |it| restore_snapshot(it, Restore::AtOnce) },
    Step { name: "restore-unraised", run: |it| restore_snapshot(it, Restore::Unraised) },
    Step { name: "hang", run: |it| with_fault(it, hang) },
    Step { name: "slow-disk", run: |it| with_fault(it, slow_down_disk) },
    Step { name: "cut", run: |it| with_fault(it, cut) },
    Step { name: "cut-inbound", run: |it| with_fault(it, |at, is_on| at.inbound.set_cut(is_on)) },
    Step { name: "cut-outbound", run: |it| with_fault(it, |at, is_on| at.outbound.set_cut(is_on)) },
];

fn restart_all(operator: &mut Operator) {
    for at in operator.members() {
        operator.restart(at);
        operator.change_settings();
    }
}

/// Also checks the mixed cluster. The feature level cannot go back, so a repetition only restarts the members.
fn upgrade(operator: &mut Operator) {
    operator.machines.program = program_under_test();
    for at in operator.members() {
        operator.restart(at);
        operator.settle("a change", Operator::change_settings);
    }
}

/// Renews all certificates shortly before those of the clients expire, and makes the clients reconnect afterwards.
fn renew_certificates(operator: &mut Operator) {
    const LIFETIME: Duration = Duration::from_secs(12);
    // The deposed candidates start again a second later, with the expiring certificate.
    operator.hand_over();
    pki::issue(operator.home(), &operator.ca, &["root", "app"], Some(LIFETIME));
    operator.machines.balancer.restart();
    operator.pause(LIFETIME / 2);
    pki::issue(operator.home(), &operator.ca, &pki::HOLDERS, None);
    operator.pause(LIFETIME / 2);
    restart_all(operator);
}

fn replace_ca(operator: &mut Operator) {
    let new = Authority::named(&format!("ca{}", operator.next_number()));
    new.issue("root");
    let client = Tls::new().identity_files(new.file("root.crt"), new.file("root.key"));
    pki::trust(operator.home(), &[&operator.ca, &new]);
    operator.until_all_serve(&client.clone().ca_file(operator.ca.file("ca.pem")));
    pki::issue(operator.home(), &new, &pki::HOLDERS, None);
    operator.until_all_serve(&client.ca_file(new.file("ca.pem")));
    pki::trust(operator.home(), &[&new]);
    operator.ca = new;
    restart_all(operator);
}

/// The services keep their password and their permissions throughout.
fn change_users(operator: &mut Operator) {
    operator.ctl("user add ann --new-user-password=other");
    let role = operator.grant_new_role("app");
    operator.ctl(&format!("user grant-role ann {role}"));
    let previous = mem::replace(&mut operator.role, role);
    operator.ctl(&format!("role delete {previous}"));
    operator.change_settings();
    // Configuration tools set the same password on each run.
    let store = operator.store();
    operator.until("the password is set", |_| store.set_password("app", PASSWORD));
    operator.ctl("user delete ann");
}

/// Replaces each member by one on a spare machine. Half of them have failed before.
fn replace_all(operator: &mut Operator) {
    for old in operator.members() {
        let id = member_id(operator, old);
        let has_failed = operator.random.bool();
        note(&format!("replacing m{old}, which {}", if has_failed { "is killed" } else { "runs" }));
        let server = operator.machines.all[old].server.take().filter(|_| !has_failed);
        let new = join(operator, &format!("member replace {id} --no-wait --name"));
        operator.machines.members.retain(|&at| at != old);
        until_voter(operator, new);
        drop(server);
        operator.wipe(old);
    }
}

fn resize_and_return(operator: &mut Operator, size: usize) {
    resize(operator, size);
    operator.check();
    resize(operator, 3);
}

fn resize(operator: &mut Operator, size: usize) {
    while operator.machines.members.len() < size {
        let new = join(operator, "member add");
        until_voter(operator, new);
    }
    for old in operator.members().split_off(size) {
        note(&format!("removing m{old}"));
        let id = member_id(operator, old);
        // A removed member exits by itself.
        let mut server = operator.machines.all[old].server.take().unwrap();
        operator.machines.members.retain(|&at| at != old);
        operator.ctl(&format!("member remove {id}"));
        operator.until("it exits", |_| server.ended().ok_or_else(|| server.recent_log()));
        operator.wipe(old);
    }
}

/// Announces a member on a spare machine with `command`, to which its name is appended, and starts it there.
fn join(operator: &mut Operator, command: &str) -> usize {
    let spare: Vec<_> =
        (0..MACHINES).filter(|at| !operator.machines.members.contains(at)).collect();
    let at = operator.random.choice(spare).unwrap();
    note(&format!("adding m{at}"));
    let url = &operator.machines.all[at].addresses.peer_url;
    operator.ctl(&format!("{command} m{at} --peer-urls={url}"));
    operator.machines.members.push(at);
    operator.machines.launch(at, "existing");
    at
}

fn member_id(operator: &mut Operator, at: usize) -> String {
    let list = operator.ctl("member list");
    let line = list.lines().find(|line| line.contains(&format!(" m{at},")));
    line.unwrap_or_else(|| panic!("m{at} is missing:\n{list}")).split(',').next().unwrap().into()
}

/// Waits for only one of the signals that the `new` member votes. Each must make the next step safe.
fn until_voter(operator: &mut Operator, new: usize) {
    if operator.random.bool() {
        return operator.until_ready(new);
    }
    operator.until_signal(&format!("m{new} is listed as a voter"), |operator| {
        let list = operator.ctl("member list");
        let started = format!(", started, m{new},");
        let is_voter = list.lines().any(|it| it.contains(&started) && it.ends_with("false"));
        if is_voter { Ok(()) } else { Err(list) }
    });
}

fn compact(operator: &mut Operator) {
    let store = operator.store();
    let read = |_: &mut Operator| store.call(async |client| client.get_prefix("any").await);
    let revision = operator.until("the revision is read", read).revision;
    operator.ctl(&format!("compaction {revision}"));
}

/// Compacts while HAProxy is down, so that its clients cannot resume their watches.
fn compact_missed_changes(operator: &mut Operator) {
    operator.is_outage = true;
    operator.machines.balancer.kill();
    operator.change_settings();
    operator.change_settings();
    compact(operator);
    operator.machines.balancer.restart();
    operator.until_balanced();
    operator.ctl("defrag --cluster");
}

/// The leaders exit during the alarm. The other candidates need not take over before it ends, but must keep running.
fn exhaust_quota(operator: &mut Operator) {
    let (store, mut random) = (operator.store(), operator.random.fork());
    operator.is_outage = true;
    let mut value = vec![0; 512 * 1024];
    operator.until("the quota is exhausted", |_| {
        random.fill(&mut value);
        let key = format!("ballast/{}", random.u64(..));
        match store.call(async |client| client.put(key, &value).await) {
            Err(error) if error.contains("database space exceeded") => Ok(()),
            result => Err(format!("{result:?}")),
        }
    });
    operator.hand_over();
    operator.pause(TTL / 2);
    operator.ctl("del --prefix ballast/");
    compact(operator);
    operator.ctl("defrag --cluster");
    operator.ctl("alarm disarm");
    operator.is_outage = false;
}

/// `quoratectl` restores for members of its own release.
fn ensure_upgraded(operator: &mut Operator) {
    if operator.machines.program != program_under_test() {
        upgrade(operator);
    }
}

/// Restores a copy beside the cluster, and backs it up to the same directory by mistake.
fn drill(operator: &mut Operator) {
    let name = format!("drill{}", operator.next_number());
    let mut launch = Launch::alone(&program_under_test(), &operator.home().join(&name), &[]);
    launch.addresses.client_url = launch.addresses.client_url.replace("http:", "https:");
    launch.extra.extend(operator.machines.tls_flags(""));
    operator.ctl(&format!("backup restore {BACKUP_DIR} --data-dir={name} --name=alone"));
    let access =
        Access::new(operator.home(), "drill", launch.addresses.client_url.clone()).for_root();
    let line = format!(
        "backup run --continuous --dir={BACKUP_DIR} --every=2s --retain=2s --metrics-dir={name}"
    );
    let copy = (Server::launch(launch), Process::start(name, Kind::Daemon, access.ctl(&line)));
    let ids = operator.until("a restore asks for the history", |_| {
        let error = access.ctl(&format!("backup verify {BACKUP_DIR}")).output().unwrap().stderr;
        let error = String::from_utf8(error).unwrap();
        let ids: Vec<_> =
            error.split("  --history=").skip(1).map(|rest| rest[..8].to_owned()).collect();
        if ids.len() == 2 { Ok(ids) } else { Err(error) }
    });
    operator.check();
    drop(copy);
    operator.ctl(&format!("backup verify {BACKUP_DIR} --all --history={}", ids[0]));
    for chain in fs::read_dir(operator.home().join(BACKUP_DIR).join("continuous")).unwrap() {
        let chain = chain.unwrap().path();
        if chain.to_str().unwrap().contains(&ids[1]) {
            fs::remove_dir_all(chain).unwrap();
        }
    }
    operator.ctl(&format!("backup verify {BACKUP_DIR}"));
}

fn empty_bucket(operator: &mut Operator) {
    let lost = format!("lost{}", operator.next_number());
    fs::rename(operator.home().join(BACKUP_DIR), operator.home().join(lost)).unwrap();
    operator.until("a new base is saved", |operator| {
        let listed = operator.ctl(&format!("backup list {BACKUP_DIR}"));
        if listed.contains("\ncontinuous") { Ok(()) } else { Err(listed) }
    });
    operator.ctl(&format!("backup verify {BACKUP_DIR} --all"));
}

fn restore_backup(operator: &mut Operator, start: fn(&mut Operator, &str)) {
    ensure_upgraded(operator);
    // The last check has seen the uploader report these settings as saved.
    let saved = operator.until("the settings are read", |it| it.store().settings());
    restore(operator, &format!("backup restore {BACKUP_DIR}"), Restore::ByRunbook, start);
    assert_eq!(operator.until("the settings are read", |it| it.store().settings()), saved);
}

/// The restore loses changes of the settings, and half of the time a change of leaders.
fn restore_snapshot(operator: &mut Operator, kind: Restore) {
    ensure_upgraded(operator);
    let saved = operator.ctl("backup run --dir=snapshots --once");
    let file = saved.split([' ', ':']).find(|word| word.ends_with(".db")).unwrap();
    // Enough revisions that the restored cluster does not reach them again during the check.
    let store = operator.store();
    for _ in 0..100 {
        operator.until("a key is written", |_| store.call(async |it| it.put("lost", "").await));
    }
    operator.settle("a change", Operator::change_settings);
    if operator.random.bool() {
        operator.settle("a handover", Operator::hand_over);
    }
    let flags = match kind {
        Restore::ByRunbook | Restore::AtOnce => "",
        Restore::Unraised => "--keep-revision",
    };
    restore(operator, &format!("snapshot restore {file} {flags}"), kind, restore_all);
}

fn restore(operator: &mut Operator, command: &str, kind: Restore, start: fn(&mut Operator, &str)) {
    note("stopping all members");
    operator.is_outage = true;
    let members = operator.members();
    for &at in &members {
        match kind {
            Restore::ByRunbook => operator.stop(at),
            // Killing is faster, so that the candidates' leases outlast the restore.
            Restore::AtOnce | Restore::Unraised => operator.machines.all[at].server = None,
        }
    }
    // Even a hasty restore takes longer than the interval of the examples' probes, which is how they notice it.
    operator.pause(if kind == Restore::ByRunbook { TTL } else { Duration::from_secs(2) });
    members.iter().for_each(|&at| operator.wipe(at));
    operator.services.iter_mut().for_each(|service| service.expect_restore(kind));
    start(operator, command);
    operator.settle("the restore", |_| ());
}

fn restore_all(operator: &mut Operator, command: &str) {
    for at in operator.members() {
        operator.ctl(&format!("{command} {}", operator.machines.restore_flags(at)));
    }
    note("starting the restored members");
    operator.start_cluster();
}

/// Restores one member. Either it or an empty member starts later than a new cluster would wait.
fn restore_one_late(operator: &mut Operator, command: &str) {
    let members = operator.members();
    let restored = members[operator.random.usize(1..3)];
    note(&format!("m{restored} is restored, and m{} is late", members[2]));
    operator.ctl(&format!("{command} {}", operator.machines.restore_flags(restored)));
    members[..2].iter().for_each(|&at| operator.machines.launch(at, "existing"));
    operator.pause(Duration::from_secs(8));
    operator.machines.launch(members[2], "existing");
    operator.until_healthy();
    operator.until_balanced();
}

/// Checks the services while the leader has the fault that `set` turns on and off, and while a follower has it.
fn with_fault(operator: &mut Operator, set: fn(&Machine, bool)) {
    let first = operator.random.bool();
    for leads in [first, !first] {
        let members = operator.members();
        let at = operator.until("there is a leader", |operator| {
            let found = members.iter().find(|&&at| operator.member(at).is_leader() == Ok(leads));
            found.copied().ok_or_else(String::new)
        });
        note(&format!("the fault hits m{at}, {}", if leads { "the leader" } else { "a follower" }));
        set(&operator.machines.all[at], true);
        operator.check();
        note("the fault ends");
        set(&operator.machines.all[at], false);
        operator.until_healthy();
    }
}

fn hang(machine: &Machine, is_on: bool) {
    machine.server.as_ref().unwrap().signal(if is_on { Signal::STOP } else { Signal::CONT });
}

fn slow_down_disk(machine: &Machine, is_on: bool) {
    machine.page.slow_flushes(Duration::from_millis(if is_on { 100 } else { 0 }));
}

fn cut(machine: &Machine, is_on: bool) {
    machine.inbound.set_cut(is_on);
    machine.outbound.set_cut(is_on);
}
