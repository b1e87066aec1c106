//! Backups: a saved file can be restored to a cluster of any size, and any other file is refused.
//!
//! | variable | meaning |
//! |---|---|
//! | `ETCDUTL` | etcd's etcdutl, which must report the same for our files |

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    CompactionRequest, DeleteRangeRequest, HashKvRequest, LeaseGrantRequest,
    LeaseTimeToLiveRequest, PutRequest, RangeRequest,
};
use support::client::{channel, get, kv, maintenance, put, save};
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::skip::oracle;
use tempfile::TempDir;
use tonic::Code;

use crate::compatibility::upgrade_redis::until_raised;

const DEADLINE: Duration = Duration::from_secs(30);

/// A member with some history, a lease and a compaction, and the path of its snapshot.
async fn saved(dir: &Path) -> (Server, PathBuf) {
    let server = Server::start_alone(&program_under_test());
    let channel = channel(server.endpoint(), DEADLINE);
    let mut kv = kv(channel.clone());
    let grant = LeaseGrantRequest { id: 7, ttl: 3600 };
    LeaseClient::new(channel).lease_grant(grant).await.expect("a lease");
    for number in 0..300 {
        let value = "v".repeat(if number % 50 == 7 { 20_000 } else { number });
        let lease = if number % 100 == 0 { 7 } else { 0 };
        let put = PutRequest { lease, ..put(format!("k/{:03}", number % 200), value) };
        kv.put(put).await.expect("a write");
    }
    kv.delete_range(DeleteRangeRequest { key: "k/005".into(), ..Default::default() })
        .await
        .unwrap();
    kv.compact(CompactionRequest { revision: 250, physical: true }).await.expect("a compaction");
    let path = dir.join("snapshot.db");
    std::fs::write(&path, save(server.endpoint()).await).unwrap();
    (server, path)
}

/// The HashKV hash of the whole history, and the revision.
async fn hash(server: &Server) -> (u32, i64) {
    let mut client = maintenance(channel(server.endpoint(), DEADLINE));
    let hash = client.hash_kv(HashKvRequest::default()).await.expect("a hash").into_inner();
    (hash.hash, hash.header.expect("a header").revision)
}

/// Keeps the revision, so that hashes can be compared, unless there are `more` flags.
pub(crate) fn restore(
    file: &Path,
    addresses: &MemberAddresses,
    all: &[MemberAddresses],
    data_dir: &Path,
    more: &[&str],
) {
    let cluster: Vec<String> =
        all.iter().map(|addresses| format!("{}={}", addresses.name, addresses.peer_url)).collect();
    let mut command = Command::new(quoratectl());
    command.args(["snapshot", "restore"]).arg(file).arg("--data-dir").arg(data_dir);
    command.args(["--name", &addresses.name, "--initial-cluster", &cluster.join(",")]);
    command.args(if more.is_empty() { &["--keep-revision"] } else { more });
    output(command.args(["--initial-advertise-peer-urls", &addresses.peer_url]));
}

/// Starts a member on `data_dir`, with flags that list the members in `all`. The list can consist of just this member,
/// as it does after an etcd backup has been restored.
fn launch(addresses: &MemberAddresses, all: &[MemberAddresses], data_dir: &Path) -> Server {
    let alone = Launch::alone(&program_under_test(), data_dir, &[]);
    Server::launch(Launch { addresses: addresses.clone(), all: all.to_vec(), ..alone })
}

async fn all_ready(members: &mut [Server]) {
    for member in members {
        member.until_ready().await;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn snapshot_on_standard_output_is_complete() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    // Write enough data that the snapshot is output in several chunks.
    let mut client = kv(channel(source.endpoint(), DEADLINE));
    for number in 0..3 {
        client.put(put(format!("large/{number}"), "v".repeat(1 << 20))).await.expect("a write");
    }
    let run = |words: &[&str]| {
        let mut command = Command::new(quoratectl());
        command.current_dir(scratch.path()).args(["--endpoints", source.endpoint()]);
        output(command.args(words)).stdout
    };
    std::fs::write(&file, run(&["snapshot", "save", "-"])).unwrap();
    assert!(!scratch.path().join("-").exists());
    let printed = String::from_utf8(run(&["hashkv", "snapshot.db"])).unwrap();
    let (hash, revision) = hash(&source).await;
    assert!(printed.starts_with(&format!("{hash}, {revision},")), "{printed}");
}

#[tokio::test]
#[ignore = "slow"]
async fn backup_is_restored_to_three_members() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    let expected = hash(&source).await;
    drop(source);
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let mut members = Vec::new();
    for addresses in &all_addresses {
        let data_dir = scratch.path().join(&addresses.name);
        restore(&file, addresses, &all_addresses, &data_dir, &[]);
        members.push(launch(addresses, std::slice::from_ref(addresses), &data_dir));
    }
    all_ready(&mut members).await;
    for member in &members {
        assert_eq!(hash(member).await, expected);
    }
    let channel = channel(members[1].endpoint(), DEADLINE);
    let asked = LeaseTimeToLiveRequest { id: 7, keys: true };
    let lease = LeaseClient::new(channel.clone()).lease_time_to_live(asked).await;
    let lease = lease.expect("it is there").into_inner();
    assert_eq!((lease.granted_ttl, lease.keys.len()), (3600, 2));
    assert!(lease.ttl > 3000, "it lives on: {lease:?}");
    let mut kv = kv(channel);
    kv.put(put("new", "1")).await.expect("a write");
    let compacted = kv.range(RangeRequest { revision: 249, ..get("new") }).await.unwrap_err();
    assert_eq!(compacted.code(), Code::OutOfRange);
    // Restarts the member with the same flags, which no longer match its membership.
    members[0].kill().await;
    members[0].restart();
    members[0].until_ready().await;
    assert_eq!(hash(&members[0]).await.1, expected.1 + 1);
    assert!(!scratch.path().join("a/restore").exists(), "its space is given back");
}

