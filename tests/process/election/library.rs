//! The elections, locks and sessions of `quorate-client`.

use std::time::Duration;

use quorate_client::coordination::{Loss, lease};
use quorate_client::{Client, Election, Error, LeaseSession, Lock, Op};
use support::relay::Relay;
use support::server::{Server, program_under_test};
use tokio::time::{sleep, timeout};

use super::contest::{LONG_TTL, SHORT_TTL, TIMEOUT};

const LONG: Duration = Duration::from_secs(LONG_TTL);
const SHORT: Duration = Duration::from_secs(SHORT_TTL);

async fn start() -> (Server, Client) {
    let server = Server::start_alone(&program_under_test());
    let client = Client::connect([server.endpoint()]).await.unwrap();
    (server, client)
}

async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(TIMEOUT, future).await.expect("it completes in time")
}

#[tokio::test]
async fn observer_sees_each_leader_and_value() {
    let (_server, client) = start().await;
    let election = Election::new(&client, "job").ttl(LONG);
    let mut observer = election.observe();
    assert_eq!(observer.next().await.unwrap(), None);
    let first = election.campaign("a").await.unwrap();
    let leader = soon(observer.next()).await.unwrap().unwrap();
    assert_eq!((&leader.key, &leader.value[..]), (first.key(), &b"a"[..]));
    assert_eq!(leader.fencing_token, first.fencing_token());
    assert!(first.proclaim("b").await.unwrap());
    assert_eq!(soon(observer.next()).await.unwrap().unwrap().value, "b");
    assert_eq!(election.leader().await.unwrap().unwrap().value, "b");
    first.release().await.unwrap();
    assert_eq!(soon(observer.next()).await.unwrap(), None);
}

#[tokio::test]
async fn revoked_guard_is_fenced_and_keeps_its_successor_waiting_until_it_is_dropped() {
    let (_server, client) = start().await;
    let lock = Lock::new(&client, "job").ttl(LONG);
    let first = lock.acquire().await.unwrap();
    let write = client.txn().when(first.fence()).then(Op::put("result", "a"));
    assert!(write.commit().await.unwrap().succeeded);
    lease::revoke(&client, first.lease()).await.unwrap();
    let write = client.txn().when(first.fence()).then(Op::put("result", "b"));
    assert!(!write.commit().await.unwrap().succeeded);
    assert_eq!(soon(first.lost()).await, Loss::Revoked);
    assert!(!first.proclaim("late").await.unwrap());
    assert!(lock.acquire_until(sleep(Duration::from_millis(300))).await.unwrap().is_none());
    let token = first.fencing_token();
    let (second, ()) = soon(async {
        tokio::join!(lock.acquire(), async {
            let mut observer = Election::new(&client, "job").observe();
            while observer.next().await.unwrap().is_none() {}
            drop(first);
        })
    })
    .await;
    assert!(second.unwrap().fencing_token() > token);
}

#[tokio::test]
#[ignore = "slow"]
async fn contended_lock_is_exclusive_and_never_waits_for_a_deadline() {
    let (_server, client) = start().await;
    let lock = Lock::new(&client, "job").ttl(LONG);
    let last_token = tokio::sync::Mutex::new(0);
    let contend = async |number: u64| {
        for round in 0..10 {
            // Some candidates withdraw, at various stages.
            let patience = if number < 2 { Duration::from_millis(round * 5) } else { LONG };
            let Some(guard) = lock.acquire_until(sleep(patience)).await.unwrap() else { continue };
            let mut last = last_token.try_lock().expect("there is one holder");
            assert!(std::mem::replace(&mut *last, guard.fencing_token()) < *last);
            sleep(Duration::from_millis(round)).await;
            drop(last);
            guard.release().await.unwrap();
        }
    };
    soon(futures_util::future::join_all((0..6).map(contend))).await;
    assert_eq!(Election::new(&client, "job").leader().await.unwrap(), None);
}

#[tokio::test]
async fn guard_is_renewed_and_is_lost_in_a_partition_before_its_lease_expires() {
    let (server, direct) = start().await;
    let (relay, link) = Relay::with_link(server.endpoint());
    let client = Client::connect([relay.url()]).await.unwrap();
    let mut guard = Lock::new(&client, "job").ttl(SHORT).acquire().await.unwrap();
    soon(guard.changed()).await;
    assert_eq!(guard.loss(), None);
    link.set_cut(true);
    assert_eq!(soon(guard.lost()).await, Loss::NotRenewed);
    assert!(guard.time_left() <= SHORT / 4);
    let mut observer = Election::new(&direct, "job").observe();
    while soon(observer.next()).await.unwrap().is_some() {}
    assert_eq!(guard.time_left(), Duration::ZERO);
}

#[tokio::test]
async fn session_keeps_its_lease_until_it_is_revoked() {
    let (_server, client) = start().await;
    let kept = LeaseSession::new(&client, SHORT).await.unwrap();
    let revoked = LeaseSession::new(&client, SHORT).await.unwrap();
    lease::revoke(&client, revoked.id()).await.unwrap();
    assert_eq!(soon(revoked.lost()).await, Loss::Revoked);
    assert!(timeout(SHORT, kept.lost()).await.is_err());
    let id = kept.id();
    assert!(lease::time_to_live(&client, id, false).await.unwrap().ttl > 0);
    kept.revoke().await.unwrap();
    assert_eq!(lease::time_to_live(&client, id, false).await.unwrap().ttl, -1);
}

#[tokio::test]
async fn lock_without_a_wait_is_acquired_only_if_it_is_free() {
    let (_server, client) = start().await;
    let lock = Lock::new(&client, "job").ttl(LONG);
    let guard = lock.acquire_until(sleep(Duration::ZERO)).await.unwrap().expect("it is free");
    assert!(soon(lock.try_acquire()).await.unwrap().is_none());
    let limited = lock.clone().wait_at_most(Duration::from_millis(100));
    assert!(matches!(soon(limited.acquire()).await, Err(Error::Held { .. })));
    guard.release().await.unwrap();
    assert!(lock.try_acquire().await.unwrap().is_some());
}
