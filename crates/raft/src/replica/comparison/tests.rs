//! Clusters of [`Comparison`]s that exchange heartbeats. Member 1 leads.

use std::collections::BTreeMap;

use super::*;
use crate::codec::MembershipConfig;
use crate::types::MemberNode;

struct Cluster(BTreeMap<u64, Comparison>);

impl Cluster {
    /// Members 1 to `members`, which have all applied 10 entries alike.
    fn new(members: u64, voter_sets: &[&[u64]]) -> Cluster {
        Cluster::with_flag(members, voter_sets, false)
    }

    fn with_flag(members: u64, voter_sets: &[&[u64]], serves_diverged: bool) -> Cluster {
        let member = |id| (id, Comparison::new(id, false, serves_diverged));
        let cluster = Cluster((1..=members).map(member).collect());
        let voter_sets = voter_sets.iter().map(|ids| ids.iter().copied().collect()).collect();
        let nodes: BTreeMap<_, _> = (1..=members).map(|id| (id, MemberNode::default())).collect();
        let membership = MembershipConfig::new(voter_sets, nodes).unwrap();
        cluster.0[&1].set_role(true, &StoredMembership::new(None, membership));
        (1..=members).for_each(|id| cluster.apply(id, 1..=10, 0));
        cluster
    }

    /// Lets a member apply entries. Members with the same `history` get the same digests.
    fn apply(&self, id: u64, indexes: impl IntoIterator<Item = u64>, history: u64) {
        for index in indexes {
            let sample = DigestSample { index, digest: index * 100 + history };
            self.0[&id].inner.lock().history.push(sample);
        }
    }

    /// Lets each member apply the entries 11 to 20 of its history.
    fn split(&self, histories: &[u64]) {
        (1..).zip(histories).for_each(|(id, history)| self.apply(id, 11..=20, *history));
    }

    /// Sends three heartbeats to each of `followers`.
    fn beat(&self, followers: &[u64]) {
        let leader = &self.0[&1];
        for _ in 0..3 {
            let requests: Vec<_> =
                followers.iter().map(|id| leader.request_for(*id).unwrap()).collect();
            for (id, request) in followers.iter().zip(requests) {
                if let Some(answer) = self.0[id].answer(request) {
                    leader.record_answer(*id, answer);
                }
            }
        }
    }

    fn taken_out(&self) -> Vec<u64> {
        self.0.keys().copied().filter(|id| self.0[id].is_taken_out()).collect()
    }

    fn disagreement_at(&self, id: u64) -> Option<Disagreement> {
        self.0[&id].disagreement.borrow().clone()
    }
}

fn disagreement(
    members: &[u64],
    has_majority: bool,
    last_equal_index: Option<u64>,
) -> Option<Disagreement> {
    Some(Disagreement { members: members.to_vec(), has_majority, last_equal_index })
}

#[test]
fn member_that_differs_from_the_majority_is_taken_out_even_if_it_leads() {
    for (histories, wrong) in [([0, 0, 1], 3), ([1, 0, 0], 1)] {
        let cluster = Cluster::new(3, &[&[1, 2, 3]]);
        cluster.beat(&[2, 3]);
        assert_eq!(cluster.disagreement_at(2), None);
        cluster.split(&histories);
        cluster.beat(&[2, 3]);
        assert_eq!(cluster.taken_out(), [wrong]);
        assert_eq!(cluster.disagreement_at(2), disagreement(&[wrong], true, Some(10)));
    }
}

#[test]
fn leader_is_taken_out_although_its_followers_are_never_at_the_same_index() {
    let cluster = Cluster::new(3, &[&[1, 2, 3]]);
    cluster.apply(1, 11..=30, 1);
    for step in 0..4 {
        cluster.apply(1, 31 + 10 * step..=40 + 10 * step, 1);
        cluster.apply(2, 11 + 11 * step..=21 + 11 * step, 0);
        cluster.apply(3, 11 + 9 * step..=19 + 9 * step, 0);
        cluster.beat(&[2, 3]);
    }
    assert_eq!(cluster.taken_out(), [1]);
}

