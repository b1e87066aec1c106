//! The stream on which a busy follower forwards its groups (batches of commands) to the leader.
//!
//! Sending a group on the stream costs one frame, whereas a separate call also needs headers and a response. The leader
//! delays its replies, because the follower usually does not need them: the follower learns that a group has succeeded
//! when it applies the group.
//!
//! The stream is only an optimisation. While no stream is open, each group is sent as a separate call. No stream is
//! opened if the leader cannot be reached or refuses this member.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::stream;
use parking_lot::Mutex;
use quorate_base::limits;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_proto::quorate::peer::{ForwardOutcome, ForwardReply, ForwardRequest};
use quorate_tasks::{self as tasks, clock};
use tokio::sync::{Notify, mpsc, oneshot};
use tonic::Status;

use super::{Peers, Traffic, unavailable};
use crate::WriteError;
use crate::types::LeaderTerm;

/// A stream is opened if two groups follow each other within this time.
const BUSY_INTERVAL: Duration = Duration::from_millis(100);

/// Forwards groups to the leader.
pub(crate) struct Forwarder {
    peers: Arc<Peers>,
    state: Mutex<ForwarderState>,
}

#[derive(Default)]
struct ForwarderState {
    stream: Option<Arc<ForwardStream>>,
    /// When the last stream was created.
    opened_at: Option<Instant>,
    /// When the last group was sent as a single call.
    called_at: Option<Instant>,
}

struct ForwardStream {
    leader: LeaderTerm,
    pending: Mutex<PendingGroups>,
    /// Cancels the call, so that the leader drops the groups that it has not proposed yet.
    cancel: Notify,
}

#[derive(Default)]
struct PendingGroups {
    /// Set while the stream accepts groups. When this sender is dropped, the leader sends the remaining replies and
    /// ends the call.
    requests: Option<mpsc::UnboundedSender<ForwardRequest>>,
    last_sequence: u64,
    replies: BTreeMap<u64, oneshot::Sender<ForwardOutcome>>,
}

impl PendingGroups {
    /// Whether a caller waits for a reply.
    fn is_awaited(&self) -> bool {
        self.replies.values().any(|reply| !reply.is_closed())
    }
}

impl Forwarder {
    pub(crate) fn new(peers: Arc<Peers>) -> Forwarder {
        Forwarder { peers, state: Mutex::default() }
    }

    /// Sends `group` to `leader`, which proposes it. `applied` is notified when this member has applied the group.
    pub(crate) async fn forward(
        &self,
        leader: LeaderTerm,
        group: Bytes,
        applied: &Notify,
        timeout: Duration,
    ) -> Result<(), WriteError> {
        let (stream, reply) = match self.send(leader, group, timeout) {
            Ok(sent) => sent,
            Err(group) => return self.peers.propose(leader, group, timeout).await,
        };
        let mut guard = CancelOnDrop(Some(stream));
        let outcome = tokio::select! {
            biased;
            () = applied.notified() => ForwardOutcome::Applied,
            outcome = reply => outcome.unwrap_or(ForwardOutcome::Unknown),
            () = tokio::time::sleep(timeout) => return Err(WriteError::Unknown),
        };
        // The group has an outcome, so disarm the guard.
        guard.0 = None;
        match outcome {
            ForwardOutcome::Applied => Ok(()),
            ForwardOutcome::NotAppended => Err(WriteError::NotAppended),
            ForwardOutcome::Unknown => Err(WriteError::Unknown),
        }
    }

    /// Sends `group` on the stream to `leader`. If no stream is open, hands the group back as the error, and opens a
    /// stream for later groups if this member is busy enough.
    fn send(
        &self,
        leader: LeaderTerm,
        mut group: Bytes,
        timeout: Duration,
    ) -> Result<(Arc<ForwardStream>, oneshot::Receiver<ForwardOutcome>), Bytes> {
        if group.len() > limits::PEER_STREAM_MESSAGE_BYTES_MAX {
            return Err(group);
        }
        let mut state = self.state.lock();
        if let Some(stream) = state.stream.as_ref().filter(|stream| stream.leader == leader) {
            match stream.send(group, timeout) {
                Ok(reply) => return Ok((Arc::clone(stream), reply)),
                Err(unsent) => group = unsent,
            }
        }
        let now = clock::now();
        let is_within = |at: Option<Instant>, time| at.is_some_and(|at| now < at + time);
        let is_busy = is_within(state.called_at.replace(now), BUSY_INTERVAL);
        let may_be_opening = is_within(state.opened_at, self.peers.timeouts().call());
        if is_busy && !may_be_opening {
            state.opened_at = Some(now);
            state.stream = Some(ForwardStream::open(&self.peers, leader));
        }
        Err(group)
    }
}

