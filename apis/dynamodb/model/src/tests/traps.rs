//! Details of DynamoDB's API that implementations often get wrong, one per test.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes, table, value};
use crate::{AccessKey, Command, ErrorKind};

fn put(item: Json) -> Json {
    json!({"TableName": "table", "Item": attributes(item)})
}

fn of_key(key: Json) -> Json {
    json!({"TableName": "table", "Key": attributes(key)})
}

/// `request` with more parameters.
fn with(mut request: Json, more: Json) -> Json {
    request.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    request
}

fn values(json: Json) -> Json {
    json!({"ExpressionAttributeValues": attributes(json)})
}

/// An update of the item `a`.
fn update(expression: &str, constants: Json) -> Json {
    let update = with(of_key(json!({"pk": "a"})), json!({"UpdateExpression": expression}));
    if constants.is_null() { update } else { with(update, values(constants)) }
}

impl Cluster {
    fn item(&mut self, key: Json) -> Json {
        self.call("GetItem", of_key(key)).unwrap()["Item"].clone()
    }
}

#[test]
fn the_checksum_is_that_of_zlib() {
    assert_eq!(crate::checksum(b"123456789"), 0xCBF4_3926);
}

#[test]
fn waiters_see_a_new_table_at_once_and_a_deleted_one_no_more() {
    let mut cluster = Cluster::with_table("pk S");
    let described = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
    assert_eq!(described["Table"]["TableStatus"], "ACTIVE");
    cluster.call("PutItem", put(json!({"pk": "a"}))).unwrap();
    let deleted = cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    assert_eq!(deleted["TableDescription"]["TableStatus"], "DELETING");
    let (kind, message) = cluster.refuse("DescribeTable", json!({"TableName": "table"}));
    assert_eq!(kind, ErrorKind::ResourceNotFound);
    assert_eq!(message, "Requested resource not found: Table: table not found");
    // The table's name can be reused at once.
    cluster.call("CreateTable", table("table", "pk S")).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"})), Json::Null);
    cluster.check();
}

#[test]
fn a_transaction_with_a_known_token_is_not_repeated() {
    let mut cluster = Cluster::with_table("pk S");
    let transaction = |add: u64| {
        let update = update("ADD n :n", json!({":n": add}));
        json!({"ClientRequestToken": "token", "TransactItems": [{"Update": update}]})
    };
    for _ in 0..3 {
        cluster.call("TransactWriteItems", transaction(1)).unwrap();
    }
    assert_eq!(cluster.item(json!({"pk": "a"}))["n"]["N"], "1");
    assert_eq!(cluster.entries, 2);
    let (kind, _) = cluster.refuse("TransactWriteItems", transaction(2));
    assert_eq!(kind, ErrorKind::IdempotentParameterMismatch);
    cluster.check();
    // Ten minutes later, the token counts as new.
    cluster.now_ms += 10 * 60 * 1000;
    cluster.log(&[Command::work()]);
    cluster.call("TransactWriteItems", transaction(2)).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"}))["n"]["N"], "3");
    cluster.check();
}

/// Regression: a short request rewrote a hundred large items.
#[test]
fn a_transaction_writes_at_most_4_mb() {
    let mut cluster = Cluster::with_table("pk S");
    let text = "x".repeat(300_000);
    for pk in 0..14 {
        cluster.call("PutItem", put(json!({"pk": pk.to_string(), "text": text}))).unwrap();
    }
    let update = |pk: i32| {
        let key = of_key(json!({"pk": pk.to_string()}));
        let update = with(key, json!({"UpdateExpression": "SET n = :n"}));
        json!({"Update": with(update, values(json!({":n": 1})))})
    };
    let request = |count| json!({"TransactItems": (0..count).map(update).collect::<Vec<_>>()});
    cluster.call("TransactWriteItems", request(13)).unwrap();
    let (kind, message) = cluster.refuse("TransactWriteItems", request(14));
    assert_eq!(kind, ErrorKind::Validation);
    assert!(message.contains("exceeding the 4MB limit"), "{message}");
}

