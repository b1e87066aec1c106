//! Notices: `top`, `endpoint health`, the console, the metrics, the log and systemd show the same diagnosis.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{RecordBackupRequest, ReplaceRequest};
use quorate_tasks::clock;
use rustix::process::Signal;
use serde_json::Value;
use support::certificates::Authority;
use support::client::{channel, http_get};
use support::cluster::{Cluster, status};
use support::ctl::{command_line, ctl, try_ctl};
use support::ports::free_port;
use support::relay::{Link, Relay, port_owner};
use support::server::{Launch, MemberAddresses, Server, program_under_test};
use support::wait::{until, until_true};
use tempfile::TempDir;

const TIMEOUT: Duration = Duration::from_secs(60);

const DAY: Duration = Duration::from_hours(24);

/// The notices that `top` shows with `flags`.
fn top(endpoints: &str, flags: &str) -> Vec<Value> {
    let line = format!("top --interval=1ms -w json {flags}");
    let state: Value = serde_json::from_str(&ctl(endpoints, line.trim_end())).unwrap();
    state["notices"].as_array().unwrap().clone()
}

async fn console(endpoint: &str) -> Vec<Value> {
    let overview = http_get(endpoint, "/console/api/cluster").await;
    assert!(!overview.contains("text_for_root"), "{overview}");
    serde_json::from_str::<Value>(&overview).unwrap()["notices"].as_array().unwrap().clone()
}

/// The notices as lines of the form `MEMBERS: KIND: TEXT`.
fn lines(notices: &[Value]) -> String {
    let line = |notice: &Value| {
        let members = notice["members"].as_array().unwrap().iter().filter_map(Value::as_str);
        let [kind, text] = ["kind", "text"].map(|field| notice[field].as_str().unwrap());
        format!("{}: {kind}: {text}\n", Vec::from_iter(members).join(", "))
    };
    notices.iter().map(line).collect()
}

/// Waits until `top` and the console of `member` show the same notices, among them one of its own of this `kind`.
/// Checks that its other outputs have that one, too, and returns the [`lines`] of all.
pub(crate) async fn until_notice(member: &Server, kind: &str) -> String {
    let at = member.endpoint();
    let metric = format!("quorate_notices{{kind=\"{kind}\"");
    until_true(&metric, async || http_get(at, "/metrics").await.contains(&metric)).await;
    let notices = until("the same notices in top and the console", async || {
        let shown = top(at, "");
        (shown == console(at).await).then_some(shown)
    })
    .await;
    let all = lines(&notices);
    let notice = notices.iter().find(|notice| notice["kind"] == kind).expect(&all);
    // The error of a connection can change while the notice lasts.
    let text = notice["text"].as_str().unwrap().split(": ").next().unwrap();
    let health = try_ctl(at, "endpoint health --command-timeout=2s").unwrap_or_else(|text| text);
    assert!(health.contains(text), "{health}");
    member.until_line(&format!("\"notice\":\"{kind}\""), TIMEOUT).await;
    all
}

/// Waits until neither `top` nor the console has a notice.
pub(crate) async fn until_no_notice(member: &Server) {
    let at = member.endpoint();
    until_true("no notice", async || console(at).await.is_empty() && top(at, "").is_empty()).await;
    assert!(!http_get(at, "/metrics").await.contains("quorate_notices{"));
}

#[tokio::test]
#[ignore = "slow"]
async fn dead_and_hung_members_and_a_lost_majority_are_reported_until_they_end() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    cluster.make_leader(2).await;
    until_no_notice(&cluster.members[0]).await;
    let killed_at = clock::now();
    cluster.members[2].kill().await;
    loop {
        let notices = console(cluster.members[0].endpoint()).await;
        if killed_at.elapsed() > Duration::from_secs(2) {
            break;
        }
        assert_eq!(lines(&notices), "", "a failover's first seconds");
    }
    for member in &cluster.members[..2] {
        until_notice(member, "unreachable").await;
    }
    until_notice(&cluster.members[1], "no_failure_tolerated").await;
    let all = until_notice(&cluster.members[0], "no_failure_tolerated").await;
    assert!(
        all.contains("member1, member2: unreachable: cannot reach member3: Connection refused"),
        "{all}"
    );
    let survivors = cluster.endpoints()[..2].join(",");
    try_ctl(&survivors, "endpoint health").expect("a notice changes no exit code");

    cluster.members[1].kill().await;
    let all = until_notice(&cluster.members[0], "no_leader").await;
    assert!(all.contains("it does not reach member2 and member3"), "{all}");

    cluster.members[1..].iter_mut().for_each(Server::restart);
    until_no_notice(&cluster.members[0]).await;
    cluster.members[0].until_line("no longer reported: cannot reach member3", TIMEOUT).await;

    cluster.members[1].signal(Signal::STOP);
    let all = until_notice(&cluster.members[0], "unreachable").await;
    assert!(all.contains("cannot reach member2: "), "{all}");
    cluster.members[1].signal(Signal::CONT);
    until_no_notice(&cluster.members[0]).await;
}

