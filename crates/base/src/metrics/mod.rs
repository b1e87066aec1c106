//! Metrics for `/metrics`, with etcd's names.
//!
//! The hot path increments plain counters of known methods. Names and labels are only formatted when metrics are
//! exported. Each metric is declared with its name, type and help text: as a [`Family`], or in the registry of the
//! `prometheus` crate.

mod audit;
mod calls;
mod certificates;
mod client;
mod description;
mod disagreement;
mod gauges;
mod histogram;
mod memory;
mod method;
mod notices;
mod peer;
mod process;
mod text;
mod timeline;
mod times;
mod writes;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{Encoder, Histogram, HistogramOpts, Registry, TextEncoder};

pub use self::audit::AuditCounts;
use self::calls::Calls;
pub use self::calls::MethodNumber;
pub use self::certificates::{Certificates, ClientCertificate, Validity};
pub use self::disagreement::{Disagreement, LastDisagreement};
pub use self::gauges::{Distribution, Gauges};
pub use self::histogram::{AtomicHistogram, HistogramSnapshot, doubling};
pub use self::memory::ClientMemory;
pub use self::method::{Kind, MethodName};
use self::peer::PeerFamilies;
pub use self::peer::PeerMetrics;
pub use self::process::{Process, open_files};
pub use self::text::Family;
pub use self::timeline::{SAMPLE_INTERVAL, Sample, Timeline};
pub use self::writes::Writes;
use crate::notices::Board;

/// The number of records per sync of the log: 1 to 8192.
static LOG_BATCH_BOUNDS: [u64; 14] = doubling(1);

/// The metrics of a member.
pub struct Metrics {
    registry: Registry,
    calls: Calls,
    /// `etcd_server_health_success` and `etcd_server_health_failures`.
    pub health_checks: [AtomicU64; 2],
    /// `etcd_server_leader_changes_seen_total`.
    pub leader_changes: AtomicU64,
    /// `etcd_disk_wal_write_bytes_total`.
    pub wal_bytes: AtomicU64,
    /// `etcd_server_heartbeat_send_failures_total`: how often a leader gave up leadership because of a slow disk.
    pub heartbeat_failures: AtomicU64,
    /// `etcd_server_learner_promote_successes`, counted by the leader.
    pub promotions: AtomicU64,
    /// `quorate_early_commits_total`, counted by a follower.
    pub early_commits: AtomicU64,
    /// `etcd_server_snapshot_apply_in_progress_total`.
    pub snapshots_applying: AtomicU64,
    description: OnceLock<description::Description>,
    scrapes: AtomicU64,
    features: Vec<Feature>,
    log_batches: AtomicHistogram,
    /// `etcd_disk_backend_snapshot_duration_seconds`: database files sent to clients.
    pub snapshot_files: Histogram,
    /// `etcd_mvcc_hash_duration_seconds`: hashes of the complete history.
    pub full_hashes: Histogram,
    /// `etcd_mvcc_hash_rev_duration_seconds`: hashes up to a revision.
    pub hashes: Histogram,
    /// `etcd_snap_db_save_total_duration_seconds`: snapshots received from a leader.
    pub snapshots_received: Histogram,
    wal_write: Histogram,
    wal_fsync: Histogram,
    backend_commit: Histogram,
    peers: PeerFamilies,
    /// What the member has seen that needs an operator.
    pub notices: Board,
    /// TLS certificates.
    pub certificates: Certificates,
    /// How often this member, as the leader, has removed retained history before the end of its period.
    pub retention_evictions: AtomicU64,
    /// When this member was last told that its cluster, a copy, is up to date, in seconds of Unix time. 0 if never.
    pub copy_followed_at: AtomicU64,
    /// The last time that the data of members has differed.
    pub last_disagreement: LastDisagreement,
    /// The audit log.
    pub audit: Arc<AuditCounts>,
    /// The memory of all clients.
    pub client_memory: Arc<ClientMemory>,
    /// The load in the last hour.
    pub timeline: Timeline,
}

/// A feature gate, for `etcd_server_feature_enabled`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Feature {
    /// The gate.
    pub name: &'static str,
    /// `ALPHA` or `BETA`.
    pub stage: &'static str,
    /// Whether it is enabled.
    pub is_on: bool,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new(&[], false, Vec::new())
    }
}

