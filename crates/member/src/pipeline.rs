//! Pipelining: how many entries, read rounds or batches of renewals overlap.
//!
//! Among near members, the CPU or the disk limits a round, so requests are batched while the previous round runs.
//! Among distant members, a round is mostly on the network, and waiting for it would add half a round trip. Rounds
//! then overlap, and are spread over the round trip so that a burst does not use up the pipeline.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use quorate_base::limits;
use quorate_raft::Node;
use quorate_tasks::clock;
use tokio::sync::Notify;

/// How many rounds may overlap per millisecond of latency.
const ROUNDS_PER_MS: usize = 4;

/// At most this many rounds begin per round trip.
const ROUNDS_PER_ROUND_TRIP: u32 = 32;

/// Timers are too coarse for shorter gaps.
const GAP_MIN: Duration = Duration::from_micros(500);

/// The shape of a pipeline.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Pipeline {
    /// How many rounds may be in flight when another one begins.
    pub(super) overlap: usize,
    /// The minimum time between the beginnings of two rounds that overlap.
    pub(super) gap: Duration,
}

impl Pipeline {
    /// The pipeline that hides a [`latency`](quorate_raft::HealthMonitor::pipeline_latency).
    pub(super) fn new(latency: Duration) -> Pipeline {
        let overlap =
            (latency.as_millis() as usize * ROUNDS_PER_MS).min(limits::PIPELINE_DEPTH_MAX - 1);
        let gap = latency / ROUNDS_PER_ROUND_TRIP;
        Pipeline { overlap, gap: if gap < GAP_MIN { Duration::ZERO } else { gap } }
    }
}

/// Admits rounds to a pipeline.
#[derive(Default)]
pub(super) struct Pacer {
    in_flight: Arc<InFlight>,
    began_at: Option<Instant>,
}

#[derive(Default)]
struct InFlight {
    count: AtomicUsize,
    ended: Notify,
}

/// A round counts as in flight until its slot is dropped.
pub(super) struct Slot(Arc<InFlight>);

impl Pacer {
    /// Waits until another round may begin.
    pub(super) async fn ready(&self, node: &Node) {
        while let count @ 1.. = self.in_flight.count.load(Relaxed) {
            let Pipeline { overlap, gap } = Pipeline::new(node.health.pipeline_latency());
            if count <= overlap {
                if let Some(at) = self.began_at.map(|at| at + gap).filter(|at| clock::now() < *at) {
                    tokio::time::sleep_until(at.into()).await;
                }
                return;
            }
            self.in_flight.ended.notified().await;
        }
    }

    /// Begins a round.
    pub(super) fn begin(&mut self) -> Slot {
        self.began_at = Some(clock::now());
        self.in_flight.count.fetch_add(1, Relaxed);
        Slot(Arc::clone(&self.in_flight))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.0.count.fetch_sub(1, Relaxed);
        self.0.ended.notify_one();
    }
}
