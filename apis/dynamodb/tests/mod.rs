//! DynamoDB clients on real members: no lock is held twice and no increment counts twice, whichever members fail.
//! Streams are the same on all members, and exports can be imported.
//!
//! `apis/dynamodb/model/src/tests` checks the operations, and `tests/interop/dynamodb.sh` tests real SDKs.

use std::collections::BTreeSet;
use std::process::Command;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate_tasks::clock;
use serde_json::{Value, json};
use support::client::{http_get, save};
use support::cluster::Cluster;
use support::dynamodb::{DynamoDb, address, call_any, table};
use support::program::{output, quoratectl};
use support::server::{Launch, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(30);
const URL_FLAG: &str = "--quorate-dynamodb-urls=http://127.0.0.1:0";
const REFUSED: &str = "ConditionalCheckFailedException";

/// Clients that take a lock and increment a counter through any member.
#[derive(Default)]
struct Workers {
    addresses: Mutex<Vec<String>>,
    stops: AtomicBool,
    /// Clients that hold the lock or try to take it.
    owners: Mutex<BTreeSet<String>>,
    is_held: AtomicBool,
    locked: AtomicU64,
}

impl Workers {
    async fn call(&self, operation: &str, parameters: &Value) -> Result<Value, String> {
        let first = fastrand::usize(..3);
        let address = |attempt: usize| {
            let addresses = self.addresses.lock();
            addresses[(first + attempt) % addresses.len()].clone()
        };
        call_any(address, operation, parameters).await
    }

    /// Takes the lock once, if it is free.
    async fn lock_once(&self) {
        let owner = format!("{:x}", fastrand::u64(..));
        self.owners.lock().insert(owner.clone());
        let put = json!({
            "TableName": "locks",
            "Item": {"id": {"S": "lock"}, "owner": {"S": owner}},
            "ConditionExpression": "attribute_not_exists(id) OR #owner = :me",
            "ExpressionAttributeNames": {"#owner": "owner"},
            "ExpressionAttributeValues": {":me": {"S": owner}},
        });
        match self.call("PutItem", &put).await {
            Ok(_) => {
                assert!(!self.is_held.swap(true, Relaxed), "two clients hold the lock");
                self.locked.fetch_add(1, Relaxed);
                // Read the holder while holding the lock. The read takes time, during which another client could take
                // the lock if mutual exclusion were broken.
                assert_eq!(self.holder().await, Some(owner.clone()), "the lock was lost");
                self.is_held.store(false, Relaxed);
                self.release(&owner).await;
            }
            Err(error) => {
                assert_eq!(error, REFUSED);
                self.release_abandoned().await;
            }
        }
        self.owners.lock().remove(&owner);
    }

    async fn release(&self, owner: &str) {
        let delete = json!({
            "TableName": "locks",
            "Key": {"id": {"S": "lock"}},
            "ConditionExpression": "#owner = :owner",
            "ExpressionAttributeNames": {"#owner": "owner"},
            "ExpressionAttributeValues": {":owner": {"S": owner}},
        });
        // Accept a refusal: an earlier attempt, whose response was lost, may have released the lock.
        let released = self.call("DeleteItem", &delete).await;
        released.map_or_else(|error| assert_eq!(error, REFUSED), drop);
    }

    /// Releases the lock if its holder has already finished. That happens when a delayed retry takes the lock again
    /// after the client has released it. Real clients would instead wait for the lock's lease to expire.
    async fn release_abandoned(&self) {
        let Some(owner) = self.holder().await else { return };
        let is_abandoned = !self.owners.lock().contains(&owner);
        if is_abandoned {
            self.release(&owner).await;
        }
    }

    /// The client that holds the lock.
    async fn holder(&self) -> Option<String> {
        let get =
            json!({"TableName": "locks", "Key": {"id": {"S": "lock"}}, "ConsistentRead": true});
        let found = self.call("GetItem", &get).await.unwrap();
        found["Item"]["owner"]["S"].as_str().map(str::to_owned)
    }

    /// Runs one client until `stops` is set. Returns the counter values that its increments produced.
    async fn run(&self) -> Vec<u64> {
        let mut counted = Vec::new();
        let increment = json!({
            "TableName": "locks",
            "Key": {"id": {"S": "counter"}},
            "UpdateExpression": "ADD n :one",
            "ExpressionAttributeValues": {":one": {"N": "1"}},
            "ReturnValues": "UPDATED_NEW",
        });
        while !self.stops.load(Relaxed) {
            let answer = self.call("UpdateItem", &increment).await.unwrap();
            counted.push(answer["Attributes"]["n"]["N"].as_str().unwrap().parse().unwrap());
            self.lock_once().await;
        }
        counted
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn locks_and_counters_are_exact_while_leaders_are_killed() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URL_FLAG]);
    let workers = Workers::default();
    *workers.addresses.lock() = join_all(cluster.members.iter().map(address)).await;
    workers.call("CreateTable", &table("locks")).await.unwrap();
    let killer = async {
        let deadline = clock::now() + 4 * TIMEOUT;
        for round in 1..=3 {
            while workers.locked.load(Relaxed) < 5 * round {
                assert!(clock::now() < deadline, "clients get the lock");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            let leader = cluster.leader().await;
            cluster.members[leader].kill().await;
            cluster.members[leader].restart();
            cluster.members[leader].until_ready().await;
            let address = address(&cluster.members[leader]).await;
            workers.addresses.lock()[leader] = address;
        }
        workers.stops.store(true, Relaxed);
    };
    let (_, counted) = tokio::join!(killer, join_all((0..8).map(|_| workers.run())));
    let all: Vec<u64> = counted.into_iter().flatten().collect();
    let distinct: BTreeSet<u64> = all.iter().copied().collect();
    // Each number from 1 upwards was returned exactly once: no increment was lost or counted twice.
    let expected: BTreeSet<u64> = (1..=all.len() as u64).collect();
    assert_eq!((distinct == expected, distinct.len()), (true, all.len()));
    eprintln!("{} increments, {} locks", all.len(), workers.locked.load(Relaxed));
}

#[tokio::test]
#[ignore = "slow"]
async fn each_member_knows_new_tables_at_once() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URL_FLAG]);
    let mut clients = join_all(cluster.members.iter().map(DynamoDb::to)).await;
    for round in 0..30 {
        let [one, other, third] = &mut clients[..] else { panic!("three members") };
        one.call("CreateTable", &table("items")).await.unwrap();
        let described = other.call("DescribeTable", &json!({"TableName": "items"})).await.unwrap();
        assert_eq!(described["Table"]["TableStatus"], "ACTIVE");
        // The member may still know the table of the last round, which had the same name.
        let item = json!({"id": {"S": "a"}, "round": {"N": round.to_string()}});
        let put = json!({"TableName": "items", "Item": item, "ConditionExpression": "attribute_not_exists(id)"});
        third.call("PutItem", &put).await.unwrap();
        let key = json!({"TableName": "items", "Key": {"id": {"S": "a"}}, "ConsistentRead": true});
        assert_eq!(other.call("GetItem", &key).await.unwrap()["Item"], item);
        let batch = json!({"RequestItems": {"items": (0..25).map(|number| {
            json!({"PutRequest": {"Item": {"id": {"S": number.to_string()}}}})
        }).collect::<Vec<_>>()}});
        assert_eq!(
            third.call("BatchWriteItem", &batch).await.unwrap(),
            json!({"UnprocessedItems": {}})
        );
        assert_eq!(
            one.call("Scan", &json!({"TableName": "items", "ConsistentRead": true})).await.unwrap()
                ["Count"],
            26
        );
        third.call("DeleteTable", &json!({"TableName": "items"})).await.unwrap();
        clients.rotate_left(1);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn users_have_access_keys_with_their_permissions() {
    let mut member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let endpoint = member.endpoint().to_owned();
    let ctl = |words: &str| {
        let mut command = Command::new(quoratectl());
        command.arg("--endpoints").arg(&endpoint).args(words.split(' '));
        String::from_utf8(output(&mut command).stdout).unwrap()
    };
    let create_key = |user: &str, login: &str| {
        let created = ctl(&format!("{login}dynamodb create-access-key {user}"));
        let value =
            |name| created.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned();
        (value("AWS_ACCESS_KEY_ID="), value("AWS_SECRET_ACCESS_KEY="))
    };
    let mut client = DynamoDb::to(&member).await;
    for name in ["open", "closed"] {
        client.call("CreateTable", &table(name)).await.unwrap();
    }
    for words in [
        "user add root:secret",
        "user grant-role root root",
        "user add alice:secret",
        "role add reader",
        "role grant-permission reader readwrite dynamodb/open",
        "user grant-role alice reader",
    ] {
        ctl(words);
    }
    let alice = create_key("alice", "");
    ctl("auth enable");
    let login = "--user root:secret ";
    let root = create_key("root", login);

    let put = |table: &str| json!({"TableName": table, "Item": {"id": {"S": "a"}}});
    let missing = Err("MissingAuthenticationTokenException".to_owned());
    assert_eq!(client.call("PutItem", &put("open")).await, missing);
    client.key = Some(alice.clone());
    assert_eq!(client.call("PutItem", &put("open")).await, Ok(json!({})));
    let denied = Err("AccessDeniedException".to_owned());
    assert_eq!(client.call("PutItem", &put("closed")).await, denied);
    assert_eq!(client.call("Scan", &json!({"TableName": "closed"})).await, denied);
    assert_eq!(client.call("ListTables", &json!({})).await, denied);
    client.key = Some((alice.0.clone(), root.1.clone()));
    let invalid = Err("InvalidSignatureException".to_owned());
    assert_eq!(client.call("PutItem", &put("open")).await, invalid);

    member.kill().await;
    member.restart();
    member.until_ready().await;
    let mut client = DynamoDb::to(&member).await;
    client.key = Some(root.clone());
    let tables = client.call("ListTables", &json!({})).await;
    assert_eq!(tables, Ok(json!({"TableNames": ["closed", "open"]})));
    assert_eq!(ctl(&format!("{login}dynamodb list-tables")), "closed\nopen\n");
    assert_eq!(ctl(&format!("{login}dynamodb scan open")), "{\"id\":{\"S\":\"a\"}}\n");
    let keys = ctl(&format!("{login}dynamodb list-access-keys"));
    assert!(keys.contains(&alice.0) && !keys.contains(&alice.1), "{keys}");

    // A new user with the name of a deleted one does not inherit the access keys.
    ctl(&format!("{login}user delete alice"));
    ctl(&format!("{login}user add alice:other"));
    client.key = Some(alice);
    let unknown = Err("UnrecognizedClientException".to_owned());
    assert_eq!(client.call("PutItem", &put("open")).await, unknown);
    ctl(&format!("{login}dynamodb delete-access-key {}", root.0));
    client.key = Some(root);
    assert_eq!(client.call("ListTables", &json!({})).await, unknown);
}

#[tokio::test]
async fn unusual_requests_are_refused() {
    let member = Server::start_alone_with(
        &program_under_test(),
        &[URL_FLAG, "--quorate-dynamodb-memory-bytes=300000"],
    );
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    // Regression: the connection was reset while a client was sending a large body.
    let large = vec![b' '; 17 << 20];
    let page = client.send("ListTables", &large, "origin: http://page.example\r\n").await.unwrap();
    assert_eq!(page.result(), Err("AccessDeniedException".to_owned()));
    assert!(!page.headers.contains("access-control"), "{}", page.headers);

    assert_eq!(client.send("ListTables", &large, "").await.unwrap().status, 413);
    let mut client = DynamoDb::to(&member).await;
    let unknown = Err("UnknownOperationException".to_owned());
    assert_eq!(client.call("CreateBackup", &json!({})).await, unknown);
    let answer = client.send("ListTables", b"{}", "").await.unwrap();
    let checksum = format!("x-amz-crc32: {}\r\n", quorate_dynamodb::checksum(&answer.body));
    assert!(answer.headers.contains(&checksum), "{}", answer.headers);
    assert!(answer.headers.contains("content-type: application/x-amz-json-1.0"));

    let deadline = clock::now() + TIMEOUT;
    let mut number = 0;
    let refused = loop {
        number += 1;
        let text = "x".repeat(100_000);
        let item = json!({"id": {"S": number.to_string()}, "text": {"S": text}});
        if let Err(error) =
            client.call("PutItem", &json!({"TableName": "items", "Item": item})).await
        {
            break error;
        }
        assert!(clock::now() < deadline, "memory is limited");
    };
    assert_eq!(refused, "ItemCollectionSizeLimitExceededException");
    // Regression: writes that do not increase the size were refused, too.
    let same = json!({"id": {"S": "1"}, "text": {"S": "y".repeat(100_000)}});
    client.call("PutItem", &json!({"TableName": "items", "Item": same})).await.unwrap();
    client
        .call("DeleteItem", &json!({"TableName": "items", "Key": {"id": {"S": "1"}}}))
        .await
        .unwrap();
}

#[tokio::test]
async fn expired_items_disappear() {
    let cluster = Cluster::start_with(&program_under_test(), 3, &[URL_FLAG]);
    let mut client = DynamoDb::to(&cluster.members[0]).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    let expiry = json!({"AttributeName": "ttl", "Enabled": true});
    let enable = json!({"TableName": "items", "TimeToLiveSpecification": expiry});
    client.call("UpdateTimeToLive", &enable).await.unwrap();
    let now = clock::unix_ms() / 1000;
    for (id, ttl) in [("old", now - 5), ("new", now + 3600)] {
        let item = json!({"id": {"S": id}, "ttl": {"N": ttl.to_string()}});
        client.call("PutItem", &json!({"TableName": "items", "Item": item})).await.unwrap();
    }
    let deadline = clock::now() + TIMEOUT;
    let scan = json!({"TableName": "items", "ConsistentRead": true});
    while client.call("Scan", &scan).await.unwrap()["Count"] != 1 {
        assert!(clock::now() < deadline, "the old item expires");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Follows the stream `arn` to its end, or until it has `count` records.
async fn follow(client: &mut DynamoDb, arn: &Value, count: usize) -> Vec<Value> {
    let described = client.call("DescribeStream", &json!({"StreamArn": arn})).await.unwrap();
    let shard = &described["StreamDescription"]["Shards"][0]["ShardId"];
    let start = json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON"});
    let mut iterator = client.call("GetShardIterator", &start).await.unwrap();
    let deadline = clock::now() + TIMEOUT;
    let mut records = Vec::new();
    let mut next = iterator["ShardIterator"].take();
    while records.len() < count {
        assert!(clock::now() < deadline, "{} records of {count}", records.len());
        let page = json!({"ShardIterator": next, "Limit": 10});
        let mut page = client.call("GetRecords", &page).await.unwrap();
        records.extend(page["Records"].as_array().unwrap().iter().cloned());
        next = page["NextShardIterator"].take();
        tokio::task::yield_now().await;
    }
    records
}

#[tokio::test]
#[ignore = "slow"]
async fn all_members_have_the_same_stream_after_a_restart() {
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &[URL_FLAG]);
    let mut clients = join_all(cluster.members.iter().map(DynamoDb::to)).await;
    let arn = &create_with_stream(&mut clients[0]).await;
    for number in 0..30 {
        // Let the items grow, to also cover long items, whose stream records are stored in several pieces.
        let text = "x".repeat(100 * number);
        let item = json!({"id": {"S": (number % 7).to_string()}, "text": {"S": text}});
        let put = json!({"TableName": "items", "Item": item});
        clients[number % 3].call("PutItem", &put).await.unwrap();
    }
    let expected = follow(&mut clients[0], arn, 30).await;
    for (number, record) in expected.iter().enumerate() {
        let text = record["dynamodb"]["NewImage"]["text"]["S"].as_str().unwrap();
        assert_eq!(text.len(), 100 * number);
    }
    cluster.members[1].kill().await;
    cluster.members[1].restart();
    cluster.members[1].until_ready().await;
    for member in &cluster.members[1..] {
        let mut client = DynamoDb::to(member).await;
        assert!(follow(&mut client, arn, 30).await == expected, "the records differ");
    }
}

/// Creates the table `items` with a stream that records old and new images, and returns the stream's ARN.
async fn create_with_stream(client: &mut DynamoDb) -> Value {
    let mut request = table("items");
    request["StreamSpecification"] =
        json!({"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"});
    client.call("CreateTable", &request).await.unwrap()["TableDescription"]["LatestStreamArn"]
        .take()
}

/// The iterator for the records after the one with `number`.
async fn iterator_after(
    client: &mut DynamoDb,
    arn: &Value,
    number: &Value,
) -> Result<Value, String> {
    let described = client.call("DescribeStream", &json!({"StreamArn": arn})).await?;
    let shard = &described["StreamDescription"]["Shards"][0]["ShardId"];
    let kind = "AFTER_SEQUENCE_NUMBER";
    let start = json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": kind, "SequenceNumber": number});
    client.call("GetShardIterator", &start).await
}

/// Waits until the size of the streams of `member` is in `expected`.
async fn until_stream_bytes(member: &Server, expected: std::ops::Range<u64>) {
    let deadline = clock::now() + TIMEOUT;
    loop {
        let page = http_get(member.endpoint(), "/metrics").await;
        let line =
            page.lines().find_map(|line| line.strip_prefix("quorate_dynamodb_stream_bytes "));
        let bytes = line.unwrap().parse().unwrap();
        if expected.contains(&bytes) {
            return;
        }
        assert!(clock::now() < deadline, "streams have {bytes} bytes, not {expected:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Regression: nothing limited a stream, and nothing freed its space for a day.
#[tokio::test]
#[ignore = "slow"]
async fn streams_are_trimmed_at_their_limit_and_can_be_dropped() {
    let flags = [URL_FLAG, "--quorate-dynamodb-stream-bytes=1000000"];
    let cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    let mut client = DynamoDb::to(&cluster.members[0]).await;
    let arn = create_with_stream(&mut client).await;
    let mut first = Value::Null;
    for number in 0..20 {
        let item = json!({"id": {"S": "a"}, "text": {"S": "x".repeat(100_000 + number)}});
        client.call("PutItem", &json!({"TableName": "items", "Item": item})).await.unwrap();
        if number == 0 {
            first = follow(&mut client, &arn, 1).await[0]["dynamodb"]["SequenceNumber"].take();
        }
    }
    for member in &cluster.members {
        let refused = iterator_after(&mut DynamoDb::to(member).await, &arn, &first).await;
        assert_eq!(refused, Err("TrimmedDataAccessException".to_owned()));
        until_stream_bytes(member, 700_000..1_000_000).await;
    }
    client.call("DeleteTable", &json!({"TableName": "items"})).await.unwrap();
    let endpoint = cluster.members[1].endpoint();
    output(Command::new(quoratectl()).args([
        "--endpoints",
        endpoint,
        "dynamodb",
        "drop-stream",
        "items",
    ]));
    assert_eq!(client.call("ListStreams", &json!({})).await, Ok(json!({"Streams": []})));
    for member in &cluster.members {
        until_stream_bytes(member, 0..1).await;
    }
}

/// Regression: the restored cluster reused sequence numbers, so the consumer got only 5 of the 15 changes.
#[tokio::test]
async fn consumer_of_a_stream_misses_no_change_after_a_restore() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.db");
    let data_dir = folder.path().join("data");
    let put_items = async |client: &mut DynamoDb, count: usize| {
        for id in 0..count {
            let put = json!({"TableName": "items", "Item": {"id": {"S": id.to_string()}}});
            client.call("PutItem", &put).await.unwrap();
        }
    };
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let mut client = DynamoDb::to(&member).await;
    let arn = create_with_stream(&mut client).await;
    std::fs::write(&file, save(member.endpoint()).await).unwrap();
    put_items(&mut client, 10).await;
    let checkpoint = follow(&mut client, &arn, 10).await[9]["dynamodb"]["SequenceNumber"].take();

    let mut command = Command::new(quoratectl());
    output(command.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data_dir));
    let mut restored = Server::launch(Launch::alone(&program_under_test(), &data_dir, &[URL_FLAG]));
    restored.until_ready().await;
    let mut client = DynamoDb::to(&restored).await;
    put_items(&mut client, 15).await;
    let iterator = iterator_after(&mut client, &arn, &checkpoint).await.unwrap();
    let page = client.call("GetRecords", &iterator).await.unwrap();
    assert_eq!(page["Records"].as_array().unwrap().len(), 15);
}

/// Regression: backups lacked the first table.
#[tokio::test]
async fn backup_contains_every_table() {
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("backup.db");
    let data_dir = folder.path().join("data");
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let mut client = DynamoDb::to(&member).await;
    for name in ["first", "second"] {
        client.call("CreateTable", &table(name)).await.unwrap();
        let put = json!({"TableName": name, "Item": {"id": {"S": name}}});
        client.call("PutItem", &put).await.unwrap();
    }
    std::fs::write(&file, save(member.endpoint()).await).unwrap();
    let mut command = Command::new(quoratectl());
    output(command.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&data_dir));
    let mut restored = Server::launch(Launch::alone(&program_under_test(), &data_dir, &[URL_FLAG]));
    restored.until_ready().await;
    let mut client = DynamoDb::to(&restored).await;
    for name in ["first", "second"] {
        let scanned = client.call("Scan", &json!({"TableName": name})).await.unwrap();
        assert_eq!(scanned["Items"], json!([{"id": {"S": name}}]));
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn an_export_is_imported_into_a_new_table() {
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let import = |words: &[&str]| {
        let mut command = Command::new(quoratectl());
        command.args(["--endpoints", member.endpoint(), "dynamodb", "import", "items"]).args(words);
        let output = command.output().unwrap();
        let text = [output.stdout, output.stderr].concat();
        (output.status.success(), String::from_utf8(text).unwrap())
    };
    let described = json!({"Table": table("old")}).to_string();
    std::fs::write(path("table.txt"), described).unwrap();
    let line = |id: usize| format!("{}\n", json!({"Item": {"id": {"S": id.to_string()}}}));
    std::fs::write(path("a.json"), (0..300).map(line).collect::<String>()).unwrap();
    let (is_imported, text) = import(&[&path("a.json")]);
    assert!(!is_imported && text.contains("Table: items not found"), "{text}");
    let create = format!("--create-from={}", path("table.txt"));
    for _ in 0..2 {
        let imported = import(&[folder.path().to_str().unwrap(), &create]);
        assert_eq!(imported, (true, "Imported 300 items\n".to_owned()));
    }
    let mut client = DynamoDb::to(&member).await;
    let count = json!({"TableName": "items", "Select": "COUNT"});
    assert_eq!(client.call("Scan", &count).await.unwrap()["Count"], 300);
    // Regression: an item of 300 KB did not fit into a request, because its JSON form takes 2.6 MB.
    let flags = vec![json!({"BOOL": true}); 190_000];
    let large = json!({"Item": {"id": {"S": "large"}, "flags": {"L": flags}}}).to_string();
    std::fs::write(path("large.json"), large).unwrap();
    assert_eq!(import(&[&path("large.json")]), (true, "Imported 1 item\n".to_owned()));
    let long = "x".repeat(500_000);
    for refused in [json!({"other": {"S": "x"}}), json!({"id": {"S": "b"}, "text": {"S": long}})] {
        std::fs::write(path("b.json"), line(1) + &json!({"Item": refused}).to_string()).unwrap();
        let (is_imported, text) = import(&[&path("b.json")]);
        assert!(!is_imported && text.contains("b.json:2: "), "{text}");
    }
}

/// Regression: some items were imported, and the command succeeded.
#[tokio::test]
#[ignore = "slow"]
async fn incomplete_input_is_imported_only_on_request() {
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    let items = Vec::from_iter((0..100).map(|id| json!({"id": {"S": id.to_string()}})));
    let last = json!({"Items": items}).to_string();
    let page = json!({"Items": items, "LastEvaluatedKey": items[99]}).to_string();
    let tables = json!({"items": items, "others": items}).to_string();
    let throttled =
        json!({"Responses": {"items": items}, "UnprocessedKeys": {"items": {}}}).to_string();
    let import = |name: &str, text: &str, flags: &str| {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in [("a.json", &last[..]), ("README", "An export."), (name, text)] {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        let line = format!("dynamodb import items {}{flags}", folder.path().display());
        support::ctl::try_ctl(member.endpoint(), &line)
    };
    let gaps = [
        ("b.json", &page, "ends before the last page"),
        ("b.json", &tables, "also has items of the table"),
        ("b.json", &throttled, "UnprocessedKeys"),
        ("b.jsonl", &last, "would not be imported"),
    ];
    for (name, text, reason) in gaps {
        let error = import(name, text, "").unwrap_err();
        assert!(error.contains(reason) && error.contains("--leave-behind"), "{error}");
    }
    assert!(import("b.json", "{", " --leave-behind").unwrap_err().contains("b.json:1: "));
    let count = json!({"TableName": "items", "Select": "COUNT"});
    assert_eq!(client.call("Scan", &count).await.unwrap()["Count"], 0);
    for (name, text, _) in gaps {
        import(name, text, " --leave-behind").unwrap();
    }
    assert!(import("0.json", &page, "").unwrap().contains("Imported 200 items"));

    // A pipe can be read only once.
    let (reader, mut writer) = std::io::pipe().unwrap();
    std::io::Write::write_all(&mut writer, last.as_bytes()).unwrap();
    drop(writer);
    let mut piped =
        support::ctl::command_line(member.endpoint(), "dynamodb import items /dev/stdin");
    assert_eq!(support::ctl::stdout(piped.stdin(reader)), "Imported 100 items\n");
}

#[tokio::test]
async fn statements_of_a_batch_have_their_own_results() {
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    let insert = json!({"Statement": "INSERT INTO items VALUE {'id': 'a', 'n': 1}"});
    let update = json!({"Statement": "UPDATE items SET n = n + 1 WHERE id = 'a'"});
    let batch = json!({"Statements": [insert, insert, update]});
    let response = client.call("BatchExecuteStatement", &batch).await.unwrap();
    assert_eq!(response["Responses"][1]["Error"]["Code"], "DuplicateItem");
    let duplicate = client.call("ExecuteStatement", &insert).await;
    assert_eq!(duplicate, Err("DuplicateItemException".to_owned()));
    let select = json!({"Statement": "SELECT n FROM items", "ConsistentRead": true});
    let response = client.call("ExecuteStatement", &select).await.unwrap();
    assert_eq!(response["Items"], json!([{"n": {"N": "2"}}]));
}

/// Regression: a projection with many paths into one list scanned that list from its beginning for each path. Writes
/// were blocked meanwhile.
#[tokio::test]
#[ignore = "slow"]
async fn many_paths_into_long_lists_take_no_longer_than_one() {
    let member = Server::start_alone_with(&program_under_test(), &[URL_FLAG]);
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("items")).await.unwrap();
    let keys: Vec<Value> = (0..4).map(|id| json!({"id": {"S": id.to_string()}})).collect();
    for key in &keys {
        let mut item = key.clone();
        item["l"] = json!({"L": vec![json!({"N": "1"}); 100_000]});
        client.call("PutItem", &json!({"TableName": "items", "Item": item})).await.unwrap();
    }
    let mut spent = Vec::new();
    for count in [1, 350] {
        let paths: Vec<String> = (0..count).map(|at| format!("l[{}]", 99_999 - at)).collect();
        let request = json!({"Keys": keys, "ProjectionExpression": paths.join(",")});
        let begun = clock::now();
        let batch = json!({"RequestItems": {"items": request}});
        let found = client.call("BatchGetItem", &batch).await.unwrap();
        spent.push(clock::now() - begun);
        let items = found["Responses"]["items"].as_array().unwrap();
        assert_eq!(items.len(), keys.len());
        assert!(items.iter().all(|item| item["l"]["L"].as_array().unwrap().len() == count));
    }
    assert!(spent[1] < 30 * spent[0], "{spent:?}");
}

#[tokio::test]
async fn encryption_and_recovery_are_claimed_only_with_their_flag() {
    const FLAG: &str = "--quorate-dynamodb-encrypted-and-backed-up";
    let encrypt =
        |is_enabled| json!({"TableName": "plain", "SSESpecification": {"Enabled": is_enabled}});
    let recover = |is_enabled| {
        let recovery = json!({"PointInTimeRecoveryEnabled": is_enabled});
        json!({"TableName": "plain", "PointInTimeRecoverySpecification": recovery})
    };
    let mut create = table("secret");
    create["SSESpecification"] = json!({"KMSMasterKeyId": "key"});
    let enabling = [
        ("CreateTable", create),
        ("UpdateTable", encrypt(true)),
        ("UpdateContinuousBackups", recover(true)),
    ];
    let claims = async |client: &mut DynamoDb| {
        let named = json!({"TableName": "plain"});
        let throughput =
            json!({"TableName": "plain", "WarmThroughput": {"ReadUnitsPerSecond": 20_000}});
        [
            client.call("DescribeTable", &named).await,
            client.call("UpdateTable", &throughput).await,
            client.call("DescribeContinuousBackups", &named).await,
        ]
        .map(|response| response.unwrap().to_string().contains("ENABLED"))
    };

    let mut member = Server::start_alone_with(&program_under_test(), &[URL_FLAG, FLAG]);
    let mut client = DynamoDb::to(&member).await;
    client.call("CreateTable", &table("plain")).await.unwrap();
    for (operation, request) in &enabling {
        client.call(operation, request).await.unwrap();
    }
    assert_eq!(claims(&mut client).await, [true; 3]);

    member.kill().await;
    member.restart_with(&[URL_FLAG]);
    member.until_ready().await;
    let mut client = DynamoDb::to(&member).await;
    assert_eq!(claims(&mut client).await, [false; 3]);
    for (operation, request) in &enabling {
        let response = client.send(operation, request.to_string().as_bytes(), "").await.unwrap();
        let text = String::from_utf8(response.body).unwrap();
        assert!(text.contains("ValidationException") && text.contains(FLAG), "{operation}: {text}");
    }
    client.call("UpdateTable", &encrypt(false)).await.unwrap();
    client.call("UpdateContinuousBackups", &recover(false)).await.unwrap();
}
