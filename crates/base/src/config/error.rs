//! Configuration errors, and how the process exits.

use std::io;
use std::path::Path;

use thiserror::Error;

use super::help;
use super::syntax::yaml::YamlError;
use super::url::{Url, UrlError};
use crate::release;

/// An invalid configuration. If etcd has the same error, the text is etcd's.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[expect(missing_docs, reason = "each variant's text is its documentation")]
pub enum ConfigError {
    #[error("{0:?} is not a valid flag")]
    NotAFlag(String),
    #[error("invalid value {text:?} for {key}: {reason}")]
    EnvValue { key: String, text: String, reason: String },
    #[error("invalid --quorate-members: {0}")]
    Members(String),
    #[error("unrecognized environment variable {0}; did you mean ETCD_QUORATE_TLS_DIR?")]
    MisspelledTlsDir(String),
    #[error("the value of {0} is not UTF-8")]
    EnvEncoding(String),
    // etcd's text has one closing parenthesis too many. It is kept, because tools may search for the text.
    #[error(
        "conflicting environment variable is shadowed by corresponding command-line flag (either \
         unset environment variable or disable flag)): {0}"
    )]
    ShadowedEnv(String),
    #[error(
        "--quorate-skip-entry must be INDEX or INDEX:COMMAND,COMMAND,... as in the log, not {0:?}"
    )]
    SkipEntry(String),
    #[error("--{name} cannot be used: {reason}")]
    Unsupported { name: &'static str, reason: &'static str },
    #[error(
        "TLS key/cert (--cert-file, --key-file) must be provided for client url {0} with HTTPS scheme"
    )]
    NoCertificate(Url),
    #[error("cannot listen on TLS for {0}: KeyFile and CertFile are not presented")]
    NoPeerCertificate(String),
    #[error(
        "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url"
    )]
    NoMetricsCertificate,
    #[error(
        "--{flag} would be ignored, because --{listen} has no https:// URL: {urls}. Set a certificate and use https://, \
         also in the advertised URLs. To serve without TLS, remove the flag, or --quorate-tls-dir if that sets it"
    )]
    IgnoredCertificate { flag: String, listen: &'static str, urls: String },
    #[error(transparent)]
    OpenPeerPort(#[from] OpenPeerPort),
    #[error("KeyFile and CertFile must both be present[key: {key}, cert: {certificate}]")]
    IncompleteKeyPair { certificate: String, key: String },
    #[error(
        "ClientKeyFile and ClientCertFile must both be present or both absent: key: {key}, cert: \
         {certificate}]"
    )]
    IncompleteClientKeyPair { certificate: String, key: String },
    #[error(
        "AllowedCNs and AllowedHostnames are mutually exclusive (cns={names}, hostnames={hosts})"
    )]
    AllowedCnsAndHostnames { names: String, hosts: String },
    #[error("unexpected TLS version {0:?} (must be one of: TLS1.2, TLS1.3)")]
    TlsVersion(String),
    #[error("min version ({min}) is greater than max version ({max})")]
    TlsVersions { min: String, max: String },
    #[error("cipher suites cannot be configured when only TLS1.3 is enabled")]
    CipherSuitesOfTls13,
    #[error("unexpected TLS cipher suite {0:?}")]
    CipherSuite(String),
    #[error(
        "none of the suites in --cipher-suites {0} is considered secure; add TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256, or \
         remove the flag"
    )]
    NoCipherSuite(String),
    #[error("selfSignedCertValidity is invalid,it should be greater than 0")]
    SelfSignedValidity,
    #[error(
        "members cannot communicate over Unix sockets; use an http:// URL instead of {url} in --{name}"
    )]
    UnixUrl { name: &'static str, url: Url },
    #[error("{action} {path}: {reason}")]
    File { action: &'static str, path: String, reason: String },
    #[error("error converting YAML to JSON: {0}")]
    Yaml(YamlError),
    #[error(
        "error unmarshaling JSON: while decoding JSON: json: cannot unmarshal {found} into Go {place} \
         of type {wanted}"
    )]
    FileType { found: String, place: String, wanted: &'static str },
    #[error("invalid peer-transport-security")]
    NoPeerSecurity,
    #[error("unexpected error setting up {name}: {reason}")]
    FileUrls { name: &'static str, reason: String },
    #[error("{0}")]
    FileGates(String),
    #[error("invalid value {text:?} for {name} in the configuration file: {reason}")]
    FileValue { name: &'static str, text: String, reason: String },
    #[error(
        "multiple discovery or bootstrap flags are set. Choose one of \"initial-cluster\", \
         \"discovery-endpoints\" or \"discovery-srv\""
    )]
    ConflictingDiscovery,
    #[error("both --discovery-token and --discovery-endpoints must be set")]
    IncompleteDiscovery,
    #[error("--discovery-endpoints must not contain empty endpoints")]
    EmptyEndpoint,
    #[error("error setting up initial cluster: {0}")]
    Discovery(String),
    #[error("failed to join discovery cluster ({0})")]
    DiscoveryCluster(String),
    #[error("error setting up initial cluster: cannot find local etcd member {0:?} in SRV records")]
    NotDiscovered(String),
    #[error("unexpected clusterState {0:?}")]
    ClusterState(String),
    #[error("expected IP in URL for binding ({0})")]
    NotBindable(Url),
    #[error(
        "cannot bind both --listen-client-urls and --listen-client-http-urls on the same url {0}"
    )]
    UrlConflict(Url),
    #[error("--{name} {urls:?} must be \"host:port\" (unexpected empty host ({url}))")]
    EmptyHost { name: &'static str, urls: String, url: Url },
    #[error("--{name} must be >0 (set to 0ms)")]
    ZeroMilliseconds { name: &'static str },
    #[error(
        "--election-timeout[{election}ms] should be at least as 5 times as \
         --heartbeat-interval[{heartbeat}ms]"
    )]
    ElectionTooShort { election: u64, heartbeat: u64 },
    #[error("--election-timeout[{0}ms] is too long, and should be set less than 50000ms")]
    ElectionTooLong(u64),
    #[error("--compact-hash-check-time must be >0 (set to 0s)")]
    ZeroHashCheck,
    #[error(
        "enabling feature gate LeaseCheckpointPersist requires enabling feature gate LeaseCheckpoint"
    )]
    PersistWithoutCheckpoint,
    #[error("v2 proxy is deprecated, and --discovery-fallback can't be configured as \"proxy\"")]
    DiscoveryFallbackToProxy,
    #[error("distributed tracing configurition is not valid: (tracing sampling rate must be {0})")]
    SamplingRate(&'static str),
    #[error("--advertise-client-urls is required when --listen-client-urls is set explicitly")]
    NoAdvertisedClientUrls,
    #[error("error parsing CompactionRetention: time: invalid duration {0:?}")]
    CompactionRetention(String),
    /// `--auto-compaction-mode` is empty.
    #[error("undefined auto-compaction-mode")]
    NoCompactionMode,
    /// etcd prints only the part in parentheses.
    #[error("--auth-token cannot be used: {problem} (auth: invalid auth options)")]
    AuthToken { problem: String },
    /// An unknown `--auto-compaction-mode`.
    #[error("unknown auto-compaction-mode {0:?}")]
    CompactionMode(String),
    #[error("--logger=capnslog is removed in v3.5")]
    RemovedLogger,
    #[error("unknown logger option {0:?}")]
    Logger(String),
    #[error("unknown log format: {0}, supported values json, console")]
    LogFormat(String),
    #[error("--log-outputs requires a single file path when --log-rotate-config-json is defined")]
    RotationWithoutFile,
    #[error("improperly formatted log rotation config: {0}")]
    RotationSyntax(String),
    #[error(
        "invalid log rotation config: json: cannot unmarshal {found} into Go {place} of type {wanted}"
    )]
    RotationType { found: String, place: String, wanted: &'static str },
    #[error("multi logoutput for \"default\" is not supported yet")]
    LogOutputDefaultAmongOthers,
    #[error("open sink \"\": no such file or directory")]
    LogOutputEmpty,
    #[error("--{name} must be between {min} and {max} (set to {found})")]
    OutOfBounds { name: &'static str, min: u64, max: u64, found: u64 },
    #[error("--quorate-command-time-limit must be between 100ms and 30s (set to {0:?})")]
    CommandTimeLimit(std::time::Duration),
    #[error(
        "--quorate-redis-urls and the other Redis addresses must be URLs such as \
         redis://127.0.0.1:6379 or rediss://…, not {0:?}; --quorate-redis-urls also takes unix:///PATH"
    )]
    RedisUrls(String),
    #[error("--quorate-redis-socket-mode must be octal permissions such as 770, not {0:?}")]
    RedisSocketMode(String),
    #[error(
        "--quorate-redis-cluster-mode and --quorate-redis-sentinel-urls need a TCP port in \
         --quorate-redis-urls, to which they send clients"
    )]
    RedisPortMissing,
    #[error(
        "--quorate-zookeeper-urls must be URLs such as zookeeper://127.0.0.1:2181, or zookeepers://… for TLS, \
         not {0:?}"
    )]
    ZooKeeperUrls(String),
    #[error(
        "--quorate-zookeeper-advertise-url takes one address that clients can connect to, such as \
         zookeeper://10.0.0.1:2181, not {0:?}"
    )]
    ZooKeeperAdvertisedUrl(String),
    #[error("--quorate-zookeeper-config: {place}: {name} cannot be taken over: {reason}")]
    ZooCfg { place: String, name: String, reason: &'static str },
    #[error(
        "--quorate-zookeeper-settings does not accept {0:?}; it has the form name=value,… with the names tickTime, \
         minSessionTimeout, maxSessionTimeout, maxClientCnxns, jute.maxbuffer, skipACL, enforceQuota, \
         extendedTypesEnabled, DigestAuthenticationProvider.superDigest, java.security.auth.login.config, \
         sessionRequireClientSASLAuth, enforce.auth.enabled, enforce.auth.schemes, znode.container.checkIntervalMs, \
         admin.enableServer, admin.serverAddress, admin.serverPort and admin.commandURL"
    )]
    ZooKeeperSettings(String),
    #[error("--quorate-dynamodb-urls must be URLs such as http://127.0.0.1:8000, not {0:?}")]
    DynamoDbUrls(String),
    #[error("--cors must be '*', 'none' or URLs: {0}")]
    Cors(UrlError),
    #[error("error setting up initial cluster: {0}")]
    InitialCluster(UrlError),
    #[error("couldn't find local name {0:?} in the initial cluster configuration")]
    NameNotInCluster(String),
    #[error("initial cluster {0} has duplicate url")]
    DuplicateUrl(String),
    #[error(
        "--initial-cluster has {unadvertised} but missing from \
         --initial-advertise-peer-urls={advertised} ({reason})"
    )]
    MissingFromAdvertised { unadvertised: String, advertised: String, reason: String },
    #[error(
        "--initial-advertise-peer-urls has {unlisted} but missing from --initial-cluster={cluster}"
    )]
    MissingFromCluster { unlisted: String, cluster: String },
    #[error("failed to resolve {advertised} to match --initial-cluster={cluster} ({reason})")]
    AdvertisedMismatch { advertised: String, cluster: String, reason: String },
}

