//! A copy follows its source exactly, and stops with advice if it cannot.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, PutRequest,
    RequestOp, TxnRequest,
};
use support::client::{http_request, metric};
use tonic::Code;

use super::*;

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

/// Sends writes of all kinds to random members until `is_over`. Many fail, because members and leases come and go.
async fn write_randomly(members: Vec<String>, seed: u64, latest: &AtomicI64, is_over: &AtomicBool) {
    let mut random = fastrand::Rng::with_seed(seed);
    let channels: Vec<_> = members.iter().map(|it| channel(it, Duration::from_secs(10))).collect();
    while !is_over.load(Relaxed) {
        let channel = random.choice(&channels).unwrap().clone();
        let mut leases = LeaseClient::new(channel.clone());
        let mut kv = kv(channel);
        let number = random.u32(100..400);
        let id = random.i64(1..8);
        let leased = PutRequest { lease: id, ..put(format!("k{number}"), "leased") };
        let plain = put(format!("k{}", random.u32(100..400)), vec![b'v'; random.usize(..3000)]);
        let range_end = format!("k{}", number + random.u32(1..20)).into();
        let delete = DeleteRangeRequest { key: leased.key.clone(), range_end, prev_kv: false };
        let header = match random.u8(..20) {
            0 | 1 => leases.lease_grant(LeaseGrantRequest { id, ttl: 2 }).await.map(|_| None),
            2 => leases.lease_revoke(LeaseRevokeRequest { id }).await.map(|_| None),
            3 => kv.delete_range(delete).await.map(|it| it.into_inner().header),
            4..8 => {
                let other = Request::RequestPut(put("z", number.to_string()));
                let requests =
                    [other, Request::RequestDeleteRange(delete), Request::RequestPut(plain)];
                kv.txn(txn(requests)).await.map(|it| it.into_inner().header)
            }
            8..12 => kv.put(leased).await.map(|it| it.into_inner().header),
            _ => kv.put(plain).await.map(|it| it.into_inner().header),
        };
        latest.fetch_max(header.ok().flatten().map_or(0, |header| header.revision), Relaxed);
    }
}

