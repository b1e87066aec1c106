//! Applies committed entries to the state and reports the results to the member.
//!
//! **Invariants:**
//! - An entry is applied only after it is durable on this member's disk, so the state is never ahead of the log.
//! - Applying waits for this member's disk and for reads in progress, but never for clients, watchers or other members.
//! - The raft thread continues while an entry takes long to apply; see [`StateLock`](crate::StateLock).
//! - The raft thread never reads from the storage. Another thread loads the values that an entry needs, or applies the
//!   entry.

use std::cell::RefCell;
use std::io;
use std::pin::pin;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt};
use openraft::entry::RaftEntry;
use openraft::storage::{EntryResponder, RaftSnapshotBuilder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend};
use parking_lot::RwLockWriteGuard;
use quorate_base::config::SkipEntry;
use quorate_base::limits;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Command, Group, Proposal, RaiseLevel};
use quorate_state::{
    Api, ApplyOptions, ApplyPlan, CommittedEntry, DiskCalls, EntryReads, Event, Position,
    Preloaded, Revision, State,
};
use quorate_tasks::{self as tasks, clock};

use super::announce;
use super::crashing_entry::{self, EntryStatus};
use crate::codec::{self, log_id_of, offload, position};
use crate::options::StartError;
use crate::replica::replay_marker::{Crash, Markers};
use crate::replica::{Replica, to_io_error};
use crate::snapshot::{self, Snapshot, SnapshotData};
use crate::types::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::{EntryUsage, GroupId, proposal};

/// openraft's state machine.
pub(crate) struct StateMachine {
    replica: Arc<Replica>,
    markers: Option<Arc<Markers>>,
    /// The last entry that was in the log at startup.
    last_replayed: Option<u64>,
    /// The commands that all members have agreed to skip.
    skipped: Option<SkipEntry>,
    /// The entry that `--quorate-skip-entry` names, whether or not it is skipped.
    flagged: Option<u64>,
}

/// A proposal and its position in the log.
struct DecodedEntry {
    at: Position,
    payload: Bytes,
    proposal: Proposal,
}

/// How far the application of an entry has got.
#[derive(Clone, Copy)]
enum Progress {
    /// The command at this position is next; see [`ApplyOptions::before`].
    Before(usize),
    /// The entry is applied, and clients are about to see it.
    Applied,
}

impl StateMachine {
    /// Creates the state machine. If the previous process crashed while applying an entry, logs that entry. If `skip`
    /// is set, first reaches an agreement with the other members on whether to skip its commands.
    pub(crate) async fn open(
        replica: Arc<Replica>,
        status: &EntryStatus,
        skip: Option<&SkipEntry>,
    ) -> Result<StateMachine, StartError> {
        let last_replayed = replica.log.last_index();
        let last_index = last_replayed.unwrap_or(0).max(replica.applied_index());
        let markers = replica.state_dir.markers(last_index).map(Arc::new);
        let is_skipped =
            crashing_entry::recover(&replica, status, skip, markers.as_deref()).await?;
        let skipped = skip.filter(|_| is_skipped).cloned();
        let flagged = skip.map(|skip| skip.index);
        Ok(StateMachine { replica, markers, last_replayed, skipped, flagged })
    }

    /// Applies an entry with a proposal, without the commands that are skipped.
    async fn apply_normal(&self, at: Position, payload: Bytes) -> io::Result<()> {
        // Only replays are marked: an entry that crashes this member now is replayed at the next start.
        let was_in_log = self.last_replayed.is_some_and(|last| at.index <= last);
        let replayed = self.markers.as_ref().filter(|_| was_in_log);
        let replayed = replayed.filter(|markers| !markers.precedes_crash(at.index));
        let skipped = self.skipped.as_ref().filter(|skipped| skipped.index == at.index);
        let is_replayed = replayed.is_some();
        let is_skipped = skipped.is_some();
        let crash = Crash { entry: at, command: 0, is_flagged: self.flagged == Some(at.index) };
        if let Some(markers) = replayed {
            markers.replay.set(crash);
        }
        let mut proposal = self.decode(at, to_decode(&payload)).await?;
        let numbers = match is_replayed || is_skipped {
            true => remove_skipped(&mut proposal, skipped),
            false => Vec::new(),
        };
        let markers = self.markers.clone();
        let report = move |progress: Progress| match (&markers, progress) {
            (Some(markers), Progress::Before(position)) if is_replayed => {
                let command = numbers.get(position).copied().unwrap_or(0);
                markers.replay.set(Crash { command, ..crash });
            }
            // A skipped entry is not recorded: it has to be skipped again if the member exits before its checkpoint.
            (Some(markers), Progress::Applied) if !is_skipped => markers.record_applied(at.index),
            _ => {}
        };
        let applied = self.apply_proposal(DecodedEntry { at, payload, proposal }, report).await;
        // Clear the marker even after an error: errors are reported separately, and are not crashes.
        if let Some(markers) = replayed {
            markers.replay.clear();
        }
        applied?;
        // Make the state durable, so that a restart without the flag does not replay the entry.
        if is_skipped {
            snapshot::checkpoint(&self.replica).await?;
            debug_assert!(
                self.replica.checkpointed_index() >= at.index,
                "the state is durable before the entry after a skipped one is applied"
            );
        }
        Ok(())
    }

