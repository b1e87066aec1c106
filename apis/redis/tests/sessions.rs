//! Redis commands that change the state of the connection or of the member, compared with Redis 7.2.

use std::process::Command;
use std::time::Duration;

use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Server, program_under_test};

const URLS: &str = "--quorate-redis-urls=redis://127.0.0.1:0";
const TIMEOUT: Duration = Duration::from_secs(30);

/// Regression: messages were encoded like MONITOR lines, so a message that contained line breaks became several
/// replies.
#[tokio::test]
async fn messages_keep_their_form_while_monitor_is_used() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let mut client = Redis::to(&member).await;
    let mut publisher = Redis::to(&member).await;
    assert_eq!(client.call("monitor").await, "+OK");
    // MONITOR uses the channel with the empty name internally.
    client.send("subscribe news \"\"\r\n").await;
    let mut received = Vec::new();
    for _ in 0..3 {
        received.push(client.read().await.unwrap());
    }
    assert!(received.contains(&"subscribe news :1".to_owned()), "{received:?}");
    for channel in ["news", ""] {
        let words: [&[u8]; 3] = [b"publish", channel.as_bytes(), b"a\r\n+OK\r\n:5"];
        assert_eq!(publisher.call_bytes(&words).await.unwrap(), ":1");
        let mut received = [client.read().await.unwrap(), client.read().await.unwrap()];
        received.sort();
        let [line, message] = received;
        assert!(line.ends_with(&format!(r#""publish" "{channel}" "a\r\n+OK\r\n:5""#)), "{line}");
        assert_eq!(message, format!("message {channel} a\r\n+OK\r\n:5"));
    }
    // UNSUBSCRIBE does not stop MONITOR; RESET does.
    client.send("unsubscribe\r\n").await;
    for _ in 0..3 {
        client.read().await.unwrap();
    }
    publisher.call("set key value").await;
    assert!(client.read().await.unwrap().ends_with(r#""set" "key" "value""#));
    client.send("reset\r\n").await;
    while client.read().await.unwrap() != "+RESET" {}
    publisher.call("set key value").await;
    assert_eq!(client.call("ping").await, "+PONG");
}

/// Regression: HELLO checked the password before it had validated the options that follow the password.
#[tokio::test]
async fn hello_with_a_wrong_option_changes_nothing() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS, "--bcrypt-cost=4"]);
    for words in ["user add root:secret", "user grant-role root root", "auth enable"] {
        let mut command = Command::new(quoratectl());
        output(command.arg("--endpoints").arg(member.endpoint()).args(words.split(' ')));
    }
    let mut client = Redis::to(&member).await;
    for wrong in ["foo", "setname", "setname \"a b\"", "auth root"] {
        let reply = client.call(&format!("hello 3 auth root secret {wrong}")).await;
        assert!(reply.starts_with("-ERR "), "{reply}");
        assert_eq!(client.call("get key").await, "-NOAUTH Authentication required.");
    }
    assert!(client.call("hello 3 setname x auth root secret").await.contains("proto :3"));
    assert_eq!(client.call("client getname").await, "x");
}

/// Regression: connection settings took effect only when the next client connected.
#[tokio::test]
async fn settings_of_a_transaction_take_effect_at_once() {
    let member = Server::start_alone_with(&program_under_test(), &[URLS]);
    let at = address(&member).await;
    let mut client = Redis::at(&at).await.unwrap();
    let mut idle = Redis::at(&at).await.unwrap();
    assert_eq!(idle.call("ping").await, "+PONG");
    client.send("multi\r\nconfig set maxclients 77 timeout 1\r\nexec\r\n").await;
    for expected in ["+OK", "+QUEUED", "+OK"] {
        assert_eq!(client.read().await.unwrap(), expected);
    }
    assert!(client.call("info clients").await.contains("maxclients:77\r\n"));
    let ended = tokio::time::timeout(TIMEOUT, idle.read()).await;
    assert!(ended.expect("idle connections end").is_err());
}
