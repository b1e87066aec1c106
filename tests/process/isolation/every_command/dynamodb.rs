//! The cases of the DynamoDB API.

use std::sync::LazyLock;

use fastrand::Rng;
use quorate_tasks::clock;
use serde_json::{Map, Value, json};
use support::dynamodb::{self, DynamoDb};

use super::{Addresses, Load, Outcome, TIMEOUT, assert_covers, exchange};

/// The prepared table `load` has a stream, and this many items of the maximum size.
const ITEMS: usize = 100;

/// Identifiers that the members have generated.
#[derive(Default)]
struct Names {
    table_arn: Value,
    stream_arn: Value,
    shard: Value,
    iterator: Value,
}

fn table() -> Value {
    let mut table = dynamodb::table("load");
    table["StreamSpecification"] =
        json!({"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"});
    table
}

fn key(number: usize) -> Value {
    json!({"id": {"S": number.to_string()}})
}

/// An item of almost 400 KB. It has as many elements as fit, because every element costs time to parse and encode.
fn item(number: usize) -> Value {
    json!({"id": {"S": number.to_string()}, "list": {"L": vec![json!({"BOOL": true}); 40_000]}, "text": {"S": "x".repeat(300_000)}})
}

/// A condition with as many comparisons of the large list as fit into one expression.
fn condition() -> Value {
    vec!["NOT contains(#l,id)"; 100].join(" AND ").into()
}

fn table_cases(names: &Names) -> Vec<(&'static str, Value)> {
    let load = json!({"TableName": "load"});
    let index = json!({
        "TableName": "load",
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
        "GlobalSecondaryIndexUpdates": [{"Create": {
            "IndexName": "index",
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }}],
    });
    let tag_keys: Vec<String> = (0..50).map(|number| format!("{number:0>128}")).collect();
    let tags: Vec<Value> =
        tag_keys.iter().map(|key| json!({"Key": key, "Value": "x".repeat(256)})).collect();
    let recovery = json!({"PointInTimeRecoveryEnabled": false});
    let ttl = json!({"Enabled": true, "AttributeName": "expires"});
    let iterator = json!({"StreamArn": names.stream_arn, "ShardId": names.shard, "ShardIteratorType": "TRIM_HORIZON"});
    vec![
        ("CreateTable", dynamodb::table(&"x".repeat(255))),
        ("UpdateTable", index),
        ("UpdateTimeToLive", json!({"TableName": "load", "TimeToLiveSpecification": ttl})),
        ("TagResource", json!({"ResourceArn": names.table_arn, "Tags": tags})),
        ("ListTagsOfResource", json!({"ResourceArn": names.table_arn})),
        ("UntagResource", json!({"ResourceArn": names.table_arn, "TagKeys": tag_keys})),
        ("ListTables", json!({})),
        ("DescribeTable", load.clone()),
        ("DescribeTimeToLive", load.clone()),
        ("DescribeContinuousBackups", load.clone()),
        (
            "UpdateContinuousBackups",
            json!({"TableName": "load", "PointInTimeRecoverySpecification": recovery}),
        ),
        ("DescribeLimits", json!({})),
        ("DescribeEndpoints", json!({})),
        ("ListStreams", json!({})),
        ("DescribeStream", json!({"StreamArn": names.stream_arn})),
        ("GetShardIterator", iterator),
        ("GetRecords", json!({"ShardIterator": names.iterator})),
        ("QuorateDropStreams", load.clone()),
        ("DeleteTable", load),
    ]
}

fn statement_cases() -> Vec<(&'static str, Value)> {
    let filter = vec!["NOT contains(list, id)"; 99].join(" AND ");
    let each = |count: usize, start: &str, end: &str| -> Vec<Value> {
        let text = |number| format!("{start} WHERE id = '{number}' AND {filter}{end}");
        (0..count).map(|number| json!({"Statement": text(number + 10)})).collect()
    };
    let updates = each(25, "UPDATE load SET list = list", " RETURNING ALL NEW *");
    let checks = each(12, "EXISTS(SELECT * FROM load", ")");
    vec![
        ("ExecuteStatement", json!({"Statement": format!("SELECT * FROM load WHERE {filter}")})),
        ("BatchExecuteStatement", json!({"Statements": updates})),
        ("ExecuteTransaction", json!({"TransactStatements": checks})),
    ]
}

