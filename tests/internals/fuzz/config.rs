//! Fuzzes flags, variables, configuration files and URLs. The parser must return a configuration or an error.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStringExt;
use std::path::Path;

use quorate::config::{Config, InitialCluster, Url};
use support::fuzz::fuzz;

/// One argument per line; a line that begins with `ETCD_` is an environment variable.
fn samples() -> Vec<Vec<u8>> {
    let texts = [
        "--name=a\n--data-dir\n/tmp/x\n--listen-client-urls=http://127.0.0.1:2379,http://[::1]:2379\n\
         --advertise-client-urls\nhttp://a:2379\n--listen-peer-urls=http://0.0.0.0:2380\n\
         --initial-advertise-peer-urls=http://a:2380\n--initial-cluster\na=http://a:2380,b=http://b:2380\n\
         --initial-cluster-state=existing\n--initial-cluster-token=t",
        "--heartbeat-interval=100\n--election-timeout\n1000\n-snapshot-count=0\n--pre-vote=false\n\
         --quota-backend-bytes=0x10_000\n--max-request-bytes=1572864\n--grpc-keepalive-interval=2h0m0.5s\n\
         --max-txn-ops=128\n--feature-gates=A=true,B=false\n--log-level=debug\n--log-outputs=stderr,a",
        "ETCD_NAME=b\nETCD_UNKNOWN=1\nETCD_HEARTBEAT_INTERVAL=0b11\nETCD_PRE_VOTE=T\n--\nrest",
        "--quorate-value-cache-bytes=18446744073709551615\n--quorate-wal-segment-bytes=1e9\n\
         --warning-unary-request-duration=9223372036854775807ns\n--auto-compaction-retention=1.5h\n\
         --wal-dir=\n--unsafe-no-fsync\n--config-file=x\n--help",
        "gateway",
        "http://[fe80::1%25eth0]:80/a?b#c",
    ];
    texts.into_iter().map(|text| text.as_bytes().to_vec()).collect()
}

/// Valid and invalid configuration files.
fn file_samples() -> Vec<Vec<u8>> {
    let texts = [
        "name: n1\ndata-dir: /tmp/x\nsnapshot-count: 10000\nheartbeat-interval: 0x64\npre-vote: off\n\
         listen-client-urls: http://127.0.0.1:1\nadvertise-client-urls: http://a:1\ncors: '*'\n\
         client-transport-security:\n  cert-file: a\n  client-cert-auth: true\nlog-outputs: [stderr]\n",
        "x: &a [1, 2.5, ~]\ny: *a\n<<: {name: \"b\\n\"}\nfeature-gates: AllAlpha=true\n--- \nz: |\n  t\n",
        "{\"name\": \"n\", \"grpc-keepalive-timeout\": 5000000000, \"socket-options\": {\"reuse-port\": true}}",
        "peer-transport-security: {allowed-cn: [a], skip-client-san-verification: true}\nmax-txn-ops: -1\n",
    ];
    texts.into_iter().map(|text| text.as_bytes().to_vec()).collect()
}

#[test]
fn fuzz_config_file() {
    fuzz("config_file", "--test internals fuzz_config_file", &file_samples(), |input, _| {
        let Ok(text) = str::from_utf8(input) else { return };
        let read = |_: &Path| Ok(text.to_owned());
        if let Ok(parsed) = Config::from_env(["--config-file=f"], [("", ""); 0], read) {
            assert!(!parsed.config.listen_client_urls.is_empty());
            assert_eq!(parsed.file.as_deref(), Some("f".as_ref()));
        }
    });
}

#[test]
fn fuzz_config() {
    fuzz("config", "--test internals fuzz_config", &samples(), |input, _| {
        let lines = input.split(|byte| *byte == b'\n');
        let (variables, arguments): (Vec<_>, Vec<_>) =
            lines.partition(|line| line.starts_with(b"ETCD_"));
        let text = |bytes: &[u8]| OsString::from_vec(bytes.to_vec());
        let variables = variables.into_iter().map(|line| {
            let end = line.iter().position(|byte| *byte == b'=').unwrap_or(line.len());
            (text(&line[..end]), text(line.get(end + 1..).unwrap_or_default()))
        });
        if let Ok(parsed) = Config::from_env(arguments.into_iter().map(text), variables, |_| {
            Err(ErrorKind::NotFound.into())
        }) {
            let config = parsed.config;
            let fits = config.check_bootstrap(&|_| Err("no such host".to_owned())).is_ok();
            let is_listed = config.initial_cluster.peer_urls(&config.name).is_some();
            assert!(!fits || is_listed, "who is {}?", config.name);
            assert_ne!(config.initial_cluster_id().to_string(), "");
            assert!(!config.listen_client_urls.is_empty() && !config.listen_peer_urls.is_empty());
        }
        for text in input.split(|byte| *byte == b'\n').flat_map(str::from_utf8) {
            if let Ok(url) = Url::parse(text) {
                assert_eq!(Url::parse(url.as_str()), Ok(url.clone()), "a URL reads back");
                assert_ne!(url.host_port(), "");
            }
            if let Ok(cluster) = InitialCluster::parse(text) {
                assert_eq!(InitialCluster::parse(&cluster.to_string()), Ok(cluster));
            }
        }
    });
}
