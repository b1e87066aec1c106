//! The append stream, which sends log entries to one follower with pipelining.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use futures_util::{Stream, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::network::{NetStreamAppend, RPCOption};
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use parking_lot::Mutex;
use prost::Message;
use quorate_base::limits;
use quorate_proto::quorate::peer::{self as pb, AppendRequest, AppendResponse};
use quorate_tasks::{self as tasks, clock};
use tokio::sync::{Semaphore, mpsc};

use super::{NO_ACKNOWLEDGEMENT, NetworkClient, client_on, is_refusal, transfer_time};
use crate::codec;
use crate::peers::{CONFLICTING_HISTORY, PeerChannel, Traffic, incarnation_in, wire};
use crate::types::TypeConfig;

/// The maximum number of unacknowledged appends per follower. Further appends are queued in openraft. An entry
/// takes two appends: the second carries its commit.
const APPENDS_IN_FLIGHT_MAX: usize = 2 * limits::PIPELINE_DEPTH_MAX;

/// The maximum total size of unacknowledged appends. An append that exceeds this size on its own is still sent.
const APPEND_BYTES_IN_FLIGHT_MAX: usize = 16 * 1024 * 1024;

type AppendStream<'s> = BoxStream<'s, Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>>;

/// Appends without an acknowledgement, oldest first.
#[derive(Debug, Default)]
struct InFlightAppends {
    appends: VecDeque<InFlightAppend>,
    has_sent: bool,
}

/// An append that was sent.
#[derive(Debug)]
struct InFlightAppend {
    /// When it was sent or, if later, when it became the oldest one in flight.
    since: Instant,
    bytes: usize,
    /// Whether this append is a heartbeat, that is, an empty append at the start of a stream. The follower acknowledges
    /// a heartbeat at once, without waiting for its disk, so heartbeats can measure the round-trip time.
    is_probe: bool,
    has_entries: bool,
}

impl InFlightAppends {
    fn sent(&mut self, bytes: usize, is_empty: bool, now: Instant) {
        let is_probe = !std::mem::replace(&mut self.has_sent, true) && is_empty;
        self.appends.push_back(InFlightAppend {
            since: now,
            bytes,
            is_probe,
            has_entries: !is_empty,
        });
    }

    /// Removes the oldest append. The timeout of the next append starts only at this point, because until now it was
    /// queued behind the removed append.
    fn acknowledged(&mut self, now: Instant) -> Option<InFlightAppend> {
        let oldest = self.appends.pop_front();
        if let Some(next) = self.appends.front_mut() {
            next.since = now;
        }
        oldest
    }

    /// Keeps a stall of this process, which has lasted from `began` until `now`, from counting against the follower.
    fn discount_stall(&mut self, began: Instant, now: Instant) {
        if let Some(oldest) = self.appends.front_mut() {
            oldest.since += now.saturating_duration_since(began.max(oldest.since));
        }
    }

    /// Whether an append with entries has no acknowledgement.
    fn has_entries(&self) -> bool {
        self.appends.iter().any(|append| append.has_entries)
    }

    /// Whether the oldest append has taken longer than `timeout`, plus what a slow connection would need. The
    /// stream is closed then, so that a hung follower cannot prevent the log from being purged.
    fn is_overdue(&self, timeout: Duration, now: Instant) -> bool {
        self.appends.front().is_some_and(|InFlightAppend { since, bytes, .. }| {
            let allowance = timeout + transfer_time(*bytes);
            now.saturating_duration_since(*since) > allowance
        })
    }
}

