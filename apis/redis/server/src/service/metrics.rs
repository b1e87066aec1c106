//! Metrics of the Redis API. They are only exported if it is enabled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use quorate_base::metrics::Family;
use quorate_state::RedisTotals;

/// Connections and commands of Redis clients since the member started.
#[derive(Debug, Default)]
pub struct RedisClients {
    /// Whether the API is enabled.
    pub is_enabled: AtomicBool,
    /// Accepted connections.
    pub(crate) connections: AtomicU64,
    /// Closed connections.
    pub(crate) closed: AtomicU64,
    /// Refused connections.
    pub(crate) refused: AtomicU64,
    /// Executed commands.
    pub commands: AtomicU64,
}

impl RedisClients {
    pub(super) fn render(&self, keys: RedisTotals, text: &mut String) {
        let count: usize = keys.keys.iter().map(|(keys, _)| keys).sum();
        let connections = self.connections.load(Relaxed);
        let open = connections.saturating_sub(self.closed.load(Relaxed));
        Family::gauge("quorate_redis_connections", "Open connections of Redis clients.")
            .single(text, open);
        Family::counter(
            "quorate_redis_connections_total",
            "Accepted connections of Redis clients.",
        )
        .single(text, connections);
        Family::counter("quorate_redis_refused_total", "Refused connections of Redis clients.")
            .single(text, self.refused.load(Relaxed));
        Family::counter("quorate_redis_commands_total", "Commands of Redis clients.")
            .single(text, self.commands.load(Relaxed));
        Family::gauge("quorate_redis_keys", "Redis keys.").single(text, count);
        Family::gauge("quorate_redis_keys_bytes", "Memory of Redis keys in bytes.")
            .single(text, keys.bytes);
        Family::gauge(
            "quorate_redis_maxmemory_bytes",
            "Limit for the memory of Redis keys in bytes: the setting maxmemory.",
        )
        .single(text, if keys.bytes_max == u64::MAX { 0 } else { keys.bytes_max });
        Family::counter("quorate_redis_expired_total", "Redis keys that expired.")
            .single(text, keys.expired);
        Family::counter("quorate_redis_evicted_total", "Redis keys evicted to free memory.")
            .single(text, keys.evicted);
    }
}
