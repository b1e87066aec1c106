//! Members of another *formation*: of a cluster that was formed at the same addresses at another time.
//!
//! Both sides refuse each other's calls. Neither can tell whose data is newer, so a member is asked to give way only if
//! most of its voters belong to the other side, and is never asked to delete its data.

use std::collections::BTreeMap;
use std::fmt;

use http::HeaderMap;
use parking_lot::RwLock;
use tonic::Status;

/// Metadata keys of a refusal: the formation of its sender.
const CLUSTER_ID: &str = "quorate-other-cluster";
const INCARNATION: &str = "quorate-other-incarnation";

/// What to do with a member of the wrong formation.
const REMEDY: &str = "move its data directory aside, and start it with today's --initial-cluster. Keep that directory, \
                      which may have the only copy of some writes";

/// Identifies one formation of a cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Formation {
    pub(super) cluster_id: u64,
    /// 0 if the member has none yet.
    pub(super) incarnation: u64,
}

impl fmt::Display for Formation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "cluster {:x} (incarnation {:x})", self.cluster_id, self.incarnation)
    }
}

impl Formation {
    /// Why the member `me` refuses `caller`, which belongs to `other`. Both log this text, so it takes neither's side.
    pub(super) fn refusal(self, me: u64, caller: u64, other: Formation) -> Status {
        let problem = if self.cluster_id == other.cluster_id {
            "a member belongs to another incarnation of this cluster"
        } else {
            // etcd's text.
            "etcdserver: cluster ID mismatch"
        };
        let mut status = Status::failed_precondition(format!(
            "{problem}: member {caller:x} is in {other}, and member {me:x} in {self}. They exchange no data. Choose a \
             side, usually the majority. Stop each member of the other side, {REMEDY}"
        ));
        status.metadata_mut().insert(CLUSTER_ID, self.cluster_id.into());
        status.metadata_mut().insert(INCARNATION, self.incarnation.into());
        status
    }

    /// The formation that has sent a response, if that is a [`Formation::refusal`].
    pub(super) fn of_refusal(headers: &HeaderMap) -> Option<Formation> {
        let number = |key: &str| headers.get(key)?.to_str().ok()?.parse().ok();
        Some(Formation { cluster_id: number(CLUSTER_ID)?, incarnation: number(INCARNATION)? })
    }
}

/// This member's voters, each with the other formation that has last called under its id or responded at its URLs.
///
/// Calls alone would not do. A restore gives other ids to members that were added later, and calls no read replica.
#[derive(Debug, Default)]
pub(super) struct ForeignVoters(RwLock<BTreeMap<u64, Option<Formation>>>);

impl ForeignVoters {
    pub(super) fn set_voters(&self, ids: impl Iterator<Item = u64>) {
        let mut voters = self.0.write();
        *voters = ids.map(|id| (id, voters.get(&id).copied().flatten())).collect();
    }

    /// Records a call or a response of `member`. `other` is its formation, unless that is this member's.
    pub(super) fn record(&self, member: u64, other: Option<Formation>) {
        // A process without an incarnation has not formed a cluster, so it keeps no member out.
        let other = other.filter(|other| other.incarnation != 0);
        let has_changed = self.0.read().get(&member).is_some_and(|known| *known != other);
        if has_changed {
            self.0.write().entry(member).and_modify(|known| *known = other);
        }
    }

    /// The reason and the remedy, if most voters belong to one formation other than `own`.
    pub(super) fn exclusion(&self, own: Formation) -> Option<String> {
        let voters = self.0.read();
        let count = |other: &Formation| voters.values().flatten().filter(|it| *it == other).count();
        let other = voters.values().flatten().find(|other| count(other) > voters.len() / 2)?;
        Some(format!(
            "this member is kept out, because the majority belongs to another incarnation of this cluster: it is in \
             {other}, and this member in {own}. To join the majority, stop this member, {REMEDY}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_is_kept_out_only_by_a_majority_of_its_voters() {
        let own = Formation { cluster_id: 1, incarnation: 0xa };
        let other = Some(Formation { incarnation: 0xb, ..own });
        let foreign = ForeignVoters::default();
        foreign.set_voters(1..=3);
        foreign.record(2, other);
        foreign.record(4, other);
        assert_eq!(foreign.exclusion(own), None);
        foreign.record(3, other);
        foreign.set_voters(1..=3);
        let text = foreign.exclusion(own).unwrap();
        assert!(text.contains("(incarnation a)") && text.contains("(incarnation b)"), "{text}");
        foreign.record(3, None);
        assert_eq!(foreign.exclusion(own), None);
    }
}
