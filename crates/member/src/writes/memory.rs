//! Reserves the memory for writes in flight, and lets a write wait while others hold it.
//!
//! Every member holds several copies of a command until it is applied, and replays it after a restart. A command that
//! exhausts the memory would therefore stop all members, again and again. So its copies have to fit:
//!
//! 1. into the free memory of the voter that has the least, and
//! 2. into this member's memory, less its reserve and the reservations of other writes in flight.
//!
//! The free memory follows from the resident size of the process, because the configured limits of the data models may
//! together exceed the machine. So memory that the allocator keeps counts as used.
//!
//! A write that may fit later waits in `memory_queue`. One that cannot is refused with [`Error::NoMemory`].
//!
//! A write waits for at most 7/8 of the request timeout. The waiting writes may take 96 MiB or a quarter of the
//! member's memory, whichever is less, and so may those in the proposer's queue.
//!
//! The pairs that a write returns are not reserved, but limited when it is applied: to a quarter of the memory above
//! the reserve, or 4 MiB if that is more. The writes of one entry together get 6 MiB more, and each at least 8 KiB.
//!
//! **Invariant:** a small write, such as for a lock or a renewal, never waits. It may use most of the reserve instead.

use std::time::Duration;

use quorate_base::memory::{MemoryReservation, SMALL_WRITE_BYTES};
use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{PutRequest, TxnRequest};
use quorate_proto::quorate::command::command::Body;
use quorate_state::{COMPACTION_KEY, RequestError, Space};
use quorate_tasks::clock;
use tokio::time::timeout;

use crate::time_slice::Connection;
use crate::{Client, Error, Writes};

/// Even a full voter has this much memory for a command.
const ANY_VOTER_BYTES: u64 = 256 * 1024;

/// The interval at which the first waiting write measures the memory. The storage and the allocator free it silently.
const MEMORY_POLL: Duration = Duration::from_millis(5);

/// The time after a write within which its memory is returned to the system, and the other voters have reported that.
const RELEASE_DELAY: Duration = Duration::from_secs(2);

/// How often a write that does not fit by itself tries again during [`RELEASE_DELAY`].
const TURNS_MAX: u32 = 20;

/// The memory for a write, or why it gets none. A small write needs no reservation. Boxed, to keep the future of every
/// write small.
pub(super) type Reserved = Result<Option<Box<MemoryReservation>>, Error>;

impl Writes {
    /// Reserves the memory for `command`. Returns `None` if that has to wait.
    pub(super) fn try_reserve_memory(
        &self,
        client: &Client,
        command: &Body,
        space: Space,
    ) -> Option<Reserved> {
        if space.memory_bytes <= SMALL_WRITE_BYTES {
            return Some(self.reserve_small(client, command, space));
        }
        // Do not overtake, or a large write could starve.
        if self.memory_queue.bytes() > 0 {
            return None;
        }
        let reservation = self.reserve_copies(with_response(client, command, space), 0)?;
        Some(Ok(Some(reservation)))
    }

    /// Reserves the memory for `command`, and waits for it if necessary.
    pub(super) async fn reserve_memory(
        &self,
        client: &Client,
        command: &Body,
        space: Space,
    ) -> Reserved {
        if let Some(reserved) = self.try_reserve_memory(client, command, space) {
            return reserved;
        }
        let space = with_response(client, command, space);
        let bytes = command.encoded_len() as u64;
        let connection = Connection::current();
        let reserved = async {
            for _ in 0..TURNS_MAX {
                let turn = self.reserve_in_turn(space, bytes);
                let reservation =
                    self.memory_queue.in_turn(connection.as_deref(), bytes, turn).await?;
                if reservation.is_some() {
                    return Ok(reservation);
                }
                tokio::time::sleep(RELEASE_DELAY / TURNS_MAX).await;
            }
            Err(Error::NoMemory)
        };
        // Leave some of the time for the commit, or the write would end with an unknown outcome.
        let wait_max = self.options.request_timeout - self.options.request_timeout / 8;
        timeout(wait_max, reserved).await.unwrap_or_else(|_| {
            let is_busy = self.memory.reserved_bytes() > 0;
            Err(if is_busy { Error::TooManyRequests } else { Error::NoMemory })
        })
    }

    /// Waits at the head of the queue until `space` fits. Returns `None` if the write gives up its turn.
    async fn reserve_in_turn(
        &self,
        space: Space,
        bytes: u64,
    ) -> Result<Option<Box<MemoryReservation>>, Error> {
        loop {
            // The requests behind this one take memory, too, which is freed only if the queue moves.
            let behind_bytes = self.memory_queue.bytes() - bytes;
            if let Some(reservation) = self.reserve_copies(space, 2 * behind_bytes) {
                return Ok(Some(reservation));
            }
            if !self.may_fit_later(space) {
                return Err(Error::NoMemory);
            }
            // The shares leave only the margin free. A larger write may never fit, so it must not hold up the others.
            if space.memory_bytes > self.memory.margin_bytes() && self.memory.reserved_bytes() == 0
            {
                return Ok(None);
            }
            // Timeout or notification: either way, the loop tries again.
            _ = timeout(MEMORY_POLL, self.memory.wait_released()).await;
        }
    }

