//! Tests changes of tables, background work, and stored records.

use serde_json::{Value as Json, json};

use super::{Cluster, attributes, random, table};
use crate::{Command, ErrorKind, Request};

/// Puts one item for each number in `range`. The item's `sk` is the number, and its `g` is the number modulo 3.
fn fill(cluster: &mut Cluster, range: std::ops::Range<u64>) {
    for n in range {
        let item = attributes(json!({"pk": format!("p{}", n % 7), "sk": n, "g": n % 3}));
        cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    }
}

fn add_index(name: &str) -> Json {
    json!({
        "TableName": "table",
        "AttributeDefinitions": [{"AttributeName": "g", "AttributeType": "N"}],
        "GlobalSecondaryIndexUpdates": [{"Create": {
            "IndexName": name, "KeySchema": [{"AttributeName": "g", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "KEYS_ONLY"}
        }}]
    })
}

fn index_status(cluster: &mut Cluster) -> Json {
    let table = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
    table["Table"]["GlobalSecondaryIndexes"][0]["IndexStatus"].clone()
}

#[test]
fn parameters_without_an_effect_are_accepted_and_missing_features_refused() {
    let mut cluster = Cluster::with_table("pk S");
    for (parameter, value) in [
        ("OnDemandThroughput", json!({"MaxReadRequestUnits": 5})),
        ("WarmThroughput", json!({"ReadUnitsPerSecond": 12000})),
        ("SSESpecification", json!({"Enabled": true})),
    ] {
        let update = json!({"TableName": "table", parameter: value});
        cluster.call("UpdateTable", update).unwrap();
    }
    let empty = json!({"TableName": "table", "VectorIndexUpdates": []});
    cluster.refuse_invalid("UpdateTable", empty, "At least one of");
    let vectors = json!({"TableName": "table", "VectorIndexUpdates": [{"Create": {}}]});
    cluster.refuse_invalid("UpdateTable", vectors, "Vector indexes are not supported");
    let mut create = table("other", "pk S");
    create["ResourcePolicy"] = json!("{}");
    cluster.refuse_invalid("CreateTable", create, "Resource policies are not supported");
}

#[test]
#[ignore = "slow"]
fn an_index_is_added_to_a_live_table_in_steps() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    fill(&mut cluster, 0..3500);
    cluster.call("UpdateTable", add_index("by-g")).unwrap();
    let query = json!({
        "TableName": "table", "IndexName": "by-g", "KeyConditionExpression": "g = :g",
        "ExpressionAttributeValues": {":g": {"N": "1"}}, "Select": "COUNT"
    });
    let mut steps = 0;
    while cluster.leader.tables.has_work(cluster.now_ms) {
        assert_eq!(index_status(&mut cluster), "CREATING");
        cluster.refuse_invalid("Query", query.clone(), "Cannot read from backfilling");
        assert_eq!(cluster.refuse("UpdateTable", add_index("other")).0, ErrorKind::LimitExceeded);
        // Write items on both sides of the backfill cursor.
        let count = 3500 + 10 * steps;
        fill(&mut cluster, count..count + 10);
        let item = json!({"TableName": "table", "Key": attributes(json!({"pk": "p1", "sk": 7 * steps + 1}))});
        cluster.call("DeleteItem", item).unwrap();
        cluster.check();
        cluster.log(&[Command::work()]);
        steps += 1;
    }
    assert_eq!(steps, 3);
    assert_eq!(index_status(&mut cluster), "ACTIVE");
    let scan = json!({"TableName": "table", "FilterExpression": "g = :g", "ExpressionAttributeValues": {":g": {"N": "1"}}});
    let expected = cluster.call("Scan", scan).unwrap()["Count"].clone();
    assert_eq!(cluster.call("Query", query).unwrap()["Count"], expected);
    cluster.check();
    let remove = json!({"TableName": "table", "GlobalSecondaryIndexUpdates": [{"Delete": {"IndexName": "by-g"}}]});
    cluster.call("UpdateTable", remove.clone()).unwrap();
    assert_eq!(cluster.refuse("UpdateTable", remove).0, ErrorKind::ResourceNotFound);
    cluster.check();
    // Regression: the memory of the index was freed only by later requests.
    assert!(cluster.leader.tables.has_work(cluster.now_ms));
    for _ in 0..3 {
        cluster.log(&[Command::work()]);
    }
    assert!(!cluster.leader.tables.has_work(cluster.now_ms));
}

