//! Serves a leader's stream of log entries, and refuses a leader whose log contradicts this member's.

use std::error::Error as _;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use openraft::raft::{AppendEntriesRequest, AppendError};
use parking_lot::Mutex;
use quorate_proto::quorate::peer::{AppendRequest, AppendResponse, DigestSample};
use quorate_tasks as tasks;
use tonic::{Code, Status, Streaming};

use super::deferred::defer;
use super::early_commit::{Commit, EarlyCommit};
use crate::codec::CodecError;
use crate::election::leadership::LeaderView;
use crate::engine::Engine;
use crate::peers::wire;
use crate::types::{LogId, TypeConfig, Vote};

/// The response to a request that openraft does not get. It ends the stream.
type Refusal = Result<AppendResponse, Status>;

/// The part of a node that accepts entries from a leader.
pub(crate) struct Follower {
    engine: Arc<Engine>,
    view: Arc<LeaderView>,
}

impl Follower {
    pub(crate) fn new(engine: &Arc<Engine>, view: &Arc<LeaderView>) -> Arc<Follower> {
        Arc::new(Follower { engine: Arc::clone(engine), view: Arc::clone(view) })
    }

    /// Appends the `messages` of the leader `sender`, and returns the responses in the same order.
    pub(crate) fn serve(
        self: &Arc<Self>,
        sender: u64,
        has_incarnation: bool,
        messages: Streaming<AppendRequest>,
    ) -> BoxStream<'static, Result<AppendResponse, Status>> {
        let refusal = Arc::<Mutex<Option<Refusal>>>::default();
        let early_commit = Arc::<Mutex<EarlyCommit>>::default();
        let sample = Arc::<Mutex<Option<DigestSample>>>::default();
        self.view.contact.stream_opened(sender);
        let appends = AppendRequests {
            messages,
            sender,
            is_confirmed: has_incarnation,
            follower: Arc::clone(self),
            refusal: Arc::clone(&refusal),
            early_commit: Arc::clone(&early_commit),
            sample: Arc::clone(&sample),
            is_first: true,
            has_entries: false,
            is_complete: false,
            has_committed: false,
        };
        let requests = stream::unfold(appends, |mut appends| async move {
            let request = appends.next().await?;
            Some((request, appends))
        });
        let follower = Arc::clone(self);
        let answers = self.engine.raft.stream_append(requests).inspect(move |answer| {
            if let Ok(Ok(matched)) = answer {
                early_commit.lock().flushed = *matched;
                follower.commit_early(&early_commit);
            }
        });
        // Defer replies that report no progress. They usually acknowledge only a new commit index, and the leader does
        // not wait for them.
        let mut last_matched = None;
        let answers = defer(answers, move |answer| match answer {
            Ok(Ok(matched)) => last_matched.replace(*matched) == Some(*matched),
            _ => false,
        });
        let responses = answers.map(move |answer| match answer {
            Ok(result) => Ok(AppendResponse {
                sample: sample.lock().take(),
                ..wire::append_result_to_pb(&result)
            }),
            Err(fatal) => Err(Status::unavailable(fatal.to_string())),
        });
        // If this member refused a request, send the refusal after the responses to all earlier requests, so that the
        // leader learns why the stream ends.
        let end = stream::iter(std::iter::from_fn(move || refusal.lock().take()));
        responses.chain(end).boxed()
    }

    /// Passes a new commit index to openraft, as if the leader had sent it.
    fn commit_early(&self, early_commit: &Mutex<EarlyCommit>) {
        let Some(Commit { vote, entry }) = early_commit.lock().take_committed() else { return };
        // Count it only if the leader's commit index has not arrived first.
        if self.engine.replica.log.committed().is_none_or(|committed| committed < entry) {
            self.engine.peers.metrics().early_commits.fetch_add(1, Relaxed);
        }
        let raft = self.engine.raft.clone();
        tasks::spawn("early-commit", async move {
            // If openraft refuses the request, the commit index arrives from the next leader.
            drop(raft.append_entries(heartbeat(vote, Some(entry))).await);
        });
    }

    /// The leader's entry 0, if `request` continues from it and this member has another one.
    ///
    /// Each member of a new cluster writes its own entry 0, which lists the members. openraft would delete it and then
    /// report the conflict. If the leader were lost before its next request, no follower would know the members, so
    /// none could campaign. The caller reports the conflict instead. The leader then sends its log from the start,
    /// and that one request replaces the entry. Only a crash between the truncation and the append still loses it.
    fn conflict_at_first_entry(&self, request: &AppendEntriesRequest<TypeConfig>) -> Option<LogId> {
        let log = &self.engine.replica.log;
        let differs =
            |prev: &LogId| prev.index == 0 && log.id_at(0).is_some_and(|own| own != *prev);
        let first = request.prev_log_id.filter(differs)?;
        // openraft rejects an outdated leader, and deletes nothing.
        log.saved_vote().is_none_or(|vote| vote <= request.vote).then_some(first)
    }
}

