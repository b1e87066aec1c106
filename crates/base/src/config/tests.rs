//! Compares the handling of arguments and environment variables with etcd 3.7.1, from which the expected texts are
//! taken.

use std::net::{IpAddr, SocketAddr};

use super::feature_gates::GATES;
use super::url::joined;
use super::*;
use crate::identity::MemberId;
use crate::logging::{LogFormat, LogOutput};

const NONE: [(&str, &str); 0] = [];

fn no_file(_: &Path) -> io::Result<String> {
    Err(io::ErrorKind::NotFound.into())
}

fn parse(line: &str) -> Result<Parsed, ConfigExit> {
    Config::from_env(line.split_whitespace(), NONE, no_file)
}

fn parse_env(line: &str, env: &[(&str, &str)]) -> Result<Parsed, ConfigExit> {
    Config::from_env(line.split_whitespace(), env.iter().copied(), no_file)
}

fn config(line: &str) -> Config {
    parse(line).unwrap().config
}

/// The first line of standard error without Quorate's prefix, and the exit code.
fn refusal(result: Result<Parsed, ConfigExit>) -> (u8, String) {
    let exit = result.unwrap_err();
    assert_eq!(exit.stdout, "");
    let line = exit.stderr.lines().next().unwrap_or_default();
    let line = line.strip_prefix("quorate: failed to verify flags: ").unwrap_or(line);
    (exit.code, line.to_owned())
}

#[test]
fn defaults_are_those_of_etcd() {
    let Parsed { config, warnings, .. } = parse("").unwrap();
    assert_eq!(warnings, [""; 0]);
    assert_eq!(config.name, "default");
    assert_eq!(config.data_dir, PathBuf::from("default.etcd"));
    assert_eq!(joined(&config.listen_client_urls), "http://localhost:2379");
    assert_eq!(joined(&config.advertise_client_urls), "http://localhost:2379");
    assert_eq!(joined(&config.listen_peer_urls), "http://localhost:2380");
    assert_eq!(config.initial_cluster.to_string(), "default=http://localhost:2380");
    assert_eq!(config.initial_cluster_state, ClusterState::New);
    assert_eq!(config.heartbeat_interval, Duration::from_millis(100));
    assert_eq!(config.election_timeout, Duration::from_millis(1000));
    assert_eq!(config.quota_backend_bytes, Some(QUOTA_BYTES_DEFAULT));
    assert_eq!(config.max_request_bytes, crate::limits::REQUEST_BYTES_MAX_DEFAULT);
    assert_eq!(config.max_txn_ops, crate::limits::TXN_OPS_MAX_DEFAULT);
    assert_eq!(config.snapshot_count, SNAPSHOT_COUNT_DEFAULT);
    assert_eq!(config.snapshot_catchup_entries, SNAPSHOT_CATCHUP_ENTRIES_DEFAULT);
    assert_eq!(config.warning_unary_request_duration, WARNING_UNARY_REQUEST_DEFAULT);
    assert_eq!(config.warning_apply_duration, Duration::from_millis(100));
    assert_eq!(config.max_concurrent_streams, u32::MAX);
    assert!(config.pre_vote && config.strict_reconfig_check);
    assert_eq!(config.log, LogSettings::default());
    assert_eq!(config.worker_threads, None);
    assert_eq!(config.check_bootstrap(&names), Ok(()));
    // etcd 3.7.1 logs these ids with the same flags.
    let members = config.initial_cluster.members(&config.initial_cluster_token);
    assert_eq!(members[0].id, MemberId(0x8e9e05c52164694d));
    assert_eq!(config.initial_cluster_id(), ClusterId(0xcdf818194e3a8c32));
}

