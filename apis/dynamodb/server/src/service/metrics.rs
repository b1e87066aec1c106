//! Metrics of the DynamoDB API. They are only exported if it is enabled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use quorate_base::metrics::Family;
use quorate_dynamodb::Totals;

/// Requests of DynamoDB clients since the member started.
#[derive(Debug, Default)]
pub struct DynamoDbRequests {
    /// Whether the API is enabled.
    pub is_enabled: AtomicBool,
    /// The limit for the memory of the tables.
    pub bytes_max: AtomicU64,
    requests: AtomicU64,
    refused: AtomicU64,
    failed: AtomicU64,
}

impl DynamoDbRequests {
    /// Counts a request by the HTTP status of its response.
    pub(crate) fn count(&self, status: u16) {
        self.requests.fetch_add(1, Relaxed);
        match status {
            400..500 => _ = self.refused.fetch_add(1, Relaxed),
            500.. => _ = self.failed.fetch_add(1, Relaxed),
            _ => {}
        }
    }

    pub fn total(&self) -> u64 {
        self.requests.load(Relaxed)
    }

    pub(super) fn render(&self, tables: Totals, stream_bytes_max: u64, text: &mut String) {
        Family::counter("quorate_dynamodb_requests_total", "Requests of DynamoDB clients.")
            .single(text, self.requests.load(Relaxed));
        Family::counter(
            "quorate_dynamodb_refused_total",
            "Requests of DynamoDB clients that were refused.",
        )
        .single(text, self.refused.load(Relaxed));
        Family::counter(
            "quorate_dynamodb_failed_total",
            "Requests of DynamoDB clients that failed in this member.",
        )
        .single(text, self.failed.load(Relaxed));
        Family::gauge("quorate_dynamodb_tables", "DynamoDB tables.").single(text, tables.tables);
        Family::gauge("quorate_dynamodb_items", "Items in DynamoDB tables.")
            .single(text, tables.items);
        Family::gauge("quorate_dynamodb_memory_bytes", "Memory of DynamoDB tables in bytes.")
            .single(text, tables.memory_bytes);
        let bytes_max = self.bytes_max.load(Relaxed);
        Family::gauge(
            "quorate_dynamodb_memory_max_bytes",
            "Limit for the memory of DynamoDB tables in bytes.",
        )
        .single(text, bytes_max);
        Family::gauge("quorate_dynamodb_stream_bytes", "Size of DynamoDB streams in bytes.")
            .single(text, tables.stream_bytes);
        Family::gauge(
            "quorate_dynamodb_stream_max_bytes",
            "Limit for the size of DynamoDB streams in bytes.",
        )
        .single(text, stream_bytes_max);
    }
}
