//! No acknowledged write is lost in a crash, a disk failure or a power loss.

mod bad_disks;
pub(crate) mod broken_environment;
mod crash;
mod failpoints;
mod first_start;
mod forged;
mod lost_majority;
mod power_loss;
mod restored_disks;
