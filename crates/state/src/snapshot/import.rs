//! Creates a state from etcd's database file instead of a log: from a backup, or from the data directory of an etcd.
//!
//! Every member that imports the same file gets the same state, as if all members had received the same snapshot. The
//! log continues from the position of that snapshot.
//!
//! A state that was rebuilt from a continuous backup needs only the last step; see [`Import::adopt`].

use std::ops::ControlFlow;

use bytes::Bytes;
use prost::Message;

use crate::compact::COMPACT_REVISION_NONE;
use crate::kv::event::EventKind;
use crate::lease::LEASE_TTL_SECONDS_MAX;
use crate::lease::{self, expiry_ms};
use crate::legacy;
use crate::level::{self, Level, UnsupportedLevel};
use crate::mvcc::record::{Pair, Record};
use crate::records::Layout;
use crate::response::LeaseInfo;
use crate::retention::Retention;
use crate::revision::{Position, Revision};
use crate::schema::{self, Progress};
use crate::stamps;
use quorate_proto::quorate::command::{Cluster, RateLimit};
use quorate_proto::quorate::operate::CopyState;
use quorate_storage::{Backend, Batch, StorageError};

/// The initial time of the cluster's clock, unless the backup contains one. It must be the same on every member.
const CLOCK_MS: u64 = 1;

/// The highest clock value that is accepted in a backup: the year 10,000.
const CLOCK_MS_MAX: u64 = 253_402_300_800_000;

/// The total size of the records in one commit.
const BATCH_BYTES: usize = 1 << 20;

/// The import waits for the disk once unwritten commits exceed this size.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// The log position of an imported state, as if one log entry without a leader had created the state. This position is
/// higher than the position of the first entry of an empty cluster. So in every election, a member with the imported
/// data wins against a member without it.
const INITIAL_POSITION: Position = Position { index: 1, term: 0, leader: 0 };

/// The key under which a backup stores the feature level and the clock of its cluster. Backups of release 0.2.0 do not
/// have this key.
pub(crate) const MODELS_LEVEL: &[u8] = b"level";

/// The reason why a file cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file has something that etcd does not write.
    #[error("{0}")]
    Malformed(String),
    /// The file was written by a later release.
    #[error(transparent)]
    UnsupportedLevel(#[from] UnsupportedLevel),
    /// The local storage has failed.
    #[error(transparent)]
    Storage(#[from] StorageError),
}

/// Properties of an imported state besides its records.
#[derive(Debug, Default)]
pub struct ImportOptions {
    /// The incarnation id of the cluster.
    pub incarnation: u64,
    /// The membership, encoded by raft.
    pub membership: Bytes,
    /// The revisions of the last requested compaction and of the last finished compaction.
    pub compacted: Option<(i64, i64)>,
    /// The number of revisions to skip, so that revisions do not decrease for clients that have seen a later state.
    pub bump_revision: i64,
    /// Whether to compact everything before the last revision.
    pub mark_compacted: bool,
    /// Whether the cluster starts as a copy, which follows the cluster that wrote the file.
    pub is_copy: bool,
}

/// Writes an imported state into an empty storage.
#[derive(Debug)]
pub struct Import<'a> {
    backend: &'a dyn Backend,
    batch: Batch,
    batch_bytes: usize,
    newest: i64,
    records: u64,
    /// The revision of the last empty record, or 0.
    bump_revision: i64,
    /// The lowest feature level that supports all imported data.
    level: Level,
    clock_ms: u64,
    leases: Vec<ImportedLease>,
    retention: Retention,
    rate_limits: Vec<RateLimit>,
}

#[derive(Debug)]
struct ImportedLease {
    id: i64,
    ttl_seconds: i64,
    remaining_seconds: i64,
}

