//! Tests how much a request may read and return, and how reads are divided into steps.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes};
use crate::{Command, Read, Request};

/// Puts items of about `len` bytes, whose keys are the numbers of `range`.
fn fill(cluster: &mut Cluster, range: std::ops::Range<u32>, len: usize) {
    let filler = "x".repeat(len);
    for pk in range {
        let item = attributes(json!({"pk": pk.to_string(), "filler": filler}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
}

fn keys(range: std::ops::Range<u32>) -> Vec<Json> {
    range.map(|pk| attributes(json!({"pk": pk.to_string()}))).collect()
}

fn read(cluster: &Cluster, operation: &str, body: &Json) -> Read {
    match cluster.parse(operation, &body.to_string(), None) {
        Ok(Request::Read(read)) => read,
        other => panic!("{operation} is no read: {other:?}"),
    }
}

/// The number of steps in which the items of a read are copied. Each step copies at most about 1 MB.
fn count_parts(cluster: &Cluster, read: &Read) -> usize {
    let mut parts = 1;
    let mut before = 0;
    let mut page = read.select(&cluster.leader.tables).unwrap();
    while !page.is_complete() {
        assert!(page.work() < before + (3 << 19));
        before = page.work();
        read.select_more(&cluster.leader.tables, &mut page).unwrap();
        parts += 1;
    }
    parts
}

/// Regression: a short request returned 100 items of any size, all read at once.
#[test]
fn a_batch_returns_16_mb_and_says_what_is_left() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..45, 400_000);
    let request = json!({"RequestItems": {"table": {
        "Keys": keys(0..45), "ProjectionExpression": "#pk", "ExpressionAttributeNames": {"#pk": "pk"}
    }}});
    assert_eq!(count_parts(&cluster, &read(&cluster, "BatchGetItem", &request)), 14);
    let first = cluster.call("BatchGetItem", request).unwrap();
    assert_eq!(first["Responses"]["table"], json!(keys(0..41)));
    assert_eq!(first["UnprocessedKeys"]["table"]["Keys"], json!(keys(41..45)));
    let rest = json!({"RequestItems": first["UnprocessedKeys"]});
    let rest = cluster.call("BatchGetItem", rest).unwrap();
    let expected = json!({"Responses": {"table": keys(41..45)}, "UnprocessedKeys": {}});
    assert_eq!(rest, expected);
}

/// Regression: the size of responses was unbounded, because some numbers take 3 bytes in an item but 135 bytes in JSON.
#[test]
#[ignore = "slow"]
fn responses_are_bounded_as_json() {
    let mut cluster = Cluster::with_table("pk S");
    for pk in 0..3 {
        let mut item = attributes(json!({"pk": pk.to_string()}));
        item["list"] = json!({"L": vec![json!({"N": "1E125"}); 125_000]});
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
    let batch =
        read(&cluster, "BatchGetItem", &json!({"RequestItems": {"table": {"Keys": keys(0..3)}}}));
    let body = batch.answer(&cluster.leader.tables).unwrap();
    assert!(body.len() < 33 << 20, "{}", body.len());
    let rest = br#""UnprocessedKeys":{"table":{"Keys":[{"pk":{"S":"1"}},{"pk":{"S":"2"}}]}}}"#;
    assert!(body.ends_with(rest), "{}", body[body.len() - 100..].escape_ascii());
    let get = |pk: &Json| json!({"Get": {"TableName": "table", "Key": pk}});
    let gets: Vec<Json> = keys(0..3).iter().map(get).collect();
    let request = json!({"TransactItems": gets});
    cluster.refuse_invalid("TransactGetItems", request, "exceeding the 4MB limit");
    let scan = read(&cluster, "Scan", &json!({"TableName": "table"}));
    let body = scan.answer(&cluster.leader.tables).unwrap();
    let count = br#"{"Count":2,"ScannedCount":2,"#;
    let key = br#""LastEvaluatedKey":{"#;
    assert!(body.starts_with(count) && memchr::memmem::find(&body, key).is_some());
}

#[test]
fn a_transaction_reads_at_most_4_mb() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..14, 300_000);
    let get = |pk: &Json| json!({"Get": {"TableName": "table", "Key": pk}});
    let request = |count| {
        let gets: Vec<Json> = keys(0..count).iter().map(get).collect();
        json!({"TransactItems": gets})
    };
    cluster.call("TransactGetItems", request(13)).unwrap();
    cluster.refuse_invalid("TransactGetItems", request(14), "exceeding the 4MB limit");
}

