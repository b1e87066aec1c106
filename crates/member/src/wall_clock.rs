//! The time of day on which the majority of the members' wall clocks agree. Using the majority's time keeps a single
//! wrong clock from expiring data or giving a revision the wrong date.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_raft::Node;
use quorate_raft::types::MemberRole;
use quorate_tasks::clock;

/// Every member compares the clocks at this interval, so that it knows the time when it becomes the leader.
const POLL_INTERVAL: Duration = Duration::from_secs(10);

/// The interval at which a member retries a failed comparison, and checks its own clock for a jump.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the time of day of `node` in sync with the majority's, until the member stops.
pub(super) async fn follow_majority(node: Arc<Node>) {
    let time_of_day = &node.clocks.time_of_day;
    loop {
        let is_recent = time_of_day.agreed_at().is_some_and(|at| clock::now() < at + POLL_INTERVAL);
        if !is_recent || time_of_day.has_jumped() {
            agree(&node).await;
        }
        node.wait_leader_change(CHECK_INTERVAL).await;
    }
}

/// Sets the time of day of `node` to the median of the members' clocks. Leaves it unchanged unless a majority of the
/// voters responds.
pub async fn agree(node: &Node) {
    let (voters, learners): (Vec<_>, _) = node.members().into_iter().partition(|it| it.is_voter);
    let count = voters.len();
    let (mut ahead_ms, learners_ahead_ms) = join(poll(node, voters), poll(node, learners)).await;
    // This member's own clock.
    ahead_ms.push(0);
    if count == 0 || ahead_ms.len() <= count / 2 {
        return;
    }
    ahead_ms.extend(learners_ahead_ms);
    if ahead_ms.len().is_multiple_of(2) {
        let unix_ms = tie_breaker_unix_ms(node).await;
        ahead_ms.push(unix_ms.wrapping_sub(clock::unix_ms()).cast_signed());
    }
    node.clocks.time_of_day.set(median(ahead_ms));
}

/// The time that decides between an even number of clocks: the time agreed so far, or after a start the one that is
/// stored with the data. That is the cluster clock, with any corrections that a data model has recorded.
async fn tie_breaker_unix_ms(node: &Node) -> u64 {
    if node.clocks.time_of_day.is_agreed() {
        return node.clocks.time_of_day.unix_ms();
    }
    // Lock asynchronously: this runs on the raft thread, which must not block while a long entry is being applied.
    node.state.read_async().await.stored_unix_ms(node.clocks.now_ms())
}

/// Polls the other `members`. For each member that responds, returns how far its wall clock is ahead of this member's.
async fn poll(node: &Node, members: Vec<MemberRole>) -> Vec<i64> {
    let others = node.peers().responsive(members);
    let ahead_ms = others.into_iter().map(|id| async move {
        let began = clock::now();
        let unix_ms = node.peers().wall_clock(id).await.ok()?;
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

/// The median of the offsets.
fn median(mut ahead_ms: Vec<i64>) -> i64 {
    ahead_ms.sort_unstable();
    ahead_ms.get(ahead_ms.len() / 2).copied().unwrap_or(0)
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
