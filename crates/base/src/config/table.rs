//! All flags that etcd has or had, and Quorate's own: name, type, default, support and help text.
//!
//! To support a flag, change its entry to `Works`, add a field to `Config` and read the value there. Names, types
//! and defaults are those of etcd 3.7.1, except where etcd's default is unsafe.

use super::syntax::values::Kind;
use super::syntax::values::Kind::{
    Bool, Duration, FeatureGates, Int, Level, OneOf, OneOfRepeated, Text, Uint, Uint32, Urls,
    Valueless,
};

/// The default of `--name`.
pub const DEFAULT_NAME: &str = "default";

/// The default of `--initial-advertise-peer-urls`.
pub const DEFAULT_PEER_URL: &str = "http://localhost:2380";

/// The default of `--initial-cluster-token`.
pub const DEFAULT_CLUSTER_TOKEN: &str = "etcd-cluster";

/// A flag.
#[derive(Debug, Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) kind: Kind,
    /// The default as text. `Values` parses it like a given value, so it must be valid.
    pub(super) default: &'static str,
    pub(super) support: Support,
    /// A sentence for `--help`; empty for flags that are not listed.
    pub(super) help: &'static str,
}

/// What happens if a flag is set.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Support {
    /// The flag has its documented effect.
    Works,
    /// The flag is accepted but has no effect. A warning gives this reason.
    Inert(&'static str),
    /// The flag was renamed to the given name. The old name is accepted with a warning.
    RenamedTo(&'static str),
    /// Any value other than the default is refused with this reason, because ignoring the flag would be unsafe.
    Refused(&'static str),
    /// The flag is ignored without a warning, as in etcd.
    Ignored,
}

use Support::{Ignored, Inert, Refused, RenamedTo, Works};

const POLLS_DISCOVERY: Support = Inert("the discovery cluster is polled every second");
const OLD_DISCOVERY: Support =
    Refused("etcd 3.6 removed discovery with the v2 API; use --discovery-endpoints");
const NO_TRACING: Support = Inert(
    "there are no traces; slow requests are logged, and --metrics=extensive measures durations",
);
const PINGS_PEERS: Support =
    Inert("the connection to a member that does not answer pings in time is replaced");
const NO_BBOLT: Support = Inert("there is no bbolt file");
const WAL_PURGE: Support = Inert("the log is purged automatically up to the last checkpoint");
const NO_PROFILER: Support = Inert(
    "there is no built-in profiler, because it would increase the build time; use `perf record -g -p PID`",
);
const PROXY: Support = Inert("etcd 3.6 removed the v2 proxy");

const fn flag(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    support: Support,
    help: &'static str,
) -> Flag {
    Flag { name, kind, default, support, help }
}

/// An obsolete flag, which is not listed in the help text.
const fn obsolete(name: &'static str, kind: Kind, support: Support) -> Flag {
    let default = match kind {
        Bool => "false",
        Duration | Uint | Uint32 | Int => "0",
        _ => "",
    };
    Flag { name, kind, default, support, help: "" }
}

/// The groups of flags, in the order of the help text.
pub(super) const GROUPS: &[(&str, &[Flag])] = &[
    ("Member", MEMBER),
    ("Clustering", CLUSTERING),
    ("Security", SECURITY),
    ("Auth", AUTH),
    ("Monitoring", MONITORING),
    ("Logging", LOGGING),
    ("Tracing", TRACING),
    ("Features", FEATURES),
    ("Unsafe", UNSAFE),
    ("Quorate", QUORATE),
    ("", OBSOLETE),
];

#[rustfmt::skip]
const MEMBER: &[Flag] = &[
    flag("name", Text, DEFAULT_NAME, Works, "The name of this member, unique in the cluster."),
    flag("data-dir", Text, "", Works, "The data directory (default ${name}.etcd)."),
    flag("wal-dir", Text, "", Works, "A separate directory for the write-ahead log."),
    flag("snapshot-count", Uint, "10000", Works, "Number of log entries between snapshots."),
    flag("heartbeat-interval", Uint, "100", Works, "Time between heartbeats in milliseconds."),
    flag("election-timeout", Uint, "1000", Works, "Time without a leader before an election, in milliseconds."),
    flag("initial-election-tick-advance", Bool, "true", Inert("only a sole voter skips its first election timeout"), ""),
    flag("listen-peer-urls", Urls, "http://localhost:2380", Works, "URLs to listen on for other members."),
    flag("listen-client-urls", Urls, "http://localhost:2379", Works, "URLs to listen on for clients."),
    flag("listen-client-http-urls", Urls, "", Works, "Separate URLs for HTTP; the client URLs then serve gRPC only."),
    flag("quota-backend-bytes", Int, "0", Works, "Maximum database size; 0 means 2 GiB, a negative number no limit."),
    flag("max-txn-ops", Uint, "128", Works, "Maximum number of operations in a transaction."),
    flag("max-request-bytes", Uint, "1572864", Works, "Maximum size of a client request in bytes."),
    flag("max-concurrent-streams", Uint32, "4294967295", Works, "Maximum number of streams per client connection."),
    flag("grpc-keepalive-min-time", Duration, "5s", Inert("client pings are not rate-limited"), ""),
    flag("grpc-keepalive-interval", Duration, "2h", Works, "Interval of pings to idle clients; 0 disables them."),
    flag("grpc-keepalive-timeout", Duration, "20s", Works, "Time to wait for the response to a ping."),
    flag("snapshot-catchup-entries", Uint, "5000", Works, "Log entries to keep after a snapshot for slow members."),
    flag("socket-reuse-port", Bool, "false", Works, "Allow other processes to listen on the same ports."),
    flag("socket-reuse-address", Bool, "false", Inert("ports can always be reused immediately"), ""),
    flag("enable-grpc-gateway", Bool, "true", Works, "Serve the JSON gateway under /v3/."),
    flag("raft-read-timeout", Duration, "5s", PINGS_PEERS, ""),
    flag("raft-write-timeout", Duration, "5s", PINGS_PEERS, ""),
    flag("feature-gates", FeatureGates, "", Works, "Features to enable or disable, as Name=true,Other=false."),
    flag("max-wals", Uint, "5", WAL_PURGE, ""),
    flag("max-snapshots", Uint, "5", Inert("only one snapshot is kept"), ""),
    flag("memory-mlock", Bool, "false", NO_BBOLT, ""),
    flag("backend-bbolt-freelist-type", Text, "map", NO_BBOLT, ""),
    flag("backend-batch-interval", Duration, "0", NO_BBOLT, ""),
    flag("backend-batch-limit", Int, "0", NO_BBOLT, ""),
    flag("config-file", Text, "", Works, "A YAML file with settings; all other flags are ignored."),
    flag("version", Bool, "false", Works, "Print the version and exit."),
];

#[rustfmt::skip]
const CLUSTERING: &[Flag] = &[
    flag("initial-advertise-peer-urls", Urls, DEFAULT_PEER_URL, Works, "URLs at which peers reach this member."),
    flag("initial-cluster", Text, "", Works, "Initial members as name=url,… (default: only this member)."),
    flag("initial-cluster-state", OneOf(&["new", "existing"]), "new", Works, "'new', or 'existing' to join a cluster."),
    flag("initial-cluster-token", Text, DEFAULT_CLUSTER_TOKEN, Works, "Distinguishes clusters with the same URLs."),
    flag("advertise-client-urls", Urls, "http://localhost:2379", Works, "URLs at which clients reach this member."),
    flag("strict-reconfig-check", Bool, "true", Works, "Refuse membership changes that would lose the quorum."),
    flag("pre-vote", Bool, "true", Works, "Pre-vote is always on, whatever the value."),
    flag("auto-compaction-mode", Text, "periodic", Works, "'periodic' or 'revision'."),
    flag("auto-compaction-retention", Text, "", Works, "Hours or revisions of history to keep; 0 keeps everything. By default, it is compacted only before it would stop writes."),
    flag("discovery-token", Text, "", Works, "Identifies the new cluster in the discovery cluster."),
    flag("discovery-endpoints", Text, "", Works, "URLs of a cluster in which the initial members find each other."),
    flag("discovery-srv", Text, "", Works, "Domain with SRV records of the initial members."),
    flag("discovery-srv-name", Text, "", Works, "Suffix of the service names in the SRV records."),
    flag("discovery-fallback", OneOf(&["exit", "proxy"]), "exit", Inert("there is no proxy to fall back to"), ""),
    obsolete("discovery", Text, OLD_DISCOVERY),
    obsolete("discovery-proxy", Text, OLD_DISCOVERY),
    flag("discovery-dial-timeout", Duration, "2s", Works, "Timeout for connecting to the discovery cluster."),
    flag("discovery-request-timeout", Duration, "5s", Works, "Timeout for discovery requests."),
    flag("discovery-keepalive-time", Duration, "2s", POLLS_DISCOVERY, ""),
    flag("discovery-keepalive-timeout", Duration, "6s", POLLS_DISCOVERY, ""),
    flag("discovery-insecure-transport", Bool, "true", Works, "Use HTTP for endpoints without a scheme."),
    flag("discovery-insecure-skip-tls-verify", Bool, "false", Works, "Accept every certificate; for tests only."),
    flag("discovery-cert", Text, "", Works, "Client certificate for the discovery cluster."),
    flag("discovery-key", Text, "", Works, "Private key for --discovery-cert."),
    flag("discovery-cacert", Text, "", Works, "Trusted CA for the certificates of the discovery cluster."),
    flag("discovery-user", Text, "", Works, "User in the discovery cluster."),
    flag("discovery-password", Text, "", Works, "Password for --discovery-user."),
];

#[rustfmt::skip]
const SECURITY: &[Flag] = &[
    flag("cert-file", Text, "", Works, "Certificate for client connections, in PEM."),
    flag("key-file", Text, "", Works, "Private key for --cert-file."),
    flag("trusted-ca-file", Text, "", Works, "Trusted CA for client certificates, which are then required."),
    flag("client-cert-auth", Bool, "false", Works, "Clients must have a certificate; its common name is the user."),
    flag("client-cert-file", Text, "", Inert("a member does not connect to itself"), ""),
    flag("client-key-file", Text, "", Inert("a member does not connect to itself"), ""),
    flag("client-crl-file", Text, "", Works, "Revocation list for client certificates."),
    flag("client-cert-allowed-hostname", Text, "", Works, "Allowed host names in client certificates."),
    flag("auto-tls", Bool, "false", Works, "Create a self-signed certificate for clients if none is given."),
    flag("peer-cert-file", Text, "", Works, "Certificate for connections between members, in PEM."),
    flag("peer-key-file", Text, "", Works, "Private key for --peer-cert-file."),
    flag("peer-trusted-ca-file", Text, "", Works, "Trusted CA for peer certificates, which are then required."),
    flag("peer-client-cert-auth", Bool, "false", Works, "Other members must have a certificate."),
    flag("peer-client-cert-file", Text, "", Works, "Certificate for outgoing connections to members, if different."),
    flag("peer-client-key-file", Text, "", Works, "Private key for --peer-client-cert-file."),
    flag("peer-crl-file", Text, "", Works, "Revocation list for peer certificates."),
    flag("peer-cert-allowed-cn", Text, "", Works, "Allowed common names in peer certificates."),
    flag("peer-cert-allowed-hostname", Text, "", Works, "Allowed host names in peer certificates."),
    flag("peer-auto-tls", Bool, "false", Works, "Create a self-signed certificate for members if none is given."),
    flag("peer-skip-client-san-verification", Bool, "false", Works, "Skip the SAN check of peer certificates."),
    flag("cipher-suites", Text, "", Works, "Cipher suites for TLS 1.2, by Go's names; empty means all secure ones."),
    flag("tls-min-version", Text, "TLS1.2", Works, "TLS1.2 or TLS1.3."),
    flag("tls-max-version", Text, "", Works, "TLS1.2 or TLS1.3; empty means the latest."),
    flag("self-signed-cert-validity", Uint, "1", Works, "Validity of the certificates of --auto-tls in years."),
    flag("cors", Text, "none", Works, "Other origins whose web pages may send requests. '*' admits all, but does not let them use a client certificate."),
    flag("host-whitelist", Text, "", Works, "The only host names that HTTP requests without TLS may have, or '*'. If not set, web pages need a member's host, and programs may use any."),
];

#[rustfmt::skip]
const AUTH: &[Flag] = &[
    flag("auth-token", Text, "simple", Works, "'simple' or 'jwt,…'."),
    flag("bcrypt-cost", Uint, "10", Works, "Cost of password hashes, 4 to 31."),
    flag("auth-token-ttl", Uint, "300", Works, "Seconds after which an unused simple token expires."),
];

#[rustfmt::skip]
const MONITORING: &[Flag] = &[
    flag("enable-pprof", Bool, "false", NO_PROFILER, ""),
    flag("metrics", Text, "basic", Works, "'basic', or 'extensive' for latency histograms of RPCs and writes by user."),
    flag("listen-metrics-urls", Urls, "", Works, "Additional URLs for /metrics and health checks."),
];

const ROTATION: &str =
    r#"{"maxsize": 100, "maxage": 0, "maxbackups": 0, "localtime": false, "compress": false}"#;

#[rustfmt::skip]
const LOGGING: &[Flag] = &[
    flag("logger", Text, "zap", Works, "Only 'zap', the format of log lines."),
    flag("log-outputs", Text, "default", Works, "Comma-separated: stderr, stdout or files; 'default' is stderr."),
    flag("log-level", Level, "info", Works, "debug, info, warn, error, panic or fatal."),
    flag("log-format", Text, "json", Works, "json or console."),
    flag("enable-log-rotation", Bool, "false", Works, "Start a new log file when the current one is full."),
    flag("log-rotation-config-json", Text, ROTATION, Works, "Maximum size in MB; age in days and number of old files."),
    flag("warning-unary-request-duration", Duration, "300ms", Works, "Log requests that take longer."),
];

#[rustfmt::skip]
const TRACING: &[Flag] = &[
    flag("enable-distributed-tracing", Bool, "false", NO_TRACING, ""),
    flag("distributed-tracing-address", Text, "localhost:4317", NO_TRACING, ""),
    flag("distributed-tracing-service-name", Text, "etcd", NO_TRACING, ""),
    flag("distributed-tracing-instance-id", Text, "", NO_TRACING, ""),
    flag("distributed-tracing-sampling-rate", Int, "0", NO_TRACING, ""),
];

#[rustfmt::skip]
const FEATURES: &[Flag] = &[
    flag("corrupt-check-time", Duration, "0s", Works, "Interval at which the members' data is compared; 0 is never."),
    flag("compact-hash-check-time", Duration, "1m", Works, "Interval at which compaction hashes are compared."),
    flag("compaction-batch-limit", Int, "0", Works, "Revisions to compact between pauses; 0 is automatic."),
    flag("compaction-sleep-interval", Duration, "0", Works, "Pause between compaction batches; 0 is automatic."),
    flag("watch-progress-notify-interval", Duration, "10m", Works, "Interval of notifications for idle watches."),
    flag("warning-apply-duration", Duration, "100ms", Works, "Log requests that take longer to apply."),
    flag("max-learners", Int, "1", Works, "Maximum number of learners."),
    flag("downgrade-check-time", Duration, "5s", Inert("members learn of a downgrade immediately from the log"), ""),
    flag("bootstrap-defrag-threshold-megabytes", Uint, "0", NO_BBOLT, ""),
];

const UNSAFE: &[Flag] = &[
    flag(
        "force-new-cluster",
        Bool,
        "false",
        Works,
        "Continue as a cluster of this member alone, after the permanent loss of the majority.",
    ),
    flag("unsafe-no-fsync", Bool, "false", Inert("Quorate always syncs its log"), ""),
];

#[rustfmt::skip]
const QUORATE: &[Flag] = &[
    flag("quorate-members", Text, "", Works, "The hosts of the cluster, separated by commas. Sets this member's name and URLs, the initial cluster and self-repair. Other flags take precedence."),
    flag("quorate-tls-dir", Text, "", Works, "Directory with ca.crt, tls.crt and tls.key, for mutual TLS with clients and members. Other TLS flags take precedence."),
    flag("quorate-trusted-network", Bool, "false", Works, "Accept a peer port that checks no certificates. Every host that reaches it can read and change all data, without a login."),
    flag("quorate-value-cache-bytes", Uint, "67108864", Works, "Size of the cache for recent values. If not set, a sixteenth of the available memory, up to 8 GiB."),
    flag("quorate-client-memory-bytes", Uint, "0", Works, "Memory for the requests, responses and watches of clients; 0 means a third of the available memory."),
    flag("quorate-command-time-limit", Duration, "3s", Works, "Work after which a script, transaction or other command is refused or undone, from 100ms to 30s."),
    flag("quorate-wal-segment-bytes", Uint, "67108864", Works, "Size of a log segment."),
    flag("quorate-redis-urls", Text, "", Works, "URLs to listen on for Redis clients, as redis://127.0.0.1:6379 or unix:///PATH."),
    flag("quorate-redis-socket-mode", Text, "", Works, "Permissions of the Unix sockets for Redis clients, as 770."),
    flag("quorate-redis-advertise-urls", Text, "", Works, "URLs of this member for Redis clients that use Sentinel or cluster mode."),
    flag("quorate-redis-cluster-mode", Bool, "false", Works, "Appear to Redis clients as a Redis Cluster with one shard."),
    flag("quorate-redis-sentinel-urls", Text, "", Works, "URLs to listen on as a Redis Sentinel, as redis://127.0.0.1:26379."),
    flag("quorate-redis-sentinel-advertise-urls", Text, "", Works, "URLs of this member's sentinel that other sentinels give to clients."),
    flag("quorate-redis-master-name", Text, "mymaster", Works, "Name of the cluster for Sentinel clients."),
    flag("quorate-redis-protected-mode", Bool, "true", Works, "Refuse unauthenticated Redis clients on other hosts."),
    flag("quorate-zookeeper-urls", Text, "", Works, "URLs to listen on for ZooKeeper clients, as zookeeper://127.0.0.1:2181."),
    flag("quorate-zookeeper-advertise-url", Text, "", Works, "URL of this member in /zookeeper/config, which Curator clients switch to."),
    flag("quorate-zookeeper-settings", Text, "", Works, "Settings of zoo.cfg, as maxSessionTimeout=60000,enforceQuota=true."),
    flag("quorate-zookeeper-config", Text, "", Works, "A zoo.cfg with the ports and settings for ZooKeeper clients."),
    flag("quorate-zookeeper-protected-mode", Bool, "true", Works, "Refuse ZooKeeper clients on other hosts without a certificate or a login. Unless it is set, only while authentication is enabled."),
    flag("quorate-zookeeper-quota-bytes", Int, "0", Works, "Maximum size of all znodes; 0 means --quota-backend-bytes, a negative number no limit."),
    flag("quorate-dynamodb-urls", Text, "", Works, "URLs to listen on for DynamoDB clients, as http://127.0.0.1:8000."),
    flag("quorate-dynamodb-protected-mode", Bool, "true", Works, "Refuse DynamoDB clients on other hosts while authentication is disabled."),
    flag("quorate-dynamodb-encrypted-and-backed-up", Bool, "false", Works, "Declare that the disks are encrypted and a continuous backup runs, so that DynamoDB tables may report encryption and point-in-time recovery."),
    flag("quorate-dynamodb-memory-bytes", Uint, "2147483648", Works, "Memory limit for DynamoDB tables."),
    flag("quorate-dynamodb-stream-bytes", Uint, "0", Works, "Maximum size of DynamoDB streams; 0 means that only the disk limits it."),
    flag("quorate-preferred-leaders", Text, "", Works, "Names of the members that should lead while they are healthy, as m1,m2."),
    flag("quorate-self-repair", Bool, "false", Works, "Replace this member if its data is lost or damaged. A new cluster then needs `quoratectl member init`."),
    flag("quorate-initial-watch-rule", Bool, "true", Works, "When an empty cluster is formed, create a retention rule with which quiet watches of all keys outlive compaction."),
    flag("quorate-serve-diverged", Bool, "false", Works, "Keep serving if this member's data differs from that of the majority, and only report it."),
    flag("quorate-skip-entry", Text, "", Works, "Skip a command that crashes the members; they log the value to use."),
    flag("quorate-audit-log", Text, "", Works, "File that gets a JSON line for each write through this member."),
    flag("quorate-console", Bool, "true", Works, "Serve the web console under /console/."),
    flag("quorate-serving-threads", Uint, "0", Works, "Threads that serve connections; 0 means one per core."),
];

/// Flags that etcd 3.7 has removed or that have no effect there. They may still be in older manifests.
#[rustfmt::skip]
const OBSOLETE: &[Flag] = &[
    obsolete("experimental-initial-corrupt-check", Bool, Works),
    obsolete("experimental-compact-hash-check-enabled", Bool, Works),
    obsolete("experimental-compact-hash-check-time", Duration, RenamedTo("compact-hash-check-time")),
    obsolete("experimental-corrupt-check-time", Duration, RenamedTo("corrupt-check-time")),
    obsolete("experimental-compaction-batch-limit", Int, RenamedTo("compaction-batch-limit")),
    obsolete("experimental-compaction-sleep-interval", Duration, RenamedTo("compaction-sleep-interval")),
    obsolete("experimental-watch-progress-notify-interval", Duration, RenamedTo("watch-progress-notify-interval")),
    obsolete("experimental-warning-apply-duration", Duration, RenamedTo("warning-apply-duration")),
    obsolete("experimental-warning-unary-request-duration", Duration, RenamedTo("warning-unary-request-duration")),
    obsolete("experimental-snapshot-catchup-entries", Uint, RenamedTo("snapshot-catchup-entries")),
    obsolete("experimental-downgrade-check-time", Duration, RenamedTo("downgrade-check-time")),
    obsolete("experimental-max-learners", Int, RenamedTo("max-learners")),
    obsolete("experimental-memory-mlock", Bool, RenamedTo("memory-mlock")),
    obsolete("experimental-bootstrap-defrag-threshold-megabytes", Uint, RenamedTo("bootstrap-defrag-threshold-megabytes")),
    obsolete("experimental-peer-skip-client-san-verification", Bool, RenamedTo("peer-skip-client-san-verification")),
    obsolete("experimental-enable-distributed-tracing", Bool, RenamedTo("enable-distributed-tracing")),
    obsolete("experimental-distributed-tracing-address", Text, RenamedTo("distributed-tracing-address")),
    obsolete("experimental-distributed-tracing-service-name", Text, RenamedTo("distributed-tracing-service-name")),
    obsolete("experimental-distributed-tracing-instance-id", Text, RenamedTo("distributed-tracing-instance-id")),
    obsolete("experimental-distributed-tracing-sampling-rate", Int, RenamedTo("distributed-tracing-sampling-rate")),
    obsolete("experimental-enable-lease-checkpoint", Bool, Inert("remaining TTLs always survive a failover")),
    obsolete("experimental-enable-lease-checkpoint-persist", Bool, Inert("remaining TTLs always survive a failover")),
    obsolete("experimental-stop-grpc-service-on-defrag", Bool, Inert("defragmentation blocks neither reads nor writes")),
    obsolete("experimental-txn-mode-write-with-shared-buffer", Bool, NO_BBOLT),
    obsolete("experimental-wait-cluster-ready-timeout", Duration, Inert("clients wait until the member has joined")),
    obsolete("experimental-set-member-localaddr", Bool, Inert("the operating system selects the address")),
    obsolete("experimental-enable-v2v3", Text, Inert("etcd 3.6 removed the v2 API")),
    obsolete("enable-v2", Bool, Inert("etcd 3.6 removed the v2 API")),
    flag("v2-deprecation", OneOfRepeated(&["write-only", "write-only-drop-data", "gone"]), "write-only", Inert("there is no v2 store"), ""),
    obsolete("proxy", Text, PROXY),
    obsolete("proxy-failure-wait", Uint, PROXY),
    obsolete("proxy-refresh-interval", Uint, PROXY),
    obsolete("proxy-dial-timeout", Uint, PROXY),
    obsolete("proxy-write-timeout", Uint, PROXY),
    obsolete("proxy-read-timeout", Uint, PROXY),
    obsolete("cluster-active-size", Valueless, Ignored),
    obsolete("cluster-remove-delay", Valueless, Ignored),
    obsolete("cluster-sync-interval", Valueless, Ignored),
    obsolete("config", Valueless, Ignored),
    obsolete("force", Valueless, Ignored),
    obsolete("max-result-buffer", Valueless, Ignored),
    obsolete("max-retry-attempts", Valueless, Ignored),
    obsolete("peer-heartbeat-interval", Valueless, Ignored),
    obsolete("peer-election-timeout", Valueless, Ignored),
    obsolete("retry-interval", Valueless, Ignored),
    obsolete("snapshot", Valueless, Ignored),
    obsolete("v", Valueless, Ignored),
    obsolete("vv", Valueless, Ignored),
    obsolete("test.coverprofile", Valueless, Ignored),
    obsolete("test.outputdir", Valueless, Ignored),
];

/// All flags.
pub(super) fn all() -> impl Iterator<Item = &'static Flag> {
    GROUPS.iter().flat_map(|(_, flags)| flags.iter())
}

/// Whether the flag is obsolete in etcd 3.7.
pub(super) fn is_obsolete(flag: &Flag) -> bool {
    OBSOLETE.iter().any(|obsolete| obsolete.name == flag.name)
}

/// The flag with this name.
pub(super) fn find(name: &str) -> Option<&'static Flag> {
    all().find(|flag| flag.name == name)
}
