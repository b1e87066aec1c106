//! The two clocks of Redis keys. The leader sets both.
//!
//! - Times to live are based on the *keys' clock*, which is the cluster clock plus the duration of outages. Outages
//!   must be added because the cluster clock does not count time in which leases cannot be renewed, or in which the
//!   leader's machine was suspended. The keys' clock ignores wall-clock adjustments, so an adjustment cannot make a
//!   lock expire early or late.
//! - `EXAT`, `TIME` and stream ids need the *time of day*. This is the time that the majority of the members' wall
//!   clocks show. Unlike the keys' clock, it follows wall-clock adjustments.
//!
//! A leader sets both clocks along with the first commands of its term. If the clocks were set later, short-lived keys
//! created by those commands would expire too early.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering::Relaxed};

use quorate_member::wall_clock;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{Proposal, RedisCommands};
use quorate_raft::Node;
use quorate_state::State;
use quorate_tasks::clock;

/// The time of day is set again if it is off by more than this.
const TOLERANCE_MS: u64 = 100;
/// The number of periodic checks between two polls of the other members' clocks by the leader. This many checks take a
/// few seconds.
const CHECKS_PER_POLL: u32 = 20;

/// The leader's view of the keys' clocks.
#[derive(Debug, Default)]
pub(crate) struct RedisClock {
    /// The term in which this member has set the clocks.
    term: AtomicU64,
    /// Whether the time of day must be set again in this term.
    needs_correction: AtomicBool,
    is_polling: AtomicBool,
    checks: AtomicU32,
    /// The total time that this machine had spent suspended when the time of day was last set.
    suspended_ms: AtomicU64,
    /// The total time that this member had omitted from the cluster clock when it last set the Redis clocks.
    omitted_ms: AtomicU64,
}

/// A clock update whose log entry is being written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ClockUpdate {
    term: u64,
    /// The total time that this member had omitted from the cluster clock when the update was created.
    omitted_ms: u64,
}

fn suspended_ms() -> u64 {
    u64::try_from(clock::suspended().as_millis()).unwrap_or(u64::MAX)
}

/// The first Redis commands in `proposal`.
fn first_commands(proposal: &mut Proposal) -> Option<&mut RedisCommands> {
    let commands = proposal.groups.iter_mut().flat_map(|group| &mut group.commands);
    commands.filter_map(|command| command.body.as_mut()).find_map(|body| match body {
        Body::Redis(redis) => Some(redis),
        _ => None,
    })
}

impl RedisClock {
    /// Records that this member has set the clocks.
    pub(crate) fn mark_set(&self, update: ClockUpdate) {
        self.term.store(update.term, Relaxed);
        self.omitted_ms.fetch_max(update.omitted_ms, Relaxed);
        self.needs_correction.store(false, Relaxed);
        self.suspended_ms.store(suspended_ms(), Relaxed);
    }

    /// Whether this member has set the clocks in its current term, and they are still right.
    pub(crate) fn is_set(&self, node: &Node) -> bool {
        self.term.load(Relaxed) == node.leadership().term
            && !self.needs_correction.load(Relaxed)
            && self.missing_ms(node) == 0
    }

    /// The time that this leader has omitted from the cluster clock and has not yet added to the keys' clock.
    pub(crate) fn missing_ms(&self, node: &Node) -> u64 {
        let omitted_ms = node.clocks.cluster().omitted_ms(clock::now());
        let missing_ms = omitted_ms.saturating_sub(self.omitted_ms.load(Relaxed));
        if missing_ms > 0 && node.is_leader() { missing_ms } else { 0 }
    }

    /// Whether the other members' clocks have to be polled, because `proposal` is going to set the clocks, and the time
    /// of day may be outdated.
    pub(super) fn needs_poll(&self, node: &Node, proposal: &mut Proposal) -> bool {
        if first_commands(proposal).is_none() || self.is_set(node) {
            return false;
        }
        self.term.load(Relaxed) != node.leadership().term || node.clocks.time_of_day.has_jumped()
    }

    /// Adds a clock update to the first Redis commands in `proposal`, unless the clocks are already set or the proposal
    /// has no Redis commands.
    pub(crate) fn set_clocks_in(
        &self,
        node: &Node,
        proposal: &mut Proposal,
    ) -> Option<ClockUpdate> {
        let redis = first_commands(proposal)?;
        if self.is_set(node) {
            return None;
        }
        let term = node.leadership().term;
        let missing_ms = self.missing_ms(node);
        let update = ClockUpdate { term, omitted_ms: self.omitted_ms.load(Relaxed) + missing_ms };
        redis.unix_ms = node.clocks.time_of_day.unix_ms();
        let is_first = self.term.load(Relaxed) != term;
        let suspended_ms = suspended_ms().saturating_sub(self.suspended_ms.load(Relaxed));
        redis.outage_ms_max = if is_first { u64::MAX } else { suspended_ms };
        redis.omitted_ms = u32::try_from(missing_ms).unwrap_or(u32::MAX);
        Some(update)
    }

    /// Reverts [`RedisClock::set_clocks_in`]. The times in the update would be stale if the commands were proposed
    /// again.
    pub(crate) fn unset_clocks_in(proposal: &mut Proposal) {
        if let Some(redis) = first_commands(proposal) {
            redis.unix_ms = 0;
            redis.outage_ms_max = 0;
            redis.omitted_ms = 0;
        }
    }

    /// Whether the leader must poll the clocks of the other members, to detect corrections of wall clocks. If so, the
    /// caller must call [`RedisClock::correct`].
    pub(super) fn is_due(&self, node: &Node) -> bool {
        let is_scheduled = self.checks.fetch_add(1, Relaxed).is_multiple_of(CHECKS_PER_POLL);
        // Skip the comparison if the state is locked. The next check follows soon.
        let differs = || {
            node.clocks.time_of_day.has_jumped()
                || node.state.try_read().is_some_and(|state| is_off(&state, node))
        };
        node.is_leader() && (is_scheduled || differs()) && !self.is_polling.swap(true, Relaxed)
    }

    /// Polls the clocks of the other members. If the time of day is off, marks it to be set again by the next Redis
    /// command or the next check.
    pub(super) async fn correct(&self, node: &Node) {
        wall_clock::agree(node).await;
        // Lock asynchronously: this runs on the raft thread, which must not block while a long entry is being applied.
        self.needs_correction.store(is_off(&*node.state.read_async().await, node), Relaxed);
        self.is_polling.store(false, Relaxed);
    }
}

/// Whether the keys' time of day differs from the members', and must be set again.
fn is_off(state: &State, node: &Node) -> bool {
    let applied_ms = state.redis(0, node.clocks.now_ms(), 0).unix_ms();
    applied_ms.abs_diff(node.clocks.time_of_day.unix_ms()) > TOLERANCE_MS
}
