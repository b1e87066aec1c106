//! The options of a member.

use std::sync::Arc;
use std::time::Duration;

use quorate_base::config::{CompactionPace, CorruptionChecks};

use super::{AuditLog, AuthOptions};

/// Options of a member. Most are etcd's flags.
#[derive(Debug, Clone)]
pub struct MemberOptions {
    /// `--name`.
    pub name: String,
    /// The flags that are set, without secrets, for operators.
    pub flags: Vec<String>,
    /// `--advertise-client-urls`.
    pub client_urls: Vec<String>,
    /// `--quorate-preferred-leaders`: names of members.
    pub preferred_leaders: Vec<String>,
    /// Whether the peer port admits every host, although `--quorate-trusted-network` is not set.
    pub has_open_peer_port: bool,
    /// `--max-request-bytes`.
    pub request_bytes_max: usize,
    /// Maximum size of a response message.
    pub response_bytes_max: usize,
    /// Unary calls that take longer are logged.
    pub warning_unary_request_duration: Duration,
    /// Entries that take longer to apply are logged and counted as slow.
    pub warning_apply_duration: Duration,
    /// `--max-txn-ops`.
    pub txn_ops_max: usize,
    /// `--quorate-command-time-limit`. The leader writes it into each entry.
    pub command_time_limit: Duration,
    /// Minimum TTL of a lease in seconds: 1.5 election timeouts.
    pub lease_ttl_seconds_min: i64,
    /// `--quota-backend-bytes`: writes are refused above this size; 0 means no limit.
    pub quota_bytes: i64,
    /// The memory that the process may use; `None` if writes are never refused for lack of memory.
    pub process_bytes_max: Option<u64>,
    /// `--quorate-audit-log`.
    pub audit_log: Option<Arc<AuditLog>>,
    /// How clients authenticate.
    pub auth: AuthOptions,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
    /// `--compaction-batch-limit` and `--compaction-sleep-interval`.
    pub compaction_pace: CompactionPace,
    /// When to compare the members' data.
    pub corruption_checks: CorruptionChecks,
    /// `--watch-progress-notify-interval`.
    pub watch_progress_interval: Duration,
    /// `--election-timeout`.
    pub election_timeout: Duration,
    /// Timeout of a request: 5 s plus two election timeouts, as in etcd.
    pub request_timeout: Duration,
}

/// How much history automatic compaction keeps.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// Everything: there is no automatic compaction.
    #[default]
    Off,
    /// As much as leaves room for writes.
    WhenFull,
    /// It keeps the revisions that are younger than this.
    Periodic(Duration),
    /// It keeps this many revisions.
    Revisions(i64),
}
