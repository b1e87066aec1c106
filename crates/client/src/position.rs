//! How far a watcher has come, and whether the cluster still has the history that led there.
//!
//! A cluster that was restored from a backup uses revisions again, and accepts a watch from any of them. etcd's API does
//! not identify a history, so a watcher that resumes compares what it knows:
//!
//! 1. The cluster must have the same id or be a copy of that cluster, and must have reached the watcher's revision.
//! 2. At that revision, the key of the last event must be as the event left it.
//! 3. The revisions after that event are watched again, and must still have no events.

use std::hash::{DefaultHasher, Hash, Hasher};

use bytes::Bytes;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::{
    MemberListRequest, RangeRequest, ResponseHeader, WatchCreateRequest, WatchResponse,
};
use quorate_proto::mvccpb::event::EventType;
use tonic::Status;

use crate::client::Client;
use crate::error::Error;
use crate::transport::refusal::Refusal;
use crate::transport::session::Session;
use crate::transport::status;

/// At most this many revisions are watched again, because the member has to scan them.
const REPLAY_REVISIONS_MAX: i64 = 10_000;

/// The position of a watcher in the history of a cluster.
#[derive(Clone, Default)]
pub(crate) struct Position {
    /// 0 if unknown.
    cluster_id: u64,
    /// The first revision that was not reported; 0 means the cluster's next one.
    next: i64,
    /// The highest revision that the cluster is known to have had. A watch may begin beyond it.
    reached: i64,
    /// There were no events from this revision until `next`.
    quiet_from: i64,
    /// The value of `next` when the current stream began.
    resumed_at: i64,
    /// The key of the last event with its [`fingerprint`], or with `None` if it was deleted.
    witness: Option<(Bytes, Option<u64>)>,
}

/// Identifies a version of a key.
pub(crate) fn fingerprint(mod_revision: i64, value: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (mod_revision, value).hash(&mut hasher);
    hasher.finish()
}

impl Position {
    pub(crate) fn new(start_revision: i64) -> Self {
        Self { next: start_revision, quiet_from: start_revision, ..Self::default() }
    }

    /// Records that the cluster has had the revision before the start.
    pub(crate) fn confirm_start(&mut self) {
        self.reached = self.next.saturating_sub(1);
    }

    /// The start revision of the next stream.
    pub(crate) fn start_revision(&self) -> i64 {
        self.quiet_from.max(self.next.saturating_sub(REPLAY_REVISIONS_MAX))
    }

    /// Whether the stream that `session` has created with `header` belongs to the watcher's cluster, or to its copy.
    pub(crate) async fn is_same_lineage(
        &self,
        session: &Session,
        header: &ResponseHeader,
    ) -> Result<bool, Status> {
        // etcd's gRPC proxy omits the id from some responses.
        if self.cluster_id == 0 || header.cluster_id == 0 || self.cluster_id == header.cluster_id {
            return Ok(true);
        }
        let request = session.request(MemberListRequest { linearizable: false });
        let mut cluster = ClusterClient::new(session.channel.clone());
        let listed = Box::pin(cluster.member_list(request)).await;
        let metadata = match &listed {
            Ok(response) => response.metadata(),
            Err(error) if status::is_member_failure(error) => return Err(error.clone()),
            Err(refusal) => refusal.metadata(),
        };
        let source = metadata.get("quorate-source-cluster-id").and_then(|id| id.to_str().ok());
        Ok(source.and_then(|id| id.parse().ok()) == Some(self.cluster_id))
    }

    /// Checks the history of the cluster that has created a new stream for `request` with `header`. Fails with
    /// [`Error::HistoryChanged`], or with the error of a read.
    pub(crate) async fn verify(
        &self,
        client: &Client,
        request: &WatchCreateRequest,
        header: &ResponseHeader,
    ) -> Result<(), Error> {
        let revision = self.reached.min(self.next.saturating_sub(1));
        // With filters, the key may have changed without an event.
        let witness = self.witness.as_ref().filter(|_| request.filters.is_empty());
        if witness.is_none() && header.revision >= revision {
            return Ok(());
        }
        // The read is linearizable, so a member that lags is not mistaken for a restored one.
        let key = witness.map_or(&request.key, |(key, _)| key).clone();
        let found = match client.range(&RangeRequest { key, revision, ..Default::default() }).await
        {
            Err(Error::Rpc(status)) if Refusal::FutureRevision.is(&status) => {
                return Err(Error::HistoryChanged);
            }
            read => read?.kvs.first().map(|kv| fingerprint(kv.mod_revision, &kv.value)),
        };
        match witness {
            Some((_, expected)) if *expected != found => Err(Error::HistoryChanged),
            _ => Ok(()),
        }
    }

    /// Records that a stream was created with `header`.
    pub(crate) fn resume(&mut self, header: &ResponseHeader) {
        self.resumed_at = self.next;
        if self.next == 0 {
            (self.next, self.quiet_from) = (header.revision + 1, header.revision + 1);
        }
        self.cluster_id = header.cluster_id;
        self.reached = self.reached.max(header.revision);
    }

    /// Moves past the events or the progress in `response`.
    pub(crate) fn advance(&mut self, response: &WatchResponse) -> Result<(), Error> {
        let first = response.events.first().and_then(|event| event.kv.as_ref());
        if first.is_some_and(|kv| kv.mod_revision < self.resumed_at) {
            return Err(Error::HistoryChanged);
        }
        let mut revision = response.header.map_or(0, |header| header.revision);
        if let Some(event) = response.events.last()
            && let Some(kv) = &event.kv
        {
            revision = kv.mod_revision;
            let state =
                (event.r#type() == EventType::Put).then(|| fingerprint(revision, &kv.value));
            // Copy the key, or it would keep the whole response in memory.
            self.witness = Some((Bytes::copy_from_slice(&kv.key), state));
            self.quiet_from = revision + 1;
        }
        self.next = self.next.max(revision + 1);
        self.reached = self.reached.max(revision);
        Ok(())
    }

    /// If a compaction at `revision` has removed only revisions that were reported, skips them and returns true.
    pub(crate) fn skip_compacted(&mut self, revision: i64) -> bool {
        let is_harmless = self.start_revision() < revision && revision <= self.next;
        if is_harmless {
            self.quiet_from = revision;
        }
        is_harmless
    }
}