impl NetStreamAppend<TypeConfig> for NetworkClient {
    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        _option: RPCOption,
    ) -> BoxFuture<'s, Result<AppendStream<'s>, RPCError<TypeConfig>>>
    where
        S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
    {
        Box::pin(async move {
            // A stream that is already open continues, because the successor needs this member's last entries.
            self.check_not_taken_out()?;
            let channel = self.channel(self.appends)?;
            let mut client = client_on(channel.clone());
            let in_flight = Arc::new(Mutex::new(InFlightAppends::default()));
            let window = Arc::new(SendWindow::new());
            let closer = WindowCloser(Arc::clone(&window));
            let requests = encode_appends(input, Arc::clone(&in_flight), window);
            let announcer = Arc::clone(&self.announcer);
            let target = self.target;
            let mut opening = Some(self.opening());
            let requests = requests.map(move |request| match opening.take() {
                Some(opening) => opening.add_to(request),
                None => request,
            });
            let requests = read_ahead(requests, move |request| announcer.after(target, request));
            let mut call = self.peers.request(self.target, requests);
            let has_incarnation = incarnation_in(call.metadata()) != 0;
            self.peers.health().write_briefing(self.target, call.metadata_mut());
            let opened =
                tokio::time::timeout(self.peers.timeouts().silence(), client.append(call)).await;
            let responses = match opened {
                Ok(Ok(response)) => {
                    self.peers.version().record(self.target, response.metadata());
                    self.peers.health().read_report(self.target, response.metadata());
                    response.into_inner()
                }
                Ok(Err(status)) => {
                    if status.metadata().contains_key(CONFLICTING_HISTORY) {
                        self.comparison.record_contradiction(self.target);
                    }
                    return Err(self.stream_failed(&in_flight, &status));
                }
                Err(_) => return Err(self.delivery_failed(&no_acknowledgement())),
            };
            let responses = AppendResponses {
                client: self,
                channel,
                responses,
                in_flight,
                window: closer,
                has_incarnation,
            };
            // The first error ends the stream.
            let results = stream::unfold(Some(responses), |responses| async move {
                let mut responses = responses?;
                let result = responses.next().await?;
                let is_ok = matches!(result, Ok(Ok(_)));
                Some((result, is_ok.then_some(responses)))
            });
            Ok(results.boxed())
        })
    }
}

/// What only the first request of a stream says.
struct Opening {
    comparison: Option<pb::Comparison>,
    acknowledged: Vec<pb::Acknowledged>,
    lineage: pb::Lineage,
    known_committed: Option<pb::LogId>,
    is_unconfirmed: bool,
}

impl Opening {
    fn add_to(self, request: AppendRequest) -> AppendRequest {
        let Opening { comparison, acknowledged, lineage, known_committed, is_unconfirmed } = self;
        AppendRequest {
            comparison,
            acknowledged,
            lineage: Some(lineage),
            known_committed,
            is_unconfirmed,
            ..request
        }
    }
}

impl NetworkClient {
    fn opening(&self) -> Opening {
        let is_heartbeat = self.appends == Traffic::Control;
        // Each heartbeat is a stream of its own, and a lineage can have 25 KB.
        let is_known = self.is_accepted.swap(false, Relaxed) && is_heartbeat;
        // Read before the lineage, so that the lineage includes it.
        let known_committed = self.log.committed().as_ref().map(codec::log_id_to_pb);
        let lineage = (!is_known).then(|| wire::lineage_to_pb(&self.log.claim().lineage));
        Opening {
            comparison: is_heartbeat.then(|| self.comparison.request_for(self.target)).flatten(),
            acknowledged: if is_heartbeat { self.log.acknowledged() } else { Vec::new() },
            lineage: lineage.unwrap_or_default(),
            known_committed,
            is_unconfirmed: self.peers.stale_disk().is_suspect_beside(&self.log, self.target),
        }
    }

    /// Decodes `response`, and records what it says about the member.
    fn read_response(
        &self,
        response: AppendResponse,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let result =
            wire::append_result_from_pb(response).map_err(|error| NetworkError::new(&error))?;
        self.is_accepted.store(result.is_ok(), Relaxed);
        if let Some(answer) = response.sample {
            self.comparison.record_answer(self.target, answer);
            self.peers.stale_disk().record_applied(&self.log, self.target, answer.index);
        }
        Ok(match result {
            Err(AppendError::HigherVote(vote)) => Err(AppendError::HigherVote(self.reported(vote))),
            other => other,
        })
    }

    /// Records the failure of a stream with these appends `in_flight`, and converts its error.
    fn stream_failed(
        &self,
        in_flight: &Mutex<InFlightAppends>,
        status: &tonic::Status,
    ) -> RPCError<TypeConfig> {
        let has_entries = in_flight.lock().has_entries();
        if has_entries { self.delivery_failed(status) } else { self.failed(status) }
    }
}

