//! Crash, damage and full-disk tests of the log against a model, on the simulated disk.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc;

use parking_lot::Condvar;
use quorate_space::{DiskAccount, Volume};

use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::sim::{Loss, SimDisk};
use super::*;

pub(super) const IDENTITY: Identity = Identity { cluster_id: 0xc1, member_id: 0xa1 };

pub(super) fn options(disk: &SimDisk) -> Options {
    let mut options = Options::on(Arc::new(disk.clone()), IDENTITY);
    options.segment_bytes = 8 * 1024;
    options.workers = Workers::OneThread;
    options
}

/// The formats of a log: it starts with `first` and switches to `then` before group `from_group`.
#[derive(Debug, Clone, Copy)]
struct Formats {
    first: u32,
    then: u32,
    from_group: usize,
}

const FORMATS: [Formats; 3] = [
    Formats { first: 1, then: 1, from_group: 0 },
    Formats { first: 2, then: 2, from_group: 0 },
    Formats { first: 1, then: 2, from_group: 12 },
];

/// The expected content of the log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct Model {
    vote: Vec<u8>,
    purged: Vec<u8>,
    first: u64,
    pub(super) next: u64,
    pub(super) entries: BTreeMap<u64, Vec<u8>>,
}

impl Model {
    fn apply(&mut self, kind: Kind, index: u64, payload: &[u8]) {
        match kind {
            Kind::Entry => {
                self.entries.insert(index, payload.to_vec());
                self.next = index + 1;
            }
            Kind::Vote => self.vote = payload.to_vec(),
            Kind::Truncate => {
                self.entries.split_off(&index);
                self.next = self.next.min(index).max(self.first);
            }
            Kind::Purge => {
                self.purged = payload.to_vec();
                self.first = index + 1;
                self.next = self.next.max(self.first);
                self.entries = self.entries.split_off(&self.first);
            }
            Kind::Committed => {}
        }
    }

    fn apply_op(&mut self, op: &Op) {
        self.apply(op.kind, op.index, &[op.head.as_ref(), op.tail.as_ref()].concat());
    }
}

/// Opens the log. Returns it with the replayed content and the committed position.
pub(super) fn open(disk: &SimDisk) -> Result<(Wal, Model, u64), WalError> {
    open_in(disk, 1)
}

/// As [`open`], with `format` for new segments.
pub(super) fn open_in(disk: &SimDisk, format: u32) -> Result<(Wal, Model, u64), WalError> {
    let mut model = Model::default();
    let mut committed = 0;
    let options = Options { format, ..options(disk) };
    let wal = Wal::open(&options, |record| {
        if record.kind == Kind::Committed {
            committed = u64::from_le_bytes(record.payload.try_into().unwrap());
        }
        model.apply(record.kind, record.index, record.payload);
        Ok(())
    })?;
    Ok((wal, model, committed))
}

/// Submits changes and waits until they are durable.
pub(super) fn commit(wal: &Wal, ops: Vec<Op>) -> Result<(), WalError> {
    let (sender, receiver) = mpsc::channel();
    wal.submit(ops, Some(Box::new(move |result| sender.send(result).unwrap())));
    receiver.recv().unwrap()
}

pub(super) fn entry(index: u64, bytes: usize) -> Op {
    let head = Bytes::from(format!("entry {index} "));
    Op::entry(index, head, Bytes::from(vec![b'x'; bytes]))
}

/// Prints and returns the test's seed. It also determines the salts of the logs that this thread opens.
pub(super) fn seed() -> u64 {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    fastrand::seed(seed);
    seed
}

