//! Metrics of the memory that clients take.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};

use super::text::Family;

/// The memory that the clients of all APIs use, and the waits, evictions and refusals since the member started.
#[derive(Debug, Default)]
pub struct ClientMemory {
    /// The memory in use.
    pub bytes: AtomicUsize,
    /// The limit for `bytes`.
    pub bytes_max: AtomicUsize,
    /// Responses that had to wait for memory.
    pub waits: AtomicU64,
    /// Connections that were closed to free memory.
    pub evicted: AtomicU64,
    /// Connections that were refused because their API had too many.
    pub refused: AtomicU64,
}

impl ClientMemory {
    pub(super) fn render(&self, text: &mut String) {
        Family::gauge(
            "quorate_client_memory_bytes",
            "Memory used by the clients of all APIs, in bytes.",
        )
        .single(text, self.bytes.load(Relaxed) as u64);
        let bytes_max = self.bytes_max.load(Relaxed) as u64;
        Family::gauge(
            "quorate_client_memory_max_bytes",
            "Limit for the memory of clients in bytes.",
        )
        .single(text, bytes_max);
        Family::counter(
            "quorate_client_memory_waits_total",
            "Responses that had to wait for memory.",
        )
        .single(text, self.waits.load(Relaxed));
        Family::counter(
            "quorate_clients_evicted_total",
            "Connections that were closed to free memory.",
        )
        .single(text, self.evicted.load(Relaxed));
        Family::counter(
            "quorate_clients_refused_total",
            "Connections that were refused because their API had too many.",
        )
        .single(text, self.refused.load(Relaxed));
    }
}
