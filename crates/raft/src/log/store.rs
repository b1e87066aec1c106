//! openraft's log storage on top of [`quorate_wal`].
//!
//! openraft's core calls the store inline, so only two operations wait for a flush: saving a new vote, and truncating
//! the log. A truncation must be durable, or a crash could restore entries below a snapshot that was installed in the
//! meantime. `append` adds entries to the cache and to the queue of the log's writer thread, which later calls
//! `IOFlushed`. `append` waits only while that queue is full. Reads are in `read`, and what the other
//! members have on their disks is in `acknowledged`.

mod acknowledged;
mod read;

use std::io;
use std::sync::{Arc, OnceLock};

use bytes::{Bytes, BytesMut};
use openraft::raft::AppendEntriesRequest;
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::vote::RaftTerm;
use openraft::vote::leader_id_adv::LeaderId;
use parking_lot::Mutex;
use prost::Message;
use quorate_proto::quorate::peer as pb;
use quorate_wal::{self as wal, Callback, Kind, Op, Record, Wal, WalError};

use super::cache::{LogCache, entry_bytes};
use super::flush_times::FlushTimes;
use super::lineage::{Claim, Contradiction, Lineage};
use crate::codec;
use crate::types::{Entry, LogId, StoredMembership, Term, TypeConfig, Vote};

/// The maximum size of log entries in memory. Older ones are read from disk.
const LOG_CACHE_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The maximum size of the cache while the log is replayed at startup.
const LOG_CACHE_START_BYTES_MAX: usize = 4 * 1024 * 1024;

/// Receives each appended membership before Raft can act on it. After a truncation, it likewise receives the membership
/// that is then in effect, or the default membership if none is left in the log.
pub(crate) type MembershipHook = Box<dyn Fn(&StoredMembership) + Send + Sync>;

/// Called for each vote before it is written, and so before another member can act on it.
pub(crate) type VoteHook = Box<dyn Fn(&Vote) + Send + Sync>;

/// The log of this member. Clones are handles to the same log, and dropping the last one closes it.
#[derive(Clone)]
pub struct LogStore {
    inner: Arc<Inner>,
}

struct Inner {
    wal: Wal,
    cache: Mutex<LogCache>,
    flush_times: Arc<FlushTimes>,
    membership_hook: OnceLock<MembershipHook>,
    vote_hook: OnceLock<VoteHook>,
}

impl LogStore {
    /// Opens the log and replays it.
    pub fn open(options: wal::Options) -> Result<Self, WalError> {
        Self::open_with_cache(
            options,
            LOG_CACHE_BYTES_MAX.min(quorate_base::memory::memory_bytes() / 32),
        )
    }

    /// Opens the log with a cache of up to `cache_bytes_max` bytes.
    pub fn open_with_cache(
        options: wal::Options,
        cache_bytes_max: usize,
    ) -> Result<Self, WalError> {
        let mut cache = LogCache::new(cache_bytes_max.min(LOG_CACHE_START_BYTES_MAX));
        let wal = Wal::open(&options, |record| replay(&mut cache, record))?;
        cache.set_bytes_max(cache_bytes_max);
        let membership_hook = OnceLock::new();
        let vote_hook = OnceLock::new();
        let inner = Inner {
            wal,
            cache: Mutex::new(cache),
            flush_times: Arc::default(),
            membership_hook,
            vote_hook,
        };
        Ok(Self { inner: Arc::new(inner) })
    }

    /// Sets the hook for memberships. Must be called once, before Raft starts.
    pub fn set_membership_hook(&self, hook: MembershipHook) {
        let refused = self.inner.membership_hook.set(hook).is_err();
        assert!(!refused, "the membership hook is set once");
    }

    /// Sets the hook for votes. Must be called once, before Raft starts.
    pub(crate) fn set_vote_hook(&self, hook: VoteHook) {
        let refused = self.inner.vote_hook.set(hook).is_err();
        assert!(!refused, "the vote hook is set once");
    }

    /// All entries up to this index are durable on this member. Only these may be applied.
    pub fn durable_index(&self) -> Option<u64> {
        self.inner.wal.durable_next().checked_sub(1)
    }

    /// Waits until all entries up to `index` are durable on this member.
    pub async fn wait_durable(&self, index: u64) -> Result<(), WalError> {
        self.inner.wal.wait_durable(index).await
    }

    /// Waits until everything submitted so far is durable on this member.
    pub async fn flush(&self) -> Result<(), WalError> {
        self.inner.wal.flush([]).await
    }

