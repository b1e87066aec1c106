//! Opening a state: the index is rebuilt from the records.
//!
//! A single scan finds the versions of every key and the keys of every lease, and caches pairs until the memory limit
//! is reached. It reads no value file. After a crash, the only recovery needed is to undo a partly stored log entry.
//! Everything else is derived from the committed data.
//!
//! Loading needs additional memory: 2 bytes for each stored revision of a key, 8 for a znode, 24 for each member of the
//! largest sorted set, and about 60 for a deleted record that is still on disk. Nothing is loaded twice, so a full
//! share can be loaded even if one object holds it.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use prost::Message;

use super::auth::Auth;
use super::compact::{COMPACT_REVISION_NONE, Compaction};
use super::lease::Leases;
use super::mvcc::entry::KeyVersion;
use super::mvcc::index::Index;
use super::mvcc::loader::IndexLoader;
use super::mvcc::record::{self, Pair};
use super::records::{self, Layout, Stored};
use super::revision::Revision;
use super::schema::{self, Progress, damaged};
use super::{EntryReads, Options, State};
use crate::compact::pins::Pins;
use crate::copy::staged::Staged;
use crate::kv::event::EventKind;
use crate::kv::partial;
use crate::leaderships::Leaderships;
use crate::level::Level;
use crate::models::all::Models;
use crate::queue_calls::QueueCalls;
use crate::requests::Requests;
use crate::retention::Retention;
use crate::stamps::{StampLoader, message_bytes};
use quorate_proto::quorate::command::{Cluster, PublishMember};
use quorate_storage::memory::Memory;
use quorate_storage::{Backend, Batch, StorageError};

/// The revision of an empty store, as in etcd.
const REVISION_FRESH: i64 = 1;

impl State {
    /// Opens the state in `backend`, or an empty one.
    pub fn open(backend: Arc<dyn Backend>, options: Options) -> Result<Self, StorageError> {
        ensure_format(&*backend)?;
        let progress = backend.get(schema::POSITION)?;
        let progress = progress.map(|value| Progress::decode(&value)).transpose()?;
        let compact = backend.get(schema::COMPACT)?;
        let compact = compact.map(|value| schema::decode_compact(&value)).transpose()?;
        let compact = compact.unwrap_or((COMPACT_REVISION_NONE, COMPACT_REVISION_NONE));
        let revision = progress.map_or(REVISION_FRESH, |progress| progress.revision);
        let (requested, finished) = compact;
        let compaction = Compaction::new(requested, finished, revision)?;
        partial::roll_back(&*backend, revision)?;
        let mut leases = Leases::read(&*backend)?;
        let mut stamps = StampLoader::read(&*backend)?;
        let cluster = read_cluster(&*backend)?;
        // Below level 3, start the migration at the first revision, because new records are still written in chunks.
        let mut unmigrated =
            (Layout::at(Level(cluster.level)) == Layout::Chunked).then(Revision::default);
        let mut note_record = |record: &LoadedRecord<'_>| {
            if record.is_unmigrated {
                unmigrated.get_or_insert(record.version.revision());
            }
            leases.note_record(record.key, record.lease);
            stamps.note_record(record.version.main);
        };
        let mut index = load_index(&*backend, options, revision, requested, &mut note_record)?;
        let stamps = stamps.finish(&*backend, revision)?;
        for (revision, text) in stamps.messages.iter() {
            index.count_message(revision, message_bytes(text));
        }
        // Data imported from etcd may contain keys whose lease no longer exists. Such keys never expire. A copy also
        // gets keys before their leases.
        leases.attach_keys(cluster.inherited)?;
        let models = Models::read(&*backend, Level(cluster.level))?;
        Ok(State {
            index,
            revision,
            applied: progress.map(|progress| progress.position),
            digest: progress.and_then(|progress| progress.digest),
            leaderships: Leaderships::read(&*backend)?,
            time_unix_ms: progress.map_or(0, |progress| progress.time_unix_ms),
            membership: backend.get(schema::MEMBERSHIP)?.unwrap_or_default(),
            members: read_members(&*backend)?,
            cluster,
            auth: Auth::read(&*backend)?,
            leases,
            compaction,
            pins: Pins::default(),
            unmigrated,
            models,
            stamps,
            requests: Requests::read(&*backend)?,
            retention: Arc::new(Retention::read(&*backend)?),
            queue_calls: QueueCalls::read(&*backend)?,
            staged: Staged::read(&*backend)?,
            result_bytes_max: usize::MAX,
            time_of_day_ms: 0,
            limits: None,
            meter: Default::default(),
            entry_reads: EntryReads::Direct,
            backend,
        })
    }

    /// A state without data that has the position, leaderships, clock, membership and feature level of `backend`.
    pub fn outline(backend: &dyn Backend) -> Result<State, StorageError> {
        ensure_format(backend)?;
        let mut state = State::open(Arc::new(Memory::new()), Options { value_cache_bytes: 0 })?;
        if let Some(value) = backend.get(schema::POSITION)? {
            let Progress { position, time_unix_ms, revision, digest } = Progress::decode(&value)?;
            state.applied = Some(position);
            state.time_unix_ms = time_unix_ms;
            state.revision = revision;
            state.digest = digest;
        }
        state.membership = backend.get(schema::MEMBERSHIP)?.unwrap_or_default();
        state.cluster = read_cluster(backend)?;
        state.leaderships = Leaderships::read(backend)?;
        Ok(state)
    }

    /// Names the key and the revision of the long value at `storage_key`, for operators. Does not read the value.
    pub fn describe_value(&self, storage_key: &[u8]) -> Option<String> {
        let mut at = schema::record_key(Revision::default());
        at[1..].copy_from_slice(storage_key.get(1..schema::RECORD_KEY_BYTES)?);
        let revision = schema::record_revision(&at)?;
        let head = self.backend.get(&at).ok()??;
        let key = read_record(revision, &Stored::of(&at, &head)?)?.key;
        let is_current = self.index.get(key).is_some_and(|it| it.latest().revision() == revision);
        let age = if is_current { "the current" } else { "an earlier" };
        Some(format!(
            "{age} value of the key '{}' (revision {})",
            key.escape_ascii(),
            revision.main
        ))
    }
}

