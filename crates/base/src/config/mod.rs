//! The configuration of a member: etcd's flags and environment variables, read once at startup.
//!
//! ```text
//! arguments ─ flags (Go syntax) ─┐
//!                                ├─ Values ─ warnings, errors ─ checks ─ Config
//! ETCD_* ────────────────────────┤   └ defaults from the table
//! or --config-file alone ────────┘
//! ```
//!
//! Start scripts written for etcd must work unchanged, so every current or former etcd flag is accepted. [`Config`]
//! holds the supported flags. A flag without effect causes a warning, and a flag that would be unsafe to ignore causes
//! an error. Names, defaults, checks and error texts are etcd's.
//!
//! **Invariant:** parsing has no side effects. It accesses no file, clock, socket or global. It never exits the
//! process, but returns the output and the exit code in [`ConfigExit`]. To read the `--config-file`, it calls a
//! function that the caller provides. Only `--quorate-members` asks the [`Machine`] for its name and its addresses.
//!
//! Checks that apply only to a member without data are in [`Config::check_bootstrap`]: as in etcd, a restart ignores
//! the flags about the initial cluster.
//!
//! | file | content |
//! |---|---|
//! | `table` | all flags: type, default, support, help text |
//! | `flags` | Go's flag syntax, the environment, and the resulting values |
//! | `checks` | values that are out of bounds or contradict each other |
//! | `syntax/` | values in Go's syntax, and `--config-file` |
//! | `feature_gates` | `--feature-gates` |
//! | `url`, `cluster` | URLs; `--initial-cluster`, and its comparison with the advertised URLs |
//! | `members`, `discovery` | the alternatives to `--initial-cluster` |
//! | `tls`, `auth`, `apis/`, `log`, `maintenance` | groups of related flags |
//! | `default_urls`, `ports` | keep the ports as protected as the settings suggest |
//! | `offline` | the settings as `quoratectl` reads them on a member's machine |
//! | `error`, `help` | errors; the output of `--help` and `--version` |

mod apis;
mod auth;
mod checks;
mod cluster;
mod default_urls;
mod discovery;
mod error;
mod feature_gates;
mod flags;
mod help;
mod log;
mod maintenance;
mod members;
mod offline;
mod ports;
mod skip_entry;
mod syntax;
mod table;
mod tls;
mod url;

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use apis::dynamodb::DynamoDbFlags;
pub use apis::zookeeper::{ZooKeeperFlags, ZooKeeperSettings};
pub use auth::{AuthFlags, AuthToken};
pub use cluster::{InitialCluster, InitialMember, Resolve};
pub use default_urls::PlainByDefault;
pub use discovery::{Discovery, DiscoveryCluster};
pub use error::{ConfigError, ConfigExit, OpenPeerPort};
pub use members::{CLIENT_PORT, HostList, Machine, StoredHost, ThisMachine};
pub use offline::OfflineConfig;
pub use skip_entry::SkipEntry;
pub use table::{DEFAULT_CLUSTER_TOKEN, DEFAULT_NAME, DEFAULT_PEER_URL};
pub use tls::{KeyPair, TlsInfo, TlsSettings, TlsVersion};
pub use url::{Scheme, Url, UrlError};

use crate::identity::ClusterId;
use crate::limits::{
    QUOTA_BYTES_DEFAULT, SNAPSHOT_CATCHUP_ENTRIES_DEFAULT, SNAPSHOT_COUNT_DEFAULT,
    WARNING_UNARY_REQUEST_DEFAULT, WATCH_PROGRESS_DEFAULT,
};
use crate::logging::LogSettings;
use crate::metrics::Feature;
pub use apis::redis::RedisFlags;
use flags::{PACKAGED_FLAGS, Values};
use log::log_settings;
pub use maintenance::{AutoCompaction, CompactionPace, CorruptionChecks};
use maintenance::{auto_compaction, compaction_pace, corruption_checks, features};

/// The environment variable in which `quorate demo` passes its process id to its members.
pub const DEMO_VARIABLE: &str = "QUORATE_DEMO";