    /// How long flushes take.
    pub(crate) fn flush_times(&self) -> &FlushTimes {
        &self.inner.flush_times
    }

    /// Measures a flush if the log is idle, by writing the committed position once more.
    pub(crate) fn probe_disk(&self) {
        let is_idle = self.flush_times().waiting_for().is_zero();
        if let Some(committed) = self.committed().filter(|_| is_idle && !self.space_low()) {
            self.inner.wal.set_committed(encode_log_id(&committed));
            self.submit(Vec::new(), drop);
        }
    }

    /// Queues `ops`, and calls `done` once they are durable.
    fn submit(&self, ops: Vec<Op>, done: impl FnOnce(Result<(), WalError>) + Send + 'static) {
        let times = Arc::clone(&self.inner.flush_times);
        let number = times.submit(false);
        let done: Callback = Box::new(move |result| {
            times.complete(number);
            done(result);
        });
        self.inner.wal.submit(ops, Some(done));
    }

    /// Makes `op` durable while openraft waits.
    async fn write_now(&self, op: Op) -> Result<(), WalError> {
        let number = self.flush_times().submit(true);
        let written = self.inner.wal.flush([op]).await;
        self.flush_times().complete(number);
        written
    }

    /// The error with which the log has failed, if any.
    pub fn failed(&self) -> Option<WalError> {
        self.inner.wal.failed()
    }

    /// Switches to segments of `format`, which older releases cannot read; see [`Wal::use_format`].
    pub fn use_format(&self, format: u32) {
        self.inner.wal.use_format(format);
    }

    /// Prepares for closing: operations stop waiting for disk space.
    pub fn begin_close(&self) {
        self.inner.wal.begin_close();
    }

    /// Whether there is space for commands that add data; see [`Wal::accepts`].
    pub fn accepts(&self, is_small: bool) -> bool {
        self.inner.wal.accepts(is_small)
    }

    /// True while there is no disk space for the next segment.
    pub fn space_low(&self) -> bool {
        self.inner.wal.space_low()
    }

    /// Whether the log is new: it contains no vote and never contained an entry.
    pub fn is_fresh(&self) -> bool {
        let cache = self.inner.cache.lock();
        cache.vote.is_none() && cache.last.is_none() && cache.purged.is_none()
    }

    /// The last vote that this member saved. It is updated before any response mentions the vote.
    pub fn saved_vote(&self) -> Option<Vote> {
        self.inner.cache.lock().vote
    }

    /// Keeps openraft from renewing the last leader's lease at its start. It does that if the vote which it reads is
    /// committed, so it reads the saved vote as uncommitted.
    pub(crate) fn expire_lease(&self) {
        self.inner.cache.lock().has_lease_expired = true;
    }

    /// Whether this member has voted, or has entries from a leader. Both the vote and the entries are checked, because
    /// a copy of a disk may contain the vote without the entries, or the entries without the vote.
    pub fn has_seen_term(&self) -> bool {
        let cache = self.inner.cache.lock();
        let voted = cache.vote.map_or(0, |vote| vote.leader_id.term.0);
        voted.max(cache.last.map_or(0, |last| last.leader_id.term.0)) > 0
    }

    /// The last entry that is known to be committed.
    pub(crate) fn committed(&self) -> Option<LogId> {
        self.inner.cache.lock().committed
    }

    /// The last entry, or the last purged one if no entry is retained.
    pub fn last_log_id(&self) -> Option<LogId> {
        self.inner.cache.lock().last
    }

    /// A candidate gets this member's vote only if its log reaches this entry; see `recovery/rejoin.rs`.
    pub(crate) fn min_log_id(&self) -> Option<LogId> {
        self.inner.cache.lock().min_log_id
    }

    /// Durably raises the minimum log id to `min_log_id`, unless it is higher already.
    pub(crate) async fn raise_min_log_id(&self, min_log_id: LogId) -> io::Result<()> {
        let vote = {
            let mut cache = self.inner.cache.lock();
            // `None` sorts first, so the first minimum is always taken.
            cache.min_log_id = cache.min_log_id.max(Some(min_log_id));
            cache.vote.unwrap_or_else(|| codec::vote_from_pb(pb::Vote::default()))
        };
        self.write_vote(&vote).await
    }

