//! Translates the configuration to the options of the member and its raft node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_base::config::{self, ClusterState, Config, Url};
use quorate_base::identity::{Identity, MemberId};
use quorate_base::{limits, memory};
use quorate_dynamodb_server::service::DynamoDbOptions;
use quorate_member::{AuditLog, AuthOptions, AutoCompaction, FrontEnds, MemberOptions};
use quorate_raft::NodeOptions;
use quorate_zookeeper_server::service::ZooKeeperOptions;

use crate::bootstrap::{InitialMembership, open};

/// The initial cluster as configured by flags.
pub(super) fn initial_membership(config: &Config) -> InitialMembership {
    let token = &config.initial_cluster_token;
    let joins = config.initial_cluster_state == ClusterState::Existing;
    match InitialMembership::from_flags(&config.initial_cluster, token, &config.name) {
        Some(membership) => InitialMembership { joins, ..membership },
        // The flags do not list this member, so use a placeholder identity. A member with data takes its identity from
        // that data. A member without data will refuse to start.
        None => InitialMembership {
            identity: Identity { cluster_id: config.initial_cluster_id(), member_id: MemberId(0) },
            members: BTreeMap::new(),
            joins,
            records: None,
            waiting: Arc::default(),
        },
    }
}

/// The sorted `--initial-advertise-peer-urls`; `None` for the default, which says nothing about this machine, and
/// for a guess.
pub(super) fn advertised_urls(config: &Config) -> Option<Vec<String>> {
    let urls = config.initial_advertise_peer_urls.iter();
    let mut urls: Vec<String> = urls.map(|url| url.as_str().to_owned()).collect();
    urls.sort_unstable();
    let is_default = config.initial_advertise_peer_urls.iter().all(Url::is_default_peer_url);
    (!is_default && !config.is_unlisted()).then_some(urls)
}

/// Whether only members on this machine can call this one. A proxy may forward an advertised URL to loopback, and the
/// member list may have another URL than the advertised one.
pub(super) fn is_local(config: &Config) -> bool {
    config.listen_peer_urls.iter().chain(&config.initial_advertise_peer_urls).all(Url::is_local)
}

pub(super) fn member_options(
    config: &Config,
    auth: AuthOptions,
    audit_log: Option<Arc<AuditLog>>,
) -> MemberOptions {
    MemberOptions {
        name: config.name.clone(),
        flags: config.shown_flags.clone(),
        client_urls: config.advertise_client_urls.iter().map(|url| url.as_str().into()).collect(),
        preferred_leaders: config.preferred_leaders.clone(),
        has_open_peer_port: config.open_peer_url().is_some(),
        request_bytes_max: config.max_request_bytes,
        response_bytes_max: quorate_state::range::RESPONSE_BYTES_MAX,
        warning_unary_request_duration: config.warning_unary_request_duration,
        warning_apply_duration: config.warning_apply_duration,
        txn_ops_max: config.max_txn_ops,
        command_time_limit: config.command_time_limit,
        lease_ttl_seconds_min: min_lease_ttl_seconds(config),
        quota_bytes: config.quota_backend_bytes.map_or(0, u64::cast_signed),
        process_bytes_max: Some(memory::memory_bytes() as u64),
        auto_compaction: match config.auto_compaction {
            config::AutoCompaction::Periodic(Duration::ZERO)
            | config::AutoCompaction::Revisions(0) => AutoCompaction::Off,
            config::AutoCompaction::WhenFull => AutoCompaction::WhenFull,
            config::AutoCompaction::Periodic(period) => AutoCompaction::Periodic(period),
            config::AutoCompaction::Revisions(kept) => AutoCompaction::Revisions(kept),
        },
        compaction_pace: config.compaction_pace,
        corruption_checks: config.corruption_checks,
        auth,
        audit_log,
        watch_progress_interval: config.watch_progress_notify_interval,
        election_timeout: config.election_timeout,
        // As in etcd: five seconds for disk and network, plus two elections.
        request_timeout: Duration::from_secs(5) + 2 * config.election_timeout,
    }
}

/// As in etcd: 1.5 election timeouts, in whole heartbeats, rounded up to seconds.
fn min_lease_ttl_seconds(config: &Config) -> i64 {
    let heartbeat = config.heartbeat_interval.as_millis().max(1);
    let heartbeats = config.election_timeout.as_millis() / heartbeat * 3 / 2;
    i64::try_from((heartbeats * heartbeat).div_ceil(1000)).unwrap_or(i64::MAX).max(1)
}

pub(super) fn node_options(config: &Config) -> NodeOptions {
    NodeOptions {
        heartbeat_interval: config.heartbeat_interval,
        election_timeout: config.election_timeout,
        catchup_entries: config.snapshot_catchup_entries,
        snapshot_count: config.snapshot_count,
        log_retained_bytes_max: limits::LOG_RETAINED_BYTES_MAX,
        strict_reconfig_check: config.strict_reconfig_check,
        learners_max: config.max_learners,
        is_preferred_leader: config.preferred_leaders.contains(&config.name),
        serves_diverged: config.serves_diverged,
        creates_watch_rule: config.creates_watch_rule,
        skip_entry: config.skip_entry.clone(),
        state_options: open::state_options(config),
    }
}

pub(super) fn front_ends(config: &Config, workers: usize) -> FrontEnds {
    let zookeeper = ZooKeeperOptions {
        is_enabled: !config.zookeeper.listen_urls.is_empty(),
        advertised_address: config.zookeeper.advertised_url.as_ref().map(Url::host_port),
        bytes_max: config.zookeeper.bytes_max,
        node_check_interval: config.zookeeper.settings.node_check_interval,
    };
    let dynamodb = DynamoDbOptions {
        bytes_max: config.dynamodb.memory_bytes_max,
        stream_bytes_max: config.dynamodb.stream_bytes_max,
        is_encrypted_and_backed_up: config.dynamodb.is_encrypted_and_backed_up,
    };
    crate::api::front_ends(zookeeper, dynamodb, workers)
}
