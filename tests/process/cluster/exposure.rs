//! No setting that is missing opens the data to other hosts: the peer port is no way around a login, and TLS does not
//! turn off by omission. `crates/base/src/config/ports.rs` tests what follows from the settings alone.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use support::certificates::Authority;
use support::ctl::{ctl, stdout, try_ctl};
use support::ports::free_port;
use support::program::quoratectl;
use support::server::{Launch, MemberAddresses, SMALL_SEGMENTS, Server, program_under_test};

const TIMEOUT: Duration = Duration::from_secs(60);
const TRUSTED: &str = "--quorate-trusted-network";
const ROOT: &str = "--user=root:secret";

/// The flag that opens the peer port of `own` to other hosts.
fn open_port(own: &MemberAddresses) -> String {
    format!("--listen-peer-urls={}", own.peer_url.replace("127.0.0.1", "0.0.0.0"))
}

fn add_root(endpoint: &str) {
    ctl(endpoint, "user add root:secret");
    ctl(endpoint, "user grant-role root root");
}

async fn assert_exits(member: &mut Server, words: &[&str]) {
    assert_eq!(member.until_exit(TIMEOUT).await.code(), Some(1));
    let line = member.until_line(words[0], TIMEOUT).await;
    assert!(words.iter().all(|word| line.contains(word)), "{line}");
}

#[tokio::test]
async fn open_peer_port_and_logins_exclude_each_other() {
    let all = [MemberAddresses::free("a")];
    let open = open_port(&all[0]);
    let mut member = Server::spawn(&program_under_test(), &all[0], &all, &[&open]);
    member.until_ready().await;
    let endpoint = &all[0].client_url;
    add_root(endpoint);
    let refusal = try_ctl(endpoint, "auth enable").unwrap_err();
    assert!(refusal.contains("the peer port of a ") && refusal.contains(TRUSTED), "{refusal}");

    // After a kill, each change is only in the log.
    member.kill().await;
    member.restart_with(&[&open, TRUSTED]);
    member.until_ready().await;
    ctl(endpoint, "auth enable");
    member.kill().await;
    member.restart_with(&[&open]);
    assert_exits(&mut member, &["cannot start", "authentication is enabled", TRUSTED]).await;

    member.restart_with(&[&open, TRUSTED]);
    member.until_ready().await;
    ctl(endpoint, &format!("{ROOT} auth disable"));
    member.kill().await;
    member.restart_with(&[&open]);
    member.until_ready().await;
    ctl(endpoint, "put key value");
}

#[tokio::test]
#[ignore = "slow"]
async fn open_peer_port_of_another_member_is_no_way_around_logins() {
    let all = ["a", "b", "c"].map(MemberAddresses::free);
    let open = open_port(&all[2]);
    let spawn = |at: usize, flags| Server::spawn(&program_under_test(), &all[at], &all, flags);
    let flags = [open.as_str()];
    let mut members = [spawn(0, &[]), spawn(1, &[]), spawn(2, &flags)];
    for member in &mut members {
        member.until_ready().await;
    }
    let endpoint = &all[0].client_url;
    add_root(endpoint);
    let refusal = try_ctl(endpoint, "auth enable").unwrap_err();
    assert!(refusal.contains("the peer port of c "), "{refusal}");

    // A member that was away passes a time with logins, and stays.
    members[2].kill().await;
    ctl(endpoint, "auth enable");
    ctl(endpoint, &format!("{ROOT} auth disable"));
    members[2].restart();
    members[2].until_ready().await;
    ctl(&all[2].client_url, "put key value");

    members[2].kill().await;
    ctl(endpoint, "auth enable");
    members[2].restart();
    assert_exits(&mut members[2], &["this member exits", TRUSTED]).await;
    members[2].restart_with(&[&open, TRUSTED]);
    members[2].until_ready().await;
    assert_eq!(ctl(&all[2].client_url, &format!("{ROOT} get key")), "key\nvalue\n");
}

