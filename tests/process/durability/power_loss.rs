//! Power loss: members lose all data that they have not synced, but nothing that they have acknowledged.
//!
//! A single member, or a cluster of three, runs under load on top of a file layer (`support/power_loss`). The members
//! are killed at random moments, including during startup and recovery. Their disks are then set to a state that a real
//! disk might have after a power loss. The members must start again with all acknowledged data.
//!
//! | variable | meaning |
//! |---|---|
//! | `QUORATE_POWER_CYCLES` | power cuts per test (default: 3 in the quick tier, otherwise 8) |
//! | `QUORATE_SEED` | the seed that a failed run printed; each cycle adds its own number to this seed |
//! | `QUORATE_TEST_SERVER` | the binary to test instead of our own |
//!
//! After a failure, the members' files, their journals and the disk images they were started on are kept, and their
//! location is printed.

use std::fs;
use std::io::Write as _;
use std::ops::ControlFlow;
use std::panic::AssertUnwindSafe;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use fastrand::Rng;
use futures_util::FutureExt as _;
use futures_util::future::join4;

use quorate_storage::sled::{SledBackend, SledOptions};
use quorate_storage::{Backend as _, Batch};
use quorate_tasks::clock;
use support::client::assert_same_data;
use support::load::{Clients, Load};
use support::power_loss::SimulatedDisk;
use support::power_loss::disk::{Image, Loss};
use support::power_loss::members::{Churn, Cluster, TIMEOUT};
use support::power_loss::models::{self, Addresses, ModelChurn};
use support::power_loss::thin::ThinVolume;
use support::server::Server;
use support::skip::skip;
use support::{number, seed};

/// Members keep their disks for this many cycles, then start with empty ones.
const CYCLES_PER_CLUSTER: u64 = 20;

/// A cluster, its load, and counters for the summary.
struct Run {
    cluster: Cluster,
    load: Load,
    churn: Churn,
    models: ModelChurn,
    /// For each member, whether it has ever been ready.
    has_joined: Vec<bool>,
    starting: usize,
    refused: usize,
    acknowledged: usize,
}

impl Run {
    fn new(count: usize, rng: &mut Rng) -> Run {
        let mut cluster = Cluster::new(count, rng);
        for member in &mut cluster.members {
            member.launch.extra.extend(models::FLAGS.map(str::to_owned));
        }
        let load = Load::new(cluster.endpoints(), Clients { putters: 4, counters: 2 }, rng.u64(..));
        let churn = Churn::new(cluster.endpoints());
        let models = ModelChurn::default();
        let has_joined = vec![false; count];
        Run { cluster, load, churn, models, has_joined, starting: 0, refused: 0, acknowledged: 0 }
    }

    /// Whether the other members are certain to form a quorum without `late`. Once the cluster exists, a member without
    /// data joins only after a majority has confirmed that it is new, so it cannot be part of that majority.
    fn can_start_without(&self, late: usize) -> bool {
        let is_first_start = self.starting == 0 && !self.has_joined.contains(&true);
        is_first_start
            || self.has_joined.iter().enumerate().all(|(at, joined)| *joined || at == late)
    }

    /// Starts the members, checks their data, writes, and cuts the power at a random moment.
    async fn cycle(&mut self, rng: &mut Rng) -> String {
        let all: Vec<usize> = (0..self.cluster.members.len()).collect();
        // The late member must catch up, perhaps by a snapshot.
        let late = (all.len() > 1 && rng.bool()).then(|| rng.usize(..all.len()));
        let late = late.filter(|late| self.can_start_without(*late));
        let first: Vec<usize> = all.iter().copied().filter(|at| Some(*at) != late).collect();
        self.cluster.start(&first, rng);
        if rng.u8(..5) < 2 {
            let wait = Duration::from_millis(rng.u64(..700));
            tokio::time::sleep(wait).await;
            self.cluster.kill().await;
            let lost = self.cluster.cut(rng);
            self.starting += 1;
            return format!("{wait:?} after the start, lost {lost:?}");
        }
        let ready = self.cluster.ready(&first).await;
        for &at in &first {
            self.has_joined[at] = true;
        }
        self.check(&ready).await;
        let wait = [Duration::from_millis(rng.u64(..1500)), Duration::from_millis(rng.u64(..1500))];
        self.write_until_killed(late, wait, rng.u64(..)).await;
        let lost = self.cluster.cut(rng);
        self.refuse_damage(rng).await;
        format!("{wait:?} after the check, late {late:?}, lost {lost:?}")
    }

