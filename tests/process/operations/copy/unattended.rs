//! A trial that runs unattended harms neither the source nor its secrets, and shows when it has stopped.

use futures_util::future::join_all;
use rustix::process::Signal;
use support::client::metric;

use super::*;

const FOLLOWED_AT: &str = "quorate_copy_followed_timestamp_seconds";
const STALLS: &str = "catching up can stall the writes";
const EXPOSES: &str = "those who have lost access can read new data";

/// Starts the command of `quorate-follow.service`, with the further `variables` in its settings.
fn start_unit(trial: &Trial, variables: &[(&str, &str)]) -> Running {
    let unit = support::deploy::text("quorate-follow.service");
    let start = "ExecStart=/usr/local/bin/quoratectl ";
    let line = unit.lines().find_map(|line| line.strip_prefix(start)).unwrap();
    let mut command = ctl::command_line(&trial.to(), line.trim_end_matches(" $FLAGS"));
    Running::start(command.env("QUORATECTL_FROM", trial.from()).envs(variables.iter().copied()))
}

/// Waits until the command of the unit fails with `text`, in such a way that systemd does not restart it.
async fn until_unit_gives_up(unit: &mut Running, text: &str) {
    let setting = format!("\nRestartPreventExitStatus={}\n", unit.exit_code().await.unwrap());
    assert!(support::deploy::text("quorate-follow.service").contains(&setting), "{setting}");
    unit.until_line(text).await;
}

/// Writes 32,000 revisions.
async fn write_backlog(endpoint: &str) {
    let kv = kv(channel(endpoint, DEADLINE));
    let writer = async |number| {
        for _ in 0..250 {
            kv.clone().put(put(format!("k{number}"), "v")).await.unwrap();
        }
    };
    join_all((0..128).map(writer)).await;
}

#[tokio::test]
async fn copy_exports_when_it_was_last_up_to_date() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let followed_at = async || metric(&trial.to(), FOLLOWED_AT).await as u64;
    // Copied events alone do not show that the copy keeps up.
    try_put(&trial.from(), "k").await.unwrap();
    trial.migrate("compare").unwrap();
    assert_eq!(followed_at().await, 0);
    let started_at = quorate_tasks::clock::unix_ms() / 1000;
    let _unit = start_unit(&trial, &[]);
    wait::until_true("the copy is followed", async || followed_at().await >= started_at).await;
}

/// Regression: a late start slowed down the writes of etcd 35 to 70 times, without a warning.
#[tokio::test]
#[ignore = "slow"]
async fn large_backlog_is_an_error_unless_strict_is_off() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    let trial = Trial::of(Cluster::start(&etcd, 1), &[]);
    write_backlog(&trial.from()).await;
    until_unit_gives_up(&mut start_unit(&trial, &[]), STALLS).await;
    for line in ["follow --once", "compare --strict", "switch --yes"] {
        let error = trial.migrate(line).unwrap_err();
        assert!(error.contains(STALLS) && error.contains("Make a new copy"), "{error}");
    }
    assert!(trial.migrate("status").unwrap().contains(STALLS));
    assert_eq!(revision_of(&trial.to()).await, 1);
    assert_eq!(metric(&trial.from(), "etcd_mvcc_hash_rev_duration_seconds_count").await as u64, 0);

    let printed = trial.migrate("follow --once --strict=false").unwrap();
    assert_eq!(printed.matches(STALLS).count(), 1, "{printed}");
    assert!(!trial.migrate("compare").unwrap().contains(STALLS));
}

#[tokio::test]
#[ignore = "slow"]
async fn backlog_of_a_running_follower_is_noticed() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let line = format!("migrate follow --command-timeout=2s --from={}", trial.from());
    let mut follower = Running::start(&mut ctl::command_line(&trial.to(), &line));
    follower.until_line("with a lag of").await;
    trial.copy.members[0].signal(Signal::STOP);
    write_backlog(&trial.from()).await;
    until_unit_gives_up(&mut follower, STALLS).await;
    trial.copy.members[0].signal(Signal::CONT);
}

/// Regression: a user that was deleted in the source could read all later writes in the copy.
#[tokio::test]
#[ignore = "slow"]
async fn commands_copy_no_write_after_a_change_of_users() {
    let changes = ["user delete app", "user revoke-role app root"].into_iter().cycle();
    for (program, change) in sources().into_iter().zip(changes) {
        let source = Cluster::start(&program, 1);
        let from = source.members[0].endpoint().to_owned();
        for user in ["root", "app"] {
            ctl(&from, &format!("user add {user}:x"));
            ctl(&from, &format!("user grant-role {user} root"));
        }
        ctl(&from, "auth enable");
        let trial = Trial::with_login(source, "root:x", &[]);
        let as_root = |line: &str| ctl(&from, &format!("--user=root:x {line}"));
        let read = || ctl(&trial.to(), "--user=app:x get password --print-value-only");
        let logins = [("QUORATECTL_USER", "root:x"), ("QUORATECTL_FROM_USER", "root:x")];
        let mut unit = start_unit(&trial, &logins);
        as_root("put password old");
        wait::until_true("the copy has the password", async || read() == "old\n").await;

        as_root(change);
        as_root("put password new");
        until_unit_gives_up(&mut unit, EXPOSES).await;
        let migrate = |line| trial.migrate(&format!("{line} --user=root:x --from-user=root:x"));
        assert!(migrate("status --strict=false").unwrap().contains(EXPOSES));
        for line in ["follow", "follow --strict", "status", "compare", "switch --yes"] {
            let error = migrate(line).unwrap_err();
            assert!(error.contains(EXPOSES) && error.contains("--strict=false"), "{line}: {error}");
        }
        assert_eq!(read(), "old\n");
        assert!(migrate("follow --once --strict=false").unwrap().contains(EXPOSES));
        assert_eq!(read(), "new\n");
    }
}
