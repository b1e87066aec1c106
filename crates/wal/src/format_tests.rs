//! Tests of the two additions in format 2: records that clients cannot forge, and detection of a lost newest segment.
//! Also tests that content written by later releases is refused.

use super::fuzz_tests::{SALT, file, sample};
use super::record::{self, RecordHeader, SegmentKey};
use super::segment::{SEGMENT_HEADER_BYTES, Segment};
use super::sim::{Loss, SimDisk};
use super::tests::{IDENTITY, commit, entry, open, open_in, options};
use super::*;

/// Names of the segments, oldest first.
fn segments(disk: &SimDisk) -> Vec<String> {
    disk.files().into_keys().filter(|name| Segment::parse_name(name).is_some()).collect()
}

fn newest(disk: &SimDisk) -> u64 {
    segments(disk).last().and_then(|name| Segment::parse_name(name)).unwrap()
}

fn format_of_newest(disk: &SimDisk) -> u8 {
    disk.files()[&Segment::name(newest(disk))][8]
}

/// Builds a value that is filled with forged records for the next segments. Any client that knows the cluster and
/// member ids could build such a value. Each forged record claims that the log has durable records that the log does
/// not actually contain. The records are written at all eight alignments, so that one alignment matches the log's.
fn forgeries(bytes: usize, next_lsn: u64, newest: u64) -> Vec<u8> {
    let mut out = vec![0; 4];
    for number in 0.. {
        if out.len() + 41 > bytes {
            break;
        }
        let sequence = newest + 1 + number % 6;
        let is_next_alignment = number % 6 == 5;
        let lsn = next_lsn + 60;
        let head = RecordHeader { kind: 1, payload_bytes: 0, lsn, durable_lsn: lsn - 1, index: 0 };
        let previous = u32::from_le_bytes(*out.last_chunk().unwrap());
        record::encode(
            &mut out,
            &head,
            [&[], &[]],
            SegmentKey::new(sequence, IDENTITY, 0),
            previous,
        );
        if is_next_alignment {
            out.push(0);
        }
    }
    out
}

/// Writes [`forgeries`] in rounds, until the segment files that hold them have been reused. Restarts the log after each
/// round.
fn attack(format: u32) -> Result<(), WalError> {
    let disk = SimDisk::new();
    let options = Options { format, segment_bytes: 32 * 1024, ..options(&disk) };
    for round in 0..20 {
        let wal = Wal::open(&options, |_| Ok(()))?;
        // Each entry gets a segment of its own. Three files are reused in turn, so the small entry lands in a different
        // file each round. A purge and a vote follow each entry.
        let forged = forgeries(24_000, 1 + 12 * round, newest(&disk));
        let small = vec![b's'; 5000];
        for (index, value) in (4 * round..).zip([&forged, &forged, &forged, &small]) {
            commit(&wal, vec![Op::entry(index, Bytes::from(value.clone()), Bytes::new())]).unwrap();
            let purge = Op::purge(index.saturating_sub(1), Bytes::new());
            commit(&wal, vec![purge, Op::vote(Bytes::from_static(b"vote"))]).unwrap();
        }
    }
    Ok(())
}

/// Security regression: a client with write access could keep every member from restarting. A reused file still held
/// old values after the end of the log, and recovery mistook these values for durable records.
#[test]
fn forged_records_are_ignored() {
    let refused = attack(1);
    assert!(matches!(refused, Err(WalError::Damaged { .. })), "no forgery was right: {refused:?}");
    attack(2).unwrap();
}

/// Regression: a log without its newest file looked like a shorter log, and the member forgot what it had acknowledged.
#[test]
fn lost_newest_segment_is_refused() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 100)]).unwrap();
    wal.use_format(2);
    for index in 1..4 {
        commit(&wal, vec![entry(index, 3000)]).unwrap();
    }
    drop(wal);
    let whole = disk.durable_copy();
    let all = segments(&disk);
    assert_eq!(all.len(), 4);
    disk.delete(&all[3]);
    let refused = open(&disk).map(|_| ()).unwrap_err();
    assert!(matches!(refused, WalError::NewestMissing { .. }), "{refused}");
    assert!(refused.to_string().contains("sim:/0000000000000004.wal is missing"), "{refused}");
    // A log that has lost all segments is not mistaken for a new one either.
    all.iter().for_each(|name| disk.delete(name));
    assert!(matches!(open(&disk), Err(WalError::NewestMissing { .. })));
    // The loss is also detected if the marker is lost together with the newest segment.
    let disk = whole.durable_copy();
    disk.delete(&all[3]);
    disk.delete("0000000000000004.newest");
    let refused = open(&disk).map(|_| ()).unwrap_err();
    assert!(matches!(refused, WalError::MarkerMissing { .. }), "{refused}");
    assert!(refused.to_string().contains("sim:/0000000000000003.newest is missing"), "{refused}");
    disk.create("0000000000000003.newest").unwrap();
    assert_eq!(open(&disk).unwrap().1.next, 3, "the operator has created the marker");
    assert_eq!(open(&whole).unwrap().1.next, 4);
}

