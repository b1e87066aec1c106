//! Tests commands that carry an envelope (the proposing member's limits and wall clock time). They cover the limits on
//! memory and streams, sequence numbers after a restore, and warm throughput.

use serde_json::{Value as Json, json};

use super::streams::{arn, iterator, iterator_request, put, read, read_all, streamed};
use super::{Cluster, Member, UNLIMITED, attributes, table};
use crate::{Command, Envelope, ErrorKind};

const FULL: ErrorKind = ErrorKind::ItemCollectionSizeLimitExceeded;

/// A cluster whose table has a stream with both images.
fn with_stream(stream_bytes_max: u64) -> Cluster {
    let mut cluster = Cluster::new();
    cluster.envelope = Some(Envelope { stream_bytes_max, ..UNLIMITED });
    cluster.call("CreateTable", streamed("NEW_AND_OLD_IMAGES")).unwrap();
    cluster
}

/// Parameters that update the item `pk`; `value` is `:v`.
fn update(pk: &str, expression: &str, value: Json) -> Json {
    let key = attributes(json!({"pk": pk}));
    let mut request = json!({"TableName": "table", "Key": key, "UpdateExpression": expression});
    if !value.is_null() {
        request["ExpressionAttributeValues"] = attributes(json!({":v": value}));
    }
    request
}

fn stored_bytes(cluster: &Cluster) -> usize {
    cluster.leader.records.values().map(Vec::len).sum()
}

/// Does all background work, and returns the number of steps.
fn finish_work(cluster: &mut Cluster) -> usize {
    let mut steps = 0;
    while cluster.leader.tables.has_work(cluster.now_ms) {
        cluster.log(&[Command::work()]);
        steps += 1;
    }
    steps
}

/// Regression: short updates of one large item filled the disk, because each update added the whole item to the stream.
#[test]
fn streams_beyond_their_limit_lose_the_oldest_changes_of_the_largest() {
    const LIMIT: u64 = 200_000;
    let mut cluster = with_stream(LIMIT);
    let mut quiet = streamed("NEW_IMAGE");
    quiet["TableName"] = json!("quiet");
    let quiet = cluster.call("CreateTable", quiet).unwrap()["TableDescription"].take();
    cluster.call("PutItem", json!({"TableName": "quiet", "Item": {"pk": {"S": "a"}}})).unwrap();
    put(&mut cluster, json!({"pk": "a", "text": "x".repeat(10_000)}));
    let arn = arn(&mut cluster);
    let start = iterator(&mut cluster, &arn, "LATEST", &Json::Null);
    for n in 1..=100 {
        // During the last ten updates, simulate a snapshot of the follower, so that it keeps removed records.
        cluster.follower.set_read(n > 90);
        cluster.call("UpdateItem", update("a", "ADD n :v", json!(1))).unwrap();
        assert!(cluster.leader.tables.stream_bytes() <= LIMIT, "after {n} updates");
    }
    cluster.check();
    assert!(stored_bytes(&cluster) < LIMIT as usize + 11_000);
    let refusal = cluster.refuse("GetRecords", json!({"ShardIterator": start}));
    assert_eq!(refusal.0, ErrorKind::TrimmedDataAccess);
    let records = read_all(&mut cluster, &arn);
    let numbers = records.iter().map(|it| it["dynamodb"]["NewImage"]["n"]["N"].as_str().unwrap());
    assert!(numbers.map(|n| n.parse::<u32>().unwrap()).eq(92..=100));
    assert_eq!(read_all(&mut cluster, &quiet["LatestStreamArn"]).len(), 1);
}

#[test]
fn a_lower_limit_trims_the_stream_of_a_deleted_table_in_steps() {
    let mut cluster = with_stream(u64::MAX);
    for n in 0..20 {
        put(&mut cluster, json!({"pk": "a", "n": n, "text": "x".repeat(100_000)}));
    }
    cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    cluster.envelope = Some(Envelope { stream_bytes_max: 0, ..UNLIMITED });
    let mut steps = 0;
    while cluster.leader.tables.stream_bytes() > 0 {
        cluster.log(&[Command::work()]);
        steps += 1;
    }
    assert_eq!(steps, 4);
    assert!(stored_bytes(&cluster) < 1000);
    cluster.check();
}

