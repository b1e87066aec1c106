//! The requests with which the web console browses each API: paging, limits, and who may read what.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use quorate_zookeeper::{Acl, Id, permission};
use serde_json::{Value, json};
use support::client::{http_post, http_request};
use support::dynamodb::{DynamoDb, table};
use support::redis::Redis;
use support::server::{Server, program_under_test};
use support::zookeeper::{self, ZooKeeper, create, create_with};

use super::console::{enable_auth, log_in, post};

const ALL_APIS: [&str; 4] = [
    "--bcrypt-cost=4",
    "--quorate-redis-urls=redis://127.0.0.1:0",
    "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
    "--quorate-dynamodb-urls=http://127.0.0.1:0",
];

/// The status and the JSON of the response to a request with the header lines `fields`.
async fn browse(server: &Server, fields: &str, name: &str, request: &Value) -> (u16, Value) {
    let path = format!("/console/api/{name}");
    let (status, _, body) = post(server.endpoint(), &path, fields, &request.to_string()).await;
    (status, serde_json::from_str(&body).expect("the response is JSON"))
}

fn redis_keys(prefix: &str) -> Value {
    json!({ "database": 0, "prefix": STANDARD.encode(prefix), "search": "" })
}

fn redis_value(key: &str) -> Value {
    json!({ "database": 0, "key": STANDARD.encode(key) })
}

async fn grant_prefix(at: &str, prefix: &str) {
    let [key, end] = [prefix.to_owned(), format!("{prefix}~")].map(|key| STANDARD.encode(key));
    let grant = json!({ "name": "jobs", "perm": { "key": key, "range_end": end } });
    let (_, head, _) =
        post(at, "/console/api/v3/auth/role/grant", &log_in(at, "root").await, &grant.to_string())
            .await;
    assert!(head.starts_with("HTTP/1.1 200"), "{head}");
}

#[tokio::test]
#[ignore = "slow"]
async fn redis_values_of_every_type_are_paged() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let mut redis = Redis::to(&server).await;
    for number in 0..250 {
        for command in ["RPUSH list", "SADD set", "HSET hash", "ZADD zset", "XADD stream *"] {
            let is_pair = !command.starts_with(['R', 'S']);
            let arguments = format!(" {number}").repeat(1 + usize::from(is_pair));
            redis.call(&format!("{command}{arguments}")).await;
        }
    }
    for (kind, cells) in [("list", 1), ("set", 1), ("hash", 2), ("zset", 2), ("stream", 3)] {
        let (mut request, mut found) = (redis_value(kind), Vec::new());
        loop {
            let (_, page) = browse(&server, "", "redis/value", &request).await;
            assert_eq!((&page["key"]["type"], &page["key"]["length"]), (&json!(kind), &json!(250)));
            let rows = page["rows"].as_array().unwrap();
            assert!(rows.len() < 250, "{kind}");
            for row in rows {
                let text = STANDARD.decode(row["cells"][cells - 1]["base64"].as_str().unwrap());
                found.push(String::from_utf8(text.unwrap()).unwrap().parse::<u32>().unwrap());
            }
            if page["next"].is_null() {
                break;
            }
            request["cursor"] = page["next"].clone();
        }
        found.sort_unstable();
        assert!(found.iter().copied().eq(0..250), "{kind}: {found:?}");
    }
    redis.call("SETRANGE long 9999999 x").await;
    let (_, page) = browse(&server, "", "redis/value", &redis_value("long")).await;
    assert_eq!(page["rows"][0]["cells"][0]["length"], 10_000_000);
    assert!(page.to_string().len() < 100_000);
    assert_eq!(browse(&server, "", "redis/value", &redis_value("missing")).await.0, 404);
}

