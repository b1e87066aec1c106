//! Lease operations for APIs: grant, keep alive and time to live. Revoke is an ordinary command.
//!
//! - `lessor/`: renews and expires leases.
//! - `rhythm`: whether a connection's keep-alives are periodic.
//! - `inspect`, `queues`, `coordination`: leases and locks for the console.

pub(super) mod coordination;
pub(super) mod inspect;
pub(super) mod lessor;
mod queues;
pub(super) mod rhythm;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_base::limits;
use quorate_proto::etcdserverpb::LeaseGrantRequest;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::peer::{
    LeaseRenewRequest, LeaseTime, LeaseTimeToLiveReply, LeaseTimeToLiveRequest,
};
use quorate_raft::Node;
use quorate_state::{Access, Applied, CopyError, RequestError};
use quorate_tasks::clock;

use super::{AccessControl, Client, Error, MemberOptions, Reads, Writes, run_blocking};
use coordination::SharedCoordination;
use lessor::{KeepAlive, LeaseCounts, Lessor, Origin};

/// Grants, renews and lists leases.
pub struct Leases {
    pub(super) options: Arc<MemberOptions>,
    pub(super) node: Arc<Node>,
    pub(super) reads: Arc<Reads>,
    pub(super) writes: Arc<Writes>,
    pub(super) access: Arc<AccessControl>,
    pub(super) lessor: Arc<Lessor>,
    pub(super) shared_coordination: Arc<tokio::sync::Mutex<SharedCoordination>>,
}

/// The first lease of a request that its client may not renew.
struct RefusedLease {
    position: usize,
    error: Error,
}

impl Leases {
    /// Grants a lease. Id 0 requests an automatic id; TTLs below the minimum are raised to it.
    ///
    /// # Errors
    /// See [`Writes::propose`](crate::Writes::propose).
    pub async fn grant(
        &self,
        client: &Client,
        request: &LeaseGrantRequest,
    ) -> Result<Applied, Error> {
        let ttl = request.ttl.max(self.options.lease_ttl_seconds_min);
        loop {
            // As in etcd, automatic ids are positive.
            let id = if request.id == 0 { fastrand::i64(1..=i64::MAX) } else { request.id };
            let command = Body::LeaseGrant(LeaseGrantRequest { id, ttl });
            let applied = self.writes.propose(client, command).await?;
            let is_taken = matches!(applied.outcome, Err(RequestError::LeaseExists));
            // Try again only if an automatic id has collided with an existing lease.
            if !is_taken || request.id != 0 {
                return Ok(applied);
            }
        }
    }

    /// Accepts keep-alives. The leader renews the leases, no matter which member received the request.
    ///
    /// `client` must be permitted to write the keys of each lease. The call stops with an error at the first lease for
    /// which the client lacks this permission. The keep-alives for the preceding leases still take effect.
    pub async fn keep_alive(
        &self,
        client: &Client,
        lease_ids: &[i64],
    ) -> (Vec<KeepAlive>, Option<Error>) {
        let refused = if self.access.is_auth_enabled() {
            // Box this future, so that it does not enlarge the future of calls without authentication.
            Box::pin(self.first_refused_lease(client, lease_ids)).await
        } else {
            None
        };
        let permitted = match &refused {
            Some(refused) => &lease_ids[..refused.position],
            None => lease_ids,
        };
        match self.lessor.keep_alive(permitted, Origin::Worker(client.worker().id), &self.node) {
            Some(accepted) => (accepted, refused.map(|refused| refused.error)),
            None => (Vec::new(), Some(RequestError::from(CopyError::ReadOnly).into())),
        }
    }

    /// The position of the first lease that `client` may not renew, and the reason. While expensive work is blocking
    /// the state, the check is skipped if `client` has passed it before for all of `ids`.
    async fn first_refused_lease(&self, client: &Client, ids: &[i64]) -> Option<RefusedLease> {
        let renewers = self.lessor.renewers();
        let is_held_up = self.node.state.is_held_up();
        if is_held_up
            && renewers.contains_all(ids, client.caller(), self.access.permissions_version())
        {
            return None;
        }
        let state = self.reads.state().await;
        for (position, &id) in ids.iter().enumerate() {
            if let Err(refusal) = state.permits(client.caller(), Access::Lease(id)) {
                return Some(RefusedLease { position, error: RequestError::from(refusal).into() });
            }
            // Remember only leases that exist, because only their removal clears the cache.
            if state.lease(id).is_some() {
                renewers.insert(id, client.caller(), state.auth().active_revision());
            }
        }
        None
    }