    /// Durably marks this log as older than the cluster's; see `peers/stale_disk.rs`.
    pub async fn mark_stale(&self) -> io::Result<()> {
        let vote = self.saved_vote().unwrap_or_else(|| codec::vote_from_pb(pb::Vote::default()));
        // A later term marks the log as stale. Skip one, because openraft may be saving a vote for it now.
        self.raise_min_log_id(marker(vote.leader_id.term.next().next())).await
    }

    /// Durably records whether this member was removed, unless it has never voted. A failure is only logged.
    pub async fn set_removed(&self, is_removed: bool) {
        let Some(vote) = self.saved_vote().filter(|_| self.was_removed() != is_removed) else {
            return;
        };
        self.inner.cache.lock().was_removed = is_removed;
        if let Err(error) = self.write_vote(&vote).await {
            tracing::warn!(%error, "cannot record whether this member was removed");
        }
    }

    /// See [`LogStore::set_removed`]. Forcing the cluster to continue here clears it.
    pub(crate) fn was_removed(&self) -> bool {
        self.inner.cache.lock().was_removed
    }

    /// Whether this log was found to be older than the cluster's.
    pub fn is_stale(&self) -> bool {
        self.marker_term().is_some_and(|term| term > 0)
    }

    /// Marks this log as the one that the cluster continues from, regardless of the other members' logs. The mark
    /// becomes durable with the next vote.
    pub(crate) fn set_forced_new_cluster(&self) {
        let mut cache = self.inner.cache.lock();
        cache.min_log_id = Some(marker(Term(0)));
        cache.was_removed = false;
    }

    /// Whether the cluster was forced to continue with this log alone. If so, the log may not know all members.
    pub(crate) fn is_forced_new_cluster(&self) -> bool {
        self.marker_term() == Some(0)
    }

    /// The term of the minimum log id if that is a [`marker`].
    fn marker_term(&self) -> Option<u64> {
        self.min_log_id().filter(|id| id.index == 0).map(|id| id.leader_id.term.0)
    }

    /// Whether the last start of this member used `--force-new-cluster`.
    pub(crate) fn had_force_flag(&self) -> bool {
        self.inner.cache.lock().had_force_flag
    }

    /// Durably records whether this start uses `--force-new-cluster`.
    pub(crate) async fn record_force_flag(&self, is_set: bool) -> io::Result<()> {
        let vote = {
            let mut cache = self.inner.cache.lock();
            if cache.had_force_flag == is_set {
                return Ok(());
            }
            cache.had_force_flag = is_set;
            cache.vote.unwrap_or_else(|| codec::vote_from_pb(pb::Vote::default()))
        };
        self.write_vote(&vote).await
    }

    async fn write_vote(&self, vote: &Vote) -> io::Result<()> {
        if let Some(hook) = self.inner.vote_hook.get() {
            hook(vote);
        }
        let payload = encode_vote(vote, &mut self.inner.cache.lock());
        fail::fail_point!("vote_before_flush");
        self.write_now(Op::vote(payload)).await?;
        fail::fail_point!("vote_after_flush");
        Ok(())
    }

    /// The last membership that this log knows.
    pub fn membership(&self) -> Option<StoredMembership> {
        self.inner.cache.lock().membership()
    }

    /// Adopts the `membership` and the `lineage` of a state. If that came from a snapshot, they were never in this log.
    pub fn adopt_state(&self, membership: &StoredMembership, lineage: Lineage) {
        if membership.nodes().next().is_some() {
            self.inner.cache.lock().adopt_state(membership.clone(), lineage);
        }
    }

    /// Whether `member` is the sole voter, according to the last committed membership and all later ones.
    pub fn is_sole_voter(&self, member: u64) -> bool {
        self.inner.cache.lock().is_sole_voter(member)
    }

    /// Whether `pair` are a majority of the voters. False while the membership changes.
    pub(crate) fn is_majority(&self, pair: [u64; 2]) -> bool {
        self.inner.cache.lock().is_majority(pair)
    }

    /// Whether one of the memberships that the log still knows contains `member`.
    pub(crate) fn has_listed(&self, member: u64) -> bool {
        self.inner.cache.lock().has_listed(member)
    }

    /// Whether one of the memberships that the log still knows has more than one member.
    pub fn has_listed_several(&self) -> bool {
        self.inner.cache.lock().has_listed_several()
    }

    /// Whether the membership has changed since the cluster was formed, as far as this log knows.
    pub fn has_changed_members(&self) -> bool {
        let membership = self.membership();
        membership.is_some_and(|membership| membership.log_id().is_some_and(|at| at.index > 0))
    }