#[test]
fn parameters_from_before_expressions_are_conditions_and_updates() {
    let mut cluster = Cluster::with_table("pk S");
    let create =
        with(put(json!({"pk": "a", "n": 1})), json!({"Expected": {"pk": {"Exists": false}}}));
    cluster.call("PutItem", create.clone()).unwrap();
    let (kind, _) = cluster.refuse("PutItem", create);
    assert_eq!(kind, ErrorKind::ConditionalCheckFailed);
    // Renew a lease the way the Kinesis Client Library does.
    let renew = |counter: u64| {
        let expected = json!({"n": {"Value": value(&json!(counter))}, "o": {"Exists": false}});
        let updates =
            json!({"n": {"Action": "ADD", "Value": {"N": "1"}}, "x": {"Value": {"S": "x"}}});
        let request =
            json!({"Expected": expected, "AttributeUpdates": updates, "ReturnValues": "ALL_NEW"});
        with(of_key(json!({"pk": "a"})), request)
    };
    let renewed = cluster.call("UpdateItem", renew(1)).unwrap();
    assert_eq!(renewed["Attributes"], attributes(json!({"pk": "a", "n": 2, "x": "x"})));
    assert_eq!(cluster.refuse("UpdateItem", renew(1)).0, ErrorKind::ConditionalCheckFailed);
    let scan = json!({
        "TableName": "table", "ConditionalOperator": "OR",
        "ScanFilter": {
            "n": {"ComparisonOperator": "LT", "AttributeValueList": [{"N": "2"}]},
            "o": {"ComparisonOperator": "NULL"}
        }
    });
    assert_eq!(cluster.call("Scan", scan).unwrap()["Count"], 1);
    // Regression: NOT_CONTAINS matched an absent attribute.
    for (name, count) in [("x", 1), ("absent", 0)] {
        let test =
            json!({"ComparisonOperator": "NOT_CONTAINS", "AttributeValueList": [{"S": "y"}]});
        let scan = json!({"TableName": "table", "ScanFilter": {name: test}});
        assert_eq!(cluster.call("Scan", scan).unwrap()["Count"], count);
    }
    let query = json!({
        "TableName": "table", "AttributesToGet": ["n"],
        "KeyConditions": {"pk": {"ComparisonOperator": "EQ", "AttributeValueList": [{"S": "a"}]}}
    });
    assert_eq!(cluster.call("Query", query).unwrap()["Items"], json!([{"n": {"N": "2"}}]));
}

#[test]
fn an_update_creates_an_item_unless_it_only_removes() {
    let mut cluster = Cluster::with_table("pk S");
    let guarded = with(
        update("SET n = :n", json!({":n": 1})),
        json!({"ConditionExpression": "attribute_exists(pk)"}),
    );
    // The condition is evaluated before the new item gets its key attributes.
    assert_eq!(cluster.refuse("UpdateItem", guarded).0, ErrorKind::ConditionalCheckFailed);
    cluster.call("UpdateItem", update("REMOVE n", Json::Null)).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"})), Json::Null);
    cluster.call("UpdateItem", of_key(json!({"pk": "a"}))).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"})), json!({"pk": {"S": "a"}}));
    // Unlike the condition, the update expression can read the key attributes of the new item.
    cluster.call("DeleteItem", of_key(json!({"pk": "a"}))).unwrap();
    cluster.call("UpdateItem", update("SET x = pk", Json::Null)).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"}))["x"], json!({"S": "a"}));
}

#[test]
fn right_hand_sides_read_the_old_item() {
    let mut cluster = Cluster::with_table("pk S");
    let list = json!({"L": [{"N": "0"}, {"N": "1"}, {"N": "2"}, {"N": "3"}]});
    cluster.call("PutItem", put(json!({"pk": "a", "x": 1, "y": 2, "l": list}))).unwrap();
    let swap = "SET x = y, y = x, l[9] = l[3] REMOVE l[1], l[3]";
    cluster.call("UpdateItem", update(swap, Json::Null)).unwrap();
    let list = json!({"L": [{"N": "0"}, {"N": "2"}, {"N": "3"}]});
    let expected = attributes(json!({"pk": "a", "x": 2, "y": 1, "l": list}));
    assert_eq!(cluster.item(json!({"pk": "a"})), expected);
    let nested = update("SET absent.b = :n", json!({":n": 1}));
    cluster.refuse_invalid("UpdateItem", nested, "document path provided in the update expression");
}