/// Random groups of changes that Raft could make.
fn script(random: &mut fastrand::Rng, groups: usize) -> Vec<Vec<Op>> {
    let mut model = Model::default();
    let mut number = 0;
    let mut script = Vec::new();
    for _ in 0..groups {
        let mut group = Vec::new();
        for _ in 0..random.usize(1..6) {
            number += 1;
            let text = Bytes::from(format!("change {number}"));
            let op = match random.u32(0..20) {
                0 => Op::vote(text),
                1 if model.next > model.first => Op::truncate(
                    random.u64(model.first.max(model.next.saturating_sub(5))..model.next),
                ),
                2 if model.next > model.first => {
                    Op::purge(random.u64(model.first..model.next), text)
                }
                3 if random.u32(0..10) == 0 => Op::purge(model.next + random.u64(0..5), text),
                4 => Op::entry(model.next, text, Bytes::from(vec![7; random.usize(0..12_000)])),
                _ => Op::entry(model.next, text, Bytes::from(vec![8; random.usize(0..700)])),
            };
            model.apply_op(&op);
            group.push(op);
        }
        script.push(group);
    }
    script
}

/// Runs the script until the first error. Returns the number of acknowledged groups.
fn run(disk: &SimDisk, script: &[Vec<Op>], formats: Formats) -> usize {
    let Ok((wal, ..)) = open_in(disk, formats.first) else { return 0 };
    for (done, group) in script.iter().enumerate() {
        if done >= formats.from_group {
            wal.use_format(formats.then);
        }
        wal.set_committed(Bytes::copy_from_slice(&(done as u64 + 1).to_le_bytes()));
        if commit(&wal, group.clone()).is_err() {
            return done;
        }
    }
    script.len()
}

/// Asserts that the log on `disk` is a prefix of the script with at least the acknowledged groups. Then continues to
/// write in `format` and simulates a power loss.
fn check(disk: &SimDisk, script: &[Vec<Op>], acknowledged: usize, format: u32, context: &str) {
    let (wal, found, committed) =
        open_in(disk, format).unwrap_or_else(|error| panic!("{context}: does not open: {error}"));
    let mut model = Model::default();
    for op in script[..acknowledged].iter().flatten() {
        model.apply_op(op);
    }
    let mut fits = model == found;
    for op in script.get(acknowledged).into_iter().flatten() {
        model.apply_op(op);
        fits |= model == found;
    }
    assert!(fits, "{context}: {acknowledged} groups acknowledged, found {found:?}");
    let range = acknowledged as u64..=acknowledged as u64 + 1;
    assert!(range.contains(&committed), "{context}: committed {committed}, not in {range:?}");
    let read = wal.read(found.first, u64::MAX, usize::MAX).unwrap();
    let read: BTreeMap<u64, Vec<u8>> = read.into_iter().map(|(i, e)| (i, e.to_vec())).collect();
    let from_first = found.entries.range(found.first..).next().is_none_or(|e| *e.0 == found.first);
    assert!(!from_first || read == found.entries, "{context}: reads differ from the replay");
    // Records that existed only in the page cache must have been made durable by the open.
    commit(&wal, vec![entry(found.next, 100), Op::vote(Bytes::from_static(b"after"))]).unwrap();
    let disk = disk.after_crash(Loss::Everything, &mut fastrand::Rng::with_seed(0));
    drop(wal);
    let (_, again, _) = open(&disk).unwrap_or_else(|error| panic!("{context}, again: {error}"));
    assert_eq!(again.vote, b"after", "{context}");
    assert_eq!(again.next, found.next + 1, "{context}");
}

/// Power fails during every single disk operation, and all, none or a random half of the unflushed sectors are lost.
/// Every acknowledged change survives, and the log is a prefix of the submitted changes.
#[test]
#[ignore = "slow"]
fn crash_at_every_operation() {
    let seed = seed();
    for (round, formats) in (0..).zip(FORMATS) {
        let mut random = fastrand::Rng::with_seed(seed.wrapping_add(round));
        let script = script(&mut random, 40);
        let disk = SimDisk::new();
        assert_eq!(run(&disk, &script, formats), script.len());
        let operations = disk.operations();
        check(&disk, &script, script.len(), formats.then, "without a crash");
        for operation in 1..=operations {
            let disk = SimDisk::new();
            disk.crash_at(operation);
            let acknowledged = run(&disk, &script, formats);
            for loss in [Loss::Everything, Loss::Nothing, Loss::Random, Loss::Random] {
                let after = disk.after_crash(loss, &mut random);
                let context =
                    format!("round {round}, {formats:?}, operation {operation}, {loss:?}");
                check(&after, &script, acknowledged, formats.then, &context);
            }
        }
    }
}