impl<'a> Import<'a> {
    /// Starts an import into `backend`, which must be empty.
    pub fn new(backend: &'a dyn Backend) -> Self {
        Import {
            backend,
            batch: Batch::default(),
            batch_bytes: 0,
            newest: 1,
            records: 0,
            bump_revision: 0,
            level: legacy::IMPORT_LEVEL_MIN,
            clock_ms: CLOCK_MS,
            leases: Vec::new(),
            retention: Retention::default(),
            rate_limits: Vec::new(),
        }
    }

    /// Starts the import of a copy.
    pub fn of_copy(backend: &'a dyn Backend) -> Self {
        Import { level: legacy::IMPORT_LEVEL_OF_COPY, ..Import::new(backend) }
    }

    /// Turns the state of another cluster in `backend` into an imported one, and returns its revision. Everything stays,
    /// except what refers to the members or the log of that cluster. Leases start again with their full TTL, and a copy
    /// becomes an ordinary cluster.
    ///
    /// # Errors
    /// If the state is damaged, or the storage fails.
    pub fn adopt(backend: &'a dyn Backend, options: ImportOptions) -> Result<i64, ImportError> {
        let progress = Progress::decode(&backend.get(schema::POSITION)?.unwrap_or_default())?;
        let cluster = Cluster::decode(backend.get(schema::CLUSTER)?.unwrap_or_default());
        let cluster = cluster.map_err(|_| malformed_level())?;
        let mut import = Import::new(backend);
        import.raise_to(&cluster.level.to_be_bytes())?;
        (import.newest, import.clock_ms) = (progress.revision, progress.time_unix_ms);
        import.rate_limits = cluster.rate_limits;
        let of_the_log = [
            schema::leadership_keys(),
            schema::renewals_keys(),
            schema::requests_keys(),
            schema::staged_keys(),
        ];
        for (start, end) in of_the_log.into_iter().chain([schema::member_keys()]) {
            backend.scan(start, end, &mut |key, _| {
                import.batch.remove(Bytes::copy_from_slice(key));
                ControlFlow::Continue(())
            })?;
        }
        let (start, end) = schema::lease_keys();
        backend.scan(start, end, &mut |key, value| {
            // Opening the state reports a malformed lease.
            if let Some((id, (ttl_seconds, _))) =
                schema::lease_id(key).zip(schema::decode_lease(value))
            {
                import.leases.push(ImportedLease {
                    id,
                    ttl_seconds,
                    remaining_seconds: ttl_seconds,
                });
            }
            ControlFlow::Continue(())
        })?;
        let compacted = backend.get(schema::COMPACT)?;
        let compacted = compacted.map(|value| schema::decode_compact(&value)).transpose()?;
        import.retention = Retention::read(backend)?;
        Ok(import.store(ImportOptions { compacted, ..options })?.0)
    }

