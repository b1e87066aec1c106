//! Broken environments: a member either starts with all the writes that it acknowledged, or refuses to start. A refusal
//! is one sentence that names the file and the remedy.

use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;

use quorate_proto::etcdserverpb::{DefragmentRequest, RangeRequest};
use rustix::process::Signal;
use support::client::{channel, get, http_get, kv, maintenance, put, read_all};
use support::cluster::{Cluster, status};
use support::files::{files_below, left_by_etcd, prints};
use support::program::quoratectl;
use support::server::{Launch, MemberAddresses, Server, ended_well, program_under_test};
use support::skip::skip;
use tempfile::TempDir;

use crate::cluster::members::{add, join};
use crate::isolation::full_disk::until_healthy;

/// How long a member may take to refuse, to stop, or to respond.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Exit code of a member that cannot start.
const EXIT_CANNOT_START: i32 = 1;

/// A member's data directory and the command line that starts the member on it.
struct Home {
    launch: Launch,
    _dir: TempDir,
}

impl Home {
    fn new(extra: &[&str]) -> Home {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let launch = Launch::alone(&program_under_test(), &dir.path().join("data"), extra);
        Home { launch, _dir: dir }
    }

    /// A member that wrote `count` keys and was killed.
    async fn used(extra: &[&str], count: usize) -> Home {
        let home = Home::new(extra);
        let mut server = home.start().await;
        write(&server, 0..count).await;
        server.kill().await;
        home
    }

    async fn start(&self) -> Server {
        let mut server = Server::launch(self.launch.clone());
        server.until_ready().await;
        server
    }

    /// The path of a file in the member's data directory.
    fn file(&self, path: &str) -> PathBuf {
        self.launch.data_dir.join("member").join(path)
    }

    /// The segments of the log, oldest first.
    fn segments(&self) -> Vec<PathBuf> {
        let mut found = files_below(&self.file("wal"));
        found.retain(|path| path.extension().is_some_and(|extension| extension == "wal"));
        found
    }

    /// A copy of all data, in another directory but for the same addresses.
    fn copy(&self) -> Home {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let to = dir.path().join("data");
        for file in files_below(&self.launch.data_dir) {
            let inside = file.strip_prefix(&self.launch.data_dir).expect("it is below");
            let target = to.join(inside);
            fs::create_dir_all(target.parent().expect("a file has a parent")).expect("make a dir");
            fs::copy(&file, &target).expect("copy a file");
        }
        Home { launch: Launch { data_dir: to, ..self.launch.clone() }, _dir: dir }
    }
}

/// The length of the shortest values.
const VALUE_BYTES_MIN: usize = 500;

fn key(number: usize) -> String {
    format!("k/{number:06}")
}

/// An incompressible value that is derived from the key's `number`.
fn value(number: usize, bytes: usize) -> Vec<u8> {
    let mut value = vec![0; bytes];
    fastrand::Rng::with_seed(number as u64).fill(&mut value);
    value
}

/// Writes the keys of `numbers`; every one must be acknowledged.
async fn write(server: &Server, numbers: std::ops::Range<usize>) {
    try_write(server, numbers).await.expect("a healthy member writes");
}

/// Writes the keys of `numbers` until one is not acknowledged.
async fn try_write(server: &Server, numbers: std::ops::Range<usize>) -> Result<(), tonic::Status> {
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    for number in numbers {
        kv.put(put(key(number), value(number, VALUE_BYTES_MIN))).await?;
    }
    Ok(())
}

/// Panics unless the member has the first `count` keys with their values, each written once.
async fn assert_has(server: &Server, count: usize) {
    let (_, pages) = read_all(server.endpoint(), "k/").await;
    let mut found = pages.iter().flat_map(|page| &page.kvs);
    for number in 0..count {
        let key = key(number);
        let kv = found.next().unwrap_or_else(|| panic!("{key} was acknowledged and is lost"));
        assert_eq!(kv.key, key.as_bytes(), "{key} was acknowledged and is lost");
        assert_eq!(kv.version, 1, "{key} was written once");
        assert!(kv.value.len() >= VALUE_BYTES_MIN, "the value of {key} is cut");
        assert!(kv.value == value(number, kv.value.len()), "{key} has the value of another write");
    }
}

