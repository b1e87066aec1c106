//! The queue of the writes that wait for memory. Only the first one tries to reserve it, so none can starve.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Instant;

use quorate_base::limits;
use quorate_tasks::clock;
use tokio::sync::Mutex;

use crate::Error;
use crate::time_slice::Connection;

/// The writes that wait for memory. Connections take turns, and the writes of each keep their order.
pub(crate) struct MemoryQueue {
    /// Held by the write whose turn it is. tokio's mutex is first in, first out.
    turn: Mutex<()>,
    /// The encoded size of the waiting commands.
    bytes: AtomicU64,
    /// From this size on, further writes fail with [`Error::TooManyRequests`].
    bytes_max: u64,
    /// When a write was last seen to hold a reservation.
    pub(super) busy_at: parking_lot::Mutex<Instant>,
}

/// Counts a write in its queue until it is dropped.
struct Waiter<'q> {
    queue: &'q MemoryQueue,
    bytes: u64,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.queue.bytes.fetch_sub(self.bytes, Relaxed);
    }
}

impl MemoryQueue {
    /// A queue with the same bounds as the proposer's.
    pub(crate) fn new(process_bytes_max: Option<u64>) -> MemoryQueue {
        let quarter = process_bytes_max.unwrap_or(u64::MAX) / 4;
        MemoryQueue {
            turn: Mutex::new(()),
            bytes: AtomicU64::new(0),
            bytes_max: quarter.min(limits::PROPOSALS_QUEUED_BYTES_MAX as u64),
            busy_at: clock::now().into(),
        }
    }

    /// The encoded size of the waiting commands.
    pub(super) fn bytes(&self) -> u64 {
        self.bytes.load(Relaxed)
    }

    /// Runs `reserve` when it is the turn of a command of `bytes`. Cancel-safe.
    pub(super) async fn in_turn<T>(
        &self,
        connection: Option<&Connection>,
        bytes: u64,
        reserve: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        let ahead_bytes = self.bytes.fetch_add(bytes, Relaxed);
        let _waiter = Waiter { queue: self, bytes };
        if ahead_bytes >= self.bytes_max {
            return Err(Error::TooManyRequests);
        }
        let _first_of_connection = match connection {
            Some(connection) => Some(connection.memory_turn.lock().await),
            None => None,
        };
        let _turn = self.turn.lock().await;
        reserve.await
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn connections_take_turns_in_a_bounded_queue() {
        let queue = MemoryQueue::new(Some(4 * 400));
        let [busy, other] = [Connection::new(), Connection::new()];
        let order = &parking_lot::Mutex::new(Vec::new());
        let connections = [&busy, &busy, &busy, &other, &other].into_iter().enumerate();
        let writes = connections.map(|(number, connection)| {
            queue.in_turn(Some(connection), 100, async move {
                tokio::task::yield_now().await;
                order.lock().push(number);
                Ok(())
            })
        });
        assert!(matches!(join_all(writes).await[4], Err(Error::TooManyRequests)));
        assert_eq!(*order.lock(), [0, 3, 1, 2]);
        assert_eq!(queue.bytes.load(Relaxed), 0);
    }
}
