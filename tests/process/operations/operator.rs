//! The first commands an operator uses: help, certificates, and the quoratectl commands that etcdctl lacks.

use std::fs;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use quorate_tasks::clock;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use support::certificates::{client_of, server_name};
use support::client::http_get;
use support::cluster::Cluster;
use support::program::{output, quoratectl};
use support::redis::{Redis, address};
use support::server::{Launch, MemberAddresses, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);

/// The standard output and standard error of a quoratectl command, which may fail.
fn ctl(endpoints: &str, arguments: &[&str]) -> (String, String) {
    let mut command = Command::new(quoratectl());
    let output = command.args(["--endpoints", endpoints]).args(arguments).output().unwrap();
    (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
}

/// Regression: `quorate demo --help` started the members.
#[test]
fn help_is_printed_for_commands() {
    let run = |words: &[&str]| {
        let output = Command::new(program_under_test()).args(words).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    };
    for (words, code, expected) in [
        (&["demo", "--help"][..], 0, "Usage:\n\n  quorate demo\n"),
        (&["demo", "--name=x"], 2, "takes no arguments, but got --name=x\n"),
        (&["help"], 0, "  quorate [flags]\n"),
        (&["demmo"], 1, "\"demmo\" is not a valid flag\nThe only command is `quorate demo`;"),
    ] {
        let (found, text) = run(words);
        assert!(found == code && text.contains(expected), "{words:?}: {found} {text}");
    }
}

#[test]
#[ignore = "slow"]
fn members_and_clients_use_the_certificates_of_cert_init() {
    let folder = tempfile::tempdir().unwrap();
    let certs = folder.path().join("certs");
    let all_addresses = ["m1", "m2", "m3"].map(MemberAddresses::free).map(|mut addresses| {
        addresses.client_url = addresses.client_url.replace("http:", "https:");
        addresses.peer_url = addresses.peer_url.replace("http:", "https:");
        addresses
    });
    let mut init = Command::new(quoratectl());
    init.args(["cert", "init", "--client=root,ann"]).arg("--dir").arg(&certs);
    output(init.args(["m1=127.0.0.1", "m2=127.0.0.1", "m3=127.0.0.1"]));
    let mut members: Vec<Server> = Vec::new();
    for addresses in &all_addresses {
        let file = |name: &str| certs.join(&addresses.name).join(name).display().to_string();
        let flags = ["", "peer-"].map(|side| {
            [
                format!("--{side}cert-file={}", file("tls.crt")),
                format!("--{side}key-file={}", file("tls.key")),
                format!("--{side}trusted-ca-file={}", file("ca.crt")),
                format!("--{side}client-cert-auth"),
            ]
        });
        members.push(Server::launch(Launch {
            program: program_under_test(),
            within: Vec::new(),
            addresses: addresses.clone(),
            all: all_addresses.to_vec(),
            data_dir: folder.path().join(&addresses.name),
            extra: flags.concat(),
            environment: Vec::new(),
        }));
    }
    members.iter_mut().for_each(Server::wait_until_ready);
    let endpoints = all_addresses
        .iter()
        .map(|addresses| &addresses.client_url[..])
        .collect::<Vec<_>>()
        .join(",");
    let file = |name: &str| certs.join(name).display().to_string();
    let authority = file("ca.crt");
    let certificate = file("ann/tls.crt");
    let key = file("ann/tls.key");
    let tls = ["--cacert", &authority, "--cert", &certificate, "--key", &key];
    let (put, error) = ctl(&endpoints, &[&tls[..], &["put", "a", "b"]].concat());
    assert_eq!(put, "OK\n", "{error}");
    let peer_url = &all_addresses[0].peer_url;
    assert_eq!(members_page(&certs, "m2", peer_url).unwrap(), "HTTP/1.1 200");
    members_page(&certs, "ann", peer_url).expect_err("she is no member");

    let first = &all_addresses[0].client_url;
    let short = ["--command-timeout=2s", "get", "a"];
    let (_, error) = ctl(first.trim_start_matches("https://"), &short);
    assert!(error.contains("uses TLS: use https://"), "{error}");
    // Repeat, because the connection may break before the TLS alert about the missing client certificate arrives.
    for _ in 0..3 {
        let (put, error) =
            ctl(first, &[&tls[..2], &["--command-timeout=1s", "put", "a", "b"]].concat());
        assert!(
            put.is_empty() && error.contains("a client certificate (--cert, --key)"),
            "{error}"
        );
    }
}

/// Requests a page from the peer port with the certificate of `name`. Returns the beginning of the response.
fn members_page(certs: &Path, name: &str, url: &str) -> io::Result<String> {
    let file = |kind: &str| certs.join(name).join(kind);
    let certificate = CertificateDer::from_pem_file(file("tls.crt")).unwrap();
    let key = PrivateKeyDer::from_pem_file(file("tls.key")).unwrap();
    let config = client_of(&file("ca.crt")).with_client_auth_cert(vec![certificate], key).unwrap();
    let at = url.trim_start_matches("https://");
    let connection = ClientConnection::new(Arc::new(config), server_name(at)).unwrap();
    let mut stream = StreamOwned::new(connection, TcpStream::connect(at)?);
    stream.write_all(b"GET /members HTTP/1.1\r\nHost: localhost\r\n\r\n")?;
    let mut status = [0; 12];
    stream.read_exact(&mut status)?;
    Ok(status.escape_ascii().to_string())
}

#[test]
fn exported_keys_are_edited_compared_and_imported() {
    let server = Server::start_alone(&program_under_test());
    let run = |arguments: &[&str]| ctl(server.endpoint(), arguments);
    run(&["put", "app/color", "blue"]);
    run(&["put", "app/old", "x"]);
    let (lease, _) = run(&["lease", "grant", "600"]);
    let lease = lease.split(' ').nth(1).unwrap();
    run(&["put", "app/session", "y", "--lease", lease]);
    let (yaml, skipped) = run(&["export", "app/"]);
    assert_eq!(yaml, "app/color: blue\napp/old: x\n");
    assert!(skipped.contains("1 key with a lease"), "{skipped}");

    let file = tempfile::NamedTempFile::with_suffix(".yaml").unwrap();
    writeln!(file.as_file(), "app/color: green\napp/new: 7").unwrap();
    let import = ["import", file.path().to_str().unwrap(), "--prune=app/"];
    let (difference, _) = run(&[&import[..], &["--dry-run"]].concat());
    assert!(difference.contains("-blue\n+green\n"), "{difference}");
    let (difference, error) = run(&import);
    assert!(difference.ends_with("1 to create, 1 to change, 1 to delete, 0 unchanged\n"));
    assert!(error.contains("--yes"), "without a terminal there is no confirmation: {error}");
    assert_eq!(run(&["export", "app/"]).0, yaml);
    run(&[&import[..], &["--yes"]].concat());
    assert_eq!(run(&["export", "app/"]).0, "app/color: green\napp/new: \"7\"\n");
    assert_eq!(run(&["get", "app/session", "--print-value-only"]).0, "y\n", "it has a lease");
}

#[test]
#[ignore = "slow"]
fn prefix_without_a_slash_spares_siblings_or_is_refused() {
    let server = Server::start_alone(&program_under_test());
    let run = |arguments: &[&str]| ctl(server.endpoint(), arguments);
    for key in ["/app", "/app-staging/db", "/app/old", "/app2/x"] {
        run(&["put", key, "x"]);
    }
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path().to_str().unwrap();
    fs::write(path, "color: blue").unwrap();
    let (_, notes) = run(&["import", path, "--prefix=/app", "--prune=/app", "--yes"]);
    assert_eq!(notes, "Stored as revision 6\n");
    let kept = "/app: x\n/app-staging/db: x\n/app/color: blue\n/app2/x: x\n";
    assert_eq!(run(&["export", ""]).0, kept);
    assert_eq!(run(&["rollback", "/app/", "--to=1", "--dry-run"]).1, "");

    fs::write(path, "/app/color: blue").unwrap();
    for command in [
        &["import", path, "--prune=/app", "--yes"][..],
        &["rollback", "/app", "--to=1", "--yes"],
        &["rollback", "/app", "--to=1", "--dry-run", "-w", "json"],
        &["undo", "3", "--prefix=/app", "--yes"],
        &["retention", "purge", "/app", "--prefix", "--yes"],
    ] {
        let (_, error) = run(command);
        let is_refused = error.starts_with("Error: ") && error.contains("--include-siblings");
        assert!(is_refused && error.contains("such as /app-staging/db"), "{command:?}: {error}");
    }
    assert_eq!(run(&["export", ""]).0, kept);
    run(&["import", path, "--prune=/app", "--include-siblings", "--yes"]);
    assert_eq!(run(&["export", ""]).0, "/app/color: blue\n");
    let (applied, _) = run(&["rollback", "/app", "--to=6", "--include-siblings", "--yes"]);
    assert!(applied.ends_with("--to=7 --include-siblings\n"), "{applied}");

    for command in [&["export", "/app"][..], &["del", "/app", "--prefix"]] {
        let (_, warning) = run(command);
        assert!(
            warning.contains("2 keys outside /app/, such as /app-staging/db"),
            "{command:?}: {warning}"
        );
    }
    assert_eq!(run(&["export", ""]).0, "{}\n");
}

#[test]
fn files_of_other_tools_are_imported_below_a_prefix() {
    let server = Server::start_alone(&program_under_test());
    let folder = tempfile::tempdir().unwrap();
    let import = |name: &str, bytes: &[u8]| {
        let path = folder.path().join(name);
        fs::write(&path, bytes).unwrap();
        ctl(server.endpoint(), &["import", path.to_str().unwrap(), "--prefix=/app", "--yes"]).1
    };
    let utf16 = "\u{feff}export NAME='Zoë'\r\n".encode_utf16().flat_map(u16::to_le_bytes);
    assert_eq!(import(".env", &utf16.collect::<Vec<u8>>()), "Stored as revision 2\n");
    assert_eq!(import("a.yaml", b"db:\n  hosts: [a]\n"), "Stored as revision 3\n");
    assert_eq!(
        import("kv", br#"[{"key": "color", "flags": 0, "value": "Ymx1ZQ=="}]"#),
        "Stored as revision 4\n"
    );
    let error = import("a.json", b"{\"valid\": 1,\n\"proxy\": None}");
    assert!(error.contains("a.json: line 2: invalid JSON"), "{error}");
    let (keys, _) = ctl(server.endpoint(), &["export", ""]);
    assert_eq!(keys, "/app/NAME: Zoë\n/app/color: blue\n/app/db/hosts/0: a\n");
}

#[test]
fn locks_are_listed_with_holder_and_waiters() {
    let server = Server::start_alone(&program_under_test());
    let hold = |name: &str| {
        let mut command = Command::new(quoratectl());
        command.args(["--endpoints", server.endpoint(), "lock", "--owner", name]);
        command.stdout(Stdio::piped()).spawn().unwrap()
    };
    let mut holder = hold("jobs/nightly");
    let mut key = String::new();
    BufReader::new(holder.stdout.take().unwrap()).read_line(&mut key).unwrap();
    let mut waiter = hold("jobs/nightly");
    let deadline = clock::now() + TIMEOUT;
    let locks = loop {
        let (text, error) = ctl(server.endpoint(), &["-w", "json", "locks", "jobs/"]);
        let locks: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("{text}{error}"));
        if locks[0]["candidates"].as_array().unwrap().len() == 2 {
            break locks;
        }
        assert!(clock::now() < deadline, "{locks}");
    };
    assert_eq!(locks[0]["name"], "jobs/nightly");
    assert_eq!(locks[0]["candidates"][0]["key"], key.trim());
    assert!(locks[0]["candidates"][0]["by"].as_str().unwrap().contains('@'), "{locks}");
    for process in [&mut holder, &mut waiter] {
        process.kill().unwrap();
        process.wait().unwrap();
    }
}

#[test]
#[ignore = "slow"]
fn benchmark_deletes_its_keys() {
    let server = Server::start_alone(&program_under_test());
    let keys = |arguments: &[&str]| {
        ctl(server.endpoint(), &[&["bench", "put", "--total=50"], arguments].concat());
        ctl(server.endpoint(), &["get", "", "--prefix", "--keys-only"]).0
    };
    ctl(server.endpoint(), &["put", "00000004", "not theirs"]);
    assert_eq!(keys(&[]), "00000004\n\n");
    assert!(keys(&["--keep"]).contains("quoratectl-bench/"));
}

#[tokio::test]
#[ignore = "slow"]
async fn a_lost_majority_is_logged_and_explains_a_timeout() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    for member in &mut cluster.members[1..] {
        member.kill().await;
    }
    let last = &cluster.members[0];
    last.until_line("1 of 3 members are reachable from here", TIMEOUT).await;
    let (_, error) = ctl(last.endpoint(), &["--command-timeout=1s", "put", "a", "b"]);
    assert!(error.contains("has no leader: it does not reach"), "{error}");
    assert!(error.contains("Error: context deadline exceeded\n"), "{error}");
    let (_, error) = ctl(last.endpoint(), &["--command-timeout=1s", "endpoint", "health"]);
    assert!(error.contains("has no leader: it does not reach"), "{error}");
    for line in
        ["endpoint status", "member list --consistency=s", "get a --consistency=s", "defrag"]
    {
        output(
            Command::new(quoratectl()).args(["--endpoints", last.endpoint()]).args(line.split(' ')),
        );
    }
    // Regression: a leader without a majority was shown as the leader.
    let metrics = http_get(last.endpoint(), "/metrics").await;
    assert!(metrics.contains("\netcd_server_is_leader 0\n"), "{metrics}");
}

