//! The layout of the storage: the keys of records and of everything else.
//!
//! ```text
//! r <main: 8 bytes BE> <sub: 4 bytes BE>  →  <kind: 1 byte> <encoded mvccpb.KeyValue>, see `records`
//! v <main> <sub>                          →  the same for a long value, in a value file
//! mauth/ <bucket> / <key>                 →  a pair of etcd's buckets of users and roles, see `auth`
//! mcluster                                →  encoded quorate.command.Cluster; missing at feature level 0
//! mcompact                                →  requested, finished        (i64 BE each)
//! mcopy/ <n: 8 bytes BE>                  →  a chunk of the events of the next revision, see `copy/staged.rs`
//! mdynamodb                               →  metadata of DynamoDB tables, see `models/store.rs`
//! mleader/ <index: 8 bytes BE>            →  term, leader (8 BE each), see `leaderships`
//! mlease/ <id: 8 bytes BE>                →  granted TTL in seconds, expiry time in ms (8 BE each)
//! mformat                                 →  the number of this layout  (1 byte)
//! mmember/ <id: 8 bytes BE>               →  encoded quorate.command.PublishMember
//! mmembership                             →  raft's membership, opaque to the state
//! mmessage/ <revision: 8 BE>              →  the message of a revision, see `stamps/messages.rs`
//! mpartial                                →  nothing; exists while an entry is partly stored, see `kv/partial.rs`
//! mposition                               →  index, term, leader, clock, revision; from level 7 the digest (u64 BE each)
//! mqueue/ <key>                           →  the calls that wait with an entry (8 BE each), see `queue_calls`
//! mredis                                  →  metadata of Redis keys
//! mrenew/ <index: 8 BE> <n: 4 BE>         →  clock, ids of renewed leases (8 BE each), see `lease/renewals.rs`
//! mrequest/ <index: 8 BE> <n: 4 BE>       →  responses to requests with an id, see `requests/table.rs`
//! mretention                              →  encoded quorate.command.StoredRetention
//! mstamp/ <revision / 128: 8 BE>          →  times and authors of revisions, see `stamps/block.rs`
//! mzookeeper                              →  metadata of ZooKeeper's tree
//! k <slot: 8 bytes BE> <sub: 4 bytes BE>  →  <kind: 1 byte> <a Redis key, or a part of a large one>
//! d <slot> <sub>, l <slot> <sub>          →  a record of the DynamoDB tables or the ZooKeeper tree
//! ```
//! Records are in revision order, so that history can be read with one scan. All changes of a log entry are committed
//! in one batch together with `mposition`, except for the records of large deletions.

use std::io;

use bytes::Bytes;
use quorate_data_model::{Digest, Slot};

use super::models::kind::ModelKind;
use super::revision::{Position, Revision};
use quorate_storage::{StorageError, VALUE_PREFIX};

/// A key and its value in the storage.
pub(crate) type StoredPair = (Bytes, Bytes);

/// The number of the layout that this release reads and writes.
pub(super) const FORMAT_NUMBER: u8 = 1;
pub(super) const FORMAT: &[u8] = b"mformat";
pub(super) const POSITION: &[u8] = b"mposition";
pub(super) const PARTIAL: &[u8] = b"mpartial";
pub(super) const MEMBERSHIP: &[u8] = b"mmembership";
pub(super) const COMPACT: &[u8] = b"mcompact";
pub(super) const CLUSTER: &[u8] = b"mcluster";
pub(super) const RETENTION: &[u8] = b"mretention";
pub(super) const QUEUE_PREFIX: &[u8] = b"mqueue/";
pub(super) const QUEUE_END: &[u8] = b"mqueue0";
const AUTH_PREFIX: &[u8] = b"mauth/";
const AUTH_END: &[u8] = b"mauth0";
const LEADER_PREFIX: &[u8] = b"mleader/";
const LEADER_END: &[u8] = b"mleader0";
const LEASE_PREFIX: &[u8] = b"mlease/";
const LEASE_END: &[u8] = b"mlease0";
const MEMBER_PREFIX: &[u8] = b"mmember/";
const MEMBER_END: &[u8] = b"mmember0";

