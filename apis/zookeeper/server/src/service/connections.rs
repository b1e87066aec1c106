//! The ZooKeeper connections of one worker thread, and their watches.
//!
//! Applying an entry produces *notices*, which describe its changes. They are queued while the state is still locked,
//! and only if they concern a connection of this thread. The thread distributes the notices to its connections before
//! each access to the tree, and whenever the queue wakes it. So a reply never shows a change before the events of that
//! change are in the connection's queue. And because the worker thread does the fan-out, many watchers do not delay any
//! log entry.
//!
//! A watch is set while the state is locked for reading, so no notice is missed between the read and the watch.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_zookeeper::words::Latency;
use quorate_zookeeper::{Event, Id, Notice, Tree, Watches};
use tokio::sync::Notify;

use super::event_queue::{ConnectionStatus, EventQueue};

/// The maximum number of notices queued for a busy thread. On overflow, all queued notices are dropped. The thread then
/// finds the changes by comparing its watches with the tree.
const NOTICES_MAX: usize = 100_000;

/// The task that removes the watches of a closed connection yields to other clients each time it has removed this many
/// paths.
const PATHS_REMOVED_AT_ONCE: usize = 1000;

const MOVED: ConnectionStatus =
    ConnectionStatus::Closed("the session continues on another connection");

/// A connection with an established session.
#[derive(Debug, Clone)]
pub struct Registration {
    /// The session.
    pub session: i64,
    /// The session's epoch when this connection took it over. A later epoch means that the session has moved to another
    /// connection.
    pub epoch: i32,
    /// The negotiated timeout in milliseconds.
    pub timeout_ms: i32,
    /// The client's identities, which determine the events that it may receive.
    pub ids: Vec<Id>,
    /// Whether the client receives all events, because `skipACL` is set.
    pub sees_all: bool,
    /// Statistics of the client's activity, for ZooKeeper's four-letter commands.
    pub statistics: Arc<ConnectionStatistics>,
}

/// Statistics of a connection.
#[derive(Debug, Default)]
pub struct ConnectionStatistics {
    /// The client's address and port.
    pub address: String,
    /// Whether it uses TLS.
    pub is_secure: bool,
    /// When the connection was established, in Unix milliseconds.
    pub established_ms: u64,
    /// The client's requests so far.
    pub requests: Mutex<RequestStatistics>,
}

/// Statistics of the requests of a connection.
#[derive(Debug, Clone, Copy, Default)]
pub struct RequestStatistics {
    /// Requests without a reply so far.
    pub queued: u64,
    /// Received requests.
    pub received: u64,
    /// Sent replies and events.
    pub sent: u64,
    /// The opcode of the last request.
    pub last_operation: i32,
    /// The last xid of the client.
    pub last_xid: i32,
    /// The last zxid that was sent.
    pub last_zxid: i64,
    /// When the last reply was sent, in Unix milliseconds.
    pub last_reply_ms: u64,
    /// The latency of the last request.
    pub last_latency_ms: u64,
    /// The latencies of all requests.
    pub latency: Latency,
}

struct Entry {
    registration: Registration,
    events: Arc<EventQueue>,
}

impl Entry {
    /// Queues an event if the client may see it.
    fn deliver(&self, event: &Event<'_>) {
        if self.registration.sees_all || event.is_visible_to(&self.registration.ids) {
            self.events.push(event);
        }
    }
}

#[derive(Default)]
struct Table {
    watches: Watches,
    entries: HashMap<u64, Entry>,
    /// The connection of each session.
    sessions: HashMap<i64, u64>,
    last_number: u64,
}

impl Table {
    fn is_concerned_by(&self, notice: &Notice) -> bool {
        match notice {
            Notice::Changed(change) => self.watches.may_concern(change),
            Notice::SessionMoved { session, .. } | Notice::SessionEnded { session, .. } => {
                self.sessions.contains_key(session)
            }
        }
    }

    fn connection_of(&self, session: i64) -> Option<&Entry> {
        self.sessions.get(&session).and_then(|number| self.entries.get(number))
    }

    fn distribute(&mut self, notice: &Notice) {
        match notice {
            Notice::Changed(change) => {
                let entries = &self.entries;
                self.watches.report(change, &mut |number, event| {
                    entries.get(&number).into_iter().for_each(|entry| entry.deliver(event));
                });
            }
            Notice::SessionMoved { session, epoch } => {
                let entry = self.connection_of(*session);
                let is_older = |it: &&Entry| epoch.wrapping_sub(it.registration.epoch) > 0;
                entry.filter(is_older).into_iter().for_each(|it| it.events.set_status(MOVED));
            }
            Notice::SessionEnded { session, zxid } => {
                let entry = self.connection_of(*session);
                entry
                    .into_iter()
                    .for_each(|it| it.events.set_status(ConnectionStatus::Ended(*zxid)));
            }
        }
    }
}

#[derive(Default)]
struct Queue {
    notices: Vec<Notice>,
    /// Notices were lost.
    is_incomplete: bool,
}

/// The connections of one worker thread.
#[derive(Default)]
pub(crate) struct Connections {
    table: Mutex<Table>,
    queue: Mutex<Queue>,
    arrived: Notify,
    open: AtomicUsize,
}

impl Connections {
    /// Queues the notices that concern these connections. Called while the state is locked for writing.
    pub(super) fn offer(&self, notices: &[Notice]) {
        if self.open.load(Relaxed) == 0 {
            return;
        }
        // If the table is locked, queue all notices unfiltered instead of waiting.
        let concerning: Vec<Notice> = match self.table.try_lock() {
            Some(table) => notices.iter().filter(|it| table.is_concerned_by(it)).cloned().collect(),
            None => notices.to_vec(),
        };
        if concerning.is_empty() {
            return;
        }
        let mut queue = self.queue.lock();
        let is_first = queue.notices.is_empty();
        queue.notices.extend(concerning);
        if queue.notices.len() > NOTICES_MAX {
            *queue = Queue { notices: Vec::new(), is_incomplete: true };
        }
        drop(queue);
        if is_first {
            self.arrived.notify_one();
        }
    }

