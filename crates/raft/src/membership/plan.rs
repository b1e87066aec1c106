//! Decides whether a membership change is safe, and which step comes next. These are pure functions of a
//! [`MembershipView`]; `changes.rs` makes the steps.

use std::collections::{BTreeMap, BTreeSet};

use openraft::ChangeMembers;
use quorate_base::limits;
use quorate_proto::quorate::peer::change_request::Change;
use quorate_proto::quorate::peer::{AddMember, ChangeRefusal, MoveMember};

use crate::types::MemberNode;

pub(super) type Step = ChangeMembers<u64, MemberNode>;

/// The state of the cluster on which a change is based.
pub(super) struct MembershipView {
    pub(super) nodes: BTreeMap<u64, MemberNode>,
    pub(super) voters: BTreeSet<u64>,
    /// Members that have published their name and client URLs, which proves that they have started at least once.
    pub(super) started: BTreeSet<u64>,
    /// Members that have responded recently, plus this member.
    pub(super) active: BTreeSet<u64>,
    /// Members whose digest differs from the leader's, or has not been compared since the last change of the members.
    /// All members, while it is open whether the leader's own data is right.
    pub(super) unverified: BTreeSet<u64>,
    /// The last log entry of each member.
    pub(super) matched: BTreeMap<u64, u64>,
    /// The leader's last log entry.
    pub(super) last: u64,
    /// How many entries the leader has appended recently; see `append_rate.rs`.
    pub(super) recent_entries: u64,
}

/// A new voter may always lag by this many entries, because they may still be in flight.
const IN_FLIGHT_ENTRIES_MAX: u64 = 10;

/// The result of planning a change.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Plan {
    pub(super) step: Step,
    /// The new member, if there is one.
    pub(super) added: Option<u64>,
}

/// The next step of a change that is not complete.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct NextStep {
    pub(super) step: Step,
    /// The member that the step removes.
    pub(super) removes: Option<u64>,
}

impl MembershipView {
    /// Whether clients see `id` as a voter. This includes pending voters, which are still to be promoted.
    fn is_voter(&self, id: u64) -> bool {
        self.voters.contains(&id) || self.nodes.get(&id).is_some_and(|node| node.votes_when_ready)
    }

    fn is_replica(&self, id: u64) -> bool {
        self.nodes.get(&id).is_some_and(|node| node.is_replica)
    }

    pub(super) fn voters_and_pending(&self) -> BTreeSet<u64> {
        self.nodes.keys().copied().filter(|id| self.is_voter(*id)).collect()
    }

    /// Whether a majority of the voters has ever started. The voters are those in `voters`, plus `others` further
    /// voters that count as started.
    fn are_started(&self, voters: &BTreeSet<u64>, others: usize) -> bool {
        let started = voters.intersection(&self.started).count() + others;
        started > (voters.len() + others) / 2
    }

    /// Refuses a change that was planned for other members than the current ones. An empty list expects nothing.
    pub(super) fn check_expected(&self, expected: &[u64]) -> Result<(), ChangeRefusal> {
        let is_current = self.nodes.keys().eq(BTreeSet::from_iter(expected));
        if expected.is_empty() || is_current { Ok(()) } else { Err(ChangeRefusal::MembersChanged) }
    }

