//! Snapshots: sent and received as a stream, without a copy of the data and with a few MiB of memory on each side.
//!
//! The leader records the applied position and blocks compaction at its revision. Then it streams the records from the
//! storage in frames with checksums. The receiver writes them to a new, staged storage. It verifies their number and
//! checksums, makes the data durable and opens it, and then switches to it atomically. If the stream breaks or a
//! process crashes before that, the old state is unchanged. The incomplete data is deleted at once, or at the next
//! start after a crash.

mod space;

use std::collections::VecDeque;
use std::io;
use std::ops::Deref;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use futures_util::{Stream, stream};
use openraft::errors::{NetworkError, StreamingError};
use prost::encoding::{decode_varint, encode_varint};
use tokio::runtime::Handle;
use tokio::task::JoinHandle;
use tonic::{Code, Status, Streaming};

use super::backlog_limit::BacklogLimit;
use super::log::{LogPins, SnapshotTransfer};
use super::peers::wire;
use super::replica::{Replica, to_io_error};
use super::types::{SnapshotMeta, TypeConfig, Vote};
use super::{StagedStore, StateDir, Store, codec};
pub(crate) use space::SnapshotSpace;

use crate::pb::quorate::peer::snapshot_frame::Body;
use crate::pb::quorate::peer::{SnapshotFooter, SnapshotFrame, SnapshotHeader, SnapshotRecords};
use crate::state::{SnapshotReader, SnapshotWriter, State};
use crate::storage::{Backend, StorageError};
use crate::{clock, limits, tasks};

/// The size of a snapshot frame.
const SNAPSHOT_FRAME_BYTES: usize = 512 * 1024;

/// The size of the chunks that the sender reads. It reads the next chunk while it sends the previous one. Smaller reads
/// are expensive, because each starts a new scan and discards what the storage has read ahead.
const SNAPSHOT_READ_BYTES: usize = 4 * 1024 * 1024;

/// The receiver stops reading frames while more than this many bytes of the snapshot are waiting to be written.
const SNAPSHOT_BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;

/// What openraft handles as a snapshot.
pub enum SnapshotData {
    /// A checkpoint: the log up to it may be purged, and there is no data to send.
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
    backend: Arc<Box<dyn Backend>>,
    log_pins: Arc<LogPins>,
}

/// A received state that is ready to be installed.
pub struct ReceivedSnapshot(DropInBackground<StagedState>);

/// A verified and opened state.
struct StagedState {
    state: Store,
    // Declared after the storage, which must be closed before its directory is deleted.
    adopt: Activate,
}

/// Makes a staged storage the current one. If it is dropped instead, the storage's directory is deleted.
type Activate = Box<dyn FnOnce() -> Result<(), StorageError> + Send + Sync>;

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
        // Without a runtime, this thread may block.
        if Handle::try_current().is_ok() {
            drop(tasks::spawn_blocking(move || drop(value)));
        }
    }
}

/// Makes everything applied so far durable. The result tells openraft up to where the log may be purged.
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
pub(crate) async fn current(replica: &Replica) -> Option<Snapshot> {
    let state = replica.state.read_async().await;
    state.applied()?;
    let meta = meta_of(&state).ok()?;
    let backend = Arc::clone(state.backend());
    let log_pins = Arc::clone(&replica.log_pins);
    let snapshot = OutgoingSnapshot { reader: SnapshotReader::new(&state), backend, log_pins };
    Some(Snapshot { meta, snapshot: SnapshotData::Outgoing(Box::new(snapshot)) })
}