const MESSAGE_PREFIX: &[u8] = b"mmessage/";
const MESSAGE_END: &[u8] = b"mmessage0";
const RENEWALS_PREFIX: &[u8] = b"mrenew/";
const RENEWALS_END: &[u8] = b"mrenew0";
const REQUESTS_PREFIX: &[u8] = b"mrequest/";
const REQUESTS_END: &[u8] = b"mrequest0";
const STAGED_PREFIX: &[u8] = b"mcopy/";
const STAGED_END: &[u8] = b"mcopy0";
const STAMPS_PREFIX: &[u8] = b"mstamp/";
const STAMPS_END: &[u8] = b"mstamp0";

/// The first byte of a record's key.
pub(super) const RECORD_PREFIX: u8 = b'r';
/// The first key after the records.
pub(super) const RECORDS_END: &[u8] = b"s";
/// The key prefixes of the records of all data models other than etcd keys.
const MODEL_PREFIXES: &[u8] = &quorate_storage::APPEND_ONLY_PREFIXES;
/// The length of a record's key.
pub(super) const RECORD_KEY_BYTES: usize = 13;

/// The storage key of the record at `revision`.
pub(super) fn record_key(revision: Revision) -> [u8; RECORD_KEY_BYTES] {
    let mut key = [RECORD_PREFIX; RECORD_KEY_BYTES];
    key[1..9].copy_from_slice(&revision.main.to_be_bytes());
    key[9..].copy_from_slice(&revision.sub.to_be_bytes());
    key
}

/// Whether `key` belongs to a record of etcd's keys.
pub(super) fn is_record(key: &[u8]) -> bool {
    key.first() == Some(&RECORD_PREFIX)
}

/// The storage key under which the record at the storage key `at` is stored in a value file.
pub(super) fn value_key(at: &[u8]) -> [u8; RECORD_KEY_BYTES] {
    let mut key = [VALUE_PREFIX; RECORD_KEY_BYTES];
    key[1..].copy_from_slice(&at[1..]);
    key
}

/// The first byte of the keys of a data model's records. It is smaller than the first byte of the metadata keys.
pub(super) const fn model_prefix(kind: ModelKind) -> u8 {
    match kind {
        ModelKind::DynamoDb => MODEL_PREFIXES[0],
        ModelKind::Redis => MODEL_PREFIXES[1],
        ModelKind::ZooKeeper => MODEL_PREFIXES[2],
    }
}

/// The storage key of a data model's metadata: all of its data that is not in records.
pub(super) const fn model_metadata_key(kind: ModelKind) -> &'static [u8] {
    match kind {
        ModelKind::DynamoDb => b"mdynamodb",
        ModelKind::Redis => b"mredis",
        ModelKind::ZooKeeper => b"mzookeeper",
    }
}

/// The storage key of the record at `slot`, for the data model with `prefix`.
pub(super) fn model_key(prefix: u8, slot: Slot) -> [u8; RECORD_KEY_BYTES] {
    let main = i64::try_from(slot.main).expect("slots are counted from 1");
    let mut key = record_key(Revision { main, sub: slot.sub });
    key[0] = prefix;
    key
}

/// The revision in a record's storage key; for other data models, the slot.
pub(super) fn record_revision(key: &[u8]) -> Option<Revision> {
    let (_, place) =
        key.split_first().filter(|it| *it.0 == RECORD_PREFIX || MODEL_PREFIXES.contains(it.0))?;
    let (main, sub) = place.split_first_chunk::<8>()?;
    let main = i64::from_be_bytes(*main);
    let sub = u32::from_be_bytes(sub.try_into().ok()?);
    Some(Revision { main, sub })
}

/// What the storage key of a record identifies: its head, or a later chunk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RecordKey {
    Head(Revision),
    Chunk(Revision, u32),
}

impl RecordKey {
    pub(super) fn of(key: &[u8]) -> Option<RecordKey> {
        let (record, chunk) = key.split_at_checked(RECORD_KEY_BYTES)?;
        let revision = record_revision(record)?;
        if chunk.is_empty() {
            return Some(RecordKey::Head(revision));
        }
        Some(RecordKey::Chunk(revision, u32::from_be_bytes(chunk.try_into().ok()?)))
    }
}