#[test]
fn dropped_streams_are_gone_at_once_and_can_be_enabled_again() {
    let mut cluster = with_stream(u64::MAX);
    put(&mut cluster, json!({"pk": "of the deleted table"}));
    cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    cluster.call("CreateTable", streamed("KEYS_ONLY")).unwrap();
    put(&mut cluster, json!({"pk": "a"}));
    let dropped = arn(&mut cluster);
    let start = iterator(&mut cluster, &dropped, "TRIM_HORIZON", &Json::Null);
    let name = json!({"TableName": "table"});
    assert_eq!(cluster.call("QuorateDropStreams", name.clone()), Ok(json!({})));
    assert_eq!(cluster.call("ListStreams", json!({})).unwrap()["Streams"], json!([]));
    assert_eq!(arn(&mut cluster), Json::Null);
    let refusal = cluster.refuse("GetRecords", json!({"ShardIterator": start}));
    assert_eq!(refusal.0, ErrorKind::ResourceNotFound);
    let mut enable = name;
    enable["StreamSpecification"] = streamed("KEYS_ONLY")["StreamSpecification"].take();
    cluster.call("UpdateTable", enable).unwrap();
    put(&mut cluster, json!({"pk": "b"}));
    cluster.check();

    finish_work(&mut cluster);
    let new = arn(&mut cluster);
    assert_ne!(new, dropped);
    assert_eq!(read_all(&mut cluster, &new).len(), 1);
    // Four records are left: the table, two items and a change.
    assert_eq!(cluster.leader.records.len(), 4);
    cluster.check();
    let refusal = cluster.refuse("QuorateDropStreams", json!({"TableName": "other"}));
    assert_eq!(refusal.0, ErrorKind::ResourceNotFound);
}

/// Regression: a consumer that resumed after a restore silently skipped new changes, one for each change that the
/// restore had lost.
#[test]
fn sequence_numbers_are_not_used_again_after_writes_were_lost() {
    let mut cluster = with_stream(u64::MAX);
    let arn = arn(&mut cluster);
    let copy = |member: &Member| Member {
        tables: member.load(),
        records: member.records.clone(),
        ..Member::default()
    };
    let backups = (copy(&cluster.leader), copy(&cluster.follower));
    (0..10).for_each(|n| put(&mut cluster, json!({"pk": format!("lost{n}")})));
    let checkpoint = read_all(&mut cluster, &arn)[9]["dynamodb"]["SequenceNumber"].clone();

    (cluster.leader, cluster.follower) = backups;
    cluster.now_ms += 1;
    let before_writes = iterator(&mut cluster, &arn, "AFTER_SEQUENCE_NUMBER", &checkpoint);
    (0..15).for_each(|n| put(&mut cluster, json!({"pk": format!("new{n}")})));
    let after_writes = iterator(&mut cluster, &arn, "AFTER_SEQUENCE_NUMBER", &checkpoint);
    for iterator in [before_writes, after_writes] {
        assert_eq!(read(&mut cluster, &iterator).0.len(), 15);
    }
    let future = json!(format!("1{:020}", 1_u64 << 60));
    let request = iterator_request(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &future);
    cluster.refuse_invalid("GetShardIterator", request, "Invalid SequenceNumber");
    cluster.check();
}

/// Regression: at the memory limit, locks could be neither renewed nor released.
#[test]
fn at_the_memory_limit_only_writes_that_add_data_are_refused() {
    let mut cluster = with_stream(u64::MAX);
    put(&mut cluster, json!({"pk": "lock", "holder": "ann", "until": 1_700_000_000_000_u64}));
    put(&mut cluster, json!({"pk": "large", "text": "x".repeat(2000)}));
    let append = update("large", "SET text2 = :v", json!("x"));
    cluster
        .attempt("UpdateItem", update("large", "ADD n :v", json!(1)), Some(("call", "1")))
        .unwrap();
    cluster.envelope = Some(Envelope { is_full: true, ..UNLIMITED });
    let entries = cluster.entries;
    let new = json!({"TableName": "table", "Item": {"pk": {"S": "new"}}});
    for (operation, request) in [
        ("PutItem", new.clone()),
        ("UpdateItem", append),
        ("UpdateItem", update("lock", "SET note = :v", json!("longer than a heartbeat"))),
        (
            "BatchWriteItem",
            json!({"RequestItems": {"table": [{"PutRequest": {"Item": new["Item"]}}]}}),
        ),
        ("TransactWriteItems", json!({"TransactItems": [{"Put": new}]})),
    ] {
        assert_eq!(cluster.refuse(operation, request).0, FULL, "{operation}");
    }
    assert_eq!(cluster.entries, entries, "refusals need no log entry");

    // A retry succeeds if its first attempt has already added the data.
    cluster
        .attempt("UpdateItem", update("large", "ADD n :v", json!(1)), Some(("call", "2")))
        .unwrap();
    // The lock can be renewed, although the new time has a longer encoding.
    put(&mut cluster, json!({"pk": "lock", "holder": "ann", "until": 1_700_000_012_345_u64}));
    cluster.call("UpdateItem", update("lock", "REMOVE holder", Json::Null)).unwrap();
    let delete = json!({"TableName": "table", "Key": {"pk": {"S": "large"}}});
    let exchange = json!({"TransactItems": [{"Put": new}, {"Delete": delete}]});
    cluster.call("TransactWriteItems", exchange).unwrap();
    cluster.check();
}

