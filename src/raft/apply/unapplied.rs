//! Looks ahead at the commands that are in the log, but not applied yet.

use openraft::{EntryPayload, RaftLogReader};

use crate::pb::quorate::command::Command;
use crate::raft::node::Node;
use crate::raft::proposal;
use crate::raft::replication::offload;
use crate::tasks;

impl Node {
    /// Collects what `select` returns for the commands after the last applied entry, without locking the state. Returns
    /// `None` if an entry cannot be read, for example because it was purged meanwhile.
    pub(crate) async fn find_unapplied<T: Send + 'static>(
        &self,
        select: fn(&Command) -> Option<T>,
    ) -> Option<Vec<T>> {
        let supported = self.peers().version().supported();
        let mut log = self.replica.log.clone();
        let (mut next, last) = (self.applied_index() + 1, log.last_index()?);
        let mut found = Vec::new();
        while next <= last {
            let entries = log.limited_get_log_entries(next, last + 1).await.ok()?;
            next = entries.last()?.log_id.index + 1;
            for entry in entries {
                let EntryPayload::Normal(payload) = entry.payload else { continue };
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