#[test]
fn comparisons_with_other_types_are_false_but_constants_need_an_order() {
    let mut cluster = Cluster::with_table("pk S");
    cluster.call("PutItem", put(json!({"pk": "a", "n": 1}))).unwrap();
    let filter = |expression: &str, constant: Json| {
        let filter = json!({"TableName": "table", "FilterExpression": expression});
        with(filter, values(json!({":v": constant})))
    };
    for (expression, count) in
        [("n < :v", 0), ("n = :v", 0), ("x < :v", 0), ("n <> :v", 1), ("x <> :v", 1)]
    {
        let found = cluster.call("Scan", filter(expression, json!("text"))).unwrap();
        assert_eq!(found["Count"], count, "{expression}");
    }
    let core =
        "Incorrect operand type for operator or function; operator or function: <, operand type: L";
    cluster.refuse_invalid("Scan", filter("n < :v", json!({"L": []})), core);
}

#[test]
fn numbers_have_38_digits_and_one_text() {
    let mut cluster = Cluster::with_table("pk N");
    let exact = "12345678901234567890123456789012345678";
    let item = json!({"pk": {"N": "1.0"}, "n": {"N": exact}, "small": {"N": "-1.50e-3"}, "zero": {"N": "-0"}});
    cluster.call("PutItem", put(item)).unwrap();
    let found = cluster.item(json!({"pk": {"N": "01"}}));
    let expected =
        json!({"pk": {"N": "1"}, "n": {"N": exact}, "small": {"N": "-0.0015"}, "zero": {"N": "0"}});
    assert_eq!(found, expected);
    let twice = put(json!({"pk": 2, "s": {"NS": ["1", "1.0"]}}));
    cluster.refuse_invalid("PutItem", twice, "Input collection contains duplicates");
    let long = put(json!({"pk": 2, "n": {"N": "123456789012345678901234567890123456789"}}));
    cluster.refuse_invalid("PutItem", long, "more than 38 significant digits");
}

#[test]
fn sums_with_too_many_digits_overflow() {
    let mut cluster = Cluster::with_table("pk S");
    cluster.call("PutItem", put(json!({"pk": "a", "n": {"N": "1e50"}}))).unwrap();
    cluster.refuse_invalid("UpdateItem", update("ADD n :n", json!({":n": 1})), "Number overflow");
    for number in ["1e99999999999", "0e126"] {
        cluster.refuse_invalid(
            "PutItem",
            put(json!({"pk": "a", "n": {"N": number}})),
            "Number overflow",
        );
    }
}

#[test]
fn placeholders_must_be_defined_and_used() {
    let mut cluster = Cluster::with_table("pk S");
    let conditional =
        |condition: &str| with(put(json!({"pk": "a"})), json!({"ConditionExpression": condition}));
    let unused = with(conditional("pk = :v"), values(json!({":v": 1, ":x": 1})));
    cluster.refuse_invalid(
        "PutItem",
        unused,
        "ExpressionAttributeValues unused in expressions: keys: {:x}",
    );
    let core =
        "An expression attribute value used in expression is not defined; attribute value: :v";
    cluster.refuse_invalid("PutItem", conditional("pk = :v"), core);
    let core = "can only be specified when using expressions: ConditionExpression is null";
    let alone = with(put(json!({"pk": "a"})), values(json!({":v": 1})));
    cluster.refuse_invalid("PutItem", alone, core);
}

/// A table with a global index on `g` and a local one on `l`.
fn with_indexes() -> Cluster {
    let mut cluster = Cluster::new();
    let mut request = table("table", "pk S, sk S");
    for (name, kind) in [("g", "S"), ("l", "N")] {
        let definition = json!({"AttributeName": name, "AttributeType": kind});
        request["AttributeDefinitions"].as_array_mut().unwrap().push(definition);
    }
    let index = |name: &str, hash: &str, range: Option<&str>, projection: Json| {
        let mut keys = vec![json!({"AttributeName": hash, "KeyType": "HASH"})];
        keys.extend(range.map(|range| json!({"AttributeName": range, "KeyType": "RANGE"})));
        json!({"IndexName": name, "KeySchema": keys, "Projection": projection})
    };
    let include = json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x"]});
    request["GlobalSecondaryIndexes"] = json!([index("global", "g", None, include)]);
    let all = json!({"ProjectionType": "ALL"});
    request["LocalSecondaryIndexes"] = json!([index("local", "pk", Some("l"), all)]);
    cluster.call("CreateTable", request).unwrap();
    cluster
}

