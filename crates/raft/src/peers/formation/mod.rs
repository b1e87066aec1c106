//! Members of another *formation*: of a cluster that was formed at the same addresses at another time.
//!
//! Both sides refuse each other's calls. Neither can tell whose data is newer, so a member is never asked to delete its
//! data. It is *kept out*, and serves only its status, in two cases:
//!
//! - Most of its voters belong to the other side ([`ForeignVoters`]).
//! - It is a sole voter, and the other side's leader has a majority and calls it as a member ([`ForeignLeaders`]).
//!
//! This file collects the evidence, `address` leaves out calls that were meant for another machine, and `exclusion` draws
//! the conclusion. `copied_disk` and `removal` do the same for a copy of this formation that has removed the caller.

mod address;
pub(super) mod copied_disk;
mod exclusion;
mod removal;

use std::collections::BTreeMap;
use std::fmt;
use std::time::Instant;

use http::HeaderMap;
use parking_lot::{Mutex, RwLock};
use tonic::Status;

use super::timeouts::Timeouts;

/// Metadata keys of a refusal: the formation of its sender.
const CLUSTER_ID: &str = "quorate-other-cluster";
const INCARNATION: &str = "quorate-other-incarnation";

/// What to do with a member of the wrong formation.
const REMEDY: &str = "move its data directory aside, and start it with the current --initial-cluster. Keep that directory, \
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
        let is_unformed = self.incarnation == 0 || other.incarnation == 0;
        let advice = if is_unformed && self.cluster_id != other.cluster_id {
            // Members without data are no side to choose, however many they are.
            "One of them has not formed a cluster yet: check its --initial-cluster, and see its log"
        } else {
            &format!(
                "Choose a side, usually the majority. Stop each member of the other side, {REMEDY}"
            )
        };
        self.refusal_with(me, caller, other, advice)
    }

    fn refusal_with(self, me: u64, caller: u64, other: Formation, advice: &str) -> Status {
        let problem = if self.cluster_id == other.cluster_id {
            "a member belongs to another incarnation of this cluster"
        } else {
            // etcd's text.
            "etcdserver: cluster ID mismatch"
        };
        let mut status = Status::failed_precondition(format!(
            "{problem}: member {caller:x} is in {other}, and member {me:x} in {self}. They exchange no data. {advice}"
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

/// Whether `status` is the refusal by a member of another cluster that has been formed, and so has data.
pub(crate) fn is_refusal_by_incarnation(status: &Status) -> bool {
    let other = Formation::of_refusal(&status.metadata().clone().into_headers());
    other.is_some_and(|other| other.incarnation != 0)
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

    /// Whether `member` is a voter.
    pub(super) fn has(&self, member: u64) -> bool {
        self.0.read().contains_key(&member)
    }

    /// Whether `member` is the only voter.
    fn has_only(&self, member: u64) -> bool {
        self.0.read().keys().eq([&member])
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

/// The calls of leaders that this member cannot follow.
#[derive(Debug, Default)]
pub(super) struct ForeignLeaders {
    /// Another formation, whose leader has a majority and calls this member as one of its own.
    claim: Mutex<Option<Claim>>,
}

/// A series of calls by the leader of another formation.
#[derive(Debug, Clone, Copy)]
struct Claim {
    formation: Formation,
    first_at: Instant,
    last_at: Instant,
}

impl Claim {
    /// Whether the claim has outlasted the time in which a leader notices that it has lost its majority.
    fn is_confirmed(&self, timeouts: Timeouts) -> bool {
        self.last_at.saturating_duration_since(self.first_at) >= 2 * timeouts.call()
    }

    fn holds(&self, timeouts: Timeouts, now: Instant) -> bool {
        self.is_confirmed(timeouts) || now < self.last_at + timeouts.silence()
    }
}

impl ForeignLeaders {
    /// Records a call by the leader of `other`, which reports whether it `has_majority`.
    ///
    /// A claim takes effect at once. Once it is confirmed, it lasts until this member restarts. Otherwise each election
    /// on the other side would let this member serve.
    fn record_claim(&self, other: Formation, has_majority: bool, timeouts: Timeouts, now: Instant) {
        let mut claim = self.claim.lock();
        let earlier = claim.filter(|claim| claim.holds(timeouts, now));
        if earlier.is_some_and(|claim| claim.is_confirmed(timeouts)) {
            return;
        }
        let first_at = earlier.map_or(now, |claim| claim.first_at);
        *claim = has_majority.then_some(Claim { formation: other, first_at, last_at: now });
    }

    fn claimant(&self, timeouts: Timeouts, now: Instant) -> Option<Formation> {
        Some(self.claim.lock().filter(|claim| claim.holds(timeouts, now))?.formation)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use quorate_tasks::clock;

    use super::*;

    const OTHER: Formation = Formation { cluster_id: 1, incarnation: 0xb };

    /// Whether a claim holds after `seconds`, given calls at some seconds that report a majority or none.
    fn is_claimed(calls: &[(u64, bool)], seconds: u64) -> bool {
        let start = clock::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let leaders = ForeignLeaders::default();
        for (seconds, has_majority) in calls {
            leaders.record_claim(OTHER, *has_majority, Timeouts::default(), at(*seconds));
        }
        leaders.claimant(Timeouts::default(), at(seconds)).is_some()
    }

    #[test]
    fn claim_lasts_only_if_the_leader_keeps_its_majority() {
        assert!(is_claimed(&[(0, true)], 0));
        assert!(!is_claimed(&[(0, false), (5, false)], 5));
        assert!(!is_claimed(&[(0, true), (1, true), (2, false)], 2));
        assert!(!is_claimed(&[(0, true), (1, true)], 10));
        assert!(!is_claimed(&[(0, true), (10, true)], 20));
        assert!(is_claimed(&[(0, true), (2, true), (3, false)], 100));
    }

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
