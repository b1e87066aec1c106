//! What the members of a restore do about a running cluster, the remains of an earlier one, and other restores.
//!
//! A restored cluster usually has the same member ids as its predecessor. So a machine that the operator has forgotten
//! reports that the restored members have run before, or were removed. That is true only of its own incarnation.
//!
//! The list of members may be outdated. So the voters that call this member count, too; see [`Waiting::record_call`].
//!
//! **Invariants:**
//! - A member with the data of another cluster is ignored only by a majority with imported data, or by a member that a
//!   running cluster has confirmed as new.
//! - No cluster is formed from imported data once a listed or calling member has shown a leader. The restore is then
//!   refused for good, so that it cannot win during a later outage.
//! - No cluster is formed while its members have different data, if the operator has chosen the moment of any of them.

use futures_util::future::join_all;
use quorate_proto::quorate::peer::Standing;
use tonic::{Code, Status};

use super::join::{NoMembership, request_members, request_members_at_any};
use super::waiting::Waiting;
use crate::peers::bootstrap_plan::{BaseSnapshot, BootstrapPlan};
use crate::peers::{Peers, RemovedMembers, incarnation_in};

/// What to do about a member with data.
const OLD_DATA: &str = "it has data, but no leader. If it still has the data of another incarnation, from before the \
    restore, stop it and move its data directory aside. Otherwise, start the other members";

/// Another member's response: what it knows about this member, and how a new member should start.
pub(super) type Answer = (Standing, BootstrapPlan);

/// What [`ignore_other_clusters`] has found.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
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
        let urls = peers.urls(*other).unwrap_or_default();
        let problem = match is_confirmed {
            true => Some(NoMembership::NoLeader),
            false => request_members_at_any(peers.connector(), &urls).await.err(),
        };
        // A member with other ids makes no claim about this one, so its refusal stays as it is.
        let has_other_ids =
            answer.as_ref().is_err_and(|status| !RemovedMembers::is_refusal(status));
        let text = match problem {
            None if has_other_ids => {
                tracing::warn!(urls = urls.join(","), "a listed member serves another cluster");
                return OtherCluster::Serving;
            }
            // The cluster of this member's id is still running.
            None => continue,
            Some(NoMembership::NoLeader) if has_other_ids => {
                found = OtherCluster::Ignored;
                continue;
            }
            Some(_) if has_other_ids => continue,
            Some(NoMembership::NoLeader) => OLD_DATA.to_owned(),
            Some(problem) => {
                format!("it has data, but has not reported whether it has a leader: {problem}")
            }
        };
        peers.version().forget(*other);
        found = OtherCluster::Ignored;
        *answer = Err(Status::failed_precondition(text));
    }
    found
}

/// Asks the callers that the list lacks, and returns the URLs of those with data. Returns `None` if their cluster has a
/// leader, and this member `has_base` or has run in that cluster.
pub(super) async fn callers_with_data(
    peers: &Peers,
    waiting: &Waiting,
    has_base: bool,
) -> Option<Vec<String>> {
    let connector = peers.connector();
    let listed = peers.all_urls();
    let own = peers.urls(peers.member_id()).unwrap_or_default();
    let mut urls = waiting.introduced_urls();
    urls.retain(|url| !listed.contains(url));
    let answers = join_all(urls.iter().map(|url| request_members(connector, url))).await;
    let mut with_data = Vec::new();
    for (url, answer) in urls.into_iter().zip(answers) {
        match answer {
            Ok((_, members)) => {
                let former = members.member_at(connector, &own).await;
                if has_base || former.is_some_and(|id| members.has_started(id)) {
                    tracing::warn!(
                        url,
                        "a running cluster that the settings do not list calls this member"
                    );
                    return None;
                }
            }
            Err(NoMembership::NoLeader) => {}
            Err(NoMembership::Empty | NoMembership::Silent(_)) => continue,
        }
        with_data.push(url);
    }
    Some(with_data)
}

/// Tells the operator what to do about the caller at `url`, which has data.
pub(super) fn describe_caller(url: &str) -> String {
    format!("{url}, which calls this member: {OLD_DATA}")
}

/// Two of the members' `bases` of which only the operator can tell the right one.
pub(super) fn find_conflict(bases: &[(u64, BaseSnapshot)]) -> Option<[(u64, BaseSnapshot); 2]> {
    bases.iter().find_map(|one| {
        let other = bases.iter().find(|(_, other)| one.1.conflicts_with(other))?;
        Some([*one, *other])
    })
}

/// Names both sides of a `conflict`, and the way out.
pub(super) fn describe_conflict(peers: &Peers, conflict: [(u64, BaseSnapshot); 2]) -> String {
    let [one, other] = conflict.map(|(member, base)| {
        format!("{} has {base}", peers.urls(member).unwrap_or_default().join(","))
    });
    format!(
        "the members wait, because they have restored different moments: {one}, and {other}. Stop the member with the \
         wrong one, run `quoratectl member reset --discard-restore` there, and start it. If it stays down, restart the \
         others"
    )
}

/// Whether `own` would become the state of the cluster, although the `answers` show a later restore of the same data,
/// which skips more revisions.
pub(super) fn is_left_over(own: BaseSnapshot, answers: &[Option<Answer>]) -> bool {
    let Some(restore) = own.restore else { return false };
    let bases = || answers.iter().flatten().filter_map(|(_, plan)| plan.base);
    if own == own.withdrawn() || bases().any(|base| base > own) {
        return false;
    }
    let copies = bases().filter(|base| base.position() == own.position());
    copies.filter_map(|base| base.restore).any(|it| it.bump_revision > restore.bump_revision)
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
    use crate::peers::bootstrap_plan::{Moment, Restore};

    fn base(index: u64, id: u64, bump_revision: u64) -> BaseSnapshot {
        let restore = Some(Restore { digest: index + bump_revision, bump_revision });
        BaseSnapshot { term: 2, index, id, restore, moment: None }
    }

    fn answers(bases: [BaseSnapshot; 2]) -> [Option<Answer>; 2] {
        bases.map(|base| {
            Some((Standing::Blank, BootstrapPlan { base: Some(base), ..Default::default() }))
        })
    }

    #[test]
    fn restore_that_skips_the_most_revisions_wins() {
        let others = answers([base(10, 1, 500), base(10, 2, 100)]);
        assert!(is_left_over(base(10, 9, 100), &others));
        assert!(!is_left_over(base(10, 9, 500), &others));
    }

    fn chosen(history: u32, index: u64) -> BaseSnapshot {
        let moment = Some(Moment { history, index, last_write_ms: 0 });
        BaseSnapshot { moment, ..base(index, 1, 0) }
    }

    #[test]
    fn chosen_moment_conflicts_with_any_other_data() {
        let own = chosen(1, 10);
        for (other, expected) in [
            (chosen(1, 10), false),
            (chosen(1, 10).withdrawn(), false),
            (chosen(1, 20), true),
            (chosen(1, 20).selected(), true),
            (chosen(2, 10), true),
            (base(10, 2, 0), false),
            (base(20, 2, 0), true),
            (BaseSnapshot::adopted(2), false),
        ] {
            assert_eq!(find_conflict(&[(1, own), (2, other)]).is_some(), expected, "{other:?}");
            assert_eq!(other.conflicts_with(&own), expected, "{other:?}");
        }
        assert_eq!(find_conflict(&[(1, base(10, 1, 0)), (2, base(20, 2, 0))]), None);
    }
}
