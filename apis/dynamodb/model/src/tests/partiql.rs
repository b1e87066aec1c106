//! Tests PartiQL statements, alone and in batches and transactions. The cluster is at feature level 2.

use serde_json::{Value as Json, json};

use super::streams::put;
use super::{Cluster, attributes, random, table};
use crate::{Access, ErrorKind, Request, WrittenItem};

const ONE: &str = "WHERE pk = 'a' AND sk = 1";

/// A table with the partitions `a` to `c`, the sort keys 1 to 4, and an index on `g`, which is `sk` modulo 2.
fn filled() -> Cluster {
    let mut cluster = Cluster::new();
    let mut create = table("table", "pk S, sk N");
    create["AttributeDefinitions"]
        .as_array_mut()
        .unwrap()
        .push(json!({"AttributeName": "g", "AttributeType": "N"}));
    create["GlobalSecondaryIndexes"] = json!([{"IndexName": "by-g", "KeySchema": table("", "g N, pk S")["KeySchema"],
        "Projection": {"ProjectionType": "KEYS_ONLY"}}]);
    cluster.call("CreateTable", create).unwrap();
    for pk in ["a", "b", "c"] {
        (1..=4).for_each(|sk| put(&mut cluster, json!({"pk": pk, "sk": sk, "g": sk % 2, "n": sk})));
    }
    cluster
}

fn statement(text: &str) -> Json {
    json!({"Statement": text})
}

fn statements(parameter: &str, texts: &[&str]) -> Json {
    json!({parameter: texts.iter().map(|text| statement(text)).collect::<Vec<_>>()})
}

fn run(cluster: &mut Cluster, text: &str) -> Json {
    cluster.call("ExecuteStatement", statement(text)).expect(text)["Items"].clone()
}

/// The keys on all pages of a SELECT, such as `a1 a2`.
fn keys(cluster: &mut Cluster, from: &str, limit: usize) -> String {
    let mut request = json!({"Statement": format!("SELECT * FROM {from}"), "Limit": limit});
    let mut keys = Vec::new();
    loop {
        let page = cluster.call("ExecuteStatement", request.clone()).expect(from);
        let items = page["Items"].as_array().unwrap();
        assert!(items.len() <= limit);
        keys.extend(
            items
                .iter()
                .map(|it| [&it["pk"]["S"], &it["sk"]["N"]].map(|it| it.as_str().unwrap()).concat()),
        );
        if page["NextToken"].is_null() {
            return keys.join(" ");
        }
        request["NextToken"] = page["NextToken"].clone();
    }
}

#[test]
fn selects_return_the_same_items_with_any_limit() {
    let mut cluster = filled();
    for (from, expected) in [
        ("table WHERE pk = 'a' ORDER BY sk DESC", "a4 a3 a2 a1"),
        ("table /* x */ where 2 < sk and \"pk\" = 'b'; -- y", "b3 b4"),
        ("table WHERE pk IN ['a', 'c', 'x', 'a'] AND sk BETWEEN 2 AND .3e1", "a2 a3 c2 c3"),
        ("table WHERE pk IN ('a', 'b') AND sk IN [1, 4] ORDER BY pk DESC, sk ASC", "b1 b4 a1 a4"),
        ("table WHERE (pk = 'a' AND sk = 4) OR (pk = 'b' AND sk = 1)", "a4 b1"),
        ("table WHERE n = 2 AND begins_with(pk, 'c') AND x IS MISSING AND size(pk) = 1", "c2"),
        (
            "table WHERE pk = 'a' AND n != 1 AND n NOT IN [2] AND n IS NOT NULL AND attribute_exists(x) = false",
            "a3 a4",
        ),
        ("table.\"by-g\" WHERE g = 1 AND pk > 'a'", "b1 b3 c1 c3"),
        (
            "table.\"by-g\" WHERE g IN [0, 1] AND begins_with(pk, 'c') ORDER BY g DESC, pk DESC",
            "c3 c1 c4 c2",
        ),
        ("table.\"by-g\" WHERE n = 1", ""),
    ] {
        for limit in [1, 2, 3, 100] {
            assert_eq!(keys(&mut cluster, from, limit), expected, "{from} with limit {limit}");
        }
    }
}

fn random_condition(random: &mut fastrand::Rng, depth: usize) -> String {
    let (low, high) = (random.u8(0..4), random.u8(3..6));
    match random.u8(..if depth == 0 { 4 } else { 8 }) {
        0 => format!("pk = '{}'", random.char('a'..='d')),
        1 => format!("sk {} {low}", ["=", "<>", "<", "<=", ">", ">="][random.usize(..6)]),
        2 => format!("sk BETWEEN {low} AND {high}"),
        3 => format!("sk IN [{high}, {low}]"),
        4 => format!("NOT {}", random_condition(random, depth - 1)),
        choice => {
            let operator = if choice == 5 { "OR" } else { "AND" };
            let first = random_condition(random, depth - 1);
            format!("({first} {operator} {})", random_condition(random, depth - 1))
        }
    }
}