#[test]
fn index_keys_may_be_absent_but_not_wrong() {
    let mut cluster = with_indexes();
    cluster.call("PutItem", put(json!({"pk": "a", "sk": "1", "x": "x", "y": "y"}))).unwrap();
    let scan = json!({"TableName": "table", "IndexName": "global"});
    assert_eq!(cluster.call("Scan", scan.clone()).unwrap()["Count"], 0);
    let wrong = put(json!({"pk": "a", "sk": "1", "g": 5}));
    cluster.refuse_invalid(
        "PutItem",
        wrong,
        "Type mismatch for Index Key g Expected: S Actual: N IndexName: global",
    );
    let empty = put(json!({"pk": "a", "sk": "1", "g": ""}));
    cluster.refuse_invalid(
        "PutItem",
        empty,
        "cannot contain an empty string value. IndexName: global, IndexKey: g",
    );
    let set = |constant: Json| {
        let key = of_key(json!({"pk": "a", "sk": "1"}));
        with(with(key, json!({"UpdateExpression": "SET g = :g"})), values(json!({":g": constant})))
    };
    cluster.refuse_invalid(
        "UpdateItem",
        set(json!(5)),
        "Type mismatch for Index Key g Expected: S",
    );
    let copied =
        with(of_key(json!({"pk": "a", "sk": "1"})), json!({"UpdateExpression": "SET g = n"}));
    cluster
        .call("PutItem", put(json!({"pk": "a", "sk": "1", "x": "x", "y": "y", "n": 5})))
        .unwrap();
    cluster.refuse_invalid(
        "UpdateItem",
        copied,
        "update the secondary index key to unsupported type",
    );
    cluster.call("UpdateItem", set(json!("g"))).unwrap();
    let found = cluster.call("Scan", scan).unwrap();
    // The index hides the attributes that it does not project.
    assert_eq!(
        found["Items"],
        json!([attributes(json!({"pk": "a", "sk": "1", "g": "g", "x": "x"}))])
    );
    cluster.check();
}

#[test]
fn a_batch_is_checked_as_a_whole_and_leaves_nothing_unprocessed() {
    let mut cluster = Cluster::with_table("pk S");
    let batch = |requests: Json| json!({"RequestItems": {"table": requests}});
    let put = |item: Json| json!({"PutRequest": {"Item": attributes(item)}});
    let wrong = batch(json!([put(json!({"pk": "a"})), put(json!({"x": "no key"}))]));
    cluster.refuse_invalid("BatchWriteItem", wrong, "key element does not match the schema");
    let delete = json!({"DeleteRequest": {"Key": {"pk": {"S": "a"}}}});
    let twice = batch(json!([put(json!({"pk": "a"})), delete]));
    cluster.refuse_invalid(
        "BatchWriteItem",
        twice,
        "Provided list of item keys contains duplicates",
    );
    assert_eq!(cluster.item(json!({"pk": "a"})), Json::Null);
    let written = cluster.call("BatchWriteItem", batch(json!([put(json!({"pk": "a"}))]))).unwrap();
    assert_eq!(written, json!({"UnprocessedItems": {}}));
    let keys = json!({"Keys": [{"pk": {"S": "a"}}, {"pk": {"S": "absent"}}]});
    let read = cluster.call("BatchGetItem", json!({"RequestItems": {"table": keys}})).unwrap();
    assert_eq!(read, json!({"Responses": {"table": [{"pk": {"S": "a"}}]}, "UnprocessedKeys": {}}));
}

/// Regression: one item of a batch was refused, but the other items were still written.
#[test]
fn batch_with_an_item_that_no_index_can_hold_writes_nothing() {
    let mut cluster = with_indexes();
    let put = |item: Json| json!({"PutRequest": {"Item": attributes(item)}});
    for (wrong, message) in [
        (json!(3), "Type mismatch for Index Key g Expected: S Actual: N IndexName: global"),
        (json!(""), "cannot contain an empty string value. IndexName: global, IndexKey: g"),
    ] {
        let valid = put(json!({"pk": "a", "sk": "1"}));
        let items = json!([valid, put(json!({"pk": "b", "sk": "1", "g": wrong}))]);
        let batch = json!({"RequestItems": {"table": items}});
        cluster.refuse_invalid("BatchWriteItem", batch, message);
        assert_eq!(cluster.item(json!({"pk": "a", "sk": "1"})), Json::Null);
    }
}

