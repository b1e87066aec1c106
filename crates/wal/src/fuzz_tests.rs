//! Tests recovery with logs that have valid checksums but arbitrary field values, and with log tails that imitate
//! records.

use std::sync::Arc;

use bytes::Bytes;
use prost::Message;

use super::record::{self, Kind, RecordHeader, SegmentKey};
use super::segment::{Checkpoint, SEGMENT_HEADER_BYTES, Segment, SegmentHeader};
use super::sim::SimDisk;
use super::{Disk, FORMAT_MAX, Identity, Options, Wal, WalError, Workers, newest_marker};
use crate::fuzz::fuzz;

pub(super) const IDENTITY: Identity = Identity { cluster_id: 1, member_id: 2 };

/// The fields of a segment, without its checksums.
#[derive(Clone, PartialEq, Message)]
pub(super) struct Words {
    #[prost(uint64, tag = "1")]
    sequence: u64,
    #[prost(uint64, tag = "2")]
    first_lsn: u64,
    #[prost(uint64, tag = "3")]
    next_index: u64,
    #[prost(uint64, tag = "4")]
    purged_next: u64,
    #[prost(bytes = "bytes", tag = "5")]
    vote: Bytes,
    #[prost(bytes = "bytes", tag = "6")]
    purged: Bytes,
    #[prost(message, repeated, tag = "7")]
    pub(super) records: Vec<RecordWords>,
    /// 0 in format 1.
    #[prost(uint64, tag = "8")]
    salt: u64,
}

#[derive(Clone, PartialEq, Message)]
pub(super) struct RecordWords {
    #[prost(uint32, tag = "1")]
    pub(super) kind: u32,
    #[prost(uint64, tag = "2")]
    lsn: u64,
    #[prost(uint64, tag = "3")]
    durable_lsn: u64,
    #[prost(uint64, tag = "4")]
    index: u64,
    #[prost(bytes = "bytes", tag = "5")]
    payload: Bytes,
}

/// Kind 6 belongs to a later release.
const KINDS: [u8; 6] = [1, 2, 3, 4, 5, 6];

/// The salt of the sample in format 2.
pub(super) const SALT: u64 = 0xfeed_beef_cafe_f00d;

pub(super) fn sample(salt: u64) -> Words {
    let kinds = [0, 1, 0, 0, 2, 0, 4, 3, 0, 0];
    let indexes = [5, 0, 6, 7, 6, 6, 0, 5, 7, 8];
    let record = |(number, (kind, index)): (usize, (u32, u64))| RecordWords {
        kind,
        lsn: 10 + number as u64,
        durable_lsn: 9 + number as u64 / 2,
        index,
        payload: Bytes::from(vec![b'p'; 3 * number]),
    };
    Words {
        sequence: 3,
        first_lsn: 10,
        next_index: 5,
        purged_next: 5,
        vote: "vote".into(),
        purged: "purged".into(),
        records: kinds.into_iter().zip(indexes).enumerate().map(record).collect(),
        salt,
    }
}

/// Encodes the segment with valid checksums.
pub(super) fn file(words: &Words) -> Option<(String, Vec<u8>)> {
    if words.vote.len() + words.purged.len() > 3000 {
        return None;
    }
    let format = if words.salt == 0 { 1 } else { FORMAT_MAX };
    let header = SegmentHeader {
        format,
        identity: IDENTITY,
        sequence: words.sequence,
        first_lsn: words.first_lsn,
        next_index: words.next_index,
        previous_crc: 0,
        salt: words.salt,
        checkpoint: Checkpoint {
            vote: words.vote.clone(),
            committed: Bytes::new(),
            purged: words.purged.clone(),
            purged_next: words.purged_next,
        },
    };
    let mut bytes = header.encode();
    let key = SegmentKey::new(words.sequence, IDENTITY, words.salt);
    let mut crc = u32::from_le_bytes(bytes[SEGMENT_HEADER_BYTES - 4..].try_into().unwrap());
    for words in &words.records {
        let head = RecordHeader {
            kind: KINDS[words.kind as usize % KINDS.len()],
            payload_bytes: words.payload.len(),
            lsn: words.lsn,
            durable_lsn: words.durable_lsn,
            index: words.index,
        };
        crc = record::encode(&mut bytes, &head, [&words.payload, &[]], key, crc);
    }
    bytes.resize(bytes.len() + 4096, 0);
    Some((Segment::name(words.sequence), bytes))
}

