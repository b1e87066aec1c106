//! Reads snapshot files, for `snapshot status` and `snapshot hashkv`.
//!
//! The results are those of etcdutl. `hashkv` computes the same checksum as `endpoint hashkv`, so equal checksums prove
//! that a file contains the data of a member.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::io::Write;
use std::path::Path;

use prost::Message;
use quorate_etcd_files::packed::DatabaseFile;
use quorate_etcd_files::read::{BoltError, Reader, Source};
use quorate_proto::mvccpb::KeyValue;
use sha2::{Digest, Sha256};

use crate::error::{Error, at};
use crate::go;
use crate::print::{Format, table, unsupported};
use crate::terminal::paint::counted;

/// Size of the checksum at the end, in bytes.
pub(crate) const SUM_BYTES: usize = 32;

/// Bytes of a file that are read at a time.
pub(crate) const PIECE_BYTES: usize = 1 << 20;

/// The result of `status`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Status {
    pub(crate) hash: u32,
    /// The revision of the last change.
    pub(crate) revision: i64,
    /// The revision of the store. It is higher than `revision` if a compaction has removed the record of the last
    /// change.
    pub(crate) store_revision: i64,
    /// Number of keys.
    pub(crate) keys: usize,
    /// The other APIs, such as Redis, whose data the file contains. etcd ignores this data. The keys of these APIs are
    /// not counted, because one key may consist of several records.
    pub(crate) others: BTreeSet<&'static str>,
    pub(crate) bytes: u64,
    pub(crate) version: String,
}

impl Status {
    /// The number of keys, and the other data.
    pub(crate) fn contents(&self) -> String {
        let others = self.other_data().map(|data| format!(", {data}")).unwrap_or_default();
        counted(self.keys, "key") + &others
    }

    /// The data that is not counted in `keys`, if there is any.
    fn other_data(&self) -> Option<String> {
        let others: Vec<&str> = self.others.iter().copied().collect();
        let (last, first) = others.split_last()?;
        let first =
            if first.is_empty() { String::new() } else { format!("{} and ", first.join(", ")) };
        Some(format!("data of clients of {first}{last}"))
    }
}

/// The result of `hashkv`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Hash {
    hash: u32,
    revision: i64,
    compact_revision: i64,
}

/// Opens a snapshot without verifying its checksum. Errors include the path.
pub(crate) fn open(path: &Path) -> Result<Reader<DatabaseFile>, Error> {
    Reader::new(DatabaseFile::open(path).map_err(at(path))?).map_err(|error| damaged(path, &error))
}

pub(crate) fn damaged(path: &Path, error: &BoltError) -> Error {
    Error::General(format!("{}: {error}", path.display()))
}

/// Opens a snapshot and verifies its checksum. A plain copy of etcd's database has no checksum, and is accepted without
/// verification.
fn open_verified(path: &Path) -> Result<Reader<DatabaseFile>, Error> {
    let file = DatabaseFile::open(path).map_err(at(path))?;
    let bytes = file.bytes()?;
    // The database consists of whole pages, so any remainder must be the checksum.
    match bytes % 512 {
        0 => eprintln!("{} has no checksum, so damage may go unnoticed.", path.display()),
        rest if rest == SUM_BYTES as u64 => {
            let mut sum = Sha256::new();
            let mut piece = vec![0; PIECE_BYTES];
            for at in (0..bytes - rest).step_by(PIECE_BYTES) {
                piece.truncate(usize::try_from(bytes - rest - at).unwrap_or(PIECE_BYTES));
                file.read_at(at, &mut piece)?;
                sum.update(&piece);
            }
            let mut expected = [0; SUM_BYTES];
            file.read_at(bytes - rest, &mut expected)?;
            if sum.finalize().as_slice() != expected {
                let text = "the file is damaged: its checksum does not match";
                return Err(Error::General(format!("{}: {text}", path.display())));
            }
        }
        _ => return Err(Error::General(format!("{}: the file is incomplete", path.display()))),
    }
    Reader::new(file).map_err(|error| damaged(path, &error))
}

