//! Keys, transactions and compare-and-swap on a healthy member.

use quorate_client::raw::Pages;
use quorate_client::raw::proto::etcdserverpb::RangeRequest;
use quorate_client::{Client, Compare, Error, KeyValue, Op, OpResult, Swap};
use support::server::{Server, program_under_test};

use super::setup::{builder, connect, programs};

fn keys(kvs: &[KeyValue]) -> Vec<&[u8]> {
    kvs.iter().map(|kv| &kv.key[..]).collect()
}

#[tokio::test]
async fn keys_are_written_read_and_deleted() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        assert_eq!(client.get("a/1").await.unwrap(), None);
        let created = client.put("a/1", "old").await.unwrap();
        let changed = client.put(String::from("a/1"), "\u{feff}[1, 2]").await.unwrap();
        let kv = client.get("a/1").await.unwrap().unwrap();
        assert_eq!((kv.create_revision, kv.mod_revision, kv.version), (created, changed, 2));
        assert_eq!((kv.key_str(), kv.json::<Vec<u8>>().unwrap()), (Ok("a/1"), vec![1, 2]));

        for key in [&b"a/\xff"[..], b"a0", b"\xff\xff"] {
            client.put(key, b"\xff").await.unwrap();
        }
        assert_eq!(keys(&client.get_prefix("a/").await.unwrap().kvs), [b"a/1", b"a/\xff"]);
        assert_eq!(keys(&client.get_prefix(b"\xff").await.unwrap().kvs), [b"\xff\xff"]);
        assert_eq!(client.get_prefix("").await.unwrap().kvs.len(), 4);

        assert_eq!(client.delete_prefix("a/").await.unwrap(), 2);
        assert!(client.delete("a0").await.unwrap());
        assert!(!client.delete("a0").await.unwrap());
        let nothing = client.get_prefix("a").await.unwrap();
        assert_eq!((nothing.revision, nothing.kvs), (changed + 5, vec![]));
    }
}

#[tokio::test]
async fn refused_writes_have_a_known_outcome() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        let twice = client.txn().then(Op::put("k", "1")).then(Op::put("k", "2"));
        for (error, text) in [
            (client.put("", "v").await.unwrap_err(), "key is not provided"),
            (client.put_with_lease("k", "v", 7).await.unwrap_err(), "lease not found"),
            (client.put("k", vec![0; 1600 << 10]).await.unwrap_err(), "request is too large"),
            (client.put("k", vec![0; 3 << 20]).await.unwrap_err(), "larger than max"),
            (twice.commit().await.unwrap_err(), "duplicate key"),
        ] {
            assert!(matches!(error, Error::Rpc(_)) && error.to_string().contains(text), "{error}");
        }
        assert_eq!(client.get("k").await.unwrap(), None);
    }
}

#[tokio::test]
async fn transactions_apply_the_branch_that_their_conditions_select() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        let created = client.put("k", "a").await.unwrap();
        let changed = client.put("k", "b").await.unwrap();
        for (condition, holds) in [
            (Compare::exists("k"), true),
            (Compare::absent("k"), false),
            (Compare::absent("other"), true),
            (Compare::value("k").equals("b"), true),
            (Compare::value("k").differs_from("b"), false),
            (Compare::value("k").less_than("c"), true),
            (Compare::value("k").greater_than("c"), false),
            (Compare::value("other").differs_from("b"), false),
            (Compare::version("k").equals(2), true),
            (Compare::create_revision("k").less_than(changed), true),
            (Compare::mod_revision("k").greater_than(created), true),
            (Compare::lease("k").differs_from(0), false),
        ] {
            let result = client.txn().when(condition.clone()).commit().await.unwrap();
            assert_eq!(result.succeeded, holds, "{condition:?}");
        }

        let txn = client.txn().when(Compare::exists("k")).when(Compare::absent("p/1"));
        let txn = txn.then(Op::put("p/1", "x")).then(Op::delete("k")).then(Op::get_prefix("p/"));
        let txn = txn.otherwise(Op::get("p/1")).otherwise(Op::delete_prefix("p/"));
        let first = txn.clone().commit().await.unwrap();
        let kv = client.get("p/1").await.unwrap().unwrap();
        let found = OpResult::Get(vec![kv.clone()]);
        assert_eq!((first.succeeded, first.revision), (true, kv.mod_revision));
        assert_eq!(first.results, [OpResult::Put, OpResult::Delete(1), found.clone()]);
        let second = txn.commit().await.unwrap();
        assert_eq!(second.kvs().collect::<Vec<_>>(), [&kv]);
        assert_eq!((second.succeeded, second.results), (false, vec![found, OpResult::Delete(1)]));
    }
}

