//! Histograms of this member: durations of applying commands and of compactions, and the TTLs of leases.

use std::time::Duration;

use quorate_base::metrics::{AtomicHistogram, Distribution, Family, doubling};
use quorate_proto::quorate::command::Proposal;
use quorate_proto::quorate::command::command::Body;
use quorate_state::{Applied, Response};

/// In nanoseconds. As in etcd, the bounds start at 0.1 ms and double.
static APPLY_BOUNDS: [u64; 20] = doubling(100_000);
/// In seconds.
static TTL_BOUNDS: [u64; 24] = doubling(1);
/// In milliseconds.
static COMPACTION_BOUNDS: [u64; 14] = doubling(100);
static PAUSE_BOUNDS: [u64; 13] = doubling(1);

/// Operation labels of etcd's metrics. Commands without a label of their own are counted under the last label.
const OPERATIONS: [&str; 9] = [
    "Put",
    "DeleteRange",
    "Txn",
    "Compaction",
    "LeaseGrant",
    "LeaseRevoke",
    "Alarm",
    "ClusterMemberAttrSet",
    "Other",
];

fn operation_index(command: Option<&Body>) -> usize {
    match command {
        Some(Body::Put(_)) => 0,
        Some(Body::DeleteRange(_)) => 1,
        Some(Body::Txn(_)) => 2,
        Some(Body::Compact(_)) => 3,
        Some(Body::LeaseGrant(_)) => 4,
        Some(Body::LeaseRevoke(_) | Body::LeaseExpire(_)) => 5,
        Some(Body::Alarm(_)) => 6,
        Some(Body::PublishMember(_)) => 7,
        // Commands without a counterpart in etcd.
        _ => OPERATIONS.len() - 1,
    }
}

/// Histograms since the member started.
#[derive(Debug)]
pub struct Histograms {
    /// Apply durations per operation, for failed and for successful commands.
    applies: [[AtomicHistogram; 2]; OPERATIONS.len()],
    ttls: AtomicHistogram,
    /// Durations of whole compactions, in milliseconds.
    pub(crate) compactions: AtomicHistogram,
    /// How long single steps of compactions locked the state, in milliseconds.
    pub(crate) compaction_steps: AtomicHistogram,
}

impl Default for Histograms {
    fn default() -> Self {
        Histograms {
            applies: std::array::from_fn(|_| [0; 2].map(|_| AtomicHistogram::new(&APPLY_BOUNDS))),
            ttls: AtomicHistogram::new(&TTL_BOUNDS),
            compactions: AtomicHistogram::new(&COMPACTION_BOUNDS),
            compaction_steps: AtomicHistogram::new(&PAUSE_BOUNDS),
        }
    }
}

impl Histograms {
    /// Records that applying one entry took `took`. The time is divided equally among the entry's commands.
    pub(crate) fn applied(&self, proposal: &Proposal, applied: &[Applied], took: Duration) {
        let count = applied.len().max(1) as u64;
        let each = u64::try_from(took.as_nanos()).unwrap_or(u64::MAX) / count;
        let commands = proposal.groups.iter().flat_map(|group| &group.commands);
        for (command, applied) in commands.zip(applied) {
            let operation = &self.applies[operation_index(command.body.as_ref())];
            operation[usize::from(applied.outcome.is_ok())].add(each);
            if let Ok(Response::LeaseGrant(lease)) = &applied.outcome {
                self.ttls.add(lease.ttl_seconds.max(0).cast_unsigned());
            }
        }
    }

    /// All histograms, for the metrics.
    pub fn distributions(&self) -> Vec<Distribution> {
        let family = Family::histogram(
            "etcd_server_apply_duration_seconds",
            "Time to apply a command in seconds, by operation and success.",
        );
        let mut all = Vec::new();
        for (operation, outcomes) in OPERATIONS.iter().zip(&self.applies) {
            for (success, spread) in ["false", "true"].iter().zip(outcomes) {
                let labels = format!("op=\"{operation}\",success=\"{success}\",version=\"v3\"");
                all.push(Distribution { family, labels, unit: 1e9, counted: spread.snapshot() });
            }
        }
        // As in etcd, operations that never occurred are omitted.
        all.retain(|it| !it.counted.is_empty());
        let ttls = Family::histogram(
            "etcd_debugging_lease_ttl_total",
            "TTLs of granted leases in seconds.",
        );
        let compactions = Family::histogram(
            "etcd_debugging_mvcc_db_compaction_total_duration_milliseconds",
            "Duration of compactions in milliseconds.",
        );
        let steps = Family::histogram(
            "etcd_debugging_mvcc_db_compaction_pause_duration_milliseconds",
            "How long one step of a compaction locked the state, in milliseconds.",
        );
        let plain =
            [(ttls, &self.ttls), (compactions, &self.compactions), (steps, &self.compaction_steps)];
        all.extend(plain.map(|(family, spread)| Distribution {
            family,
            labels: String::new(),
            unit: 1.0,
            counted: spread.snapshot(),
        }));
        all
    }
}
