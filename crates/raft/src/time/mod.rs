//! The clocks that the members share.
//!
//! - `cluster_clock`: the clock that all members share, for leases and expiry
//! - `time_of_day`: the time on which the members' wall clocks agree

pub(super) mod cluster_clock;
pub(super) mod time_of_day;
