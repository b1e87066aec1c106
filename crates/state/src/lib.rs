//! The replicated state machine: keys, leases, users and other data models, as a deterministic function of the log.
//!
//! [`State::apply`] executes the commands of one log entry in order. A command either takes full effect or is refused,
//! and every member computes the same result. The changes of an entry are committed to the storage in one batch
//! together with the entry's position, so that after a crash, log replay starts exactly where the stored data ends.
//! Only very large deletions take several batches. These batches are undone at startup unless the last batch was
//! stored.
//!
//! ```text
//!            commands ──▶ apply ──▶ responses, events        the only writer
//!                           │
//!   Range, Txn ──▶ index ◀──┴──▶ batch ──▶ storage           readers see complete entries only
//! ```
//! This crate has no tasks, clocks, randomness, network or logging. Time is part of the log entry. If `apply` returns a
//! [`StorageError`](quorate_storage::StorageError), the state is inconsistent and the member must stop.
//!
//! | modules | content |
//! |---|---|
//! | `apply` | the path of a log entry, from its commands to the commit |
//! | `digest`, `leaderships` | what members compare: a running hash of the entries and their changes; who wrote them |
//! | `command`, `response`, `error` | properties of commands; results; refusals |
//! | `limits`, `shares` | what a log entry may use; how the APIs divide the memory |
//! | `cost` | estimates of the time and the disk space that a command needs |
//! | `kv`, `mvcc`, `revision` | etcd's keys: reads, writes, transactions and history; their index |
//! | `stamps` | the time, the author and the message of each revision |
//! | `requests` | writes with a request id, which take effect once |
//! | `lease`, `queue_calls` | leases and their keys; the calls that wait for a lock or in an election |
//! | `compact`, `retention` | deletion of history; history that outlives it |
//! | `models` | the data of the Redis, ZooKeeper and DynamoDB APIs, without revisions and history |
//! | `backups` | when each backup has last succeeded |
//! | `auth`, `logouts`, `rate_limits` | users, roles and permissions; their ended tokens; limits for their writes |
//! | `cluster`, `alarm`, `level` | feature level and members; alarms; what each feature level introduced |
//! | `copy` | a cluster that follows another one, and the switch to it |
//! | `schema`, `records`, `open` | layout of the storage; long records; loading at a start |
//! | `legacy`, `migration` | how entries of old feature levels are replayed; moves their long values to value files |
//! | `snapshot` | copies for members, and copies in etcd's file format |

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;

mod alarm;
mod apply;
pub mod auth;
mod backups;
mod cluster;
mod command;
mod compact;
mod copy;
mod cost;
mod digest;
pub mod error;
mod kv;
mod leaderships;
mod lease;
mod legacy;
pub mod level;
mod limits;
pub mod logouts;
mod migration;
mod models;
mod mvcc;
mod open;
mod queue_calls;
mod rate_limits;
mod records;
mod requests;
pub mod response;
mod retention;
pub mod revision;
mod schema;
mod shares;
pub mod snapshot;
mod stamps;
#[cfg(test)]
mod testing;