/// Panics unless a member launched this way exits soon with code 1 and a log line that contains all `words`.
async fn assert_refuses(launch: Launch, words: &[&str]) {
    let mut server = Server::launch(launch);
    let status = server.until_exit(TIMEOUT).await;
    assert_eq!(status.code(), Some(EXIT_CANNOT_START), "{}", server.recent_log());
    let line = server.until_line("cannot start", TIMEOUT).await;
    for word in words {
        assert!(line.contains(word), "{word:?} is not in: {line}");
    }
}

#[tokio::test]
async fn port_in_use_is_reported() {
    let home = Home::new(&[]);
    for url in [&home.launch.addresses.client_url, &home.launch.addresses.peer_url] {
        let address = url.strip_prefix("http://").expect("a URL of this test");
        let _taken = TcpListener::bind(address).expect("the port was free a moment ago");
        let words = ["cannot listen on", url, "is another server running there?"];
        assert_refuses(home.launch.clone(), &words).await;
    }
}

/// Regression: the member had not yet published its attributes, and retried forever instead of shutting down.
#[tokio::test]
#[ignore = "slow"]
async fn member_without_a_majority_stops_on_sigterm() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    for member in &mut cluster.members {
        member.kill().await;
    }
    let server = &mut cluster.members[0];
    server.restart();
    // The member logs this line only after it has retried for some time.
    server.until_line("cannot publish this member yet", Duration::from_secs(60)).await;
    assert_stops(server).await;
}

/// Panics unless the member shuts down cleanly and soon after SIGTERM.
async fn assert_stops(server: &mut Server) {
    server.signal(Signal::TERM);
    let status = server.until_exit(TIMEOUT).await;
    assert!(ended_well(status), "{status}");
}

/// Logged by a member without data that cannot find out whether it is new.
const WAITS_TO_LEARN: &str = "waiting for other members to report whether it is new";

#[tokio::test]
async fn new_member_without_peers_stops_on_sigterm() {
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let mut server = Server::spawn(&program_under_test(), &all_addresses[0], &all_addresses, &[]);
    let line = server.until_line(WAITS_TO_LEARN, TIMEOUT).await;
    for other in &all_addresses[1..] {
        let reason = format!("{}: connection refused", other.peer_url);
        assert!(line.to_lowercase().contains(&reason), "{line}");
    }
    assert_stops(&mut server).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn new_cluster_starts_without_a_minority() {
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let spawn =
        |at: usize| Server::spawn(&program_under_test(), &all_addresses[at], &all_addresses, &[]);
    let mut first = [spawn(0), spawn(1)];
    for server in &mut first {
        server.until_ready().await;
    }
    write(&first[0], 0..3).await;
    // The last member must be accepted as new, too, although the other members have accepted writes in the meantime.
    let mut last = spawn(2);
    last.until_ready().await;
    assert_has(&last, 3).await;
}

/// A member without data waits until the other members form a majority. Until then, their logs may lack the entry that
/// shows that this member has run before.
#[tokio::test]
#[ignore = "slow"]
async fn member_without_data_waits_for_a_majority() {
    let all_addresses = ["a", "b", "c"].map(MemberAddresses::free);
    let spawn =
        |at: usize| Server::spawn(&program_under_test(), &all_addresses[at], &all_addresses, &[]);
    let mut first = [spawn(0), spawn(1)];
    for server in &mut first {
        server.until_ready().await;
    }
    let [left, away] = &mut first;
    away.kill().await;
    let mut last = spawn(2);
    last.until_line(WAITS_TO_LEARN, TIMEOUT).await;
    assert_eq!(status(left.endpoint()).await.expect("it answers").leader, 0, "it has no majority");
    away.restart();
    last.until_ready().await;
}

/// Regression: a member that had lost its data, including its vote and the entries it had acknowledged, rejoined as if
/// nothing had happened.
#[tokio::test]
#[ignore = "slow"]
async fn member_that_lost_its_data_is_refused() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[1], 0..3).await;
    let [lost, away, left] = &mut cluster.members[..] else { panic!("three members") };
    lost.kill().await;
    away.kill().await;
    fs::remove_dir_all(&lost.launched().data_dir).expect("remove the data");
    let words = ["has already been bootstrapped", "is empty"];
    assert_refuses(lost.launched().clone(), &words).await;
    away.restart();
    away.until_ready().await;
    assert_refuses(lost.launched().clone(), &words).await;
    assert_has(left, 3).await;
}

