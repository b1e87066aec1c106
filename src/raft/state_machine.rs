//! Applies committed entries to the state and reports the results to the member.
//!
//! **Invariants:**
//! - An entry is applied only after it is durable on this member's disk, so the state is never ahead of the log.
//! - Applying waits for this member's disk and for reads in progress, but never for clients, watchers or other members.
//! - The raft thread continues while an entry takes long to apply; see [`state_lock`](super::state_lock).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, StreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::RwLockWriteGuard;

use super::codec::{log_id_of, position};
use super::membership::announce;
use super::replica::{Replica, to_io_error};
use super::snapshot::{self, Snapshot, SnapshotData};
use super::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use super::{GroupId, Store, codec, proposal};
use crate::pb::quorate::command::{Command, Group, Proposal, RaiseLevel};
use crate::state::{Event, Position};
use crate::{clock, tasks};

/// openraft's state machine.
pub(crate) struct StateMachine {
    replica: Arc<Replica>,
}

impl StateMachine {
    pub(crate) fn new(replica: Arc<Replica>) -> Self {
        StateMachine { replica }
    }

    /// Applies one proposal and reports the results of each group.
    async fn apply_proposal(&self, at: Position, encoded: Bytes) -> io::Result<()> {
        let supported = self.replica.peers.version().supported();
        let level_after =
            |raise: &RaiseLevel| self.replica.state.read().version_after_raise(raise).level;
        let proposal = proposal::decode(supported, at.index, encoded, level_after);
        let proposal = proposal.map_err(io::Error::other)?;
        if let Some(raise) = proposal::find_raise_level(&proposal) {
            self.prepare_version(raise).await?;
        }
        let long_apply = {
            let state = self.replica.state.write_async().await;
            if !state.is_expensive(commands_of(&self.replica, &proposal)) {
                return apply_commands(&self.replica, state, at, &proposal);
            }
            self.replica.state.begin_long_apply(&state)
        };
        let replica = Arc::clone(&self.replica);
        let applied = tasks::spawn_blocking(move || {
            apply_commands(&replica, replica.state.write(), at, &proposal)
        });
        let applied = applied.await.map_err(io::Error::other)?;
        drop(long_apply);
        applied
    }

    /// Marks the files first, because an older release must not open data written from now on.
    async fn prepare_version(&self, raise: &RaiseLevel) -> io::Result<()> {
        let (before, cluster_version) = {
            let state = self.replica.state.read_async().await;
            (state.cluster_version(), state.version_after_raise(raise))
        };
        if cluster_version == before {
            return Ok(());
        }
        self.replica.record_version(cluster_version).await.map_err(to_io_error)
    }

    /// Members that are missing from the new membership are removed permanently.
    async fn apply_membership(&self, stored: &StoredMembership) -> io::Result<()> {
        let at = position(&stored.log_id().expect("it comes from an entry"));
        let mut state = self.replica.state.write_async().await;
        let before =
            codec::decode_stored_membership(state.membership()).map_err(io::Error::other)?;
        let is_member = |id: &u64| stored.membership().get_node(id).is_some();
        let removed = before.nodes().map(|(id, _)| *id).filter(|id| !is_member(id));
        let removed: Vec<u64> = removed.collect();
        let published = |id: u64| Some(state.members().get(&id)?.name.clone());
        for difference in announce::differences(&before, stored, published) {
            tracing::info!("members: {difference}");
        }
        let encoded = codec::encode_stored_membership(stored);
        state.apply_membership(at, encoded, &removed).map_err(to_io_error)?;
        self.replica.peers.removed_members().update(state.removed_members());
        Ok(())
    }
}

