//! Writes that remove many elements run whole if they fit a log entry. Otherwise they never fail silently.

use std::process::Command;

use support::program::{output, quoratectl};
use support::redis::Redis;
use support::server::{Server, program_under_test};

/// A member whose entries may take 50 ms: enough to pop 166,000 elements of a list, or 41,000 of a set.
fn start() -> Server {
    let flags = [
        "--quorate-redis-urls=redis://127.0.0.1:0",
        "--heartbeat-interval=10",
        "--election-timeout=100",
        "--bcrypt-cost=4",
    ];
    Server::start_alone_with(&program_under_test(), &flags)
}

/// Calls `command` with the numbers below `count`.
async fn fill(client: &mut Redis, command: &str, count: usize) {
    for first in (0..count).step_by(5000) {
        let numbers: String = (first..first + 5000).map(|number| format!(" {number}")).collect();
        assert!(client.call(&format!("{command}{numbers}")).await.starts_with(':'));
    }
}

/// Regression: concurrent pops got interleaved batches of 5,000 elements.
#[tokio::test]
#[ignore = "slow"]
async fn pops_that_fit_an_entry_are_atomic() {
    let member = start();
    let (mut one, mut other) = (Redis::to(&member).await, Redis::to(&member).await);
    fill(&mut one, "rpush list", 100_000).await;
    let replies = tokio::join!(one.call("lpop list 50000"), other.call("lpop list 50000"));
    for reply in [replies.0, replies.1] {
        let numbers: Vec<usize> = reply.split(' ').map(|number| number.parse().unwrap()).collect();
        assert!(numbers.iter().copied().eq(numbers[0]..numbers[0] + 50_000));
    }
}

/// Regression: each step counted towards the rate limit, which stopped the command halfway.
#[tokio::test]
#[ignore = "slow"]
async fn write_in_steps_is_admitted_once() {
    let member = start();
    fill(&mut Redis::to(&member).await, "sadd set", 50_000).await;
    for words in
        ["user add root:secret", "user grant-role root root", "user limit root 1", "auth enable"]
    {
        let mut command = Command::new(quoratectl());
        output(command.arg("--endpoints").arg(member.endpoint()).args(words.split(' ')));
    }
    let mut client = Redis::to(&member).await;
    assert_eq!(client.call("auth root secret").await, "+OK");
    assert_eq!(client.call("spop set 45000").await.split(' ').count(), 45_000);
    assert_eq!(client.call("scard set").await, ":5000");
}
