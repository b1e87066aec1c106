//! Each chapter runs on new machines, by default with TLS and users. Afterwards the keys that the test has written must
//! still be present, also after a reboot.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::geteuid;
use support::seed;
use support::skip::{oracle, skip};

use super::check::ADVICE;
use super::lab::{MACHINES, QUORATE_UID};
use super::operator::{Operator, VOTERS};
use super::page::{
    Action, SET_UP, SET_UP_PLAIN, TROUBLESHOOTING, USERS, actions, chapters, section,
};

fn chapter(title: &str) -> &'static str {
    chapters().find(|(it, _)| *it == title).expect("a chapter").1
}

/// Creates the cluster that the comments in `text` ask for, with a key.
fn prepare(text: &str) -> Operator {
    let mut operator = Operator::new(seed());
    let has = |comment| text.contains(&format!("<!-- test: {comment} -->"));
    if has("no cluster") {
        return operator;
    }
    if has("only m1") {
        operator.start_alone(1);
    } else if has("etcd") {
        set_up_etcd(&operator);
    } else if has("no TLS") {
        operator.follow(SET_UP_PLAIN);
    } else {
        operator.follow(SET_UP);
        if text != chapter(USERS) {
            operator.follow(USERS);
        }
    }
    operator.check(&[1]);
    if let Some((_, rest)) = text.split_once("<!-- test: after ") {
        operator.follow(rest.split_once(" -->").unwrap().0);
    }
    operator
}

/// Runs the set-up without TLS, adapted to etcd.
pub(super) fn set_up_etcd(operator: &Operator) {
    for action in actions(section(SET_UP_PLAIN)) {
        let Action::Shell(code) = action else { continue };
        let code = code.replace("quorate", "etcd").replace("etcdctl", "quoratectl");
        let code = code.replace("ETCD_QUORATE_INITIAL_WATCH_RULE=true\n", "");
        operator.lab.run(&code.replace("ETCD_QUORATE_COMMAND_TIME_LIMIT=3s\nETCD_CORS=none\n", ""));
    }
}

fn run(title: &str) {
    let text = chapter(title);
    if text.contains(" etcd -->")
        && (oracle("ETCD_SERVER").is_none() || oracle("ETCDUTL").is_none())
    {
        return;
    }
    let mut operator = prepare(text);
    operator.perform(&actions(text));
    let members: &[u8] = match title {
        "Replace a machine" => &[1, 3, 4],
        "Survive a lost majority" => &[1],
        _ => &VOTERS,
    };
    operator.check(members);
    operator.lab.reboot(&MACHINES);
    operator.check(members);
    if geteuid().is_root() {
        let data = fs::metadata(operator.lab.file(1, "var/lib/quorate/data")).unwrap();
        assert_eq!(data.uid(), QUORATE_UID, "the service has a user");
    } else {
        skip("only root can run the service as its own user");
    }
}

#[test]
fn every_chapter_has_a_test() {
    let tested = include_str!("chapters.rs");
    // One chapter has no commands; `tests/process/durability/failpoints/crashing_entry.rs` tests its steps.
    for (title, _) in chapters().filter(|(_, text)| text.contains("```sh")) {
        let is_in_all = title == "Prepare your shell";
        assert!(tested.contains(&format!("run(\"{title}\")")) || is_in_all, "{title}");
    }
}

#[test]
fn troubleshooting_explains_all_advice() {
    for advice in ADVICE {
        assert!(TROUBLESHOOTING.contains(advice), "{advice}");
    }
}

/// Counts what the operator types, with each command in a loop once.
#[test]
fn tls_users_and_a_backup_take_at_most_fifteen_commands() {
    let mut commands = Vec::new();
    for action in
        ["Install", SET_UP, USERS, "Back up continuously"].map(section).map(actions).concat()
    {
        let Action::Shell(code) = action else { continue };
        let mut command = String::new();
        for line in code.lines().filter(|line| !line.ends_with("; do") && *line != "done") {
            command += line;
            let is_in_quotes = command.matches('\'').count() % 2 == 1;
            let is_in_file = command.contains("<<END") && line != "END";
            if !is_in_quotes && !is_in_file {
                commands.push(std::mem::take(&mut command));
            }
        }
        assert_eq!(command, "");
    }
    assert!(commands.len() <= 15, "{commands:#?}");
}

#[test]
#[ignore = "slow"]
fn installing() {
    run("Install");
}

#[test]
#[ignore = "slow"]
fn setting_up_tls() {
    run("Set up three members with TLS");
}

#[test]
#[ignore = "slow"]
fn turning_on_tls() {
    run("Turn on TLS");
}

#[test]
#[ignore = "slow"]
fn users_and_roles() {
    run("Users and roles");
}

#[test]
#[ignore = "slow"]
fn serving_other_apis() {
    run("Serve Redis, ZooKeeper and DynamoDB clients");
}

#[test]
#[ignore = "slow"]
fn looking_after_a_cluster() {
    run("Look after a cluster");
}

#[test]
#[ignore = "slow"]
fn replacing_a_machine() {
    run("Replace a machine");
}

