//! The tail of an etcd log: the membership changes and requests that etcd's database does not contain yet. The requests
//! are converted to Quorate's commands.
//!
//! etcd updates the applied index in its database only when keys change. The first entries of the tail may therefore be
//! in the database already. Applying them again gives the same result.

use std::collections::BTreeMap;

use prost::bytes::Bytes;
use prost::{Message, Oneof};
use quorate_etcd_files::log::Entry;
use quorate_member::hash_password;
use quorate_proto::etcdserverpb::alarm_request::AlarmAction;
use quorate_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AuthDisableRequest, AuthEnableRequest, AuthRoleAddRequest,
    AuthRoleDeleteRequest, AuthRoleGrantPermissionRequest, AuthRoleRevokePermissionRequest,
    AuthUserAddRequest, AuthUserChangePasswordRequest, AuthUserDeleteRequest,
    AuthUserGrantRoleRequest, AuthUserRevokeRoleRequest, CompactionRequest, DeleteRangeRequest,
    LeaseGrantRequest, LeaseRevokeRequest, PutRequest, TxnRequest,
};
use quorate_proto::quorate::command::auth_change::Change;
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{AuthChange, Command};
use serde::Deserialize;

/// Why an etcd's log cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum LogTailError {
    /// An entry is malformed.
    #[error("entry {0} of its log is malformed")]
    Malformed(u64),
    /// A password in plain text cannot be hashed.
    #[error("entry {0} of its log has a password that cannot be used: {1}")]
    Password(u64, String),
}

/// bcrypt cost for passwords that etcd 3.4 has logged in plain text: etcd's default.
const BCRYPT_COST: u32 = 10;

/// Entry types (`raftpb.EntryType`).
const REQUEST: u64 = 0;
const MEMBER_CHANGE: u64 = 1;

/// Methods of API v2.
const V2_METHODS: [&str; 6] = ["GET", "QGET", "PUT", "POST", "DELETE", "SYNC"];

/// The methods of API v2 that only read. etcd logs a read if it has to be linearizable.
const V2_READS: [&str; 2] = ["GET", "QGET"];

/// Prefix of the keys of clients in API v2. Other keys are used by etcd itself.
const V2_CLIENT_PREFIX: &str = "/1";

/// `etcdserverpb.InternalRaftRequest`. Only requests that change imported data are decoded.
#[derive(Clone, PartialEq, Message)]
struct Request {
    #[prost(message, optional, tag = "2")]
    v2: Option<RequestV2>,
    #[prost(
        oneof = "Operation",
        tags = "4, 5, 6, 7, 8, 9, 10, 1000, 1011, 1100, 1101, 1103, 1104, 1105, 1200, 1201, 1203, 1204"
    )]
    operation: Option<Operation>,
    #[prost(message, optional, tag = "100")]
    header: Option<Header>,
}

/// Request types that are not listed here are internal to etcd, or read-only.
#[derive(Clone, PartialEq, Oneof)]
enum Operation {
    #[prost(message, tag = "4")]
    Put(PutRequest),
    #[prost(message, tag = "5")]
    DeleteRange(DeleteRangeRequest),
    #[prost(message, tag = "6")]
    Txn(TxnRequest),
    #[prost(message, tag = "7")]
    Compact(CompactionRequest),
    #[prost(message, tag = "8")]
    LeaseGrant(LeaseGrantRequest),
    #[prost(message, tag = "9")]
    LeaseRevoke(LeaseRevokeRequest),
    /// Alarms are imported because they affect the replay: etcd logs writes during an alarm, but refuses to apply them.
    #[prost(message, tag = "10")]
    Alarm(AlarmRequest),
    #[prost(message, tag = "1000")]
    Enable(AuthEnableRequest),
    #[prost(message, tag = "1011")]
    Disable(AuthDisableRequest),
    #[prost(message, tag = "1100")]
    UserAdd(AuthUserAddRequest),
    #[prost(message, tag = "1101")]
    UserDelete(AuthUserDeleteRequest),
    #[prost(message, tag = "1103")]
    UserChangePassword(AuthUserChangePasswordRequest),
    #[prost(message, tag = "1104")]
    UserGrantRole(AuthUserGrantRoleRequest),
    #[prost(message, tag = "1105")]
    UserRevokeRole(AuthUserRevokeRoleRequest),
    #[prost(message, tag = "1200")]
    RoleAdd(AuthRoleAddRequest),
    #[prost(message, tag = "1201")]
    RoleDelete(AuthRoleDeleteRequest),
    #[prost(message, tag = "1203")]
    RoleGrantPermission(AuthRoleGrantPermissionRequest),
    #[prost(message, tag = "1204")]
    RoleRevokePermission(AuthRoleRevokePermissionRequest),
}