/// Limits the messages and bytes in flight.
struct SendWindow {
    messages: Semaphore,
    bytes: Semaphore,
}

impl SendWindow {
    fn new() -> SendWindow {
        let messages = Semaphore::new(APPENDS_IN_FLIGHT_MAX);
        SendWindow { messages, bytes: Semaphore::new(APPEND_BYTES_IN_FLIGHT_MAX) }
    }

    /// The part of the window that a message of `bytes` occupies. An oversized message occupies the whole window.
    fn share(bytes: usize) -> usize {
        bytes.min(APPEND_BYTES_IN_FLIGHT_MAX)
    }

    /// Waits until a message of `bytes` may be sent. `None` once the stream has ended.
    async fn acquire(&self, bytes: usize) -> Option<()> {
        let share = u32::try_from(SendWindow::share(bytes)).ok()?;
        self.bytes.acquire_many(share).await.ok()?.forget();
        Some(())
    }

    /// Returns the permits of an acknowledged message of `bytes` to the window.
    fn release(&self, bytes: usize) {
        self.messages.add_permits(1);
        self.bytes.add_permits(SendWindow::share(bytes));
    }
}

/// The response reader's handle on the window. Dropping the handle ends the request stream, because once the reader is
/// gone, no acknowledgement can return permits to the window. If the request stream stayed open, hyper would keep
/// polling it, and the call and its connection would never close.
struct WindowCloser(Arc<SendWindow>);

impl Drop for WindowCloser {
    fn drop(&mut self) {
        self.0.messages.close();
        self.0.bytes.close();
    }
}

/// Encodes openraft's requests, and pauses while the send window is full. Ends after a very large request;
/// openraft then opens a new stream.
fn encode_appends<S>(
    input: S,
    in_flight: Arc<Mutex<InFlightAppends>>,
    window: Arc<SendWindow>,
) -> impl Stream<Item = AppendRequest> + Send + 'static
where
    S: Stream<Item = AppendEntriesRequest<TypeConfig>> + Send + Unpin + 'static,
{
    stream::unfold(Some((input, in_flight, window)), |state| async move {
        let (mut input, in_flight, window) = state?;
        // Forget the permits here; the acknowledgement returns them.
        window.messages.acquire().await.ok()?.forget();
        let request = wire::append_request_to_pb(input.next().await?);
        // Computes the length without encoding.
        let bytes = request.encoded_len();
        window.acquire(bytes).await?;
        in_flight.lock().sent(bytes, request.entries.is_empty(), clock::now());
        let continues = bytes <= limits::PEER_STREAM_MESSAGE_BYTES_MAX;
        Some((request, continues.then_some((input, in_flight, window))))
    })
}

/// Polls `requests` in a task of its own. The send window limits how many of them are queued. A request is
/// followed by its `announcement`, if it has one, as soon as that is ready.
///
/// hyper stops polling a request stream while the follower does not read, possibly in the middle of a read of the log.
/// openraft waits for that read before it purges the log, and may hold back all later writes until then.
fn read_ahead<F: Future<Output = Option<AppendRequest>> + Send + 'static>(
    requests: impl Stream<Item = AppendRequest> + Send + 'static,
    announcement: impl Fn(&AppendRequest) -> Option<F> + Send + 'static,
) -> impl Stream<Item = AppendRequest> + Send + 'static {
    let (sender, mut receiver) = mpsc::unbounded_channel();
    tasks::spawn("append-requests", async move {
        let mut requests = pin!(requests);
        let mut announcements = stream::FuturesOrdered::<F>::new();
        loop {
            let message = tokio::select! {
                biased;
                Some(announcement) = announcements.next() => announcement,
                request = requests.next() => {
                    let Some(request) = request else { return };
                    // The limit matters while the leader's disk hangs.
                    if announcements.len() < APPENDS_IN_FLIGHT_MAX {
                        announcements.extend(announcement(&request));
                    }
                    Some(request)
                }
            };
            if message.is_some_and(|message| sender.send(message).is_err()) {
                return;
            }
        }
    });
    stream::poll_fn(move |context| receiver.poll_recv(context))
}

