//! Members of another *formation*: of a cluster that was formed at the same addresses at another time.
//!
//! Both sides refuse each other's calls. Neither can tell whose data is newer, so a member is never asked to delete its
//! data. It is *kept out*, and serves only its status, in three cases:
//!
//! - Most of its voters belong to the other side ([`ForeignVoters`]).
//! - It is a sole voter, and the other side's leader has a majority and calls it as a member ([`ForeignLeaders`]).
//! - Its committed log contradicts that of its leader (the same type). Disks that were restored from copies of different
//!   moments cause that within one formation.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use http::HeaderMap;
use parking_lot::{Mutex, RwLock};
use quorate_proto::quorate::peer::StandingRequest;
use quorate_proto::quorate::peer::peer_client::PeerClient;
use quorate_tasks::clock;
use tonic::Status;

use super::Peers;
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
    claim: Mutex<Option<Repeated<Formation>>>,
    /// A leader whose log contradicts a committed entry of this member.
    conflict: Mutex<Option<Repeated<Conflict>>>,
}

#[derive(Debug, Clone, Copy)]
struct Conflict {
    leader: u64,
    index: u64,
}

/// What a series of calls has shown.
#[derive(Debug, Clone, Copy)]
struct Repeated<T> {
    what: T,
    first_at: Instant,
    last_at: Instant,
}

impl<T> Repeated<T> {
    /// How long the series has lasted.
    fn span(&self) -> Duration {
        self.last_at.saturating_duration_since(self.first_at)
    }
}

impl Repeated<Formation> {
    /// Whether the claim has outlasted the time in which a leader notices that it has lost its majority.
    fn is_confirmed(&self, timeouts: Timeouts) -> bool {
        self.span() >= 2 * timeouts.call()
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
        *claim = has_majority.then_some(Repeated { what: other, first_at, last_at: now });
    }

    fn claimant(&self, timeouts: Timeouts, now: Instant) -> Option<Formation> {
        Some(self.claim.lock().filter(|claim| claim.holds(timeouts, now))?.what)
    }

    /// Records that the log of `leader` contradicts the entry that this member has committed at `index`.
    pub(super) fn record_conflict(&self, leader: u64, index: u64, now: Instant) {
        let mut conflict = self.conflict.lock();
        let earlier = conflict.filter(|conflict| conflict.what.leader == leader);
        let first_at = earlier.map_or(now, |conflict| conflict.first_at);
        *conflict = Some(Repeated { what: Conflict { leader, index }, first_at, last_at: now });
    }

    /// Records a call by `leader` of this member's own formation, which ends a conflict with any other leader.
    pub(super) fn record_own_leader(&self, leader: u64) {
        self.conflict.lock().take_if(|conflict| conflict.what.leader != leader);
    }

    /// The conflict, if it has lasted. A short one may be the fault of the leader, whose own disk is an old copy.
    fn lasting_conflict(&self, timeouts: Timeouts) -> Option<Conflict> {
        Some(self.conflict.lock().filter(|conflict| conflict.span() >= timeouts.call())?.what)
    }
}

impl Peers {
    /// Why this member is kept out of its cluster, and what to do. `None` if it is not.
    pub fn exclusion(&self) -> Option<String> {
        let own = self.formation();
        let timeouts = self.timeouts();
        if let Some(reason) = self.foreign_voters.exclusion(own) {
            return Some(reason);
        }
        if let Some(other) = self.foreign_leaders.claimant(timeouts, clock::now())
            && self.foreign_voters.has_only(self.member_id)
        {
            return Some(format!(
                "this member is kept out, because it would serve a second cluster: it is alone in {own}, but the leader \
                 of {other} has a majority, and calls it as a member. To join that cluster, stop this member, {REMEDY}. \
                 If it has run in that cluster before, replace it: quoratectl member replace ID --peer-urls=URL tells \
                 how. To serve alone, remove it from that cluster or stop that cluster's members, and restart it"
            ));
        }
        let Conflict { leader, index } = self.foreign_leaders.lasting_conflict(timeouts)?;
        Some(format!(
            "this member is kept out, because its committed entry {index} contradicts the log of the leader {leader:x}: \
             were the disks restored from copies of different moments? To join the others, stop this member, move its \
             data directory aside, and replace it: quoratectl member replace {:x} --peer-urls=URL tells how. Keep that \
             directory, which may have the only copy of some writes",
            self.member_id
        ))
    }

    /// Records a refused call by the leader of `other`; see [`ForeignLeaders::record_claim`].
    pub(super) fn record_foreign_leader(&self, other: Formation, has_majority: bool) {
        self.foreign_leaders.record_claim(other, has_majority, self.timeouts(), clock::now());
    }

    /// Declares that this process is forming a cluster of one without data.
    pub fn set_founder(&self) {
        self.is_founder.store(true, Ordering::Relaxed);
    }

    /// Whether the call of `member`, which has this cluster's id, shows that this founder has had a cluster before.
    ///
    /// That id is a hash of the founder's own, so only its earlier cluster can have added the caller. Comparing
    /// incarnation ids shows the same, but a new cluster gets its id only after its first election.
    pub(super) fn is_of_lost_cluster(&self, member: u64) -> bool {
        self.is_founder.load(Ordering::Relaxed)
            && self.formation().incarnation == 0
            && self.urls(member).is_none()
            && !self.removed_members.contains(member)
    }

    /// Whether the member at `url` reports that it belongs to another formation. Releases before 0.6.0 never do.
    pub async fn is_other_formation_at(&self, url: &str) -> bool {
        let Ok(connection) = self.connector.connect(0, url) else { return false };
        let mut client = PeerClient::new(connection);
        // No member has the id 0, so the call is refused in any case, and has no effect within this formation.
        let call = client.standing(self.request(0, StandingRequest::default()));
        let Ok(Err(refusal)) = tokio::time::timeout(self.timeouts().join(), call).await else {
            return false;
        };
        Formation::of_refusal(&refusal.metadata().clone().into_headers()).is_some()
    }
}

#[cfg(test)]
mod tests {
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
    fn conflict_counts_while_no_other_leader_calls() {
        let start = clock::now();
        let leaders = ForeignLeaders::default();
        let is_kept_out = || leaders.lasting_conflict(Timeouts::default()).is_some();
        leaders.record_conflict(2, 7, start);
        assert!(!is_kept_out());
        leaders.record_conflict(2, 7, start + Duration::from_secs(1));
        leaders.record_own_leader(2);
        assert!(is_kept_out());
        leaders.record_own_leader(3);
        assert!(!is_kept_out());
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