pub use apply::{ApplyOptions, CommittedEntry};
pub use auth::{Access, Auth, AuthError, Caller, Credential};
pub use command::{Api, CommandProperties, properties, requests_in};
pub use compact::CompactStep;
pub use compact::pins::Pin;
pub use copy::CopyError;
pub use cost::ApplyPlan;
pub use cost::space::Space;
pub use error::RequestError;
pub use kv::change_list::ChangeList;
pub use kv::count::COMPACTION_KEY;
pub use kv::creation::CreatedKey;
pub use kv::encoded_kvs::FetchedPair;
pub use kv::entry_reads::{DiskCalls, EntryReads, Preloaded};
pub use kv::event::{Event, EventKind};
pub use kv::hash::{HashJob, HashResult};
pub use kv::history::{History, HistoryLimits};
pub use kv::key_range::KeyRange;
pub use kv::range::{RangePlan, SizeLimit};
pub use kv::rollback::{Difference, ROLLBACK_BYTES_MAX, RollbackPlan};
pub use kv::txn_read::{TxnPlan, TxnRead};
pub use kv::write::KEPT_RESPONSE_BYTES_MAX;
pub use kv::{bulk, check, hash, history, key_range, range, txn};
pub use leaderships::LEADERSHIPS_MAX;
pub use lease::{Lease, LeaseExpiries};
pub use legacy::IMPORT_LEVEL_MIN;
pub use limits::{Limits, steps_in};
pub use migration::Migration;
pub use models::dynamodb::read_changes;
pub use models::kind::ModelKind;
pub use models::reports::{ModelTotals, Notices, RedisTotals, ZooKeeperTotals};
pub use models::store::ModelExport;
pub use quorate_data_model::Cost;
pub use quorate_redis::Tracker;
pub use requests::REQUEST_ID_SECONDS;
pub use response::{
    Applied, DeleteRangeResult, LeaseExpireResult, LeaseInfo, OpResult, PutResult, RangeResult,
    Repeated, Response, RollbackResult, TxnOpResult, TxnResult,
};
pub use retention::{
    RETENTION_BUCKET, RETENTION_BYTES_DEFAULT, RETENTION_KEY_BYTES_MAX, Replay, Replayed,
    SUMMARY_BYTES_MAX, TOMBSTONE_BYTES, Trim, keeps_history, plan_eviction, plan_forgetting,
    plan_purge, plan_summary, plan_trim,
};
pub use revision::{Position, Revision};
pub use snapshot::export::{Export, RecordSizes, SizesStep};
pub use snapshot::import::{Import, ImportError, ImportOptions};
pub use snapshot::{SnapshotReader, SnapshotWriter};

use compact::Compaction;
use compact::pins::Pins;
use copy::staged::Staged;
use digest::Subject;
use kv::range::View;
use kv::write::{Changes, PendingWrites, WriteTxn};
use leaderships::Leaderships;
use lease::Leases;
use models::all::Models;
use mvcc::index::Index;
use queue_calls::QueueCalls;
use quorate_data_model::{Digest, Meter, Priority};
use quorate_proto::etcdserverpb::CompactionRequest;
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{AuthChange, Cluster, Command, PublishMember};
use quorate_storage::Backend;
use requests::Requests;
use retention::Retention;
use schema::Progress;
use stamps::Stamps;

/// Local settings. They must not influence the result of any command.
#[derive(Debug, Clone, Copy)]
pub struct Options {
    /// Memory for encoded pairs, in bytes.
    pub value_cache_bytes: usize,
}

/// The replicated state of one member.
#[derive(Debug)]
pub struct State {
    backend: Arc<dyn Backend>,
    index: Index,
    revision: i64,
    applied: Option<Position>,
    digest: Option<Digest>,
    leaderships: Leaderships,
    time_unix_ms: u64,
    membership: Bytes,
    members: BTreeMap<u64, PublishMember>,
    cluster: Cluster,
    auth: Auth,
    leases: Leases,
    compaction: Compaction,
    pins: Pins,
    /// The first record that may still have to be moved to a value file; see [`Migration`].
    unmigrated: Option<Revision>,
    models: Models,
    stamps: Stamps,
    requests: Requests,
    /// Shared with readers, which keep the version with which they have started.
    retention: Arc<Retention>,
    queue_calls: QueueCalls,
    staged: Staged,
    /// The current entry's [`ApplyOptions::result_bytes_max`].
    result_bytes_max: usize,
    /// The current entry's [`CommittedEntry::time_of_day_ms`]; 0 between entries.
    time_of_day_ms: u64,
    /// The limits in effect for the current entry; `None` between entries.
    limits: Option<Limits>,
    /// What the current entry has used of its limits.
    meter: Meter,
    /// The current entry's [`ApplyOptions::reads`].
    entry_reads: EntryReads,
}

