//! Charges the work that no estimate covers to the budget of a log entry; see `keyspace/steps.rs`.

use super::MatchMeter;
use super::estimate::STEP_NANOS;
use crate::Rules;
use crate::keyspace::Keyspace;
use crate::spec::Spec;

/// Whether the reply of a command contains copies of stream entries. Other commands either share the data of their
/// reply with the keys, or already include the copying in their estimate.
pub(crate) fn copies_entries(spec: &Spec) -> bool {
    matches!(
        spec.name,
        "xautoclaim" | "xclaim" | "xinfo" | "xrange" | "xread" | "xreadgroup" | "xrevrange"
    )
}

impl Keyspace {
    /// Charges the work that `meter` has recorded beyond the command's estimate.
    pub(crate) fn count_metered(&mut self, meter: MatchMeter) {
        /// The number of meter steps that take as long as one script step.
        const PER_STEP: u64 = 4;
        let steps = meter.unusual_steps() / PER_STEP;
        if steps > 0 {
            self.count_steps(steps, steps);
        }
    }

    /// Charges `nanos` of work that depends on the size of stored data. The first microsecond is not charged, because
    /// every command's estimate covers that much.
    pub(crate) fn count_unestimated(&mut self, nanos: usize) {
        const COVERED_NANOS: usize = 1000;
        let steps = nanos.saturating_sub(COVERED_NANOS) as u64 / STEP_NANOS;
        if steps > 0 && self.rules >= Rules::Level3 {
            self.count_steps(steps, steps);
        }
    }

    /// Charges `bytes` that stay in memory until the end of the log entry. Each byte costs one step. The step limit of
    /// a script or a transaction therefore also caps this memory, at about the maximum size of a reply.
    pub(crate) fn count_kept(&mut self, bytes: usize) {
        self.count_unestimated(bytes * STEP_NANOS as usize);
    }
}
