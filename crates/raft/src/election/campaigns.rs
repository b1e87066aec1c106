//! When this member may campaign.
//!
//! openraft's election timeout is fixed, and includes the time in which members flush their votes. On slow disks, each
//! campaign would be overtaken by the next. Every campaign after a timeout begins with a pre-vote, so this member holds
//! campaigns back by failing pre-votes:
//!
//! - It neither requests nor grants one while a vote is being flushed.
//! - It requests none for a while after each failed campaign, and that time doubles.
//! - It gives a head start to better successors, and to the target of a transfer.
//! - After a stall of its own, it first gives the leader time to be heard.
//! - It requests none once it has diverged and is taken out.
//!
//! So with a leader that hangs, an election begins after 1 to 1.2 election timeouts, or after 1.3 if the best
//! successors have failed, too.

use std::sync::Arc;
use std::time::{Duration, Instant};

use openraft::raft::VoteResponse;
use parking_lot::Mutex;
use quorate_proto::quorate::peer as pb;
use quorate_tasks::clock;

use crate::codec;
use crate::log::LogStore;
use crate::peers::Peers;
use crate::replica::comparison::Comparison;
use crate::types::TypeConfig;

/// The time that a campaign gets doubles this often, from half an election timeout to four.
const DOUBLINGS_MAX: u32 = 3;

/// Decides whether this member may request pre-votes.
pub(crate) struct Campaigns {
    log: LogStore,
    comparison: Arc<Comparison>,
    election_timeout: Duration,
    inner: Mutex<Inner>,
}

#[derive(Default)]
struct Inner {
    /// The term of the last campaign.
    term: u64,
    /// The number of campaigns since this member last had a leader.
    count: u32,
    /// The end of the time that the last campaign gets.
    retry_at: Option<Instant>,
    /// The end of another member's head start.
    postponed_until: Option<Instant>,
    /// When this process was last known to run, and when it has resumed after its last stall.
    ran_at: Option<Instant>,
    resumed_at: Option<Instant>,
}

impl Campaigns {
    pub(crate) fn new(
        log: LogStore,
        comparison: Arc<Comparison>,
        election_timeout: Duration,
    ) -> Campaigns {
        Campaigns { log, comparison, election_timeout, inner: Mutex::default() }
    }

    /// Whether this member may begin a campaign now.
    pub(crate) fn may_begin(&self) -> bool {
        let inner = self.inner.lock();
        let now = clock::now();
        inner.retry_at.is_none_or(|at| at <= now)
            && inner.postponed_until.is_none_or(|until| until <= now)
            && !self.log.flush_times().holds_up_raft()
            && !self.comparison.is_taken_out()
    }

    /// Waits until the leader's favorite successors have had their election timeout, unless this member is one of them.
    pub(crate) async fn wait_for_favorites(&self, peers: &Peers) {
        let exchange = peers.health();
        if let Some(briefed_at) = exchange.briefed_at()
            && exchange.succession().is_some_and(|it| it.is_outranked(peers.member_id()))
        {
            // They begin within 1.2 election timeouts of the last heartbeat; see `options.rs`.
            let until = briefed_at + self.election_timeout * 13 / 10;
            tokio::time::sleep(until.saturating_duration_since(clock::now())).await;
        }
    }

    /// Records that this process runs, and returns the time since the last call. Must be called at least four times per
    /// election timeout, so that a longer gap shows a stall.
    pub(super) fn record_running(&self) -> Duration {
        let mut inner = self.inner.lock();
        let now = clock::now();
        let gap = inner
            .ran_at
            .replace(now)
            .map_or(Duration::ZERO, |at| now.saturating_duration_since(at));
        if self.is_stall(gap) {
            inner.resumed_at = Some(now);
        }
        gap
    }

    fn is_stall(&self, gap: Duration) -> bool {
        gap > self.election_timeout * 3 / 4
    }

    /// Waits a moment if this process has just resumed after a stall. The other members may have stalled with it, as on
    /// a shared host, and would then grant a pre-vote although their leader is about to be heard.
    pub(crate) async fn wait_after_stall(&self) {
        let now = clock::now();
        let resumed_at = {
            let inner = self.inner.lock();
            // openraft's timer may have fired before the check that notices the stall.
            let is_unnoticed =
                inner.ran_at.is_some_and(|at| self.is_stall(now.saturating_duration_since(at)));
            if is_unnoticed { Some(now) } else { inner.resumed_at }
        };
        if let Some(until) = resumed_at.map(|at| at + self.election_timeout / 4)
            && until > now
        {
            tokio::time::sleep(until - now).await;
        }
    }

    /// Prevents campaigns for at least `time`.
    pub(crate) fn postpone(&self, time: Duration) {
        let mut inner = self.inner.lock();
        let until = clock::now() + time;
        inner.postponed_until =
            Some(inner.postponed_until.map_or(until, |before| before.max(until)));
    }

    /// Leaves the target of a transfer the time to flush its log and its vote, if its disk is like this member's.
    pub(super) fn transfer_began(&self) {
        self.postpone(3 * self.log.flush_times().typical());
    }

    /// Records that this member requests a vote for `term`.
    pub(crate) fn began(&self, term: u64) {
        let mut inner = self.inner.lock();
        // A campaign sends one request to each voter. Count it once.
        if inner.term == term {
            return;
        }
        inner.term = term;
        // The first campaign may be repeated after openraft's timeout. Later ones get more and more time.
        let time = self.election_timeout / 2 * (1 << inner.count.min(DOUBLINGS_MAX));
        inner.retry_at = (inner.count > 0).then(|| clock::now() + time);
        inner.count += 1;
    }

    /// Records that this member has a leader.
    pub(crate) fn ended(&self) {
        let mut inner = self.inner.lock();
        inner.count = 0;
        inner.retry_at = None;
    }
}

/// The response to a pre-vote that is decided without openraft. It reveals neither a vote nor a log.
pub(crate) fn pre_vote_response(is_granted: bool) -> VoteResponse<TypeConfig> {
    VoteResponse::new(codec::vote_from_pb(pb::Vote::default()), None, is_granted)
}
