//! Members on different processors compute the same data, and read each other's files.
//!
//! `tests/platforms.sh` sets `QUORATE_TEST_FOREIGN_SERVER` to a server for arm64. Without it, all members are native.

use std::env;
use std::path::PathBuf;
use std::time::Duration;

use quorate_proto::quorate::operate::ReadLogRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_tasks::clock;
use serde_json::json;
use support::client::{assert_same_data, channel, kv, put};
use support::cluster::Cluster;
use support::dynamodb::{DynamoDb, table};
use support::redis::Redis;
use support::server::{MemberAddresses, Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, get_data};

const TIMEOUT: Duration = Duration::from_secs(120);

const FLAGS: [&str; 4] = [
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
    // An emulated member is slow.
    "--election-timeout=5000",
];

/// Lua expressions whose results in plain C depend on the processor or the C library: the sign of a NaN, rounding, and
/// conversions of numbers that are out of range.
const EXPRESSIONS: [&str; 20] = [
    "0/0",
    "(-8)^0.5",
    "x + y",
    "x - y",
    "x * y",
    "-(x / y)",
    "x % y",
    "x ^ y",
    "math.pow(x, y)",
    "math.fmod(x, y)",
    "math.sqrt(x)",
    "math.log(x)",
    "math.acos(x)",
    "math.sin(x) * math.exp(y)",
    "math.ldexp(x, y)",
    "string.format('%d %x %.17g', x, y, x)",
    "string.sub('abcdef', x, y)",
    "bit.bxor(x, y)",
    "struct.pack('<i8f', x, y)",
    "cmsgpack.pack(x, x / y)",
];