impl Metrics {
    /// Creates the metrics. If `is_extensive` is set, call durations are measured for all `methods`, and writes are
    /// reported by user.
    pub fn new(methods: &'static [MethodName], is_extensive: bool, features: Vec<Feature>) -> Self {
        let registry = Registry::new();
        Metrics {
            calls: Calls::new(methods, is_extensive),
            peers: PeerFamilies::new(&registry),
            heartbeat_failures: AtomicU64::new(0),
            promotions: AtomicU64::new(0),
            early_commits: AtomicU64::new(0),
            copy_followed_at: AtomicU64::new(0),
            snapshots_applying: AtomicU64::new(0),
            description: OnceLock::new(),
            scrapes: AtomicU64::new(0),
            features,
            log_batches: AtomicHistogram::new(&LOG_BATCH_BOUNDS),
            snapshot_files: histogram(
                &registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "Time to send a snapshot file to a client, in seconds.",
                doubling_seconds(0.01, 17),
            ),
            full_hashes: histogram(
                &registry,
                "etcd_mvcc_hash_duration_seconds",
                "Time to hash the whole history, in seconds.",
                doubling_seconds(0.01, 15),
            ),
            hashes: histogram(
                &registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "Time to hash the history up to a revision, in seconds.",
                doubling_seconds(0.01, 15),
            ),
            snapshots_received: histogram(
                &registry,
                "etcd_snap_db_save_total_duration_seconds",
                "Time to receive a snapshot from the leader, in seconds.",
                doubling_seconds(0.1, 10),
            ),
            wal_write: histogram(
                &registry,
                "etcd_disk_wal_write_duration_seconds",
                "Duration of writes to the log in seconds.",
                doubling_seconds(0.001, 14),
            ),
            health_checks: Default::default(),
            leader_changes: AtomicU64::new(0),
            wal_bytes: AtomicU64::new(0),
            wal_fsync: histogram(
                &registry,
                "etcd_disk_wal_fsync_duration_seconds",
                "Duration of syncs of the log in seconds.",
                doubling_seconds(0.001, 14),
            ),
            timeline: Timeline::default(),
            backend_commit: histogram(
                &registry,
                "etcd_disk_backend_commit_duration_seconds",
                "Duration of checkpoints of the storage in seconds.",
                doubling_seconds(0.001, 14),
            ),
            registry,
            notices: Board::default(),
            certificates: Certificates::default(),
            retention_evictions: AtomicU64::new(0),
            last_disagreement: LastDisagreement::default(),
            audit: Arc::default(),
            client_memory: Arc::default(),
        }
    }

    /// Adds `member` to the cluster's metrics. `local` is the id of this member, and may equal `member`.
    pub fn add_member(&self, local: u64, member: u64) {
        self.peers.add_member(local, member);
    }

    /// Removes a member of the cluster.
    pub fn remove_member(&self, local: u64, member: u64) {
        self.peers.remove_member(local, member);
    }

    /// The counters for the communication of this member, `local`, with the member `remote`.
    pub fn peer(&self, local: u64, remote: u64) -> PeerMetrics {
        self.peers.of(local, remote)
    }

    /// Counts a call by the client's version, if it has sent one.
    pub fn count_client(&self, version: Option<&str>, is_stream: bool) {
        self.calls.current_thread().clients.count(version.unwrap_or("unknown"), is_stream);
    }

    /// Records that a call has started.
    pub fn started(&self, method: MethodNumber) {
        self.calls.of(method).started.fetch_add(1, Relaxed);
    }