/// A request of the leader with `vote` that matches any log.
fn heartbeat(vote: Vote, leader_commit: Option<LogId>) -> AppendEntriesRequest<TypeConfig> {
    AppendEntriesRequest { vote, prev_log_id: None, entries: Vec::new(), leader_commit }
}

/// The requests of one append stream.
struct AppendRequests {
    messages: Streaming<AppendRequest>,
    sender: u64,
    /// Whether a fork from this leader shows that this member is wrong. It does not if the leader says so, or if it has
    /// no incarnation yet: this member may then belong to an earlier cluster; see `peers/formation/`.
    is_confirmed: bool,
    follower: Arc<Follower>,
    /// Why this member ended the stream; `None` if the leader or the network did.
    refusal: Arc<Mutex<Option<Refusal>>>,
    early_commit: Arc<Mutex<EarlyCommit>>,
    /// The answer to the leader's comparison of digests, for the next response.
    sample: Arc<Mutex<Option<DigestSample>>>,
    is_first: bool,
    /// Whether a request had entries. The log may not show them yet.
    has_entries: bool,
    /// Whether the leader has ended the stream.
    is_complete: bool,
    /// Whether the leader's log is known to contain everything that is committed here.
    has_committed: bool,
}

impl Drop for AppendRequests {
    fn drop(&mut self) {
        self.follower.view.contact.stream_ended(self.sender, !self.is_complete);
    }
}

impl AppendRequests {
    /// Returns the next request. `None` ends the stream, and the leader then opens a new stream.
    async fn next(&mut self) -> Option<AppendEntriesRequest<TypeConfig>> {
        let mut message = self.receive().await?;
        // A request without a vote is an announcement; see `early_commit.rs`.
        while let AppendRequest { vote: None, previous: Some(entry), .. } = message
            && !self.is_first
        {
            self.early_commit.lock().announced = Some(wire::log_id_from_pb(entry).ok()?);
            self.follower.commit_early(&self.early_commit);
            message = self.receive().await?;
        }
        let comparison = message.comparison.take();
        let acknowledged = std::mem::take(&mut message.acknowledged);
        self.is_confirmed &= !message.is_unconfirmed;
        let mut request = match self.check(message) {
            Ok(request) => request,
            Err(status) => {
                *self.refusal.lock() = Some(Err(status));
                return None;
            }
        };
        let log = &self.follower.engine.replica.log;
        // Ignore an outdated leader, whose idea of a majority may be outdated, too.
        if let Some(comparison) = comparison.filter(|_| log.saved_vote() <= Some(request.vote)) {
            *self.sample.lock() = self.follower.engine.replica.comparison.answer(comparison);
        }
        if !acknowledged.is_empty() {
            log.record_acknowledged(acknowledged);
        }
        self.has_committed = self.has_committed || log.is_committed_at_leader(&request);
        if self.has_committed {
            self.early_commit.lock().vote.get_or_insert(request.vote);
        } else {
            // Cap the leader's commit index at this member's own. openraft adopts the index even if it refuses the
            // request's entries. If the leader's disk is old, this member's log may end before the leader's commit
            // index. Without the cap, entries that are later appended up to that index would never be applied.
            request.leader_commit = request.leader_commit.min(log.committed());
        }
        self.follower.view.contact.record();
        self.follower.engine.peers.contacted_by(self.sender);
        if std::mem::take(&mut self.is_first) {
            self.begin(request.vote).await?;
        }
        if !self.has_entries
            && let Some(log_id) = self.follower.conflict_at_first_entry(&request)
        {
            let conflict = Err(AppendError::Conflict { log_id, hint: None });
            *self.refusal.lock() = Some(Ok(wire::append_result_to_pb(&conflict)));
            return None;
        }
        self.has_entries |= !request.entries.is_empty();
        Some(request)
    }

