//! Turns in the Rust client.

use std::num::NonZeroUsize;
use std::time::Duration;

use quorate_client::rollout::{Reporter, Turns};
use support::wait::block_until;

use super::fleet::Fleet;
use crate::client::setup::connect;

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
#[ignore = "slow"]
async fn program_shares_the_turns_with_sync_and_stops_them_if_it_hangs() {
    let fleet = Fleet::new(1, 1);
    let client = connect([fleet.server.endpoint()]).await;
    let reporter = Reporter::new(&client, "/app/", "program").unwrap();
    let turns = Turns::new(&reporter, NonZeroUsize::MIN, Duration::from_secs(1));
    let revision = client.proven_revision("/app/").await.unwrap().unwrap();
    assert_eq!(client.get_at("/app/v", revision).await.unwrap().unwrap().value, "first");

    turns.take(client.version("/app/").await.unwrap()).await;
    assert!(fleet.until_turns("failed", 1) == ["program"]);
    fleet.ctl("put /app/v good");
    fleet.until_turns("waiting", 1);
    assert!(fleet.ctl("rollout /app/").contains("has not finished its turn within 1 s"));

    let version = client.version("/app/").await.unwrap();
    turns.take(version).await;
    turns.succeeded(version);
    reporter.applied(version);
    fleet.until_listed("2 current");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn outdated_settings_get_no_turn_and_a_withdrawn_request_holds_none() {
    let fleet = Fleet::new(0, 1);
    let client = connect([fleet.server.endpoint()]).await;
    let reporter = Reporter::new(&client, "/app/", "program").unwrap();
    let turns = Turns::new(&reporter, NonZeroUsize::MIN, Duration::MAX);
    fleet.ctl("put /app/added 1");
    let outdated = client.version("/app/").await.unwrap();
    fleet.ctl("del /app/added");

    let request = turns.take(outdated);
    fleet.until_turns("applying", 1);
    assert!(tokio::time::timeout(Duration::from_millis(300), request).await.is_err());
    block_until("the turn is free", || {
        fleet.ctl("get --prefix quorate-reports:/app/#/").is_empty().then_some(())
    });
}
