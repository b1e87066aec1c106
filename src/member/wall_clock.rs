//! The time of day on which the majority of the members' wall clocks agree, so that one wrong clock expires no data.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::time::Duration;

use futures_util::future::join_all;

use crate::clock;
use crate::raft::{Node, Store};

/// How long other members may take to report their time.
const PEER_TIMEOUT: Duration = Duration::from_millis(300);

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

    /// Determines the time of the majority. If the number of clocks is even, the time of day in the state is added as
    /// a tie-breaker.
    pub(super) async fn poll_peers(&self, node: &Node) {
        let others = node.peers().responsive(node.members());
        let ahead_ms = others.into_iter().map(|id| async move {
            let began = clock::now();
            let unix_ms = node.peers().redis_status(id, PEER_TIMEOUT).await.ok()?.unix_ms;
            let latency = (clock::now() - began) / 2;
            let latency_ms = i64::try_from(latency.as_millis()).unwrap_or(0);
            Some(unix_ms.wrapping_sub(clock::unix_ms()).cast_signed() + latency_ms)
        });
        let mut ahead_ms: Vec<i64> = join_all(ahead_ms).await.into_iter().flatten().collect();
        ahead_ms.push(0);
        if ahead_ms.len().is_multiple_of(2) {
            let applied_ms = applied_unix_ms(node).await;
            ahead_ms.push(applied_ms.wrapping_sub(clock::unix_ms()).cast_signed());
        }
        self.others_ahead_ms.store(median(ahead_ms), Relaxed);
    }
}

/// The median of the offsets.
fn median(mut ahead_ms: Vec<i64>) -> i64 {
    ahead_ms.sort_unstable();
    ahead_ms.get(ahead_ms.len() / 2).copied().unwrap_or(0)
}

/// The time of day of the Redis keys, according to the entries that `node` has applied.
pub(super) async fn applied_unix_ms(node: &Node) -> u64 {
    // Lock asynchronously: this runs on the raft thread, which must not block while a long entry is being applied.
    unix_ms_in(&*node.replica().state.read_async().await, node)
}

/// The time of day in `state`, which the Redis keys keep.
pub(super) fn unix_ms_in(state: &Store, node: &Node) -> u64 {
    state.redis(0, node.clock_ms(), 0).unix_ms()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_wrong_clock_of_three_is_ignored() {
        const DAY: i64 = 86_400_000;
        assert_eq!(median(vec![0]), 0);
        assert_eq!(median(vec![DAY, 3, 0]), 3);
        assert_eq!(median(vec![-DAY, 0, -DAY - 2]), -DAY);
    }
}