impl State {
    /// The storage.
    pub fn backend(&self) -> &Arc<dyn Backend> {
        &self.backend
    }

    /// The position of the last applied entry.
    pub fn applied(&self) -> Option<Position> {
        self.applied
    }

    /// The encoded membership that was last passed to [`State::apply_membership`]; empty before the first call.
    pub fn membership(&self) -> Bytes {
        self.membership.clone()
    }

    /// The revision of the last change; 1 in a fresh store.
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The lowest readable revision; as in etcd, -1 before the first compaction.
    pub fn compact_revision(&self) -> i64 {
        self.compaction.requested
    }

    /// The state's clock: the highest timestamp of all applied entries.
    pub fn time_unix_ms(&self) -> u64 {
        self.time_unix_ms
    }

    /// What each member published about itself, by member id.
    pub fn members(&self) -> &BTreeMap<u64, PublishMember> {
        &self.members
    }

    /// The size of the pairs that are cached in memory.
    pub fn cached_bytes(&self) -> usize {
        self.index.cached_bytes()
    }

    /// The size of etcd's keys and values with their history, before compression.
    pub fn uncompressed_bytes(&self) -> u64 {
        self.index.pair_bytes
    }

    /// The number of live keys.
    pub fn key_count(&self) -> i64 {
        self.index.count(KeyRange::Span { start: b"", end: None })
    }

    fn progress(&self) -> Option<Progress> {
        let time_unix_ms = self.time_unix_ms;
        let revision = self.revision;
        let digest = self.digest;
        self.applied.map(|position| Progress { position, time_unix_ms, revision, digest })
    }

    /// Runs `work` in a write transaction, and stores the transaction's changes in `changes`.
    fn in_txn<T>(
        &mut self,
        pending: &mut PendingWrites,
        changes: &mut Changes,
        work: impl FnOnce(&mut WriteTxn<'_>) -> T,
    ) -> T {
        let mut txn = WriteTxn::new(self, pending);
        let result = work(&mut txn);
        *changes = txn.finish();
        result
    }

    fn change_auth(
        &mut self,
        change: &AuthChange,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        if let Some(change) = &change.change {
            let (cost, growth) = self.auth.cost_of(change);
            self.check_share_of(Priority::Medium, growth, self.auth.memory_bytes)?;
            self.meter.charge(cost)?;
        }
        let level = self.level();
        let earlier_writes = pending.metadata.writes.len();
        self.auth.change(change, level, &mut pending.metadata)?;
        // Each of these pairs is one changed user, role or setting.
        for (key, value) in &pending.metadata.writes[earlier_writes..] {
            pending.digest.add(Subject::Auth, key);
            pending.digest.add(Subject::Auth, value.as_deref().unwrap_or_default());
        }
        if let Some(Change::UserDelete(request)) = &change.change {
            self.remove_access_keys_of(&request.name);
            self.remove_rate_limit(&request.name, pending);
            self.remove_logouts(&request.name, pending);
        }
        Ok(Response::Auth)
    }

    /// Refuses `command` if an active alarm forbids it, if the cluster is a copy, or if its user lacks the permission.
    fn authorize(&self, command: &Command) -> Result<(), RequestError> {
        let Some(body) = &command.body else { return Ok(()) };
        self.check_copy(command, body)?;
        self.check_alarms(body)?;
        self.check_permission(command, body)
    }

    fn check_permission(&self, command: &Command, body: &Body) -> Result<(), RequestError> {
        if self.auth.is_enabled()
            && let Some(access) = command::required_access(body)
        {
            self.permits_command(command, access)?;
        }
        Ok(())
    }

    fn apply_compact(
        &mut self,
        request: &CompactionRequest,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        check::compact(request)?;
        self.compact(request.revision, pending)?;
        Ok(Response::Compact)
    }

    fn view(&self) -> View<'_> {
        let compact_revision = self.compaction.requested;
        View { index: &self.index, revision: self.revision, compact_revision }
    }
}
