//! What a restore carries, the space that it takes, how other members join it, and objects that get lost.

use std::os::unix::fs::PermissionsExt;

use support::client::{assert_same_data, http_get};
use support::server::MemberAddresses;

use super::*;

#[tokio::test]
#[ignore = "slow"]
async fn empty_members_wait_for_the_restored_one_and_get_everything_from_it() {
    let operator = Operator::new("backup");
    let (source, endpoints) = start_alone(&[]).await;
    ctl(source.endpoint(), "retention set kept --keep=24h");
    ctl(source.endpoint(), "put kept old");
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&source).await;
    ctl(source.endpoint(), "put kept new");
    let lease = ctl(source.endpoint(), "lease grant 3600");
    write_round(&source, 1).await;
    operator.until_covered(&source).await;
    let history = ctl(source.endpoint(), "history kept");
    drop((uploader, source));

    let all: Vec<MemberAddresses> = ["a", "b", "c", "d", "e"].map(MemberAddresses::free).into();
    let start = |at: usize| {
        let flag = ["--initial-cluster-state=existing", "--quorate-self-repair"][at % 2];
        let alone = Launch::alone(
            &program_under_test(),
            &operator.path(&all[at].name),
            &[&APIS[..], &[flag]].concat(),
        );
        Server::launch(Launch { addresses: all[at].clone(), all: all.clone(), ..alone })
    };
    // They are a majority.
    let mut members = vec![start(1), start(2), start(3)];
    members[1].until_line("; retrying", DEADLINE).await;
    let initial: Vec<_> = all.iter().map(|it| format!("{}={}", it.name, it.peer_url)).collect();
    let (initial, url) = (initial.join(","), &all[0].peer_url);
    operator.run(&format!("restore URL --data-dir=a --name=a --initial-cluster={initial} --initial-advertise-peer-urls={url}"));
    for late in [0, 4] {
        members.push(start(late));
        members.last_mut().unwrap().until_ready().await;
    }
    for member in &mut members[..3] {
        member.until_ready().await;
    }
    for member in &members {
        assert_round(member, 1).await;
        assert_eq!(ctl(member.endpoint(), "history kept"), history);
        assert!(ctl(member.endpoint(), "lease list").contains(lease.split(' ').nth(1).unwrap()));
        assert_eq!(ctl(member.endpoint(), "member list").lines().count(), all.len());
    }
    assert_same_data(&all.iter().map(|it| it.client_url.clone()).collect::<Vec<_>>()).await;
}

/// Three machines with self-repair, and a backup in which `key` was `early` and then `late`.
struct Machines {
    operator: Operator,
    all: Vec<MemberAddresses>,
    /// The times at which the key had these values.
    early: String,
    late: String,
}

impl Machines {
    async fn new() -> Machines {
        let operator = Operator::new("backup");
        let (source, endpoints) = start_alone(&[]).await;
        let uploader = operator.upload(&endpoints, "");
        operator.until_covered(&source).await;
        ctl(source.endpoint(), "put key early");
        let early = operator.until_covered(&source).await;
        ctl(source.endpoint(), "put key late");
        let late = operator.until_covered(&source).await;
        drop((uploader, source));
        Machines { operator, all: ["a", "b", "c"].map(MemberAddresses::free).into(), early, late }
    }

    fn data_dir(&self, at: usize) -> PathBuf {
        self.operator.path(&self.all[at].name)
    }

    fn restore(&self, at: usize, time: &str) {
        let MemberAddresses { name, peer_url, .. } = &self.all[at];
        let list = Vec::from_iter(self.all.iter().map(|it| format!("{}={}", it.name, it.peer_url)));
        self.operator.run(&format!(
            "restore URL --time={time} --data-dir={name} --name={name} --initial-cluster={} \
             --initial-advertise-peer-urls={peer_url}",
            list.join(",")
        ));
    }

    fn start(&self, at: usize) -> Server {
        let alone =
            Launch::alone(&program_under_test(), &self.data_dir(at), &["--quorate-self-repair"]);
        Server::launch(Launch { addresses: self.all[at].clone(), all: self.all.clone(), ..alone })
    }
}

async fn assert_value(members: &mut [Server], expected: &str) {
    for member in members {
        member.until_ready().await;
        assert_eq!(ctl(member.endpoint(), "get key --print-value-only").trim_end(), expected);
    }
}

async fn assert_sets_restore_aside(mut member: Server) {
    assert_eq!(member.until_exit(DEADLINE).await.code(), Some(1));
    member.until_line("It is set aside", DEADLINE).await;
}