    /// Runs the load, starts the `late` member after `wait[0]`, and kills all members after `wait[1]`.
    async fn write_until_killed(&mut self, late: Option<usize>, wait: [Duration; 2], seed: u64) {
        let Run { cluster, load, churn, models, .. } = self;
        let addresses =
            Addresses::of(cluster.members[usize::from(late == Some(0))].running()).await;
        let before = load.acknowledged();
        let kill = async {
            tokio::time::sleep(wait[0]).await;
            if let Some(late) = late {
                load.until_more(100, 3 * TIMEOUT).await;
                cluster.members[late].start();
                tokio::time::sleep(wait[1]).await;
            }
            cluster.kill().await;
            load.stop();
            churn.stop();
        };
        // The load must be polled first, because `run` resets its stop flag.
        join4(load.run(), churn.run(seed), models.run(&addresses), kill).await;
        self.acknowledged += load.acknowledged() - before;
    }

    /// Panics unless all members at `endpoints` have all acknowledged data, and the same data.
    async fn check(&mut self, endpoints: &[String]) {
        for endpoint in endpoints {
            self.load.check(endpoint).await;
            self.churn.check(endpoint).await;
        }
        for member in &mut self.cluster.members {
            if endpoints.contains(&member.endpoint()) {
                self.models.check(&Addresses::of(member.running()).await).await;
            }
        }
        assert_same_data(endpoints).await;
    }

    /// Occasionally flips a bit in the durable part of a member's log. The member must refuse to start with the damaged
    /// log. The next cycle starts the member with the intact log.
    async fn refuse_damage(&mut self, rng: &mut Rng) {
        if rng.u8(..4) > 0 {
            return;
        }
        let at = rng.usize(..self.cluster.members.len());
        let member = &mut self.cluster.members[at];
        let intact = member.disk.image();
        let Some(damaged) = damaged(&intact, rng) else { return };
        member.disk.put(damaged);
        let mut server = Server::launch(member.launch.clone());
        let status = server.until_exit(TIMEOUT).await;
        assert_eq!(status.code(), Some(1), "a damaged log: {}", server.recent_log());
        let line = server.until_line("cannot start", TIMEOUT).await;
        for word in ["log segment", "is damaged at byte", "Remove it from the cluster"] {
            assert!(line.contains(word), "{word:?} is not in: {line}");
        }
        self.refused += 1;
        member.disk.put(intact);
    }
}

/// Returns a copy of the disk image with one bit flipped. The bit is in a segment that has a successor, so that later
/// records depend on the damaged record.
fn damaged(intact: &Image, rng: &mut Rng) -> Option<Image> {
    let mut damaged = intact.clone();
    let is_segment = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "wal");
    let segments: Vec<&PathBuf> = intact.keys().filter(|path| is_segment(path)).collect();
    let (_, closed) = segments.split_last()?;
    let segment = rng.choice(closed)?;
    let bytes = damaged.get_mut(*segment)?.as_mut()?;
    // Flip a bit in the first quarter, which holds records: a closed segment is more than half full.
    let at = rng.usize(..bytes.len() / 4);
    bytes[at] ^= 1 << rng.u8(..8);
    Some(damaged)
}