/// Verifies and reads a whole snapshot.
pub(crate) fn read_status(path: &Path) -> Result<Status, Error> {
    status_of(&open_verified(path)?).map_err(|error| damaged(path, &error))
}

/// Describes the data of Quorate's other APIs in a file, if it has any.
pub(crate) fn other_data(path: &Path) -> Result<Option<String>, Error> {
    let mut status = Status::default();
    let read = open(path)?.read(&|bucket| bucket == b"quorate", &mut |_, key, _| {
        status.others.extend(owner(key));
        Ok::<_, BoltError>(())
    });
    read.map_err(|error| damaged(path, &error))?;
    Ok(status.other_data())
}

/// The same as [`Status::store_revision`], but without a check of the file, or memory for its keys.
pub(crate) fn store_revision(path: &Path) -> Result<i64, Error> {
    let mut revision = 1;
    let is_wanted = |bucket: &[u8]| bucket == b"key" || bucket == b"meta";
    let read = open(path)?.read(&is_wanted, &mut |bucket, key, value| {
        let found = match bucket {
            b"key" => revision_of(key),
            _ => revision_of(value).filter(|_| key == b"scheduledCompactRev"),
        };
        revision = revision.max(found.unwrap_or(0));
        Ok::<_, BoltError>(())
    });
    read.map_err(|error| damaged(path, &error))?;
    Ok(revision)
}

/// Runs `snapshot status`.
pub(crate) fn status(path: &Path, format: Format, out: &mut dyn Write) -> Result<(), Error> {
    let status = read_status(path)?;
    if let Some(data) = status.other_data() {
        // Print this to stderr, because stdout must match etcdutl's output.
        eprintln!("The file also contains {data}.");
    }
    let Status { hash, revision, keys, bytes, version, .. } = status;
    let size = go::format_bytes(bytes);
    let row = [format!("{hash:x}"), revision.to_string(), keys.to_string(), size, version.clone()];
    match format {
        Format::Simple => writeln!(out, "{}", row.join(", "))?,
        Format::Table => {
            let columns = ["HASH", "REVISION", "TOTAL KEYS", "TOTAL SIZE", "VERSION"];
            out.write_all(table(&columns, vec![row.to_vec()]).as_bytes())?;
        }
        Format::Json => writeln!(
            out,
            r#"{{"hash":{hash},"revision":{revision},"totalKey":{keys},"totalSize":{bytes},"version":"{version}"}}"#
        )?,
        Format::Fields => {
            writeln!(out, "\"Hash\" : {hash}\n\"Revision\" : {revision}\n\"Keys\" : {keys}")?;
            writeln!(out, "\"Size\" : {bytes}\n\"Version\" : {version}")?;
        }
        Format::Protobuf => return Err(unsupported("protobuf")),
    }
    Ok(())
}

/// Runs `snapshot hashkv`, up to `revision` unless that is 0.
pub(crate) fn hashkv(
    path: &Path,
    revision: i64,
    format: Format,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let hash = hash_of(&open_verified(path)?, revision).map_err(|error| damaged(path, &error))?;
    let Hash { hash, revision, compact_revision } = hash;
    let row = [hash.to_string(), revision.to_string(), compact_revision.to_string()];
    match format {
        Format::Simple => writeln!(out, "{}", row.join(", "))?,
        Format::Table => {
            let columns = ["HASH", "HASH REVISION", "COMPACT REVISION"];
            out.write_all(table(&columns, vec![row.to_vec()]).as_bytes())?;
        }
        Format::Json => writeln!(
            out,
            r#"{{"hash":{hash},"hashRevision":{revision},"compactRevision":{compact_revision}}}"#
        )?,
        Format::Fields => {
            writeln!(out, "\"Hash\" : {hash}\n\"Hash revision\" : {revision}")?;
            writeln!(out, "\"Compact revision\" : {compact_revision}")?;
        }
        Format::Protobuf => return Err(unsupported("protobuf")),
    }
    Ok(())
}

