//! The cluster's load in the last hour, so that the charts have data as soon as the page opens. Each member samples its
//! own counters, and the member that serves the page collects the samples of the others on their peer ports.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_base::metrics::{Metrics, Process, SAMPLE_INTERVAL, Sample};
use quorate_dynamodb_server::service::DynamoDbService;
use quorate_member::Member;
use quorate_redis_server::service::RedisService;
use quorate_tasks::clock;
use quorate_zookeeper_server::service::ZooKeeperService;
use serde::Serialize;
use tokio::time::MissedTickBehavior;

use super::json::text;

/// The path of a member's samples on the peer port.
pub(super) const PATH: &str = "/console/timeline";

/// The counters from which a sample is computed.
struct Counters {
    /// The time since sampling began.
    at: Duration,
    requests: [u64; 4],
    writes: u64,
    events: u64,
    flushes: Vec<(f64, u64)>,
}

impl Counters {
    fn read(member: &Arc<Member>, metrics: &Metrics, at: Duration) -> Counters {
        let zookeeper = ZooKeeperService::of(member);
        Counters {
            at,
            requests: [
                metrics.calls_started(),
                RedisService::of(member).counts().commands.load(Relaxed),
                zookeeper.counts().received.load(Relaxed),
                DynamoDbService::of(member).counts().total(),
            ],
            writes: member.counts().usage.client_writes(),
            events: member.reads.watch_totals().events + zookeeper.counts().events.load(Relaxed),
            flushes: metrics.flush_buckets(),
        }
    }

    fn since(&self, before: &Counters) -> Sample {
        let seconds = self.at.saturating_sub(before.at).as_secs_f64().max(1.0);
        let rate = |now: u64, then: u64| rounded(now.saturating_sub(then) as f64 / seconds);
        let flushes = self.flushes.iter().zip(&before.flushes);
        let flushes: Vec<_> =
            flushes.map(|(now, then)| (now.0, now.1.saturating_sub(then.1))).collect();
        Sample {
            at_seconds: self.at.as_secs(),
            requests: std::array::from_fn(|api| rate(self.requests[api], before.requests[api])),
            writes: rate(self.writes, before.writes),
            events: rate(self.events, before.events),
            flush_ms: quantile(&flushes, 0.99).map(|seconds| rounded(seconds * 1000.0)),
            memory_mib: Process::read().resident_bytes >> 20,
        }
    }
}

/// Rounds to one decimal, which keeps the JSON short.
fn rounded(value: f64) -> f32 {
    ((value * 10.0).round() / 10.0) as f32
}

/// A quantile of a histogram with cumulative counts; `None` if it is empty. Like Prometheus's `histogram_quantile`,
/// assumes that values are spread evenly within a bucket.
fn quantile(buckets: &[(f64, u64)], part: f64) -> Option<f64> {
    let total = buckets.last().map(|(_, count)| *count).filter(|total| *total > 0)?;
    let rank = part * total as f64;
    let at = buckets.iter().position(|(_, count)| *count as f64 >= rank)?;
    let (lower, below) = at.checked_sub(1).map_or((0.0, 0), |previous| buckets[previous]);
    let (upper, count) = buckets[at];
    if upper.is_infinite() {
        return Some(lower);
    }
    Some(lower + (upper - lower) * (rank - below as f64) / (count - below) as f64)
}

/// Samples the counters of `member`. Never returns.
pub(crate) async fn record(member: Arc<Member>) {
    let metrics = member.node().peers().metrics();
    let begun = clock::now();
    let mut ticks = tokio::time::interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    // The first tick completes at once.
    ticks.tick().await;
    let mut before = Counters::read(&member, metrics, Duration::ZERO);
    loop {
        ticks.tick().await;
        let now = Counters::read(&member, metrics, clock::now().saturating_duration_since(begun));
        metrics.timeline.push(now.since(&before));
        before = now;
    }
}

/// The samples of `member` as JSON.
pub(super) fn own(member: &Member) -> Vec<u8> {
    text(&member.node().peers().metrics().timeline.samples())
}

/// The samples of one member. The page aligns the members by their newest samples, because their clocks may differ.
#[derive(Serialize)]
pub(super) struct MemberTimeline {
    id: String,
    /// The JSON of the samples; `None` if the member did not respond, or if its release keeps no samples.
    samples: Option<String>,
}

/// The samples of all members.
pub(super) async fn of_cluster(member: &Member) -> Vec<MemberTimeline> {
    let fetch = |id: u64| async move {
        let json = if id == member.identity().member_id.0 {
            own(member)
        } else {
            member
                .node()
                .peers()
                .page(id, PATH, member.node().peers().timeouts().call())
                .await
                .unwrap_or_default()
                .to_vec()
        };
        let samples = String::from_utf8(json).ok().filter(|json| !json.is_empty());
        MemberTimeline { id: format!("{id:x}"), samples }
    };
    let ids: Vec<u64> = member.cluster.members().iter().map(|other| other.id).collect();
    join_all(ids.into_iter().map(fetch)).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_interpolated_within_a_bucket() {
        let of = |counts: [u64; 3], part| {
            quantile(&[(1.0, counts[0]), (3.0, counts[1]), (f64::INFINITY, counts[2])], part)
        };
        assert_eq!(of([0, 0, 0], 0.99), None);
        assert_eq!(of([10, 10, 10], 0.5), Some(0.5));
        assert_eq!(of([50, 100, 100], 0.75), Some(2.0));
        assert_eq!(of([1, 1, 100], 0.99), Some(3.0), "the last bucket has no upper bound");
    }
}
