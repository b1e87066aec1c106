//! A switch leaves data behind only on request.

use std::io::{Read, Write};
use std::net::TcpStream;

use super::*;

/// Checks that only `--leave-behind` lets `compare` succeed despite `text`, and a switch come as far as its question.
fn assert_left_behind(trial: &Trial, text: &str) {
    let printed = trial.migrate("compare --leave-behind").unwrap();
    assert!(printed.contains(text), "{printed}");
    for line in ["compare", "switch --yes"] {
        let error = trial.migrate(line).unwrap_err();
        assert!(error.contains(text) && error.contains("Pass --leave-behind"), "{error}");
    }
    let error = trial.migrate("switch --leave-behind").unwrap_err();
    assert!(error.contains(text) && error.contains("--yes is needed"), "{error}");
}

fn assert_nothing_left_behind(trial: &Trial) {
    let error = trial.migrate("switch").unwrap_err();
    assert!(error.contains("--yes is needed"), "{error}");
}

/// Sends a request of API v2 that must succeed.
fn put_v2(endpoint: &str, path: &str, body: &str) {
    let mut socket = TcpStream::connect(endpoint.trim_start_matches("http://")).unwrap();
    socket.set_read_timeout(Some(DEADLINE)).unwrap();
    let length = body.len();
    write!(socket, "PUT /v2/{path} HTTP/1.0\r\nContent-Type: application/json\r\nContent-Length: {length}\r\n\r\n{body}").unwrap();
    let mut response = String::new();
    socket.read_to_string(&mut response).unwrap();
    assert!(response.starts_with("HTTP/1.0 20"), "{response}");
}

#[tokio::test]
async fn data_of_other_apis_is_left_behind_only_on_request() {
    let source = Cluster::start(&program_under_test(), 1);
    let from = source.members[0].endpoint().to_owned();
    let trial = Trial::of(source, &[]);
    ctl(&from, "user add ana:x");
    ctl(&from, "dynamodb create-access-key ana");
    for line in ["follow --once", "switch --yes --ignore-user-changes"] {
        let error = trial.migrate(line).unwrap_err();
        assert!(error.contains("access keys") && error.contains("--leave-behind"), "{error}");
    }
    trial.migrate("follow --once --leave-behind --strict=false").unwrap();
    try_put(&from, "not fenced").await.unwrap();
}

#[tokio::test]
#[ignore = "slow"]
async fn running_follower_stops_at_data_that_it_cannot_copy() {
    let trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let mut follower = trial.start("follow");
    follower.until_line("with a lag of").await;
    ctl(&trial.from(), "retention set /app/ --keep=30d");
    assert!(!follower.succeeds().await);
    follower.until_line("Pass --leave-behind").await;
}

/// Regression: no command mentioned them.
#[tokio::test]
#[ignore = "slow"]
async fn keys_of_api_v2_are_left_behind_only_on_request() {
    for program in ["ETCD_3_4_SERVER", "ETCD_3_5_SERVER"].into_iter().filter_map(etcd) {
        let mut trial = Trial::of(Cluster::start(&program, 3), &[]);
        let member = &mut trial.source.members[2];
        member.kill().await;
        member.restart_with(&["--enable-v2"]);
        member.until_ready().await;
        let with_v2 = member.endpoint().to_owned();
        assert_nothing_left_behind(&trial);

        put_v2(&with_v2, "keys/service/main/leader?value=a", "");
        let listed = r#"keys of API v2, such as "/service""#;
        assert!(trial.migrate("follow --once").unwrap_err().contains(listed));
        assert!(trial.migrate("follow --once --leave-behind").unwrap().contains(listed));
        assert_left_behind(&trial, listed);
        let line = format!("migrate switch --yes --from={}", trial.source.members[0].endpoint());
        assert!(try_ctl(&trial.to(), &line).unwrap_err().contains(listed));

        put_v2(&with_v2, "auth/users/root", r#"{"user":"root","password":"x"}"#);
        put_v2(&with_v2, "auth/roles/guest", r#"{"role":"guest"}"#);
        put_v2(&with_v2, "auth/enable", "");
        assert_left_behind(&trial, "has users of its own");
    }
}

/// Regression: after the switch, `history` showed the purged value.
#[tokio::test]
#[ignore = "slow"]
async fn purge_since_the_snapshot_is_left_behind_only_on_request() {
    let later_changes: [&[&str]; 3] = [
        &["put /app/password new", "retention purge /app/password"],
        &["del /app/password", "put /app/password again", "retention purge /app/password"],
        // The purge before the snapshot reaches further than this one.
        &["retention purge /app/token"],
    ];
    for changes in later_changes {
        let source = Cluster::start(&program_under_test(), 1);
        let from = source.members[0].endpoint().to_owned();
        let run = |lines: &[&str]| lines.iter().for_each(|line| drop(ctl(&from, line)));
        run(&["retention set /app/ --keep=30d", "retention set /app/locks/ --watches-only"]);
        run(&["put /app/password leaked", "put /app/token leaked", "put /app/token new"]);
        run(&["put /app/earlier 1", "put /app/earlier 2", "retention purge /app/earlier"]);
        let trial = Trial::of(source, &[]);
        run(&["put /app/locks/a 1", "put /app/locks/a 2", "put /app/other 1", "put /app/other 2"]);
        let compact = async || {
            trial.migrate("follow --once").unwrap();
            ctl(&from, &format!("compaction {}", revision_of(&from).await));
        };
        compact().await;
        assert_nothing_left_behind(&trial);

        run(changes);
        assert_left_behind(&trial, r#"a purge below "/app/""#);
        try_put(&from, "k").await.unwrap();
        compact().await;
        assert_left_behind(&trial, r#"a purge below "/app/""#);
    }
}