fn meta_of(state: &Store) -> Result<SnapshotMeta, io::Error> {
    let last_membership = codec::decode_stored_membership(state.membership());
    let last_membership = last_membership.map_err(io::Error::other)?;
    let last_log_id = state.applied().map(codec::log_id_of);
    Ok(SnapshotMeta { last_log_id, last_membership })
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
    let installed = tasks::spawn_blocking(move || {
        let StagedState { state, adopt } = staged.into_inner();
        adopt().map_err(io::Error::other)?;
        fail::fail_point!("snapshot_after_flip");
        let at = state.applied();
        let revision = state.revision();
        let state_ms = state.time_unix_ms();
        let cluster_version = state.cluster_version();
        let observer = &replica_for_swap.observer;
        let old = replica_for_swap.state.replace(state, || observer.state_replaced());
        *replica_for_swap.replaced_backend.lock() = Some(Arc::downgrade(old.backend()));
        replica_for_swap.clock.reset(state_ms, clock::now());
        replica_for_swap.log.adopt_membership(&membership, at.map(codec::log_id_of));
        replica_for_swap.state_replaced(cluster_version, &membership);
        drop(old);
        Ok::<_, io::Error>((at, revision))
    });
    let (at, revision) = installed.await.map_err(io::Error::other)??;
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

/// Streams the frames of `snapshot` at the speed of the `receiver`. The returned transfer must be kept until the
/// receiver has responded.
pub(crate) fn send_snapshot(
    receiver: u64,
    vote: Vote,
    snapshot: Snapshot,
) -> Result<
    (impl Stream<Item = SnapshotFrame> + Send + 'static, Arc<SnapshotTransfer>),
    StreamingError<TypeConfig>,
> {
    let SnapshotData::Outgoing(outgoing) = snapshot.snapshot else {
        return Err(NetworkError::from_string("a checkpoint has no data to send").into());
    };
    let header = SnapshotHeader {
        vote: Some(codec::vote_to_pb(&vote)),
        last_log_id: snapshot.meta.last_log_id.as_ref().map(codec::log_id_to_pb),
        membership: Some(codec::stored_membership_to_pb(&snapshot.meta.last_membership)),
        revision: outgoing.reader.revision(),
    };
    let end = snapshot.meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index());
    let transfer = outgoing.log_pins.transfer(receiver, end);
    let started = Arc::clone(&transfer);
    let mut to_log = Some(header.revision);
    let reader = FrameReader { snapshot: outgoing, footer: SnapshotFooter::default() };
    let header = SnapshotFrame { body: Some(Body::Header(header)) };
    let frames = FrameStream { ready: VecDeque::from([header]), next_chunk: Some(reader.read()) };
    let frames = stream::unfold(frames, move |frames| {
        // Log only once the stream is polled, because an unreachable receiver is retried every second.
        if let Some(revision) = to_log.take() {
            tracing::info!(revision, "sending database snapshot");
        }
        started.begin();
        frames.next()
    });
    Ok((frames, transfer))
}

/// The stream of frames. The next chunk is read while the current one is being sent.
struct FrameStream {
    ready: VecDeque<SnapshotFrame>,
    next_chunk: Option<JoinHandle<Result<Chunk, StorageError>>>,
}

/// Some frames of a snapshot.
struct Chunk {
    frames: VecDeque<SnapshotFrame>,
    /// Reads the next chunk; `None` after the footer.
    reader: Option<FrameReader>,
}

impl FrameStream {
    async fn next(mut self) -> Option<(SnapshotFrame, FrameStream)> {
        if self.ready.is_empty() {
            match self.next_chunk.take()?.await {
                Ok(Ok(chunk)) => {
                    self.ready = chunk.frames;
                    self.next_chunk = chunk.reader.map(FrameReader::read);
                }
                // The stream ends without a footer, so the receiver refuses it and openraft retries.
                Ok(Err(error)) => tracing::error!(%error, "cannot read the snapshot to send"),
                Err(_) => {}
            }
        }
        Some((self.ready.pop_front()?, self))
    }
}

/// Reads the state and builds frames.
struct FrameReader {
    snapshot: Box<OutgoingSnapshot>,
    footer: SnapshotFooter,
}

impl FrameReader {
    /// Runs [`FrameReader::next`] on a thread that may block.
    fn read(self) -> JoinHandle<Result<Chunk, StorageError>> {
        tasks::spawn_blocking(move || self.next())
    }

    /// The next frames.
    fn next(mut self) -> Result<Chunk, StorageError> {
        fail::fail_point!("snapshot_before_frame");
        let backend = Arc::clone(&self.snapshot.backend);
        let pairs = self.snapshot.reader.next_chunk(&*backend, SNAPSHOT_READ_BYTES)?;
        let Some(pairs) = pairs else {
            tracing::info!(pairs = self.footer.pairs, "sent database snapshot");
            let footer = SnapshotFrame { body: Some(Body::Footer(self.footer)) };
            return Ok(Chunk { frames: VecDeque::from([footer]), reader: None });
        };
        let mut frames = VecDeque::new();
        let mut encoded = BytesMut::new();
        for (key, value) in pairs {
            if encoded.is_empty() {
                encoded.reserve(SNAPSHOT_FRAME_BYTES + key.len() + value.len() + 64);
            }
            put_bytes(&mut encoded, &key);
            put_bytes(&mut encoded, &value);
            self.footer.pairs += 1;
            if encoded.len() >= SNAPSHOT_FRAME_BYTES {
                frames.push_back(self.frame(encoded.split().freeze()));
            }
        }
        if !encoded.is_empty() {
            frames.push_back(self.frame(encoded.freeze()));
        }
        Ok(Chunk { frames, reader: Some(self) })
    }

    fn frame(&mut self, pairs: Bytes) -> SnapshotFrame {
        let checksum = crc32c::crc32c_append(self.footer.checksum, &pairs);
        let records = SnapshotRecords { sequence: self.footer.frames, pairs, checksum };
        self.footer.frames += 1;
        self.footer.checksum = checksum;
        SnapshotFrame { body: Some(Body::Records(records)) }
    }
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    encode_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}

fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(decode_varint(from).ok()?).ok()?;
    (length <= from.remaining()).then(|| from.split_to(length))
}