/// Reads the whole file.
fn status_of<S: Source>(file: &Reader<S>) -> Result<Status, BoltError> {
    let mut status = Status { bytes: file.bytes(), ..Status::default() };
    let mut keys = HashSet::new();
    for name in file.buckets()? {
        status.hash = crc32c::crc32c_append(status.hash, &name);
        file.read(&|bucket| bucket == name, &mut |bucket, key, value| {
            status.hash = crc32c::crc32c_append(status.hash, key);
            status.hash = crc32c::crc32c_append(status.hash, value);
            match bucket {
                b"key" => {
                    status.revision = revision_of(key).unwrap_or(status.revision);
                    let pair = KeyValue::decode(value).unwrap_or_default();
                    if is_tombstone(key) {
                        keys.remove(&pair.key[..]);
                    } else {
                        keys.insert(pair.key.to_vec());
                    }
                }
                b"quorate" => status.others.extend(owner(key)),
                b"meta" if key == b"scheduledCompactRev" => {
                    status.store_revision = revision_of(value).unwrap_or_default();
                }
                b"meta" if key == b"storageVersion" => {
                    status.version = String::from_utf8(value.to_vec()).unwrap_or_default();
                }
                _ => {}
            }
            Ok::<_, BoltError>(())
        })?;
    }
    status.keys = keys.len();
    // An empty store has revision 1.
    status.store_revision = status.store_revision.max(status.revision).max(1);
    Ok(status)
}

/// The API that the record with this key belongs to; see docs/disk-format.md. Records that belong to no API, such as
/// `level`, have keys of a different length.
fn owner(key: &[u8]) -> Option<&'static str> {
    let [prefix, _slot_and_sub @ ..]: &[u8; 13] = key.try_into().ok()?;
    match prefix {
        b'd' => Some("DynamoDB"),
        b'k' => Some("Redis"),
        b'l' => Some("ZooKeeper"),
        _ => None,
    }
}

fn hash_of<S: Source>(file: &Reader<S>, revision: i64) -> Result<Hash, BoltError> {
    let mut requested = -1;
    let mut last = 1;
    file.read(&|bucket| bucket == b"meta", &mut |_, key, value| {
        if key == b"scheduledCompactRev" {
            requested = revision_of(value).unwrap_or(-1);
        }
        Ok::<_, BoltError>(())
    })?;
    let is_history = |bucket: &[u8]| bucket == b"key";
    file.read(&is_history, &mut |_, key, _| {
        last = last.max(revision_of(key).unwrap_or_default());
        Ok::<_, BoltError>(())
    })?;
    let revision = if revision == 0 { last.max(requested) } else { revision };
    // As in etcd, the hash includes a record from before the compaction only if the record is live at `revision`, which
    // means that it holds its key's value then. If no record at all is live at `revision`, the records that were live
    // at the compaction are included instead.
    let mut live = live_at(file, revision)?;
    if live.is_empty() {
        live = live_at(file, requested)?;
    }
    let mut hash = crc32c::crc32c(b"key");
    file.read(&is_history, &mut |_, key, value| {
        let at = revision_of(key).unwrap_or_default();
        if at <= revision && (at > requested || live.contains(key)) {
            hash = crc32c::crc32c_append(crc32c::crc32c_append(hash, key), value);
        }
        Ok::<_, BoltError>(())
    })?;
    Ok(Hash { hash, revision, compact_revision: requested })
}

/// The newest records of all keys that existed at `revision`.
fn live_at<S: Source>(file: &Reader<S>, revision: i64) -> Result<HashSet<Vec<u8>>, BoltError> {
    let mut newest: HashMap<Vec<u8>, Vec<u8>> = HashMap::new();
    file.read(&|bucket| bucket == b"key", &mut |_, key, value| {
        if revision_of(key).is_some_and(|at| at <= revision) {
            let name = KeyValue::decode(value).unwrap_or_default().key.to_vec();
            if is_tombstone(key) {
                newest.remove(&name);
            } else {
                newest.insert(name, key.to_vec());
            }
        }
        Ok::<_, BoltError>(())
    })?;
    Ok(newest.into_values().collect())
}

fn is_tombstone(key: &[u8]) -> bool {
    key.len() == 18
}

