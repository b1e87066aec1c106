//! Metrics for `/metrics`, with etcd's names.
//!
//! The hot path increments plain counters of known methods. Names and labels are only formatted when metrics are
//! exported.

mod calls;
mod certificates;
mod client;
mod description;
mod dynamodb;
mod histogram;
mod memory;
mod method;
mod peer;
mod process;
mod redis;
mod text;
mod times;
mod writes;
mod zookeeper;

use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use prometheus::core::Collector;
use prometheus::{Encoder, Histogram, HistogramOpts, Registry, TextEncoder};

use self::calls::Calls;
pub use self::calls::MethodNumber;
use self::certificates::Certificates;
pub use self::dynamodb::{DynamoDbRequests, DynamoDbTables};
pub use self::histogram::{AtomicHistogram, HistogramSnapshot, doubling};
pub use self::memory::ClientMemory;
pub use self::method::{Kind, MethodName};
use self::peer::PeerFamilies;
pub use self::peer::PeerMetrics;
pub use self::process::{Process, open_files};
pub use self::redis::{RedisClients, RedisKeys};
use self::text::{push, single};
pub use self::writes::Writes;
pub use self::zookeeper::{ZooKeeperClients, ZooKeeperTree};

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
    /// TLS certificates.
    pub certificates: Certificates,
    /// The memory of all clients.
    pub client_memory: Arc<ClientMemory>,
    /// Connections of Redis clients.
    pub redis: Arc<RedisClients>,
    /// Connections of ZooKeeper clients.
    pub zookeeper: Arc<ZooKeeperClients>,
    /// Requests of DynamoDB's clients.
    pub dynamodb: Arc<DynamoDbRequests>,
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

/// A histogram that is maintained elsewhere.
#[derive(Debug, Clone)]
pub struct Distribution {
    /// The name of the metric.
    pub name: &'static str,
    /// The labels in the text format.
    pub labels: String,
    /// The values are divided by this.
    pub unit: f64,
    /// The counts.
    pub counted: HistogramSnapshot,
}

/// Values that are read from the member when metrics are exported.
#[derive(Debug, Clone, Default)]
pub struct Gauges {
    /// The number of members with the alarm NOSPACE and with the alarm CORRUPT.
    pub alarms: [u64; 2],
    /// The number of members that can fail without losing the quorum; only known to the leader.
    pub failures_tolerated: Option<u64>,
    /// For each other member, the number of log entries that it lacks; only known to the leader.
    pub entries_behind: Vec<(u64, u64)>,
    /// The writes of each API and user.
    pub writes: Vec<Writes>,
    /// Whether this member does not apply committed entries.
    pub is_stalled: bool,
    /// Whether there is a leader.
    pub has_leader: bool,
    /// Whether this member refuses writes because too little disk space is left.
    pub is_disk_full: bool,
    /// Whether the storage waits for disk space.
    pub is_storage_paused: bool,
    /// Whether damage was found in the state on disk.
    pub is_storage_damaged: bool,
    /// Whether this member is the leader.
    pub is_leader: bool,
    /// Whether this member is a learner.
    pub is_learner: bool,
    /// The committed index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Proposals in progress.
    pub pending: u64,
    /// The size of the storage on disk.
    pub db_bytes: u64,
    /// The part of it with live data.
    pub db_bytes_in_use: u64,
    /// `--quota-backend-bytes`.
    pub quota_bytes: u64,
    /// Live keys.
    pub keys: u64,
    /// The current revision.
    pub revision: u64,
    /// The compact revision.
    pub compact_revision: u64,
    /// The number of changes of users and roles, as in etcd.
    pub auth_revision: u64,
    /// The id of this member.
    pub member_id: u64,
    /// Executed Range requests.
    pub ranges: u64,
    /// Executed Put requests.
    pub puts: u64,
    /// Executed DeleteRange requests.
    pub deletes: u64,
    /// Executed transactions with more than one operation.
    pub txns: u64,
    /// The size of the keys and values that were put.
    pub put_bytes: u64,
    /// Records that were deleted by compactions.
    pub compacted: u64,
    /// The end of the last compaction, in seconds since the Unix epoch.
    pub compaction_last: u64,
    /// Log entries that took long to apply.
    pub slow_applies: u64,
    /// Proposals that failed.
    pub proposals_failed: u64,
    /// Failed requests for a read index.
    pub read_indexes_failed: u64,
    /// Leases granted.
    pub leases_granted: u64,
    /// Leases revoked or expired.
    pub leases_revoked: u64,
    /// Keep-alives that this member answered as the leader.
    pub leases_renewed: u64,
    /// Leases that this member expired as the leader.
    pub leases_expired: u64,
    /// Open watch streams.
    pub watch_streams: u64,
    /// The number and size of Redis's keys.
    pub redis: RedisKeys,
    /// The size of ZooKeeper's tree.
    pub zookeeper: ZooKeeperTree,
    /// The number and size of DynamoDB's tables.
    pub dynamodb: DynamoDbTables,
    /// Watchers.
    pub watchers: u64,
    /// Watchers that have fallen behind.
    pub slow_watchers: u64,
    /// Sent events.
    pub watch_events: u64,
    /// Queued events.
    pub pending_events: u64,
    /// Requests for a read index to the leader.
    pub read_rounds: u64,
    /// Requests for a read index that had to be repeated.
    pub slow_read_rounds: u64,
    /// Linearizable reads that were served by read index requests.
    pub reads_in_rounds: u64,
    /// Histograms. Those with the same name must be adjacent.
    pub distributions: Vec<Distribution>,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new(&[], false, Vec::new())
    }
}