/// Parameters of UpdateTable with these changes of indexes.
fn update_indexes(updates: &Json) -> Json {
    let mut request = add_index("");
    request["GlobalSecondaryIndexUpdates"] = updates.clone();
    request
}

/// Regression: if a request deleted two indexes, one of the deletions was silently ignored.
#[test]
fn one_index_is_added_or_removed_at_a_time() {
    let mut cluster = Cluster::with_table("pk S");
    for name in ["one", "two"] {
        cluster.call("UpdateTable", add_index(name)).unwrap();
    }
    let create = |name| add_index(name)["GlobalSecondaryIndexUpdates"][0]["Create"].clone();
    let delete = |name| json!({"IndexName": name});
    for updates in [
        json!([{"Delete": delete("one")}, {"Delete": delete("two")}]),
        json!([{"Create": create("new")}, {"Delete": delete("two")}]),
        json!([{"Create": create("new")}, {"Create": create("other")}]),
    ] {
        let (kind, message) = cluster.refuse("UpdateTable", update_indexes(&updates));
        assert_eq!(kind, ErrorKind::LimitExceeded, "{message}");
    }
    for (updates, core) in [
        (
            json!([{"Create": create("new"), "Delete": delete("two")}]),
            "Only one global secondary index action",
        ),
        (
            json!([{"Delete": delete("two")}, {"Delete": delete("two")}]),
            "allowed simultaneously. Index: two",
        ),
        (json!([{}]), "must not be null"),
    ] {
        cluster.refuse_invalid("UpdateTable", update_indexes(&updates), core);
    }
    let table = cluster.call("DescribeTable", json!({"TableName": "table"})).unwrap();
    assert_eq!(table["Table"]["GlobalSecondaryIndexes"].as_array().unwrap().len(), 2);
}

/// Regression: an index could be added when there was no memory left.
#[test]
fn requests_that_add_tables_or_indexes_need_memory() {
    let cluster = Cluster::with_table("pk S");
    let needs = |operation, body: Json| {
        let request = cluster.parse(operation, &body.to_string(), None).unwrap();
        let Request::Write(write) = request else { panic!("{operation} only reads") };
        write.needs_memory()
    };
    let item = |parameter: &str| json!({"TableName": "table", parameter: {"pk": {"S": "a"}}});
    let delete = json!([{"Delete": {"IndexName": "index"}}]);
    assert!(!needs("PutItem", item("Item")), "`apply` decides on items");
    assert!(needs("CreateTable", table("other", "pk S")));
    assert!(needs("UpdateTable", add_index("index")));
    assert!(!needs("UpdateTable", update_indexes(&delete)));
}

/// Regression: the attribute names that an index projects could be megabytes long, and did not count towards any limit.
#[test]
fn names_that_an_index_projects_have_255_characters_at_most() {
    let mut cluster = Cluster::with_table("pk S");
    for (len, core) in [(0, "greater than or equal to 1"), (256, "less than or equal to 255")] {
        let mut add = add_index("index");
        add["GlobalSecondaryIndexUpdates"][0]["Create"]["Projection"] =
            json!({"ProjectionType": "INCLUDE", "NonKeyAttributes": ["x".repeat(len)]});
        cluster.refuse_invalid("UpdateTable", add, core);
    }
}

#[test]
fn definitions_of_tables_take_memory() {
    let mut cluster = Cluster::new();
    let mut create = table("table", "pk S");
    create["Tags"] = json!([{"Key": "key", "Value": "x".repeat(256)}]);
    create["StreamSpecification"] = json!({"StreamEnabled": true, "StreamViewType": "KEYS_ONLY"});
    let before = cluster.leader.tables.memory();
    for _ in 0..10 {
        cluster.call("CreateTable", create.clone()).unwrap();
        // The stream is kept for a day, and so is the table's definition.
        cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
    }
    assert!(cluster.leader.tables.memory() - before > 10 * 512);
}