#[test]
fn go_flag_syntax_is_supported() {
    assert_eq!(config("-name a --data-dir=d").name, "a");
    assert_eq!(config("--name a --name=b").name, "b", "the last duplicate wins");
    assert!(!config("--pre-vote=f").pre_vote);
    assert!(config("--pre-vote=false --pre-vote").pre_vote);
    assert_eq!(config("--name=x --").name, "x");
    assert_eq!(config("--name --weird").name, "--weird", "a value may start with a dash");
    for (line, code, message) in [
        ("--nosuch=1", 2, "flag provided but not defined: -nosuch"),
        ("--name", 2, "flag needs an argument: -name"),
        ("---x", 2, "bad flag syntax: ---x"),
        ("--=x", 2, "bad flag syntax: --=x"),
        ("-", 1, "\"-\" is not a valid flag"),
        ("-- foo", 1, "\"foo\" is not a valid flag"),
        ("--pre-vote false", 1, "\"false\" is not a valid flag"),
        ("--pre-vote=maybe", 2, "invalid boolean value \"maybe\" for -pre-vote: parse error"),
        (
            "--heartbeat-interval=-5",
            2,
            "invalid value \"-5\" for flag -heartbeat-interval: parse error",
        ),
        (
            "--heartbeat-interval=99999999999999999999",
            2,
            "invalid value \"99999999999999999999\" for flag -heartbeat-interval: value out of range",
        ),
        (
            "--initial-cluster-state=bogus",
            2,
            "invalid value \"bogus\" for flag -initial-cluster-state: invalid value",
        ),
        (
            "--v2-deprecation=not-yet",
            2,
            "invalid value \"not-yet\" for flag -v2-deprecation: invalid value \"not-yet\"",
        ),
        (
            "--listen-client-urls=http://127.0.0.1",
            2,
            "invalid value \"http://127.0.0.1\" for flag -listen-client-urls: URL address does not \
             have the form \"host:port\": http://127.0.0.1",
        ),
        (
            "--feature-gates=Nope=true",
            2,
            "invalid value \"Nope=true\" for flag -feature-gates: unrecognized feature gate: Nope",
        ),
        (
            "--log-level=loud",
            2,
            "invalid value \"loud\" for flag -log-level: unrecognized level: \"loud\"",
        ),
    ] {
        assert_eq!(refusal(parse(line)), (code, message.to_owned()), "{line}");
    }
    assert!(parse("--nosuch").unwrap_err().stderr.contains("Usage:"));
}

#[test]
fn help_and_version_exit_with_code_0() {
    for line in ["-h", "--help", "-help", "--name x -h --nosuch"] {
        let exit = parse(line).unwrap_err();
        assert_eq!((exit.code, exit.stderr.as_str()), (0, ""));
        assert!(exit.stdout.contains("\n  --name 'default'\n"), "{}", exit.stdout);
        assert!(exit.stdout.contains("--enable-grpc-gateway 'true'\n"), "{}", exit.stdout);
        assert!(exit.stdout.contains("--quorate-value-cache-bytes\n"), "{}", exit.stdout);
    }
    let exit = parse("--version=true --name=x").unwrap_err();
    assert_eq!(exit.code, 0);
    let lines: Vec<&str> = exit.stdout.lines().collect();
    assert_eq!(lines[0], "etcd Version: 3.7.1");
    assert!(lines[1].starts_with("Git SHA: "));
    assert!(lines[2].starts_with("Go Version: "));
    assert!(lines[3].starts_with("Go OS/Arch: linux/"));
    assert!(lines[4].starts_with("Quorate Version: "));
    assert_eq!(refusal(parse("--version --nosuch")).0, 2);
}

#[test]
fn invalid_settings_have_etcds_errors() {
    for (line, message) in [
        ("--heartbeat-interval=0", "--heartbeat-interval must be >0 (set to 0ms)"),
        ("--election-timeout=0", "--election-timeout must be >0 (set to 0ms)"),
        (
            "--election-timeout=400",
            "--election-timeout[400ms] should be at least as 5 times as \
             --heartbeat-interval[100ms]",
        ),
        (
            "--election-timeout=60000",
            "--election-timeout[60000ms] is too long, and should be set less than 50000ms",
        ),
        (
            "--listen-client-urls=http://127.0.0.1:12379",
            "--advertise-client-urls is required when --listen-client-urls is set explicitly",
        ),
        (
            "--listen-peer-urls=http://example.com:2380",
            "expected IP in URL for binding (http://example.com:2380)",
        ),
        (
            "--initial-advertise-peer-urls=http://:2380",
            "--initial-advertise-peer-urls \"http://:2380\" must be \"host:port\" (unexpected \
             empty host (http://:2380))",
        ),
        (
            "--initial-cluster=garbage",
            "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: ",
        ),
        ("--auto-compaction-mode=foo", "unknown auto-compaction-mode \"foo\""),
        ("--log-format=xml", "unknown log format: xml, supported values json, console"),
        ("--logger=foo", "unknown logger option \"foo\""),
        ("--log-outputs=stdout,default", "multi logoutput for \"default\" is not supported yet"),
        ("--log-outputs=", "open sink \"\": no such file or directory"),
    ] {
        assert_eq!(refusal(parse(line)), (1, message.to_owned()), "{line}");
    }
}

