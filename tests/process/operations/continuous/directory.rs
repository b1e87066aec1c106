//! Continuous backups in a directory.

use std::process::Stdio;
use std::{fs, io};

use flate2::read::GzDecoder;
use futures_util::future::join_all;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{CompactionRequest, LeaseGrantRequest, PutRequest};
use quorate_proto::quorate::operate::{LogCursor, ReadStateRequest};
use support::client::{assert_same_data, hash, http_get};
use support::cluster::Cluster;
use support::server::MemberAddresses;
use tonic::Code;

use super::*;

#[tokio::test]
async fn all_apis_are_restored_after_a_failover_a_restart_and_a_disaster() {
    let operator = Operator::new("backup");
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &APIS);
    until_raised(&cluster.members[0].launched().data_dir).await;
    let mut endpoints = cluster.endpoints();
    let leader = cluster.leader().await;
    endpoints.swap(0, leader);
    let uploader = operator.upload(&endpoints, ENCRYPT);
    let mut first = cluster.members.remove(leader);
    operator.until_covered(&first).await;
    write_round(&first, 1).await;
    let first_time = operator.until_covered(&first).await;
    first.kill().await;
    let survivor = &cluster.members[0];
    let mut keys = kv(channel(survivor.endpoint(), DEADLINE));
    operator.until("new leader", async || keys.range(get("round")).await.is_ok()).await;
    write_round(survivor, 2).await;
    operator.until_covered(survivor).await;
    drop(uploader);
    let last = write_round(survivor, 3).await;
    let _uploader = operator.upload(&endpoints, ENCRYPT);
    operator.until_covered(survivor).await;
    let expected = hash(survivor.endpoint(), last).await;
    drop(cluster);

    assert_eq!(operator.run("list URL").lines().count(), 2, "one span, no gap: {}", operator.log());
    let (member, printed) = operator.restore("--identity=key --keep-revision").await;
    assert!(printed.contains("The last write is from 2"), "{printed}");
    assert_eq!(assert_round(&member, 3).await, last);
    assert_eq!(hash(member.endpoint(), last).await, expected);
    let (member, _) = operator.restore(&format!("--identity=key --time={first_time}")).await;
    assert!(assert_round(&member, 1).await > last, "no revision is used again");
    assert!(operator.error("verify URL").contains("pass the private key with --identity"));
    assert!(operator.error("verify URL --identity=other-key").contains("not encrypted to any key"));
}

/// Each restore derives a different revision from the clock, so all members must adopt the data of one of them.
#[tokio::test]
#[ignore = "slow"]
async fn members_that_are_restored_one_after_another_agree() {
    let operator = Operator::new("backup");
    let (source, [endpoint]) = start_alone(&[]).await;
    let last = write_round(&source, 1).await;
    operator.run(&format!("run --once --dir=URL --endpoints={endpoint} {ENCRYPT}"));
    let all: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let initial: Vec<_> = all.iter().map(|it| format!("{}={}", it.name, it.peer_url)).collect();
    let start = |addresses: &MemberAddresses| {
        let MemberAddresses { name, peer_url, .. } = addresses;
        operator.run(&format!(
            "restore URL --identity=key --data-dir={name} --name={name} --initial-cluster={} \
             --initial-advertise-peer-urls={peer_url}",
            initial.join(",")
        ));
        let alone = Launch::alone(&program_under_test(), &operator.path(name), &APIS);
        Server::launch(Launch { addresses: addresses.clone(), all: all.clone(), ..alone })
    };
    let mut members: Vec<Server> = all.iter().map(start).collect();
    for member in &mut members {
        member.until_ready().await;
        assert!(assert_round(member, 1).await > last);
    }
    assert_same_data(&all.iter().map(|it| it.client_url.clone()).collect::<Vec<_>>()).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn a_revision_inside_a_log_entry_is_restored_with_its_hash() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&member).await;
    let channel = channel(member.endpoint(), DEADLINE);
    let grant = LeaseGrantRequest { id: 7, ttl: 3600 };
    LeaseClient::new(channel.clone()).lease_grant(grant).await.unwrap();
    let write = async |number: usize| {
        // Concurrent writes share log entries. The large ones need several pages.
        let value = "v".repeat(if number < 4 { 700_000 } else { number });
        let request = PutRequest { lease: 7, ..put(format!("k/{}", number % 50), value) };
        kv(channel.clone()).put(request).await.unwrap();
    };
    join_all((0..200).map(write)).await;
    kv(channel.clone()).compact(CompactionRequest { revision: 30, physical: true }).await.unwrap();
    join_all((200..400).map(write)).await;
    operator.until_covered(&member).await;
    uploader.stop();

    for wanted in [300, 301, 401] {
        let (expected, ..) = hash(member.endpoint(), wanted).await;
        let printed = operator.run(&format!("verify URL --revision={wanted}"));
        assert!(printed.contains(&format!("--rev={wanted}`: {expected}\n")), "{printed}");
    }
    let (restored, _) = operator.restore("--revision=300 --keep-revision").await;
    let expected = hash(member.endpoint(), 300).await;
    assert_eq!(hash(restored.endpoint(), 300).await.0, expected.0);
    let leased = PutRequest { lease: 7, ..put("new", "") };
    let written = kv(super::channel(restored.endpoint(), DEADLINE)).put(leased).await.unwrap();
    assert_eq!(revision(&written.get_ref().header), 301);
    assert!(operator.error("verify URL --revision=402").contains("does not cover revision 402"));
}

