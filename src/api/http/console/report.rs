//! A member's report to the console: its release, the latency of a read, its notices and selected metrics. The metrics are taken
//! from the member's `/metrics` page, so that the console agrees with `quoratectl top` and Prometheus.
//!
//! Members request the report from each other on the peer port.

use std::collections::BTreeMap;
use std::sync::Arc;

use http::request::Parts;
use http::{Response, StatusCode};
use quorate_base::notices::Finding;
use quorate_base::release;
use quorate_grpc::Body;
use quorate_member::Member;
use quorate_redis_server::service::RedisService;
use quorate_tasks as tasks;
use serde::Serialize;
use tonic::metadata::MetadataMap;

use super::timeline;
use crate::api::http::{error, gauges, with};

/// The path of the report on the peer port.
const PATH: &str = "/console/report";

/// Requests the report with its findings. They can name clients, so they go only to a member that asks for them.
pub(super) const WITH_FINDINGS: &str = "/console/report?findings";

/// The metrics that are reported, with all their labels.
const REPORTED: &[&str] = &[
    "etcd_debugging_mvcc_current_revision",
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
    "quorate_dynamodb_items",
    "quorate_dynamodb_memory_bytes",
    "quorate_dynamodb_memory_max_bytes",
    "quorate_dynamodb_tables",
    "quorate_failures_tolerated",
    "quorate_feature_level",
    "quorate_memory_limit_bytes",
    "quorate_redis_connections",
    "quorate_redis_evicted_total",
    "quorate_redis_expired_total",
    "quorate_redis_keys",
    "quorate_redis_keys_bytes",
    "quorate_zookeeper_connections",
    "quorate_zookeeper_ephemeral_nodes",
    "quorate_zookeeper_nodes",
    "quorate_zookeeper_sessions",
    "quorate_zookeeper_used_bytes",
    "quorate_zookeeper_watches",
];

#[derive(Serialize)]
pub(super) struct Report {
    release: &'static str,
    /// The latency of a linearizable read; `None` if it fails.
    read_ms: Option<f64>,
    /// The member that serves the console turns them into the notices that its user may see.
    findings: Vec<Finding>,
    /// The memory limit for Redis keys; 0 if there is none.
    redis_bytes_max: u64,
    /// The number of keys in each Redis database, as INFO shows it to every user.
    redis_keys: Vec<usize>,
    metrics: BTreeMap<String, f64>,
}

/// The current report of `member`.
pub(super) async fn of(member: &Arc<Member>) -> Report {
    let latency = member.reads.read_latency(member.node().peers().timeouts().call()).await;
    let reporter = Arc::clone(member);
    // Use a blocking thread: peer requests are handled on the raft thread, and counting many open files takes
    // milliseconds.
    let metrics = tasks::spawn_blocking(move || {
        let metrics = reporter.node().peers().metrics();
        selected(&gauges::render(&reporter, metrics, false))
    });
    let metrics = metrics.await.expect("a panic ends the process");
    let redis = RedisService::of(member).stats();
    Report {
        release: release::QUORATE_VERSION,
        read_ms: latency.map(|latency| latency.as_secs_f64() * 1000.0),
        // Rendering the metrics has brought them up to date.
        findings: member.node().peers().metrics().notices.findings(),
        redis_bytes_max: if redis.bytes_max == u64::MAX { 0 } else { redis.bytes_max },
        redis_keys: redis.keys.iter().map(|(keys, _)| *keys).collect(),
        metrics,
    }
}

/// Whether `path` on the peer port belongs to the console.
pub(crate) fn serves(path: &str) -> bool {
    path == PATH || path == timeline::PATH
}

/// Handles another member's request for the report or the timeline.
pub(crate) async fn handle(member: Option<&Arc<Member>>, request: Parts) -> Response<Body> {
    let Some(member) = member else {
        return error(StatusCode::SERVICE_UNAVAILABLE, "the member is starting");
    };
    if let Err(refusal) = member.node().peers().check(&MetadataMap::from_headers(request.headers)) {
        return error(StatusCode::FORBIDDEN, refusal.message());
    }
    if request.uri.path() == timeline::PATH {
        return with(StatusCode::OK, "application/json", timeline::own(member));
    }
    let mut report = of(member).await;
    if request.uri.query().is_none() {
        report.findings.clear();
    }
    let report = serde_json::to_vec(&report);
    with(StatusCode::OK, "application/json", report.expect("numbers and texts are JSON"))
}

/// Extracts the metrics of the report from the text of `/metrics`.
fn selected(page: &str) -> BTreeMap<String, f64> {
    let mut found = BTreeMap::new();
    for line in page.lines().filter(|line| !line.starts_with('#')) {
        let Some((series, value)) = line.rsplit_once(' ') else { continue };
        let name = series.split('{').next().unwrap_or_default();
        if REPORTED.contains(&name)
            && let Ok(value) = value.parse()
        {
            found.insert(series.to_owned(), value);
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selected_metrics_keep_their_labels() {
        let page = "# TYPE etcd_server_has_leader gauge\netcd_server_has_leader 1\n\
                    grpc_server_handled_total{grpc_code=\"OK\",grpc_method=\"Put\"} 5\n\
                    quorate_certificate_seconds_left{flag=\"cert-file\"} 86400\nprocess_threads 7\n";
        let found: Vec<_> = selected(page).into_iter().collect();
        let expected = [
            ("etcd_server_has_leader", 1.0),
            ("quorate_certificate_seconds_left{flag=\"cert-file\"}", 86_400.0),
        ];
        assert_eq!(found, expected.map(|(name, value)| (name.to_owned(), value)));
    }
}