    async fn decode(&self, at: Position, encoded: Bytes) -> io::Result<Proposal> {
        if encoded.len() <= offload::INLINE_BYTES_MAX {
            return decode(&self.replica, at, encoded);
        }
        let _decoding = self.replica.large_entry_work.begin();
        let replica = Arc::clone(&self.replica);
        let decoded = tasks::spawn_blocking(move || decode(&replica, at, encoded));
        decoded.await.map_err(io::Error::other)?
    }

    /// Applies one proposal and reports the results of each group.
    async fn apply_proposal(
        &self,
        entry: DecodedEntry,
        report: impl Fn(Progress) + Send + Sync + 'static,
    ) -> io::Result<()> {
        if let Some(raise) = proposal::find_raise_level(&entry.proposal) {
            self.prepare_version(raise).await?;
        }
        let has_slow_markers = self.markers.as_ref().is_some_and(|markers| markers.are_slow());
        let mut preloaded = None;
        let long_apply = loop {
            let revisions = {
                let state = self.replica.state.write_async().await;
                let is_first_plan = preloaded.is_none();
                let records: Preloaded = preloaded.take().unwrap_or_default();
                let plan = state.plan(commands_of(&self.replica, &entry.proposal), &records);
                match limits::estimated(plan, ApplyPlan::Inline) {
                    // The entry is cheap and needs no disk, so apply it on the raft thread.
                    ApplyPlan::Inline if !has_slow_markers => {
                        let reads =
                            limits::estimated(EntryReads::Preloaded(records), EntryReads::Direct);
                        return apply_commands(&self.replica, state, &entry, reads, &report);
                    }
                    // Preload only once: a read may have failed, or clients may keep evicting values.
                    ApplyPlan::Preload(revisions) if is_first_plan => revisions,
                    // Anything else may block, and is applied on another thread.
                    _ => break self.replica.state.begin_long_apply(&state),
                }
            };
            preloaded = Some(self.preload(revisions).await?);
        };
        let replica = Arc::clone(&self.replica);
        let calls = DiskCalls::default();
        let _watching = self.replica.state.disk_watch.begin(&calls);
        let applied = tasks::spawn_blocking(move || {
            let state = replica.state.write();
            let reads = EntryReads::Counted(calls.clone());
            let report = |progress| calls.count(|| report(progress));
            apply_commands(&replica, state, &entry, reads, &report)
        });
        let applied = applied.await.map_err(io::Error::other)?;
        drop(long_apply);
        applied
    }

    /// Reads records on another thread. The state is not locked meanwhile, so clients can read it.
    async fn preload(&self, revisions: Vec<Revision>) -> io::Result<Preloaded> {
        let backend = self.replica.state.backend();
        let calls = DiskCalls::default();
        let _watching = self.replica.state.disk_watch.begin(&calls);
        let read = tasks::spawn_blocking(move || Preloaded::read(&*backend, &revisions, &calls));
        read.await.map_err(io::Error::other)
    }

    /// Applies the first entry of a leader's term.
    async fn apply_blank(&self, at: Position) -> io::Result<()> {
        let mut state = self.replica.state.write_async().await;
        // Exclude the time without a leader from the cluster clock, because clients could not renew their leases during
        // that time. While leases exist, a leader writes timestamps regularly. So if the last timestamp is older than
        // expected, the cluster has had no leader since about then.
        if at.leader == self.replica.peers.member_id() && state.leases().next().is_some() {
            let age_ms_max = limits::LEASE_STAMP_AGE_MAX.as_millis() as u64;
            self.replica.clock.limit(state.time_unix_ms() + age_ms_max, clock::now());
        }
        state.apply_blank(at).map_err(to_io_error)?;
        self.replica.comparison.applied(&state);
        Ok(())
    }

    /// Records the new cluster version in the data directory before `raise` is applied. Older releases then refuse the
    /// directory, so they never open data that is written at the new level.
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

    /// Applies a membership entry. Members that are missing from the new membership are removed permanently.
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
        self.replica.comparison.applied(&state);
        self.replica.peers.removed_members().update(&state);
        Ok(())
    }
}

fn decode(replica: &Replica, at: Position, encoded: Bytes) -> io::Result<Proposal> {
    let supported = replica.peers.version().supported();
    let level_after = |raise: &RaiseLevel| replica.state.read().version_after_raise(raise).level;
    proposal::decode(supported, at.index, encoded, level_after).map_err(io::Error::other)
}

/// Renews the replica's copy of the logouts if `proposal` may have changed them.
fn publish_logouts(replica: &Replica, proposal: &Proposal, state: &State) {
    let mut commands = proposal.groups.iter().flat_map(|group| &group.commands);
    if commands.any(|command| matches!(command.body, Some(Body::Logout(_) | Body::Auth(_)))) {
        *replica.logouts.write() = state.logouts().to_vec();
    }
}

