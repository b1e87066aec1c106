//! The commands that run on a member's machine, and find its settings: `member reset` and `backup restore`.

use std::fs;
use std::os::unix::fs::symlink;
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use serde_json::Value;
use support::ctl::{ctl, stdout, try_ctl};
use support::program::quoratectl;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(60);

/// A directory with `data`, `log`, and the file `settings` that names them.
struct Machine {
    root: TempDir,
}

impl Machine {
    fn new(more_settings: &str) -> Machine {
        let machine = Machine { root: TempDir::new().unwrap() };
        let root = machine.root.path().display();
        let text =
            format!("ETCD_DATA_DIR={root}/data\nETCD_WAL_DIR=\"{root}/log\"\n{more_settings}\n");
        machine.write("settings", &text);
        machine
    }

    /// A machine with files that resemble those of a stopped member.
    fn with_data(more_settings: &str) -> Machine {
        let machine = Machine::new(more_settings);
        for path in ["data/member/IDENTITY", "data/member/LOCK", "log/IDENTITY", "log/wal/1.wal"] {
            machine.write(path, "log outside\n");
        }
        machine
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::create_dir_all(self.path(name).parent().unwrap()).unwrap();
        fs::write(self.path(name), text).unwrap();
    }

    /// The sorted names in a directory, without the time in those of old data.
    fn names(&self, dir: &str) -> Vec<String> {
        let entries = fs::read_dir(self.path(dir)).unwrap();
        let names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        let mut names: Vec<String> =
            names.map(|name| if name.starts_with("old-2") { "old".into() } else { name }).collect();
        names.sort();
        names
    }

    fn command(&self, line: &str) -> Command {
        let mut command = Command::new(quoratectl());
        command.env_clear().env("QUORATECTL_SETTINGS", self.path("settings"));
        command.current_dir(self.root.path()).args(line.split(' '));
        command
    }

    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&stdout(self.command(line).arg("-w=json"))).unwrap()
    }

    fn assert_fails(&self, line: &str, reason: &str) {
        let output = self.command(line).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(!output.status.success() && error.contains(reason), "{line}: {error}");
    }

    fn launch(
        &self,
        addresses: &MemberAddresses,
        all: &[MemberAddresses],
        flags: &[&str],
    ) -> Server {
        let mut launch = Launch::alone(&program_under_test(), &self.path("data"), flags);
        launch.extra.push(format!("--wal-dir={}", self.path("log").display()));
        Server::launch(Launch { addresses: addresses.clone(), all: all.to_vec(), ..launch })
    }

    /// Writes `k=saved`, and saves a snapshot to the directory `backup`.
    fn back_up(&self, server: &Server) {
        let endpoint = server.endpoint();
        ctl(endpoint, "put k saved");
        let line =
            format!("--endpoints={endpoint} --command-timeout=60s backup run --once --dir=backup");
        assert_eq!(self.json(&line)["changed"], true);
    }
}

fn value(server: &Server) -> String {
    ctl(server.endpoint(), "get k --print-value-only").trim().to_owned()
}

fn first_path(paths: &Value) -> &Path {
    Path::new(paths[0].as_str().unwrap())
}

/// Makes the file `path` a day old.
fn backdate(path: &Path) {
    let file = fs::File::open(path).unwrap();
    file.set_modified(file.metadata().unwrap().modified().unwrap() - Duration::from_secs(86_400))
        .unwrap();
}

