//! The queue of a connection's invalidation messages, which tell a client that keys in its cache are outdated.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use quorate_base::memory::{Charge, Consumer};
use quorate_redis::reply::Data;
use tokio::sync::Notify;

/// The maximum size of a connection's queued messages. Beyond it, they are replaced by [`Invalidation::All`].
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// The memory of a queued key in addition to its name.
const KEY_BYTES: usize = 64;

/// A message to a client that caches keys.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalidation {
    /// A key that the client has read has changed, or is no longer tracked.
    Key(Data),
    /// Keys that start with one of the client's prefixes have changed. Each key is listed with the number of its
    /// database.
    Broadcast(Vec<(Data, usize)>),
    /// Any key may have changed.
    All,
    /// A message was lost: the client's messages are redirected to the connection with this id, and that connection has
    /// ended.
    RedirectBroken(u64),
}

impl Invalidation {
    fn bytes(&self) -> usize {
        match self {
            Invalidation::Key(key) => key.len() + KEY_BYTES,
            Invalidation::Broadcast(keys) => {
                keys.iter().map(|(key, _)| key.len() + KEY_BYTES).sum()
            }
            Invalidation::All | Invalidation::RedirectBroken(_) => KEY_BYTES,
        }
    }
}

/// The messages that wait for one connection. Any thread can add to them, and never has to wait.
#[derive(Default)]
pub struct InvalidationQueue {
    /// `None` unless the connection is open.
    open: Mutex<Option<Queued>>,
    /// Whether there are messages. Connections check this between commands, without taking the lock.
    has_messages: AtomicBool,
    arrived: Notify,
}

struct Queued {
    messages: VecDeque<Invalidation>,
    bytes: usize,
    memory: Charge,
}

impl InvalidationQueue {
    /// Starts to accept messages, which are charged to `memory`.
    pub fn open(&self, memory: &Consumer) {
        let memory = Charge::new(memory);
        *self.open.lock() = Some(Queued { messages: VecDeque::new(), bytes: 0, memory });
    }

    /// Drops the queued messages, and refuses further ones.
    pub fn close(&self) {
        *self.open.lock() = None;
    }

    /// Whether the connection is open.
    pub fn is_open(&self) -> bool {
        self.open.lock().is_some()
    }

    /// Queues a message. Returns false if the connection has ended.
    pub fn push(&self, mut message: Invalidation) -> bool {
        let mut open = self.open.lock();
        let Some(queued) = &mut *open else { return false };
        if queued.bytes + message.bytes() > QUEUED_BYTES_MAX {
            (queued.messages, queued.bytes) = (VecDeque::new(), 0);
            message = Invalidation::All;
        }
        if message == Invalidation::All && queued.messages.back() == Some(&message) {
            return true;
        }
        queued.bytes += message.bytes();
        queued.memory.hold(queued.bytes);
        queued.messages.push_back(message);
        if !self.has_messages.swap(true, Ordering::AcqRel) {
            self.arrived.notify_one();
        }
        true
    }

    /// The next message, if one is queued.
    pub fn try_next(&self) -> Option<Invalidation> {
        if !self.has_messages.load(Ordering::Acquire) {
            return None;
        }
        let mut open = self.open.lock();
        let queued = open.as_mut()?;
        let message = queued.messages.pop_front()?;
        queued.bytes -= message.bytes();
        queued.memory.hold(queued.bytes);
        if queued.messages.is_empty() {
            queued.messages.shrink_to(16);
            self.has_messages.store(false, Ordering::Release);
        }
        Some(message)
    }

    /// Waits for the next message. Cancel-safe.
    pub async fn next(&self) -> Invalidation {
        loop {
            if let Some(message) = self.try_next() {
                return message;
            }
            self.arrived.notified().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_queue_is_replaced_by_one_message_for_all_keys() {
        let queue = InvalidationQueue::default();
        queue.open(&Consumer::unlimited());
        let large = Invalidation::Key(vec![0; QUEUED_BYTES_MAX / 3].into());
        let small = Invalidation::Key(b"k"[..].into());
        assert!([&large, &large, &large, &small].into_iter().all(|it| queue.push(it.clone())));
        let queued: Vec<_> = std::iter::from_fn(|| queue.try_next()).collect();
        assert!(queued == [Invalidation::All, small]);
        queue.close();
        assert!(!queue.push(Invalidation::All));
    }
}