/// The revision at the start of a key in the history.
fn revision_of(key: &[u8]) -> Option<i64> {
    key.first_chunk::<8>().map(|main| i64::from_be_bytes(*main))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use quorate_etcd_files::Pair;
    use quorate_etcd_files::write::whole;

    fn record(main: i64, key: &str, is_tombstone: bool) -> Pair {
        let mut at = [&main.to_be_bytes()[..], b"_", &[0; 8]].concat();
        at.extend(is_tombstone.then_some(b't'));
        let pair = KeyValue { key: key.to_owned().into_bytes().into(), ..KeyValue::default() };
        (at, pair.encode_to_vec())
    }

    fn hash_after(compaction: &[(&str, i64)], history: &[Pair]) -> Hash {
        let pair =
            |(name, main): &(&str, i64)| (name.as_bytes().to_vec(), record(*main, "", false).0);
        let meta: Vec<Pair> = compaction.iter().map(pair).collect();
        let file = whole(&[("meta", meta)], &[("key", history)]);
        hash_of(&Reader::new(&file[..]).unwrap(), 0).unwrap()
    }

    #[test]
    fn data_of_other_clients_is_named() {
        let of = |keys: &[&[u8]]| {
            let records: Vec<Pair> = keys.iter().map(|key| (key.to_vec(), vec![1])).collect();
            let file = whole(&[("quorate", records)], &[]);
            status_of(&Reader::new(&file[..]).unwrap()).unwrap().other_data()
        };
        let (table, key, node) = (b"d00000000....", b"k00000000....", b"l00000000....");
        // Every snapshot has these records, so they do not count as data.
        assert_eq!(of(&[b"level", b"mredis"]), None);
        assert_eq!(of(&[key, b"level"]).unwrap(), "data of clients of Redis");
        let all = "data of clients of DynamoDB, Redis and ZooKeeper";
        assert_eq!(of(&[table, key, node, b"level"]).unwrap(), all);
    }

    #[test]
    fn compacted_revisions_are_not_counted() {
        let history = [
            record(2, "a", false),
            record(3, "b", false),
            record(4, "a", false),
            record(5, "b", true),
        ];
        let cut_short = hash_after(&[("scheduledCompactRev", 5)], &history);
        let done = [("finishedCompactRev", 5), ("scheduledCompactRev", 5)];
        assert_eq!(cut_short, hash_after(&done, &history[2..]));
        assert_ne!(cut_short.hash, hash_after(&[], &history).hash);
    }

    #[test]
    fn deleted_keys_are_not_counted() {
        let history = [record(2, "a", false), record(3, "b", false), record(4, "a", true)];
        let file = whole(&[("meta", Vec::new())], &[("key", &history)]);
        let status = status_of(&Reader::new(&file[..]).unwrap()).unwrap();
        assert_eq!((status.revision, status.keys, status.bytes), (4, 1, file.len() as u64));
    }

    /// Regression: truncated and damaged files were accepted, because the checksum was not read.
    #[test]
    fn damaged_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("s.db");
        let read = |file: &[u8]| {
            fs::write(&path, file).unwrap();
            read_status(&path).map(|status| status.revision).map_err(|error| error.to_string())
        };
        let data = whole(&[("meta", Vec::new())], &[("key", &[record(2, "a", false)])]);
        let file = [&data[..], &Sha256::digest(&data)].concat();
        assert_eq!(read(&file), Ok(2));
        assert_eq!(read(&data), Ok(2), "a copy of etcd's database");
        let mut damaged = file.clone();
        // The last byte of the last page is unused, so only the checksum can detect this change.
        damaged[data.len() - 1] ^= 1;
        assert!(read(&damaged).unwrap_err().contains("checksum"));
        assert!(read(&file[..file.len() - 1]).unwrap_err().contains("incomplete"));
    }

    #[test]
    fn compactions_count_towards_the_revision_of_the_store() {
        let meta = vec![(b"scheduledCompactRev".to_vec(), record(9, "", false).0)];
        let file = whole(&[("meta", meta)], &[("key", &[record(4, "a", false)])]);
        let status = status_of(&Reader::new(&file[..]).unwrap()).unwrap();
        assert_eq!((status.revision, status.store_revision), (4, 9));
    }
}