    /// Records that a message was received.
    pub fn received(&self, method: MethodNumber, bytes: usize) {
        self.calls.of(method).received.fetch_add(1, Relaxed);
        self.calls.current_thread().received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Records that a message was queued for sending.
    pub fn message_sent(&self, method: MethodNumber) {
        self.calls.of(method).sent.fetch_add(1, Relaxed);
    }

    /// Records that messages with a total size of `bytes` were sent.
    pub fn bytes_sent(&self, bytes: usize) {
        self.calls.current_thread().sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// Records that a call has ended. `code` is its numeric gRPC status code.
    pub fn handled(&self, method: MethodNumber, code: usize) {
        self.calls.of(method).handled[code % calls::CODES].fetch_add(1, Relaxed);
    }

    /// Adds the duration of a call.
    pub fn took(&self, method: MethodNumber, is_ok: bool, took: Duration) {
        self.calls.of(method).took(is_ok, took);
    }

    /// Records that log records were written and synced.
    pub fn wal_synced(&self, wrote: Duration, synced: Duration, records: u64, bytes: u64) {
        self.wal_write.observe(wrote.as_secs_f64());
        self.wal_fsync.observe(synced.as_secs_f64());
        self.log_batches.add(records);
        self.wal_bytes.fetch_add(bytes, Relaxed);
    }

    /// Adds the release, the name and the data directory of this member to `/metrics`.
    pub fn describe_member(&self, name: &str, data_dir: &Path, wal_dir: Option<&Path>) {
        // Ignore a second call: a process has one member, which is described once.
        self.description.set(description::Description::new(name, data_dir, wal_dir)).ok();
    }

    /// Records that the storage has finished a checkpoint.
    pub fn backend_committed(&self, took: Duration) {
        self.backend_commit.observe(took.as_secs_f64());
    }

    /// All metrics in Prometheus's text format.
    pub fn render(&self, gauges: &Gauges) -> String {
        let mut encoded = Vec::new();
        let families = self.registry.gather();
        // Writing into memory cannot fail.
        drop(TextEncoder::new().encode(&families, &mut encoded));
        let mut text = String::from_utf8(encoded).unwrap_or_default();
        process::render(&mut text);
        self.calls.render(&mut text);
        gauges::render(gauges, &mut text);
        self.render_counters(&mut text);
        self.render_own(&mut text);
        notices::render(&self.notices, &mut text);
        self.certificates.render(&mut text);
        self.last_disagreement.render(&mut text);
        self.audit.render(&mut text);
        let help = "Times that the size limit of a retention rule has removed history early.";
        Family::counter("quorate_retention_evictions_total", help)
            .single(&mut text, self.retention_evictions.load(Relaxed));
        let help = "When `quoratectl migrate follow` last told this member that the copy is up to date; 0 if never.";
        Family::gauge("quorate_copy_followed_timestamp_seconds", help)
            .single(&mut text, self.copy_followed_at.load(Relaxed));
        self.client_memory.render(&mut text);
        writes::render(&gauges.writes, self.calls.is_extensive || gauges.names_users, &mut text);
        if let Some(description) = self.description.get() {
            description.render(&mut text);
        }
        text
    }

    fn render_counters(&self, text: &mut String) {
        Family::counter("etcd_server_health_success", "Requests to /health that succeeded.")
            .single(text, self.health_checks[0].load(Relaxed));
        Family::counter("etcd_server_health_failures", "Requests to /health that failed.")
            .single(text, self.health_checks[1].load(Relaxed));
        Family::counter(
            "etcd_server_leader_changes_seen_total",
            "Leader changes that this member has seen.",
        )
        .single(text, self.leader_changes.load(Relaxed));
        Family::counter(
            "etcd_server_heartbeat_send_failures_total",
            "How often this member gave up leadership because of a slow disk.",
        )
        .single(text, self.heartbeat_failures.load(Relaxed));
        Family::counter(
            "etcd_server_learner_promote_successes",
            "Learners that this member promoted as the leader.",
        )
        .single(text, self.promotions.load(Relaxed));
        Family::counter(
            "quorate_early_commits_total",
            "Commits that this follower derived from its own flush and the leader's.",
        )
        .single(text, self.early_commits.load(Relaxed));
        // As in etcd, this is a gauge.
        Family::gauge("etcd_disk_wal_write_bytes_total", "Bytes written to the log.")
            .single(text, self.wal_bytes.load(Relaxed));
        Family::gauge(
            "etcd_server_snapshot_apply_in_progress_total",
            "Snapshots that this member is applying now.",
        )
        .single(text, self.snapshots_applying.load(Relaxed));
    }

    fn render_own(&self, text: &mut String) {
        let features = Family::gauge(
            "etcd_server_feature_enabled",
            "Whether a feature gate is enabled: 1 or 0.",
        );
        features.header(text);
        for Feature { name, stage, is_on } in &self.features {
            let is_on = u64::from(*is_on);
            features.sample(text, format_args!("name=\"{name}\",stage=\"{stage}\""), is_on);
        }
        let batches =
            Family::histogram("quorate_log_batch_records", "Log records written with one flush.");
        batches.header(text);
        self.log_batches.snapshot().render(text, batches.name, "", 1.0);
        // As in Go's client library, the current scrape is counted only after its response.
        Family::gauge(
            "promhttp_metric_handler_requests_in_flight",
            "Always 1: the scrape that returns this page.",
        )
        .single(text, 1);
        let scrapes = Family::counter(
            "promhttp_metric_handler_requests_total",
            "Completed scrapes, by HTTP status.",
        );
        scrapes.header(text);
        let completed = self.scrapes.fetch_add(1, Relaxed);
        for (code, count) in [(200, completed), (500, 0), (503, 0)] {
            scrapes.sample(text, format_args!("code=\"{code}\""), count);
        }
    }
}

/// etcd's bucket bounds: `count` values that start at `first` seconds and double.
fn doubling_seconds(first: f64, count: usize) -> Vec<f64> {
    prometheus::exponential_buckets(first, 2.0, count).expect("positive bounds")
}

fn histogram(registry: &Registry, name: &str, help: &str, buckets: Vec<f64>) -> Histogram {
    let options = HistogramOpts::new(name, help).buckets(buckets);
    let histogram = Histogram::with_opts(options).expect("the name is well formed");
    let collector: Box<dyn Collector> = Box::new(histogram.clone());
    registry.register(collector).expect("each name is registered once");
    histogram
}
