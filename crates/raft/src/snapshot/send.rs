//! Turns the leader's state into the frames of a snapshot.
//!
//! If the state is sent as records, the records are read at the log position that was reported to openraft, while the
//! history is pinned against compaction. If the state is sent as files, the files are captured later, once the receiver
//! is connected. The reason is that capturing files requires a flush, which would otherwise be repeated every second
//! while the leader retries an unreachable receiver. Because of the delay, the files may contain more entries than
//! openraft assumes. openraft then sends those entries again, as it does after a lost response.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut, BytesMut};
use futures_util::{Stream, StreamExt, stream};
use openraft::errors::{NetworkError, StreamingError};
use prost::encoding::encode_varint;
use quorate_proto::quorate::peer::snapshot_frame::Body;
use quorate_proto::quorate::peer::{
    SnapshotBlock, SnapshotFooter, SnapshotFrame, SnapshotHeader, SnapshotRecords,
};
use quorate_state::SnapshotReader;
use quorate_storage::sled::{FileBlock, FileExport, KeptFiles};
use quorate_storage::{Backend, StorageError};
use quorate_tasks as tasks;

use super::{OutgoingSnapshot, Snapshot, SnapshotData, block_checksum, meta_of};
use crate::codec;
use crate::log::SnapshotTransfer;
use crate::peers::wire;
use crate::replica::Replica;
use crate::types::{SnapshotMeta, TypeConfig, Vote};

/// The size of a frame with records.
const SNAPSHOT_FRAME_BYTES: usize = 512 * 1024;

/// The size of the chunks that the sender reads. It reads the next chunk while it sends the previous one. Smaller reads
/// are expensive, because each starts a new scan and discards what the storage has read ahead.
const SNAPSHOT_READ_BYTES: usize = 4 * 1024 * 1024;

/// A state below this size is sent as records, which takes less than a second and needs no flush.
const FILES_BYTES_MIN: u64 = 16 << 20;

/// Whether `snapshot` may have enough value files to resume an earlier transfer.
pub(crate) fn is_resumable(snapshot: &Snapshot) -> bool {
    let SnapshotData::Outgoing(outgoing) = &snapshot.snapshot else { return false };
    outgoing.backend.size_bytes() >= FILES_BYTES_MIN
}

/// Streams the frames of `snapshot` as fast as the `receiver` reads them. If `kept` is `Some`, the state may be sent as
/// files, without the bytes that `kept` lists. Otherwise it is sent as records. Dropping the returned
/// `SnapshotTransfer` ends the transfer, so keep it until the receiver has responded.
pub(crate) fn send_snapshot(
    receiver: u64,
    vote: Vote,
    snapshot: Snapshot,
    kept: Option<KeptFiles>,
) -> Result<
    (impl Stream<Item = SnapshotFrame> + Send + 'static, Arc<SnapshotTransfer>),
    StreamingError<TypeConfig>,
> {
    let Snapshot { meta, snapshot: SnapshotData::Outgoing(outgoing) } = snapshot else {
        return Err(NetworkError::from_string("a checkpoint has no data to send").into());
    };
    let OutgoingSnapshot { reader, backend, replica } = *outgoing;
    let end = meta.last_log_id.as_ref().map_or(0, |log_id| log_id.index());
    let transfer = replica.log_pins.transfer(receiver, end);
    let started = Arc::clone(&transfer);
    // Runs once the stream is polled.
    let start = async move {
        started.begin();
        let kept_bytes: u64 = kept.iter().flat_map(KeptFiles::values).sum();
        let exported = match kept {
            Some(kept) => export_files(&replica, &vote, kept).await,
            None => None,
        };
        // Files have their own header, because they may contain more entries than `meta` says.
        let header = match &exported {
            Some(exported) => exported.header.clone(),
            None => header_of(&replica, &vote, &meta, reader.revision()),
        };
        let files = exported.map(|exported| exported.files);
        let has_files = files.is_some();
        tracing::info!(revision = header.revision, files = has_files, "sending database snapshot");
        if has_files && kept_bytes > 0 {
            tracing::info!(kept_bytes, "resuming database snapshot");
        }
        let header = if has_files { Body::FilesHeader(header) } else { Body::Header(header) };
        let reader = FrameReader { reader, backend, files, footer: SnapshotFooter::default() };
        let ready = VecDeque::from([SnapshotFrame { body: Some(header) }]);
        let frames = FrameStream { ready, next_chunk: Some(reader.read()) };
        stream::unfold(frames, FrameStream::next)
    };
    Ok((stream::once(start).flatten(), transfer))
}

fn header_of(replica: &Replica, vote: &Vote, meta: &SnapshotMeta, revision: i64) -> SnapshotHeader {
    SnapshotHeader {
        vote: Some(codec::vote_to_pb(vote)),
        last_log_id: meta.last_log_id.as_ref().map(codec::log_id_to_pb),
        membership: Some(codec::stored_membership_to_pb(&meta.last_membership)),
        revision,
        lineage: Some(wire::lineage_to_pb(&replica.log.claim().lineage)),
    }
}

/// The files of a state, and the header that describes that state.
struct ExportedFiles {
    header: SnapshotHeader,
    files: FileExport,
}

/// The files of the current state. `None` if the state has to be sent as records.
async fn export_files(replica: &Replica, vote: &Vote, kept: KeptFiles) -> Option<ExportedFiles> {
    // Hold the state's lock, so that no entry is committed to the storage meanwhile.
    let state = replica.state.read_async().await;
    let header = header_of(replica, vote, &meta_of(&state).ok()?, state.revision());
    let files = state.backend().export_files(files_bytes_min())?.resuming(kept);
    Some(ExportedFiles { header, files })
}

fn files_bytes_min() -> u64 {
    fail::fail_point!("snapshot_as_files", |_| 0);
    FILES_BYTES_MIN
}

/// The stream of frames. The next chunk is read while the current one is being sent.
struct FrameStream {
    ready: VecDeque<SnapshotFrame>,
    next_chunk: Option<tasks::Blocking<Result<Chunk, StorageError>>>,
}

/// Some frames of a snapshot.
pub(super) struct Chunk {
    pub(super) frames: VecDeque<SnapshotFrame>,
    /// Reads the next chunk; `None` after the footer.
    pub(super) reader: Option<FrameReader>,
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
                Ok(Err(error)) => tracing::warn!(%error, "cannot read the snapshot to send"),
                Err(_) => {}
            }
        }
        Some((self.ready.pop_front()?, self))
    }
}