/// The follower's responses, in the order of the requests.
struct AppendResponses<'s> {
    client: &'s NetworkClient,
    channel: PeerChannel,
    responses: tonic::Streaming<AppendResponse>,
    in_flight: Arc<Mutex<InFlightAppends>>,
    window: WindowCloser,
    /// Whether the call has named an incarnation. Otherwise the follower may belong to an earlier cluster.
    has_incarnation: bool,
}

impl AppendResponses<'_> {
    /// Returns the next response. Returns an error if the oldest request is overdue, and `None` at the end of the
    /// stream.
    async fn next(&mut self) -> Option<Result<AppendResult<TypeConfig>, RPCError<TypeConfig>>> {
        let timeout = self.client.peers.timeouts().silence();
        loop {
            let check_at = clock::now() + timeout / 4;
            let wait = tokio::time::timeout(timeout / 4, self.responses.message());
            match wait.await {
                Ok(Ok(Some(response))) => {
                    let now = clock::now();
                    let acknowledged = self.in_flight.lock().acknowledged(now);
                    if let Some(InFlightAppend { since, bytes, is_probe, has_entries }) =
                        acknowledged
                    {
                        self.window.0.release(bytes);
                        if has_entries {
                            self.client.peers.mark_delivered(self.client.target);
                        }
                        if is_probe {
                            let took = now.saturating_duration_since(since);
                            self.client.metrics.round_trips.observe(took.as_secs_f64());
                            self.client.peers.distances().record(self.client.target, took);
                        }
                    }
                    self.channel.record_answer();
                    self.client.succeeded();
                    let result = self.client.read_response(response);
                    // Heartbeats do not pin the log, and the leader's majority may depend on them.
                    if let Ok(Ok(Some(matched))) = &result
                        && !acknowledged.is_some_and(|append| append.is_probe)
                        && self.client.purge_point.needs_snapshot(matched.index)
                    {
                        return Some(Err(NetworkError::new(&too_slow()).into()));
                    }
                    // The follower may have lost acknowledged entries; see `recovery/regression.rs`.
                    if let Ok(Err(AppendError::Conflict { log_id: missing, .. })) = &result {
                        self.client.conflicts.report(self.client.target, *missing).await;
                    }
                    return Some(result);
                }
                Ok(Ok(None)) => return None,
                Ok(Err(status)) if is_refusal(&status) => {
                    let NetworkClient { peers, target, comparison, .. } = self.client;
                    peers.log_problem(*target, "a member refuses to append", status.message());
                    if status.code() == tonic::Code::FailedPrecondition {
                        // The follower has committed a conflicting entry; see `replica/forks.rs`.
                        peers.stale_disk().report_conflict(*target);
                        if self.has_incarnation {
                            comparison.record_contradiction(*target);
                        }
                    }
                    return Some(Err(Unreachable::new(&status).into()));
                }
                Ok(Err(status)) => {
                    return Some(Err(self.client.stream_failed(&self.in_flight, &status)));
                }
                // Silence is a failure only if an append is overdue. The stream may just be idle.
                Err(_) => {
                    let now = clock::now();
                    self.in_flight.lock().discount_stall(check_at, now);
                    let is_overdue = self.in_flight.lock().is_overdue(timeout, now);
                    if is_overdue {
                        return Some(Err(self.client.delivery_failed(&no_acknowledgement())));
                    }
                }
            }
        }
    }
}

fn no_acknowledgement() -> tonic::Status {
    tonic::Status::unavailable(NO_ACKNOWLEDGEMENT)
}

