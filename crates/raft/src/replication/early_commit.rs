//! Early commit: a follower of three voters answers its clients' writes after one round trip instead of two.
//!
//! The leader and one follower are a majority. So the leader *announces* an entry of its term once it has flushed it,
//! and a follower that has flushed the entry, too, knows that it is committed before the leader does.
//!
//! ```text
//!   follower ── write ──► leader ── entry ─────────────► follower: flushes
//!                           └ flushes ── announcement ──► follower: commits, applies, responds
//! ```
//!
//! An announcement is an append request without a vote, whose `previous` is the entry. It has no response. Only distant
//! followers that forward writes get announcements. `tests/model/` checks the rule.
//!
//! **Invariants:**
//! - The leader treats what it has announced as possibly committed: every read index covers it.
//! - It announces nothing while the membership changes, or after it has voted for another leader.
//! - The follower counts only entries that it has accepted from this leader, in this term.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_proto::quorate::peer::AppendRequest;
use quorate_tasks::clock;

use crate::codec;
use crate::log::{LogStore, reaches};
use crate::peers::Peers;
use crate::types::{LogId, Vote};

/// A follower gets announcements for this long after it has forwarded a write.
const WRITER_TIME: Duration = Duration::from_millis(100);

/// The leader's side: what it announces to whom.
pub(crate) struct Announcer {
    log: LogStore,
    peers: Arc<Peers>,
    followers: Mutex<BTreeMap<u64, Recipient>>,
}

#[derive(Default)]
struct Recipient {
    /// Until when the follower gets announcements.
    writes_until: Option<Instant>,
    /// The last entry that was announced to it.
    announced: Option<LogId>,
}

impl Announcer {
    pub(crate) fn new(log: LogStore, peers: Arc<Peers>) -> Announcer {
        Announcer { log, peers, followers: Mutex::default() }
    }

    /// Records that `follower` has forwarded a write.
    pub(crate) fn forwarded(&self, follower: u64) {
        let distance = self.peers.distances().to(follower);
        if !distance.is_zero() {
            let until = clock::now() + distance + WRITER_TIME;
            self.followers.lock().entry(follower).or_default().writes_until = Some(until);
        }
    }

    /// Returns a future with the announcement of the last entry of `request`, if `follower` may be waiting for it.
    pub(crate) fn after(
        self: &Arc<Self>,
        follower: u64,
        request: &AppendRequest,
    ) -> Option<impl Future<Output = Option<AppendRequest>> + use<>> {
        let entry = codec::log_id_from_pb(request.entries.last()?.log_id?);
        let writes_until = self.followers.lock().get(&follower)?.writes_until?;
        // No client of this follower is waiting, so the ordinary commit index arrives soon enough.
        if clock::now() >= writes_until {
            return None;
        }
        let announcer = Arc::clone(self);
        Some(async move {
            announcer.log.wait_durable(entry.index).await.ok()?;
            announcer.announce(follower, entry)
        })
    }

    /// Records and returns the announcement of `entry`, which is flushed here, if `follower` may commit it early.
    fn announce(&self, follower: u64, entry: LogId) -> Option<AppendRequest> {
        let me = self.peers.member_id();
        // The saved vote also proves that the entry is still in the log, because a truncation follows a new vote.
        let is_own =
            entry.leader_id.node_id == me && self.log.saved_vote()?.leader_id == entry.leader_id;
        if !is_own {
            return None;
        }
        // With more than three voters, or while the membership changes, two flushes do not commit an entry.
        if !self.log.is_majority([me, follower]) {
            return None;
        }
        // Another follower was faster, so the commit index is already on its way.
        if self.log.committed().is_some_and(|committed| committed >= entry) {
            return None;
        }
        debug_assert!(
            self.log.membership().is_some_and(|it| it.get_joint_config().len() == 1),
            "nothing is announced while the membership changes"
        );
        debug_assert!(
            reaches(self.log.last_log_id(), entry),
            "an entry is announced only before a vote for another leader truncates it"
        );
        let mut followers = self.followers.lock();
        let announced = &mut followers.entry(follower).or_default().announced;
        // Record it before it is sent, so that every later read index covers it.
        *announced = Some(announced.map_or(entry, |before| before.max(entry)));
        Some(AppendRequest {
            previous: Some(codec::log_id_to_pb(&entry)),
            ..AppendRequest::default()
        })
    }

    /// The read index of this leader, which has `committed` an entry of its term.
    pub(crate) fn read_index(&self, committed: LogId) -> u64 {
        let followers = self.followers.lock();
        let announced = followers.values().filter_map(|follower| follower.announced);
        // Log ids are ordered by term first, so announcements of earlier terms drop out.
        let newest = announced.fold(committed, LogId::max);
        debug_assert!(
            (followers.values().filter_map(|follower| follower.announced))
                .all(|entry| entry.index <= newest.index || entry.leader_id < committed.leader_id),
            "a read index covers every entry that was announced in this term"
        );
        newest.index
    }
}

/// The follower's side, for one append stream.
#[derive(Default)]
pub(crate) struct EarlyCommit {
    /// The leader's vote, once its log is known to contain everything that is committed here.
    pub(crate) vote: Option<Vote>,
    /// The leader has flushed its log up to this entry.
    pub(crate) announced: Option<LogId>,
    /// This member has accepted and flushed the leader's log up to this entry.
    pub(crate) flushed: Option<LogId>,
    committed: Option<LogId>,
}

/// The knowledge that `entry` of the leader with `vote` is committed.
pub(super) struct Commit {
    pub(super) vote: Vote,
    pub(super) entry: LogId,
}

impl EarlyCommit {
    /// The entry that has become committed since the last call.
    pub(super) fn take_committed(&mut self) -> Option<Commit> {
        let vote = self.vote?;
        // The last entry that is on both disks.
        let entry = self.announced?.min(self.flushed?);
        // A majority's copies commit only an entry of the leader's own term (the Raft paper, section 5.4.2).
        if entry.leader_id != vote.leader_id {
            return None;
        }
        if self.committed.is_some_and(|committed| entry <= committed) {
            return None;
        }
        self.committed = Some(entry);
        Some(Commit { vote, entry })
    }
}