/// Regression: an on-demand table became provisioned when a request set a throughput without a billing mode. Also, the
/// indexes of an on-demand table could have a throughput of their own.
#[test]
fn throughput_belongs_to_provisioned_tables() {
    let mut cluster = Cluster::with_table("pk S");
    cluster.call("UpdateTable", add_index("one")).unwrap();
    let units = |count: u64| json!({"ReadCapacityUnits": count, "WriteCapacityUnits": count});
    let update =
        |count| json!([{"Update": {"IndexName": "one", "ProvisionedThroughput": units(count)}}]);
    let neither = "Neither ReadCapacityUnits nor WriteCapacityUnits can be specified";
    let alone = json!({"TableName": "table", "ProvisionedThroughput": units(5)});
    cluster.refuse_invalid("UpdateTable", alone.clone(), neither);
    cluster.refuse_invalid(
        "UpdateTable",
        update_indexes(&update(5)),
        "The only Updates for index: one",
    );
    let mut add = add_index("two");
    add["GlobalSecondaryIndexUpdates"][0]["Create"]["ProvisionedThroughput"] = units(5);
    cluster.refuse_invalid("UpdateTable", add.clone(), neither);
    let warm =
        json!([{"Update": {"IndexName": "one", "WarmThroughput": {"ReadUnitsPerSecond": 12000}}}]);
    cluster.call("UpdateTable", update_indexes(&warm)).unwrap();
    // Regression: setting the warm throughput of an unknown index succeeded.
    let mut unknown = warm;
    unknown[0]["Update"]["IndexName"] = json!("two");
    let error = cluster.call("UpdateTable", update_indexes(&unknown)).unwrap_err();
    assert_eq!(error.kind, ErrorKind::ResourceNotFound);

    let mut switch = alone.clone();
    switch["BillingMode"] = json!("PROVISIONED");
    let missing = "ProvisionedThroughput must be specified for index: ";
    cluster.refuse_invalid("UpdateTable", switch.clone(), &format!("{missing}one"));
    switch["GlobalSecondaryIndexUpdates"] = update(7);
    cluster.call("UpdateTable", switch).unwrap();
    cluster.refuse_invalid("UpdateTable", add_index("two"), &format!("{missing}two"));
    cluster.call("UpdateTable", add).unwrap();
    cluster.refuse_invalid("UpdateTable", alone, "will not change");
    let more = json!({"TableName": "table", "ProvisionedThroughput": units(6)});
    let table = cluster.call("UpdateTable", more).unwrap()["TableDescription"].clone();
    let indexes = &table["GlobalSecondaryIndexes"];
    let read = [&table, &indexes[0], &indexes[1]]
        .map(|it| it["ProvisionedThroughput"]["ReadCapacityUnits"].clone());
    assert_eq!(read, [6, 7, 5]);
    cluster.check();
}

/// Regression: if an attribute was defined twice, the first definition won. Also, an empty attribute name was accepted,
/// although no item can have such an attribute.
#[test]
fn key_attributes_are_defined_once_by_a_valid_name() {
    let mut cluster = Cluster::with_table("pk S");
    let mut add = add_index("index");
    let definition = |name: &str, kind| json!({"AttributeName": name, "AttributeType": kind});
    add["AttributeDefinitions"] = json!([definition("g", "S"), definition("g", "N")]);
    cluster.refuse_invalid("UpdateTable", add, "Attribute Name is duplicated: g");
    let mut create = table("other", "pk S");
    create["AttributeDefinitions"] = json!([definition("pk", "S"), definition("pk", "S")]);
    cluster.refuse_invalid("CreateTable", create, "Attribute Name is duplicated: pk");
    cluster.refuse_invalid(
        "CreateTable",
        table("other", " S"),
        "length greater than or equal to 1",
    );
    let long = format!("{} S", "x".repeat(256));
    cluster.refuse_invalid(
        "CreateTable",
        table("other", &long),
        "length less than or equal to 255",
    );
}