/// Regression: the size limit for values applied to each action separately, instead of to the whole transaction.
#[test]
fn the_actions_of_a_transaction_share_the_limit_for_repeated_values() {
    let mut cluster = Cluster::with_table("pk S");
    let check = |pk: &Json| {
        let condition = format!("NOT a IN ({})", vec![":v"; 100].join(","));
        json!({"ConditionCheck": {
            "TableName": "table", "Key": pk, "ConditionExpression": condition,
            "ExpressionAttributeValues": {":v": {"S": "x".repeat(50_000)}}
        }})
    };
    let request = |count| {
        let checks: Vec<Json> = keys(0..count).iter().map(check).collect();
        json!({"TransactItems": checks})
    };
    cluster.call("TransactWriteItems", request(3)).unwrap();
    cluster.refuse_invalid("TransactWriteItems", request(4), "exceed 16 MB, counting each use");
}

/// Regression: all writes waited ten seconds while the conditions of one transaction were evaluated.
#[test]
#[ignore = "slow"]
fn the_conditions_of_a_transaction_search_at_most_1_gb() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..28, 400_000);
    let check = |pk: &Json, count| {
        let condition = vec!["size(filler) = :n"; count].join(" AND ");
        json!({"ConditionCheck": {
            "TableName": "table", "Key": pk, "ConditionExpression": condition,
            "ExpressionAttributeValues": {":n": {"N": "400000"}}
        }})
    };
    let request = |count| {
        let checks: Vec<Json> = keys(0..28).iter().map(|pk| check(pk, count)).collect();
        json!({"TransactItems": checks})
    };
    cluster.call("TransactWriteItems", request(2)).unwrap();
    cluster.refuse_invalid("TransactWriteItems", request(99), "search more than 1 GB");
}

/// Regression: a 2 KB request spent a second copying an item hundreds of times before its result was refused.
#[test]
fn an_update_ends_once_its_result_is_too_large() {
    let mut cluster = Cluster::with_table("pk S");
    let filler = json!({"L": [{"S": "x".repeat(390_000)}]});
    let item = json!({"pk": {"S": "0"}, "filler": filler});
    cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    let copies: Vec<String> = (0..100).map(|at| format!("a{at} = filler")).collect();
    let copies = copies.join(", ");
    let nest = |term, _| format!("list_append(if_not_exists(c, {term}), filler)");
    let nested = (0..50).fold("filler".to_owned(), nest);
    // The update fails before it evaluates `b = absent`.
    for expression in [format!("SET {copies}, b = absent"), format!("SET a = {nested}, b = absent")]
    {
        let update = json!({
            "TableName": "table", "Key": {"pk": {"S": "0"}}, "UpdateExpression": expression
        });
        cluster.refuse_invalid("UpdateItem", update, "Item size to update has exceeded");
    }
}

