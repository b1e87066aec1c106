//! What the members of a restore do about the remains of an earlier cluster, or of an earlier restore.
//!
//! A restored cluster usually has the same member ids as its predecessor. So a machine that the operator has forgotten
//! reports that the restored members have run before, or were removed. That is true only of its own incarnation.
//!
//! **Invariant:** such a member is ignored only by a majority with imported data, or by a member that a running cluster
//! has confirmed as new. No cluster is formed from imported data while one of the listed members has a leader.

use futures_util::future::join_all;
use quorate_proto::quorate::peer::Standing;
use tonic::{Code, Status};

use super::join::request_members;
use crate::peers::bootstrap_plan::{BaseSnapshot, BootstrapPlan};
use crate::peers::{Peers, RemovedMembers, incarnation_in};

/// Another member's response: what it knows about this member, and how a new member should start.
pub(super) type Answer = (Standing, BootstrapPlan);

/// What [`ignore_other_clusters`] has found, from the least to the most restrictive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum OtherCluster {
    #[default]
    Absent,
    /// A member has the data of another cluster, and counts as silent.
    Ignored,
    /// A member serves another cluster, so forming this one would make two.
    Serving,
}

/// Replaces those `answers` of `others` that come from another cluster by errors, which tell the operator what to do.
/// `may_form` is whether this member would form a cluster from imported data, together with a majority.
pub(super) async fn ignore_other_clusters(
    peers: &Peers,
    others: &[u64],
    answers: &mut [Result<Answer, Status>],
    may_form: bool,
) -> OtherCluster {
    let replies = || answers.iter().flatten();
    let own_ids: Vec<u64> = replies().filter_map(|(_, plan)| Some(plan.base?.id)).collect();
    let is_confirmed =
        replies().any(|(standing, plan)| *standing == Standing::New && plan.base.is_some());
    let mut found = OtherCluster::Absent;
    // A member without data must believe every report that it has run, until it knows which incarnation it joins.
    if !is_confirmed && !may_form {
        return found;
    }
    for (other, answer) in others.iter().zip(answers) {
        let incarnation = match &*answer {
            // A member without an incarnation id could not be kept out later, so its report stands.
            Ok((Standing::Known | Standing::Unsure, plan)) if plan.incarnation != 0 => {
                plan.incarnation
            }
            Err(status) if status.code() == Code::FailedPrecondition => {
                incarnation_in(status.metadata())
            }
            _ => continue,
        };
        if own_ids.contains(&incarnation) {
            continue;
        }
        let is_serving = !is_confirmed && has_any_leader(peers, *other).await;
        let text = match &*answer {
            // The member has other ids, so it makes no claim about this one.
            Err(status) if !RemovedMembers::is_refusal(status) => {
                if !is_serving {
                    continue;
                }
                found = OtherCluster::Serving;
                format!("it serves another cluster: stop it and move its data directory aside ({})", status.message())
            }
            // The cluster of this member's id is still running.
            _ if is_serving => continue,
            _ => "it has data, but no leader. If it still has the data of another incarnation, from before the \
                  restore, stop it and move its data directory aside. Otherwise, start the other members"
                .to_owned(),
        };
        peers.version().forget(*other);
        found = found.max(OtherCluster::Ignored);
        *answer = Err(Status::failed_precondition(text));
    }
    found
}

/// Whether the process at the URLs of `member` has a leader, in whichever cluster.
async fn has_any_leader(peers: &Peers, member: u64) -> bool {
    for url in peers.urls(member).unwrap_or_default() {
        if request_members(peers.connector(), &url).await.is_ok() {
            return true;
        }
    }
    false
}

/// Whether `own` would become the state of the cluster, although the `answers` show that it is left over from an
/// earlier restore. `is_chosen` is whether it is a moment that `quoratectl backup restore` has chosen.
pub(super) fn is_left_over(own: BaseSnapshot, is_chosen: bool, answers: &[Option<Answer>]) -> bool {
    let Some(restore) = own.restore else { return false };
    let bases = || answers.iter().flatten().filter_map(|(_, plan)| plan.base);
    if own == own.withdrawn() || bases().any(|base| base > own) {
        return false;
    }
    bases().filter(|base| *base != base.withdrawn()).any(|base| {
        // Of two restores of one moment, the later one skips more revisions.
        if base.position() == own.position() {
            return base.restore.is_some_and(|it| it.bump_revision > restore.bump_revision);
        }
        // A majority has chosen an earlier moment.
        let holders = bases().filter(|it| it.position() == base.position()).count();
        is_chosen && holders > answers.len().div_ceil(2)
    })
}

/// Whether the other members have started with imported data under another id than `incarnation`, and expect this member
/// as a new one. `peers` must not have an incarnation id, or the calls are refused.
///
/// That happens if this member was the first to finish its import, and then all members were interrupted.
pub async fn is_superseded(peers: &Peers, incarnation: u64) -> bool {
    debug_assert_eq!(peers.version().cluster_version().incarnation, 0);
    let ask = |other| peers.standing(other, None, peers.timeouts().join());
    let answers = join_all(peers.others().into_iter().map(ask)).await;
    answers.iter().flatten().any(|(standing, plan)| {
        *standing == Standing::New && plan.base.is_some_and(|base| base.id != incarnation)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::bootstrap_plan::Restore;

    fn base(index: u64, id: u64, bump_revision: u64) -> BaseSnapshot {
        let restore = Some(Restore { digest: index + bump_revision, bump_revision });
        BaseSnapshot { term: 2, index, id, restore }
    }

    fn answers(bases: [BaseSnapshot; 2]) -> [Option<Answer>; 2] {
        bases.map(|base| {
            Some((Standing::Blank, BootstrapPlan { base: Some(base), ..Default::default() }))
        })
    }

    #[test]
    fn restore_that_skips_the_most_revisions_wins() {
        let others = answers([base(10, 1, 500), base(10, 2, 100)]);
        assert!(is_left_over(base(10, 9, 100), false, &others));
        assert!(!is_left_over(base(10, 9, 500), false, &others));
    }

    #[test]
    fn moment_of_a_majority_wins_but_not_its_older_file() {
        let own = base(20, 9, 0);
        let majority = [base(10, 1, 500), base(10, 2, 600)];
        assert!(is_left_over(own, true, &answers(majority)));
        assert!(!is_left_over(own, false, &answers(majority)));
        assert!(!is_left_over(own, true, &answers([majority[0], base(11, 2, 0)])));
        assert!(!is_left_over(own, true, &answers(majority.map(BaseSnapshot::withdrawn))));
    }
}