#[test]
fn without_a_majority_that_agrees_no_member_is_taken_out() {
    let two = Cluster::new(2, &[&[1, 2]]);
    two.split(&[0, 1]);
    two.beat(&[2]);
    assert_eq!(two.taken_out(), [0; 0]);
    assert_eq!(two.disagreement_at(2), disagreement(&[2, 1], false, None));

    let all_differ = Cluster::new(3, &[&[1, 2, 3]]);
    all_differ.beat(&[2, 3]);
    all_differ.split(&[0, 1, 2]);
    all_differ.beat(&[2, 3]);
    assert_eq!(all_differ.taken_out(), [0; 0]);
    assert_eq!(all_differ.disagreement_at(3), disagreement(&[2, 3, 1], false, Some(10)));
}

#[test]
fn voter_that_returns_decides_even_if_it_has_restarted_at_a_later_index() {
    let cluster = Cluster::new(3, &[&[1, 2, 3]]);
    cluster.split(&[1, 0, 0]);
    cluster.beat(&[2]);
    assert_eq!(cluster.taken_out(), [0; 0]);
    cluster.apply(1, 21..=25, 1);
    cluster.apply(2, 21..=25, 0);
    cluster.apply(3, [25], 0);
    cluster.beat(&[2, 3]);
    assert_eq!(cluster.taken_out(), [1]);
}

#[test]
fn member_that_refuses_the_leader_differs_until_it_has_the_same_digest() {
    let cluster = Cluster::new(3, &[&[1, 2, 3]]);
    cluster.beat(&[2, 3]);
    cluster.0[&1].record_contradiction(3);
    cluster.beat(&[2]);
    assert_eq!(cluster.disagreement_at(2), disagreement(&[3], true, None));
    cluster.beat(&[2, 3]);
    assert_eq!(cluster.disagreement_at(2), None);
}

#[test]
fn learners_are_checked_but_do_not_count() {
    let cluster = Cluster::new(3, &[&[1]]);
    cluster.split(&[0, 1, 1]);
    cluster.beat(&[2, 3]);
    assert_eq!(cluster.taken_out(), [2, 3]);
    assert!(!cluster.0[&1].is_equal_since(2, 1));
}

/// Regression: the learner was asked about the index of a round that could not end, and was never promoted.
#[test]
fn learner_is_compared_while_the_voters_cannot_decide() {
    let cluster = Cluster::new(4, &[&[1, 2, 3]]);
    cluster.split(&[0, 1, 0, 0]);
    cluster.beat(&[2]);
    cluster.apply(1, 21..=25, 0);
    cluster.apply(4, 21..=25, 0);
    cluster.beat(&[2, 4]);
    assert!(cluster.0[&1].is_equal_since(4, 25));
    assert_eq!(cluster.0[&1].dissenters(), [2]);

    cluster.beat(&[2, 3, 4]);
    assert_eq!(cluster.0[&1].dissenters(), [0; 0]);
}

#[test]
fn joint_configuration_needs_both_majorities() {
    let cluster = Cluster::new(4, &[&[1, 2, 3], &[1, 2, 4]]);
    cluster.split(&[0, 1, 0, 1]);
    cluster.beat(&[2, 3, 4]);
    assert_eq!(cluster.taken_out(), [0; 0]);
}

#[test]
fn member_that_lags_is_checked_at_its_own_index() {
    for (history, taken_out) in [(0, &[][..]), (1, &[3])] {
        let cluster = Cluster::new(3, &[&[1, 2, 3]]);
        cluster.split(&[0, 0]);
        cluster.apply(3, 11..=12, history);
        cluster.beat(&[2, 3]);
        assert_eq!(cluster.taken_out(), taken_out);
        assert_eq!(cluster.0[&1].is_equal_since(3, 12), history == 0);
        assert!(!cluster.0[&1].is_equal_since(3, 13));
    }
}

#[test]
fn flag_reduces_the_reaction_to_a_report_that_ends_with_the_difference() {
    let cluster = Cluster::with_flag(3, &[&[1, 2, 3]], true);
    cluster.split(&[0, 0, 1]);
    cluster.beat(&[2, 3]);
    assert_eq!(cluster.taken_out(), [0; 0]);
    assert!(cluster.0[&3].divergence.borrow().is_some());
    assert_eq!(cluster.disagreement_at(3), disagreement(&[3], true, None));

    cluster.apply(1, 21..=30, 0);
    cluster.apply(2, 21..=30, 0);
    // A snapshot.
    cluster.apply(3, [30], 0);
    cluster.beat(&[2, 3]);
    assert_eq!(*cluster.0[&3].divergence.borrow(), None);
    assert_eq!(cluster.disagreement_at(2), None);
}