/// Regression: if several tags had the same key, the last tag won. Also, a new table could have any number of tags.
#[test]
fn tags_are_limited_in_all_requests() {
    let mut cluster = Cluster::with_table("pk S");
    let arn = "arn:aws:dynamodb:us-east-1:000000000000:table/table";
    let tags = |range: std::ops::Range<u64>| {
        let tags = range.map(|number| json!({"Key": number.to_string(), "Value": ""}));
        Json::from_iter(tags)
    };
    let tag = |tags: &Json| json!({"ResourceArn": arn, "Tags": tags});
    let create = |tags: &Json| {
        let mut create = table("other", "pk S");
        create["Tags"] = tags.clone();
        create
    };
    let twice = json!([{"Key": "a", "Value": "1"}, {"Key": "a", "Value": "2"}]);
    for (tags, core) in
        [(twice, "Duplicate Tag Key found a"), (tags(0..51), "Number of Tags exceed")]
    {
        cluster.refuse_invalid("TagResource", tag(&tags), core);
        cluster.refuse_invalid("CreateTable", create(&tags), core);
    }
    cluster.call("TagResource", tag(&tags(0..50))).unwrap();
    cluster.refuse_invalid("TagResource", tag(&tags(50..51)), "Number of Tags exceed");
}

/// Regression: global indexes kept their throughput when their table was switched to on-demand.
#[test]
fn an_on_demand_table_has_no_throughput() {
    let mut cluster = Cluster::new();
    let units = json!({"ReadCapacityUnits": 7, "WriteCapacityUnits": 7});
    let mut request = table("table", "pk S");
    request["BillingMode"] = json!("PROVISIONED");
    request["ProvisionedThroughput"] = units.clone();
    request["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "index", "Projection": {"ProjectionType": "ALL"},
        "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}], "ProvisionedThroughput": units
    }]);
    cluster.call("CreateTable", request).unwrap();
    let switch = json!({"TableName": "table", "BillingMode": "PAY_PER_REQUEST"});
    let table = cluster.call("UpdateTable", switch).unwrap()["TableDescription"].clone();
    for described in [&table, &table["GlobalSecondaryIndexes"][0]] {
        assert_eq!(described["ProvisionedThroughput"]["ReadCapacityUnits"], 0);
    }
    cluster.check();
}

#[test]
fn a_deleted_table_goes_in_steps() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    fill(&mut cluster, 0..2500);
    let protect = |on: bool| json!({"TableName": "table", "DeletionProtectionEnabled": on});
    let named = json!({"TableName": "table"});
    cluster.call("UpdateTable", protect(true)).unwrap();
    cluster.refuse_invalid("DeleteTable", named.clone(), "protected against deletion");
    cluster.call("UpdateTable", protect(false)).unwrap();
    cluster.call("DeleteTable", named.clone()).unwrap();
    assert_eq!(cluster.refuse("DeleteTable", named).0, ErrorKind::ResourceNotFound);
    // A new table takes the same name while the items of the deleted table are still being removed.
    cluster.call("CreateTable", table("table", "pk S, sk N")).unwrap();
    fill(&mut cluster, 0..3);
    cluster.check();
    let mut steps = 0;
    while cluster.leader.tables.has_work(cluster.now_ms) {
        cluster.log(&[Command::work()]);
        cluster.check();
        steps += 1;
    }
    assert_eq!(steps, 2);
    // A table and its items.
    assert_eq!(cluster.leader.records.len(), 4);
}

#[test]
fn tables_are_listed_in_pages() {
    let mut cluster = Cluster::new();
    for name in ["ccc", "aaa", "bbb"] {
        cluster.call("CreateTable", table(name, "pk S")).unwrap();
    }
    let first = cluster.call("ListTables", json!({"Limit": 2})).unwrap();
    assert_eq!(first, json!({"TableNames": ["aaa", "bbb"], "LastEvaluatedTableName": "bbb"}));
    let last = cluster.call("ListTables", json!({"ExclusiveStartTableName": "bbb"})).unwrap();
    assert_eq!(last, json!({"TableNames": ["ccc"]}));
    assert_eq!(cluster.refuse("CreateTable", table("aaa", "pk S")).0, ErrorKind::ResourceInUse);
}

