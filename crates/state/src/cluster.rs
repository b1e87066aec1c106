//! The cluster's own data: its feature level, its incarnation (the random id that it got when it was formed), and the
//! information that its members have published about themselves.
//!
//! **Invariant:** the feature level never decreases, an incarnation never changes, and a removed member stays removed.
//! All of this data comes from the log, so every member changes it at the same entry.

use prost::Message;

use super::response::Response;
use super::schema;
use super::{RequestError, State};
use crate::digest::Subject;
use crate::kv::write::PendingWrites;
use crate::legacy;
use crate::level::{ClusterVersion, Level, V0_9};
use quorate_proto::quorate::command::{Cluster, HoldLevel, PublishMember, RaiseLevel};

impl State {
    /// The current feature level.
    pub fn level(&self) -> Level {
        Level(self.cluster.level)
    }

    /// The feature level and the incarnation.
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion { level: self.level(), incarnation: self.cluster.incarnation }
    }

    /// Whether the cluster was started with data from elsewhere: a backup, or the data directory of an etcd.
    pub fn is_imported(&self) -> bool {
        self.cluster.inherited
    }

    /// The etcd release to which the cluster is being downgraded. While it is set, the feature level does not rise.
    pub fn downgrade_target(&self) -> Option<&str> {
        Some(self.cluster.held_for.as_str()).filter(|target| !target.is_empty())
    }

    /// The cluster version that results from applying `raise`. The command has no effect if the cluster has already
    /// reached the requested level, or if a downgrade is in progress that it does not cancel.
    pub fn version_after_raise(&self, raise: &RaiseLevel) -> ClusterVersion {
        let ClusterVersion { level, incarnation } = self.cluster_version();
        let is_held = self.downgrade_target().is_some() && !raise.cancels_hold;
        let rises = Level(raise.level) > level && !is_held;
        let is_first = rises && incarnation == 0;
        ClusterVersion {
            level: if rises { Level(raise.level) } else { level },
            incarnation: if is_first { raise.incarnation } else { incarnation },
        }
    }

    pub(super) fn raise_level(
        &mut self,
        raise: &RaiseLevel,
        pending: &mut PendingWrites,
    ) -> Response {
        if raise.cancels_hold && self.downgrade_target().is_some() {
            self.cluster.held_for.clear();
            self.store_cluster(pending);
        }
        let after = self.version_after_raise(raise);
        if after != self.cluster_version() {
            let is_formed = self.level() == Level(0);
            self.cluster.level = after.level.0;
            self.cluster.incarnation = after.incarnation;
            self.models.set_level(after.level);
            if after.level >= V0_9 {
                self.settle_removals();
            }
            if !legacy::leaves_keys_unattached(after.level) {
                self.leases.adopt_keys();
            }
            if !legacy::lacks_retained_watches(after.level) {
                self.serve_retained_watches(pending);
            }
            if raise.creates_watch_rule && is_formed && !legacy::lacks_watch_rules(after.level) {
                self.create_watch_rule(pending);
            }
            self.store_cluster(pending);
        }
        Response::Cluster
    }

    pub(super) fn hold_level(
        &mut self,
        hold: &HoldLevel,
        pending: &mut PendingWrites,
    ) -> Result<Response, RequestError> {
        match (self.downgrade_target().is_some(), hold.target.is_empty()) {
            (true, false) => Err(RequestError::DowngradeInProcess),
            // As in etcd, it is not an error to cancel a downgrade when none is in progress.
            (false, true) => Ok(Response::Cluster),
            (true, true) | (false, false) => {
                self.cluster.held_for.clone_from(&hold.target);
                self.store_cluster(pending);
                Ok(Response::Cluster)
            }
        }
    }

    pub(super) fn store_cluster(&self, pending: &mut PendingWrites) {
        let encoded = self.cluster.encode_to_vec();
        pending.digest.add(Subject::Cluster, &encoded);
        pending.metadata.put(schema::CLUSTER, encoded);
    }

    pub(super) fn publish_member(
        &mut self,
        member: &PublishMember,
        pending: &mut PendingWrites,
    ) -> Response {
        let key = schema::member_key(member.member_id);
        let encoded = member.encode_to_vec();
        pending.digest.add(Subject::Member, &encoded);
        pending.metadata.put(key, encoded);
        self.members.insert(member.member_id, member.clone());
        Response::Cluster
    }

    /// The ids of the removed members, which are never used again.
    pub fn removed_members(&self) -> &[u64] {
        &self.cluster.removed
    }

    /// The removed members that must stop whatever their own history is: those that were removed by force, or before
    /// feature level 8.
    pub fn settled_removals(&self) -> &[u64] {
        let removed = self.removed_members();
        let settled = removed.get(..self.cluster.settled_removals as usize);
        settled.filter(|_| self.level() >= V0_9).unwrap_or(removed)
    }

    /// Adds all removed members to [`State::settled_removals`]. The caller stores the cluster's data.
    pub(super) fn settle_removals(&mut self) {
        self.cluster.settled_removals = self.cluster.removed.len() as u32;
    }

    pub(super) fn remove_members(&mut self, removed: &[u64], pending: &mut PendingWrites) {
        for member in removed {
            self.members.remove(member);
            pending.metadata.remove(schema::member_key(*member));
        }
        self.cluster.removed.extend(removed);
        self.store_cluster(pending);
    }

    /// The encoded cluster data; `None` at feature level 0, which has no cluster data.
    pub(super) fn stored_cluster(&self) -> Option<Vec<u8>> {
        (self.cluster != Cluster::default()).then(|| self.cluster.encode_to_vec())
    }
}
