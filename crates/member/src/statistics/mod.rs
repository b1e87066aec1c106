//! What the metrics show of the member.
//!
//! - `counts`: counters. `histograms`: durations and sizes. `usage`: the writes of each API and user.

pub(super) mod counts;
pub(super) mod histograms;
pub(super) mod usage;
