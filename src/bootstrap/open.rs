//! Opens the log and the state of a member, and checks that they match.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;

use quorate_base::config::{Config, StoredHost};
use quorate_base::data_dir::{self, DataDir, DataDirError};
use quorate_base::identity::Identity;
use quorate_base::metrics::Metrics;
use quorate_base::{limits, memory};
use quorate_raft::log::LogStore;
use quorate_raft::types::MemberNode;
use quorate_raft::{BaseSnapshot, SledStateDir, newest_membership};
use quorate_space::DiskAccount;
use quorate_state::IMPORT_LEVEL_MIN;
use quorate_state::level::ClusterVersion;
use quorate_state::{Options, Position, State};
use quorate_storage::StorageError;
use quorate_storage::sled::{DamagedValue, SledBackend, SledOptions};
use quorate_tasks as tasks;
use quorate_wal as wal;

use super::files::has_had_other_members;
use super::import::{self, DataImport, DataImportError};
use super::settings::{self, SecondCluster};
use crate::bootstrap::{self, OpenedFiles};

/// A member's files in its data directory.
pub(crate) struct DiskFiles<'c> {
    pub(crate) config: &'c Config,
    pub(crate) data_dir: DataDir,
    /// Data to import, if the member is new.
    pub(crate) data_import: Option<DataImport>,
    pub(crate) metrics: Arc<Metrics>,
}

/// Warns if every user of the machine can replace files in the data directory. Read access needs no warning, because
/// other users can never read the files.
pub(crate) fn check_permissions(data_dir: &Path) {
    let Ok(mode) = data_dir.metadata().map(|it| it.permissions().mode() & 0o7777) else { return };
    let others_write = 0o002;
    let sticky = 0o1000;
    if mode & others_write != 0 && mode & sticky == 0 {
        let path = data_dir.display();
        let mode = format!("{mode:04o}");
        tracing::warn!(%path, mode, "every user can replace the data of this member; run: chmod 0700 {path}");
    }
}

/// Why the data cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// The directory is locked, damaged, of a newer format, or belongs to another member.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The log is damaged or belongs to another member.
    #[error(transparent)]
    Wal(#[from] wal::WalError),
    /// The imported data cannot be used.
    #[error(transparent)]
    Import(#[from] DataImportError),
    /// The data contradicts the settings.
    #[error(transparent)]
    Settings(#[from] SecondCluster),
    /// The member must start again, because its settings follow from a wrong guess.
    #[error("this member has the host {} in its data", .0.host)]
    GuessedHost(StoredHost),
    /// The state is damaged.
    #[error(
        "{source}; the state in {path} is damaged: remove the member from the cluster, empty \
         its data directory and add it again, or restore a backup"
    )]
    State {
        /// The state's directory.
        path: PathBuf,
        /// What is wrong.
        #[source]
        source: StorageError,
    },
    /// Single values are damaged, and the rest of the state is usable.
    #[error(
        "{problem}. The damage affects {values}. Replace this member, or restore a backup. To keep all other data \
         instead, delete {markers}, start the member, overwrite or delete each key whose current value is damaged, \
         and compact the history"
    )]
    Values {
        /// What is wrong with the first value.
        problem: String,
        /// The keys and revisions.
        values: String,
        /// The files that make a start verify the values.
        markers: String,
    },
    /// The state could not be read or written, for example because the disk is full.
    #[error(
        "{source}; no data was changed. Check the disk and the owner of the files in {path}, and start the member again"
    )]
    StateUnavailable {
        /// The state's directory.
        path: PathBuf,
        /// The error of the operating system.
        #[source]
        source: StorageError,
    },
    /// The log no longer has the entries that follow the state.
    #[error(
        "the state in {path} ends at entry {applied}, but the log starts after {purged}: files of the state were \
         lost. Put them back; or remove the member from the cluster, empty its data directory and add it again; or \
         restore a backup"
    )]
    StateLost {
        /// The state's directory.
        path: PathBuf,
        /// The last entry that was applied to the state.
        applied: u64,
        /// The last entry that was purged from the log.
        purged: u64,
    },
    /// There is a state, but the log is new.
    #[error(
        "the log in {path} is empty, but the state holds entries up to {applied}: files of the log were lost. Put \
         them back; or remove the member from the cluster, empty its data directory and add it again; or restore a \
         backup"
    )]
    LogLost {
        /// The log's directory.
        path: PathBuf,
        /// The last entry that was applied to the state.
        applied: u64,
    },
}

