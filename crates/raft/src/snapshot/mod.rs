//! Snapshots. They are sent and received as a stream, so neither side makes a copy of the data or needs more than a few
//! MiB of memory.
//!
//! The leader streams its state in frames with checksums. A large state is sent as blocks of the storage's files, which
//! neither side has to decode. Otherwise the frames contain records, which members of all releases understand. In both
//! cases the receiver writes to a new, staged storage. The receiver verifies the number of frames and their checksums,
//! makes the staged storage durable, opens it, and then switches to it atomically. If the stream breaks or a process
//! crashes before the switch, the old state is unchanged. The incomplete data is deleted at once, or at the next start
//! after a crash. Only value files, which are most of a large state, are kept for a while after a broken stream, and
//! the next transfer continues with them.
//!
//! - `send`: the leader's side
//! - `receive`: the follower's side, up to a state that can be installed

mod receive;
mod send;

use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_state::{SnapshotReader, State};
use tokio::runtime::Handle;

use super::log::Lineage;
use super::replica::{Replica, to_io_error};
use super::types::{SnapshotMeta, TypeConfig};
use super::{Adopt, codec};
pub(crate) use receive::receive_snapshot;
pub(crate) use send::{is_resumable, send_snapshot};

use quorate_base::limits;
use quorate_storage::Backend;
use quorate_storage::sled::FileBlock;
use quorate_tasks::{self as tasks, clock};

/// The data of a snapshot, as passed to and from openraft.
pub enum SnapshotData {
    /// A checkpoint. The log may be purged up to its position, and there is no data to send.
    Checkpoint,
    /// On the leader: a view of the state at one revision.
    Outgoing(Box<OutgoingSnapshot>),
    /// On the follower: received, verified and durable.
    Received(Box<ReceivedSnapshot>),
}

/// openraft's snapshot with [`SnapshotData`].
pub(crate) type Snapshot = openraft::type_config::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A view of the state to send.
pub struct OutgoingSnapshot {
    reader: SnapshotReader,
    backend: Arc<dyn Backend>,
    replica: Arc<Replica>,
}

/// A received state that is ready to be installed.
pub struct ReceivedSnapshot(DropInBackground<StagedState>);

/// A verified state.
struct StagedState {
    state: State,
    /// The data, if it may not fit into memory beside the old state. `state` is then only its
    /// [outline](State::outline).
    unopened: Option<Arc<dyn Backend>>,
    // Declared after `state`, so that it is dropped last: dropping `adopt` deletes the storage's directory, and the
    // storage must be closed by then.
    adopt: Adopt,
}

/// Drops its value on a thread that may block. Dropping a staged storage flushes it and deletes its files.
struct DropInBackground<T: Send + 'static>(Option<T>);

impl<T: Send + 'static> DropInBackground<T> {
    fn new(value: T) -> Self {
        DropInBackground(Some(value))
    }

    fn into_inner(mut self) -> T {
        self.0.take().expect("the value is taken at most once, at the end")
    }
}

impl<T: Send + 'static> Deref for DropInBackground<T> {
    type Target = T;

    fn deref(&self) -> &T {
        self.0.as_ref().expect("the value is taken at most once, at the end")
    }
}

impl<T: Send + 'static> Drop for DropInBackground<T> {
    fn drop(&mut self) {
        let Some(value) = self.0.take() else { return };
        // Outside of a runtime, it is safe to drop the value on this thread.
        if Handle::try_current().is_ok() {
            drop(tasks::spawn_blocking(move || drop(value)));
        }
    }
}

/// Makes the state durable, including all entries applied so far. The result tells openraft how far the log may be
/// purged.
pub(crate) async fn checkpoint(replica: &Arc<Replica>) -> Result<Snapshot, io::Error> {
    let (meta, backend) = {
        let state = replica.state.read_async().await;
        (meta_of(&state)?, Arc::clone(state.backend()))
    };
    fail::fail_point!("checkpoint_before");
    let began = clock::now();
    let done = tasks::spawn_blocking(move || backend.checkpoint()).await;
    done.map_err(io::Error::other)?.map_err(to_io_error)?;
    replica.peers.metrics().backend_committed(clock::now().saturating_duration_since(began));
    fail::fail_point!("checkpoint_after");
    replica.set_checkpointed(meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index()));
    Ok(Snapshot { meta, snapshot: SnapshotData::Checkpoint })
}

/// The current state, to be sent to a follower.
pub(crate) async fn current(replica: &Arc<Replica>) -> Option<Snapshot> {
    let state = replica.state.read_async().await;
    state.applied()?;
    let meta = meta_of(&state).ok()?;
    let backend = Arc::clone(state.backend());
    let replica = Arc::clone(replica);
    let snapshot = OutgoingSnapshot { reader: SnapshotReader::new(&state), backend, replica };
    Some(Snapshot { meta, snapshot: SnapshotData::Outgoing(Box::new(snapshot)) })
}