    /// Runs etcd's quorum safety checks, in etcd's order. Without `is_strict`, it only checks that a learner is ready
    /// for promotion, and that a read replica is neither promoted nor replaced by another kind of member.
    pub(super) fn check(
        &self,
        change: &Change,
        me: u64,
        is_strict: bool,
    ) -> Result<(), ChangeRefusal> {
        if let Change::Promote(id) | Change::Add(AddMember { replaces: id, is_replica: false, .. }) =
            change
            && self.is_replica(*id)
        {
            return Err(ChangeRefusal::IsReplica);
        }
        if let Change::Promote(id) = change
            && self.nodes.contains_key(id)
            && !self.is_voter(*id)
            && !self.can_vote(*id)
        {
            return Err(ChangeRefusal::LearnerNotReady);
        }
        if !is_strict {
            return Ok(());
        }
        let voters = self.voters_and_pending();
        match change {
            // Neither a learner nor a replacement raises the size of the majority for good.
            Change::Add(AddMember { replaces: 1.., .. } | AddMember { is_learner: true, .. }) => {}
            Change::Add(_) => {
                let started = voters.intersection(&self.started).count();
                // A single-member cluster may always add a second member.
                if 2 * started <= voters.len() + 1 && (started, voters.len()) != (1, 1) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
                // The active voters must be a majority even if the new member never starts.
                let active = voters.intersection(&self.active).count();
                if 2 * active <= voters.len() + 1 && voters.len() > 1 {
                    return Err(ChangeRefusal::Unhealthy);
                }
            }
            // Always allow removing a pending voter. It does not vote yet, and other changes may be refused until all
            // pending voters are running.
            Change::Remove(id) if self.nodes.contains_key(id) && !self.voters.contains(id) => {}
            // The remaining voters must keep a majority.
            Change::Remove(id) => {
                let left: BTreeSet<u64> =
                    voters.iter().copied().filter(|voter| voter != id).collect();
                if !self.are_started(&left, 0) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
                // Removing an inactive member does not weaken the majority.
                let is_active = *id == me || self.active.contains(id);
                let active = left.intersection(&self.active).count();
                if is_active && active <= left.len() / 2 {
                    return Err(ChangeRefusal::Unhealthy);
                }
            }
            Change::Promote(id) if self.nodes.contains_key(id) => {
                if !self.are_started(&voters, 1) {
                    return Err(ChangeRefusal::NotEnoughStarted);
                }
            }
            Change::Promote(_) | Change::Move(_) => {}
        }
        Ok(())
    }

    /// Whether a member uses one of `urls`, other than `id` and the member that `id` is about to replace.
    fn is_url_in_use(&self, urls: &[String], id: u64) -> bool {
        let own = [id, self.nodes.get(&id).map_or(0, |node| node.replaces)];
        let mut others = self.nodes.iter().filter(|(other, _)| !own.contains(other));
        others.any(|(_, node)| node.peer_urls.iter().any(|url| urls.contains(url)))
    }

    /// Translates `change` to a step for openraft. `new_id` returns the id of an added member.
    pub(super) fn plan(
        &self,
        change: &Change,
        learners_max: usize,
        new_id: impl FnOnce(&[String]) -> u64,
    ) -> Result<Plan, ChangeRefusal> {
        let known = |id: &u64| self.nodes.get(id).ok_or(ChangeRefusal::NotFound);
        let step = match change {
            Change::Add(add) => return self.plan_addition(add, learners_max, new_id),
            // Refused even without the strict check, because no member would be left to commit the change.
            Change::Remove(id) if self.voters.iter().eq([id]) => {
                return Err(ChangeRefusal::NotEnoughStarted);
            }
            Change::Remove(id) if self.voters.contains(id) => {
                ChangeMembers::RemoveVoters([*id].into())
            }
            Change::Remove(id) => {
                known(id)?;
                ChangeMembers::RemoveNodes([*id].into())
            }
            Change::Move(MoveMember { id, peer_urls }) => {
                let node = MemberNode { peer_urls: peer_urls.clone(), ..known(id)?.clone() };
                if self.is_url_in_use(peer_urls, *id) {
                    return Err(ChangeRefusal::UrlInUse);
                }
                ChangeMembers::SetNodes(BTreeMap::from([(*id, node)]))
            }
            Change::Promote(id) => {
                known(id)?;
                if self.is_voter(*id) {
                    return Err(ChangeRefusal::NotLearner);
                }
                ChangeMembers::AddVoterIds([*id].into())
            }
        };
        Ok(Plan { step, added: None })
    }