async fn copy_survives_faults(program: &Path) {
    let seed = support::seed();
    let mut random = fastrand::Rng::with_seed(seed);
    let source = Cluster::start(program, 3);
    try_put(source.members[0].endpoint(), "before").await.unwrap();
    let mut trial = Trial::of(source, &["--auto-compaction-retention=1s"]);
    trial.migrate("follow --once").unwrap();
    let mut followers = vec![trial.start("follow"), trial.start("follow")];
    let latest = AtomicI64::new(0);
    let is_over = AtomicBool::new(false);
    let members = trial.source.endpoints();
    let writer = |number| write_randomly(members.clone(), seed ^ number, &latest, &is_over);
    let faults = async {
        for fault in 0..12 {
            let next = latest.load(Relaxed) + random.i64(50..200);
            wait::until_true("the source has more writes", async || latest.load(Relaxed) > next)
                .await;
            followers.iter_mut().for_each(Running::assert_runs);
            match fault % 4 {
                0 => followers = (0..random.usize(1..3)).map(|_| trial.start("follow")).collect(),
                1 | 2 => {
                    let side = if fault % 4 == 1 { &mut trial.source } else { &mut trial.copy };
                    let at = if random.bool() { side.leader().await } else { random.usize(..3) };
                    side.members[at].kill().await;
                    side.members[at].restart();
                    side.members[at].until_ready().await;
                }
                _ => {
                    let revision = revision_of(trial.copy.members[0].endpoint()).await;
                    let mut kv = kv(channel(&members[0], DEADLINE));
                    kv.compact(CompactionRequest { revision, physical: false }).await.ok();
                }
            }
        }
        is_over.store(true, Relaxed);
    };
    tokio::join!(faults, writer(1), writer(2));
    let has_no_lease = async || ctl(&members[0], "lease list").starts_with("found 0");
    wait::until_true("all leases have expired", has_no_lease).await;
    trial.until_equal().await;
    assert!(trial.migrate("compare").unwrap().contains("Both sides are equal"));
    followers.iter_mut().for_each(Running::assert_runs);
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_etcd_3_7_survives_faults() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    copy_survives_faults(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_etcd_3_6_survives_faults() {
    let Some(etcd) = etcd("ETCD_3_6_SERVER") else { return };
    copy_survives_faults(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_etcd_3_5_survives_faults() {
    let Some(etcd) = etcd("ETCD_3_5_SERVER") else { return };
    copy_survives_faults(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_etcd_3_4_survives_faults() {
    let Some(etcd) = etcd("ETCD_3_4_SERVER") else { return };
    copy_survives_faults(&etcd).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_of_quorate_survives_faults() {
    copy_survives_faults(&program_under_test()).await;
}

#[tokio::test]
async fn copy_serves_reads_and_says_that_it_is_one() {
    let source = Cluster::start(&program_under_test(), 1);
    let from = source.members[0].endpoint().to_owned();
    let lease = ctl(&from, "lease grant 600").split(' ').nth(1).unwrap().to_owned();
    ctl(&from, &format!("put leased v --lease={lease}"));
    let trial = Trial::of(source, &[]);
    let to = trial.to();
    assert_eq!(ctl(&to, "get leased"), "leased\nv\n");
    assert!(ctl(&to, &format!("lease timetolive {lease}")).contains("remaining(600s)"));

    let refusal = try_put(&to, "k").await.unwrap_err();
    assert_eq!(refusal.code(), Code::Unavailable);
    assert!(refusal.message().starts_with("the cluster is a copy"), "{refusal}");
    let id = i64::from_str_radix(&lease, 16).unwrap();
    assert_eq!(switch::keep_alive(&to, id).await.unwrap_err().message(), refusal.message());
    for (path, code) in [("/readyz", 503), ("/health", 503), ("/livez", 200)] {
        let (head, _) = http_request(&to, "GET", path, "").await;
        assert!(head.contains(&format!(" {code} ")), "{path}: {head}");
    }
    assert!(metric(&to, "quorate_is_copy").await > 0.0);
    for line in ["endpoint health", "--command-timeout=2s put k v"] {
        assert!(try_ctl(&to, line).unwrap_err().contains("is a copy"), "{line}");
    }
    assert!(ctl(&to, "top").contains("is a copy"));

    try_put(&from, "later").await.unwrap();
    assert!(trial.migrate("status").unwrap().contains("1 revision behind"));
    assert!(trial.migrate("compare").unwrap().contains("Both sides are equal"));
    trial.until_equal().await;
    assert_eq!(ctl(&from, "alarm list"), "");
}

#[tokio::test]
#[ignore = "slow"]
async fn copy_stops_if_the_source_cannot_continue_its_history() {
    let mut trial = Trial::of(Cluster::start(&program_under_test(), 1), &[]);
    let from = trial.from();
    let swapped = try_ctl(&from, &format!("migrate follow --from={}", trial.to())).unwrap_err();
    assert!(swapped.contains("is not a copy"), "{swapped}");
    try_put(&from, "a").await.unwrap();
    trial.migrate("follow --once").unwrap();

    let other = Server::start_alone(&program_under_test());
    try_put(other.endpoint(), "a").await.unwrap();
    let line = format!("migrate follow --from={}", other.endpoint());
    let error = try_ctl(&trial.to(), &line).unwrap_err();
    assert!(error.contains("is another cluster") && error.contains("Check --from"), "{error}");

    // The next revision can still be watched, but old releases of etcd would omit its deletions.
    let next = try_put(&from, "b").await.unwrap();
    ctl(&from, &format!("compaction {next}"));
    let error = trial.migrate("follow").unwrap_err();
    assert!(error.contains("has compacted") && error.contains("Make a new copy"), "{error}");

    trial.source = restored(&trial.snapshot(), trial.dir.path(), 1, &[], &[]);
    let error = trial.migrate("follow").unwrap_err();
    assert!(error.contains("was restored"), "{error}");
    assert_eq!(revision_of(&trial.to()).await, 2);
}

/// Replaces the data of the single `member` of etcd by `snapshot`, which `etcdutl` restores with the flags `more`.
async fn restore_etcd(member: &mut Server, etcdutl: &Path, snapshot: &Path, more: &[&str]) {
    member.kill().await;
    let Launch { data_dir, addresses: MemberAddresses { name, peer_url, .. }, .. } =
        member.launched();
    std::fs::remove_dir_all(data_dir).unwrap();
    let mut restore = Command::new(etcdutl);
    restore.args(["snapshot", "restore"]).arg(snapshot).args(more).arg("--data-dir").arg(data_dir);
    restore.args(["--name", name, "--initial-advertise-peer-urls", peer_url]);
    ctl::stdout(restore.arg(format!("--initial-cluster={name}={peer_url}")));
    member.restart();
    member.until_ready().await;
}

/// Regression: such an etcd hashes an empty record for ever, so it never compared equal.
#[tokio::test]
#[ignore = "slow"]
async fn etcd_that_has_skipped_revisions_is_copied() {
    let Some((etcd, etcdutl)) = etcd("ETCD_SERVER").zip(etcd("ETCDUTL")) else { return };
    let mut source = Cluster::start(&etcd, 1);
    let from = source.members[0].endpoint().to_owned();
    let dir = tempfile::tempdir().unwrap();
    let snapshot = dir.path().join("snapshot.db");
    for key in ["a", "b"] {
        try_put(&from, key).await.unwrap();
        ctl(&from, &format!("snapshot save {}", snapshot.display()));
        let skip = ["--bump-revision=1000", "--mark-compacted"];
        restore_etcd(&mut source.members[0], &etcdutl, &snapshot, &skip).await;
    }
    let trial = Trial::of(source, &[]);
    for line in ["get a", "put a again", "del --prefix=true a", "compaction 2005", "del b"] {
        ctl(&from, line);
        trial.migrate("follow --once").unwrap();
        assert!(trial.migrate("compare").unwrap().contains("Both sides are equal"), "{line}");
    }
}

/// A restored etcd has the cluster id of the original, and soon its revision again.
#[tokio::test]
#[ignore = "slow"]
async fn restored_etcd_is_noticed_after_it_has_passed_the_copy() {
    let Some((etcd, etcdutl)) = etcd("ETCD_SERVER").zip(etcd("ETCDUTL")) else { return };
    let mut trial = Trial::of(Cluster::start(&etcd, 1), &[]);
    let from = trial.from();
    ctl(&from, "put k original");
    ctl(&from, "put k same");
    trial.migrate("follow --once").unwrap();
    let snapshot = trial.snapshot();
    restore_etcd(&mut trial.source.members[0], &etcdutl, &snapshot, &[]).await;
    for value in ["restored", "same", "new"] {
        ctl(&from, &format!("put k {value}"));
    }
    let error = trial.migrate("follow").unwrap_err();
    assert!(error.contains("was restored") && error.contains("hash"), "{error}");
    assert_eq!(revision_of(&trial.to()).await, 3);
}

/// The first response of the watch exceeds the limit, so it is fetched again in fragments.
#[tokio::test]
#[ignore = "slow"]
async fn large_revisions_and_backlogs_take_bounded_memory() {
    let Some(etcd) = etcd("ETCD_SERVER") else { return };
    let source = Cluster::start_with(&etcd, 1, &["--max-txn-ops=10000"]);
    let mut kv = kv(channel(source.members[0].endpoint(), DEADLINE));
    for first in (0..200_000).step_by(10_000) {
        let keys =
            (first..first + 10_000).map(|number| format!("/registry/pods/default/{number:08}"));
        kv.txn(txn(keys.map(|key| Request::RequestPut(put(key, ""))))).await.unwrap();
    }
    let trial = Trial::of(source, &[]);
    for number in 0..160 {
        kv.put(put(format!("large{number}"), vec![7; 1 << 20])).await.unwrap();
    }
    let follower = trial.start("follow");
    trial.until_equal().await;
    assert_eq!(ctl(&trial.from(), "del --prefix /registry/"), "200000\n");
    trial.until_equal().await;
    let mib = follower.peak_memory_mib();
    eprintln!("peak memory: {mib} MiB");
    assert!(mib < 130, "{mib} MiB");
}