/// Power fails repeatedly, mostly during recovery.
#[test]
fn crash_during_recovery() {
    let mut random = fastrand::Rng::with_seed(seed());
    let script = script(&mut random, 40);
    for formats in FORMATS.into_iter().cycle().take(120) {
        let mut disk = SimDisk::new();
        disk.crash_at(random.u64(20..200));
        let acknowledged = run(&disk, &script, formats);
        for operation in 1..5 {
            let loss = if random.bool() { Loss::Random } else { Loss::Nothing };
            disk = disk.after_crash(loss, &mut random);
            disk.crash_at(operation);
            drop(open_in(&disk, formats.then));
        }
        let after = disk.after_crash(Loss::Random, &mut random);
        let context = format!("{formats:?}, after crashes during recovery");
        check(&after, &script, acknowledged, formats.then, &context);
    }
}

/// Random changes with clean restarts in between.
#[test]
fn reopened_log_matches_model() {
    let mut random = fastrand::Rng::with_seed(seed());
    let script = script(&mut random, 400);
    let disk = SimDisk::new();
    let mut model = Model::default();
    for (number, part) in script.chunks(20).enumerate() {
        let (wal, found, _) = open_in(&disk, 1 + u32::from(number == 7)).unwrap();
        assert_eq!(found, model);
        for group in part {
            commit(&wal, group.clone()).unwrap();
            group.iter().for_each(|op| model.apply_op(op));
        }
    }
    let (_, found, _) = open(&disk).unwrap();
    assert_eq!(found, model);
}

/// A disk with one segment of ten flushed groups with two entries each.
fn ten_groups(format: u32) -> (SimDisk, String) {
    let disk = SimDisk::new();
    let (wal, ..) = open_in(&disk, format).unwrap();
    for group in 0..10 {
        commit(&wal, vec![entry(group * 2, 50), entry(group * 2 + 1, 50)]).unwrap();
    }
    drop(wal);
    (disk, Segment::name(1))
}

/// The offset after the last record of `segment`. It is rounded up, because a checksum can end in zero bytes.
fn records_end(segment: &[u8]) -> usize {
    (segment.iter().rposition(|byte| *byte != 0).unwrap() + 1).next_multiple_of(record::ALIGN)
}

/// Flips one bit in each byte of the log in turn. If the bit precedes the last flushed batch, the log is refused, and
/// the error names the file and an offset before the damage. Within the last batch, the damage looks like a torn write.
#[test]
fn flipped_bit_is_refused() {
    seed();
    for format in [1, 2] {
        let (disk, name) = ten_groups(format);
        let record_bytes = record::record_bytes("entry 10 ".len() + 50);
        let end = records_end(&disk.files()[&name]);
        let last_batch = end - 2 * record_bytes;
        for at in 0..end {
            let bad = disk.after_crash(Loss::Nothing, &mut fastrand::Rng::with_seed(0));
            bad.tamper(&name, |bytes| bytes[at] ^= 1 << (at % 8));
            match open(&bad).map(|(_, model, _)| model.next) {
                Err(WalError::Damaged { file, offset, .. }) => {
                    assert_eq!(file, format!("sim:/{name}"));
                    let is_in_front = offset as usize <= at && at < last_batch;
                    assert!(is_in_front, "bit at {at}, error at {offset}");
                    assert!(at < SEGMENT_HEADER_BYTES || offset as usize + record_bytes > at - 16);
                }
                Err(WalError::NewerFormat { .. }) => assert!((8..12).contains(&at)),
                Ok(next) => assert!(at >= last_batch && next >= 18, "bit at {at} lost entries"),
                Err(error) => panic!("bit at {at}: {error}"),
            }
        }
    }
}

