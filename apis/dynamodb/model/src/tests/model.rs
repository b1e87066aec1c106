//! Random requests, compared with a model that keeps items in a plain map and searches them one by one.

use std::collections::BTreeMap;

use fastrand::Rng;
use serde_json::{Value as Json, json};

use super::{Cluster, attributes, random, table};
use crate::{Command, ErrorKind};

/// The non-key attributes of an item. `g` and `r` form the key of a global index. `r` is also the sort key of a local
/// index.
type Item = BTreeMap<&'static str, i64>;

/// Items by partition key and sort key.
type Model = BTreeMap<(i64, i64), Item>;

fn create() -> Cluster {
    let mut request = table("table", "pk N, sk N");
    let definitions = request["AttributeDefinitions"].as_array_mut().unwrap();
    for name in ["g", "r"] {
        definitions.push(json!({"AttributeName": name, "AttributeType": "N"}));
    }
    let index = |name: &str, hash: &str| {
        json!({
            "IndexName": name, "Projection": {"ProjectionType": "ALL"}, "KeySchema": [
                {"AttributeName": hash, "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}
            ]
        })
    };
    request["GlobalSecondaryIndexes"] = json!([index("global", "g")]);
    request["LocalSecondaryIndexes"] = json!([index("local", "pk")]);
    let mut cluster = Cluster::new();
    cluster.call("CreateTable", request).unwrap();
    cluster
}

fn to_json((pk, sk): (i64, i64), item: &Item) -> Json {
    let mut json = json!({"pk": pk, "sk": sk});
    item.iter().for_each(|(name, value)| json[*name] = json!(value));
    attributes(json)
}

fn any_item(random: &mut Rng) -> Item {
    let mut item = Item::new();
    for name in ["a", "g", "r"] {
        if random.u8(0..4) > 0 {
            item.insert(name, random.i64(-2..3));
        }
    }
    item
}

/// A condition on `a`: its expression, and a function that tells whether an item meets it.
type Test = (&'static str, fn(Option<i64>, i64) -> bool);

const CONDITIONS: [Test; 6] = [
    ("a = :c", |a, c| a == Some(c)),
    ("a <> :c", |a, c| a != Some(c)),
    ("a < :c OR attribute_not_exists(a)", |a, c| a.is_none_or(|a| a < c)),
    ("NOT a >= :c", |a, c| a.is_none_or(|a| a < c)),
    ("a BETWEEN :c AND :c OR a > :c", |a, c| a.is_some_and(|a| a >= c)),
    ("a IN (:c, :c) AND attribute_exists(a)", |a, c| a == Some(c)),
];

/// Applies a random write to `model`. Returns its verb, its request parameters, and whether its condition is met.
fn any_write(random: &mut Rng, model: &mut Model) -> (&'static str, Json, bool) {
    let key = (random.i64(0..3), random.i64(-4..4));
    let constant = random.i64(-2..3);
    let (condition, meets) = CONDITIONS[random.usize(..CONDITIONS.len())];
    let old = model.get(&key).cloned();
    let is_met = meets(old.as_ref().and_then(|item| item.get("a").copied()), constant);
    let mut request = json!({
        "TableName": "table", "ConditionExpression": condition,
        "ExpressionAttributeValues": {":c": {"N": constant.to_string()}}
    });
    let (verb, new) = match random.u8(0..4) {
        0 => {
            request["Key"] = to_json(key, &Item::new());
            ("Delete", None)
        }
        1 => {
            let item = any_item(random);
            request["Item"] = to_json(key, &item);
            ("Put", Some(item))
        }
        _ => {
            request["Key"] = to_json(key, &Item::new());
            let mut item = old.unwrap_or_default();
            let expression = match random.u8(0..3) {
                0 => {
                    *item.entry("a").or_default() += constant;
                    "ADD a :c"
                }
                1 => {
                    let before = item.get("r").copied().unwrap_or(constant);
                    item.insert("r", before - constant);
                    item.remove("g");
                    "SET r = if_not_exists(r, :c) - :c REMOVE g"
                }
                _ => {
                    item.insert("g", constant);
                    "SET g = :c"
                }
            };
            request["UpdateExpression"] = json!(expression);
            ("Update", Some(item))
        }
    };
    if is_met {
        match new {
            Some(item) => drop(model.insert(key, item)),
            None => drop(model.remove(&key)),
        }
    }
    (verb, request, is_met)
}

/// Reads all pages.
fn search(cluster: &mut Cluster, operation: &str, mut request: Json) -> Vec<Json> {
    let mut found = Vec::new();
    loop {
        let page = cluster.call(operation, request.clone()).unwrap();
        found.extend(page["Items"].as_array().unwrap().clone());
        match page.get("LastEvaluatedKey") {
            Some(key) => request["ExclusiveStartKey"] = key.clone(),
            None => return found,
        }
    }
}

/// A condition on the sort key of a Query: its expression, and a function that tells whether a key meets it.
type RangeTest = (&'static str, fn(i64, i64, i64) -> bool);

const RANGES: [RangeTest; 6] = [
    ("= :x", |key, x, _| key == x),
    ("< :x", |key, x, _| key < x),
    ("<= :x", |key, x, _| key <= x),
    ("> :x", |key, x, _| key > x),
    (">= :x", |key, x, _| key >= x),
    ("BETWEEN :x AND :y", |key, x, y| x <= key && key <= y),
];

fn compare_query(cluster: &mut Cluster, random: &mut Rng, model: &Model) {
    let (index, hash, range) =
        [(None, "pk", "sk"), (Some("local"), "pk", "r"), (Some("global"), "g", "r")]
            [random.usize(0..3)];
    let partition = random.i64(-2..3);
    let x = random.i64(-4..4);
    let y = x + random.i64(0..3);
    let (condition, passes) = RANGES[random.usize(..RANGES.len())];
    let is_forward = random.bool();
    let mut request = json!({
        "TableName": "table", "ScanIndexForward": is_forward, "Limit": random.u8(1..6),
        "KeyConditionExpression": format!("{hash} = :h AND {range} {condition}"),
        "ExpressionAttributeValues": attributes(json!({":h": partition, ":x": x}))
    });
    if condition.contains(":y") {
        request["ExpressionAttributeValues"][":y"] = json!({"N": y.to_string()});
    }
    if let Some(index) = index {
        request["IndexName"] = json!(index);
    }
    let found = search(cluster, "Query", request);
    let mut expected: Vec<(i64, Json)> = Vec::new();
    for (key, item) in model {
        let value = |name| match name {
            "pk" => Some(key.0),
            "sk" => Some(key.1),
            name => item.get(name).copied(),
        };
        if value(hash) == Some(partition)
            && let Some(at) = value(range)
            && passes(at, x, y)
        {
            expected.push((at, to_json(*key, item)));
        }
    }
    let number = |item: &Json| item[range]["N"].as_str().unwrap().parse::<i64>().unwrap();
    assert!(found.is_sorted_by_key(|item| if is_forward { number(item) } else { -number(item) }));
    let texts = |items: Vec<Json>| {
        let mut texts: Vec<String> = items.iter().map(Json::to_string).collect();
        texts.sort_unstable();
        texts
    };
    assert_eq!(texts(found), texts(expected.into_iter().map(|(_, item)| item).collect()));
}

#[test]
#[ignore = "slow"]
fn random_requests_do_what_the_model_does() {
    let mut random = random();
    let mut cluster = create();
    let mut model = Model::new();
    for round in 0..3000 {
        if random.u8(0..4) == 0 {
            // A transaction changes all or nothing.
            let mut after = model.clone();
            let mut actions = Vec::new();
            let mut are_met = Vec::new();
            let mut keys = Vec::new();
            for _ in 0..random.usize(1..4) {
                let mut next = after.clone();
                let (verb, request, is_met) = any_write(&mut random, &mut next);
                let key = request.get("Key").unwrap_or(&request["Item"]);
                let key = (key["pk"].clone(), key["sk"].clone());
                if !keys.contains(&key) {
                    keys.push(key);
                    after = next;
                    actions.push(json!({verb: request}));
                    are_met.push(is_met);
                }
            }
            let result = cluster.call("TransactWriteItems", json!({"TransactItems": actions}));
            if are_met.iter().all(|is_met| *is_met) {
                result.unwrap();
                model = after;
            } else {
                let reasons = result.unwrap_err().reasons;
                let is_met: Vec<bool> = reasons.iter().map(|it| it.code == "None").collect();
                assert_eq!(is_met, are_met);
            }
        } else {
            let (verb, request, is_met) = any_write(&mut random, &mut model);
            let result = cluster.call(&format!("{verb}Item"), request);
            let kind = result.err().map(|error| error.kind);
            assert_eq!(kind, (!is_met).then_some(ErrorKind::ConditionalCheckFailed));
        }
        compare_query(&mut cluster, &mut random, &model);
        if round % 500 == 0 {
            cluster.log(&[Command::work()]);
            cluster.check();
            let mut found = search(&mut cluster, "Scan", json!({"TableName": "table", "Limit": 7}));
            let mut expected: Vec<Json> =
                model.iter().map(|(key, item)| to_json(*key, item)).collect();
            found.sort_by_key(Json::to_string);
            expected.sort_by_key(Json::to_string);
            assert_eq!(found, expected);
        }
    }
    cluster.check();
}
