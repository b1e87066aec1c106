//! Turns the frames of a snapshot into a state that is verified, durable and open.

use std::io;
use std::sync::Arc;

use bytes::{Buf, Bytes};
use prost::encoding::decode_varint;
use quorate_base::{limits, memory};
use quorate_proto::quorate::peer::snapshot_frame::Body;
use quorate_proto::quorate::peer::{
    SnapshotBlock, SnapshotFooter, SnapshotFrame, SnapshotHeader, SnapshotRecords,
};
use quorate_state::{Options, SnapshotWriter, State};
use quorate_storage::sled::{FileBlock, FileImport};
use quorate_storage::{Backend, StorageError};
use quorate_tasks::{self as tasks, clock};
use tonic::{Code, Status, Streaming};

use super::{
    DropInBackground, ReceivedSnapshot, Snapshot, SnapshotData, StagedState, block_checksum,
    meta_of,
};
use crate::log::reaches;
use crate::peers::wire;
use crate::replica::Replica;
use crate::replica::backlog_limit::BacklogLimit;
use crate::types::{SnapshotMeta, Vote};
use crate::{Adopt, StagedFiles, StagedStore, StateDir, codec};

/// The receiver stops reading frames while more than this many bytes of records are waiting to be written.
const SNAPSHOT_BACKLOG_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The old state serves reads while the new one is loaded only if its data takes at most this part of the memory.
const KEPT_STATE_PART: u64 = 16;

/// Receives a snapshot from the leader `from`. Returns it with the leader's vote. The caller must hold
/// [`Replica::snapshot_lock`].
pub(crate) async fn receive_snapshot(
    replica: &Replica,
    from: u64,
    mut frames: Streaming<SnapshotFrame>,
) -> Result<(Vote, Snapshot), Status> {
    let (header, has_files) = match next_frame(&mut frames).await?.and_then(|frame| frame.body) {
        Some(Body::Header(header)) => (header, false),
        Some(Body::FilesHeader(header)) => (header, true),
        _ => return Err(Status::invalid_argument("a snapshot must start with a header")),
    };
    let space = Arc::clone(&replica.snapshot_space);
    let measured = Arc::clone(&space);
    if !blocking(replica, move || Ok(measured.begin(clock::now()))).await? {
        return Err(Status::resource_exhausted("the receiver has too little disk space"));
    }
    tracing::info!(revision = header.revision, "receiving database snapshot");
    let (vote, meta) = read_header(&header, from)?;
    let claim = wire::claim_from_pb(header.lineage, header.last_log_id);
    let claim = claim.map_err(|error| Status::invalid_argument(error.to_string()))?;
    replica.forks.check_snapshot(from, &claim)?;
    let timer = replica.peers.metrics().snapshots_received.start_timer();
    let _expiry = has_files.then(|| replica.kept_files_expiry.begin(&replica.state_dir));
    let mut receiver = {
        let state_dir = Arc::clone(&replica.state_dir);
        let begin = move || SnapshotReceiver::begin(&*state_dir, has_files);
        blocking(replica, move || begin().map(DropInBackground::new)).await?
    };
    let backlog_limit = BacklogLimit::new(SNAPSHOT_BACKLOG_BYTES_MAX);
    if let Target::Records(backend) = &receiver.target {
        backlog_limit.attach(&**backend);
    }
    let footer = loop {
        match next_frame(&mut frames).await?.and_then(|frame| frame.body) {
            Some(Body::Footer(footer)) => break footer,
            Some(body) => {
                let space = Arc::clone(&space);
                let take = move || {
                    let _claim = space.claim_frame(clock::now())?;
                    receiver.into_inner().take(body).map(DropInBackground::new)
                };
                receiver = blocking(replica, take).await?;
                backlog_limit.wait(|| receiver.backlog_bytes()).await;
            }
            None => return Err(Status::aborted("the snapshot ended before its footer")),
        }
    };
    let data_bytes = {
        let state = replica.state.read_async().await;
        state.data_bytes() + state.history_memory_bytes()
    };
    let fits_twice = data_bytes <= memory::memory_bytes() as u64 / KEPT_STATE_PART;
    // If two states may not fit into memory, the new one is opened only when it replaces the old one.
    let options = fits_twice.then_some(replica.state_options);
    let expected = meta.clone();
    let state_dir = Arc::clone(&replica.state_dir);
    let finish = move || {
        let staged = receiver.into_inner().finish(&footer, &expected, options)?;
        state_dir.discard_kept_files();
        Ok(staged)
    };
    let staged = blocking(replica, finish).await?;
    timer.observe_duration();
    Ok((vote, Snapshot { meta, snapshot: SnapshotData::Received(Box::new(staged)) }))
}