/// Damage in any segment but the newest is always refused.
#[test]
fn damage_in_older_segment_is_refused() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 3000)]).unwrap();
    commit(&wal, vec![entry(1, 3000)]).unwrap();
    drop(wal);
    disk.tamper(&Segment::name(1), |bytes| bytes[5000] ^= 1);
    let refused = open(&disk).map(|_| ()).unwrap_err();
    let WalError::Damaged { file, offset, .. } = &refused else { panic!("{refused}") };
    assert_eq!(
        (file.as_str(), *offset),
        ("sim:/0000000000000001.wal", SEGMENT_HEADER_BYTES as u64)
    );
    assert!(refused.to_string().contains("damaged at byte 4096"), "{refused}");
}

/// A file that ends within the last batch has a torn tail.
#[test]
fn truncated_tail_is_recovered() {
    seed();
    let (disk, name) = ten_groups(2);
    let record_bytes = record::record_bytes("entry 10 ".len() + 50);
    disk.tamper(&name, |bytes| bytes.truncate(records_end(bytes) - record_bytes / 2));
    let (wal, found, _) = open(&disk).unwrap();
    assert_eq!(found.next, 19);
    commit(&wal, vec![entry(19, 100), entry(20, 3000)]).unwrap();
    drop(wal);
    assert_eq!(open(&disk).unwrap().1.next, 21);
}

/// The old content of reused segment files never reappears.
#[test]
fn reused_segment_hides_old_records() {
    let disk = SimDisk::new();
    let (mut wal, ..) = open(&disk).unwrap();
    let mut stale_seen = false;
    for index in 0..200 {
        commit(&wal, vec![entry(index, 500)]).unwrap();
        if index > 20 {
            commit(&wal, vec![Op::purge(index - 20, Bytes::new())]).unwrap();
        }
        if index % 9 == 0 {
            drop(wal);
            let files = disk.files();
            let last = files.iter().rfind(|file| Segment::parse_name(file.0).is_some()).unwrap().1;
            let text = last.windows(6).filter(|bytes| bytes == b"entry ").count();
            let model;
            (wal, model, _) = open(&disk).unwrap();
            assert_eq!(model.next, index + 1);
            stale_seen |= text > model.entries.len();
        }
        assert!(disk.files().len() <= 8, "old segments pile up: {:?}", disk.files().keys());
    }
    let entries = |file: &Vec<u8>| file.windows(6).filter(|bytes| bytes == b"entry ").count();
    stale_seen |= disk.files().values().map(entries).sum::<usize>() > 21;
    assert!(stale_seen, "no segment was reused");
}

/// Each kind of wrong or missing file has its own error.
#[test]
fn foreign_and_missing_segments_are_refused() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    for index in 0..6 {
        commit(&wal, vec![entry(index, 3000)]).unwrap();
    }
    drop(wal);
    let refused = |identity| {
        let mut options = options(&disk);
        options.identity = identity;
        Wal::open(&options, |_| Ok(())).map(|_| ()).unwrap_err()
    };
    let other = Identity { cluster_id: 2, ..IDENTITY };
    assert!(matches!(refused(other), WalError::OtherCluster { found: 0xc1, expected: 2, .. }));
    let other = Identity { member_id: 2, ..IDENTITY };
    assert!(matches!(refused(other), WalError::OtherMember { found: 0xa1, expected: 2, .. }));
    for sequence in [1, 3] {
        let disk = disk.durable_copy();
        disk.delete(&Segment::name(sequence));
        let error = open(&disk).map(|_| ()).unwrap_err();
        let WalError::Missing { sequence: missing, .. } = error else { panic!("{error}") };
        assert_eq!(missing, sequence);
    }
    disk.tamper(&Segment::name(6), |bytes| bytes[8] = 3);
    assert!(matches!(open(&disk), Err(WalError::NewerFormat { found: 3, known: 2, .. })));
}