/// The settings of a member. Fields are named after their flags.
#[derive(Debug, Clone, PartialEq)]
pub struct Config {
    /// `--name`: unique in the cluster.
    pub name: String,
    /// `--data-dir`, by default `<name>.etcd`.
    pub data_dir: PathBuf,
    /// `--wal-dir`; `None` means inside the data directory.
    pub wal_dir: Option<PathBuf>,
    /// `--listen-client-urls`: IP addresses or `localhost`.
    pub listen_client_urls: Vec<Url>,
    /// `--listen-client-http-urls`: separate ports for HTTP without gRPC. IP addresses or `localhost`.
    pub listen_client_http_urls: Vec<Url>,
    /// `--enable-grpc-gateway`: whether to serve the JSON gateway below `/v3/`.
    pub enable_grpc_gateway: bool,
    /// `--quorate-console`: whether to serve the web console below `/console/`.
    pub has_console: bool,
    /// `--advertise-client-urls`: returned to clients by MemberList.
    pub advertise_client_urls: Vec<Url>,
    /// `--listen-peer-urls`: IP addresses or `localhost`.
    pub listen_peer_urls: Vec<Url>,
    /// `--listen-metrics-urls`: additional ports for metrics and health checks. IP addresses or `localhost`.
    pub listen_metrics_urls: Vec<Url>,
    /// The flags of the Redis API.
    pub redis: RedisFlags,
    /// The flags of the ZooKeeper API.
    pub zookeeper: ZooKeeperFlags,
    /// The flags of the DynamoDB API.
    pub dynamodb: DynamoDbFlags,
    /// Certificates, TLS versions and cipher suites.
    pub tls: TlsSettings,
    /// `--cors`: the allowed origins of browser requests; `None` means any.
    pub cors: Option<Vec<Url>>,
    /// `--host-whitelist`.
    pub host_whitelist: HostWhitelist,
    /// `--initial-advertise-peer-urls`: the URLs at which other members reach this member. They determine its id.
    pub initial_advertise_peer_urls: Vec<Url>,
    /// `--initial-cluster`, by default this member alone.
    pub initial_cluster: InitialCluster,
    /// Whether `--initial-cluster` was given. Only then do the flags identify this member. The advertised URLs are not
    /// enough, because the member's id also depends on the cluster's token.
    pub has_explicit_identity: bool,
    /// `--quorate-members`. The other fields already have the values that follow from it.
    pub members: Option<HostList>,
    /// How a member without data finds the initial cluster, if not by `--initial-cluster`.
    pub discovery: Option<Discovery>,
    /// `--initial-cluster-state`.
    pub initial_cluster_state: ClusterState,
    /// `--initial-cluster-token`.
    pub initial_cluster_token: String,
    /// `--heartbeat-interval`: at least 1 ms.
    pub heartbeat_interval: Duration,
    /// `--election-timeout`: at least 5 heartbeat intervals, and at most 50 s.
    pub election_timeout: Duration,
    /// `--pre-vote`.
    pub pre_vote: bool,
    /// `--strict-reconfig-check`: refuse membership changes that would lose the quorum.
    pub strict_reconfig_check: bool,
    /// `--quorate-preferred-leaders`: names of members.
    pub preferred_leaders: Vec<String>,
    /// `--quorate-self-repair`: whether a member without usable data replaces its old member id.
    pub self_repair: bool,
    /// `--quorate-serve-diverged`: whether a member whose data differs from the majority's only reports that.
    pub serves_diverged: bool,
    /// `--max-learners`.
    pub max_learners: usize,
    /// `--force-new-cluster`: whether to continue as a cluster of one member with the existing data.
    pub force_new_cluster: bool,
    /// `--quorate-skip-entry`: which commands of a log entry are skipped, because applying them crashes members.
    pub skip_entry: Option<SkipEntry>,
    /// `--snapshot-count`: the number of log entries between snapshots, never 0.
    pub snapshot_count: u64,
    /// `--snapshot-catchup-entries`: the number of log entries to keep before a snapshot, never 0.
    pub snapshot_catchup_entries: u64,
    /// `--max-request-bytes`: larger writes are refused.
    pub max_request_bytes: usize,
    /// `--max-txn-ops`: a Txn with more operations is refused.
    pub max_txn_ops: usize,
    /// `--max-concurrent-streams` per client connection.
    pub max_concurrent_streams: u32,
    /// `--quota-backend-bytes`: the size above which writes are refused; `None` means no limit.
    pub quota_backend_bytes: Option<u64>,
    /// `--corrupt-check-time`, `--compact-hash-check-time` and the related feature gates.
    pub corruption_checks: CorruptionChecks,
    /// `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
    /// `--quorate-initial-watch-rule`: whether an empty cluster gets a rule that protects watches when it is formed.
    pub creates_watch_rule: bool,
    /// `--auth-token`, `--auth-token-ttl` and `--bcrypt-cost`.
    pub auth: AuthFlags,
    /// `--grpc-keepalive-interval`: the time after which an idle client is pinged; zero disables pings.
    pub grpc_keepalive_interval: Duration,
    /// `--grpc-keepalive-timeout`: the time to wait for the response; zero disables pings.
    pub grpc_keepalive_timeout: Duration,
    /// `--warning-unary-request-duration`: slower requests are logged. Never zero.
    pub warning_unary_request_duration: Duration,
    /// `--warning-apply-duration`: log entries that take longer to apply are logged.
    pub warning_apply_duration: Duration,
    /// `--watch-progress-notify-interval`: the time between progress notifications for idle watches.
    pub watch_progress_notify_interval: Duration,
    /// `--compaction-batch-limit` and `--compaction-sleep-interval`.
    pub compaction_pace: CompactionPace,
    /// `--metrics=extensive`: whether to measure the duration of calls, and to report writes by user. As in etcd, any
    /// other value means `basic`.
    pub extensive_metrics: bool,
    /// `--feature-gates`, reported as metrics.
    pub features: Vec<Feature>,
    /// `--socket-reuse-port`: whether other processes may listen on the same ports.
    pub reuse_port: bool,
    /// The `--log-*` flags and `--enable-log-rotation`.
    pub log: LogSettings,
    /// `--quorate-value-cache-bytes`: the size of the cache for recent values.
    /// If `None`, the size is derived from the memory available to the process.
    pub value_cache_bytes: Option<usize>,
    /// `--quorate-wal-segment-bytes`: the size of a log segment.
    pub wal_segment_bytes: u64,
    /// `--quorate-client-memory-bytes`. If 0, the limit is derived from the memory available to the process.
    pub client_memory_bytes: u64,
    /// `--quorate-command-time-limit`.
    pub command_time_limit: Duration,
    /// `--quorate-serving-threads`: the number of worker threads; `None` means one per core.
    pub worker_threads: Option<usize>,
    /// The flags that are set, from any source, as `--name=value`. Secrets are masked.
    pub shown_flags: Vec<String>,
}

