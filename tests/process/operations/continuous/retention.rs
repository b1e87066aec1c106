//! What `--retain` and `--keep` delete if clusters share a directory, or if a clock was wrong.

use support::server::MemberAddresses;

use super::*;

const BRIEF: &str = "--every=200ms --retain=200ms";

/// Writes and uploads until the retention has deleted one of the new bases.
async fn upload_until_pruned(operator: &Operator, member: &Server, flags: &str) {
    let before = operator.objects("base-");
    let uploader = operator.upload(&[member.endpoint().to_owned()], &format!("{BRIEF} {flags}"));
    let (mut redis, mut added) = (Redis::to(member).await, Vec::new());
    let is_pruned = async || {
        redis.call("INCR ticks").await;
        added.extend(operator.objects("base-").into_iter().filter(|it| !before.contains(it)));
        added.iter().any(|base| !base.exists())
    };
    operator.until("deletion", is_pruned).await;
    uploader.stop();
}

/// Regression: a restore drill deleted the backup of the original. All three clusters here have one cluster id, and the
/// two copies also share their incarnation.
#[tokio::test]
#[ignore = "slow"]
async fn restored_copies_delete_only_their_own_backups() {
    let operator = Operator::new("backup");
    let (mut member, _) = start_alone(&[]).await;
    let first = operator.save(&member, "");
    upload_until_pruned(&operator, &member, "").await;
    let mut kept = vec![first.clone()];
    for (name, flags) in [("copy", ""), ("twin", ENCRYPT)] {
        kept.extend(operator.objects(""));
        let launch = Launch { data_dir: operator.path(name), ..member.launched().clone() };
        member.kill().await;
        let MemberAddresses { name: member_name, peer_url, .. } = &launch.addresses;
        let line = format!(
            "snapshot restore --data-dir={name} --name={member_name} --initial-cluster={member_name}={peer_url} \
             --keep-revision --initial-advertise-peer-urls={peer_url}"
        );
        output(
            Command::new(quoratectl()).current_dir(&operator.dir).args(line.split(' ')).arg(&first),
        );
        member = Server::launch(launch);
        member.until_ready().await;
        until_raised(&member.launched().data_dir).await;
        write_round(&member, 1).await;
        let replaced = operator.save(&member, flags);
        upload_until_pruned(&operator, &member, flags).await;
        kept.push(operator.save(&member, flags));
        assert!(!replaced.exists(), "{name}");
        assert_eq!(kept.iter().find(|path| !path.exists()), None, "{name}");
    }
    assert!(operator.log().contains("--retain does not apply"), "{}", operator.log());
    // Each cluster started after its predecessor had stopped, so there is no choice to make.
    operator.run("verify URL --identity=key");
}

#[tokio::test]
#[ignore = "slow"]
async fn a_backup_expires_across_a_gap_and_beside_another_that_is_dated_in_the_future() {
    let operator = Operator::new("backup");
    let (member, _) = start_alone(&SHORT_LOG).await;
    let snapshot = operator.save(&member, "");
    upload_until_pruned(&operator, &member, "").await;
    let old = operator.objects("");
    operator.purge_log(&member).await;
    let foreign =
        operator.path("backup/continuous/22000101T000000Z-a-0/log-1-1-1-7258118400000-1-0.gz");
    fs::create_dir(foreign.parent().unwrap()).unwrap();
    fs::write(&foreign, "").unwrap();
    upload_until_pruned(&operator, &member, "").await;

    assert_eq!(old.iter().find(|path| path.exists()), None, "{}", operator.log());
    let metrics = fs::read_to_string(operator.path("backup/quorate_backup.prom")).unwrap();
    let name = "quorate_backup_last_success_timestamp_seconds ";
    let seconds: u64 =
        metrics.lines().find_map(|it| it.strip_prefix(name)).unwrap().parse().unwrap();
    assert!(seconds.abs_diff(clock::unix_ms() / 1000) < DEADLINE.as_secs(), "{metrics}");
    operator.run("restore URL --data-dir=data");
    operator.save(&member, "");
    assert!(foreign.exists() && !snapshot.exists());
}
