//! Which machines have applied the settings with a prefix.
//!
//! - [`survey`]: reads the reports
//! - [`wait`]: the flag `--wait`
//! - [`poll`]: how long it waits
//! - [`values`]: whether a reporter has run the values of a change
//! - [`baseline`]: whether a change is the only one since the settings that all have run
//! - [`turns`]: describes changes in turn

mod baseline;
mod poll;
pub(crate) mod survey;
pub(crate) mod turns;
mod values;
mod wait;

pub(crate) use self::baseline::{Baseline, Change};
pub(crate) use self::survey::Scope;
pub(crate) use self::wait::{WaitArgs, Written};
