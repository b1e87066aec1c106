//! Requests while members are killed, hang or lose their majority, and while responses are lost.

use std::time::Duration;

use quorate_client::{Client, Error};
use rustix::process::Signal;
use support::cluster::Cluster;
use support::ports::free_port;
use support::server::{Server, program_under_test};

use super::proxy::{Mode, Proxy};
use super::setup::{builder, connect, create, follower_in_use, has_request_ids, programs, soon};

#[tokio::test]
async fn requests_and_watches_leave_a_member_that_hangs() {
    for program in programs() {
        let cluster = Cluster::start(&program, 3);
        let hanging = &cluster.members[(cluster.leader().await + 1) % 3];
        // Hide the healthy member behind a closed proxy at first, so that all clients start on the member that will
        // hang. Each client must then notice the failure by itself.
        let healthy = cluster.members[cluster.leader().await].endpoint();
        let proxy = Proxy::start(healthy, 0).await;
        proxy.set(Mode::Closed);
        let endpoints = [hanging.endpoint(), &proxy.endpoint];
        let (reader, watcher) = (connect(endpoints).await, connect(endpoints).await);
        let impatient = connect(endpoints).await;
        let mut watch = watcher.watch("k").await.unwrap();
        proxy.set(Mode::Pass);
        hanging.signal(Signal::STOP);

        // A new client must not send its write to the hanging member, which accepts connections but never responds.
        let revision = connect(endpoints).await.put("k", "v").await.unwrap();
        assert_eq!(reader.get("k").await.unwrap().unwrap().mod_revision, revision);
        assert_eq!(soon(watch.next()).await.unwrap().revision, revision);
        // The client must fail over even if its callers cancel every request before the first health probe is due.
        let hasty =
            async || tokio::time::timeout(Duration::from_millis(150), impatient.get("k")).await;
        soon(async { while hasty().await.is_err() {} }).await;
    }
}

#[tokio::test]
async fn requests_and_watches_leave_a_member_without_a_majority() {
    for program in programs() {
        let mut minority = Cluster::start(&program, 2);
        let proxy = Proxy::start(minority.members[1].endpoint(), 0).await;
        proxy.set(Mode::Closed);
        let endpoints = [minority.members[0].endpoint().to_owned(), proxy.endpoint.clone()];
        let (client, watcher) = (connect(&endpoints).await, connect(&endpoints).await);
        let mut watch = watcher.watch("k").await.unwrap();
        // A member that continues alone, at a peer port that the other does not know, stands for the other side of a
        // partition. It keeps the cluster's ids.
        minority.members[1].kill().await;
        let mut forced = minority.members[1].launched().clone();
        forced.extra.push("--force-new-cluster".to_owned());
        forced.extra.push(format!("--listen-peer-urls=http://127.0.0.1:{}", free_port()));
        let mut majority = Server::launch(forced);
        majority.until_ready().await;
        proxy.set(Mode::Pass);

        let revision = connect(&endpoints).await.put("k", "v").await.unwrap();
        assert_eq!(client.get("k").await.unwrap().unwrap().mod_revision, revision);
        // Unlike etcd, the forced member has skipped ahead, which only a watch that has moved to it can learn.
        match soon(watch.next()).await {
            Err(Error::Compacted { revision: skipped_to }) => assert_eq!(skipped_to + 1, revision),
            event => assert_eq!(event.unwrap().revision, revision),
        }

        // With no other endpoint to fail over to, the client does not even send the write.
        let alone = builder(&endpoints[..1]).timeout(Duration::from_millis(500)).build().unwrap();
        let error = alone.put("k", "v").await.unwrap_err();
        assert!(matches!(error, Error::Timeout(_)), "{error}");
    }
}

#[tokio::test]
async fn requests_leave_a_killed_member() {
    for program in programs() {
        let mut cluster = Cluster::start(&program, 3);
        let client = connect(cluster.endpoints()).await;
        let revision = create(&client, "before").await;
        let used = follower_in_use(&client, &cluster).await;
        cluster.members[used].kill().await;
        assert_eq!(client.get("before").await.unwrap().unwrap().mod_revision, revision);
        assert_eq!(create(&client, "after").await, revision + 1);
    }
}

/// Reads the version of the key `k`. Retries, because a busy machine may exceed the client's short timeout.
async fn version_of_key(client: &Client) -> i64 {
    loop {
        match client.get("k").await {
            Err(Error::Timeout(_)) => {}
            result => return result.unwrap().map_or(0, |kv| kv.version),
        }
    }
}

/// Returns the result of a put whose response `proxy` discards. Once the put is applied, the proxy switches to the mode
/// `then`.
async fn put_unanswered(
    client: &Client,
    direct: &Client,
    proxy: &Proxy,
    then: Mode,
) -> Result<i64, Error> {
    let mut watch = direct.watch("k").await.unwrap();
    proxy.set(Mode::Mute);
    let (result, ()) = tokio::join!(client.put("k", "v"), async {
        soon(watch.next()).await.unwrap();
        proxy.set(then);
    });
    result
}

#[tokio::test]
async fn a_write_whose_response_is_lost_is_applied_once() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let direct = connect([server.endpoint()]).await;
        for (version, then) in [(1, Mode::Closed), (2, Mode::Mute)] {
            let first = Proxy::start(server.endpoint(), 0).await;
            let second = Proxy::start(server.endpoint(), 0).await;
            second.set(Mode::Closed);
            let endpoints = [&first.endpoint, &second.endpoint];
            let client = match has_request_ids(&program) {
                true => builder(endpoints),
                false => Client::builder(endpoints).timeout(Duration::from_secs(3)),
            };
            let client = client.build().unwrap();
            // Warm up with a write, because the client's first write asks the member which features it supports.
            soon(async { while client.delete("other").await.is_err() {} }).await;
            assert_eq!(soon(version_of_key(&client)).await, version - 1);
            second.set(Mode::Pass);

            let result = put_unanswered(&client, &direct, &first, then).await;
            match has_request_ids(&program) {
                true => assert_eq!(result.unwrap(), version + 1),
                false => assert!(result.unwrap_err().is_outcome_unknown()),
            }
            assert_eq!(soon(version_of_key(&client)).await, version);
        }
    }
}

#[tokio::test]
async fn a_write_is_not_repeated_on_a_member_without_request_ids() {
    let Some(etcd) = programs().find(|program| !has_request_ids(program)) else { return };
    // Two servers stand for a cluster before and after its migration to etcd.
    let (before, after) = (Server::start_alone(&program_under_test()), Server::start_alone(&etcd));
    let first = Proxy::start(before.endpoint(), 0).await;
    let second = Proxy::start(after.endpoint(), 0).await;
    second.set(Mode::Closed);
    let client = connect([&first.endpoint, &second.endpoint]).await;
    client.delete("other").await.unwrap();
    second.set(Mode::Pass);

    let direct = connect([before.endpoint()]).await;
    let error = put_unanswered(&client, &direct, &first, Mode::Closed).await.unwrap_err();
    assert!(error.is_outcome_unknown(), "{error}");
    assert_eq!(version_of_key(&client).await, 0);
}