#[test]
fn planned_reads_find_the_same_items_as_scans() {
    let mut random = random();
    let mut cluster = filled();
    for _ in 0..300 {
        let condition = format!("pk IN ['a', 'b'] AND {}", random_condition(&mut random, 3));
        let planned = keys(&mut cluster, &format!("table WHERE {condition}"), random.usize(1..6));
        // The double negation hides the keys from the planner.
        let scanned = keys(&mut cluster, &format!("table WHERE NOT NOT ({condition})"), 100);
        let mut scanned: Vec<&str> = scanned.split(' ').collect();
        scanned.sort_unstable();
        assert_eq!(planned, scanned.join(" "), "{condition}");
    }
}

#[test]
fn large_items_end_a_page_across_partitions() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    for pk in ["a", "b", "c", "d"] {
        put(&mut cluster, json!({"pk": pk, "sk": 1, "text": "x".repeat(390_000)}));
    }
    let from = "table WHERE pk IN ['a', 'b', 'c', 'd']";
    let page = run(&mut cluster, &format!("SELECT pk FROM {from}"));
    assert_eq!(page.as_array().unwrap().len(), 3);
    assert_eq!(keys(&mut cluster, from, 100), "a1 b1 c1 d1");
}

#[test]
fn damaged_statements_never_panic_or_produce_damaged_commands() {
    let mut random = random();
    let mut cluster = filled();
    let valid = [
        "SELECT a . b , c [ 0 ] FROM table WHERE pk IN [ 'a' , '' ] AND sk BETWEEN - 1 AND 2e1 ORDER BY pk DESC",
        "INSERT INTO table VALUE { 'pk' : 'é' , 'sk' : 1. , 'v' : [ << 1 >> , { } , NULL ] }",
        "UPDATE table SET v = list_append ( [ ] , [ 1 ] ) , n = n + 1 REMOVE \"é\" WHERE pk = 'a' AND sk = 1",
    ];
    let words: Vec<&str> =
        valid.iter().flat_map(|text| text.split(' ')).chain(["", "'", "/*", "é"]).collect();
    for _ in 0..3000 {
        let mut text: Vec<&str> = valid[random.usize(..valid.len())].split(' ').collect();
        let at = random.usize(..text.len());
        text[at] = words[random.usize(..words.len())];
        cluster.call("ExecuteStatement", statement(&text.join(" "))).ok();
    }
    cluster.check();
}

#[test]
fn a_token_continues_only_its_own_statement() {
    let mut cluster = filled();
    let mut request = json!({"Statement": "SELECT * FROM table WHERE pk = ? AND sk > 2", "Parameters": [{"S": "a"}], "Limit": 1});
    let page = cluster.call("ExecuteStatement", request.clone()).unwrap();
    assert_eq!(page["Items"][0]["sk"]["N"], "3", "only the range of the key is read");
    request["NextToken"] = page["NextToken"].clone();
    request["Parameters"][0]["S"] = json!("b");
    cluster.refuse_invalid("ExecuteStatement", request.clone(), "does not match");
    request["NextToken"] = json!("!");
    cluster.refuse_invalid("ExecuteStatement", request, "Invalid NextToken");
}

#[test]
fn items_are_inserted_updated_and_deleted() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    let insert = "INSERT INTO table VALUE {'sk': 1, 'pk': 'a', 'm': {'l': [true, null, -1.50], 't': 'it''s'}, 's': <<2, 1>>, 'n': 1}";
    assert_eq!(run(&mut cluster, insert), json!([]));
    assert_eq!(cluster.refuse("ExecuteStatement", statement(insert)).0, ErrorKind::DuplicateItem);
    let selected = run(&mut cluster, "SELECT m.l[2], m['t'], absent FROM table");
    assert_eq!(selected, json!([attributes(json!({"l[2]": -1.5, "t": "it's"}))]));

    let update = format!(
        "UPDATE table SET n = n - 3, l = list_append(if_not_exists(l, []), [1]) SET s = set_add(s, <<3>>) REMOVE m {ONE} AND n = 1 RETURNING MODIFIED NEW *"
    );
    let modified =
        json!([{"n": {"N": "-2"}, "l": {"L": [{"N": "1"}]}, "s": {"NS": ["1", "2", "3"]}}]);
    assert_eq!(run(&mut cluster, &update), modified);
    let delete = format!("DELETE FROM table {ONE} AND n = 1");
    for refused in [&update, &delete, "UPDATE table SET n = 1 WHERE pk = 'a' AND sk = 2"] {
        assert_eq!(
            cluster.refuse("ExecuteStatement", statement(refused)).0,
            ErrorKind::ConditionalCheckFailed
        );
    }
    run(&mut cluster, &format!("FROM table {ONE} SET s = set_delete(s, <<1, 2, 3>>) REMOVE l"));
    cluster.check();
    let deleted = run(&mut cluster, &format!("DELETE FROM table {ONE} RETURNING ALL OLD *"));
    assert_eq!(deleted, json!([attributes(json!({"pk": "a", "sk": 1, "n": -2}))]));
    assert_eq!(run(&mut cluster, &delete), json!([]));
}