/// Reads the state and builds frames.
pub(super) struct FrameReader {
    /// Kept even while files are sent, because it pins the history. Without the pin, a compaction could replace many
    /// blocks of the files during the transfer.
    pub(super) reader: SnapshotReader,
    pub(super) backend: Arc<dyn Backend>,
    /// If set, these files are sent instead of the records of `reader`.
    pub(super) files: Option<FileExport>,
    pub(super) footer: SnapshotFooter,
}

impl FrameReader {
    /// Runs [`FrameReader::next`] on a thread that may block.
    fn read(self) -> tasks::Blocking<Result<Chunk, StorageError>> {
        tasks::spawn_blocking(move || self.next())
    }

    /// The next frames.
    pub(super) fn next(mut self) -> Result<Chunk, StorageError> {
        fail::fail_point!("snapshot_before_frame");
        let frames = match &mut self.files {
            Some(files) => read_blocks(files, &mut self.footer)?,
            None => self.read_records()?,
        };
        if !frames.is_empty() {
            return Ok(Chunk { frames, reader: Some(self) });
        }
        tracing::info!(frames = self.footer.frames, "sent database snapshot");
        let footer = SnapshotFrame { body: Some(Body::Footer(self.footer)) };
        Ok(Chunk { frames: VecDeque::from([footer]), reader: None })
    }

    /// The next frames with records; empty once all records have been read.
    fn read_records(&mut self) -> Result<VecDeque<SnapshotFrame>, StorageError> {
        let pairs = self.reader.next_chunk(&*self.backend, SNAPSHOT_READ_BYTES)?;
        let mut frames = VecDeque::new();
        let mut encoded = BytesMut::new();
        for (key, value) in pairs.unwrap_or_default() {
            if encoded.is_empty() {
                encoded.reserve(SNAPSHOT_FRAME_BYTES + key.len() + value.len() + 64);
            }
            put_bytes(&mut encoded, &key);
            put_bytes(&mut encoded, &value);
            self.footer.pairs += 1;
            if encoded.len() >= SNAPSHOT_FRAME_BYTES {
                frames.push_back(self.records_frame(encoded.split()));
            }
        }
        if !encoded.is_empty() {
            frames.push_back(self.records_frame(encoded));
        }
        Ok(frames)
    }

    fn records_frame(&mut self, pairs: BytesMut) -> SnapshotFrame {
        let pairs = pairs.freeze();
        let checksum = crc32c::crc32c_append(self.footer.checksum, &pairs);
        let records = SnapshotRecords { sequence: self.footer.frames, pairs, checksum };
        self.footer.frames += 1;
        self.footer.checksum = checksum;
        SnapshotFrame { body: Some(Body::Records(records)) }
    }
}

/// The next frames with blocks; empty once all blocks have been read. The frames are counted in `footer`.
fn read_blocks(
    files: &mut FileExport,
    footer: &mut SnapshotFooter,
) -> Result<VecDeque<SnapshotFrame>, StorageError> {
    let mut frames = VecDeque::new();
    let mut bytes = 0;
    while bytes < SNAPSHOT_READ_BYTES
        && let Some(block) = files.next_block()?
    {
        bytes += block.data.len();
        footer.frames += 1;
        footer.checksum = block_checksum(footer.checksum, &block);
        let FileBlock { name, offset, data } = block;
        let block = SnapshotBlock { name, offset, data, checksum: footer.checksum };
        frames.push_back(SnapshotFrame { body: Some(Body::Block(block)) });
    }
    Ok(frames)
}

fn put_bytes(out: &mut BytesMut, bytes: &[u8]) {
    encode_varint(bytes.len() as u64, out);
    out.put_slice(bytes);
}
