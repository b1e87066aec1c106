//! The queue of a connection's pub/sub messages and wake-ups.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering::Relaxed};

use quorate_base::memory::{Charge, Consumer};
use quorate_redis::reply::Data;
use tokio::sync::mpsc;

/// The maximum size of queued pub/sub messages per subscriber. A subscriber that exceeds it is disconnected.
pub const REDIS_PUBSUB_BYTES_MAX: usize = 32 * 1024 * 1024;

/// What a connection is subscribed to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subscription {
    /// A channel.
    Channel(Data),
    /// A channel of SPUBLISH. These are separate from other channels, even with the same name.
    Shard(Data),
    /// All channels whose names match a pattern.
    Pattern(Data),
}

impl Subscription {
    /// The name or the pattern.
    pub fn name(&self) -> &Data {
        let (Subscription::Channel(name) | Subscription::Shard(name) | Subscription::Pattern(name)) =
            self;
        name
    }

    /// 0 for a channel, 1 for a pattern, and 2 for a channel of SPUBLISH.
    pub fn kind(&self) -> usize {
        match self {
            Subscription::Channel(_) => 0,
            Subscription::Pattern(_) => 1,
            Subscription::Shard(_) => 2,
        }
    }

    /// The subscription to the channel `name`. With `is_sharded`, this is a channel of SPUBLISH.
    pub fn in_channel(name: Data, is_sharded: bool) -> Subscription {
        if is_sharded { Subscription::Shard(name) } else { Subscription::Channel(name) }
    }
}

/// A message to a connection.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Message {
    /// A message was published to a channel.
    Published {
        /// The subscription that matched.
        subscription: Subscription,
        /// The channel.
        channel: Data,
        /// The published message.
        payload: Data,
    },
    /// A key that the connection is blocked on may exist now.
    KeyReady,
    /// Like `KeyReady`, but all other connections that are blocked on the key were woken too.
    KeyReadyForAll,
    /// Messages were lost. From here on, [`Subscriber::is_slow`] returns true, which makes the connection close.
    Lost,
}

impl Message {
    fn bytes(&self) -> usize {
        match self {
            Message::Published { channel, payload, .. } => channel.len() + payload.len() + 64,
            Message::KeyReady | Message::KeyReadyForAll | Message::Lost => 16,
        }
    }
}

/// The receiving end of a connection's messages.
#[derive(Debug)]
pub struct Subscriber {
    pub(super) handle: SubscriberHandle,
    inbox: mpsc::UnboundedReceiver<(Message, Charge)>,
}

/// The sending end of a connection's messages.
pub(super) type SubscriberHandle = Arc<Mailbox>;

#[derive(Debug)]
pub(super) struct Mailbox {
    pub(super) id: u64,
    sender: mpsc::UnboundedSender<(Message, Charge)>,
    waiting_bytes: AtomicUsize,
    is_slow: AtomicBool,
    /// How many times the connection was woken for a key and has not retried its command yet.
    pub(super) wakeups: AtomicUsize,
    /// The sequence number of the connection's latest blocking wait. The waiting queues of all keys are sorted by this
    /// number, so they agree on the order of connections.
    pub(super) ticket: AtomicU64,
    memory: Consumer,
}

impl Mailbox {
    /// The position of this connection in `queue`. If it is not in the queue, `Err` contains the position at which it
    /// should be inserted.
    pub(super) fn find_in(&self, queue: &VecDeque<SubscriberHandle>) -> Result<usize, usize> {
        queue.binary_search_by_key(&self.ticket.load(Relaxed), |it| it.ticket.load(Relaxed))
    }

    /// Makes the connection close, because it may have missed messages.
    pub(super) fn disconnect(&self) {
        if !self.is_slow.swap(true, Relaxed) {
            self.waiting_bytes.fetch_add(Message::Lost.bytes(), Relaxed);
            // Fails if the connection is closed already.
            self.sender.send((Message::Lost, Charge::new(&self.memory))).ok();
        }
    }

    /// Sends a message. Its memory is shared by `sharers` connections, and this connection is charged for its part.
    /// Returns false if the connection is gone or too slow.
    pub(super) fn send(&self, message: Message, sharers: usize) -> bool {
        if self.is_slow.load(Relaxed) {
            return false;
        }
        let bytes = message.bytes();
        if self.waiting_bytes.fetch_add(bytes, Relaxed) + bytes > REDIS_PUBSUB_BYTES_MAX {
            self.is_slow.store(true, Relaxed);
        }
        let memory =
            Charge::holding(&self.memory, size_of::<(Message, Charge)>() + bytes / sharers);
        self.sender.send((message, memory)).is_ok()
    }
}

impl Subscriber {
    pub(super) fn new(id: u64, memory: &Consumer) -> Subscriber {
        let (sender, inbox) = mpsc::unbounded_channel();
        let handle = Arc::new(Mailbox {
            id,
            sender,
            waiting_bytes: AtomicUsize::new(0),
            is_slow: AtomicBool::new(false),
            wakeups: AtomicUsize::new(0),
            ticket: AtomicU64::new(0),
            memory: memory.clone(),
        });
        Subscriber { handle, inbox }
    }

    /// Waits for the next message. Never returns `None` before [`Subscriber::close`], because the subscriber itself
    /// owns a sender.
    pub async fn next(&mut self) -> Option<Message> {
        let (message, _) = self.inbox.recv().await?;
        self.handle.waiting_bytes.fetch_sub(message.bytes(), Relaxed);
        Some(message)
    }

    /// The next message, if one is queued.
    pub fn try_next(&mut self) -> Option<Message> {
        let (message, _) = self.inbox.try_recv().ok()?;
        self.handle.waiting_bytes.fetch_sub(message.bytes(), Relaxed);
        Some(message)
    }

    /// Refuses further messages.
    pub fn close(&mut self) {
        self.inbox.close();
    }

    /// Whether too many bytes are queued, here or in the connection's `unsent_bytes`. If so, the connection must be
    /// closed, because messages may be lost.
    pub fn is_slow(&self, unsent_bytes: usize) -> bool {
        self.handle.is_slow.load(Relaxed) || unsent_bytes > REDIS_PUBSUB_BYTES_MAX
    }
}