    fn plan_addition(
        &self,
        add: &AddMember,
        learners_max: usize,
        new_id: impl FnOnce(&[String]) -> u64,
    ) -> Result<Plan, ChangeRefusal> {
        let AddMember { peer_urls, is_learner, replaces, is_replica } = add;
        if *replaces != 0 && !self.nodes.contains_key(replaces) {
            return Err(ChangeRefusal::NotFound);
        }
        if self.is_url_in_use(peer_urls, *replaces) {
            return Err(ChangeRefusal::UrlInUse);
        }
        // Refuse to replace the same member twice: both new members would become voters, but only one would replace the
        // old member.
        if self.is_being_replaced(*replaces) {
            return Err(ChangeRefusal::BeingReplaced);
        }
        let non_voters = self.nodes.keys().filter(|id| *id != replaces && !self.is_voter(**id));
        let (replicas, learners): (Vec<u64>, Vec<u64>) =
            non_voters.partition(|id| self.is_replica(**id));
        if *is_replica && replicas.len() >= limits::REPLICAS_MAX {
            return Err(ChangeRefusal::TooManyReplicas);
        }
        if *is_learner && !is_replica && learners.len() >= learners_max {
            return Err(ChangeRefusal::TooManyLearners);
        }
        let added = new_id(peer_urls);
        let peer_urls = peer_urls.clone();
        // If the member to replace is itself a pending voter, it can be removed at once. The new member then replaces
        // the member that the pending voter was meant to replace.
        let pending = self.nodes.get(replaces).filter(|_| !self.voters.contains(replaces));
        let node = MemberNode {
            name: String::new(),
            peer_urls,
            votes_when_ready: !is_learner,
            replaces: pending.map_or(*replaces, |pending| pending.replaces),
            is_replica: *is_learner && *is_replica,
        };
        let add = ChangeMembers::AddNodes(BTreeMap::from([(added, node)]));
        let step = match pending {
            Some(_) => {
                let remove = ChangeMembers::RemoveNodes([*replaces].into());
                ChangeMembers::Batch(vec![remove, add])
            }
            None => add,
        };
        Ok(Plan { step, added: Some(added) })
    }

    /// Whether `id` is running, has the right data, and would not delay writes as a voter. The criterion is the absolute
    /// number of entries that it lacks. etcd instead allows a member to lack a tenth of the log, however long that is.
    pub(super) fn can_vote(&self, id: u64) -> bool {
        // A member with an empty log grants no vote, however short the leader's log is.
        let matched = self.matched.get(&id).filter(|matched| **matched > 0);
        let missing = matched.map(|matched| self.last.saturating_sub(*matched));
        let missing_max = self.recent_entries.max(IN_FLIGHT_ENTRIES_MAX);
        self.started.contains(&id)
            && self.active.contains(&id)
            && !self.unverified.contains(&id)
            && missing.is_some_and(|missing| missing <= missing_max)
    }

    /// Whether another member was already added to replace `id`.
    fn is_being_replaced(&self, id: u64) -> bool {
        id != 0 && self.nodes.values().any(|node| node.replaces == id)
    }

    /// Promotes the first new voter that is ready, and removes the member that it replaces.
    pub(super) fn next_voter(&self) -> Option<NextStep> {
        let mut waiting = self
            .nodes
            .iter()
            .filter(|(id, node)| node.votes_when_ready && !self.voters.contains(id));
        waiting.find_map(|(id, node)| {
            let replaced = Some(node.replaces).filter(|old| self.nodes.contains_key(old));
            // If the replaced member is the sole voter, remove it only after the promotion. Until then, there is no
            // other voter to which it can transfer its leadership.
            let replaced = replaced.filter(|old| !self.voters.iter().eq([old]));
            let mut voters = self.voters.clone();
            voters.insert(*id);
            if let Some(old) = replaced {
                voters.remove(&old);
            }
            let active = voters.intersection(&self.active).count();
            if !self.can_vote(*id) || active <= voters.len() / 2 {
                return None;
            }
            let promote = ChangeMembers::AddVoterIds([*id].into());
            let step = match replaced {
                Some(old) if self.voters.contains(&old) => {
                    ChangeMembers::Batch(vec![promote, ChangeMembers::RemoveVoters([old].into())])
                }
                Some(old) => {
                    ChangeMembers::Batch(vec![promote, ChangeMembers::RemoveNodes([old].into())])
                }
                None => promote,
            };
            Some(NextStep { step, removes: replaced })
        })
    }

    /// A former sole voter that is still to be removed. A sole voter is removed in a separate step, after its
    /// replacement has been promoted.
    pub(super) fn replaced_voter(&self) -> Option<u64> {
        let voters = self.nodes.iter().filter(|(id, _)| self.voters.contains(id));
        voters.map(|(_, node)| node.replaces).find(|old| self.voters.contains(old))
    }