impl Metrics {
    /// Creates the metrics. `is_extensive` enables the durations of the calls of all `methods`.
    pub fn new(methods: &'static [MethodName], is_extensive: bool, features: Vec<Feature>) -> Self {
        let registry = Registry::new();
        let wal_fsync = histogram(
            &registry,
            "etcd_disk_wal_fsync_duration_seconds",
            "The latency distributions of fsync called by WAL.",
            doubling_seconds(0.001, 14),
        );
        let backend_commit = histogram(
            &registry,
            "etcd_disk_backend_commit_duration_seconds",
            "The latency distributions of checkpoints of the storage.",
            doubling_seconds(0.001, 14),
        );
        let peers = PeerFamilies::new(&registry);
        Metrics {
            calls: Calls::new(methods, is_extensive),
            heartbeat_failures: AtomicU64::new(0),
            promotions: AtomicU64::new(0),
            snapshots_applying: AtomicU64::new(0),
            description: OnceLock::new(),
            scrapes: AtomicU64::new(0),
            features,
            log_batches: AtomicHistogram::new(&LOG_BATCH_BOUNDS),
            snapshot_files: histogram(
                &registry,
                "etcd_disk_backend_snapshot_duration_seconds",
                "The latency distribution of backend snapshots.",
                doubling_seconds(0.01, 17),
            ),
            full_hashes: histogram(
                &registry,
                "etcd_mvcc_hash_duration_seconds",
                "The latency distribution of storage hash operation.",
                doubling_seconds(0.01, 15),
            ),
            hashes: histogram(
                &registry,
                "etcd_mvcc_hash_rev_duration_seconds",
                "The latency distribution of storage hash by revision operation.",
                doubling_seconds(0.01, 15),
            ),
            snapshots_received: histogram(
                &registry,
                "etcd_snap_db_save_total_duration_seconds",
                "The total latency distributions of v3 snapshot save",
                doubling_seconds(0.1, 10),
            ),
            wal_write: histogram(
                &registry,
                "etcd_disk_wal_write_duration_seconds",
                "The latency distributions of write called by WAL.",
                doubling_seconds(0.001, 14),
            ),

            health_checks: Default::default(),
            leader_changes: AtomicU64::new(0),
            wal_bytes: AtomicU64::new(0),
            wal_fsync,
            backend_commit,
            peers,
            registry,
            certificates: Certificates::default(),
            client_memory: Arc::default(),
            redis: Arc::default(),
            zookeeper: Arc::default(),
            dynamodb: Arc::default(),
        }
    }

    /// Adds a member of the cluster, which may be `local`, this member.
    pub fn add_member(&self, local: u64, member: u64) {
        self.peers.add_member(local, member);
    }

    /// Removes a member of the cluster.
    pub fn remove_member(&self, local: u64, member: u64) {
        self.peers.remove_member(local, member);
    }

    /// The counters of `local`, this member, for `remote`.
    pub fn peer(&self, local: u64, remote: u64) -> PeerMetrics {
        self.peers.of(local, remote)
    }

    /// Counts a call by the client's version, if it has sent one.
    pub fn count_client(&self, version: Option<&str>, is_stream: bool) {
        self.calls.current_thread().clients.count(version.unwrap_or("unknown"), is_stream);
    }

    /// A call has started.
    pub fn started(&self, method: MethodNumber) {
        self.calls.of(method).started.fetch_add(1, Relaxed);
    }

