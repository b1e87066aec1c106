//! Output in the five formats of etcdctl, the same to the byte.
//!
//! | format     | for                              | supports                 |
//! |------------|----------------------------------|--------------------------|
//! | `simple`   | people and shell scripts         | everything               |
//! | `json`     | programs; Go's JSON of the types | everything               |
//! | `fields`   | `grep`; one `"Name" : value` each | keys, leases, roles, endpoints, members |
//! | `table`    | people                           | endpoints and members    |
//! | `protobuf` | programs; the wire message       | answers to a single call |

mod auth;
mod fields;
mod json;
mod simple;
mod table;

use std::io::Write;

use prost::Message;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmResponse, AlarmType, DeleteRangeResponse, DowngradeResponse,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse, LeaseRevokeResponse,
    LeaseTimeToLiveResponse, Member, MemberAddResponse, MemberListResponse, MemberRemoveResponse,
    PutResponse, RangeResponse, ResponseHeader, StatusResponse, TxnResponse, WatchResponse,
};
use quorate_proto::mvccpb::Event;
use quorate_proto::mvccpb::event::EventType;

pub(crate) use auth::AuthAnswer;
pub(crate) use table::{aligned, table};

use crate::commands::cluster::endpoint::{EndpointHash, EndpointHealth, EndpointStatus};
use crate::error::Error;
use crate::go;

/// An output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// Plain values, one per line.
    Simple,
    /// One line of JSON.
    Json,
    /// One field per line.
    Fields,
    /// A table with borders.
    Table,
    /// The encoded message.
    Protobuf,
}

impl Format {
    /// Parses the value of `--write-out`.
    pub(crate) fn parse(name: &str) -> Result<Self, Error> {
        match name {
            "simple" => Ok(Self::Simple),
            "json" => Ok(Self::Json),
            "fields" => Ok(Self::Fields),
            "table" => Ok(Self::Table),
            "protobuf" => Ok(Self::Protobuf),
            _ => Err(Error::BadFeature("unsupported output format".to_owned())),
        }
    }

    /// Whether to print JSON, for commands that refuse formats other than simple and json.
    pub(crate) fn is_json(self) -> Result<bool, Error> {
        match self {
            Self::Simple => Ok(false),
            Self::Json => Ok(true),
            Self::Fields | Self::Table | Self::Protobuf => {
                let text = "only simple and json are supported as output format";
                Err(Error::BadFeature(text.to_owned()))
            }
        }
    }
}