#[tokio::test]
async fn users_read_only_what_their_roles_allow() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let at = server.endpoint();
    Redis::to(&server).await.call("MSET a[1]:x 1 a1:x 2").await;
    let mut dynamodb = DynamoDb::to(&server).await;
    for name in ["open", "secret"] {
        dynamodb.call("CreateTable", &table(name)).await.unwrap();
    }
    assert_eq!(http_post(at, "/v3/kv/put", r#"{"key":"am9icy9h"}"#).await.0, 200);
    enable_auth(at).await;
    grant_prefix(at, "redis/0/a1").await;
    grant_prefix(at, "dynamodb/o").await;
    let keys = |key, end| json!({ "key": key, "range_end": end, "search": "A" });
    let [root, ann] = [log_in(at, "root").await, log_in(at, "ann").await];
    for (name, request, expected) in [
        ("etcd/keys", keys("am9icy8=", "am9iczA="), 200),
        ("etcd/keys", keys("AA==", "AA=="), 403),
        ("redis/keys", redis_keys("a1:"), 200),
        ("redis/keys", redis_keys(""), 403),
        ("redis/value", redis_value("a[1]:x"), 403),
        ("redis/value", redis_value("a1:x"), 200),
        ("dynamodb/Scan", json!({ "TableName": "open" }), 200),
        ("dynamodb/Scan", json!({ "TableName": "secret" }), 403),
        ("dynamodb/ListTables", json!({}), 403),
        ("zookeeper/znode", json!({ "path": "/" }), 200),
        ("zookeeper/sessions", json!({}), 403),
    ] {
        for (cookie, expected) in [("", 401), (&*root, 200), (&*ann, expected)] {
            let (status, body) = browse(&server, cookie, name, &request).await;
            assert_eq!(status, expected, "{name} {request} {cookie}: {body}");
        }
    }
    let (_, page) = browse(&server, &root, "redis/keys", &redis_keys("a[1]:")).await;
    assert_eq!(page["keys"][0]["name"]["base64"], STANDARD.encode("a[1]:x"), "it is no pattern");
    let (status, _) =
        browse(&server, &root, "dynamodb/DeleteTable", &json!({ "TableName": "open" })).await;
    assert_eq!(status, 400, "not even root can write");
    let (head, _) = http_request(at, "GET", "/console/api/timeline", "").await;
    assert!(head.starts_with("HTTP/1.1 401"), "{head}");
}

#[tokio::test]
async fn search_with_a_slash_compares_the_absolute_paths_of_znodes() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let mut client = ZooKeeper::open(&zookeeper::address(&server).await).await;
    for path in ["/app", "/app/config", "/app/config/db"] {
        client.call(create(path, 0)).await.unwrap();
    }
    for (path, search, count) in
        [("/", "/app/config/db", 1), ("/app", "app/config", 2), ("/app", "app", 0)]
    {
        let request = json!({ "path": path, "search": search });
        let (_, page) = browse(&server, "", "zookeeper/children", &request).await;
        assert_eq!(page["znodes"].as_array().unwrap().len(), count, "{search}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn search_for_znodes_resumes_and_respects_acls() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let mut client = ZooKeeper::open(&zookeeper::address(&server).await).await;
    let mut expected = Vec::new();
    for parent in 0..70 {
        for path in
            [format!("/n{parent:02}"), format!("/n{parent:02}/a"), format!("/n{parent:02}/a/b")]
        {
            client.call(create(&path, 0)).await.unwrap();
            expected.push(path);
        }
    }
    let ann = Id::from_credentials(b"ann:secret").unwrap();
    let acl = vec![
        Acl { permissions: permission::READ, id: ann },
        Acl { permissions: permission::CREATE, id: Id::new("world", "anyone") },
    ];
    client.call(create_with("/non-public", 0, acl)).await.unwrap();
    client.call(create("/non-public/child", 0)).await.unwrap();
    expected.push("/non-public".to_owned());
    for (password, is_allowed) in [("guess", false), ("secret", true)] {
        let login = json!({ "user": "ann", "password": password });
        let mut request = json!({ "path": "/", "search": "N", "login": login });
        let mut found = Vec::new();
        let last = loop {
            let (_, page) = browse(&server, "", "zookeeper/children", &request).await;
            let znodes = page["znodes"].as_array().unwrap();
            assert!(znodes.len() <= 100);
            found.extend(znodes.iter().map(|znode| znode["path"].as_str().unwrap().to_owned()));
            if page["next"].is_null() {
                break page;
            }
            request["after"] = page["next"].clone();
        };
        expected.extend(is_allowed.then(|| "/non-public/child".to_owned()));
        found.retain(|path| !path.starts_with("/zookeeper"));
        assert_eq!(found, expected);
        assert_eq!(last["has_skipped"], !is_allowed);
        let request = json!({ "path": "/non-public", "login": login });
        let (status, znode) = browse(&server, "", "zookeeper/znode", &request).await;
        assert_eq!(status, if is_allowed { 200 } else { 403 });
        assert!(!is_allowed || znode["acl"][0]["id"] == "ann:x", "the hash is hidden: {znode}");
    }
}

/// Follows the cursor of a list to its end, and returns the entries in `list` and the length of the longest cursor.
async fn all_pages(
    server: &Server,
    name: &str,
    mut request: Value,
    list: &str,
    cursor: &str,
) -> (Vec<Value>, usize) {
    let (mut found, mut cursor_bytes) = (Vec::new(), 0);
    loop {
        let (status, page) = browse(server, "", name, &request).await;
        assert_eq!(status, 200, "{name}: {page}");
        found.extend(page[list].as_array().unwrap().iter().cloned());
        let Some(next) = page["next"].as_str() else { return (found, cursor_bytes) };
        cursor_bytes = cursor_bytes.max(next.len());
        request[cursor] = json!(next);
    }
}

/// Regression: requests were limited to 64 KiB, so a search could not continue at a longer key.
#[tokio::test]
#[ignore = "slow"]
async fn search_for_keys_resumes_at_long_keys() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let keys = [("a", 1_100_000), ("b", 1_500_000), ("c", 50_000), ("d", 1)];
    let keys = keys.map(|(letter, length)| json!(STANDARD.encode(letter.repeat(length))));
    for key in &keys {
        let put = json!({ "key": key }).to_string();
        assert_eq!(http_post(server.endpoint(), "/v3/kv/put", &put).await.0, 200);
    }
    let end = STANDARD.encode("z".repeat(1_500_000));
    let request = json!({ "key": "AA==", "range_end": end, "search": "*" });
    let (found, cursor_bytes) = all_pages(&server, "etcd/keys", request, "keys", "key").await;
    assert!(found == keys, "found {} keys", found.len());
    assert_eq!(cursor_bytes, 2_000_000);

    let request = json!({ "key": "AA==", "range_end": "AA==", "search": "a*".repeat(40_000) });
    let (status, body) = browse(&server, "", "etcd/keys", &request).await;
    assert!(status == 400 && body.to_string().contains("search exceeds 64 KiB"), "{body}");
}

#[tokio::test]
#[ignore = "slow"]
async fn long_names_of_other_apis_are_listed_and_opened() {
    let server = Server::start_alone_with(&program_under_test(), &ALL_APIS);
    let mut client = ZooKeeper::open(&zookeeper::address(&server).await).await;
    client.call(create("/long", 0)).await.unwrap();
    // Use quotes, which JSON's escaping doubles in size.
    let paths = ["a", "b", "c"].map(|name| format!("/long/{name}{}", "\"".repeat(600_000)));
    for path in &paths {
        client.call(create(path, 0)).await.unwrap();
        assert_eq!(browse(&server, "", "zookeeper/znode", &json!({ "path": path })).await.0, 200);
    }
    let request = json!({ "path": "/long", "search": "" });
    let (found, cursor_bytes) =
        all_pages(&server, "zookeeper/children", request, "znodes", "after").await;
    assert_eq!((found.len(), cursor_bytes), (3, 600_001));

    let mut redis = Redis::to(&server).await;
    // Regression: a key seemed to be missing if reading it was slow enough for SLOWLOG.
    assert!(redis.call("CONFIG SET slowlog-log-slower-than 0").await.contains("OK"));
    let names = ["a", "b"].map(|letter| letter.repeat(300_000));
    for name in &names {
        let key = STANDARD.encode(name);
        redis.call_bytes(&[b"SET", name.as_bytes(), b"1"]).await.unwrap();
        let (status, page) = browse(&server, "", "redis/value", &redis_value(name)).await;
        assert!(status == 200 && page["key"]["name"]["base64"] == key, "{status}");
    }
    let (found, _) = all_pages(&server, "redis/keys", redis_keys(""), "keys", "cursor").await;
    let sent =
        |key: &Value| STANDARD.decode(key["name"]["base64"].as_str().unwrap()).unwrap().len();
    assert_eq!(found.iter().map(sent).collect::<Vec<_>>(), [300_000, 4096]);

    DynamoDb::to(&server).await.call("CreateTable", &table("long")).await.unwrap();
    let scan = json!({
        "TableName": "long",
        "FilterExpression": "contains(#a, :text) OR contains(#b, :text)",
        "ExpressionAttributeNames": { "#a": "a".repeat(60_000), "#b": "b".repeat(60_000) },
        "ExpressionAttributeValues": { ":text": { "S": "x" } },
    });
    let (status, body) = browse(&server, "", "dynamodb/Scan", &scan).await;
    assert_eq!(status, 200, "{body:.200}");
}

#[tokio::test]
async fn required_zookeeper_login_applies_to_root() {
    let folder = tempfile::tempdir().unwrap();
    let jaas = folder.path().join("jaas.conf");
    let module = "org.apache.zookeeper.server.auth.DigestLoginModule";
    std::fs::write(&jaas, format!("Server {{ {module} required user_ann=\"secret\"; }};")).unwrap();
    let settings = format!(
        "--quorate-zookeeper-settings=sessionRequireClientSASLAuth=true,java.security.auth.login.config={}",
        jaas.display()
    );
    let flags = [ALL_APIS[0], ALL_APIS[2], &settings];
    let server = Server::start_alone_with(&program_under_test(), &flags);
    enable_auth(server.endpoint()).await;
    let root = log_in(server.endpoint(), "root").await;
    let login = |password| json!({ "user": "ann", "password": password });
    for (login, expected) in [(Value::Null, 403), (login("guess"), 403), (login("secret"), 200)] {
        let request = json!({ "path": "/", "search": "", "login": login });
        for name in ["zookeeper/znode", "zookeeper/children", "zookeeper/sessions"] {
            assert_eq!(browse(&server, &root, name, &request).await.0, expected, "{name} {login}");
        }
    }
    let (status, body) = browse(&server, &root, "redis/keys", &redis_keys("")).await;
    assert_eq!((status, &body["message"]), (404, &json!("This member does not serve Redis.")));
}