impl ConfigError {
    /// A configuration file that cannot be read, with Go's error text.
    pub(super) fn unreadable(path: &Path, error: &io::Error) -> Self {
        let action = if error.kind() == io::ErrorKind::IsADirectory { "read" } else { "open" };
        let reason = release::error_text(error);
        ConfigError::File { action, path: path.display().to_string(), reason }
    }
}

/// A peer port that admits every host, although the member appears to be protected.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error(
    "{reason}, but the peer port {url} checks no certificates, so every host that reaches it could read and change all \
     data. Give it an https:// URL and certificates, with --quorate-tls-dir or with --peer-cert-file, --peer-key-file \
     and --peer-trusted-ca-file. If only members can reach it, set --quorate-trusted-network \
     (ETCD_QUORATE_TRUSTED_NETWORK=true)"
)]
pub struct OpenPeerPort {
    /// The listen URL.
    pub url: Url,
    /// Why the port has to be protected.
    pub reason: &'static str,
}

/// How the process exits: prints both texts, then exits with the code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConfigExit {
    /// As in etcd: 0 after `--help` and `--version`, 1 for an invalid configuration, 2 for flags that cannot be parsed.
    pub code: u8,
    /// Written to standard output.
    pub stdout: String,
    /// Written to standard error.
    pub stderr: String,
}

impl ConfigExit {
    /// A flag that cannot be parsed. Prints the reason and the usage.
    pub(super) fn usage(message: &str) -> Self {
        let stderr = format!("{message}\n{}", help::USAGE);
        Self { code: 2, stdout: String::new(), stderr }
    }

    /// The requested output of `--help` or `--version`.
    pub(super) fn printed(stdout: String) -> Self {
        Self { code: 0, stdout, stderr: String::new() }
    }
}

impl From<ConfigError> for ConfigExit {
    fn from(error: ConfigError) -> Self {
        let stderr = format!("quorate: failed to verify flags: {error}\n");
        Self { code: 1, stdout: String::new(), stderr }
    }
}
