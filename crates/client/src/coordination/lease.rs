//! The unary calls of the Lease service.

use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::transport::session::Session;

/// Creates a lease; the server chooses its ID.
pub async fn grant(client: &Client, ttl: i64) -> Result<LeaseGrantResponse, Error> {
    let request = LeaseGrantRequest { ttl, id: 0 };
    client
        .call(Repeat::Never, &request, |session, request| async move {
            LeaseClient::new(session.channel).lease_grant(request).await
        })
        .await
}

/// Revokes a lease, which deletes its keys.
pub async fn revoke(client: &Client, id: i64) -> Result<LeaseRevokeResponse, Error> {
    let request = LeaseRevokeRequest { id };
    client
        .call(Repeat::Never, &request, |session, request| async move {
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
