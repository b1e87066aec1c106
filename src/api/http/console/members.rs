//! The whole cluster as one member sees it: the list of members, each with its own report.

use std::error::Error;

use futures_util::future::join_all;
use quorate_base::notices::{Finding, Notice, Reported, merge};
use quorate_member::Client;
use quorate_proto::etcdserverpb;
use quorate_state::Caller;
use serde::Serialize;
use serde_json::Value;
use tokio::time::error::Elapsed;

use super::report;
use crate::api::http::Pages;

/// The cluster as shown in the console. Ids are in hexadecimal, as in etcdctl and the log.
#[derive(Serialize)]
pub(super) struct Overview {
    cluster_id: String,
    /// The member that responds.
    member_id: String,
    /// The authenticated user; `None` if authentication is disabled.
    user: Option<String>,
    /// The notices of the members that respond.
    notices: Vec<Reported>,
    members: Vec<MemberOverview>,
}

#[derive(Serialize)]
struct MemberOverview {
    id: String,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    is_learner: bool,
    /// `None` if the member did not respond.
    report: Option<Value>,
    /// Why the member did not respond.
    error: Option<String>,
}

/// What the login form shows. It can be read without a login.
#[derive(Serialize)]
pub(super) struct Status {
    cluster_id: String,
    /// The name of the member that responds.
    name: String,
    /// Its notices while it has no leader, because logins fail then; `None` while it has one.
    notices: Option<Vec<Reported>>,
}

/// The status for the login form.
pub(super) fn status(pages: &Pages) -> Status {
    let own = &pages.member;
    let name = own.options().name.clone();
    let notices = (!own.node().has_leader()).then(|| {
        let findings = crate::notices::current(own, &pages.metrics);
        merge([(name.clone(), findings.iter().map(|finding| finding.to_notice(false)).collect())])
    });
    Status { cluster_id: own.identity().cluster_id.to_string(), name, notices }
}

/// The innermost cause of a failed request, such as "Connection refused". The outer errors only name their layer.
fn cause(mut error: &(dyn Error + 'static)) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    if error.is::<Elapsed>() { "No response in time".to_owned() } else { error.to_string() }
}

/// The cluster as the console shows it to `client`.
pub(super) async fn overview(pages: &Pages, client: &Client) -> Overview {
    let identity = pages.member.identity();
    let user = match client.caller() {
        Caller::User { name, .. } => Some(name.to_string()),
        Caller::Anonymous | Caller::Member => None,
    };
    let mut members = pages.member.cluster.members();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    let mut members = join_all(members.into_iter().map(|it| member_overview(pages, it))).await;
    let is_root = pages.member.access.is_root(client).await;
    let notices = members.iter_mut().map(|it| (it.name.clone(), it.take_notices(is_root)));
    Overview {
        cluster_id: identity.cluster_id.to_string(),
        member_id: identity.member_id.to_string(),
        user,
        notices: merge(notices),
        members,
    }
}

impl MemberOverview {
    /// Removes the findings from the report, and returns what the user may know of them.
    fn take_notices(&mut self, is_root: bool) -> Vec<Notice> {
        let report = self.report.as_mut().and_then(Value::as_object_mut);
        let findings = report.and_then(|report| report.remove("findings")).unwrap_or_default();
        let findings: Vec<Finding> = serde_json::from_value(findings).unwrap_or_default();
        findings.iter().map(|finding| finding.to_notice(is_root)).collect()
    }
}

async fn member_overview(pages: &Pages, member: etcdserverpb::Member) -> MemberOverview {
    let own = &pages.member;
    let report = if member.id == own.identity().member_id.0 {
        let report = report::of(own).await;
        Ok(serde_json::to_value(report).expect("numbers and texts are JSON"))
    } else {
        let page = own.node().peers().page(
            member.id,
            report::WITH_FINDINGS,
            2 * own.node().peers().timeouts().call(),
        );
        page.await.and_then(|page| Ok(serde_json::from_slice(&page)?))
    };
    let (report, error) = match report {
        Ok(report) => (Some(report), None),
        Err(error) => (None, Some(cause(&*error))),
    };
    MemberOverview {
        id: format!("{:x}", member.id),
        name: member.name,
        peer_urls: member.peer_ur_ls,
        client_urls: member.client_ur_ls,
        is_learner: member.is_learner,
        report,
        error,
    }
}