async fn next_frame(
    frames: &mut Streaming<SnapshotFrame>,
) -> Result<Option<SnapshotFrame>, Status> {
    let next = tokio::time::timeout(limits::SNAPSHOT_FRAME_TIMEOUT, frames.message());
    next.await
        .map_err(|_| Status::deadline_exceeded("the leader has stopped sending the snapshot"))?
}

pub(super) fn read_header(
    header: &SnapshotHeader,
    from: u64,
) -> Result<(Vote, SnapshotMeta), Status> {
    let malformed = || Status::invalid_argument("malformed snapshot header");
    let vote = wire::leader_vote_from_pb(header.vote, from).map_err(|_| malformed())?;
    let membership = header.membership.clone().ok_or_else(malformed)?;
    let last_membership = codec::stored_membership_from_pb(membership).map_err(|_| malformed())?;
    let last_log_id = header.last_log_id.map(wire::log_id_from_pb).transpose();
    let last_log_id = last_log_id.map_err(|_| malformed())?;
    // Refuse a snapshot whose last entry is from a later leader than the sender: openraft would panic.
    let is_later = last_log_id.is_some_and(|last| last.leader_id > vote.leader_id);
    // The membership must come from an entry that the snapshot includes.
    let lacks_membership = last_membership.log_id().is_some_and(|at| !reaches(last_log_id, at));
    if is_later || lacks_membership {
        return Err(malformed());
    }
    Ok((vote, SnapshotMeta { last_log_id, last_membership }))
}

/// Runs `work` on a thread that may block. An error ends the transfer and deletes the kept value files, so the leader
/// then starts a new transfer from the beginning.
async fn blocking<T: Send + 'static>(
    replica: &Replica,
    work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
) -> Result<T, Status> {
    let state_dir = Arc::clone(&replica.state_dir);
    let work = move || work().inspect_err(|_| state_dir.discard_kept_files());
    match tasks::spawn_blocking(work).await {
        Ok(Ok(value)) => Ok(value),
        Ok(Err(error)) => {
            tracing::error!(%error, "cannot receive the database snapshot");
            // Report a full disk as `ResourceExhausted`, which makes the leader pause. After any other error, the
            // leader retries at once.
            let is_full = quorate_space::is_full(&error.source);
            let code = if is_full { Code::ResourceExhausted } else { Code::Internal };
            Err(Status::new(code, error.to_string()))
        }
        Err(panic) => Err(Status::internal(panic.to_string())),
    }
}

/// A snapshot that is being received.
pub(super) struct SnapshotReceiver {
    pub(super) target: Target,
    // Declared after `target`, so that it is dropped later: dropping `adopt` deletes the storage's directory, and the
    // storage must be closed by then.
    pub(super) adopt: Adopt,
    /// The totals of the frames so far.
    pub(super) footer: SnapshotFooter,
}

/// Where the frames are written.
pub(super) enum Target {
    Records(Arc<dyn Backend>),
    Files(FileImport),
}

impl SnapshotReceiver {
    pub(super) fn begin(
        state_dir: &dyn StateDir,
        has_files: bool,
    ) -> Result<SnapshotReceiver, StorageError> {
        let (target, adopt) = if has_files {
            let StagedFiles { import, adopt } = state_dir.stage_files()?;
            (Target::Files(import), adopt)
        } else {
            let StagedStore { backend, adopt } = state_dir.stage()?;
            (Target::Records(backend), adopt)
        };
        fail::fail_point!("snapshot_after_begin");
        Ok(SnapshotReceiver { target, adopt, footer: SnapshotFooter::default() })
    }