/// A guard that closes the stream to further groups if the caller gives up on its group. If no other group awaits a
/// reply, the guard also cancels the stream's gRPC call. The leader then drops the group, unless it has already
/// proposed it.
struct CancelOnDrop(Option<Arc<ForwardStream>>);

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(stream) = &self.0 {
            stream.close();
            if !stream.pending.lock().is_awaited() {
                stream.cancel.notify_one();
            }
        }
    }
}

impl ForwardStream {
    fn open(peers: &Arc<Peers>, leader: LeaderTerm) -> Arc<ForwardStream> {
        let stream = ForwardStream { leader, pending: Mutex::default(), cancel: Notify::new() };
        let stream = Arc::new(stream);
        let peers = Arc::clone(peers);
        let running = Arc::clone(&stream);
        tasks::spawn("forwarding", async move {
            tokio::select! {
                biased;
                () = running.cancel.notified() => {}
                ended = running.run(&peers) => if let Err(status) = ended {
                    tracing::debug!(%status, "the stream of proposals to the leader has ended");
                },
            }
            // Drop the remaining groups; their outcomes are unknown.
            *running.pending.lock() = PendingGroups::default();
        });
        stream
    }

    async fn run(&self, peers: &Peers) -> Result<(), Status> {
        let channel = peers.channel(self.leader.member, Traffic::Requests).map_err(unavailable)?;
        let mut client = PeerClient::new(channel.clone())
            .max_encoding_message_size(limits::PEER_MESSAGE_BYTES_MAX);
        let (requests, mut outgoing) = mpsc::unbounded_channel();
        let outgoing = stream::poll_fn(move |context| outgoing.poll_recv(context));
        let call = client.forward(peers.request(self.leader.member, outgoing));
        let timeout = peers.timeouts().call();
        let opened = tokio::time::timeout(timeout, call).await;
        let mut replies = opened.map_err(|_| Status::unavailable("no response"))??.into_inner();
        self.pending.lock().requests = Some(requests);
        loop {
            match tokio::time::timeout(timeout, replies.message()).await {
                Ok(Ok(Some(reply))) => {
                    channel.record_answer();
                    self.deliver(reply);
                }
                Ok(ended) => return ended.map(drop),
                // The stream is idle. Close it at the first timeout, and give up at a later one unless a caller still
                // waits.
                Err(_) => {
                    let mut pending = self.pending.lock();
                    let was_open = pending.requests.take().is_some();
                    if !was_open && !pending.is_awaited() {
                        return Err(Status::unavailable("the leader does not end the call"));
                    }
                }
            }
        }
    }

    /// Sends `group`, or hands it back as the error if the stream is not open.
    fn send(
        &self,
        group: Bytes,
        timeout: Duration,
    ) -> Result<oneshot::Receiver<ForwardOutcome>, Bytes> {
        let mut pending = self.pending.lock();
        let Some(requests) = &pending.requests else { return Err(group) };
        let sequence = pending.last_sequence + 1;
        let timeout_ms = u32::try_from(timeout.as_millis()).unwrap_or(u32::MAX);
        let request = ForwardRequest { sequence, group, term: self.leader.term, timeout_ms };
        requests.send(request).map_err(|unsent| unsent.0.group)?;
        let (sender, reply) = oneshot::channel();
        pending.last_sequence = sequence;
        pending.replies.insert(sequence, sender);
        Ok(reply)
    }

    fn deliver(&self, reply: ForwardReply) {
        // After a failure, further groups are sent as single calls.
        if reply.outcome() != ForwardOutcome::Applied {
            self.close();
        }
        if let Some(sender) = self.pending.lock().replies.remove(&reply.sequence) {
            // The receiver is gone if this member has applied the group.
            sender.send(reply.outcome()).ok();
        }
    }

    /// Stops accepting groups.
    fn close(&self) {
        self.pending.lock().requests = None;
    }
}