/// A password can only be checked with a majority. Regression: without a majority, quoratectl printed nothing about the
/// state of the members, and a login gave up after `--dial-timeout`.
#[tokio::test]
#[ignore = "slow"]
async fn members_without_a_majority_are_described_and_awaited() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let endpoint = cluster.members[0].endpoint().to_owned();
    for command in [
        &["user", "add", "root", "--new-user-password=secret"][..],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ] {
        let (_, error) = ctl(&endpoint, command);
        assert_eq!(error, "", "{command:?}");
    }
    for member in &mut cluster.members[1..] {
        member.kill().await;
    }
    cluster.members[0].until_line("1 of 3 members are reachable from here", TIMEOUT).await;
    let login = ["--user=root:secret", "--command-timeout=1s", "-w=json"];
    let (status, error) = ctl(&endpoint, &[&login[..], &["endpoint", "status"]].concat());
    let status: Value = serde_json::from_str(&status).unwrap();
    assert_eq!(status[0]["Status"]["errors"], json!(["etcdserver: no leader"]), "{status}");
    assert!(error.contains("has no leader: it does not reach"), "{error}");
    assert!(error.contains("passwords can only be checked with a majority"), "{error}");
    let (state, error) = ctl(&endpoint, &[&login[..], &["top", "--interval=10ms"]].concat());
    let state: Value = serde_json::from_str(&state).expect(&error);
    assert_eq!(
        state["members"][0]["name"],
        cluster.members[0].launched().addresses.name,
        "{state}"
    );

    let mut health = Command::new(quoratectl());
    health.args(["--endpoints", &endpoint, "--user=root:secret", "--dial-timeout=100ms"]);
    health.args(["--command-timeout=60s", "endpoint", "health"]);
    let health = health.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    cluster.members[1].restart();
    let health = health.wait_with_output().unwrap();
    assert!(health.status.success(), "{}", String::from_utf8(health.stderr).unwrap());
}