/// The storage key for what a member published about itself.
pub(super) fn member_key(member_id: u64) -> Bytes {
    let mut key = MEMBER_PREFIX.to_vec();
    key.extend_from_slice(&member_id.to_be_bytes());
    Bytes::from(key)
}

/// The range of all [`member_key`]s.
pub(super) const fn member_keys() -> (&'static [u8], &'static [u8]) {
    (MEMBER_PREFIX, MEMBER_END)
}

/// The storage key for `key` in etcd's bucket `bucket`, which is one of the buckets of users and roles.
pub(super) fn auth_key(bucket: &[u8], key: &[u8]) -> Bytes {
    Bytes::from([AUTH_PREFIX, bucket, b"/", key].concat())
}

/// The bucket and the key in an [`auth_key`].
pub(super) fn auth_pair(key: &[u8]) -> Option<(&[u8], &[u8])> {
    let key = key.strip_prefix(AUTH_PREFIX)?;
    let slash = key.iter().position(|byte| *byte == b'/')?;
    Some((&key[..slash], &key[slash + 1..]))
}

/// The range of all [`auth_key`]s.
pub(super) const fn auth_keys() -> (&'static [u8], &'static [u8]) {
    (AUTH_PREFIX, AUTH_END)
}

/// The storage pair for the leadership that begins with the entry `first`.
pub(super) fn encode_leadership(first: Position) -> StoredPair {
    let key = [LEADER_PREFIX, &first.index.to_be_bytes()].concat();
    (key.into(), [first.term, first.leader].map(u64::to_be_bytes).concat().into())
}

/// The inverse of [`encode_leadership`].
pub(super) fn decode_leadership(key: &[u8], value: &[u8]) -> Option<Position> {
    let [index] = words(key.strip_prefix(LEADER_PREFIX)?)?;
    let [term, leader] = words(value)?;
    Some(Position { index, term, leader })
}

/// The range of the keys of all leaderships.
pub(super) const fn leadership_keys() -> (&'static [u8], &'static [u8]) {
    (LEADER_PREFIX, LEADER_END)
}

/// The storage key of a lease.
pub(super) fn lease_key(lease_id: i64) -> Bytes {
    let mut key = [0; LEASE_PREFIX.len() + 8];
    key[..LEASE_PREFIX.len()].copy_from_slice(LEASE_PREFIX);
    key[LEASE_PREFIX.len()..].copy_from_slice(&lease_id.to_be_bytes());
    Bytes::copy_from_slice(&key)
}

/// The id in a [`lease_key`].
pub(super) fn lease_id(key: &[u8]) -> Option<i64> {
    let id = key.strip_prefix(LEASE_PREFIX)?.try_into().ok()?;
    Some(i64::from_be_bytes(id))
}

/// The range of all [`lease_key`]s.
pub(super) const fn lease_keys() -> (&'static [u8], &'static [u8]) {
    (LEASE_PREFIX, LEASE_END)
}

/// The stored value of a lease.
pub(super) fn encode_lease(ttl_seconds: i64, expires_at_ms: u64) -> Bytes {
    let mut value = [0; 16];
    value[..8].copy_from_slice(&ttl_seconds.to_be_bytes());
    value[8..].copy_from_slice(&expires_at_ms.to_be_bytes());
    Bytes::copy_from_slice(&value)
}

/// The inverse of [`encode_lease`].
pub(super) fn decode_lease(bytes: &[u8]) -> Option<(i64, u64)> {
    let [ttl_seconds, expires_at_ms] = words::<2>(bytes)?;
    Some((ttl_seconds.cast_signed(), expires_at_ms)).filter(|(ttl_seconds, _)| *ttl_seconds > 0)
}

/// The storage key for the leases that the log entry at `index` renewed. An entry can have several of these records.
pub(super) fn renewals_key(index: u64, number: u32) -> Bytes {
    Bytes::from([RENEWALS_PREFIX, &index.to_be_bytes(), &number.to_be_bytes()].concat())
}