/// The callbacks of one flush run newest first. A queued truncation lowers the durable index at once.
#[test]
fn callbacks_run_newest_first() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 10), entry(1, 10)]).unwrap();
    assert_eq!(wal.durable_next(), 2);
    let (release, blocked) = mpsc::channel::<()>();
    let (started, is_blocked) = mpsc::channel();
    wal.submit(
        [entry(2, 10)],
        Some(Box::new(move |_| {
            started.send(()).unwrap();
            blocked.recv().unwrap();
        })),
    );
    is_blocked.recv().unwrap();
    let flushes = disk.operations();
    let (sender, order) = mpsc::channel();
    for number in 0..4_u64 {
        let sender = sender.clone();
        let ops = if number == 0 { Op::truncate(1) } else { entry(number, 10) };
        wal.submit(
            [ops],
            Some(Box::new(move |result| sender.send((number, result.is_ok())).unwrap())),
        );
    }
    drop(sender);
    assert_eq!(wal.durable_next(), 1);
    release.send(()).unwrap();
    assert_eq!(order.iter().collect::<Vec<_>>(), [(3, true), (2, true), (1, true), (0, true)]);
    assert_eq!(disk.operations(), flushes + 2, "one write and one flush");
    assert_eq!(wal.durable_next(), 4);
}

#[derive(Default)]
struct Flushes(Mutex<Vec<FlushStats>>);

impl WalObserver for Flushes {
    fn flushed(&self, flushed: FlushStats) {
        self.0.lock().push(flushed);
    }
}

/// Regression: the reported write time included only writes made during the flush. But all writes happen before the
/// flush, so they were not counted.
#[test]
fn write_time_includes_all_writes() {
    let flushes = Arc::new(Flushes::default());
    let mut options = options(&SimDisk::new());
    options.observer = Arc::clone(&flushes) as Arc<dyn WalObserver>;
    let wal = Wal::open(&options, |_| Ok(())).unwrap();
    commit(&wal, vec![entry(0, 1)]).unwrap();
    commit(&wal, vec![entry(1, 32 * 1024 * 1024)]).unwrap();
    let flushes = flushes.0.lock();
    let [.., small, large] = &flushes[..] else { panic!("each commit flushes") };
    assert!(small.bytes < 1000 && large.bytes > 32 * 1024 * 1024);
    // No machine can copy 32 MiB in less than 100 µs.
    assert!(large.write_time > Duration::from_micros(100), "{:?}", large.write_time);
}