impl OpenError {
    /// Whether files of the member are damaged or lost, so that its data must be replaced. Wrong flags, missing
    /// permissions, a full disk and data of a newer release do not count as damage.
    pub(crate) fn is_damage(&self) -> bool {
        use wal::WalError::{Damaged, MarkerMissing, Missing, NewestMissing};
        match self {
            Self::DataDir(DataDirError::Io { source, .. }) => is_unreadable(source),
            Self::Wal(wal::WalError::Io { source, .. }) => is_unreadable(source),
            Self::StateUnavailable { source, .. } => is_unreadable(&source.source),
            Self::DataDir(error) => error.is_damage(),
            Self::Wal(
                Damaged { .. } | Missing { .. } | NewestMissing { .. } | MarkerMissing { .. },
            )
            | Self::State { .. }
            | Self::Values { .. }
            | Self::StateLost { .. }
            | Self::LogLost { .. } => true,
            Self::Wal(_) | Self::Import(_) | Self::Settings(_) | Self::GuessedHost(_) => false,
        }
    }

    /// Builds the error for a state in `path` that cannot be opened. The error advises removing the data only if the
    /// state is damaged.
    fn state(path: PathBuf, source: StorageError) -> OpenError {
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        match source.source.kind() {
            InvalidData | NotFound | UnexpectedEof => OpenError::State { path, source },
            _ => OpenError::StateUnavailable { path, source },
        }
    }
}

/// Whether `error` reports a bad sector, or damage that the file system has found.
fn is_unreadable(error: &io::Error) -> bool {
    // Compare the texts, because sled keeps no error numbers.
    let text = error.to_string();
    quorate_os::DAMAGE_ERRORS.iter().any(|errno| text.contains(&errno.to_string()))
}

/// Refuses a state with `damaged` values, and names their keys.
fn check_no_damage(state: &State, damaged: &[DamagedValue]) -> Result<(), OpenError> {
    let Some(first) = damaged.first() else { return Ok(()) };
    let describe = |value: &DamagedValue| {
        state.describe_value(&value.key).unwrap_or_else(|| "a value of an unknown key".to_owned())
    };
    let markers: BTreeSet<_> =
        damaged.iter().map(|value| value.marker.display().to_string()).collect();
    Err(OpenError::Values {
        problem: first.problem.clone(),
        values: Vec::from_iter(damaged.iter().map(describe)).join(", "),
        markers: Vec::from_iter(markers).join(" and "),
    })
}

pub(crate) fn state_options(config: &Config) -> Options {
    Options { value_cache_bytes: value_cache_bytes(config, memory::memory_bytes()) }
}

/// The size of the value cache of a member that may use `memory_bytes`. The default share is small, because clients may
/// take a third of the memory, and a member that installs a snapshot has two states.
fn value_cache_bytes(config: &Config, memory_bytes: usize) -> usize {
    const DEFAULT_BYTES_MAX: usize = 8 << 30;
    config.value_cache_bytes.unwrap_or((memory_bytes / 16).min(DEFAULT_BYTES_MAX))
}

