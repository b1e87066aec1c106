//! Recovery that gives up writes: `member continue-alone`, `--force-new-cluster` and `snapshot restore`. It acts only
//! when it is asked to, and uses no revision again.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::{AuthUserChangePasswordRequest, AuthenticateRequest};
use quorate_proto::quorate::operate::membership_client::MembershipClient;
use quorate_proto::quorate::operate::{ContinueAloneRequest, Survivor};
use rustix::process::Signal;
use serde_json::Value;
use support::certificates::Authority;
use support::client::{assert_same_data, channel, get, kv, put, revision, save};
use support::cluster::{Cluster, status};
use support::ctl::{command, ctl, stdout, try_ctl};
use support::program::{output, quoratectl};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::watch::{self, Watch};
use support::zookeeper::{self, ZooKeeper};
use tempfile::TempDir;
use tonic::{Code, Request, Status};

const TIMEOUT: Duration = Duration::from_secs(60);
const CONTINUE: &str = "member continue-alone --yes";
const NO_LEADER: &str = "has had no leader since it started";

async fn write(member: &Server, key: &str) -> i64 {
    let written = kv(channel(member.endpoint(), TIMEOUT)).put(put(key, "v")).await.unwrap();
    revision(&written.into_inner().header)
}

async fn has_key(member: &Server, key: &str) -> bool {
    kv(channel(member.endpoint(), TIMEOUT)).range(get(key)).await.unwrap().into_inner().count == 1
}

async fn kill(members: &mut [Server]) {
    for member in members {
        member.kill().await;
    }
}

/// Returns the revision of the key `kept`. A new member that is killed instead may not remember that it has served, and
/// then takes no calls without a leader.
async fn write_and_stop(member: &mut Server) -> i64 {
    let kept = write(member, "kept").await;
    member.signal(Signal::TERM);
    member.until_exit(TIMEOUT).await;
    kept
}

/// Starts the stopped `member`, which finds no majority.
async fn restart_leaderless(member: &mut Server) {
    member.restart();
    member.until_line(NO_LEADER, TIMEOUT).await;
}

/// Three stopped members, of which the first has the key `kept`, but lacks `lost`. Also returns the revisions of both.
async fn cluster_with_a_lagging_member() -> (Cluster, [i64; 2]) {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let kept = write_and_stop(&mut cluster.members[0]).await;
    let mut lost = 0;
    for _ in 0..20 {
        lost = write(&cluster.members[1], "lost").await;
    }
    kill(&mut cluster.members[1..]).await;
    (cluster, [kept, lost])
}

/// Checks that `member` cancels the watches that resume at or after the `seen` revisions, and uses none of those again.
async fn assert_skipped(member: &Server, seen: [i64; 2]) {
    for start in seen.into_iter().flat_map(|seen| [seen, seen + 1]) {
        let mut watch = Watch::open(member.endpoint());
        watch.create(watch::create("lost", "", start));
        assert!(watch.next().await.created);
        let response = watch.next().await;
        assert!(response.canceled && response.compact_revision > seen[1], "{start}: {response:?}");
    }
    assert!(has_key(member, "kept").await && !has_key(member, "lost").await);
    let next = write(member, "new").await;
    assert!(next > seen[1] && next < 10_i64.pow(14), "{next}");
}

/// The directories in `dir` with a copy of the data, complete or not.
fn copies(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).unwrap().map(|entry| entry.unwrap());
    let copies = entries.filter(|entry| entry.file_name().to_str().unwrap().starts_with("old-"));
    copies.map(|entry| entry.path()).collect()
}

fn member_count(member: &Server) -> usize {
    ctl(member.endpoint(), "member list").lines().count()
}

fn assert_fails(endpoint: &str, line: &str, reason: &str) -> String {
    let error = try_ctl(endpoint, line).unwrap_err();
    assert!(error.contains(reason), "{line}: {error}");
    error
}

async fn call(member: &Server, confirmed: Option<Survivor>) -> Result<Survivor, Status> {
    let request = ContinueAloneRequest { confirmed, ..ContinueAloneRequest::default() };
    let response =
        MembershipClient::new(channel(member.endpoint(), TIMEOUT)).continue_alone(request).await?;
    Ok(response.into_inner().survivor.unwrap())
}

