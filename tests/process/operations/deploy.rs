//! Checks the files in `deploy/`. Each file is run if the test machine can run it. Otherwise the file is only
//! validated, by the program that would read it in production. `tests/internals/manifests.rs` checks their flags.
//!
//! | variable | meaning |
//! |---|---|
//! | `PROMTOOL` | Prometheus's rule checker, if it is not in `PATH` |

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{AlarmRequest, AlarmType, StatusRequest};
use quorate_tasks::clock;
use serde_json::Value;
use sha2::{Digest, Sha256};
use support::certificates::Authority;
use support::client::{channel, get, http_get, kv, maintenance, put};
use support::cluster::Cluster;
use support::ctl::{ctl, try_ctl};
use support::deploy::{deploy, has, list, text, variables};
use support::ports::free_port;
use support::program::{output, quoratectl};
use support::server::{Launch, MemberAddresses, SMALL_SEGMENTS, Server, program_under_test};
use support::skip::skip;
use support::wait::until_true;

use super::manual::blocks;

const TIMEOUT: Duration = Duration::from_secs(60);

/// All names of metrics that occur in `text`.
fn metrics_in(text: &str) -> BTreeSet<String> {
    let words = text.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let prefixes = ["etcd_", "quorate_", "grpc_server_", "process_", "os_fd_"];
    words.filter(|word| prefixes.iter().any(|it| word.starts_with(it))).map(str::to_owned).collect()
}

