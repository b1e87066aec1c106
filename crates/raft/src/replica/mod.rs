//! [`Replica`]: the state with its log, clock and peers, shared by the node, the state machine and the snapshot code.
//!
//! - `state_lock`: the lock around the state, which never blocks the raft thread for long
//! - `state_dir`: where the state is stored
//! - `comparison/`: compares the digests of the members, and finds those that have diverged
//! - `forks`: refuses candidates and leaders whose history contradicts the committed entries
//! - `disk_space`: the room that is left for the log and for the state
//! - `backlog_limit`: waits while the storage has too much to write
//! - `large_entry`: whether a large entry is being decoded or stored
//! - `disk_watch`: whether an entry's reads advance or hang
//! - `applied_marker`: records which entries a member has ever applied
//! - `replay_marker`: records in which command a member has crashed
//! - `lost_writes`: when a write of unknown outcome is certainly lost
//! - `sole_member`: when a member may read its state without a read round
//! - `member_list`: the members as clients see them
//! - `snapshot_space`: refuses snapshots that do not fit on the disk
//! - `kept_files`: deletes the value files of a snapshot transfer that is not resumed

pub(super) mod applied_marker;
pub(super) mod backlog_limit;
pub(super) mod comparison;
pub(super) mod disk_space;
mod disk_watch;
pub(super) mod forks;
pub(super) mod kept_files;
mod large_entry;
pub(super) mod lost_writes;
pub(super) mod member_list;
pub(super) mod replay_marker;
pub(super) mod snapshot_space;
pub(super) mod sole_member;
pub(super) mod state_dir;
pub(super) mod state_lock;

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::{Mutex, RwLock};
use quorate_base::limits;
use quorate_proto::quorate::command::Logouts;
use quorate_state::level::{self, ClusterVersion};
use quorate_state::{Options, Position, State};
use quorate_storage::{Backend, StorageError};
use quorate_tasks::{self as tasks, clock, watch};

use self::backlog_limit::BacklogLimit;
use self::comparison::Comparison;
use self::disk_space::DiskSpace;
use self::forks::Forks;
use self::kept_files::KeptFilesExpiry;
use self::large_entry::LargeEntryWork;
use self::lost_writes::AppliedLeaders;
use self::snapshot_space::SnapshotSpace;
use self::sole_member::SoleMember;
use self::state_lock::StateLock;
use super::log::{LogPins, LogStore};
use super::peers::Peers;
use super::time::cluster_clock::ClusterClock;
use super::types::StoredMembership;
use super::{Observer, StateDir};

/// A write queue above this size holds the changes of a large entry. Ordinary entries exceed the limit by much less.
const LARGE_BACKLOG_BYTES: usize =
    limits::STORAGE_BACKLOG_BYTES_MAX + 8 * limits::PROPOSAL_BYTES_MAX;

/// The replicated state and everything around it.
pub(crate) struct Replica {
    /// The replicated state.
    pub(crate) state: Arc<StateLock>,
    /// Options for opening the state of a received snapshot.
    pub(crate) state_options: Options,
    /// The clock that all members share.
    pub(crate) clock: ClusterClock,
    pub(crate) log: LogStore,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) state_dir: Arc<dyn StateDir>,
    pub(crate) disk: Arc<DiskSpace>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) forks: Forks,
    /// Held while a snapshot is being received, so that only one is received at a time.
    pub(crate) snapshot_lock: tokio::sync::Mutex<()>,
    pub(crate) snapshot_space: Arc<SnapshotSpace>,
    pub(crate) kept_files_expiry: KeptFilesExpiry,
    /// The storage that a snapshot replaced, until its files are removed.
    pub(crate) replaced_backend: Mutex<Option<Weak<dyn Backend>>>,
    backlog_limit: BacklogLimit,
    pub(super) large_entry_work: LargeEntryWork,
    /// Keeps log entries from being purged while members that are receiving a snapshot still need them.
    pub(crate) log_pins: Arc<LogPins>,
    applied: watch::Sender<u64>,
    pub(crate) applied_leaders: AppliedLeaders,
    /// The state is durable up to this index at least, so the log may be purged up to here.
    checkpointed: AtomicU64,
    /// The last entry that may have been sent to other members without the cluster's incarnation id.
    last_unidentified_index: AtomicU64,
    /// See [`Replica::auth_revision`].
    auth_revision: AtomicU64,
    /// A copy of [`State::logouts`], so that tokens can be checked while the state is busy.
    pub(crate) logouts: RwLock<Vec<Logouts>>,
    pub(super) sole_member: Arc<SoleMember>,
}

