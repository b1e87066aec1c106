//! The source or the copy, and the requests that are sent to either.

use std::cell::Cell;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::LocalBoxFuture;
use prost::Message;
use quorate_client::raw::Refusal;
use quorate_proto::etcdserverpb::kv_client::KvClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{
    HashKvRequest, HashKvResponse, RangeRequest, RangeResponse, ResponseHeader, StatusRequest,
    StatusResponse,
};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{CopyStatusRequest, CopyStatusResponse};
use tokio::time::{sleep, timeout};
use tonic::{Code, Request, Response, Status};

use crate::client::{Client, Repeat, Session, now};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The pause before a request is sent again. It is short, because clients may be waiting for a switch.
pub(super) const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// A hash that takes the source longer than this causes a warning.
const SLOW_HASH: Duration = Duration::from_secs(2);

/// The names of the sides in messages.
pub(super) const SOURCE: &str = "the source";
pub(super) const COPY: &str = "the copy";

/// What a cluster does with a request that has failed for a temporary reason.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Patience {
    /// It fails, so that a wrong endpoint is reported at once.
    Fail,
    /// It warns, and tries again.
    Retry,
    /// It tries again without a warning, because the cluster is expected to stop.
    RetrySilently,
}

/// One side of the migration.
pub(super) struct Cluster {
    pub(super) client: Client,
    pub(super) flags: GlobalFlags,
    /// [`SOURCE`] or [`COPY`].
    name: &'static str,
    pub(super) patience: Cell<Patience>,
}

/// A read that makes the member catch up with its cluster, and costs nothing else.
pub(super) fn barrier() -> RangeRequest {
    RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() }
}

/// Turns a refusal into `None` if `is_expected`.
pub(super) fn unless<R>(
    result: Result<Response<R>, Status>,
    is_expected: impl Fn(&Status) -> bool,
) -> Result<Response<Option<R>>, Status> {
    match result {
        Err(status) if is_expected(&status) => Ok(Response::new(None)),
        result => Ok(result?.map(Some)),
    }
}

/// Whether the server does not know the call.
pub(super) fn is_unknown(status: &Status) -> bool {
    status.code() == Code::Unimplemented
}

fn is_compacted(status: &Status) -> bool {
    Refusal::Compacted.is(status)
}

impl Cluster {
    pub(super) fn new(name: &'static str, flags: GlobalFlags) -> Result<Cluster, Error> {
        let flags = crate::client::with_password(&flags)?;
        let client = Client::new(&flags)?;
        Ok(Cluster { client, flags, name, patience: Cell::new(Patience::Fail) })
    }

    /// Sends a request that is safe to repeat.
    pub(super) async fn call<Q, R, F>(
        &self,
        message: &Q,
        send: impl Fn(Session, Request<Q>) -> F,
    ) -> Result<R, Error>
    where
        Q: Message + Clone,
        F: Future<Output = Result<Response<R>, Status>>,
    {
        let library: &quorate_client::Client = &self.client;
        self.retry(&|| library.call(Repeat::Safe, message, &send).boxed_local()).await
    }