/// Resolves the host names of these tests.
fn names(url: &Url) -> Result<Vec<SocketAddr>, String> {
    let addresses = match url.host() {
        "one.example" => vec!["::1".parse().unwrap(), "127.0.0.1".parse().unwrap()],
        host => vec![host.parse::<IpAddr>().map_err(|_| "no such host".to_owned())?],
    };
    Ok(addresses.into_iter().map(|address| SocketAddr::new(address, url.port())).collect())
}

#[test]
fn initial_cluster_is_checked_at_bootstrap_only() {
    let bootstrap = |line: &str| config(line).check_bootstrap(&names).map_err(|e| e.to_string());
    let me = "--name=n1 --initial-advertise-peer-urls=http://127.0.0.1:1";
    // Regression: a member with an empty name did start, but `etcdctl member list` showed it as not started.
    assert_eq!(bootstrap("--name="), missing_name(""));
    let unusable =
        "error setting up initial cluster: URL scheme must be http, https, unix, or unixs: ";
    assert_eq!(bootstrap("--name=a,b"), Err(unusable.to_owned()));
    assert_eq!(bootstrap("--name=n1 --initial-cluster="), missing_name("n1"));
    assert_eq!(bootstrap("--name=n1 --initial-cluster=n2=http://h:1"), missing_name("n1"));
    for (cluster, refusal) in [
        ("n1=http://127.0.0.1:1,n2=http://127.0.0.1:2", None),
        (
            "n1=http://127.0.0.1:2",
            Some(
                "--initial-cluster has n1=http://127.0.0.1:2 but missing from \
                 --initial-advertise-peer-urls=http://127.0.0.1:1 (resolved urls: \
                 \"http://127.0.0.1:1\" != \"http://127.0.0.1:2\")",
            ),
        ),
        (
            "n1=http://127.0.0.1:1,n1=http://127.0.0.1:2",
            Some(
                "--initial-cluster has n1=http://127.0.0.1:2 but missing from \
                 --initial-advertise-peer-urls=http://127.0.0.1:1 (len([\"http://127.0.0.1:1\"]) != \
                 len([\"http://127.0.0.1:1\" \"http://127.0.0.1:2\"]))",
            ),
        ),
        ("n1=http://one.example:1", None),
        (
            "n1=http://localhost:1",
            Some(
                "--initial-cluster has n1=http://localhost:1 but missing from \
                 --initial-advertise-peer-urls=http://127.0.0.1:1 (resolved urls: \
                 \"http://127.0.0.1:1\" != \"http://localhost:1\")",
            ),
        ),
        (
            "n1=http://127.0.0.1:1,n2=http://127.0.0.1:1",
            Some("initial cluster n1=http://127.0.0.1:1,n2=http://127.0.0.1:1 has duplicate url"),
        ),
    ] {
        let expected = refusal.map_or(Ok(()), |text| Err(text.to_owned()));
        assert_eq!(bootstrap(&format!("{me} --initial-cluster={cluster}")), expected);
    }
    let two = format!("{me},http://127.0.0.1:2 --initial-cluster=n1=http://127.0.0.1:1");
    let text = "--initial-advertise-peer-urls has http://127.0.0.1:2 but missing from \
                --initial-cluster=n1=http://127.0.0.1:1,n1=http://127.0.0.1:2";
    assert_eq!(bootstrap(&two), Err(text.to_owned()));
    // Regression: the check passed if both advertised URLs resolved to one address, although `--initial-cluster` had
    // two different addresses for the member.
    let same = format!(
        "{me},http://one.example:1 --initial-cluster=n1=http://127.0.0.1:1,n1=http://127.0.0.1:2"
    );
    assert!(bootstrap(&same).unwrap_err().contains("has n1=http://127.0.0.1:2 but missing from"));
    let joins = "--name=n1 --initial-cluster-state=existing --initial-cluster=n1=http://h:2";
    assert_eq!(bootstrap(joins), Ok(()), "the existing cluster compares the URLs");
}