/// The output of a command.
pub(crate) enum Answer<'a> {
    /// Of `get`.
    Get(&'a RangeResponse),
    /// Of `put`.
    Put(&'a PutResponse),
    /// Of `del`.
    Delete(&'a DeleteRangeResponse),
    /// Of `txn`.
    Txn(&'a TxnResponse),
    /// Of `watch`, for each response.
    Watch(&'a WatchResponse),
    /// Of `lease grant`.
    LeaseGrant(&'a LeaseGrantResponse),
    /// Of `lease revoke`, with the lease's ID.
    LeaseRevoke(i64, &'a LeaseRevokeResponse),
    /// Of `lease keep-alive`, for each renewal.
    LeaseKeepAlive(&'a LeaseKeepAliveResponse),
    /// Of `lease timetolive`, and whether keys were requested.
    LeaseTimeToLive(&'a LeaseTimeToLiveResponse, bool),
    /// Of `lease list`.
    Leases(&'a LeaseLeasesResponse),
    /// Of `alarm`.
    Alarm(&'a AlarmResponse),
    /// Of `move-leader`.
    MoveLeader {
        /// The previous leader.
        leader: u64,
        /// The new leader.
        target: u64,
    },
    /// Of `downgrade`, with its subcommand.
    Downgrade(&'static str, &'a DowngradeResponse),
    /// Of `auth`, `user` and `role`.
    Auth(AuthAnswer<'a>),
    /// Of `member list`.
    MemberList(&'a MemberListResponse),
    /// Of all other subcommands of `member`.
    MemberChange(&'a MemberChange),
    /// Of `endpoint status`.
    EndpointStatus(&'a [EndpointStatus]),
    /// Of `endpoint health`.
    EndpointHealth(&'a [EndpointHealth]),
    /// Of `endpoint hashkv`.
    EndpointHashKv(&'a [EndpointHash]),
}

/// A member that was added, removed, updated or promoted.
pub(crate) struct MemberChange {
    /// The change in words, such as `removed from`.
    pub(crate) what: &'static str,
    /// The ID of the member.
    pub(crate) id: u64,
    /// The header of the response.
    pub(crate) header: Option<ResponseHeader>,
    /// The name and the description of a new member.
    pub(crate) added: Option<(String, Member)>,
    /// All members after the change.
    pub(crate) members: Vec<Member>,
}

/// Writes output in one format.
pub(crate) struct Printer<'a> {
    /// `--write-out`.
    pub(crate) format: Format,
    /// `--hex`.
    pub(crate) hex: bool,
    /// `--print-value-only` of `get`.
    pub(crate) value_only: bool,
    /// Standard output.
    pub(crate) out: &'a mut dyn Write,
}

impl Printer<'_> {
    /// Writes the output of a command.
    pub(crate) fn print(&mut self, answer: &Answer<'_>) -> Result<(), Error> {
        match self.format {
            Format::Simple => simple::write(self, answer)?,
            Format::Json => {
                let text = json::render(answer, self.hex);
                writeln!(self.out, "{text}")?;
            }
            Format::Fields if !has_fields(answer) => return Err(unsupported("fields")),
            Format::Fields => fields::write(self, answer)?,
            Format::Table => {
                let text = table::render(answer).ok_or_else(|| unsupported("table"))?;
                self.out.write_all(text.as_bytes())?;
            }
            Format::Protobuf => {
                let bytes = encode(answer).ok_or_else(|| unsupported("protobuf"))?;
                self.out.write_all(&bytes)?;
            }
        }
        Ok(())
    }
}

/// Whether etcdctl supports the format `fields` for this output.
fn has_fields(answer: &Answer<'_>) -> bool {
    match answer {
        Answer::MoveLeader { .. } | Answer::MemberChange(_) | Answer::Downgrade(..) => false,
        Answer::Auth(answer) => auth::has_fields(answer),
        _ => true,
    }
}

/// The error for a format that the command does not support.
pub(crate) fn unsupported(format: &str) -> Error {
    Error::BadFeature(format!("{format} not supported as output format"))
}

fn encode(answer: &Answer<'_>) -> Option<Vec<u8>> {
    match answer {
        Answer::Get(response) => Some(response.encode_to_vec()),
        Answer::Put(response) => Some(response.encode_to_vec()),
        Answer::Delete(response) => Some(response.encode_to_vec()),
        Answer::Txn(response) => Some(response.encode_to_vec()),
        Answer::MemberList(response) => Some(response.encode_to_vec()),
        Answer::MemberChange(MemberChange { header, added, members, .. }) => {
            let header = *header;
            let members = members.clone();
            Some(match added {
                Some((_, member)) => {
                    let member = Some(member.clone());
                    MemberAddResponse { header, member, members }.encode_to_vec()
                }
                // The responses to other changes are encoded in the same way.
                None => MemberRemoveResponse { header, members }.encode_to_vec(),
            })
        }
        // As in etcdctl, fields for the client library are cleared.
        Answer::Watch(response) => {
            let response = WatchResponse {
                watch_id: 0,
                cancel_reason: String::new(),
                fragment: false,
                ..(*response).clone()
            };
            Some(response.encode_to_vec())
        }
        Answer::Alarm(response) => Some(response.encode_to_vec()),
        Answer::Downgrade(_, response) => Some(response.encode_to_vec()),
        Answer::Auth(answer) => Some(auth::encode(answer)),
        // The response is an empty message.
        Answer::MoveLeader { .. } => Some(Vec::new()),
        // etcdctl encodes only the header of these.
        Answer::LeaseGrant(response) => encode_header(response.header.as_ref()),
        Answer::LeaseKeepAlive(response) => encode_header(response.header.as_ref()),
        Answer::LeaseTimeToLive(response, _) => encode_header(response.header.as_ref()),
        Answer::Leases(response) => encode_header(response.header.as_ref()),
        Answer::LeaseRevoke(..)
        | Answer::EndpointStatus(_)
        | Answer::EndpointHealth(_)
        | Answer::EndpointHashKv(_) => None,
    }
}

fn encode_header(header: Option<&ResponseHeader>) -> Option<Vec<u8>> {
    Some(header.copied().unwrap_or_default().encode_to_vec())
}

/// The name of an event's type; a number if it is unknown.
pub(crate) fn event_type(event: &Event) -> String {
    match EventType::try_from(event.r#type) {
        Ok(EventType::Put) => "PUT".to_owned(),
        Ok(EventType::Delete) => "DELETE".to_owned(),
        Err(_) => event.r#type.to_string(),
    }
}

/// The name of an alarm's type; a number if it is unknown.
fn alarm_type(member: &AlarmMember) -> String {
    match AlarmType::try_from(member.alarm) {
        Ok(AlarmType::None) => "NONE".to_owned(),
        Ok(AlarmType::Nospace) => "NOSPACE".to_owned(),
        Ok(AlarmType::Corrupt) => "CORRUPT".to_owned(),
        Err(_) => member.alarm.to_string(),
    }
}

/// The columns of `endpoint status`, for `simple` and `table`.
fn status_row(item: &EndpointStatus) -> Vec<String> {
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
    // etcdctl divides by zero for an empty file.
    let used = i128::from(status.db_size_in_use) * 100;
    let percent = used.checked_div(i128::from(status.db_size)).unwrap_or(100);
    i64::try_from(100 - percent).unwrap_or(0)
}

/// The columns of `endpoint health`. `simple` prints sentences instead.
fn health_row(item: &EndpointHealth) -> Vec<String> {
    vec![
        item.endpoint.clone(),
        item.healthy.to_string(),
        item.took.map(go::format_duration).unwrap_or_default(),
        item.error.clone(),
    ]
}

/// The columns of `endpoint hashkv`.
fn hash_row(item: &EndpointHash) -> Vec<String> {
    vec![item.endpoint.clone(), item.hash.hash.to_string(), item.hash.hash_revision.to_string()]
}

/// The columns of `member list`.
fn member_row(member: &Member) -> Vec<String> {
    vec![
        format!("{:x}", member.id),
        if member.name.is_empty() { "unstarted" } else { "started" }.to_owned(),
        member.name.clone(),
        member.peer_ur_ls.join(","),
        member.client_ur_ls.join(","),
        member.is_learner.to_string(),
    ]
}
