//! [`LogReader`]: reads committed entries for continuous backups, and looks ahead at commands that are not applied yet.
//! The reads neither pin the log nor delay openraft.

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use openraft::storage::RaftLogStorage;
use openraft::{EntryPayload, RaftLogReader};
use quorate_proto::quorate::command::Command;
use quorate_proto::quorate::operate::LogEntry;
use quorate_state::Position;
use quorate_tasks as tasks;

use super::Engine;
use crate::codec::{offload, position};
use crate::proposal;

/// The part of a node that reads entries.
pub struct LogReader {
    pub(crate) engine: Arc<Engine>,
}

impl LogReader {
    /// Reads the entries from `first` to `last`, which must be committed, or as many as fit into one read of the log.
    /// Returns nothing if `first` was purged. An entry whose commands were skipped counts as purged, because applying
    /// it to a backup would give a different state, or crash.
    ///
    /// # Errors
    /// If the log cannot be read.
    pub async fn read_committed(&self, first: u64, last: u64) -> io::Result<Vec<LogEntry>> {
        let skipped = self.engine.options.skip_entry.as_ref().map(|skip| skip.index);
        let end = skipped.filter(|index| (first..=last).contains(index)).unwrap_or(last + 1);
        let entries = self.engine.replica.log.clone().limited_get_log_entries(first, end).await?;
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
        let state = self.engine.replica.log.clone().get_log_state().await?;
        Ok(state.last_purged_log_id.as_ref().map(position))
    }

    /// The index of the last entry, committed or not.
    pub fn last_index(&self) -> Option<u64> {
        self.engine.replica.log.last_index()
    }

    /// Collects what `select` returns for the commands after the last applied entry, without locking the state. Returns
    /// `None` if an entry cannot be read, for example because it was purged meanwhile.
    pub async fn find_unapplied<T: Send + 'static>(
        &self,
        select: fn(&Command) -> Option<T>,
    ) -> Option<Vec<T>> {
        let supported = self.engine.peers.version().supported();
        let mut log = self.engine.replica.log.clone();
        let mut next = self.engine.applied_index() + 1;
        let last = log.last_index()?;
        let mut found = Vec::new();
        while next <= last {
            let entries = log.limited_get_log_entries(next, last + 1).await.ok()?;
            next = entries.last()?.log_id.index + 1;
            for entry in entries {
                let EntryPayload::Normal(payload) = entry.payload else { continue };
                // Decoding a large entry here would hold up the other tasks of this thread.
                let is_large = payload.0.len() > offload::INLINE_BYTES_MAX;
                let search = move || {
                    let index = entry.log_id.index;
                    let proposal =
                        proposal::decode(supported, index, payload.0, |_| supported).ok()?;
                    let commands = proposal.groups.iter().flat_map(|group| &group.commands);
                    Some(commands.filter_map(select).collect::<Vec<T>>())
                };
                let selected =
                    if is_large { tasks::spawn_blocking(search).await.ok()? } else { search() };
                found.extend(selected?);
            }
        }
        Some(found)
    }
}