/// Regression: the next leader got a lower fencing token, and a resumed watch missed a change.
#[tokio::test]
#[ignore = "slow"]
async fn survivor_continues_alone_with_unused_revisions() {
    let (mut cluster, seen) = cluster_with_a_lagging_member().await;
    let [survivor, returning, _] = &mut cluster.members[..] else { unreachable!() };
    let endpoint = survivor.endpoint().to_owned();
    let data_dir = survivor.launched().data_dir.clone();
    assert_fails(&endpoint, &format!("--command-timeout=1s {CONTINUE}"), "is stopped, start it");
    assert_fails(&endpoint, "member continue-alone --data-dir=data", "is stopped, start it");
    assert_fails(&format!("{endpoint},{}", returning.endpoint()), CONTINUE, "name the member");

    restart_leaderless(survivor).await;
    let shown = assert_fails(&endpoint, "member continue-alone", "--yes is needed");
    assert!(
        shown.contains(&format!("{} is unreachable", returning.launched().addresses.peer_url)),
        "{shown}"
    );
    assert!(copies(&data_dir).is_empty());

    // As after an attempt that was killed.
    fs::create_dir_all(data_dir.join("old-incomplete/member/left")).unwrap();
    let run = || -> Value {
        serde_json::from_str(&ctl(&endpoint, &format!("{CONTINUE} -w=json"))).unwrap()
    };
    let result = run();
    assert_eq!(result["changed"], true);
    assert_skipped(survivor, seen).await;
    assert_eq!(run()["changed"], false);
    let copy = PathBuf::from(result["copies"][0].as_str().unwrap());
    assert_eq!(copies(&data_dir), std::slice::from_ref(&copy));
    assert!(!copy.join("member/left").exists());
    returning.restart();
    returning.until_line("permanently removed", TIMEOUT).await;

    // The copy is the member as it was before.
    survivor.kill().await;
    let before = Server::launch(Launch { data_dir: copy, ..survivor.launched().clone() });
    before.until_line(NO_LEADER, TIMEOUT).await;
    assert_eq!(revision(&status(&endpoint).await.unwrap().header), seen[0]);
}

/// The survivor was the leader, has a separate log, and is held at its feature level.
#[tokio::test]
#[ignore = "slow"]
async fn running_member_continues_alone_for_root() {
    let scratch = TempDir::new().unwrap();
    let all = ["a", "b"].map(MemberAddresses::free);
    let mut members = all.each_ref().map(|addresses| {
        let dir = scratch.path().join(&addresses.name);
        let log = format!("--wal-dir={}", dir.join("log").display());
        let alone =
            Launch::alone(&program_under_test(), &dir.join("data"), &[&log, "--bcrypt-cost=4"]);
        Server::launch(Launch { addresses: addresses.clone(), all: all.to_vec(), ..alone })
    });
    for member in &mut members {
        member.until_ready().await;
    }
    let mut cluster = Cluster { members: members.into() };
    cluster.make_leader(0).await;
    let endpoint = cluster.endpoints().remove(0);
    for line in
        ["downgrade enable 3.6", "user add root:secret", "user add app:secret", "auth enable"]
    {
        ctl(&endpoint, line);
    }
    let as_root = |line: &str| format!("--user=root:secret {line}");
    let refusal = assert_fails(&endpoint, &as_root(CONTINUE), "has a leader");
    assert!(!refusal.contains("flag"), "{refusal}");
    cluster.members[1].kill().await;

    assert_fails(&endpoint, CONTINUE, "user name is empty");
    assert_fails(&endpoint, &format!("--user=root:wrong {CONTINUE}"), "authentication failed");
    assert_fails(&endpoint, &format!("--user=app:secret {CONTINUE}"), "permission denied");
    assert!(ctl(&endpoint, &as_root(CONTINUE)).contains("a now serves alone"));
    ctl(&endpoint, &as_root("put k v"));
    // This fails while a downgrade is enabled.
    ctl(&endpoint, &as_root("downgrade validate 3.6"));
    let [log_copy]: [PathBuf; 1] = copies(&scratch.path().join("a/log")).try_into().unwrap();
    assert!(log_copy.join("IDENTITY").exists() && log_copy.join("wal").exists());
}

