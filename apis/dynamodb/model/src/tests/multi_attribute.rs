//! Tests global indexes whose partition key and sort key have several attributes.

use serde_json::{Value as Json, json};

use super::streams::put;
use super::{Cluster, attributes, table};

/// Values in ascending order. Some are prefixes of others, and some contain the byte that ends a joined value.
const TEXTS: [&str; 5] = ["\0", "a", "a\0", "a\0b", "ab"];

/// A table with an index. `schema` has one letter for each key attribute: H for HASH, R for RANGE.
fn create(schema: &str) -> Json {
    let mut create = table("table", "pk S");
    let mut keys = Vec::new();
    for (kind, name) in schema.chars().zip('a'..) {
        keys.push(
            json!({"AttributeName": name, "KeyType": if kind == 'H' { "HASH" } else { "RANGE" }}),
        );
        let definitions = create["AttributeDefinitions"].as_array_mut().unwrap();
        definitions.push(json!({"AttributeName": name, "AttributeType": "S"}));
    }
    create["GlobalSecondaryIndexes"] = json!([{"IndexName": "index", "KeySchema": keys, "Projection": {"ProjectionType": "KEYS_ONLY"}}]);
    create
}

fn filled() -> Cluster {
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", create("HHRR")).unwrap();
    for c in TEXTS {
        for d in TEXTS {
            put(
                &mut cluster,
                json!({"pk": format!("1{c}-{d}"), "a": "x", "b": "yz", "c": c, "d": d}),
            );
            put(
                &mut cluster,
                json!({"pk": format!("2{c}-{d}"), "a": "xy", "b": "z", "c": c, "d": d}),
            );
        }
    }
    put(&mut cluster, json!({"pk": "not indexed", "a": "x", "b": "yz", "c": "a"}));
    cluster.check();
    cluster
}

fn query(condition: &str, value: &str) -> Json {
    let condition = format!("a = :a AND b = :b AND {condition}");
    let mut values = attributes(json!({":a": "x", ":b": "yz", ":c": "a", ":v": value, ":w": "ab"}));
    values.as_object_mut().unwrap().retain(|name, _| condition.contains(name));
    json!({"TableName": "table", "IndexName": "index", "KeyConditionExpression": condition,
        "ExpressionAttributeValues": values, "Limit": 4})
}

/// The sort keys on all pages.
fn read(cluster: &mut Cluster, mut query: Json) -> Vec<[String; 2]> {
    let mut found = Vec::new();
    loop {
        let page = cluster.call("Query", query.clone()).unwrap();
        let keys =
            |item: &Json| ["c", "d"].map(|name| item[name]["S"].as_str().unwrap().to_owned());
        found.extend(page["Items"].as_array().unwrap().iter().map(keys));
        if page["LastEvaluatedKey"].is_null() {
            return found;
        }
        query["ExclusiveStartKey"] = page["LastEvaluatedKey"].clone();
    }
}

#[test]
fn queries_select_and_sort_attribute_by_attribute() {
    type Test = fn(&str, &str) -> bool;
    let tests: [(&str, Test); 7] = [
        ("_ = :v", |key, value| key == value),
        ("_ < :v", |key, value| key < value),
        ("_ <= :v", |key, value| key <= value),
        ("_ > :v", |key, value| key > value),
        ("_ >= :v", |key, value| key >= value),
        ("_ BETWEEN :v AND :w", |key, value| key >= value),
        ("begins_with(_, :v)", |key, value| key.starts_with(value)),
    ];
    let mut cluster = filled();
    let all = TEXTS.map(|c| TEXTS.map(|d| [c, d])).concat();
    for ((condition, test), value) in
        tests.into_iter().flat_map(|it| TEXTS.map(|value| (it, value)))
    {
        let on = |name: &str| {
            condition.replace("_ ", &format!("{name} ")).replace("_,", &format!("{name},"))
        };
        let expected: Vec<_> = all.iter().copied().filter(|[c, _]| test(c, value)).collect();
        assert_eq!(read(&mut cluster, query(&on("c"), value)), expected, "{condition} {value:?}");

        let mut backwards = query(&format!("c = :c AND {}", on("d")), value);
        backwards["ScanIndexForward"] = json!(false);
        let expected: Vec<_> =
            all.iter().rev().copied().filter(|[c, d]| *c == "a" && test(d, value)).collect();
        assert_eq!(read(&mut cluster, backwards), expected, "{condition} {value:?}");
    }
}

#[test]
fn invalid_conditions_and_items_are_refused() {
    let mut cluster = filled();
    cluster.refuse_invalid("Query", query("d = :v", "a"), "missed key schema element: c");
    cluster.refuse_invalid("Query", query("c > :c AND d = :v", "a"), "not supported");
    let item = attributes(json!({"pk": "a", "c": "x".repeat(600), "d": "x".repeat(600)}));
    cluster.refuse_invalid(
        "PutItem",
        json!({"TableName": "table", "Item": item}),
        "Aggregated size",
    );
}

#[test]
fn schemas_are_checked() {
    let mut cluster = Cluster::new();
    cluster.refuse_invalid("CreateTable", create("HRH"), "must precede");
    cluster.refuse_invalid("CreateTable", create("HRRRRR"), "at most 4");
    let request = create("HHHHRRRR");
    let created = &cluster.call("CreateTable", request.clone()).unwrap()["TableDescription"];
    assert_eq!(
        created["GlobalSecondaryIndexes"][0]["KeySchema"],
        request["GlobalSecondaryIndexes"][0]["KeySchema"]
    );
    cluster.check();
}
