//! Reads the write-ahead log of a stopped or crashed etcd.
//!
//! ```text
//! <sequence>-<first index>.wal       64 MiB each, the last one filled with zeros
//! length (8 bytes), record, padding  the highest byte of the length has the size of the padding
//! record {type 1, crc 2, data 3}     the checksum includes all previous records
//! ```
//! A record that was truncated by a crash ends the log. Any other invalid record is reported as damage. As in etcd,
//! files whose names do not have the form above are ignored.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Record types.
const METADATA: u64 = 1;
const ENTRY: u64 = 2;
const STATE: u64 = 3;
const CHECKSUM: u64 = 4;
const SNAPSHOT: u64 = 5;

/// The unit in which disks write: after a crash, a sector is either fully written or not at all.
const SECTOR_BYTES: usize = 512;

/// The maximum size of a record; etcd's are shorter.
const RECORD_BYTES_MAX: u64 = 1 << 30;

/// The reason why a log cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    /// A file or directory cannot be read.
    #[error("{path}: {source}")]
    Io {
        /// The file or directory.
        path: PathBuf,
        /// The reason.
        source: io::Error,
    },
    /// There is no log.
    #[error("{0} contains no write-ahead log of etcd")]
    Absent(PathBuf),
    /// A record is damaged.
    #[error("{path} is damaged at byte {at}")]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The offset of the record.
        at: usize,
    },
    /// An entry is missing between others.
    #[error("the log has a gap: entry {0} is missing")]
    Gap(u64),
}

/// An entry of the raft log.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Entry {
    /// 0 for requests, 1 and 2 for membership changes.
    pub kind: u64,
    /// The term.
    pub term: u64,
    /// The index.
    pub index: u64,
    /// The request; empty in the first entry of a new leader.
    pub data: Vec<u8>,
}

/// The log of a member.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The member id.
    pub member: u64,
    /// The cluster id.
    pub cluster: u64,
    /// The term and index of the last entry.
    pub last: (u64, u64),
    /// The entries after the index `applied` that was passed to `Log::read`.
    entries: Vec<Entry>,
    /// The term and index of each snapshot, in the order of the log.
    snapshots: Vec<(u64, u64)>,
    /// The last known commit index.
    committed: u64,
}

impl Log {
    /// Reads the log in the directory `dir`. Keeps the entries after `applied`.
    ///
    /// # Errors
    /// If there is no log, or it is damaged.
    pub fn read(dir: &Path, applied: u64) -> Result<Log, LogError> {
        let failed = |path: &Path| {
            let path = path.to_owned();
            move |source| LogError::Io { path, source }
        };
        let mut paths = Vec::new();
        for entry in fs::read_dir(dir).map_err(failed(dir))? {
            paths.push(entry.map_err(failed(dir))?.path());
        }
        paths.retain(|path| is_segment(path));
        paths.sort();
        let mut log = Log::default();
        let mut sum = None;
        for (number, path) in paths.iter().enumerate() {
            let mut bytes = Vec::new();
            let read = File::open(path).and_then(|mut file| file.read_to_end(&mut bytes));
            read.map_err(failed(path))?;
            let is_last = number + 1 == paths.len();
            let read = log.read_file(&bytes, applied, &mut sum, is_last);
            read.map_err(|at| LogError::Damaged { path: path.clone(), at })?;
        }
        if log.member == 0 {
            return Err(LogError::Absent(dir.to_owned()));
        }
        Ok(log)
    }

    /// The term and index of the newest committed snapshot; zeros if there is none. The database already reflects this
    /// snapshot, unless etcd was killed while installing the snapshot.
    pub fn snapshot(&self) -> (u64, u64) {
        let mut committed = self.snapshots.iter().rev().filter(|(_, at)| *at <= self.committed);
        committed.next().copied().unwrap_or_default()
    }

    /// The entries after `applied`. `applied` must not be lower than the value that was passed to [`Log::read`].
    ///
    /// # Errors
    /// If an entry is missing.
    pub fn into_entries(self, applied: u64) -> Result<Vec<Entry>, LogError> {
        let mut entries = self.entries;
        entries.retain(|entry| entry.index > applied);
        let expected = applied + 1..;
        match expected.zip(&entries).find(|(index, entry)| entry.index != *index) {
            Some((missing, _)) => Err(LogError::Gap(missing)),
            None => Ok(entries),
        }
    }

    /// Reads a segment. On failure, returns the offset of the damage.
    fn read_file(
        &mut self,
        bytes: &[u8],
        applied: u64,
        sum: &mut Option<u32>,
        is_last: bool,
    ) -> Result<(), usize> {
        let mut at = 0;
        while let Some(head) = bytes.get(at..).and_then(|rest| rest.first_chunk::<8>()) {
            let head = u64::from_le_bytes(*head);
            if head == 0 {
                break;
            }
            let len = head & ((1 << 56) - 1);
            let padding = (head >> 56) & 7;
            let from = at + 8;
            let end = from + usize::try_from(len.min(RECORD_BYTES_MAX)).unwrap_or(usize::MAX / 2);
            let record = bytes.get(from..end).filter(|_| len <= RECORD_BYTES_MAX);
            if record.and_then(|record| self.take(record, applied, sum)).is_none() {
                let rest = record.unwrap_or_else(|| bytes.get(from..).unwrap_or_default());
                return if is_last && is_truncated(rest, from) { Ok(()) } else { Err(at) };
            }
            at = end + padding as usize;
        }
        Ok(())
    }

