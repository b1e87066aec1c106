//! An exhausted quota, and the recovery: compact, defragment, disarm the alarm, write.

use std::time::Duration;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmRequest, AlarmType, CompactionRequest, DefragmentRequest, PutRequest, RangeRequest,
    StatusRequest,
};
use quorate_zookeeper::Code as ZooKeeperCode;
use serde_json::json;
use support::client::{channel, kv, maintenance, put};
use support::cluster::Cluster;
use support::ctl::ctl;
use support::dynamodb;
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::zookeeper::{ZooKeeper, address, create, delete, set_data};
use tonic::Code;

const DEADLINE: Duration = Duration::from_secs(30);
const QUOTA: usize = 24_000_000;
const VALUE: usize = 1_000_000;
const KEEP_ALL: &str = "--auto-compaction-retention=0";

/// Regression: the only remaining value was at the end of the storage's files, so the files did not shrink and writes
/// were refused permanently. Also, twice the quota was accepted before the first refusal.
#[tokio::test]
#[ignore = "slow"]
async fn recovery_from_an_exhausted_quota_works_like_in_etcd() {
    let flag = format!("--quota-backend-bytes={QUOTA}");
    let server = Server::start_alone_with(&program_under_test(), &[&flag, KEEP_ALL]);
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    let mut random = fastrand::Rng::with_seed(1);
    for round in 0..2 {
        let mut taken = 0;
        let mut revision = 0;
        let refused = loop {
            let value: Vec<u8> = (0..VALUE).map(|_| random.alphanumeric() as u8).collect();
            match kv.put(put("one", value)).await {
                Ok(answer) => revision = answer.into_inner().header.unwrap().revision,
                Err(status) => break status,
            }
            taken += VALUE;
            assert!(taken < QUOTA * 3 / 2, "the quota is held in round {round}");
        };
        assert_eq!(refused.code(), Code::ResourceExhausted);
        assert!(taken > QUOTA / 2, "only {taken} bytes are taken in round {round}");
        kv.compact(CompactionRequest { revision, physical: true }).await.unwrap();
        operator.defragment(DefragmentRequest {}).await.unwrap();
        let status = operator.status(StatusRequest {}).await.unwrap().into_inner();
        assert!(status.db_size < 6 * VALUE as i64, "{} bytes are left", status.db_size);
        let action = AlarmAction::Deactivate.into();
        let alarm = AlarmType::Nospace.into();
        let member_id = status.header.unwrap().member_id;
        operator.alarm(AlarmRequest { action, member_id, alarm }).await.unwrap();
        kv.put(put("x", "y")).await.expect("there is room again");
    }
}

/// Regression: without flags, updates of one key raised the alarm.
#[tokio::test]
#[ignore = "slow"]
async fn history_is_compacted_before_it_fills_the_quota() {
    let flag = format!("--quota-backend-bytes={QUOTA}");
    let cluster = Cluster::start_with(&program_under_test(), 3, &[&flag]);
    let at = cluster.members[0].endpoint();
    for line in ["retention set /app/ --keep=1h", "put /app/x retained", "put /app/x new"] {
        ctl(at, line);
    }
    let mut kv = kv(channel(at, DEADLINE));
    let mut random = fastrand::Rng::with_seed(1);
    let has_compacted = || cluster.members.iter().any(|it| it.line("the older half").is_some());
    for written in (0..4 * QUOTA).step_by(VALUE / 4) {
        let mut value = vec![0; VALUE / 4];
        random.fill(&mut value);
        kv.put(put("one", value)).await.expect("the history makes room");
        assert!(written > QUOTA / 3 || !has_compacted(), "only {written} bytes were written");
    }
    assert!(has_compacted());
    assert_eq!(ctl(at, "alarm list").trim(), "");
    assert!(ctl(at, "export /app/ --rev=2").contains("retained"));
}

/// Regression: writes were refused while no alarm was active. The refusal was based on an estimate of the size, but the
/// alarm was raised only once the exact size was known.
#[tokio::test]
#[ignore = "slow"]
async fn first_refusal_comes_with_the_alarm() {
    const QUOTA: i64 = 4_000_000;
    let flag = format!("--quota-backend-bytes={QUOTA}");
    let server = Server::start_alone_with(&program_under_test(), &[&flag]);
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    let mut random = fastrand::Rng::with_seed(1);
    for key in 0.. {
        // The value compresses to half its size, so the estimate is too high.
        let value: Vec<u8> = (0..100_000).map(|_| random.u8(..16)).collect();
        if let Err(status) = kv.put(put(key.to_string(), value)).await {
            assert_eq!(status.code(), Code::ResourceExhausted, "{status}");
            break;
        }
    }
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    let alarms = operator.alarm(AlarmRequest::default()).await.unwrap().into_inner().alarms;
    assert!(matches!(alarms[..], [alarm] if alarm.alarm() == AlarmType::Nospace), "{alarms:?}");
    let size = operator.status(StatusRequest {}).await.unwrap().into_inner().db_size;
    assert!(size > QUOTA * 9 / 10, "only {size} bytes are used");
}