fn missing_name(name: &str) -> Result<(), String> {
    Err(format!("couldn't find local name {name:?} in the initial cluster configuration"))
}

#[test]
fn initial_cluster_defaults_to_this_member() {
    let one = config("--name=a --initial-advertise-peer-urls=http://10.0.0.1:2380");
    assert_eq!(one.initial_cluster.to_string(), "a=http://10.0.0.1:2380");
    assert_eq!(one.data_dir, PathBuf::from("a.etcd"));
    let three = config(
        "--name=n1 --initial-advertise-peer-urls=http://10.0.0.1:2380 --initial-cluster=\
         n3=http://10.0.0.3:2380,n1=http://10.0.0.1:2380,n2=http://10.0.0.2:2380",
    );
    assert_eq!(three.check_bootstrap(&names), Ok(()));
    assert_eq!(three.initial_cluster_id(), ClusterId(0xcd11e86392339c47));
    assert_eq!(three.initial_cluster.members("etcd-cluster")[1].id, MemberId(0xee274cacce804b21));
}

#[test]
fn environment_sets_remaining_flags() {
    let parsed = parse_env(
        "--name=n",
        &[
            ("ETCD_ELECTION_TIMEOUT", "2000"),
            ("ETCD_DATA_DIR", ""),
            ("ETCD_ROOT_PASSWORD", "secret"),
            ("ETCD_VERSION", "true"),
            ("ETCDCTL_API", "3"),
            ("PATH", "/bin"),
            ("ETCD_QUORATE_SERVING_THREADS", "3"),
        ],
    )
    .unwrap();
    assert_eq!(parsed.config.election_timeout, Duration::from_secs(2));
    assert_eq!(parsed.config.data_dir, PathBuf::from("n.etcd"));
    assert_eq!(parsed.config.worker_threads, Some(3));
    let expected = [
        "unrecognized environment variable ETCD_ROOT_PASSWORD",
        "cannot set special environment variable ETCD_VERSION",
    ];
    assert_eq!(parsed.warnings, expected, "and values are never logged");
}

/// Regression: the variable was ignored, so the member began a new cluster in another data directory.
#[test]
fn variable_that_is_not_utf8_is_refused() {
    use std::os::unix::ffi::OsStringExt;
    let parse = |name: &str| {
        let value = OsString::from_vec(vec![b'd', 0xff]);
        Config::from_env([""; 0], [(OsString::from(name), value)], no_file)
    };
    let expected = (1, "the value of ETCD_DATA_DIR is not UTF-8".to_owned());
    assert_eq!(refusal(parse("ETCD_DATA_DIR")), expected);
    let warnings = parse("ETCD_ROOT_PASSWORD").unwrap().warnings;
    assert_eq!(warnings, ["unrecognized environment variable ETCD_ROOT_PASSWORD"]);
}

#[test]
fn flag_and_variable_conflict() {
    for value in ["x", ""] {
        let (code, text) = refusal(parse_env("--name=y", &[("ETCD_NAME", value)]));
        assert_eq!(code, 1);
        assert!(text.contains("variable is shadowed by corresponding command-line flag"), "{text}");
        assert!(text.ends_with("ETCD_NAME"), "{text}");
    }
    let bad = refusal(parse_env("", &[("ETCD_PRE_VOTE", "abc")]));
    assert_eq!(bad, (1, "invalid value \"abc\" for ETCD_PRE_VOTE: parse error".to_owned()));
}

