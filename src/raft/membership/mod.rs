//! Cluster membership: forming a cluster, joining one, and changing its members.
//!
//! - `append_rate`: how many entries the leader appends, to determine whether a new member keeps up
//! - `feature_level`: raises the cluster's feature level once every member supports it
//! - `empty_disk`: whether a member without data is new or has lost its data. `bootstrap_plan`: how a new cluster
//!   starts.
//! - `join`: finds the running cluster that a new member belongs to.
//! - `self_repair`: a member that has lost its data replaces its old member id.
//! - `changes`: adds, promotes, replaces, updates and removes members. `announce`: describes changes in log messages.
//! - `member_list`: the members as clients see them.
//! - `removal_check`: how a member without a leader finds out that it was removed.
//! - `fault_tolerance`: how many more members may fail.
//! - `majority`: logs that the majority is lost.
//! - `force_new_cluster`: turns one member into a cluster of its own after the majority was lost.

pub(super) mod announce;
pub(super) mod append_rate;
pub(super) mod bootstrap_plan;
pub(super) mod changes;
pub(super) mod empty_disk;
pub(super) mod fault_tolerance;
pub(super) mod feature_level;
pub(super) mod force_new_cluster;
pub(super) mod join;
pub(super) mod majority;
pub(super) mod member_list;
pub(super) mod removal_check;
pub(super) mod self_repair;
