//! Metrics of the communication between members, with etcd's names.

use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
};

/// The counters for one other member.
#[derive(Debug)]
pub struct PeerMetrics {
    /// `etcd_network_peer_sent_bytes_total`: the size of gRPC messages with their framing.
    pub sent_bytes: IntCounter,
    /// `etcd_network_peer_received_bytes_total`.
    pub received_bytes: IntCounter,
    /// `etcd_network_peer_sent_failures_total`: failed calls.
    pub sent_failures: IntCounter,
    /// `etcd_network_peer_received_failures_total`: failed incoming streams.
    pub received_failures: IntCounter,
    /// `etcd_network_peer_round_trip_time_seconds`. Only a leader reports it, because it is measured with heartbeats.
    pub round_trips: Histogram,
    active: IntGauge,
    disconnected: IntCounter,
}

impl PeerMetrics {
    /// Records that the member responds or has connected, by setting `etcd_network_active_peers` to 1.
    pub fn set_reachable(&self) {
        self.active.set(1);
    }

    /// Records that a call to the member has failed. `was_reachable` is true for the first of consecutive failures.
    pub fn set_unreachable(&self, was_reachable: bool) {
        // Reset on every failure, not just the first: a message still in transit may have set the gauge to 1 again.
        self.active.set(0);
        if was_reachable {
            self.disconnected.inc();
        }
    }
}

/// The counters for all other members.
#[derive(Debug)]
pub(super) struct PeerFamilies {
    sent_bytes: IntCounterVec,
    received_bytes: IntCounterVec,
    sent_failures: IntCounterVec,
    received_failures: IntCounterVec,
    round_trips: HistogramVec,
    known: IntGaugeVec,
    active: IntGaugeVec,
    disconnected: IntCounterVec,
}

impl PeerFamilies {
    pub(super) fn new(registry: &Registry) -> Self {
        let counters = |name: &str, help: &str, labels: &[&str]| {
            let counters = IntCounterVec::new(Opts::new(name, help), labels);
            registered(registry, counters.expect("the name is well formed"))
        };
        let gauges = |name: &str, help: &str| {
            let gauges = IntGaugeVec::new(Opts::new(name, help), &["Local", "Remote"]);
            registered(registry, gauges.expect("the name is well formed"))
        };
        // etcd's buckets: 0.1 ms, doubled fifteen times.
        let buckets = prometheus::exponential_buckets(0.0001, 2.0, 16).expect("positive bounds");
        let round_trips = HistogramOpts::new(
            "etcd_network_peer_round_trip_time_seconds",
            "Round-trip time of heartbeats to a member in seconds, measured by the leader.",
        );
        let round_trips = HistogramVec::new(round_trips.buckets(buckets), &["To"]);
        PeerFamilies {
            sent_bytes: counters(
                "etcd_network_peer_sent_bytes_total",
                "Bytes sent to a member.",
                &["To"],
            ),
            received_bytes: counters(
                "etcd_network_peer_received_bytes_total",
                "Bytes received from a member.",
                &["From"],
            ),
            sent_failures: counters(
                "etcd_network_peer_sent_failures_total",
                "Calls to a member that failed.",
                &["To"],
            ),
            received_failures: counters(
                "etcd_network_peer_received_failures_total",
                "Streams from a member that failed.",
                &["From"],
            ),
            round_trips: registered(registry, round_trips.expect("the name is well formed")),
            known: gauges(
                "etcd_network_known_peers",
                "Whether a member belongs to the cluster: 1 or 0.",
            ),
            active: gauges("etcd_network_active_peers", "Whether a member is reachable: 1 or 0."),
            disconnected: counters(
                "etcd_network_disconnected_peers_total",
                "How often a member became unreachable.",
                &["Local", "Remote"],
            ),
        }
    }

    /// Adds a member of the cluster. `local` is this member.
    pub(super) fn add_member(&self, local: u64, member: u64) {
        let local = format!("{local:x}");
        let member = format!("{member:x}");
        self.known.with_label_values(&[&local, &member]).set(1);
    }

    /// Removes a member. As in etcd, its gauges are set to 0 instead of being removed.
    pub(super) fn remove_member(&self, local: u64, member: u64) {
        let local = format!("{local:x}");
        let member = format!("{member:x}");
        self.known.with_label_values(&[&local, &member]).set(0);
        self.active.with_label_values(&[&local, &member]).set(0);
    }

    /// The counters for the communication of this member, `local`, with the member `remote`.
    pub(super) fn of(&self, local: u64, remote: u64) -> PeerMetrics {
        let local = format!("{local:x}");
        let remote = format!("{remote:x}");
        let one = [remote.as_str()];
        let both = [local.as_str(), remote.as_str()];
        PeerMetrics {
            sent_bytes: self.sent_bytes.with_label_values(&one),
            received_bytes: self.received_bytes.with_label_values(&one),
            sent_failures: self.sent_failures.with_label_values(&one),
            received_failures: self.received_failures.with_label_values(&one),
            round_trips: self.round_trips.with_label_values(&one),
            active: self.active.with_label_values(&both),
            disconnected: self.disconnected.with_label_values(&both),
        }
    }
}

fn registered<C: Collector + Clone + 'static>(registry: &Registry, collector: C) -> C {
    registry.register(Box::new(collector.clone())).expect("each name is registered once");
    collector
}