/// The log index in a [`renewals_key`].
pub(super) fn renewals_index(key: &[u8]) -> Option<u64> {
    let (index, number) = key.strip_prefix(RENEWALS_PREFIX)?.split_first_chunk::<8>()?;
    (number.len() == 4).then(|| u64::from_be_bytes(*index))
}

/// The range of all [`renewals_key`]s.
pub(super) const fn renewals_keys() -> (&'static [u8], &'static [u8]) {
    (RENEWALS_PREFIX, RENEWALS_END)
}

/// The stored value of a record of renewals.
pub(super) fn encode_renewals(time_unix_ms: u64, ids: impl ExactSizeIterator<Item = i64>) -> Bytes {
    let mut value = Vec::with_capacity(8 + 8 * ids.len());
    value.extend_from_slice(&time_unix_ms.to_be_bytes());
    ids.for_each(|id| value.extend_from_slice(&id.to_be_bytes()));
    Bytes::from(value)
}

/// The inverse of [`encode_renewals`].
pub(super) fn decode_renewals(bytes: &[u8]) -> Option<(u64, impl Iterator<Item = i64>)> {
    let (time_unix_ms, ids) = bytes.split_first_chunk::<8>()?;
    let (ids, rest) = ids.as_chunks::<8>();
    let ids = ids.iter().map(|id| i64::from_be_bytes(*id));
    rest.is_empty().then(|| (u64::from_be_bytes(*time_unix_ms), ids))
}

/// The storage key for one chunk of a page of requests. The page belongs to the log entry at `index`, and holds those
/// of the entry's requests that have a request id.
pub(super) fn requests_key(index: u64, number: u32) -> Bytes {
    Bytes::from([REQUESTS_PREFIX, &index.to_be_bytes(), &number.to_be_bytes()].concat())
}

/// The log index in a [`requests_key`].
pub(super) fn requests_index(key: &[u8]) -> Option<u64> {
    let (index, number) = key.strip_prefix(REQUESTS_PREFIX)?.split_first_chunk::<8>()?;
    (number.len() == 4).then(|| u64::from_be_bytes(*index))
}

/// The range of all [`requests_key`]s.
pub(super) const fn requests_keys() -> (&'static [u8], &'static [u8]) {
    (REQUESTS_PREFIX, REQUESTS_END)
}

/// The storage key of a chunk of the events that a copy has staged.
pub(super) fn staged_key(number: u64) -> Bytes {
    Bytes::from([STAGED_PREFIX, &number.to_be_bytes()].concat())
}

/// The range of all [`staged_key`]s.
pub(super) const fn staged_keys() -> (&'static [u8], &'static [u8]) {
    (STAGED_PREFIX, STAGED_END)
}

/// The storage key of the message of `revision`.
pub(super) fn message_key(revision: i64) -> Bytes {
    Bytes::from([MESSAGE_PREFIX, &revision.to_be_bytes()].concat())
}

/// The revision in a [`message_key`].
pub(super) fn message_revision(key: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(key.strip_prefix(MESSAGE_PREFIX)?.try_into().ok()?))
}

/// The range of all [`message_key`]s.
pub(super) const fn message_keys() -> (&'static [u8], &'static [u8]) {
    (MESSAGE_PREFIX, MESSAGE_END)
}

/// The storage key of a block of stamps.
pub(super) fn stamps_key(number: i64) -> Bytes {
    Bytes::from([STAMPS_PREFIX, &number.to_be_bytes()].concat())
}

/// The number in a [`stamps_key`].
pub(super) fn stamps_number(key: &[u8]) -> Option<i64> {
    Some(i64::from_be_bytes(key.strip_prefix(STAMPS_PREFIX)?.try_into().ok()?))
}

/// The range of all [`stamps_key`]s.
pub(super) const fn stamps_keys() -> (&'static [u8], &'static [u8]) {
    (STAMPS_PREFIX, STAMPS_END)
}

/// A number above every possible log index and revision. At a million changes per second, reaching it would take
/// 146,000 years.
const COUNT_MAX: u64 = 1 << 62;

