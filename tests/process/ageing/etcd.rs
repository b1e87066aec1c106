//! Clients of the etcd API, and the operator's calls that the tests of the other APIs need, too.

use std::time::Duration;

use futures_util::{Stream, stream};
use quorate_proto::authpb::Permission;
use quorate_proto::authpb::permission::Type;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::watch_request::RequestUnion;
use quorate_proto::etcdserverpb::{
    AuthRoleAddRequest, AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest, AuthUserAddRequest,
    AuthUserDeleteRequest, AuthUserGrantRoleRequest, AuthenticateRequest, LeaseGrantRequest,
    LeaseKeepAliveRequest, LeaseRevokeRequest, MoveLeaderRequest, PutRequest, StatusRequest,
    WatchRequest,
};
use quorate_proto::v3electionpb::election_client::ElectionClient;
use quorate_proto::v3electionpb::{CampaignRequest, LeaderRequest};
use quorate_state::REQUEST_ID_SECONDS;
use support::client::{channel, get, kv, maintenance, put, watch};
use support::cluster::Cluster;
use support::wait::until_true;
use support::watch::create;
use tokio::sync::mpsc;

use super::{Client, Outcome, Run, TIMEOUT};
use crate::etcd::auth::{login, with};

/// The password of `root`, and of the users that clients add.
pub(super) const PASSWORD: &str = "root-password";

/// The number of keys that clients overwrite.
const SETTINGS: u64 = 100;

/// Transfers leadership to the member `at`. Unlike [`Cluster::make_leader`], it logs in.
pub(super) async fn make_leader(cluster: &Cluster, at: usize) {
    let connect = |at: usize| maintenance(channel(cluster.members[at].endpoint(), TIMEOUT));
    let attempt = async || -> Outcome<bool> {
        let token = login(cluster.members[at].endpoint(), "root", PASSWORD).await?;
        let status = connect(at).status(with(&token, StatusRequest {})).await?.into_inner();
        let target_id = status.header.ok_or("a status has a header")?.member_id;
        if status.leader == target_id {
            return Ok(true);
        }
        for other in (0..cluster.members.len()).filter(|&other| other != at) {
            // Ignore errors: a follower refuses, and the next attempt checks the result.
            connect(other).move_leader(with(&token, MoveLeaderRequest { target_id })).await.ok();
        }
        Ok(false)
    };
    until_true("the next member leads", async || attempt().await.unwrap_or(false)).await;
}

/// Runs `work` with the name of a user. That is `root`, or now and then a user and a role that exist only meanwhile.
pub(super) async fn with_user(
    run: &Run,
    client: Client,
    work: impl AsyncFnOnce(&str) -> Outcome,
) -> Outcome {
    if !client.is_one_in(25) {
        return work("root").await;
    }
    let name = client.name();
    let token = login(run.endpoint(client), "root", PASSWORD).await?;
    let mut auth = AuthClient::new(channel(run.endpoint(client), TIMEOUT));
    auth.role_add(with(&token, AuthRoleAddRequest { name: name.clone() })).await?;
    let perm =
        Permission { perm_type: Type::Readwrite.into(), key: "a".into(), range_end: "z".into() };
    let permission = AuthRoleGrantPermissionRequest { name: name.clone(), perm: Some(perm) };
    auth.role_grant_permission(with(&token, permission)).await?;
    let user =
        AuthUserAddRequest { name: name.clone(), password: PASSWORD.into(), ..Default::default() };
    auth.user_add(with(&token, user)).await?;
    let grant = AuthUserGrantRoleRequest { user: name.clone(), role: name.clone() };
    auth.user_grant_role(with(&token, grant)).await?;

    let outcome = work(&name).await;
    auth.user_delete(with(&token, AuthUserDeleteRequest { name: name.clone() })).await?;
    auth.role_delete(with(&token, AuthRoleDeleteRequest { role: name })).await?;
    outcome
}

pub(super) async fn visit(run: &Run, client: Client) -> Outcome {
    with_user(run, client, async |user| Box::pin(run_job(run, client, user)).await).await
}

/// Logs in, registers under a lease, watches, wins an election, and edits a setting. Its streams stay open to the end.
async fn run_job(run: &Run, client: Client, user: &str) -> Outcome {
    let connection = channel(run.endpoint(client), TIMEOUT);
    let credentials = AuthenticateRequest { name: user.into(), password: PASSWORD.into() };
    let token = AuthClient::new(connection.clone()).authenticate(credentials).await?;
    let token = token.into_inner().token;

    let mut leases = LeaseClient::new(connection.clone());
    let granted = leases.lease_grant(with(&token, LeaseGrantRequest { ttl: 5, id: 0 })).await?;
    let lease = granted.into_inner().id;
    let (_renewing, requests) = open_stream(LeaseKeepAliveRequest { id: lease });
    let mut renewals = leases.lease_keep_alive(with(&token, requests)).await?.into_inner();
    renewals.message().await?.ok_or("the keep-alives have ended")?;

    let key = format!("jobs/{}/address", client.name());
    let request_union = Some(RequestUnion::CreateRequest(create(&key, "", 0)));
    let (_watching, requests) = open_stream(WatchRequest { request_union });
    let mut events = watch(connection.clone()).watch(with(&token, requests)).await?.into_inner();
    events.message().await?.ok_or("the watch has ended")?;
    let mut keys = kv(connection.clone());
    keys.put(with(&token, PutRequest { lease, ..put(key, [b'a'; 100]) })).await?;
    let response = events.message().await?.ok_or("the watch has ended")?;
    response.events.first().ok_or("the watch was canceled")?;

    let name = format!("jobs/{}/leader", client.name());
    let mut elections = ElectionClient::new(connection);
    let campaign = CampaignRequest { name: name.clone().into(), lease, value: "me".into() };
    elections.campaign(with(&token, campaign)).await?;
    let observed = elections.observe(with(&token, LeaderRequest { name: name.into() })).await?;
    let mut leaders = observed.into_inner();
    leaders.message().await?.ok_or("the observation has ended")?;

    // Each setting keeps its size, of up to 6 KB. Its value does not compress.
    let setting = client.0 % SETTINGS;
    let key = format!("settings/{setting}");
    let mut value = vec![0; 100 + 60 * setting as usize];
    fastrand::Rng::with_seed(client.0).fill(&mut value);
    keys.range(with(&token, get(key.clone()))).await?;
    let mut edit = with(&token, put(key, value));
    if run.outlasts(Duration::from_secs(REQUEST_ID_SECONDS.into())) {
        edit.metadata_mut().insert("quorate-request-id", client.name().parse()?);
    }
    keys.put(edit).await?;

    if !client.dies() {
        leases.lease_revoke(with(&token, LeaseRevokeRequest { id: lease })).await?;
    }
    Ok(())
}

/// A stream of one request that ends when the sender is dropped. An endless one would keep its connection open.
fn open_stream<T>(request: T) -> (mpsc::UnboundedSender<T>, impl Stream<Item = T>) {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    sender.send(request).unwrap();
    (sender, stream::poll_fn(move |context| receiver.poll_recv(context)))
}
