//! Per-user write statistics for operators, and per-user rate limits.

use support::client::http_get;
use support::ctl::{ctl, try_ctl};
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

    let page = http_get(member.endpoint(), "/metrics").await;
    for line in [r#"{api="redis",user="app"} 1000"#, r#"{api="etcd",user="root"} 3"#] {
        assert!(page.contains(&format!("quorate_writes_total{line}\n")), "{line} in {page}");
    }

    member.kill().await;
    member.restart();
    member.until_ready().await;
    assert_eq!(as_root("user limit"), "app: 1 writes per second\n");
    as_root("user delete app");
    assert_eq!(as_root("user limit"), "");
}
