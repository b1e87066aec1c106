//! A data directory and a backup of release 0.3.0, with data of all four APIs. This release must serve all the data,
//! both before and after raising the feature level. It must also accept changes to the data, and still have everything
//! after a restart.
//!
//! To write `fixtures/release-0.3.0` again, delete it and run the following command, where `PROGRAM` is the server of
//! that release: `QUORATE_TEST_SERVER=PROGRAM cargo test --test it write_the_fixtures_of_a_release -- --ignored`.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use quorate::clock;
use quorate_zookeeper::{Acl, Code, ConnectRequest, Id, Read, Request, Response, flag, permission};
use serde_json::{Value, json};

use super::upgrade::{folder, pack, unpack};
use super::upgrade_redis::{ctl, launch, until_raised};
use crate::support::dynamodb::{DynamoDb, table};
use crate::support::faults::machine::compile;
use crate::support::faults::page::Page;
use crate::support::program::{output, quoratectl};
use crate::support::redis::Redis;
use crate::support::server::{Launch, Server};
use crate::support::zookeeper::{
    self, ZooKeeper, create, create_with, get_children, get_data, set_data,
};

/// Enables the APIs other than etcd's. The ZooKeeper session in the fixtures must not expire during a test, even on a
/// busy machine.
pub(crate) const API_FLAGS: [&str; 5] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
    "--quorate-zookeeper-settings=maxSessionTimeout=3600000",
    "--bcrypt-cost=4",
];

const SESSION_TIMEOUT_MS: i32 = 3_600_000;

/// The wall-clock time at which the fixtures are written, 2100-01-01. It is in the future because DynamoDB streams drop
/// records that are older than a day.
const WRITTEN_AT_UNIX_MS: i64 = 4_102_444_800_000;

/// Queries of Redis keys, one for each type.
const REDIS_QUERIES: [&str; 9] = [
    "get text",
    "bitcount long",
    "hgetall hash",
    "lrange list 0 -1",
    "sort set alpha",
    "zrange scores 0 -1 withscores",
    "xrange stream - +",
    "xpending stream readers",
    "exists timed",
];

/// Clients of all APIs of one member.
pub(crate) struct Clients<'m> {
    member: &'m Server,
    redis: Redis,
    zookeeper: ZooKeeper,
    tables: DynamoDb,
    /// The flag with which `quoratectl` logs in.
    login: Option<&'static str>,
}

