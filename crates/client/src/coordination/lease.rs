//! Single calls of the Lease service.

use std::time::Duration;

use futures_util::stream;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseRevokeRequest, LeaseRevokeResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tonic::{Code, Request, Response, Status};

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::transport::session::Session;

/// Creates a lease; the server chooses its ID.
pub async fn grant(client: &Client, ttl: i64) -> Result<LeaseGrantResponse, Error> {
    grant_as(client, 0, ttl).await
}

/// Creates the lease `id`. Fails with `FailedPrecondition` if it exists.
pub(super) async fn grant_as(
    client: &Client,
    id: i64,
    ttl: i64,
) -> Result<LeaseGrantResponse, Error> {
    let request = LeaseGrantRequest { ttl, id };
    client
        .call_once(&request, |session, request| async move {
            LeaseClient::new(session.channel).lease_grant(request).await
        })
        .await
}

/// Revokes a lease, which deletes its keys.
pub async fn revoke(client: &Client, id: i64) -> Result<LeaseRevokeResponse, Error> {
    let request = LeaseRevokeRequest { id };
    client
        .call_once(&request, |session, request| async move {
            LeaseClient::new(session.channel).lease_revoke(request).await
        })
        .await
}

/// Reads the remaining time to live of a lease; -1 if the lease does not exist.
pub async fn time_to_live(
    client: &Client,
    id: i64,
    keys: bool,
) -> Result<LeaseTimeToLiveResponse, Error> {
    let limit = client.response_bytes_max();
    let call = |session: Session, request| async move {
        let mut lease = LeaseClient::new(session.channel).max_decoding_message_size(limit);
        lease.lease_time_to_live(request).await
    };
    client.call(Repeat::Safe, &LeaseTimeToLiveRequest { id, keys }, call).await
}

/// Revokes a lease, and succeeds if the lease is already gone. The ID must never be reused for another lease, because a
/// late retry of this request would revoke that lease.
pub(super) async fn discard(client: &Client, id: i64) -> Result<(), Error> {
    let call = |session: Session, request| async move {
        LeaseClient::new(session.channel).lease_revoke(request).await
    };
    match client.call(Repeat::Safe, &LeaseRevokeRequest { id }, call).await {
        Err(error) if !is_gone(&error) => Err(error),
        _ => Ok(()),
    }
}

/// Renews a lease once. Returns its new TTL, or `None` if it no longer exists.
pub async fn renew(client: &Client, id: i64) -> Result<Option<Duration>, Error> {
    Ok(renewed_ttl(&client.call(Repeat::Safe, &LeaseKeepAliveRequest { id }, send_renewal).await?))
}

/// Makes one attempt to renew a lease through `session`.
pub(super) async fn renew_at(
    client: &Client,
    session: Session,
    id: i64,
) -> Result<LeaseKeepAliveResponse, Error> {
    let request = client.request(&session).map(|()| LeaseKeepAliveRequest { id });
    send_renewal(session, request).await.map(Response::into_inner).map_err(Error::Rpc)
}

pub(super) async fn send_renewal(
    session: Session,
    request: Request<LeaseKeepAliveRequest>,
) -> Result<Response<LeaseKeepAliveResponse>, Status> {
    let request = request.map(|message| stream::iter([message]));
    let responses = LeaseClient::new(session.channel).lease_keep_alive(request).await?;
    let response = responses.into_inner().message().await?;
    response.map(Response::new).ok_or_else(|| Status::unavailable("the renewal has no response"))
}

/// The new TTL of a lease; `None` if it no longer exists.
pub(super) fn renewed_ttl(response: &LeaseKeepAliveResponse) -> Option<Duration> {
    (response.ttl > 0).then(|| duration(response.ttl))
}

/// The granted and the remaining TTL of an existing lease.
pub(super) struct Lifetime {
    pub(super) granted: Duration,
    /// Rounded down to whole seconds.
    pub(super) left: Duration,
}

/// Reads the granted and the remaining TTL of a lease; `None` if the lease does not exist.
pub(super) async fn inspect(client: &Client, id: i64) -> Result<Option<Lifetime>, Error> {
    let response = time_to_live(client, id, false).await?;
    let lifetime =
        Lifetime { granted: duration(response.granted_ttl), left: duration(response.ttl) };
    Ok((response.granted_ttl > 0).then_some(lifetime))
}

/// Whether a request failed because its lease does not exist.
pub(super) fn is_gone(error: &Error) -> bool {
    matches!(error, Error::LeaseExpired)
        || error.status().is_some_and(|status| status.code() == Code::NotFound)
}

/// Converts a TTL to seconds for the API, rounding up.
pub(super) fn seconds(ttl: Duration) -> i64 {
    i64::try_from(ttl.as_nanos().div_ceil(1_000_000_000)).unwrap_or(i64::MAX)
}

/// Converts a TTL from the API to a duration. A negative TTL becomes zero.
pub(super) fn duration(seconds: i64) -> Duration {
    Duration::from_secs(seconds.try_into().unwrap_or(0))
}