/// Regression: the cluster stayed at its first feature level, without ZooKeeper and DynamoDB, until the last member arrived.
#[tokio::test]
#[ignore = "slow"]
async fn restored_majority_starts_at_the_latest_level() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    drop(source);
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let dir = |addresses: &MemberAddresses| scratch.path().join(&addresses.name);
    all_addresses
        .iter()
        .for_each(|addresses| restore(&file, addresses, &all_addresses, &dir(addresses), &[]));
    let start = |addresses: &MemberAddresses| launch(addresses, &all_addresses, &dir(addresses));
    let mut majority: Vec<Server> = all_addresses[..2].iter().map(start).collect();
    all_ready(&mut majority).await;
    until_raised(&dir(&all_addresses[0])).await;
    let mut last = start(&all_addresses[2]);
    last.until_ready().await;
    until_raised(&dir(&all_addresses[2])).await;
}

/// Only one member has the backup. If the two empty members did not learn about the backup, they would form an empty
/// cluster with each other.
#[tokio::test]
#[ignore = "slow"]
async fn member_without_the_backup_gets_it_from_the_others() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    let expected = hash(&source).await;
    drop(source);
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    restore(&file, &all_addresses[0], &all_addresses, &scratch.path().join("a"), &[]);
    let start = |addresses: &MemberAddresses| {
        launch(addresses, &all_addresses, &scratch.path().join(&addresses.name))
    };
    let mut members: Vec<Server> = all_addresses.iter().map(start).collect();
    all_ready(&mut members).await;
    kv(channel(members[2].endpoint(), DEADLINE)).put(put("new", "1")).await.expect("a write");
    for member in &members {
        let one_more = expected.1 + 1;
        let until_equal = async {
            while hash(member).await.1 < one_more {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(DEADLINE, until_equal).await.expect("it catches up");
    }
    assert_eq!(hash(&members[0]).await, hash(&members[1]).await);
}

/// Two backups of the same cluster, the second with one more write, each with its HashKV hash and revision.
async fn two_saved(dir: &Path) -> [(PathBuf, (u32, i64)); 2] {
    let (source, older) = saved(dir).await;
    let expected = hash(&source).await;
    kv(channel(source.endpoint(), DEADLINE)).put(put("late", "1")).await.expect("a write");
    let newer = dir.join("newer.db");
    std::fs::write(&newer, save(source.endpoint()).await).unwrap();
    [(older, expected), (newer, hash(&source).await)]
}

/// Regression: an empty member was counted as if it had restored data. Together with the member that had the older
/// backup, it made a majority, so the cluster started from that backup.
#[tokio::test]
#[ignore = "slow"]
async fn newest_backup_wins_even_if_its_member_starts_last() {
    let scratch = TempDir::new().unwrap();
    let [(older, _), (newer, expected)] = two_saved(scratch.path()).await;
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let data_dir = |at: usize| scratch.path().join(&all_addresses[at].name);
    restore(&older, &all_addresses[0], &all_addresses, &data_dir(0), &[]);
    restore(&newer, &all_addresses[2], &all_addresses, &data_dir(2), &[]);
    let start = |at: usize| launch(&all_addresses[at], &all_addresses, &data_dir(at));
    let mut members = vec![start(0), start(1)];
    members[0].until_line("or for a majority that has such data", DEADLINE).await;
    members.push(start(2));
    all_ready(&mut members).await;
    for member in &members {
        assert_eq!(hash(member).await, expected);
    }
}

/// Regression: the last member was locked out permanently, because its backup had a different cluster incarnation.
#[tokio::test]
#[ignore = "slow"]
async fn late_member_follows_a_majority_with_data() {
    let scratch = TempDir::new().unwrap();
    let [(older, expected), (newer, _)] = two_saved(scratch.path()).await;
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let data_dir = |at: usize| scratch.path().join(&all_addresses[at].name);
    for (at, file) in [&older, &older, &newer].into_iter().enumerate() {
        restore(file, &all_addresses[at], &all_addresses, &data_dir(at), &[]);
    }
    let start = |at: usize| launch(&all_addresses[at], &all_addresses, &data_dir(at));
    let mut members = vec![start(0), start(1)];
    all_ready(&mut members).await;
    members.push(start(2));
    all_ready(&mut members[2..]).await;
    for member in &members {
        assert_eq!(hash(member).await, expected);
    }
}

/// Regression: despite `--force-new-cluster`, a member with restored data waited for a majority of members with such
/// data.
#[tokio::test]
#[ignore = "slow"]
async fn one_member_of_three_starts_alone_from_a_backup() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    let expected = hash(&source).await;
    drop(source);
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let data_dir = scratch.path().join("a");
    restore(&file, &all_addresses[0], &all_addresses, &data_dir, &[]);
    let alone = Launch::alone(&program_under_test(), &data_dir, &["--force-new-cluster"]);
    let launch = Launch { addresses: all_addresses[0].clone(), all: all_addresses, ..alone };
    let mut member = Server::launch(launch);
    member.until_ready().await;
    assert_eq!(hash(&member).await, expected);
    kv(channel(member.endpoint(), DEADLINE)).put(put("new", "1")).await.expect("a write");
}

