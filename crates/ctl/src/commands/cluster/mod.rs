//! Commands that inspect and change the members of a cluster.
//!
//! - [`endpoint`]: status, health and checksum of each member
//! - [`top`]: a live view of all members
//! - `census`: whether endpoints belong to one cluster
//! - [`debug`]: an archive of diagnostics
//! - [`member`]: membership changes; `init`: the first start of a cluster; `apply`: changes that follow from a list
//! - `continue_alone`: makes a member without a majority a cluster of one
//! - `contact`: calls to one member, which may be waiting for a cluster
//! - [`move_leader`]: leadership transfer
//! - `upgrade_check`: whether a rolling restart would keep the majority
//! - [`alarm`]: lists and disarms alarms
//! - [`downgrade`]: prepares the cluster for an older release

pub(crate) mod alarm;
mod apply;
mod census;
mod contact;
mod continue_alone;
pub(crate) mod debug;
pub(crate) mod downgrade;
pub(crate) mod endpoint;
mod init;
pub(crate) mod member;
pub(crate) mod move_leader;
pub(crate) mod top;
mod upgrade_check;