/// Three members, and the link that cuts the first off from the others.
fn cluster_with_a_link() -> (Cluster, Link, Vec<Relay>) {
    let link = Link::default();
    let first_pid = Arc::new(OnceLock::new());
    let own = [1, 2, 3].map(|number| MemberAddresses::free(&format!("m{number}")));
    let relay = |(at, addresses): (usize, &MemberAddresses)| {
        let link = link.clone();
        let first_pid = Arc::clone(&first_pid);
        Relay::start(&addresses.peer_url, move |port| {
            let is_of_first = at == 0 || port_owner(&[*first_pid.wait()], port).is_some();
            is_of_first.then(|| link.clone()).into_iter().collect()
        })
    };
    let relays = Vec::from_iter(own.iter().enumerate().map(relay));
    let relayed = |at: usize| MemberAddresses { peer_url: relays[at].url(), ..own[at].clone() };
    let all = [0, 1, 2].map(relayed);
    let spawn = |at: usize| {
        let listen = format!("--listen-peer-urls={}", own[at].peer_url);
        Server::spawn(&program_under_test(), &all[at], &all, &[&listen])
    };
    let mut members = Vec::from([0, 1, 2].map(spawn));
    first_pid.set(members[0].process_id()).unwrap();
    members.iter_mut().for_each(Server::wait_until_ready);
    (Cluster { members }, link, relays)
}

/// Regression: beside two healthy members, the tools and the console said that the majority was lost.
#[tokio::test]
#[ignore = "slow"]
async fn member_that_is_cut_off_does_not_say_that_the_cluster_is_down() {
    let (cluster, link, _relays) = cluster_with_a_link();
    let [first, second, _] = &cluster.members[..] else { unreachable!() };
    link.set_cut(true);
    first.until_line("\"notice\":\"no_leader\"", TIMEOUT).await;
    second.until_line("the next failure stops writes", TIMEOUT).await;
    let all = cluster.endpoints().join(",");
    // Each console shows the part of the cluster that its member reaches.
    until_true("the same notices in top and the consoles", async || {
        let mut parts =
            [console(first.endpoint()).await, console(second.endpoint()).await].concat();
        let mut shown = top(&all, "");
        for notices in [&mut parts, &mut shown] {
            notices.sort_by_key(Value::to_string);
        }
        shown == parts
    })
    .await;
    let health = try_ctl(&all, "endpoint health --command-timeout=2s").unwrap_err();
    assert_eq!(health.matches(" is healthy").count(), 2, "{health}");
    let put = try_ctl(first.endpoint(), "put a b --command-timeout=1s").unwrap_err();
    for output in [health, put] {
        assert!(
            output.contains("m1: this member has no leader: it does not reach m2 and m3"),
            "{output}"
        );
        assert!(output.contains("m1: cannot reach m2: "), "{output}");
        assert!(
            !output.contains("lost majority") && !output.contains("the cluster has no"),
            "{output}"
        );
    }
    link.set_cut(false);
    until_no_notice(first).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn unstarted_members_do_not_hide_that_the_next_failure_stops_writes() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let at = cluster.members[0].endpoint().to_owned();
    let url = MemberAddresses::free("new").peer_url;
    let id = status(cluster.members[2].endpoint()).await.unwrap().header.unwrap().member_id;
    let change = async |line: String| until(&line, async || try_ctl(&at, &line).ok()).await;
    let replacement = ReplaceRequest { id, peer_urls: vec![url.clone()] };
    let mut operate = OperateClient::new(channel(&at, TIMEOUT));
    until_true("the replacement", async || operate.replace(replacement.clone()).await.is_ok())
        .await;
    let all = until_notice(&cluster.members[0], "left_over").await;
    assert!(all.contains("the replacement of member3 is not complete"), "{all}");
    let notices = top(&at, "");
    let cancel = notices[0]["command"].as_str().unwrap();
    change(cancel.strip_prefix("quoratectl ").unwrap().to_owned()).await;
    until_no_notice(&cluster.members[0]).await;

    change(format!("member add new --learner --peer-urls={url}")).await;
    cluster.members[2].kill().await;
    until_notice(&cluster.members[0], "no_failure_tolerated").await;
    let all = until_notice(&cluster.members[0], "not_started").await;
    assert!(all.contains(&url) && all.contains("the next failure stops writes"), "{all}");
}