#[test]
fn invalid_and_oversized_statements_are_refused() {
    let mut cluster = filled();
    let filter = |condition: String| format!("SELECT * FROM table WHERE {condition}");
    let nested = |levels| format!("{}1{}", "[".repeat(levels), "]".repeat(levels));
    let insert =
        |value: &str| format!("INSERT INTO table VALUE {{'pk': 'x', 'sk': 1, 'v': {value}}}");
    for (text, core) in [
        ("SLECT * FROM table".to_owned(), "Expected data manipulation"),
        ("DELETE FROM table t".to_owned(), "Aliasing"),
        ("DELETE FROM table WHERE pk = 'a'".to_owned(), "mandatory equality"),
        (format!("DELETE FROM table {ONE} OR n = 1"), "mandatory equality"),
        (format!("DELETE FROM table {ONE} x"), "Unexpected token"),
        (format!("DELETE FROM table.\"by-g\" {ONE}"), "on an index"),
        (format!("DELETE FROM table {ONE} RETURNING ALL NEW *"), "Only RETURNING ALL OLD"),
        (format!("UPDATE table SET sk = 2 {ONE}"), "part of the key"),
        (format!("EXISTS(SELECT * FROM table {ONE})"), "only be used in ExecuteTransaction"),
        ("SELECT n FROM table.\"by-g\"".to_owned(), "does not project"),
        ("SELECT * FROM table ORDER BY sk".to_owned(), "Must have WHERE"),
        (filter("pk = 'a' ORDER BY n".to_owned()), "part of the primary key"),
        (filter("pk IN ['a', 'b'] ORDER BY sk".to_owned()), "hash key first"),
        (filter("pk = ?".to_owned()), "Number of parameters"),
        (filter("pk = 1".to_owned()), "data type"),
        (filter("pk = 'a".to_owned()), "well formed"),
        (filter(format!("pk = '{}'", "x".repeat(8192))), "less than or equal to 8192"),
        (filter("(".repeat(8000)), "levels deep"),
        (filter("NOT ".repeat(2000)), "levels deep"),
        (filter(["n = 1"; 200].join(" OR ")), "300 operators"),
        (insert(&nested(4000)), "levels deep"),
        (insert(&nested(32)), "Nesting"),
        (insert("<<1, 'a'>>"), "A bag must"),
        (insert("<<1, 1.0>>"), "duplicates"),
        (insert("1, 'v': 2"), "Duplicate attribute"),
    ] {
        cluster.refuse_invalid("ExecuteStatement", statement(&text), core);
    }
    // The deepest statements that are accepted become commands that all members can decode.
    run(&mut cluster, &insert(&nested(31)));
    let condition =
        format!("{}n <> {}{}", "(n = 0 OR n = 1 AND ".repeat(33), nested(31), ")".repeat(33));
    run(&mut cluster, &format!("DELETE FROM table {ONE} AND {condition}"));
    cluster.check();
}

#[test]
fn statements_of_a_batch_fail_independently_and_are_executed_once() {
    let mut cluster = filled();
    let add = format!("UPDATE table SET n = n + 1 {ONE} RETURNING MODIFIED NEW *");
    let duplicate = "INSERT INTO table VALUE {'pk': 'a', 'sk': 1}";
    let writes =
        statements("Statements", &[&add, "nonsense", duplicate, "DELETE FROM other", &add]);
    let codes = |response: &Json| -> Json {
        response["Responses"]
            .as_array()
            .unwrap()
            .iter()
            .map(|it| it["Error"]["Code"].clone())
            .collect()
    };
    for attempt in ["attempt=1", "attempt=2"] {
        let response = cluster
            .attempt("BatchExecuteStatement", writes.clone(), Some(("call", attempt)))
            .unwrap();
        assert_eq!(
            codes(&response),
            json!([null, "ValidationError", "DuplicateItem", "ResourceNotFound", null])
        );
        assert_eq!(
            response["Responses"][4],
            json!({"TableName": "table", "Item": {"n": {"N": "3"}}})
        );
    }
    let select = format!("SELECT n FROM table {ONE}");
    let mut reads =
        statements("Statements", &[&select, &format!("{select} AND n = 0"), "SELECT * FROM table"]);
    reads["ReturnConsumedCapacity"] = json!("TOTAL");
    let response = cluster.call("BatchExecuteStatement", reads).unwrap();
    assert_eq!(codes(&response), json!([null, null, "ValidationError"]));
    assert_eq!(response["Responses"][0]["Item"], json!({"n": {"N": "3"}}));
    assert_eq!(response["Responses"][1], json!({"TableName": "table"}));
    assert_eq!(response["ConsumedCapacity"][0]["CapacityUnits"], 1.0);
    for (texts, core) in
        [(&[&*select, &add][..], "together"), (&[&*add; 26], "equal to 25"), (&[], "equal to 1")]
    {
        cluster.refuse_invalid("BatchExecuteStatement", statements("Statements", texts), core);
    }
}

