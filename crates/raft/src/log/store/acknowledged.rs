//! Which committed entries each member has had on its disk; `peers/formation/copied_disk.rs` says why that matters.
//!
//! The leader knows that from the acknowledgements, and tells the others in its heartbeats. It is stored with the vote.
//!
//! **Invariant:** only committed entries are recorded, because a member may lose others to a truncation.

use quorate_proto::quorate::peer as pb;
use quorate_wal::Op;

use super::{LogStore, encode_vote};
use crate::codec;
use crate::types::LogId;

impl LogStore {
    /// The last committed entry that `member` is known to have had.
    pub(crate) fn acknowledged_by(&self, member: u64) -> Option<LogId> {
        self.inner.cache.lock().acknowledged.get(&member).copied()
    }

    /// The same for all members.
    pub(crate) fn acknowledged(&self) -> Vec<pb::Acknowledged> {
        codec::acknowledged_to_pb(&self.inner.cache.lock().acknowledged)
    }

    /// Adds the leader's `report`, and forgets former members. Members that the leader has not reached keep their entries.
    pub(crate) fn record_acknowledged(&self, report: Vec<pb::Acknowledged>) {
        let cache = &mut *self.inner.cache.lock();
        for (member, entry) in codec::acknowledged_from_pb(report) {
            if cache.acknowledged.get(&member).is_none_or(|known| known.index < entry.index) {
                cache.acknowledged.insert(member, entry);
                cache.is_acknowledged_unsaved = true;
            }
        }
        if let Some(members) = cache.membership() {
            cache.acknowledged.retain(|member, _| members.get_node(member).is_some());
        }
    }

    /// Writes what was recorded, unless that is unchanged or the disk is short of space. Does not wait for the flush.
    /// Returns whether it has written.
    pub(crate) fn save_acknowledged(&self) -> bool {
        if self.space_low() {
            return false;
        }
        // Submit under the lock, or this record could follow that of a newer vote, and replace it.
        let mut cache = self.inner.cache.lock();
        let vote = cache.written_vote.or(cache.vote).filter(|_| cache.is_acknowledged_unsaved);
        let Some(vote) = vote else { return false };
        let index = cache.acknowledged.values().map(|entry| entry.index).min();
        let payload = encode_vote(&vote, &mut cache);
        self.submit(vec![Op::vote(payload)], move |result| {
            if result.is_ok() {
                tracing::debug!(index, "saved which entries all members have");
            }
        });
        true
    }

    /// Whether this member's history certainly lacks the committed `entry`. Entry 0 does not count, because each member
    /// of a new cluster writes its own.
    pub(crate) fn lacks(&self, entry: LogId) -> bool {
        let cache = self.inner.cache.lock();
        let history = cache.history();
        let is_beyond = history.last().max(cache.last).is_none_or(|last| last.index < entry.index);
        entry.index > 0 && (is_beyond || !history.admits(entry))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use openraft::EntryPayload;
    use openraft::storage::{IOFlushed, RaftLogStorage};
    use quorate_wal::sim::SimDisk;
    use quorate_wal::{Identity, Options};

    use super::*;
    use crate::types::Entry;

    fn open(disk: &SimDisk) -> LogStore {
        let identity = Identity { cluster_id: 1, member_id: 1 };
        LogStore::open(Options::on(Arc::new(disk.clone()), identity)).unwrap()
    }

    fn id(term: u64, index: u64) -> LogId {
        codec::log_id_from_pb(pb::LogId { term, leader: 1, index })
    }

    #[tokio::test]
    async fn newest_entries_are_saved_once_and_keep_the_vote() {
        let disk = SimDisk::new();
        let mut log = open(&disk);
        let vote = codec::vote_from_pb(pb::Vote { term: 3, candidate: 2, committed: false });
        log.save_vote(&vote).await.unwrap();
        log.record_acknowledged(codec::acknowledged_to_pb(&[(2, id(2, 7)), (3, id(2, 7))].into()));
        log.record_acknowledged(codec::acknowledged_to_pb(&[(2, id(2, 5))].into()));
        assert!(log.save_acknowledged());
        assert!(!log.save_acknowledged());
        log.flush().await.unwrap();
        drop(log);
        let log = open(&disk);
        assert_eq!(
            [2, 3, 4].map(|it| log.acknowledged_by(it)),
            [Some(id(2, 7)), Some(id(2, 7)), None]
        );
        assert_eq!(log.saved_vote(), Some(vote));
    }

    #[tokio::test]
    async fn log_lacks_other_and_later_entries() {
        let mut log = open(&SimDisk::new());
        let entries = [id(0, 0), id(2, 1), id(5, 2)]
            .map(|log_id| Entry { log_id, payload: EntryPayload::Blank });
        log.append(entries, IOFlushed::noop()).await.unwrap();
        let asked = [id(1, 0), id(2, 1), id(5, 2), id(2, 2), id(5, 3)];
        assert_eq!(asked.map(|entry| log.lacks(entry)), [false, false, false, true, true]);
    }
}
