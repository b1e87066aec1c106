//! Writes: admits commands, proposes them, and returns their outcomes.
//!
//! - `admission`: whether a command may be proposed. `quota`: the last check of `--quota-backend-bytes`.
//! - `memory`: the memory for writes in flight. `memory_queue`: the writes that wait for it.
//! - `limits`: what an entry may use when it is applied.
//! - `rate_limits`, `rate_limiter`: limits for the writes of users.
//! - `refusals`: the way out of a refusal, for the client and in the log.
//! - `propose/`: the queue, log entries and outcomes. `batching`: when queued writes become an entry.

pub(super) mod admission;
pub(super) mod batching;
pub(super) mod limits;
pub(super) mod memory;
pub(super) mod memory_queue;
pub(super) mod propose;
pub(super) mod quota;
pub(super) mod rate_limiter;
pub(super) mod rate_limits;
pub(super) mod refusals;

use std::sync::Arc;
use std::time::{Duration, Instant};

use quorate_base::limits::TIMEOUT_POLL;
use quorate_base::memory::ProcessMemory;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::Node;
use quorate_state::Applied;
use quorate_tasks::clock;

use super::hooks::Hooks;
use super::statistics::counts::PendingProposal;
use super::{Auditor, Client, Error, MemberOptions, OperationCounts, Reads};
use memory_queue::MemoryQueue;
use propose::{Proposer, TimedOut};
use quota::Quota;
use rate_limiter::RateLimiter;
use refusals::{HistoryLog, Refusals};

/// The grace period after an expensive entry. During this period, writes that may be in the log do not time out, so
/// that the entries behind the expensive one can still deliver their outcomes.
const OUTCOMES_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval at which a stopping member checks whether its writes have outcomes.
const STOP_POLL: Duration = Duration::from_millis(2);

/// Writes commands to the log.
pub struct Writes {
    pub(super) options: Arc<MemberOptions>,
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    pub(super) audit: Arc<Auditor>,
    pub(super) hooks: Hooks,
    pub(super) counts: Arc<OperationCounts>,
    pub(super) proposer: Arc<Proposer>,
    /// The memory of the process, from which writes reserve their part.
    pub memory: Arc<ProcessMemory>,
    pub(super) memory_queue: MemoryQueue,
    pub(super) rate_limiter: RateLimiter,
    pub(super) quota: Quota,
    /// Where front ends report the requests that they refuse.
    pub refusals: Refusals,
}

impl Writes {
    /// Writes `command` to the log and returns the outcome that this member computed.
    ///
    /// The command may be queued before the future is polled. Dropping the future leaves the outcome unknown. A client's
    /// command of etcd's API is then not proposed any more. Other commands still run if they are queued.
    ///
    /// # Errors
    /// See [`Error`]. If the state machine refuses the command, the error is in the [`Applied`].
    pub fn propose<'m>(
        &'m self,
        client: &'m Client,
        command: Body,
    ) -> impl Future<Output = Result<Applied, Error>> + use<'m> {
        let admitted = self.admit(client, command);
        async move {
            let mut admitted = admitted.await?;
            let pending = PendingProposal(&self.counts);
            let answer = (&mut admitted.outcome).await.unwrap_or(Err(Error::Stopped))?;
            pending.complete();
            Ok(answer)
        }
    }

    /// Number of groups of writes that wait for their outcomes.
    pub fn pending_proposals(&self) -> u64 {
        self.proposer.pending_groups() as u64
    }

    /// Refuses new writes, and waits for the outcomes of the others. Gives up if there is no leader, because the
    /// cluster may have lost its majority.
    pub(super) async fn finish(&self) {
        self.proposer.close();
        let mut led_at = clock::now();
        let deadline = led_at + self.options.request_timeout;
        while !self.proposer.is_idle() {
            let now = clock::now();
            if self.node.has_leader() {
                led_at = now;
            }
            // Without a leader, wait half an election timeout in case an election completes.
            if now >= deadline || now >= led_at + self.options.election_timeout / 2 {
                return;
            }
            tokio::time::sleep(STOP_POLL).await;
        }
    }

    /// Fails timed-out writes and calls `maintain`, several times per second.
    pub(super) async fn run_periodic_tasks(self: Arc<Self>, maintain: impl Fn()) {
        let leadership = self.node.watch_leadership();
        let mut leader = leadership.borrow().leader;
        let mut elected_at = None;
        let mut busy_at = None;
        let mut history_log = HistoryLog::default();
        loop {
            tokio::time::sleep(TIMEOUT_POLL).await;
            let now = clock::now();
            if self.node.state.is_held_up() {
                busy_at = Some(now);
            }
            // Keep waiting for outcomes while the state is busy, and for a short time afterwards. A script may run for
            // longer than the request timeout. Its outcome, and the outcomes of the requests queued behind it, arrive
            // only when it ends.
            let awaits_outcomes = busy_at.is_some_and(|at| now < at + OUTCOMES_TIMEOUT);
            let before = std::mem::replace(&mut leader, leadership.borrow().leader);
            if leader.is_some() && leader != before {
                elected_at = Some(now);
            }
            self.update_rate_limits();
            self.proposer.limiter.sample(&self.node, &self.memory, self.memory_queue.bytes() > 0);
            history_log.update(self.proposer.limiter.sampled_history());
            maintain();
            let has_leader = self.node.leader().is_some();
            self.proposer.fail_timed_out(now, awaits_outcomes, |timed_out| {
                self.timeout_error(&timed_out, has_leader, elected_at)
            });
        }
    }

    /// Chooses the error for a write that has timed out. `elected_at` is the time of the last election.
    fn timeout_error(
        &self,
        timed_out: &TimedOut,
        has_leader: bool,
        elected_at: Option<Instant>,
    ) -> Error {
        // Report the missing leader only for a write that certainly has no effect.
        if timed_out.is_not_appended && !has_leader {
            return Error::TimeoutNoLeader;
        }
        // As in etcd: if a new leader was elected within two election timeouts of the request's start, the previous
        // leader has probably failed.
        let began = timed_out.deadline - self.options.request_timeout;
        let election_end = began + 2 * self.options.election_timeout;
        if elected_at.is_some_and(|at| began < at && at < election_end) {
            Error::TimeoutLeaderFailure
        } else {
            Error::Timeout
        }
    }
}
