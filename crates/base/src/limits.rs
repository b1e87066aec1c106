//! Limits that several modules use or that depend on each other, and the defaults and bounds of flags. A limit that is
//! used in only one place is defined there instead.

use std::time::Duration;

use quorate_wal::LOG_RECORD_BYTES_MAX;

/// The maximum number of commands in a log entry.
pub const PROPOSAL_COMMANDS_MAX: usize = 1024;

/// The maximum size of a log entry. An entry with a single command may be larger.
pub const PROPOSAL_BYTES_MAX: usize = 512 * 1024;

/// The default of `--max-request-bytes`: larger writes are refused with etcd's error.
pub const REQUEST_BYTES_MAX_DEFAULT: usize = 1_572_864;

/// The highest allowed value of `--max-request-bytes`. etcd has no such bound. In Quorate, a larger command would not
/// fit into the proposal queue, and a command above [`LOG_RECORD_BYTES_MAX`] would not fit into the log.
pub const REQUEST_BYTES_MAX: usize = 64 * 1024 * 1024;

const _: () = assert!(REQUEST_BYTES_MAX <= PROPOSALS_QUEUED_BYTES_MAX);
// At worst, an entry is already almost full when a forwarded group with the largest possible command is added to it.
const _: () = assert!(PROPOSAL_BYTES_MAX + REQUEST_BYTES_MAX < LOG_RECORD_BYTES_MAX);
const _: () = assert!(LOG_RECORD_BYTES_MAX <= PEER_MESSAGE_BYTES_MAX / 2);

/// The default of `--max-txn-ops`: a Txn with more compares or operations is refused.
pub const TXN_OPS_MAX_DEFAULT: usize = 128;

/// The maximum nesting depth of Txns; the API refuses deeper nesting. The bound comes from the protobuf decoder, which
/// stops at 100 levels. Each Txn uses two levels, and a forwarded log entry wraps its request in six more.
pub const TXN_DEPTH_MAX: usize = 40;

/// A keep-alive is answered from memory, without a log entry, if its lease was last renewed through the log at most
/// this long ago. A new leader does not know about keep-alives that were answered that way, so it extends all leases by
/// this time.
pub const LEASE_SLACK: Duration = Duration::from_secs(1);

/// While there are leases, the leader checks at this interval whether it has recently written an entry with a
/// timestamp. If it has not, it writes one. The next leader's clock starts at the last timestamp, so this interval
/// bounds how far that clock can lag.
pub const LEASE_STAMP_INTERVAL: Duration = Duration::from_secs(1);

/// While there are leases, a new leader's clock resumes at most this long after the last timestamp in the log.
pub const LEASE_STAMP_AGE_MAX: Duration = LEASE_STAMP_INTERVAL.saturating_mul(2);

/// If a keep-alive cannot be answered because its lease is about to expire, it is checked again after this delay.
pub const LEASE_ENDING_POLL: Duration = Duration::from_millis(50);

/// The overhead of each command in a log entry. As in etcd, it counts towards `--max-request-bytes`.
pub const COMMAND_OVERHEAD_BYTES: usize = 16;

/// The maximum number of entries that a member proposes concurrently. Other commands are queued and share the next
/// entry.
pub const PROPOSALS_IN_FLIGHT_MAX: usize = 4;

/// The maximum number of small entries, read rounds or batches of renewals that a distant member has in flight.
pub const PIPELINE_DEPTH_MAX: usize = 64;

/// The maximum number of queued commands. Further writes are refused with `too many requests`.
pub const PROPOSALS_QUEUED_MAX: usize = 100_000;

/// The maximum size of queued commands. Further writes are refused with `too many requests`.
pub const PROPOSALS_QUEUED_BYTES_MAX: usize = 96 * 1024 * 1024;

/// The interval at which requests are checked for timeouts.
pub const TIMEOUT_POLL: Duration = Duration::from_millis(250);

/// If a write has not reached any log, it waits this long for a new leader and is then proposed again.
pub const PROPOSE_RETRY: Duration = Duration::from_millis(100);

/// The maximum size of a message between members. It has room for a full entry with the largest request.
pub const PEER_MESSAGE_BYTES_MAX: usize = 1 << 30;

/// The interval at which the leader checks membership changes in progress.
pub const MEMBERS_POLL: Duration = Duration::from_millis(50);

/// The maximum number of read replicas. The leader sends every entry to each of them.
pub const REPLICAS_MAX: usize = 16;

/// How long a new member keeps trying to resolve the host names in its peer URLs, as in etcd.
pub const PEER_NAMES_TIMEOUT: Duration = Duration::from_secs(30);

