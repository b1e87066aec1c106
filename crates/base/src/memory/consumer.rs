//! A connection as a consumer of memory.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use super::account::Account;
use super::ledger::{ClientKind, GUARANTEED_BYTES, Signals};

/// A consumer updates the ledger only when its held memory has changed by this much.
const REPORTED_BYTES_MIN: usize = 16 * 1024;

/// A connection as a consumer of memory. It stays in the account until its last clone and its last charge are dropped.
#[derive(Debug, Clone)]
pub struct Consumer(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    account: Arc<Account>,
    id: u64,
    signals: Arc<Signals>,
    held: AtomicUsize,
    /// The value of `held` that was last reported to the ledger.
    reported: AtomicUsize,
}

impl Consumer {
    /// Adds the connection of the client at `from` to `account`. `None` if its API has too many connections.
    pub fn admit(account: &Arc<Account>, kind: ClientKind, from: SocketAddr) -> Option<Consumer> {
        let signals = Arc::<Signals>::default();
        let id = account.ledger.lock().admit(kind, from, Arc::clone(&signals))?;
        Some(Consumer::new(Arc::clone(account), id, signals))
    }

    /// A consumer without a limit, for calls that have no connection.
    pub fn unlimited() -> Consumer {
        let signals = Arc::<Signals>::default();
        let account = Account::new(None, Arc::default(), 0, Arc::default());
        let from = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let id = account.ledger.lock().add(ClientKind::Etcd, from, Arc::clone(&signals));
        Consumer::new(account, id, signals)
    }

    fn new(account: Arc<Account>, id: u64, signals: Arc<Signals>) -> Consumer {
        Consumer(Arc::new(Inner {
            account,
            id,
            signals,
            held: AtomicUsize::new(0),
            reported: AtomicUsize::new(0),
        }))
    }

    /// Whether the connection has to be closed.
    pub fn is_evicted(&self) -> bool {
        self.0.signals.is_evicted.load(Relaxed)
    }

    /// Waits until the connection has to be closed.
    pub async fn evicted(&self) {
        let evicted = self.0.signals.evicted.notified();
        if !self.is_evicted() {
            evicted.await;
        }
    }

    /// Records that `bytes` were written to the client's socket.
    pub fn sent(&self, bytes: usize) {
        self.0.signals.sent.fetch_add(bytes, Relaxed);
    }

    /// A connection should stop producing responses once it has buffered this many bytes.
    pub fn buffered_bytes_max(&self) -> usize {
        self.0.account.reservation_bytes_max
    }

    /// Whether the process has room for a request or a result of `bytes`, and for the copies that will be made of it.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        let process = &self.0.account.process;
        bytes <= GUARANTEED_BYTES / 3 || {
            process.measure();
            bytes as u64 <= process.free_bytes() / 3
        }
    }

    pub(super) fn account(&self) -> &Account {
        &self.0.account
    }

    pub(super) fn id(&self) -> u64 {
        self.0.id
    }

    /// Changes a part of the held memory from `before` to `after` bytes.
    pub(super) fn change_held(&self, before: usize, after: usize) {
        if before == after {
            return;
        }
        let Inner { account, id, held, reported, .. } = &*self.0;
        let change = after.wrapping_sub(before);
        let now = held.fetch_add(change, Relaxed).wrapping_add(change);
        if now.abs_diff(reported.load(Relaxed)) >= REPORTED_BYTES_MIN {
            let mut ledger = account.ledger.lock();
            let now = held.load(Relaxed);
            reported.store(now, Relaxed);
            ledger.set_held(*id, now);
        }
    }
}

impl Drop for Inner {
    fn drop(&mut self) {
        self.account.ledger.lock().remove(self.id);
    }
}