/// Regression: for an unreachable endpoint, per-endpoint commands such as `endpoint health` printed only "context
/// deadline exceeded", and `watch` printed nothing.
#[test]
#[ignore = "slow"]
fn unreachable_endpoints_are_explained() {
    let server = Server::start_alone(&program_under_test());
    let tls = server.endpoint().replace("http://", "https://");
    let closed = MemberAddresses::free("closed").client_url;
    for (endpoint, expected) in [(&tls, "does not use TLS"), (&closed, "Connection refused")] {
        for command in [&["endpoint", "health"][..], &["endpoint", "status"], &["defrag"]] {
            let (_, error) = ctl(endpoint, &[&["--command-timeout=300ms"], command].concat());
            assert_eq!(error.matches("Warning: ").count(), 1, "{command:?}: {error}");
            assert!(error.contains(expected), "{command:?}: {error}");
        }
        let mut watch = Command::new(quoratectl());
        watch.args(["--endpoints", endpoint, "--command-timeout=300ms", "watch", "a"]);
        let mut watch = watch.stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(watch.stderr.take().unwrap()).lines();
        let line = lines.next().expect("a warning").unwrap();
        watch.kill().unwrap();
        watch.wait().unwrap();
        assert!(line.starts_with("Warning: ") && line.contains(expected), "{line}");
    }
}