/// The gzip file `good` with one bit flipped near its middle. It skips bits whose flip leaves the contents intact, for
/// example because a back-reference then points to equal bytes.
fn with_flipped_bit(good: &[u8]) -> Vec<u8> {
    let flipped = |at: usize| {
        let mut bytes = good.to_vec();
        bytes[at] ^= 1;
        bytes
    };
    let is_damaged =
        |bytes: &Vec<u8>| io::copy(&mut GzDecoder::new(&bytes[..]), &mut io::sink()).is_err();
    (good.len() / 2..good.len()).map(flipped).find(is_damaged).unwrap()
}

#[tokio::test]
#[ignore = "slow"]
async fn damaged_and_missing_objects_are_errors() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&member).await;
    write_round(&member, 1).await;
    let before = operator.until_covered(&member).await;
    let intact = operator.objects("log-").len();
    for round in 2..4 {
        write_round(&member, round).await;
        operator.until_covered(&member).await;
    }
    drop(uploader);
    let (segments, base) = (operator.objects("log-"), &operator.objects("base-")[0]);
    let (segment, newest) = (&segments[intact], segments.last().unwrap());
    for path in [base, segment, newest] {
        let good = fs::read(path).unwrap();
        let altered = with_flipped_bit(&good);
        let other = fs::read(&segments[0]).unwrap();
        for bad in [&good[..good.len() - 1], &good[..good.len() / 2], &[], &altered, &other] {
            fs::write(path, bad).unwrap();
            let error = operator.error("restore URL --data-dir=data");
            let name = path.file_name().unwrap().to_str().unwrap();
            assert!(error.contains(&format!("{name} is truncated or altered")), "{error}");
            // Only the empty directory remains that keeps the member from forming a new cluster.
            assert_eq!(fs::read_dir(operator.path("data")).unwrap().count(), 1);
            assert_eq!(fs::read_dir(operator.path("data/restore.part")).unwrap().count(), 0);
        }
        fs::write(path, good).unwrap();
    }
    fs::remove_file(segment).unwrap();
    let error = operator.error("restore URL --data-dir=data");
    assert!(error.contains("cannot be restored") && error.contains("add --time="), "{error}");
    assert!(operator.run("list URL").contains("\ngap "));
    assert_round(&operator.restore(&format!("--time={before}")).await.0, 1).await;
    fs::remove_file(base).unwrap();
    assert!(operator.error("verify URL").contains("lacks the base"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_purged_log_leaves_a_reported_gap() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&SHORT_LOG).await;
    let uploader = operator.upload(&endpoints, "");
    operator.until_covered(&member).await;
    uploader.stop();
    operator.purge_log(&member).await;
    write_round(&member, 1).await;
    let metrics_url = MemberAddresses::free("uploader").client_url;
    let _uploader =
        operator.upload(&endpoints, &metrics_url.replace("http://", "--listen-metrics="));
    operator.until_covered(&member).await;

    let listed = operator.run("list URL");
    let gap = listed.lines().find_map(|line| line.strip_prefix("gap")).expect(&listed);
    let start = gap.split_whitespace().next().unwrap();
    assert!(operator.log().contains(&format!("gap from {start}")), "{}", operator.log());
    let error = operator.error(&format!("verify URL --time={}", start.replace('Z', "+00:01")));
    assert!(error.contains("does not cover"), "{error}");
    let metrics = fs::read_to_string(operator.path("backup/quorate_backup.prom")).unwrap();
    assert!(metrics.contains("\nquorate_backup_gaps_total 1\n"), "{metrics}");
    assert!(metrics.contains("\nquorate_backup_continuous_timestamp_seconds 1"), "{metrics}");
    let served = http_get(&metrics_url, "/metrics").await;
    assert!(served.contains("\nquorate_backup_last_gap_timestamp_seconds 1"), "{served}");
    assert_round(&operator.restore("").await.0, 1).await;
}