fn too_slow() -> tonic::Status {
    tonic::Status::aborted("the member is too far behind and needs a snapshot")
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use openraft::vote::leader_id_adv::LeaderId;

    use super::*;
    use crate::types::{Term, Vote};

    const SLACK: Duration = Duration::from_secs(3);
    const MILLISECOND: Duration = Duration::from_millis(1);
    const MIB: usize = 1 << 20;

    #[test]
    fn small_append_becomes_overdue() {
        let now = clock::now();
        let mut sent = InFlightAppends::default();
        assert!(!sent.is_overdue(SLACK, now + SLACK * 100), "there is no append in flight");
        sent.sent(60, false, now);
        assert!(!sent.is_overdue(SLACK, now + SLACK));
        assert!(sent.is_overdue(SLACK, now + SLACK + MILLISECOND));
        sent.acknowledged(now + SLACK);
        assert!(!sent.is_overdue(SLACK, now + SLACK * 100), "all are acknowledged");
    }

    #[test]
    fn own_stall_makes_no_append_overdue() {
        let now = clock::now();
        let mut sent = InFlightAppends::default();
        sent.sent(60, false, now);
        sent.discount_stall(now + SLACK / 2, now + SLACK * 10);
        assert!(!sent.is_overdue(SLACK, now + SLACK * 10));
        assert!(sent.is_overdue(SLACK, now + SLACK * 11));
    }

    /// Only heartbeats measure the round-trip time. Other appends would distort it: appends with entries wait for the
    /// follower's disk, and the follower delays its acknowledgements of empty appends later in the stream.
    #[test]
    fn round_trip_is_measured_by_heartbeats() {
        let now = clock::now();
        let is_probe = |sent: &mut InFlightAppends, is_empty| {
            sent.sent(60, is_empty, now);
            sent.acknowledged(now).is_some_and(|sent| sent.is_probe)
        };
        let mut sent = InFlightAppends::default();
        assert!(is_probe(&mut sent, true));
        assert!(!is_probe(&mut sent, true));
        assert!(!is_probe(&mut InFlightAppends::default(), false));
    }

    /// Regression: a message that a slow connection could not transfer within the timeout was sent again and again.
    #[test]
    fn large_append_gets_more_time() {
        let now = clock::now();
        let mut sent = InFlightAppends::default();
        sent.sent(2 * MIB, false, now);
        assert_eq!(transfer_time(2 * MIB), Duration::from_secs(32));
        assert!(!sent.is_overdue(SLACK, now + SLACK + Duration::from_secs(32)));
        assert!(sent.is_overdue(SLACK, now + SLACK + Duration::from_secs(32) + MILLISECOND));
    }

    #[test]
    fn queued_appends_are_not_overdue() {
        let mut now = clock::now();
        let mut sent = InFlightAppends::default();
        for _ in 0..APPENDS_IN_FLIGHT_MAX {
            sent.sent(MIB, false, now);
        }
        for _ in 0..APPENDS_IN_FLIGHT_MAX {
            now += transfer_time(MIB);
            assert!(!sent.is_overdue(SLACK, now));
            sent.acknowledged(now);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn log_is_read_while_the_connection_is_blocked() {
        let (done, is_read) = tokio::sync::oneshot::channel();
        let requests = stream::once(async move {
            done.send(()).unwrap();
            AppendRequest::default()
        });
        let requests = read_ahead(requests, |_| Some(async { None }));
        tokio::time::timeout(SLACK, is_read).await.unwrap().unwrap();
        assert_eq!(requests.count().await, 1);
    }

    /// Regression: after a follower's disk had stalled, the requests of the old stream waited for a permit forever, and
    /// its connection stayed open.
    #[test]
    fn requests_end_with_responses() {
        let heartbeat = || AppendEntriesRequest::<TypeConfig> {
            vote: Vote { leader_id: LeaderId { term: Term(1), node_id: 2 }, committed: true },
            prev_log_id: None,
            entries: Vec::new(),
            leader_commit: None,
        };
        let input = stream::iter(std::iter::repeat_with(heartbeat));
        let window = Arc::new(SendWindow::new());
        let closer = WindowCloser(Arc::clone(&window));
        let mut requests = Box::pin(encode_appends(input, Arc::default(), window));
        for _ in 0..APPENDS_IN_FLIGHT_MAX {
            assert!(matches!(requests.next().now_or_never(), Some(Some(_))));
        }
        assert!(requests.next().now_or_never().is_none(), "the window is full");
        drop(closer);
        assert!(matches!(requests.next().now_or_never(), Some(None)));
    }
}