/// Regression: the later moment won, although it was an abandoned attempt.
#[tokio::test]
#[ignore = "slow"]
async fn members_with_different_moments_wait_and_name_both() {
    let machines = Machines::new().await;
    machines.restore(0, &machines.early);
    machines.restore(1, &machines.late);
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    for member in &members {
        let line = member.until_line("restored different moments", DEADLINE).await;
        assert_eq!(line.matches("last write at 2").count(), 2, "{line}");
        assert!(machines.all[..2].iter().all(|it| line.contains(&it.peer_url)), "{line}");
    }
    members[1].kill().await;
    let reset = ["member", "reset", "--discard-restore", "--data-dir"];
    output(Command::new(quoratectl()).args(reset).arg(machines.data_dir(1)));
    members[1].restart();
    assert_value(&mut members, "early").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn late_member_with_another_moment_fails_once_and_then_joins() {
    let machines = Machines::new().await;
    machines.restore(0, &machines.late);
    machines.restore(1, &machines.early);
    let mut members = [0, 2].map(|at| machines.start(at));
    assert_value(&mut members, "late").await;
    assert_sets_restore_aside(machines.start(1)).await;
    assert_value(&mut [machines.start(1)], "late").await;
}

/// Regression: the refused restore stayed in place, and won once a disk was lost while the third member was down.
#[tokio::test]
#[ignore = "slow"]
async fn refused_restore_does_not_win_a_later_outage() {
    let machines = Machines::new().await;
    machines.restore(0, &machines.late);
    let mut members = [0, 1, 2].map(|at| machines.start(at));
    assert_value(&mut members, "late").await;
    ctl(members[2].endpoint(), "put key acknowledged");
    members[0].kill().await;
    fs::remove_dir_all(machines.data_dir(0)).unwrap();
    machines.restore(0, &machines.early);
    assert_sets_restore_aside(machines.start(0)).await;

    drop(members);
    fs::remove_dir_all(machines.data_dir(1)).unwrap();
    let members = [0, 1].map(|at| machines.start(at));
    for member in &members {
        member
            .until_line("has no data, and waits: it cannot tell whether its cluster runs", DEADLINE)
            .await;
    }
    let _survivor = machines.start(2);
    for member in &members {
        member.until_line("the other members have no majority", DEADLINE).await;
    }
}

/// Regression: sled ran `sync`, which flushes every file system of the machine, whenever the storage was opened.
#[tokio::test]
async fn no_command_runs_the_program_sync() {
    let mut operator = Operator::new("backup");
    let calls = operator.path("calls");
    fs::write(operator.path("sync"), format!("#!/bin/sh\necho >>'{}'", calls.display())).unwrap();
    fs::set_permissions(operator.path("sync"), fs::Permissions::from_mode(0o755)).unwrap();
    operator.environment.push(("PATH", operator.path("").display().to_string()));
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&member).await;
    uploader.stop();
    for line in ["list URL", "verify URL --all", "restore URL --data-dir=data"] {
        operator.run(line);
        assert!(!calls.exists(), "{line}");
    }
    assert!(operator.path("data/restore/state").exists(), "the storage was not opened");
}

#[tokio::test]
#[ignore = "slow"]
async fn restores_write_no_uncompressed_copy() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    for number in 0..10 {
        kv(channel(member.endpoint(), DEADLINE))
            .put(put(number.to_string(), "v".repeat(1_000_000)))
            .await
            .unwrap();
    }
    let metrics = http_get(member.endpoint(), "/metrics").await;
    assert!(metrics.contains("\nquorate_db_uncompressed_bytes 10000"), "{metrics}");
    let encrypted = operator.save(&member, ENCRYPT);
    operator.run("restore URL --identity=key --data-dir=data/snapshot");
    fs::remove_file(encrypted).unwrap();
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&member).await;
    operator.run("restore URL --data-dir=data/continuous");
    assert!(disk_bytes(&operator.path("data")) < 1_000_000);

    // There may be several bases by now, and a restore falls back on any that is usable.
    uploader.stop();
    for base in operator.objects("base-") {
        File::options().write(true).open(base).unwrap().set_len(1 << 43).unwrap();
    }
    assert!(operator.error("restore URL --data-dir=large").contains("not enough disk space"));
}

#[tokio::test]
#[ignore = "slow"]
async fn damaged_bases_fail_a_verification_but_no_restore() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "--every=300ms");
    operator.until("two bases", async || operator.objects("base-").len() >= 2).await;
    write_round(&member, 1).await;
    let count = operator.objects("base-").len();
    operator.until("more bases", async || operator.objects("base-").len() >= count + 2).await;
    uploader.stop();
    operator.run("verify URL --all --max-age=1h");
    assert!(operator.error("verify URL --max-age=1ms").contains("older than --max-age"));
    let bases = operator.objects("base-");
    fs::write(&bases[1], "damage").unwrap();
    operator.run("verify URL");
    assert!(
        operator
            .error("verify URL --all")
            .contains(bases[1].file_name().unwrap().to_str().unwrap())
    );
    bases[2..].iter().for_each(|base| fs::write(base, "damage").unwrap());
    operator.error("verify URL --metrics-dir=.");
    let metrics = fs::read_to_string(operator.path("quorate_backup_verify.prom")).unwrap();
    assert!(metrics.contains("\nquorate_backup_verify_failures 1\n"), "{metrics}");
    assert_round(&operator.restore("").await.0, 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn the_uploader_replaces_what_is_lost() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let url = MemberAddresses::free("uploader").client_url;
    let flags =
        url.replace("http://", "--check-interval=1s --upload-interval=200ms --listen-metrics=");
    let _uploader = operator.upload(&endpoints, &flags);
    operator.until_covered(&member).await;
    for round in 1..=3 {
        write_round(&member, round).await;
        operator.until_covered(&member).await;
        match round {
            1 => fs::rename(operator.path("backup"), operator.path("lost")).unwrap(),
            2 => operator.objects("log-").iter().for_each(|path| fs::remove_file(path).unwrap()),
            _ => fs::write(operator.objects("base-").pop().unwrap(), "damage").unwrap(),
        }
        operator
            .until("base", async || operator.log().matches("Saved ").count() > round as usize)
            .await;
        operator.until_covered(&member).await;
        assert_eq!(operator.metric("gaps_total"), Some(round.into()), "{}", operator.log());
        assert!(http_get(&url, "/readyz").await.ends_with("ok\n"));
        assert_round(&operator.restore("").await.0, round).await;
    }
}
