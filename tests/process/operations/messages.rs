//! Messages of revisions: who can set them, where they are shown, and what happens where they cannot be stored.

use std::fs;

use quorate_client::Error;
use serde_json::{Value, json};
use support::client::http_post_with;
use support::ctl::{command_line, ctl};
use support::program::output;
use support::server::{Server, program_under_test};
use support::skip::oracle;

use super::history::{
    add_users, assert_fails, column, ctl_all, grant_lease, history, restore, revisions,
};
use super::rollout::{Machine, not_applied, until_listed};
use crate::client::setup::connect;

/// The messages that `history` lists with these arguments, newest first.
fn messages(endpoint: &str, arguments: &str) -> Value {
    column(&revisions(endpoint, arguments), "message")
}

#[test]
fn every_writing_command_stores_its_message() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let home = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        fs::write(home.path().join(name), text).unwrap();
        home.path().join(name)
    };
    ctl_all(at, &["put /app/a 1 --message=put", "put /app/b 1", "del /app/b -m del"]);
    let txn = fs::File::open(file("txn", "\nput /app/c 1\n\n\n")).unwrap();
    output(command_line(at, "txn --message=txn").stdin(txn));
    output(command_line(at, "edit /app/a --message=edit").env("VISUAL", "echo 2 >"));
    // More keys than a Txn may have.
    let settings: String = (0..200).map(|number| format!("/app/k{number}: 1\n")).collect();
    output(command_line(at, "import --yes --message=import").arg(file("app.yaml", &settings)));
    ctl(at, "copy /app/ /copy/ --yes --message=copy");
    ctl(at, "undo 8 --yes --message=undo");
    ctl(at, "rollback /app/ --to=2 --yes --message=rollback");
    let lease = grant_lease(at, 600);
    ctl(at, &format!("put /app/leased 1 --lease={lease} --message="));
    ctl(at, &format!("lease revoke {lease} --message=revoke"));
    assert_eq!(
        messages(at, "/ --prefix"),
        json!([
            "revoke", null, "rollback", "undo", "copy", "import", "edit", "txn", "del", null, "put"
        ])
    );
}

#[test]
fn messages_are_shown_as_text_and_only_to_readers_of_their_keys() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let text = "Größe\u{a0}🚀\n\x1b[2J";
    ctl_all(at, &[&format!("put /app/a 1 --message={text}"), "put /secret 1 --message=hidden"]);
    let shown = history(at, "/app/a --keys-only");
    assert!(shown.starts_with("Revision 2  TIME  anonymous\nMessage: Größe"), "{shown}");
    assert!(shown.ends_with("🚀\\n\\x1b[2J\n  created /app/a\n"), "{shown}");

    add_users(at);
    assert_eq!(messages(at, "/app/ --prefix --user=ann:secret"), json!([text]));
    for range in ["/secret", "/ --prefix"] {
        assert_fails(at, &format!("history {range} --user=ann:secret"), "permission denied");
    }
    ctl(at, "put /app/a 2 --message=mine --user=ann:secret");
    assert_eq!(messages(at, "/app/a --limit=1 --user=ann:secret"), json!(["mine"]));
}

#[tokio::test]
async fn client_and_metadata_set_messages_of_up_to_256_bytes() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    let client = connect([at]).await;
    let longest = "ü".repeat(128);
    assert!(client.stores_messages().await.unwrap());
    client.with_message(&longest).unwrap().put("k", "").await.unwrap();
    client.put("k", "").await.unwrap();
    let put = async |headers: &[&str]| {
        let lines = headers.iter().map(|it| format!("grpc-metadata-quorate-{it}\r\n"));
        http_post_with(at, "/v3/kv/put", &String::from_iter(lines), r#"{"key": "aw=="}"#).await
    };
    for header in ["message: Größe", "message-bin: w7wKIQ==", "message-bin: w7wKIQ"] {
        assert_eq!(put(&[header]).await.0, 200);
    }
    for _ in 0..2 {
        assert_eq!(put(&["request-id: 1", "message: once"]).await.0, 200);
    }

    let too_long = "the message has 257 bytes, but may have at most 256";
    assert_eq!(client.with_message(&format!("{longest}x")).unwrap_err().to_string(), too_long);
    assert_fails(at, &format!("put k v --message={longest}x"), too_long);
    for (headers, expected) in [
        (&[&format!("message: {longest}x")[..]][..], too_long),
        (&["message-bin: /w=="], "not UTF-8"),
        (&["message-bin: !"], "not base64"),
        (&["message: a", "message-bin: YQ"], "not both"),
        (&["request-id: 1", "message: other"], "already used for another request"),
    ] {
        let (status, body) = put(headers).await;
        assert!(status == 400 && body.contains(expected), "{status} {body}");
    }
    let changes = client.history("k", 10).await.unwrap();
    assert_eq!(
        Value::from_iter(changes.into_iter().map(|change| change.message)),
        json!(["once", "ü\n!", "ü\n!", "Größe", null, longest])
    );
}

