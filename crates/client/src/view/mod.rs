//! A decoded copy of the keys with a prefix, which is kept up to date as the keys change.
//!
//! - [`live`]: the view, and the task that updates it
//! - [`snapshot`]: its content at one revision
//! - [`tree`]: deserializes one value from many keys

pub(crate) mod live;
pub(crate) mod snapshot;
mod tree;
