//! A decoded copy of a prefix that follows its changes.
//!
//! - [`live`]: the view, and the task that updates it
//! - [`snapshot`]: its content at one revision
//! - [`tree`]: deserializes one value from many keys

pub(crate) mod live;
pub(crate) mod snapshot;
mod tree;