#[test]
fn abandoned_restore_is_not_put_in_place() {
    let machine = Machine::with_data("ETCD_INITIAL_CLUSTER=a=http://a:1,b=http://b:1");
    machine.write("data/restore.new/restore/restore.json", "{}");
    backdate(&machine.path("data/restore.new/restore/restore.json"));
    machine.assert_fails("member reset", "over 12 hours ago");
    for has_changed in [true, false] {
        assert_eq!(machine.json("member reset --discard-restore")["changed"], has_changed);
        assert_eq!(machine.names("data"), ["old", "restore.part"]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn prepared_restore_replaces_the_data_only_at_a_reset() {
    let all = [MemberAddresses::free("a")];
    let machine =
        Machine::new(&format!("ETCD_NAME=a\nETCD_INITIAL_ADVERTISE_PEER_URLS={}", all[0].peer_url));
    let mut server = machine.launch(&all[0], &all, &[]);
    server.until_ready().await;
    machine.back_up(&server);
    ctl(server.endpoint(), "put k later");
    assert_eq!(machine.json("backup list backup")["periods"][0]["kind"], "snapshot");
    assert_eq!(machine.json("backup verify backup")["keys"], 1);
    assert_eq!(machine.json("backup restore backup --prepare")["prepared"], true);
    machine.assert_fails("member reset", "is running");
    server.kill().await;

    // No failure leaves the earlier restore to be mistaken for the new one.
    for mistake in ["missing --prepare", "backup --prepare --tiem=1", "backup --prepar"] {
        machine.assert_fails(&format!("backup restore {mistake}"), "");
        machine.assert_fails("member reset", "has failed");
        machine.json("backup restore backup --prepare");
    }
    server.restart();
    server.until_ready().await;
    assert_eq!(value(&server), "later");
    server.kill().await;

    machine.json("backup restore backup --prepare");
    for has_changed in [true, false] {
        let result = machine.json("member reset");
        assert!(result["changed"] == has_changed && result["restore_in_place"] == true, "{result}");
        assert_eq!(machine.names("data"), ["old", "restore"]);
    }
    server.restart();
    server.until_ready().await;
    assert_eq!(value(&server), "saved");
    assert!(ctl(server.endpoint(), "member list").contains(&all[0].peer_url));
}

#[test]
#[ignore = "slow"]
fn restore_uses_the_machines_directory_only_for_a_cluster() {
    let source = Machine::new("");
    source.back_up(&Server::start_alone(&program_under_test()));
    let restore = format!("backup restore {}", source.path("backup").display());
    let hosts = "ETCD_QUORATE_MEMBERS=a,b,c";
    let list = "ETCD_INITIAL_CLUSTER=a=http://127.0.0.1:1,b=http://127.0.0.1:2";
    for (machine, flags, dir) in [
        (Machine::new(hosts), "", "data"),
        (Machine::new(list), "", "data"),
        (Machine::new(""), "", "default.etcd"),
        (Machine::with_data(list), "", "default.etcd"),
        (Machine::new(hosts), " --name=x", "x.etcd"),
        (Machine::with_data(hosts), " --data-dir=drill", "drill"),
    ] {
        let printed = stdout(&mut machine.command(&format!("{restore}{flags}")));
        assert_eq!(printed.contains("localhost:2380"), dir != "data", "{printed}");
        let plan = fs::read_to_string(machine.path(dir).join("restore/restore.json")).unwrap();
        assert!(plan.contains(r#""members-from-settings": true"#), "{plan}");
    }

    let machine = Machine::with_data(hosts);
    machine.assert_fails(&restore, "--prepare");
    fs::remove_dir_all(machine.path("data")).unwrap();
    machine.assert_fails(&restore, "log directory");
    machine.json("member reset");
    machine.write("data/notes", "");
    machine.json(&restore);
    machine.assert_fails(&restore, "--discard-restore");
    assert_eq!(machine.json("member reset --discard-restore")["restore_in_place"], false);

    let machine = Machine::new(hosts);
    machine.assert_fails("snapshot restore --tiem=1", "unknown flag");
    assert!(!machine.path("data").exists());
    machine.assert_fails(&format!("{restore} --tiem=1"), "unknown flag");
    assert_eq!(machine.names("data"), ["restore.part"]);
}

#[test]
fn reset_moves_only_the_members_files() {
    let machine = Machine::with_data("");
    for path in ["data/lost+found/a", "log/lost+found/a", "data/backup.key", "data/restore/db"] {
        machine.write(path, "");
    }
    machine.write("empty", "");
    machine.assert_fails("member reset --settings=empty", "no data directory");
    machine.assert_fails("member reset --settings=missing", "cannot read");
    machine.assert_fails("member reset --settings=empty --data-dir=data", "--wal-dir");
    let result = machine.json("member reset --data-dir=data");
    assert!(machine.root.path().join(first_path(&result["set_aside"])).join("member").exists());
    assert_eq!(machine.names("data"), ["backup.key", "lost+found", "old", "restore.part"]);
    assert_eq!(machine.names("log"), ["lost+found", "old"]);
    assert_eq!(machine.json("member reset")["changed"], false);
}

/// Regression: both commands succeeded if the member had another data directory, and it kept its old data.
#[test]
fn directory_that_no_member_has_used_is_refused() {
    let lines =
        ["member reset", "member reset --discard-restore", "backup restore backup --prepare"];
    let machine = Machine::new("");
    for line in lines {
        machine.assert_fails(line, "no member has used");
    }
    machine.assert_fails("backup restore backup --prepare --tiem=1", "unknown flag");
    assert_eq!(machine.names(""), ["settings"]);

    // A mistyped path, and one that is a level too high.
    let machine = Machine::with_data("");
    for line in lines {
        for dir in ["dtaa", "."] {
            machine.assert_fails(&format!("{line} --data-dir={dir}"), "no member has used");
        }
    }
    assert_eq!(machine.names(""), ["data", "log", "settings"]);

    // A restore is no sign of a member, but can be discarded.
    for restore in ["restore", "restore.new/restore"] {
        let machine = Machine::new("");
        machine.write(&format!("data/{restore}/restore.json"), "{}");
        machine.assert_fails("member reset", "no member has used");
        assert_eq!(machine.json("member reset --discard-restore")["changed"], true);
        machine.assert_fails("backup restore backup --prepare", "no member has used");
    }
}

/// Regression: `reset` obeyed a line that systemd ignores, and so left the member's data in place.
#[test]
fn reset_reads_the_settings_that_the_member_gets() {
    let machine = Machine::with_data("export ETCD_DATA_DIR=/missing\nETCD_wal_dir=/missing");
    assert_eq!(machine.json("member reset")["changed"], true);
    assert_eq!(machine.names("data"), ["old", "restore.part"]);
    assert_eq!(machine.names("log"), ["old"]);

    let machine = Machine::with_data("");
    let root = machine.root.path().display();
    let yaml =
        format!("unknown:\n  wal-dir: /missing\nData-Dir: {root}/data\nWAL-DIR: '{root}/log'\n");
    machine.write("etcd.conf", &yaml);
    machine
        .write("settings", &format!("ETCD_DATA_DIR=/missing\nETCD_CONFIG_FILE={root}/etcd.conf"));
    assert_eq!(machine.json("member reset")["changed"], true);
    assert_eq!(machine.names("data"), ["old", "restore.part"]);
    assert_eq!(machine.names("log"), ["old"]);
}

#[test]
fn settings_with_which_no_member_starts_do_not_prevent_a_rescue() {
    let settings = "ETCD_QUORATE_MEMBERS=a.invalid,,b c\nETCD_QUORATE_TLS_DIR=/missing\n\
                    ETCD_QUORATE_ZOOKEEPER_CONFIG=/missing\nETCD_ELECTION_TIMEOUT=soon";
    assert_eq!(Machine::with_data(settings).json("member reset")["changed"], true);
}

#[test]
fn reset_recognises_damaged_data_and_that_of_etcd() {
    for (path, is_data) in [
        ("data/member/wal/1.wal", true),
        ("data/member/state/state-1/CHECKPOINT", true),
        ("data/member/snap/db", true),
        ("log/0-0.wal", true),
        ("log/wal/1.wal", true),
        ("data/member/state/CURRENT", false),
        ("data/restore.part/db", false),
        ("log/LOCK", false),
    ] {
        let machine = Machine::new("");
        machine.write("data/member/LOCK", "");
        machine.write(path, "");
        assert_eq!(machine.json("member reset")["changed"], is_data, "{path}");
        assert_eq!(machine.path(path).exists(), !is_data, "{path}");
    }
}

#[test]
fn reset_finds_a_log_inside_the_data_directory() {
    for log in ["data", "data/log", "data/member/log"] {
        let machine = Machine::new("");
        let segment = format!("{log}/wal/1.wal");
        for path in ["data/member/IDENTITY", &segment] {
            machine.write(path, "log outside\n");
        }
        machine.json(&format!("member reset --wal-dir={log}"));
        assert!(!machine.path(&segment).exists() && !machine.path("data/member").exists(), "{log}");
        machine.write("data/member/LOCK", "");
        machine.write(&format!("{log}/LOCK"), "");
        machine.json(&format!("member reset --undo --wal-dir={log}"));
        assert!(
            machine.path(&segment).exists() && machine.path("data/member/IDENTITY").exists(),
            "{log}"
        );
    }
}

#[test]
fn interrupted_reset_is_completed() {
    let steps = [
        ("log/IDENTITY", "log/old-1"),
        ("log/wal", "log/old-2"),
        ("data/member", "data/old-1/member"),
        ("data/restore.new/restore", "data/restore"),
    ];
    for done in 0..=steps.len() {
        let machine = Machine::with_data("");
        machine.write("data/restore.new/restore/restore.json", "{}");
        for dir in ["data/restore.part", "data/old-1"] {
            fs::create_dir(machine.path(dir)).unwrap();
        }
        for (from, to) in &steps[..done] {
            fs::rename(machine.path(from), machine.path(to)).unwrap();
        }
        machine.json("member reset");
        let mut names = [machine.names("data"), machine.names("log")].concat();
        names.retain(|name| !name.starts_with("old"));
        assert_eq!(names, ["restore"], "after {done} steps");
    }
}

#[tokio::test]
async fn reset_member_without_self_repair_waits() {
    let machine =
        Machine::with_data("ETCD_INITIAL_CLUSTER=a=http://127.0.0.1:1,b=http://127.0.0.1:2");
    machine.json("member reset");
    assert_eq!(machine.json("member reset")["changed"], false);
    let all = [MemberAddresses::free("a"), MemberAddresses::free("b")];
    machine.launch(&all[0], &all, &[]).until_line("forms no empty cluster", DEADLINE).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn reset_single_member_forms_an_empty_cluster_only_if_asked() {
    let all = [MemberAddresses::free("a")];
    let machine = Machine::new("");
    let mut server = machine.launch(&all[0], &all, &[]);
    server.until_ready().await;
    ctl(server.endpoint(), "put k saved");
    server.kill().await;
    machine.json("member reset");
    let systemd = UnixDatagram::bind(machine.path("notify")).unwrap();
    systemd.set_read_timeout(Some(DEADLINE)).unwrap();
    let mut launch = server.launched().clone();
    launch.environment.push(("NOTIFY_SOCKET".into(), machine.path("notify").into()));
    let mut server = Server::launch(launch);
    server.until_line("waits for a running cluster, a restore or", DEADLINE).await;
    // `systemctl start` must return, or the operator could not run the next command.
    let mut notification = [0; 7];
    while &notification != b"READY=1" {
        systemd.recv(&mut notification).unwrap();
    }
    machine.json("member init --data-dir=data");
    server.until_ready().await;
    assert_eq!(value(&server), "");
    assert_eq!(machine.names("data"), ["member", "old"]);
}

/// What a member creates while it waits, with `--auto-tls` and after `member init --data-dir`.
fn write_waiting_files(machine: &Machine) {
    for path in [
        "data/member/LOCK",
        "data/member/INIT",
        "data/member/state/CURRENT",
        "data/fixtures/key",
        "log/LOCK",
    ] {
        machine.write(path, "waiting");
    }
    fs::create_dir_all(machine.path("log/wal")).unwrap();
}

fn assert_has_old_data(machine: &Machine) {
    for path in ["data/member/IDENTITY", "log/IDENTITY", "log/wal/1.wal"] {
        assert_eq!(fs::read_to_string(machine.path(path)).unwrap(), "log outside\n", "{path}");
    }
    assert!(!machine.path("data/restore.part").exists());
}

#[test]
fn undo_replaces_the_files_of_a_waiting_member() {
    let machine = Machine::with_data("");
    machine.write("data/fixtures/key", "old");
    let printed = stdout(&mut machine.command("member reset --data-dir=data"));
    assert!(printed.contains("run: quoratectl member reset --undo --data-dir=data\n"), "{printed}");
    write_waiting_files(&machine);
    machine.write("empty", "");
    let undo = "member reset --undo --settings=empty --data-dir=data";
    machine.assert_fails(undo, "--wal-dir");
    machine.assert_fails(&format!("{undo} --wal-dir=other"), "is not in other/old-");
    machine.assert_fails("member reset --undo old-1", "The directories with such data are: old-2");
    machine.assert_fails("member reset --undo --discard-restore", "--discard-restore");
    for has_changed in [true, false] {
        assert_eq!(machine.json("member reset --undo")["changed"], has_changed);
        assert_has_old_data(&machine);
        assert_eq!(machine.names("data"), ["fixtures", "member"]);
        assert_eq!(machine.names("data/member"), ["IDENTITY", "LOCK"]);
        assert_eq!(machine.names("log"), ["IDENTITY", "LOCK", "wal"]);
    }
    assert_eq!(fs::read_to_string(machine.path("data/fixtures/key")).unwrap(), "old");
    machine.assert_fails("member reset old-1", "only with --undo");

    let machine = Machine::new("");
    write_waiting_files(&machine);
    machine.write("data/old-incomplete/member/IDENTITY", "");
    machine.assert_fails("member reset --undo", "no data that a reset has set aside");
}

#[test]
fn undo_loses_no_data_that_the_member_has_gained() {
    for gained in ["data/member/IDENTITY", "data/member/snap/db", "log/IDENTITY", "log/wal/2.wal"] {
        let machine = Machine::with_data("");
        let first = machine.json("member reset");
        let old = first_path(&first["set_aside"]);
        machine.write(gained, "gained");
        let undo = format!("member reset --undo {}", old.file_name().unwrap().display());
        machine.assert_fails("member reset --undo", &undo);

        let second = machine.json("member reset");
        machine.json(&format!("member reset --undo {}", old.display()));
        assert_has_old_data(&machine);
        let (home, path) = gained.split_once('/').unwrap();
        let kept = first_path(&second["set_aside"]).file_name().unwrap();
        assert_eq!(fs::read_to_string(machine.path(home).join(kept).join(path)).unwrap(), "gained");
    }
}

#[test]
fn undo_sets_a_restore_aside() {
    let machine = Machine::with_data("");
    machine.write("data/restore.new/restore/restore.json", "{}");
    machine.json("member reset");
    machine.write("data/member/state/state-1/CHECKPOINT", "");
    let result = machine.json("member reset --undo");
    assert_has_old_data(&machine);
    assert_eq!(machine.names("data"), ["member", "old"]);
    for kept in ["restore/restore.json", "member/state/state-1/CHECKPOINT"] {
        assert!(first_path(&result["set_aside"]).join(kept).exists(), "{kept}");
    }
    assert_eq!(machine.json("member reset --undo")["changed"], false);
}

#[test]
fn undo_follows_any_interruption() {
    let entries = ["log/IDENTITY", "log/wal", "data/member"];
    // Each state of an interrupted reset, and of an interrupted undo.
    for (moved, is_reset_repeated) in
        [(0..1, false), (0..1, true), (0..2, false), (0..2, true), (1..3, false), (2..3, false)]
    {
        let machine = Machine::with_data("");
        for dir in ["data/restore.part", "data/old-1", "log/old-1"] {
            fs::create_dir(machine.path(dir)).unwrap();
        }
        for entry in &entries[moved.clone()] {
            fs::rename(machine.path(entry), machine.path(&entry.replace('/', "/old-1/"))).unwrap();
        }
        if is_reset_repeated {
            machine.json("member reset");
        }
        machine.json("member reset --undo");
        assert_has_old_data(&machine);
        assert_eq!(machine.names("data"), ["member"], "{moved:?}");
        assert_eq!(machine.names("log"), ["IDENTITY", "wal"], "{moved:?}");
    }
}

/// Regression: after a reset of all members by mistake, no command brought the cluster back.
#[tokio::test]
#[ignore = "slow"]
async fn undo_brings_back_a_cluster_whose_members_all_wait() {
    let all = ["a", "b", "c"].map(MemberAddresses::free);
    let machines = [(); 3].map(|()| Machine::new(""));
    let mut members = [0, 1, 2].map(|at| machines[at].launch(&all[at], &all, &[]));
    for member in &mut members {
        member.until_ready().await;
    }
    ctl(members[0].endpoint(), "put k saved");
    for (machine, member) in machines.iter().zip(&mut members) {
        member.kill().await;
        machine.json("member reset");
    }
    for member in &mut members {
        let flags = [&member.launched().extra[..], &["--quorate-self-repair".to_owned()]].concat();
        member.restart_with(&flags);
        member.until_line("member reset --undo", DEADLINE).await;
    }
    let refusal = try_ctl(members[0].endpoint(), "member init").unwrap_err();
    assert!(refusal.contains("member reset --undo"), "{refusal}");
    machines[0].assert_fails("member reset --undo", "is running");
    for member in &mut members {
        member.kill().await;
    }
    for (machine, member) in machines.iter().zip(&mut members) {
        machine.json("member reset --undo");
        member.restart();
    }
    for member in &mut members {
        member.until_ready().await;
        assert_eq!(value(member), "saved");
    }
}

#[test]
fn symbolic_links_in_the_data_directory_are_not_followed() {
    for (link, line) in [
        ("data/member/LOCK", "member reset"),
        ("data/restore.new", "member reset"),
        ("data/restore.new", "backup restore backup --prepare"),
    ] {
        let machine = Machine::with_data("");
        machine.write("other/restore/restore.json", "");
        fs::remove_file(machine.path(link)).ok();
        symlink(machine.path("other"), machine.path(link)).unwrap();
        machine.assert_fails(line, link);
        assert_eq!(machine.names("other"), ["restore"]);
    }
}

#[test]
fn doubtful_certificates_cause_warnings() {
    let machine = Machine::new("");
    for (line, warning) in [
        ("all=*.example.com", Some("reverse DNS")),
        ("m1=10.0.0.1", None),
        ("m1,m2", None),
        ("m1=10.0.0.1,m1.example.com", Some("not valid for m1.example.com")),
        ("m1,m2 --renew", Some("not valid for 10.0.0.1")),
    ] {
        let output = machine.command(&format!("cert init {line}")).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert!(warning.map_or(text.is_empty(), |it| text.contains(it)), "{line}: {text}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn one_restore_starts_all_waiting_members() {
    let all = ["a", "b", "c"].map(MemberAddresses::free);
    let list = all.each_ref().map(|it| format!("{}={}", it.name, it.peer_url)).join(",");
    let machines = [(); 3].map(|()| Machine::new(&format!("ETCD_INITIAL_CLUSTER={list}")));
    machines[0].back_up(&Server::start_alone(&program_under_test()));
    let mut members =
        [0, 1, 2].map(|at| machines[at].launch(&all[at], &all, &["--quorate-self-repair"]));
    members[0].until_line("this member has no data, and waits", DEADLINE).await;
    assert_eq!(machines[0].json("backup restore backup")["members"], list);
    for member in &mut members {
        member.until_ready().await;
        assert_eq!(value(member), "saved");
    }
}