/// Regression: a member that had missed the addition of its leader refused that leader's certificate for good.
#[tokio::test]
#[ignore = "slow"]
async fn returning_member_learns_the_host_of_a_new_leader() {
    let ca = Authority::new();
    let all = [1, 2, 3, 4].map(|number| {
        let host = format!("127.0.0.{number}");
        let mut own = MemberAddresses::free(&format!("m{number}"));
        own.peer_url = own.peer_url.replace("http://127.0.0.1", &format!("https://{host}"));
        ca.issue_to(&own.name, &host);
        own
    });
    let spawn = |at: usize, listed: &[MemberAddresses], state: &str| {
        let name = &all[at].name;
        // All connections come from 127.0.0.1.
        let flags = ca.flags(&format!(
            "--peer-cert-file=@{name}.crt --peer-key-file=@{name}.key --peer-trusted-ca-file=@ca.pem \
             --peer-skip-client-san-verification --strict-reconfig-check=false --initial-cluster-state={state}"
        ));
        let flags = Vec::from_iter(flags.iter().map(String::as_str));
        Server::spawn(&program_under_test(), &all[at], listed, &flags)
    };
    let mut members = [0, 1, 2].map(|at| spawn(at, &all[..3], "new"));
    for member in &mut members {
        member.until_ready().await;
    }
    members[2].kill().await;
    let old = format!("{},{}", all[0].client_url, all[1].client_url);
    ctl(&old, &format!("member add m4 --peer-urls={}", all[3].peer_url));
    let mut added = spawn(3, &all, "existing");
    added.until_ready().await;
    let status = ctl(&all[3].client_url, "endpoint status");
    let id = status.split(", ").nth(1).unwrap();
    ctl(&format!("{old},{}", all[3].client_url), &format!("move-leader {id}"));

    members[2].restart();
    members[2].until_ready().await;
    ctl(&all[2].client_url, "put key value");
}

/// Starts a member whose client URLs are the defaults of a package, as in the image.
fn launch_packaged(dir: &Path, port: u16, flags: &[&str]) -> Server {
    let url = format!("http://127.0.0.1:{port}");
    let packaged =
        format!("{} --listen-client-urls={url} --advertise-client-urls={url}", SMALL_SEGMENTS.1);
    // `Launch` sets all URLs, so drop the flags that it appends.
    let script = format!(
        "exec \"$0\" --data-dir={}/data --listen-peer-urls=http://127.0.0.1:0 {}",
        dir.display(),
        flags.join(" ")
    );
    Server::launch(Launch {
        within: ["sh", "-c", &script].map(Into::into).into(),
        environment: vec![(SMALL_SEGMENTS.0.into(), packaged.into())],
        ..Launch::alone(&program_under_test(), dir, &[])
    })
}

/// Regression: the image ignored its certificates, and a mistyped variable turned TLS off.
#[tokio::test]
async fn default_urls_use_tls_from_the_first_certificate_on() {
    let scratch = tempfile::tempdir().unwrap();
    let certs = scratch.path().join("certs").display().to_string();
    stdout(Command::new(quoratectl()).args(["cert", "init", "m=127.0.0.1", "--dir", &certs]));
    let port = free_port();
    let mut member =
        launch_packaged(scratch.path(), port, &[&format!("--quorate-tls-dir={certs}/m")]);
    member.until_ready().await;
    ctl(&format!("https://127.0.0.1:{port}"), &format!("put key value --tls-dir={certs}/root"));
    member.kill().await;

    let mut member = launch_packaged(scratch.path(), port, &[]);
    assert_exits(&mut member, &["has used TLS", "--listen-client-urls"]).await;

    let plain = format!("http://127.0.0.1:{port}");
    let explicit = format!("--listen-client-urls={plain} --advertise-client-urls={plain}");
    let mut member = launch_packaged(scratch.path(), port, &[&explicit]);
    member.until_ready().await;
    assert_eq!(ctl(&plain, "get key"), "key\nvalue\n");
}
