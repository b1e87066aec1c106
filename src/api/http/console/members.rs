//! The whole cluster as one member sees it: the list of members, each with its own report.

use futures_util::future::join_all;
use serde::Serialize;
use serde_json::Value;

use super::report;
use crate::api::http::Pages;
use crate::member::Client;
use crate::pb::etcdserverpb::{self, AlarmMember, AlarmType};
use crate::state::Caller;

/// The cluster as shown in the console. Ids are in hexadecimal, as in etcdctl and the log.
#[derive(Serialize)]
pub(super) struct Overview {
    cluster_id: String,
    /// The member that responds.
    member_id: String,
    /// The authenticated user; `None` if authentication is disabled.
    user: Option<String>,
    alarms: Vec<Alarm>,
    members: Vec<MemberOverview>,
}

#[derive(Serialize)]
struct Alarm {
    member_id: String,
    alarm: &'static str,
}

#[derive(Serialize)]
struct MemberOverview {
    id: String,
    name: String,
    peer_urls: Vec<String>,
    client_urls: Vec<String>,
    is_learner: bool,
    /// `None` if the member did not respond, or if it runs a release that does not serve reports.
    report: Option<Value>,
    /// Why the member did not respond.
    error: Option<String>,
}

/// The cluster as the console shows it to `client`.
pub(super) async fn overview(pages: &Pages, client: &Client) -> Overview {
    let identity = pages.member.identity();
    let user = match client.caller() {
        Caller::User { name, .. } => Some(name.to_string()),
        Caller::Anonymous | Caller::Member => None,
    };
    let mut members = pages.member.members();
    members.sort_by(|one, other| one.name.cmp(&other.name));
    Overview {
        cluster_id: identity.cluster_id.to_string(),
        member_id: identity.member_id.to_string(),
        user,
        alarms: pages.member.alarms().iter().map(Alarm::from).collect(),
        members: join_all(members.into_iter().map(|member| member_overview(pages, member))).await,
    }
}

impl From<&AlarmMember> for Alarm {
    fn from(alarm: &AlarmMember) -> Alarm {
        let name = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name());
        Alarm { member_id: format!("{:x}", alarm.member_id), alarm: name }
    }
}

async fn member_overview(pages: &Pages, member: etcdserverpb::Member) -> MemberOverview {
    let own = &pages.member;
    let report = if member.id == own.identity().member_id.0 {
        let report = report::of(own).await;
        Ok(serde_json::to_value(report).ok())
    } else {
        let page = own.node().peers().page(member.id, report::PATH, 2 * report::READ_TIMEOUT);
        page.await.map(|page| serde_json::from_slice(&page).ok())
    };
    let (report, error) = match report {
        Ok(report) => (report, None),
        Err(error) => (None, Some(error.to_string())),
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