/// Regression: an index was added after a batch had been checked. The new index refused one item of the batch, but the
/// other items were still written.
#[test]
fn batch_that_a_new_index_cannot_hold_writes_nothing() {
    let mut cluster = Cluster::with_table("pk S");
    let put = |item: Json| json!({"PutRequest": {"Item": attributes(item)}});
    let items = json!([put(json!({"pk": "a"})), put(json!({"pk": "b", "g": 3}))]);
    let batch = cluster.command("BatchWriteItem", &json!({"RequestItems": {"table": items}}));
    let create = json!({
        "IndexName": "by-g", "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "ALL"}
    });
    let update = json!({
        "TableName": "table", "GlobalSecondaryIndexUpdates": [{"Create": create}],
        "AttributeDefinitions": [{"AttributeName": "g", "AttributeType": "S"}]
    });
    cluster.call("UpdateTable", update).unwrap();
    let error = cluster.log(&[batch]).remove(0).unwrap_err();
    assert!(error.message.contains("Type mismatch for Index Key g"), "{}", error.message);
    assert_eq!(cluster.item(json!({"pk": "a"})), Json::Null);
    cluster.check();
}

/// Regression: the error listed the violations of every list member, and could grow to gigabytes.
#[test]
fn errors_of_long_requests_are_short() {
    let mut cluster = Cluster::with_table("pk S");
    let mut table = table("other", "pk S");
    table["KeySchema"] = json!(vec![json!({}); 1000]);
    cluster.refuse_invalid("CreateTable", table, "10 validation errors detected: ");
    let deletions = vec![json!({"DeleteRequest": {"Key": {"pk": {"S": "a"}}}}); 1000];
    for (operation, parameter, body) in [
        ("BatchWriteItem", "requestItems", json!({"RequestItems": {"table": deletions}})),
        ("TransactWriteItems", "transactItems", json!({"TransactItems": deletions})),
    ] {
        let (_, message) = cluster.refuse(operation, body);
        assert!(message.contains(&format!("at '{parameter}' failed")) && message.len() < 2000);
    }
    let names: Json = (0..10_000).map(|number| (format!(":{number}"), json!({"S": ""}))).collect();
    let put = with(put(json!({"pk": "a"})), json!({"ExpressionAttributeValues": names}));
    let put = with(put, json!({"ConditionExpression": "pk = :1"}));
    cluster.refuse_invalid("PutItem", put, "more than expressions can use");
}

#[test]
fn a_cancelled_transaction_has_a_reason_for_each_action_and_a_rejected_one_has_none() {
    let mut cluster = Cluster::with_table("pk S");
    cluster.call("PutItem", put(json!({"pk": "a", "s": "s"}))).unwrap();
    let transact = |actions: Json| json!({"TransactItems": actions});
    let absent = json!({"ConditionExpression": "attribute_not_exists(pk)"});
    let wrong_type = update("SET s = s + :n", json!({":n": 1}));
    for (second, code, message) in [
        (
            json!({"Put": with(put(json!({"pk": "a"})), absent)}),
            "ConditionalCheckFailed",
            "The conditional request failed",
        ),
        (
            json!({"Update": wrong_type}),
            "ValidationError",
            "An operand in the update expression has an incorrect data type",
        ),
        (
            json!({"Delete": of_key(json!({"pk": 5}))}),
            "ValidationError",
            "The provided key element does not match the schema",
        ),
    ] {
        let request = transact(json!([{"Put": put(json!({"pk": "b"}))}, second]));
        let error = cluster.call("TransactWriteItems", request).unwrap_err();
        assert_eq!(error.kind, ErrorKind::TransactionCanceled);
        assert!(error.message.ends_with(&format!("for specific reasons [None, {code}]")));
        let body: Json = serde_json::from_slice(&error.body()).unwrap();
        let reasons = json!([{"Code": "None"}, {"Code": code, "Message": message}]);
        assert_eq!(
            (&body["CancellationReasons"], &body["Message"]),
            (&reasons, &json!(error.message))
        );
    }
    assert_eq!(cluster.item(json!({"pk": "b"})), Json::Null);
    let twice =
        transact(json!([{"Put": put(json!({"pk": "b"}))}, {"Delete": of_key(json!({"pk": "b"}))}]));
    cluster.refuse_invalid(
        "TransactWriteItems",
        twice,
        "cannot include multiple operations on one item",
    );
    let empty = transact(json!([{"Put": put(json!({"pk": ""}))}]));
    cluster.refuse_invalid(
        "TransactWriteItems",
        empty,
        "cannot contain an empty string value. Key: pk",
    );
    let mut elsewhere = put(json!({"pk": "b"}));
    elsewhere["TableName"] = json!("elsewhere");
    let (kind, _) = cluster.refuse("TransactWriteItems", transact(json!([{"Put": elsewhere}])));
    assert_eq!(kind, ErrorKind::ResourceNotFound);
}

