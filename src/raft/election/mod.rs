//! Who leads: campaigns, heartbeats, failover and transfers.
//!
//! - `leadership`: who leads, and transfers of leadership
//! - `campaigns`: when this member may campaign
//! - `failover`: replaces a crashed leader without waiting for the election timeout
//! - `leader_contact`: whether this member has a leader that is alive
//! - `heartbeats`: when a leader sends heartbeats

pub(super) mod campaigns;
pub(super) mod failover;
pub(super) mod heartbeats;
pub(super) mod leader_contact;
pub(super) mod leadership;