#[test]
fn segments_contain_each_item_once() {
    let mut cluster = Cluster::with_table("pk S, sk N");
    fill(&mut cluster, 0..50);
    for count in [1, 3, 8] {
        let mut found = Vec::new();
        for segment in 0..count {
            let mut start = Json::Null;
            loop {
                let scan = json!({
                    "TableName": "table", "Segment": segment, "TotalSegments": count, "Limit": 4,
                    "ExclusiveStartKey": start
                });
                let page = cluster.call("Scan", scan).unwrap();
                found.extend(page["Items"].as_array().unwrap().clone());
                start = page["LastEvaluatedKey"].clone();
                if start.is_null() {
                    break;
                }
            }
        }
        let mut numbers: Vec<u64> =
            found.iter().map(|item| item["sk"]["N"].as_str().unwrap().parse().unwrap()).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, (0..50).collect::<Vec<_>>());
    }
}

/// The expected figures were measured in AWS.
#[test]
fn capacity_is_counted_as_aws_does() {
    let mut cluster = Cluster::new();
    let mut request = table("table", "pk S, sk S");
    let definitions = request["AttributeDefinitions"].as_array_mut().unwrap();
    for name in ["g", "l"] {
        definitions.push(json!({"AttributeName": name, "AttributeType": "S"}));
    }
    let key = |name: &str, kind: &str| json!({"AttributeName": name, "KeyType": kind});
    request["GlobalSecondaryIndexes"] = json!([{
        "IndexName": "global", "KeySchema": [key("g", "HASH")],
        "Projection": {"ProjectionType": "INCLUDE", "NonKeyAttributes": ["proj"]}
    }]);
    request["LocalSecondaryIndexes"] = json!([{
        "IndexName": "local", "KeySchema": [key("pk", "HASH"), key("l", "RANGE")],
        "Projection": {"ProjectionType": "ALL"}
    }]);
    cluster.call("CreateTable", request).unwrap();
    let mut units = |operation: &str, mut request: Json| {
        request["TableName"] = json!("table");
        request["ReturnConsumedCapacity"] = json!("INDEXES");
        let consumed = cluster.call(operation, request).unwrap()["ConsumedCapacity"].clone();
        let index = |kind: &str, name: &str| consumed[kind][name]["CapacityUnits"].as_f64();
        let global = index("GlobalSecondaryIndexes", "global");
        let local = index("LocalSecondaryIndexes", "local");
        let table = consumed["Table"]["CapacityUnits"].as_f64().unwrap();
        let total = table + global.unwrap_or(0.0) + local.unwrap_or(0.0);
        assert_eq!(consumed["CapacityUnits"], total);
        (table, global, local)
    };
    let item = |json: Json| json!({"Item": attributes(json)});
    let both = json!({"pk": "a", "sk": "1", "g": "g", "l": "l"});
    assert_eq!(units("PutItem", item(json!({"pk": "b", "sk": "1"}))), (1.0, None, None));
    assert_eq!(units("PutItem", item(both.clone())), (1.0, Some(1.0), Some(1.0)));
    assert_eq!(units("PutItem", item(both)), (1.0, None, None));
    let set = |name: &str, text: &str| {
        json!({
            "Key": {"pk": {"S": "a"}, "sk": {"S": "1"}}, "UpdateExpression": format!("SET {name} = :v"),
            "ExpressionAttributeValues": {":v": {"S": text}}
        })
    };
    assert_eq!(units("UpdateItem", set("x", "x")), (1.0, None, Some(1.0)));
    assert_eq!(units("UpdateItem", set("proj", "x")), (1.0, Some(1.0), Some(1.0)));
    // An index entry that moves costs two units: one for removing it, and one for adding it again.
    assert_eq!(units("UpdateItem", set("g", "other")), (1.0, Some(2.0), Some(1.0)));
    assert_eq!(units("UpdateItem", set("l", "other")), (1.0, None, Some(2.0)));
    assert_eq!(units("UpdateItem", set("x", &"x".repeat(2500))), (3.0, None, Some(3.0)));
    let key = json!({"Key": {"pk": {"S": "a"}, "sk": {"S": "1"}}});
    assert_eq!(units("GetItem", key.clone()), (0.5, None, None));
    assert_eq!(units("DeleteItem", key.clone()), (3.0, Some(1.0), Some(3.0)));
    assert_eq!(units("DeleteItem", key), (1.0, None, None));
}

