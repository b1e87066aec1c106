//! Where the pages of a Query begin and end.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes, table};

const RANGE: &str = "does not match the range key predicate";
const OUTSIDE: &str = "outside query boundaries";
const INVALID: &str = "The provided exclusive start key is invalid";
const ONE_ROW: &str = "can return at most one row";

/// A table with the sort keys `a`, `aa`, `ab`, `abz`, `m` and `z`. An index has the same sort keys in the attribute
/// `r`.
fn letters() -> Cluster {
    let mut cluster = Cluster::new();
    let mut request = table("table", "pk S, sk S, r S");
    request["KeySchema"].as_array_mut().unwrap().truncate(2);
    request["LocalSecondaryIndexes"] = json!([{
        "IndexName": "index", "Projection": {"ProjectionType": "ALL"},
        "KeySchema": [
            {"AttributeName": "pk", "KeyType": "HASH"}, {"AttributeName": "r", "KeyType": "RANGE"}
        ]
    }]);
    cluster.call("CreateTable", request).unwrap();
    for letter in ["a", "aa", "ab", "abz", "m", "z"] {
        let item = attributes(json!({"pk": "p", "sk": letter, "r": letter}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    cluster
}

/// A Query for `pk = p` and a condition such as `>= m` or `BETWEEN a m`.
fn query(key: &str, condition: &str) -> Json {
    let mut words = condition.split(' ');
    let operator = words.next().unwrap();
    let low = words.next().unwrap_or_default();
    let mut values = json!({":p": "p", ":l": low});
    let condition = match operator {
        "" => {
            values.as_object_mut().unwrap().remove(":l");
            String::new()
        }
        "BETWEEN" => {
            values[":h"] = json!(words.next().unwrap());
            format!(" AND {key} BETWEEN :l AND :h")
        }
        "begins" => format!(" AND begins_with({key}, :l)"),
        operator => format!(" AND {key} {operator} :l"),
    };
    json!({
        "TableName": "table", "KeyConditionExpression": format!("pk = :p{condition}"),
        "ExpressionAttributeValues": attributes(values)
    })
}

#[test]
fn a_query_begins_where_an_item_behind_can_follow() {
    let mut cluster = letters();
    // Each case: the condition, the start key (partition and sort key), the direction, and the item count or error.
    for (condition, start, is_forward, expected) in [
        (">= m", "p m", true, Ok(1)),
        (">= m", "p a", true, Err(RANGE)),
        ("> m", "p m", true, Err(RANGE)),
        ("<= m", "p m", true, Err(RANGE)),
        ("<= m", "p m", false, Ok(4)),
        (">= m", "p m", false, Err(RANGE)),
        ("BETWEEN aa m", "p aa", true, Ok(3)),
        ("BETWEEN aa m", "p m", true, Err(RANGE)),
        ("BETWEEN aa m", "p aa", false, Err(RANGE)),
        ("= m", "p m", true, Err(INVALID)),
        ("= m", "p a", true, Err(RANGE)),
        ("begins ab", "p ab", true, Ok(1)),
        ("begins ab", "p ab", false, Err(OUTSIDE)),
        ("begins ab", "p m", true, Err(RANGE)),
        ("", "q m", true, Err(OUTSIDE)),
        (">= a", "q m", true, Err(ONE_ROW)),
        ("= m", "q m", true, Err(ONE_ROW)),
        ("begins a", "q ab", false, Err(ONE_ROW)),
        ("<= m", "q m", true, Err(RANGE)),
    ] {
        let (partition, sort) = start.split_once(' ').unwrap();
        let mut request = query("sk", condition);
        request["ExclusiveStartKey"] = attributes(json!({"pk": partition, "sk": sort}));
        request["ScanIndexForward"] = json!(is_forward);
        match expected {
            Ok(count) => {
                assert_eq!(cluster.call("Query", request).unwrap()["Count"], count, "{condition}");
            }
            Err(fault) => cluster.refuse_invalid("Query", request, fault),
        }
    }
    for start in [json!({"pk": "p"}), json!({"pk": "p", "sk": 1}), json!({"pk": "p", "x": "x"})] {
        let mut request = query("sk", "");
        request["ExclusiveStartKey"] = attributes(start);
        cluster.refuse_invalid("Query", request, "The provided starting key is invalid");
    }
}

/// For each condition, the pages together contain all matching items, and each `LastEvaluatedKey` is accepted as a
/// start key.
#[test]
fn pages_of_each_condition_fit_together() {
    let mut cluster = letters();
    let conditions = ["", "= m", "< m", "<= m", "> aa", ">= aa", "BETWEEN aa m", "begins a"];
    for (condition, count) in conditions.into_iter().zip([6, 1, 4, 5, 4, 5, 4, 4]) {
        for (key, is_forward, limit) in
            [("sk", true, 1), ("sk", false, 2), ("r", true, 2), ("r", false, 1)]
        {
            let mut request = query(key, condition);
            if key == "r" {
                request["IndexName"] = json!("index");
            }
            request["ScanIndexForward"] = json!(is_forward);
            request["Limit"] = json!(limit);
            let mut found = 0;
            loop {
                let page = cluster.call("Query", request.clone()).unwrap();
                found += page["Count"].as_u64().unwrap();
                if page["LastEvaluatedKey"].is_null() {
                    break;
                }
                request["ExclusiveStartKey"] = page["LastEvaluatedKey"].clone();
            }
            assert_eq!(found, count, "{key} {condition} {is_forward}");
        }
    }
}

#[test]
fn a_page_says_to_go_on_only_if_an_item_could_follow() {
    let mut cluster = letters();
    for (condition, limit, goes_on) in [
        ("= m", 1, false),
        ("BETWEEN a m", 5, false),
        ("BETWEEN a n", 5, true),
        ("<= m", 5, false),
        ("< n", 5, true),
        ("", 6, true),
    ] {
        let mut request = query("sk", condition);
        request["Limit"] = json!(limit);
        let page = cluster.call("Query", request).unwrap();
        assert_eq!(page["Count"], limit);
        assert_eq!(!page["LastEvaluatedKey"].is_null(), goes_on, "{condition}");
    }
    // If a table has no sort key, each partition has only one item.
    let mut cluster = Cluster::with_table("pk S");
    let item = attributes(json!({"pk": "p"}));
    cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    let mut request = query("sk", "");
    request["Limit"] = json!(1);
    let page = cluster.call("Query", request.clone()).unwrap();
    assert_eq!((&page["Count"], &page["LastEvaluatedKey"]), (&json!(1), &Json::Null));
    request["ExclusiveStartKey"] = item;
    cluster.refuse_invalid("Query", request, INVALID);
}

#[test]
fn pages_end_at_their_limit_even_if_the_filter_refuses_all() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    for sk in 0..4 {
        let item = attributes(json!({"pk": "a", "sk": sk, "even": sk % 2 == 0}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    let page = |limit: u64, start: Json| {
        json!({
            "TableName": "table", "KeyConditionExpression": "pk = :pk", "FilterExpression": "even = :e",
            "ExpressionAttributeValues": attributes(json!({":pk": "a", ":e": true})),
            "Limit": limit, "ExclusiveStartKey": start
        })
    };
    let first = cluster.call("Query", page(4, Json::Null)).unwrap();
    assert_eq!((&first["Count"], &first["ScannedCount"]), (&json!(2), &json!(4)));
    assert_eq!(first["LastEvaluatedKey"], attributes(json!({"pk": "a", "sk": 3})));
    let last = cluster.call("Query", page(4, first["LastEvaluatedKey"].clone())).unwrap();
    assert_eq!((&last["Count"], last.get("LastEvaluatedKey")), (&json!(0), None));
    // An empty page in the middle, after a key that has no item.
    let middle = cluster.call("Query", page(1, attributes(json!({"pk": "a", "sk": 0.5})))).unwrap();
    assert_eq!(middle["Items"], json!([]));
    assert_eq!(middle["LastEvaluatedKey"], attributes(json!({"pk": "a", "sk": 1})));
}

#[test]
fn key_conditions_must_fit_the_key() {
    let mut cluster = letters();
    let long = "x".repeat(1025);
    let ask = |condition: &str, values: Json| {
        json!({
            "TableName": "table", "KeyConditionExpression": condition,
            "ExpressionAttributeValues": attributes(values)
        })
    };
    for (condition, values, fault) in [
        ("pk > :a", json!({":a": "a"}), "Query key condition not supported"),
        ("pk > :a AND sk = :a", json!({":a": "a"}), "Query key condition not supported"),
        ("sk = :a", json!({":a": "a"}), "Query condition missed key schema element: pk"),
        ("pk = :a AND x = :a", json!({":a": "a"}), "Query condition missed key schema element: sk"),
        ("pk = :a", json!({":a": 1}), "Condition parameter type does not match schema type"),
        (
            "pk = :a AND sk = :a AND x = :a",
            json!({":a": "a"}),
            "The number of query conditions (3) exceeds the number of key attributes defined in the schema (2)",
        ),
        ("pk = :a AND sk > :l", json!({":a": "a", ":l": long}), "exceeded the size limit of 1024"),
    ] {
        cluster.refuse_invalid("Query", ask(condition, values), fault);
    }
}

#[test]
#[ignore = "slow"]
fn a_page_ends_early_where_its_filter_takes_long() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    let list = vec![json!({"N": "7"}); 100_000];
    for sk in 0..3 {
        let mut item = attributes(json!({"pk": "a", "sk": sk}));
        item["xs"] = json!({"L": list});
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    let filter = format!("xs[99999] IN (:n, {})", vec!["x"; 99].join(", "));
    let filter = vec![filter; 11].join(" AND ");
    let mut request = json!({
        "TableName": "table", "FilterExpression": filter, "Select": "COUNT",
        "ExpressionAttributeValues": attributes(json!({":n": 7}))
    });
    let mut pages = 0;
    let mut found = 0;
    loop {
        let page = cluster.call("Scan", request.clone()).unwrap();
        pages += 1;
        found += page["Count"].as_u64().unwrap();
        match page.get("LastEvaluatedKey") {
            Some(last) => request["ExclusiveStartKey"] = last.clone(),
            None => break,
        }
    }
    assert_eq!((pages, found), (4, 3));
}

#[test]
#[ignore = "slow"]
fn a_page_ends_early_where_its_projection_takes_long() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    for sk in 0..300 {
        let item = attributes(json!({"pk": "a", "sk": sk}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    let names: Vec<String> = (10_000..80_000).map(|number| number.to_string()).collect();
    let scan = json!({"TableName": "table", "AttributesToGet": names});
    let page = cluster.call("Scan", scan).unwrap();
    assert!(page["Count"].as_u64() < Some(300) && !page["LastEvaluatedKey"].is_null());
}

/// Regression: asking for an attribute that an index does not project silently omitted the attribute.
#[test]
fn attributes_that_an_index_does_not_project_are_refused() {
    let mut cluster = Cluster::new();
    let mut request = table("table", "pk S, sk S, r S");
    request["KeySchema"].as_array_mut().unwrap().truncate(2);
    let index = |name: &str, hash: &str, range: &str| {
        json!([{
            "IndexName": name, "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["c"]},
            "KeySchema": [
                {"AttributeName": hash, "KeyType": "HASH"}, {"AttributeName": range, "KeyType": "RANGE"}
            ]
        }])
    };
    request["LocalSecondaryIndexes"] = index("local", "pk", "r");
    request["GlobalSecondaryIndexes"] = index("global", "r", "sk");
    cluster.call("CreateTable", request).unwrap();
    let item = attributes(json!({"pk": "p", "sk": "s", "r": "p", "a": 1, "b": 2, "c": 3}));
    cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();

    let ask = |index: &str, more: &str, expression: &str| {
        let key = if index == "local" { "pk" } else { "r" };
        let mut request = json!({
            "TableName": "table", "IndexName": index, "KeyConditionExpression": format!("{key} = :p"),
            "ExpressionAttributeValues": {":p": {"S": "p"}}
        });
        request[more] = json!(expression);
        request
    };
    for index in ["local", "global"] {
        let fault = format!(
            "One or more parameter values were invalid: Secondary index {index} does not project one or more filter attributes: [a, b]"
        );
        let filter = "b.x = :p OR attribute_not_exists(a) OR c = :p OR b = :p";
        cluster.refuse_invalid("Query", ask(index, "FilterExpression", filter), &fault);
        let found = ask(index, "FilterExpression", "c <> :p");
        assert_eq!(cluster.call("Query", found).unwrap()["Count"], 1);
        let scan = json!({
            "TableName": "table", "IndexName": index, "FilterExpression": "attribute_exists(a)"
        });
        assert_eq!(cluster.call("Scan", scan).unwrap()["Count"], 0);
    }
    let fault = "One or more parameter values were invalid: Global secondary index global does not project [b, a]";
    cluster.refuse_invalid("Query", ask("global", "ProjectionExpression", "c, b, pk, a"), fault);
    let scan = json!({"TableName": "table", "IndexName": "global", "AttributesToGet": ["b", "a"]});
    cluster.refuse_invalid("Scan", scan, fault);
    let page = cluster.call("Query", ask("local", "ProjectionExpression", "a, c")).unwrap();
    assert_eq!(page["Items"], json!([attributes(json!({"a": 1, "c": 3}))]));
}
