//! Finds the likely cause of a timeout: full disks, a partitioned member, or a lost majority.
//!
//! The causes are read from `/metrics`, which needs no login. A login would fail without a majority.

use futures_util::future::join_all;
use quorate_proto::etcdserverpb::cluster_client::ClusterClient;
use quorate_proto::etcdserverpb::maintenance_client::MaintenanceClient;
use quorate_proto::etcdserverpb::{MemberListRequest, StatusRequest, StatusResponse};
use tokio::time::timeout;

use crate::client::Session;
use crate::client::metrics::{CUT_OFF, MetricsPage, STALLED, TIMEOUT, is_full_disk};
use crate::error::NO_LEADER;

/// What one member reports.
struct Report {
    name: String,
    status: StatusResponse,
    /// The number of members in the cluster, including learners.
    members: Option<usize>,
}

impl Report {
    fn from_page(page: &MetricsPage) -> Report {
        Report { name: page.name(), status: page.status(), members: page.members() }
    }

    /// Requests the status from a member whose client port does not serve `/metrics`, as with
    /// `--listen-client-http-urls`. `None` if the member does not respond.
    async fn from_call(endpoint: &str, session: &Session) -> Option<Report> {
        let mut maintenance = MaintenanceClient::new(session.channel.clone());
        let status = timeout(TIMEOUT, maintenance.status(session.request(StatusRequest {}))).await;
        let name = endpoint.to_owned();
        Some(Report { name, status: status.ok()?.ok()?.into_inner(), members: None })
    }

    fn has_leader(&self) -> bool {
        !self.status.errors.iter().any(|error| error == NO_LEADER)
    }

    fn is_cut_off(&self) -> bool {
        self.status.errors.iter().any(|error| error == CUT_OFF)
    }

    fn is_stalled(&self) -> bool {
        self.status.errors.iter().any(|error| error == STALLED)
    }

    fn full_disk(&self) -> Option<&String> {
        self.status.errors.iter().find(|error| is_full_disk(error))
    }
}

/// The causes of a timeout, as far as the members know them. `sessions` pairs each session with its endpoint.
pub(super) async fn warnings(
    pages: &[MetricsPage],
    sessions: &[(&str, Session)],
    has_password: bool,
) -> Vec<String> {
    let mut reports: Vec<Report> = pages.iter().map(Report::from_page).collect();
    if reports.is_empty() {
        let calls = sessions.iter().map(|(endpoint, session)| Report::from_call(endpoint, session));
        reports.extend(join_all(calls).await.into_iter().flatten());
    }
    let mut voters = None;
    for (_, session) in sessions {
        voters = voters.or(count_voters(session).await);
    }
    let mut warnings = reasons(&reports, voters);
    if has_password && !reports.is_empty() && !reports.iter().any(Report::has_leader) {
        let text =
            "passwords can only be checked with a majority; client certificates work without one";
        warnings.push(text.to_owned());
    }
    warnings
}

async fn count_voters(session: &Session) -> Option<usize> {
    let mut cluster = ClusterClient::new(session.channel.clone());
    let request = session.request(MemberListRequest { linearizable: false });
    let list = timeout(TIMEOUT, cluster.member_list(request)).await.ok()?.ok()?.into_inner();
    Some(list.members.iter().filter(|member| !member.is_learner).count())
}

/// Why the cluster may not serve requests. `voters` is `None` if the members could not be listed.
fn reasons(reports: &[Report], voters: Option<usize>) -> Vec<String> {
    let mut reasons: Vec<String> = reports.iter().filter_map(Report::full_disk).cloned().collect();
    let cut_off = reports.iter().filter(|report| report.is_cut_off());
    reasons.extend(cut_off.map(|report| format!("{}: {CUT_OFF}; check its network", report.name)));
    let stalled = reports.iter().filter(|report| report.is_stalled() && !report.is_cut_off());
    reasons.extend(
        stalled.map(|report| format!("{}: {STALLED}; check its disk and its network", report.name)),
    );
    let Some(alone) = reports.iter().find(|report| !report.has_leader()) else { return reasons };
    if let Some(other) = reports.iter().find(|report| report.has_leader()) {
        reasons.push(format!(
            "{} has no leader, but {} has one: use the other members, and check the disk and the network of this one",
            alone.name, other.name
        ));
        return reasons;
    }
    let members = reports.iter().filter_map(|report| report.members).max();
    let Some(voters) = voters.or(members) else { return reasons };
    let majority = voters / 2 + 1;
    let running = reports.iter().filter(|report| !report.status.is_learner).count();
    // A member that cannot save its vote does not learn of a new leader.
    let may_be_outdated = reports.iter().all(|it| it.full_disk().is_some() || it.is_stalled());
    if running < majority && may_be_outdated {
        let name = &alone.name;
        reasons.push(format!(
            "{name} has no leader, perhaps because of its disk: try the other members"
        ));
    } else if running < majority {
        reasons.push(format!(
            "the cluster has no leader and accepts no writes: {majority} of its {voters} members must run. Start the \
             other members, or repair the network if they run. If their disks are lost, see \"Survive a lost \
             majority\" in docs/operations.md"
        ));
    } else if reasons.is_empty() {
        reasons.push(format!(
            "the cluster has no leader, although {running} of its {voters} members run. If this lasts longer than a \
             few seconds, check the network between them"
        ));
    }
    reasons
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A member of a three-member cluster.
    fn member(name: &str, has_leader: bool, is_full: bool) -> Report {
        Report::from_page(&MetricsPage(format!(
            "quorate_member_info{{name=\"{name}\"}} 1\netcd_server_has_leader {}\nquorate_disk_full {}\n\
             etcd_network_known_peers 3\n",
            u8::from(has_leader),
            u8::from(is_full)
        )))
    }

    /// Regression: a lost majority was reported when disks were full, or when one member was cut off from the others.
    #[test]
    fn lost_disks_are_mentioned_only_without_a_majority() {
        let lost = "2 of its 3 members must run";
        for (reports, expected) in [
            (vec![], vec![]),
            (vec![member("a", true, false)], vec![]),
            (vec![member("a", true, true)], vec!["the disk of a is full"]),
            (vec![member("a", false, false)], vec![lost]),
            (
                vec![member("a", false, true)],
                vec!["the disk of a is full", "try the other members"],
            ),
            (
                vec![member("a", false, false), member("b", false, false)],
                vec!["although 2 of its 3 members run"],
            ),
            (
                vec![member("a", false, false), member("b", true, false)],
                vec!["a has no leader, but b has one"],
            ),
            (
                vec![member("a", false, true), member("b", false, true)],
                vec!["the disk of a is full", "the disk of b is full"],
            ),
        ] {
            let reasons = reasons(&reports, None);
            assert_eq!(reasons.len(), expected.len(), "{reasons:?}");
            for (reason, expected) in reasons.iter().zip(expected) {
                assert!(reason.contains(expected), "{reason}");
            }
        }
    }
}