/// Regression: the old password worked, although continuing alone applies its change.
#[tokio::test]
#[ignore = "slow"]
async fn old_password_of_root_is_refused_once_its_change_is_logged() {
    // The leader must accept the change before it notices that it has lost its majority.
    let cluster = Cluster::start_with(&program_under_test(), 2, &["--election-timeout=3000"]);
    let leader = cluster.leader().await;
    let endpoint = cluster.members[leader].endpoint();
    ctl(endpoint, "user add root:old");
    ctl(endpoint, "auth enable");
    let mut auth = AuthClient::new(channel(endpoint, Duration::from_secs(2)));
    let login = AuthenticateRequest { name: "root".into(), password: "old".into() };
    let token = auth.authenticate(login).await.unwrap().into_inner().token;

    cluster.members[1 - leader].signal(Signal::STOP);
    let mut change = Request::new(AuthUserChangePasswordRequest {
        name: "root".into(),
        password: "new".into(),
        ..AuthUserChangePasswordRequest::default()
    });
    change.metadata_mut().insert("token", token.parse().unwrap());
    auth.user_change_password(change).await.expect_err("no majority stores it");
    assert_fails(endpoint, &format!("--user=root:old {CONTINUE}"), "cannot check a login yet");
}

#[tokio::test]
#[ignore = "slow"]
async fn zxids_rise_beyond_those_that_were_lost() {
    let flags = ["--quorate-zookeeper-urls=zookeeper://127.0.0.1:0"];
    let mut cluster = Cluster::start_with(&program_under_test(), 3, &flags);
    cluster.members[0].kill().await;
    let create = async |member: &Server| {
        let mut client = ZooKeeper::open(&zookeeper::address(member).await).await;
        client.call(zookeeper::create("/lock", 0)).await.unwrap();
        client.last_zxid
    };
    write(&cluster.members[1], "elected").await;
    let lost = create(&cluster.members[1]).await;
    kill(&mut cluster.members[1..]).await;
    let survivor = &mut cluster.members[0];
    survivor.restart_with(&[flags[0], "--force-new-cluster"]);
    survivor.until_ready().await;
    assert!(create(survivor).await > lost);
}

#[tokio::test]
#[ignore = "slow"]
async fn member_with_older_entries_does_not_continue_alone() {
    let mut cluster = Cluster::start(&program_under_test(), 5);
    write_and_stop(&mut cluster.members[0]).await;
    write(&cluster.members[1], "lost").await;
    kill(&mut cluster.members[2..]).await;
    // A former leader would bring the first member up to date.
    cluster.members[1].kill().await;
    restart_leaderless(&mut cluster.members[1]).await;
    restart_leaderless(&mut cluster.members[0]).await;
    let error = assert_fails(cluster.members[0].endpoint(), CONTINUE, "has newer entries");
    assert!(!error.contains("--force-new-cluster"), "{error}");
    assert!(ctl(cluster.members[1].endpoint(), CONTINUE).contains("responds"));
    assert!(has_key(&cluster.members[1], "lost").await);
}

/// Regression: the removed majority forgot its removal, and served again while the survivor was away.
#[tokio::test]
#[ignore = "slow"]
async fn removed_members_stay_removed_without_the_survivor() {
    let (mut cluster, _) = cluster_with_a_lagging_member().await;
    let (survivor, others) = cluster.members.split_first_mut().unwrap();
    restart_leaderless(survivor).await;
    ctl(survivor.endpoint(), CONTINUE);
    for is_survivor_up in [true, false] {
        if !is_survivor_up {
            survivor.kill().await;
        }
        for other in &mut *others {
            other.restart();
            other.until_line("permanently removed", TIMEOUT).await;
            assert!(other.until_exit(TIMEOUT).await.success());
        }
    }
    others[0].restart_with(&["--force-new-cluster"]);
    others[0].until_ready().await;
    assert!(has_key(&others[0], "lost").await);
}