    /// What this member tells others about its history.
    pub(crate) fn claim(&self) -> Claim {
        let cache = self.inner.cache.lock();
        Claim { lineage: cache.history().clone(), committed: cache.committed }
    }

    /// A committed entry that another member contradicts with its `claim`, or with further `ids` from its log.
    pub(crate) fn contradiction(
        &self,
        claim: &Claim,
        ids: impl Iterator<Item = LogId>,
    ) -> Option<Contradiction> {
        let cache = self.inner.cache.lock();
        cache.history().contradiction(cache.committed?, claim, ids)
    }

    /// The id of the entry at `index`, if the log has that entry, or still knows who wrote it.
    pub(crate) fn id_at(&self, index: u64) -> Option<LogId> {
        self.inner.cache.lock().lineage.at(index)
    }

    /// Whether the leader that sent `request` has the last entry that is committed here. Assumes that the request does
    /// not conflict with the committed log.
    pub(crate) fn is_committed_at_leader(
        &self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> bool {
        let last = request.entries.last().map(|entry| entry.log_id);
        self.inner.cache.lock().is_committed_in(request.prev_log_id, last)
    }

    /// The last purged index, if any.
    pub fn purged_index(&self) -> Option<u64> {
        self.inner.cache.lock().purged.map(|purged| purged.index)
    }

    /// Index of the first retained entry, if any.
    pub fn first_index(&self) -> Option<u64> {
        let cache = self.inner.cache.lock();
        (!cache.is_empty()).then_some(cache.first_index)
    }

    /// Index of the last entry, or of the last purged one if no entry is retained.
    pub fn last_index(&self) -> Option<u64> {
        self.inner.cache.lock().last.map(|last| last.index)
    }

    /// Size of the retained log on disk in bytes, accurate to 64 KiB.
    pub fn retained_bytes(&self) -> u64 {
        self.inner.wal.retained_bytes()
    }

    /// The index up to which to purge the log so that it keeps at most `entries` entries and about `bytes` bytes.
    /// `None` if the log is already within both limits.
    pub fn purge_index_keeping(&self, entries: u64, bytes: u64) -> Option<u64> {
        let from = self.inner.wal.index_keeping(bytes);
        let cache = self.inner.cache.lock();
        let from = from.max(cache.next_index().saturating_sub(entries)).min(cache.next_index());
        (from > cache.first_index).then(|| from - 1)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = LogStore;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, io::Error> {
        let cache = self.inner.cache.lock();
        Ok(LogState { last_purged_log_id: cache.purged, last_log_id: cache.last })
    }

    async fn get_log_reader(&mut self) -> LogStore {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        if vote.committed && self.saved_vote() == Some(Vote { committed: false, ..*vote }) {
            // The vote is durable already, and forgetting that it has won would break no promise. Waiting for a slow
            // disk would delay the first heartbeats until the next election.
            let payload = encode_vote(vote, &mut self.inner.cache.lock());
            self.submit(vec![Op::vote(payload)], drop);
        } else {
            self.write_vote(vote).await?;
        }
        let mut cache = self.inner.cache.lock();
        cache.vote = Some(*vote);
        cache.has_lease_expired = false;
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        if let Some(committed) = &committed {
            self.inner.wal.set_committed(encode_log_id(committed));
        }
        self.inner.cache.lock().committed = committed;
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.inner.cache.lock().committed)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: IOFlushed<TypeConfig>,
    ) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + Send,
        I::IntoIter: Send,
    {
        let entries = entries.into_iter();
        let mut ops = Vec::with_capacity(entries.size_hint().0);
        let mut heads = BytesMut::with_capacity(64 * entries.size_hint().0);
        let mut memberships = Vec::new();
        {
            let mut cache = self.inner.cache.lock();
            for entry in entries {
                let index = entry.log_id.index;
                Wal::check_size(entry_bytes(&entry))?;
                let (head, tail) = codec::encode_entry_parts(&entry, &mut heads);
                let membership = cache.push(entry);
                let out_of_order = |expected| WalError::OutOfOrder { index, expected };
                memberships.extend(membership.map_err(out_of_order)?);
                ops.push(Op::entry(index, head, tail));
            }
            cache.evict(self.inner.wal.durable_next());
        }
        self.notify_membership_hook(&memberships);
        self.submit(ops, move |result| callback.io_completed(result.map_err(io::Error::from)));
        self.inner.wal.wait_queue_space().await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let index = last.map_or(0, |last| last.index + 1);
        let membership = self.inner.cache.lock().truncate(index);
        self.notify_membership_hook(&[membership]);
        fail::fail_point!("truncate_before_flush");
        self.write_now(Op::truncate(index)).await?;
        fail::fail_point!("truncate_after_flush");
        Ok(())
    }

    async fn purge(&mut self, purged: LogId) -> Result<(), io::Error> {
        fail::fail_point!("purge_before_submit");
        self.inner.cache.lock().purge(purged);
        self.inner.wal.submit([Op::purge(purged.index, encode_log_id(&purged))], None);
        fail::fail_point!("purge_after_submit");
        Ok(())
    }
}

impl LogStore {
    fn notify_membership_hook(&self, memberships: &[StoredMembership]) {
        if let Some(hook) = self.inner.membership_hook.get() {
            memberships.iter().for_each(hook);
        }
    }
}

/// A minimum log id that acts as a flag instead of naming an entry. A `term` later than the log's marks the log as
/// stale: the log never reaches this minimum, so the member does not campaign. Term 0 means that the cluster was forced
/// to continue with this log alone. Every log reaches that minimum, so it restricts nothing.
fn marker(term: Term) -> LogId {
    LogId::new(LeaderId { term, node_id: 0 }, 0)
}

/// Updates the cache with a record that is replayed.
fn replay(cache: &mut LogCache, record: Record<'_>) -> Result<(), WalError> {
    let malformed = |what| {
        let index = record.index;
        move |error: prost::DecodeError| WalError::Undecodable {
            what,
            index,
            reason: error.to_string(),
        }
    };
    match record.kind {
        Kind::Entry => {
            let entry = decode(record.index, Bytes::copy_from_slice(record.payload))?;
            let out_of_order = |expected| WalError::OutOfOrder { index: record.index, expected };
            cache.push(entry).map_err(out_of_order)?;
            // Any entry may be evicted, because all of them were read from disk.
            cache.evict(u64::MAX);
        }
        Kind::Vote => {
            let stored = pb::StoredVote::decode_length_delimited(record.payload);
            let pb::StoredVote {
                term,
                candidate,
                committed,
                min_log_id,
                had_force_flag,
                was_removed,
                acknowledged,
            } = stored.map_err(malformed("vote"))?;
            cache.vote = Some(codec::vote_from_pb(pb::Vote { term, candidate, committed }));
            cache.min_log_id = min_log_id.map(codec::log_id_from_pb);
            cache.had_force_flag = had_force_flag;
            cache.was_removed = was_removed;
            cache.acknowledged = codec::acknowledged_from_pb(acknowledged);
        }
        Kind::Truncate => {
            cache.truncate(record.index);
        }
        Kind::Purge => {
            let purged = pb::LogId::decode_length_delimited(record.payload);
            cache.purge(codec::log_id_from_pb(purged.map_err(malformed("purged log id"))?));
        }
        Kind::Committed => {
            let committed = pb::LogId::decode_length_delimited(record.payload);
            let committed = committed.map_err(malformed("committed log id"))?;
            cache.committed = Some(codec::log_id_from_pb(committed));
        }
    }
    Ok(())
}

fn decode(index: u64, bytes: Bytes) -> Result<Entry, WalError> {
    let undecodable = |reason: String| WalError::Undecodable { what: "entry", index, reason };
    let entry = codec::decode_entry(bytes).map_err(|error| undecodable(error.to_string()))?;
    if entry.log_id.index != index {
        return Err(undecodable(format!("it contains the index {}", entry.log_id.index)));
    }
    Ok(entry)
}

/// Encodes a vote with a length prefix. Without the prefix, a default message would encode to zero bytes.
fn encode_vote(vote: &Vote, cache: &mut LogCache) -> Bytes {
    cache.written_vote = Some(*vote);
    cache.is_acknowledged_unsaved = false;
    let acknowledged = codec::acknowledged_to_pb(&cache.acknowledged);
    let LogCache { min_log_id, had_force_flag, was_removed, .. } = *cache;
    let pb::Vote { term, candidate, committed } = codec::vote_to_pb(vote);
    let min_log_id = min_log_id.as_ref().map(codec::log_id_to_pb);
    pb::StoredVote {
        term,
        candidate,
        committed,
        min_log_id,
        had_force_flag,
        was_removed,
        acknowledged,
    }
    .encode_length_delimited_to_vec()
    .into()
}

fn encode_log_id(log_id: &LogId) -> Bytes {
    codec::log_id_to_pb(log_id).encode_length_delimited_to_vec().into()
}

#[cfg(test)]
mod tests;