#[derive(Default)]
struct Watch(Mutex<Vec<&'static str>>, Condvar);

impl WalObserver for Watch {
    fn space_low(&self, low: bool) {
        self.0.lock().push(if low { "low" } else { "fine" });
        self.1.notify_all();
    }

    fn failed(&self, _error: &WalError) {
        self.0.lock().push("failed");
    }
}

/// A full disk causes a warning while the current segment still has space. Then writes wait until there is space again,
/// and nothing fails.
#[test]
fn full_disk_delays_writes() {
    let disk = SimDisk::new();
    disk.limit_bytes(Some(12 * 1024));
    let watch = Arc::new(Watch::default());
    let mut options = options(&disk);
    options.workers = Workers::Threads;
    options.observer = Arc::clone(&watch) as Arc<dyn WalObserver>;
    let wal = Wal::open(&options, |_| Ok(())).unwrap();
    {
        let mut seen = watch.0.lock();
        while seen.is_empty() {
            watch.1.wait(&mut seen);
        }
    }
    assert!(wal.space_low());
    commit(&wal, vec![entry(0, 3000)]).unwrap();
    let (sender, receiver) = mpsc::channel();
    wal.submit([entry(1, 3000)], Some(Box::new(move |result| sender.send(result).unwrap())));
    assert!(receiver.try_recv().is_err());
    disk.limit_bytes(None);
    receiver.recv().unwrap().unwrap();
    assert_eq!(wal.durable_next(), 2);
    drop(wal);
    assert_eq!(*watch.0.lock(), ["low", "fine"]);
    assert_eq!(open(&disk).unwrap().1.next, 2);
}

/// Regression: a spare file took the last disk space, and the state on the same disk failed.
#[test]
fn spare_file_leaves_free_space() {
    let disk = SimDisk::new();
    // The first segment has 8 KiB. A spare file would fit, but would leave only 1 KiB.
    disk.limit_bytes(Some(17 * 1024));
    let watch = Arc::new(Watch::default());
    let mut options = options(&disk);
    options.workers = Workers::Threads;
    options.observer = Arc::clone(&watch) as Arc<dyn WalObserver>;
    let wal = Wal::open(&options, |_| Ok(())).unwrap();
    while watch.0.lock().is_empty() && disk.files().len() < 2 {
        thread::yield_now();
    }
    assert_eq!(*watch.0.lock(), ["low"]);
    assert_eq!(disk.free_bytes().unwrap(), 9 * 1024);
    drop(wal);
}

/// Opens a log that runs on threads and charges its disk space to `volume`.
fn open_on(disk: &SimDisk, volume: &Arc<Volume>, segment_bytes: u64) -> (Wal, Arc<Watch>) {
    let watch = Arc::new(Watch::default());
    let options = Options {
        account: Some(DiskAccount::on(Arc::clone(volume))),
        segment_bytes,
        workers: Workers::Threads,
        observer: Arc::clone(&watch) as Arc<dyn WalObserver>,
        ..options(disk)
    };
    (Wal::open(&options, |_| Ok(())).unwrap(), watch)
}

fn volume_of(disk: &SimDisk, bytes: u64, reserve_bytes: u64) -> Arc<Volume> {
    disk.limit_bytes(Some(bytes));
    let disk = disk.clone();
    Volume::new(reserve_bytes, move || disk.free_bytes())
}

impl Watch {
    fn wait_for(&self, event: &'static str) {
        let mut seen = self.0.lock();
        while seen.last() != Some(&event) {
            self.1.wait(&mut seen);
        }
    }
}

/// Regression: while a spare file was being written, the state used up the remaining free space. With the disk full,
/// the member could neither delete keys nor elect a leader after a restart.
#[test]
fn spare_file_is_given_up_if_the_state_takes_its_space() {
    let disk = SimDisk::new();
    disk.limit_bytes(Some(20 * 1024));
    let measured = disk.clone();
    let has_grown = AtomicBool::new(false);
    let volume = Volume::new(2048, move || {
        let free_bytes = measured.free_bytes()?;
        has_grown.fetch_or(free_bytes < 12 * 1024, Ordering::Relaxed);
        Ok(free_bytes.saturating_sub(if has_grown.load(Ordering::Relaxed) { 4096 } else { 0 }))
    });
    let (_wal, watch) = open_on(&disk, &volume, 8192);
    watch.wait_for("low");
    assert_eq!(disk.free_bytes().unwrap(), 12 * 1024);
}

/// Regression: the space that the state needed for its unwritten data counted as free.
#[test]
fn promised_space_is_not_free() {
    let disk = SimDisk::new();
    let volume = volume_of(&disk, 100 * 1024, 2048);
    let (wal, watch) = open_on(&disk, &volume, 8192);
    let _promise = volume.promise(99 * 1024);
    watch.wait_for("low");
    assert!(wal.space_low());
}

/// While the state waits for disk space, the log gives up its spare file for the state. Deletions can still be written
/// to the log.
#[test]
fn log_continues_in_small_files_while_the_state_waits() {
    const MIB: u64 = 1 << 20;
    let disk = SimDisk::new();
    let volume = volume_of(&disk, 10 * MIB, MIB);
    let (wal, watch) = open_on(&disk, &volume, 4 * MIB);
    while !disk.files().keys().any(|name| name.ends_with(".spare")) {
        thread::yield_now();
    }
    let pause = volume.pause(5 * MIB);
    while wal.accepts(false) {
        thread::yield_now();
    }
    assert_eq!(disk.free_bytes().unwrap(), 6 * MIB);
    assert!(wal.accepts(true), "the segment is nearly empty");
    (0..5).for_each(|index| commit(&wal, vec![entry(index, 900_000)]).unwrap());
    assert_eq!(disk.free_bytes().unwrap(), 5 * MIB);
    watch.wait_for("low");
    drop(pause);
    watch.wait_for("fine");
    drop(wal);
    assert_eq!(open(&disk).unwrap().1.next, 5);
}

/// Regression: other programs filled the disk while the log had a spare file. The log did not notice, and kept writing
/// until a write failed.
#[test]
fn writes_wait_while_others_fill_the_disk() {
    let disk = &SimDisk::new();
    let (wal, watch) = open_on(disk, &volume_of(disk, 100 * 1024, 2048), 8192);
    let next = wal.durable_next();
    commit(&wal, vec![entry(next, 100)]).unwrap();
    disk.limit_bytes(Some(0));
    {
        let mut seen = watch.0.lock();
        while seen.is_empty() {
            watch.1.wait(&mut seen);
        }
    }
    assert!(wal.space_low());
    let (sender, receiver) = mpsc::channel();
    wal.submit([entry(next + 1, 100)], Some(Box::new(move |result| sender.send(result).unwrap())));
    assert!(receiver.try_recv().is_err());
    disk.limit_bytes(None);
    receiver.recv().unwrap().unwrap();
    drop(wal);
    assert_eq!(open(disk).unwrap().1.next, next + 2);
}

/// Regression: after one failed flush of the directory, the pool tried again and again to rename an old segment that
/// had been renamed already. No new segment could be created.
#[test]
fn failed_directory_flush_is_retried() {
    // In the second case, the entry is larger than a segment, so its file is removed instead of reused.
    for (bytes, fails_after) in [(3000, 1), (12_000, 5)] {
        let disk = SimDisk::new();
        let (wal, ..) = open(&disk).unwrap();
        commit(&wal, vec![entry(0, bytes)]).unwrap();
        commit(&wal, vec![entry(1, 3000)]).unwrap();
        let before = disk.operations();
        disk.fail_sync_dir_at(before + fails_after);
        commit(&wal, vec![Op::purge(0, Bytes::new())]).unwrap();
        // The expected operations are one write and its flush, plus one name change and its flush for each old segment.
        assert!(disk.operations() > before + fails_after, "the flush of the directory has failed");
        commit(&wal, vec![entry(2, 3000)]).unwrap();
        commit(&wal, vec![entry(3, 3000)]).unwrap();
        assert!(!wal.space_low());
        assert_eq!(disk.files().len(), 3, "an entry in each: {:?}", disk.files().keys());
        drop(wal);
        assert_eq!(open(&disk).unwrap().1.next, 4);
    }
}

/// Closing does not wait for disk space, and pending submissions fail.
#[test]
fn close_on_full_disk() {
    let disk = SimDisk::new();
    disk.limit_bytes(Some(12 * 1024));
    let mut options = options(&disk);
    options.workers = Workers::Threads;
    let wal = Wal::open(&options, |_| Ok(())).unwrap();
    let (sender, receiver) = mpsc::channel();
    let done: Callback = Box::new(move |result| sender.send(result).unwrap());
    wal.submit([entry(0, 3000), entry(1, 3000)], Some(done));
    drop(wal);
    assert!(matches!(receiver.recv().unwrap(), Err(WalError::Closed)));
    assert_eq!(open(&disk).unwrap().1.next, 1);
}

/// Regression: after a failed flush and a restart, recovery read data that existed only in the page cache.
#[test]
fn recovery_rewrites_cached_records() {
    let disk = SimDisk::new();
    let mut random = fastrand::Rng::with_seed(7);
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 100)]).unwrap();
    disk.fail_flush_at(disk.operations());
    commit(&wal, vec![entry(1, 3000), entry(2, 100)]).unwrap_err();
    drop(wal);
    let disk = disk.after_crash(Loss::Nothing, &mut random);
    let (wal, model, _) = open(&disk).unwrap();
    assert_eq!(model.next, 3, "they count again");
    commit(&wal, vec![entry(3, 100)]).unwrap();
    let disk = disk.after_crash(Loss::Everything, &mut random);
    assert_eq!(open(&disk).unwrap().1.next, 4);
}