/// Regression: both members removed the other, and accepted writes.
#[tokio::test]
#[ignore = "slow"]
async fn two_members_do_not_continue_alone_at_once() {
    let mut cluster = Cluster::start(&program_under_test(), 5);
    cluster.make_leader(4).await;
    write(&cluster.members[0], "kept").await;
    assert_same_data(&cluster.endpoints()).await;
    cluster.members[2..].iter().for_each(|member| member.signal(Signal::STOP));
    kill(&mut cluster.members[2..]).await;
    let [one, other, ..] = &cluster.members[..] else { unreachable!() };
    let shown = tokio::try_join!(call(one, None), call(other, None)).unwrap();
    let results = tokio::join!(call(one, Some(shown.0)), call(other, Some(shown.1)));
    let refusal = results.0.and(results.1).unwrap_err();
    assert!(refusal.message().contains("about to continue alone"), "{refusal}");
}

#[tokio::test]
#[ignore = "slow"]
async fn confirmation_holds_only_for_the_state_that_was_shown() {
    let mut cluster = Cluster::start(&program_under_test(), 2);
    let [survivor, other] = &mut cluster.members[..] else { unreachable!() };
    other.kill().await;
    let shown = call(survivor, None).await.unwrap();
    other.restart();
    other.until_ready().await;
    write(other, "later").await;
    assert_eq!(
        call(survivor, Some(shown.clone())).await.unwrap_err().code(),
        Code::FailedPrecondition
    );
    other.kill().await;
    assert_eq!(call(survivor, Some(shown)).await.unwrap_err().code(), Code::Aborted);

    // A copy that fails changes nothing either.
    let data_dir = &survivor.launched().data_dir;
    assert!(copies(data_dir).is_empty());
    fs::write(data_dir.join("old-incomplete"), "").unwrap();
    assert_fails(survivor.endpoint(), CONTINUE, "cannot be copied");
    other.restart();
    other.until_ready().await;
    assert_eq!(member_count(survivor), 2);
}

#[tokio::test]
async fn web_page_cannot_make_a_member_continue_alone() {
    let member = Server::start_alone_with(&program_under_test(), &["--cors=*"]);
    assert!(call(&member, None).await.unwrap().others.is_empty());
    let mut request = Request::new(ContinueAloneRequest::default());
    request.metadata_mut().insert("origin", member.endpoint().parse().unwrap());
    let refusal =
        MembershipClient::new(channel(member.endpoint(), TIMEOUT)).continue_alone(request).await;
    assert_eq!(refusal.unwrap_err().code(), Code::PermissionDenied);
}

#[tokio::test]
async fn continue_alone_without_logins_needs_the_certificate_of_root() {
    let authority = Authority::new();
    for name in ["server", "app", "root"] {
        authority.issue(name);
    }
    let flags = authority.flags("--cert-file=@server.crt --key-file=@server.key --trusted-ca-file=@ca.pem --client-cert-auth");
    let mut addresses = MemberAddresses::free("a");
    addresses.client_url = addresses.client_url.replace("http:", "https:");
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    let mut member =
        Server::spawn(&program_under_test(), &addresses, std::slice::from_ref(&addresses), &flags);
    member.until_ready().await;
    let line = |user: &str| {
        authority
            .flags(&format!("--cacert=@ca.pem --cert=@{user}.crt --key=@{user}.key {CONTINUE}"))
            .join(" ")
    };
    assert_fails(member.endpoint(), &line("app"), "client certificate of root");
    assert!(ctl(member.endpoint(), &line("root")).contains("nothing was changed"));
}

/// Regression: such a request outlived a start, and removed the majority after a later power failure.
#[tokio::test]
#[ignore = "slow"]
async fn request_of_release_0_8_0_never_acts() {
    let (mut cluster, _) = cluster_with_a_lagging_member().await;
    let request = cluster.members[0].launched().data_dir.join("member/CONTINUE_ALONE");
    fs::write(&request, "").unwrap();
    restart_leaderless(&mut cluster.members[0]).await;
    assert!(!request.exists());
    cluster.members[1].restart();
    cluster.members[0].until_ready().await;
    assert!(has_key(&cluster.members[0], "lost").await);
    assert_eq!(member_count(&cluster.members[0]), 3);
}

#[tokio::test]
#[ignore = "slow"]
async fn force_new_cluster_skips_revisions_only_when_it_removes_a_voter() {
    let (mut cluster, seen) = cluster_with_a_lagging_member().await;
    let survivor = &mut cluster.members[0];
    survivor.restart_with(&["--force-new-cluster"]);
    survivor.until_ready().await;
    assert_skipped(survivor, seen).await;
    let before = write(survivor, "new").await;
    survivor.kill().await;
    survivor.restart();
    survivor.until_ready().await;
    assert_eq!(write(survivor, "new").await, before + 1);
}