#[test]
fn incomplete_tls_settings_have_etcds_errors() {
    let clients =
        "--listen-client-urls=https://127.0.0.1:1 --advertise-client-urls=https://127.0.0.1:1";
    for (line, text) in [
        (
            clients,
            "TLS key/cert (--cert-file, --key-file) must be provided for client url \
             https://127.0.0.1:1 with HTTPS scheme",
        ),
        // Regression: the port was served without TLS.
        (
            "--listen-client-http-urls=https://127.0.0.1:1",
            "TLS key/cert (--cert-file, --key-file) must be provided for client url \
             https://127.0.0.1:1 with HTTPS scheme",
        ),
        (
            "--listen-peer-urls=https://127.0.0.1:1",
            "cannot listen on TLS for 127.0.0.1:1: KeyFile and CertFile are not presented",
        ),
        (
            "--listen-metrics-urls=https://127.0.0.1:1",
            "client TLS key/cert (--cert-file, --key-file) must be provided for metrics secure url",
        ),
        ("--peer-cert-file=x", "KeyFile and CertFile must both be present[key: , cert: x]"),
        (
            "--tls-min-version=TLS1.1",
            "unexpected TLS version \"TLS1.1\" (must be one of: TLS1.2, TLS1.3)",
        ),
        (
            "--tls-min-version=TLS1.3 --tls-max-version=TLS1.2",
            "min version (TLS1.3) is greater than max version (TLS1.2)",
        ),
        (
            "--tls-min-version=TLS1.3 --cipher-suites=TLS_X",
            "cipher suites cannot be configured when only TLS1.3 is enabled",
        ),
        ("--cipher-suites=TLS_X", "unexpected TLS cipher suite \"TLS_X\""),
        (
            "--auto-tls --self-signed-cert-validity=0",
            "selfSignedCertValidity is invalid,it should be greater than 0",
        ),
        (
            "--peer-cert-allowed-cn=a,b --peer-cert-allowed-hostname=c",
            "AllowedCNs and AllowedHostnames are mutually exclusive (cns=[\"a\" \"b\"], \
             hostnames=[\"c\"])",
        ),
    ] {
        assert_eq!(refusal(parse(line)), (1, text.to_owned()), "{line}");
    }
    // Start scripts set these to their defaults, which must not cause errors.
    let parsed = parse_env("--cert-file= --peer-auto-tls=false", &[("ETCD_AUTO_TLS", "false")]);
    assert_eq!(parsed.unwrap().warnings, [""; 0]);
}

#[test]
fn insecure_cipher_suites_are_ignored() {
    let old = "TLS_RSA_WITH_AES_128_GCM_SHA256";
    let (code, text) = refusal(parse(&format!("--cipher-suites={old}")));
    assert!(code == 1 && text.contains("is considered secure"), "{text}");
    let mixed = format!("--cipher-suites={old},TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305");
    let Parsed { config, warnings, .. } = parse(&mixed).unwrap();
    assert_eq!(config.tls.cipher_suites, ["TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"]);
    assert!(warnings[0].contains(old), "{warnings:?}");
}

#[test]
fn unsafe_settings_are_errors() {
    for (line, reason) in [
        ("--discovery-endpoints=http://h:1", "both --discovery-token and --discovery-endpoints"),
        ("--discovery-endpoints=a:1,,b:1 --discovery-token=t", "must not contain empty endpoints"),
        ("--discovery=http://h:1", "etcd 3.6 removed discovery with the v2 API"),
        (
            "--discovery-srv=example.com --initial-cluster=default=http://localhost:2380",
            "multiple discovery or bootstrap flags are set",
        ),
        ("--listen-peer-urls=unix://s", "members cannot communicate over Unix sockets"),
        ("--quorate-command-time-limit=99ms", "must be between 100ms and 30s"),
        ("--quorate-wal-segment-bytes=5", "must be between 1048576 and"),
    ] {
        let (code, text) = refusal(parse(line));
        assert_eq!(code, 1, "{line}");
        assert!(text.contains(reason), "{line}: {text}");
    }
    let (code, text) = refusal(parse("gateway start"));
    assert_eq!((code, text.as_str()), (2, "the subcommand gateway is not supported"));
}

#[test]
fn flags_without_effect_cause_warnings() {
    let parsed = parse(
        "--unsafe-no-fsync --max-wals=3 --snapshot \
         --feature-gates=InitialCorruptCheck=true,PriorityRequest=1 --enable-v2=false --proxy=off",
    )
    .unwrap();
    assert!(parsed.config.corruption_checks.at_start);
    assert_eq!(
        parsed.warnings,
        [
            "--enable-v2 has no effect: etcd 3.6 removed the v2 API",
            "--max-wals has no effect: the log is purged automatically up to the last checkpoint",
            "--proxy has no effect: etcd 3.6 removed the v2 proxy",
            "--unsafe-no-fsync has no effect: Quorate always syncs its log",
            "the feature gate PriorityRequest has no effect: revocations always overtake queued writes",
        ]
    );
}