/// `begin_close` fails writes that wait for space. Otherwise Raft would keep waiting for its vote to be written, and
/// the member would never stop.
#[test]
fn stop_on_full_disk() {
    let disk = SimDisk::new();
    disk.limit_bytes(Some(12 * 1024));
    for workers in [Workers::Threads, Workers::OneThread] {
        let is_threads = matches!(workers, Workers::Threads);
        let mut options = options(&disk);
        options.workers = workers;
        let wal = Wal::open(&options, |_| Ok(())).unwrap();
        if is_threads {
            wal.begin_close();
            commit(&wal, vec![entry(0, 10)]).expect("there is room for this one");
        }
        let (sender, receiver) = mpsc::channel();
        let done: Callback = Box::new(move |result| sender.send(result).unwrap());
        wal.submit([entry(1, 3000), entry(2, 3000)], Some(done));
        wal.begin_close();
        assert!(matches!(receiver.recv().unwrap(), Err(WalError::Closed)));
    }
}

/// An entry larger than a segment gets a segment of its own.
#[test]
fn entry_larger_than_segment() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 100), entry(1, 5_000_000), entry(2, 100)]).unwrap();
    drop(wal);
    let (wal, model, _) = open(&disk).unwrap();
    assert_eq!(model.entries[&1].len(), 5_000_000 + "entry 1 ".len());
    assert_eq!(wal.read(1, 3, usize::MAX).unwrap().len(), 2);
    assert!(Wal::check_size(LOG_RECORD_BYTES_MAX + 1).is_err());
}

