//! Runs the commands of the package's backup units with various settings in `backup.conf`.

use std::collections::BTreeMap;

use super::*;

/// The arguments after `backup` in a unit's command. `settings` are the lines of its file, separated by semicolons.
fn arguments(unit: &str, settings: &str) -> String {
    let unit = support::deploy::text(unit);
    let defaults = unit.lines().filter_map(|line| line.strip_prefix("Environment="));
    let lines = defaults.chain(["DIR=URL"]).chain(settings.split(';'));
    let variables: BTreeMap<_, _> = lines.filter_map(|line| line.split_once('=')).collect();
    let start = "ExecStart=/usr/local/bin/quoratectl backup ";
    let line = unit.lines().find_map(|line| line.strip_prefix(start)).unwrap();
    let mut line = line.replace("/var/lib/quorate-backup", ".");
    for (name, value) in variables {
        line = line.replace(&format!("${{{name}}}"), value).replace(&format!("${name}"), value);
    }
    line.replace("ENCRYPT", ENCRYPT)
}

/// Runs `quorate-backup.service` until it has saved a base or a snapshot.
async fn back_up(member: &Server, settings: &str) -> Operator {
    let operator = Operator::new("backup");
    let log = File::create(operator.path("log")).unwrap();
    let mut command = operator.command(&arguments("quorate-backup.service", settings));
    command.env("QUORATECTL_ENDPOINTS", member.endpoint());
    let _uploader = Process(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
    operator.until("backup", async || operator.log().contains("Saved ")).await;
    operator
}

/// Regression: `FLAGS=--encrypt-to` silently turned the continuous backup into hourly snapshots.
#[tokio::test]
#[ignore = "slow"]
async fn flags_add_to_the_mode_and_earlier_files_keep_their_snapshots() {
    let (member, _) = start_alone(&[]).await;
    for (settings, saved, warns) in [
        ("", "/base-", false),
        ("FLAGS=ENCRYPT", ".gz.age", false),
        ("FLAGS=--retain=1h", "/base-", false),
        ("FLAGS=--continuous --every=2h", "/base-", false),
        ("MODE=continuous;FLAGS=--every=2h ENCRYPT", ".gz.age", false),
        ("MODE=snapshots", "/snapshot-", false),
        ("MODE=snapshots;FLAGS=--keep=3 ENCRYPT", ".db.age", false),
        ("FLAGS=", "/snapshot-", true),
        ("FLAGS=--every=1h ENCRYPT", ".db.age", true),
        ("FLAGS=--keep=3", "/snapshot-", true),
    ] {
        let log = back_up(&member, settings).await.log();
        assert!(log.contains(saved), "{settings}: {log}");
        assert_eq!(log.contains("is not continuous"), warns, "{settings}: {log}");
    }
    for (settings, expected) in [
        ("MODE=continuous;FLAGS=--keep=3", "--keep cannot be used"),
        ("MODE=snapshots;FLAGS=--retain=1h", "--retain cannot be used"),
        ("MODE=hourly", "continuous, snapshots"),
    ] {
        let line = arguments("quorate-backup.service", settings);
        let error =
            Operator::new("backup").error(&format!("{line} --endpoints={}", member.endpoint()));
        assert!(error.contains(expected), "{settings}: {error}");
    }
}

/// Regression: with `VERIFY_FLAGS=--identity`, a backup of any age passed.
#[tokio::test]
#[ignore = "slow"]
async fn verification_with_a_key_still_checks_the_age() {
    let (member, _) = start_alone(&[]).await;
    let verify = |flags: &str| {
        let settings = format!("VERIFY_FLAGS=--identity=key {flags}");
        arguments("quorate-backup-verify.service", &settings).replace("=3h", "=1ms")
    };
    let continuous = back_up(&member, "FLAGS=ENCRYPT").await;
    assert!(continuous.error(&verify("")).contains("older than --max-age"));
    continuous.run(&verify("--max-age=1h"));
    continuous.run(&verify("--revision=1"));

    let snapshots = back_up(&member, "MODE=snapshots").await;
    let warns = async || output(&mut snapshots.command(&verify(""))).stderr.starts_with(b"Warning");
    snapshots.until("warning", warns).await;
}