/// `--initial-cluster-state`: what a member without data does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClusterState {
    /// It forms a new cluster with the members in `--initial-cluster`.
    New,
    /// It joins an existing cluster, to which it was added before.
    Existing,
}

impl ClusterState {
    /// Converts the flag's value, which the parser has already validated.
    fn from_flag(value: &str) -> ClusterState {
        if value == "existing" { ClusterState::Existing } else { ClusterState::New }
    }
}

/// `--host-whitelist`: the host names that HTTP requests without TLS may have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum HostWhitelist {
    /// The flag is not set: web pages must use a name that no other site can have, and programs may use any.
    ForPages,
    /// Any name.
    Any,
    /// Only these names, for programs too.
    Only(Vec<String>),
}

/// A valid configuration and its warnings.
#[derive(Debug, Clone, PartialEq)]
pub struct Parsed {
    /// The configuration.
    pub config: Config,
    /// Warnings to log once logging has started.
    pub warnings: Vec<String>,
    /// The configuration file, if one was given. In that case, all other flags and environment variables were ignored.
    pub file: Option<PathBuf>,
}

/// The names of all flags with their defaults, obsolete ones included.
pub fn flags() -> impl Iterator<Item = (&'static str, &'static str)> {
    table::all().map(|flag| (flag.name, flag.default))
}

/// The data directory of the member `name` without `--data-dir`.
pub fn default_data_dir(name: &str) -> PathBuf {
    format!("{name}.etcd").into()
}

/// Splits a list of names at its commas.
fn names(list: &str) -> Vec<String> {
    list.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned).collect()
}