    /// Imports a pair of etcd's bucket `key`. The pairs must come in order. Import them last, because the other
    /// buckets determine the feature level, and with it the layout of long values.
    ///
    /// # Errors
    /// If the pair is malformed, or the storage fails.
    pub fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        let (revision, is_tombstone) = etcd_revision(key).ok_or_else(|| {
            ImportError::Malformed(format!("the key {key:02x?} is not a revision"))
        })?;
        self.newest = self.newest.max(revision.main);
        // Skip a record with an empty value. `etcdutl snapshot restore --bump-revision` adds such a record.
        if value.is_empty() {
            self.bump_revision = revision.main;
            return Ok(());
        }
        let malformed = || {
            let Revision { main, sub } = revision;
            ImportError::Malformed(format!("the record of revision {main} ({sub}) is malformed"))
        };
        let pair = Pair::decode(value).filter(|pair| pair.encoded_len() == value.len());
        let mut pair = pair.ok_or_else(malformed)?;
        if is_tombstone {
            pair = Pair { key: pair.key, mod_revision: revision.main, ..Pair::default() };
        }
        if pair.mod_revision != revision.main || !pair.is_sound(!is_tombstone) {
            return Err(malformed());
        }
        let kind = if is_tombstone { EventKind::Delete } else { EventKind::Put };
        let Record { at, value } = Record::new(revision, kind, &pair);
        self.batch_bytes += value.len();
        self.records += 1;
        Layout::at(self.level).put(&mut self.batch, at, value);
        if self.batch_bytes >= BATCH_BYTES {
            self.commit()?;
        }
        Ok(())
    }

    /// Imports a lease that was granted for `ttl_seconds` and expires in `remaining_seconds`.
    ///
    /// # Errors
    /// If etcd would not grant such a lease.
    pub fn lease(
        &mut self,
        id: i64,
        ttl_seconds: i64,
        remaining_seconds: i64,
    ) -> Result<(), ImportError> {
        if id == 0 || ttl_seconds.max(remaining_seconds) > LEASE_TTL_SECONDS_MAX {
            return Err(ImportError::Malformed(format!("the lease {id:x} is malformed")));
        }
        let ttl_seconds = ttl_seconds.max(1);
        let remaining_seconds = remaining_seconds.max(1);
        self.leases.push(ImportedLease { id, ttl_seconds, remaining_seconds });
        Ok(())
    }

    /// Imports a pair of one of the [`AUTH_BUCKETS`](crate::auth::AUTH_BUCKETS).
    pub fn auth(&mut self, bucket: &[u8], key: &[u8], value: &[u8]) {
        self.batch.put(schema::auth_key(bucket, key), Bytes::copy_from_slice(value));
    }

    /// Imports a pair from [`ModelExport::step`](crate::ModelExport::step).
    ///
    /// # Errors
    /// If it belongs to no known data model, or the storage fails.
    pub fn model(&mut self, key: &[u8], value: &[u8]) -> Result<(), ImportError> {
        if key == MODELS_LEVEL {
            return self.raise_to(value);
        }
        if !schema::is_of_model(key) {
            return Err(ImportError::Malformed(format!(
                "the bucket quorate has the unknown key {key:02x?}"
            )));
        }
        self.batch_bytes += value.len();
        self.batch.put(Bytes::copy_from_slice(key), Bytes::copy_from_slice(value));
        if self.batch_bytes >= BATCH_BYTES {
            self.commit()?;
        }
        Ok(())
    }

    /// Imports a block from [`State::export_stamps`](crate::State::export_stamps), with its number in big-endian order.
    ///
    /// # Errors
    /// If it is malformed, or the storage fails.
    pub fn stamps(&mut self, number: &[u8], block: &[u8]) -> Result<(), ImportError> {
        let Some(number) = number.try_into().ok().filter(|_| stamps::is_block(block)) else {
            let text = format!("the times and authors at {number:02x?} are malformed");
            return Err(ImportError::Malformed(text));
        };
        self.level = self.level.max(legacy::IMPORT_LEVEL_OF_STAMPS);
        self.put_metadata(schema::stamps_key(i64::from_be_bytes(number)), block)
    }

    /// Imports a message from [`State::export_messages`](crate::State::export_messages), with its revision in
    /// big-endian order.
    ///
    /// # Errors
    /// If it is malformed, or the storage fails.
    pub fn message(&mut self, revision: &[u8], text: &[u8]) -> Result<(), ImportError> {
        let Some(revision) = revision.try_into().ok().filter(|_| stamps::is_message(text)) else {
            let text = format!("the message of revision {revision:02x?} is malformed");
            return Err(ImportError::Malformed(text));
        };
        self.level = self.level.max(level::V0_9);
        self.put_metadata(schema::message_key(i64::from_be_bytes(revision)), text)
    }

    fn put_metadata(&mut self, key: Bytes, value: &[u8]) -> Result<(), ImportError> {
        self.batch_bytes += value.len();
        self.batch.put(key, Bytes::copy_from_slice(value));
        if self.batch_bytes >= BATCH_BYTES {
            self.commit()?;
        }
        Ok(())
    }

    /// Imports the result of [`State::export_retention`](crate::State::export_retention).
    ///
    /// # Errors
    /// If it is malformed.
    pub fn retention(&mut self, encoded: &[u8]) -> Result<(), ImportError> {
        let malformed = || ImportError::Malformed("the retention rules are malformed".into());
        self.retention = Retention::decode(encoded).ok_or_else(malformed)?;
        self.level = self.level.max(if self.retention.has_watch_rule() {
            legacy::IMPORT_LEVEL_OF_WATCH_RULES
        } else if self.retention.serves_watches() {
            legacy::IMPORT_LEVEL_OF_RETAINED_WATCHES
        } else {
            legacy::IMPORT_LEVEL_OF_RULES
        });
        Ok(())
    }

    fn raise_to(&mut self, level: &[u8]) -> Result<(), ImportError> {
        let (level, clock) = level.split_first_chunk().ok_or_else(malformed_level)?;
        let level = Level(u32::from_be_bytes(*level));
        if level > level::LATEST {
            let what = "the backup".to_owned();
            let release = String::new();
            return Err(UnsupportedLevel { what, level, release, known: level::LATEST }.into());
        }
        self.level = self.level.max(level);
        if !clock.is_empty() {
            let clock_ms = u64::from_be_bytes(clock.try_into().map_err(|_| malformed_level())?);
            // Refuse a clock near `u64::MAX`: expiry times saturate there, so leases would expire early.
            let is_sound = clock_ms <= CLOCK_MS_MAX;
            self.clock_ms = is_sound.then_some(clock_ms).ok_or_else(malformed_level)?.max(CLOCK_MS);
        }
        Ok(())
    }

    /// Writes the remaining data, and makes everything durable. Returns the state's revision and the number of records.
    ///
    /// # Errors
    /// If `options` contradict the records, or the storage fails.
    pub fn finish(mut self, options: ImportOptions) -> Result<(i64, u64), ImportError> {
        let requested = options.compacted.map_or(COMPACT_REVISION_NONE, |(requested, _)| requested);
        self.retention.finish_import(requested);
        if options.is_copy {
            assert!(
                self.level >= legacy::IMPORT_LEVEL_OF_COPY,
                "the import was started for a copy"
            );
            // Other clusters do this when they rise to that level.
            self.retention.serve_watches(requested);
        }
        self.store(options)
    }

    /// The part of [`Import::finish`] that does not depend on where the records come from.
    fn store(mut self, options: ImportOptions) -> Result<(i64, u64), ImportError> {
        let (requested, finished) =
            options.compacted.unwrap_or((COMPACT_REVISION_NONE, COMPACT_REVISION_NONE));
        let last = self.newest.max(requested);
        let revision = last.checked_add(options.bump_revision).filter(|it| *it < i64::MAX / 2);
        let revision = revision.ok_or_else(|| {
            ImportError::Malformed(format!(
                "the number of revisions to skip after {last} is too large"
            ))
        })?;
        let requested = if options.mark_compacted { revision } else { requested };
        if options.mark_compacted {
            // The retained history stays readable. But a watcher may have seen writes that the backup lacks.
            self.retention.refuse_watches_before(revision);
        }
        if let Some(stored) = self.retention.stored() {
            self.batch.put(schema::RETENTION, stored);
        }
        if finished > requested || finished < COMPACT_REVISION_NONE {
            let text = format!(
                "history was compacted up to {finished}, but only {requested} was requested"
            );
            return Err(ImportError::Malformed(text));
        }
        for ImportedLease { id, ttl_seconds, remaining_seconds } in self.leases.drain(..) {
            let expires_at_ms = expiry_ms(self.clock_ms, remaining_seconds);
            let (key, value) = lease::stored(&LeaseInfo { id, ttl_seconds, expires_at_ms });
            self.batch.put(key, value);
        }
        // The digest begins anew with each formation.
        let progress = Progress {
            position: INITIAL_POSITION,
            time_unix_ms: self.clock_ms,
            revision,
            digest: None,
        };
        let cluster = Cluster {
            level: self.level.0,
            incarnation: options.incarnation,
            inherited: true,
            copy: options
                .is_copy
                .then(|| CopyState { bump_revision: self.bump_revision, ..CopyState::default() }),
            rate_limits: std::mem::take(&mut self.rate_limits),
            ..Cluster::default()
        };
        let batch = &mut self.batch;
        batch.put(schema::FORMAT, vec![schema::FORMAT_NUMBER]);
        batch.put(schema::POSITION, progress.encode());
        batch.put(schema::MEMBERSHIP, options.membership);
        batch.put(schema::CLUSTER, cluster.encode_to_vec());
        if requested >= 0 {
            batch.put(schema::COMPACT, schema::encode_compact(requested, finished));
        }
        self.commit()?;
        self.backend.checkpoint()?;
        Ok((revision, self.records))
    }

    fn commit(&mut self) -> Result<(), StorageError> {
        self.batch_bytes = 0;
        self.backend.commit(std::mem::take(&mut self.batch))?;
        if self.backend.backlog_bytes() > BACKLOG_BYTES_MAX {
            self.backend.checkpoint()?;
        }
        Ok(())
    }
}