/// Regression: to estimate how many bytes a command's conditions search, all items that the command writes were
/// needlessly decoded.
#[test]
fn estimates_ignore_what_is_written() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..2, 1000);
    let searched = |command: &[u8]| cluster.leader.tables.searched_bytes(command);
    let item = |pk: &str| attributes(json!({"pk": pk, "text": "written"}));
    let put = |pk| {
        json!({
            "TableName": "table", "Item": item(pk), "ConditionExpression": "attribute_exists(filler)"
        })
    };
    let one = cluster.command("PutItem", &put("0")).encode();
    let both = json!({"TransactItems": [{"Put": put("0")}, {"Put": put("1")}]});
    let both = cluster.command("TransactWriteItems", &both).encode();
    assert!(searched(&one) > 1000);
    assert_eq!(searched(&both), 2 * searched(&one));
    for command in [one, both] {
        let mut damaged = command.clone();
        let text = memchr::memmem::find(&command, b"written").unwrap();
        damaged[text] = 0xFF;
        assert!(Command::decode(&damaged).is_none());
        assert_eq!(searched(&damaged), searched(&command));
    }
    let batch = json!({"RequestItems": {"table": [{"PutRequest": {"Item": item("0")}}]}});
    assert_eq!(searched(&cluster.command("BatchWriteItem", &batch).encode()), 0);
}

/// Regression: a page ended after 10,000 items, however small they were.
#[test]
fn a_page_has_all_items_that_fit() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    for batch in 0..102 {
        let put = |n: u32| {
            let item = attributes(json!({"pk": "p", "sk": 100 * batch + n}));
            json!({"Put": {"TableName": "table", "Item": item}})
        };
        let puts: Vec<Json> = (0..100).map(put).collect();
        cluster.call("TransactWriteItems", json!({"TransactItems": puts})).unwrap();
    }
    let counted = json!({"Count": 10_200, "ScannedCount": 10_200});
    let scan = json!({"TableName": "table", "Select": "COUNT"});
    assert_eq!(count_parts(&cluster, &read(&cluster, "Scan", &scan)), 21);
    assert_eq!(cluster.call("Scan", scan).unwrap(), counted);
    for is_forward in [true, false] {
        let query = json!({
            "TableName": "table", "KeyConditionExpression": "pk = :p", "ScanIndexForward": is_forward,
            "ExpressionAttributeValues": {":p": {"S": "p"}}
        });
        let page = cluster.call("Query", query).unwrap();
        assert_eq!((&page["Count"], page.get("LastEvaluatedKey")), (&json!(10_200), None));
        let numbers = page["Items"].as_array().unwrap().iter().map(|item| &item["sk"]["N"]);
        let mut expected: Vec<Json> = (0..10_200).map(|n| json!(n.to_string())).collect();
        if !is_forward {
            expected.reverse();
        }
        assert!(numbers.eq(&expected));
    }
}

/// Regression: a page copied whole items, but counted only the projected attributes towards its size limit.
#[test]
fn a_page_of_an_index_copies_only_what_it_projects() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..10, 400_000);
    let create = json!({
        "IndexName": "keys", "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
        "Projection": {"ProjectionType": "KEYS_ONLY"}
    });
    let update = json!({
        "TableName": "table", "GlobalSecondaryIndexUpdates": [{"Create": create}],
        "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}]
    });
    cluster.call("UpdateTable", update).unwrap();
    let scan = json!({"TableName": "table", "IndexName": "keys"});
    let page = read(&cluster, "Scan", &scan).select(&cluster.leader.tables).unwrap();
    assert!(page.is_complete() && page.work() < 1000, "{}", page.work());
    assert_eq!(cluster.call("Scan", scan).unwrap()["Count"], 10);
}

#[test]
fn a_table_that_is_replaced_while_it_is_read_is_not_mixed_with_the_new_one() {
    let mut cluster = Cluster::with_table("pk S");
    fill(&mut cluster, 0..4, 400_000);
    let batch = json!({"RequestItems": {"table": {"Keys": keys(0..4)}}});
    let batch = read(&cluster, "BatchGetItem", &batch);
    let mut page = batch.select(&cluster.leader.tables).unwrap();
    assert!(!page.is_complete());
    cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    cluster.call("CreateTable", super::table("table", "pk S")).unwrap();
    let error = batch.select_more(&cluster.leader.tables, &mut page).unwrap_err();
    assert_eq!(error.kind, crate::ErrorKind::ResourceNotFound);
}
