//! Reports of `sync` and of views, as `rollout` and `--wait` see them.

use std::path::Path;
use std::process::{Child, Stdio};
use std::time::Duration;
use std::{env, fs};

use quorate_client::Client;
use quorate_tasks::clock;
use support::ctl::{command_line, ctl, try_ctl};
use support::server::{Server, program_under_test};
use support::wait::block_until;

use crate::client::setup::{connect, programs};

/// A `sync --report` of `/app/`. Dropping it sends SIGKILL.
struct Machine(Child);

impl Machine {
    fn start(at: &str, home: &Path, name: &str, flags: &[&str]) -> Machine {
        let mut sync = command_line(at, &format!("sync /app/ {name} --service --report={name}"));
        Machine(sync.args(flags).current_dir(home).stdout(Stdio::null()).spawn().unwrap())
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.0.kill().ok();
        self.0.wait().ok();
    }
}

fn until_listed(at: &str, summary: &str) {
    block_until(summary, || {
        ctl(at, "rollout /app/").ends_with(&format!("\n{summary}\n")).then_some(())
    });
}

/// The error of a command whose change is stored, but not applied everywhere.
fn not_applied(at: &str, line: &str) -> String {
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