/// Cuts the power of `count` members repeatedly.
async fn survive_power_cuts(count: usize, default_cycles: u64, test: &str) {
    let seed = seed();
    let cycles = number("QUORATE_POWER_CYCLES", default_cycles);
    eprintln!(
        "QUORATE_SEED={seed} QUORATE_POWER_CYCLES={cycles} tests/run.sh power_loss::busy::{test}"
    );
    let mut starting = 0;
    let mut refused = 0;
    let mut acknowledged = 0;
    let mut done = 0;
    while done < cycles {
        let mut run = Run::new(count, &mut Rng::with_seed(seed.wrapping_add(done)));
        for _ in 0..CYCLES_PER_CLUSTER.min(cycles - done) {
            done += 1;
            let mut rng = Rng::with_seed(seed.wrapping_add(done));
            let said = run.cycle(&mut rng).await;
            eprintln!("cycle {done}: {said}");
        }
        let all: Vec<usize> = (0..count).collect();
        run.cluster.start(&all, &mut Rng::with_seed(seed));
        let ready = run.cluster.ready(&all).await;
        run.check(&ready).await;
        eprintln!("writes through ZooKeeper and DynamoDB: {:?}", run.models.tried());
        starting += run.starting;
        refused += run.refused;
        acknowledged += run.acknowledged;
    }
    eprintln!(
        "{done} power cuts of {count} members, {starting} of them during a start; {acknowledged} \
         acknowledged writes, all there; {refused} starts on a damaged log, all refused"
    );
}

/// The number of live revisions in the small store.
const LIVE: u64 = 2000;

fn record(number: u64) -> (Vec<u8>, Vec<u8>) {
    let length = number as usize * 37 % 400;
    let value = number.to_be_bytes().into_iter().cycle().take(length).collect();
    ([b"r", &number.to_be_bytes()[..]].concat(), value)
}

/// The key and the long value that belong to the record `number`.
fn long_value(number: u64) -> (Vec<u8>, Vec<u8>) {
    ([b"v", &number.to_be_bytes()[..], &[0; 4]].concat(), record(number).1)
}

/// Whether the record `number` is kept forever. The records in between are removed, so that the storage's leaf nodes
/// become sparse.
fn is_lasting(number: u64) -> bool {
    number.is_multiple_of(40)
}

/// Returns the number of commits in the store. Panics unless the store holds exactly the data of those commits.
fn count_commits(store: &SledBackend) -> u64 {
    let count = store.get(b"count").unwrap();
    let count = count.map_or(0, |value| u64::from_be_bytes(value[..].try_into().unwrap()));
    let is_there = |number: &u64| *number + LIVE > count || is_lasting(*number);
    for (prefix, pair) in [(b'r', record as fn(u64) -> _), (b'v', long_value)] {
        let mut expected = (1..=count).filter(is_there).map(pair);
        let mut visit = |key: &[u8], value: &[u8]| {
            let (expected_key, expected_value) = expected.next().expect("a record too many");
            assert!(key == expected_key && value == expected_value, "a wrong record of {count}");
            ControlFlow::Continue(())
        };
        store.scan(&[prefix], &[prefix + 1], &mut visit).unwrap();
        assert_eq!(expected.next(), None, "records of {count} are missing");
    }
    count
}

/// A store that is continuously written, flushed, compacted and reopened. Not a test of its own: another test runs it
/// as a process.
#[test]
#[ignore = "a program that another test starts"]
fn child_small_store() {
    let Some(root) = std::env::var_os("QUORATE_POWER_ROOT") else { return };
    let eager = SledOptions {
        flush_writes_max: 500,
        reopen_bytes: 200_000,
        segment_bytes: 20_000,
        // Punches holes after every flush.
        low_space_bytes: u64::MAX,
        ..SledOptions::default()
    };
    let store = SledBackend::open(PathBuf::from(root).join("store"), eager).unwrap();
    let mut count = count_commits(&store);
    let say = |what: &str, count: u64| {
        writeln!(std::io::stderr(), "{what} {count}").unwrap();
    };
    say("opened", count);
    loop {
        for _ in 0..400 {
            count += 1;
            let mut batch = Batch::default();
            for pair in [record, long_value] {
                let (key, value) = pair(count);
                batch.put(key, value);
                if count > LIVE && !is_lasting(count - LIVE) {
                    batch.remove(pair(count - LIVE).0);
                }
            }
            batch.put("count", count.to_be_bytes().to_vec());
            store.commit(batch).unwrap();
        }
        store.checkpoint().unwrap();
        say("checkpoint", count);
    }
}