impl<'m> Clients<'m> {
    /// Connects without a user.
    pub(crate) async fn new(member: &'m Server) -> Clients<'m> {
        let mut zookeeper = ZooKeeper::connect(
            &zookeeper::address(member).await,
            &zookeeper::new_session(SESSION_TIMEOUT_MS),
        )
        .await
        .unwrap();
        zookeeper.call(Request::Auth { scheme: "digest", auth: b"ann:secret" }).await.unwrap();
        let (redis, tables) = (Redis::to(member).await, DynamoDb::to(member).await);
        Clients { member, redis, zookeeper, tables, login: None }
    }

    /// Connects as root, whose access key is among the `secrets` of the fixtures.
    async fn logged_in(member: &'m Server, secrets: &Value) -> Clients<'m> {
        let mut clients = Clients::new(member).await;
        assert_eq!(clients.redis.call("auth root secret").await, "+OK");
        let part = |name: &str| secrets["key"][name].as_str().unwrap().to_owned();
        clients.tables.key = Some((part("AccessKeyId"), part("SecretAccessKey")));
        Clients { login: Some("--user=root:secret"), ..clients }
    }

    fn ctl(&self, line: &str) -> String {
        ctl(self.member, &self.login.into_iter().chain(line.split(' ')).collect::<Vec<_>>())
    }

    async fn call(&mut self, operation: &str, parameters: Value) -> Value {
        let result = self.tables.call(operation, &parameters).await;
        result.unwrap_or_else(|error| panic!("{operation} {parameters}: {error}"))
    }

    /// Writes data of every kind. That includes an ephemeral znode, which belongs to the session of `self.zookeeper`.
    pub(crate) async fn fill(&mut self) {
        let granted: Value =
            serde_json::from_str(&self.ctl("lease grant 1000000 -w json")).unwrap();
        for line in [
            "put app/config first",
            "put app/config second",
            &format!("put app/leased value --lease={:x}", granted["ID"].as_i64().unwrap()),
            "user add root:secret",
            "user grant-role root root",
            "role add reader",
            "role grant-permission reader read app/ --prefix",
            "user add ann:secret",
            "user grant-role ann reader",
        ] {
            self.ctl(line);
        }
        for command in [
            "set text hello",
            "setrange long 70000 end",
            "hset hash a 1 b 2",
            "rpush list one two three",
            "sadd set one two",
            "zadd scores 1 one 2.5 two",
            "xadd stream 1-1 a 1",
            "xadd stream 1-2 b 2",
            "xgroup create stream readers 0",
            "xreadgroup group readers reader count 1 streams stream >",
            "set timed x ex 4000000000",
        ] {
            let reply = self.redis.call(command).await;
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
        let private =
            Acl { permissions: permission::READ | permission::ADMIN, id: Id::new("auth", "") };
        for request in [
            create("/app", flag::PERSISTENT),
            set_data("/app", b"changed"),
            create("/app/job-", flag::SEQUENTIAL),
            create_with("/app/private", flag::PERSISTENT, vec![private]),
            create("/app/leader", flag::EPHEMERAL),
        ] {
            self.zookeeper.call(request).await.unwrap();
        }
        self.create_table().await;
        for (id, colour) in [("a", "red"), ("b", "red"), ("c", "red"), ("b", "blue")] {
            let item =
                json!({"id": {"S": id}, "colour": {"S": colour}, "tags": {"L": [{"N": "1.5"}]}});
            self.call("PutItem", json!({"TableName": "items", "Item": item})).await;
        }
        self.call("DeleteItem", json!({"TableName": "items", "Key": {"id": {"S": "c"}}})).await;
    }

    /// Creates a table with an index and a stream.
    async fn create_table(&mut self) {
        let mut items = table("items");
        let attributes = items["AttributeDefinitions"].as_array_mut().unwrap();
        attributes.push(json!({"AttributeName": "colour", "AttributeType": "S"}));
        items["GlobalSecondaryIndexes"] = json!([{
            "IndexName": "by-colour",
            "KeySchema": [{"AttributeName": "colour", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }]);
        items["StreamSpecification"] =
            json!({"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"});
        self.call("CreateTable", items).await;
    }

    /// Changes the data of every API, in a way that depends on what is stored.
    pub(crate) async fn change(&mut self) {
        self.ctl("put app/leased changed --ignore-lease");
        assert!(self.redis.call("rpush list more").await.starts_with(':'));
        self.zookeeper.call(create("/app/job-", flag::SEQUENTIAL)).await.unwrap();
        let update = json!({
            "TableName": "items",
            "Key": {"id": {"S": "a"}},
            "UpdateExpression": "ADD changes :one",
            "ConditionExpression": "attribute_exists(colour)",
            "ExpressionAttributeValues": {":one": {"N": "1"}},
        });
        self.call("UpdateItem", update).await;
    }

    /// All data, as text.
    pub(crate) async fn describe(&mut self) -> String {
        let mut text = String::new();
        for line in ["get app/config --rev=2", "user get ann", "role get reader"] {
            write!(text, "{line}:\n{}", self.ctl(line)).unwrap();
        }
        let keys: Value = serde_json::from_str(&self.ctl("get app/ --prefix -w json")).unwrap();
        let lease = keys["kvs"][1]["lease"].as_i64().expect("the second key has a lease");
        let lease = self.ctl(&format!("lease timetolive {lease:x} --keys -w json"));
        let lease: Value = serde_json::from_str(&lease).unwrap();
        writeln!(text, "keys: {}\nlease: {} {}", keys["kvs"], lease["granted-ttl"], lease["keys"])
            .unwrap();
        for query in REDIS_QUERIES {
            writeln!(text, "{query}: {}", self.redis.call(query).await).unwrap();
        }
        text + &self.describe_znodes().await + &self.describe_table().await
    }

    async fn describe_znodes(&mut self) -> String {
        let client = &mut self.zookeeper;
        client.call(Request::Sync { path: "/" }).await.unwrap();
        let children = client.call(get_children("/app", false)).await;
        let Ok(Response::Children { names, .. }) = children else { panic!("{children:?}") };
        let mut paths: Vec<String> = names.iter().map(|name| format!("/app/{name}")).collect();
        paths.push("/app".to_owned());
        paths.sort();
        let mut text = String::new();
        for path in &paths {
            let node = client.call(get_data(path, false)).await;
            let Ok(Response::Data { data, stat }) = node else { panic!("{path}: {node:?}") };
            let acl = client.call(Request::Read(Read::GetAcl { path })).await;
            let Ok(Response::Acl { acl, .. }) = acl else { panic!("{path}: {acl:?}") };
            writeln!(text, "{path}: {} {stat:?} {acl:?}", data.unwrap().escape_ascii()).unwrap();
        }
        text
    }

    async fn describe_table(&mut self) -> String {
        // Do a consistent read first, so that the later reads are not stale.
        let items = self.call("Scan", json!({"TableName": "items", "ConsistentRead": true})).await;
        let query = json!({
            "TableName": "items",
            "IndexName": "by-colour",
            "KeyConditionExpression": "colour = :red",
            "ExpressionAttributeValues": {":red": {"S": "red"}},
        });
        let red = self.call("Query", query).await;
        let table = self.call("DescribeTable", json!({"TableName": "items"})).await;
        let arn = &table["Table"]["LatestStreamArn"];
        let stream = self.call("DescribeStream", json!({"StreamArn": arn})).await;
        let shard = &stream["StreamDescription"]["Shards"][0]["ShardId"];
        let start =
            json!({"StreamArn": arn, "ShardId": shard, "ShardIteratorType": "TRIM_HORIZON"});
        let iterator = self.call("GetShardIterator", start).await;
        let page =
            self.call("GetRecords", json!({"ShardIterator": iterator["ShardIterator"]})).await;
        let mut text =
            format!("items: {}\nred items: {}\nstream: {arn}\n", items["Items"], red["Items"]);
        for record in page["Records"].as_array().unwrap() {
            writeln!(text, "{}: {}", record["eventName"], record["dynamodb"]).unwrap();
        }
        text
    }
}

fn fixture(name: &str) -> PathBuf {
    folder().join("release-0.3.0").join(name)
}

/// The command line of the fixtures' member, with its data in `dir`.
fn launch_with_apis(dir: &Path) -> Launch {
    let mut launch = launch(dir);
    launch.extra.extend(API_FLAGS[1..].iter().map(|&flag| flag.to_owned()));
    launch
}

#[tokio::test]
#[ignore = "it writes fixtures, and checks nothing"]
async fn write_the_fixtures_of_a_release() {
    fs::create_dir(fixture("")).expect("the fixtures do not exist");
    let scratch = tempfile::tempdir().unwrap();
    let source = include_str!("../../support/faults/interpose.c");
    let library = compile(scratch.path(), "interpose.so", source, &["-shared", "-fPIC"]);
    let page = Page::new(scratch.path());
    page.shift_clock(WRITTEN_AT_UNIX_MS - clock::unix_ms().cast_signed());
    let dir = scratch.path().join("data");
    let mut member =
        Server::launch(Launch { within: page.within(&library), ..launch_with_apis(&dir) });
    member.until_ready().await;
    let mut clients = Clients::new(&member).await;
    clients.fill().await;
    // Waits for a checkpoint, so that the earlier data is in the storage and the later data only in the log.
    let checkpoint = dir.join("member/state/state-1/CHECKPOINT");
    let before = fs::read(&checkpoint).ok();
    while fs::read(&checkpoint).ok() == before {
        clients.redis.call("set text hello").await;
    }
    clients.change().await;
    fs::write(fixture("contents.txt"), clients.describe().await).unwrap();
    let key: Value =
        serde_json::from_str(&clients.ctl("dynamodb create-access-key root -w json")).unwrap();
    let session = &clients.zookeeper.session;
    let secrets = json!({"key": key, "session": session.session, "password": session.password});
    fs::write(fixture("secrets.json"), format!("{secrets}\n")).unwrap();
    let mut backup =
        GzEncoder::new(File::create(fixture("backup.db.gz")).unwrap(), Compression::best());
    clients.ctl("auth enable");
    let file = scratch.path().join("backup.db");
    ctl(&member, &["--user=root:secret", "snapshot", "save", file.to_str().unwrap()]);
    backup.write_all(&fs::read(file).unwrap()).unwrap();
    backup.finish().unwrap();
    drop(clients);
    member.kill().await;
    fs::write(fixture("data.gz"), pack(&dir)).unwrap();
}

/// Starts a member on the data of the fixtures in `dir`, and checks all of it.
async fn check(dir: &Path) {
    let expected = fs::read_to_string(fixture("contents.txt")).unwrap();
    let secrets: Value =
        serde_json::from_slice(&fs::read(fixture("secrets.json")).unwrap()).unwrap();
    let mut member = Server::launch(launch_with_apis(dir));
    member.until_ready().await;
    let mut clients = Clients::logged_in(&member, &secrets).await;
    assert_eq!(clients.describe().await, expected);
    until_raised(dir).await;
    assert_eq!(clients.describe().await, expected);

    // Users and ACLs still apply.
    assert_eq!(ctl(&member, &["--user=ann:secret", "get", "app/config"]), "app/config\nsecond\n");
    assert!(Redis::to(&member).await.call("get text").await.starts_with("-NOAUTH"));
    let session = ConnectRequest {
        session: secrets["session"].as_i64().unwrap(),
        password: serde_json::from_value(secrets["password"].clone()).unwrap(),
        ..zookeeper::new_session(SESSION_TIMEOUT_MS)
    };
    let mut owner = ZooKeeper::connect(&zookeeper::address(&member).await, &session).await.unwrap();
    assert_eq!(owner.session.session, session.session, "the session continues");
    assert_eq!(owner.call(get_data("/app/private", false)).await, Err(Code::NoAuth));
    owner.call(Request::CloseSession).await.unwrap();

    clients.change().await;
    let changed = clients.describe().await;
    assert!(!changed.contains("/app/leader"), "the znode ends with its session:\n{changed}");
    for part in ["three more more", "/app/job-0000000004", r#""changes":{"N":"2"}"#] {
        assert!(changed.contains(part), "{part} is missing:\n{changed}");
    }
    drop(clients);
    member.kill().await;
    member.restart();
    member.until_ready().await;
    assert_eq!(Clients::logged_in(&member, &secrets).await.describe().await, changed);
}

#[tokio::test]
async fn data_directory_of_release_0_3_0_is_preserved() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    unpack(&fixture("data.gz"), &dir);
    check(&dir).await;
}

#[tokio::test]
async fn backup_of_release_0_3_0_is_restored() {
    let scratch = tempfile::tempdir().unwrap();
    let file = scratch.path().join("backup.db");
    let mut packed = GzDecoder::new(File::open(fixture("backup.db.gz")).unwrap());
    io::copy(&mut packed, &mut File::create(&file).unwrap()).unwrap();
    let dir = scratch.path().join("data");
    let addresses = launch(&dir).addresses;
    let mut restore = Command::new(quoratectl());
    restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&dir);
    restore.args(["--name", &addresses.name, "--initial-advertise-peer-urls", &addresses.peer_url]);
    output(restore.arg(format!("--initial-cluster={}={}", addresses.name, addresses.peer_url)));
    check(&dir).await;
}
