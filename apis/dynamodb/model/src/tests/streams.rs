//! Tests streams: which changes they record, how long they keep the changes, and what clients can do with a stream.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes, table};
use crate::{Command, ErrorKind};

const HOUR_MS: u64 = 60 * 60 * 1000;

pub(super) fn streamed(view: &str) -> Json {
    let mut request = table("table", "pk S");
    request["StreamSpecification"] = json!({"StreamEnabled": true, "StreamViewType": view});
    request
}

pub(super) fn put(cluster: &mut Cluster, item: Json) {
    let request = json!({"TableName": "table", "Item": attributes(item)});
    cluster.call("PutItem", request).unwrap();
}

fn delete(cluster: &mut Cluster, pk: &str) {
    let request = json!({"TableName": "table", "Key": {"pk": {"S": pk}}});
    cluster.call("DeleteItem", request).unwrap();
}

/// The ARN of the latest stream.
pub(super) fn arn(cluster: &mut Cluster) -> Json {
    let table = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
    table["Table"]["LatestStreamArn"].clone()
}

fn describe(cluster: &mut Cluster, arn: &Json) -> Json {
    let stream = cluster.call("DescribeStream", json!({"StreamArn": arn})).unwrap();
    stream["StreamDescription"].clone()
}

pub(super) fn iterator_request(
    cluster: &mut Cluster,
    arn: &Json,
    kind: &str,
    number: &Json,
) -> Json {
    let shard = describe(cluster, arn)["Shards"][0]["ShardId"].clone();
    json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": kind, "SequenceNumber": number})
}

pub(super) fn iterator(cluster: &mut Cluster, arn: &Json, kind: &str, number: &Json) -> Json {
    let request = iterator_request(cluster, arn, kind, number);
    cluster.call("GetShardIterator", request).unwrap()["ShardIterator"].clone()
}

/// The next records, and the iterator after them.
pub(super) fn read(cluster: &mut Cluster, iterator: &Json) -> (Vec<Json>, Json) {
    let page = cluster.call("GetRecords", json!({"ShardIterator": iterator})).unwrap();
    (page["Records"].as_array().unwrap().clone(), page["NextShardIterator"].clone())
}

pub(super) fn read_all(cluster: &mut Cluster, arn: &Json) -> Vec<Json> {
    let start = iterator(cluster, arn, "TRIM_HORIZON", &Json::Null);
    read(cluster, &start).0
}

/// The event and the images of a record.
fn summary(record: &Json) -> (String, Json, Json) {
    let inner = &record["dynamodb"];
    let event = record["eventName"].as_str().unwrap().to_owned();
    (event, inner["OldImage"].clone(), inner["NewImage"].clone())
}

#[test]
fn a_stream_has_the_images_of_its_view() {
    for (view, has_old, has_new) in [
        ("KEYS_ONLY", false, false),
        ("NEW_IMAGE", false, true),
        ("OLD_IMAGE", true, false),
        ("NEW_AND_OLD_IMAGES", true, true),
    ] {
        let mut cluster = Cluster::new();
        let created = cluster.call("CreateTable", streamed(view)).unwrap();
        assert_eq!(created["TableDescription"]["StreamSpecification"]["StreamViewType"], view);
        let one = json!({"pk": "a", "n": 1});
        let two = json!({"pk": "a", "n": 2});
        put(&mut cluster, one.clone());
        // The next two writes change nothing.
        put(&mut cluster, one.clone());
        delete(&mut cluster, "b");
        put(&mut cluster, two.clone());
        delete(&mut cluster, "a");
        let arn = arn(&mut cluster);
        let records = read_all(&mut cluster, &arn);
        let image =
            |is_shown, item: &Json| if is_shown { attributes(item.clone()) } else { Json::Null };
        let found: Vec<_> = records.iter().map(summary).collect();
        assert_eq!(
            found,
            [
                ("INSERT".to_owned(), Json::Null, image(has_new, &one)),
                ("MODIFY".to_owned(), image(has_old, &one), image(has_new, &two)),
                ("REMOVE".to_owned(), image(has_old, &two), Json::Null),
            ]
        );
        assert!(
            records.iter().all(|record| record["dynamodb"]["Keys"] == json!({"pk": {"S": "a"}}))
        );
        assert!(records.iter().all(|record| record["userIdentity"].is_null()));
        let numbers: Vec<&str> =
            records.iter().map(|it| it["dynamodb"]["SequenceNumber"].as_str().unwrap()).collect();
        assert!(numbers.is_sorted() && numbers.iter().all(|number| number.len() == 21));
        cluster.check();
    }
}

