//! Reports of `sync` and of views, as `rollout` and `--wait` see them.

use std::io::Write;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{env, fs};

use quorate_client::Client;
use quorate_client::rollout::{Reporter, Status};
use quorate_tasks::clock;
use rustix::process::{Pid, Signal, kill_process};
use support::ctl::{command, command_line, ctl, try_ctl};
use support::program::output;
use support::server::{Server, program_under_test};
use support::wait::{block_until, until};

use super::manual::blocks;
use crate::client::setup::{connect, programs};

/// A `sync --report` of `/app/`. Dropping it sends SIGKILL.
pub(super) struct Machine(pub(super) Child);

impl Machine {
    pub(super) fn start(at: &str, home: &Path, name: &str, flags: &[&str]) -> Machine {
        let mut sync = command_line(at, &format!("sync /app/ {name} --service --report={name}"));
        Machine(sync.args(flags).current_dir(home).stdout(Stdio::null()).spawn().unwrap())
    }

    /// Sends `signal`, and waits for an orderly exit.
    pub(super) fn stop(mut self, signal: Signal) {
        kill_process(Pid::from_child(&self.0), signal).unwrap();
        assert!(block_until("sync exits", || self.0.try_wait().unwrap()).success());
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

pub(super) fn until_listed(at: &str, summary: &str) {
    block_until(summary, || {
        ctl(at, "rollout /app/").ends_with(&format!("\n{summary}\n")).then_some(())
    });
}

/// The error of a command whose change is stored, but not applied everywhere.
pub(super) fn not_applied(at: &str, line: &str) -> String {
    let output = command_line(at, line).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.code() == Some(78) && error.contains(" stored"), "{error}");
    error
}

#[test]
fn rejected_change_is_named_and_undone() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let at = server.endpoint();
        let home = tempfile::tempdir().unwrap();
        assert!(not_applied(at, "put /app/color blue --wait").contains("no reporter"));
        let check = r#"--check=! grep -q red $QUORATE_SYNC_DIRECTORY/color || { printf 'no \033[31mred'; exit 1; }"#;
        let _picky = Machine::start(at, home.path(), "picky", &[check]);
        let _other = Machine::start(at, home.path(), "other", &[]);
        until_listed(at, "2 current");

        let file = home.path().join("app.yaml");
        fs::write(&file, "/app: {color: red, size: 1}").unwrap();
        let import = format!("import {} --yes --wait", file.display());
        let error = not_applied(at, &import);
        assert!(
            error.contains("picky: rejected: the check failed") && !error.contains("other"),
            "{error}"
        );
        assert!(error.contains("[31mred") && !error.contains('\x1b'), "{error}");
        // A pipeline that runs again must not pass because nothing is left to write.
        not_applied(at, &import);

        let (_, undo) = error.trim().split_once("To undo: quoratectl ").unwrap();
        assert!(
            try_ctl(at, &format!("{undo} --yes --wait"))
                .unwrap()
                .contains("Applied by 2 reporters")
        );
        assert!(ctl(at, "rollout /app").ends_with("\n2 current\n"));
        assert_eq!(fs::read(home.path().join("other/color")).unwrap(), b"blue");
    }
}

#[test]
#[ignore = "slow"]
fn killed_machine_is_gone_until_it_is_forgotten() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let home = tempfile::tempdir().unwrap();
    let [_alive, killed] =
        ["alive", "killed"].map(|name| Machine::start(at, home.path(), name, &[]));
    until_listed(at, "2 current");
    assert!(try_ctl(at, "rollout /app/ --forget=killed").unwrap_err().contains("not gone"));
    drop(killed);
    assert!(not_applied(at, "put /app/a 1 --wait=1h").contains("killed: gone"));
    assert!(try_ctl(at, "put /app/a 2 --wait --ignore-gone").unwrap().contains("killed: gone"));
    ctl(at, "rollout /app/ --forget=killed");
    ctl(at, "rollback /app/ --to=1 --yes --wait");

    // A running reporter writes its keys again.
    ctl(at, "del --prefix quorate-reports:");
    until_listed(at, "1 current");
}

