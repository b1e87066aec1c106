//! Detects lost writes. A write is lost if its leader was replaced before its entry was committed.
//!
//! Only the leader to which a write was sent may append it, and only in the same term. In the log, entries of later
//! leaders follow all entries of that leader. So once this member has applied an entry of a later leader, the write is
//! either applied or lost. If a snapshot was installed meanwhile, there is no way to tell which: the snapshot may
//! contain the write, but does not contain its outcome.

use quorate_state::Position;
use quorate_tasks::watch;

use crate::types::LeaderTerm;

/// Which leader's entries this member applies.
#[derive(Debug, Clone, Copy)]
struct Progress {
    leader: LeaderTerm,
    /// The number of snapshots that have replaced the state.
    snapshots: u64,
}

/// Tracks which leader wrote the last applied entry.
#[derive(Debug)]
pub(crate) struct AppliedLeaders(watch::Sender<Progress>);

/// A write that is about to be sent to a leader.
#[derive(Debug, Clone, Copy)]
pub struct SentWrite {
    leader: LeaderTerm,
    snapshots: u64,
}

impl AppliedLeaders {
    pub(crate) fn new(at: Option<Position>) -> AppliedLeaders {
        let leader = at.map(leader_of).unwrap_or_default();
        AppliedLeaders(watch::Sender::new(Progress { leader, snapshots: 0 }))
    }

    /// Records that every entry up to `at` is applied, and that the outcomes of their commands are delivered.
    pub(crate) fn applied(&self, at: Position) {
        let leader = leader_of(at);
        self.0.send_if_modified(|progress| {
            let is_new = progress.leader != leader;
            progress.leader = leader;
            is_new
        });
    }

    /// Records that a snapshot has replaced the state. Must be called before [`AppliedLeaders::applied`].
    pub(crate) fn state_replaced(&self) {
        self.0.send_modify(|progress| progress.snapshots += 1);
    }

    /// Starts tracking a write. Must be called before the write is sent to `leader`.
    pub(crate) fn sending_to(&self, leader: LeaderTerm) -> SentWrite {
        SentWrite { leader, snapshots: self.0.borrow().snapshots }
    }

    /// Waits until `write` is either applied or lost. Returns false if that cannot be known.
    pub(crate) async fn wait_settled(&self, write: SentWrite) -> bool {
        let mut progress = self.0.subscribe();
        let ended = progress
            .wait_for(|now| now.leader > write.leader || now.snapshots != write.snapshots)
            .await;
        ended.is_ok_and(|now| now.snapshots == write.snapshots)
    }
}

fn leader_of(at: Position) -> LeaderTerm {
    LeaderTerm { term: at.term, member: at.leader }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    fn entry(index: u64, term: u64, leader: u64) -> Position {
        Position { index, term, leader }
    }

    #[test]
    fn first_entry_of_the_next_leader_settles_a_write() {
        let applied = AppliedLeaders::new(Some(entry(7, 2, 1)));
        let write = applied.sending_to(LeaderTerm { term: 2, member: 1 });
        applied.applied(entry(8, 2, 1));
        assert_eq!(applied.wait_settled(write).now_or_never(), None, "it may be the next entry");
        // Two members can lead in one term, one after the other.
        applied.applied(entry(9, 2, 3));
        assert_eq!(applied.wait_settled(write).now_or_never(), Some(true));
    }

    #[test]
    fn snapshot_may_contain_the_write() {
        let applied = AppliedLeaders::new(None);
        let write = applied.sending_to(LeaderTerm { term: 1, member: 1 });
        applied.state_replaced();
        applied.applied(entry(90, 2, 3));
        assert_eq!(applied.wait_settled(write).now_or_never(), Some(false));
    }
}