#[test]
fn iterators_begin_where_they_should() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", streamed("KEYS_ONLY")).unwrap();
    let arn = arn(&mut cluster);
    for pk in ["a", "b", "c"] {
        put(&mut cluster, json!({"pk": pk}));
    }
    let number = read_all(&mut cluster, &arn)[1]["dynamodb"]["SequenceNumber"].clone();
    let latest = iterator(&mut cluster, &arn, "LATEST", &Json::Null);
    put(&mut cluster, json!({"pk": "d"}));
    let at = iterator(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &number);
    let after = iterator(&mut cluster, &arn, "AFTER_SEQUENCE_NUMBER", &number);
    let first =
        describe(&mut cluster, &arn)["Shards"][0]["SequenceNumberRange"]["StartingSequenceNumber"]
            .clone();
    let first = iterator(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &first);
    for (iterator, expected) in [(&latest, "d"), (&at, "bcd"), (&after, "cd"), (&first, "abcd")] {
        let (records, next) = read(&mut cluster, iterator);
        assert!(read(&mut cluster, &next).0.is_empty());
        let key =
            |record: &Json| record["dynamodb"]["Keys"]["pk"]["S"].as_str().unwrap().to_owned();
        assert_eq!(records.iter().map(key).collect::<String>(), expected);
    }
    let page = cluster.call("GetRecords", json!({"ShardIterator": at, "Limit": 1})).unwrap();
    assert_eq!(page["Records"].as_array().unwrap().len(), 1);
    assert_eq!(read(&mut cluster, &page["NextShardIterator"]).0.len(), 2);

    let unknown =
        iterator_request(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &json!("1".repeat(21)));
    cluster.refuse_invalid("GetShardIterator", unknown, "Invalid SequenceNumber");
    let missing = iterator_request(&mut cluster, &arn, "AFTER_SEQUENCE_NUMBER", &Json::Null);
    cluster.refuse_invalid("GetShardIterator", missing, "SequenceNumber is not specified");
    cluster.refuse_invalid("GetRecords", json!({"ShardIterator": "x"}), "Invalid ShardIterator");
    // An iterator contains both an ARN and a table id. It is refused if they name different tables, because permissions
    // are checked only for the ARN.
    let forged = at.as_str().unwrap().replace("table/table/", "table/other/");
    let refusal = cluster.refuse("GetRecords", json!({"ShardIterator": forged}));
    assert_eq!(refusal.0, ErrorKind::ResourceNotFound);
    cluster.now_ms += HOUR_MS;
    let refusal = cluster.refuse("GetRecords", json!({"ShardIterator": at}));
    assert_eq!(refusal.0, ErrorKind::ExpiredIterator);
}

#[test]
fn changes_are_removed_after_a_day() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", streamed("NEW_IMAGE")).unwrap();
    let arn = arn(&mut cluster);
    for n in 0..1500 {
        put(&mut cluster, json!({"pk": "old", "n": n}));
    }
    let number = read_all(&mut cluster, &arn)[7]["dynamodb"]["SequenceNumber"].clone();
    cluster.now_ms += 23 * HOUR_MS;
    put(&mut cluster, json!({"pk": "new"}));
    assert!(!cluster.leader.tables.has_work(cluster.now_ms));
    let before = cluster.leader.tables.memory();
    let old = iterator(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &number);
    cluster.now_ms += 2 * HOUR_MS;
    let mut steps = 0;
    while cluster.leader.tables.has_work(cluster.now_ms) {
        cluster.log(&[Command::work()]);
        cluster.check();
        steps += 1;
    }
    assert_eq!(steps, 2);
    assert!(cluster.leader.tables.memory() < before);
    assert_eq!(read_all(&mut cluster, &arn).len(), 1);
    // Four records are left: the table, two items and a change.
    assert_eq!(cluster.leader.records.len(), 4);
    let request = iterator_request(&mut cluster, &arn, "AT_SEQUENCE_NUMBER", &number);
    assert_eq!(cluster.refuse("GetShardIterator", request).0, ErrorKind::TrimmedDataAccess);
    cluster.now_ms -= 2 * HOUR_MS;
    let refusal = cluster.refuse("GetRecords", json!({"ShardIterator": old}));
    assert_eq!(refusal.0, ErrorKind::TrimmedDataAccess);
}

#[test]
fn expired_items_are_removed_by_the_service() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", streamed("OLD_IMAGE")).unwrap();
    let specification = json!({"Enabled": true, "AttributeName": "ttl"});
    let expiry = json!({"TableName": "table", "TimeToLiveSpecification": specification});
    cluster.call("UpdateTimeToLive", expiry).unwrap();
    let seconds = cluster.now_ms / 1000;
    put(&mut cluster, json!({"pk": "a", "ttl": seconds - 1}));
    cluster.log(&[Command::expire(seconds)]);
    let arn = arn(&mut cluster);
    let records = read_all(&mut cluster, &arn);
    assert_eq!(records.len(), 2);
    assert_eq!(records[1]["eventName"], "REMOVE");
    let service = json!({"Type": "Service", "PrincipalId": "dynamodb.amazonaws.com"});
    assert_eq!(records[1]["userIdentity"], service);
    cluster.check();
}

