//! Several clusters that write to one directory: none hides or deletes the backup of another.

use support::server::MemberAddresses;

use super::*;

/// Backs up the present of `member` continuously, and stops.
async fn back_up(operator: &Operator, member: &Server, flags: &str) -> String {
    let uploader = operator.upload(&[member.endpoint().to_owned()], flags);
    // The first of these times may precede the base.
    operator.until_covered(member).await;
    let time = operator.until_covered(member).await;
    uploader.stop();
    time
}

#[tokio::test]
#[ignore = "slow"]
async fn a_drill_is_a_separate_history_until_it_supersedes_the_original() {
    let operator = Operator::new("backup");
    let (original, _) = start_alone(&[]).await;
    write_round(&original, 1).await;
    let early = back_up(&operator, &original, "").await;
    let (drill, _) = operator.restore("--bump-revision=200000000000000 --mark-compacted").await;
    write_round(&original, 2).await;
    back_up(&operator, &original, "").await;
    let saved = operator.objects("");
    let late = back_up(&operator, &drill, "--every=100ms --retain=100ms").await;
    drop(original);
    assert!(operator.log().contains("separate history"), "{}", operator.log());
    assert!(saved.iter().all(|path| path.exists()));

    let ids = operator.choices("");
    assert_eq!(operator.choices(&format!("--time={late}")), ids);
    operator.run(&format!("verify URL --time={early}"));
    let (restored, _) = operator.restore(&format!("--history={}", ids[0])).await;
    assert!(assert_round(&restored, 2).await > assert_round(&drill, 1).await);
    back_up(&operator, &drill, &format!("--supersede={}", ids[0])).await;
    assert_round(&operator.restore("").await.0, 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn restored_clusters_continue_the_backup_and_an_empty_one_does_not() {
    let operator = Operator::new("backup");
    let (mut member, _) = start_alone(&[]).await;
    write_round(&member, 1).await;
    let first = back_up(&operator, &member, "").await;
    for (flags, round) in [(String::new(), 1), (format!("--time={first}"), 1), (String::new(), 2)] {
        drop(member);
        member = operator.restore(&flags).await.0;
        assert!(assert_round(&member, round).await < 10_i64.pow(14), "Lua prints 14 digits");
        write_round(&member, round + 1).await;
        back_up(&operator, &member, "").await;
    }
    assert!(!operator.log().contains("separate history"), "{}", operator.log());
    drop(member);
    operator.save(&start_alone(&[]).await.0, "");
    assert_eq!((operator.choices("").len(), operator.metric("histories")), (2, Some(2)));
}

/// Regression: once its log was purged, the copy passed for the original.
#[tokio::test]
#[ignore = "slow"]
async fn a_copy_of_a_disk_deletes_no_snapshot_of_the_original() {
    for has_moved in [true, false] {
        let operator = Operator::new("backup");
        let (mut original, _) = start_alone(&SHORT_LOG).await;
        original.kill().await;
        let mut launch = Launch { data_dir: operator.path("copy"), ..original.launched().clone() };
        output(
            Command::new("cp").arg("-a").args([&original.launched().data_dir, &launch.data_dir]),
        );
        original.restart();
        original.until_ready().await;
        if has_moved {
            launch.addresses.client_url = MemberAddresses::free("copy").client_url;
        } else {
            ctl(original.endpoint(), "put key value");
        }
        let saved = operator.save(&original, "");
        original.kill().await;
        let mut copy = Server::launch(launch);
        copy.until_ready().await;
        write_round(&copy, 1).await;
        operator.purge_log(&copy).await;
        let replaced = operator.save(&copy, "");
        operator.purge_log(&copy).await;
        operator.save(&copy, "");
        assert!(saved.exists() && !replaced.exists(), "{has_moved}");
    }
}