#[test]
fn verifying_signatures_takes_the_secret_itself() {
    let mut cluster = Cluster::new();
    let key = |secret: &str| AccessKey { user: "user".to_owned(), secret: secret.to_owned() };
    let set = |id: &str, secret| Command::set_access_key(id.to_owned(), key(secret));
    assert!(cluster.log(&[set("one", "1"), set("two", "2")]).iter().all(Result::is_ok));
    // A third key is refused. Each user may have two, so that keys can be rotated.
    let third = cluster.log(&[set("three", "3")]).remove(0).unwrap_err();
    assert_eq!(third.kind, ErrorKind::LimitExceeded);
    cluster.log(&[
        Command::remove_access_key("one".to_owned()),
        set("three", "3"),
        set("two", "4"),
    ]);
    let ids: Vec<&str> = cluster.leader.tables.access_keys().map(|(id, _)| id).collect();
    assert_eq!(ids, ["three", "two"]);
    assert_eq!(cluster.leader.tables.access_key("two"), Some(&key("4")));
    cluster.check();
}

#[test]
fn an_update_that_an_sdk_repeats_counts_once() {
    let mut cluster = Cluster::with_table("pk S");
    let next = with(
        update("SET n = if_not_exists(n, :z) + :n", json!({":z": 0, ":n": 1})),
        json!({"ReturnValues": "UPDATED_NEW"}),
    );
    let count = |cluster: &mut Cluster, attempt| {
        let response = cluster.attempt("UpdateItem", next.clone(), attempt).unwrap();
        response["Attributes"]["n"]["N"].as_str().unwrap().to_owned()
    };
    assert_eq!(count(&mut cluster, Some(("one", "attempt=1"))), "1");
    // The first attempt of this call is delayed.
    assert_eq!(count(&mut cluster, Some(("two", "attempt=2; max=4"))), "2");
    assert_eq!(count(&mut cluster, Some(("three", "0/0/500"))), "3");
    let entries = cluster.entries;
    // A retry gets the response of the attempt that was executed, so two clients never get the same number.
    assert_eq!(count(&mut cluster, Some(("one", "attempt=2; max=4"))), "1");
    assert_eq!(count(&mut cluster, Some(("two", "attempt=1; max=4"))), "2");
    assert_eq!(count(&mut cluster, Some(("three", "1/100/500"))), "3");
    // The format in which PHP's SDK marks the second attempt.
    assert_eq!(count(&mut cluster, Some(("three", "1/50"))), "3");
    assert_eq!(cluster.entries, entries);
    cluster.check();
    // If a client uses one id for all calls, each call is still executed.
    assert_eq!(count(&mut cluster, Some(("one", "attempt=1"))), "4");
    assert_eq!(count(&mut cluster, None), "5");
    cluster.now_ms += 3 * 60 * 1000;
    cluster.log(&[Command::work()]);
    assert_eq!(count(&mut cluster, Some(("one", "attempt=2"))), "6");
    // Assignments are idempotent, so no record is stored to detect their retries.
    let records = cluster.leader.records.len();
    let assign = update("SET n = :n", json!({":n": 1}));
    cluster.attempt("UpdateItem", assign, Some(("x", "attempt=1"))).unwrap();
    assert_eq!(cluster.leader.records.len(), records);
}

/// Terraform and Laravel release locks without a condition. PHP sessions release locks by removing an attribute.
#[test]
fn a_release_that_an_sdk_repeats_removes_no_newer_lock() {
    let mut cluster = Cluster::with_table("pk S");
    let delete = ("DeleteItem", of_key(json!({"pk": "a"})));
    let remove = ("UpdateItem", update("REMOVE l", Json::Null));
    let old = json!({"AttributeUpdates": {"l": {"Action": "DELETE"}}});
    let old = ("UpdateItem", with(of_key(json!({"pk": "a"})), old));
    for (number, (operation, release)) in [delete, remove, old].into_iter().enumerate() {
        let call = number.to_string();
        cluster.call("PutItem", put(json!({"pk": "a", "l": "one"}))).unwrap();
        cluster.attempt(operation, release.clone(), Some((&call, "attempt=1"))).unwrap();
        cluster.call("PutItem", put(json!({"pk": "a", "l": "two"}))).unwrap();
        cluster.attempt(operation, release, Some((&call, "attempt=2"))).unwrap();
        let item = cluster.item(json!({"pk": "a"}));
        assert_eq!(item, attributes(json!({"pk": "a", "l": "two"})), "{operation}");
    }
    cluster.check();
}

