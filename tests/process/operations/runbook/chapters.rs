//! The chapters of `docs/operations.md` work as written, under the restrictions of the systemd unit.
//!
//! Each chapter runs on its own simulated machines. A machine is a directory with an address on the loopback interface,
//! and commands such as `systemctl` and `scp` are replaced by scripts. `tests/machines/runbook.sh` runs the same
//! chapters on Debian machines with systemd.
//!
//! If the opening fence of a code block lists machine names after `sh`, the block runs on those machines. Any other
//! block runs on the operator's machine. An HTML comment that begins with `test:` names either a precondition, such as
//! `no cluster`, or an event to simulate before the next block, such as `m2 dies`. At the end of a chapter, all keys
//! that the test has written must still be present, and they must survive a reboot.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER`, `ETCDUTL` | etcd's programs; without them the chapters that need them are skipped |

use std::fmt::Write as _;
use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown};
use std::path::Path;
use std::process::Command;

use rustix::process::{Pid, Signal, geteuid, kill_process};
use support::program::{output, quoratectl};
use support::server::program_under_test;
use support::skip::{oracle, skip};
use tempfile::TempDir;

const RUNBOOK: &str = include_str!("../../../docs/operations.md");
const SET_UP: &str = "Set up three members";
const MACHINES: [&str; 4] = ["m1", "m2", "m3", "m4"];

/// Users of the services, with IDs that no other process uses.
const USERS: [(&str, &str); 2] = [("quorate", "64101"), ("etcd", "64102")];

/// The services, and their units.
const UNITS: [(&str, &str); 3] = [
    ("quorate", include_str!("../../../deploy/quorate.service")),
    ("quorate-backup", include_str!("../../../deploy/quorate-backup.service")),
    ("etcd", include_str!("../../support/runbook/etcd.service")),
];

/// Commands that the machines and the operator use.
const SCRIPTS: [(&str, &str); 5] = [
    ("systemctl", include_str!("../../support/runbook/systemctl")),
    (
        "hostname",
        "#!/bin/bash\nif [ \"${1:-}\" = -I ]; then echo \"$NET${MACHINE#m} \"; else echo \"$MACHINE\"; fi\n",
    ),
    ("apt-get", "#!/bin/bash\nls \"${!#}\" >/dev/null\n"),
    (
        "scp",
        "#!/bin/bash\nwords=()\nfor word in \"$@\"; do\n\
         if [[ $word = *:* ]]; then host=${word%%:*}; word=$LAB/m${host##*.}/${word#*:}; fi\n\
         words+=(\"$word\")\ndone\nexec cp \"${words[@]}\"\n",
    ),
    (
        "chown",
        // This script replaces the user names of the simulated machines with their IDs, and then calls the real
        // `chown`. It does nothing unless it runs as root.
        "#!/bin/bash\n[ \"$(id -u)\" = 0 ] || exit 0\nwords=()\nfor word in \"$@\"; do\n\
         if [[ $word = *: ]]; then id=$(cat \"$LAB/users/${word%:}\"); word=$id:$id; fi\nwords+=(\"$word\")\ndone\n\
         PATH=/usr/bin:/bin exec chown \"${words[@]}\"\n",
    ),
];

/// The machines of one chapter.
struct Lab {
    dir: TempDir,
    /// The first three octets of the machines' addresses.
    net: String,
}

impl Lab {
    fn new() -> Lab {
        let dir = TempDir::new().unwrap();
        // The services run as separate users, which need access to this directory.
        fs::set_permissions(dir.path(), fs::Permissions::from_mode(0o755)).unwrap();
        let net = format!("127.{}.{}.", fastrand::u8(1..255), fastrand::u8(..));
        for machine in MACHINES {
            for folder in
                ["etc/default", "etc/quorate/tls", "var/lib/quorate", "var/lib/etcd", "tmp", "run"]
            {
                fs::create_dir_all(dir.path().join(machine).join(folder)).unwrap();
            }
        }
        // Give etcd's data directory to its user, as Debian's etcd package does.
        if geteuid().is_root() {
            let id = USERS[1].1.parse().ok();
            for machine in MACHINES {
                chown(dir.path().join(machine).join("var/lib/etcd"), id, id).unwrap();
            }
        }
        for folder in ["bin", "units", "users", "operator/dist"] {
            fs::create_dir_all(dir.path().join(folder)).unwrap();
        }
        fs::write(dir.path().join("operator/dist/quorate_0_all.deb"), "").unwrap();
        fs::write(dir.path().join("m1/tmp/quorate_0_all.deb"), "").unwrap();
        for (user, id) in USERS {
            fs::write(dir.path().join("users").join(user), id).unwrap();
        }
        for (service, unit) in UNITS {
            fs::write(dir.path().join(format!("units/{service}.service")), unit).unwrap();
        }
        let bin = dir.path().join("bin");
        for (name, text) in SCRIPTS {
            fs::write(bin.join(name), text).unwrap();
            fs::set_permissions(bin.join(name), fs::Permissions::from_mode(0o755)).unwrap();
        }
        lend(&program_under_test(), &bin.join("quorate"));
        lend(quoratectl(), &bin.join("quoratectl"));
        for (name, variable) in [("etcd", "ETCD_SERVER"), ("etcdutl", "ETCDUTL")] {
            if let Some(program) = std::env::var_os(variable) {
                lend(Path::new(&program), &bin.join(name));
            }
        }
        Lab { dir, net }
    }

