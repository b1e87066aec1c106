//! Tests of `migrate` against mock Redis servers.

use std::cell::{Cell, RefCell};

use clap::Parser;
use futures_util::future::join_all;
use tokio::io::{AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::default_target;
use super::resp::reply;
use super::target::{BYTES_MAX, WORDS_MAX, adding};
use crate::flags::of_words;
use crate::{Cli, Verb};

/// Replies to the commands of one connection. `answer` receives each command as one string.
async fn serve(listener: &TcpListener, answer: impl Fn(&str) -> String) {
    let (mut socket, _): (TcpStream, _) = listener.accept().await.unwrap();
    let (reader, mut writer) = socket.split();
    let mut reader = BufReader::new(reader);
    while let Ok(command) = reply(&mut reader, 1).await {
        let words = command.strings();
        let words: Vec<&str> = words.iter().map(|word| str::from_utf8(word).unwrap()).collect();
        writer.write_all(answer(&words.join(" ")).as_bytes()).await.unwrap();
    }
    std::future::pending().await
}

/// An array of strings.
fn array(words: &[&str]) -> String {
    let words = words.iter().map(|word| format!("${}\r\n{word}\r\n", word.len()));
    format!("*{}\r\n{}", words.len(), words.collect::<String>())
}

/// Migrates from a mock server whose replies come from `source`. Returns the result, and the commands that the target
/// received.
async fn migrate(source: impl Fn(&str) -> String) -> (Result<String, String>, Vec<String>) {
    migrate_to(source, ":0\r\n").await
}

/// Like [`migrate`], but the target replies to `HSET` with `set`.
async fn migrate_to(
    source: impl Fn(&str) -> String,
    set: &str,
) -> (Result<String, String>, Vec<String>) {
    let from = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let to = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = |listener: &TcpListener| format!("redis://{}/0", listener.local_addr().unwrap());
    let line = [
        "quoratectl",
        "--command-timeout=200ms",
        "migrate",
        "--from",
        &url(&from),
        "--to",
        &url(&to),
    ];
    let cli = Cli::try_parse_from(line).unwrap();
    let Verb::Migrate(args) = &cli.verb else { panic!("not migrate") };
    let sent = RefCell::default();
    let mut out = Vec::new();
    let target = |command: &str| {
        RefCell::<Vec<String>>::borrow_mut(&sent).push(command.to_owned());
        if command.starts_with("HSET") { set } else { ":0\r\n" }.to_owned()
    };
    let result = tokio::select! {
        result = super::run(args, &cli.flags, &mut out) => result,
        () = serve(&from, source) => unreachable!("it never ends"),
        () = serve(&to, target) => unreachable!("it never ends"),
    };
    let text = String::from_utf8(out).unwrap();
    (result.map(|()| text).map_err(|error| error.to_string()), sent.into_inner())
}

#[tokio::test]
async fn fields_keep_their_times_to_live() {
    for (ttl, expected) in [
        ("*1\r\n:-1\r\n", Ok(&["HSET h field value"][..])),
        ("-ERR unknown command\r\n", Ok(&["HSET h field value"])),
        ("*1\r\n:500\r\n", Ok(&["HSETEX h PX 500 FIELDS 1 field value"])),
        ("*1\r\n:-2\r\n", Ok(&[])),
        ("-BUSY a script runs\r\n", Err("the source refuses HPTTL: BUSY a script runs")),
    ] {
        let (result, sent) = migrate(|command| match command.split(' ').next().unwrap() {
            "SCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["h"])),
            "TYPE" => "+hash\r\n".to_owned(),
            "PTTL" => ":-1\r\n".to_owned(),
            "HSCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["field", "value"])),
            "HPTTL" => {
                assert_eq!(command, "HPTTL h FIELDS 1 field");
                ttl.to_owned()
            }
            _ => "+OK\r\n".to_owned(),
        })
        .await;
        let written: Vec<_> = sent.iter().filter(|command| command.starts_with("HSET")).collect();
        assert_eq!(written, expected.unwrap_or_default(), "{ttl}");
        match result {
            Ok(text) => assert!(expected.is_ok() && text.starts_with("Copied 1 key to "), "{text}"),
            Err(error) => assert_eq!(Err(&error[..]), expected),
        }
    }
}

#[tokio::test]
async fn key_that_fails_twice_is_counted_once() {
    let source = |command: &str| match command.split(' ').next().unwrap() {
        "SCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["h"])),
        "TYPE" => "+hash\r\n".to_owned(),
        "PTTL" => ":-1\r\n".to_owned(),
        "HSCAN" if command.starts_with("HSCAN h 0") => {
            format!("*2\r\n$1\r\n5\r\n{}", array(&["field", "value"]))
        }
        "HSCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["expiring", "value"])),
        "HPTTL" if command.ends_with("expiring") => "*1\r\n:500\r\n".to_owned(),
        "HPTTL" => "*1\r\n:-1\r\n".to_owned(),
        _ => "+OK\r\n".to_owned(),
    };
    let (result, sent) = migrate_to(source, "-OOM memory is full\r\n").await;
    for written in ["HSET h field value", "HSETEX h PX 500 FIELDS 1 expiring value"] {
        assert!(sent.contains(&written.to_owned()), "{sent:?}");
    }
    assert_eq!(result, Err("not copied: 1 key".to_owned()));
}

/// Regression: if a key's type could not be read, the key was deleted at the target and counted as copied. If its time
/// to live could not be read, the key became permanent. If a string was deleted during the copy, it was copied as an
/// empty string.
#[tokio::test]
async fn strings_that_cannot_be_read_change_nothing() {
    for (name, answer, is_success) in [
        ("TYPE", "-NOPERM no permission\r\n", false),
        ("PTTL", "-BUSY a script runs\r\n", false),
        ("GET", "$-1\r\n", true),
    ] {
        let (result, sent) = migrate(|command| match command.split(' ').next().unwrap() {
            asked if asked == name => answer.to_owned(),
            "SCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["k"])),
            "TYPE" => "+string\r\n".to_owned(),
            "PTTL" => ":500\r\n".to_owned(),
            "GET" => "$5\r\nvalue\r\n".to_owned(),
            _ => "+OK\r\n".to_owned(),
        })
        .await;
        assert_eq!(result.is_ok(), is_success, "{name}: {result:?}");
        assert!(!sent.iter().any(|command| command.ends_with(" k")), "{name}: {sent:?}");
    }
}

#[tokio::test]
async fn functions_and_other_types_are_refused_before_the_first_write() {
    for (functions, kind, expected) in [
        ("*1\r\n*0\r\n", "+string\r\n", "has functions"),
        ("-ERR unknown command\r\n", "+ReJSON-RL\r\n", "it has the type ReJSON-RL"),
    ] {
        let (result, sent) = migrate(|command| match command {
            "FUNCTION LIST" => functions.to_owned(),
            "TYPE a" => "+string\r\n".to_owned(),
            "TYPE b" => kind.to_owned(),
            _ if command.starts_with("SCAN") => format!("*2\r\n$1\r\n0\r\n{}", array(&["a", "b"])),
            _ => "+OK\r\n".to_owned(),
        })
        .await;
        assert!(result.unwrap_err().contains(expected));
        assert!(!sent.iter().any(|command| command.contains(" a")), "{sent:?}");
    }
}

#[tokio::test]
async fn write_to_the_source_during_the_copy_is_an_error() {
    for step in [0, 1] {
        let changes = Cell::new(0);
        let (result, _) = migrate(|command| {
            if command != "INFO" {
                return "+OK\r\n".to_owned();
            }
            let info = format!(
                "rdb_changes_since_last_save:{}\r\n",
                changes.replace(changes.get() + step)
            );
            format!("${}\r\n{info}\r\n", info.len())
        })
        .await;
        assert_eq!(result.is_err_and(|error| error.contains("was written to")), step > 0);
    }
}

#[tokio::test]
async fn empty_streams_are_created() {
    let (result, sent) = migrate(|command| match command.split(' ').next().unwrap() {
        "SCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["x"])),
        "TYPE" => "+stream\r\n".to_owned(),
        "PTTL" => ":-1\r\n".to_owned(),
        "XRANGE" => array(&[]),
        "XINFO" if command.starts_with("XINFO GROUPS") => array(&[]),
        "XINFO" => array(&["last-generated-id", "5-1"]),
        _ => "+OK\r\n".to_owned(),
    })
    .await;
    assert!(result.is_ok(), "{result:?}");
    let written = sent.iter().skip_while(|command| !command.starts_with("DEL"));
    let names: Vec<&str> = written.map(|command| command.split(" x").next().unwrap()).collect();
    assert_eq!(names, ["DEL", "XADD", "XSETID", "XSETID"]);
}

/// Regression: an entry without an ID caused a panic.
#[tokio::test]
async fn malformed_pending_entries_are_an_error() {
    let (result, _) = migrate(|command| match command.split(' ').next().unwrap() {
        "SCAN" => format!("*2\r\n$1\r\n0\r\n{}", array(&["x"])),
        "TYPE" => "+stream\r\n".to_owned(),
        "PTTL" => ":-1\r\n".to_owned(),
        "XRANGE" => array(&[]),
        "XINFO" if command.starts_with("XINFO GROUPS") => {
            format!("*1\r\n{}", array(&["name", "g", "last-delivered-id", "1-1"]))
        }
        "XINFO" => array(&["last-generated-id", "5-1"]),
        "XPENDING" if command.starts_with("XPENDING x g - ") => "*1\r\n*0\r\n".to_owned(),
        "XPENDING" => "-ERR Invalid stream ID\r\n".to_owned(),
        _ => "+OK\r\n".to_owned(),
    })
    .await;
    assert!(result.unwrap_err().contains("XPENDING: ERR Invalid stream ID"));
}

#[tokio::test]
async fn a_server_without_replies_is_not_waited_for() {
    let (result, _) = migrate(|_| String::new()).await;
    assert!(result.unwrap_err().contains("no reply within 200ms"));
}

/// A mock Redis Cluster. Nodes 0 and 1 are masters, each with one key that is named after its number. Node 2 is a
/// replica.
struct RedisCluster {
    nodes: [TcpListener; 3],
    /// The last slot of master 0. The first reply to `CLUSTER SLOTS` uses the first value, and all later replies use
    /// the second. Master 1 has the slots from 8192 on.
    last_slots: [u32; 2],
    was_asked: Cell<bool>,
}

impl RedisCluster {
    fn reply(&self, node: usize, command: &str) -> String {
        let range = |first: u32, last: u32, node: usize| {
            let port = self.nodes[node].local_addr().unwrap().port();
            format!("*3\r\n:{first}\r\n:{last}\r\n*3\r\n$0\r\n\r\n:{port}\r\n$1\r\n{node}\r\n")
        };
        match command.split_once(' ').unwrap_or((command, "")) {
            ("HELLO", _) => array(&["mode", "cluster"]),
            ("CLUSTER", "MYID") => format!("$1\r\n{node}\r\n"),
            ("CLUSTER", "SLOTS") => {
                let is_later = self.was_asked.replace(true);
                let last = self.last_slots[usize::from(is_later)];
                let next = if is_later { last + 1 } else { 8192 };
                format!("*2\r\n{}{}", range(next, 16_383, 1), range(0, last, 0))
            }
            ("SCAN", _) => format!("*2\r\n$1\r\n0\r\n{}", array(&[&node.to_string()])),
            ("TYPE", _) => "+string\r\n".to_owned(),
            ("PTTL", _) => ":-1\r\n".to_owned(),
            ("GET", _) => "$5\r\nvalue\r\n".to_owned(),
            ("EXISTS", key) if key == node.to_string() => ":1\r\n".to_owned(),
            ("EXISTS", "extra") if node == 1 => ":0\r\n".to_owned(),
            ("EXISTS", _) => "-MOVED 1 elsewhere\r\n".to_owned(),
            _ => "+OK\r\n".to_owned(),
        }
    }

    /// Copies a cluster through its node `named`, with `--overwrite`. Returns the result, and the target's writes.
    async fn migrate(named: usize, last_slots: [u32; 2]) -> (Result<(), String>, Vec<String>) {
        let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [bind().await, bind().await, bind().await];
        let cluster = &RedisCluster { nodes, last_slots, was_asked: Cell::new(false) };
        let to = bind().await;
        let url = |listener: &TcpListener| format!("redis://{}/0", listener.local_addr().unwrap());
        let (from_url, to_url) = (url(&cluster.nodes[named]), url(&to));
        let line = ["quoratectl", "migrate", "--overwrite", "--from", &from_url, "--to", &to_url];
        let cli = Cli::try_parse_from(line).unwrap();
        let Verb::Migrate(args) = &cli.verb else { panic!("not migrate") };
        let sent = RefCell::new(Vec::new());
        let target = |command: &str| {
            if command.starts_with("SCAN") {
                return format!("*2\r\n$1\r\n0\r\n{}", array(&["0", "1", "extra"]));
            }
            if command.ends_with(" value") || command.starts_with("DEL") {
                sent.borrow_mut().push(command.to_owned());
            }
            ":0\r\n".to_owned()
        };
        let node = |node: usize| serve(&cluster.nodes[node], move |it| cluster.reply(node, it));
        let mut out = Vec::new();
        let result = tokio::select! {
            result = super::run(args, &cli.flags, &mut out) => result,
            _ = join_all((0..3).map(node)) => unreachable!("it never ends"),
            () = serve(&to, target) => unreachable!("it never ends"),
        };
        (result.map_err(|error| error.to_string()), sent.into_inner())
    }
}

/// Regression: only the keys of the named node were copied, and the command succeeded.
#[tokio::test]
async fn every_master_of_a_redis_cluster_is_copied() {
    for named in [0, 2] {
        let (result, sent) = RedisCluster::migrate(named, [8191, 8191]).await;
        assert_eq!(result, Ok(()));
        assert_eq!(sent, ["DEL 0", "SET 0 value", "DEL 1", "SET 1 value", "DEL extra"]);
    }
}

#[tokio::test]
async fn redis_cluster_with_missing_or_moving_slots_is_an_error() {
    let (result, sent) = RedisCluster::migrate(0, [8190, 8190]).await;
    assert!(result.unwrap_err().contains("only 16383 of 16384 hash slots"));
    assert_eq!(sent, [""; 0]);
    let (result, _) = RedisCluster::migrate(0, [8191, 9000]).await;
    assert!(result.unwrap_err().contains("have moved meanwhile"));
}

#[tokio::test]
async fn replica_without_its_master_is_refused() {
    let info = "role:slave\r\nmaster_link_status:down\r\n";
    let (result, sent) = migrate(|command| match command {
        "INFO" => format!("${}\r\n{info}\r\n", info.len()),
        _ => "+OK\r\n".to_owned(),
    })
    .await;
    assert!(result.unwrap_err().contains("not connected to its master"));
    assert_eq!(sent, [""; 0]);
}

#[test]
fn large_collections_are_written_in_pieces() {
    let elements = vec![b"x".to_vec(); 5000];
    let commands = adding(&[b"HSET", b"k"], &elements, 2);
    assert_eq!(commands.iter().map(|command| command.len() - 2).sum::<usize>(), 5000);
    assert!(commands.iter().all(|command| command.len() <= WORDS_MAX && command.len() % 2 == 0));
    assert_eq!(adding(&[b"SADD", b"k"], &vec![vec![0; BYTES_MAX]; 2], 1).len(), 2);
    assert!(adding(&[b"SADD", b"k"], &[], 1).is_empty());
}

#[test]
fn the_target_is_on_the_host_of_the_first_endpoint() {
    for (endpoint, target) in
        [("10.0.0.1:2379", "redis://10.0.0.1"), ("https://m1:2379", "redis://m1")]
    {
        let args = of_words(&[format!("--endpoints={endpoint}")]).unwrap();
        assert_eq!(default_target(&args), target);
    }
}
