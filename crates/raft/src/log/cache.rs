//! The part of the log store that is kept in memory: the bounds of the log, its newest entries, and the leaders that
//! wrote it.
//!
//! This module does no IO, so the lock around it is held only briefly. The newest entries are kept up to a total size;
//! their payloads are shared, not copied. Entries that are not durable are always kept, because they exist nowhere
//! else.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use openraft::EntryPayload;

use super::lineage::Lineage;
use crate::types::{Entry, LogId, StoredMembership, Vote};

/// The newest entries are kept in memory up to this total size, regardless of their number. Followers that keep up need
/// no older entries. Slower followers get older entries from the log's files, usually through the page cache.
const RECENT_BYTES: usize = 1024 * 1024;

/// If there are other members, this many of the newest entries are kept even if they exceed [`RECENT_BYTES`]. This way,
/// large entries that are still being replicated need not be read from disk.
const RECENT_ENTRIES: usize = 32;

/// Memory per entry in addition to its proposal.
const ENTRY_BYTES: usize = 128;

/// The cached part of the log.
pub(super) struct LogCache {
    pub(super) vote: Option<Vote>,
    /// The last vote that this process has written. Unlike `vote`, it may not be durable yet.
    pub(super) written_vote: Option<Vote>,
    /// Whether the lease of the leader with `vote` has expired before openraft started.
    pub(super) has_lease_expired: bool,
    /// See `crates/raft/src/recovery/rejoin.rs`.
    pub(super) min_log_id: Option<LogId>,
    /// Whether the last start used `--force-new-cluster`.
    pub(super) had_force_flag: bool,
    /// See `crates/raft/src/peers/removed_members.rs`.
    pub(super) was_removed: bool,
    /// The last committed entry that each member is known to have had on its disk.
    pub(super) acknowledged: BTreeMap<u64, LogId>,
    /// Whether `acknowledged` has changed since the vote was last written.
    pub(super) is_acknowledged_unsaved: bool,
    pub(super) committed: Option<LogId>,
    pub(super) purged: Option<LogId>,
    /// The last entry, or `purged` if no entry is retained.
    pub(super) last: Option<LogId>,
    /// Index of the first retained entry, or the next index if there is none.
    pub(super) first_index: u64,
    entries: VecDeque<Entry>,
    bytes: usize,
    bytes_max: usize,
    /// The leaders of the log, which ends with `last`. It reaches back beyond `purged`.
    pub(super) lineage: Lineage,
    /// The leaders of the state when it was last opened or installed.
    state_lineage: Lineage,
    /// The memberships in the retained log, plus the last membership from before the retained log.
    memberships: Vec<StoredMembership>,
}