/// The delay before a joining member repeats a request.
pub const JOIN_RETRY: Duration = Duration::from_millis(100);

/// How often a joining member that is still waiting for an answer checks whether members were added.
pub const JOIN_REFRESH_INTERVAL: Duration = Duration::from_secs(5);

/// The interval of a joining member's log messages.
pub const JOIN_LOG_INTERVAL: Duration = Duration::from_secs(5);

/// How long all members must support a new feature level before it takes effect, so that a failed upgrade can be
/// reverted.
pub const LEVEL_RAISE_DELAY: Duration = Duration::from_secs(5);

/// The interval of HTTP/2 pings to other members, including on idle connections.
pub const PEER_KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// The flow-control window of a stream between members.
pub const PEER_STREAM_WINDOW_BYTES: u32 = 8 * 1024 * 1024;

/// The flow-control window of a connection between members.
pub const PEER_CONNECTION_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// The largest message on a stream between members that stays open. tonic's buffers never shrink, so both ends would
/// keep the memory of a larger one for good.
pub const PEER_STREAM_MESSAGE_BYTES_MAX: usize = 3 * 1024 * 1024;

/// The maximum number of bytes waiting to be written to the storage. At this limit the member stops applying entries.
/// From half of it on, writes are throttled before they reach the log.
pub const STORAGE_BACKLOG_BYTES_MAX: usize = 16 * 1024 * 1024;

/// The timeout for the next frame of a snapshot. On the sending side, the frame's transmission time is added to it.
pub const SNAPSHOT_FRAME_TIMEOUT: Duration = Duration::from_secs(20);

/// After a snapshot is sent, the log is retained for the receiver as long as the receiver keeps catching up: its lag
/// must shrink by a tenth within each period of this length. Meanwhile the log grows on disk.
pub const SNAPSHOT_CATCHUP_TIME: Duration = Duration::from_secs(30);

/// The log that is retained for receivers of snapshots may grow to this multiple of [`LOG_RETAINED_BYTES_MAX`], or
/// to a quarter of the state's size, if there is enough disk space. A receiver that falls further behind needs another
/// snapshot, which reuses the value files of the first.
pub const LOG_PINNED_TIMES_MAX: u64 = 16;

/// The interval at which a member checks whether it needs a checkpoint.
pub const CHECKPOINT_POLL: Duration = Duration::from_millis(500);

/// The maximum size of the log that is kept for slow followers. A follower that falls further behind gets a snapshot,
/// unless the state is more than eight times as large; see `crates/raft/src/engine/checkpoints.rs`.
pub const LOG_RETAINED_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// The removal of expired keys and outdated records pauses while the storage backlog exceeds this size. The pause is
/// bounded, because clients may write continuously.
pub const MAINTENANCE_BACKLOG_BYTES_MAX: usize = 1024 * 1024;

/// The interval at which the size of unwritten data is checked.
pub const MAINTENANCE_BACKLOG_POLL: Duration = Duration::from_millis(2);

/// The number of records that are hashed in one step. The state is locked during each step.
pub const HASH_STEP_RECORDS: usize = 1000;

/// The maximum size of the recent events that are kept in memory for watchers that have fallen behind. Older events are
/// read from the storage. The same limit applies to the events that are queued for a slow worker thread. If that queue
/// exceeds the limit, the thread's watchers fall behind.
pub const WATCH_WINDOW_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The maximum size of queued events per watch stream. If the queue exceeds this size, the stream's watchers fall
/// behind. They catch up once the client has read half of the queue.
pub const WATCH_QUEUE_BYTES_MAX: usize = 1024 * 1024;

/// The number of events after which a catch-up step ends. All events of a revision stay together.
pub const WATCH_CHUNK_EVENTS_MAX: usize = 1000;

/// The total size of key-value pairs, including previous ones, after which a catch-up step ends.
pub const WATCH_CHUNK_BYTES_MAX: usize = 512 * 1024;

/// The maximum number of matches (pairs of a watcher and an event) that are collected at once. The limit can be
/// exceeded only if a single watcher has more matches.
pub const WATCH_MATCHES_MAX: usize = 1_000_000;

/// The default of `--watch-progress-notify-interval`.
pub const WATCH_PROGRESS_DEFAULT: Duration = Duration::from_secs(600);

/// The minimum of `--watch-progress-notify-interval`. As in etcd, lower values are raised with a warning.
pub const WATCH_PROGRESS_MIN: Duration = Duration::from_millis(100);

/// The size of the storage's cache. The state has a separate cache for recent values.
pub const STORAGE_CACHE_BYTES: usize = 8 * 1024 * 1024;