    /// Adds a record. `None` if it is malformed.
    fn take(&mut self, record: &[u8], applied: u64, sum: &mut Option<u32>) -> Option<()> {
        let mut fields = Fields(record);
        let mut kind = 0;
        let mut crc = 0;
        let mut data = &[][..];
        while let Some(field) = fields.next()? {
            match field {
                (1, Value::Number(number)) => kind = number,
                (2, Value::Number(number)) => crc = u32::try_from(number).ok()?,
                (3, Value::Bytes(bytes)) => data = bytes,
                _ => {}
            }
        }
        if kind == CHECKSUM {
            // The first checksum record is accepted with any value. The checksum covers all earlier records, and those
            // may be in segments that etcd has deleted.
            let is_next = sum.is_none_or(|sum| sum == crc);
            *sum = Some(crc);
            return is_next.then_some(());
        }
        let running = crc32c::crc32c_append((*sum)?, data);
        *sum = Some(running);
        if running != crc {
            return None;
        }
        match kind {
            METADATA => {
                let mut fields = Fields(data);
                while let Some(field) = fields.next()? {
                    match field {
                        (1, Value::Number(member)) => self.member = member,
                        (2, Value::Number(cluster)) => self.cluster = cluster,
                        _ => {}
                    }
                }
            }
            ENTRY => self.add(entry(data)?, applied),
            STATE => self.committed = committed(data)?,
            SNAPSHOT => {
                let at = snapshot_position(data)?;
                self.last = self.last.max(at);
                self.snapshots.push(at);
            }
            _ => {}
        }
        Some(())
    }

    /// Adds an entry. It replaces all entries that were added before with the same or a higher index.
    fn add(&mut self, entry: Entry, applied: u64) {
        self.last = (entry.term, entry.index);
        self.entries.retain(|before| before.index < entry.index);
        if entry.index > applied {
            self.entries.push(entry);
        }
    }
}

/// Whether `path` has the name of a segment.
pub fn is_segment(path: &Path) -> bool {
    let name = path.file_name().and_then(OsStr::to_str).and_then(|name| name.strip_suffix(".wal"));
    let is_number =
        |text: &str| text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
    name.and_then(|name| name.split_once('-'))
        .is_some_and(|(sequence, first)| is_number(sequence) && is_number(first))
}

/// Whether the record may be the result of a torn write. A torn record is incomplete, and its unwritten sectors contain
/// only zeros.
fn is_truncated(record: &[u8], at: usize) -> bool {
    let until_sector = (SECTOR_BYTES - at % SECTOR_BYTES).min(record.len());
    let (first, rest) = record.split_at(until_sector);
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES));
    record.is_empty() || sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}

fn entry(data: &[u8]) -> Option<Entry> {
    let mut fields = Fields(data);
    let mut entry = Entry::default();
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Number(kind)) => entry.kind = kind,
            (2, Value::Number(term)) => entry.term = term,
            (3, Value::Number(index)) => entry.index = index,
            (4, Value::Bytes(bytes)) => entry.data = bytes.to_vec(),
            _ => {}
        }
    }
    Some(entry)
}

/// The commit index in raft's HardState.
fn committed(data: &[u8]) -> Option<u64> {
    let mut fields = Fields(data);
    let mut committed = 0;
    while let Some(field) = fields.next()? {
        if let (3, Value::Number(index)) = field {
            committed = index;
        }
    }
    Some(committed)
}

/// The term and index of a snapshot record.
fn snapshot_position(data: &[u8]) -> Option<(u64, u64)> {
    let mut fields = Fields(data);
    let mut at = (0, 0);
    while let Some(field) = fields.next()? {
        match field {
            (1, Value::Number(index)) => at.1 = index,
            (2, Value::Number(term)) => at.0 = term,
            _ => {}
        }
    }
    Some(at)
}

/// Decodes the fields of a protobuf message.
struct Fields<'a>(&'a [u8]);

enum Value<'a> {
    Number(u64),
    Bytes(&'a [u8]),
}

