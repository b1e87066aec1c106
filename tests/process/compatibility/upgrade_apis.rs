//! Data directories and backups of releases since 0.3.0, with data of all four APIs. This release must serve all the
//! data, both before and after raising the feature level. It must also accept changes to the data, and still have
//! everything after a restart, as must a member that is added afterwards.
//!
//! | from release | the fixtures also have |
//! |---|---|
//! | 0.4.0 | value files, stamps, request ids and an encrypted continuous backup |
//! | 0.5.0 | a retention rule, a script that exceeded its share of the memory, and a second history in that backup |
//!
//! To write the fixtures of another release, run the following command, where `DIR` contains both of its programs:
//! `QUORATE_TEST_SERVER=DIR/quorate cargo test --test process write_the_fixtures_of_a_release -- --ignored`.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use quorate_proto::etcdserverpb::PutRequest;
use quorate_tasks::clock;
use quorate_zookeeper::{Acl, Code, ConnectRequest, Id, Read, Request, Response, flag, permission};
use serde_json::{Value, json};
use support::client::{channel, kv, put};
use support::ctl::{command, ctl, stdout, try_ctl};
use support::dynamodb::{DynamoDb, table};
use support::faults::machine::compile;
use support::faults::page::Page;
use support::files::files_below;
use support::fixtures::{AddedMember, folder, pack, unpack};
use support::program::{output, quoratectl};
use support::redis::Redis;
use support::server::{Launch, MemberAddresses, Server, program_under_test, with_memory};
use support::zookeeper::{self, ZooKeeper, create, create_with, get_children, get_data, set_data};

use super::upgrade_redis::{launch, until_raised};
use crate::operations::continuous::{ENCRYPT, Operator};

/// Enables the APIs other than etcd's. The ZooKeeper session in the fixtures must not expire during a test, even on a
/// busy machine.
pub(crate) const API_FLAGS: [&str; 5] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
    "--quorate-zookeeper-settings=maxSessionTimeout=3600000",
    "--bcrypt-cost=4",
];

const ROOT: &str = "--user=root:secret";

const TIMEOUT: Duration = Duration::from_secs(60);

const SESSION_TIMEOUT_MS: i32 = 3_600_000;

/// The wall-clock time at which the fixtures are written, 2100-01-01. It is in the future because DynamoDB streams drop
/// records that are older than a day.
const WRITTEN_AT_UNIX_MS: i64 = 4_102_444_800_000;

/// Runs the members that write fixtures at [`WRITTEN_AT_UNIX_MS`].
pub(super) struct FutureClock {
    page: Page,
    library: PathBuf,
}

impl FutureClock {
    pub(super) fn new(scratch: &Path) -> FutureClock {
        let source = include_str!("../../support/faults/interpose.c");
        let library = compile(scratch, "interpose.so", source, &["-shared", "-fPIC"]);
        let page = Page::new(scratch);
        page.shift_clock(WRITTEN_AT_UNIX_MS - clock::unix_ms().cast_signed());
        FutureClock { page, library }
    }

    /// The value of [`Launch::within`].
    pub(super) fn within(&self) -> Vec<OsString> {
        self.page.within(&self.library)
    }
}

/// The memory of the member that writes the fixtures.
const WRITER_MEMORY_MIB: u64 = 192;

/// Creates 160 MiB of keys, which exceeds Redis's share of [`WRITER_MEMORY_MIB`].
const OVERSIZED_SCRIPT: &str = "eval \"local v = string.rep('x', 2^20) for i = 1, 160 do redis.call('set', 'big' .. i, v) end\" 0";

const PAST_READ: &str = "get app/config --rev=2";