#[tokio::test]
async fn compare_and_swap_returns_the_key_on_a_conflict() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        assert_eq!(client.compare_and_swap("k", 5, "a").await.unwrap(), Swap::Conflict(None));
        let done = client.compare_and_swap("k", 0, "a").await.unwrap();
        let kv = client.get("k").await.unwrap().unwrap();
        let revision = kv.mod_revision;
        assert_eq!(done, Swap::Done { revision });
        assert_eq!(client.compare_and_swap("k", 0, "b").await.unwrap(), Swap::Conflict(Some(kv)));
        let done = client.compare_and_swap("k", revision, "c").await.unwrap();
        assert_eq!(done, Swap::Done { revision: revision + 1 });
        let updated = client.update("k", |old| [&old.unwrap().value[..], b"d"].concat()).await;
        let stored = client.get("k").await.unwrap().unwrap();
        assert_eq!(stored.value, "cd");
        assert_eq!(updated.unwrap(), stored);
    }
}

#[tokio::test]
async fn prefixes_are_read_in_pages_at_one_revision() {
    for program in programs() {
        let server = Server::start_alone(&program);
        let client = connect([server.endpoint()]).await;
        for batch in 0..25 {
            let put = |number| Op::put(format!("p/{batch:02}{number:02}"), [0; 100]);
            (0..100).map(put).fold(client.txn(), |txn, op| txn.then(op)).commit().await.unwrap();
        }
        let all = client.get_prefix("p/").await.unwrap();
        assert_eq!(all.kvs.len(), 2500);
        assert!(all.kvs.is_sorted_by(|one, next| one.key < next.key));

        // Pages shrink until they fit into a response.
        let small = builder([server.endpoint()]).response_bytes_max(20_000).build().unwrap();
        assert_eq!(small.get_prefix("p/").await.unwrap(), all);

        let range = RangeRequest { key: "p/".into(), range_end: "p0".into(), ..Default::default() };
        let mut pages = Pages::new(&client, range);
        let mut count = pages.next().await.unwrap().unwrap().len();
        client.delete_prefix("p/").await.unwrap();
        while let Some(page) = pages.next().await.unwrap() {
            count += page.len();
        }
        assert_eq!((count, pages.revision()), (2500, all.revision));
    }
}

#[test]
#[ignore = "slow"]
fn threads_share_a_client() {
    let server = Server::start_alone(&program_under_test());
    let client = builder([server.endpoint()]).build().unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let append = |old: Option<&KeyValue>| [old.map_or(&[][..], |kv| &kv.value[..]), b"x"].concat();
    std::thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(|| (0..5).for_each(|_| drop(runtime.block_on(client.update("k", append)))));
        }
    });
    assert_eq!(runtime.block_on(client.get("k")).unwrap().unwrap().value, "x".repeat(40));

    // Dropping the runtime closes the connection. The client reconnects on the next runtime.
    drop(runtime);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    assert!(runtime.block_on(client.delete("k")).unwrap());
}

#[tokio::test]
async fn invalid_settings_and_missing_members_are_named() {
    for (endpoint, text) in [(" , ", "no endpoints"), ("localhost", "the port is missing")] {
        let error = Client::connect([endpoint]).await.unwrap_err();
        assert!(matches!(error, Error::Config(_)) && error.to_string().contains(text), "{error}");
    }
    let directory = tempfile::tempdir().unwrap();
    let missing = format!("unix://{}/missing", directory.path().display());
    let client = Client::builder([&missing]).timeout(std::time::Duration::from_millis(200));
    let error = client.build().unwrap().put("k", "v").await.unwrap_err();
    assert!(matches!(error, Error::Timeout(_)), "{error}");
    assert!(error.to_string().contains(&format!("{missing}: No such file")), "{error}");
}

#[tokio::test]
async fn ranges_and_the_past_can_be_read_and_an_update_can_fail() {
    let server = Server::start_alone(&program_under_test());
    let client = connect([server.endpoint()]).await;
    let first = client.put("a", "1").await.unwrap();
    for key in ["a", "b", "c"] {
        client.put(key, "2").await.unwrap();
    }
    let refuse = client.try_update("a", |_| Err::<&str, Box<dyn std::error::Error>>("no".into()));
    assert_eq!(refuse.await.unwrap_err().to_string(), "no");
    assert_eq!(client.get_at("a", first).await.unwrap().unwrap().value, "1");
    assert_eq!(client.get_prefix_at("", first).await.unwrap().kvs.len(), 1);
    for (start, end, count) in [("a", "c", 2), ("b", "", 2), ("", "b", 1)] {
        assert_eq!(client.get_range(start, end).await.unwrap().kvs.len(), count);
    }
    let changes = client.history("a", usize::MAX).await.unwrap();
    assert_eq!(
        changes.iter().map(|change| change.revision).collect::<Vec<_>>(),
        [first + 1, first]
    );
    assert_eq!(client.history("a", 1).await.unwrap(), changes[..1]);
}