    /// Removes the voter that [`MembershipView::replaced_voter`] returns.
    pub(super) fn next_removal(&self) -> Option<NextStep> {
        let old = self.replaced_voter()?;
        let remaining = self.voters.iter().filter(|id| **id != old);
        let active = remaining.clone().filter(|id| self.active.contains(id)).count();
        let is_safe = active > remaining.count() / 2;
        let step = ChangeMembers::RemoveVoters([old].into());
        is_safe.then_some(NextStep { step, removes: Some(old) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn url(id: u64) -> Vec<String> {
        vec![format!("http://m{id}")]
    }

    /// A cluster of these voters and learners, which all run and have every entry.
    fn view(voters: &[u64], learners: &[u64]) -> MembershipView {
        let all: BTreeSet<u64> = voters.iter().chain(learners).copied().collect();
        let node = |id: u64| MemberNode { peer_urls: url(id), ..MemberNode::default() };
        MembershipView {
            nodes: all.iter().map(|id| (*id, node(*id))).collect(),
            voters: voters.iter().copied().collect(),
            started: all.clone(),
            active: all.clone(),
            unverified: BTreeSet::new(),
            matched: all.iter().map(|id| (*id, 1000)).collect(),
            last: 1000,
            recent_entries: 0,
        }
    }

    /// The result of `change` if member 1 leads.
    fn outcome(view: &MembershipView, change: &Change) -> Result<Step, ChangeRefusal> {
        view.check(change, 1, true)?;
        view.plan(change, 1, |_| 99).map(|plan| plan.step)
    }

    fn add(id: u64, is_learner: bool) -> Change {
        Change::Add(AddMember { peer_urls: url(id), is_learner, replaces: 0, is_replica: false })
    }

    #[test]
    fn strict_check_protects_majority() {
        let mut all = view(&[1, 2, 3], &[]);
        assert!(outcome(&all, &add(4, false)).is_ok());
        assert!(outcome(&all, &Change::Remove(3)).is_ok());
        all.active.remove(&3);
        assert_eq!(outcome(&all, &add(4, false)), Err(ChangeRefusal::Unhealthy));
        assert!(outcome(&all, &add(4, true)).is_ok(), "a learner does not affect the majority");
        assert_eq!(outcome(&all, &Change::Remove(2)), Err(ChangeRefusal::Unhealthy));
        assert!(outcome(&all, &Change::Remove(3)).is_ok(), "it is inactive anyway");
        all.started = [1].into();
        assert_eq!(outcome(&all, &add(4, false)), Err(ChangeRefusal::NotEnoughStarted));
        assert_eq!(outcome(&all, &Change::Remove(3)), Err(ChangeRefusal::NotEnoughStarted));
        let one = view(&[1], &[2]);
        assert_eq!(outcome(&one, &Change::Remove(1)), Err(ChangeRefusal::NotEnoughStarted));
        assert!(outcome(&one, &add(3, false)).is_ok());
        assert!(outcome(&one, &Change::Remove(2)).is_ok());
    }

    /// The limits are those of `mayAddMember` and `mayRemoveMember` in etcd 3.7.
    #[test]
    fn strict_check_tolerates_as_many_failures_as_etcd() {
        for (size, to_add, to_remove) in [(1, 0, 0), (2, 0, 0), (3, 0, 0), (4, 1, 1), (5, 1, 1)] {
            for failed in 0..size {
                let mut all = view(&Vec::from_iter(1..=size), &[]);
                all.active = (1..=size - failed).collect();
                let is_accepted = |change| all.check(&change, 1, true).is_ok();
                assert_eq!(is_accepted(add(9, false)), failed <= to_add, "{failed} of {size}");
                let is_removable = size > 1 && failed <= to_remove;
                assert_eq!(is_accepted(Change::Remove(1)), is_removable, "{failed} of {size}");
                assert!(failed == 0 || is_accepted(Change::Remove(size)), "{failed} of {size}");
            }
        }
    }

    #[test]
    fn replica_never_votes_and_has_a_limit_of_its_own() {
        let replica = |id| {
            let peer_urls = url(id);
            Change::Add(AddMember { peer_urls, is_learner: true, replaces: 0, is_replica: true })
        };
        let with_replicas = |count: usize| {
            let replicas: Vec<u64> = (4..).take(count).collect();
            let mut all = view(&[1, 2, 3], &replicas);
            replicas.iter().for_each(|id| all.nodes.get_mut(id).unwrap().is_replica = true);
            all
        };
        assert!(outcome(&view(&[1, 2, 3], &[4]), &replica(5)).is_ok(), "beside a learner");
        let all = with_replicas(1);
        assert!(all.next_voter().is_none());
        assert!(outcome(&all, &add(5, true)).is_ok());
        assert!(outcome(&all, &Change::Remove(4)).is_ok());
        let replace = AddMember { peer_urls: url(5), replaces: 4, ..AddMember::default() };
        for change in [Change::Promote(4), Change::Add(replace)] {
            assert_eq!(all.check(&change, 1, false), Err(ChangeRefusal::IsReplica));
        }
        let full = with_replicas(limits::REPLICAS_MAX);
        assert_eq!(outcome(&full, &replica(99)).err(), Some(ChangeRefusal::TooManyReplicas));
    }

    /// Regression: two pending voters that never ran could not be removed, and no learner could be promoted.
    #[test]
    fn pending_voters_can_always_be_removed() {
        let mut all = view(&[1], &[2, 3, 4]);
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        all.nodes.get_mut(&3).unwrap().votes_when_ready = true;
        all.started = [1, 4].into();
        all.active = [1, 4].into();
        assert_eq!(outcome(&all, &Change::Promote(4)), Err(ChangeRefusal::NotEnoughStarted));
        for pending in [2, 3] {
            assert!(outcome(&all, &Change::Remove(pending)).is_ok());
            all.nodes.remove(&pending);
        }
        assert!(outcome(&all, &Change::Promote(4)).is_ok());
    }

    #[test]
    fn invalid_changes_are_refused() {
        let all = view(&[1, 2, 3], &[4]);
        let moved = |id, to| Change::Move(MoveMember { id, peer_urls: url(to) });
        for (change, refusal) in [
            (add(2, false), ChangeRefusal::UrlInUse),
            (add(5, true), ChangeRefusal::TooManyLearners),
            (Change::Remove(9), ChangeRefusal::NotFound),
            (moved(9, 1), ChangeRefusal::NotFound),
            (moved(2, 1), ChangeRefusal::UrlInUse),
            (Change::Promote(9), ChangeRefusal::NotFound),
            (Change::Promote(2), ChangeRefusal::NotLearner),
        ] {
            assert_eq!(outcome(&all, &change), Err(refusal), "{change:?}");
        }
        assert!(outcome(&all, &moved(2, 2)).is_ok());
        assert!(outcome(&all, &Change::Promote(4)).is_ok());
    }

    /// Regression: without the strict check, a learner that had never run was promoted, and the cluster had no
    /// majority. In etcd, this still happens with a learner that started and later failed.
    #[test]
    fn learner_is_promoted_only_if_it_can_vote() {
        let unready: [&dyn Fn(&mut MembershipView); 3] =
            [&|view| view.matched.extend([(2, 980)]), &|view| view.started = [1].into(), &|view| {
                view.active = [1].into()
            }];
        for is_strict in [true, false] {
            let promote = Change::Promote(2);
            assert_eq!(view(&[1], &[2]).check(&promote, 1, is_strict), Ok(()));
            for change in unready {
                let mut all = view(&[1], &[2]);
                change(&mut all);
                let refused = Err(ChangeRefusal::LearnerNotReady);
                assert_eq!(all.check(&promote, 1, is_strict), refused);
            }
        }
    }

    /// One responsive voter of two is not a majority. etcd stops accepting writes in this case.
    #[test]
    fn new_voter_is_promoted_when_ready() {
        let mut all = view(&[1], &[2]);
        assert!(all.next_voter().is_none(), "it was added as a learner");
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        let is_ready = |change: &dyn Fn(&mut MembershipView)| {
            let mut view = MembershipView {
                nodes: all.nodes.clone(),
                voters: all.voters.clone(),
                started: all.started.clone(),
                active: all.active.clone(),
                unverified: all.unverified.clone(),
                matched: all.matched.clone(),
                ..all
            };
            change(&mut view);
            view.next_voter().is_some()
        };
        assert!(is_ready(&|_| {}));
        assert!(!is_ready(&|view| view.active = [1].into()));
        assert!(!is_ready(&|view| view.started = [1].into()));
        assert!(!is_ready(&|view| view.unverified = [2].into()));
        assert!(!is_ready(&|view| view.matched.extend([(2, 950)])));
    }

    /// Regression: a new voter must lack only a few entries. If it lacks even a thousandth of a long log, writes that
    /// need its acknowledgement time out before it has caught up.
    #[test]
    fn readiness_depends_on_missing_entries() {
        let mut all = view(&[1], &[2]);
        all.nodes.get_mut(&2).unwrap().votes_when_ready = true;
        all.last = 100_000_000;
        let is_voter = |all: &mut MembershipView, lacks: u64| {
            all.matched.insert(2, all.last - lacks);
            all.next_voter().is_some()
        };
        assert!(!is_voter(&mut all, 300_000));
        assert!(is_voter(&mut all, 10));
        all.recent_entries = 1500;
        assert!(is_voter(&mut all, 1500), "the leader appends this many in the meantime");
        assert!(!is_voter(&mut all, 1501));
        all.last = 5;
        assert!(!is_voter(&mut all, 5), "its log is empty");
    }

    /// Regression: a member was replaced twice, and both new members became voters.
    #[test]
    fn member_is_replaced_once() {
        let mut all = view(&[1, 2, 3], &[4]);
        let node = all.nodes.get_mut(&4).unwrap();
        node.votes_when_ready = true;
        node.replaces = 3;
        let replace = |replaces| {
            Change::Add(AddMember {
                peer_urls: url(5),
                is_learner: false,
                replaces,
                is_replica: false,
            })
        };
        assert_eq!(outcome(&all, &replace(3)), Err(ChangeRefusal::BeingReplaced));
        assert!(outcome(&all, &replace(2)).is_ok());
        assert!(outcome(&all, &replace(4)).is_ok(), "it replaces the pending member");
    }

    #[test]
    fn member_is_replaced_in_its_role_at_its_urls() {
        let mut all = view(&[1, 2, 3], &[4, 5, 6]);
        all.nodes.get_mut(&5).unwrap().is_replica = true;
        let pending = MemberNode {
            peer_urls: url(3),
            votes_when_ready: true,
            replaces: 3,
            ..MemberNode::default()
        };
        all.nodes.insert(6, pending);
        for (replaces, at, is_learner) in [(4, 4, true), (5, 5, true), (6, 3, false)] {
            let is_replica = replaces == 5;
            let add = AddMember { peer_urls: url(at), is_learner, replaces, is_replica };
            assert_eq!(outcome(&all, &Change::Add(add)).err(), None, "{replaces}");
        }
    }

    #[test]
    fn replacement_is_one_change() {
        let mut all = view(&[1, 2, 3], &[4]);
        let node = all.nodes.get_mut(&4).unwrap();
        node.votes_when_ready = true;
        node.replaces = 3;
        all.active.remove(&3);
        let NextStep { step, removes } = all.next_voter().expect("it is ready");
        assert_eq!(removes, Some(3));
        let [promote, remove] =
            [ChangeMembers::AddVoterIds([4].into()), ChangeMembers::RemoveVoters([3].into())];
        assert_eq!(step, ChangeMembers::Batch(vec![promote, remove]));
        // With members 1 and 2 inactive too, the new voters have no active majority.
        all.active.remove(&2);
        all.active.remove(&1);
        assert!(all.next_voter().is_none());
    }

    /// Regression: a sole voter was never replaced, because it waited to transfer its leadership first.
    #[test]
    fn sole_voter_is_replaced_in_two_steps() {
        let mut all = view(&[1], &[2]);
        let node = all.nodes.get_mut(&2).unwrap();
        node.votes_when_ready = true;
        node.replaces = 1;
        assert!(all.next_removal().is_none(), "its replacement is not a voter yet");
        let promote = ChangeMembers::AddVoterIds([2].into());
        assert_eq!(all.next_voter(), Some(NextStep { step: promote, removes: None }));
        all.voters.insert(2);
        assert_eq!(all.next_voter(), None);
        let remove = ChangeMembers::RemoveVoters([1].into());
        assert_eq!(all.next_removal(), Some(NextStep { step: remove, removes: Some(1) }));
        all.active.remove(&2);
        assert_eq!(all.next_removal(), None, "no active voter would remain");
    }
}