#[test]
fn disabled_streams_and_those_of_deleted_tables_stay_readable_for_a_day() {
    let mut cluster = Cluster::with_table("pk S");
    let update =
        |specification: Json| json!({"TableName": "table", "StreamSpecification": specification});
    let enable = update(json!({"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"}));
    let disable = update(json!({"StreamEnabled": false}));
    put(&mut cluster, json!({"pk": "before"}));
    let core = "Table has no stream to disable: TableName: table";
    cluster.refuse_invalid("UpdateTable", disable.clone(), core);
    cluster.call("UpdateTable", enable.clone()).unwrap();
    let core = "Table already has an enabled stream: TableName: table";
    cluster.refuse_invalid("UpdateTable", enable.clone(), core);
    put(&mut cluster, json!({"pk": "a"}));
    let first = arn(&mut cluster);
    let start = iterator(&mut cluster, &first, "TRIM_HORIZON", &Json::Null);
    let table = cluster.call("UpdateTable", disable).unwrap()["TableDescription"].clone();
    assert!(table["StreamSpecification"].is_null());
    assert_eq!(table["LatestStreamArn"], first);
    put(&mut cluster, json!({"pk": "between"}));
    cluster.call("UpdateTable", enable).unwrap();
    put(&mut cluster, json!({"pk": "b"}));
    put(&mut cluster, json!({"pk": "c"}));
    let second = arn(&mut cluster);
    cluster.check();

    cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    cluster.call("CreateTable", streamed("KEYS_ONLY")).unwrap();
    let third = arn(&mut cluster);
    let streams = cluster.call("ListStreams", json!({"TableName": "table"})).unwrap();
    let arns = |streams: &Json| -> Vec<Json> {
        let streams = streams["Streams"].as_array().unwrap();
        streams.iter().map(|stream| stream["StreamArn"].clone()).collect()
    };
    assert_eq!(arns(&streams), [first.clone(), second.clone(), third.clone()]);
    let page = cluster.call("ListStreams", json!({"Limit": 2})).unwrap();
    assert_eq!(page["LastEvaluatedStreamArn"], second);
    let page = cluster.call("ListStreams", json!({"ExclusiveStartStreamArn": second})).unwrap();
    assert_eq!(arns(&page), std::slice::from_ref(&third));

    let (records, next) = read(&mut cluster, &start);
    assert_eq!((records.len(), next), (1, Json::Null));
    let description = describe(&mut cluster, &first);
    assert_eq!(description["StreamStatus"], "DISABLED");
    let range = &description["Shards"][0]["SequenceNumberRange"];
    assert_eq!(range["EndingSequenceNumber"], records[0]["dynamodb"]["SequenceNumber"]);
    assert_eq!(read_all(&mut cluster, &second).len(), 2);
    assert_eq!(read_all(&mut cluster, &third).len(), 0);
    cluster.check();

    cluster.now_ms += 25 * HOUR_MS;
    while cluster.leader.tables.has_work(cluster.now_ms) {
        cluster.log(&[Command::work()]);
        cluster.check();
    }
    assert_eq!(arns(&cluster.call("ListStreams", json!({})).unwrap()), [third]);
    let refusal = cluster.refuse("DescribeStream", json!({"StreamArn": first}));
    assert_eq!(refusal.0, ErrorKind::ResourceNotFound);
    // Only the record of the new table is left.
    assert_eq!(cluster.leader.records.len(), 1);
}

#[test]
fn a_specification_has_a_view_if_the_stream_is_enabled() {
    let mut cluster = Cluster::with_table("pk S");
    let view = "NEW_IMAGE";
    for (specification, created, updated) in [
        (
            json!({"StreamEnabled": true}),
            "UpdateViewType is required",
            "UpdateViewType is required",
        ),
        (
            json!({"StreamEnabled": false, "StreamViewType": view}),
            "UpdateViewType should not be specified",
            "UpdateViewType must not be specified",
        ),
        (json!({"StreamViewType": view}), "streamSpecification.streamEnabled", "not be null"),
        (
            json!({"StreamEnabled": true, "StreamViewType": "ALL"}),
            "satisfy enum value set",
            "satisfy enum value set",
        ),
    ] {
        let mut request = table("other", "pk S");
        request["StreamSpecification"] = specification.clone();
        cluster.refuse_invalid("CreateTable", request, created);
        let request = json!({"TableName": "table", "StreamSpecification": specification});
        cluster.refuse_invalid("UpdateTable", request, updated);
    }
}