/// What a [`Replica`] is built from.
pub(crate) struct ReplicaParts {
    pub(crate) state: State,
    pub(crate) state_options: Options,
    pub(crate) log: LogStore,
    pub(crate) observer: Arc<dyn Observer>,
    pub(crate) state_dir: Arc<dyn StateDir>,
    pub(crate) peers: Arc<Peers>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) sole_member: Arc<SoleMember>,
}

impl Replica {
    pub(crate) fn new(parts: ReplicaParts) -> Arc<Replica> {
        let applied_leaders = AppliedLeaders::new(parts.state.applied());
        let index = parts.state.applied().map_or(0, |at| at.index);
        let state_ms = parts.state.time_unix_ms();
        let member_id = parts.sole_member.member_id();
        let disk = parts.state_dir.disk_account();
        let replica = Arc::new(Replica {
            state: Arc::new(StateLock::new(parts.state)),
            state_options: parts.state_options,
            clock: ClusterClock::new(member_id, state_ms, clock::now()),
            log: parts.log.clone(),
            forks: Forks::new(&parts.log, &parts.peers, &parts.comparison),
            observer: parts.observer,
            kept_files_expiry: KeptFilesExpiry::default(),
            snapshot_space: Arc::new(SnapshotSpace::new(Arc::clone(&disk.state))),
            disk: Arc::new(DiskSpace { account: disk, log: parts.log }),
            state_dir: parts.state_dir,
            peers: parts.peers,
            comparison: parts.comparison,
            snapshot_lock: tokio::sync::Mutex::new(()),
            replaced_backend: Mutex::new(None),
            backlog_limit: BacklogLimit::new(limits::STORAGE_BACKLOG_BYTES_MAX),
            large_entry_work: LargeEntryWork::default(),
            log_pins: Arc::default(),
            applied: watch::Sender::new(index),
            applied_leaders,
            // The storage contains only durable data when it is opened.
            checkpointed: AtomicU64::new(index),
            last_unidentified_index: AtomicU64::new(0),
            auth_revision: AtomicU64::new(0),
            logouts: RwLock::default(),
            sole_member: parts.sole_member,
        });
        replica.attach_backlog();
        replica.sync_with_state();
        replica
    }

    /// Subscribes to the write queue of the current storage.
    pub(crate) fn attach_backlog(&self) {
        self.backlog_limit.attach(&*self.state.backend());
    }

    /// Waits while the storage's write queue is too long.
    pub(crate) async fn wait_backlog(&self) {
        let is_large = self.state.backlog_bytes() > LARGE_BACKLOG_BYTES;
        let _storing = is_large.then(|| self.large_entry_work.begin());
        self.backlog_limit.wait(|| self.state.backlog_bytes()).await;
    }

    /// Whether expensive work delays entries: the state [is held up](StateLock::is_held_up), or a large entry is being
    /// decoded or stored. Storing never ends if the disk hangs, so callers must limit how long they wait.
    pub(crate) fn has_expensive_work(&self) -> bool {
        self.state.is_held_up() || self.large_entry_work.is_running()
    }

    /// Records `cluster_version` in the data directory, and switches the log to the format of that version. Must be
    /// called before any data that requires this version is written or sent.
    pub(crate) async fn record_version(
        self: &Arc<Self>,
        cluster_version: ClusterVersion,
    ) -> Result<(), StorageError> {
        let state_dir = Arc::clone(&self.state_dir);
        let recorded = tasks::spawn_blocking(move || state_dir.record_version(cluster_version));
        recorded.await.map_err(|panic| {
            StorageError::new("recording the feature level", io::Error::other(panic))
        })??;
        self.log.use_format(cluster_version.log_format());
        Ok(())
    }

