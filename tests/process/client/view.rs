//! Live views of a prefix.

use std::collections::BTreeMap;

use quorate_client::{Client, DecodeError, Op, Snapshot};
use serde::Deserialize;
use support::server::{Server, program_under_test};

use super::proxy::{Mode, Proxy};
use super::setup::{compact, connect, programs, soon};

fn entries(snapshot: &Snapshot<u32>) -> Vec<(&str, u32)> {
    snapshot.iter().map(|(name, value)| (name, *value)).collect()
}

#[tokio::test]
async fn a_view_reports_bad_values_and_continues() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        client.put("p/a", "1").await.unwrap();
        client.put("p/b", "two").await.unwrap();
        let mut view = client.view::<u32>("p/").await.unwrap();
        let first = view.current();

        let txn = client.txn().then(Op::put("p/a", "-1")).then(Op::put("p/b", "2"));
        let revision = txn.then(Op::put(b"p/\xff", "3")).commit().await.unwrap().revision;
        let second = soon(view.changed()).await.unwrap();
        assert_eq!((second.revision(), entries(&second)), (revision, vec![("b", 2)]));
        let errors: Vec<String> = second.errors().map(DecodeError::to_string).collect();
        assert!(errors[0].starts_with("p/a: invalid value: integer `-1`"), "{errors:?}");
        assert_eq!(errors[1..], ["p/\\xff: the key is not UTF-8"]);

        client.delete_prefix("p/").await.unwrap();
        let third = soon(view.changed()).await.unwrap();
        assert!(third.is_empty() && third.errors().len() == 0, "{third:?}");
        // Old snapshots do not change.
        assert_eq!((entries(&first), first.errors().len()), (vec![("a", 1)], 1));
    }
}

#[tokio::test]
async fn a_view_shows_only_whole_transactions() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        let write = async {
            for round in 1..=50 {
                let put = |number| Op::put(format!("p/{number}"), round.to_string());
                (0..20).map(put).fold(client.txn(), |txn, op| txn.then(op)).commit().await.unwrap();
            }
        };
        let read = async {
            let mut view = client.view::<u32>("p/").await.unwrap();
            let last = view.wait_for(|snapshot| {
                let equal = snapshot.iter().filter(|(_, value)| Some(*value) == snapshot.get("0"));
                assert!(snapshot.is_empty() || equal.count() == 20, "{snapshot:?}");
                snapshot.get("0") == Some(&50)
            });
            last.await.unwrap();
        };
        soon(futures_util::future::join(write, read)).await;
    }
}

#[tokio::test]
async fn a_view_is_read_again_after_a_compaction() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let proxy = Proxy::start(server.endpoint(), 0).await;
        let direct = connect([server.endpoint()]).await;
        direct.put("p/gone", "1").await.unwrap();
        let mut view = connect([&proxy.endpoint]).await.view::<u32>("p/").await.unwrap();

        proxy.set(Mode::Closed);
        direct.delete("p/gone").await.unwrap();
        compact(&direct, direct.put("p/new", "2").await.unwrap()).await;
        assert_eq!(entries(&view.current()), [("gone", 1)]);
        proxy.set(Mode::Pass);
        assert_eq!(entries(&soon(view.changed()).await.unwrap()), [("new", 2)]);
        direct.put("p/new", "3").await.unwrap();
        assert_eq!(entries(&soon(view.changed()).await.unwrap()), [("new", 3)]);
    }
}

#[derive(Debug, Default, Deserialize, PartialEq)]
#[serde(default)]
struct Config {
    version: String,
    debug: bool,
    ratio: Option<f64>,
    missing: Option<u8>,
    db: Option<Database>,
    hosts: Vec<String>,
    ports: Vec<u16>,
    weights: BTreeMap<u32, i8>,
    levels: Vec<Level>,
}

#[derive(Debug, Deserialize, PartialEq)]
struct Database {
    port: u16,
}

#[derive(Debug, Deserialize, PartialEq)]
enum Level {
    Quiet,
    Limit(u8),
}

/// The configuration decoded from `pairs`, each of the form `name=value`.
async fn config(client: &Client, pairs: &[&str]) -> Result<Config, DecodeError> {
    client.delete_prefix("/app/").await.unwrap();
    for (name, value) in pairs.iter().map(|pair| pair.split_once('=').unwrap()) {
        client.put(format!("/app/{name}"), value).await.unwrap();
    }
    client.view_text("/app/").await.unwrap().current().deserialize()
}

#[tokio::test]
async fn keys_with_plain_text_make_one_struct() {
    let server = Server::start_alone(&program_under_test());
    let client = connect([server.endpoint()]).await;
    let deep = format!("unknown{}=", "/x".repeat(50_000));
    let pairs = [
        "version=1.10",
        "debug=True\r\n",
        "ratio=\u{feff}0.5",
        "db/=",
        "db/port=5432\n",
        "hosts/10=c",
        "hosts/0=a",
        "hosts/2=b",
        "ports=[80, 443]",
        "weights/7=-1",
        "levels/0=Quiet",
        "levels/1/Limit=3",
        &deep,
    ];
    let expected = Config {
        version: "1.10".to_owned(),
        debug: true,
        ratio: Some(0.5),
        missing: None,
        db: Some(Database { port: 5432 }),
        hosts: ["a", "b", "c"].map(str::to_owned).into(),
        ports: vec![80, 443],
        weights: [(7, -1)].into(),
        levels: vec![Level::Quiet, Level::Limit(3)],
    };
    assert_eq!(config(&client, &pairs).await, Ok(expected));
    assert_eq!(config(&client, &[]).await, Ok(Config::default()));
    let from_json = config(&client, &["db={\"port\": 1}"]).await.unwrap();
    assert_eq!(from_json.db, Some(Database { port: 1 }));

    for (pair, expected) in [
        ("db/port=70000", "/app/db/port: expected u16: number too large"),
        ("db/host=a", "/app/db: missing field `port`"),
        ("debug=1", "/app/debug: expected true or false"),
        ("version/major=1", "/app/version: expected a value"),
        ("hosts/first=a", "/app/hosts: expected a list, but found the key \"first\""),
        ("ports=[80] 443", "/app/ports: as JSON: trailing characters"),
        ("levels/0=Loud", "/app/levels/0: unknown variant `Loud`"),
    ] {
        let error = config(&client, &[pair]).await.unwrap_err().to_string();
        assert!(error.starts_with(expected), "{pair}: {error}");
    }
}

#[tokio::test]
async fn lists_and_maps_without_keys_are_empty_unless_they_have_a_default() {
    #[derive(Debug, Deserialize)]
    struct Service {
        hosts: Vec<String>,
        limits: Limits,
        #[serde(default = "default_ports")]
        ports: Vec<u16>,
        db: Database,
    }
    #[derive(Debug, Deserialize)]
    struct Limits {
        users: BTreeMap<String, u8>,
    }
    fn default_ports() -> Vec<u16> {
        vec![80]
    }
    let server = Server::start_alone(&program_under_test());
    let client = connect([server.endpoint()]).await;
    let read = async || client.view_text("/app/").await.unwrap().current().deserialize::<Service>();
    assert_eq!(read().await.unwrap_err().to_string(), "/app/: missing field `db`");
    client.put("/app/db/port", "1").await.unwrap();
    let Service { hosts, limits, ports, db } = read().await.unwrap();
    assert_eq!((hosts.len(), limits.users.len(), ports, db.port), (0, 0, vec![80], 1));
}
