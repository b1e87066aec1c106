//! What members tell each other about their health. `crates/raft/src/health/` determines it, and acts on it.
//!
//! - `status`: the possible problems
//! - `capacity`: the memory and disk space of the voters
//! - `succession`: who should lead next
//! - `exchange`: the reports that members attach to heartbeats

mod capacity;
mod exchange;
mod status;
mod succession;

pub use capacity::Capacity;
pub(crate) use exchange::{Briefing, HealthExchange, OwnHealth, Report, reports_majority};
pub use status::{Health, Problem};
pub(crate) use succession::{Reach, Succession};