    /// Publishes that the state has reached `cluster_version`. Every later call to another member carries this version.
    pub(crate) fn publish_version(&self, cluster_version: ClusterVersion) {
        let version = self.peers.version();
        let before = version.cluster_version();
        if cluster_version == before {
            return;
        }
        if self.lacks_incarnation() {
            // No acknowledgement counts as proof until the last index without the incarnation is known.
            self.last_unidentified_index.store(u64::MAX, Ordering::Release);
            version.set_cluster_version(cluster_version);
            // Entries appended from now on are sent with the incarnation.
            let last = self.log.last_index().unwrap_or(0);
            self.last_unidentified_index.store(last, Ordering::Release);
        } else {
            version.set_cluster_version(cluster_version);
        }
        let release = level::release_of(cluster_version.level);
        tracing::info!(
            feature_level = cluster_version.level.0,
            release,
            "all members support this feature level; it is now in effect"
        );
    }

    /// Whether an acknowledgement of entry `index` proves that its sender belongs to this incarnation of the cluster.
    ///
    /// The first entries of two incarnations can have the same leader, term and index. A member of the other
    /// incarnation would acknowledge such entries, believing that it already has them. So an acknowledgement counts as
    /// proof only if its entry was sent together with the incarnation id.
    pub(crate) fn identifies_incarnation(&self, index: u64) -> bool {
        !self.lacks_incarnation() && index > self.last_unidentified_index.load(Ordering::Acquire)
    }

    /// Whether the cluster is new: it has neither an incarnation id nor data.
    fn lacks_incarnation(&self) -> bool {
        self.peers.version().cluster_version().incarnation == 0 && self.state.revision() == 1
    }

    /// Updates what this member knows of the cluster from the current state.
    fn sync_with_state(&self) {
        let state = self.state.read();
        // An empty state has no version, so keep the one from the data directory.
        if state.applied().is_some() {
            self.peers.version().set_cluster_version(state.cluster_version());
        }
        self.comparison.state_replaced(&state);
        self.peers.removed_members().update(&state);
        self.set_auth_revision(state.auth().active_revision());
        *self.logouts.write() = state.logouts().to_vec();
        self.disk.account.state.set_tombstone_bytes(state.leased_tombstone_bytes());
    }

    /// Updates the replica after a snapshot has replaced the state and the membership.
    pub(crate) fn state_replaced(
        &self,
        cluster_version: ClusterVersion,
        membership: &StoredMembership,
    ) {
        self.publish_version(cluster_version);
        self.sync_with_state();
        self.sole_member.membership_changed(membership);
    }

    /// 0 while authentication is disabled, otherwise a number that changes with every change of users and roles.
    pub(crate) fn auth_revision(&self) -> u64 {
        self.auth_revision.load(Ordering::Acquire)
    }

    /// Publishes a new auth revision. Must be called before a client gets the response to the change of users or roles.
    pub(crate) fn set_auth_revision(&self, revision: u64) {
        self.auth_revision.store(revision, Ordering::Release);
    }

    /// Publishes that every entry up to `at` is applied, and that the outcomes of its commands are delivered.
    pub(crate) fn set_applied(&self, at: Position) {
        debug_assert!(at.index >= self.applied_index(), "the applied index never decreases");
        self.applied_leaders.applied(at);
        self.sole_member.applied(at);
        self.clock.set_applied(at);
        self.applied.send_replace(at.index);
    }

    /// Records that the state is durable up to entry `index`.
    pub(crate) fn set_checkpointed(&self, index: u64) {
        self.checkpointed.fetch_max(index, Ordering::AcqRel);
    }

    /// The state is durable up to this index at least.
    pub(crate) fn checkpointed_index(&self) -> u64 {
        self.checkpointed.load(Ordering::Acquire)
    }

    /// Whether this member has found damage in its state on disk. The flag stays set until a snapshot replaces the
    /// state.
    pub(crate) fn is_damaged(&self) -> bool {
        self.state.backend().is_damaged()
    }

    /// Watches the index of the last applied entry.
    pub(crate) fn applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    /// Index of the last applied entry.
    pub(crate) fn applied_index(&self) -> u64 {
        *self.applied.borrow()
    }
}

/// Wraps a storage error in the type that openraft expects.
pub(crate) fn to_io_error(error: StorageError) -> io::Error {
    io::Error::other(error)
}