    /// Decodes `message`, and checks the history of its sender.
    fn check(
        &self,
        mut message: AppendRequest,
    ) -> Result<AppendEntriesRequest<TypeConfig>, Status> {
        let malformed = |error: CodecError| self.undecodable(&error.to_string());
        let lineage = message.lineage.take();
        let is_omitted = lineage.as_ref().is_some_and(|lineage| lineage.starts.is_empty());
        // A new leader must not be mistaken for a deposed one, which would get this member's term in the response.
        // Without its known commit, `new_leader_takes_no_term_from_a_copy` fails.
        let committed =
            message.committed.into_iter().chain(message.known_committed).max_by_key(|id| id.index);
        let claim = wire::claim_from_pb(lineage, committed).map_err(malformed)?;
        let request = wire::append_request_from_pb(message, self.sender).map_err(malformed)?;
        let forks = &self.follower.engine.replica.forks;
        // The leader has not noticed that this member has restarted. The error makes it send its lineage.
        if is_omitted && forks.accepted_leader() < Some(request.vote.leader_id) {
            return Err(Status::aborted("the member has restarted"));
        }
        forks.check_leader(&request, &claim, self.is_confirmed)?;
        Ok(request)
    }

    async fn receive(&mut self) -> Option<AppendRequest> {
        match self.messages.message().await {
            Ok(message) => {
                self.is_complete = message.is_none();
                message
            }
            Err(status) => {
                self.follower.engine.peers.metrics_of(self.sender).received_failures.inc();
                // Report only decoding errors to the leader. A network error can be recognized by its `source` or by a
                // different status code.
                let is_undecodable = [Code::Internal, Code::OutOfRange].contains(&status.code());
                if is_undecodable && status.source().is_none() {
                    *self.refusal.lock() = Some(Err(self.undecodable(status.message())));
                }
                None
            }
        }
    }

    /// Prepares for the first request, which comes from the leader with `vote`.
    async fn begin(&mut self, vote: Vote) -> Option<()> {
        if self.follower.engine.replica.log.saved_vote() < Some(vote) {
            // Accept the new leader before its entries. Otherwise openraft acknowledges no heartbeat until they are
            // flushed, which takes a slow disk longer than the election timeout.
            return self
                .follower
                .engine
                .raft
                .append_entries(heartbeat(vote, None))
                .await
                .ok()
                .map(drop);
        }
        // Requests of earlier streams may still be waiting for the disk. Stop reading until they are done. Otherwise a
        // leader that keeps reconnecting would exhaust this member's memory.
        self.follower.engine.wait_queue_drained().await.ok()
    }

    /// Logs why a request cannot be decoded, and returns the error for the leader.
    fn undecodable(&self, why: &str) -> Status {
        self.follower.engine.peers.log_problem(
            self.sender,
            "cannot decode an append request of a member",
            why,
        );
        Status::invalid_argument(why)
    }
}