/// `etcdserverpb.Request`, which etcd 3.4 logs directly, without wrapping it in a [`Request`].
#[derive(Clone, PartialEq, Message)]
struct RequestV2 {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
}

/// `etcdserverpb.RequestHeader`: the user who sent the request.
#[derive(Clone, PartialEq, Message)]
struct Header {
    #[prost(string, tag = "2")]
    username: String,
    #[prost(uint64, tag = "3")]
    auth_revision: u64,
}

/// `raftpb.ConfChange`.
#[derive(Clone, PartialEq, Message)]
struct ConfChange {
    #[prost(uint64, tag = "2")]
    kind: u64,
    #[prost(uint64, tag = "3")]
    node_id: u64,
    #[prost(bytes = "bytes", tag = "4")]
    context: Bytes,
}

/// A member in the JSON format of etcd's bucket `members` and of membership changes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
pub(crate) struct ListedMember {
    pub(crate) id: u64,
    #[serde(rename = "peerURLs")]
    pub(crate) peer_urls: Option<Vec<String>>,
    #[serde(default, rename = "isLearner")]
    pub(crate) is_learner: bool,
    #[serde(default)]
    pub(crate) name: String,
    /// Only in log entries: the learner is promoted to a voter.
    #[serde(default, rename = "isPromote")]
    is_promoted: bool,
}

/// A membership change.
#[derive(Debug, PartialEq, Eq)]
enum MemberChange {
    Add(ListedMember),
    Update(ListedMember),
    Remove(u64),
}

/// The decoded tail of an etcd log.
#[derive(Debug, Default)]
pub struct LogTail {
    pub(crate) commands: Vec<Command>,
    members: Vec<MemberChange>,
    v2_writes: usize,
}

impl LogTail {
    /// Decodes `entries`.
    ///
    /// # Errors
    /// When an entry is malformed.
    pub fn decode(entries: Vec<Entry>) -> Result<LogTail, LogTailError> {
        let mut tail = LogTail::default();
        for Entry { kind, index, data, .. } in entries {
            let data = Bytes::from(data);
            let malformed = || LogTailError::Malformed(index);
            match kind {
                _ if data.is_empty() => {}
                REQUEST => tail.add(index, data)?,
                MEMBER_CHANGE => tail.members.push(member_change(data).ok_or_else(malformed)?),
                _ => return Err(malformed()),
            }
        }
        Ok(tail)
    }

    /// Number of writes through API v2, which are not imported.
    pub fn v2_writes(&self) -> usize {
        self.v2_writes
    }

    fn add(&mut self, index: u64, data: Bytes) -> Result<(), LogTailError> {
        let bare = RequestV2::decode(data.clone()).ok();
        let bare = bare.filter(|request| V2_METHODS.contains(&request.method.as_str()));
        let request = match bare {
            Some(v2) => Request { v2: Some(v2), ..Request::default() },
            None => Request::decode(data).map_err(|_| LogTailError::Malformed(index))?,
        };
        let is_write = |RequestV2 { method, path }: RequestV2| {
            path.starts_with(V2_CLIENT_PREFIX) && !V2_READS.contains(&method.as_str())
        };
        self.v2_writes += usize::from(request.v2.is_some_and(is_write));
        let Some(operation) = request.operation else { return Ok(()) };
        let body = command_body(operation).map_err(|error| LogTailError::Password(index, error))?;
        let Header { username: user, auth_revision } = request.header.unwrap_or_default();
        // Alarms are activated by etcd's members, not by users.
        let is_own = matches!(body, Body::Alarm(_));
        self.commands.push(Command { user, auth_revision, is_own, ..Command::from(body) });
        Ok(())
    }

    /// Returns the alarms that were active before these entries. `stored` holds the alarms in the database, and may
    /// already lack an alarm that one of the entries deactivates.
    pub(crate) fn alarms_before(&self, stored: &[AlarmMember]) -> Vec<AlarmMember> {
        let mut active = stored.to_vec();
        let mut seen = stored.to_vec();
        for command in &self.commands {
            let Some(Body::Alarm(AlarmRequest { action, member_id, alarm })) = command.body else {
                continue;
            };
            let changed = AlarmMember { member_id, alarm };
            if action != i32::from(AlarmAction::Get) && !seen.contains(&changed) {
                seen.push(changed);
                if action == i32::from(AlarmAction::Deactivate) {
                    active.push(changed);
                }
            }
        }
        active
    }

