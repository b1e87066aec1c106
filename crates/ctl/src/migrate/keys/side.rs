//! The source or the target cluster of a migration, and the requests that are sent to it.

use std::collections::BTreeSet;

use futures_util::stream::{self, StreamExt};
use quorate_client::raw::Refusal;
use quorate_proto::etcdserverpb::auth_client::AuthClient;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::lease_client::LeaseClient;
use quorate_proto::etcdserverpb::{
    AuthUserListRequest, AuthenticateRequest, LeaseGrantRequest, LeaseKeepAliveRequest,
    LeaseLeasesRequest, LeaseRevokeRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RangeRequest, RangeResponse, RequestOp, TxnRequest,
};

use crate::client::{Client, Repeat};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::migrate::access;
use crate::terminal::paint::counted;

/// ID of the lease that marks a target: "quorate!" in ASCII.
pub(super) const MARK: i64 = 0x7175_6f72_6174_6521;

/// TTL of the lease that marks a target. A migration that is interrupted for longer needs `--overwrite` to continue.
const MARK_TTL_SECONDS: i64 = 30 * 24 * 3600;

/// The source or the target of a migration.
pub(super) struct Side {
    pub(super) client: Client,
    pub(super) flags: GlobalFlags,
}

impl Side {
    pub(super) fn new(flags: &GlobalFlags) -> Result<Side, Error> {
        Ok(Side { client: Client::new(flags)?, flags: flags.clone() })
    }

    /// The current revision.
    pub(super) async fn revision(&self) -> Result<i64, Error> {
        let request = RangeRequest { key: vec![0].into(), count_only: true, ..Default::default() };
        Ok(self.range(&request).await?.header.map_or(0, |header| header.revision))
    }

    /// The number of keys.
    pub(super) async fn keys(&self) -> Result<i64, Error> {
        let all = RangeRequest {
            key: vec![0].into(),
            range_end: vec![0].into(),
            count_only: true,
            ..Default::default()
        };
        Ok(self.range(&all).await?.count)
    }

    pub(super) async fn range(&self, request: &RangeRequest) -> Result<RangeResponse, Error> {
        self.client.explained(self.client.range(request)).await
    }

    /// Writes all `changes`, which must be idempotent.
    pub(super) async fn write(&self, changes: Vec<RequestOp>) -> Result<(), Error> {
        let request = TxnRequest { success: changes, ..TxnRequest::default() };
        let call = |session: crate::client::Session, request| async move {
            KvClient::new(session.channel).txn(request).await
        };
        self.client.call(Repeat::Safe, &request, call).await.map(drop)
    }

    /// Whether authentication is enabled.
    pub(super) async fn needs_login(&self) -> Result<bool, Error> {
        self.client.call(Repeat::Safe, &AuthenticateRequest::default(), access::needs_login).await
    }

    /// The names of all users. With authentication, only the role `root` may list them.
    pub(super) async fn users(&self) -> Result<Vec<String>, Error> {
        let call = |session: crate::client::Session, request| async move {
            AuthClient::new(session.channel).user_list(request).await
        };
        Ok(self.client.call(Repeat::Safe, &AuthUserListRequest {}, call).await?.users)
    }

    /// The IDs of all leases except `MARK`.
    pub(super) async fn leases(&self) -> Result<Vec<i64>, Error> {
        let limit = self.client.response_bytes_max();
        let call = |session: crate::client::Session, request| async move {
            let mut lease = LeaseClient::new(session.channel).max_decoding_message_size(limit);
            lease.lease_leases(request).await
        };
        let listed = self.client.call(Repeat::Safe, &LeaseLeasesRequest {}, call).await?;
        Ok(listed.leases.iter().map(|lease| lease.id).filter(|id| *id != MARK).collect())
    }

    pub(super) async fn time_to_live(&self, id: i64) -> Result<LeaseTimeToLiveResponse, Error> {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let call = |session: crate::client::Session, request| async move {
            LeaseClient::new(session.channel).lease_time_to_live(request).await
        };
        self.client.call(Repeat::Safe, &request, call).await
    }

    /// Grants the lease `id` unless it exists. Returns whether it is new.
    pub(super) async fn grant(&self, id: i64, ttl: i64) -> Result<bool, Error> {
        let request = LeaseGrantRequest { id, ttl };
        let call = |session: crate::client::Session, request| async move {
            LeaseClient::new(session.channel).lease_grant(request).await
        };
        match self.client.call(Repeat::Safe, &request, call).await {
            Err(error) if error.is(Refusal::LeaseExists) => Ok(false),
            answer => answer.map(|_| true),
        }
    }

    /// Revokes the lease `id` if it exists.
    pub(super) async fn revoke(&self, id: i64) -> Result<(), Error> {
        let request = LeaseRevokeRequest { id };
        let call = |session: crate::client::Session, request| async move {
            LeaseClient::new(session.channel).lease_revoke(request).await
        };
        match self.client.call(Repeat::Safe, &request, call).await {
            Err(error) if error.is(Refusal::LeaseNotFound) => Ok(()),
            answer => answer.map(drop),
        }
    }

    /// Renews the leases `ids`. Returns the IDs of the leases that do not exist.
    pub(super) async fn renew(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        let Some(first) = ids.first() else { return Ok(BTreeSet::new()) };
        let call = |session: crate::client::Session, _| {
            let all: Vec<_> = ids.iter().map(|id| LeaseKeepAliveRequest { id: *id }).collect();
            let count = all.len();
            // The stream stays open until all responses have arrived, because a server may stop responding once the
            // request stream ends.
            let all = session.request(stream::iter(all).chain(stream::pending()));
            async move {
                let mut lease = LeaseClient::new(session.channel);
                let mut answers = lease.lease_keep_alive(all).await?.into_inner();
                let mut expired = BTreeSet::new();
                for _ in 0..count {
                    let Some(renewed) = answers.message().await? else { break };
                    if renewed.ttl <= 0 {
                        expired.insert(renewed.id);
                    }
                }
                Ok(tonic::Response::new(expired))
            }
        };
        self.client.call(Repeat::Safe, &LeaseKeepAliveRequest { id: *first }, call).await
    }

    /// Marks this cluster as the target of a migration. A cluster that has keys but no mark is refused unless
    /// `overwrites` is set.
    pub(super) async fn mark(&self, overwrites: bool) -> Result<(), Error> {
        let is_marked = self.time_to_live(MARK).await?.ttl > 0;
        let keys = self.keys().await?;
        if keys > 0 && !is_marked && !overwrites {
            let text = format!(
                "the target has {} already, which no migration has put there. --overwrite deletes the \
                 keys that the source does not have",
                counted(keys, "key")
            );
            return Err(Error::General(text));
        }
        self.grant(MARK, MARK_TTL_SECONDS).await.map(drop)
    }

    pub(super) async fn unmark(&self) -> Result<(), Error> {
        self.revoke(MARK).await
    }
}