/// The new format is used from the next record on, also after a restart.
#[test]
fn format_changes_with_next_record() {
    let disk = SimDisk::new();
    let (wal, ..) = open(&disk).unwrap();
    commit(&wal, vec![entry(0, 100)]).unwrap();
    let operations = disk.operations();
    wal.use_format(2);
    wal.use_format(1);
    wal.use_format(2);
    assert_eq!(disk.operations(), operations);
    assert_eq!((newest(&disk), format_of_newest(&disk)), (1, 1));
    commit(&wal, vec![entry(1, 100)]).unwrap();
    commit(&wal, vec![entry(2, 100)]).unwrap();
    assert_eq!((newest(&disk), format_of_newest(&disk)), (2, 2));
    drop(wal);
    let (wal, model, _) = open(&disk).unwrap();
    assert_eq!(model.next, 3);
    commit(&wal, vec![entry(3, 3000), entry(4, 3000)]).unwrap();
    assert_eq!((newest(&disk), format_of_newest(&disk)), (3, 2));
}

/// On a full disk, the format changes only after the current segment, which has the old format, is full.
#[test]
fn format_change_on_full_disk() {
    let disk = SimDisk::new();
    disk.limit_bytes(Some(12 * 1024));
    let options = Options { workers: Workers::Threads, ..options(&disk) };
    let wal = Wal::open(&options, |_| Ok(())).unwrap();
    wal.use_format(2);
    commit(&wal, vec![entry(0, 100)]).unwrap();
    assert_eq!((newest(&disk), format_of_newest(&disk)), (1, 1));
    disk.limit_bytes(None);
    while wal.space_low() {
        thread::yield_now();
    }
    commit(&wal, vec![entry(1, 100)]).unwrap();
    assert_eq!((newest(&disk), format_of_newest(&disk)), (2, 2));
    drop(wal);
    assert_eq!(open(&disk).unwrap().1.next, 2);
}

/// An unknown record kind or unknown header content from a later release is not treated as a torn write. The log is
/// refused and left unchanged.
#[test]
fn newer_content_is_refused() {
    for salt in [0, SALT] {
        let mut with_record = sample(salt);
        let mut with_header = file(&sample(salt)).unwrap();
        with_record.records.last_mut().unwrap().kind = 5;
        let header = &mut with_header.1[..SEGMENT_HEADER_BYTES];
        header[3000] = 1;
        let crc = crc32c::crc32c(&header[..SEGMENT_HEADER_BYTES - 4]);
        header[SEGMENT_HEADER_BYTES - 4..].copy_from_slice(&crc.to_le_bytes());
        for (name, bytes) in [file(&with_record).unwrap(), with_header] {
            let disk = SimDisk::new();
            for name in [&name, "0000000000000003.newest", "7.tmp"] {
                disk.create(name).unwrap();
            }
            disk.tamper(&name, |content| *content = bytes);
            let before = disk.files();
            let identity = fuzz_tests::IDENTITY;
            let refused = Wal::open(&Options { identity, ..options(&disk) }, |_| Ok(())).err();
            assert!(matches!(refused, Some(WalError::NewerContent { .. })), "{refused:?}");
            assert!(disk.files() == before, "the log was changed");
        }
    }
}

/// Tests the operations of the simulated disk that the cluster simulation uses.
#[test]
fn sim_disk_copies_and_deletes_files() {
    let disk = SimDisk::new();
    let (wal, ..) = open_in(&disk, 2).unwrap();
    commit(&wal, vec![entry(0, 100)]).unwrap();
    let older = disk.durable_copy();
    commit(&wal, vec![entry(1, 50), entry(2, 3900)]).unwrap();
    assert_eq!(open(&older).unwrap().1.next, 1);
    disk.delete(&Segment::name(2));
    commit(&wal, vec![entry(3, 50)]).expect("open files are not affected");
    for loss in [Loss::Nothing, Loss::Everything] {
        let after = disk.after_crash(loss, &mut fastrand::Rng::with_seed(0));
        assert_eq!(segments(&after), [Segment::name(1)]);
    }
}
