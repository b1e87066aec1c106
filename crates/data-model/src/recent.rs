//! A table of recently executed requests, for detecting retries.
//!
//! The owner of the table persists the requests, and decides when to remove expired ones. Times are on the cluster's
//! clock, so all members agree on which requests are retries.

use std::collections::BTreeMap;

/// A hash of the fields that identify a request.
pub type RequestId = [u8; 16];

/// Maps request ids to values of type `T`, and keeps the order in which the requests were executed.
#[derive(Debug)]
pub struct RecentRequests<T> {
    lifetime_ms: u64,
    requests: BTreeMap<RequestId, Executed<T>>,
    /// The ids by their sequence numbers.
    order: BTreeMap<u64, RequestId>,
}

#[derive(Debug)]
struct Executed<T> {
    sequence: u64,
    time_ms: u64,
    value: T,
}

impl<T> RecentRequests<T> {
    /// Creates an empty table that remembers each request for `lifetime_ms`.
    pub fn new(lifetime_ms: u64) -> Self {
        RecentRequests { lifetime_ms, requests: BTreeMap::new(), order: BTreeMap::new() }
    }

    /// The number of requests, including old ones that are not yet removed.
    pub fn len(&self) -> usize {
        self.requests.len()
    }

    /// Whether there are no requests.
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// The value of the request `id`; `None` if the request is unknown, or its lifetime has ended by `now_ms`.
    pub fn get(&self, id: &RequestId, now_ms: u64) -> Option<&T> {
        let request = self.requests.get(id)?;
        (!self.is_old(request, now_ms)).then_some(&request.value)
    }

    /// Whether the oldest request has exceeded its lifetime.
    pub fn has_old(&self, now_ms: u64) -> bool {
        let first = self.first().and_then(|(_, id)| self.requests.get(&id));
        first.is_some_and(|request| self.is_old(request, now_ms))
    }

    fn is_old(&self, request: &Executed<T>, now_ms: u64) -> bool {
        now_ms >= request.time_ms.saturating_add(self.lifetime_ms)
    }

    /// The sequence number and the id of the oldest request.
    pub fn first(&self) -> Option<(u64, RequestId)> {
        self.order.first_key_value().map(|(sequence, id)| (*sequence, *id))
    }

    /// Adds a request, whose id must not be in the table. `sequence` must increase from one request to the next.
    pub fn insert(&mut self, id: RequestId, sequence: u64, time_ms: u64, value: T) {
        self.order.insert(sequence, id);
        self.requests.insert(id, Executed { sequence, time_ms, value });
    }

    /// Removes a request, and returns its value.
    pub fn remove(&mut self, id: &RequestId) -> Option<T> {
        let request = self.requests.remove(id)?;
        self.order.remove(&request.sequence);
        Some(request.value)
    }
}