#[test]
fn an_item_may_have_400_kb_exactly() {
    let mut cluster = Cluster::with_table("pk S");
    let put = |len: usize| {
        let item = attributes(json!({"pk": "a", "x": "x".repeat(len)}));
        json!({"TableName": "table", "Item": item})
    };
    let others = "pkax".len();
    cluster.call("PutItem", put(409_600 - others)).unwrap();
    let core = "Item size has exceeded the maximum allowed size";
    cluster.refuse_invalid("PutItem", put(409_601 - others), core);
    let update = |expression: &str, len: usize| {
        json!({
            "TableName": "table", "Key": {"pk": {"S": "a"}}, "UpdateExpression": expression,
            "ExpressionAttributeValues": {":v": {"S": "x".repeat(len)}}
        })
    };
    let core = "Item size to update has exceeded the maximum allowed size";
    cluster.refuse_invalid("UpdateItem", update("SET y = :v", 0), core);
    // The operands of SET count towards the item size limit even if they are not used.
    cluster.call("UpdateItem", update("SET x = if_not_exists(x, :v)", 409_599)).unwrap();
    cluster.refuse_invalid("UpdateItem", update("SET x = if_not_exists(x, :v)", 409_600), core);
}

/// Outdated records are kept while a snapshot is being read. Loading the tables gives the same result with or without
/// these records.
#[test]
fn records_that_are_kept_for_a_snapshot_do_no_harm() {
    let mut random = random();
    let mut cluster = Cluster::with_table("pk S, sk N");
    for _ in 0..40 {
        cluster.leader.set_read(random.bool());
        cluster.follower.set_read(random.bool());
        for _ in 0..random.usize(0..20) {
            let key = attributes(json!({"pk": "p", "sk": random.u8(0..8)}));
            let mut item = key.clone();
            item["ttl"] = json!({"N": (cluster.now_ms / 1000 + random.u64(0..3)).to_string()});
            let add = json!({
                "TableName": "table", "Key": key, "UpdateExpression": "ADD n :n",
                "ExpressionAttributeValues": {":n": {"N": "1"}}
            });
            match random.u8(0..5) {
                0 => cluster.call("DeleteItem", json!({"TableName": "table", "Key": key})),
                1 => cluster.attempt("UpdateItem", add, Some(("x", "attempt=1"))),
                _ => cluster.call("PutItem", json!({"TableName": "table", "Item": item})),
            }
            .unwrap();
        }
        match random.u8(0..5) {
            0 => {
                let enabled = random.bool();
                let specification = json!({"Enabled": enabled, "AttributeName": "ttl"});
                let request =
                    json!({"TableName": "table", "TimeToLiveSpecification": specification});
                drop(cluster.call("UpdateTimeToLive", request));
            }
            1 => {
                cluster.call("DeleteTable", json!({"TableName": "table"})).unwrap();
                cluster.call("CreateTable", table("table", "pk S, sk N")).unwrap();
            }
            2 => {
                let view = ["KEYS_ONLY", "NEW_AND_OLD_IMAGES"][random.usize(..2)];
                let specification = match random.bool() {
                    true => json!({"StreamEnabled": true, "StreamViewType": view}),
                    false => json!({"StreamEnabled": false}),
                };
                let request = json!({"TableName": "table", "StreamSpecification": specification});
                drop(cluster.call("UpdateTable", request));
            }
            3 => drop(cluster.log(&[Command::expire(cluster.now_ms / 1000)])),
            _ => drop(cluster.log(&[Command::work()])),
        }
        // Occasionally skip a day, so that the changes in streams expire.
        let pause_ms = if random.u8(0..4) > 0 { 2000 } else { 24 * 60 * 60 * 1000 };
        cluster.now_ms += random.u64(0..pause_ms);
        cluster.check();
    }
}

