//! Tests requests at the border between valid and invalid, and retries of batches.

use serde_json::{Value as Json, json};

use super::streams::{arn, iterator_request, put, read, streamed};
use super::{Cluster, table};
use crate::signature::{Signature, SignedRequest};

#[test]
fn an_unsupported_operation_is_named() {
    let (_, message) = Cluster::new().refuse("CreateBackup", json!({}));
    assert_eq!(message, "Quorate does not support the operation CreateBackup");
}

#[test]
fn endpoints_are_described_without_a_permission() {
    assert_eq!(Cluster::new().parse("DescribeEndpoints", "{}", None).unwrap().accesses(), []);
}

#[test]
fn a_signature_may_use_the_date_header() {
    let authorization = "AWS4-HMAC-SHA256 Credential=A/20260102/r/dynamodb/aws4_request, SignedHeaders=date, Signature=0";
    for date in
        ["20260102T030405Z", "Fri, 02 Jan 2026 03:04:05 GMT", "Fri, 2 Jan 2026 03:04:05 -0000"]
    {
        let headers = &[("authorization", authorization), ("date", date)];
        let request = SignedRequest {
            method: "POST",
            path: "/",
            query: "",
            headers,
            body: &[],
            is_encrypted: false,
        };
        Signature::parse(&request).unwrap().check_time(1_767_323_045).unwrap();
    }
}

#[test]
fn the_type_of_a_constant_can_be_tested() {
    let mut cluster = Cluster::with_table("pk S");
    for kind in ["N", "S"] {
        let request = json!({"TableName": "table", "Item": {"pk": {"S": "a"}},
            "ConditionExpression": "attribute_type(:v, :t)",
            "ExpressionAttributeValues": {":v": {"N": "1"}, ":t": {"S": kind}}});
        assert_eq!(cluster.call("PutItem", request).is_ok(), kind == "N");
    }
}

#[test]
fn requests_that_aws_refuses_are_refused() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", streamed("KEYS_ONLY")).unwrap();
    let stream = arn(&mut cluster);
    let key = json!({"pk": {"S": "a"}});
    let indexed = |definitions: &str, projection: Json| {
        let mut create = table("other", "a S");
        create["AttributeDefinitions"] = table("", definitions)["AttributeDefinitions"].clone();
        create["GlobalSecondaryIndexes"] = json!([{"IndexName": "index", "KeySchema": create["KeySchema"], "Projection": projection}]);
        create
    };
    let twice = json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x", "x"]});
    let deep =
        json!({"TableName": "table", "Key": key, "ProjectionExpression": (["a"; 33].join("."))});
    let nested = json!({"TableName": "table", "Key": key, "UpdateExpression": "SET a = list_append(list_append(b, c), d)"});
    let tag = json!({"ResourceArn": "arn:aws:dynamodb:r:0:table/table", "Tags": [{"Key": "a"}]});
    let latest = iterator_request(&mut cluster, &stream, "LATEST", &json!("1".repeat(21)));
    for (operation, request, core) in [
        ("CreateTable", indexed("a S", twice), "Duplicate element"),
        (
            "CreateTable",
            indexed("a S, b S", json!({"ProjectionType": "ALL"})),
            "[a, b], keys used: [a]",
        ),
        ("GetItem", deep, "nesting levels: 33"),
        ("UpdateItem", nested, "function: list_append"),
        ("TagResource", tag, "tags.1.member.value"),
        ("ListStreams", json!({"Limit": 101}), "less than or equal to 100"),
        ("GetShardIterator", latest, "SequenceNumber is specified"),
        ("DescribeStream", json!({"StreamArn": "x".repeat(40)}), "Invalid StreamArn"),
    ] {
        cluster.refuse_invalid(operation, request, core);
    }
}

/// Regression: the retry deleted an item that another client had written after the first attempt.
#[test]
fn a_retried_batch_is_executed_once_from_level_3_on() {
    let mut cluster = Cluster::with_table("pk S");
    let batch =
        json!({"RequestItems": {"table": [{"DeleteRequest": {"Key": {"pk": {"S": "a"}}}}]}});
    for (call, envelope, left) in [("level 2", None, 0), ("level 3", cluster.envelope, 1)] {
        cluster.envelope = envelope;
        let first = cluster.attempt("BatchWriteItem", batch.clone(), Some((call, "attempt=1")));
        put(&mut cluster, json!({"pk": "a"}));
        assert_eq!(
            cluster.attempt("BatchWriteItem", batch.clone(), Some((call, "attempt=2"))),
            first
        );
        assert_eq!(cluster.call("Scan", json!({"TableName": "table"})).unwrap()["Count"], left);
        cluster.check();
    }
}

#[test]
fn a_stream_is_read_from_a_timestamp() {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", streamed("KEYS_ONLY")).unwrap();
    let start = cluster.now_ms / 1000;
    for pk in ["a", "b", "c"] {
        put(&mut cluster, json!({"pk": pk}));
        cluster.now_ms += 10_000;
    }
    let stream = arn(&mut cluster);
    let mut request = iterator_request(&mut cluster, &stream, "AT_TIMESTAMP", &Json::Null);
    cluster.refuse_invalid("GetShardIterator", request.clone(), "Timestamp is not specified");
    for (offset, count) in [(-1e6, 3), (0.0, 3), (1.0, 2), (10.5, 2), (20.0, 1), (30.0, 0)] {
        request["Timestamp"] = json!(start as f64 + offset);
        let response = cluster.call("GetShardIterator", request.clone()).unwrap();
        assert_eq!(read(&mut cluster, &response["ShardIterator"]).0.len(), count, "{offset}");
    }
    request["Timestamp"] = json!(start + 31);
    cluster.refuse_invalid("GetShardIterator", request, "in the future");
}