    /// Adapts `code` to run on `machine`. `None` means the operator's machine.
    fn adapt(&self, code: &str, machine: Option<&str>) -> String {
        let dir = self.dir.path().display();
        // Drop the URLs with 127.0.0.1, because all simulated machines share one loopback interface.
        let code =
            code.replace(",http://127.0.0.1:2379", "").replace(",https://127.0.0.1:2379", "");
        let mut code = code.replace("10.0.0.", &self.net);
        if let Some(machine) = machine {
            // `/tmp/` is replaced first, because the test's own directory is usually below it.
            for folder in ["/tmp/", "/etc/", "/var/lib/"] {
                code = code.replace(folder, &format!("{dir}/{machine}{folder}"));
            }
        }
        code
    }

    fn run(&self, script: &str) {
        let mut command = Command::new("bash");
        for (name, _) in std::env::vars_os() {
            if name.to_str().is_some_and(|name| name.starts_with("ETCD")) {
                command.env_remove(name);
            }
        }
        let path = format!("{}/bin:{}", self.dir.path().display(), std::env::var("PATH").unwrap());
        command.env("PATH", path).env("LAB", self.dir.path()).env("NET", &self.net);
        // These clusters have no leases that a restore would have to wait for.
        command.env("LONGEST_TTL", "0");
        command.current_dir(self.dir.path().join("operator"));
        output(command.args(["-euo", "pipefail", "-c", script]));
    }
}

/// Copies a program to a place where every user can run it.
fn lend(program: &Path, path: &Path) {
    if fs::hard_link(program, path).is_err() {
        fs::copy(program, path).unwrap();
    }
}

impl Drop for Lab {
    fn drop(&mut self) {
        for (machine, service) in MACHINES.iter().flat_map(|it| UNITS.map(|(name, _)| (it, name))) {
            let pid = self.dir.path().join(machine).join("run").join(service).join("pid");
            let pid = fs::read_to_string(pid)
                .ok()
                .and_then(|pid| Pid::from_raw(pid.trim().parse().ok()?));
            if let Some(pid) = pid {
                // The process may have exited.
                kill_process(pid, Signal::KILL).ok();
            }
        }
    }
}

/// The titles and texts of the chapters.
fn chapters() -> impl Iterator<Item = (&'static str, &'static str)> {
    RUNBOOK.split("\n## ").skip(1).map(|chapter| chapter.split_once('\n').unwrap())
}

/// The script of a chapter.
fn script(lab: &Lab, chapter: &str) -> String {
    let mut script = String::new();
    let mut lines = chapter.lines();
    while let Some(line) = lines.next() {
        if let Some(event) = line.strip_prefix("<!-- test: ").and_then(|it| it.strip_suffix(" -->"))
        {
            script += &happened(event);
        }
        let Some(machines) = line.strip_prefix("```sh") else { continue };
        let code: Vec<&str> = lines.by_ref().take_while(|line| *line != "```").collect();
        let code = code.join("\n");
        if machines.is_empty() {
            writeln!(script, "{}", lab.adapt(&code, None)).unwrap();
        }
        for machine in machines.split_whitespace() {
            let code = lab.adapt(&code, Some(machine)).replace('\'', r"'\''");
            // On a machine, quoratectl uses the member of that machine.
            let member = format!("ETCDCTL_ENDPOINTS=${{NET}}{}:2379", &machine[1..]);
            writeln!(script, "MACHINE={machine} {member} bash -euo pipefail -c '{code}'").unwrap();
        }
    }
    script
}