/// These encodings are stored in logs and on disks, so they must not change. A new format needs a new kind of command
/// or record.
#[test]
fn commands_and_records_keep_their_bytes() {
    let mut cluster = Cluster::with_table("pk S");
    let update = json!({
        "TableName": "table", "Key": {"pk": {"S": "a"}}, "UpdateExpression": "SET n = n + :n REMOVE l[1]",
        "ConditionExpression": "n < :n", "ExpressionAttributeValues": {":n": {"N": "12.5"}}
    });
    let command = cluster.command("UpdateItem", &update);
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    assert_eq!(
        hex(&command.encode()),
        "0100000300016102010100016e06010100016e0223c10d33010200016c0200000112010100016e0223c10d33000000"
    );
    let item = attributes(json!({"pk": "a", "n": 5, "l": {"L": [{"S": "x"}, {"BOOL": true}]}}));
    cluster.call("PutItem", json!({"TableName": "table", "Item": item})).unwrap();
    let records: Vec<String> = cluster.leader.records.values().map(|record| hex(record)).collect();
    assert_eq!(
        records,
        [
            "010000057461626c6502706b01000080d095ffbc3100000000",
            "020003000161016c9411784101016e22c106"
        ]
    );
}

/// A tampered backup could contain impossibly large counters. If they were loaded, all members would panic at the first
/// write.
#[test]
fn impossible_counts_are_refused() {
    use quorate_data_model::Loader as _;
    let metadata = |counts: [u64; 2]| {
        let mut metadata = Vec::new();
        counts.into_iter().for_each(|count| crate::codec::put_number(&mut metadata, count));
        crate::codec::put_number(&mut metadata, 0);
        metadata
    };
    assert!(crate::Loader::new(&metadata([1 << 50, 1 << 50])).is_some());
    assert!(crate::Loader::new(&metadata([1 << 63, 1])).is_none());
    assert!(crate::Loader::new(&metadata([1, u64::MAX])).is_none());
}

#[test]
fn damaged_commands_and_records_are_refused_without_a_panic() {
    let mut random = random();
    let mut cluster = Cluster::with_table("pk S, sk N");
    fill(&mut cluster, 0..5);
    let transaction = json!({"ClientRequestToken": "t", "TransactItems": [{"Put": {
        "TableName": "table", "Item": attributes(json!({"pk": "a", "sk": 1, "s": {"SS": ["a", "b"]}}))
    }}]});
    let command = cluster.command("TransactWriteItems", &transaction);
    let good = command.encode();
    let mut damage = |good: &[u8]| {
        let mut bad = good.to_vec();
        for _ in 0..random.usize(1..4) {
            let at = random.usize(..bad.len());
            bad[at] = random.u8(..);
        }
        bad.truncate(random.usize(bad.len() / 2..=bad.len()));
        bad
    };
    for _ in 0..5_000 {
        if let Some(command) = Command::decode(&damage(&good)) {
            drop(cluster.log(&[command]));
        }
    }
    cluster.check();
    let records: Vec<_> = cluster.leader.records.iter().map(|it| (*it.0, it.1.clone())).collect();
    for _ in 0..2_000 {
        use quorate_data_model::{DataModel, Loader as _};
        let mut loader = crate::Loader::new(&cluster.leader.tables.encode_metadata()).unwrap();
        let results: Vec<_> =
            records.iter().take(20).map(|(slot, good)| loader.take(*slot, &damage(good))).collect();
        drop((results, loader.finish().map(|(tables, _)| tables.dump())));
    }
}
