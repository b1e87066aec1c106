//! What responses report besides items: consumed capacity, item collections, and the names of tables.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes, table};

const ARN: &str = "arn:aws:dynamodb:us-east-1:000000000000:table/table";

/// A cluster with two tables: `table` has the local index `index`, which sorts by `r` and projects only keys; `another`
/// has no index.
fn cluster() -> Cluster {
    let mut cluster = Cluster::new();
    let mut request = table("table", "pk S, sk N, r N");
    request["KeySchema"].as_array_mut().unwrap().truncate(2);
    request["LocalSecondaryIndexes"] = json!([{
        "IndexName": "index", "Projection": {"ProjectionType": "KEYS_ONLY"},
        "KeySchema": [
            {"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}
        ]
    }]);
    cluster.call("CreateTable", request).unwrap();
    cluster.call("CreateTable", table("another", "pk S")).unwrap();
    cluster
}

fn put(table: &str, item: Json) -> Json {
    json!({"Put": {"TableName": table, "Item": attributes(item)}})
}

fn collection(pk: &str) -> Json {
    json!({"ItemCollectionKey": {"pk": {"S": pk}}, "SizeEstimateRangeGB": [0.0, 1.0]})
}

#[test]
fn batches_and_transactions_report_the_item_collections_that_they_change() {
    let mut cluster = cluster();
    let item = |pk: &str, sk: u64| json!({"pk": pk, "sk": sk});
    let check = json!({"ConditionCheck": {
        "TableName": "table", "Key": attributes(item("c", 1)),
        "ConditionExpression": "attribute_not_exists(pk)"
    }});
    let transaction = json!([
        put("table", item("a", 1)),
        put("another", json!({"pk": "a"})),
        put("table", item("b", 1)),
        put("table", item("a", 2)),
        check
    ]);
    let transaction = json!({"TransactItems": transaction, "ReturnItemCollectionMetrics": "SIZE"});
    let response = cluster.call("TransactWriteItems", transaction).unwrap();
    let expected = json!({"table": [collection("a"), collection("b")]});
    assert_eq!(response["ItemCollectionMetrics"], expected);

    let put = |item| json!({"PutRequest": {"Item": attributes(item)}});
    let mut batch = json!({"RequestItems": {
        "another": [put(json!({"pk": "a"}))],
        "table": [put(item("a", 1)), {"DeleteRequest": {"Key": attributes(item("b", 1))}}]
    }});
    let response = cluster.call("BatchWriteItem", batch.clone()).unwrap();
    assert_eq!(response["ItemCollectionMetrics"], Json::Null);
    batch["ReturnItemCollectionMetrics"] = json!("SIZE");
    let response = cluster.call("BatchWriteItem", batch).unwrap();
    assert_eq!(response["ItemCollectionMetrics"], expected);
}

#[test]
fn a_transaction_reports_capacity_in_the_order_of_its_actions() {
    let mut cluster = cluster();
    let actions =
        json!([put("table", json!({"pk": "a", "sk": 1})), put("another", json!({"pk": "a"}))]);
    let request = json!({"TransactItems": actions, "ReturnConsumedCapacity": "TOTAL"});
    let response = cluster.call("TransactWriteItems", request).unwrap();
    let units =
        |table: &str| json!({"TableName": table, "CapacityUnits": 2.0, "WriteCapacityUnits": 2.0});
    assert_eq!(response["ConsumedCapacity"], json!([units("table"), units("another")]));
}

/// The response to a repeated transaction must report capacity, too. Programs read the first element of
/// `ConsumedCapacity` without knowing that their SDK had to repeat the request.
#[test]
fn a_repeated_transaction_reports_what_it_reads() {
    let mut cluster = cluster();
    let actions = json!([
        put("another", json!({"pk": "a", "text": "x".repeat(5000)})),
        put("another", json!({"pk": "b"}))
    ]);
    let request = json!({
        "TransactItems": actions, "ReturnConsumedCapacity": "TOTAL", "ClientRequestToken": "token"
    });
    let response = cluster.call("TransactWriteItems", request.clone()).unwrap();
    assert_eq!(response["ConsumedCapacity"][0]["WriteCapacityUnits"], 12.0);
    let response = cluster.call("TransactWriteItems", request).unwrap();
    let expected =
        json!([{"TableName": "another", "CapacityUnits": 6.0, "ReadCapacityUnits": 6.0}]);
    assert_eq!(response["ConsumedCapacity"], expected);
}

#[test]
fn each_item_that_a_local_index_fetches_from_the_table_costs_whole_units() {
    let mut cluster = cluster();
    for sk in 0..4 {
        let item = attributes(json!({"pk": "a", "sk": sk, "r": sk, "text": "x".repeat(300)}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    let mut units = |select: &str, is_consistent: bool| {
        let request = json!({
            "TableName": "table", "IndexName": "index", "KeyConditionExpression": "pk = :p",
            "ExpressionAttributeValues": {":p": {"S": "a"}}, "Select": select,
            "ConsistentRead": is_consistent, "ReturnConsumedCapacity": "INDEXES"
        });
        let consumed = cluster.call("Query", request).unwrap()["ConsumedCapacity"].take();
        let index = &consumed["LocalSecondaryIndexes"]["index"]["CapacityUnits"];
        [consumed["Table"]["CapacityUnits"].as_f64(), index.as_f64()].map(Option::unwrap)
    };
    assert_eq!(units("ALL_PROJECTED_ATTRIBUTES", true), [0.0, 1.0]);
    assert_eq!(units("ALL_ATTRIBUTES", true), [4.0, 1.0]);
    assert_eq!(units("ALL_ATTRIBUTES", false), [2.0, 0.5]);
}

#[test]
fn responses_name_a_table_by_its_arn_if_the_request_does() {
    let mut cluster = cluster();
    let key = attributes(json!({"pk": "a", "sk": 1}));
    let consumed = |response: &Json| response["ConsumedCapacity"].clone();
    let put = json!({"TableName": ARN, "Item": key, "ReturnConsumedCapacity": "TOTAL"});
    let response = cluster.call("PutItem", put.clone()).unwrap();
    assert_eq!(consumed(&response)["TableName"], ARN);
    let get = json!({"TableName": ARN, "Key": key, "ReturnConsumedCapacity": "TOTAL"});
    assert_eq!(consumed(&cluster.call("GetItem", get).unwrap())["TableName"], ARN);
    let scan = json!({"TableName": ARN, "ReturnConsumedCapacity": "TOTAL"});
    assert_eq!(consumed(&cluster.call("Scan", scan).unwrap())["TableName"], ARN);

    let batch = json!({"RequestItems": {ARN: {"Keys": [key]}}, "ReturnConsumedCapacity": "TOTAL"});
    let response = cluster.call("BatchGetItem", batch).unwrap();
    assert_eq!(response["Responses"], json!({ARN: [key]}));
    assert_eq!(consumed(&response)[0]["TableName"], ARN);
    let batch = json!({
        "RequestItems": {ARN: [{"PutRequest": {"Item": key}}]}, "ReturnItemCollectionMetrics": "SIZE"
    });
    let response = cluster.call("BatchWriteItem", batch).unwrap();
    assert_eq!(response["ItemCollectionMetrics"], json!({ARN: [collection("a")]}));

    // Permissions are checked for the table's name, not for its ARN.
    let request = cluster.parse("PutItem", &put.to_string(), None).unwrap();
    assert_eq!(request.accesses()[0].table.as_deref(), Some("table"));
}

#[test]
fn required_parameters_and_lists_without_members_are_refused() {
    let mut cluster = cluster();
    let key = attributes(json!({"pk": "a"}));
    let of_key = json!({"TableName": "another", "Key": key});
    let update = json!({"TransactItems": [{"Update": of_key}]});
    cluster.refuse_invalid("TransactWriteItems", update, "null at 'updateExpression'");
    let longer = "Member must have length greater than or equal to 1";
    let put =
        json!({"TransactItems": [put("another", json!({"pk": "a"}))], "ClientRequestToken": ""});
    cluster.refuse_invalid("TransactWriteItems", put, longer);
    let get = json!({"TableName": "another", "Key": key, "AttributesToGet": []});
    cluster.refuse_invalid("GetItem", get, longer);
    let scan = json!({"TableName": "another", "AttributesToGet": []});
    cluster.refuse_invalid("Scan", scan, longer);
}