#[tokio::test]
async fn messages_last_as_long_as_their_changes() {
    let mut server = Server::start_alone(&program_under_test());
    ctl(server.endpoint(), "retention set /kept/ --keep=1d");
    for line in ["/kept/a 1 -m retained", "/a 1 -m compacted", "/kept/a 2 -m current", "/a 2"] {
        ctl(server.endpoint(), &format!("put {line}"));
    }
    ctl(server.endpoint(), "compaction 5 --physical");
    let expected = json!([null, "current", "retained"]);
    server.kill().await;
    server.restart();
    server.until_ready().await;
    assert_eq!(messages(server.endpoint(), "/ --prefix"), expected);

    let home = tempfile::tempdir().unwrap();
    let backup = home.path().join("backup.db");
    output(command_line(server.endpoint(), "snapshot save").arg(&backup));
    let restored = restore(&backup, "").await;
    assert_eq!(messages(restored.endpoint(), "/ --prefix"), expected);
    ctl(restored.endpoint(), "retention purge /kept/a --yes");
    assert_eq!(messages(restored.endpoint(), "/ --prefix"), json!([null, "current"]));
}

/// Starts a reporter that rejects the color red, and sets that color with `--undo-on-failure` and these `flags`.
fn reject_and_undo(at: &str, flags: &str) {
    let home = tempfile::tempdir().unwrap();
    ctl(at, "put /app/color blue");
    let check = "--check=! grep -q red $QUORATE_SYNC_DIRECTORY/color";
    let _picky = Machine::start(at, home.path(), "picky", &[check]);
    until_listed(at, "1 current");
    let error = not_applied(at, &format!("put /app/color red --undo-on-failure{flags}"));
    assert!(error.contains("it was undone as revision"), "{error}");
    assert_eq!(ctl(at, "get /app/color"), "/app/color\nblue\n");
}

#[test]
fn automatic_undo_says_what_it_undoes() {
    let server = Server::start_alone(&program_under_test());
    let at = server.endpoint();
    reject_and_undo(at, " --message=Red\x1b!");
    let listed = revisions(at, "/app/color");
    let undo = &listed[0]["revision"];
    let undone = &listed[1]["revision"];
    let message = format!("Automatic undo of revision {undone}: Red\x1b!");
    assert_eq!(column(&listed, "message"), json!([message, "Red\x1b!", null]));

    let line = format!("\nLast change, revision {undo}: {}\n", message.replace('\x1b', "\\x1b"));
    let rollout = ctl(at, "rollout /app/");
    assert!(rollout.contains(&line), "{rollout}");
    let rollout: Value = serde_json::from_str(&ctl(at, "rollout /app/ -w json")).unwrap();
    assert_eq!(rollout["last_change"], json!({ "revision": undo, "message": message }));
}

#[tokio::test]
async fn etcd_gets_no_write_with_a_message_but_gets_the_undo() {
    let Some(etcd) = oracle("ETCD_SERVER") else { return };
    let server = Server::start_alone(etcd.as_ref());
    let at = server.endpoint();
    assert_fails(at, "put k v --message=why", "cannot store a message, so nothing was written");
    let client = connect([at]).await;
    let refused = client.with_message("why").unwrap().put("k", "v").await;
    assert!(matches!(refused, Err(Error::MessagesUnsupported)), "{refused:?}");
    assert_eq!(ctl(at, "get k"), "");
    reject_and_undo(at, "");
}