/// Regression: the member ended the stream at the deadline of the request, so a large store never got a base.
#[tokio::test]
#[ignore = "slow"]
async fn a_base_may_take_longer_than_the_command_timeout() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let value: Vec<u8> = (0..1 << 20).map(|_| fastrand::u8(..)).collect();
    for number in 0..64 {
        let request = put(format!("large/{number}"), value.clone());
        kv(channel(member.endpoint(), DEADLINE)).put(request).await.unwrap();
    }
    let _uploader = operator.upload(&endpoints, "--command-timeout=300ms");
    operator.until("base", async || operator.log().contains("Saved ")).await;
}

/// Backs up the present, and moves the time in the name of the newest segment two hours ahead.
async fn back_up_with_a_fast_clock(operator: &Operator, member: &Server) {
    let uploader = operator.upload(&[member.endpoint().to_owned()], "");
    operator.until_covered(member).await;
    uploader.stop();
    let newest = operator.objects("log-").pop().unwrap();
    let name = newest.file_name().unwrap().to_str().unwrap();
    let unix_ms: u64 = name.split('-').nth(4).unwrap().parse().unwrap();
    let later = name.replace(&format!("-{unix_ms}-"), &format!("-{}-", unix_ms + 7_200_000));
    fs::rename(&newest, newest.with_file_name(later)).unwrap();
}

/// Regression: the new chain counted as the older one, so a restore omitted everything after the gap.
#[tokio::test]
#[ignore = "slow"]
async fn a_chain_that_begins_after_the_clock_was_set_back_is_the_newest() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    back_up_with_a_fast_clock(&operator, &member).await;
    write_round(&member, 1).await;
    let _uploader = operator.upload(&endpoints, "");
    operator.until("second base", async || operator.log().matches("Saved ").count() > 1).await;
    assert!(operator.log().contains("is before the end of the backup"), "{}", operator.log());
    // Regression: the times stayed in the future, so --time chose the base from before the jump.
    let listed = operator.run("list URL");
    let time = listed.lines().last().unwrap().split_whitespace().nth(1).unwrap();
    assert!(operator.run(&format!("verify URL --time={time}")).contains("1 key,"));
    assert_round(&operator.restore("--keep-revision").await.0, 1).await;
}

/// Regression: only a successful base was followed by a deletion, so a full volume stayed full.
#[tokio::test]
async fn expired_objects_are_deleted_while_uploads_fail() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let uploader = operator.upload(&endpoints, "--every=1s");
    operator.until("three bases", async || operator.objects("base-").len() >= 3).await;
    uploader.stop();
    write_round(&member, 1).await;
    // The uploader may create files, but not write to them.
    let line =
        format!("run --continuous --dir=URL --endpoints={} --every=1s --retain=1s", endpoints[0]);
    let backup = operator.command(&line);
    let mut limited = Command::new("sh");
    limited.args(["-c", "trap '' XFSZ && ulimit -f 0 && exec \"$0\" \"$@\""]);
    limited.arg(backup.get_program()).args(backup.get_args()).current_dir(&operator.dir);
    let oldest = operator.objects("base-").remove(0);
    let _uploader = Process(limited.stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap());
    operator.until("deletion", async || !oldest.exists()).await;
    operator.run("verify URL");
}

