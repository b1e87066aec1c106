//! The time of day on which the majority of the members' wall clocks agree. Using the majority's time keeps a single
//! wrong clock from expiring data or giving a revision the wrong date.

use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;

use crate::clock;
use crate::raft::Node;
use crate::raft::types::MemberRole;
use crate::state::State;

/// How long other members may take to report their time.
const PEER_TIMEOUT: Duration = Duration::from_millis(300);

/// Every member compares the clocks at this interval, so that it knows the time when it becomes the leader.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a member retries a failed comparison, and checks its own clock for a jump.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The wall clock has jumped if it changes by more than this relative to monotonic time.
const JUMP_MS_MIN: u64 = 100;

/// The wall clock of the majority.
#[derive(Debug, Default)]
pub(crate) struct WallClock {
    /// Offset of the majority's wall clock from this member's.
    others_ahead_ms: AtomicI64,
}

impl WallClock {
    /// The time according to the majority of wall clocks when they were last polled.
    pub(crate) fn unix_ms(&self) -> u64 {
        clock::unix_ms().saturating_add_signed(self.others_ahead_ms.load(Relaxed))
    }

    /// Polls the clocks of the other members, and returns the time of the majority.
    pub(crate) async fn majority_unix_ms(&self, node: &Node) -> u64 {
        self.poll_peers(node).await;
        self.unix_ms()
    }

    /// Determines the time of the majority of the members that respond.
    pub(crate) async fn poll_peers(&self, node: &Node) {
        let others = poll(node, node.members()).await;
        self.others_ahead_ms.store(median_ahead_ms(node, others, None).await, Relaxed);
    }
}

/// Keeps the time of day of `node` in sync with the majority's, until the member stops.
pub(super) async fn follow_majority(node: Arc<Node>) {
    let mut agreed = None;
    loop {
        let is_current = agreed.is_some_and(|(at, ahead_ms): (_, i64)| {
            let has_jumped = ahead_ms.abs_diff(agreed_ahead_ms(&node)) > JUMP_MS_MIN;
            clock::now() < at + POLL_INTERVAL && !has_jumped
        });
        if !is_current && agree(&node).await {
            agreed = Some((clock::now(), agreed_ahead_ms(&node)));
        }
        node.wait_leader_change(CHECK_INTERVAL).await;
    }
}

/// Sets the time of day of `node` to the median of the voters' clocks. Returns false if no majority responds.
pub(super) async fn agree(node: &Node) -> bool {
    let voters: Vec<MemberRole> = node.members().into_iter().filter(|it| it.is_voter).collect();
    let count = voters.len();
    let others = poll(node, voters).await;
    if count == 0 || others.len() < count / 2 {
        return false;
    }
    let time_of_day = &node.clocks.time_of_day;
    let tie_breaker = time_of_day.is_agreed().then(|| agreed_ahead_ms(node));
    let ahead_ms = median_ahead_ms(node, others, tie_breaker).await;
    time_of_day.set(clock::unix_ms().saturating_add_signed(ahead_ms));
    true
}

/// How far the time of day of `node` is ahead of its wall clock.
fn agreed_ahead_ms(node: &Node) -> i64 {
    node.clocks.time_of_day.unix_ms().wrapping_sub(clock::unix_ms()).cast_signed()
}

/// Polls the other `members`. For each member that responds, returns how far its wall clock is ahead of this member's.
async fn poll(node: &Node, members: Vec<MemberRole>) -> Vec<i64> {
    let others = node.peers().responsive(members);
    let ahead_ms = others.into_iter().map(|id| async move {
        let began = clock::now();
        let unix_ms = node.peers().status(id, PEER_TIMEOUT).await.ok()?.unix_ms;
        let on_arrival_ms = unix_ms.wrapping_sub(clock::unix_ms()).cast_signed();
        Some(estimate_ahead_ms(on_arrival_ms, clock::now() - began))
    });
    join_all(ahead_ms).await.into_iter().flatten().collect()
}

/// How far another clock is ahead, given how far its reading was ahead on arrival.
///
/// It may have been read at any moment of the `round_trip`, so a difference that the delay can explain counts as none.
/// Otherwise slow peers would shift the time of synchronized clocks, and date a write after its acknowledgement.
fn estimate_ahead_ms(on_arrival_ms: i64, round_trip: Duration) -> i64 {
    let round_trip_ms = i64::try_from(round_trip.as_millis()).unwrap_or(0);
    // Allow one more millisecond, because all times are rounded down.
    let is_explained = (-round_trip_ms - 1..=0).contains(&on_arrival_ms);
    if is_explained { 0 } else { on_arrival_ms.saturating_add(round_trip_ms / 2) }
}

/// The offset of the median clock, given the offsets of the other members. If the number of clocks is even, the
/// `agreed` offset is added as a tie-breaker. If `agreed` is `None`, the tie-breaker is the offset of the time of day
/// that is stored in the state.
async fn median_ahead_ms(node: &Node, mut ahead_ms: Vec<i64>, agreed: Option<i64>) -> i64 {
    ahead_ms.push(0);
    if ahead_ms.len().is_multiple_of(2) {
        ahead_ms.push(match agreed {
            Some(agreed) => agreed,
            None => applied_unix_ms(node).await.wrapping_sub(clock::unix_ms()).cast_signed(),
        });
    }
    median(ahead_ms)
}

/// The median of the offsets.
fn median(mut ahead_ms: Vec<i64>) -> i64 {
    ahead_ms.sort_unstable();
    ahead_ms.get(ahead_ms.len() / 2).copied().unwrap_or(0)
}

/// The time of day according to the entries that `node` has applied.
pub(crate) async fn applied_unix_ms(node: &Node) -> u64 {
    // Lock asynchronously: this runs on the raft thread, which must not block while a long entry is being applied.
    unix_ms_in(&*node.state.read_async().await, node)
}

/// The time of day according to `state`.
pub(crate) fn unix_ms_in(state: &State, node: &Node) -> u64 {
    state.stored_unix_ms(node.clocks.now_ms())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_response_is_not_mistaken_for_an_offset() {
        let estimate = |on_arrival_ms| estimate_ahead_ms(on_arrival_ms, Duration::from_millis(200));
        assert_eq!([0, -100, -201].map(estimate), [0; 3]);
        assert_eq!([900, -1100].map(estimate), [1000, -1000]);
    }

    #[test]
    fn one_wrong_clock_of_three_is_ignored() {
        const DAY: i64 = 86_400_000;
        assert_eq!(median(vec![0]), 0);
        assert_eq!(median(vec![DAY, 3, 0]), 3);
        assert_eq!(median(vec![-DAY, 0, -DAY - 2]), -DAY);
    }
}
