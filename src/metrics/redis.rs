//! Metrics of the Redis API. They are only exported if it is enabled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use super::text::Family;

/// Connections and commands of Redis clients since the member started.
#[derive(Debug, Default)]
pub struct RedisClients {
    /// Whether the API is enabled.
    pub is_enabled: AtomicBool,
    /// Accepted connections.
    pub connections: AtomicU64,
    /// Closed connections.
    pub closed: AtomicU64,
    /// Refused connections.
    pub refused: AtomicU64,
    /// Executed commands.
    pub commands: AtomicU64,
}

/// The number and size of Redis keys.
#[derive(Debug, Clone, Copy, Default)]
pub struct RedisKeys {
    /// The number of keys in all databases.
    pub count: u64,
    /// The approximate memory usage.
    pub bytes: u64,
    /// The setting `maxmemory`; 0 if there is no limit.
    pub bytes_max: u64,
    /// Expired keys since the member started.
    pub expired: u64,
    /// Evicted keys since the member started.
    pub evicted: u64,
}

impl RedisClients {
    pub(super) fn render(&self, keys: RedisKeys, text: &mut String) {
        if !self.is_enabled.load(Relaxed) {
            return;
        }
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
        Family::gauge("quorate_redis_keys", "Redis keys.").single(text, keys.count);
        Family::gauge("quorate_redis_keys_bytes", "Memory of Redis keys in bytes.")
            .single(text, keys.bytes);
        Family::gauge(
            "quorate_redis_maxmemory_bytes",
            "Limit for the memory of Redis keys in bytes: the setting maxmemory.",
        )
        .single(text, keys.bytes_max);
        Family::counter("quorate_redis_expired_total", "Redis keys that expired.")
            .single(text, keys.expired);
        Family::counter("quorate_redis_evicted_total", "Redis keys evicted to free memory.")
            .single(text, keys.evicted);
    }
}