impl Config {
    /// Parses the arguments (without the program name) and the environment. If either names a configuration file, only
    /// that file is used. `read` returns the text of a file.
    pub fn from_env<A, E>(
        args: impl IntoIterator<Item = A>,
        env: impl IntoIterator<Item = (E, E)>,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Parsed, ConfigExit>
    where
        A: Into<OsString>,
        E: Into<OsString>,
    {
        Self::for_machine(&ThisMachine, args, env, read)
    }

    /// Like [`Config::from_env`], on `machine`.
    fn for_machine<A: Into<OsString>, E: Into<OsString>>(
        machine: &dyn Machine,
        args: impl IntoIterator<Item = A>,
        env: impl IntoIterator<Item = (E, E)>,
        read: impl Fn(&Path) -> io::Result<String>,
    ) -> Result<Parsed, ConfigExit> {
        let mut args = args.into_iter().map(Into::into).peekable();
        if let Some(word) = args.peek().and_then(|word: &OsString| word.to_str())
            && matches!(word, "gateway" | "grpc-proxy")
        {
            let reason = format!("the subcommand {word} is not supported");
            return Err(ConfigExit::usage(&reason));
        }
        let mut values = Values::from_args(args)?;
        if values.bool("version") {
            return Err(ConfigExit::printed(help::version()));
        }
        let env = env.into_iter().map(|(key, value)| (key.into(), value.into()));
        let env: Vec<(OsString, OsString)> = env.collect();
        let file = values.config_file(&env);
        let stored = StoredHost::from_env(&env);
        match &file {
            Some(path) => {
                let text = read(path).map_err(|error| ConfigError::unreadable(path, &error))?;
                values = Values::from_file(&text)?;
            }
            None => {
                let packaged = env.iter().find(|(name, _)| name == PACKAGED_FLAGS);
                let packaged = packaged.map(|(_, flags)| flags.clone()).unwrap_or_default();
                values.fill_from_env(env)?;
                values.fill_from_package(&packaged)?;
            }
        }
        values.fill_from_tls_dir();
        let zoo_cfg = PathBuf::from(values.text("quorate-zookeeper-config"));
        if !zoo_cfg.as_os_str().is_empty() {
            let text = read(&zoo_cfg).map_err(|error| ConfigError::unreadable(&zoo_cfg, &error))?;
            let accepts = ZooKeeperSettings::accepts;
            values.fill_from_zoo_cfg(&apis::zoo_cfg::File {
                path: &zoo_cfg,
                text: &text,
                accepts,
            })?;
        }
        let members = members::fill(&mut values, machine, stored.as_ref())?;
        default_urls::follow_certificates(&mut values)?;
        values.check_support()?;
        let mut config = Self::from_values(&values, members)?;
        let mut warnings = values.into_warnings();
        config.check(&mut warnings)?;
        Ok(Parsed { config, warnings, file })
    }

    /// The id of the cluster that the flags describe.
    pub fn initial_cluster_id(&self) -> ClusterId {
        self.initial_cluster.cluster_id(&self.initial_cluster_token)
    }

    /// Whether `--quorate-members` lacks this machine, so that the member's name and URLs are from its data, or a guess.
    pub fn is_unlisted(&self) -> bool {
        self.members.as_ref().is_some_and(|list| list.lacks_machine)
    }

    /// The hosts that the settings give this member and the others.
    pub fn member_hosts(&self) -> Vec<String> {
        let urls = self.initial_cluster.all_urls().filter(|url| !url.is_default_peer_url());
        urls.map(|url| url.host().to_owned()).collect()
    }

    /// Whether this member may have to connect to others over TLS, according to its flags.
    pub fn uses_tls_for_peers(&self) -> bool {
        let mut urls = self.initial_cluster.all_urls().chain(&self.initial_advertise_peer_urls);
        self.tls.peers.is_set() || urls.any(Url::is_secure)
    }

    fn from_values(values: &Values, members: Option<HostList>) -> Result<Self, ConfigError> {
        let name = values.text("name");
        let initial_advertise_peer_urls = values.urls("initial-advertise-peer-urls");
        let initial_cluster = initial_cluster(values, &name, &initial_advertise_peer_urls)?;
        check_values(values)?;
        Ok(Self {
            data_dir: directory(values, "data-dir").unwrap_or_else(|| default_data_dir(&name)),
            name,
            wal_dir: directory(values, "wal-dir"),
            listen_client_urls: values.urls("listen-client-urls"),
            listen_client_http_urls: values.urls("listen-client-http-urls"),
            enable_grpc_gateway: values.bool("enable-grpc-gateway"),
            has_console: values.bool("quorate-console"),
            advertise_client_urls: values.urls("advertise-client-urls"),
            listen_peer_urls: values.urls("listen-peer-urls"),
            listen_metrics_urls: values.urls("listen-metrics-urls"),
            redis: RedisFlags::of(values)?,
            zookeeper: ZooKeeperFlags::of(values)?,
            dynamodb: DynamoDbFlags::of(values)?,
            tls: TlsSettings::of(values)?,
            cors: cors(values)?,
            host_whitelist: host_whitelist(values),
            initial_advertise_peer_urls,
            initial_cluster,
            has_explicit_identity: values.is_given("initial-cluster"),
            members,
            discovery: Discovery::of(values)?,
            initial_cluster_state: ClusterState::from_flag(&values.text("initial-cluster-state")),
            initial_cluster_token: values.text("initial-cluster-token"),
            heartbeat_interval: Duration::from_millis(values.uint("heartbeat-interval")),
            election_timeout: Duration::from_millis(values.uint("election-timeout")),
            pre_vote: values.bool("pre-vote"),
            strict_reconfig_check: values.bool("strict-reconfig-check"),
            preferred_leaders: names(&values.text("quorate-preferred-leaders")),
            self_repair: values.bool("quorate-self-repair"),
            serves_diverged: values.bool("quorate-serve-diverged"),
            creates_watch_rule: values.bool("quorate-initial-watch-rule"),
            max_learners: usize::try_from(values.int("max-learners")).unwrap_or(0),
            force_new_cluster: values.bool("force-new-cluster"),
            skip_entry: SkipEntry::parse(&values.text("quorate-skip-entry"))?,
            // As in etcd, if 0 makes no sense for a flag, it selects the flag's default.
            snapshot_count: nonzero(values.uint("snapshot-count"), SNAPSHOT_COUNT_DEFAULT),
            snapshot_catchup_entries: snapshot_catchup_entries(values),
            max_request_bytes: size(values.uint("max-request-bytes")),
            max_txn_ops: size(values.uint("max-txn-ops")),
            max_concurrent_streams: u32::try_from(values.uint("max-concurrent-streams"))
                .expect("the flag has 32 bits"),
            quota_backend_bytes: quota_bytes(values.int("quota-backend-bytes")),
            corruption_checks: corruption_checks(values),
            auto_compaction: auto_compaction(values)?,
            auth: AuthFlags::of(values)?,
            grpc_keepalive_interval: values.duration("grpc-keepalive-interval"),
            grpc_keepalive_timeout: values.duration("grpc-keepalive-timeout"),
            warning_unary_request_duration: warning_unary_request_duration(values),
            warning_apply_duration: values.duration("warning-apply-duration"),
            watch_progress_notify_interval: watch_progress_notify_interval(values),
            compaction_pace: compaction_pace(values),
            extensive_metrics: values.text("metrics") == "extensive",
            features: features(values),
            reuse_port: values.bool("socket-reuse-port"),
            log: log_settings(values)?,
            value_cache_bytes: given_size(values, "quorate-value-cache-bytes"),
            wal_segment_bytes: values.uint("quorate-wal-segment-bytes"),
            client_memory_bytes: values.uint("quorate-client-memory-bytes"),
            command_time_limit: values.duration("quorate-command-time-limit"),
            worker_threads: Some(size(values.uint("quorate-serving-threads"))).filter(|n| *n > 0),
            shown_flags: values.shown(),
        })
    }
}

fn warning_unary_request_duration(values: &Values) -> Duration {
    nonzero(values.duration("warning-unary-request-duration"), WARNING_UNARY_REQUEST_DEFAULT)
}

fn watch_progress_notify_interval(values: &Values) -> Duration {
    nonzero(values.duration("watch-progress-notify-interval"), WATCH_PROGRESS_DEFAULT)
}

/// Parses `--cors`. As in etcd, `*` means any origin. `none` is an extension: etcd cannot express an empty list.
fn cors(values: &Values) -> Result<Option<Vec<Url>>, ConfigError> {
    match values.text("cors").as_str() {
        "*" => Ok(None),
        "none" => Ok(Some(Vec::new())),
        text => Url::parse_list(text).map(Some).map_err(ConfigError::Cors),
    }
}

/// As in etcd, `*` anywhere in the list means any host name.
fn host_whitelist(values: &Values) -> HostWhitelist {
    let names = names(&values.text("host-whitelist"));
    if names.is_empty() {
        HostWhitelist::ForPages
    } else if names.iter().any(|name| name == "*") {
        HostWhitelist::Any
    } else {
        HostWhitelist::Only(names)
    }
}

/// The initial members, by default only this one.
fn initial_cluster(
    values: &Values,
    name: &str,
    advertised: &[Url],
) -> Result<InitialCluster, ConfigError> {
    if values.is_given("initial-cluster") {
        let listed = values.text("initial-cluster");
        return InitialCluster::parse(&listed).map_err(ConfigError::InitialCluster);
    }
    // Always derive the cluster from the name and the advertised URLs. etcd makes an exception for the name `default`:
    // it uses `default=http://localhost:2380`, and then fails if the member advertises other URLs.
    let name = if name.is_empty() { DEFAULT_NAME } else { name };
    Ok(InitialCluster::single_member(name, advertised))
}

/// Checks values that etcd validates only after all flags are parsed.
fn check_values(values: &Values) -> Result<(), ConfigError> {
    let has_advertised_urls = values.is_from_file() || values.is_given("advertise-client-urls");
    if values.is_given("listen-client-urls") && !has_advertised_urls {
        return Err(ConfigError::NoAdvertisedClientUrls);
    }
    if values.text("discovery-fallback") == "proxy" {
        return Err(ConfigError::DiscoveryFallbackToProxy);
    }
    let mode = values.text("auto-compaction-mode");
    match mode.as_str() {
        "periodic" | "revision" => {}
        "" => return Err(ConfigError::NoCompactionMode),
        _ => return Err(ConfigError::CompactionMode(mode)),
    }
    if values.bool("enable-distributed-tracing") {
        match values.int("distributed-tracing-sampling-rate") {
            ..0 => return Err(ConfigError::SamplingRate("positive")),
            1_000_001.. => return Err(ConfigError::SamplingRate("less than 1000000")),
            _ => {}
        }
    }
    if values.gate("LeaseCheckpointPersist") && !values.gate("LeaseCheckpoint") {
        return Err(ConfigError::PersistWithoutCheckpoint);
    }
    if values.duration("compact-hash-check-time").is_zero() {
        return Err(ConfigError::ZeroHashCheck);
    }
    let logger = values.text("logger");
    if logger == "capnslog" {
        return Err(ConfigError::RemovedLogger);
    }
    if logger != "zap" {
        return Err(ConfigError::Logger(logger));
    }
    Ok(())
}

/// The maximum size of the storage. 0 means the default, and a negative number means no limit.
fn quota_bytes(flag: i64) -> Option<u64> {
    if flag == 0 { Some(QUOTA_BYTES_DEFAULT) } else { u64::try_from(flag).ok() }
}

fn snapshot_catchup_entries(values: &Values) -> u64 {
    nonzero(values.uint("snapshot-catchup-entries"), SNAPSHOT_CATCHUP_ENTRIES_DEFAULT)
}

fn nonzero<T: Default + PartialEq>(value: T, default: T) -> T {
    if value == T::default() { default } else { value }
}

fn size(value: u64) -> usize {
    usize::try_from(value).unwrap_or(usize::MAX)
}

/// The value of a flag for a size; `None` if the flag is not given.
fn given_size(values: &Values, flag: &str) -> Option<usize> {
    values.is_given(flag).then(|| size(values.uint(flag)))
}

/// The value of a flag for a directory; `None` if it is empty.
fn directory(values: &Values, flag: &str) -> Option<PathBuf> {
    Some(values.text(flag)).filter(|text| !text.is_empty()).map(PathBuf::from)
}

#[cfg(test)]
mod tests;
