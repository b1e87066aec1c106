//! Reads committed log entries for continuous backups. The reads neither pin the log nor delay openraft.

use std::io;

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};

use crate::pb::quorate::operate::LogEntry;
use crate::raft::codec::position;
use crate::raft::node::Node;
use crate::state::Position;

impl Node {
    /// Reads the entries from `first` to `last`, which must be committed, or as many as fit into one read of the log.
    /// Returns nothing if `first` was purged. An entry whose commands were skipped counts as purged, because applying
    /// it to a backup would give a different state, or crash.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn read_committed(&self, first: u64, last: u64) -> io::Result<Vec<LogEntry>> {
        let skipped = self.options.skip_entry.as_ref().map(|skip| skip.index);
        let end = skipped.filter(|index| (first..=last).contains(index)).unwrap_or(last + 1);
        let entries = self.replica.log.clone().limited_get_log_entries(first, end).await?;
        let entries = entries.into_iter().map(|entry| {
            let Position { index, term, leader } = position(&entry.log_id);
            let proposal = match entry.payload {
                EntryPayload::Normal(proposal) => proposal.0,
                EntryPayload::Blank | EntryPayload::Membership(_) => Bytes::new(),
            };
            LogEntry { index, term, leader, proposal }
        });
        Ok(entries.collect())
    }

    /// The last entry that was purged from the log.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn last_purged(&self) -> io::Result<Option<Position>> {
        let state = self.replica.log.clone().get_log_state().await?;
        Ok(state.last_purged_log_id.as_ref().map(position))
    }
}
