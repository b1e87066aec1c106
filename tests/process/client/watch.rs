//! Watches: whole revisions, resumption and compaction.

use futures_util::StreamExt;
use quorate_client::{Error, Event, Op};
use support::cluster::Cluster;
use support::server::Server;

use super::proxy::{Mode, Proxy};
use super::setup::{compact, connect, create, follower_in_use, programs, soon};

#[tokio::test]
async fn a_watch_returns_whole_revisions() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        let first = client.put("p/a", "1").await.unwrap();
        let previous = client.get("p/a").await.unwrap();
        let mut watch = client.watch_prefix("p/").with_previous().await.unwrap();
        client.put("other", "").await.unwrap();
        let txn = client.txn().then(Op::delete("p/a")).then(Op::put("p/b", "2"));
        let second = txn.commit().await.unwrap().revision;
        let kv = client.get("p/b").await.unwrap().unwrap();

        let changes = soon(watch.next()).await.unwrap();
        let events =
            [Event::Delete { key: "p/a".into(), previous }, Event::Put { kv, previous: None }];
        assert_eq!((changes.revision, &changes.events[..]), (second, &events[..]));
        assert_eq!(watch.revision(), second);

        // Past revisions arrive in one response.
        let past = client.watch_prefix("p/").from_revision(first).await.unwrap().into_stream();
        let sizes =
            past.map(Result::unwrap).map(|changes| (changes.revision, changes.events.len()));
        assert_eq!(soon(sizes.take(2).collect::<Vec<_>>()).await, [(first, 1), (second, 2)]);
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn a_watch_misses_and_repeats_nothing_when_its_member_is_killed() {
    for program in programs() {
        let mut cluster = Cluster::start(&program, 3);
        let (client, writer) =
            (connect(cluster.endpoints()).await, connect(cluster.endpoints()).await);
        let mut watch = client.watch_prefix("p/").await.unwrap();
        for round in 0..2 {
            let used = follower_in_use(&client, &cluster).await;
            let mut written = Vec::new();
            for number in 0..10 {
                if number == 5 {
                    // Read only one event, so that the others are still unread when the member is killed.
                    assert_eq!(soon(watch.next()).await.unwrap().revision, written.remove(0));
                    cluster.members[used].kill().await;
                }
                written.push(create(&writer, &format!("p/{round}{number}")).await);
            }
            for revision in written {
                assert_eq!(soon(watch.next()).await.unwrap().revision, revision);
            }
            if round == 0 {
                cluster.members[used].restart();
                cluster.members[used].until_ready().await;
            }
        }
    }
}

#[tokio::test]
async fn a_watch_reports_a_compaction_only_if_it_has_missed_something() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let proxy = Proxy::start(server.endpoint(), 0).await;
        let direct = connect([server.endpoint()]).await;
        let mut watch = connect([&proxy.endpoint]).await.watch("k").await.unwrap();

        // An idle watch learns the revision from progress responses, even if `next` is often canceled.
        direct.put("other", "1").await.unwrap();
        let idle = direct.put("other", "2").await.unwrap();
        let learn = async {
            while watch.revision() < idle {
                let pause = std::time::Duration::from_millis(10);
                tokio::time::timeout(pause, watch.next()).await.unwrap_err();
            }
        };
        soon(learn).await;
        proxy.set(Mode::Closed);
        compact(&direct, idle).await;
        let revision = direct.put("k", "1").await.unwrap();
        proxy.set(Mode::Pass);
        assert_eq!(soon(watch.next()).await.unwrap().revision, revision);

        proxy.set(Mode::Closed);
        direct.put("k", "2").await.unwrap();
        let last = direct.put("k", "3").await.unwrap();
        compact(&direct, last).await;
        proxy.set(Mode::Pass);
        for _ in 0..2 {
            let error = soon(watch.next()).await.unwrap_err();
            assert!(matches!(error, Error::Compacted { revision } if revision == last), "{error}");
        }
    }
}

/// Regression: the HTTP/2 flow-control window of a connection was as small as that of one stream, so a single unread
/// stream could block the whole connection.
#[tokio::test]
async fn a_watch_that_is_not_read_does_not_block_requests() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        let mut watch = client.watch("k").await.unwrap();
        let mut written = Vec::new();
        for _ in 0..6 {
            written.push(client.put("k", vec![0; 512 << 10]).await.unwrap());
            assert_eq!(client.get("k").await.unwrap().unwrap().value.len(), 512 << 10);
        }
        for revision in written {
            assert_eq!(soon(watch.next()).await.unwrap().revision, revision);
        }
    }
}
