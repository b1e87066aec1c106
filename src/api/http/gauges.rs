//! Reads the values for `/metrics` from the member.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use quorate_base::metrics::{Gauges, Metrics};
use quorate_dynamodb_server::service::DynamoDbService;
use quorate_member::Member;
use quorate_proto::etcdserverpb::AlarmType;
use quorate_raft::Problem;
use quorate_redis_server::service::RedisService;
use quorate_zookeeper_server::service::ZooKeeperService;

use crate::notices::{self, disagreement};

/// All metrics in Prometheus's text format. See [`Gauges::names_users`].
pub(super) fn render(member: &Arc<Member>, metrics: &Metrics, names_users: bool) -> String {
    notices::current(member, metrics);
    let mut text = metrics.render(&Gauges { names_users, ..read(member, metrics) });
    text += &cluster_info(member);
    RedisService::of(member).render_metrics(&mut text);
    ZooKeeperService::of(member).render_metrics(&mut text);
    DynamoDbService::of(member).render_metrics(&mut text);
    text
}

/// The metric `quorate_cluster_info`. It is omitted until the member knows its incarnation, so that a joining member
/// does not count as a second cluster.
fn cluster_info(member: &Member) -> String {
    let id = member.identity().cluster_id.0;
    let incarnation = member.node().peers().version().cluster_version().incarnation;
    if incarnation == 0 {
        return String::new();
    }
    format!(
        "# HELP quorate_cluster_info The cluster that this member belongs to.\n\
         # TYPE quorate_cluster_info gauge\n\
         quorate_cluster_info{{cluster_id=\"{id:x}\",incarnation=\"{incarnation:x}\"}} 1\n"
    )
}

/// Reads the current values of the gauges. A leader that has lost its majority is not reported as leader, because an
/// etcd leader would step down in that situation.
fn read(member: &Member, metrics: &Metrics) -> Gauges {
    let node = member.node();
    let leadership = node.leadership();
    let health = node.health.status();
    let size = member.reads.size();
    let revisions = member.reads.revisions();
    let watches = member.reads.watch_totals();
    metrics.leader_changes.store(node.leader_changes(), Relaxed);
    let fault_tolerance = node.membership.fault_tolerance();
    let members = fault_tolerance.iter().flat_map(|fault_tolerance| &fault_tolerance.members);
    let others = members.filter(|other| other.id != member.identity().member_id.0);
    let alarms = member.reads.alarms();
    let count = |kind: AlarmType| {
        alarms.iter().filter(|alarm| alarm.alarm == i32::from(kind)).count() as u64
    };
    let history = member.history_usage();
    let problems = Problem::ALL.map(|problem| (problem.label(), health.has(problem)));
    Gauges {
        alarms: [count(AlarmType::Nospace), count(AlarmType::Corrupt)],
        failures_tolerated: fault_tolerance.as_ref().map(|it| it.failures_tolerated as u64),
        entries_behind: others.map(|other| (other.id, other.entries_behind)).collect(),
        members_differing: disagreement(member, metrics).map_or(0, |it| it.ids.len() as u64),
        // A full history concerns all members alike, so it is no `Problem`, by which they are ranked.
        problems: problems.into_iter().chain([("history_full", history.is_full())]).collect(),
        history_bytes: history.bytes,
        history_share_bytes: history.share_bytes,
        is_stalled: health.has(Problem::Stalled),
        has_leader: node.has_leader(),
        pipeline_latency_seconds: node.health.pipeline_latency().as_secs_f64(),
        is_disk_full: health.has(Problem::DiskFull),
        is_storage_paused: node.disk.is_storage_paused(),
        is_storage_damaged: health.has(Problem::Damaged),
        is_leader: leadership.is_leader && node.has_leader(),
        is_learner: leadership.is_learner,
        is_replica: leadership.is_replica,
        is_copy: member.reads.is_copy(),
        committed: node.committed_index(),
        applied: node.applied_index(),
        pending: member.writes.pending_proposals(),
        db_bytes: size.disk_bytes,
        db_bytes_in_use: size.disk_bytes,
        db_uncompressed_bytes: size.uncompressed_bytes,
        quota_bytes: member.options().quota_bytes.max(0).cast_unsigned(),
        keys: size.keys.max(0).cast_unsigned(),
        revision: revisions.current.cast_unsigned(),
        compact_revision: revisions.compact.max(0).cast_unsigned(),
        auth_revision: member.access.auth_status().auth_revision,
        member_id: member.identity().member_id.0,
        watch_streams: watches.streams,
        feature_level: node.level().0,
        memory_limit_bytes: member.options().process_bytes_max.unwrap_or(0),
        shares: member
            .shares()
            .into_iter()
            .map(|(api, used, max)| (api.name(), used, max))
            .collect(),
        watchers: watches.watchers,
        slow_watchers: watches.slow_watchers,
        watch_events: watches.events,
        pending_events: watches.pending_events,
        ..counters(member)
    }
}

fn counters(member: &Member) -> Gauges {
    let counts = member.counts();
    let leases = member.leases.counts();
    Gauges {
        writes: counts.usage.writes(),
        ranges: counts.ranges.load(Relaxed),
        puts: counts.puts.load(Relaxed),
        deletes: counts.deletes.load(Relaxed),
        txns: counts.txns.load(Relaxed),
        put_bytes: counts.put_bytes.load(Relaxed),
        compacted: counts.compacted.load(Relaxed),
        compaction_last: counts.compaction_last.load(Relaxed),
        slow_applies: counts.slow_applies.load(Relaxed),
        proposals_failed: counts.proposals_failed.load(Relaxed),
        read_indexes_failed: counts.read_indexes_failed.load(Relaxed),
        leases_granted: leases.granted.load(Relaxed),
        leases_revoked: leases.revoked.load(Relaxed),
        leases_renewed: leases.renewed.load(Relaxed),
        leases_expired: leases.expired.load(Relaxed),
        read_rounds: counts.read_rounds.load(Relaxed),
        slow_read_rounds: counts.slow_read_rounds.load(Relaxed),
        reads_in_rounds: counts.reads_in_rounds.load(Relaxed),
        distributions: counts.histograms.distributions(),
        ..Gauges::default()
    }
}
