//! The zxids of a new cluster fit into a double, and a restored cluster accepts clients that remember later ones.

use std::path::Path;

use quorate_zookeeper::{ConnectRequest, flag};
use support::client::save;
use support::server::{Launch, Server, program_under_test};
use support::zookeeper::{ZooKeeper, address, create, new_session};

use crate::operations::backup::restore;

const URLS: &str = "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0";
const DOUBLE_END: i64 = 1 << 53;

/// Creates a znode as a client that has seen `last_zxid_seen`, and returns its zxid.
async fn write(server: &Server, last_zxid_seen: i64) -> i64 {
    let request = ConnectRequest { last_zxid_seen, ..new_session(10_000) };
    let client = ZooKeeper::connect(&address(server).await, &request).await;
    let mut client = client.expect("the member is not behind the client");
    client.call(create("/n", flag::SEQUENTIAL)).await.unwrap();
    assert!(client.last_zxid > last_zxid_seen);
    client.last_zxid
}

/// Starts a new cluster with `backup`.
fn restored(backup: &[u8], dir: &Path) -> Server {
    let file = dir.join("snapshot.db");
    std::fs::write(&file, backup).unwrap();
    let launch = Launch::alone(&program_under_test(), &dir.join("data"), &[URLS]);
    restore(&file, &launch.addresses, &launch.all, &launch.data_dir, &[]);
    let mut server = Server::launch(launch);
    server.wait_until_ready();
    server
}

#[tokio::test]
async fn zxids_fit_into_a_double_after_restarts_and_restores() {
    let mut server = Server::start_alone_with(&program_under_test(), &[URLS]);
    let first = write(&server, 0).await;
    let backup = save(server.endpoint()).await;
    server.kill().await;
    server.restart();
    server.until_ready().await;
    let second = write(&server, first).await;
    let dir = tempfile::tempdir().unwrap();
    let third = write(&restored(&backup, dir.path()), second).await;
    assert!(third < DOUBLE_END, "{third}");
}

/// After a backup without zxids was made, the original cluster may have issued the larger zxids of `StartTerm`.
#[tokio::test]
async fn backup_without_zxids_continues_above_the_wide_ones() {
    let server = Server::start_alone(&program_under_test());
    let backup = save(server.endpoint()).await;
    let seen = quorate_tasks::clock::unix_ms().cast_signed() << 20;
    let dir = tempfile::tempdir().unwrap();
    write(&restored(&backup, dir.path()), seen).await;
}
