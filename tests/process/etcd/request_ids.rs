//! Writes with a request id take effect once: on any member, after failovers and restarts, and separately for each user.

use std::time::Duration;

use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::request_op::Request as Operation;
use quorate_proto::etcdserverpb::{
    AuthEnableRequest, AuthUserAddRequest, AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest,
    AuthenticateRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseLeasesRequest,
    LeaseRevokeRequest, PutRequest, RequestOp, ResponseHeader, TxnRequest,
};
use quorate_proto::quorate::operate::FeaturesRequest;
use quorate_proto::quorate::operate::operate_client::OperateClient;
use support::client::{channel, get, http_post_with, kv, put, revision};
use support::cluster::Cluster;
use support::server::{Server, program_under_test};
use tonic::transport::Channel;
use tonic::{Code, Request};

fn connect(server: &Server) -> Channel {
    channel(server.endpoint(), Duration::from_secs(60))
}

fn with_id<M>(id: &str, message: M) -> Request<M> {
    let mut request = Request::new(message);
    request.metadata_mut().insert("quorate-request-id", id.parse().unwrap());
    request
}

/// Sends one write of each kind. Returns their responses as text, without the member and the term.
async fn write_all(server: &Server) -> Result<Vec<String>, tonic::Status> {
    macro_rules! text {
        ($call:expr) => {{
            let mut response = $call.await?.into_inner();
            response.header =
                Some(ResponseHeader { revision: revision(&response.header), ..Default::default() });
            format!("{response:?}")
        }};
    }
    let (mut kv, mut leases) = (kv(connect(server)), LeaseClient::new(connect(server)));
    let swap = |value| PutRequest { prev_kv: true, ..put("k", value) };
    let operations = [Operation::RequestPut(swap("3")), Operation::RequestRange(get("k"))];
    let success = operations.map(|it| RequestOp { request: Some(it) }).to_vec();
    let delete = DeleteRangeRequest { key: "k".into(), prev_kv: true, ..Default::default() };
    Ok(vec![
        text!(kv.put(with_id("1", swap("1")))),
        text!(kv.put(with_id("2", swap("2")))),
        text!(kv.txn(with_id("3", TxnRequest { success, ..Default::default() }))),
        text!(kv.delete_range(with_id("4", delete))),
        text!(leases.lease_grant(with_id("5", LeaseGrantRequest { id: 0, ttl: 600 }))),
        text!(leases.lease_grant(with_id("6", LeaseGrantRequest { id: 7, ttl: 600 }))),
        text!(leases.lease_revoke(with_id("7", LeaseRevokeRequest { id: 7 }))),
    ])
}

/// Repeats [`write_all`] until no failover interrupts it.
async fn responses(server: &Server) -> Vec<String> {
    for _ in 0..10 {
        match write_all(server).await {
            Ok(responses) => return responses,
            Err(status) => assert!(
                [Code::Unavailable, Code::DeadlineExceeded].contains(&status.code()),
                "{status}"
            ),
        }
    }
    panic!("the cluster does not recover");
}

#[tokio::test]
#[ignore = "slow"]
async fn repetitions_return_the_first_response_after_failovers_and_restarts() {
    let mut cluster = Cluster::start(&program_under_test(), 3);
    let leader = cluster.leader().await;
    let features =
        OperateClient::new(connect(&cluster.members[leader])).features(FeaturesRequest {}).await;
    let features = features.unwrap().into_inner();
    assert_eq!((features.request_id_seconds, features.history), (180, true));

    let first = responses(&cluster.members[leader]).await;
    assert!(first[3].contains("deleted: 1"), "{first:?}");
    cluster.members[leader].kill().await;
    assert_eq!(responses(&cluster.members[(leader + 1) % 3]).await, first);
    for at in [(leader + 1) % 3, (leader + 2) % 3] {
        cluster.members[at].kill().await;
    }
    cluster.members.iter_mut().for_each(Server::restart);
    for member in &mut cluster.members {
        member.until_ready().await;
    }
    for member in &cluster.members {
        assert_eq!(responses(member).await, first);
        let read = kv(connect(member)).range(get("k")).await.unwrap().into_inner();
        assert_eq!((read.count, revision(&read.header)), (0, 5));
        let leases = LeaseClient::new(connect(member)).lease_leases(LeaseLeasesRequest {}).await;
        assert_eq!(leases.unwrap().into_inner().leases.len(), 1);
    }
}

#[tokio::test]
async fn misuse_and_large_responses_get_clear_errors() {
    let server = Server::start_alone(&program_under_test());
    let mut kv = kv(connect(&server));
    kv.put(with_id("a", put("k", vec![0; 100_000]))).await.unwrap();
    let other = kv.put(with_id("a", put("k", "other"))).await.unwrap_err();
    assert_eq!(other.message(), "the request id was already used for another request");
    for id in [String::new(), "x".repeat(129)] {
        let refused = kv.put(with_id(&id, put("k", ""))).await.unwrap_err();
        assert_eq!(refused.message(), "quorate-request-id must have 1 to 128 bytes");
    }
    assert_eq!(kv.range(with_id("a", get("k"))).await.unwrap().into_inner().count, 1);

    let swap = PutRequest { prev_kv: true, ..put("k", "small") };
    let first = kv.put(with_id("b", swap.clone())).await.unwrap().into_inner();
    assert_eq!(first.prev_kv.unwrap().value.len(), 100_000);
    let again = kv.put(with_id("b", swap)).await.unwrap_err();
    assert_eq!(again.code(), Code::ResourceExhausted);
    assert!(again.message().contains("executed at revision 3"), "{again}");

    for _ in 0..2 {
        let id = "grpc-metadata-quorate-request-id: c\r\n";
        let (_, body) =
            http_post_with(server.endpoint(), "/v3/kv/put", id, r#"{"key": "aw=="}"#).await;
        assert!(body.contains(r#""revision":"4""#), "{body}");
    }
}

#[tokio::test]
async fn ids_belong_to_their_user_whose_permissions_are_checked_again() {
    let server = Server::start_alone(&program_under_test());
    let (mut kv, mut auth) = (kv(connect(&server)), AuthClient::new(connect(&server)));
    let (password, role) = (|| "secret".to_owned(), || "root".to_owned());
    for name in ["root", "ana"].map(str::to_owned) {
        let user =
            AuthUserAddRequest { name: name.clone(), password: password(), ..Default::default() };
        auth.user_add(user).await.unwrap();
        auth.user_grant_role(AuthUserGrantRoleRequest { user: name, role: role() }).await.unwrap();
    }
    auth.auth_enable(AuthEnableRequest {}).await.unwrap();
    let mut tokens = Vec::new();
    for name in ["root", "ana"].map(str::to_owned) {
        let login = auth.authenticate(AuthenticateRequest { name, password: password() }).await;
        tokens.push(login.unwrap().into_inner().token);
    }
    let mut put_as = async |user: usize| {
        let mut request = with_id("same", put("k", "v"));
        request.metadata_mut().insert("token", tokens[user].parse().unwrap());
        kv.put(request).await.map(|it| revision(&it.get_ref().header)).map_err(|it| it.code())
    };
    for (user, expected) in [(0, 2), (1, 3), (0, 2), (1, 3)] {
        assert_eq!(put_as(user).await, Ok(expected));
    }
    let mut revoke =
        Request::new(AuthUserRevokeRoleRequest { name: "ana".to_owned(), role: role() });
    revoke.metadata_mut().insert("token", tokens[0].parse().unwrap());
    auth.user_revoke_role(revoke).await.unwrap();
    assert_eq!(put_as(1).await, Err(Code::PermissionDenied));
}