/// Regression: `--force-new-cluster` was left in the configuration, so the member removed the others at its next start.
#[tokio::test]
#[ignore = "slow"]
async fn force_new_cluster_is_refused_while_a_majority_works() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    write(&cluster.members[0], 0..3).await;
    cluster.members[0].kill().await;
    let mut launch = cluster.members[0].launched().clone();
    launch.extra.push("--force-new-cluster".to_owned());
    let words = ["would remove all other members", "Start this member without the flag"];
    assert_refuses(launch, &words).await;
    write(&cluster.members[1], 3..6).await;
    cluster.members[0].restart();
    cluster.members[0].until_ready().await;
    assert_has(&cluster.members[0], 6).await;
}

/// Regression: after all members had stopped, the first member to start removed the others. Writes that only the
/// removed members had were lost.
#[tokio::test]
#[ignore = "slow"]
async fn force_new_cluster_is_refused_when_it_was_left_in_the_flags() {
    let program = program_under_test();
    let all_addresses = ["a", "b"].map(MemberAddresses::free);
    let forced = ["--force-new-cluster"];
    let mut first = Server::spawn(&program, &all_addresses[0], &all_addresses[..1], &forced);
    first.until_ready().await;
    add(&first, &all_addresses[1], false).await.expect("it is added");
    let mut second = join(&all_addresses[1], &all_addresses);
    second.until_ready().await;
    write(&second, 0..3).await;
    second.kill().await;
    first.kill().await;
    let words = ["would remove 1 other member", "Start it without the flag"];
    assert_refuses(first.launched().clone(), &words).await;
    let extra = Vec::new();
    let mut back = Server::launch(Launch { extra, ..first.launched().clone() });
    second.restart();
    back.until_ready().await;
    assert_has(&back, 3).await;
}

/// Regression: a leader dialed an unreachable member thousands of times a second and logged each attempt.
#[tokio::test]
async fn unreachable_member_is_dialed_with_backoff() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let away = (cluster.leader().await + 1) % 3;
    cluster.members[away].kill().await;
    let url = cluster.members[away].launched().addresses.peer_url.clone();
    let address = url.strip_prefix("http://").expect("an http URL");
    let listener = tokio::net::TcpListener::bind(address).await.expect("its port is free");
    let mut dialed = 0;
    let dialing = async {
        while listener.accept().await.is_ok() {
            dialed += 1;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(2), dialing).await.is_err());
    // The bound allows for the traffic of two members: ten heartbeats a second, their responses, and appends.
    assert!((1..=150).contains(&dialed), "dialed {dialed} times in two seconds");
}

#[tokio::test]
async fn file_as_data_directory_is_reported() {
    let home = Home::new(&[]);
    fs::write(&home.launch.data_dir, "a file").expect("write a file");
    let words = ["cannot use", "data", "make it a directory that this user may read and write"];
    assert_refuses(home.launch.clone(), &words).await;
}

/// Regression: start scripts took a member without etcd's database for one without data, and removed it.
#[tokio::test]
#[ignore = "slow"]
async fn member_with_data_has_a_file_in_place_of_etcds_database() {
    let home = Home::used(&[], 3).await;
    let member = home.launch.data_dir.join("member");
    assert!(fs::read_to_string(member.join("snap/db")).unwrap().contains("not a database"));
    // Earlier releases have not created it.
    fs::remove_dir_all(member.join("snap")).unwrap();
    assert_has(&home.start().await, 3).await;
    assert!(member.join("snap/db").exists());
    fs::remove_file(member.join("IDENTITY")).unwrap();
    assert_refuses(home.launch.clone(), &["is damaged", "no IDENTITY file"]).await;
}

