//! The memory budget that all clients of a member share.

use std::sync::Arc;

use parking_lot::Mutex;

use super::ledger::{CHECK_INTERVAL, LIMIT_MIN, Ledger};
use super::process::ProcessMemory;
use crate::metrics::ClientMemory;

/// The memory budget that all clients of a member share.
#[derive(Debug)]
pub struct Account {
    /// The maximum size of a reservation: a third of the limit. A larger response is called *oversized*, and reserves
    /// only this much. Reservations for new responses may total half of the limit, so there is then room for smaller
    /// responses, but not for a second oversized one.
    pub(super) reservation_bytes_max: usize,
    pub(super) process: Arc<ProcessMemory>,
    pub(super) ledger: Mutex<Ledger>,
}

impl Account {
    /// Creates an account of `limit` bytes. If `limit` is `None`, it is a third of the memory that the process may use.
    /// `descriptors` is the number of file descriptors available to the connections of all APIs.
    pub fn new(
        limit: Option<usize>,
        process: Arc<ProcessMemory>,
        descriptors: u64,
        metrics: Arc<ClientMemory>,
    ) -> Arc<Account> {
        let default = process.limit.map_or(usize::MAX, |bytes| bytes as usize / 3);
        let limit = limit.unwrap_or(default).max(LIMIT_MIN);
        let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
        let ledger = Mutex::new(Ledger::new(limit, Arc::clone(&process), descriptors, metrics));
        Arc::new(Account { reservation_bytes_max: limit / 3, process, ledger })
    }

    /// Evicts clients that do not read their responses. Never returns.
    pub async fn check_readers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.ledger.lock().check_readers();
        }
    }

    /// The maximum size of a new response: three fifths of the memory that the process has left. The rest is for other
    /// clients, and for memory that the allocator has not returned yet.
    pub(super) fn response_bytes_max(&self) -> usize {
        self.process.measure();
        self.process.unused_bytes() as usize / 5 * 3
    }
}