    /// The remaining time to live of a lease according to the leader; `None` if the lease does not exist.
    ///
    /// # Errors
    /// See [`Reads::barrier`](crate::Reads::barrier).
    pub async fn time_to_live(
        &self,
        client: &Client,
        request: LeaseTimeToLiveRequest,
    ) -> Result<Option<LeaseTime>, Error> {
        let deadline = clock::now() + self.options.request_timeout;
        loop {
            let left = deadline.saturating_duration_since(clock::now());
            if left.is_zero() {
                let has_leader = self.node.leader().is_some();
                return Err(if has_leader { Error::Timeout } else { Error::NoLeader });
            }
            let reply = if self.node.is_leader() {
                // Confirm the leadership first, because the table of a deposed leader is stale.
                match self.reads.barrier(client.worker()).await {
                    Err(Error::Timeout) if self.node.leader().is_none() => {
                        return Err(Error::NoLeader);
                    }
                    result => result?,
                }
                self.local_time_to_live(&request).await
            } else {
                self.node.forward_time_to_live(request, left).await
            };
            match reply {
                Some(LeaseTimeToLiveReply { time }) => {
                    let keys = time.as_ref().map_or(&[][..], |time| &time.keys);
                    self.access.permits(client, Access::Keys(keys)).await?;
                    return Ok(time);
                }
                // The leader is unknown or unreachable, or has no lease table yet.
                None => self.node.wait_leader_change(limits::LEASE_ENDING_POLL).await,
            }
        }
    }

    /// The remaining time to live according to this member; `None` if it is not the primary lessor.
    async fn local_time_to_live(
        &self,
        request: &LeaseTimeToLiveRequest,
    ) -> Option<LeaseTimeToLiveReply> {
        let (remaining_ms, granted_seconds, keys) = {
            let state = self.reads.state().await;
            if !self.lessor.is_primary() {
                return None;
            }
            let Some(lease) = state.lease(request.id) else {
                return Some(LeaseTimeToLiveReply { time: None });
            };
            let remaining_ms = match state.is_copy() {
                // The lease begins with its full TTL when the copy opens.
                true => u64::MAX,
                false => self.lessor.remaining_ms(request.id, self.node.clocks.now_ms())?,
            };
            let keys = if request.keys { lease.shared_keys() } else { Vec::new() };
            (remaining_ms, lease.ttl_seconds(), keys)
        };
        // Cap the result at the TTL. A new leader extends all leases a little, and clients must not see that extension.
        let remaining_seconds = i64::try_from(remaining_ms / 1000).unwrap_or(i64::MAX);
        let remaining_seconds = remaining_seconds.min(granted_seconds);
        // There may be many keys, so they are copied after the state is unlocked.
        let keys = keys.iter().map(|key| Bytes::copy_from_slice(key)).collect();
        Some(LeaseTimeToLiveReply {
            time: Some(LeaseTime { remaining_seconds, granted_seconds, keys }),
        })
    }

    /// Like [`Leases::time_to_live`], on behalf of another member; `None` if this member is not the leader.
    pub(super) async fn time_to_live_for_peer(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Option<LeaseTimeToLiveReply> {
        if !self.node.is_leader() {
            return None;
        }
        // As for a linearizable read, confirm the leadership and apply what was committed.
        let index = self.reads.read_rounds.add_peer().await.ok()?;
        let mut applied = self.node.watch_applied();
        let reached = applied.wait_for(|at| *at >= index);
        drop(tokio::time::timeout(self.options.request_timeout, reached).await.ok()?.ok()?);
        self.local_time_to_live(&request).await
    }

    /// Renews leases on behalf of another member; `None` if this member is not the leader.
    pub(super) async fn renew_for_peer(&self, request: LeaseRenewRequest) -> Option<Vec<i64>> {
        if !self.node.is_leader() {
            return None;
        }
        let LeaseRenewRequest { ids, may_wait } = request;
        let taken = self.lessor.keep_alive(&ids, Origin::Follower { may_wait }, &self.node)?;
        let answered = taken.into_iter().map(|keep_alive| async move {
            match keep_alive {
                KeepAlive::Renewed(ttl_seconds) => Some(ttl_seconds),
                KeepAlive::Pending(receiver) => receiver.await.ok()?.ok(),
            }
        });
        join_all(answered).await.into_iter().collect()
    }

    /// Lease counters, for the metrics.
    pub fn counts(&self) -> &LeaseCounts {
        self.lessor.counts()
    }

    /// The ids of all leases, ordered by expiry, and the state's revision.
    ///
    /// # Errors
    /// If `client` may not read the keys of all leases.
    pub async fn ids(self: &Arc<Self>, client: &Client) -> Result<(Vec<i64>, i64), Error> {
        let leases = Arc::clone(self);
        let caller = client.caller().clone();
        // Use a blocking thread: there may be a million leases.
        run_blocking(move || {
            let (expiries, revision) = {
                let state = leases.reads.blocking_state();
                state.permits(&caller, Access::AllLeases).map_err(RequestError::from)?;
                (state.lease_expiries(), state.revision())
            };
            Ok::<_, Error>((leases.lessor.sort_by_expiry(expiries.into_ids()), revision))
        })
        .await
    }
}