/// The bytes on disk match the fixtures of all formats, which every later release must be able to read.
/// `QUORATE_BLESS=1` writes a missing fixture, but never changes an existing fixture.
#[test]
fn formats_match_fixtures() {
    for format in 1..=FORMAT_MAX {
        check_fixture(format);
    }
}

fn check_fixture(format: u32) {
    let disk = SimDisk::new();
    // Makes the salt reproducible.
    fastrand::seed(7);
    let (wal, ..) = open_in(&disk, format).unwrap();
    wal.set_committed(Bytes::copy_from_slice(&7_u64.to_le_bytes()));
    let small = |index| Op::entry(index, Bytes::from_static(b"he"), Bytes::from_static(b"ad"));
    let text = |text: &'static str| Bytes::from_static(text.as_bytes());
    commit(&wal, vec![Op::vote(text("vote")), small(0), small(1), small(2)]).unwrap();
    commit(&wal, vec![Op::truncate(2), small(2), Op::purge(0, text("purged"))]).unwrap();
    drop(wal);
    let path =
        format!("{}/../../tests/fixtures/format-{format}/log.wal", env!("CARGO_MANIFEST_DIR"));
    let name = Segment::name(1);
    if std::env::var_os("QUORATE_BLESS").is_some() && !Path::new(&path).exists() {
        std::fs::write(&path, &disk.files()[&name]).unwrap();
    }
    let fixture = std::fs::read(&path).unwrap();
    assert!(disk.files()[&name] == fixture, "format {format} has changed");
    let old = SimDisk::new();
    if format >= 2 {
        old.create("0000000000000001.newest").unwrap();
    }
    old.create(&name).unwrap();
    old.tamper(&name, |bytes| *bytes = fixture);
    let (_, model, committed) = open(&old).unwrap();
    assert_eq!(
        (model.vote.as_slice(), model.purged.as_slice(), committed),
        (&b"vote"[..], &b"purged"[..], 7)
    );
    assert_eq!(model.entries, BTreeMap::from([(1, b"head".to_vec()), (2, b"head".to_vec())]));
}