#[tokio::test]
async fn redis_keys_are_migrated_with_their_types_and_expiry() {
    let start = || {
        Server::start_alone_with(
            &program_under_test(),
            &["--quorate-redis-urls=redis://127.0.0.1:0"],
        )
    };
    let from = start();
    let to = start();
    let mut source = Redis::to(&from).await;
    for command in [
        "SET s text PX 600000",
        "RPUSH l 1 2 3",
        "HSET h a 1 b 2",
        "HEXPIRE h 600 FIELDS 1 b",
        "SADD m x y",
        "ZADD z 1.5 a 2 b",
        "XADD x 1-1 f v",
        "XADD x 2-1 f v",
        "XGROUP CREATE x g 0",
        "XREADGROUP GROUP g c COUNT 1 STREAMS x >",
        "XDEL x 1-1",
        "XGROUP CREATECONSUMER x g idle",
        "SELECT 3",
        "SET other 1",
        "SELECT 0",
    ] {
        let reply = source.try_call(command).await.unwrap();
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
    let from = address(&from).await;
    let to = address(&to).await;
    let run = |more: &[&str]| {
        let mut command = Command::new(quoratectl());
        command.args(["migrate", &format!("--from=redis://{from}"), &format!("--to=redis://{to}")]);
        command.args(more).output().unwrap()
    };
    let copied = run(&[]);
    assert!(String::from_utf8(copied.stdout).unwrap().starts_with("Copied 7 keys"));
    let mut target = Redis::at(&to).await.unwrap();
    for command in [
        "GET s",
        "LRANGE l 0 -1",
        "HGET h b",
        "SCARD m",
        "ZRANGE z 0 -1 WITHSCORES",
        "XRANGE x - +",
        "XPENDING x g",
        "XINFO GROUPS x",
        "DBSIZE",
    ] {
        let expected = source.try_call(command).await.unwrap();
        assert_eq!(target.try_call(command).await.unwrap(), expected, "{command}");
    }
    assert_ne!(target.try_call("PTTL s").await.unwrap(), ":-1");
    assert_eq!(target.try_call("HPERSIST h FIELDS 2 a b").await.unwrap(), ":-1 :1");
    assert!(!run(&[]).status.success(), "the target has keys");
    source.try_call("DEL l").await.unwrap();
    assert!(run(&["--overwrite"]).status.success());
    assert_eq!(target.try_call("EXISTS l").await.unwrap(), ":0");
    target.try_call("SELECT 5").await.unwrap();
    target.try_call("SET foreign 1").await.unwrap();
    let refused = String::from_utf8(run(&["--overwrite"]).stderr).unwrap();
    assert!(refused.contains("database 5 has keys only on the target"), "{refused}");
    assert!(run(&["--overwrite", "--leave-behind"]).status.success());
    // A leading zero in the port gives the same server a second address.
    let (from, to) = (format!("--from=redis://{to}"), to.replace(':', ":0"));
    let mut to_itself = Command::new(quoratectl());
    to_itself.args(["migrate", "--overwrite", &from, &format!("--to=redis://{to}")]);
    let refused = String::from_utf8(to_itself.output().unwrap().stderr).unwrap();
    assert!(refused.contains("copied to itself"), "{refused}");
}