    /// Applies the membership changes to `members`.
    pub(crate) fn apply_membership_changes(&self, members: &mut BTreeMap<u64, ListedMember>) {
        for change in &self.members {
            match change {
                MemberChange::Remove(id) => drop(members.remove(id)),
                MemberChange::Add(added) => {
                    let name = members.get(&added.id).map(|known| known.name.clone());
                    // Keep the name from the database, which may be newer: a member publishes its name only after it
                    // has started.
                    let name = name.filter(|_| added.name.is_empty());
                    let name = name.unwrap_or_else(|| added.name.clone());
                    members.insert(added.id, ListedMember { name, ..added.clone() });
                }
                MemberChange::Update(update) => {
                    let Some(known) = members.get_mut(&update.id) else { continue };
                    if update.is_promoted {
                        known.is_learner = false;
                    } else {
                        known.peer_urls.clone_from(&update.peer_urls);
                    }
                }
            }
        }
    }
}

/// Decodes a membership change. `None` if it is malformed.
fn member_change(data: Bytes) -> Option<MemberChange> {
    const ADD: u64 = 0;
    const REMOVE: u64 = 1;
    const UPDATE: u64 = 2;
    const ADD_LEARNER: u64 = 3;
    let ConfChange { kind, node_id, context } = ConfChange::decode(data).ok()?;
    if kind == REMOVE {
        return Some(MemberChange::Remove(node_id));
    }
    let member: ListedMember = serde_json::from_slice(&context).ok()?;
    match kind {
        ADD if member.is_promoted => Some(MemberChange::Update(member)),
        ADD | ADD_LEARNER => Some(MemberChange::Add(member)),
        UPDATE => Some(MemberChange::Update(member)),
        _ => None,
    }
}

/// Converts a request to the equivalent command.
fn command_body(operation: Operation) -> Result<Body, String> {
    let change = match operation {
        Operation::Put(request) => return Ok(Body::Put(request)),
        Operation::DeleteRange(request) => return Ok(Body::DeleteRange(request)),
        Operation::Txn(request) => return Ok(Body::Txn(request)),
        Operation::Compact(request) => return Ok(Body::Compact(request)),
        Operation::LeaseGrant(request) => return Ok(Body::LeaseGrant(request)),
        Operation::LeaseRevoke(request) => return Ok(Body::LeaseRevoke(request)),
        Operation::Alarm(request) => return Ok(Body::Alarm(request)),
        Operation::Enable(request) => Change::Enable(request),
        Operation::Disable(request) => Change::Disable(request),
        Operation::UserAdd(mut request) => {
            hash(&mut request.password, &mut request.hashed_password)?;
            Change::UserAdd(request)
        }
        Operation::UserDelete(request) => Change::UserDelete(request),
        Operation::UserChangePassword(mut request) => {
            hash(&mut request.password, &mut request.hashed_password)?;
            Change::UserChangePassword(request)
        }
        Operation::UserGrantRole(request) => Change::UserGrantRole(request),
        Operation::UserRevokeRole(request) => Change::UserRevokeRole(request),
        Operation::RoleAdd(request) => Change::RoleAdd(request),
        Operation::RoleDelete(request) => Change::RoleDelete(request),
        Operation::RoleGrantPermission(request) => Change::RoleGrantPermission(request),
        Operation::RoleRevokePermission(request) => Change::RoleRevokePermission(request),
    };
    Ok(Body::Auth(AuthChange { change: Some(change) }))
}