#[test]
fn values_are_checked_as_aws_does() {
    let mut cluster = Cluster::with_table("pk S");
    let serialization = |json: Json| (ErrorKind::Serialization, json);
    let validation = |json: Json| (ErrorKind::Validation, json);
    for (kind, wrong) in [
        serialization(json!({"N": 5})),
        serialization(json!({"B": "AQ"})),
        serialization(json!({"S": true})),
        serialization(json!({"L": {}})),
        serialization(json!("text")),
        validation(json!({"NULL": false})),
        validation(json!({"S": "a", "N": "1"})),
        validation(json!({})),
        validation(json!({"X": "a"})),
        validation(json!({"SS": []})),
        validation(json!({"SS": ["a", "a"]})),
        validation(json!({"BS": ["AQ==", "AQ=="]})),
        validation(json!({"M": {"": {"S": "a"}}})),
    ] {
        let request = json!({"TableName": "table", "Item": {"pk": {"S": "a"}, "x": wrong}});
        assert_eq!(cluster.refuse("PutItem", request).0, kind);
    }
    let empty =
        json!({"pk": "a", "s": "", "b": {"B": ""}, "l": {"L": []}, "m": {"M": {}}, "n": null});
    cluster.call("PutItem", put(empty.clone())).unwrap();
    assert_eq!(cluster.item(json!({"pk": "a"})), attributes(empty));
    cluster.refuse_invalid(
        "PutItem",
        put(json!({"pk": ""})),
        "cannot contain an empty string value. Key: pk",
    );
    // Times are numbers of seconds with fractions.
    let described = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
    assert_eq!(described["Table"]["CreationDateTime"], json!(1_700_000_000.0));
}

#[test]
fn only_numbers_of_seconds_that_are_not_too_old_expire() {
    let mut cluster = Cluster::with_table("pk S");
    let now = cluster.now_ms / 1000;
    let year = 365 * 24 * 3600;
    for (pk, time) in [
        ("due", json!(now - 1)),
        ("later", json!(now + 1)),
        ("text", json!((now - 1).to_string())),
        // Python's time.time() has fractions.
        ("fraction", json!({"N": format!("{}.5", now - 1)})),
        ("later fraction", json!({"N": format!("{now}.5")})),
        ("ancient", json!(now - 5 * year - 1)),
        ("old", json!(now - 5 * year)),
        ("far", json!({"N": "1e30"})),
    ] {
        cluster.call("PutItem", put(json!({"pk": pk, "ttl": time}))).unwrap();
    }
    cluster.call("PutItem", put(json!({"pk": "none"}))).unwrap();
    assert_eq!(cluster.leader.tables.next_expiry(now), None);
    let specification = |enabled: bool| {
        let specification = json!({"Enabled": enabled, "AttributeName": "ttl"});
        json!({"TableName": "table", "TimeToLiveSpecification": specification})
    };
    cluster.call("UpdateTimeToLive", specification(true)).unwrap();
    cluster.refuse_invalid(
        "UpdateTimeToLive",
        specification(true),
        "TimeToLive is already enabled",
    );
    assert_eq!(cluster.leader.tables.next_expiry(now), Some(now - 5 * year));
    cluster.log(&[Command::expire(now)]);
    assert_eq!(cluster.leader.tables.next_expiry(now), Some(now + 1));
    let left = cluster.call("Scan", json!({"TableName": "table"})).unwrap();
    let mut left: Vec<&str> = left["Items"]
        .as_array()
        .unwrap()
        .iter()
        .map(|item| item["pk"]["S"].as_str().unwrap())
        .collect();
    left.sort_unstable();
    assert_eq!(left, ["ancient", "far", "later", "later fraction", "none", "text"]);
    cluster.check();
    cluster.call("UpdateTimeToLive", specification(false)).unwrap();
    assert_eq!(cluster.leader.tables.next_expiry(now), None);
}