/// Regression: after a restart, the member did not know how much space within the storage's files was free, so it soon
/// raised the alarm again.
#[tokio::test]
#[ignore = "slow"]
async fn recovery_from_an_exhausted_quota_survives_a_restart() {
    let flag = format!("--quota-backend-bytes={QUOTA}");
    let mut server = Server::start_alone_with(&program_under_test(), &[&flag, KEEP_ALL]);
    let mut random = fastrand::Rng::with_seed(1);
    let mut next = |number: usize| {
        let value: Vec<u8> = (0..VALUE / 8).map(|_| random.alphanumeric() as u8).collect();
        put(format!("{:02}", number % 80), value)
    };
    let mut keys = kv(channel(server.endpoint(), DEADLINE));
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    let mut revision = 0;
    for number in 0.. {
        let Ok(answer) = keys.put(next(number)).await else { break };
        revision = answer.into_inner().header.unwrap().revision;
    }
    keys.compact(CompactionRequest { revision, physical: true }).await.unwrap();
    operator.defragment(DefragmentRequest {}).await.unwrap();
    let member_id =
        operator.status(StatusRequest {}).await.unwrap().into_inner().header.unwrap().member_id;
    let action = AlarmAction::Deactivate.into();
    let alarm = AlarmType::Nospace.into();
    operator.alarm(AlarmRequest { action, member_id, alarm }).await.unwrap();
    server.kill().await;
    server.restart();
    server.wait_until_ready();
    let mut keys = kv(channel(server.endpoint(), DEADLINE));
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    for number in 0..200 {
        // Ignore errors: writes may be refused for a moment, until the free space is known.
        keys.put(next(number % 10)).await.ok();
        let status = operator.status(StatusRequest {}).await.unwrap().into_inner();
        assert!(status.errors.is_empty(), "10 of 24 MB are in use: {:?}", status.errors);
        if number % 10 == 9 {
            let revision = status.header.unwrap().revision;
            keys.compact(CompactionRequest { revision, physical: true }).await.ok();
        }
    }
    keys.put(put("x", "y")).await.expect("there is room");
}

/// Regression: a defragmentation waited for a running compaction, and etcdctl timed out in the meantime. In this test,
/// the compaction is held up by a client that does not read the rest of a range.
#[tokio::test]
#[ignore = "slow"]
async fn defragmentation_answers_while_a_compaction_runs() {
    let server = Server::start_alone_with(&program_under_test(), &[]);
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    for key in 0..40 {
        kv.put(put(format!("{key:02}"), vec![b'v'; VALUE])).await.expect("there is room");
    }
    let all = RangeRequest { key: "0".into(), range_end: "9".into(), ..RangeRequest::default() };
    let mut unread = kv.range_stream(all).await.expect("a stream").into_inner();
    unread.message().await.expect("the first part");
    let revision = kv.put(put("00", "new")).await.unwrap().into_inner().header.unwrap().revision;
    kv.compact(CompactionRequest { revision, physical: false }).await.expect("it is accepted");
    let mut operator = maintenance(channel(server.endpoint(), Duration::from_secs(5)));
    operator.defragment(DefragmentRequest {}).await.expect("within the time limit of etcdctl");
    drop(unread);
}

/// Regression: Redis keys raised the NOSPACE alarm for etcd clients, and deleting etcd keys did not help.
#[tokio::test]
#[ignore = "slow"]
async fn keys_of_redis_do_not_use_up_the_quota() {
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let flags = [&*quota, "--quorate-redis-urls=redis://127.0.0.1:0"];
    let server = Server::start_alone_with(&program_under_test(), &flags);
    let mut redis = Redis::to(&server).await;
    let mut random = fastrand::Rng::with_seed(1);
    for key in 0..2 * QUOTA / VALUE {
        let value: Vec<u8> = (0..VALUE).map(|_| random.alphanumeric() as u8).collect();
        let key = key.to_string();
        assert_eq!(redis.call_bytes(&[b"set", key.as_bytes(), &value]).await.unwrap(), "+OK");
    }
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    // Defragments, so that everything is on disk and the size is exact.
    operator.defragment(DefragmentRequest {}).await.unwrap();
    let status = operator.status(StatusRequest {}).await.unwrap().into_inner();
    assert!(status.db_size < VALUE as i64, "{} bytes count", status.db_size);
    assert!(status.errors.is_empty(), "{:?}", status.errors);
    kv(channel(server.endpoint(), DEADLINE)).put(put("x", "y")).await.expect("there is room");
}