/// Regression: one step deleted 1,000 items, whatever their size.
#[test]
fn steps_are_limited_by_the_size_of_their_items() {
    for (envelope, steps) in [(None, 0), (Some(UNLIMITED), 1)] {
        let mut cluster = Cluster::with_table("pk S");
        cluster.envelope = envelope;
        (0..25).for_each(|n| {
            put(&mut cluster, json!({"pk": n.to_string(), "text": "x".repeat(400_000)}))
        });
        cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
        assert_eq!(finish_work(&mut cluster), steps);
        assert!(cluster.leader.records.is_empty());
    }
}

/// Regression: a 1 MB request took a gigabyte of memory, because each use of a name made a copy.
#[test]
fn each_use_of_a_name_counts_towards_the_size_of_expressions() {
    let mut cluster = Cluster::with_table("pk S");
    let mut request = update("a", &format!("REMOVE {}", ["#n"; 30].join(".")), Json::Null);
    request["ExpressionAttributeNames"] = json!({"#n": "x".repeat(1 << 20)});
    cluster.refuse_invalid("UpdateItem", request, "exceed 16 MB, counting each use");
}

#[test]
fn deletions_reserve_no_space() {
    let mut cluster = with_stream(u64::MAX);
    put(&mut cluster, json!({"pk": "a", "a": "x".repeat(100_000), "n": 1}));
    let name = json!({"TableName": "table", "Key": {"pk": {"S": "a"}}});
    for operation in ["DeleteItem", "DeleteTable", "QuorateDropStreams"] {
        let command = cluster.command(operation, &name).with_envelope(cluster.envelope);
        assert!(!Command::may_grow(&command.encode()), "{operation}");
    }
    assert!(Command::is_upkeep(&Command::work().with_envelope(cluster.envelope).encode()));
}

/// Regression: Terraform waited forever for the status of the warm throughput.
#[test]
fn tables_and_global_indexes_report_their_warm_throughput() {
    let warm = |read: u64, write: u64| json!({"ReadUnitsPerSecond": read, "WriteUnitsPerSecond": write, "Status": "ACTIVE"});
    let reported = |cluster: &mut Cluster| {
        let table = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
        let table = &table["Table"];
        [table, &table["GlobalSecondaryIndexes"][0]].map(|it| it["WarmThroughput"].clone())
    };
    let mut create = table("table", "pk S");
    let mut index = json!({"IndexName": "index", "KeySchema": create["KeySchema"],
        "Projection": {"ProjectionType": "ALL"}, "WarmThroughput": {"WriteUnitsPerSecond": 5000}});
    create["GlobalSecondaryIndexes"] = json!([index]);
    create["WarmThroughput"] = json!({"ReadUnitsPerSecond": 13_000, "WriteUnitsPerSecond": 6000});

    // Without an envelope, the values are not stored.
    let mut cluster = Cluster { envelope: None, ..Cluster::new() };
    cluster.call("CreateTable", create.clone()).unwrap();
    assert_eq!(reported(&mut cluster), [warm(12_000, 4000), warm(12_000, 4000)]);

    let mut cluster = Cluster::new();
    cluster.call("CreateTable", create.clone()).unwrap();
    assert_eq!(reported(&mut cluster), [warm(13_000, 6000), warm(12_000, 5000)]);
    let more = json!({"ReadUnitsPerSecond": 20_000});
    let mut change = |action: Json| {
        let update = json!({"TableName": "table", "WarmThroughput": more,
            "AttributeDefinitions": create["AttributeDefinitions"], "GlobalSecondaryIndexUpdates": [action]});
        cluster.call("UpdateTable", update).unwrap();
        cluster.check();
        reported(&mut cluster)
    };
    let updated = change(json!({"Update": {"IndexName": "index", "WarmThroughput": more}}));
    assert_eq!(updated, [warm(20_000, 6000), warm(20_000, 5000)]);
    change(json!({"Delete": {"IndexName": "index"}}));
    index["WarmThroughput"] = json!({"ReadUnitsPerSecond": 15_000});
    assert_eq!(change(json!({"Create": index}))[1], warm(15_000, 4000));
}
