//! Streams on which this member asks other members to confirm that they still hold the same vote as this member; see
//! `crates/raft/src/read_index.rs`.
//!
//! All requests from one member to another share a stream. So a read round (the check that a majority still follows the
//! leader) costs two small frames instead of a call with headers.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream;
use parking_lot::Mutex;
use quorate_proto::quorate::peer::{ConfirmReply, ConfirmRequest};
use quorate_tasks as tasks;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::Peers;
use crate::codec;
use crate::types::Vote;

/// A read round first asks only the members that confirmed the previous round. This is the minimum time that it waits
/// for them before it asks the remaining members as well. On slow connections, the round waits longer: twice the
/// round-trip time.
const HEDGE_DELAY_MIN: Duration = Duration::from_millis(50);

/// One stream to each member that has received a request.
#[derive(Default)]
pub(crate) struct Confirmations {
    streams: Mutex<BTreeMap<u64, RequestStream>>,
    last_round: Mutex<ConfirmedRound>,
}

/// A read round that succeeded.
#[derive(Debug, Clone, Default)]
pub(crate) struct ConfirmedRound {
    /// The members that have confirmed the vote. The next round prefers them.
    pub(crate) members: Vec<u64>,
    /// The longest round trip to any of these members.
    pub(crate) round_trip: Duration,
}

impl ConfirmedRound {
    /// How long the next round waits for the members that confirmed this round, before it sends requests to the
    /// remaining members. Capped at `limit`, but never less than [`HEDGE_DELAY_MIN`].
    pub(crate) fn hedge_delay(&self, limit: Duration) -> Duration {
        (2 * self.round_trip).min(limit).max(HEDGE_DELAY_MIN)
    }
}

struct RequestStream {
    requests: mpsc::UnboundedSender<ConfirmRequest>,
    pending: Arc<Mutex<PendingRequests>>,
}

/// Requests that are waiting for a reply. Their number is at most the number of read rounds in flight.
#[derive(Default)]
struct PendingRequests {
    last_sequence: u64,
    is_closed: bool,
    replies: BTreeMap<u64, oneshot::Sender<ConfirmReply>>,
}

impl Confirmations {
    /// Drops the stream to `member`, which was removed or has new addresses. The next request opens a new stream.
    pub(crate) fn close(&self, member: u64) {
        self.streams.lock().remove(&member);
    }

    /// The last round that succeeded.
    pub(crate) fn last_round(&self) -> ConfirmedRound {
        self.last_round.lock().clone()
    }

    /// Records a round that has succeeded.
    pub(crate) fn record(&self, round: ConfirmedRound) {
        *self.last_round.lock() = round;
    }

    /// Queries whether `member` still holds `vote`. `None` if the connection fails.
    pub(crate) async fn request(
        &self,
        peers: &Arc<Peers>,
        member: u64,
        vote: &Vote,
    ) -> Option<ConfirmReply> {
        self.send(peers, member, vote)?.await.ok()
    }

    fn send(
        &self,
        peers: &Arc<Peers>,
        member: u64,
        vote: &Vote,
    ) -> Option<oneshot::Receiver<ConfirmReply>> {
        let mut streams = self.streams.lock();
        let stream = streams.entry(member).or_insert_with(|| RequestStream::open(peers, member));
        let (sender, receiver) = oneshot::channel();
        let sequence = {
            let mut pending = stream.pending.lock();
            // The stream has failed. Forget it, so that the next request opens a new one.
            if pending.is_closed {
                drop(pending);
                streams.remove(&member);
                return None;
            }
            // Forget requests whose callers have given up.
            pending.replies.retain(|_, reply| !reply.is_closed());
            pending.last_sequence += 1;
            let sequence = pending.last_sequence;
            pending.replies.insert(sequence, sender);
            sequence
        };
        let vote = Some(codec::vote_to_pb(vote));
        stream.requests.send(ConfirmRequest { sequence, vote }).ok()?;
        Some(receiver)
    }
}

impl RequestStream {
    fn open(peers: &Arc<Peers>, member: u64) -> RequestStream {
        let (requests, outgoing) = mpsc::unbounded_channel();
        let pending = Arc::<Mutex<PendingRequests>>::default();
        let peers = Arc::clone(peers);
        let replied = Arc::clone(&pending);
        tasks::spawn("confirmations", async move {
            if let Err(status) = run_stream(&peers, member, outgoing, &replied).await {
                tracing::debug!(%status, member = format!("{member:x}"), "read rounds interrupted");
            }
            let mut pending = replied.lock();
            pending.is_closed = true;
            pending.replies.clear();
        });
        RequestStream { requests, pending }
    }
}

async fn run_stream(
    peers: &Arc<Peers>,
    member: u64,
    outgoing: mpsc::UnboundedReceiver<ConfirmRequest>,
    pending: &Mutex<PendingRequests>,
) -> Result<(), Status> {
    let mut client = peers.client(member)?;
    let requests = stream::unfold(outgoing, |mut outgoing| async {
        let request = outgoing.recv().await?;
        Some((request, outgoing))
    });
    let mut replies = client.confirm(peers.request(member, requests)).await?.into_inner();
    while let Some(reply) = replies.message().await? {
        if let Some(sender) = pending.lock().replies.remove(&reply.sequence) {
            // The round may have ended without this reply.
            sender.send(reply).ok();
        }
    }
    Ok(())
}