/// The last number that the small store printed after `word`.
fn last_said(said: &str, word: &str) -> Option<u64> {
    said.lines().rev().find_map(|line| line.strip_prefix(word)?.trim().parse().ok())
}

/// Tests the storage on its own, without the write-ahead log. Whatever a power loss discards, the storage must open
/// with an exact prefix of the commits, at least up to the last checkpoint.
#[test]
#[ignore = "slow"]
fn storage_is_a_prefix_after_power_loss() {
    let seed = seed();
    let cycles = 2 * number("QUORATE_POWER_CYCLES", 8);
    let mut rng = Rng::with_seed(seed);
    let mut checkpoint = 0;
    let mut opened = 0;
    let scratch = tempfile::tempdir().unwrap();
    let root = scratch.path().join("root");
    fs::create_dir(&root).unwrap();
    let mut disk = SimulatedDisk::new(&root, &scratch.path().join("journal"), 2000);
    for cycle in 1..=cycles {
        let said_in = scratch.path().join("said");
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args([
            "--exact",
            "durability::power_loss::child_small_store",
            "--ignored",
            "--nocapture",
        ]);
        program.envs(disk.environment()).env("PATH", "/nonexistent").stdout(Stdio::null());
        program.stderr(fs::File::create(&said_in).unwrap());
        let mut running = program.spawn().unwrap();
        std::thread::sleep(Duration::from_millis(rng.u64(..900)));
        let ended = running.try_wait().unwrap();
        running.kill().ok();
        running.wait().unwrap();
        let said = fs::read_to_string(&said_in).unwrap();
        if let Some(count) = last_said(&said, "opened") {
            opened += 1;
            assert!(count >= checkpoint, "cycle {cycle}: {count} after checkpoint {checkpoint}");
        }
        assert!(ended.is_none(), "cycle {cycle}: the store ended by itself: {said}");
        checkpoint = last_said(&said, "checkpoint").unwrap_or(checkpoint);
        disk.cut(Loss::draw(&mut rng), &mut rng);
    }
    // Run the store once more, until it reaches a checkpoint. On a busy machine, every earlier run may have been killed
    // before the store was open.
    let said = run_small_store(&root, 1);
    let last = last_said(&said, "opened");
    assert!(last >= Some(checkpoint), "{last:?} after checkpoint {checkpoint}: {said}");
    eprintln!("{cycles} power cuts, {opened} opens, {checkpoint} commits in the last checkpoint");
}