/// Regression: the uncompressed size of DynamoDB items was subtracted from the size of the compressed files, so etcd
/// keys could exceed the quota by the difference.
#[tokio::test]
async fn items_of_dynamodb_do_not_change_the_size() {
    let flags = ["--quorate-dynamodb-urls=http://127.0.0.1:0"];
    let server = Server::start_alone_with(&program_under_test(), &flags);
    let mut value = vec![0; VALUE];
    fastrand::Rng::with_seed(1).fill(&mut value);
    let request = PutRequest { value: value.into(), ..put("large", "") };
    kv(channel(server.endpoint(), DEADLINE)).put(request).await.unwrap();
    let address = dynamodb::address(&server).await;
    let call = async |operation, parameters| {
        dynamodb::call_any(|_| address.clone(), operation, &parameters).await.unwrap();
    };
    call("CreateTable", dynamodb::table("items")).await;
    for id in 0..10 {
        let item = json!({"id": {"S": id.to_string()}, "text": {"S": "x".repeat(300_000)}});
        call("PutItem", json!({"TableName": "items", "Item": item})).await;
    }
    let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
    operator.defragment(DefragmentRequest {}).await.unwrap();
    let size = operator.status(StatusRequest {}).await.unwrap().into_inner().db_size;
    assert!((VALUE..2 * VALUE).contains(&(size as usize)), "{size} bytes count");
}

/// Regression: when etcd keys had used up the quota, ZooKeeper locks and elections stopped.
#[tokio::test]
#[ignore = "slow"]
async fn znodes_do_not_depend_on_the_quota() {
    let flags = [
        "--quota-backend-bytes=4000000",
        KEEP_ALL,
        "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    ];
    let server = Server::start_alone_with(&program_under_test(), &flags);
    let mut kv = kv(channel(server.endpoint(), DEADLINE));
    let mut random = fastrand::Rng::with_seed(1);
    let mut fill = async || {
        let value: Vec<u8> = (0..VALUE).map(|_| random.alphanumeric() as u8).collect();
        kv.put(put("one", value)).await
    };
    while fill().await.is_ok() {}
    let mut client = ZooKeeper::open(&address(&server).await).await;
    client.call(create("/a", 0)).await.unwrap();
    client.call(set_data("/a", &vec![0; VALUE])).await.unwrap();
}

/// Regression: a ZooKeeper client without a login raised the NOSPACE alarm for etcd clients.
#[tokio::test]
async fn znodes_have_a_quota_of_their_own_which_is_etcds_by_default() {
    let quota = format!("--quota-backend-bytes={}", 4 * VALUE);
    let own = format!("--quorate-zookeeper-quota-bytes={}", 6 * VALUE);
    let urls = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
    for (flags, fitting) in [(&[urls, &quota][..], 3), (&[urls, &quota, &own], 5)] {
        let server = Server::start_alone_with(&program_under_test(), flags);
        let mut client = ZooKeeper::open(&address(&server).await).await;
        let data = vec![0; VALUE];
        for number in 0..=fitting {
            let path = format!("/{number}");
            client.call(create(&path, 0)).await.unwrap();
            let refusal = client.call(set_data(&path, &data)).await.err();
            assert_eq!(refusal, (number == fitting).then_some(ZooKeeperCode::QuotaExceeded));
        }
        let mut operator = maintenance(channel(server.endpoint(), DEADLINE));
        let status = operator.status(StatusRequest {}).await.unwrap().into_inner();
        assert!(status.db_size < VALUE as i64, "{} bytes count", status.db_size);
        kv(channel(server.endpoint(), DEADLINE)).put(put("x", "y")).await.expect("there is room");

        // Each request of a pipeline has its own result.
        client.send(&[set_data("/", &data), delete("/0"), set_data("/", &data)]).await;
        for expected in [Some(ZooKeeperCode::QuotaExceeded), None, None] {
            assert_eq!(client.reply().await.unwrap().result.err(), expected);
        }
    }
}
