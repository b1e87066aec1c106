//! A worker thread, as seen by the rest of the member. Results are returned to it in batches.
//!
//! Waking a task on another thread costs as much as the rest of a small request. So the apply loop does not wake each
//! request. Instead it sends each worker thread one batch of results. A task on that thread then completes the waiting
//! requests, which only wakes tasks on the same thread.

use std::sync::{Arc, Weak};

use quorate_state::Applied;
use tokio::sync::{mpsc, oneshot};

use super::error::{Error, ReadIndexError};
use crate::watch::{FeedUpdate, Hub};

/// The outcome of a command, or the reason why there is none.
pub type Reply = Result<Applied, Error>;

/// The result of a keep-alive: the TTL in seconds, 0 if the lease does not exist.
pub(crate) type Renewal = Result<i64, Error>;

/// Whether this member's state is current for a linearizable read.
pub(crate) type ReadResult = Result<(), ReadIndexError>;

/// Where a linearizable read waits for its result.
pub(crate) type ReadSender = oneshot::Sender<ReadResult>;

/// Where a request waits for the outcome of its command.
pub(crate) struct ReplySlot {
    pub(crate) worker: usize,
    pub(crate) sender: oneshot::Sender<Reply>,
    /// Alive for as long as the call; `None` if the command runs in any case. `sender` cannot tell, because the audit
    /// log may hold its receiver.
    pub(crate) call: Option<Weak<()>>,
}

impl ReplySlot {
    /// Whether the command should no longer be proposed.
    pub(crate) fn is_canceled(&self) -> bool {
        self.call.as_ref().is_some_and(|call| call.strong_count() == 0)
    }
}

/// A message to a worker thread.
pub(crate) enum WorkerMessage {
    /// Outcomes of commands.
    Replies(Vec<(oneshot::Sender<Reply>, Reply)>),
    /// Results of keep-alives.
    Renewals(Vec<(oneshot::Sender<Renewal>, Renewal)>),
    /// The result of a read index round, and the reads that waited for it.
    Reads(Vec<ReadSender>, ReadResult),
    /// An update for the thread's watchers.
    Watch(FeedUpdate),
}

/// A worker thread, as seen by the rest of the member.
pub struct Worker {
    /// The thread's number, used in `ReplySlot`.
    pub id: usize,
    inbox: mpsc::UnboundedSender<WorkerMessage>,
    hub: Arc<Hub>,
}

impl Worker {
    /// Creates a worker and the receiver for [`Worker::process_messages`], which must run on the worker's own thread.
    pub(crate) fn new(
        id: usize,
        hub: Arc<Hub>,
    ) -> (Arc<Worker>, mpsc::UnboundedReceiver<WorkerMessage>) {
        let (inbox, messages) = mpsc::unbounded_channel();
        (Arc::new(Worker { id, inbox, hub }), messages)
    }

    /// Sends a message to the thread. It wakes the thread once, no matter how many replies the message has.
    ///
    /// The number of queued messages is bounded by the requests in flight, because each reply belongs to a waiting
    /// request. The feed limits watch updates to [`quorate_base::limits::WATCH_WINDOW_BYTES_MAX`].
    pub(crate) fn send(&self, message: WorkerMessage) {
        // Fails only if the worker thread has exited, and then no request is waiting.
        self.inbox.send(message).ok();
    }

    /// The watchers of this thread.
    pub(crate) fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    /// Processes messages until the member is gone.
    pub(crate) async fn process_messages(
        self: Arc<Self>,
        mut messages: mpsc::UnboundedReceiver<WorkerMessage>,
    ) {
        while let Some(message) = messages.recv().await {
            match message {
                WorkerMessage::Replies(replies) => {
                    for (sender, reply) in replies {
                        // The receiver is gone if the client disconnected.
                        sender.send(reply).ok();
                    }
                }
                WorkerMessage::Renewals(renewals) => {
                    for (sender, renewal) in renewals {
                        // The receiver is gone if the client disconnected.
                        sender.send(renewal).ok();
                    }
                }
                WorkerMessage::Watch(update) => self.hub.receive(update),
                WorkerMessage::Reads(reads, result) => {
                    for sender in reads {
                        // The receiver is gone if the client disconnected.
                        sender.send(result).ok();
                    }
                }
            }
        }
    }
}
