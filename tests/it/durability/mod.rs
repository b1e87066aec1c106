//! No acknowledged write is lost with a process, a disk or the power.

pub(crate) mod broken_environment;
mod crash;
#[cfg(feature = "failpoints")]
mod crashing_entry;
mod failpoints;
mod forged;
mod power_loss;
mod restored_disks;
