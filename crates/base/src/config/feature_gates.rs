//! The feature gates of etcd 3.7 and their effect in Quorate.

/// A feature gate.
#[derive(Debug, Clone, Copy)]
pub(super) struct Gate {
    pub(super) name: &'static str,
    /// The maturity in etcd, reported in metrics.
    pub(super) stage: &'static str,
    /// Whether the feature is enabled by default.
    pub(super) is_on: bool,
    /// The reason why the gate has no effect; `None` if it works.
    pub(super) inert: Option<&'static str>,
}

const fn alpha(name: &'static str, inert: Option<&'static str>) -> Gate {
    Gate { name, stage: "ALPHA", is_on: false, inert }
}

const fn beta(name: &'static str, inert: Option<&'static str>) -> Gate {
    Gate { name, stage: "BETA", is_on: true, inert }
}

const TTLS: Option<&str> = Some("remaining TTLs always survive a failover");

/// All gates, sorted by name. As in etcd, an unknown gate is an error.
pub(super) const GATES: [Gate; 11] = [
    alpha("AllAlpha", None),
    Gate {
        is_on: false,
        ..beta(
            "AllBeta",
            Some("every beta feature is either always enabled or does not apply to Quorate"),
        )
    },
    alpha("CompactHashCheck", None),
    beta(
        "FastLeaseKeepAlive",
        Some(
            "keep-alives are always answered from memory if the last renewal in the log is at most a second old",
        ),
    ),
    alpha("InitialCorruptCheck", None),
    alpha("LeaseCheckpoint", TTLS),
    alpha("LeaseCheckpointPersist", TTLS),
    alpha("PriorityRequest", Some("revocations always overtake queued writes")),
    alpha("SetMemberLocalAddr", Some("the operating system selects the address")),
    alpha("StopGRPCServiceOnDefrag", Some("defragmentation blocks neither reads nor writes")),
    beta("TxnModeWriteWithSharedBuffer", Some("there is no bbolt file")),
];

/// The gate with this name.
pub(super) fn find(name: &str) -> Option<&'static Gate> {
    GATES.iter().find(|gate| gate.name == name)
}