impl<'a> Fields<'a> {
    /// The next field with its number. `Some(None)` at the end, `None` if the message is malformed.
    #[expect(clippy::option_option, reason = "the end is not an error")]
    fn next(&mut self) -> Option<Option<(u64, Value<'a>)>> {
        if self.0.is_empty() {
            return Some(None);
        }
        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => Value::Number(self.varint()?),
            2 => {
                let len = usize::try_from(self.varint()?).ok()?;
                let (bytes, rest) = self.0.split_at_checked(len)?;
                self.0 = rest;
                Value::Bytes(bytes)
            }
            _ => return None,
        };
        Some(Some((tag >> 3, value)))
    }

    fn varint(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = self.0.split_first()?;
            self.0 = rest;
            number |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes records like etcd.
    struct Writer {
        bytes: Vec<u8>,
        sum: u32,
    }

    impl Writer {
        fn record(&mut self, kind: u8, data: &[u8]) {
            if kind != CHECKSUM as u8 {
                self.sum = crc32c::crc32c_append(self.sum, data);
            }
            let mut record = vec![8, kind, 16];
            varint(&mut record, u64::from(self.sum));
            if !data.is_empty() {
                record.push(26);
                varint(&mut record, data.len() as u64);
                record.extend_from_slice(data);
            }
            let padding = (8 - record.len() % 8) % 8;
            let flag = if padding > 0 { 0x80 | padding as u64 } else { 0 };
            self.bytes.extend_from_slice(&(record.len() as u64 | flag << 56).to_le_bytes());
            self.bytes.extend_from_slice(&record);
            self.bytes.resize(self.bytes.len() + padding, 0);
        }

        fn entry(&mut self, term: u8, index: u8, data: &[u8]) {
            let mut entry = vec![8, 0, 16, term, 24, index, 34];
            varint(&mut entry, data.len() as u64);
            entry.extend_from_slice(data);
            self.record(ENTRY as u8, &entry);
        }
    }

    fn varint(out: &mut Vec<u8>, mut number: u64) {
        while number >= 0x80 {
            out.push(number as u8 | 0x80);
            number >>= 7;
        }
        out.push(number as u8);
    }

    fn written() -> Writer {
        let mut writer = Writer { bytes: Vec::new(), sum: 0 };
        writer.record(CHECKSUM as u8, &[]);
        writer.record(METADATA as u8, &[8, 7, 16, 9]);
        writer.record(SNAPSHOT as u8, &[]);
        writer.entry(1, 1, b"one");
        writer.entry(1, 2, b"two");
        writer.entry(1, 3, b"lost");
        writer.entry(2, 3, &[5; 1000]);
        writer
    }

    fn read(bytes: &[u8], applied: u64) -> Result<Log, usize> {
        let mut log = Log::default();
        log.read_file(bytes, applied, &mut None, true).map(|()| log)
    }

    #[test]
    fn later_entry_replaces_earlier_ones() {
        let mut bytes = written().bytes;
        bytes.resize(bytes.len() + 5000, 0);
        let log = read(&bytes, 1).unwrap();
        assert_eq!((log.member, log.cluster, log.last), (7, 9, (2, 3)));
        let kept: Vec<(u64, u64, usize)> =
            log.entries.iter().map(|it| (it.term, it.index, it.data.len())).collect();
        assert_eq!(kept, [(1, 2, 3), (2, 3, 1000)]);
    }

    /// etcd logs a received snapshot before it replaces the database.
    #[test]
    fn last_committed_snapshot_is_found_and_gaps_are_refused() {
        let mut writer = written();
        writer.record(SNAPSHOT as u8, &[8, 9, 16, 2]);
        assert_eq!(read(&writer.bytes, 0).unwrap().snapshot(), (0, 0), "it is not committed");
        writer.record(STATE as u8, &[8, 2, 24, 9]);
        writer.entry(2, 10, b"ten");
        writer.record(SNAPSHOT as u8, &[8, 10, 16, 2]);
        let log = read(&writer.bytes, 2).unwrap();
        assert_eq!((log.snapshot(), log.last), ((2, 9), (2, 10)));
        let indexes = |applied| {
            let entries = read(&writer.bytes, applied).unwrap().into_entries(applied);
            entries.map(|entries| entries.iter().map(|it| it.index).collect::<Vec<_>>())
        };
        assert_eq!(indexes(9).unwrap(), [10]);
        assert!(indexes(10).unwrap().is_empty());
        assert!(matches!(indexes(2), Err(LogError::Gap(4))));
        assert!(matches!(indexes(8), Err(LogError::Gap(9))));
    }

    #[test]
    fn segments_are_recognized_by_name() {
        let names = ["0000000000000001-000000000000a1f3.wal", "quorate.wal", "0.tmp", "1-2.wal"];
        let found = names.map(|name| is_segment(&Path::new("/wal").join(name)));
        assert_eq!(found, [true, false, false, false]);
    }

    #[test]
    fn truncated_record_ends_the_log_and_damage_is_refused() {
        let whole = written().bytes;
        let mut torn = whole.clone();
        let cut = torn.len() - 700;
        torn[cut..].fill(0);
        assert_eq!(read(&torn, 0).unwrap().last, (1, 3));
        for at in 0..whole.len() - 1100 {
            let mut damaged = whole.clone();
            damaged[at] ^= 1;
            // Only changes to the padding and its length go undetected.
            if let Ok(log) = read(&damaged, 0) {
                assert!(log.last <= (2, 3), "byte {at}: {log:?}");
            }
        }
    }
}
