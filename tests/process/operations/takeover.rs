//! Replacing the binary: a member starts on the data directory of an etcd and takes over its data.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCD_SERVER` | an etcd to start; without it only the fixtures are read |
//!
//! The fixtures are data directories of etcd:
//!
//! - `fixtures/etcd-3.7` is from an etcd that was killed. Some of its last writes are only in its log. If the fixture
//!   is missing, `QUORATE_BLESS=1` creates it with `ETCD_SERVER`.
//! - `fixtures/etcd-3.4` is from an etcd 3.4.23 that ran with `--enable-v2 --backend-batch-interval=1h`. It has v2 and
//!   v3 keys, users and roles. Its last key, its last user and a learner are only in its log.
//! - `fixtures/etcd-3.4-full` is from an etcd 3.4.23 that was killed while the NOSPACE alarm was active. Its log ends
//!   with writes that etcd refused.

use std::fs::{self, File};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use quorate_etcd_files::log::Log;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    CompactionRequest, HashKvRequest, LeaseGrantRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use rustix::process::Signal;
use support::client::{channel, get, kv, maintenance, put};
use support::files::{left_by_etcd, prints};
use support::program::quoratectl;
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(30);

fn etcd() -> Option<PathBuf> {
    oracle("ETCD_SERVER").map(PathBuf::from)
}

fn launch(
    program: &Path,
    addresses: &MemberAddresses,
    all: &[MemberAddresses],
    data_dir: PathBuf,
    more: &[&str],
) -> Server {
    let alone = Launch::alone(program, &data_dir, more);
    Server::launch(Launch { addresses: addresses.clone(), all: all.to_vec(), ..alone })
}

/// Writes some keys, a lease and history.
async fn fill(server: &Server) {
    let channel = channel(server.endpoint(), DEADLINE);
    let mut kv = kv(channel.clone());
    let grant = LeaseGrantRequest { id: 7, ttl: 3600 };
    LeaseClient::new(channel).lease_grant(grant).await.expect("a lease");
    for number in 0..100 {
        let lease = if number % 50 == 0 { 7 } else { 0 };
        let put = PutRequest { lease, ..put(format!("k/{:03}", number % 60), number.to_string()) };
        kv.put(put).await.expect("a write");
    }
    kv.compact(CompactionRequest { revision: 50, physical: true }).await.expect("a compaction");
}

async fn hash(server: &Server) -> (u32, i64) {
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let hash = client.hash_kv(HashKvRequest::default()).await.expect("a hash").into_inner();
    (hash.hash, hash.header.expect("a header").revision)
}

