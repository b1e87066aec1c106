//! Options of a node, and the openraft configuration that follows from them.

use std::time::Duration;

use openraft::{Config, SnapshotPolicy};
use quorate_base::config::SkipEntry;
use quorate_state::Options;

/// Options of a [`Node`](super::Node).
pub struct NodeOptions {
    /// `--heartbeat-interval`.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`, as defined by etcd: a follower starts an election after one to two times this duration.
    pub election_timeout: Duration,
    /// `--snapshot-catchup-entries`: log entries to keep for slow followers.
    pub catchup_entries: u64,
    /// `--snapshot-count`: number of entries between two checkpoints.
    pub snapshot_count: u64,
    /// The size in bytes at which the log is purged. A purge keeps up to half of this size for slow followers.
    pub log_retained_bytes_max: u64,
    /// `--strict-reconfig-check`: whether to refuse membership changes that endanger the majority.
    pub strict_reconfig_check: bool,
    /// `--max-learners`.
    pub learners_max: usize,
    /// Whether `--quorate-preferred-leaders` names this member.
    pub is_preferred_leader: bool,
    /// `--quorate-serve-diverged`.
    pub serves_diverged: bool,
    /// `--quorate-initial-watch-rule`.
    pub creates_watch_rule: bool,
    /// `--quorate-skip-entry`.
    pub skip_entry: Option<SkipEntry>,
    /// Options for opening the state.
    pub state_options: Options,
}

impl NodeOptions {
    /// openraft's leader refuses writes unless a majority has acknowledged a message that it sent within this time.
    pub(crate) fn leader_lease(&self) -> Duration {
        self.election_timeout * 6 / 10
    }
}

/// The node cannot start.
#[derive(Debug, thiserror::Error)]
#[error("raft: {0}")]
pub struct StartError(pub(super) String);

/// Translates the options to openraft's configuration.
///
/// etcd starts an election after one to two election timeouts. openraft first waits for the leader's lease, which lasts
/// `election_timeout_max`. It then waits for a random time between `election_timeout_min` and `election_timeout_max`.
/// The minimum is set to 0.4 times `--election-timeout` and the maximum to 0.6 times. So an election starts after
/// 1 to 1.2 election timeouts.
pub(super) fn raft_config(options: &NodeOptions) -> Result<Config, StartError> {
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let election = millis(options.election_timeout);
    let config = Config {
        cluster_name: "quorate".to_owned(),
        heartbeat_interval: millis(options.heartbeat_interval),
        // openraft requires this minimum to be greater than `heartbeat_interval`.
        election_timeout_min: (election * 4 / 10).max(2),
        election_timeout_max: millis(options.leader_lease()),
        enable_pre_vote: Some(true),
        // Elections are enabled later, once this member has every entry that may be committed; see
        // `recovery/rejoin.rs`.
        enable_elect: false,
        // Otherwise a restarted leader would campaign at once, even though elections are disabled.
        enable_leader_restore: Some(false),
        // See `heartbeats.rs`.
        quorum_loss_probe_interval: None,
        max_payload_entries: 1024,
        max_append_entries: Some(4096),
        api_channel_size: Some(8192),
        // Use a large queue: it grows while an expensive entry is applied, and openraft stops responding if it is full.
        state_machine_channel_size: Some(65_536),
        snapshot_policy: SnapshotPolicy::Never,
        // `checkpoints.rs` decides about purging, based on bytes and entries.
        max_in_snapshot_log_to_keep: u64::MAX / 4,
        purge_batch_size: 1,
        install_snapshot_timeout: 60_000,
        ..Config::default()
    };
    config.validate().map_err(|error| StartError(error.to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_election_timeouts_are_valid() {
        for election_ms in (5..1000).chain([50_000]) {
            let options = NodeOptions {
                heartbeat_interval: Duration::from_millis(election_ms / 5),
                election_timeout: Duration::from_millis(election_ms),
                catchup_entries: 5000,
                snapshot_count: 10_000,
                log_retained_bytes_max: 1 << 20,
                strict_reconfig_check: true,
                learners_max: 1,
                is_preferred_leader: false,
                serves_diverged: false,
                creates_watch_rule: false,
                skip_entry: None,
                state_options: Options { value_cache_bytes: 0 },
            };
            assert!(raft_config(&options).is_ok(), "{election_ms} ms");
        }
    }
}