fn cases(names: &Names) -> Vec<(&'static str, Value)> {
    let on_load = |fields: Value| {
        let mut all = Map::from_iter([("TableName".to_owned(), "load".into())]);
        all.extend(fields.as_object().unwrap().clone());
        all.insert("ExpressionAttributeNames".to_owned(), json!({"#l": "list"}));
        Value::Object(all)
    };
    let all = |count, each: &dyn Fn(usize) -> Value| (0..count).map(each).collect::<Vec<_>>();
    let check = |number| json!({"ConditionCheck": on_load(json!({"Key": key(number), "ConditionExpression": condition()}))});
    let get = |number| json!({"Get": {"TableName": "load", "Key": key(number)}});
    let put = |number| json!({"PutRequest": {"Item": item(number)}});
    let query = json!({
        "KeyConditionExpression": "id = :id",
        "ExpressionAttributeValues": {":id": {"S": "0"}},
        "ProjectionExpression": "#l",
    });
    let update = json!({"Key": key(1), "UpdateExpression": "SET #l = #l", "ConditionExpression": condition(), "ReturnValues": "ALL_NEW"});
    let mut cases = vec![
        ("GetItem", json!({"TableName": "load", "Key": key(0)})),
        ("Query", on_load(query)),
        ("Scan", on_load(json!({"FilterExpression": condition()}))),
        ("BatchGetItem", json!({"RequestItems": {"load": {"Keys": all(ITEMS, &key)}}})),
        ("TransactGetItems", json!({"TransactItems": all(10, &get)})),
        (
            "PutItem",
            on_load(
                json!({"Item": item(0), "ConditionExpression": condition(), "ReturnValues": "ALL_OLD"}),
            ),
        ),
        ("UpdateItem", on_load(update)),
        ("BatchWriteItem", json!({"RequestItems": {"load": all(19, &put)}})),
        // The number of conditions is chosen to approach the limit: a transaction's conditions may search at most 1 GB.
        ("TransactWriteItems", json!({"TransactItems": all(12, &check)})),
        (
            "DeleteItem",
            on_load(
                json!({"Key": key(2), "ConditionExpression": condition(), "ReturnValues": "ALL_OLD"}),
            ),
        ),
    ];
    cases.extend(statement_cases());
    cases.extend(table_cases(names));
    cases
}

fn encode(operation: &str, body: &str, connection: &str) -> Vec<u8> {
    let head = format!(
        "POST / HTTP/1.1\r\nhost: 127.0.0.1\r\ncontent-type: application/x-amz-json-1.0\r\nconnection: {connection}\r\n\
         x-amz-target: DynamoDB_20120810.{operation}\r\ncontent-length: {}\r\n\r\n",
        body.len()
    );
    (head + body).into_bytes()
}

async fn send(member: &Addresses, request: &[u8], copies: usize) -> Outcome {
    let last = encode("DescribeLimits", "{}", "close");
    let parts = [vec![request; copies], vec![&last[..]]].concat();
    let response = exchange(&member.dynamodb, &parts).await.escape_ascii().to_string();
    let error = response.split_once("__type").map_or("the connection was closed", |it| it.1);
    let error = format!("{error:.200}");
    if response.starts_with("HTTP/1.1 200") {
        Outcome::Executed
    } else if ["Throttling", "LimitExceeded", "InternalServer", "closed"]
        .iter()
        .any(|it| error.contains(it))
    {
        Outcome::Refused(error)
    } else {
        Outcome::Invalid(error)
    }
}

async fn prepare(member: &Addresses) -> Names {
    let mut client = DynamoDb::at(&member.dynamodb);
    let created = &client.call("CreateTable", &table()).await.unwrap()["TableDescription"];
    let deadline = clock::now() + TIMEOUT;
    for number in 0..ITEMS {
        let put = json!({"TableName": "load", "Item": item(number)});
        while let Err(error) = client.call("PutItem", &put).await {
            assert!(error != "ValidationException" && clock::now() < deadline, "{error}");
        }
    }
    let stream_arn = created["LatestStreamArn"].clone();
    let stream = client.call("DescribeStream", &json!({"StreamArn": stream_arn})).await.unwrap();
    let shard = stream["StreamDescription"]["Shards"][0]["ShardId"].clone();
    let start =
        json!({"StreamArn": stream_arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON"});
    let iterator = client.call("GetShardIterator", &start).await.unwrap()["ShardIterator"].clone();
    Names { table_arn: created["TableArn"].clone(), stream_arn, shard, iterator }
}

pub(super) async fn run(load: &Load<'_>) {
    let is_selected =
        |(operation, _): &(&str, Value)| Load::is_selected(&format!("dynamodb {operation}"));
    if !cases(&Names::default()).iter().any(is_selected) {
        return;
    }
    let names = prepare(&load.addresses[0]).await;
    for (operation, parameters) in cases(&names).into_iter().filter(is_selected) {
        let request = encode(operation, &parameters.to_string(), "keep-alive");
        let send = async |member: &Addresses, copies| send(member, &request, copies).await;
        load.run(&format!("dynamodb {operation}"), send).await;
    }
}

/// Adds items, and then runs random cases on them, in one pipeline.
pub(super) async fn run_program(member: &Addresses, random: &mut Rng) {
    static CASES: LazyLock<Vec<(&str, String)>> = LazyLock::new(|| {
        cases(&Names::default()).iter().map(|(name, body)| (*name, body.to_string())).collect()
    });
    let mut program = vec![("CreateTable", table().to_string())];
    for _ in 0..random.usize(..8) {
        program.push((
            "PutItem",
            json!({"TableName": "load", "Item": item(random.usize(..ITEMS))}).to_string(),
        ));
    }
    program.extend(random.choose_multiple(CASES.iter(), 6).into_iter().cloned());
    eprintln!("dynamodb: {:?}", Vec::from_iter(program.iter().map(|it| it.0)));
    let requests = program.iter().flat_map(|(name, body)| encode(name, body, "keep-alive"));
    send(member, &Vec::from_iter(requests), 1).await;
}

#[test]
#[ignore = "slow"]
fn every_operation_has_a_case() {
    // Take the names of all operations from the `match` arms in the source.
    let source = include_str!("../../../../apis/dynamodb/model/src/request/mod.rs");
    let arms = source.lines().filter_map(|line| line.trim().strip_prefix('"')?.split_once("\" =>"));
    assert_covers(arms.map(|arm| arm.0), cases(&Names::default()).into_iter().map(|case| case.0));
}
