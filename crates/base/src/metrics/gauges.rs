//! Metrics whose values are read from the member at each scrape.

use super::histogram::HistogramSnapshot;
use super::text::Family;
use super::writes::Writes;

/// A histogram that is maintained elsewhere.
#[derive(Debug, Clone)]
pub struct Distribution {
    /// The family that the histogram belongs to.
    pub family: Family,
    /// The labels in the text format.
    pub labels: String,
    /// Recorded values are divided by this on export: 1e9 converts nanoseconds to seconds.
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
    /// The number of members whose data differs, according to the leader.
    pub members_differing: u64,
    /// The writes of each API and user.
    pub writes: Vec<Writes>,
    /// Whether the reader may see the names of users even without `--metrics=extensive`.
    pub names_users: bool,
    /// Each possible problem of the health status, and whether this member has it.
    pub problems: Vec<(&'static str, bool)>,
    /// The latency that this member hides by pipelining; 0 if it does not pipeline.
    pub pipeline_latency_seconds: f64,
    /// Whether applying committed entries has stalled.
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
    /// Whether this member is a read replica.
    pub is_replica: bool,
    /// Whether the cluster is a copy of another one.
    pub is_copy: bool,
    /// The committed index.
    pub committed: u64,
    /// Applied index.
    pub applied: u64,
    /// Proposals in progress.
    pub pending: u64,
    /// The size of the storage on disk.
    pub db_bytes: u64,
    /// The part of `db_bytes` with live data.
    pub db_bytes_in_use: u64,
    /// The size of etcd's keys with their history, before compression.
    pub db_uncompressed_bytes: u64,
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
    /// When the last compaction finished, in seconds since the Unix epoch.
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
    /// Keep-alives that this member handled as the leader.
    pub leases_renewed: u64,
    /// Leases that this member expired as the leader.
    pub leases_expired: u64,
    /// Open watch streams.
    pub watch_streams: u64,
    /// The cluster's feature level.
    pub feature_level: u32,
    /// The memory that the process may use.
    pub memory_limit_bytes: u64,
    /// For each API, the memory that its data uses and its share.
    pub shares: Vec<(&'static str, u64, u64)>,
    /// The memory of etcd's history since the last compaction.
    pub history_bytes: u64,
    /// The limit for `history_bytes`.
    pub history_share_bytes: u64,
    /// Watchers.
    pub watchers: u64,
    /// Watchers that have fallen behind.
    pub slow_watchers: u64,
    /// Watch events sent to clients.
    pub watch_events: u64,
    /// Watch events that are queued for sending.
    pub pending_events: u64,
    /// Requests for a read index to the leader.
    pub read_rounds: u64,
    /// Requests for a read index that had to be repeated.
    pub slow_read_rounds: u64,
    /// Linearizable reads that were served by read index requests.
    pub reads_in_rounds: u64,
    /// Histograms. Histograms of the same family must be adjacent.
    pub distributions: Vec<Distribution>,
}

/// Appends the gauges in Prometheus's text format. The module `writes` renders its own.
pub(super) fn render(gauges: &Gauges, text: &mut String) {
    render_raft(gauges, text);
    render_reads(gauges, text);
    render_storage(gauges, text);
    render_keys(gauges, text);
    render_leases(gauges, text);
    render_watches(gauges, text);
    render_distributions(gauges, text);
    render_identity(gauges, text);
    render_memory(gauges, text);
}

fn render_memory(gauges: &Gauges, text: &mut String) {
    Family::gauge("quorate_memory_limit_bytes", "Memory that this member may use.")
        .single(text, gauges.memory_limit_bytes);
    Family::gauge(
        "quorate_history_memory_bytes",
        "Memory of etcd's history since the last compaction.",
    )
    .single(text, gauges.history_bytes);
    Family::gauge("quorate_history_share_bytes", "Memory to which etcd's history may grow.")
        .single(text, gauges.history_share_bytes);
    let used = Family::gauge("quorate_data_memory_bytes", "Memory of an API's data.");
    used.header(text);
    for (api, bytes, _) in &gauges.shares {
        used.sample(text, format_args!("api=\"{api}\""), bytes);
    }
    let share = Family::gauge(
        "quorate_data_share_bytes",
        "Memory to which an API's data may grow. The leader's value applies.",
    );
    share.header(text);
    for (api, _, bytes) in &gauges.shares {
        share.sample(text, format_args!("api=\"{api}\""), bytes);
    }
}

fn render_raft(gauges: &Gauges, text: &mut String) {
    Family::gauge("etcd_server_has_leader", "Whether this member knows a leader: 1 or 0.")
        .single(text, u64::from(gauges.has_leader));
    Family::gauge("etcd_server_is_leader", "Whether this member is the leader: 1 or 0.")
        .single(text, u64::from(gauges.is_leader));
    Family::gauge("etcd_server_is_learner", "Whether this member is a learner: 1 or 0.")
        .single(text, u64::from(gauges.is_learner));
    Family::gauge("quorate_feature_level", "The cluster's feature level.")
        .single(text, gauges.feature_level);
    Family::gauge(
        "quorate_pipeline_latency_seconds",
        "The latency that this member hides by pipelining; 0 if none.",
    )
    .single(text, gauges.pipeline_latency_seconds);
    Family::gauge("quorate_is_replica", "Whether this member is a read replica: 1 or 0.")
        .single(text, u64::from(gauges.is_replica));
    Family::gauge("quorate_is_copy", "Whether the cluster is a copy that has not opened: 1 or 0.")
        .single(text, u64::from(gauges.is_copy));
    Family::gauge(
        "etcd_server_proposals_committed_total",
        "Index of the last committed log entry.",
    )
    .single(text, gauges.committed);
    Family::gauge("etcd_server_proposals_applied_total", "Index of the last applied log entry.")
        .single(text, gauges.applied);
    Family::gauge("etcd_server_proposals_pending", "Proposals in progress.")
        .single(text, gauges.pending);
    Family::gauge(
        "quorate_apply_stalled",
        "1 while this member does not apply committed entries in time.",
    )
    .single(text, u64::from(gauges.is_stalled));
    let problems = Family::gauge("quorate_health_problem", "1 while this member has the problem.");
    problems.header(text);
    for (reason, is_present) in &gauges.problems {
        problems.sample(text, format_args!("reason=\"{reason}\""), u64::from(*is_present));
    }
    Family::gauge(
        "quorate_apply_lag_entries",
        "Committed log entries that this member has not applied yet.",
    )
    .single(text, gauges.committed.saturating_sub(gauges.applied));
    Family::counter("etcd_server_slow_apply_total", "Log entries that took long to apply.")
        .single(text, gauges.slow_applies);
    Family::counter("etcd_server_proposals_failed_total", "Proposals that failed.")
        .single(text, gauges.proposals_failed);
    if let Some(count) = gauges.failures_tolerated {
        Family::gauge(
            "quorate_failures_tolerated",
            "On the leader: members that may fail before writes stop.",
        )
        .single(text, count);
    }
    let behind = Family::gauge(
        "quorate_member_entries_behind",
        "On the leader: log entries that a member lacks.",
    );
    if !gauges.entries_behind.is_empty() {
        behind.header(text);
    }
    for (member, entries) in &gauges.entries_behind {
        behind.sample(text, format_args!("To=\"{member:x}\""), entries);
    }
}

fn render_reads(gauges: &Gauges, text: &mut String) {
    Family::counter(
        "etcd_server_read_indexes_failed_total",
        "Requests for a read index that failed.",
    )
    .single(text, gauges.read_indexes_failed);
    Family::counter(
        "etcd_server_slow_read_indexes_total",
        "Requests for a read index that had to be retried.",
    )
    .single(text, gauges.slow_read_rounds);
    Family::counter("quorate_read_rounds_total", "Confirmations of the read index by a majority.")
        .single(text, gauges.read_rounds);
    Family::counter(
        "quorate_reads_in_rounds_total",
        "Linearizable reads that shared a confirmation of the read index.",
    )
    .single(text, gauges.reads_in_rounds);
}

fn render_storage(gauges: &Gauges, text: &mut String) {
    Family::gauge("etcd_server_quota_backend_bytes", "The value of --quota-backend-bytes.")
        .single(text, gauges.quota_bytes);
    Family::gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the storage on disk in bytes.")
        .single(text, gauges.db_bytes);
    Family::gauge(
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "Size of the storage in use, in bytes. All of it counts as in use.",
    )
    .single(text, gauges.db_bytes_in_use);
    Family::gauge(
        "quorate_db_uncompressed_bytes",
        "Size of the keys and their history before compression.",
    )
    .single(text, gauges.db_uncompressed_bytes);
    Family::gauge(
        "etcd_disk_defrag_inflight",
        "Always 0, because defragmentation blocks no request.",
    )
    .single(text, 0);
    Family::gauge(
        "quorate_disk_full",
        "1 while the disk is too full, so that this member refuses writes.",
    )
    .single(text, u64::from(gauges.is_disk_full));
    Family::gauge("quorate_storage_paused", "1 while writing the state waits for disk space.")
        .single(text, u64::from(gauges.is_storage_paused));
    Family::gauge(
        "quorate_storage_damaged",
        "1 if this member has found damage in its state on disk.",
    )
    .single(text, u64::from(gauges.is_storage_damaged));
    Family::gauge(
        "quorate_members_differing",
        "Members whose data differs, according to the leader.",
    )
    .single(text, gauges.members_differing);
    let alarms = Family::gauge("quorate_alarms", "Members with an active alarm.");
    alarms.header(text);
    for (alarm, members) in ["NOSPACE", "CORRUPT"].iter().zip(gauges.alarms) {
        alarms.sample(text, format_args!("alarm=\"{alarm}\""), members);
    }
}

fn render_keys(gauges: &Gauges, text: &mut String) {
    Family::gauge("etcd_debugging_mvcc_keys_total", "Keys that exist now.")
        .single(text, gauges.keys);
    Family::gauge("etcd_debugging_mvcc_current_revision", "The current revision.")
        .single(text, gauges.revision);
    Family::gauge("etcd_debugging_mvcc_compact_revision", "Revision of the last compaction.")
        .single(text, gauges.compact_revision);
    Family::gauge("etcd_debugging_auth_revision", "Revision of the users and roles.")
        .single(text, gauges.auth_revision);
    Family::gauge(
        "etcd_debugging_mvcc_total_put_size_in_bytes",
        "Size of the keys and values that were put, in bytes.",
    )
    .single(text, gauges.put_bytes);
    Family::gauge(
        "etcd_debugging_mvcc_db_compaction_last",
        "When the last compaction finished, in seconds since the Unix epoch.",
    )
    .single(text, gauges.compaction_last);
    Family::counter("etcd_mvcc_range_total", "Executed Range requests.")
        .single(text, gauges.ranges);
    Family::counter("etcd_mvcc_put_total", "Executed Put requests.").single(text, gauges.puts);
    Family::counter("etcd_mvcc_delete_total", "Executed DeleteRange requests.")
        .single(text, gauges.deletes);
    Family::counter("etcd_mvcc_txn_total", "Executed transactions with more than one operation.")
        .single(text, gauges.txns);
    Family::counter(
        "etcd_debugging_mvcc_db_compaction_keys_total",
        "Records deleted by compactions.",
    )
    .single(text, gauges.compacted);
}

fn render_leases(gauges: &Gauges, text: &mut String) {
    Family::counter("etcd_debugging_lease_granted_total", "Leases that were granted.")
        .single(text, gauges.leases_granted);
    Family::counter("etcd_debugging_lease_revoked_total", "Leases that were revoked or expired.")
        .single(text, gauges.leases_revoked);
    Family::counter(
        "etcd_debugging_lease_renewed_total",
        "Keep-alives that this member handled as the leader.",
    )
    .single(text, gauges.leases_renewed);
    Family::counter(
        "etcd_debugging_server_lease_expired_total",
        "Leases that this member expired as the leader.",
    )
    .single(text, gauges.leases_expired);
}

fn render_watches(gauges: &Gauges, text: &mut String) {
    Family::gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams.")
        .single(text, gauges.watch_streams);
    Family::gauge("etcd_debugging_mvcc_watcher_total", "Watchers on this member.")
        .single(text, gauges.watchers);
    Family::gauge("etcd_debugging_mvcc_slow_watcher_total", "Watchers that are catching up.")
        .single(text, gauges.slow_watchers);
    Family::gauge(
        "etcd_debugging_mvcc_pending_events_total",
        "Events in the queues of watch streams.",
    )
    .single(text, gauges.pending_events);
    Family::counter("etcd_debugging_mvcc_events_total", "Events sent to watchers.")
        .single(text, gauges.watch_events);
    let watchers =
        Family::gauge("quorate_watchers", "Watchers, by whether they have received all events.");
    watchers.header(text);
    let synced = gauges.watchers.saturating_sub(gauges.slow_watchers);
    for (state, count) in [("synced", synced), ("unsynced", gauges.slow_watchers)] {
        watchers.sample(text, format_args!("state=\"{state}\""), count);
    }
}

fn render_distributions(gauges: &Gauges, text: &mut String) {
    let mut last = None;
    for Distribution { family, labels, unit, counted } in &gauges.distributions {
        if last != Some(family) {
            family.header(text);
        }
        counted.render(text, family.name, labels, *unit);
        last = Some(family);
    }
}

fn render_identity(gauges: &Gauges, text: &mut String) {
    let id = Family::gauge("etcd_server_id", "Always 1; the label is the id of this member.");
    let server = Family::gauge(
        "etcd_server_version",
        "Always 1; the label is the etcd version that this member reports.",
    );
    let cluster = Family::gauge(
        "etcd_cluster_version",
        "Always 1; the label is the etcd version that the cluster reports.",
    );
    let go = Family::gauge(
        "etcd_server_go_version",
        "Always 1; the label is none, because Quorate does not use Go.",
    );
    let labelled = [
        (id, "server_id", format!("{:x}", gauges.member_id)),
        (server, "server_version", crate::release::ETCD_VERSION.to_owned()),
        (cluster, "cluster_version", "3.7".to_owned()),
        (go, "server_go_version", "none".to_owned()),
    ];
    for (family, label, value) in labelled {
        family.header(text);
        family.sample(text, format_args!("{label}=\"{value}\""), 1);
    }
}
