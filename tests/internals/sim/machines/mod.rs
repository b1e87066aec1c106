//! The simulated machines, their disks and their network.

pub(crate) mod connection;
pub(crate) mod host;
pub(crate) mod log;
pub(crate) mod net;
pub(crate) mod store;
