//! The memory budget that all clients of a member share.

use std::sync::Arc;

use parking_lot::Mutex;

use super::ledger::{CHECK_INTERVAL, Ledger};
use super::machine;
use crate::metrics::{ClientMemory, Process};

/// The minimum limit. A lower limit is raised to this, because it would leave no room for ordinary requests.
const LIMIT_MIN: usize = 16 * 1024 * 1024;

/// The memory budget that all clients of a member share.
#[derive(Debug)]
pub struct Account {
    /// The maximum size of a reservation: a third of the limit. A larger response is called *oversized*, and reserves
    /// only this much. Reservations for new responses may total half of the limit, so there is then room for smaller
    /// responses, but not for a second oversized one.
    pub(super) reservation_bytes_max: usize,
    /// The memory that the process may use.
    process_bytes_max: usize,
    pub(super) ledger: Mutex<Ledger>,
}

impl Account {
    /// Creates an account of `limit` bytes. If `limit` is `None`, it is a third of the memory that the process may use.
    /// `descriptors` is the number of file descriptors available to the connections of all APIs.
    pub fn new(limit: Option<usize>, descriptors: u64, metrics: Arc<ClientMemory>) -> Arc<Account> {
        let process_bytes_max = machine::memory_bytes();
        let limit = limit.unwrap_or(process_bytes_max / 3).max(LIMIT_MIN);
        let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
        Account::with(Ledger::new(limit, descriptors, metrics), limit, process_bytes_max)
    }

    pub(super) fn with(ledger: Ledger, limit: usize, process_bytes_max: usize) -> Arc<Account> {
        let ledger = Mutex::new(ledger);
        Arc::new(Account { reservation_bytes_max: limit / 3, process_bytes_max, ledger })
    }

    /// Evicts clients that do not read their responses. Never returns.
    pub async fn check_readers(self: Arc<Self>) {
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            self.ledger.lock().check_readers();
        }
    }

    /// The maximum size of an oversized response: three fifths of the memory that the process has left. The rest is for
    /// other clients, and for memory that the allocator has not returned yet.
    pub(super) fn oversized_bytes_max(&self) -> usize {
        let resident = usize::try_from(Process::read().resident_bytes).unwrap_or(usize::MAX);
        self.process_bytes_max.saturating_sub(resident) / 5 * 3
    }
}
