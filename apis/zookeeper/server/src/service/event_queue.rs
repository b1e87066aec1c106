//! Messages to a client connection other than replies: watch events, and the end of its session.

use std::collections::VecDeque;

use parking_lot::Mutex;
use quorate_base::memory::{Charge, Consumer};
use quorate_zookeeper::Event;
use tokio::sync::Notify;

/// The maximum size of queued events of a connection. On overflow the connection is closed, and the client restores its
/// watches.
const EVENTS_BYTES_MAX: usize = 8 * 1024 * 1024;

/// The memory of a queued event besides its encoding.
const EVENT_BYTES: usize = 48;

/// Whether a connection can continue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ConnectionStatus {
    /// The connection can continue.
    Open,
    /// The session was closed or has expired, at this zxid.
    Ended(i64),
    /// The connection has to be closed. The session may continue on another one.
    Closed(&'static str),
}

/// Events and the status of one connection.
#[derive(Debug)]
pub struct EventQueue {
    inner: Mutex<Inner>,
    changed: Notify,
}

#[derive(Debug)]
struct Inner {
    /// Encoded notifications with their zxids, in order.
    events: VecDeque<(i64, Vec<u8>)>,
    bytes: usize,
    status: ConnectionStatus,
    /// The memory charge for `events`.
    memory: Option<Charge>,
}

impl EventQueue {
    pub(super) fn new() -> EventQueue {
        let inner = Inner {
            events: VecDeque::new(),
            bytes: 0,
            status: ConnectionStatus::Open,
            memory: None,
        };
        EventQueue { inner: Mutex::new(inner), changed: Notify::new() }
    }

    /// From now on, `consumer` is charged for the queued events.
    pub fn charge_to(&self, consumer: &Consumer) {
        self.inner.lock().memory = Some(Charge::new(consumer));
    }

    /// Waits until there are new events, or the status has changed.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Whether the connection can continue.
    pub fn status(&self) -> ConnectionStatus {
        self.inner.lock().status
    }

    /// Appends the notifications of changes up to `zxid` to `out`, and returns their number. These notifications must
    /// precede a reply that shows the state at that zxid. Later events follow the reply.
    pub fn take_until(&self, zxid: i64, out: &mut Vec<u8>) -> u64 {
        let mut inner = self.inner.lock();
        let mut count = 0;
        while inner.events.front().is_some_and(|(at, _)| *at <= zxid) {
            let Some((_, event)) = inner.events.pop_front() else { break };
            inner.bytes -= event.len();
            out.extend_from_slice(&event);
            count += 1;
        }
        let bytes = inner.bytes + inner.events.len() * EVENT_BYTES;
        inner.memory.iter_mut().for_each(|memory| memory.hold(bytes));
        count
    }

    pub(super) fn push(&self, event: &Event<'_>) {
        let mut encoded = Vec::with_capacity(40 + event.path.len());
        event.encode(&mut encoded);
        let mut inner = self.inner.lock();
        if inner.status != ConnectionStatus::Open {
            return;
        }
        let bytes = encoded.len() + EVENT_BYTES;
        let fits = inner.memory.as_mut().is_none_or(|memory| memory.try_hold_more(bytes));
        if fits {
            inner.bytes += encoded.len();
            inner.events.push_back((event.zxid, encoded));
        }
        if !fits || inner.bytes > EVENTS_BYTES_MAX {
            inner.status = ConnectionStatus::Closed("the client does not read its watch events");
        }
        drop(inner);
        self.changed.notify_one();
    }

    /// Ends the connection. Only the first reason is kept.
    pub(super) fn set_status(&self, status: ConnectionStatus) {
        let mut inner = self.inner.lock();
        if inner.status == ConnectionStatus::Open {
            inner.status = status;
            self.changed.notify_one();
        }
    }
}