/// Hashes a plain-text password. etcd 3.4 logs passwords in plain text, and hashes them when it applies the entry.
fn hash(password: &mut String, hashed: &mut String) -> Result<(), String> {
    let password = std::mem::take(password);
    if hashed.is_empty() && !password.is_empty() {
        *hashed = hash_password(&password, BCRYPT_COST)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(operation: Operation) -> Vec<u8> {
        Request { operation: Some(operation), ..Request::default() }.encode_to_vec()
    }

    fn member_change(kind: u64, node_id: u64, context: &str) -> Vec<u8> {
        ConfChange { kind, node_id, context: context.to_owned().into() }.encode_to_vec()
    }

    fn decode(entries: impl IntoIterator<Item = (u64, Vec<u8>)>) -> Result<LogTail, LogTailError> {
        let entry = |(at, (kind, data))| Entry { kind, term: 1, index: at, data };
        LogTail::decode((1..).zip(entries).map(entry).collect())
    }

    /// `etcdserverpb.Request`. etcd writes all fields, including empty ones.
    fn v2(method: &str, path: &str, value: &str) -> Vec<u8> {
        let mut bytes = vec![8, 1];
        for (tag, text) in [(18, method), (26, path), (34, value)] {
            bytes.extend([tag, text.len() as u8]);
            bytes.extend(text.as_bytes());
        }
        bytes.extend([40, 0, 50, 0, 56, 0, 72, 0, 80, 0, 88, 0, 96, 0, 104, 0, 112, 0, 120, 0]);
        bytes
    }

    #[test]
    fn counts_requests_of_api_v2() {
        let put = PutRequest { key: "k".into(), value: "v".into(), ..PutRequest::default() };
        let tail = decode([
            (0, v2("PUT", "/0/members/8e9e05c52164694d/attributes", r#"{"name":"a"}"#)),
            (0, v2("PUT", "/1/service/leader", "node1")),
            (0, v2("DELETE", "/1/service/leader", "")),
            (0, v2("QGET", "/1/service/leader", "")),
            (0, v2("SYNC", "", "")),
            (0, request(Operation::Put(put.clone()))),
            (0, Vec::new()),
        ]);
        let tail = tail.unwrap();
        assert_eq!(tail.commands, [Command::from(Body::Put(put))]);
        assert_eq!(tail.v2_writes(), 2);
    }

    #[test]
    fn applies_membership_changes() {
        let member = |id: u64, port: u16, name: &str, is_learner| ListedMember {
            id,
            peer_urls: Some(vec![format!("http://a:{port}")]),
            is_learner,
            name: name.to_owned(),
            is_promoted: false,
        };
        let tail = decode([
            (1, member_change(0, 1, r#"{"id":1,"peerURLs":["http://a:1"],"name":""}"#)),
            (1, member_change(3, 2, r#"{"id":2,"peerURLs":["http://a:2"],"isLearner":true}"#)),
            (1, member_change(3, 3, r#"{"id":3,"peerURLs":["http://a:3"],"isLearner":true}"#)),
            (1, member_change(0, 2, r#"{"id":2,"peerURLs":null,"isPromote":true}"#)),
            (1, member_change(2, 1, r#"{"id":1,"peerURLs":["http://a:9"]}"#)),
            (1, member_change(1, 4, "")),
        ]);
        let mut members = BTreeMap::from([
            (1, member(1, 1, "one", false)),
            (4, member(4, 4, "gone", false)),
            (5, member(5, 5, "stays", false)),
        ]);
        tail.unwrap().apply_membership_changes(&mut members);
        let expected = [
            member(1, 9, "one", false),
            member(2, 2, "", false),
            member(3, 3, "", true),
            member(5, 5, "stays", false),
        ];
        assert!(members.into_values().eq(expected));
    }

    #[test]
    fn alarms_are_active_until_an_entry_deactivates_them() {
        use AlarmAction::{Activate, Deactivate, Get};
        let alarm = |member_id| AlarmMember { member_id, alarm: 1 };
        let change = |member_id, action: AlarmAction| {
            let action = action.into();
            (0, request(Operation::Alarm(AlarmRequest { action, member_id, alarm: 1 })))
        };
        let tail = decode([
            change(1, Get),
            change(1, Deactivate),
            change(2, Activate),
            change(2, Deactivate),
            change(3, Deactivate),
        ]);
        assert_eq!(tail.unwrap().alarms_before(&[alarm(3)]), [alarm(3), alarm(1)]);
    }

    #[test]
    fn converts_users_and_hashes_passwords() {
        let add = |password: &str, hashed: &str| {
            let add = AuthUserAddRequest {
                name: "bob".to_owned(),
                password: password.to_owned(),
                hashed_password: hashed.to_owned(),
                ..AuthUserAddRequest::default()
            };
            (0, request(Operation::UserAdd(add)))
        };
        // An Authenticate request, which etcd logs too.
        let login = (0, vec![0xa2, 0x3f, 5, 10, 3, b'b', b'o', b'b']);
        let tail = decode([add("", "aGFzaA=="), add("secret", ""), add("", ""), login]).unwrap();
        let hash = |command: Command| match command.body {
            Some(Body::Auth(AuthChange { change: Some(Change::UserAdd(add)) })) => {
                assert_eq!(add.password, "");
                add.hashed_password
            }
            other => panic!("not a new user: {other:?}"),
        };
        let hashes: Vec<String> = tail.commands.into_iter().map(hash).collect();
        assert_eq!((hashes.len(), &*hashes[0], &*hashes[2]), (3, "aGFzaA==", ""));
        assert!(!hashes[1].is_empty() && hashes[1] != "secret");
    }

    #[test]
    fn refuses_malformed_entries() {
        assert!(matches!(decode([(0, vec![0x22, 9])]), Err(LogTailError::Malformed(1))));
        assert!(matches!(decode([(2, vec![8, 1])]), Err(LogTailError::Malformed(1))));
        assert!(matches!(decode([(1, member_change(0, 1, "{"))]), Err(LogTailError::Malformed(1))));
    }
}