/// Receives a snapshot from the leader `from`. Returns it with the leader's vote. The caller must hold
/// [`Replica::snapshot_lock`].
pub(crate) async fn receive_snapshot(
    replica: &Replica,
    from: u64,
    mut frames: Streaming<SnapshotFrame>,
) -> Result<(Vote, Snapshot), Status> {
    let Some(SnapshotFrame { body: Some(Body::Header(header)) }) = next_frame(&mut frames).await?
    else {
        return Err(Status::invalid_argument("a snapshot must start with a header"));
    };
    let space = Arc::clone(&replica.snapshot_space);
    if !space.begin() {
        return Err(Status::resource_exhausted("the receiver has too little disk space"));
    }
    tracing::info!(revision = header.revision, "receiving database snapshot");
    let (vote, meta) = read_header(&header, from)?;
    if let Some(index) = replica.log.conflict_with_snapshot(&meta) {
        return Err(replica.peers.refuse_history(from, "snapshot", index));
    }
    let timer = replica.peers.metrics().snapshots_received.start_timer();
    let mut receiver = {
        let state_dir = Arc::clone(&replica.state_dir);
        blocking(move || SnapshotReceiver::begin(&*state_dir).map(DropInBackground::new)).await?
    };
    let backlog_limit = BacklogLimit::new(SNAPSHOT_BACKLOG_BYTES_MAX);
    backlog_limit.attach(&**receiver.backend);
    let footer = loop {
        match next_frame(&mut frames).await?.and_then(|frame| frame.body) {
            Some(Body::Records(records)) => {
                let space = Arc::clone(&space);
                let take = move || {
                    space.check()?;
                    receiver.into_inner().take(records).map(DropInBackground::new)
                };
                receiver = blocking(take).await?;
                backlog_limit.wait(|| receiver.backend.backlog_bytes()).await;
            }
            Some(Body::Footer(footer)) => break footer,
            _ => return Err(Status::aborted("the snapshot ended before its footer")),
        }
    };
    let options = replica.state_options;
    let expected = meta.clone();
    let finish = move || receiver.into_inner().finish(&footer, &expected, options);
    let staged = blocking(finish).await?;
    timer.observe_duration();
    Ok((vote, Snapshot { meta, snapshot: SnapshotData::Received(Box::new(staged)) }))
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

async fn next_frame(
    frames: &mut Streaming<SnapshotFrame>,
) -> Result<Option<SnapshotFrame>, Status> {
    let next = tokio::time::timeout(limits::SNAPSHOT_FRAME_TIMEOUT, frames.message());
    next.await
        .map_err(|_| Status::deadline_exceeded("the leader has stopped sending the snapshot"))?
}

fn read_header(header: &SnapshotHeader, from: u64) -> Result<(Vote, SnapshotMeta), Status> {
    let malformed = || Status::invalid_argument("malformed snapshot header");
    let vote = wire::leader_vote_from_pb(header.vote, from).map_err(|_| malformed())?;
    let membership = header.membership.clone().ok_or_else(malformed)?;
    let last_membership = codec::stored_membership_from_pb(membership).map_err(|_| malformed())?;
    let last_log_id = header.last_log_id.map(wire::log_id_from_pb).transpose();
    let last_log_id = last_log_id.map_err(|_| malformed())?;
    // openraft panics if an entry belongs to a later leader than the sender.
    let is_later = last_log_id.is_some_and(|last| last.leader_id > vote.leader_id);
    if is_later || *last_membership.log_id() > last_log_id {
        return Err(malformed());
    }
    Ok((vote, SnapshotMeta { last_log_id, last_membership }))
}

/// Runs `work` on a thread that may block. Its error ends the transfer, and the leader starts another one.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Status> {
    match tasks::spawn_blocking(work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => {
            tracing::error!(%error, "cannot receive the database snapshot");
            // `ResourceExhausted` makes the leader pause. After other errors it retries at once.
            let is_full = error.source.kind() == io::ErrorKind::StorageFull;
            let code = if is_full { Code::ResourceExhausted } else { Code::Internal };
            Err(Status::new(code, error.to_string()))
        }
        Err(panic) => Err(Status::internal(panic.to_string())),
    }
}

