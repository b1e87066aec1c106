//! Remembers recently executed requests, so that retries are recognized. Two kinds of requests are remembered:
//! transactions with a token, and writes that could do harm if they were repeated.
//!
//! A request is forgotten once its lifetime has passed on the cluster's clock. Adding a request also discards a few
//! expired requests.

use quorate_data_model::{RecentRequests, Slot, Stored, Writer};

use super::records::{self, gone};
use crate::codec::{Reader, put_number};
use crate::digest::Digest;

/// The maximum number of old requests that are discarded when a new one is added.
const DISCARDED_PER_INSERT_MAX: usize = 4;

/// The maximum number of requests that are evicted to make room for one new request when the size limit is reached.
/// Without this cap, adding one large response could evict thousands of small responses at once.
const EVICTED_BESIDE: usize = 1000;

/// A request that was executed.
#[derive(Debug)]
struct Executed {
    stored: Stored,
    /// The hash of a transaction's content, or the result of a write.
    content: Box<[u8]>,
}

/// Requests of one kind.
#[derive(Debug)]
pub(crate) struct Recent {
    /// The kind of their records.
    kind: u8,
    count_max: usize,
    bytes_max: usize,
    /// The requests. The sequence number of each is the slot of its record.
    requests: RecentRequests<Executed>,
    bytes: usize,
}

impl Recent {
    pub(crate) fn new(kind: u8, lifetime_ms: u64, count_max: usize, bytes_max: usize) -> Recent {
        Recent { kind, count_max, bytes_max, requests: RecentRequests::new(lifetime_ms), bytes: 0 }
    }

    /// The content of a request that was executed less than a lifetime before `now_ms`.
    pub(crate) fn get(&self, id: &Digest, now_ms: u64) -> Option<&[u8]> {
        self.requests.get(id, now_ms).map(|request| &*request.content)
    }

    /// Whether the limit is reached and no request can be forgotten at `now_ms`.
    pub(crate) fn is_full(&self, now_ms: u64) -> bool {
        self.is_over_limit() && !self.has_old(now_ms)
    }

    fn is_over_limit(&self) -> bool {
        self.requests.len() >= self.count_max || self.bytes >= self.bytes_max
    }

    /// Whether the oldest request can be forgotten.
    pub(crate) fn has_old(&self, now_ms: u64) -> bool {
        self.requests.has_old(now_ms)
    }

    /// Adds a request. If the limit is reached, the oldest ones are forgotten.
    pub(crate) fn add(&mut self, id: Digest, content: Vec<u8>, now_ms: u64, writer: &mut Writer) {
        self.forget_old(now_ms, DISCARDED_PER_INSERT_MAX, writer);
        for _ in 0..EVICTED_BESIDE {
            if !self.is_over_limit() {
                break;
            }
            self.forget_first(writer);
        }
        let mut record = vec![self.kind];
        record.extend(id);
        put_number(&mut record, now_ms);
        record.extend_from_slice(&content);
        let before = self.remove(&id);
        let stored = writer.write(before, record);
        self.insert(id, now_ms, Executed { stored, content: content.into() });
    }

    /// Forgets up to `count` requests that are older than their lifetime.
    pub(crate) fn forget_old(&mut self, now_ms: u64, count: usize, writer: &mut Writer) {
        for _ in 0..count {
            if !self.has_old(now_ms) {
                break;
            }
            self.forget_first(writer);
        }
    }

    /// Forgets the oldest requests until they take at most `bytes_max` of memory. Keeps the newest one.
    pub(crate) fn shrink_to(&mut self, bytes_max: usize, writer: &mut Writer) {
        while self.memory() > bytes_max && self.requests.len() > 1 {
            self.forget_first(writer);
        }
    }

    fn forget_first(&mut self, writer: &mut Writer) {
        let Some((_, id)) = self.requests.first() else { return };
        if let Some(stored) = self.remove(&id) {
            writer.delete(stored, || gone(self.kind, &id));
        }
    }

    fn insert(&mut self, id: Digest, time_ms: u64, request: Executed) {
        self.bytes += request.content.len();
        self.requests.insert(id, request.stored.0.main, time_ms, request);
    }

    fn remove(&mut self, id: &Digest) -> Option<Stored> {
        let request = self.requests.remove(id)?;
        self.bytes -= request.content.len();
        Some(request.stored)
    }

    /// Loads a record, which begins with its kind. Returns the record that it supersedes.
    pub(crate) fn load(&mut self, slot: Slot, record: &[u8]) -> Option<Option<Stored>> {
        let mut reader = Reader::new(record.get(1..)?);
        let id = *reader.take(16)?.first_chunk()?;
        let before = self.remove(&id);
        let time_ms = reader.number()?;
        let stored = (slot, u32::try_from(record.len()).ok()?);
        self.insert(id, time_ms, Executed { stored, content: reader.rest().into() });
        Some(before)
    }

    /// Loads a tombstone. Returns the record that it supersedes.
    pub(crate) fn load_gone(&mut self, record: &[u8]) -> Option<Option<Stored>> {
        let id = *record.get(1..)?.first_chunk()?;
        Some(self.remove(&id))
    }

    /// The approximate memory of the requests.
    pub(crate) fn memory(&self) -> usize {
        const EACH: usize = 128;
        self.bytes + self.requests.len() * EACH
    }
}

/// Transactions with a token. They are kept for 10 minutes, the same as in AWS. The limit on their number allows for
/// more than 1,000 transactions per second.
pub(crate) fn transactions() -> Recent {
    Recent::new(records::TOKEN, 10 * 60 * 1000, 1_000_000, usize::MAX)
}

/// Writes to one item. They are kept for three minutes, since an SDK waits a minute for a response and then retries the
/// call.
pub(crate) fn updates() -> Recent {
    Recent::new(records::UPDATE, 3 * 60 * 1000, 500_000, 64 * 1024 * 1024)
}