/// If an alert rule or a panel uses a metric that does not exist, it shows nothing and reports no error.
#[tokio::test]
async fn rules_and_dashboards_use_existing_metrics() {
    let apis = [
        "--quorate-redis-urls=redis://127.0.0.1:0",
        "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
        "--quorate-dynamodb-urls=http://127.0.0.1:0",
    ];
    let cluster = Cluster::start_with(&program_under_test(), 3, &apis);
    let endpoints = cluster.endpoints();
    let leader = &endpoints[cluster.leader().await];
    let mut kv = kv(channel(leader, TIMEOUT));
    kv.put(put("a", "1")).await.unwrap();
    kv.range(get("a")).await.unwrap();
    let dashboard: Value = serde_json::from_str(&text("grafana/quorate.json")).unwrap();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let targets = panels.filter_map(|panel| panel["targets"].as_array()).flatten();
    let expressions: Vec<&str> = targets.map(|it| it["expr"].as_str().unwrap()).collect();
    assert!(expressions.len() > 20);
    let rules = text("alerts.yaml");
    let is_for_people = |line: &str| line.starts_with('#') || line.contains("summary:");
    let rules: Vec<&str> = rules.lines().filter(|line| !is_for_people(line)).collect();
    let mut asked = metrics_in(&(expressions.join("\n") + &rules.join("\n")));
    // Do not expect these metrics: the first needs a notice, the next two TLS, and `quoratectl backup` writes the others.
    for name in [
        "quorate_notices",
        "quorate_certificate_seconds_left",
        "quorate_certificate_reload_failures_total",
        "quorate_backup_last_success_timestamp_seconds",
        "quorate_backup_continuous_timestamp_seconds",
        "quorate_backup_last_gap_timestamp_seconds",
        "quorate_backup_base_failures",
        "quorate_backup_delete_failures",
        "quorate_backup_histories",
        "quorate_backup_verify_failures",
        "quorate_backup_verify_last_success_timestamp_seconds",
    ] {
        assert!(asked.remove(name), "{name}");
    }
    // Poll, because a newly elected leader has not yet received responses from the other members.
    let deadline = clock::now() + TIMEOUT;
    let missing = loop {
        let served = http_get(leader, "/metrics").await;
        let names = served.lines().map(|line| line.split(['{', ' ']).next().unwrap_or_default());
        let names: BTreeSet<&str> = names.collect();
        let missing: Vec<&String> =
            asked.iter().filter(|name| !names.contains(name.as_str())).collect();
        if missing.is_empty() || clock::now() > deadline {
            break format!("{missing:?}");
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert_eq!(missing, "[]", "of {} metrics", asked.len());
    assert!(asked.len() > 30, "{asked:?}");
}

/// Checks the rules with promtool, and evaluates them against the simulated metrics of a failing cluster.
#[test]
fn prometheus_accepts_the_rules() {
    let promtool = std::env::var("PROMTOOL").unwrap_or("promtool".to_owned());
    if has(&promtool) {
        output(Command::new(&promtool).args(["check", "rules"]).arg(deploy("alerts.yaml")));
        output(Command::new(&promtool).args(["check", "config"]).arg(deploy("prometheus.yml")));
        let jobs = deploy("kubernetes/prometheus.yaml");
        let checked = Command::new(&promtool).args(["check", "config"]).arg(jobs).output().unwrap();
        let errors = String::from_utf8(checked.stderr).unwrap();
        // Debian builds promtool without Kubernetes service discovery.
        if errors.contains("field kubernetes_sd_configs not found") {
            skip("this promtool lacks Kubernetes discovery");
        } else {
            assert!(checked.status.success(), "{errors}");
        }
        let cases = support::repository().join("tests/fixtures/alerts.yaml");
        output(Command::new(&promtool).args(["test", "rules"]).arg(cases));
        let dashboard: Value = serde_json::from_str(&text("grafana/quorate.json")).unwrap();
        let mut rules = "groups:\n  - name: dashboard\n    rules:\n".to_owned();
        for panel in dashboard["panels"].as_array().unwrap() {
            for target in panel["targets"].as_array().into_iter().flatten() {
                let expression = target["expr"].as_str().unwrap().replace("$__rate_interval", "5m");
                let quoted = serde_json::to_string(&expression).unwrap();
                rules += &format!("      - record: r{}\n        expr: {quoted}\n", rules.len());
            }
        }
        let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
        fs::write(&file, rules).unwrap();
        output(Command::new(&promtool).args(["check", "rules"]).arg(file.path()));
    }
}

/// Regression: half of the panels were empty. Prometheus scrapes once a minute by default, but Grafana computes rates
/// for a scrape interval of 15 seconds.
#[test]
fn members_are_scraped_as_often_as_grafana_expects() {
    for file in ["prometheus.yml", "kubernetes/prometheus.yaml", "kubernetes/podmonitor.yaml"] {
        assert!(text(file).contains("interval: 15s\n"), "{file}");
    }
}

/// Regression: the CORRUPT alarm made all pods unready, so the service had no endpoints, although members still serve
/// reads.
#[tokio::test]
async fn pods_stay_ready_during_the_alarm_corrupt() {
    let manifest = text("kubernetes/quorate.yaml");
    let probe = manifest.split("readinessProbe:").nth(1).unwrap();
    let path = probe.split("path: \"").nth(1).unwrap().split('"').next().unwrap();
    let server = Server::start_alone(&program_under_test());
    let mut maintenance = maintenance(channel(server.endpoint(), TIMEOUT));
    let status = maintenance.status(StatusRequest {}).await.unwrap().into_inner();
    let request = AlarmRequest {
        action: AlarmAction::Activate.into(),
        member_id: status.header.unwrap().member_id,
        alarm: AlarmType::Corrupt.into(),
    };
    maintenance.alarm(request).await.unwrap();
    assert!(http_get(server.endpoint(), "/readyz").await.contains("[-]data_corruption failed"));
    assert_eq!(http_get(server.endpoint(), path).await, "ok\n");
}

/// Tests the flags in kubeadm's etcd manifest, for both current and older kubeadm releases.
#[tokio::test]
#[ignore = "slow"]
async fn kubeadms_flags_are_accepted() {
    let authority = Authority::new();
    for name in ["server", "peer", "apiserver"] {
        authority.issue(name);
    }
    let mut launch = Launch::alone(&program_under_test(), &authority.file("data"), &[]);
    let address = |url: &str| url.replace("http://", "");
    let client = address(&launch.addresses.client_url);
    let metrics = format!("127.0.0.1:{}", free_port());
    let command = blocks(&["docs/kubernetes.md", "text", "kubeadm", "--data-dir"])
        .replace("127.0.0.1:2379", &format!("127.0.0.1:{}", free_port()))
        .replace("127.0.0.1:2381", &metrics)
        .replace("10.0.0.1:2379", &client)
        .replace("10.0.0.1:2380", &address(&launch.addresses.peer_url))
        .replace("/var/lib/etcd", "@data")
        .replace("/etc/kubernetes/pki/etcd/", "@")
        .replace("ca.crt", "ca.pem");
    let flags: Vec<&str> = command.lines().filter(|line| line.starts_with("--")).collect();
    assert_eq!(flags.len(), 19);
    launch.all.clear();
    launch.extra = authority.flags(&flags.join(" "));

    let older = ["--experimental-initial-corrupt-check=true", "--initial-cluster-state=existing"];
    for more in [&[][..], &older] {
        launch.extra.extend(more.iter().map(|&flag| flag.to_owned()));
        let mut server = Server::launch(launch.clone());
        server.until_ready().await;
        let tls = authority.flags("--cacert=@ca.pem --cert=@apiserver.crt --key=@apiserver.key");
        let endpoints = format!("--endpoints=https://{client}");
        output(Command::new(quoratectl()).args(tls).args([&endpoints, "put", "key", "value"]));
        assert_eq!(http_get(&format!("http://{metrics}"), "/readyz").await, "ok\n");
    }
}

/// Runs the command from the job's manifest, but without the certificate flags, because the test's member has no TLS.
#[test]
fn the_backup_job_saves_a_snapshot() {
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let job = text("kubernetes/backup.yaml")
        .replace("https://quorate-client:2379", server.endpoint())
        .replace("--dir=/backup", &format!("--dir={}", folder.path().display()));
    let command = list(&job, "command:");
    let is_of_tls =
        |word: &str| ["--cacert=", "--cert=", "--key="].iter().any(|it| word.starts_with(it));
    let arguments = command[1..].iter().filter(|word| !is_of_tls(word));
    output(Command::new(quoratectl()).args(arguments));
    let files = fs::read_dir(folder.path()).unwrap().map(|file| file.unwrap().path());
    let saved = files.filter(|path| path.extension().is_some_and(|end| end == "db"));
    assert_eq!(saved.count(), 1);
}

/// Runs the command from the job's manifest on a snapshot of the test's member. The job's flags must match the flags in
/// `quorate.yaml`.
#[test]
fn the_restore_job_creates_the_data_of_the_first_member() {
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().display();
    let endpoint = format!("--endpoints={}", server.endpoint());
    let mut save = Command::new(quoratectl());
    let file = format!("{dir}/snapshot-20251221T181613Z.db");
    output(save.args([&endpoint, "snapshot", "save", &file]));
    let member = text("kubernetes/quorate.yaml").replace("$(POD_NAME)", "quorate-0");
    let job = text("kubernetes/restore.yaml").replace("TIME", "2025-12-21T18:16:13Z");
    let command = list(&job, "command:");
    let flags: Vec<_> = command.iter().filter(|word| word.starts_with("--")).collect();
    assert_eq!(flags.len(), 6);
    for &flag in &flags[1..] {
        assert!(list(&member, "args:").contains(flag), "{flag}");
    }
    let arguments = command[1..].iter().map(|word| {
        word.replace("/backup", &dir.to_string()).replace("/var/lib/quorate/", &format!("{dir}/"))
    });
    output(Command::new(quoratectl()).args(arguments));
    assert!(folder.path().join("data/restore/db").is_file());
    let plan = fs::read_to_string(folder.path().join("data/restore/restore.json")).unwrap();
    assert!(plan.contains(r#""mark-compacted": true"#), "{plan}");
}

/// `--fresh` removes data directories, but never the directories of running members.
#[test]
fn new_local_cluster_does_not_affect_a_running_one() {
    let folder = tempfile::tempdir().unwrap();
    let data_dir = folder.path().join("n2.data");
    let log = folder.path().join("n2.log");
    fs::write(&log, "kept").unwrap();
    let launch = Launch::alone(&program_under_test(), &data_dir, &[]);
    let _server = Server::launch(launch);
    let deadline = clock::now() + TIMEOUT;
    while !data_dir.join("member/IDENTITY").exists() {
        assert!(clock::now() < deadline, "the member claims its directory");
        std::thread::sleep(Duration::from_millis(10));
    }
    for fresh in [&["--fresh"][..], &[]] {
        let mut script = Command::new(deploy("local-cluster.sh"));
        script.env("QUORATE_BIN", program_under_test()).args(fresh).arg("-d").arg(folder.path());
        let refused = script.output().unwrap();
        let text = String::from_utf8(refused.stderr).unwrap();
        assert!(!refused.status.success() && text.contains("stop that cluster first"), "{text}");
    }
    assert!(data_dir.join("member/IDENTITY").exists());
    assert_eq!(fs::read_to_string(&log).unwrap(), "kept");
}

/// Child processes, killed when dropped.
struct Processes(Vec<Child>);

impl Drop for Processes {
    fn drop(&mut self) {
        for process in &mut self.0 {
            drop(process.kill());
            drop(process.wait());
        }
    }
}

/// Runs the services of the compose file as processes that reach each other over the loopback interface.
#[tokio::test]
async fn compose_forms_one_cluster_and_no_second_one_from_empty_volumes() {
    let compose = text("compose.yaml");
    let services = variables(&compose);
    assert_eq!(services.len(), 3);
    assert_eq!(compose.matches("ports: [\"127.0.0.1:").count(), services.len());
    let all = Vec::from_iter(services.keys().map(|name| MemberAddresses::free(name)));
    let localize = |text: &str| {
        all.iter().fold(text.to_owned(), |text, member| {
            let address = |url: &str| url.replace("http://", "");
            text.replace(&format!("{}:2379", member.name), &address(&member.client_url))
                .replace(&format!("{}:2380", member.name), &address(&member.peer_url))
        })
    };
    let scratch = tempfile::tempdir().unwrap();
    let start = |member: &MemberAddresses| {
        let volume = scratch.path().join(&member.name);
        fs::create_dir_all(&volume).unwrap();
        let mut command = Command::new(program_under_test());
        command.env_clear().envs([SMALL_SEGMENTS]).current_dir(&volume).stderr(Stdio::null());
        for (variable, value) in &services[&member.name] {
            command.env(variable, localize(&value.replace("0.0.0.0", &member.name)));
        }
        command.spawn().unwrap()
    };
    let init = |flags: &[&str]| {
        let words = list(&compose, "entrypoint:").into_iter().skip(1).map(&localize);
        let output = Command::new(quoratectl()).args(words).args(flags).output().unwrap();
        (!output.status.success()).then(|| String::from_utf8(output.stderr).unwrap())
    };
    let members = Processes(all.iter().map(&start).collect());
    for member in &all {
        assert_eq!(init(&[]), None);
        ctl(&member.client_url, "put a 1");
        super::demo::assert_closed_to_web_pages(&member.client_url);
    }

    drop(members);
    for member in &all[..2] {
        fs::remove_dir_all(scratch.path().join(&member.name)).unwrap();
    }
    let mut members = Processes(all[..2].iter().map(&start).collect());
    for member in &all[..2] {
        let status = || try_ctl(&member.client_url, "endpoint status --command-timeout=2s");
        let waits = async || status().is_err_and(|error| error.contains("has no data, and waits"));
        until_true("the empty member waits", waits).await;
    }
    assert!(init(&["--command-timeout=1s"]).unwrap().contains("does not respond"));
    members.0.push(start(&all[2]));
    assert!(init(&["--command-timeout=3s"]).unwrap().contains("no cluster was formed"));
}

#[test]
fn systemd_accepts_the_units() {
    if !has("systemd-analyze") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let programs = format!("{}/", quoratectl().parent().unwrap().display());
    for name in [
        "quorate.service",
        "quorate-backup.service",
        "quorate-backup-verify.service",
        "quorate-backup-verify.timer",
        "quorate-elect@.service",
        "quorate-follow.service",
    ] {
        let unit = folder.path().join(name);
        fs::write(&unit, text(name).replace("/usr/local/bin/", &programs)).unwrap();
        let verified =
            output(Command::new("systemd-analyze").args(["verify", "--man=no"]).arg(&unit)).stderr;
        let output = String::from_utf8(verified).unwrap();
        // Keep only the lines about our unit: the output also covers the other units of this machine.
        let ours: Vec<&str> = output.lines().filter(|line| line.contains("quorate")).collect();
        assert_eq!(ours, [""; 0]);
    }
}

/// The unit has `Type=notify`, so systemd waits for this notification.
#[test]
fn systemd_is_notified_when_the_member_is_ready() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("notify");
    let socket = UnixDatagram::bind(&path).unwrap();
    socket.set_read_timeout(Some(TIMEOUT)).unwrap();
    let mut launch = Launch::alone(&program_under_test(), &folder.path().join("data"), &[]);
    launch.environment.push(("NOTIFY_SOCKET".into(), path.into()));
    let _server = Server::launch(launch);
    let mut output = [0; 7];
    // A slow start reports its status first.
    while &output != b"READY=1" {
        socket.recv(&mut output).unwrap();
    }
}

/// Checks only the contents of the package; `tests/machines/runbook.sh` tests its installation. Any program with
/// `--help` can stand in for the server here.
#[test]
#[ignore = "slow"]
fn the_package_is_complete() {
    if !has("dpkg-deb") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    let mut script = Command::new(deploy("package.sh"));
    // At the default level, compressing the unoptimised programs takes minutes.
    script.env("DPKG_DEB_COMPRESSOR_LEVEL", "0");
    script.env("QUORATE_BIN", quoratectl()).env("QUORATECTL_BIN", quoratectl()).arg(folder.path());
    output(&mut script);
    output(Command::new("sha256sum").args(["--check", "SHA256SUMS"]).current_dir(folder.path()));
    let packages = fs::read_dir(folder.path()).unwrap().map(|entry| entry.unwrap().path());
    let package = packages.into_iter().find(|path| path.extension().is_some_and(|it| it == "deb"));
    let listed = output(Command::new("dpkg-deb").arg("--contents").arg(package.unwrap())).stdout;
    let listed = String::from_utf8(listed).unwrap();
    for path in [
        "usr/bin/quorate",
        "usr/bin/quoratectl",
        "usr/lib/systemd/system/quorate.service",
        "usr/lib/systemd/system/quorate-backup.service",
        "usr/lib/systemd/system/quorate-elect@.service",
        "usr/lib/systemd/system/quorate-follow.service",
        "usr/lib/systemd/system/quorate-backup-verify.timer",
        "usr/share/quorate/THIRD-PARTY-NOTICES",
        "usr/share/man/man1/quorate.1.gz",
        "usr/share/bash-completion/completions/quoratectl",
        "usr/share/doc/quorate/SECURITY.md",
        "usr/share/quorate/proto/etcd/rpc.proto",
        "usr/share/quorate/proto/quorate/operate.proto",
        "etc/quorate/tls/",
    ] {
        assert!(listed.contains(&format!(" ./{path}\n")), "{path} is missing:\n{listed}");
    }
}

/// Reads a blob of an image by its digest.
fn blob(image: &Path, digest: &Value) -> Vec<u8> {
    let digest = digest.as_str().unwrap().strip_prefix("sha256:").unwrap();
    let bytes = fs::read(image.join("blobs/sha256").join(digest)).unwrap();
    let found: String = Sha256::digest(&bytes).iter().map(|byte| format!("{byte:02x}")).collect();
    assert_eq!(found, digest);
    bytes
}

/// The image contains everything that its programs need, and the image's non-root user can run them.
#[tokio::test]
#[ignore = "slow"]
async fn image_needs_no_other_files() {
    let scratch = tempfile::tempdir().unwrap();
    let image = scratch.path().join("image");
    let root = scratch.path().join("root");
    fs::create_dir(&image).unwrap();
    fs::create_dir(&root).unwrap();
    let archive = scratch.path().join("image.tar");
    // Regression: if the image was built with umask 077, only root could run the programs.
    let mut script = Command::new("sh");
    script.args(["-c", "umask 077 && exec \"$0\" -o \"$1\""]).arg(deploy("image.sh")).arg(&archive);
    script.env("QUORATE_BIN", program_under_test()).env("QUORATECTL_BIN", quoratectl());
    output(&mut script);
    output(Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&image));

    let json = |bytes: Vec<u8>| serde_json::from_slice::<Value>(&bytes).unwrap();
    let index = json(fs::read(image.join("index.json")).unwrap());
    let full_name = format!("docker.io/library/quorate:{}", env!("CARGO_PKG_VERSION"));
    assert_eq!(index["manifests"][0]["annotations"]["io.containerd.image.name"], full_name);
    let manifest = json(blob(&image, &index["manifests"][0]["digest"]));
    let config = json(blob(&image, &manifest["config"]["digest"]));
    assert_eq!(config["config"]["User"], "65532:65532");
    let layer = scratch.path().join("layer.tar.gz");
    fs::write(&layer, blob(&image, &manifest["layers"][0]["digest"])).unwrap();
    let mut extract = Command::new("tar");
    extract.arg("-xOf").arg(&layer).arg("./etc/ssl/certs/ca-certificates.crt");
    let cas = String::from_utf8(output(&mut extract).stdout).unwrap();
    assert!(cas.matches("-----BEGIN CERTIFICATE-----\n").count() > 50, "public buckets need CAs");
    if !rustix::process::geteuid().is_root() {
        skip("only root can enter the image");
        return;
    }
    output(Command::new("tar").arg("-xpf").arg(&layer).arg("-C").arg(&root));
    let enter = |program: &str| {
        let mut command = Command::new("/usr/sbin/chroot");
        command.env_clear().arg("--userspec=65532:65532").arg(&root).arg(program);
        command
    };
    let version = output(enter("/usr/local/bin/etcd").arg("--version")).stdout;
    assert!(version.starts_with(b"etcd Version: "));
    let addresses = MemberAddresses::free("image");
    let mut server = enter(config["config"]["Entrypoint"][0].as_str().unwrap());
    server.args(["--data-dir=/var/lib/quorate/data", "--name=image"]);
    for (flag, url) in [
        ("listen-client-urls", &addresses.client_url),
        ("advertise-client-urls", &addresses.client_url),
        ("listen-peer-urls", &addresses.peer_url),
        ("initial-advertise-peer-urls", &addresses.peer_url),
    ] {
        server.arg(format!("--{flag}={url}"));
    }
    let _server = Processes(vec![server.stderr(Stdio::null()).spawn().unwrap()]);
    let endpoint = format!("--endpoints={}", addresses.client_url);
    let mut client = enter("/usr/local/bin/etcdctl");
    output(client.args([&endpoint, "--command-timeout=60s", "put", "a", "1"]));
    assert!(!root.join("bin").exists(), "there is no shell");
}
