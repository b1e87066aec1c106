//! Which machines have applied the settings with a prefix.
//!
//! - [`survey`]: reads the reports
//! - [`wait`]: the flag `--wait`
//! - [`poll`]: how long it waits
//! - [`turns`]: describes changes in turn

mod poll;
pub(crate) mod survey;
pub(crate) mod turns;
mod wait;

pub(crate) use self::survey::Scope;
pub(crate) use self::wait::{WaitArgs, Written};