#[tokio::test]
#[ignore = "slow"]
async fn late_backup_is_set_aside() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    drop(source);
    let all_addresses: Vec<MemberAddresses> = ["a", "b", "c"].map(MemberAddresses::free).into();
    let data_dir = |at: usize| scratch.path().join(&all_addresses[at].name);
    let start = |at: usize| launch(&all_addresses[at], &all_addresses, &data_dir(at));
    let mut members = vec![start(0), start(1)];
    all_ready(&mut members).await;
    restore(&file, &all_addresses[2], &all_addresses, &data_dir(2), &[]);
    let mut late = start(2);
    assert_eq!(late.until_exit(DEADLINE).await.code(), Some(1));
    late.until_line("was not imported: its cluster is already running with other data", DEADLINE)
        .await;
    let kept = crate::cluster::formations::find_set_aside(&data_dir(2));
    assert!(kept.join("restore/db").exists() && !data_dir(2).join("restore").exists());
}

/// Regression: members with TLS that were restored with `http://` waited for each other forever.
#[tokio::test]
#[ignore = "slow"]
async fn restored_url_that_contradicts_tls_is_refused() {
    let scratch = TempDir::new().unwrap();
    let (_source, file) = saved(scratch.path()).await;
    let plain: Vec<MemberAddresses> = ["a", "b"].map(MemberAddresses::free).into();
    let mut secure = plain.clone();
    secure.iter_mut().for_each(|it| it.peer_url = it.peer_url.replace("http:", "https:"));
    for (name, restored, started) in [("1", &plain, &secure), ("2", &secure, &plain)] {
        let data_dir = scratch.path().join(name);
        restore(&file, &restored[0], restored, &data_dir, &[]);
        let flags: &[&str] = if name == "1" { &["--peer-auto-tls"] } else { &[] };
        let alone = Launch::alone(&program_under_test(), &data_dir, flags);
        let (addresses, all) = (started[0].clone(), started.clone());
        let mut member = Server::launch(Launch { addresses, all, ..alone });
        assert_eq!(member.until_exit(DEADLINE).await.code(), Some(1));
        let line = member.until_line("only one of them uses TLS", DEADLINE).await;
        assert!(line.contains(&plain[0].peer_url) && line.contains(&secure[0].peer_url), "{line}");
    }
}

/// Regression: if `restore` had been killed, the member formed a new, empty cluster.
#[tokio::test]
async fn member_waits_beside_an_incomplete_backup() {
    let addresses = MemberAddresses::free("a");
    let scratch = TempDir::new().unwrap();
    std::fs::create_dir_all(scratch.path().join("restore.part")).unwrap();
    let mut member = launch(&addresses, std::slice::from_ref(&addresses), scratch.path());
    member.until_line("a restore has failed or is incomplete", DEADLINE).await;
    let init = output(
        Command::new(quoratectl()).args(["member", "init", "--data-dir"]).arg(scratch.path()),
    );
    assert!(String::from_utf8(init.stdout).unwrap().contains("may form a new cluster"));
    member.until_ready().await;
    assert!(!scratch.path().join("restore.part").exists());
}

