//! The load of this member in the last hour, for the charts of the console. It is kept in memory only.

use std::collections::VecDeque;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus::core::Metric as _;
use serde::Serialize;

use super::Metrics;

/// The time between two samples.
pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(5);

/// The number of samples in an hour. A further sample replaces the oldest one.
const SAMPLES_MAX: usize = 720;

/// The figures of one interval. Rates are per second. It is serialized as an array, in the order of the fields, to
/// keep an hour small enough for one request between members.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub struct Sample {
    /// The end of the interval, in seconds since the member started.
    pub at_seconds: u64,
    /// The rates of requests to this member: etcd, Redis, ZooKeeper and DynamoDB.
    pub requests: [f32; 4],
    /// The rate of writes in the whole cluster, through all APIs.
    pub writes: f32,
    /// The rate of watch events that this member has sent.
    pub events: f32,
    /// The p99 latency of log flushes; `None` if there was no flush.
    pub flush_ms: Option<f32>,
    /// Resident memory.
    pub memory_mib: u64,
}

impl Serialize for Sample {
    fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let Sample { at_seconds, requests, writes, events, flush_ms, memory_mib } = *self;
        (at_seconds, requests, writes, events, flush_ms, memory_mib).serialize(serializer)
    }
}

/// The samples of the last hour, oldest first.
#[derive(Debug, Default)]
pub struct Timeline(Mutex<VecDeque<Sample>>);

impl Timeline {
    /// Appends a sample.
    pub fn push(&self, sample: Sample) {
        let mut samples = self.0.lock();
        if samples.len() == SAMPLES_MAX {
            samples.pop_front();
        }
        samples.push_back(sample);
    }

    /// A copy of the samples.
    pub fn samples(&self) -> Vec<Sample> {
        self.0.lock().iter().copied().collect()
    }
}

impl Metrics {
    /// The number of calls to etcd's API since the start.
    pub fn calls_started(&self) -> u64 {
        self.calls.started()
    }

    /// For each bucket of the latencies of log flushes, its upper bound in seconds and its cumulative count. The last
    /// bound is infinite.
    pub fn flush_buckets(&self) -> Vec<(f64, u64)> {
        let metric = self.wal_fsync.metric();
        let histogram = metric.get_histogram();
        let buckets = histogram.get_bucket().iter();
        let buckets = buckets.map(|bucket| (bucket.upper_bound(), bucket.cumulative_count()));
        buckets.chain([(f64::INFINITY, histogram.get_sample_count())]).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_and_fits_into_a_page() {
        let timeline = Timeline::default();
        let start = 100_000_000;
        for at_seconds in start..start + 1000 {
            timeline.push(Sample {
                at_seconds,
                requests: [999_999.0; 4],
                writes: 999_999.0,
                events: 9_999_999.0,
                flush_ms: Some(999.9),
                memory_mib: 999_999,
            });
        }
        let samples = timeline.samples();
        assert_eq!(SAMPLE_INTERVAL * samples.len() as u32, Duration::from_secs(3600));
        assert_eq!(samples[0].at_seconds, start + 280);
        assert!(serde_json::to_vec(&samples).unwrap().len() < 64 << 10);
    }
}