async fn until_hash_is(server: &Server, expected: (u32, i64)) {
    let equal = async {
        while hash(server).await != expected {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    let equal = tokio::time::timeout(DEADLINE, equal).await;
    assert!(equal.is_ok(), "{:?} is not {expected:?}", hash(server).await);
}

async fn stop(server: &mut Server) {
    server.signal(Signal::TERM);
    server.until_exit(DEADLINE).await;
}

/// Starts three members of `etcd`, with their data below `scratch`, and waits until they serve.
async fn three(etcd: &Path, scratch: &Path) -> Vec<Server> {
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let start = |addresses: &MemberAddresses| {
        launch(etcd, addresses, &all_addresses, scratch.join(&addresses.name), &[])
    };
    let mut members: Vec<Server> = all_addresses.iter().map(start).collect();
    for member in &mut members {
        member.until_ready().await;
    }
    fill(&members[0]).await;
    members
}

#[tokio::test]
async fn etcd_cluster_is_replaced_member_by_member() {
    let Some(etcd) = etcd() else { return };
    let scratch = TempDir::new().unwrap();
    let mut members = three(&etcd, scratch.path()).await;
    stop(&mut members[0]).await;
    members[0].restart_as(&program_under_test());
    members[0].until_line("an etcd of this cluster still runs", DEADLINE).await;
    assert!(scratch.path().join("a/member/snap/db").exists(), "nothing is moved yet");
    // The first member lags behind from here on.
    let mut kv = kv(channel(members[1].endpoint(), DEADLINE));
    for number in 0..50 {
        kv.put(put(format!("late/{number}"), "v")).await.expect("the others go on");
    }
    let expected = hash(&members[1]).await;
    for number in [1, 2] {
        stop(&mut members[number]).await;
        members[number].restart_as(&program_under_test());
    }
    for member in &mut members {
        member.until_ready().await;
    }
    for member in &members {
        until_hash_is(member, expected).await;
    }
    let (granted, _, keys) = lease(&members[0], 7).await;
    assert_eq!((granted, keys), (3600, 1));
    kv.put(put("new", "1")).await.expect("a write");
    for member in &mut members {
        stop(member).await;
        assert!(scratch.path().join(&member.launched().addresses.name).join("etcd/TAKEN").exists());
    }
    // An etcd that is started on this directory again must not serve the old data.
    members[0].restart_as(&etcd);
    assert!(!members[0].until_exit(DEADLINE).await.success());
    members[0].restart_as(&program_under_test());
    members[1].restart();
    members[0].until_ready().await;
}

/// The lease `id` on `server`: its granted TTL, its remaining TTL, and the number of its keys.
async fn lease(server: &Server, id: i64) -> (i64, i64, usize) {
    let asked = LeaseTimeToLiveRequest { id, keys: true };
    let mut leases = LeaseClient::new(channel(server.endpoint(), DEADLINE));
    let lease = leases.lease_time_to_live(asked).await.expect("an answer").into_inner();
    (lease.granted_ttl, lease.ttl, lease.keys.len())
}

/// All etcd members are stopped before the first Quorate member starts. One member lags behind, and a lease was revoked
/// in the meantime.
#[tokio::test]
async fn etcd_cluster_is_replaced_at_once() {
    let Some(etcd) = etcd() else { return };
    let scratch = TempDir::new().unwrap();
    let mut members = three(&etcd, scratch.path()).await;
    let mut writes = kv(channel(members[1].endpoint(), DEADLINE));
    let mut leases = LeaseClient::new(channel(members[1].endpoint(), DEADLINE));
    for id in 8..=10 {
        leases.lease_grant(LeaseGrantRequest { id, ttl: id * 100 }).await.expect("a lease");
        for key in 0..id {
            let put = PutRequest { lease: id, ..put(format!("lease/{id}/{key}"), "v") };
            writes.put(put).await.expect("a write");
        }
    }
    stop(&mut members[0]).await;
    leases.lease_revoke(LeaseRevokeRequest { id: 9 }).await.expect("it is there");
    for number in 0..50 {
        writes.put(put(format!("late/{number}"), "v")).await.expect("two of three go on");
    }
    let expected = hash(&members[1]).await;
    members[1..].iter().for_each(|member| member.signal(Signal::TERM));
    for member in &mut members[1..] {
        member.until_exit(DEADLINE).await;
    }
    for member in &mut members {
        member.restart_as(&program_under_test());
    }
    for member in &mut members {
        member.until_ready().await;
    }
    for member in &members {
        until_hash_is(member, expected).await;
        for id in [8, 10] {
            let (granted, left, keys) = lease(member, id).await;
            assert_eq!((granted, keys), (id * 100, id as usize));
            assert!((1..=granted).contains(&left), "{left} s are left of {granted}");
        }
        assert_eq!(lease(member, 7).await.0, 3600);
        assert_eq!(lease(member, 9).await.1, -1, "it was revoked");
    }
    // Revoking the lease still deletes its keys.
    let mut leases = LeaseClient::new(channel(members[0].endpoint(), DEADLINE));
    leases.lease_revoke(LeaseRevokeRequest { id: 10 }).await.expect("it is there");
    let mut reads = kv(channel(members[2].endpoint(), DEADLINE));
    let held = RangeRequest { range_end: "lease0".into(), ..get("lease/") };
    assert_eq!(reads.range(held).await.expect("an answer").into_inner().count, 8);
}

/// The first member lags behind, and the second has a new disk. Only the third member has the last writes, and it
/// starts late.
#[tokio::test]
async fn last_writes_of_etcd_survive_a_late_member() {
    let Some(etcd) = etcd() else { return };
    let scratch = TempDir::new().unwrap();
    let mut members = three(&etcd, scratch.path()).await;
    stop(&mut members[0]).await;
    let mut writes = kv(channel(members[1].endpoint(), DEADLINE));
    for number in 0..50 {
        writes.put(put(format!("late/{number}"), "v")).await.expect("two of three go on");
    }
    let expected = hash(&members[1]).await;
    until_hash_is(&members[2], expected).await;
    for member in &mut members[1..] {
        stop(member).await;
    }
    fs::remove_dir_all(scratch.path().join("b")).unwrap();
    for member in &mut members[..2] {
        member.restart_as(&program_under_test());
    }
    members[0].until_line("or for a majority that has such data", DEADLINE).await;
    members[2].restart_as(&program_under_test());
    for member in &mut members {
        member.until_ready().await;
    }
    for member in &members {
        until_hash_is(member, expected).await;
    }
}

/// An etcd follower first records a snapshot from the leader in its log, and then replaces its database. The follower
/// in this test was killed between the two steps.
#[tokio::test]
async fn uninstalled_etcd_snapshot_is_used() {
    let Some(etcd) = etcd() else { return };
    let scratch = TempDir::new().unwrap();
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let short = ["--snapshot-count=10", "--snapshot-catchup-entries=5"];
    let start = |addresses: &MemberAddresses| {
        launch(&etcd, addresses, &all_addresses, scratch.path().join(&addresses.name), &short)
    };
    let mut members: Vec<Server> = all_addresses.iter().map(start).collect();
    for member in &mut members {
        member.until_ready().await;
    }
    stop(&mut members[2]).await;
    let snap = scratch.path().join("c/member/snap");
    fs::copy(snap.join("db"), scratch.path().join("old")).unwrap();
    fill(&members[0]).await;
    members[2].restart();
    members[2].until_ready().await;
    let expected = hash(&members[0]).await;
    until_hash_is(&members[2], expected).await;
    for member in &mut members {
        member.kill().await;
    }
    let log = Log::read(&scratch.path().join("c/member/wal"), 0).unwrap();
    let (_, index) = log.snapshot();
    assert!(log.into_entries(0).is_err(), "the leader sent a snapshot");
    fs::rename(snap.join("db"), snap.join(format!("{index:016x}.snap.db"))).unwrap();
    fs::rename(scratch.path().join("old"), snap.join("db")).unwrap();
    for (member, name) in members.iter_mut().zip(["a", "b", "c"]) {
        if name != "c" {
            fs::remove_dir_all(scratch.path().join(name)).unwrap();
        }
        member.restart_as(&program_under_test());
    }
    for member in &mut members {
        member.until_ready().await;
    }
    assert_eq!(hash(&members[2]).await, expected);
}

/// etcd is killed under load, so its last acknowledged writes are only in its log. The log is in a separate directory.
#[tokio::test]
async fn data_of_a_killed_etcd_is_complete() {
    let Some(etcd) = etcd() else { return };
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let wal_dir = format!("--wal-dir={}", scratch.path().join("wal").display());
    let all = std::slice::from_ref(&addresses);
    let mut member = launch(&etcd, &addresses, all, scratch.path().join("a"), &[&wal_dir]);
    member.until_ready().await;
    fill(&member).await;
    let mut kv = kv(channel(member.endpoint(), DEADLINE));
    for number in 0..500 {
        kv.put(put(format!("n/{number:03}"), "v")).await.expect("a write");
    }
    let expected = hash(&member).await;
    member.kill().await;
    member.restart_as(&program_under_test());
    member.until_ready().await;
    assert_eq!(hash(&member).await, expected);
    member.kill().await;
    member.restart_as(&etcd);
    assert!(!member.until_exit(DEADLINE).await.success(), "an etcd finds a log of Quorate");
}

/// The last entries in the fixture's log add a user and a member.
#[tokio::test]
#[ignore = "slow"]
async fn etcd_3_4_is_taken_over_from_its_log() {
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let data_dir = scratch.path().join("a");
    left_by_etcd("etcd-3.4", &data_dir.join("member"), &data_dir.join("member/wal"));
    let all = std::slice::from_ref(&addresses);
    let mut member = launch(&program_under_test(), &addresses, all, data_dir, &[]);
    member.until_ready().await;
    let ask = |user: &str, words: &[&str]| {
        let mut command = Command::new(quoratectl());
        command.args(["--endpoints", member.endpoint(), "--user", user]).args(words);
        // The fixture's password hashes have bcrypt's default cost.
        command.args(["--dial-timeout=60s", "--command-timeout=60s"]);
        command.output().unwrap()
    };
    let output = |user: &str, words: &[&str]| {
        let output = ask(user, words);
        assert!(output.status.success(), "{words:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let hash = output("root:top", &["endpoint", "hashkv"]);
    assert!(hash.contains("3781725581"), "etcd reported another hash: {hash}");
    assert_eq!(output("root:top", &["user", "list"]), "bob\nlate\nroot\n");
    assert_eq!(output("bob:secret", &["get", "k/1"]), "k/1\nv13\n");
    assert!(!ask("bob:secret", &["get", "last"]).status.success(), "bob may not read it");
    assert!(!ask("late:wrong", &["get", "k/1"]).status.success(), "it is another password");
    assert_eq!(output("root:top", &["member", "list"]).lines().count(), 1, "the learner is gone");
}

/// Regression: etcd's log also contains the writes that etcd refused during an alarm. These writes took effect after
/// the takeover.
#[tokio::test]
async fn writes_that_etcd_refused_are_not_taken_over() {
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let data_dir = scratch.path().join("a");
    left_by_etcd("etcd-3.4-full", &data_dir.join("member"), &data_dir.join("member/wal"));
    let all = std::slice::from_ref(&addresses);
    let mut member = launch(&program_under_test(), &addresses, all, data_dir, &[]);
    member.until_ready().await;
    let mut kv = kv(channel(member.endpoint(), DEADLINE));
    let all = RangeRequest { range_end: vec![0].into(), ..get("\0") };
    let found = kv.range(all).await.unwrap().into_inner().kvs;
    let found: Vec<_> = found.iter().map(|it| (&it.key[..], &it.value[..])).collect();
    assert_eq!(found, [(&b"before"[..], &b"1"[..])]);
    kv.put(put("after", "the alarm of that etcd is no longer active")).await.expect("a write");
}

/// Returns the position of the first record that begins at or after `offset` in an etcd log.
fn record_after(log: &[u8], offset: usize) -> usize {
    let mut at = 0;
    while at < offset {
        let head = u64::from_le_bytes(log[at..at + 8].try_into().unwrap());
        let padding = head >> 56 & 7;
        at += 8 + (head << 8 >> 8) as usize + padding as usize;
    }
    at
}

/// Regression: an etcd that was restarted after a failed takeover formed an empty cluster.
#[tokio::test]
async fn failed_takeover_leaves_etcd_unchanged() {
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let data_dir = scratch.path().join("a");
    left_by_etcd("etcd-3.7", &data_dir.join("member"), &data_dir.join("member/wal"));
    let before = prints(&data_dir, "");
    let port = addresses.peer_url.strip_prefix("http://").unwrap();
    let taken = std::net::TcpListener::bind(port).unwrap();
    let all = std::slice::from_ref(&addresses);
    let mut member = launch(&program_under_test(), &addresses, all, data_dir.clone(), &[]);
    assert!(!member.until_exit(DEADLINE).await.success(), "its port is in use");
    assert_eq!(prints(&data_dir, ""), before);
    drop(taken);
    let log = data_dir.join("member").join(FIXTURE[1]);
    let bytes = fs::read(&log).unwrap();
    let mut corrupted = bytes.clone();
    corrupted[bytes.len() / 2] ^= 1;
    // Zeros at the start of a record look like the end of the log. The damage is detectable because the database
    // contains later entries.
    let mut shortened = bytes.clone();
    shortened[record_after(&bytes, bytes.len() / 2)..].fill(0);
    for damaged in [corrupted, shortened] {
        fs::write(&log, damaged).unwrap();
        let before = prints(&data_dir, "");
        member.restart();
        assert!(!member.until_exit(DEADLINE).await.success(), "its log is damaged");
        assert_eq!(prints(&data_dir, ""), before);
    }
    fs::write(&log, bytes).unwrap();
    member.restart();
    member.until_ready().await;
    assert_eq!(hash(&member).await, EXPECTED);
}

/// Release 0.2.0 first moved etcd's files, and then took over their data. Between the two steps, the member may have
/// been killed, or may have rejected the files. The current release must still take over such a directory.
#[tokio::test]
async fn interrupted_takeover_of_release_0_2_0_is_resumed() {
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let data_dir = scratch.path().join("a");
    let wal_dir = scratch.path().join("wal");
    left_by_etcd("etcd-3.7", &data_dir.join("etcd/member"), &wal_dir.join("etcd"));
    fs::write(wal_dir.join("quorate.wal"), "This folder has a log of Quorate.\n").unwrap();
    fs::create_dir_all(data_dir.join("member/state/state-0")).unwrap();
    fs::write(data_dir.join("member/LOCK"), "1\n").unwrap();
    fs::create_dir(wal_dir.join("wal")).unwrap();
    let flag = format!("--wal-dir={}", wal_dir.display());
    let all = std::slice::from_ref(&addresses);
    let mut member = launch(&program_under_test(), &addresses, all, data_dir, &[&flag]);
    member.until_ready().await;
    assert_eq!(hash(&member).await, EXPECTED);
}

const FIXTURE: [&str; 2] = ["snap/db", "wal/0000000000000000-0000000000000000.wal"];

/// The hash and revision reported by HashKV.
const EXPECTED: (u32, i64) = (562381899, 101);

#[tokio::test]
async fn fixture_of_etcd_is_taken_over() {
    let fixture = support::repository().join("tests/fixtures/etcd-3.7");
    let packed = |file: &str| fixture.join(format!("{}.gz", file.split('/').next().unwrap()));
    let scratch = TempDir::new().unwrap();
    let addresses = MemberAddresses::free("a");
    let all = std::slice::from_ref(&addresses);
    let data_dir = scratch.path().join("a");
    if std::env::var_os("QUORATE_BLESS").is_some()
        && !fixture.exists()
        && let Some(etcd) = etcd()
    {
        let mut member = launch(&etcd, &addresses, all, data_dir.clone(), &[]);
        member.until_ready().await;
        fill(&member).await;
        eprintln!("const EXPECTED: (u32, i64) = {:?};", hash(&member).await);
        member.kill().await;
        fs::create_dir_all(&fixture).unwrap();
        for file in FIXTURE {
            let mut writer =
                GzEncoder::new(File::create(packed(file)).unwrap(), Compression::best());
            let bytes = fs::read(data_dir.join("member").join(file)).unwrap();
            // The log file is padded with zeros.
            let end = bytes.iter().rposition(|byte| *byte != 0).unwrap() + 1;
            let end = if file == FIXTURE[1] { end } else { bytes.len() };
            writer.write_all(&bytes[..end]).unwrap();
            writer.finish().unwrap();
        }
        return;
    }
    left_by_etcd("etcd-3.7", &data_dir.join("member"), &data_dir.join("member/wal"));
    let mut member = launch(&program_under_test(), &addresses, all, data_dir.clone(), &[]);
    member.until_ready().await;
    assert_eq!(hash(&member).await, EXPECTED);
    let mut kv = kv(channel(member.endpoint(), DEADLINE));
    let last = kv.range(RangeRequest { revision: 60, ..get("k/000") }).await.unwrap().into_inner();
    assert_eq!(last.kvs.len(), 1);
    // If the member's own data is removed, it must not take over the old etcd files a second time.
    member.kill().await;
    fs::remove_dir_all(data_dir.join("member")).unwrap();
    member.restart();
    member.until_ready().await;
    assert_eq!(hash(&member).await.1, 1);
}

mod failpoints {
    use super::*;

    /// No matter where the process crashes during a takeover, the member starts with all data afterwards.
    #[tokio::test]
    #[cfg_attr(not(feature = "failpoints"), ignore = "it needs the feature failpoints")]
    async fn crash_during_a_takeover_loses_nothing() {
        use support::failpoints::TAKEOVER;

        let layouts = [None, Some("wal"), Some("a/member/wal")];
        for (point, layout) in TAKEOVER.into_iter().flat_map(|point| layouts.map(|it| (point, it)))
        {
            let scratch = TempDir::new().unwrap();
            let addresses = MemberAddresses::free("a");
            let data_dir = scratch.path().join("a");
            let wal_dir = scratch.path().join(layout.unwrap_or("a/member/wal"));
            left_by_etcd("etcd-3.7", &data_dir.join("member"), &wal_dir);
            let mut launch = Launch::alone(&program_under_test(), &data_dir, &[]);
            launch.all = vec![addresses.clone()];
            launch.addresses = addresses;
            launch.extra.extend(layout.map(|_| format!("--wal-dir={}", wal_dir.display())));
            let unknown =
                if point == "switch_between_names" { ";exchange_is_unknown=return" } else { "" };
            let actions = format!("{point}=panic{unknown}");
            let mut crashing = launch.clone();
            crashing.environment.push(("FAILPOINTS".into(), actions.into()));
            let mut crashing = Server::launch(crashing);
            let is_passed = point != "switch_between_log_files" || layout == Some("wal");
            if is_passed {
                assert!(!crashing.until_exit(DEADLINE).await.success(), "{point}, {layout:?}");
            } else {
                crashing.until_ready().await;
                crashing.kill().await;
            }
            let mut member = Server::launch(launch);
            member.until_ready().await;
            assert_eq!(hash(&member).await, EXPECTED, "{point}, {layout:?}");
            assert!(data_dir.join("etcd/member").join(FIXTURE[0]).exists(), "{point}, {layout:?}");
            assert!(
                data_dir.join("etcd/TAKEN").exists() && !data_dir.join("quorate.next").exists()
            );
        }
    }
}