#[test]
fn renamed_flags_are_accepted() {
    let parsed = parse("--experimental-snapshot-catchup-entries=7").unwrap();
    assert_eq!(parsed.config.snapshot_catchup_entries, 7);
    assert_eq!(parsed.warnings.len(), 1);
    let both = "--experimental-snapshot-catchup-entries=7 --snapshot-catchup-entries=9 --quota-backend-bytes=-1";
    let parsed = parse(both).unwrap();
    assert_eq!(parsed.config.snapshot_catchup_entries, 9);
    assert_eq!(parsed.config.quota_backend_bytes, None);
}

fn parse_file(text: &str) -> Result<Parsed, ConfigExit> {
    let args = ["--name=ignored", "--config-file=/etc/etcd.yaml"];
    Config::from_env(args, [("ETCD_PRE_VOTE", "nonsense")], |path| {
        assert_eq!(path, Path::new("/etc/etcd.yaml"));
        Ok(text.to_owned())
    })
}

/// etcd's sample file with some other values.
#[test]
fn configuration_file_replaces_flags() {
    let text = "
name: 'n1'
data-dir:
snapshot-count: 5000
grpc-keepalive-interval: 3000000000
listen-client-urls: http://127.0.0.1:1,http://127.0.0.1:2
initial-advertise-peer-urls: http://127.0.0.1:3
initial-cluster:
discovery-fallback: 'proxy'
proxy: 'off'
proxy-failure-wait: 5000
client-transport-security:
  cert-file:
  client-cert-auth: false
  auto-tls: false
peer-transport-security: {cert-file: }
log-level: debug
log-outputs: [stdout, /tmp/x]
auto-compaction-mode: periodic
auto-compaction-retention: \"1\"
socket-options: {reuse-port: true}
quorate-serving-threads: 3
";
    let parsed = parse_file(text).unwrap();
    let config = parsed.config;
    assert_eq!(parsed.file, Some(PathBuf::from("/etc/etcd.yaml")));
    assert_eq!((config.name.as_str(), config.snapshot_count), ("n1", 5000));
    assert_eq!(config.data_dir, PathBuf::from("n1.etcd"));
    assert_eq!(config.grpc_keepalive_interval, Duration::from_secs(3));
    assert_eq!(joined(&config.listen_client_urls), "http://127.0.0.1:1,http://127.0.0.1:2");
    assert_eq!(config.initial_cluster.to_string(), "n1=http://127.0.0.1:3");
    assert_eq!(config.auto_compaction, AutoCompaction::Periodic(Duration::from_secs(3600)));
    assert_eq!(config.log.outputs, [LogOutput::File("/tmp/x".into()), LogOutput::Stdout]);
    assert!(config.reuse_port && config.pre_vote);
    assert_eq!(config.worker_threads, Some(3));
    assert_eq!(
        parsed.warnings,
        ["discovery-fallback", "proxy", "proxy-failure-wait"]
            .map(|name| format!("unrecognized setting {name} in the configuration file"))
    );
}

/// etcd silently ignores a misplaced setting, and in this case would run without TLS.
#[test]
fn misplaced_setting_causes_a_warning() {
    let parsed = parse_file("cert-file: /etc/cert\npeer-transport-security: {cert: x}").unwrap();
    let names = ["cert-file", "peer-transport-security.cert"];
    let warning = |name| format!("unrecognized setting {name} in the configuration file");
    assert_eq!(parsed.warnings, names.map(warning));
}

#[test]
fn unreadable_file_has_etcds_error() {
    let read = |kind: io::ErrorKind| {
        let env = [("ETCD_CONFIG_FILE", "/nope")];
        refusal(Config::from_env([""; 0], env, |_| Err(kind.into()))).1
    };
    assert_eq!(read(io::ErrorKind::NotFound), "open /nope: entity not found");
    assert_eq!(read(io::ErrorKind::IsADirectory), "read /nope: is a directory");
}