/// Regression: a member with data did not start if the `--initial-*` flags of its first start were missing, or if only
/// its URLs were given.
#[tokio::test]
#[ignore = "slow"]
async fn member_with_data_needs_no_initial_flags() {
    let home = Home::used(&["--initial-cluster-token=own"], 3).await;
    let urls = format!("--initial-advertise-peer-urls={}", home.launch.addresses.peer_url);
    for extra in [vec![], vec![urls]] {
        let mut server = Server::launch(Launch { all: Vec::new(), extra, ..home.launch.clone() });
        server.until_ready().await;
        assert_has(&server, 3).await;
        server.kill().await;
    }
}

#[tokio::test]
async fn newer_data_format_is_refused() {
    let home = Home::used(&[], 3).await;
    let path = home.file("IDENTITY");
    let text = fs::read_to_string(&path).expect("a member has an identity");
    let newer = text.replace("quorate-data 2\n", "quorate-data 3\n");
    assert_ne!(text, newer);
    fs::write(&path, newer).expect("write the identity");
    let words = ["IDENTITY has data format 3", "start a newer Quorate"];
    assert_refuses(home.launch.clone(), &words).await;
}

#[tokio::test]
async fn second_process_on_the_same_data_is_refused() {
    let home = Home::new(&[]);
    let first = home.start().await;
    let addresses = MemberAddresses::free("alone");
    let launch = Launch { all: vec![addresses.clone()], addresses, ..home.launch.clone() };
    let pid = format!("(pid {})", first.process_id());
    let words = ["is in use by another process", &pid, "stop it or choose another directory"];
    assert_refuses(launch, &words).await;
    write(&first, 0..1).await;
}

/// A paused process still holds its lock, so no other process may take over its data directory.
#[tokio::test]
async fn paused_process_keeps_its_data() {
    let home = Home::new(&[]);
    let first = home.start().await;
    first.signal(Signal::STOP);
    let addresses = MemberAddresses::free("alone");
    let launch = Launch { all: vec![addresses.clone()], addresses, ..home.launch.clone() };
    assert_refuses(launch, &["is in use by another process"]).await;
    first.signal(Signal::CONT);
    write(&first, 0..1).await;
}

/// Where the records of a segment end: after the last nonzero byte.
fn records_end(bytes: &[u8]) -> usize {
    bytes.iter().rposition(|byte| *byte != 0).expect("a segment has a header") + 1
}

#[tokio::test]
#[ignore = "slow"]
async fn flipped_bit_in_the_log_is_refused() {
    let home = Home::used(&[], 200).await;
    let segment = home.segments().remove(0);
    let intact = fs::read(&segment).expect("read the log");
    let end = records_end(&intact);
    for at in [end / 4, end / 2, end * 3 / 4] {
        let mut flipped = intact.clone();
        flipped[at] ^= 0x10;
        fs::write(&segment, flipped).expect("write the log");
        let name = segment.to_str().expect("a path of this test");
        let words = ["log segment", name, "is damaged at byte", "restored from a snapshot"];
        assert_refuses(home.launch.clone(), &words).await;
    }
    fs::write(&segment, intact).expect("write the log");
    assert_has(&home.start().await, 200).await;
}

#[derive(Clone, Copy, Debug)]
enum Tail {
    Garbage,
    Cut,
}