/// The package on a new machine has the limits of a new cluster. If that member led, it would compact the history.
#[test]
#[ignore = "slow"]
fn new_machines_bring_no_limits_into_an_existing_cluster() {
    let limits = ["ETCD_AUTO_COMPACTION_RETENTION", "ETCD_QUORATE_COMMAND_TIME_LIMIT"];
    let has_limits = |operator: &Operator, machine| {
        limits.map(|name| operator.lab.read(machine, "etc/default/quorate").contains(name))
    };
    let mut operator = prepare("<!-- test: no TLS -->");
    for machine in VOTERS {
        assert_eq!(has_limits(&operator, machine), [true; 2]);
        let [one, other] = limits;
        operator.lab.on(machine, &format!("sed -i '/{one}/d; /{other}/d' /etc/default/quorate"));
    }
    operator.lab.reboot(&VOTERS);
    operator.check(&VOTERS);
    for (title, members) in
        [("Add a read replica", &MACHINES[..]), ("Replace a machine", &[1, 3, 4])]
    {
        operator.lab.reset_settings(4);
        assert_eq!(has_limits(&operator, 4), [true; 2]);
        operator.follow(title);
        operator.check(members);
        assert_eq!(has_limits(&operator, 4), [false; 2], "{title}");
        if members == MACHINES {
            operator.follow("Remove a member");
        }
    }
}

#[test]
#[ignore = "slow"]
fn turning_on_self_repair() {
    run("Turn on self-repair");
}

#[test]
#[ignore = "slow"]
fn adding_a_read_replica() {
    run("Add a read replica");
}

#[test]
#[ignore = "slow"]
fn growing() {
    run("Grow from one to three");
}

#[test]
#[ignore = "slow"]
fn upgrading() {
    run("Upgrade, one by one");
}

#[test]
#[ignore = "slow"]
fn restoring() {
    run("Back up, and restore");
}

/// Regression: a second restore moved the data into the directory that the first had set aside, and reused revisions.
#[test]
#[ignore = "slow"]
fn restoring_one_snapshot_twice() {
    let mut operator = prepare("");
    operator.follow("Back up, and restore");
    let revisions = [(); 2].map(|()| {
        for title in ["Stop the members", "Restore a snapshot", "Start with the restored data"] {
            operator.follow(title);
        }
        let put = "quoratectl put any 1 -w json | grep -o '\"revision\":[0-9]*' | cut -d: -f2";
        operator.lab.run(put).trim().parse::<u64>().unwrap()
    });
    assert!(revisions[0] < revisions[1], "{revisions:?}");
    assert_eq!(operator.lab.on(1, "ls -d /var/lib/quorate/data/old-*/member").lines().count(), 2);
    operator.check(&VOTERS);
}

#[test]
#[ignore = "slow"]
fn restoring_and_replacing_without_tls() {
    let mut operator = prepare("<!-- test: no TLS -->");
    operator.perform(&actions(chapter("Back up, and restore")));
    operator.follow("Replace a machine");
    operator.check(&[1, 3, 4]);
}

#[test]
#[ignore = "slow"]
fn restoring_the_continuous_backup() {
    run("Restore the continuous backup");
}

#[test]
#[ignore = "slow"]
fn setting_up_without_tls() {
    run("Set up three members");
}

#[test]
#[ignore = "slow"]
fn updating_the_lists() {
    run("Update the member lists");
}

#[test]
#[ignore = "slow"]
fn renewing_certificates() {
    run("Renew certificates");
}

#[test]
#[ignore = "slow"]
fn bringing_back_a_machine() {
    run("Bring back a machine with old data");
}

#[test]
#[ignore = "slow"]
fn opening_a_single_member() {
    run("Open a single member to the network");
}

#[test]
#[ignore = "slow"]
fn backing_up_continuously() {
    run("Back up continuously");
}

#[test]
#[ignore = "slow"]
fn a_lost_majority() {
    run("Survive a lost majority");
}

#[test]
#[ignore = "slow"]
fn changing_an_address() {
    let mut operator = prepare("");
    operator.lab.power_off(3);
    let move_disk = r#"cp -a "$LAB"/m3/{etc,var} "$LAB/m4"
        sed -i s,/m3/,/m4/, "$LAB/m4/etc/default/quorate""#;
    operator.lab.run(move_disk);
    operator.check(&[1, 2]);
    operator.follow("An address has changed");
    operator.check(&[1, 2, 4]);
}

#[test]
#[ignore = "slow"]
fn resetting_the_password_of_root_without_tls() {
    let mut operator = prepare("<!-- test: no TLS -->");
    operator.follow(USERS);
    operator.lab.run("export ETCDCTL_USER=root:wrong; ! quoratectl user list");
    operator.follow("The password of root is forgotten");
    assert_eq!(operator.lab.run("quoratectl --command-timeout=60s user list"), "root\n");
}

#[test]
fn moving_from_etcd() {
    run("Move from etcd");
}

#[test]
fn moving_back_to_etcd() {
    run("Move back to etcd");
}