/// The shell commands that simulate the event of a `test:` comment.
fn happened(event: &str) -> String {
    match event.split_once(' ') {
        // The machine never boots again.
        Some((machine, "dies")) => {
            format!(
                "MACHINE={machine} systemctl disable quorate; MACHINE={machine} systemctl kill quorate\n"
            )
        }
        Some(("only", "m1")) => {
            // Simulate a cluster that never had other members. m1 advertises `localhost`, as it does with the package's
            // settings. It still listens on its own address, because all machines share the ports of 127.0.0.1.
            "for m in m1 m2 m3; do MACHINE=$m systemctl disable --now quorate; rm -rf \"$LAB/$m/var/lib/quorate/data\"; done
             settings=$LAB/m1/etc/default/quorate
             sed -i '/INITIAL\\|ADVERTISE/d' \"$settings\"
             echo \"ETCD_ADVERTISE_CLIENT_URLS=http://localhost:2379\" >>\"$settings\"
             MACHINE=m1 systemctl enable --now quorate
             export ETCDCTL_ENDPOINTS=\"${NET}1:2379\"\n"
                .to_owned()
                + KEYS
        }
        _ => String::new(),
    }
}

const KEYS: &str =
    "for n in $(seq 20); do quoratectl --command-timeout=60s put check/$n $n >/dev/null; done\n";

const CHECK: &str = "check() {
    for n in $(seq 100); do
        [ \"$(quoratectl --command-timeout=60s get --prefix check/ --keys-only | grep -c check/)\" = 20 ] && return
        sleep 0.1
    done
    quoratectl get --prefix check/; exit 1
}
check
for m in m1 m2 m3 m4; do MACHINE=$m systemctl reboot; done
check\n";

/// The chapter [`SET_UP`], adapted to set up etcd.
fn set_up_with_etcd(chapter: &str) -> String {
    let start = "systemctl enable --now --no-block quorate";
    assert!(chapter.contains(start), "the first chapter starts members in another way");
    let chapter = chapter.replace("/etc/default/quorate", "/etc/default/etcd");
    chapter
        .replace("/var/lib/quorate", "/var/lib/etcd")
        .replace(start, "systemctl enable --now --no-block etcd")
}

fn run(title: &str) {
    let chapters: Vec<_> = chapters().collect();
    let text = |title| chapters.iter().find(|(it, _)| *it == title).expect("a chapter").1;
    let chapter = text(title);
    let was_etcd = chapter.contains("<!-- test: etcd -->");
    let needs_etcd = was_etcd || chapter.contains("<!-- test: needs etcd -->");
    if needs_etcd && (oracle("ETCD_SERVER").is_none() || oracle("ETCDUTL").is_none()) {
        return;
    }
    let lab = Lab::new();
    let set_up = text(SET_UP);
    let parts = if chapter.contains("<!-- test: no cluster -->") {
        vec![script(&lab, chapter), KEYS.to_owned()]
    } else {
        let before = if was_etcd { set_up_with_etcd(set_up) } else { set_up.to_owned() };
        vec![script(&lab, &before), KEYS.to_owned(), script(&lab, chapter)]
    };
    lab.run(&(parts.concat() + CHECK));
    if !geteuid().is_root() {
        skip("only root can run the service as its own user");
    } else if !title.contains("back to etcd") {
        let data = lab.dir.path().join("m1/var/lib/quorate/data");
        assert_eq!(
            fs::metadata(data).unwrap().uid().to_string(),
            USERS[0].1,
            "the service has a user"
        );
    }
}

#[test]
fn every_chapter_has_a_test() {
    let tested = include_str!("runbook.rs");
    // One chapter has no commands; `tests/process/durability/failpoints/crashing_entry.rs` tests its steps.
    for (title, _) in chapters().filter(|(_, text)| text.contains("```sh")) {
        assert!(tested.contains(&format!("run(\"{title}\")")) || title == SET_UP, "{title}");
    }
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

/// Regression: the restore used `http://` for members with TLS, and a second restore moved the data into the directory
/// that the first had set aside.
#[test]
#[ignore = "slow"]
fn restoring_twice_with_tls_and_users() {
    let lab = Lab::new();
    let part = |title| script(&lab, chapters().find(|(it, _)| *it == title).expect("a chapter").1);
    let set_up = [part("Set up three members with TLS"), part("Users and roles"), KEYS.to_owned()];
    let copies = "[ \"$(ls -d \"$LAB\"/m1/var/lib/quorate/data.old-*/member | wc -l)\" = 2 ]\n";
    let raised = "quoratectl get any -w json | grep -E '\"revision\":2[0-9]{9}\\b'\n";
    lab.run(&(set_up.concat() + &part("Back up, and restore").repeat(2) + copies + raised + CHECK));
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
fn moving_from_etcd() {
    run("Move from etcd");
}

#[test]
fn moving_back_to_etcd() {
    run("Move back to etcd");
}