/// Runs the small store below `root` until it has printed `checkpoints` checkpoints or exited. Returns its output,
/// followed by its exit status.
fn run_small_store(root: &Path, checkpoints: usize) -> String {
    let said_in = root.with_extension("said");
    let mut program = Command::new(std::env::current_exe().unwrap());
    program.args([
        "--exact",
        "durability::power_loss::child_small_store",
        "--ignored",
        "--nocapture",
    ]);
    program.env("QUORATE_POWER_ROOT", root).env("PATH", "/nonexistent").stdout(Stdio::null());
    let mut running = program.stderr(fs::File::create(&said_in).unwrap()).spawn().unwrap();
    let deadline = clock::now() + TIMEOUT;
    loop {
        let ended = running.try_wait().unwrap().is_some();
        let said = fs::read_to_string(&said_in).unwrap();
        if ended || said.matches("checkpoint").count() >= checkpoints {
            running.kill().ok();
            return format!("{said}\n{}", running.wait().unwrap());
        }
        assert!(clock::now() < deadline, "the store does not go on: {said}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Regression: the store did not open if a failed flush had left unreadable blocks at the end of sled's metadata log.
#[test]
#[ignore = "slow"]
fn store_opens_with_an_unreadable_end_of_its_metadata() {
    let scratch = tempfile::tempdir().unwrap();
    let volume = match ThinVolume::mount(scratch.path(), 64 << 10) {
        Ok(volume) => volume,
        Err(why) => return skip(&format!("it needs root and a loop device: {why}")),
    };
    let dir = volume.mount_point().join("store");
    let store = SledBackend::open(&dir, SledOptions::default()).unwrap();
    let mut batch = Batch::default();
    batch.put("count", b"1".to_vec());
    store.commit(batch).unwrap();
    store.checkpoint().unwrap();
    drop(store);

    volume.limit(0).unwrap();
    let files = fs::read_dir(dir.join("sled/metadata")).unwrap().map(|file| file.unwrap().path());
    let log = files.filter(|path| path.to_string_lossy().contains("/log_")).max().unwrap();
    let mut log = fs::OpenOptions::new().append(true).open(log).unwrap();
    log.write_all(&[1; 8192]).unwrap();
    log.sync_all().expect_err("the volume is full");
    drop(log);
    volume.give(64 << 10).unwrap();

    let store = SledBackend::open(&dir, SledOptions::default()).unwrap();
    assert_eq!(store.get(b"count").unwrap().as_deref(), Some(&b"1"[..]));
}

/// Selects the behaviour of [`child_small_program`].
const PROGRAM: &str = "QUORATE_POWER_PROGRAM";

/// The step that the small program omits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Forgets {
    Nothing,
    SyncOfFile,
    SyncOfDirectory,
    Rename,
}

/// Replaces the file `text` with longer and longer texts. Not a test of its own: the test below runs it as a process.
#[test]
#[ignore = "a program that another test starts"]
fn child_small_program() {
    let Ok(forgets) = std::env::var(PROGRAM) else { return };
    let root = PathBuf::from(std::env::var_os("QUORATE_POWER_ROOT").expect("the test sets it"));
    let is = |what: Forgets| forgets == format!("{what:?}");
    for number in 1..=SMALL_TEXTS {
        let name = if is(Forgets::Rename) { "text" } else { "text.tmp" };
        let mut file = fs::File::create(root.join(name)).unwrap();
        file.write_all(&small_text(number)).unwrap();
        if !is(Forgets::SyncOfFile) {
            file.sync_data().unwrap();
        }
        if !is(Forgets::Rename) {
            fs::rename(root.join(name), root.join("text")).unwrap();
        }
        if !is(Forgets::SyncOfDirectory) {
            fs::File::open(&root).unwrap().sync_all().unwrap();
        }
    }
    // Without an atomic rename, there is a moment at which neither text exists. The program ends at that moment.
    if is(Forgets::Rename) {
        let mut file = fs::File::create(root.join("text")).unwrap();
        file.write_all(&small_text(SMALL_TEXTS + 1)).unwrap();
    }
}

/// How often the small program replaces its file.
const SMALL_TEXTS: usize = 5;

fn small_text(number: usize) -> Vec<u8> {
    vec![b'0' + number as u8; 1000 * number]
}

/// Validates the model of the disk: a model that never loses data would prove nothing.
#[test]
fn missing_sync_is_detected() {
    for forgets in
        [Forgets::Nothing, Forgets::SyncOfFile, Forgets::SyncOfDirectory, Forgets::Rename]
    {
        let scratch = tempfile::tempdir().unwrap();
        let root = scratch.path().join("root");
        fs::create_dir(&root).unwrap();
        let mut disk = SimulatedDisk::new(&root, &scratch.path().join("journal"), 1);
        let mut program = Command::new(std::env::current_exe().unwrap());
        program.args(["--exact", "durability::power_loss::child_small_program", "--ignored"]);
        program.env(PROGRAM, format!("{forgets:?}")).envs(disk.environment());
        assert!(program.stdout(Stdio::null()).status().unwrap().success());
        disk.ended();
        let text = root.canonicalize().unwrap().join("text");
        let mut kept = 0;
        for seed in 0..200 {
            let rng = &mut Rng::with_seed(seed);
            let loss = Loss::draw(rng);
            let left = disk.draw(loss, rng);
            if left.get(&text) == Some(&Some(small_text(SMALL_TEXTS))) {
                kept += 1;
            }
        }
        eprintln!("{forgets:?}: {kept} of 200 power cuts lose nothing");
        assert_eq!(kept == 200, forgets == Forgets::Nothing, "{forgets:?}: {kept} of 200");
        assert!(kept > 0 || forgets == Forgets::Rename, "{forgets:?}: the disk keeps nothing");
    }
}

mod busy {
    use super::*;

    #[tokio::test]
    async fn single_member_loses_nothing_on_power_loss() {
        survive_power_cuts(1, 3, "single_member_loses_nothing").await;
    }

    #[tokio::test]
    #[ignore = "slow"]
    async fn three_members_lose_nothing_on_simultaneous_power_loss() {
        survive_power_cuts(3, 8, "three_members_lose_nothing").await;
    }

    /// Validates the test itself: with a log whose syncs do nothing, acknowledged writes are lost, and the test must detect
    /// that.
    #[tokio::test]
    #[ignore = "slow"]
    async fn lost_log_syncs_are_detected() {
        let mut rng = Rng::with_seed(seed());
        let mut run = Run::new(1, &mut rng);
        run.cluster.members[0].disk.ignore_syncs("/wal");
        run.cluster.start(&[0], &mut rng);
        run.cluster.ready(&[0]).await;
        run.write_until_killed(None, [Duration::from_millis(700); 2], rng.u64(..)).await;
        run.cluster.members[0].disk.cut(Loss::Everything, &mut rng);
        run.cluster.start(&[0], &mut rng);
        let again = async {
            let ready = run.cluster.ready(&[0]).await;
            run.check(&ready).await;
        };
        let found_out = AssertUnwindSafe(again).catch_unwind().await;
        assert!(found_out.is_err(), "{} writes survived without a sync", run.acknowledged);
    }
}

mod long {
    use super::*;

    /// Regression: a power loss damaged the state if a flush of the state had failed earlier. After that failure, the
    /// member exited, was restarted, and read data that existed only in the page cache. ext4 also lost later writes to the
    /// same blocks, although their flushes succeeded.
    #[test]
    #[ignore = "slow"]
    fn data_of_a_failed_state_flush_is_not_used() {
        let scratch = tempfile::tempdir().unwrap();
        // The disk becomes full at a different moment each time.
        for room_kib in [4, 13, 18, 46, 90, 141, 162] {
            let volume =
                match ThinVolume::mount(&scratch.path().join(room_kib.to_string()), 64 << 10) {
                    Ok(volume) => volume,
                    Err(why) => return skip(&format!("it needs root and a loop device: {why}")),
                };
            // Create the store's directories before the disk fills up, because the file system cannot survive losing
            // metadata.
            drop(
                SledBackend::open(volume.mount_point().join("store"), SledOptions::default())
                    .unwrap(),
            );
            volume.limit(room_kib).unwrap();
            let said = run_small_store(volume.mount_point(), usize::MAX);
            // sled flushes a database when closing it, and aborts the process if that flush fails.
            let has_failed = said.contains("StorageFull") || said.contains("SIGABRT");
            assert!(has_failed, "with room for {room_kib} KiB: {said}");
            volume.give(64 << 10).unwrap();
            volume.repair().unwrap();
            let said = run_small_store(volume.mount_point(), 3);
            let checkpoint = last_said(&said, "checkpoint");
            let checkpoint = checkpoint.unwrap_or_else(|| panic!("after {room_kib} KiB: {said}"));
            volume.lose_power().unwrap();
            let said = run_small_store(volume.mount_point(), 1);
            let opened = last_said(&said, "opened");
            assert!(opened >= Some(checkpoint), "with room for {room_kib} KiB at first: {said}");
        }
    }
}