    /// Whether enough memory for `space` may still be released.
    fn may_fit_later(&self, space: Space) -> bool {
        let in_flight_bytes = self.memory.reserved_bytes();
        let backlog_bytes = self.node.health.backlog_bytes() as u64;
        let evictable_bytes = self.proposer.limiter.evictable_bytes();
        let mut busy_at = self.memory_queue.busy_at.lock();
        if in_flight_bytes > 0 {
            *busy_at = clock::now();
        }
        let is_releasing = clock::now() < *busy_at + RELEASE_DELAY;
        drop(busy_at);
        // The shares shrink until the margin is free, which makes a cache evict.
        if space.memory_bytes <= self.memory.margin_bytes().min(evictable_bytes) {
            return true;
        }
        // A write in flight counts twice: its copies are reserved, and measured.
        let released_bytes = 2 * in_flight_bytes + backlog_bytes + self.memory.margin_bytes();
        let room_bytes = self.memory.room_bytes().min(self.voters_room_bytes());
        is_releasing && space.memory_bytes <= room_bytes.saturating_add(released_bytes)
    }

    fn reserve_small(&self, client: &Client, command: &Body, space: Space) -> Reserved {
        let fits =
            |space: Space| self.memory.admits_small(space.memory_bytes, may_be_lock(command));
        // A command that needs no space, such as an ordinary deletion, is admitted even by a full member.
        if space != Space::default() && !fits(space) {
            self.memory.measure();
            if !fits(space) {
                return Err(Error::NoMemory);
            }
        }
        let space = with_response(client, command, space);
        if !client.has_request_id() || fits(space) {
            return Ok(None);
        }
        // This may be a lock, which must neither wait nor fail because large writes are in flight.
        let reservation = self.reserve_copies(space, self.memory.reserved_bytes());
        Ok(Some(reservation.ok_or(RequestError::TooManyRequestIds)?))
    }

    /// Reserves the memory of `space` if it fits now, here and on the voters.
    fn reserve_copies(&self, space: Space, credit_bytes: u64) -> Option<Box<MemoryReservation>> {
        if space.memory_bytes > self.voters_room_bytes() {
            return None;
        }
        let reserve = || self.memory.reserve(space.memory_bytes, space.stored_bytes, credit_bytes);
        let reservation = reserve().or_else(|| {
            // Recent writes count as growth until they are measured, although they may have replaced or evicted data.
            self.memory.measure();
            reserve()
        })?;
        *self.memory_queue.busy_at.lock() = clock::now();
        Some(Box::new(reservation))
    }

    /// The largest reservation for which all voters have room. They hold about half as many copies of a command.
    fn voters_room_bytes(&self) -> u64 {
        let free_bytes = self.proposer.limiter.voters_free_bytes(&self.node);
        free_bytes.max(ANY_VOTER_BYTES).saturating_mul(2)
    }
}

/// Adds the room to keep the response, if the request has an id.
pub(super) fn with_response(client: &Client, command: &Body, space: Space) -> Space {
    if client.has_request_id() { space.with_request_id(command) } else { space }
}

/// Whether `command` may use the part of the reserve that is kept for locks. etcd's locks have a lease.
fn may_be_lock(command: &Body) -> bool {
    match command {
        Body::Put(put) => is_essential(put),
        Body::Txn(txn) => all_are_essential(txn),
        Body::Import(_) | Body::Rollback(_) | Body::Copy(_) => false,
        _ => true,
    }
}

fn is_essential(put: &PutRequest) -> bool {
    put.lease != 0 || put.ignore_lease || put.key == COMPACTION_KEY
}

fn all_are_essential(txn: &TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|operation| match &operation.request {
        Some(Request::RequestPut(put)) => is_essential(put),
        Some(Request::RequestTxn(nested)) => all_are_essential(nested),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => true,
    })
}

#[cfg(test)]
mod tests {
    use quorate_proto::etcdserverpb::RequestOp;

    use super::*;

    #[test]
    fn txn_without_a_lease_is_no_lock() {
        let txn = |lease| {
            let request = Some(Request::RequestPut(PutRequest { lease, ..PutRequest::default() }));
            Body::Txn(TxnRequest { success: vec![RequestOp { request }], ..TxnRequest::default() })
        };
        assert!(may_be_lock(&txn(1)) && !may_be_lock(&txn(0)));
    }
}