fn meta_of(state: &State) -> Result<SnapshotMeta, io::Error> {
    let last_membership = codec::decode_stored_membership(state.membership());
    let last_membership = last_membership.map_err(io::Error::other)?;
    let last_log_id = state.applied().map(codec::log_id_of);
    Ok(SnapshotMeta { last_log_id, last_membership })
}

/// Computes the checksum of a frame that contains `block`. `previous` is the checksum of the preceding frame.
fn block_checksum(previous: u32, block: &FileBlock) -> u32 {
    let parts = [block.name.as_bytes(), &block.offset.to_be_bytes(), &block.data];
    parts.into_iter().fold(previous, crc32c::crc32c_append)
}

/// Replaces the current state with a received one.
pub(crate) async fn install(
    replica: &Arc<Replica>,
    meta: &SnapshotMeta,
    data: SnapshotData,
) -> Result<(), io::Error> {
    let SnapshotData::Received(received) = data else {
        return Err(io::Error::other("only a received snapshot can be installed"));
    };
    let ReceivedSnapshot(staged) = *received;
    assert_eq!(
        staged.state.applied().map(|at| at.index),
        meta.last_log_id.as_ref().map(|log_id| log_id.index()),
        "the metadata must match the snapshot"
    );
    let _guard = InstallGuard::begin(replica);
    replica.record_version(staged.state.cluster_version()).await.map_err(to_io_error)?;
    fail::fail_point!("snapshot_before_flip");
    let replica_for_swap = Arc::clone(replica);
    let membership = meta.last_membership.clone();
    // Opening the state under the lock takes long, so mark the state as busy meanwhile.
    let busy = match staged.unopened {
        Some(_) => Some(replica.state.begin_long_apply(&*replica.state.read_async().await)),
        None => None,
    };
    let installed = tasks::spawn_blocking(move || {
        let StagedState { state, unopened, adopt } = staged.into_inner();
        adopt().map_err(io::Error::other)?;
        fail::fail_point!("snapshot_after_flip");
        let at = state.applied();
        let lineage = Lineage::of_state(&state);
        let revision = state.revision();
        let state_ms = state.time_unix_ms();
        let cluster_version = state.cluster_version();
        let observer = &replica_for_swap.observer;
        *replica_for_swap.replaced_backend.lock() =
            Some(Arc::downgrade(&replica_for_swap.state.backend()));
        let new = |current: &mut State| {
            let Some(backend) = unopened else { return state };
            state.report_like(current);
            // Free the old state's memory before loading the new one.
            *current = state;
            // The old state is gone, so a failure has to end the process. The next start treats it as damage.
            State::open(backend, replica_for_swap.state_options)
                .expect("a verified snapshot can be opened")
        };
        let old = replica_for_swap.state.replace(new, || observer.state_replaced());
        replica_for_swap.clock.reset(state_ms, clock::now());
        replica_for_swap.log.adopt_state(&membership, lineage);
        replica_for_swap.state_replaced(cluster_version, &membership);
        drop(old);
        Ok::<_, io::Error>((at, revision))
    });
    let (at, revision) = installed.await.map_err(io::Error::other)??;
    drop(busy);
    replica.attach_backlog();
    replica.applied_leaders.state_replaced();
    if let Some(at) = at {
        replica.set_checkpointed(at.index);
        replica.set_applied(at);
    }
    replica.observer.snapshot_installed(revision);
    fail::fail_point!("snapshot_after_install");
    tracing::info!(index = at.map(|at| at.index), "applied snapshot");
    // Delete in a separate task: the RPC handler is dropped if the leader's connection breaks during the installation.
    tasks::spawn("delete-replaced-state", delete_replaced_state(Arc::clone(replica)));
    Ok(())
}

/// Counts a running installation in the metrics.
struct InstallGuard(Arc<Replica>);

impl InstallGuard {
    fn begin(replica: &Arc<Replica>) -> InstallGuard {
        replica.peers.metrics().snapshots_applying.fetch_add(1, Relaxed);
        InstallGuard(Arc::clone(replica))
    }
}

impl Drop for InstallGuard {
    fn drop(&mut self) {
        self.0.peers.metrics().snapshots_applying.fetch_sub(1, Relaxed);
    }
}

/// Deletes the storage that a snapshot replaced, once its last reader has finished.
async fn delete_replaced_state(replica: Arc<Replica>) {
    let _guard = replica.snapshot_lock.lock().await;
    let Some(replaced) = replica.replaced_backend.lock().take() else { return };
    while replaced.strong_count() > 0 {
        tokio::time::sleep(limits::CHECKPOINT_POLL).await;
    }
    let state_dir = Arc::clone(&replica.state_dir);
    let removed = tasks::spawn_blocking(move || state_dir.remove_replaced()).await;
    if !matches!(removed, Ok(Ok(()))) {
        tracing::warn!("cannot delete the replaced state; the next start will");
    }
}

#[cfg(test)]
mod tests;