/// Regression: a member without a majority was backed up as if its data were current, although the data may be stale.
#[tokio::test]
#[ignore = "slow"]
async fn backups_are_current() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    cluster.leader().await;
    let scratch = TempDir::new().unwrap();
    let run = |endpoints: &[String]| {
        let mut command = Command::new(quoratectl());
        command.args(["backup", "run", "--once", "--command-timeout=3s", "--dir"]);
        command.arg(scratch.path()).args(["--endpoints", &endpoints.join(",")]);
        command.output().unwrap()
    };
    let endpoints = cluster.endpoints();
    cluster.members[0].kill().await;
    // Wait for a leader first: an election may take longer than the client waits.
    cluster.leader().await;
    let saved = run(&endpoints);
    assert!(saved.status.success(), "{saved:?}");
    assert!(saved.stderr.escape_ascii().to_string().contains(&endpoints[0]), "{saved:?}");
    cluster.members[1].kill().await;
    let refused = run(&endpoints[2..]);
    assert!(!refused.status.success(), "{refused:?}");
}

/// Without a revision bump, a client that remembers a revision later than the backup's would wait forever for the
/// cluster to reach that revision.
#[tokio::test]
#[ignore = "slow"]
async fn revisions_can_be_skipped() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    let (_, revision) = hash(&source).await;
    drop(source);
    let addresses = MemberAddresses::free("a");
    let data_dir = scratch.path().join("a");
    let all = std::slice::from_ref(&addresses);
    let more = ["--bump-revision=1000000", "--mark-compacted"];
    restore(&file, &addresses, all, &data_dir, &more);
    let mut member = launch(&addresses, all, &data_dir);
    member.until_ready().await;
    let mut kv = kv(channel(member.endpoint(), DEADLINE));
    let found = kv.range(get("k/001")).await.expect("it is there").into_inner();
    assert_eq!(found.header.unwrap().revision, revision + 1_000_000);
    assert_eq!(found.kvs.len(), 1);
    let old = kv.range(RangeRequest { revision, ..get("k/001") }).await.unwrap_err();
    assert_eq!(old.message(), "etcdserver: mvcc: required revision has been compacted");
    // Restarts before anything is written, while all history is compacted.
    member.kill().await;
    member.restart();
    member.until_ready().await;
}

#[tokio::test]
#[ignore = "slow"]
async fn snapshot_status_describes_the_file() {
    let scratch = TempDir::new().unwrap();
    let (source, file) = saved(scratch.path()).await;
    let ctl = |words: &[&str], file: &Path| {
        let mut command = Command::new(quoratectl());
        command.args(words).arg(file);
        command
    };
    let ours = |words: &[&str]| {
        let output = output(&mut ctl(words, &file));
        String::from_utf8(output.stdout).unwrap()
    };
    let (hash, revision) = hash(&source).await;
    assert_eq!(ours(&["snapshot", "hashkv"]), format!("{hash}, {revision}, 250\n"));
    let status: serde_json::Value =
        serde_json::from_str(&ours(&["-w=json", "snapshot", "status"])).unwrap();
    assert_eq!((&status["revision"], &status["totalKey"]), (&revision.into(), &199.into()));
    if let Some(etcdutl) = oracle("ETCDUTL") {
        for format in ["-w=simple", "-w=json", "-w=table", "-w=fields"] {
            let theirs =
                output(Command::new(&etcdutl).args([format, "snapshot", "status"]).arg(&file));
            let theirs = String::from_utf8(theirs.stdout).unwrap();
            assert_eq!(ours(&[format, "snapshot", "status"]), theirs);
            // Uses a copy, because etcdutl writes to the file that it hashes.
            let copy = file.with_extension("copy");
            std::fs::copy(&file, &copy).unwrap();
            let theirs = output(Command::new(&etcdutl).args([format, "hashkv"]).arg(&copy));
            assert_eq!(
                ours(&[format, "snapshot", "hashkv"]),
                String::from_utf8(theirs.stdout).unwrap()
            );
        }
    }
    let mut bytes = std::fs::read(&file).unwrap();
    bytes[30_000] ^= 1;
    let damaged = scratch.path().join("damaged.db");
    std::fs::write(&damaged, bytes).unwrap();
    let mut restore = ctl(&["snapshot", "restore"], &damaged);
    let data_dir = scratch.path().join("a");
    let refused = restore.arg("--data-dir").arg(&data_dir).output().unwrap();
    assert_eq!(refused.status.code(), Some(1));
    assert!(String::from_utf8(refused.stderr).unwrap().contains("expected sha256"));
    assert!(!data_dir.join("restore").exists());
}