/// Applies the commands of the entry at `at` and reports the results of each group.
fn apply_commands(
    replica: &Replica,
    mut state: RwLockWriteGuard<'_, Store>,
    at: Position,
    proposal: &Proposal,
) -> io::Result<()> {
    let began = clock::now();
    let commands = commands_of(replica, proposal);
    let applied = state.apply_awaited(at, proposal.time_unix_ms, commands);
    let mut applied = applied.map_err(to_io_error)?;
    let zookeeper_notices = state.take_zookeeper_notices();
    if !zookeeper_notices.is_empty() {
        replica.observer.zookeeper_notices(zookeeper_notices);
    }
    let notices = state.take_redis_notices();
    let state_ms = state.time_unix_ms();
    let cluster_version = state.cluster_version();
    let auth_revision = state.auth().active_revision();
    replica.state.applied(&state);
    drop(state);
    replica.set_auth_revision(auth_revision);
    replica.publish_version(cluster_version);
    let now = clock::now();
    replica.clock.applied(at, state_ms, now);
    let took = now.saturating_duration_since(began);
    replica.observer.took(proposal, &applied, took);
    let mut events: Vec<Event> = Vec::new();
    let events_omitted = applied.iter().any(|applied| applied.events_omitted);
    for applied in &mut applied {
        // Do not copy the events of a single command: there may be millions.
        if events.is_empty() {
            events = std::mem::take(&mut applied.events);
        } else {
            events.append(&mut applied.events);
        }
    }
    // Deliver notices before results, so that a client blocked on a key is served before the client that added the
    // element continues.
    if !notices.is_empty() {
        replica.observer.redis_notices(notices);
    }
    let mut applied = applied.into_iter();
    for group in &proposal.groups {
        let outcomes = applied.by_ref().take(group.commands.len()).collect();
        replica.observer.applied(id_of(group), outcomes);
    }
    if events_omitted {
        replica.observer.events_omitted(replica.state.revision());
    } else if !events.is_empty() {
        replica.observer.changed(events);
    }
    Ok(())
}

/// The commands of `proposal`, each paired with whether a client of this member awaits its result.
fn commands_of<'p>(
    replica: &Replica,
    proposal: &'p Proposal,
) -> impl Iterator<Item = (&'p Command, bool)> {
    proposal.groups.iter().flat_map(move |group| {
        let is_awaited = replica.observer.awaits(id_of(group));
        group.commands.iter().map(move |command| (command, is_awaited))
    })
}

fn id_of(group: &Group) -> GroupId {
    GroupId { origin: group.origin, epoch: group.epoch, sequence: group.sequence }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = SnapshotBuilder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.replica.state.read_async().await;
        let applied = state.applied().map(log_id_of);
        let membership = codec::decode_stored_membership(state.membership());
        Ok((applied, membership.map_err(io::Error::other)?))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some(item) = entries.next().await {
            let (entry, responder) = item?;
            let log_id = entry.log_id();
            let at = position(&log_id);
            self.replica.log.wait_durable(at.index).await.map_err(io::Error::other)?;
            self.replica.wait_backlog().await;
            match entry.payload {
                EntryPayload::Blank => {
                    let mut state = self.replica.state.write_async().await;
                    state.apply_blank(at).map_err(to_io_error)?;
                }
                EntryPayload::Normal(proposal) => self.apply_proposal(at, proposal.0).await?,
                EntryPayload::Membership(membership) => {
                    let stored = StoredMembership::new(Some(log_id), membership);
                    self.apply_membership(&stored).await?;
                }
            }
            self.replica.set_applied(at);
            if let Some(responder) = responder {
                responder.send(());
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> SnapshotBuilder {
        SnapshotBuilder { replica: Arc::clone(&self.replica) }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        data: SnapshotData,
    ) -> Result<(), io::Error> {
        snapshot::install(&self.replica, meta, data).await
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot>, io::Error> {
        Ok(snapshot::current(&self.replica).await)
    }
}

/// openraft's snapshot builder. It only makes the state durable, so that the log may be purged.
pub(crate) struct SnapshotBuilder {
    replica: Arc<Replica>,
}

impl RaftSnapshotBuilder<TypeConfig> for SnapshotBuilder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        snapshot::checkpoint(&self.replica).await
    }
}
