//! Each chapter runs on new machines, by default with TLS and users. Afterwards the keys that the test has written must
//! still be present, also after a reboot.

use std::fs;
use std::os::unix::fs::MetadataExt;

use rustix::process::geteuid;
use support::seed;
use support::skip::{oracle, skip};

use super::check::{self, ADVICE};
use super::lab::{DATA, Lab, MACHINES, QUORATE_UID};
use super::operator::{CHANGE, Operator, VOTERS};
use super::page::{
    Action, DEPLOY, FORM, SET_UP, TROUBLESHOOTING, USERS, actions, chapter, section, titles,
};

/// Creates the cluster that the comments in `text` ask for, with a key.
fn prepare(text: &str) -> Operator {
    let mut operator = Operator::new(Lab::new(true), seed());
    let has = |comment| text.contains(&format!("<!-- test: {comment} -->"));
    if has("no cluster") {
        return operator;
    }
    if has("only m1") {
        operator.start_alone(1);
    } else if has("etcd") {
        operator.set_up_etcd();
    } else if has("no TLS") {
        operator.set_up_without_tls();
    } else if has("released settings") {
        operator.set_up_as_released();
    } else {
        operator.set_up();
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

fn run(title: &str) {
    let text = chapter(title);
    if text.contains(" etcd -->")
        && (oracle("ETCD_SERVER").is_none() || oracle("ETCDUTL").is_none())
    {
        return;
    }
    let mut operator = prepare(&text);
    operator.perform(&actions(&text));
    if text.contains("<!-- test: time passes -->") {
        operator.keys.clone_from(&operator.earlier_keys);
    }
    let members = if title == CHANGE { &[1, 3, 4] } else { &VOTERS };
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
    for title in titles().filter(|title| !chapter(title).is_empty()) {
        assert!(tested.contains(&format!("(\"{title}\")")), "{title}");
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
    let titles = ["Install", SET_UP, DEPLOY, FORM, USERS, "Back up continuously"];
    for action in titles.into_iter().flat_map(|title| actions(&section(title))) {
        let Action::Shell(code) = action else { continue };
        let mut command = String::new();
        for line in code.lines().filter(|line| !line.ends_with("; do") && !line.starts_with("done"))
        {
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

/// The lab runs members only as services, so the command's flags become variables.
#[test]
#[ignore = "slow"]
fn setting_up_by_hand() {
    let mut operator = prepare("<!-- test: no cluster -->");
    let service = format!(
        "printf '%s\\n' ETCD_QUORATE_MEMBERS=m1,m2,m3 ETCD_DATA_DIR={DATA} ETCD_QUORATE_TLS_DIR=/etc/tls \
        >/etc/default/quorate
        chown -R quorate: /etc/tls
        systemctl start --no-block quorate"
    );
    let command = "quorate --quorate-members=m1,m2,m3 --quorate-tls-dir=/etc/tls";
    let text = chapter("Set up three members");
    assert!(text.contains(command), "{text}");
    operator.perform(&actions(&text.replace(command, &service)));
    operator.check(&VOTERS);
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
fn users_and_roles() {
    run("Users and roles");
}

#[test]
#[ignore = "slow"]
fn backing_up_continuously() {
    run("Back up continuously");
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
fn renewing_certificates() {
    run("Renew certificates");
}

#[test]
#[ignore = "slow"]
fn turning_on_tls() {
    run("Turn on TLS");
}

#[test]
#[ignore = "slow"]
fn upgrading() {
    run("Upgrade, one by one");
}

#[test]
#[ignore = "slow"]
fn replacing_a_machine() {
    run("Replace a machine");
}

#[test]
#[ignore = "slow"]
fn changing_the_members() {
    run("Change the members");
}

#[test]
#[ignore = "slow"]
fn growing() {
    run("Grow from one to three");
}

/// Regression: the loops skipped the remaining machines, and succeeded.
#[test]
#[ignore = "slow"]
fn loops_fail_at_the_machine_that_fails() {
    let operator = prepare("");
    operator.lab.run("export ETCDCTL_ENDPOINTS=m1:2379");
    operator.lab.power_off(2);
    for title in [DEPLOY, "Upgrade, one by one"] {
        // As in the operator's shell, a failure does not end the block.
        let code = format!("set +e\n{}", actions(&section(title))[0].text());
        let error = operator.try_block(&code).expect_err(title);
        assert!(error.lines().last().unwrap().starts_with("Stopped at "), "{error}");
    }
}

#[test]
#[ignore = "slow"]
fn adding_a_read_replica() {
    run("Add a read replica");
}

#[test]
#[ignore = "slow"]
fn bringing_back_a_machine() {
    run("Bring back a machine with old data");
}

#[test]
#[ignore = "slow"]
fn restoring() {
    run("Back up, and restore");
}

#[test]
#[ignore = "slow"]
fn a_lost_majority() {
    run("Survive a lost majority");
}

#[test]
#[ignore = "slow"]
fn moving_to_one_file() {
    run("Move to one file");
}

#[test]
fn taking_over_from_etcd() {
    run("Take over etcd's data");
}

#[test]
fn moving_back_to_etcd() {
    run("Move back to etcd");
}

#[test]
#[ignore = "slow"]
fn released_cluster_moves_to_one_file_and_replaces_machines() {
    let mut operator = prepare("<!-- test: released settings -->");
    operator.follow(USERS);
    operator.follow("Move to one file");
    assert_eq!(check::members(&operator.lab), VOTERS);
    operator.follow("Replace a machine");
    operator.follow(CHANGE);
    operator.check(&[1, 3, 4]);
}

/// Regression: a second restore moved the data into the directory that the first had set aside, and reused revisions.
#[test]
#[ignore = "slow"]
fn restoring_one_moment_twice() {
    let mut operator = prepare("<!-- test: after Back up continuously -->");
    let restore = operator.follow_until("Go back to an earlier time", "backup restore");
    let revisions = [(); 2].map(|()| {
        operator.perform(&restore);
        operator.follow("Stop the members");
        operator.follow("Start with the restored data");
        let put = "quoratectl put any 1 -w json | grep -o '\"revision\":[0-9]*' | cut -d: -f2";
        operator.lab.run(put).trim().parse::<u64>().unwrap()
    });
    assert!(revisions[0] < revisions[1], "{revisions:?}");
    assert_eq!(operator.lab.on(1, &format!("ls -d {DATA}/old-*/member")).lines().count(), 2);
    operator.keys.clone_from(&operator.earlier_keys);
    operator.check(&VOTERS);
}

#[test]
#[ignore = "slow"]
fn replacing_machines_without_tls() {
    let mut operator = prepare("<!-- test: no TLS -->");
    operator.follow("Replace a machine");
    operator.follow(CHANGE);
    operator.check(&[1, 3, 4]);
}

#[test]
#[ignore = "slow"]
fn adding_a_source_address() {
    let mut operator = prepare("");
    operator.follow("A source address is not in the certificate");
    operator.lab.reboot(&[3]);
    operator.check(&VOTERS);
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