#[test]
#[ignore = "slow"]
fn reports_need_their_own_permission_and_never_hold_up_a_reload() {
    let server = Server::start_alone_with(&program_under_test(), &["--bcrypt-cost=4"]);
    let at = server.endpoint();
    let as_root = |line: &str| ctl(at, &format!("--user=root:r {line}"));
    for line in [
        "user add root:r",
        "user add app:a",
        "role add app",
        "user grant-role app app",
        "auth enable",
    ] {
        as_root(line);
    }
    as_root("role grant-permission app read /app/ --prefix");
    let home = tempfile::tempdir().unwrap();
    let _machine = Machine::start(at, home.path(), "web", &["--user=app:a"]);
    as_root("put /app/a 1");
    block_until("the file arrives", || fs::read(home.path().join("web/a")).ok());
    assert!(as_root("rollout /app/").starts_with("No reporter"));

    as_root("role grant-permission app readwrite quorate-reports:/app/ --prefix");
    block_until("the report arrives", || try_ctl(at, "--user=app:a rollout /app/ --wait").ok());
    assert!(try_ctl(at, "--user=app:a put /app/a 2").unwrap_err().contains("permission denied"));

    as_root("role grant-permission app read quorate-reports: --prefix");
    as_root("put quorate-reports:/other/#old/record {}");
    let error = try_ctl(at, "--user=app:a rollout /other/ --forget-gone").unwrap_err();
    assert!(error.contains("permission to write the prefix quorate-reports:/other/"), "{error}");
}

/// Two services on one host have the same default name.
#[test]
#[ignore = "slow"]
fn second_reporter_with_a_name_does_not_hide_the_first() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let _picky = Machine::start(
        at,
        homes[0].path(),
        "host",
        &["--check=test ! -e $QUORATE_SYNC_DIRECTORY/bad"],
    );
    let _other = Machine::start(at, homes[1].path(), "host", &[]);
    until_listed(at, "2 current");
    assert!(not_applied(at, "put /app//empty-name 1 --wait").contains("skipping the key"));
    assert!(not_applied(at, "put /app/bad 1 --wait").contains("1 of 2 reporters"));
    assert!(try_ctl(at, "put /app/a --wait 30s").unwrap_err().contains("--wait=30s"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn view_reports_values_that_it_cannot_decode() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let view = connect([at]).await.view::<u16>("/app/").await.unwrap();
    assert!(view.report("a/b").is_err());
    let reporter = view.report("program").unwrap();
    until_listed(at, "1 current");
    assert!(not_applied(at, "put /app/port x --wait").contains("program: rejected: /app/port: "));
    ctl(at, "put /app/port 80 --wait");
    assert_eq!(view.current().get("port"), Some(&80));
    reporter.close().await.unwrap();
    assert!(ctl(at, "rollout /app/ -w json").contains(r#""status":"gone""#));
}

/// Fails while the prefix has the key `bad`.
const REFUSE_BAD: &str = "--check=test ! -e $QUORATE_SYNC_DIRECTORY/bad";

/// Regression: the reporter with the suffix vanished when it died, so waits succeeded without it.
#[test]
#[ignore = "slow"]
fn reporter_with_a_suffix_is_gone_until_it_returns() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let homes = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let first = Machine::start(at, homes[0].path(), "host", &[]);
    until_listed(at, "1 current");
    let second = Machine::start(at, homes[1].path(), "host", &[]);
    until_listed(at, "2 current");
    drop(first);
    assert!(not_applied(at, "put /app/a 1 --wait").contains("host~2: gone"));
    let _first = Machine::start(at, homes[0].path(), "host", &[]);
    until_listed(at, "2 current");

    // A process that stops in order after its successor has started leaves nothing behind.
    second.stop(Signal::TERM);
    until_listed(at, "1 current");
}

#[test]
#[ignore = "slow"]
fn machine_leaves_only_with_the_flag_and_without_a_rejection() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let at = server.endpoint();
        let home = tempfile::tempdir().unwrap();
        let start = |name, flags: &[&str]| Machine::start(at, home.path(), name, flags);
        let [terminated, interrupted] = ["a", "b"].map(|name| start(name, &["--leave"]));
        let plain = start("plain", &[]);
        let picky = start("picky", &["--leave", REFUSE_BAD]);
        until_listed(at, "4 current");
        terminated.stop(Signal::TERM);
        interrupted.stop(Signal::INT);
        assert!(try_ctl(at, "put /app/a 1 --wait").unwrap().contains("Applied by 2 reporters"));

        ctl(at, "put /app/bad 1");
        until_listed(at, "1 current, 1 rejected");
        picky.stop(Signal::TERM);
        plain.stop(Signal::TERM);
        until_listed(at, "0 current, 2 gone");
    }
}