    /// Bytes that were received but are not written yet.
    fn backlog_bytes(&self) -> usize {
        match &self.target {
            Target::Records(backend) => backend.backlog_bytes(),
            Target::Files(_) => 0,
        }
    }

    /// Verifies one frame and writes its content.
    pub(super) fn take(mut self, frame: Body) -> Result<SnapshotReceiver, StorageError> {
        fail::fail_point!("snapshot_before_chunk");
        match (&mut self.target, frame) {
            (Target::Records(backend), Body::Records(records)) => {
                SnapshotWriter::new(&**backend)
                    .write_chunk(read_pairs(records, &mut self.footer)?)?;
            }
            (Target::Files(import), Body::Block(block)) => {
                import.write(read_block(block, &mut self.footer)?)?;
            }
            _ => return Err(damaged("the kind of a frame")),
        }
        fail::fail_point!("snapshot_after_chunk");
        Ok(self)
    }

    /// Verifies the totals, makes the data durable, and opens it with `options`. Without them, that is left to the
    /// installation.
    pub(super) fn finish(
        self,
        footer: &SnapshotFooter,
        expected: &SnapshotMeta,
        options: Option<Options>,
    ) -> Result<ReceivedSnapshot, StorageError> {
        fail::fail_point!("snapshot_before_verify");
        if self.footer != *footer {
            return Err(damaged("the footer"));
        }
        fail::fail_point!("snapshot_before_flush");
        let backend: Arc<dyn Backend> = match self.target {
            Target::Records(backend) => {
                SnapshotWriter::new(&*backend).finish()?;
                backend
            }
            Target::Files(import) => Arc::new(import.finish()?),
        };
        fail::fail_point!("snapshot_after_flush");
        let (state, unopened) = match options {
            Some(options) => (State::open(backend, options)?, None),
            None => (State::outline(&*backend)?, Some(backend)),
        };
        // Compare the header with the state, because the checksums do not cover the header.
        if !meta_of(&state).is_ok_and(|meta| meta == *expected) {
            return Err(damaged("the header"));
        }
        Ok(ReceivedSnapshot(DropInBackground::new(StagedState {
            state,
            unopened,
            adopt: self.adopt,
        })))
    }
}

/// Verifies a frame with records, and counts it in `footer`.
fn read_pairs(
    records: SnapshotRecords,
    footer: &mut SnapshotFooter,
) -> Result<Vec<(Bytes, Bytes)>, StorageError> {
    let checksum = crc32c::crc32c_append(footer.checksum, &records.pairs);
    if checksum != records.checksum || records.sequence != footer.frames {
        return Err(damaged("a frame"));
    }
    let mut rest = records.pairs;
    let mut pairs = Vec::new();
    while rest.has_remaining() {
        let pair = take_bytes(&mut rest).and_then(|key| Some((key, take_bytes(&mut rest)?)));
        pairs.push(pair.ok_or_else(|| damaged("a pair"))?);
    }
    footer.frames += 1;
    footer.pairs += pairs.len() as u64;
    footer.checksum = checksum;
    Ok(pairs)
}

/// Verifies a frame with a block, and counts it in `footer`.
fn read_block(
    frame: SnapshotBlock,
    footer: &mut SnapshotFooter,
) -> Result<FileBlock, StorageError> {
    let SnapshotBlock { name, offset, data, checksum } = frame;
    let block = FileBlock { name, offset, data };
    if block_checksum(footer.checksum, &block) != checksum {
        return Err(damaged("a frame"));
    }
    footer.frames += 1;
    footer.checksum = checksum;
    Ok(block)
}

fn damaged(what: &str) -> StorageError {
    let source = io::Error::new(io::ErrorKind::InvalidData, "checksum or count does not match");
    StorageError::new(format!("receiving a snapshot: {what}"), source)
}

fn take_bytes(from: &mut Bytes) -> Option<Bytes> {
    let length = usize::try_from(decode_varint(from).ok()?).ok()?;
    (length <= from.remaining()).then(|| from.split_to(length))
}
