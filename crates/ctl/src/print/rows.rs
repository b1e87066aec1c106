//! Names and columns that several formats share.

use quorate_proto::etcdserverpb::{AlarmMember, AlarmType, Member, StatusResponse};
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

use super::output::{EndpointHash, EndpointHealth, EndpointStatus};
use crate::go;
use crate::terminal::paint;

/// The name of an event's type; a number if it is unknown.
pub(crate) fn event_type(event: &Event) -> String {
    match EventType::try_from(event.r#type) {
        Ok(EventType::Put) => "PUT".to_owned(),
        Ok(EventType::Delete) => "DELETE".to_owned(),
        Err(_) => event.r#type.to_string(),
    }
}

/// The name of an alarm's type; a number if it is unknown.
pub(super) fn alarm_type(member: &AlarmMember) -> String {
    match AlarmType::try_from(member.alarm) {
        Ok(AlarmType::None) => "NONE".to_owned(),
        Ok(AlarmType::Nospace) => "NOSPACE".to_owned(),
        Ok(AlarmType::Corrupt) => "CORRUPT".to_owned(),
        Err(_) => member.alarm.to_string(),
    }
}

/// The columns of `endpoint status`, for `simple` and `table`.
pub(super) fn status_row(item: &EndpointStatus) -> Vec<String> {
    let status = &item.status;
    let member_id = status.header.as_ref().map_or(0, |header| header.member_id);
    let downgrade = status.downgrade_info.clone().unwrap_or_default();
    vec![
        item.endpoint.clone(),
        format!("{member_id:x}"),
        status.version.clone(),
        status.storage_version.clone(),
        go::format_bytes(status.db_size.unsigned_abs()),
        go::format_bytes(status.db_size_in_use.unsigned_abs()),
        format!("{}%", unused_percent(status)),
        go::format_bytes(status.db_size_quota.unsigned_abs()),
        (status.leader == member_id).to_string(),
        status.is_learner.to_string(),
        status.raft_term.to_string(),
        status.raft_index.to_string(),
        status.raft_applied_index.to_string(),
        status.errors.join(", "),
        downgrade.target_version,
        downgrade.enabled.to_string(),
    ]
}

fn unused_percent(status: &StatusResponse) -> i64 {
    // Report 0% for an empty file. etcdctl divides by zero in that case.
    let used = i128::from(status.db_size_in_use) * 100;
    let percent = used.checked_div(i128::from(status.db_size)).unwrap_or(100);
    i64::try_from(100 - percent).unwrap_or(0)
}

/// The columns of `endpoint health`. `simple` prints sentences instead.
pub(super) fn health_row(item: &EndpointHealth) -> Vec<String> {
    vec![
        item.endpoint.clone(),
        item.healthy.to_string(),
        item.took.map(go::format_duration).unwrap_or_default(),
        item.error.clone(),
    ]
}

/// The columns of `endpoint hashkv`.
pub(super) fn hash_row(item: &EndpointHash) -> Vec<String> {
    vec![item.endpoint.clone(), item.hash.hash.to_string(), item.hash.hash_revision.to_string()]
}

/// The columns of `member list`.
pub(super) fn member_row(member: &Member) -> Vec<String> {
    vec![
        format!("{:x}", member.id),
        if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
        paint::name(&member.name),
        paint::name(&member.peer_ur_ls.join(",")),
        paint::name(&member.client_ur_ls.join(",")),
        member.is_learner.to_string(),
    ]
}
