//! The whole cluster as one member sees it: the list of members, each with its own report.

use std::error::Error;

use futures_util::future::join_all;
use quorate_base::config::DEMO_VARIABLE;
use quorate_base::metrics;
use quorate_member::Client;
use quorate_proto::etcdserverpb::{self, AlarmMember, AlarmType};
use quorate_state::Caller;
use serde::Serialize;
use serde_json::Value;
use tokio::time::error::Elapsed;

use super::{report, timeline};
use crate::api::http::{Pages, gauges};

/// The cluster as shown in the console. Ids are in hexadecimal, as in etcdctl and the log.
#[derive(Serialize)]
pub(super) struct Overview {
    cluster_id: String,
    /// The member that responds.
    member_id: String,
    /// The authenticated user; `None` if authentication is disabled.
    user: Option<String>,
    /// Whether the members belong to `quorate demo`.
    is_demo: bool,
    /// Whether the cluster is a copy of another one, and has not opened.
    is_copy: bool,
    alarms: Vec<Alarm>,
    disagreement: Option<Disagreement>,
    members: Vec<MemberOverview>,
}

#[derive(Serialize)]
struct Alarm {
    member_id: String,
    alarm: &'static str,
}

/// See [`metrics::Disagreement`].
#[derive(Serialize)]
struct Disagreement {
    member_ids: Vec<String>,
    has_majority: bool,
    last_equal_index: Option<u64>,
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

/// What the login form shows. It can be read without a login, so it normally omits the other members. It lists them
/// only while there is no leader, because logins fail then.
#[derive(Serialize)]
pub(super) struct Status {
    cluster_id: String,
    /// The name of the member that responds.
    name: String,
    /// The voting members while there is no leader; `None` while there is one.
    voters: Option<Vec<Voter>>,
}

#[derive(Serialize)]
struct Voter {
    name: String,
    responds: bool,
}

/// The status for the login form.
pub(super) async fn status(pages: &Pages) -> Status {
    let own = &pages.member;
    let voters = if own.node().has_leader() {
        None
    } else {
        let mut voters = own.cluster.members();
        voters.retain(|member| !member.is_learner);
        voters.sort_by(|one, other| one.name.cmp(&other.name));
        Some(join_all(voters.into_iter().map(|member| voter(pages, member))).await)
    };
    let cluster_id = own.identity().cluster_id.to_string();
    Status { cluster_id, name: own.options().name.clone(), voters }
}

async fn voter(pages: &Pages, member: etcdserverpb::Member) -> Voter {
    let own = &pages.member;
    // Probe the member by requesting its timeline. Its report would take a second while there is no leader.
    let responds = member.id == own.identity().member_id.0
        || own
            .node()
            .peers()
            .page(member.id, timeline::PATH, own.node().peers().timeouts().call())
            .await
            .is_ok();
    Voter { name: member.name, responds }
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
    Overview {
        cluster_id: identity.cluster_id.to_string(),
        member_id: identity.member_id.to_string(),
        user,
        is_demo: std::env::var_os(DEMO_VARIABLE).is_some(),
        is_copy: pages.member.reads.is_copy(),
        alarms: pages.member.reads.alarms().iter().map(Alarm::from).collect(),
        disagreement: gauges::disagreement(&pages.member, &pages.metrics).map(Disagreement::from),
        members: join_all(members.into_iter().map(|member| member_overview(pages, member))).await,
    }
}

impl From<&AlarmMember> for Alarm {
    fn from(alarm: &AlarmMember) -> Alarm {
        let name = AlarmType::try_from(alarm.alarm).map_or("UNKNOWN", |alarm| alarm.as_str_name());
        Alarm { member_id: format!("{:x}", alarm.member_id), alarm: name }
    }
}

impl From<metrics::Disagreement> for Disagreement {
    fn from(found: metrics::Disagreement) -> Disagreement {
        Disagreement {
            member_ids: found.ids.iter().map(|id| format!("{id:x}")).collect(),
            has_majority: found.has_majority,
            last_equal_index: found.last_equal_index,
        }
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
            report::PATH,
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
