//! The member's part of continuous backups: pages of the committed log, and exact copies of the state.
//!
//! The member keeps nothing about a reader, and retains no log for it. So a slow or absent reader cannot delay writes
//! or fill the disk. A reader that has fallen behind the log starts again with a copy of the state.
//!
//! **Invariant:** a reader gets entries only if its cursor is in this member's history. An index and a term are not
//! enough to check that: two clusters that were restored from one file can have different entries with the same index
//! and term.

use std::io;
use std::sync::Arc;

use quorate_base::memory::Charge;
use quorate_proto::quorate::operate::{LogCursor, LogEntry, LogPage, StateDigest, StoredPair};
use quorate_state::{SnapshotReader, State};
use quorate_storage::{Backend, StorageError};
use tokio::sync::MutexGuard;

use crate::{Backups, Error, Worker, run_blocking};

/// The approximate size of the pairs in one part of a copy.
const PART_BYTES: usize = 1024 * 1024;

/// Why the log or the state was not read.
#[derive(Debug, thiserror::Error)]
pub enum ContinuousError {
    /// The entries after the cursor are gone.
    #[error("the member has purged the log after entry {0}")]
    Purged(u64),
    /// The cursor is from another cluster, or from before a restore.
    #[error("the history of the cluster does not contain entry {0} of the backup")]
    OtherHistory(u64),
    /// Any other error of the member, such as a lost majority or a storage failure.
    #[error(transparent)]
    Attempt(#[from] Error),
}

impl From<io::Error> for ContinuousError {
    fn from(error: io::Error) -> ContinuousError {
        Error::from(StorageError::new("read the log for a backup", error)).into()
    }
}

/// The state at one log entry, as the pairs of its storage.
pub struct StateCopy {
    /// Describes the state.
    pub digest: StateDigest,
    reader: SnapshotReader,
    backend: Arc<dyn Backend>,
    _memory: Charge,
}

impl StateCopy {
    /// Returns the next pairs, or `None` at the end.
    ///
    /// # Errors
    /// If the storage fails.
    pub async fn next(mut self) -> Result<Option<(Vec<StoredPair>, StateCopy)>, Error> {
        run_blocking(move || {
            let pairs = self.reader.next_chunk(&*self.backend, PART_BYTES)?;
            let pair = |(key, value)| StoredPair { key, value };
            Ok::<_, Error>(pairs.map(|pairs| (pairs.into_iter().map(pair).collect(), self)))
        })
        .await
    }
}

impl Backups {
    /// Reads the applied entries that follow `after`. Without a cursor, returns only the current position.
    ///
    /// # Errors
    /// If the member cannot continue after the cursor, or has no majority.
    pub async fn read_log(
        &self,
        worker: &Worker,
        after: Option<LogCursor>,
    ) -> Result<LogPage, ContinuousError> {
        let time_unix_ms = self.node.clocks.time_of_day_ms();
        let _turn = self.log_turn(worker).await?;
        let (applied, digest) = self.applied_after(after).await?;
        let mut page = LogPage { entries: Vec::new(), end: Some(applied), digest: None };
        if let Some(after) = after.filter(|after| after.index < applied.index) {
            page.entries = self.node.log.read_committed(after.index + 1, applied.index).await?;
            let last = page.entries.last().ok_or(ContinuousError::Purged(after.index))?;
            if last.index < applied.index {
                page.end = Some(cursor_of(last, applied.incarnation));
                return Ok(page);
            }
        }
        page.digest = Some(StateDigest { time_unix_ms, ..digest });
        Ok(page)
    }

    /// Starts a copy of the current state, which includes the entry at `after`. It keeps `memory` until it is dropped.
    ///
    /// # Errors
    /// As [`Backups::read_log`].
    pub async fn copy_state(
        self: &Arc<Self>,
        worker: &Worker,
        after: Option<LogCursor>,
        memory: Charge,
    ) -> Result<StateCopy, ContinuousError> {
        let turn = self.log_turn(worker).await?;
        self.applied_after(after).await?;
        drop(turn);
        let backups = Arc::clone(self);
        let copy = run_blocking(move || {
            let state = backups.reads.blocking_state();
            let time_unix_ms = backups.node.clocks.time_of_day_ms();
            let digest = StateDigest { time_unix_ms, ..digest_of(&state) };
            let backend = Arc::clone(state.backend());
            Ok::<_, Error>(StateCopy {
                digest,
                reader: SnapshotReader::for_backup(&state),
                backend,
                _memory: memory,
            })
        });
        Ok(copy.await?)
    }

    /// Waits until the state is current, and no other client reads the log.
    async fn log_turn(&self, worker: &Worker) -> Result<MutexGuard<'_, ()>, Error> {
        self.reads.barrier(worker).await?;
        Ok(self.log_reader.lock().await)
    }

    /// Checks that the state descends from `after`. Returns the cursor of the last applied entry, and the state's digest
    /// with `time_unix_ms` left at 0.
    async fn applied_after(
        &self,
        after: Option<LogCursor>,
    ) -> Result<(LogCursor, StateDigest), ContinuousError> {
        let (version, at, digest) = {
            let state = self.reads.state().await;
            (state.cluster_version(), state.applied().unwrap_or_default(), digest_of(&state))
        };
        // Right after a snapshot has replaced the state, the log may still have entries that were never committed. So
        // check that it has the last applied entry. By log matching, all earlier entries are then correct, too.
        let applied = self.cursor_at(at.index, version.incarnation).await?;
        let applied = applied.filter(|it| it.term == at.term).ok_or(Error::LeaderChanged)?;
        let Some(after) = after else { return Ok((applied, digest)) };
        if after.incarnation != version.incarnation || after.index > at.index {
            return Err(ContinuousError::OtherHistory(after.index));
        }
        let own = self.cursor_at(after.index, version.incarnation).await?;
        let own = own.ok_or(ContinuousError::Purged(after.index))?;
        let are_known = own.checksum != 0 && after.checksum != 0;
        if own.term != after.term || (are_known && own.checksum != after.checksum) {
            return Err(ContinuousError::OtherHistory(after.index));
        }
        Ok((applied, digest))
    }

    /// The cursor of the entry at `index`; `None` if the log does not know that entry.
    async fn cursor_at(&self, index: u64, incarnation: u64) -> io::Result<Option<LogCursor>> {
        if let Some(entry) = self.node.log.read_committed(index, index).await?.first() {
            return Ok(Some(cursor_of(entry, incarnation)));
        }
        let purged = self.node.log.last_purged().await?.filter(|purged| purged.index == index);
        Ok(purged.map(|purged| LogCursor { incarnation, index, term: purged.term, checksum: 0 }))
    }
}

fn cursor_of(entry: &LogEntry, incarnation: u64) -> LogCursor {
    let checksum = crc32c::crc32c(&entry.proposal);
    LogCursor { incarnation, index: entry.index, term: entry.term, checksum }
}

fn digest_of(state: &State) -> StateDigest {
    StateDigest {
        index: state.applied().unwrap_or_default().index,
        time_unix_ms: 0,
        revision: state.revision(),
        keys: state.key_count(),
        model_checksums: state.model_checksums().to_vec(),
    }
}