/// Regression: the runbook compared revisions, which most writes of the other APIs, users and leases do not change.
#[tokio::test]
#[ignore = "slow"]
async fn backup_is_compared_with_a_survivor_by_its_log_index() {
    let scratch = TempDir::new().unwrap();
    let dir = scratch.path().to_str().unwrap();
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let endpoints = cluster.endpoints();
    write_and_stop(&mut cluster.members[0]).await;
    write(&cluster.members[1], "elected").await;
    ctl(&endpoints[1], "lease grant 600");
    stdout(command(&endpoints[1]).args(["backup", "run", "--once", "--dir", dir]));
    kill(&mut cluster.members[1..]).await;
    restart_leaderless(&mut cluster.members[0]).await;
    let listed = stdout(command(&endpoints[0]).args(["backup", "list", dir, "-w=json"]));
    let saved =
        serde_json::from_str::<Value>(&listed).unwrap()["periods"][0]["index"].as_u64().unwrap();
    assert!(
        stdout(command(&endpoints[0]).args(["backup", "list", dir]))
            .contains(&format!("log index {saved}"))
    );
    let kept = call(&cluster.members[0], None).await.unwrap().last_index;
    assert!(kept < saved, "{kept} {saved}");
    assert_fails(&endpoints[0], "member continue-alone", &format!("log index {kept},"));
}

/// Regression: the revision was chosen when the restore ran, so it was below that of a later recovery.
#[tokio::test]
#[ignore = "slow"]
async fn restore_that_starts_late_exceeds_the_recoveries_in_between() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("snapshot.db");
    let source = Server::start_alone(&program_under_test());
    fs::write(&file, save(source.endpoint()).await).unwrap();
    let [early, late] = ["early", "late"].map(|name| {
        let launch = Launch::alone(&program_under_test(), &scratch.path().join(name), &[]);
        let MemberAddresses { name, peer_url, .. } = &launch.addresses;
        let mut restore = Command::new(quoratectl());
        restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&launch.data_dir);
        restore.args(["--name", name, "--initial-cluster", &format!("{name}={peer_url}")]);
        output(restore.args(["--initial-advertise-peer-urls", peer_url]));
        launch
    });
    let mut last = 0;
    for launch in [late, early] {
        let mut member = Server::launch(launch);
        member.until_ready().await;
        let revision = write(&member, "k").await;
        assert!(revision > last, "{revision} after {last}");
        last = revision;
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn members_that_restore_one_file_skip_to_one_unused_revision() {
    let scratch = TempDir::new().unwrap();
    let file = scratch.path().join("snapshot.db");
    let source = Server::start_alone(&program_under_test());
    let kept = write(&source, "kept").await;
    fs::write(&file, save(source.endpoint()).await).unwrap();
    let mut lost = write(&source, "lost").await;
    // The second restore must also exceed the revisions of the first.
    for round in ["first", "second"] {
        let all = ["a", "b", "c"].map(MemberAddresses::free);
        let list = all.each_ref().map(|it| format!("{}={}", it.name, it.peer_url)).join(",");
        let launches = all.each_ref().map(|addresses| {
            let dir = scratch.path().join(round).join(&addresses.name);
            let mut restore = Command::new(quoratectl());
            restore.args(["snapshot", "restore"]).arg(&file).arg("--data-dir").arg(&dir);
            restore.args(["--name", &addresses.name, "--initial-cluster", &list]);
            output(restore.args(["--initial-advertise-peer-urls", &addresses.peer_url]));
            let alone = Launch::alone(&program_under_test(), &dir, &[]);
            Launch { addresses: addresses.clone(), all: all.to_vec(), ..alone }
        });
        let mut cluster = Cluster { members: launches.map(Server::launch).into() };
        for member in &mut cluster.members {
            member.until_ready().await;
            member.until_line("imported all keys", TIMEOUT).await;
        }
        assert_skipped(&cluster.members[0], [kept, lost]).await;
        assert_same_data(&cluster.endpoints()).await;
        lost = write(&cluster.members[1], "lost").await;
    }
}
