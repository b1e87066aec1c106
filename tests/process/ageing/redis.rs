//! Clients of the Redis API. Each leaves expiring keys and a script of its own behind, and disconnects while it watches
//! a key, is subscribed, or waits in a pop.

use std::time::Duration;

use support::redis::Redis;
use tokio::time::timeout;

use super::etcd::{PASSWORD, with_user};
use super::{Client, Outcome, Run};

/// The number of scripts beyond which members evict the oldest.
const SCRIPTS_MAX: usize = 10_000;

/// How long a client waits in its pop before it disconnects.
const BLOCKED: Duration = Duration::from_millis(10);

fn eval(name: &str) -> String {
    format!("EVAL \"return '{name}'\" 0")
}

/// Stores as many scripts as members keep, so that their number is constant from the start, at any rate of clients.
pub(super) async fn fill_script_store(address: &str) {
    let mut redis = Redis::at(address).await.unwrap();
    assert_eq!(redis.call(&format!("AUTH root {PASSWORD}")).await, "+OK");
    let names: Vec<String> = (0..SCRIPTS_MAX).map(|number| format!("s{number:010}")).collect();
    for pipeline in names.chunks(100) {
        redis.send(&pipeline.iter().map(|name| eval(name) + "\r\n").collect::<String>()).await;
        for name in pipeline {
            assert_eq!(redis.next().await, *name);
        }
    }
}

pub(super) async fn visit(run: &Run, address: &str, client: Client) -> Outcome {
    with_user(run, client, async |user| send_commands(address, client, user).await).await
}

async fn send_commands(address: &str, client: Client, user: &str) -> Outcome {
    let name = client.name();
    let mut redis = Redis::at(address).await?;
    for command in [
        format!("AUTH {user} {PASSWORD}"),
        format!("CLIENT SETNAME {name}"),
        format!("SET page:{name} hello EX 5"),
        format!("WATCH page:{name}"),
        "MULTI".to_owned(),
        format!("HSET cart:{name} item 1"),
        format!("EXPIRE cart:{name} 5"),
        "EXEC".to_owned(),
        eval(&name),
        format!("PUBLISH news:{name} hello"),
        format!("WATCH missing:{name}"),
    ] {
        call(&mut redis, &command).await?;
    }
    if client.dies() {
        let pop = format!("BLPOP queue:{name} 0");
        return match timeout(BLOCKED, redis.try_call(&pop)).await {
            Ok(reply) => Err(format!("{pop}: {reply:?}").into()),
            Err(_) => Ok(()),
        };
    }
    call(&mut redis, &format!("SUBSCRIBE news:{name}")).await?;
    call(&mut redis, &format!("PSUBSCRIBE news:{name}:*")).await
}

async fn call(redis: &mut Redis, command: &str) -> Outcome {
    let reply = redis.try_call(command).await?;
    if reply.starts_with('-') { Err(format!("{command}: {reply}").into()) } else { Ok(()) }
}