    /// Notes that notices were lost. The state must be locked for writing.
    pub(super) fn reset(&self) {
        if self.open.load(Relaxed) > 0 {
            self.queue.lock().is_incomplete = true;
            self.arrived.notify_one();
        }
    }

    /// Waits for notices.
    pub(super) async fn arrived(&self) {
        self.arrived.notified().await;
    }

    /// Passes queued notices on to the connections. Returns false if some were lost, in which case the caller must call
    /// [`Connections::catch_up`].
    pub(super) fn distribute(&self) -> bool {
        let (notices, is_incomplete) = {
            let mut queue = self.queue.lock();
            (std::mem::take(&mut queue.notices), queue.is_incomplete)
        };
        if !notices.is_empty() {
            let mut table = self.table.lock();
            notices.iter().for_each(|notice| table.distribute(notice));
        }
        !is_incomplete
    }

    /// Compares the watches and sessions with the tree. The state must be locked, so that no notices are lost
    /// meanwhile.
    pub(super) fn catch_up(&self, tree: &Tree) {
        let mut table = self.table.lock();
        let Table { watches, entries, .. } = &mut *table;
        let lost = watches.catch_up(tree, &mut |number, event| {
            entries.get(&number).into_iter().for_each(|entry| entry.deliver(event));
        });
        for entry in lost.iter().filter_map(|number| entries.get(number)) {
            let reason = "events of persistent watches were lost";
            entry.events.set_status(ConnectionStatus::Closed(reason));
        }
        for entry in entries.values() {
            match tree.session(entry.registration.session) {
                None => entry.events.set_status(ConnectionStatus::Ended(tree.zxid())),
                Some(session) if session.epoch != entry.registration.epoch => {
                    entry.events.set_status(MOVED);
                }
                Some(_) => {}
            }
        }
        drop(table);
        // Clear the flag last, because no reply may show the new tree before the events for its changes are queued.
        self.queue.lock().is_incomplete = false;
    }

    /// Adds a connection. The state must be locked, and the session must belong to the connection.
    pub(super) fn register(&self, registration: Registration) -> (u64, Arc<EventQueue>) {
        let events = Arc::new(EventQueue::new());
        let mut table = self.table.lock();
        table.last_number += 1;
        let number = table.last_number;
        let before = table.sessions.insert(registration.session, number);
        if let Some(entry) = before.and_then(|number| table.entries.get(&number)) {
            entry.events.set_status(MOVED);
        }
        table.entries.insert(number, Entry { registration, events: Arc::clone(&events) });
        self.open.fetch_add(1, Relaxed);
        (number, events)
    }

    /// Removes a connection. Its watches remain until [`Connections::remove_watches`].
    pub(super) fn unregister(&self, number: u64) {
        let mut table = self.table.lock();
        let Some(entry) = table.entries.remove(&number) else { return };
        let session = entry.registration.session;
        if table.sessions.get(&session) == Some(&number) {
            table.sessions.remove(&session);
        }
        self.open.fetch_sub(1, Relaxed);
    }

    /// Removes watches of a closed connection for about a millisecond. Returns true if all its watches are gone.
    pub(super) fn remove_watches(&self, number: u64) -> bool {
        self.table.lock().watches.close_some(number, PATHS_REMOVED_AT_ONCE)
    }

    /// Calls `change` with the watches.
    pub(super) fn with_watches<T>(&self, change: impl FnOnce(&mut Watches) -> T) -> T {
        change(&mut self.table.lock().watches)
    }

    /// Changes the identities of a client.
    pub(super) fn set_ids(&self, number: u64, ids: &[Id]) {
        if let Some(entry) = self.table.lock().entries.get_mut(&number) {
            entry.registration.ids = ids.to_vec();
        }
    }

    /// Closes connections whose sessions are at risk of expiring. `silence` is how long this member has not been
    /// serving. A connection is closed once `silence` reaches a third of its session timeout, so that the client has
    /// time to find another member.
    pub(super) fn close_after(&self, silence: Duration) {
        if self.open.load(Relaxed) == 0 {
            return;
        }
        for Entry { registration, events } in self.table.lock().entries.values() {
            let timeout_ms = u64::from(registration.timeout_ms.unsigned_abs());
            if silence >= Duration::from_millis(timeout_ms / 3) {
                events.set_status(ConnectionStatus::Closed(
                    "this member cannot reach a leader, or has stalled",
                ));
            }
        }
    }

    /// All connections in the order in which they were established.
    pub(super) fn registrations(&self) -> Vec<Registration> {
        let table = self.table.lock();
        let all: BTreeMap<_, _> = table.entries.iter().collect();
        all.into_values().map(|entry| entry.registration.clone()).collect()
    }

    /// The paths that each session watches, and the number of watches.
    pub(super) fn watched(&self) -> (Vec<(i64, String)>, usize) {
        let table = self.table.lock();
        let mut all = Vec::new();
        for (number, paths) in table.watches.by_connection() {
            let Some(entry) = table.entries.get(&number) else { continue };
            all.extend(paths.into_iter().map(|path| (entry.registration.session, path.to_owned())));
        }
        (all, table.watches.len())
    }

    /// The number of watches.
    pub(super) fn watches(&self) -> usize {
        if self.open.load(Relaxed) == 0 { 0 } else { self.table.lock().watches.len() }
    }
}
