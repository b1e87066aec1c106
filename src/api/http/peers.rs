//! The pages of the peer port: `/members` and `/version`, as in etcd.
//!
//! Tools that know only the URLs of `--initial-cluster` use them to list the members. The leader also asks preferred
//! members here whether they can take over, and `auth enable` asks all members whether this port is open.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
use quorate_grpc::Body;
use quorate_member::{CAN_LEAD, Member, PEER_PORT_OPEN, PEER_PORT_PATH};
use serde::Serialize;
use tonic::metadata::MetadataMap;

use super::{TEXT, error, not_allowed, not_found, version, with};

const CLUSTER_ID: HeaderName = HeaderName::from_static("x-etcd-cluster-id");

/// A member in the JSON format of etcd's peer API.
#[derive(Serialize)]
struct MemberJson {
    id: u64,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
    #[serde(rename = "isLearner", skip_serializing_if = "std::ops::Not::not")]
    is_learner: bool,
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
    #[serde(rename = "clientURLs", skip_serializing_if = "Vec::is_empty")]
    client_urls: Vec<String>,
}

/// Handles a request for a page of the peer port. `member` is `None` while it starts.
pub(crate) fn handle<B>(member: Option<&Member>, request: &Request<B>) -> Response<Body> {
    match (request.uri().path(), member) {
        ("/members" | "/version", _) if request.method() != Method::GET => not_allowed(),
        ("/version", _) => with(StatusCode::OK, "application/json", version()),
        ("/members", Some(member)) => members(member),
        (PEER_PORT_PATH, Some(member)) => {
            let is_open = member.options().has_open_peer_port;
            with(StatusCode::OK, TEXT, if is_open { PEER_PORT_OPEN } else { "protected\n" })
        }
        ("/members" | PEER_PORT_PATH, None) => {
            error(StatusCode::SERVICE_UNAVAILABLE, "the member is starting; ask again in a moment")
        }
        _ => not_found(),
    }
}

/// Tells the leader whether this member can take over. `headers` identify the caller's cluster.
pub(crate) async fn candidacy(member: Option<&Member>, headers: HeaderMap) -> Response<Body> {
    let Some(member) = member else {
        return error(StatusCode::SERVICE_UNAVAILABLE, "the member is starting");
    };
    if let Err(refusal) = member.node().peers().check(&MetadataMap::from_headers(headers)) {
        return error(StatusCode::FORBIDDEN, refusal.message());
    }
    if member.cluster.can_lead().await {
        with(StatusCode::OK, TEXT, CAN_LEAD)
    } else {
        error(StatusCode::SERVICE_UNAVAILABLE, "the member is not preferred, or not healthy")
    }
}

fn members(member: &Member) -> Response<Body> {
    let mut members = member.cluster.members();
    members.sort_unstable_by_key(|member| member.id);
    let members: Vec<MemberJson> = members
        .into_iter()
        .map(|member| MemberJson {
            id: member.id,
            peer_urls: member.peer_ur_ls,
            is_learner: member.is_learner,
            name: member.name,
            client_urls: member.client_ur_ls,
        })
        .collect();
    let mut text = serde_json::to_vec(&members).expect("numbers and texts are JSON");
    text.push(b'\n');
    let mut response = with(StatusCode::OK, "application/json", Bytes::from(text));
    let cluster = HeaderValue::from_str(&member.identity().cluster_id.to_string());
    response.headers_mut().extend(cluster.map(|cluster| (CLUSTER_ID, cluster)));
    response
}