    async fn retry<'a, R>(
        &self,
        attempt: &dyn Fn() -> LocalBoxFuture<'a, Result<R, quorate_client::Error>>,
    ) -> Result<R, Error> {
        loop {
            match attempt().await {
                Ok(response) => return Ok(response),
                Err(error) => self.pause_after(error).boxed_local().await?,
            }
        }
    }

    /// Waits before the next attempt, or returns `error` if there is to be none.
    pub(super) async fn pause_after(&self, error: quorate_client::Error) -> Result<(), Error> {
        let patience = if error.is_temporary() { self.patience.get() } else { Patience::Fail };
        match patience {
            Patience::Fail => return Err(self.failure(error)),
            Patience::Retry => {
                self.client.warn(&format!("{}: {error}; retrying", self.name));
                Error::from(error).hint().inspect(|hint| self.client.say(hint));
            }
            Patience::RetrySilently => {}
        }
        sleep(RETRY_PAUSE).await;
        Ok(())
    }

    fn failure(&self, error: quorate_client::Error) -> Error {
        let text = match error.status() {
            Some(status) if status.code() == Code::FailedPrecondition => {
                status.message().to_owned()
            }
            Some(status) if is_unknown(status) => {
                format!("{} does not serve etcd's API there; is that a port for peers?", self.name)
            }
            _ => format!("{}: {error}", self.name),
        };
        if let quorate_client::Error::Timeout(failures) = &error {
            self.client.explain_delay(failures);
        }
        match Error::from(error).hint() {
            Some(hint) => Error::Hinted { text, hint },
            None => Error::General(text),
        }
    }

    /// The header of a linearizable read.
    pub(super) async fn header(&self) -> Result<ResponseHeader, Error> {
        Ok(self.range(&barrier()).await?.and_then(|read| read.header).unwrap_or_default())
    }

    /// `None` if the revision is compacted.
    pub(super) async fn range(&self, read: &RangeRequest) -> Result<Option<RangeResponse>, Error> {
        self.call(read, |session, request| async move {
            let mut kv = KvClient::new(session.channel).max_decoding_message_size(usize::MAX);
            unless(kv.range(request).await, is_compacted)
        })
        .await
    }

    /// Whether `revision`, which the cluster has reached, is below its compact revision.
    pub(super) async fn has_compacted(&self, revision: i64) -> Result<bool, Error> {
        Ok(self.range(&RangeRequest { revision, ..barrier() }).await?.is_none())
    }

    /// The compact revision, limited to `known..=highest`. The cluster must have reached `highest`.
    ///
    /// This searches with reads, because etcd reports it only with a hash or with a watch, which both scan its history.
    pub(super) async fn compact_revision(&self, known: i64, highest: i64) -> Result<i64, Error> {
        let mut compacted = known.max(1);
        if compacted >= highest || !self.has_compacted(compacted).await? {
            return Ok(known);
        }
        let mut readable = highest;
        while readable - compacted > 1 {
            let middle = compacted.midpoint(readable);
            match self.has_compacted(middle).await? {
                true => compacted = middle,
                false => readable = middle,
            }
        }
        Ok(readable)
    }

    /// The hash of the history up to `revision`, where 0 is the current one. `None` if that is compacted.
    pub(super) async fn hash(&self, revision: i64) -> Result<Option<HashKvResponse>, Error> {
        // A hash may take much longer than the client's timeout, so it goes directly to a member that has caught up.
        let attempt = || async move {
            let session = self.session_for_scan().await?;
            let mut maintenance = MaintenanceClient::new(session.channel.clone());
            let began = now();
            let hashed = maintenance.hash_kv(session.request(HashKvRequest { revision })).await;
            if self.name == SOURCE && now() - began > SLOW_HASH {
                let seconds = (now() - began).as_secs();
                self.client.warn(&format!(
                    "a member of the source took {seconds} s for a hash; etcd holds up that member's clients meanwhile"
                ));
            }
            match unless(hashed, is_compacted) {
                Ok(response) => Ok(response.into_inner()),
                // The connection has moved to another member since the read.
                Err(status) if Refusal::FutureRevision.is(&status) => {
                    Err(Status::unavailable(status.message()))
                }
                Err(status) => Err(status),
            }
            .map_err(quorate_client::Error::Rpc)
        };
        let mut hash = self.retry(&|| attempt().boxed_local()).await?;
        // Before release 3.6, etcd reports the revision of a hash only in the header.
        if let Some(hash) = hash.as_mut().filter(|hash| hash.hash_revision == 0) {
            let current = hash.header.map_or(0, |header| header.revision);
            hash.hash_revision = if revision == 0 { current } else { revision };
        }
        Ok(hash)
    }

    /// A session with a member that has caught up. For the source, that is a follower if there is one, because a member
    /// of etcd applies nothing while it scans its history, and a leader that does not apply renews no lease.
    pub(super) async fn session_for_scan(&self) -> Result<Session, quorate_client::Error> {
        let library: &quorate_client::Client = &self.client;
        let of_follower = async |number| {
            let session = library.session_at(number).await.ok()?;
            KvClient::new(session.channel.clone()).range(session.request(barrier())).await.ok()?;
            let mut maintenance = MaintenanceClient::new(session.channel.clone());
            let status =
                maintenance.status(session.request(StatusRequest {})).await.ok()?.into_inner();
            let header = status.header?;
            let is_same_cluster = library.cluster()?.id == header.cluster_id;
            (is_same_cluster && header.member_id != status.leader).then_some(session)
        };
        // A single endpoint may be a load balancer.
        let attempts = if self.name == SOURCE { library.endpoints().count().max(3) } else { 0 };
        for number in 0..attempts {
            if let Ok(Some(session)) = timeout(self.flags.dial_timeout, of_follower(number)).await {
                return Ok(session);
            }
        }
        library.range(&barrier()).await?;
        let session = timeout(self.flags.command_timeout, library.session(None)).await;
        session.map_err(|_| quorate_client::Error::Timeout(Vec::new()))?
    }

    /// The status of one member.
    pub(super) async fn status(&self) -> Result<StatusResponse, Error> {
        self.call(&StatusRequest {}, |session, request| async move {
            MaintenanceClient::new(session.channel).status(request).await
        })
        .await
    }

    /// `None` if the server lacks the call, as etcd does.
    pub(super) async fn copy_status(&self) -> Result<Option<CopyStatusResponse>, Error> {
        self.call(&CopyStatusRequest {}, |session, request| async move {
            unless(OperateClient::new(session.channel).copy_status(request).await, is_unknown)
        })
        .await
    }
}