fn ensure_format(backend: &dyn Backend) -> Result<(), StorageError> {
    match backend.get(schema::FORMAT)? {
        Some(format) if *format == [schema::FORMAT_NUMBER] => Ok(()),
        Some(format) => Err(damaged(format!(
            "the data was written in format {:?}, this release reads format {}",
            &format[..],
            schema::FORMAT_NUMBER
        ))),
        None => {
            let mut batch = Batch::default();
            batch.put(schema::FORMAT, vec![schema::FORMAT_NUMBER]);
            backend.commit(batch)
        }
    }
}

fn read_cluster(backend: &dyn Backend) -> Result<Cluster, StorageError> {
    let Some(stored) = backend.get(schema::CLUSTER)? else { return Ok(Cluster::default()) };
    Cluster::decode(stored).map_err(|_| damaged("mcluster is malformed"))
}

fn read_members(backend: &dyn Backend) -> Result<BTreeMap<u64, PublishMember>, StorageError> {
    let (start, end) = schema::member_keys();
    let mut members = BTreeMap::new();
    let mut is_malformed = false;
    backend.scan(start, end, &mut |_, value| match PublishMember::decode(value) {
        Ok(member) => {
            members.insert(member.member_id, member);
            ControlFlow::Continue(())
        }
        Err(_) => {
            is_malformed = true;
            ControlFlow::Break(())
        }
    })?;
    if is_malformed { Err(damaged("a published member is malformed")) } else { Ok(members) }
}

/// A loaded record that is not yet in the index.
struct LoadedRecord<'s> {
    key: &'s [u8],
    version: KeyVersion,
    /// The encoded pair; `None` for a tombstone, or if the pair is in a value file.
    kv: Option<&'s [u8]>,
    /// Whether the record is stored in chunks, but belongs in a value file.
    is_unmigrated: bool,
    /// The lease of the pair; 0 for none.
    lease: i64,
}

fn load_index(
    backend: &dyn Backend,
    options: Options,
    revision: i64,
    compact_revision: i64,
    note_record: &mut dyn FnMut(&LoadedRecord<'_>),
) -> Result<Index, StorageError> {
    let mut loader = IndexLoader::new(options.value_cache_bytes);
    loader.set_compact_revision(compact_revision);
    let mut error = None;
    let mut newest = REVISION_FRESH;
    let bounds = (schema::record_key(Revision::default()), schema::RECORDS_END);
    records::scan_leaves(backend, &bounds.0, bounds.1, &mut |at, stored| {
        newest = at.main;
        let record = match load_record(backend, at, &stored, revision) {
            Ok(record) => record,
            Err(failure) => {
                error = Some(failure);
                return ControlFlow::Break(());
            }
        };
        note_record(&record);
        loader.add(record.key, record.version, record.kv);
        ControlFlow::Continue(())
    })?;
    if error.is_none() && newest != revision && compact_revision < revision {
        // The record of the newest change must exist, because a compaction retains it even if it is a tombstone. The
        // record may be missing only in an imported store that was compacted at its current revision.
        error = Some(damaged(format!(
            "the last record has revision {newest}, but the state has revision {revision}"
        )));
    }
    error.map_or_else(|| Ok(loader.finish()), Err)
}

/// Checks the record at `at` in a state at `revision`.
fn load_record<'s>(
    backend: &dyn Backend,
    at: Revision,
    stored: &Stored<'s>,
    revision: i64,
) -> Result<LoadedRecord<'s>, StorageError> {
    if matches!(stored, Stored::Head { .. })
        && !backend.contains(&schema::value_key(&schema::record_key(at)))?
    {
        return Err(records::missing_value(at));
    }
    let record = read_record(at, stored).filter(|_| at.main <= revision);
    record.ok_or_else(|| damaged(format!("the record at revision {} is malformed", at.main)))
}

fn read_record<'s>(at: Revision, stored: &Stored<'s>) -> Option<LoadedRecord<'s>> {
    let (kind, kv, len, whole) = match *stored {
        Stored::Head { kv_len, kv } => (EventKind::Put, kv, kv_len, None),
        Stored::Whole(value) => {
            let (kind, kv) = record::split(value)?;
            (kind, kv, u32::try_from(kv.len()).ok()?, Some(value))
        }
    };
    let pair = Pair::decode(kv)?;
    let is_put = kind == EventKind::Put;
    if pair.mod_revision != at.main || !pair.is_sound(is_put) {
        return None;
    }
    let version = KeyVersion {
        main: at.main,
        sub: at.sub,
        create_revision: pair.create_revision,
        version: pair.version,
        len,
    }
    .with_lease(pair.lease);
    let Pair { key, lease, .. } = pair;
    let is_unmigrated = whole.and_then(records::separate_head).is_some();
    let kv = (is_put && whole.is_some()).then_some(kv);
    Some(LoadedRecord { key, version, kv, is_unmigrated, lease })
}
