//! Metrics of the ZooKeeper API. They are only exported if it is enabled.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use quorate_base::metrics::Family;
use quorate_zookeeper::Figures;

/// Connections and requests of ZooKeeper clients since the member started.
#[derive(Debug, Default)]
pub struct ZooKeeperClients {
    /// Whether the API is enabled.
    pub is_enabled: AtomicBool,
    /// Accepted connections.
    pub(crate) connections: AtomicU64,
    /// Closed connections.
    pub(crate) closed: AtomicU64,
    /// Received requests.
    pub received: AtomicU64,
    /// Replies.
    pub(crate) replies: AtomicU64,
    /// Sent watch events.
    pub events: AtomicU64,
    /// The sum of the latencies of all requests, in milliseconds.
    pub(crate) latency_ms: AtomicU64,
    /// The highest latency of a request, in milliseconds.
    pub(crate) latency_ms_max: AtomicU64,
}

impl ZooKeeperClients {
    /// Open connections.
    pub(crate) fn open(&self) -> u64 {
        self.connections.load(Relaxed).saturating_sub(self.closed.load(Relaxed))
    }

    pub(super) fn render(
        &self,
        tree: Figures,
        quota_bytes: u64,
        watches: usize,
        text: &mut String,
    ) {
        Family::gauge("quorate_zookeeper_connections", "Open connections of ZooKeeper clients.")
            .single(text, self.open());
        Family::gauge("quorate_zookeeper_nodes", "ZooKeeper nodes.").single(text, tree.nodes);
        Family::gauge("quorate_zookeeper_ephemeral_nodes", "Ephemeral ZooKeeper nodes.")
            .single(text, tree.ephemerals);
        Family::gauge(
            "quorate_zookeeper_nodes_bytes",
            "Memory of ZooKeeper nodes, ACLs and sessions in bytes.",
        )
        .single(text, tree.memory_bytes);
        Family::gauge("quorate_zookeeper_used_bytes", "Size of the ZooKeeper tree in bytes.")
            .single(text, tree.size_bytes);
        Family::gauge(
            "quorate_zookeeper_quota_bytes",
            "Limit for the size of the ZooKeeper tree in bytes.",
        )
        .single(text, quota_bytes);
        Family::gauge(
            "quorate_zookeeper_sessions",
            "Sessions of ZooKeeper clients on all members.",
        )
        .single(text, tree.sessions);
        Family::gauge("quorate_zookeeper_watches", "Watches of this member's ZooKeeper clients.")
            .single(text, watches);
        Family::counter(
            "quorate_zookeeper_connections_total",
            "Accepted connections of ZooKeeper clients.",
        )
        .single(text, self.connections.load(Relaxed));
        Family::counter("quorate_zookeeper_requests_total", "Requests of ZooKeeper clients.")
            .single(text, self.received.load(Relaxed));
        Family::counter(
            "quorate_zookeeper_watch_events_total",
            "Watch events sent to ZooKeeper clients.",
        )
        .single(text, self.events.load(Relaxed));
    }
}