/// Regression: the uploader saved one base after another until the clock had caught up.
#[tokio::test]
#[ignore = "slow"]
async fn a_clock_that_was_set_back_causes_only_one_base() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    back_up_with_a_fast_clock(&operator, &member).await;
    write_round(&member, 1).await;
    let _uploader = operator.upload(&endpoints, "");
    let bases = || operator.log().matches("Saved ").count();
    operator.until("second base", async || bases() > 1).await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(bases(), 2, "{}", operator.log());
    assert_round(&operator.restore("--keep-revision").await.0, 1).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn two_uploaders_keep_a_restorable_backup_within_the_retention() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let first = operator.upload(&endpoints, "--every=1s --retain=3s");
    write_round(&member, 1).await;
    let early = operator.until_covered(&member).await;
    let second = operator.upload(&endpoints, "--every=1s --retain=3s");
    let old = [operator.objects("base-"), operator.objects("log-")].concat();
    let is_expired = async || {
        operator.until_covered(&member).await;
        old.iter().all(|path| !path.exists())
    };
    operator.until("deletion", is_expired).await;
    drop(first);
    write_round(&member, 2).await;
    operator.until_covered(&member).await;
    second.stop();

    let printed = operator.run("verify URL");
    assert!(printed.contains("and its log give the hashes of the base of"), "{printed}");
    assert!(operator.error(&format!("verify URL --time={early}")).contains("does not cover"));
    assert_round(&operator.restore("").await.0, 2).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn only_root_reads_the_log_and_only_after_a_cursor_of_this_history() {
    let operator = Operator::new("backup");
    let (member, endpoints) = start_alone(&[]).await;
    let ctl = |endpoint: &str, line: &str| {
        output(Command::new(quoratectl()).args(["--endpoints", endpoint]).args(line.split(' ')))
    };
    ctl(member.endpoint(), "put a b");
    let mut operate = OperateClient::new(channel(member.endpoint(), DEADLINE));
    let end = operate.read_log(ReadLogRequest::default()).await.unwrap().into_inner().end.unwrap();
    for cursor in [
        LogCursor { incarnation: end.incarnation ^ 1, ..end },
        LogCursor { index: u64::MAX, ..end },
        LogCursor { term: end.term + 1, ..end },
        LogCursor { checksum: end.checksum ^ 1, ..end },
    ] {
        let after = Some(cursor);
        let log = operate.read_log(ReadLogRequest { after }).await.unwrap_err();
        let state = operate.read_state(ReadStateRequest { after }).await.unwrap_err();
        assert_eq!([log.code(), state.code()], [Code::OutOfRange; 2], "{cursor:?}");
        assert_eq!(log.metadata().get("quorate-reason").unwrap(), "other-history", "{cursor:?}");
    }
    for line in ["user add root:pw", "user add ann:pw", "user grant-role root root", "auth enable"]
    {
        ctl(member.endpoint(), line);
    }
    assert!(operate.read_state(ReadStateRequest::default()).await.is_err());
    let line = format!("run --continuous --dir=URL --endpoints={} --user=ann:pw", endpoints[0]);
    assert!(operator.error(&line).contains("permission denied"));
    let _uploader = operator.upload(&endpoints, "--user=root:pw");
    operator.until("base", async || operator.log().contains("Saved")).await;
    let (restored, _) = operator.restore("").await;
    assert_eq!(ctl(restored.endpoint(), "--user=root:pw get a").stdout, b"a\nb\n");
    assert!(kv(channel(restored.endpoint(), DEADLINE)).range(get("a")).await.is_err());
}
