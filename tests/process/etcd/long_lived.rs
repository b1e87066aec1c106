//! Watch, Observe, Lock and Campaign while users change, and the size of their responses.

use std::time::Duration;

use futures_util::stream;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    DeleteRangeRequest, RangeRequest, WatchCreateRequest, WatchRequest,
};
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3electionpb::{CampaignRequest, LeaderRequest};
use quorate_proto::v3lockpb::LockRequest;
use quorate_proto::v3lockpb::lock_client::LockClient;
use support::client::{channel, get, kv, put, revision, watch};
use support::program::{output, quoratectl};
use support::server::{Server, program_under_test};
use support::watch::create;
use tonic::Status;

use super::auth::{enable, login, with};

const DEADLINE: Duration = Duration::from_secs(60);

/// Starts the four calls as `user`, runs the shell command `change` as root, and gives each call something to report.
/// Returns their errors, which are empty for the calls that have continued.
async fn errors_after(flags: &[&str], change: &str) -> [String; 4] {
    let server = Server::start_alone_with(&program_under_test(), flags);
    let (endpoint, at) = (server.endpoint(), channel(server.endpoint(), DEADLINE));
    let mut keys = kv(at.clone());
    for holder in ["b/lock/0", "b/office/0", "b/observed/0"] {
        keys.put(put(holder, "")).await.unwrap();
    }
    enable(endpoint).await;
    let user = login(endpoint, "user", "user-password").await.unwrap();
    let request_union = Some(RequestUnion::CreateRequest(create("b/observed/1", "", 0)));
    let requests = with(&user, stream::iter([WatchRequest { request_union }]));
    let mut events = watch(at.clone()).watch(requests).await.unwrap().into_inner();
    events.message().await.unwrap();
    let (mut locks, mut elections) = (LockClient::new(at.clone()), ElectionClient::new(at));
    let observed = elections.observe(with(&user, LeaderRequest { name: "b/observed".into() }));
    let mut leaders = observed.await.unwrap().into_inner();
    leaders.message().await.unwrap();

    let lock = locks.lock(with(&user, LockRequest { name: "b/lock".into(), lease: 0 }));
    let campaign = CampaignRequest { name: "b/office".into(), ..Default::default() };
    let operator = async {
        let all = RangeRequest { range_end: "c".into(), ..get("b") };
        while keys.range(with(&user, all.clone())).await.unwrap().into_inner().count < 5 {}
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", change]).env("ctl", quoratectl()).env("QUORATECTL_ENDPOINTS", endpoint);
        output(shell.env("QUORATECTL_USER", "root:root-password"));
        let root = login(endpoint, "root", "root-password").await.unwrap_or_default();
        keys.put(with(&root, put("b/observed/1", ""))).await.unwrap();
        for holder in ["b/lock/0", "b/office/0", "b/observed/0"] {
            let delete = DeleteRangeRequest { key: holder.into(), ..Default::default() };
            keys.delete_range(with(&root, delete)).await.unwrap();
        }
    };
    let calls = async {
        tokio::join!(
            events.message(),
            leaders.message(),
            lock,
            elections.campaign(with(&user, campaign)),
            operator
        )
    };
    let (event, leader, locked, elected, ()) = tokio::time::timeout(DEADLINE, calls).await.unwrap();
    let text = |status: Status| status.message().to_owned();
    let observed = leader.map(|leader| assert_eq!(leader.unwrap().kv.unwrap().key, "b/observed/1"));
    let [observed, locked, elected] =
        [observed.err(), locked.err(), elected.err()].map(|it| it.map(text).unwrap_or_default());
    [event.map_or_else(text, |event| event.unwrap().cancel_reason), observed, locked, elected]
}

#[tokio::test]
#[ignore = "slow"]
async fn calls_share_one_rule_for_changed_users() {
    let key = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(key.path(), "secret").unwrap();
    let jwt = format!("--auth-token=jwt,sign-method=HS256,priv-key={}", key.path().display());
    let (denied, invalid) = ("permission denied", "invalid auth token");
    for (change, expected) in [
        ("$ctl user add other:x; $ctl role add more; $ctl user grant-role user more", ["", ""]),
        ("echo user-password | $ctl user passwd user --interactive=false", ["", ""]),
        ("echo new | $ctl user passwd user --interactive=false", [invalid, ""]),
        ("$ctl user revoke-role user role", [denied, denied]),
        ("$ctl role delete role", [denied, denied]),
        ("$ctl user delete user", [invalid, denied]),
        ("$ctl auth disable", ["", ""]),
    ] {
        for (tokens, expected) in ["--auth-token=simple", &jwt].into_iter().zip(expected) {
            let errors = errors_after(&[tokens], change).await;
            let matches =
                |it: &String| it.ends_with(expected) && it.is_empty() == expected.is_empty();
            assert!(errors.iter().all(matches), "{change} with {tokens}: {errors:?}");
        }
    }
}

/// Regression: a response was ended only after it had exceeded its limit.
#[tokio::test]
async fn past_events_fit_the_default_limit_of_clients() {
    let server = Server::start_alone(&program_under_test());
    let at = channel(server.endpoint(), DEADLINE);
    for _ in 0..4 {
        kv(at.clone()).put(put("a", vec![0; 1_450_000])).await.unwrap();
    }
    for prev_kv in [false, true] {
        let request_union =
            Some(RequestUnion::CreateRequest(WatchCreateRequest { prev_kv, ..create("a", "", 2) }));
        let mut client = watch(at.clone()).max_decoding_message_size(4 << 20);
        let mut responses = client
            .watch(stream::iter([WatchRequest { request_union }]))
            .await
            .unwrap()
            .into_inner();
        responses.message().await.unwrap();
        let mut seen = 1;
        while seen < 5 {
            let response = responses.message().await.unwrap().unwrap();
            seen += response.events.len() as i64;
            assert_eq!(revision(&response.header), seen);
        }
    }
}