/// The position of the last applied entry, and the state's clock, revision and digest after that entry was applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Progress {
    pub(super) position: Position,
    pub(super) time_unix_ms: u64,
    pub(super) revision: i64,
    pub(super) digest: Option<Digest>,
}

impl Progress {
    pub(super) fn encode(&self) -> Bytes {
        let position = self.position;
        let revision = u64::try_from(self.revision).expect("revisions are positive");
        let words = [position.index, position.term, position.leader, self.time_unix_ms, revision];
        let digest = self.digest.map(|digest| digest.0);
        let mut encoded = Vec::with_capacity(8 * (words.len() + 1));
        encoded.extend(words.into_iter().chain(digest).flat_map(u64::to_be_bytes));
        Bytes::from(encoded)
    }

    pub(super) fn decode(bytes: &[u8]) -> Result<Self, StorageError> {
        let (bytes, digest) = match words::<6>(bytes) {
            Some([.., digest]) => (&bytes[..5 * 8], Some(Digest(digest))),
            None => (bytes, None),
        };
        let words = words::<5>(bytes).ok_or_else(|| damaged("mposition is malformed"))?;
        let [index, term, leader, time_unix_ms, revision] = words;
        if index >= COUNT_MAX || !(1..COUNT_MAX).contains(&revision) {
            return Err(damaged("mposition is malformed"));
        }
        let revision = revision.cast_signed();
        Ok(Progress { position: Position { index, term, leader }, time_unix_ms, revision, digest })
    }
}

/// Whether `key` belongs to a data model other than etcd's keys.
pub(super) fn is_of_model(key: &[u8]) -> bool {
    let has_prefix = key.first().is_some_and(|first| MODEL_PREFIXES.contains(first));
    ModelKind::ALL.map(model_metadata_key).contains(&key)
        || has_prefix && RecordKey::of(key).is_some()
}

/// Whether `key` is a valid key in this layout.
pub(super) fn is_known(key: &[u8]) -> bool {
    RecordKey::of(key).is_some()
        || key.len() == RECORD_KEY_BYTES && key[0] == VALUE_PREFIX
        || [FORMAT, POSITION, MEMBERSHIP, COMPACT, CLUSTER, RETENTION].contains(&key)
        || key.starts_with(LEADER_PREFIX)
        || key.starts_with(QUEUE_PREFIX)
        || key.starts_with(STAGED_PREFIX)
        || is_of_model(key)
        || lease_id(key).is_some()
        || renewals_index(key).is_some()
        || requests_index(key).is_some()
        || stamps_number(key).is_some()
        || message_revision(key).is_some()
        || auth_pair(key).is_some()
        || key.strip_prefix(MEMBER_PREFIX).is_some_and(|id| id.len() == 8)
}

/// The stored value for the progress of compactions.
pub(super) fn encode_compact(requested: i64, finished: i64) -> Bytes {
    Bytes::from([requested.to_be_bytes(), finished.to_be_bytes()].concat())
}

/// The inverse of [`encode_compact`].
pub(super) fn decode_compact(bytes: &[u8]) -> Result<(i64, i64), StorageError> {
    let [requested, finished] =
        words::<2>(bytes).ok_or_else(|| damaged("mcompact is malformed"))?;
    Ok((requested.cast_signed(), finished.cast_signed()))
}

fn words<const N: usize>(bytes: &[u8]) -> Option<[u64; N]> {
    let (chunks, rest) = bytes.as_chunks::<8>();
    let chunks: &[[u8; 8]; N] = chunks.try_into().ok()?;
    rest.is_empty().then(|| chunks.map(u64::from_be_bytes))
}