#[tokio::test]
#[ignore = "slow"]
async fn certificates_are_reported_before_they_expire_and_until_they_are_renewed() {
    let authority = Authority::new();
    authority.issue_for("member", Some(29 * DAY));
    let addresses = MemberAddresses::free("m1");
    let secure = format!("https://127.0.0.1:{}", free_port());
    let flags = authority.flags(&format!(
        "--listen-client-urls={},{secure} --cert-file=@member.crt --key-file=@member.key \
         --trusted-ca-file=@ca.pem --client-cert-auth",
        addresses.client_url
    ));
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    let all = [addresses];
    let mut member = Server::spawn(&program_under_test(), &all[0], &all, &flags);
    member.wait_until_ready();
    let all = until_notice(&member, "certificate_expires").await;
    assert!(all.contains("member.crt expires on 2"), "{all}");
    authority.issue_for("member", Some(31 * DAY));
    until_no_notice(&member).await;

    let connect = |lifetime| {
        authority.issue_for("app", Some(lifetime));
        let flags = authority.flags("--cacert=@ca.pem --cert=@app.crt --key=@app.key");
        ctl(&secure, &format!("get a {}", flags.join(" ")));
    };
    connect(DAY);
    let all = until_notice(&member, "certificate_expires").await;
    assert!(
        all.contains("a client's certificate expires on 2") && all.contains("\"app\""),
        "{all}"
    );
    connect(365 * DAY);
    until_no_notice(&member).await;
}

#[tokio::test]
#[ignore = "slow"]
async fn stopped_backup_is_reported_until_it_runs_again_or_is_dismissed() {
    let member = Server::start_alone(&program_under_test());
    let at = member.endpoint();
    let dir = TempDir::new().unwrap();
    let location = dir.path().display().to_string();
    let stop_backup = async || {
        let request = RecordBackupRequest { location: location.clone(), valid_seconds: 1 };
        OperateClient::new(channel(at, TIMEOUT)).record_backup(request).await.unwrap();
        until_notice(&member, "backup_stopped").await
    };
    assert!(ctl(at, "backup dismiss").contains("No backup has stopped"));
    for mode in ["--continuous", "--every=1h"] {
        assert!(stop_backup().await.contains(&location));
        let mut uploader = command_line(at, &format!("backup run --dir={location} {mode}"));
        let mut uploader = uploader.spawn().unwrap();
        until_no_notice(&member).await;
        uploader.kill().unwrap();
        uploader.wait().unwrap();
    }
    assert_eq!(status(at).await.unwrap().header.unwrap().revision, 1);

    stop_backup().await;
    for line in [
        "user add root --new-user-password=secret",
        "user grant-role root root",
        "user add ann --new-user-password=secret",
        "auth enable",
    ] {
        ctl(at, line);
    }
    assert!(lines(&top(at, "--user=root:secret")).contains(&location));
    let others = lines(&top(at, "--user=ann:secret"));
    assert!(others.contains("backup_stopped") && !others.contains(&location), "{others}");
    let refusal = try_ctl(at, "backup dismiss --user=ann:secret").unwrap_err();
    assert!(refusal.contains("permission denied"), "{refusal}");
    ctl(at, "backup dismiss --user=root:secret");
    until_true("no notice", async || top(at, "--user=root:secret").is_empty()).await;
    try_ctl(at, &format!("backup dismiss {location} --user=root:secret")).unwrap_err();
}

#[tokio::test]
#[ignore = "slow"]
async fn leftovers_are_reported_to_systemd_too() {
    let dir = TempDir::new().unwrap();
    let socket = dir.path().join("notify");
    let systemd = UnixDatagram::bind(&socket).unwrap();
    systemd.set_read_timeout(Some(TIMEOUT)).unwrap();
    let until_status = |is_expected: &dyn Fn(&str) -> bool| loop {
        let mut message = [0; 4096];
        let length = systemd.recv(&mut message).unwrap();
        let message = str::from_utf8(&message[..length]).unwrap();
        if message.strip_prefix("STATUS=").is_some_and(is_expected) {
            return;
        }
    };
    let data_dir = dir.path().join("data");
    let mut launch = Launch::alone(&program_under_test(), &data_dir, &[]);
    launch.environment.push(("NOTIFY_SOCKET".into(), socket.into()));
    let mut member = Server::launch(launch);
    member.wait_until_ready();
    for name in ["restore.new", "old-20270101", "damaged-20270101"] {
        fs::create_dir(data_dir.join(name)).unwrap();
        assert!(until_notice(&member, "left_over").await.contains(name));
        until_status(&|status| status.contains(name));
        fs::remove_dir(data_dir.join(name)).unwrap();
        until_no_notice(&member).await;
        until_status(&str::is_empty);
    }
}
