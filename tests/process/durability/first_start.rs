//! A power loss at any flush between the first start and the first put leaves a member that starts and serves.

use std::collections::BTreeSet;

use fastrand::Rng;
use support::client::{channel, get, kv, put};
use support::power_loss::disk::Loss;
use support::power_loss::members::{Cluster, TIMEOUT};
use support::seed;

/// Starts the member, writes a key, and kills the member.
async fn start_and_put(cluster: &mut Cluster) {
    cluster.members[0].start();
    let endpoints = cluster.ready(&[0]).await;
    kv(channel(&endpoints[0], TIMEOUT)).put(put("first", "value")).await.unwrap();
    cluster.kill().await;
}

/// Drops all that the killed member has not synced, and reads the key.
async fn assert_put_survives(cluster: &mut Cluster, rng: &mut Rng) {
    cluster.cut_to(|_| Loss::Everything, rng);
    cluster.members[0].start();
    let endpoints = cluster.ready(&[0]).await;
    let found = kv(channel(&endpoints[0], TIMEOUT)).range(get("first")).await.unwrap();
    assert_eq!(found.into_inner().count, 1, "the acknowledged put has survived");
    cluster.kill().await;
}

async fn cut_power_at_each_flush(mut cluster: Cluster, rng: &mut Rng) {
    // After an interrupted first start, a member waits three election timeouts.
    let flags = ["--heartbeat-interval=10", "--election-timeout=100"];
    cluster.members[0].launch.extra.extend(flags.map(str::to_owned));
    start_and_put(&mut cluster).await;
    let moments = cluster.members[0].disk.before_each_sync();
    assert!(moments.len() > 10, "the flushes were recorded");
    assert_put_survives(&mut cluster, rng).await;

    let mut tried = BTreeSet::new();
    for (flush, disk) in moments.iter().enumerate() {
        for loss in [Loss::Everything, Loss::Any] {
            let image = disk.cut(loss, rng);
            if tried.insert(image.clone()) {
                eprintln!("flush {flush}: lost {loss:?}");
                cluster.members[0].disk.put(image);
                start_and_put(&mut cluster).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn member_starts_after_a_power_loss_at_each_flush() {
    let mut rng = Rng::with_seed(seed());
    cut_power_at_each_flush(Cluster::new(1, &mut rng), &mut rng).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_a_wal_dir_starts_after_a_power_loss_at_each_flush() {
    let mut rng = Rng::with_seed(seed());
    let mut cluster = Cluster::new(1, &mut rng);
    let launch = &mut cluster.members[0].launch;
    launch.extra.push(format!("--wal-dir={}", launch.data_dir.with_file_name("log").display()));
    cut_power_at_each_flush(cluster, &mut rng).await;
}

/// Regression: the name of the data directory was synced only if the member had created it.
#[tokio::test]
async fn put_survives_in_a_directory_that_a_script_has_just_created() {
    let mut rng = Rng::with_seed(seed());
    let mut cluster = Cluster::new(1, &mut rng);
    let launch = &mut cluster.members[0].launch;
    let script = r#"[ -d "$0" ] || mkdir "$0"; exec "$@""#;
    launch.within = ["sh", "-c", script, launch.data_dir.to_str().unwrap()].map(Into::into).into();
    start_and_put(&mut cluster).await;
    assert_put_survives(&mut cluster, &mut rng).await;
}