/// Runs the two containers of the guide's pod that `quoratectl` provides.
#[test]
fn pod_of_the_guide_follows_a_change_and_leaves() {
    let pod = blocks(&["docs/guide-configuration.md", "yaml", "In a pod", "kind: Deployment"]);
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let volume = tempfile::tempdir().unwrap();
    let file = volume.path().join("app.yaml");
    let mut containers = pod.split("command: [quoratectl, ").skip(1).map(|rest| {
        let words = rest.split_once(']').unwrap().0.replace(", ", " ");
        command_line(at, &words.replace("/config", volume.path().to_str().unwrap()))
    });
    // This service has loaded a file as soon as it exists.
    let (_, script) = pod.split_once("args: [--, sh, -c, '").unwrap();
    let script =
        script.split_once('\'').unwrap().0.replace("/config", volume.path().to_str().unwrap());
    let script = format!("curl() {{ cat {}; }}; {script}", file.display());
    ctl(at, "put /app/app.yaml 1");
    output(&mut containers.next().unwrap());
    assert_eq!(fs::read(&file).unwrap(), b"1");
    let mut sidecar = containers.next().unwrap();
    let sidecar =
        Machine(sidecar.args(["--", "sh", "-c", &script]).stdout(Stdio::null()).spawn().unwrap());
    until_listed(at, "1 current");
    ctl(at, "put /app/app.yaml 2 --wait");
    assert_eq!(fs::read(&file).unwrap(), b"2");
    sidecar.stop(Signal::TERM);
    let left = ctl(at, "get quorate-reports: --prefix --keys-only");
    assert_eq!(left.trim(), "quorate-reports:/app/#/proven");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn reporter_deletes_only_its_own_report_and_only_if_it_leaves() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let client = connect([at]).await;
    let view = client.view_text("/app/").await.unwrap();
    let [dropped, leaving, expired, displaced] =
        ["dropped", "leaving", "expired", "twin"].map(|name| view.report(name).unwrap());
    until_listed(at, "4 current");
    drop(dropped);
    leaving.leave().await.unwrap();

    let alive = client.get_prefix("quorate-reports:/app/#expired/alive").await.unwrap();
    ctl(at, &format!("lease revoke {:x}", alive.kvs[0].lease));
    expired.leave().await.unwrap();

    let successor = Reporter::new(&client, "/app/", "twin").unwrap();
    successor.rejected(view.current().version(), "no");
    block_until("the name is taken", || {
        ctl(at, "rollout /app/").contains("rejected").then_some(())
    });
    displaced.leave().await.unwrap();
    until_listed(at, "0 current, 1 rejected, 1 gone");
}

/// Regression: a wait printed a line for each of 20,000 machines that were gone.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn many_gone_reporters_are_counted_and_no_reason_to_undo() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let client = connect([at]).await;
    for number in 0..100 {
        client.put(format!("quorate-reports:/app/#old{number}/record"), "{}").await.unwrap();
    }
    let _reporter = client.view_text("/app/").await.unwrap().report("web").unwrap();
    until_listed(at, "1 current, 100 gone");
    let error = not_applied(at, "put /app/a 1 --wait");
    assert!(!error.contains("To undo") && error.contains("permission to write"), "{error}");
    for text in [error, try_ctl(at, "put /app/a 2 --wait --ignore-gone").unwrap()] {
        assert!(text.contains("and 80 more: gone") && text.lines().count() < 30, "{text}");
    }
    assert!(try_ctl(at, "rollout /app/ --forget-gone").unwrap().contains("Forgot 100 reporters"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn undo_is_suggested_only_for_the_change_that_is_rejected_first() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let view = connect([at]).await.view::<u16>("/app/").await.unwrap();
    let _reporter = view.report("web").unwrap();
    until_listed(at, "1 current");
    ctl(at, "put /app/port 80 --wait");
    let first = not_applied(at, "put /app/port x --wait");
    for line in ["put /app/port x --wait", "put /app/size 1 --wait", "del /app/size --wait"] {
        let error = not_applied(at, line);
        assert!(error.contains("before this change") && !error.contains("To undo"), "{error}");
    }
    let (_, undo) = first.trim().split_once("To undo: quoratectl ").unwrap();
    ctl(at, &format!("{undo} --yes --wait"));
    assert_eq!(view.current().get("port"), Some(&80));
}

/// Regression: a change of a service without reporters failed the wait, although the same command then succeeded.
#[test]
#[ignore = "slow"]
fn change_without_a_reporter_waits_for_those_of_the_other_keys() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let home = tempfile::tempdir().unwrap();
    let machine = Machine::start(at, home.path(), "web", &[]);
    until_listed(at, "1 current");
    let file = home.path().join("all.yaml");
    let import = format!("import {} --yes --wait", file.display());
    let warns = |line: &str| {
        let printed = try_ctl(at, line).unwrap();
        assert!(printed.contains("no reporter follows 1 key, such as /other/a"), "{printed}");
    };
    // Both change, then only the one without a reporter, then none.
    for value in [1, 2, 2] {
        fs::write(&file, format!("{{/app/a: 1, /other/a: {value}}}")).unwrap();
        warns(&import);
    }
    let put = ctl(at, "put /other/a 3 -w json");
    let put: serde_json::Value = serde_json::from_str(&put).unwrap();
    let before = put["header"]["revision"].as_i64().unwrap() - 1;
    warns(&format!("rollback / --to={before} --yes --wait"));
    warns(&format!("undo {} --yes --wait", rewrite_both(at)));

    fs::write(&file, "{/other/a: 4, /other/b: 1}").unwrap();
    assert!(not_applied(at, &import).contains("no reporter follows these keys"));
    machine.stop(Signal::TERM);
    fs::write(&file, "{/app/a: 1, /other/a: 5}").unwrap();
    let error = not_applied(at, &import);
    assert!(error.contains("web: gone") && !error.contains("To undo"), "{error}");
}