impl bootstrap::MemberFiles for DiskFiles<'_> {
    type Error = OpenError;

    fn owner(&self) -> Option<Identity> {
        self.data_dir.identity()
    }

    fn claim(
        &mut self,
        identity: Identity,
        cluster_version: ClusterVersion,
    ) -> Result<(), OpenError> {
        self.data_dir.claim(identity, cluster_version)?;
        import::restore::discard_unfinished(self.config);
        let Some(data_import) = self.data_import.take() else { return Ok(()) };
        if data_import.staging().is_some() {
            // Create the log before the takeover, so that etcd's files stay in place if the disk is full.
            let observer = Arc::new(LogObserver { metrics: Arc::clone(&self.metrics) });
            let account = disk_account(&self.data_dir)?;
            drop(open_log(self.config, &self.data_dir, identity, observer, &account)?);
        }
        Ok(data_import.finish(&mut self.data_dir)?)
    }

    fn cluster_version(&self) -> ClusterVersion {
        self.data_dir.cluster_version()
    }

    fn may_form_cluster(&self) -> bool {
        self.data_dir.may_form_cluster()
    }

    fn forbid_forming(&mut self) -> Result<(), OpenError> {
        Ok(self.data_dir.forbid_forming()?)
    }

    fn has_unfinished_restore(&self) -> bool {
        import::restore::is_unfinished(self.config)
    }

    fn has_new_restore(&self) -> bool {
        self.data_import.is_none() && import::restore::is_finished(self.config)
    }

    fn initial_data(&self) -> Option<BaseSnapshot> {
        self.data_import.as_ref().map(|data_import| data_import.initial_data)
    }

    fn set_restore_aside(&mut self) -> Result<PathBuf, OpenError> {
        // Dropping the import abandons the takeover of files that etcdutl has restored.
        let has_etcd_format = self.data_import.take().is_some_and(|it| it.staging().is_some());
        let Config { data_dir, wal_dir, self_repair, .. } = self.config;
        if !self_repair {
            import::restore::mark_unfinished(self.config)?;
        }
        Ok(data_dir::set_restore_aside(data_dir, wal_dir.as_deref(), has_etcd_format)?)
    }

    async fn import_data(
        &mut self,
        identity: Identity,
        members: &BTreeMap<u64, MemberNode>,
        BaseSnapshot { id: incarnation, restore, .. }: BaseSnapshot,
    ) -> Result<(), OpenError> {
        let mut data_import = self.data_import.take().expect("there is data to import");
        // Members that have restored one file at different times must all skip to the same revision.
        if let Some(restore) = restore {
            data_import.bump_revision = restore.bump_revision.cast_signed();
        }
        let members = members.clone();
        let staging = self.data_dir.new_staging_dir()?;
        let filled = tasks::spawn_blocking(move || {
            data_import.fill(staging.path(), &members, incarnation)?;
            Ok::<_, OpenError>((staging, data_import))
        });
        let (staging, data_import) = filled.await.expect("a panic ends the process")?;
        self.data_dir.switch_to(staging)?;
        self.data_dir.remove_stale_states()?;
        self.data_import = Some(data_import);
        self.claim(identity, ClusterVersion { level: IMPORT_LEVEL_MIN, incarnation })
    }

    fn open(self, identity: Identity) -> Result<OpenedFiles, OpenError> {
        let DiskFiles { config, mut data_dir, metrics, data_import: _ } = self;
        let observer = Arc::new(LogObserver { metrics });
        let account = disk_account(&data_dir)?;
        let path = data_dir.current_state_dir();
        let failed = |source| OpenError::state(path.clone(), source);
        let open_storage = || open_storage(&path, &account);
        let is_new = path.read_dir().is_ok_and(|mut entries| entries.next().is_none());
        let (log, backend) = thread::scope(|scope| {
            // Create a new storage beside the log, so that their flushes overlap. An existing one stays untouched
            // until the log has proved usable.
            let creating = is_new.then(|| scope.spawn(open_storage));
            let log = open_log(config, &data_dir, identity, observer, &account)?;
            let backend = match creating {
                Some(creating) => creating.join().expect("a panic ends the process"),
                None => open_storage(),
            };
            Ok::<_, OpenError>((log, backend.map_err(failed)?))
        })?;
        let damaged = backend.damaged_at_open().to_vec();
        let state = State::open(Arc::new(backend), state_options(config)).map_err(failed)?;
        check_no_damage(&state, &damaged)?;
        // Record the state's cluster version: a restored backup can have a higher feature level than the one recorded
        // when the directory was created.
        data_dir.record_version(state.cluster_version())?;
        check_no_gap(&data_dir, &log, state.applied().unwrap_or_default())?;
        check_members(config, identity, &log, &state)?;
        data_dir.write_placeholder();
        let state_dir = Arc::new(SledStateDir::new(data_dir, limits::STORAGE_CACHE_BYTES, account));
        Ok(OpenedFiles { log, state, state_dir })
    }
}

/// Sets up the disk space accounting that the log shares with the state.
fn disk_account(data_dir: &DataDir) -> Result<DiskAccount, OpenError> {
    let path = data_dir.state_dir();
    DiskAccount::open(&path, &data_dir.wal_dir()).map_err(|error| {
        let source = StorageError::new("measure the free disk space", error);
        OpenError::StateUnavailable { path, source }
    })
}

fn open_storage(path: &Path, account: &DiskAccount) -> Result<SledBackend, StorageError> {
    let volume = Some(Arc::clone(&account.state));
    let options =
        SledOptions { cache_bytes: limits::STORAGE_CACHE_BYTES, volume, ..Default::default() };
    SledBackend::open(path, options)
}

fn open_log(
    config: &Config,
    data_dir: &DataDir,
    identity: Identity,
    observer: Arc<dyn wal::WalObserver>,
    account: &DiskAccount,
) -> Result<LogStore, OpenError> {
    let identity =
        wal::Identity { cluster_id: identity.cluster_id.0, member_id: identity.member_id.0 };
    let mut options = wal::Options::at(&data_dir.wal_dir(), identity)?;
    options.segment_bytes = config.wal_segment_bytes;
    options.format = data_dir.cluster_version().log_format();
    options.observer = observer;
    options.account = Some(account.clone());
    Ok(LogStore::open(options)?)
}