#[test]
fn zoo_cfg_gives_what_flags_leave_open() {
    let with_file = |flags: &str| {
        let flags = format!("--quorate-zookeeper-config=/etc/zoo.cfg {flags}");
        Config::from_env(flags.split_whitespace(), NONE, |path| {
            assert_eq!(path, Path::new("/etc/zoo.cfg"));
            Ok("clientPort=2181\ntickTime=1000\nmaxSessionTimeout=30000\ninitLimit=5".to_owned())
        })
    };
    let Parsed { config, warnings, .. } = with_file("").unwrap();
    assert_eq!(joined(&config.zookeeper.listen_urls), "http://0.0.0.0:2181");
    let settings = config.zookeeper.settings;
    assert_eq!((settings.session_timeout_ms_min, settings.session_timeout_ms_max), (2000, 30_000));
    assert_eq!(warnings.len(), 1);
    let flags =
        "--quorate-zookeeper-urls=zookeeper://[::1]:1 --quorate-zookeeper-settings=tickTime=500";
    let config = with_file(flags).unwrap().config;
    assert_eq!(joined(&config.zookeeper.listen_urls), "http://[::1]:1");
    assert_eq!(config.zookeeper.settings.session_timeout_ms_min, 1000);
}

#[test]
fn log_rotation_is_parsed() {
    let flags = "--enable-log-rotation --log-outputs=/tmp/a,stderr --log-rotation-config-json=";
    let rotation = |json: &str| config(&format!("{flags}{json}")).log.rotation.unwrap();
    let default = rotation("{}");
    assert_eq!((default.bytes_max, default.files_max), (100 << 20, 0));
    assert!(!default.compress);
    let own = rotation(r#"{"MaxSize":1,"maxage":2,"maxbackups":3,"compress":true}"#);
    assert_eq!((own.bytes_max, own.files_max), (1 << 20, 3));
    assert_eq!(own.age_max, Duration::from_secs(2 * 86_400));
    assert!(own.compress);
    assert_eq!(config("--log-outputs=/tmp/a").log.rotation, None);
}

const FLAGS_BEGIN: &str = "<!-- flags:begin -->\n";
const FLAGS_END: &str = "<!-- flags:end -->";

/// docs/configuration.md lists the flags of etcd 3.7 that have no effect, and the reasons. `QUORATE_BLESS=1` updates
/// it.
#[test]
fn flags_without_effect_are_documented() {
    let mut reasons: std::collections::BTreeMap<&str, Vec<String>> = Default::default();
    for flag in table::all().filter(|flag| !table::is_obsolete(flag)) {
        if let table::Support::Inert(reason) = flag.support {
            reasons.entry(reason).or_default().push(format!("`--{}`", flag.name));
        }
    }
    for gate in &GATES {
        if let Some(reason) = gate.inert {
            reasons.entry(reason).or_default().push(format!("gate `{}`", gate.name));
        }
    }
    let mut rows: Vec<String> = reasons
        .iter()
        .map(|(reason, names)| format!("| {} | {reason} |\n", names.join(", ")))
        .collect();
    rows.sort();
    let table = format!("| Flag | Why it has no effect |\n|---|---|\n{}", rows.concat());
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/configuration.md");
    let page = std::fs::read_to_string(&path).unwrap();
    let (before, rest) = page.split_once(FLAGS_BEGIN).unwrap();
    let (found, after) = rest.split_once(FLAGS_END).unwrap();
    if std::env::var_os("QUORATE_BLESS").is_some() {
        let page = format!("{before}{FLAGS_BEGIN}{table}{FLAGS_END}{after}");
        std::fs::write(path, page).unwrap();
        return;
    }
    assert_eq!(found, table, "run the test with QUORATE_BLESS=1 to update it");
}

#[test]
fn log_settings_are_parsed() {
    let log = config("--log-level=DEBUG --log-format=console --log-outputs=stdout,/tmp/x.log").log;
    assert_eq!(log.level, crate::logging::LogLevel::Debug);
    assert_eq!(log.format, LogFormat::Console);
    assert_eq!(log.outputs, [LogOutput::File("/tmp/x.log".into()), LogOutput::Stdout]);
}

/// Regression: Vitess's users set 128 MiB or more, and the member refused to start.
#[test]
fn request_limit_above_the_maximum_is_lowered() {
    let config = config("--max-request-bytes=1073741824");
    assert_eq!(config.max_request_bytes, crate::limits::REQUEST_BYTES_MAX);
}
