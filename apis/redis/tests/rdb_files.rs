//! `quoratectl migrate --from=dump.rdb`, with a file that Redis has saved.

use std::io::Write;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;
use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Server, program_under_test};

/// Saved by Redis 7.4 after the commands in `commands.txt` beside it.
const DUMP: &[u8] = include_bytes!("../../../tests/fixtures/redis-7.4/dump.rdb");

#[tokio::test]
async fn fields_keep_their_expiry() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let member = Server::start_alone_with(&program_under_test(), &flags);
    let mut target = Redis::to(&member).await;
    let to = format!("--to=redis://{}", address(&member).await);
    for server in ["redis-7.4", "valkey-9.1"] {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/expiring-fields");
        let from = format!("--from={folder}/{server}.rdb");
        output(Command::new(quoratectl()).args(["migrate", "--overwrite", &from, &to]));
        for key in ["short", "long"] {
            assert_eq!(target.call(&format!("hmget {key} a b c")).await, "1 2 3", "{server}");
            let expiries = target.call(&format!("hpexpiretime {key} fields 3 a b c")).await;
            assert_eq!(expiries, ":4102444800000 :4102444800123 :-1", "{key} of {server}");
        }
    }
}

#[tokio::test]
async fn file_is_loaded_only_if_it_is_intact_and_the_target_is_empty() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let member = Server::start_alone_with(&program_under_test(), &flags);
    let mut target = Redis::to(&member).await;
    let to = format!("--to=redis://{}", address(&member).await);
    let directory = tempfile::tempdir().unwrap();
    let migrate = |contents: &[u8], flags: &[&str]| {
        let path = directory.path().join("backup");
        std::fs::write(&path, contents).unwrap();
        let mut command = Command::new(quoratectl());
        let output =
            command.args(["migrate", &to, "--from"]).arg(path).args(flags).output().unwrap();
        let text = |bytes| String::from_utf8(bytes).unwrap();
        if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
    };
    assert!(migrate(&DUMP[..DUMP.len() - 1], &[]).unwrap_err().contains("truncated"));
    assert!(migrate(b"SET a 1\n", &[]).unwrap_err().contains("not an RDB file"));
    // A library of functions and the end of the file, without a checksum.
    let functions = b"REDIS0011\xf5\x01f\xff\0\0\0\0\0\0\0\0";
    assert!(migrate(functions, &[]).unwrap_err().contains("has functions"));
    migrate(functions, &["--leave-behind"]).unwrap();
    assert_eq!(target.call("dbsize").await, ":0");

    assert!(migrate(DUMP, &[]).unwrap().starts_with("Copied 14 keys"));
    target.call("set extra 1").await;
    assert!(migrate(DUMP, &[]).unwrap_err().contains("--overwrite"));
    let mut gzip = GzEncoder::new(Vec::new(), Compression::fast());
    gzip.write_all(DUMP).unwrap();
    migrate(&gzip.finish().unwrap(), &["--overwrite"]).unwrap();
    assert_common_keys(&mut target).await;
}

/// Checks the keys that `redis-7.4/commands.txt` creates.
async fn assert_common_keys(target: &mut Redis) {
    for (command, expected) in [
        ("mget text 12345 extra", "hello 67890 $-1"),
        (&format!("strlen {}", "a".repeat(40)), ":50"),
        ("pexpiretime expiring", ":4102444800000"),
        ("lrange list 0 -1", "a 2 c"),
        ("sort numbers", "1 2 3"),
        ("sintercard 2 short-set set", ":2"),
        ("hmget short-hash a b", "1 2"),
        ("hmget hash a b", "1 2"),
        ("zrange short-sorted 0 -1 withscores", "a 1.5 b inf"),
        ("zrange sorted 0 -1 withscores", "a 1.5 b inf"),
        ("xrange stream - +", "1-1 f v 2-1 f w"),
        ("xpending stream group", ":1 1-1 1-1 consumer 1"),
        ("select 3", "+OK"),
        ("get other", "1"),
        ("select 0", "+OK"),
    ] {
        assert_eq!(target.call(command).await, expected, "{command}");
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn current_files_are_loaded_with_their_large_values() {
    let flags = ["--quorate-redis-urls=redis://127.0.0.1:0"];
    let member = Server::start_alone_with(&program_under_test(), &flags);
    let mut target = Redis::to(&member).await;
    let to = format!("--to=redis://{}", address(&member).await);
    // Only the file of Redis has an array, a vector set, and entries that XNACK has released.
    for (server, left_out, pending) in [("redis-8.8", 2, " 1 busy 2"), ("valkey-9.1", 0, "busy 3")]
    {
        let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/current-dumps");
        let from = format!("--from={folder}/{server}.rdb.gz");
        let mut command = Command::new(quoratectl());
        command.args(["migrate", "--overwrite", &from, &to]);
        if left_out > 0 {
            let refusal = String::from_utf8(command.output().unwrap().stderr).unwrap();
            assert!(refusal.contains("pass --leave-behind"), "{refusal}");
            assert_eq!(target.call("dbsize").await, ":0");
        }
        let errors = String::from_utf8(output(command.arg("--leave-behind")).stderr).unwrap();
        assert_eq!(errors.matches("Not copied").count(), left_out, "{errors}");
        assert_common_keys(&mut target).await;
        for (command, expected) in [
            ("getrange large-text 1100000 -1", "x"),
            ("pexpiretime large-text", ":4102444800000"),
            ("lrange large-list 29997 -1", "8 9 0"),
            ("scard large-set", ":2"),
            ("zrange large-sorted 1 1 withscores", "a 0.1"),
            ("hpexpiretime large-fields fields 2 a b", ":4102444800000 :-1"),
            ("hpexpiretime short-fields fields 1 a", ":4102444800000"),
            ("hpexpiretime plain-fields fields 1 a", ":4102444800000"),
        ] {
            assert_eq!(target.call(command).await, expected, "{command} of {server}");
        }
        for key in ["jobs", "large-jobs"] {
            assert_eq!(target.call(&format!("xrange {key} - 4")).await, "1-1 f v 3-1 f v 4-1 f v");
            assert_eq!(
                target.call(&format!("xpending {key} group")).await,
                format!(":3 1-1 3-1 {pending}")
            );
            assert_eq!(target.call(&format!("xgroup createconsumer {key} group idle")).await, ":0");
        }
    }
}
