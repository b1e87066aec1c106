//! Sending snapshots.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::StreamExt;
use openraft::errors::{NetworkError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{NetSnapshot, RPCOption};
use openraft::raft::SnapshotResponse;
use parking_lot::Mutex;
use quorate_base::limits;
use quorate_proto::quorate::peer::snapshot_frame::Body;
use quorate_proto::quorate::peer::{SnapshotFrame, SnapshotReply};
use quorate_storage::sled::KeptFiles;
use quorate_tasks::clock;
use tonic::Status;

use super::failed_transfers::Attempt;
use super::{NetworkClient, client_on, diverged, transfer_time};
use crate::peers::{CONFLICTING_HISTORY, Traffic, wire};
use crate::snapshot::{Snapshot, SnapshotData, is_resumable, send_snapshot};
use crate::types::{TypeConfig, Vote};

/// How long a receiver may take to verify and open a complete snapshot. On timeout, the sender starts over.
const SNAPSHOT_INSTALL_TIMEOUT: Duration = Duration::from_secs(300);

/// The delay before the next snapshot after this member has canceled a transfer. Longer than
/// [`limits::CHECKPOINT_POLL`], so that the log can be purged in between.
const SNAPSHOT_RETRY: Duration = Duration::from_secs(1);

/// The delay before another snapshot is sent to a receiver that ran out of disk space.
const SNAPSHOT_SPACE_RETRY: Duration = Duration::from_secs(10);

/// The outcome of a transfer.
enum TransferEnd {
    /// The receiver has installed the snapshot.
    Installed(SnapshotReply),
    /// The receiver has refused the snapshot, or the connection has failed.
    Failed(Status),
    /// This member has given up.
    Canceled(Status),
}

impl NetSnapshot<TypeConfig> for NetworkClient {
    type SnapshotData = SnapshotData;

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        self.check_neither_taken_out()?;
        let mut client = client_on(self.channel(Traffic::Log)?);
        let kept = self.kept_files(&snapshot).await?;
        let attempt = self.failed_transfers.next(self.target, kept.values().sum());
        let kept = attempt.has_files.then_some(kept);
        let (frames, transfer) = send_snapshot(self.target, vote, snapshot, kept)?;
        let deadline = Arc::new(Mutex::new(clock::now() + limits::SNAPSHOT_FRAME_TIMEOUT));
        let extended = Arc::clone(&deadline);
        let frames =
            frames.inspect(move |frame| *extended.lock() = clock::now() + frame_timeout(frame));
        let call = self.peers.request(self.target, frames);
        let mut cancel = pin!(cancel);
        let end = tokio::select! {
            biased;
            // Dropping the call closes the stream, and the receiver discards all but the value files.
            closed = cancel.as_mut() => return Err(StreamingError::Closed(closed)),
            () = self.comparison.wait_taken_out() => TransferEnd::Canceled(diverged()),
            answer = client.install_snapshot(call) => match answer {
                Ok(reply) => TransferEnd::Installed(reply.into_inner()),
                Err(status) => TransferEnd::Failed(status),
            },
            () = deadline_passed(&deadline) => {
                self.failed_transfers.add(self.target, attempt);
                TransferEnd::Canceled(no_progress())
            }
            () = transfer.canceled() => TransferEnd::Canceled(log_purged()),
        };
        match end {
            TransferEnd::Installed(reply) => match wire::vote_from_pb(reply.vote) {
                Ok(vote) => {
                    transfer.installed();
                    self.failed_transfers.clear(self.target);
                    Ok(SnapshotResponse::new(self.reported(vote)))
                }
                Err(error) => Err(NetworkError::new(&error).into()),
            },
            // The receiver's disk is full. Unpin the log and pause, because an immediate retry would fail, too.
            TransferEnd::Failed(status) if status.code() == tonic::Code::ResourceExhausted => {
                self.peers.log_problem(self.target, "a member has no disk space", status.message());
                drop(transfer);
                let closed = tokio::time::timeout(SNAPSHOT_SPACE_RETRY, cancel).await;
                Err(closed.map_or(Unreachable::new(&status).into(), StreamingError::Closed))
            }
            TransferEnd::Failed(status) => Err(self.transfer_failed(&status, attempt)),
            TransferEnd::Canceled(status) => {
                let member = format!("{:x}", self.target);
                let reason = status.message();
                tracing::warn!(member, reason, "sending a database snapshot was canceled");
                // Unpin the log, so that it can be purged during the pause. The next attempt pins it again.
                drop(transfer);
                let pause = tokio::time::timeout(SNAPSHOT_RETRY, cancel);
                match pause.await {
                    Ok(closed) => Err(StreamingError::Closed(closed)),
                    // The log was purged here, which says nothing about the receiver or the connection.
                    Err(_) if status.code() == tonic::Code::Aborted => {
                        Err(Unreachable::new(&status).into())
                    }
                    Err(_) => Err(self.delivery_failed(&status).into()),
                }
            }
        }
    }
}