/// A snapshot that is being received.
struct SnapshotReceiver {
    backend: Arc<Box<dyn Backend>>,
    // Declared after the storage, which must be closed before its directory is deleted.
    adopt: Activate,
    footer: SnapshotFooter,
}

impl SnapshotReceiver {
    fn begin(state_dir: &dyn StateDir) -> Result<SnapshotReceiver, StorageError> {
        let StagedStore { backend, adopt } = state_dir.stage()?;
        fail::fail_point!("snapshot_after_begin");
        Ok(SnapshotReceiver {
            backend: Arc::new(backend),
            adopt,
            footer: SnapshotFooter::default(),
        })
    }

    /// Verifies one frame and writes its pairs.
    fn take(mut self, records: SnapshotRecords) -> Result<SnapshotReceiver, StorageError> {
        let checksum = crc32c::crc32c_append(self.footer.checksum, &records.pairs);
        if checksum != records.checksum || records.sequence != self.footer.frames {
            return Err(damaged("a frame"));
        }
        let mut rest = records.pairs;
        let mut pairs = Vec::new();
        while rest.has_remaining() {
            let pair = take_bytes(&mut rest).and_then(|key| Some((key, take_bytes(&mut rest)?)));
            pairs.push(pair.ok_or_else(|| damaged("a pair"))?);
        }
        self.footer.frames += 1;
        self.footer.pairs += pairs.len() as u64;
        self.footer.checksum = checksum;
        fail::fail_point!("snapshot_before_chunk");
        SnapshotWriter::new(&*self.backend).write_chunk(pairs)?;
        fail::fail_point!("snapshot_after_chunk");
        Ok(self)
    }

    /// Verifies the totals, makes the data durable and opens it.
    fn finish(
        self,
        footer: &SnapshotFooter,
        expected: &SnapshotMeta,
        options: crate::state::Options,
    ) -> Result<ReceivedSnapshot, StorageError> {
        fail::fail_point!("snapshot_before_verify");
        if self.footer != *footer {
            return Err(damaged("the footer"));
        }
        fail::fail_point!("snapshot_before_flush");
        SnapshotWriter::new(&*self.backend).finish()?;
        fail::fail_point!("snapshot_after_flush");
        let state = State::open(self.backend, options)?;
        // The checksums do not cover the header.
        if !meta_of(&state).is_ok_and(|meta| meta == *expected) {
            return Err(damaged("the header"));
        }
        Ok(ReceivedSnapshot(DropInBackground::new(StagedState { state, adopt: self.adopt })))
    }
}

fn damaged(what: &str) -> StorageError {
    let source = io::Error::new(io::ErrorKind::InvalidData, "checksum or count does not match");
    StorageError::new(format!("receiving a snapshot: {what}"), source)
}

#[cfg(test)]
mod tests;
