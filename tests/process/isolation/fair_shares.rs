//! Per-user write statistics for operators, and per-user rate limits.

use support::client::{http_get, http_request};
use support::ctl::{command_line, ctl, stdout, try_ctl};
use support::redis::Redis;
use support::server::{Server, program_under_test};

#[tokio::test]
#[ignore = "slow"]
async fn root_limits_the_writes_of_a_user_and_metrics_count_them() {
    let flags = ["--bcrypt-cost=4", "--quorate-redis-urls=redis://127.0.0.1:0"];
    let mut member = Server::start_alone_with(&program_under_test(), &flags);
    let endpoint = member.endpoint().to_owned();
    for line in [
        "user add root:secret",
        "user grant-role root root",
        "user add app:secret",
        "role add app",
        "role grant-permission app readwrite --prefix redis/",
        "user grant-role app app",
        "auth enable",
    ] {
        ctl(&endpoint, line);
    }
    let as_root = |line: &str| ctl(&endpoint, &format!("--user=root:secret {line}"));
    assert_eq!(as_root("user limit app"), "app: no limit\n");
    for (user, line) in [("app", "user limit app 0"), ("root", "user limit unknown 5")] {
        try_ctl(&endpoint, &format!("--user={user}:secret {line}")).expect_err(line);
    }
    assert_eq!(as_root("user limit app 1"), "app: 1 writes per second\n");

    let mut client = Redis::to(&member).await;
    assert_eq!(client.call("auth app secret").await, "+OK");
    // One write of 1,000 commands uses up the limit for a quarter of an hour.
    client.send(&format!("multi\r\n{}", "incr n\r\n".repeat(1000))).await;
    for _ in 0..=1000 {
        client.read().await.unwrap();
    }
    assert!(client.call("exec").await.ends_with(":1000"));
    assert!(client.call("incr n").await.starts_with("-TRYAGAIN"));
    assert_eq!(client.call("get n").await, "1000", "reads are not limited");
    as_root("put other-users are-not-limited");

    let page_of = async |user, path| {
        let token = crate::etcd::auth::login(&endpoint, user, "secret").await.unwrap();
        http_request(&endpoint, "GET", path, &format!("authorization: {token}\r\n")).await.1
    };
    for page in [
        http_get(&endpoint, "/metrics").await,
        http_get(&endpoint, "/metrics?users").await,
        page_of("app", "/metrics?users").await,
        page_of("root", "/metrics").await,
    ] {
        assert!(
            page.contains(r#"quorate_writes_total{api="redis"} "#) && !page.contains("user=\""),
            "{page}"
        );
    }
    let page = page_of("root", "/metrics?users").await;
    for line in [r#"{api="redis",user="app"} 1000"#, r#"{api="etcd",user="root"} 3"#] {
        assert!(page.contains(&format!("quorate_writes_total{line}\n")), "{line} in {page}");
    }

    let mut top = command_line(&endpoint, "--user=root:secret top --interval=50ms -w json");
    let shown = std::thread::scope(|scope| {
        let top = scope.spawn(|| stdout(top.arg("--count=20")));
        while !top.is_finished() {
            as_root("put shown in-top");
        }
        top.join().unwrap()
    });
    assert!(shown.contains(r#""user":"root""#), "{shown}");

    member.kill().await;
    member.restart_with(&[flags[0], flags[1], "--metrics=extensive"]);
    member.until_ready().await;
    as_root("put by user");
    assert!(http_get(&endpoint, "/metrics").await.contains(r#"{api="etcd",user="root"}"#));
    assert_eq!(as_root("user limit"), "app: 1 writes per second\n");
    as_root("user delete app");
    assert_eq!(as_root("user limit"), "");
}