    /// A message was received.
    pub fn received(&self, method: MethodNumber, bytes: usize) {
        self.calls.of(method).received.fetch_add(1, Relaxed);
        self.calls.current_thread().received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A message was queued for sending.
    pub fn message_sent(&self, method: MethodNumber) {
        self.calls.of(method).sent.fetch_add(1, Relaxed);
    }

    /// Messages with a total size of `bytes` were sent.
    pub fn bytes_sent(&self, bytes: usize) {
        self.calls.current_thread().sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A call has ended. `code` is the number of its gRPC status code.
    pub fn handled(&self, method: MethodNumber, code: usize) {
        self.calls.of(method).handled[code % calls::CODES].fetch_add(1, Relaxed);
    }

    /// Adds the duration of a call.
    pub fn took(&self, method: MethodNumber, is_ok: bool, took: Duration) {
        self.calls.of(method).took(is_ok, took);
    }

    /// Log records were written and synced.
    pub fn wal_synced(&self, wrote: Duration, synced: Duration, records: u64, bytes: u64) {
        self.wal_write.observe(wrote.as_secs_f64());
        self.wal_fsync.observe(synced.as_secs_f64());
        self.log_batches.add(records);
        self.wal_bytes.fetch_add(bytes, Relaxed);
    }

    /// Adds the release, the name and the data directory of this member to `/metrics`.
    pub fn describe_member(&self, name: &str, data_dir: &Path, wal_dir: Option<&Path>) {
        // A process has one member, which is described once.
        self.description.set(description::Description::new(name, data_dir, wal_dir)).ok();
    }

    /// The storage has finished a checkpoint.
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
        render_gauges(&mut text, gauges);
        self.render_own(&mut text);
        self.certificates.render(&mut text);
        self.client_memory.render(&mut text);
        self.redis.render(gauges.redis, &mut text);
        self.zookeeper.render(gauges.zookeeper, &mut text);
        self.dynamodb.render(gauges.dynamodb, &mut text);
        writes::render(&gauges.writes, &mut text);
        let counters = [
            ("etcd_server_health_success", &self.health_checks[0]),
            ("etcd_server_health_failures", &self.health_checks[1]),
            ("etcd_server_leader_changes_seen_total", &self.leader_changes),
            ("etcd_server_heartbeat_send_failures_total", &self.heartbeat_failures),
            ("etcd_server_learner_promote_successes", &self.promotions),
        ];
        for (name, counter) in counters {
            single(&mut text, name, "counter", counter.load(Relaxed));
        }
        // As in etcd, this is a gauge.
        let wal_bytes = self.wal_bytes.load(Relaxed);
        single(&mut text, "etcd_disk_wal_write_bytes_total", "gauge", wal_bytes);
        let applying = self.snapshots_applying.load(Relaxed);
        single(&mut text, "etcd_server_snapshot_apply_in_progress_total", "gauge", applying);
        if let Some(description) = self.description.get() {
            description.render(&mut text);
        }
        description::with_help(&text)
    }

    fn render_own(&self, text: &mut String) {
        let name = "etcd_server_feature_enabled";
        push(text, format_args!("# TYPE {name} gauge\n"));
        for Feature { name: gate, stage, is_on } in &self.features {
            let is_on = u64::from(*is_on);
            push(text, format_args!("{name}{{name=\"{gate}\",stage=\"{stage}\"}} {is_on}\n"));
        }
        let name = "quorate_log_batch_records";
        push(text, format_args!("# TYPE {name} histogram\n"));
        self.log_batches.snapshot().render(text, name, "", 1.0);
        // As in Go's client library, the current request is counted only once it has been answered.
        let name = "promhttp_metric_handler_requests";
        single(text, &format!("{name}_in_flight"), "gauge", 1);
        let answered = self.scrapes.fetch_add(1, Relaxed);
        push(text, format_args!("# TYPE {name}_total counter\n"));
        for (code, count) in [(200, answered), (500, 0), (503, 0)] {
            push(text, format_args!("{name}_total{{code=\"{code}\"}} {count}\n"));
        }
    }
}

fn render_gauges(text: &mut String, gauges: &Gauges) {
    let plain = [
        ("etcd_server_has_leader", u64::from(gauges.has_leader)),
        ("etcd_server_is_leader", u64::from(gauges.is_leader)),
        ("etcd_server_is_learner", u64::from(gauges.is_learner)),
        ("etcd_server_proposals_committed_total", gauges.committed),
        ("etcd_server_proposals_applied_total", gauges.applied),
        ("etcd_server_proposals_pending", gauges.pending),
        ("etcd_server_quota_backend_bytes", gauges.quota_bytes),
        ("etcd_mvcc_db_total_size_in_bytes", gauges.db_bytes),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", gauges.db_bytes_in_use),
        ("etcd_debugging_mvcc_keys_total", gauges.keys),
        ("etcd_debugging_mvcc_current_revision", gauges.revision),
        ("etcd_debugging_mvcc_compact_revision", gauges.compact_revision),
        ("etcd_debugging_auth_revision", gauges.auth_revision),
        ("etcd_debugging_mvcc_watch_stream_total", gauges.watch_streams),
        ("etcd_debugging_mvcc_watcher_total", gauges.watchers),
        ("etcd_debugging_mvcc_slow_watcher_total", gauges.slow_watchers),
        ("etcd_debugging_mvcc_pending_events_total", gauges.pending_events),
        ("etcd_debugging_mvcc_total_put_size_in_bytes", gauges.put_bytes),
        ("etcd_debugging_mvcc_db_compaction_last", gauges.compaction_last),
        // Defragmentation blocks no request, so it is never reported as in progress.
        ("etcd_disk_defrag_inflight", 0),
        ("quorate_disk_full", u64::from(gauges.is_disk_full)),
        ("quorate_storage_paused", u64::from(gauges.is_storage_paused)),
        ("quorate_storage_damaged", u64::from(gauges.is_storage_damaged)),
        ("quorate_apply_stalled", u64::from(gauges.is_stalled)),
        ("quorate_apply_lag_entries", gauges.committed.saturating_sub(gauges.applied)),
    ];
    for (name, value) in plain {
        single(text, name, "gauge", value);
    }
    let counters = [
        ("etcd_mvcc_range_total", gauges.ranges),
        ("etcd_mvcc_put_total", gauges.puts),
        ("etcd_mvcc_delete_total", gauges.deletes),
        ("etcd_mvcc_txn_total", gauges.txns),
        ("etcd_debugging_mvcc_db_compaction_keys_total", gauges.compacted),
        ("etcd_server_slow_apply_total", gauges.slow_applies),
        ("etcd_server_proposals_failed_total", gauges.proposals_failed),
        ("etcd_server_read_indexes_failed_total", gauges.read_indexes_failed),
        ("etcd_server_slow_read_indexes_total", gauges.slow_read_rounds),
        ("quorate_read_rounds_total", gauges.read_rounds),
        ("quorate_reads_in_rounds_total", gauges.reads_in_rounds),
        ("etcd_debugging_lease_granted_total", gauges.leases_granted),
        ("etcd_debugging_lease_revoked_total", gauges.leases_revoked),
        ("etcd_debugging_lease_renewed_total", gauges.leases_renewed),
        ("etcd_debugging_server_lease_expired_total", gauges.leases_expired),
    ];
    for (name, value) in counters {
        single(text, name, "counter", value);
    }
    single(text, "etcd_debugging_mvcc_events_total", "counter", gauges.watch_events);
    render_labelled(text, gauges);
}

fn render_labelled(text: &mut String, gauges: &Gauges) {
    push(text, format_args!("# TYPE quorate_alarms gauge\n"));
    for (alarm, members) in ["NOSPACE", "CORRUPT"].iter().zip(gauges.alarms) {
        push(text, format_args!("quorate_alarms{{alarm=\"{alarm}\"}} {members}\n"));
    }
    let name = "quorate_watchers";
    let synced = gauges.watchers.saturating_sub(gauges.slow_watchers);
    push(text, format_args!("# TYPE {name} gauge\n"));
    for (state, count) in [("synced", synced), ("unsynced", gauges.slow_watchers)] {
        push(text, format_args!("{name}{{state=\"{state}\"}} {count}\n"));
    }
    let mut last = "";
    for Distribution { name, labels, unit, counted } in &gauges.distributions {
        if *name != last {
            push(text, format_args!("# TYPE {name} histogram\n"));
        }
        counted.render(text, name, labels, *unit);
        last = name;
    }
    if let Some(count) = gauges.failures_tolerated {
        single(text, "quorate_failures_tolerated", "gauge", count);
    }
    for (at, (member, entries)) in gauges.entries_behind.iter().enumerate() {
        let name = "quorate_member_entries_behind";
        if at == 0 {
            push(text, format_args!("# TYPE {name} gauge\n"));
        }
        push(text, format_args!("{name}{{To=\"{member:x}\"}} {entries}\n"));
    }
    let labelled = [
        ("etcd_server_id", "server_id", format!("{:x}", gauges.member_id)),
        ("etcd_server_version", "server_version", crate::release::ETCD_VERSION.to_owned()),
        ("etcd_cluster_version", "cluster_version", "3.7".to_owned()),
        ("etcd_server_go_version", "server_go_version", "none".to_owned()),
    ];
    for (name, label, value) in labelled {
        push(text, format_args!("# TYPE {name} gauge\n{name}{{{label}=\"{value}\"}} 1\n"));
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