/// Applies the commands of `entry` and reports the results of each group.
fn apply_commands(
    replica: &Replica,
    mut state: RwLockWriteGuard<'_, State>,
    entry: &DecodedEntry,
    reads: EntryReads,
    report: &dyn Fn(Progress),
) -> io::Result<()> {
    let DecodedEntry { at, ref payload, ref proposal } = *entry;
    let began = clock::now();
    let backlog_bytes = state.backend().backlog_bytes();
    let marks = RefCell::new(Vec::new());
    let result_bytes_max = replica.observer.outcome_bytes_max();
    let commands = commands_of(replica, proposal);
    let before = |position| {
        report(Progress::Before(position));
        marks.borrow_mut().push(clock::now());
        fail::fail_point!("apply_put_of_key", |key| crash_in_put(proposal, position, key));
    };
    let options = ApplyOptions { result_bytes_max, reads, before: &before };
    let applied =
        state.apply(CommittedEntry::new(at, payload.clone(), proposal, commands), options);
    let mut applied = applied.map_err(to_io_error)?;
    report(Progress::Applied);
    let notices = state.take_notices().inspect(|notices| replica.observer.models_changed(notices));
    let stored_bytes = state.backend().backlog_bytes().saturating_sub(backlog_bytes);
    let state_ms = state.time_unix_ms();
    let cluster_version = state.cluster_version();
    let auth_revision = state.auth().active_revision();
    publish_logouts(replica, proposal, &state);
    replica.disk.account.state.set_tombstone_bytes(state.leased_tombstone_bytes());
    replica.state.applied(&state);
    replica.comparison.applied(&state);
    drop(state);
    replica.set_auth_revision(auth_revision);
    replica.publish_version(cluster_version);
    let now = clock::now();
    // An entry without a timestamp neither sets nor confirms the clock.
    if proposal.time_unix_ms > 0 {
        replica.clock.applied(at, state_ms, now);
    }
    let usage = EntryUsage { took: now - began, marks: marks.take(), stored_bytes };
    replica.observer.took(proposal, &applied, &usage);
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
    // Deliver notices before results. That way, a client that is blocked on a key is served before the client that
    // added an element to the key can continue.
    if let Some(notices) = notices {
        replica.observer.deliver_notices(notices);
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

/// Removes the `skipped` commands from `proposal`, and returns the original numbers of the remaining commands.
fn remove_skipped(proposal: &mut Proposal, skipped: Option<&SkipEntry>) -> Vec<u32> {
    let mut kept = Vec::new();
    let mut number = 0;
    for group in &mut proposal.groups {
        group.commands.retain(|command| {
            number += 1;
            let Some(skipped) = skipped.filter(|skipped| skipped.contains(number)) else {
                kept.push(number);
                return true;
            };
            let api = Api::of(command).name();
            let user = &command.user;
            tracing::warn!(
                index = skipped.index,
                command = number,
                api,
                user,
                "skipping a command"
            );
            false
        });
    }
    kept
}

/// The bytes from which the commands are decoded. They differ from `payload` only if a test has planted a bug.
fn to_decode(payload: &Bytes) -> Bytes {
    fail::fail_point!("misread_text", |text: Option<String>| {
        let text = text.expect("the failpoint has an argument").into_bytes();
        let mut misread = payload.to_vec();
        if let Some(at) = payload.windows(text.len()).position(|bytes| bytes == text) {
            misread[at] ^= 1;
        }
        misread.into()
    });
    payload.clone()
}

/// Aborts the process if the command at `position` is a put of `key`, as a bug in `apply` would.
#[cfg(feature = "failpoints")]
fn crash_in_put(proposal: &Proposal, position: usize, key: Option<String>) {
    use quorate_proto::quorate::command::command::Body;
    let command = proposal.groups.iter().flat_map(|group| &group.commands).nth(position);
    if let Some(Body::Put(put)) = command.and_then(|command| command.body.as_ref())
        && key.is_some_and(|key| put.key == key)
    {
        std::process::abort();
    }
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

    async fn apply<S>(&mut self, batch: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<TypeConfig>, io::Error>> + Unpin + OptionalSend,
    {
        let batch: Vec<_> =
            batch.map_ok(|(entry, responder)| (entry.log_id(), responder)).try_collect().await?;
        // Read the entries from the log, because those of the batch lack their proposals; see `entries_stream`.
        let first = batch.first().map_or(0, |(log_id, _)| log_id.index);
        let mut entries =
            pin!(self.replica.log.clone().into_entries(first..first + batch.len() as u64));
        for (log_id, responder) in batch {
            let Some(entry) = entries.try_next().await?.filter(|entry| entry.log_id == log_id)
            else {
                return Err(io::Error::other(format!("log: entry {} is missing", log_id.index)));
            };
            let at = position(&log_id);
            self.replica.log.wait_durable(at.index).await.map_err(io::Error::other)?;
            self.replica.wait_backlog().await;
            debug_assert!(
                self.replica.log.durable_index().is_some_and(|durable| durable >= at.index),
                "an entry is applied only after it is durable"
            );
            match entry.payload {
                EntryPayload::Blank => self.apply_blank(at).await?,
                EntryPayload::Normal(proposal) => self.apply_normal(at, proposal.0).await?,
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
