//! A member's report to the console: its release, the latency of a read, and selected metrics. The metrics are taken
//! from the member's `/metrics` page, so that the console agrees with `quoratectl top` and Prometheus.
//!
//! Members request the report from each other on the peer port.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use http::{HeaderMap, Response, StatusCode};
use serde::Serialize;
use tonic::metadata::MetadataMap;

use crate::api::grpc::Body;
use crate::api::http::{error, gauges, with};
use crate::member::Member;
use crate::{release, tasks};

/// The path of the report on the peer port.
pub(crate) const PATH: &str = "/console/report";

/// The timeout for the read whose latency is reported. A slower read counts as failed, as in `quoratectl top`.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Metrics that are reported as they are, with all their labels.
const REPORTED: &[&str] = &[
    "etcd_disk_wal_fsync_duration_seconds_bucket",
    "etcd_debugging_mvcc_current_revision",
    "etcd_debugging_mvcc_events_total",
    "etcd_debugging_mvcc_keys_total",
    "etcd_debugging_mvcc_watcher_total",
    "etcd_mvcc_db_total_size_in_bytes",
    "etcd_server_has_leader",
    "etcd_server_is_leader",
    "etcd_server_is_learner",
    "etcd_server_proposals_applied_total",
    "etcd_server_proposals_committed_total",
    "etcd_server_quota_backend_bytes",
    "process_resident_memory_bytes",
    "quorate_certificate_seconds_left",
    "quorate_disk_free_bytes",
    "quorate_failures_tolerated",
    "quorate_redis_commands_total",
    "quorate_redis_connections",
    "quorate_redis_evicted_total",
    "quorate_redis_expired_total",
    "quorate_redis_keys",
    "quorate_redis_keys_bytes",
];

/// Metrics that are reported as a sum over all their labels.
const SUMMED: &[&str] =
    &["etcd_mvcc_put_total", "etcd_mvcc_range_total", "grpc_server_handled_total"];

#[derive(Serialize)]
pub(super) struct Report {
    release: &'static str,
    /// The latency of a linearizable read; `None` if it fails.
    read_ms: Option<f64>,
    /// The disk is almost full, so writes are refused.
    is_disk_full: bool,
    /// The memory limit for Redis keys; 0 if there is none.
    redis_bytes_max: u64,
    metrics: BTreeMap<String, f64>,
}

/// The current report of `member`.
pub(super) async fn of(member: &Arc<Member>) -> Report {
    let latency = member.read_latency(READ_TIMEOUT).await;
    let reporter = Arc::clone(member);
    // Use a blocking thread: peer requests are handled on the raft thread, and counting many open files takes
    // milliseconds.
    let metrics = tasks::spawn_blocking(move || {
        let metrics = reporter.node().peers().metrics();
        selected(&metrics.render(&gauges::read(&reporter, metrics)))
    });
    let redis_bytes_max = member.redis_stats().bytes_max;
    Report {
        release: release::QUORATE_VERSION,
        read_ms: latency.map(|latency| latency.as_secs_f64() * 1000.0),
        is_disk_full: member.node().replica().space_low(),
        redis_bytes_max: if redis_bytes_max == u64::MAX { 0 } else { redis_bytes_max },
        metrics: metrics.await.expect("a panic ends the process"),
    }
}

/// Handles another member's request for the report. `fields` are the request headers.
pub(crate) async fn handle(member: Option<&Arc<Member>>, fields: HeaderMap) -> Response<Body> {
    let Some(member) = member else {
        return error(StatusCode::SERVICE_UNAVAILABLE, "the member is starting");
    };
    if let Err(refusal) = member.node().peers().check(&MetadataMap::from_headers(fields)) {
        return error(StatusCode::FORBIDDEN, refusal.message());
    }
    let report = serde_json::to_vec(&of(member).await);
    with(StatusCode::OK, "application/json", report.expect("numbers and texts are JSON"))
}

/// Extracts the metrics of the report from the text of `/metrics`.
fn selected(page: &str) -> BTreeMap<String, f64> {
    let mut found = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let name = series.split('{').next().unwrap_or_default();
        let key = match (REPORTED.contains(&name), SUMMED.contains(&name)) {
            (true, _) => series,
            (_, true) => name,
            _ => continue,
        };
        if let Ok(value) = value.parse::<f64>() {
            *found.entry(key.to_owned()).or_default() += value;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metrics_keep_their_labels_or_are_summed() {
        let page = "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n\
                    grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\"} 5\n\
                    grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Range\"} 1.5e+01\n\
                    quorate_certificate_seconds_left{flag=\"cert-file\"} 86400\nprocess_threads 7\n";
        let found: Vec<_> = selected(page).into_iter().collect();
        let expected = [
            ("etcd_server_has_leader", 1.0),
            ("grpc_server_handled_total", 20.0),
            ("quorate_certificate_seconds_left{flag=\"cert-file\"}", 86_400.0),
        ];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value)));
    }
}