#[test]
fn a_transaction_executes_all_statements_or_none() {
    let mut cluster = filled();
    let transaction = |texts: &[&str]| statements("TransactStatements", texts);
    let add = format!("UPDATE table SET n = n + 1 {ONE}");
    let exists =
        |n: u8| format!("EXISTS(SELECT * FROM table WHERE pk = 'b' AND sk = 1 AND n = {n})");
    let failing = transaction(&[&add, &exists(0), "INSERT INTO table VALUE {'pk': 'c', 'sk': 1}"]);
    let (_, message) = cluster.refuse("ExecuteTransaction", failing);
    assert!(message.ends_with("[None, ConditionalCheckFailed, DuplicateItem]"), "{message}");
    let mut request = transaction(&[&add, &exists(1)]);
    request["ClientRequestToken"] = json!("token");
    for _ in 0..2 {
        assert_eq!(
            cluster.call("ExecuteTransaction", request.clone()),
            Ok(json!({"Responses": []}))
        );
    }
    let select = format!("SELECT n FROM table {ONE}");
    let reads = transaction(&[&select, "SELECT * FROM table WHERE pk = 'x' AND sk = 1"]);
    assert_eq!(
        cluster.call("ExecuteTransaction", reads),
        Ok(json!({"Responses": [{"Item": {"n": {"N": "2"}}}, {}]}))
    );
    let returning = format!("{add} RETURNING ALL OLD *");
    for (texts, core) in [
        ([&*add, &add], "one item"),
        ([&select, &select], "one item"),
        ([&add, &select], "together"),
        ([&add, &returning], "[1]: RETURNING"),
    ] {
        cluster.refuse_invalid("ExecuteTransaction", transaction(&texts), core);
    }
    cluster.check();
}

#[test]
fn statements_name_their_tables_and_items_for_permissions_and_audit() {
    let cluster = filled();
    let parse = |operation, body: Json| cluster.parse(operation, &body.to_string(), None).unwrap();
    let access = |table: &str, is_write| Access { table: Some(table.to_owned()), is_write };
    assert_eq!(
        parse("ExecuteStatement", statement("SELECT * FROM one.i")).accesses(),
        [access("one", false)]
    );
    let reads = statements("Statements", &["SELECT * FROM one", "SELECT * FROM two"]);
    assert_eq!(
        parse("BatchExecuteStatement", reads).accesses(),
        [access("one", false), access("two", false)]
    );
    let texts = [
        "INSERT INTO table VALUE {'pk': 'x', 'sk': 2, 'v': 3}",
        &format!("DELETE FROM table {ONE}"),
        "DELETE FROM two",
        "EXISTS(SELECT * FROM one)",
    ];
    let request = parse("ExecuteTransaction", statements("TransactStatements", &texts));
    assert_eq!(
        request.accesses(),
        ["table", "table", "two", "one"].map(|table| access(table, true))
    );
    let Request::Write(write) = request else { panic!("the transaction writes") };
    let item = |action, table: &str, key: &[&str]| WrittenItem {
        action,
        table: table.to_owned(),
        key: key.iter().map(|it| (*it).to_owned()).collect(),
    };
    let expected = vec![
        item("put", "table", &["x", "2"]),
        item("delete", "table", &["a", "1"]),
        item("delete", "two", &[]),
    ];
    assert_eq!(write.written_items(&cluster.leader.tables), Some(expected));
}

/// Regression: a large value in a condition was compared with every item of a page, and counted as a small operand.
#[test]
fn large_values_in_a_condition_shorten_the_page() {
    let mut cluster = filled();
    (5..100).for_each(|sk| put(&mut cluster, json!({"pk": "a", "sk": sk})));
    let text = "SELECT * FROM table WHERE contains(?, pk)";
    let request = json!({"Statement": text, "Parameters": [{"S": "x".repeat(3_500_000)}]});
    assert!(cluster.call("ExecuteStatement", request).unwrap()["NextToken"].is_string());
}