impl LogCache {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            vote: None,
            written_vote: None,
            has_lease_expired: false,
            min_log_id: None,
            had_force_flag: false,
            was_removed: false,
            acknowledged: BTreeMap::new(),
            is_acknowledged_unsaved: false,
            committed: None,
            purged: None,
            last: None,
            first_index: 0,
            entries: VecDeque::new(),
            bytes: 0,
            bytes_max,
            lineage: Lineage::default(),
            state_lineage: Lineage::default(),
            memberships: Vec::new(),
        }
    }

    /// Changes the maximum size. Takes effect with the next [`LogCache::evict`].
    pub(super) fn set_bytes_max(&mut self, bytes_max: usize) {
        self.bytes_max = bytes_max;
    }

    /// The index after the last entry.
    pub(super) fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index + 1)
    }

    /// Whether no entry is retained.
    pub(super) fn is_empty(&self) -> bool {
        self.first_index >= self.next_index()
    }

    /// Index of the first entry in memory, or the next index if there is none.
    pub(super) fn first_cached(&self) -> u64 {
        self.entries.front().map_or(self.next_index(), |entry| entry.log_id.index)
    }

    /// Appends an entry and returns its membership, if it contains one. `Err` contains the index that was expected.
    pub(super) fn push(&mut self, entry: Entry) -> Result<Option<StoredMembership>, u64> {
        let log_id = entry.log_id;
        let is_first = self.is_empty();
        // An empty log may begin at any later index, as after a snapshot. Otherwise there must be no gap.
        if is_first && log_id.index >= self.next_index() {
            self.first_index = log_id.index;
        } else if log_id.index != self.next_index() {
            return Err(self.next_index());
        }
        self.last = Some(log_id);
        self.lineage.push(log_id);
        if is_first {
            self.connect_lineage();
        }
        let membership = match &entry.payload {
            EntryPayload::Membership(membership) => {
                Some(StoredMembership::new(Some(log_id), membership.clone()))
            }
            EntryPayload::Blank | EntryPayload::Normal(_) => None,
        };
        self.memberships.extend(membership.clone());
        self.bytes += entry_bytes(&entry);
        self.entries.push_back(entry);
        debug_assert_eq!(
            self.first_cached() + self.entries.len() as u64,
            self.next_index(),
            "the entries in memory are the end of the log, without gaps"
        );
        Ok(membership)
    }

    /// Whether the oldest entry in memory should be evicted.
    fn is_too_large(&self) -> bool {
        let is_sole_member =
            || self.memberships.last().is_some_and(|last| last.membership().nodes().count() == 1);
        self.bytes > self.bytes_max
            || self.bytes > RECENT_BYTES
                && (self.entries.len() > RECENT_ENTRIES || is_sole_member())
    }

    /// Removes the oldest entries from memory while the cache is too large. Entries from `durable_next` on are not
    /// durable yet, and are never removed.
    pub(super) fn evict(&mut self, durable_next: u64) {
        while self.is_too_large() {
            let Some(entry) = self.entries.front() else { return };
            if entry.log_id.index >= durable_next {
                return;
            }
            self.pop_front();
        }
    }

    /// Removes the entries from `index` on. Returns the membership that is now in effect, as far as the log knows it.
    pub(super) fn truncate(&mut self, index: u64) -> StoredMembership {
        while self.entries.back().is_some_and(|entry| entry.log_id.index >= index) {
            let entry = self.entries.pop_back().expect("there is a last entry");
            self.bytes -= entry_bytes(&entry);
        }
        if index <= self.first_index {
            // No entry is left.
            self.last = self.purged;
            self.first_index = self.next_index();
        } else if index < self.next_index() {
            self.last = self.lineage.at(index - 1);
        }
        self.lineage.truncate(self.next_index());
        self.connect_lineage();
        let next_index = self.next_index();
        self.memberships.retain(|stored| index_of(stored) < next_index);
        self.memberships.last().cloned().unwrap_or_default()
    }

    /// Makes the lineage end with the log, and reach back as far as anything is known of this log's history.
    fn connect_lineage(&mut self) {
        if self.lineage.last() != self.last {
            self.lineage = Lineage::of(self.last);
        }
        self.lineage.prepend(&Lineage::of(self.purged));
        self.lineage.prepend(&self.state_lineage);
        self.lineage.forget_old(self.first_index);
    }

    /// The lineage that leads to the last committed entry. That is the log's, except while a snapshot replaces the log.
    pub(super) fn history(&self) -> &Lineage {
        let is_in_log = self.committed.is_none_or(|id| self.lineage.at(id.index) == Some(id));
        if is_in_log { &self.lineage } else { &self.state_lineage }
    }

    /// Adopts the `membership` and the `lineage` of a state. The log's own memberships up to the state's last entry are
    /// discarded, because they may be outdated or may never have been committed.
    pub(super) fn adopt_state(&mut self, membership: StoredMembership, lineage: Lineage) {
        let applied = lineage.last();
        self.state_lineage = lineage;
        self.connect_lineage();
        // After a crash, the log may not know yet that its last entries are committed.
        self.committed = self.committed.max(applied);
        let applied = applied.map_or(0, |applied| applied.index);
        self.memberships.retain(|stored| index_of(stored) > applied);
        self.memberships.insert(0, membership);
    }

    /// Whether `member` is the sole voter, according to the last committed membership and all later ones.
    ///
    /// After a crash, the log may not know yet that its last entries are committed. If no membership is known to be
    /// committed, the first one is treated as committed. That is safe because a sole voter needs no other member to
    /// commit it.
    pub(super) fn is_sole_voter(&self, member: u64) -> bool {
        let committed = self.committed.map_or(0, |committed| committed.index);
        let is_committed = |stored: &StoredMembership| index_of(stored) <= committed;
        let first = self.memberships.iter().rposition(is_committed).unwrap_or(0);
        let possible = &self.memberships[first..];
        !possible.is_empty() && possible.iter().all(|stored| stored.voter_ids().eq([member]))
    }

    /// Whether the last membership is committed and not joint, and `pair` are a majority of its voters.
    pub(super) fn is_majority(&self, pair: [u64; 2]) -> bool {
        let Some((last, committed)) = self.memberships.last().zip(self.committed) else {
            return false;
        };
        let [voters] = last.get_joint_config().as_slice() else { return false };
        index_of(last) <= committed.index
            && voters.len() <= 3
            && pair.iter().all(|id| voters.contains(id))
    }

    /// Whether one of the known memberships contains `member`.
    pub(super) fn has_listed(&self, member: u64) -> bool {
        self.memberships.iter().any(|stored| stored.membership().get_node(&member).is_some())
    }

    /// Whether one of the known memberships has more than one member.
    pub(super) fn has_listed_several(&self) -> bool {
        self.memberships.iter().any(|stored| stored.nodes().count() > 1)
    }

    /// The last known membership.
    pub(super) fn membership(&self) -> Option<StoredMembership> {
        self.memberships.last().cloned()
    }

    /// Removes all entries up to and including `purged`.
    pub(super) fn purge(&mut self, purged: LogId) {
        if self.purged.is_some_and(|before| before.index >= purged.index) {
            return;
        }
        let next = purged.index + 1;
        self.purged = Some(purged);
        // A snapshot may reach beyond the end of the log. The log then continues after the snapshot.
        if self.next_index() <= next {
            self.last = Some(purged);
        }
        self.first_index = self.first_index.max(next);
        while self.entries.front().is_some_and(|entry| entry.log_id.index < next) {
            self.pop_front();
        }
        self.connect_lineage();
        // Keep the last purged membership, which is in effect at the start of the retained log.
        let purged_count = self.memberships.partition_point(|stored| index_of(stored) < next);
        self.memberships.drain(..purged_count.saturating_sub(1));
    }

    /// Copies the entries of `range`, whose start must be in memory, until `bytes_max` is reached.
    pub(super) fn copy(&self, range: Range<u64>, bytes_max: usize) -> Vec<Entry> {
        let first = self.first_cached();
        let start = (range.start - first) as usize;
        let end = (range.end - first).min(self.entries.len() as u64) as usize;
        let mut bytes = 0;
        let fits = |entry: &&Entry| {
            let has_room = bytes < bytes_max;
            bytes += entry_bytes(entry);
            has_room
        };
        self.entries.range(start..end).take_while(fits).cloned().collect()
    }

    /// Whether a leader's log contains this member's last committed entry. The leader is sending the entries after
    /// `prev`, up to `last`. Assumes that none of the sent entries contradicts the committed log.
    pub(super) fn is_committed_in(&self, prev: Option<LogId>, last: Option<LogId>) -> bool {
        let Some(committed) = self.committed else { return true };
        match prev.filter(|prev| prev.index >= committed.index) {
            // If both logs have `prev`, they also share all earlier entries.
            Some(prev) => self.lineage.at(prev.index) == Some(prev),
            // Otherwise the committed entry must be among those that are sent.
            None => last.is_some_and(|last| last.index >= committed.index),
        }
    }

    fn pop_front(&mut self) {
        if let Some(entry) = self.entries.pop_front() {
            self.bytes -= entry_bytes(&entry);
        }
    }
}

/// The size with which an entry counts towards the limit of the cache.
pub(super) fn entry_bytes(entry: &Entry) -> usize {
    match &entry.payload {
        EntryPayload::Blank | EntryPayload::Membership(_) => ENTRY_BYTES,
        EntryPayload::Normal(proposal) => ENTRY_BYTES + proposal.0.len(),
    }
}

fn index_of(stored: &StoredMembership) -> u64 {
    stored.log_id().map_or(0, |log_id| log_id.index)
}