/// How long an HTTP connection may wait for its first request and, with HTTP/1, for each further request. It exceeds
/// the ten minutes for which load balancers keep idle connections, so that the load balancer closes the connection
/// first. If the member closed it first, a request sent at that moment would be lost.
pub const HTTP_IDLE_TIMEOUT: Duration = Duration::from_secs(660);

/// The maximum total size of the log entries that are read at a time. A single larger entry is still read.
pub const LOG_READ_BYTES_MAX: usize = 1024 * 1024;

/// The default of `--quota-backend-bytes`: above it, writes are refused with the NOSPACE alarm.
pub const QUOTA_BYTES_DEFAULT: u64 = 2 * 1024 * 1024 * 1024;

/// As in etcd, a `--max-request-bytes` above this causes a warning.
pub const REQUEST_BYTES_RECOMMENDED_MAX: usize = 10 * 1024 * 1024;

/// The default of `--snapshot-count`: the number of log entries between snapshots.
pub const SNAPSHOT_COUNT_DEFAULT: u64 = 10_000;

/// The default of `--snapshot-catchup-entries`: the number of entries that are kept for slow members after a snapshot.
pub const SNAPSHOT_CATCHUP_ENTRIES_DEFAULT: u64 = 5_000;

/// The maximum of `--election-timeout` in milliseconds, as in etcd.
pub const ELECTION_MILLISECONDS_MAX: u64 = 50_000;

/// The default of `--warning-unary-request-duration`: slower requests are logged.
pub const WARNING_UNARY_REQUEST_DEFAULT: Duration = Duration::from_millis(300);

/// The minimum of `--quorate-wal-segment-bytes`.
pub const WAL_SEGMENT_BYTES_MIN: u64 = 1024 * 1024;

/// The maximum of `--quorate-wal-segment-bytes`.
pub const WAL_SEGMENT_BYTES_MAX: u64 = 1024 * 1024 * 1024;

/// The minimum of `--quorate-command-time-limit`. It is enough to compile the scripts of locks and job queues.
pub const COMMAND_TIME_MIN: Duration = Duration::from_millis(100);

/// The maximum of `--quorate-command-time-limit`. A member that takes longer for an entry counts as stalled.
pub const COMMAND_TIME_MAX: Duration = Duration::from_secs(30);

/// The maximum of `--quorate-serving-threads`.
pub const WORKER_THREADS_MAX: u64 = 1024;

/// The highest allowed value of `jute.maxbuffer`, which limits the size of a ZooKeeper client's requests. As in
/// ZooKeeper, that setting defaults to 1 MiB.
pub const ZOOKEEPER_REQUEST_BYTES_MAX: usize = 32 * 1024 * 1024;

const _: () = assert!(ZOOKEEPER_REQUEST_BYTES_MAX <= REQUEST_BYTES_MAX / 2);

/// The maximum number of bytes that a Redis client can write to the log at a time. Larger commands are refused.
pub const REDIS_REQUEST_BYTES_MAX: usize = 80 * 1024 * 1024;

const _: () = assert!(REDIS_REQUEST_BYTES_MAX <= PROPOSALS_QUEUED_BYTES_MAX);
const _: () = assert!(PROPOSAL_BYTES_MAX + REDIS_REQUEST_BYTES_MAX < LOG_RECORD_BYTES_MAX);

/// The maximum number of Redis commands that a client can write in one log entry. Further commands wait.
pub const REDIS_PIPELINE_MAX: usize = 1024;

/// The maximum size of unread replies per Redis client. At this limit, the next command waits until the client has read
/// some of them.
pub const REDIS_OUTPUT_BYTES_MAX: usize = 256 * 1024 * 1024;

/// Like [`REDIS_OUTPUT_BYTES_MAX`], for unauthenticated clients.
pub const REDIS_UNAUTHENTICATED_OUTPUT_BYTES_MAX: usize = 64 * 1024;

/// The maximum size of a request to the DynamoDB API, as in AWS. Larger requests are refused. The same limit applies to
/// the resulting command.
pub const DYNAMODB_REQUEST_BYTES_MAX: usize = 16 * 1024 * 1024;

const _: () = assert!(DYNAMODB_REQUEST_BYTES_MAX <= REDIS_REQUEST_BYTES_MAX);

/// Returns `estimate`, unless a test has replaced all estimates by `zero` to show that safety does not depend on them.
#[cfg_attr(not(feature = "failpoints"), expect(unused_variables, reason = "only tests use it"))]
pub fn estimated<T>(estimate: T, zero: T) -> T {
    fail::fail_point!("zero_estimates", |_| zero);
    estimate
}