/// Stores the result or the error of `f` for many pairs of operands, as text and as bits.
const SCRIPT: &str = r"
    local operands = {0, -8, 0.1, 1/3, 10, 308, 2^31, 2^63, -1e300, 5e-324, 1/0, -1/0, 0/0, -(0/0)}
    local function escape(byte) return '\\' .. byte:byte() end
    local lines = {}
    for _, x in ipairs(operands) do
        for _, y in ipairs(operands) do
            local _, result = pcall(f, x, y)
            if type(result) == 'number' then result = result .. ' ' .. struct.pack('>d', result) end
            lines[#lines + 1] = x .. ', ' .. y .. ': ' .. result:gsub('[^ -~]', escape)
        end
    end
    return redis.call('SET', KEYS[1], table.concat(lines, '\n'))";

/// Redis commands that compute with floating-point numbers or hashes. The second word is the key.
const COMMANDS: [&str; 6] = [
    "INCRBYFLOAT float 0.1",
    "ZADD scores INCR 0.1 a",
    "GEOADD places 13.361389 38.115556 a 15.087269 37.502669 b",
    "GEOSEARCHSTORE distances places FROMLONLAT 15 37 BYRADIUS 500 km STOREDIST",
    "ZUNIONSTORE sums 2 scores distances WEIGHTS 0.3 0.7",
    "PFADD users a b c",
];

#[tokio::test]
#[ignore = "slow"]
async fn members_on_different_processors_have_the_same_data() {
    let native = program_under_test();
    let foreign = env::var_os("QUORATE_TEST_FOREIGN_SERVER").map_or(native.clone(), PathBuf::from);
    let all = ["first", "second", "third"].map(MemberAddresses::free);
    let members = [&native, &foreign, &native].into_iter().zip(&all);
    let members = members.map(|(program, own)| Server::spawn(program, own, &all, &FLAGS));
    let mut cluster = Cluster { members: members.collect() };
    for member in &mut cluster.members {
        member.until_ready().await;
        member.until_line("it is now in effect", TIMEOUT).await;
    }
    for (at, name) in [(0, "native"), (1, "foreign")] {
        cluster.make_leader(at).await;
        write(&cluster.members[at], name).await;
        compare(&cluster, name).await;
    }
    cluster.make_leader(2).await;
    for (member, program) in cluster.members.iter_mut().zip([&foreign, &native]) {
        member.kill().await;
        member.restart_as(program);
        member.until_ready().await;
    }
    compare(&cluster, "foreign").await;
}

/// Writes through all four APIs.
async fn write(member: &Server, name: &str) {
    let mut etcd = kv(channel(member.endpoint(), TIMEOUT));
    for len in [1, 1000, 100_000] {
        etcd.put(put(format!("{name}/{len}"), vec![0xe9; len])).await.unwrap();
    }
    let mut redis = Redis::to(member).await;
    for expression in EXPRESSIONS {
        let script = format!("local function f(x, y) return {expression} end {SCRIPT}");
        let words = ["EVAL", &script, "1", expression].map(str::as_bytes);
        assert_eq!(redis.call_bytes(&words).await.unwrap(), "+OK", "{expression}");
    }
    for command in COMMANDS {
        let reply = redis.call(command).await;
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
    let mut session = ZooKeeper::open(&zookeeper::address(member).await).await;
    session.call(create(&format!("/{name}"), 0)).await.unwrap();
    let mut dynamodb = DynamoDb::to(member).await;
    dynamodb.call("CreateTable", &table(name)).await.unwrap();
    let item = json!({"TableName": name, "Item": {"id": {"S": "é"}, "n": {"N": "-1.5e-100"}}});
    dynamodb.call("PutItem", &item).await.unwrap();
}

/// Describes the member's own copy of what [`write`] stored, except for etcd's keys.
async fn read(member: &Server, name: &str) -> Vec<String> {
    let mut lines = Vec::new();
    let mut redis = Redis::to(member).await;
    for expression in EXPRESSIONS {
        let results = redis.call_bytes(&[b"GET", expression.as_bytes()]).await.unwrap();
        assert!(results.starts_with("0, 0: "), "{expression}: {results}");
        lines.extend(results.lines().map(|result| format!("{expression} with {result}")));
    }
    for key in COMMANDS.map(|command| command.split(' ').nth(1).unwrap()) {
        let value = redis.call_for_bytes(&format!("DUMP {key}")).await;
        lines.push(format!("{key}: {}", value.escape_ascii()));
    }
    let mut session = ZooKeeper::open(&zookeeper::address(member).await).await;
    lines.push(format!("{:?}", session.call(get_data(&format!("/{name}"), false)).await.unwrap()));
    let scan = json!({"TableName": name, "ConsistentRead": true});
    lines.push(DynamoDb::to(member).await.call("Scan", &scan).await.unwrap().to_string());
    lines
}

/// Compares the members' values, the hashes of etcd's keys, and the checksums of the other data models.
async fn compare(cluster: &Cluster, name: &str) {
    let expected = read(&cluster.members[0], name).await;
    for member in &cluster.members[1..] {
        let found = read(member, name).await;
        let differing: Vec<_> = expected.iter().zip(&found).filter(|(a, b)| a != b).collect();
        assert!(differing.is_empty(), "{} values differ: {differing:#?}", differing.len());
    }
    assert_same_data(&cluster.endpoints()).await;
    // A session may expire between two of the calls.
    let deadline = clock::now() + TIMEOUT;
    loop {
        let mut digests = Vec::new();
        for endpoint in cluster.endpoints() {
            let mut operate = OperateClient::new(channel(&endpoint, TIMEOUT));
            let page = operate.read_log(ReadLogRequest::default()).await.unwrap().into_inner();
            digests.push(page.digest.map(|digest| (digest.index, digest.model_checksums)).unwrap());
        }
        if digests.iter().all(|(index, _)| *index == digests[0].0) {
            return assert!(digests.iter().all(|digest| *digest == digests[0]), "{digests:?}");
        }
        assert!(clock::now() < deadline, "the log keeps growing: {digests:?}");
    }
}