/// Changes `/other/a`, and in the same revision gives `/app/a` the value that it has. Returns that revision.
fn rewrite_both(at: &str) -> i64 {
    let mut txn = command_line(at, "txn -w json");
    let mut txn = txn.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    txn.stdin.take().unwrap().write_all(b"\nput /app/a 1\nput /other/a changed\n\n\n").unwrap();
    let printed = txn.wait_with_output().unwrap().stdout;
    let response: serde_json::Value = serde_json::from_slice(&printed).unwrap();
    response["header"]["revision"].as_i64().unwrap()
}

#[test]
#[ignore = "slow"]
fn del_and_edit_wait() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let home = tempfile::tempdir().unwrap();
    for key in ["/app/a", "/app/b/1", "/app/c", "/app/needed", "/apple"] {
        ctl(at, &format!("put {key} 1"));
    }
    let needs_key = "test -e $QUORATE_SYNC_DIRECTORY/needed";
    let mut sync = command_line(at, "sync /app/ web --report=web -- sh -c");
    sync.arg(needs_key).current_dir(home.path()).stdout(Stdio::null());
    let _machine = Machine(sync.spawn().unwrap());
    until_listed(at, "1 current");
    let exists = |name: &str| home.path().join("web").join(name).exists();

    assert!(try_ctl(at, "del /app/a --wait 30s").unwrap_err().contains("--wait=30s"));
    // The range includes keys below /app/, but has only /apple.
    assert!(not_applied(at, "del /app/x /b --range --wait").contains("no reporter"));
    // The last two find nothing to delete.
    for keys in
        ["/app/a", "/app/b/ --prefix", "/app/c /app/d --range", "/app/a", "/app/x /b --range"]
    {
        let printed = try_ctl(at, &format!("del {keys} --wait")).unwrap();
        assert!(printed.contains("Applied by 1 reporter"), "{keys}: {printed}");
    }
    assert_eq!(["a", "b", "c"].map(exists), [false; 3]);

    let edit = |key: &str| {
        let mut edit = command_line(at, &format!("edit {key} --wait"));
        edit.env("VISUAL", "echo 2 >").output().unwrap().status.code()
    };
    assert_eq!(edit("/app/needed"), Some(0));
    assert_eq!(fs::read(home.path().join("web/needed")).unwrap(), b"2");
    assert_eq!(edit("/other"), Some(78));
    assert_eq!(edit("/other"), Some(78), "an unchanged text is waited for, too");
    assert!(not_applied(at, "del /app/ --prefix --wait").contains("To undo: quoratectl undo "));
}

/// Regression: the first failure ended the wait, although `sync` succeeded a second later.
#[test]
#[ignore = "slow"]
fn wait_outlasts_a_check_and_a_command_that_fail_once() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let home = tempfile::tempdir().unwrap();
    let flags = ["--check=! rm check-fails", "--", "sh", "-c", "! rm command-fails"];
    let _machine = Machine::start(at, home.path(), "web", &flags);
    until_listed(at, "1 current");
    for marker in ["check-fails", "command-fails"] {
        fs::write(home.path().join(marker), "").unwrap();
        ctl(at, &format!("put /app/a {marker} --wait"));
        assert!(!home.path().join(marker).exists());
    }
}