/// The error for malformed stored data.
pub(super) fn damaged(what: impl Into<String>) -> StorageError {
    StorageError::new("reading the state", io::Error::new(io::ErrorKind::InvalidData, what.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_keys_sort_by_revision_and_read_back() {
        let revisions = [(1, 0), (1, 1), (1, 256), (2, 0), (255, 9), (256, 0), (i64::MAX, 7)];
        let revisions = revisions.map(|(main, sub)| Revision { main, sub });
        let keys = revisions.map(record_key);
        assert!(keys.is_sorted());
        assert_eq!(keys.map(|key| record_revision(&key)), revisions.map(Some));
        assert_eq!(record_revision(b"r123"), None);
        let slot = Slot { main: 7, sub: 3 };
        let redis_key = |slot| model_key(model_prefix(ModelKind::Redis), slot);
        assert_eq!(record_revision(&redis_key(slot)), Some(Revision { main: 7, sub: 3 }));
        assert!(
            is_known(&redis_key(slot))
                && redis_key(slot)[..] < *model_metadata_key(ModelKind::Redis)
        );
        assert_eq!(record_revision(&keys[0][1..]), None);
    }

    #[test]
    fn values_decode() {
        let position = Position { index: 7, term: 2, leader: u64::MAX };
        let progress = Progress { position, time_unix_ms: 99, revision: 12, digest: None };
        assert_eq!(Progress::decode(&progress.encode()).unwrap(), progress);
        assert!(Progress::decode(b"short").is_err());
        assert_eq!(decode_lease(&encode_lease(7, u64::MAX)), Some((7, u64::MAX)));
        assert_eq!([-1, 7].map(|id| lease_id(&lease_key(id))), [Some(-1), Some(7)]);
        assert!(is_known(&lease_key(3)) && !is_known(b"mlease/short"));
        assert!(is_known(&renewals_key(3, 1)) && !is_known(b"mrenew/12345678"));
        assert_eq!(renewals_index(&renewals_key(u64::MAX, 1)), Some(u64::MAX));
        let renewals = encode_renewals(9, [-1, 7].into_iter());
        let (time_unix_ms, ids) = decode_renewals(&renewals).unwrap();
        assert_eq!((time_unix_ms, ids.collect()), (9, vec![-1, 7]));
        assert!(decode_renewals(&renewals[1..]).is_none());
        assert_eq!(decode_compact(&encode_compact(-1, 5)).unwrap(), (-1, 5));
    }

    /// These bytes are in existing data directories. Later releases may add keys, but must still be able to read these
    /// bytes.
    #[test]
    fn format_1_is_unchanged() {
        let text = |bytes: &[u8]| -> String {
            bytes
                .iter()
                .flat_map(|byte| std::ascii::escape_default(*byte))
                .map(char::from)
                .collect()
        };
        let position = Position { index: 258, term: 3, leader: 0xfedc_ba98_7654_3210 };
        let progress =
            Progress { position, time_unix_ms: 1_795_000_000_123, revision: 260, digest: None };
        let written: [(&[u8], &str); 9] = [
            (
                &record_key(Revision { main: 258, sub: 7 }),
                r"r\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x07",
            ),
            (&lease_key(-2), r"mlease/\xff\xff\xff\xff\xff\xff\xff\xfe"),
            (
                &encode_lease(60, 1_795_000_060_123),
                r#"\x00\x00\x00\x00\x00\x00\x00<\x00\x00\x01\xa1\xeeWH\xdb"#,
            ),
            (&renewals_key(258, 1), r"mrenew/\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x01"),
            (
                &encode_renewals(1_795_000_000_123, [-2, 5].into_iter()),
                r#"\x00\x00\x01\xa1\xeeV^{\xff\xff\xff\xff\xff\xff\xff\xfe\x00\x00\x00\x00\x00\x00\x00\x05"#,
            ),
            (&member_key(258), r"mmember/\x00\x00\x00\x00\x00\x00\x01\x02"),
            (
                &encode_compact(258, -1),
                r#"\x00\x00\x00\x00\x00\x00\x01\x02\xff\xff\xff\xff\xff\xff\xff\xff"#,
            ),
            (
                &progress.encode(),
                r#"\x00\x00\x00\x00\x00\x00\x01\x02\x00\x00\x00\x00\x00\x00\x00\x03\xfe\xdc\xba\x98vT2\x10\x00\x00\x01\xa1\xeeV^{\x00\x00\x00\x00\x00\x00\x01\x04"#,
            ),
            (
                &[FORMAT, POSITION, MEMBERSHIP, COMPACT].join(&b' '),
                "mformat mposition mmembership mcompact",
            ),
        ];
        for (bytes, expected) in written {
            assert_eq!(text(bytes), expected);
        }
    }
}