fn malformed_level() -> ImportError {
    ImportError::Malformed("the feature level of the data is malformed".into())
}

/// The revision in a key of etcd's bucket `key`, and whether its record is a tombstone.
fn etcd_revision(key: &[u8]) -> Option<(Revision, bool)> {
    let (key, is_tombstone) = match key.len() {
        17 => (key, false),
        18 if key[17] == b't' => (&key[..17], true),
        _ => return None,
    };
    let (main, rest) = key.split_first_chunk::<8>()?;
    let sub = rest.strip_prefix(b"_")?.first_chunk::<8>()?;
    let sub = u32::try_from(i64::from_be_bytes(*sub)).ok()?;
    let main = i64::from_be_bytes(*main);
    (main > 0).then_some((Revision { main, sub }, is_tombstone))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Export, Options, State};
    use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseGrantRequest, PutRequest};
    use quorate_proto::quorate::command::command::Body;
    use quorate_proto::quorate::command::{Command, RaiseLevel};
    use quorate_storage::memory::Memory;

    const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

    fn state() -> State {
        let mut state = State::latest_in(Arc::new(Memory::new()), OPTIONS);
        let put = |key: &'static str, lease| {
            Body::Put(PutRequest {
                key: key.into(),
                value: "v".into(),
                lease,
                ..Default::default()
            })
        };
        let delete =
            Body::DeleteRange(DeleteRangeRequest { key: "b".into(), ..Default::default() });
        let grant = Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 30 });
        let bodies = [grant, put("a", 7), put("b", 0), delete, put("a", 7), put("c", 0)];
        let commands = bodies.map(Command::from);
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 1_000, &commands).unwrap();
        state
    }

    fn pairs(state: &State) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut pairs = Vec::new();
        let mut export = Export::new(state);
        while export.step(state, 2, &mut |key, value| pairs.push((key, value.to_vec()))).unwrap() {}
        pairs
    }

    fn imported(pairs: &[(Vec<u8>, Vec<u8>)], options: ImportOptions) -> State {
        let backend = Arc::new(Memory::new());
        let mut import = Import::new(&*backend);
        import.lease(7, 30, 20).unwrap();
        pairs.iter().for_each(|(key, value)| import.record(key, value).unwrap());
        import.finish(options).unwrap();
        State::open(backend, OPTIONS).unwrap()
    }

    #[test]
    fn exported_state_is_imported_unchanged() {
        let old = state();
        let new = imported(&pairs(&old), ImportOptions::default());
        assert_eq!(new.revision(), old.revision());
        assert_eq!(pairs(&new), pairs(&old));
        assert_eq!(new.lease(7).unwrap().keys().collect::<Vec<_>>(), [b"a"]);
        assert!(new.is_imported());
    }

    #[test]
    fn revisions_are_skipped_and_compacted() {
        let skips = || ImportOptions {
            bump_revision: 1_000,
            mark_compacted: true,
            ..ImportOptions::default()
        };
        let mut new = imported(&pairs(&state()), skips());
        assert_eq!((new.revision(), new.compact_revision()), (1_006, 1_006));
        while new.compact_step(100).unwrap() == crate::CompactStep::More {}
        let left = pairs(&new);
        assert_eq!(left.len(), 2, "one record for each key that is left");
        // Without later writes, the revision of the last record is below the current revision. This gap must not be
        // reported as damage.
        let again = imported(&left, skips());
        assert_eq!(pairs(&again), left);
    }

    #[test]
    fn cluster_starts_at_the_level_of_imported_redis_keys() {
        let backend = Arc::new(Memory::new());
        let mut import = Import::new(&*backend);
        import.model(MODELS_LEVEL, &level::V0_3.0.to_be_bytes()).unwrap();
        import.finish(ImportOptions::default()).unwrap();
        assert_eq!(State::open(backend, OPTIONS).unwrap().level(), level::V0_3);

        let backend = Memory::new();
        let error = Import::new(&backend).model(MODELS_LEVEL, &99_u32.to_be_bytes()).unwrap_err();
        assert!(error.to_string().starts_with("the backup is of level 99"), "{error}");
    }

    #[test]
    fn clock_of_the_backup_continues() {
        let backend = Arc::new(Memory::new());
        let mut import = Import::new(&*backend);
        import.lease(7, 30, 20).unwrap();
        let level = level::V0_3.0.to_be_bytes();
        import.model(MODELS_LEVEL, &[&level[..], &5000_u64.to_be_bytes()].concat()).unwrap();
        import.model(MODELS_LEVEL, &[&level[..], &u64::MAX.to_be_bytes()].concat()).unwrap_err();
        import.finish(ImportOptions::default()).unwrap();
        let state = State::open(backend, OPTIONS).unwrap();
        assert_eq!(state.time_unix_ms(), 5000);
        assert_eq!(state.lease(7).unwrap().expires_at_ms(), 25_000);
    }

    /// Regression: a put with `ignore_lease` crashed every member if the key's lease was missing. If a lease with the
    /// same id was granted later, only some of the members attached the key to that lease.
    #[test]
    fn keys_may_name_a_missing_lease() {
        let put = |ignore_lease, lease| {
            Body::Put(PutRequest { key: "a".into(), lease, ignore_lease, ..Default::default() })
        };
        let grant = || Body::LeaseGrant(LeaseGrantRequest { id: 7, ttl: 30 });
        let raise = || Body::RaiseLevel(RaiseLevel { level: level::V0_3.0, ..Default::default() });
        let cases = [
            vec![put(true, 0), raise(), grant()],
            vec![grant(), put(true, 0)],
            vec![grant(), put(false, 7)],
            vec![grant(), raise()],
        ];
        for bodies in cases {
            let backend = Arc::new(Memory::new());
            let mut import = Import::new(&*backend);
            pairs(&state()).iter().for_each(|(key, value)| import.record(key, value).unwrap());
            import.finish(ImportOptions::default()).unwrap();
            let mut state = State::open(backend.clone(), OPTIONS).unwrap();
            let commands: Vec<Command> = bodies.into_iter().map(Command::from).collect();
            state.run_entry(Position { index: 2, term: 1, leader: 1 }, 1_000, &commands).unwrap();
            for state in [state, State::open(backend, OPTIONS).unwrap()] {
                assert_eq!(state.lease(7).unwrap().keys().collect::<Vec<_>>(), [b"a"]);
            }
        }
    }

    #[test]
    fn malformed_records_are_refused() {
        let pairs = pairs(&state());
        let backend = Memory::new();
        let mut import = Import::new(&backend);
        for (key, value) in &pairs {
            assert!(import.record(&key[..key.len() - 1], value).is_err());
            let mut wrong = key.clone();
            wrong[6] ^= 1;
            let is_tombstone = key.len() == 18;
            assert!(is_tombstone || import.record(&wrong, value).is_err(), "of another revision");
            assert!(import.record(key, &[value, &value[..1]].concat()).is_err());
        }
    }
}