/// Saves a snapshot, runs `lose`, and restores the snapshot with higher revisions.
pub(super) async fn restore_after(server: &mut Server, lose: impl AsyncFnOnce()) {
    let launch = server.launched().clone();
    let folder = tempfile::tempdir().unwrap();
    let backup = folder.path().join("backup.db");
    output(command(server.endpoint()).args(["snapshot", "save"]).arg(&backup));
    lose().await;
    server.kill().await;
    fs::remove_dir_all(&launch.data_dir).unwrap();
    let name = &launch.addresses.name;
    let peer = &launch.addresses.peer_url;
    let line = format!(
        "snapshot restore --bump-revision=1000 --mark-compacted --name={name} --initial-cluster={name}={peer} \
         --initial-advertise-peer-urls={peer} --data-dir"
    );
    output(command_line(server.endpoint(), &line).arg(&launch.data_dir).arg(&backup));
    server.restart();
    server.until_ready().await;
}

/// Regression: a reporter stored its old record in the restored cluster, where it counted as current.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn reporters_are_behind_until_they_have_applied_restored_settings() {
    let mut server = Server::start_alone(&program_under_test());
    let at = &server.endpoint().to_owned();
    let home = tempfile::tempdir().unwrap();
    ctl(at, "put /app/a saved");
    let client = connect([at.as_str()]).await;
    let mut view = client.view_text("/app/").await.unwrap();
    let mut running = None;
    let gate = home.path().join("closed");
    restore_after(&mut server, async || {
        ctl(at, "put /app/a lost");
        let command = ["--", "sh", "-c", "while [ -e closed ]; do sleep 0.05; done"];
        let machine = Machine::start(at, home.path(), "sync", &command);
        let lost = view.wait_for(|it| it.get("a").unwrap() == "lost").await.unwrap();
        let program = Reporter::new(&client, "/app/", "program").unwrap();
        program.applied(lost.version());
        running = Some((machine, program, view.report("view").unwrap(), lost));
        until_listed(at, "3 current");
        fs::write(&gate, "").unwrap();
    })
    .await;
    let (_machine, program, _view_reporter, lost) = running.unwrap();
    until_listed(at, "1 current, 2 behind");

    // The program finishes a reload that began before the restore.
    program.report(&lost, Ok::<(), String>(()));
    program.close().await.unwrap();
    let mut report = client.reports("/app/").await.unwrap().remove(0);
    report.is_alive = true;
    let current = client.version("/app/").await.unwrap();
    assert_eq!(report.status(i64::MAX, Some(current)), Status::Behind, "{report:?}");

    fs::remove_file(gate).unwrap();
    until_listed(at, "2 current, 1 gone");

    // If a restore loses nothing, the reporters return to current without a change.
    ctl(at, "rollout /app/ --forget-gone");
    restore_after(&mut server, async || {}).await;
    let is_confirmed = async || try_ctl(at, "rollout /app/ --wait").ok();
    assert!(until("both have reported", is_confirmed).await.contains("Applied by 2 reporters"));
}

async fn revision(client: &Client) -> i64 {
    client.get_prefix("/app/").await.unwrap().revision
}

/// With `QUORATE_STRICT=1`, there are 1,000 reporters, and the time is limited. That needs an idle machine.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn many_reporters_confirm_a_change_and_then_write_nothing() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let mut reporters = Vec::new();
    let is_strict = env::var_os("QUORATE_STRICT").is_some();
    let count = if is_strict { 1000 } else { 50 };
    for group in 0..count / 10 {
        let client =
            Client::builder([at]).timeout(Duration::from_secs(60)).connect().await.unwrap();
        for number in 0..10 {
            let view = client.view_text("/app/").await.unwrap();
            reporters.push(view.report(&format!("m{group}-{number}")).unwrap());
        }
    }
    until_listed(at, &format!("{count} current"));
    let begun = clock::now();
    assert!(
        try_ctl(at, "put /app/a 1 --wait")
            .unwrap()
            .contains(&format!("Applied by {count} reporters"))
    );
    let took = begun.elapsed();
    eprintln!("confirmed after {took:?}");
    assert!(took < Duration::from_secs(2) || !is_strict);

    // While this lease runs out, each reporter renews its own and checks its keys.
    let client = connect([at]).await;
    let before = revision(&client).await;
    let granted = ctl(at, "lease grant 7");
    ctl(at, &format!("put timer x --lease={}", granted.split(' ').nth(1).unwrap()));
    client.watch("timer").from_revision(before + 2).await.unwrap().next().await.unwrap();
    assert_eq!(revision(&client).await, before + 2);
}
