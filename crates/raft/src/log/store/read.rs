//! Reads entries from the cache or, if they are too old, from the segments on a blocking thread.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds, RangeInclusive};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt, stream};
use openraft::{EntryPayload, RaftLogReader};
use quorate_base::limits::LOG_READ_BYTES_MAX;
use quorate_tasks as tasks;
use quorate_wal::WalError;

use super::{LogStore, decode};
use crate::types::{Entry, LogId, TypeConfig, Vote};

impl LogStore {
    /// Reads the entries of `range` that the log contains, until `bytes_max` is reached. The first entry always fits.
    async fn read_entries(
        &self,
        mut range: Range<u64>,
        bytes_max: usize,
    ) -> Result<Vec<Entry>, io::Error> {
        loop {
            let old = {
                let cache = self.inner.cache.lock();
                range = range.start.max(cache.first_index)..range.end.min(cache.next_index());
                if range.is_empty() {
                    return Ok(Vec::new());
                }
                let first_cached = cache.first_cached();
                if range.start >= first_cached {
                    return Ok(cache.copy(range, bytes_max));
                }
                range.start..range.end.min(first_cached)
            };
            let entries = self.read_from_disk(old, bytes_max).await?;
            if entries.first().is_some_and(|first| first.log_id.index == range.start) {
                return Ok(entries);
            }
            // The log may have been purged or truncated during the read, and the entry replaced. If so, try again.
            let cache = self.inner.cache.lock();
            if cache.first_index <= range.start && range.start < cache.first_cached() {
                return Err(io::Error::other(format!("log: entry {} is missing", range.start)));
            }
        }
    }

    /// Reads entries that are no longer in the cache.
    async fn read_from_disk(&self, range: Range<u64>, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let inner = Arc::clone(&self.inner);
        let read = move || {
            let raw = inner.wal.read(range.start, range.end, bytes_max)?;
            let decode = |(index, bytes)| decode(index, bytes);
            raw.into_iter().map(decode).collect::<Result<Vec<Entry>, WalError>>()
        };
        Ok(tasks::spawn_blocking(read).await.map_err(io::Error::other)??)
    }

    /// Reads the entries of `range` in chunks of limited size, as needed.
    pub(crate) fn into_entries(
        self,
        range: Range<u64>,
    ) -> impl Stream<Item = io::Result<Entry>> + Send {
        let chunks = stream::unfold((self, range), |(store, mut range)| async move {
            let chunk = store.read_entries(range.clone(), LOG_READ_BYTES_MAX).await;
            let items: Vec<Result<Entry, io::Error>> = match chunk {
                Ok(entries) => {
                    range.start = entries.last()?.log_id.index + 1;
                    entries.into_iter().map(Ok).collect()
                }
                Err(error) => {
                    // End the stream after the error.
                    range.start = range.end;
                    vec![Err(error)]
                }
            };
            Some((stream::iter(items), (store, range)))
        });
        futures_util::StreamExt::flatten(chunks)
    }

    /// Reads all entries of `range` that the log contains.
    async fn all_entries(&self, mut range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut all = self.read_entries(range.clone(), usize::MAX).await?;
        while let Some(last) = all.last() {
            range.start = last.log_id.index + 1;
            let more = self.read_entries(range.clone(), usize::MAX).await?;
            if more.is_empty() {
                break;
            }
            all.extend(more);
        }
        Ok(all)
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<Entry>, io::Error> {
        self.all_entries(bounds(range)).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        let cache = self.inner.cache.lock();
        let committed = |vote: Vote| vote.committed && !cache.has_lease_expired;
        Ok(cache.vote.map(|vote| Vote { committed: committed(vote), ..vote }))
    }

    /// Tells the state machine which entries to apply, but omits their proposals, which the state machine reads itself.
    /// openraft buffers thousands of these entries regardless of their size, so a lagging member could otherwise run
    /// out of memory.
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = Result<Entry, io::Error>> + Send
    where
        RB: RangeBounds<u64> + Clone + Debug + Send,
    {
        self.clone().into_entries(bounds(range)).map_ok(|mut entry| {
            if let EntryPayload::Normal(proposal) = &mut entry.payload {
                proposal.0 = Bytes::new();
            }
            entry
        })
    }

    async fn limited_get_log_entries(
        &mut self,
        start: u64,
        end: u64,
    ) -> Result<Vec<Entry>, io::Error> {
        let mut entries = self.read_entries(start..end, LOG_READ_BYTES_MAX).await?;
        if entries.first().is_some_and(|first| first.log_id.index != start) {
            // `start` was purged or never existed, and openraft would send the remaining entries as if they followed
            // `start - 1`. Return nothing instead, which openraft treats as "not yet" and retries.
            entries.clear();
        }
        Ok(entries)
    }

    async fn get_key_log_ids(
        &mut self,
        range: RangeInclusive<LogId>,
    ) -> Result<Vec<LogId>, io::Error> {
        Ok(self.inner.cache.lock().lineage.ends(range.start().index, range.end().index))
    }
}

fn bounds(range: impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}