/// Replaces [`PAST_READ`] in the fixtures since release 0.5.0, in which only a retention rule keeps that revision.
const RETAINED_READ: &str = "export app/ --rev=2";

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
    /// The command that reads the first version of `app/config`.
    pub(super) past_read: &'static str,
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
        Clients { member, redis, zookeeper, tables, login: None, past_read: PAST_READ }
    }

    /// Connects as root, whose access key is among the `secrets` of the fixtures of `release`.
    async fn logged_in(member: &'m Server, release: &str, secrets: &Value) -> Clients<'m> {
        let mut clients = Clients::new(member).await;
        assert_eq!(clients.redis.call("auth root secret").await, "+OK");
        let part = |name: &str| secrets["key"][name].as_str().unwrap().to_owned();
        clients.tables.key = Some((part("AccessKeyId"), part("SecretAccessKey")));
        let past_read =
            if matches!(release, "0.3.0" | "0.4.0") { PAST_READ } else { RETAINED_READ };
        Clients { login: Some(ROOT), past_read, ..clients }
    }

    fn ctl(&self, line: &str) -> String {
        stdout(command(self.member.endpoint()).args(self.login).args(line.split(' ')))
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
        for line in [self.past_read, "user get ann", "role get reader"] {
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

pub(super) fn fixture(release: &str, name: &str) -> PathBuf {
    folder().join(format!("release-{release}")).join(name)
}

/// A value that is long enough for a value file.
fn long_value(word: &str) -> String {
    (0..80).map(|number| format!("{word}{number}")).collect()
}

/// Writes a long value with the request id `id`, and returns the previous value.
async fn put_long(member: &Server, id: &str) -> Option<Bytes> {
    let mut request =
        tonic::Request::new(PutRequest { prev_kv: true, ..put("long", long_value(id)) });
    request.metadata_mut().insert("quorate-request-id", id.parse().unwrap());
    let response = kv(channel(member.endpoint(), TIMEOUT)).put(request).await.unwrap();
    response.into_inner().prev_kv.map(|pair| pair.value)
}

/// The revisions of the long value, newest first.
fn history(member: &Server) -> Value {
    let text = ctl(member.endpoint(), &format!("{ROOT} history long -w json"));
    serde_json::from_str::<Value>(&text).unwrap()["revisions"].take()
}

/// The command line of the fixtures' member, with its data in `dir`.
fn launch_with_apis(dir: &Path) -> Launch {
    let mut launch = launch(dir);
    launch.extra.extend(API_FLAGS[1..].iter().map(|&flag| flag.to_owned()));
    launch
}

/// Retains the history below `app/`, and compacts that of the key `other`, whose revisions are 5 and 6.
fn retain_and_compact(member: &Server) {
    for line in
        ["retention set app/ --keep=30d", "put other 1", "put other 2", "compaction 6 --physical"]
    {
        ctl(member.endpoint(), line);
    }
}

/// Backs up an unrelated cluster, which gets a history of its own.
async fn back_up_another_cluster(operator: &Operator) {
    let member = Server::start_alone_with(&program_under_test(), &API_FLAGS);
    ctl(member.endpoint(), "put cluster unrelated");
    let uploader = operator.upload(&[member.endpoint().to_owned()], ENCRYPT);
    operator.until_covered(&member).await;
    uploader.stop();
}

#[tokio::test]
#[ignore = "it writes fixtures, and checks nothing"]
async fn manual_write_the_fixtures_of_a_release() {
    let mut operator = Operator::new("backup");
    operator.program = program_under_test().with_file_name("quoratectl");
    let version = output(Command::new(&operator.program).arg("version")).stdout;
    let release = str::from_utf8(&version).unwrap().split_whitespace().nth(2).unwrap();
    fs::create_dir(fixture(release, "")).expect("the fixtures do not exist");
    let scratch = tempfile::tempdir().unwrap();
    let future = FutureClock::new(scratch.path());
    let dir = scratch.path().join("data");
    back_up_another_cluster(&operator).await;
    let within = [future.within(), with_memory(WRITER_MEMORY_MIB)].concat();
    let mut launch = Launch { within, ..launch_with_apis(&dir) };
    launch
        .extra
        .extend(["--snapshot-count=200", "--snapshot-catchup-entries=50"].map(str::to_owned));
    let mut member = Server::launch(launch);
    member.until_ready().await;
    let mut clients = Clients::new(&member).await;
    clients.fill().await;
    retain_and_compact(&member);
    clients.past_read = RETAINED_READ;
    put_long(&member, "stored").await;
    // Waits for a checkpoint, so that the earlier data is in the storage and the later data only in the log.
    let checkpoint = dir.join("member/state/state-1/CHECKPOINT");
    let before = fs::read(&checkpoint).ok();
    while fs::read(&checkpoint).ok() == before {
        clients.redis.call("set text hello").await;
    }
    // Likewise, the earlier data is in the base of the continuous backup, and the later data in its log.
    let uploader = operator.upload(&[member.endpoint().to_owned()], &format!("{ENCRYPT} {ROOT}"));
    operator.until_covered(&member).await;
    put_long(&member, "logged").await;
    let reply = clients.redis.call(OVERSIZED_SCRIPT).await;
    assert!(reply.starts_with("-OOM"), "{reply}");
    clients.change().await;
    fs::write(fixture(release, "contents.txt"), clients.describe().await).unwrap();
    let key: Value =
        serde_json::from_str(&clients.ctl("dynamodb create-access-key root -w json")).unwrap();
    let session = &clients.zookeeper.session;
    let secrets = json!({"key": key, "session": session.session, "password": session.password});
    fs::write(fixture(release, "secrets.json"), format!("{secrets}\n")).unwrap();
    let mut backup = GzEncoder::new(
        File::create(fixture(release, "backup.db.gz")).unwrap(),
        Compression::best(),
    );
    clients.ctl("auth enable");
    ctl(member.endpoint(), &format!("{ROOT} put long {}", long_value("signed")));
    let history = history(&member);
    fs::write(fixture(release, "history.json"), format!("{history}\n")).unwrap();
    let end = format!(" to {}", history[0]["revision"]);
    operator.until("last revision", async || operator.run("list URL").contains(&end)).await;
    uploader.stop();
    fs::write(fixture(release, "continuous.gz"), pack(&operator.path("backup"))).unwrap();
    let file = scratch.path().join("backup.db");
    output(command(member.endpoint()).args([ROOT, "snapshot", "save"]).arg(&file));
    backup.write_all(&fs::read(file).unwrap()).unwrap();
    backup.finish().unwrap();
    drop(clients);
    member.kill().await;
    fs::write(fixture(release, "data.gz"), pack(&dir)).unwrap();
}

/// Starts a member on the data of `release` in `dir`, and checks what the fixtures of all releases have.
async fn check(release: &str, dir: &Path) -> Server {
    let expected = fs::read_to_string(fixture(release, "contents.txt")).unwrap();
    let secrets: Value =
        serde_json::from_slice(&fs::read(fixture(release, "secrets.json")).unwrap()).unwrap();
    let mut member = Server::launch(launch_with_apis(dir));
    member.until_ready().await;
    let mut clients = Clients::logged_in(&member, release, &secrets).await;
    assert_eq!(clients.describe().await, expected);
    until_raised(dir).await;
    assert_eq!(clients.describe().await, expected);

    // Users and ACLs still apply.
    assert_eq!(ctl(member.endpoint(), "--user=ann:secret get app/config"), "app/config\nsecond\n");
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
    assert_eq!(Clients::logged_in(&member, release, &secrets).await.describe().await, changed);
    let added = AddedMember::start(&member, ROOT, &API_FLAGS).await;
    assert_eq!(
        Clients::logged_in(&added.server, release, &secrets).await.describe().await,
        changed
    );
    added.remove();
    member
}

/// Checks the long values, and the times and authors of their revisions.
fn check_history(release: &str, member: &Server) {
    let expected = fs::read(fixture(release, "history.json")).unwrap();
    let mut expected: Value = serde_json::from_slice(&expected).unwrap();
    for revision in expected.as_array_mut().unwrap() {
        // Releases before 0.9.0 have no messages.
        revision.as_object_mut().unwrap().entry("message").or_insert(Value::Null);
    }
    assert_eq!(history(member), expected);
}

/// Checks what the fixtures have from release 0.5.0 on.
async fn check_retention_and_shares(member: &Server) {
    let as_root = |line: &str| try_ctl(member.endpoint(), &format!("{ROOT} {line}"));
    let rules = as_root("retention list").unwrap();
    assert!(rules.contains("app/") && rules.contains("30d"), "{rules}");
    assert!(as_root("get other --rev=5").unwrap_err().contains("has been compacted"));
    // The rule also applies to a compaction by this release.
    as_root("compaction 8 --physical").unwrap();
    assert!(as_root(RETAINED_READ).unwrap().contains("first"));

    // The script would fit into this machine's memory, but a replay must use the shares in its entry.
    let mut redis = Redis::to(member).await;
    assert_eq!(redis.call("auth root secret").await, "+OK");
    assert_eq!(redis.call("exists big1").await, ":0");
}

/// The flags that restore the fixtures' member to `dir`.
pub(super) fn restore_flags(dir: &Path) -> [String; 4] {
    let MemberAddresses { name, peer_url, .. } = launch(dir).addresses;
    [
        format!("--data-dir={}", dir.display()),
        format!("--name={name}"),
        format!("--initial-advertise-peer-urls={peer_url}"),
        format!("--initial-cluster={name}={peer_url}"),
    ]
}

/// Restores the snapshot of `release` below `scratch`, and returns the data directory.
fn restore_snapshot(release: &str, scratch: &Path) -> PathBuf {
    let (file, dir) = (scratch.join("backup.db"), scratch.join("data"));
    let mut packed = GzDecoder::new(File::open(fixture(release, "backup.db.gz")).unwrap());
    io::copy(&mut packed, &mut File::create(&file).unwrap()).unwrap();
    output(
        Command::new(quoratectl())
            .args(["snapshot", "restore", "--keep-revision"])
            .arg(file)
            .args(restore_flags(&dir)),
    );
    dir
}

#[tokio::test]
#[ignore = "slow"]
async fn data_directory_of_release_0_3_0_is_preserved() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    unpack(&fixture("0.3.0", "data.gz"), &dir);
    check("0.3.0", &dir).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_of_release_0_3_0_is_restored() {
    let scratch = tempfile::tempdir().unwrap();
    check("0.3.0", &restore_snapshot("0.3.0", scratch.path())).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_directory_of_release_0_4_0_is_preserved() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    unpack(&fixture("0.4.0", "data.gz"), &dir);
    assert!(files_below(&dir).iter().any(|file| file.parent().unwrap().ends_with("values")));
    let member = check("0.4.0", &dir).await;
    // Request ids belong to a user, and these were sent without one. The repetitions must not add to the history.
    ctl(member.endpoint(), &format!("{ROOT} auth disable"));
    assert_eq!(put_long(&member, "stored").await, None);
    assert_eq!(put_long(&member, "logged").await.unwrap(), long_value("stored"));
    check_history("0.4.0", &member);
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_of_release_0_4_0_is_restored() {
    let scratch = tempfile::tempdir().unwrap();
    let member = check("0.4.0", &restore_snapshot("0.4.0", scratch.path())).await;
    check_history("0.4.0", &member);
}

#[tokio::test]
#[ignore = "slow"]
async fn continuous_backup_of_release_0_4_0_is_restored() {
    let operator = Operator::new("backup");
    unpack(&fixture("0.4.0", "continuous.gz"), &operator.path("backup"));
    let flags = restore_flags(Path::new("data")).join(" ");
    operator.run(&format!("restore URL --identity=key --keep-revision {flags}"));
    let member = check("0.4.0", &operator.path("data")).await;
    check_history("0.4.0", &member);
}

#[tokio::test]
async fn data_directory_of_release_0_5_0_is_preserved() {
    let scratch = tempfile::tempdir().unwrap();
    let dir = scratch.path().join("data");
    unpack(&fixture("0.5.0", "data.gz"), &dir);
    let member = check("0.5.0", &dir).await;
    check_history("0.5.0", &member);
    check_retention_and_shares(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_of_release_0_5_0_is_restored() {
    let scratch = tempfile::tempdir().unwrap();
    let member = check("0.5.0", &restore_snapshot("0.5.0", scratch.path())).await;
    check_history("0.5.0", &member);
    check_retention_and_shares(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn both_histories_of_a_continuous_backup_of_release_0_5_0_are_restored() {
    check_both_histories("0.5.0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn both_histories_of_a_continuous_backup_of_release_0_6_0_are_restored() {
    check_both_histories("0.6.0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn both_histories_of_a_continuous_backup_of_release_0_7_0_are_restored() {
    check_both_histories("0.7.0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn both_histories_of_a_continuous_backup_of_release_0_8_0_are_restored() {
    check_both_histories("0.8.0").await;
}

async fn check_both_histories(release: &str) {
    let operator = Operator::new("backup");
    unpack(&fixture(release, "continuous.gz"), &operator.path("backup"));
    let choices = operator.choices("--identity=key");
    let [unrelated, main] = &choices[..] else { panic!("{choices:?}") };

    let (member, _) = operator.restore(&format!("--identity=key --history={unrelated}")).await;
    assert_eq!(ctl(member.endpoint(), "get --from-key a"), "cluster\nunrelated\n");

    let flags = restore_flags(Path::new("data")).join(" ");
    operator.run(&format!("restore URL --identity=key --keep-revision --history={main} {flags}"));
    let member = check(release, &operator.path("data")).await;
    check_history(release, &member);
    check_retention_and_shares(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_directory_and_backup_of_release_0_6_0_are_preserved() {
    check_data_directory_and_backup("0.6.0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_directory_and_backup_of_release_0_7_0_are_preserved() {
    check_data_directory_and_backup("0.7.0").await;
}

#[tokio::test]
#[ignore = "slow"]
async fn data_directory_and_backup_of_release_0_8_0_are_preserved() {
    check_data_directory_and_backup("0.8.0").await;
}

async fn check_data_directory_and_backup(release: &str) {
    let scratch = tempfile::tempdir().unwrap();
    let unpacked = scratch.path().join("unpacked");
    unpack(&fixture(release, "data.gz"), &unpacked);
    for dir in [unpacked, restore_snapshot(release, scratch.path())] {
        let member = check(release, &dir).await;
        check_history(release, &member);
        check_retention_and_shares(&member).await;
    }
}