fn open(name: &str, bytes: Vec<u8>) -> Result<(Wal, u64), WalError> {
    let disk = SimDisk::new();
    drop(disk.create(name).unwrap());
    drop(disk.create(&newest_marker::name(Segment::parse_name(name).unwrap())).unwrap());
    disk.tamper(name, |content| *content = bytes);
    let mut options = Options::on(Arc::new(disk), IDENTITY);
    options.segment_bytes = 64 * 1024;
    options.workers = Workers::OneThread;
    let mut records = 0;
    let wal = Wal::open(&options, |_| {
        records += 1;
        Ok(())
    })?;
    Ok((wal, records))
}

#[test]
fn fuzz_log_words() {
    let samples = [0, SALT].map(|salt| sample(salt).encode_to_vec());
    for salt in [0, SALT] {
        let (name, bytes) = file(&sample(salt)).unwrap();
        // The count includes the checkpoint's purge and vote, which are replayed in addition to the records.
        assert_eq!(open(&name, bytes).unwrap().1, 12);
    }
    fuzz("log_words", "--lib fuzz_log_words", &samples, |input, _| {
        let Some((name, bytes)) = Words::decode(input).ok().and_then(|words| file(&words)) else {
            return;
        };
        // Opening either succeeds or returns an error.
        if let Ok((wal, _)) = open(&name, bytes) {
            drop(wal.read(0, u64::MAX, 1 << 20));
            drop(wal.read(5, 9, 1 << 20));
            wal.index_keeping(100);
            wal.retained_bytes();
        }
    });
}

/// The header of a record that could come after the last record of `sample`. Only the record's checksum is invalid. A
/// real client cannot know the salt, but this header uses the correct salt, to show that recovery is fast even then.
fn fake_head(payload_bytes: usize, lsn: u64, salt: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    let kind = Kind::Entry.to_byte();
    let head = RecordHeader { kind, payload_bytes: 0, lsn, durable_lsn: lsn - 1, index: lsn };
    record::encode(&mut bytes, &head, [&[], &[]], SegmentKey::new(0, IDENTITY, salt), 0);
    bytes[..4].copy_from_slice(&(payload_bytes as u32).to_le_bytes());
    bytes.truncate(record::RECORD_HEADER_BYTES);
    bytes
}

/// Regression: a client filled a segment with values that looked like headers of long records. When the file was
/// reused, these fake headers lay after the end of the log, and recovery read each claimed record to its end. With a
/// segment of 64 MiB, starting took hours.
#[test]
#[ignore = "slow"]
fn fake_long_records_are_skipped_quickly() {
    const TAIL_BYTES: usize = 8 << 20;
    for salt in [0, SALT] {
        let (name, mut bytes) = file(&sample(salt)).unwrap();
        let mut lsn = 0;
        while bytes.len() < TAIL_BYTES {
            lsn += 1;
            let payload_bytes = TAIL_BYTES - bytes.len();
            bytes.extend(fake_head(payload_bytes, 20 + lsn % 100, salt));
        }
        bytes.resize(bytes.len() + 64, 0);
        let started = quorate_tasks::clock::now();
        let (_wal, records) = open(&name, bytes).unwrap();
        eprintln!("{lsn} headers in {:?}", started.elapsed());
        assert_eq!(records, 12);
        assert!(started.elapsed() < std::time::Duration::from_secs(60));
    }
}

/// If a damaged record is followed by a long valid record, recovery finds the valid record, whatever its offset.
#[test]
#[ignore = "slow"]
fn long_record_after_damage_is_found() {
    for padding in 0..600 {
        let mut words = sample(if padding % 2 == 0 { 0 } else { SALT });
        let long = |lsn, durable_lsn, length: usize| RecordWords {
            kind: 1,
            lsn,
            durable_lsn,
            index: 0,
            payload: Bytes::from(vec![b'l'; length]),
        };
        words.records.push(long(20, 19, 8 * padding));
        words.records.push(long(21, 20, 9000 + padding));
        let (name, mut bytes) = file(&words).unwrap();
        let damaged = bytes.len() - 4096 - record::record_bytes(9000 + padding) - 40;
        bytes[damaged] ^= 1;
        let refused = open(&name, bytes).err();
        assert!(matches!(refused, Some(WalError::Damaged { .. })), "{padding}: {refused:?}");
    }
}