impl NetworkClient {
    /// Refuses a snapshot from a member that is taken out, and one to such a member, which would not accept it.
    fn check_neither_taken_out(&self) -> Result<(), Unreachable<TypeConfig>> {
        self.check_not_taken_out()?;
        let is_refused = self.peers.health().report_of(self.target).is_taken_out();
        if is_refused { Err(Unreachable::new(&diverged())) } else { Ok(()) }
    }

    /// The value files that the receiver has kept from earlier transfers.
    async fn kept_files(
        &mut self,
        snapshot: &Snapshot,
    ) -> Result<KeptFiles, StreamingError<TypeConfig>> {
        if !is_resumable(snapshot) {
            return Ok(KeptFiles::new());
        }
        let kept = self.peers.kept_files(self.target, limits::SNAPSHOT_FRAME_TIMEOUT).await;
        kept.map_err(|status| self.failed(&status).into())
    }

    /// Records what the failure of a transfer says about its receiver.
    fn transfer_failed(&mut self, status: &Status, attempt: Attempt) -> StreamingError<TypeConfig> {
        if is_rejected(status) {
            self.failed_transfers.add(self.target, attempt);
        }
        if status.metadata().contains_key(CONFLICTING_HISTORY) {
            self.peers.stale_disk().report_conflict(self.target);
        }
        // A receiver that rejects a snapshot has got it.
        if is_rejected(status) { self.failed(status) } else { self.delivery_failed(status) }.into()
    }
}

/// Whether the snapshot stream stalled or ended early, or the receiver could not use the snapshot. In these cases,
/// sending the state as files a second time may fail in the same way.
fn is_rejected(status: &Status) -> bool {
    use tonic::Code::{Aborted, DeadlineExceeded, Internal, InvalidArgument};
    matches!(status.code(), Aborted | DeadlineExceeded | Internal | InvalidArgument)
}

/// How long the receiver of `frame` may take to request the next frame. If `frame` is the last frame, returns how long
/// the receiver may take to respond.
fn frame_timeout(frame: &SnapshotFrame) -> Duration {
    match &frame.body {
        Some(Body::Footer(_)) => SNAPSHOT_INSTALL_TIMEOUT,
        Some(Body::Records(records)) => {
            limits::SNAPSHOT_FRAME_TIMEOUT + transfer_time(records.pairs.len())
        }
        Some(Body::Block(block)) => {
            limits::SNAPSHOT_FRAME_TIMEOUT + transfer_time(block.data.len())
        }
        Some(Body::Header(_) | Body::FilesHeader(_)) | None => limits::SNAPSHOT_FRAME_TIMEOUT,
    }
}

/// Completes once `deadline` has passed. The deadline may be moved during the wait.
async fn deadline_passed(deadline: &Mutex<Instant>) {
    loop {
        let until = *deadline.lock();
        if until <= clock::now() {
            return;
        }
        tokio::time::sleep_until(until.into()).await;
    }
}

fn no_progress() -> Status {
    Status::unavailable("the member has stopped receiving the snapshot")
}

fn log_purged() -> Status {
    Status::aborted("the log after the snapshot was purged")
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::peer::{SnapshotFooter, SnapshotRecords};

    use super::*;

    #[test]
    fn frame_timeout_depends_on_frame() {
        let frame = |body| frame_timeout(&SnapshotFrame { body: Some(body) });
        let pairs = vec![0_u8; 512 * 1024].into();
        let records = Body::Records(SnapshotRecords { pairs, ..Default::default() });
        assert_eq!(frame(records), limits::SNAPSHOT_FRAME_TIMEOUT + Duration::from_secs(8));
        let footer = Body::Footer(SnapshotFooter::default());
        assert_eq!(frame(footer), SNAPSHOT_INSTALL_TIMEOUT);
    }

    #[tokio::test(start_paused = true)]
    async fn deadline_can_be_extended() {
        let start = clock::now();
        let deadline = Mutex::new(start + Duration::from_secs(20));
        let moved = async {
            tokio::time::sleep(Duration::from_secs(19)).await;
            *deadline.lock() = start + Duration::from_secs(50);
        };
        tokio::join!(deadline_passed(&deadline), moved);
        assert_eq!(clock::now().duration_since(start).as_secs(), 50);
    }
}