/// Compares the members in `log` and `state` with the settings.
fn check_members(
    config: &Config,
    identity: Identity,
    log: &LogStore,
    state: &State,
) -> Result<(), OpenError> {
    // The rejoin check reports a membership that cannot be decoded.
    let Ok(membership) = newest_membership(log, state) else { return Ok(()) };
    let mut members: BTreeMap<u64, MemberNode> =
        membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
    // An added member has only the name that it has published.
    for (id, published) in state.members() {
        members.entry(*id).and_modify(|node| node.name.clone_from(&published.name));
    }
    settings::check_served(config, identity, &members, has_had_other_members(log, state))?;
    let has_changed = log.has_changed_members() || !state.removed_members().is_empty();
    if let Some(member_id) =
        settings::described_instead(config, identity.member_id, &members, has_changed)
    {
        let path = config.data_dir.clone();
        let expected = Identity { member_id, ..identity };
        return Err(DataDirError::OtherOwner { path, found: identity, expected }.into());
    }
    let own = members.get(&identity.member_id.0);
    if let Some(stored) = own.and_then(|own| settings::corrected_host(config, own)) {
        return Err(OpenError::GuessedHost(stored));
    }
    settings::warn_of_differences(config, &members, &membership.voter_ids().collect());
    Ok(())
}

/// Checks that no entries are missing between the state and the log, and that the log was not lost while the state
/// remained. A member that has lost its log has also lost its vote and the entries that it acknowledged.
fn check_no_gap(data_dir: &DataDir, log: &LogStore, at: Position) -> Result<(), OpenError> {
    let applied = at.index;
    // A state with term 0 is exempt: it comes from a backup, so the log is expected to be empty.
    if log.is_fresh() && at.term > 0 {
        return Err(OpenError::LogLost { path: data_dir.wal_dir(), applied });
    }
    match log.purged_index() {
        Some(purged) if applied < purged => {
            Err(OpenError::StateLost { path: data_dir.current_state_dir(), applied, purged })
        }
        _ => Ok(()),
    }
}

/// Records flushes of the log in metrics.
struct LogObserver {
    metrics: Arc<Metrics>,
}

impl wal::WalObserver for LogObserver {
    fn flushed(&self, flushed: wal::FlushStats) {
        let wal::FlushStats { write_time, sync_time, records, bytes } = flushed;
        self.metrics.wal_synced(write_time, sync_time, records as u64, bytes as u64);
    }

    fn space_low(&self, low: bool) {
        if low {
            tracing::warn!(
                "too little disk space is left, so writes are refused; free some disk space, and check inodes and quotas"
            );
        } else {
            tracing::info!("there is space for the log again");
        }
    }

    fn failed(&self, error: &wal::WalError) {
        // A failed fsync may have lost data that was written before: never continue, never retry.
        tracing::error!(%error, "the log failed; the member exits");
        std::process::exit(tasks::EXIT_STORAGE_FAILED);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_cache_follows_memory_unless_its_size_is_given() {
        let mebibytes = |flags: &[&str], memory_bytes| {
            let no_file = |_: &Path| Err(io::ErrorKind::NotFound.into());
            let parsed = Config::from_env(flags.iter().copied(), [("", ""); 0], no_file).unwrap();
            value_cache_bytes(&parsed.config, memory_bytes) >> 20
        };
        assert_eq!(mebibytes(&[], 128 << 20), 8);
        assert_eq!(mebibytes(&[], 1 << 30), 64);
        assert_eq!(mebibytes(&[], 16 << 30), 1024);
        assert_eq!(mebibytes(&[], usize::MAX), 8192);
        assert_eq!(mebibytes(&["--quorate-value-cache-bytes=67108864"], 16 << 30), 64);
        assert_eq!(mebibytes(&["--quorate-value-cache-bytes=0"], 16 << 30), 0);
    }

    /// Regression: on a full disk, the error advised emptying the data directory.
    #[test]
    fn only_damaged_data_is_to_be_removed() {
        for (kind, is_damaged) in [
            (io::ErrorKind::StorageFull, false),
            (io::ErrorKind::PermissionDenied, false),
            (io::ErrorKind::InvalidData, true),
        ] {
            let source = StorageError::new("open the state", kind.into());
            let text = OpenError::state("state-1".into(), source).to_string();
            assert_eq!(text.contains("empty its data directory"), is_damaged, "{text}");
        }
    }
}