#[test]
fn what_terraform_asks_of_a_table_is_answered() {
    let mut cluster = Cluster::with_table("pk S");
    let named = json!({"TableName": "table"});
    let expiry = cluster.call("DescribeTimeToLive", named.clone()).unwrap();
    assert_eq!(expiry["TimeToLiveDescription"], json!({"TimeToLiveStatus": "DISABLED"}));
    let backups = cluster.call("DescribeContinuousBackups", named.clone()).unwrap();
    assert_eq!(backups["ContinuousBackupsDescription"]["ContinuousBackupsStatus"], "DISABLED");
    let arn = cluster.call("DescribeTable", named).unwrap()["Table"]["TableArn"].clone();
    let tags = json!([{"Key": "a", "Value": "1"}, {"Key": "b", "Value": "2"}]);
    let tagged = cluster.call("TagResource", json!({"ResourceArn": arn, "Tags": tags}));
    assert_eq!(tagged, Ok(Json::Null));
    cluster.call("UntagResource", json!({"ResourceArn": arn, "TagKeys": ["b"]})).unwrap();
    let tags = cluster.call("ListTagsOfResource", json!({"ResourceArn": arn})).unwrap();
    assert_eq!(tags, json!({"Tags": [{"Key": "a", "Value": "1"}]}));
    // The ARN is valid as a table name, too.
    assert!(cluster.call("DescribeTable", json!({"TableName": arn})).is_ok());
    assert_eq!(cluster.refuse("CreateBackup", json!({})).0, ErrorKind::UnknownOperation);
}

#[test]
fn deep_requests_are_refused_before_they_are_followed() {
    let mut cluster = Cluster::with_table("pk S");
    let nested =
        |levels: usize| (1..levels).fold(json!({"L": []}), |inner, _| json!({"L": [inner]}));
    cluster.call("PutItem", put(json!({"pk": "a", "l": nested(32)}))).unwrap();
    for levels in [33, 60] {
        cluster.refuse_invalid(
            "PutItem",
            put(json!({"pk": "a", "l": nested(levels)})),
            "Nesting Levels have exceeded",
        );
    }
    let deeper = with(
        update("SET l[0] = :l", Json::Null),
        json!({"ExpressionAttributeValues": {":l": nested(32)}}),
    );
    cluster.refuse_invalid("UpdateItem", deeper, "Nesting Levels have exceeded");
    let body = format!("{}{}", "[".repeat(200_000), "]".repeat(200_000));
    let error = cluster.parse("PutItem", &body, None).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Validation);
    // The length is checked before the syntax.
    let long = with(put(json!({"pk": "a"})), json!({"ConditionExpression": "(".repeat(4097)}));
    cluster.refuse_invalid(
        "PutItem",
        long,
        "Expression size has exceeded the maximum allowed size",
    );
}

#[test]
fn a_global_index_refuses_consistent_reads() {
    let mut cluster = with_indexes();
    let scan =
        |index: &str| json!({"TableName": "table", "IndexName": index, "ConsistentRead": true});
    cluster.refuse_invalid(
        "Scan",
        scan("global"),
        "Consistent reads are not supported on global secondary indexes",
    );
    assert!(cluster.call("Scan", scan("local")).is_ok());
    cluster.refuse_invalid(
        "Scan",
        scan("absent"),
        "The table does not have the specified index: absent",
    );
}

#[test]
fn a_failed_condition_returns_the_item_in_the_error() {
    let mut cluster = Cluster::with_table("pk S");
    cluster.call("PutItem", put(json!({"pk": "a", "owner": "me"}))).unwrap();
    let entries = cluster.entries;
    let condition = |expression: &str| json!({"ConditionExpression": expression, "ReturnValuesOnConditionCheckFailure": "ALL_OLD"});
    let item = attributes(json!({"pk": "a", "owner": "me"}));
    let lock = with(put(json!({"pk": "a"})), condition("attribute_not_exists(pk)"));
    let error = cluster.call("PutItem", lock.clone()).unwrap_err();
    let body: Json = serde_json::from_slice(&error.body()).unwrap();
    assert_eq!(body["Item"], item);
    let transaction = json!({"TransactItems": [{"Put": lock}]});
    let error = cluster.call("TransactWriteItems", transaction).unwrap_err();
    let body: Json = serde_json::from_slice(&error.body()).unwrap();
    assert_eq!(body["CancellationReasons"][0]["Item"], item);
    let absent = with(of_key(json!({"pk": "b"})), condition("attribute_exists(pk)"));
    let error = cluster.call("DeleteItem", absent).unwrap_err();
    assert_eq!(serde_json::from_slice::<Json>(&error.body()).unwrap().get("Item"), None);
    // The failed attempts to take the lock were answered by reads, and added no log entries.
    assert_eq!(cluster.entries, entries);
}