/// Writes five rounds of `count` keys and waits for a checkpoint after each, so that the log before the first
/// checkpoint is purged. `count` must be at least `--snapshot-count`.
async fn write_past_checkpoints(server: &Server, count: usize) {
    for round in 0..5 {
        let before = checkpoints(server).await;
        write(server, round * count..(round + 1) * count).await;
        while checkpoints(server).await == before {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// The number of checkpoints since the member's start.
async fn checkpoints(server: &Server) -> u64 {
    let metrics = http_get(server.endpoint(), "/metrics").await;
    let name = "etcd_disk_backend_commit_duration_seconds_count ";
    let count = metrics.lines().find_map(|line| line.strip_prefix(name));
    count.expect("the metric is served").parse().expect("it is a number")
}

/// Runs a defragmentation, which waits until the state of all acknowledged writes is on disk.
async fn flush_state(server: &Server) {
    let mut operator = maintenance(channel(server.endpoint(), TIMEOUT));
    operator.defragment(DefragmentRequest {}).await.expect("a healthy member flushes");
}

/// A member that lost part of its log may have lost its vote: it must not rejoin as if nothing had happened.
#[tokio::test]
#[ignore = "slow"]
async fn missing_log_segment_is_refused() {
    let home = Home::new(&["--quorate-wal-segment-bytes=1048576"]);
    let mut server = home.start().await;
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    for number in 0..60 {
        kv.put(put(key(number), value(number, 60_000))).await.expect("a healthy member writes");
    }
    flush_state(&server).await;
    server.kill().await;
    assert!(home.segments().len() > 2, "{:?}", home.segments());

    let gap = home.copy();
    fs::remove_file(&gap.segments()[1]).expect("remove a segment");
    assert_refuses(gap.launch.clone(), &["log: segment 2 is missing before", "Put it back"]).await;

    let first = home.copy();
    fs::remove_file(&first.segments()[0]).expect("remove a segment");
    assert_refuses(first.launch.clone(), &["log: segment 1 is missing before"]).await;

    let empty = home.copy();
    empty.segments().iter().for_each(|file| fs::remove_file(file).expect("remove a segment"));
    let words = ["is missing. It was the newest one", "Put it back"];
    assert_refuses(empty.launch.clone(), &words).await;
    for file in files_below(&empty.file("wal")) {
        fs::remove_file(file).expect("remove what is left of the log");
    }
    let words = ["the log in", "is empty, but the state holds entries up to", "Put them back"];
    assert_refuses(empty.launch.clone(), &words).await;
    assert_has(&home.start().await, 60).await;
}

/// The data directory that `file` is in.
fn home_data(file: &Path) -> &Path {
    let member = file.ancestors().find(|path| path.ends_with("member"));
    member.and_then(Path::parent).expect("a file of a member")
}

async fn refuses_or_has(home: &Home, count: usize, what: &str) {
    let mut server = Server::launch(home.launch.clone());
    let Some(status) = until_ended_or_line(&mut server, "ready to serve client requests").await
    else {
        eprintln!("{what}: starts");
        assert_has(&server, count).await;
        return;
    };
    assert_eq!(status.code(), Some(EXIT_CANNOT_START), "{what}: {}", server.recent_log());
    let line = server.until_line("cannot start", TIMEOUT).await;
    eprintln!("{what}: refused: {line}");
    let addresses = home.file("state");
    assert!(line.contains(addresses.to_str().expect("a path of this test")), "{what}: {line}");
    assert!(line.contains("remove the member from the cluster"), "{what}: {line}");
    assert!(!line.contains("sled:"), "{what}: no source files of others: {line}");
}

/// Waits until the process exits, and returns its status. Returns `None` if it logs a line with `text` first.
async fn until_ended_or_line(server: &mut Server, text: &str) -> Option<ExitStatus> {
    let deadline = quorate_tasks::clock::now() + TIMEOUT;
    loop {
        if let Some(status) = server.ended() {
            return Some(status);
        }
        if server.line(text).is_some() {
            return None;
        }
        assert!(quorate_tasks::clock::now() < deadline, "no {text:?}: {}", server.recent_log());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A small tmpfs, unmounted when dropped.
pub(crate) struct SmallDisk {
    pub(crate) dir: TempDir,
}

impl SmallDisk {
    /// Mounts a tmpfs of `mib` MiB; `None` if this user may not mount.
    pub(crate) fn mount(mib: usize) -> Option<SmallDisk> {
        let dir = tempfile::tempdir().expect("a scratch directory");
        let mut mount = Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &format!("size={mib}m"), "tmpfs"]).arg(dir.path());
        mount.output().is_ok_and(|output| output.status.success()).then_some(SmallDisk { dir })
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Unmount lazily, because a member may still be exiting.
        drop(Command::new("umount").arg("-l").arg(self.dir.path()).output());
    }
}

/// Writes until a write fails or the member exits; returns the number of acknowledged writes.
async fn write_until_full(server: &mut Server) -> usize {
    let mut kv = kv(channel(server.endpoint(), Duration::from_secs(10)));
    for number in 0..100_000 {
        if let Err(status) = kv.put(put(key(number), value(number, 20_000))).await {
            eprintln!("write {number} failed: {status}");
            return number;
        }
    }
    panic!("the disk is never full: {}", server.recent_log());
}

/// Regression: when the takeover of etcd's data directory ran out of disk space, etcd was left with an empty directory.
#[tokio::test]
async fn takeover_without_disk_space_changes_nothing() {
    let Some(disk) = SmallDisk::mount(24) else {
        skip("this user may not mount a small file system");
        return;
    };
    let data_dir = disk.dir.path().join("data");
    left_by_etcd("etcd-3.7", &data_dir.join("member"), &data_dir.join("member/wal"));
    let before = prints(&data_dir, "");
    let program = program_under_test();
    assert_refuses(Launch::alone(&program, &data_dir, &[]).with_default_segments(), &["space"])
        .await;
    assert_eq!(prints(&data_dir, ""), before);
    let small = ["--quorate-wal-segment-bytes=1048576"];
    let mut server = Server::launch(Launch::alone(&program, &data_dir, &small));
    server.until_ready().await;
    let mut kv = kv(channel(server.endpoint(), TIMEOUT));
    let keys = RangeRequest { range_end: "l".into(), ..get("k") };
    assert_eq!(kv.range(keys).await.expect("it serves").into_inner().count, 60);
}

#[tokio::test]
#[ignore = "slow"]
async fn full_disk_loses_no_acknowledged_write() {
    let Some(disk) = SmallDisk::mount(72) else {
        skip("this user may not mount a small file system");
        return;
    };
    let ballast = disk.dir.path().join("ballast");
    fs::write(&ballast, vec![1; 40 << 20]).expect("there is room yet");
    let data_dir = disk.dir.path().join("data");
    let extra = ["--quorate-wal-segment-bytes=1048576"];
    let launch = Launch::alone(&program_under_test(), &data_dir, &extra);
    let mut server = Server::launch(launch);
    server.until_ready().await;
    let count = write_until_full(&mut server).await;
    assert!(count > 0);
    server.until_line("free some disk space", TIMEOUT).await;
    assert_has(&server, count).await;
    fs::remove_file(&ballast).expect("the ballast is there");
    until_healthy(&server).await;
    write(&server, count..count + 20).await;
    assert_has(&server, count).await;
    server.kill().await;
    server.restart();
    server.until_ready().await;
    assert_has(&server, count).await;
}

/// Regression: purgeable segments of the log stayed on a full disk, so writes were refused until there was space for a
/// new segment.
#[tokio::test]
#[ignore = "slow"]
async fn full_disk_reuses_old_segments_of_the_log() {
    let Some(disk) = SmallDisk::mount(96) else {
        skip("this user may not mount a small file system");
        return;
    };
    let data_dir = disk.dir.path().join("data");
    let extra = ["--quorate-wal-segment-bytes=16777216", "--snapshot-count=10"];
    let mut server = Server::launch(Launch::alone(&program_under_test(), &data_dir, &extra));
    server.until_ready().await;
    let count = write_until_full(&mut server).await;
    server.until_line("there is space for the log again", TIMEOUT).await;
    write(&server, count + 1..count + 20).await;
    assert_has(&server, count).await;
    server.kill().await;
    server.restart();
    server.until_ready().await;
    assert_has(&server, count).await;
}

/// Panics unless status, metrics, health checks and errors all report the full disk. Regression: the messages wrongly
/// advised deleting keys.
async fn assert_names_the_full_disk(server: &Server) {
    let at = server.endpoint();
    let full = "the disk of alone is full: free some space on it";
    assert_eq!(status(at).await.expect("it answers").errors, [full]);
    assert!(http_get(at, "/metrics").await.contains("\nquorate_disk_full 1\n"));
    assert_eq!(http_get(at, "/health").await, "{\"health\":\"false\",\"reason\":\"DISK FULL\"}\n");
    let is_alive = http_get(at, "/health?exclude=NOSPACE").await;
    assert_eq!(is_alive, r#"{"health":"true","reason":""}"#);
    for (command, expected) in [
        (
            &["put", "a", "b"][..],
            format!("Error: etcdserver: mvcc: database space exceeded\n{full}\n"),
        ),
        (&["endpoint", "health"], format!("is unhealthy: failed to commit proposal: {full}\n")),
        (&["top", "--interval=10ms"], format!("problem: alone: {full}. ")),
    ] {
        let output = Command::new(quoratectl()).args(["--endpoints", at]).args(command).output();
        let output = output.expect("quoratectl runs");
        let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
        assert!(text.contains(&expected), "{command:?}: {text}");
    }
}

/// Regression: with `--wal-dir`, only the disk of the log was monitored, so the member exited when its data disk was
/// full.
#[tokio::test]
async fn full_disk_beside_the_log_refuses_writes() {
    let Some(disk) = SmallDisk::mount(48) else {
        skip("this user may not mount a small file system");
        return;
    };
    let log = tempfile::tempdir().unwrap();
    let data_dir = disk.dir.path().join("data");
    let wal_dir = format!("--wal-dir={}", log.path().join("wal").display());
    let extra = ["--quorate-wal-segment-bytes=1048576", &wal_dir];
    let mut server = Server::launch(Launch::alone(&program_under_test(), &data_dir, &extra));
    server.until_ready().await;
    write(&server, 0..10).await;
    flush_state(&server).await;
    let ballast = disk.dir.path().join("ballast");
    fs::write(&ballast, vec![1; 48 << 20]).expect_err("the disk is full");
    server.until_line("writes are refused; free some disk space", TIMEOUT).await;
    assert!(try_write(&server, 10..11).await.is_err());
    assert_names_the_full_disk(&server).await;
    assert_has(&server, 10).await;
    fs::remove_file(&ballast).expect("the ballast is there");
    server.until_line("there is space for the log again", TIMEOUT).await;
    write(&server, 10..20).await;
    assert_has(&server, 20).await;
}

mod long {
    use super::*;

    /// After a crash, the segment may contain garbage after the last acknowledged record, or end right there.
    #[tokio::test]
    #[ignore = "slow"]
    async fn torn_end_of_the_log_is_truncated() {
        let home = Home::used(&[], 200).await;
        for tail in [Tail::Garbage, Tail::Cut] {
            let home = home.copy();
            let segment = home.segments().pop().expect("a log has a segment");
            let mut bytes = fs::read(&segment).expect("read the log");
            // Where the next record would begin.
            let end = records_end(&bytes).next_multiple_of(8);
            match tail {
                Tail::Garbage => bytes[end..end + 3000].fill_with(|| fastrand::u8(..)),
                Tail::Cut => bytes.truncate(end),
            }
            fs::write(&segment, bytes).expect("write the log");
            let mut server = home.start().await;
            assert_has(&server, 200).await;
            write(&server, 200..300).await;
            server.kill().await;
            assert_has(&home.start().await, 300).await;
        }
    }

    /// The log is purged up to a checkpoint, so a missing state file cannot be rebuilt from the log.
    #[tokio::test]
    #[ignore = "slow"]
    async fn missing_state_file_is_refused_or_harmless() {
        let flags = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];
        let home = Home::new(&flags);
        let mut server = home.start().await;
        write_past_checkpoints(&server, 300).await;
        server.kill().await;
        // sled creates a file for each object size; most are empty.
        let mut files = files_below(&home.file("state"));
        files.retain(|file| fs::metadata(file).is_ok_and(|metadata| metadata.len() > 0));
        assert!(files.len() > 2, "{files:?}");
        for file in &files {
            let home = home.copy();
            let inside = file.strip_prefix(home_data(file)).expect("it is below");
            let victim = home.launch.data_dir.join(inside);
            fs::remove_file(&victim).expect("remove a file of the state");
            refuses_or_has(&home, 1500, &format!("without {}", inside.display())).await;
        }
        let home = home.copy();
        fs::remove_dir_all(home.file("state/state-1")).expect("remove the state");
        fs::create_dir(home.file("state/state-1")).expect("make an empty state");
        refuses_or_has(&home, 1500, "with an empty state").await;
    }
}
