//! Defines four things for each command: its properties, the permission that it needs, its cost, and its execution. All
//! `match` expressions are exhaustive, so a new command does not compile until all four are defined for it.

use std::io;

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, LeaseRevokeRequest, PutRequest, RequestOp};
use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::retention_change::Change;
use quorate_proto::quorate::command::{Command, LeaseRenew};
use quorate_proto::quorate::operate::copy_change;
use quorate_storage::StorageError;

use crate::auth::Access;
use crate::cost::kv::KvEstimate;
use crate::error::RequestError;
use crate::kv::count::NewPair;
use crate::kv::write::{Changes, PendingWrites, WriteTxn};
use crate::kv::{bulk, check, rollback, txn};
use crate::level::{FLOOR, Level, V0_9};
use crate::response::{OpResult, Response};
use crate::{KeyRange, State};

/// The API through which a client has sent a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Api {
    /// etcd's API. Also covers the members' own commands that belong to no other API.
    Etcd,
    /// Redis's API.
    Redis,
    /// ZooKeeper's API.
    ZooKeeper,
    /// DynamoDB's API.
    DynamoDb,
}

impl Api {
    /// The API of `command`.
    pub fn of(command: &Command) -> Api {
        command.body.as_ref().map_or(Api::Etcd, Api::of_body)
    }

    /// The API of the command with this body.
    pub fn of_body(body: &Body) -> Api {
        match body {
            Body::Redis(_) => Api::Redis,
            Body::Zookeeper(_) => Api::ZooKeeper,
            Body::Dynamodb(_) => Api::DynamoDb,
            Body::Put(_)
            | Body::DeleteRange(_)
            | Body::Txn(_)
            | Body::Rollback(_)
            | Body::Import(_)
            | Body::Copy(_)
            | Body::QueueCall(_)
            | Body::Retention(_)
            | Body::Compact(_)
            | Body::SkipRevisions(_)
            | Body::LeaseGrant(_)
            | Body::LeaseRenew(_)
            | Body::LeaseRevoke(_)
            | Body::LeaseExpire(_)
            | Body::PublishMember(_)
            | Body::RaiseLevel(_)
            | Body::HoldLevel(_)
            | Body::RecordBackup(_)
            | Body::RateLimit(_)
            | Body::Logout(_)
            | Body::Alarm(_)
            | Body::Auth(_) => Api::Etcd,
        }
    }

    /// The name in metrics and messages.
    pub fn name(self) -> &'static str {
        match self {
            Api::Etcd => "etcd",
            Api::Redis => "redis",
            Api::ZooKeeper => "zookeeper",
            Api::DynamoDb => "dynamodb",
        }
    }
}

/// The properties of a command.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CommandProperties {
    /// The lowest feature level at which a member proposes the command.
    pub level: Level,
    /// Whether the command can make the store grow. Such commands are refused while the NOSPACE alarm is active.
    /// Deletions and compactions are still accepted.
    pub adds_data: bool,
    /// Whether the command changes keys, history or leases for a client. Such commands are refused while the CORRUPT
    /// alarm is active.
    pub changes_data: bool,
}

/// The properties of `command`.
pub fn properties(command: &Body) -> CommandProperties {
    let plain = CommandProperties { level: FLOOR, adds_data: false, changes_data: false };
    let changing = CommandProperties { changes_data: true, ..plain };
    match command {
        Body::Put(_) | Body::LeaseGrant(_) | Body::Rollback(_) => {
            CommandProperties { adds_data: true, ..changing }
        }
        Body::Txn(txn) => {
            let adds_data = has_put(&txn.success) || has_put(&txn.failure);
            CommandProperties { adds_data, ..changing }
        }
        Body::Import(import) => {
            CommandProperties { adds_data: import.keys.iter().any(|key| !key.delete), ..changing }
        }
        Body::Copy(it) => {
            use copy_change::Change::{CompactRevision, Events, Leases};
            let adds_data = matches!(it.change, Some(Events(_) | Leases(_)));
            // No alarm keeps a switch from being canceled.
            let changes_data = adds_data || matches!(it.change, Some(CompactRevision(_)));
            CommandProperties { adds_data, changes_data, ..plain }
        }
        // As with leases, sessions can still be renewed and closed while an alarm is active.
        Body::Zookeeper(command) => CommandProperties {
            adds_data: quorate_zookeeper::Command::adds_data(command),
            changes_data: quorate_zookeeper::Command::is_write(command),
            ..plain
        },
        Body::Dynamodb(command) => {
            let changes_data = !quorate_dynamodb::Command::is_upkeep(command);
            CommandProperties { changes_data, ..plain }
        }
        Body::Logout(_) | Body::SkipRevisions(_) | Body::RecordBackup(_) => {
            CommandProperties { level: V0_9, ..plain }
        }
        Body::Retention(it) if matches!(it.change, Some(Change::Summarize(_))) => {
            CommandProperties { level: V0_9, ..changing }
        }
        // `adds_data` stays false for Redis's keys, because they have a memory limit of their own.
        Body::Redis(_)
        | Body::DeleteRange(_)
        | Body::Compact(_)
        | Body::LeaseRevoke(_)
        | Body::QueueCall(_)
        | Body::Retention(_) => changing,
        Body::LeaseRenew(_)
        | Body::LeaseExpire(_)
        | Body::PublishMember(_)
        | Body::RateLimit(_)
        | Body::Alarm(_)
        | Body::Auth(_)
        | Body::RaiseLevel(_)
        | Body::HoldLevel(_) => plain,
    }
}

/// The number of requests in `command`, which may bundle a Redis client's pipeline.
pub fn requests_in(command: &Body) -> usize {
    match command {
        Body::Redis(redis) => redis.commands.len().max(1),
        _ => 1,
    }
}

/// The permission that the client of `command` needs. `None` if only members send the command, or if permissions are
/// checked during its execution.
pub(crate) fn required_access(command: &Body) -> Option<Access<'_>> {
    match command {
        Body::Put(request) => Some(Access::Put(request)),
        Body::DeleteRange(request) => Some(Access::Delete(request)),
        Body::Txn(request) => Some(Access::Txn(request)),
        // The permissions for the keys that a rollback writes are checked during its execution.
        Body::Rollback(it) => Some(Access::Read(KeyRange::new(&it.key, &it.range_end))),
        // So are those for the keys of an import.
        Body::Import(_) | Body::LeaseGrant(_) | Body::Logout(_) => Some(Access::Any),
        Body::Retention(_) | Body::Copy(_) | Body::RecordBackup(_) => Some(Access::Root),
        Body::LeaseRevoke(request) => Some(Access::Lease(request.id)),
        Body::Compact(_) | Body::HoldLevel(_) | Body::Alarm(_) | Body::Auth(_) | Body::RateLimit(_) => Some(Access::Root),
        Body::PublishMember(_)
        | Body::QueueCall(_)
        | Body::LeaseRenew(_)
        | Body::LeaseExpire(_)
        | Body::RaiseLevel(_)
        | Body::SkipRevisions(_)
        // Permissions are checked separately for each Redis command (see `auth/redis.rs`), and for each table of a
        // DynamoDB command.
        | Body::Redis(_)
        | Body::Dynamodb(_)
        // ZooKeeper's nodes have access control lists of their own.
        | Body::Zookeeper(_) => None,
    }
}

/// An estimate of the time to apply `command`, expressed as the number of keys that could be deleted in that time. 0
/// for commands that are always fast.
pub(crate) fn cost<'c>(kv: &mut KvEstimate<'_, 'c>, command: &'c Body) -> u64 {
    let state = kv.state;
    // These commands change keys that the estimate does not look up.
    kv.has_unknown_changes |= matches!(
        command,
        Body::Rollback(_)
            | Body::Import(_)
            | Body::Copy(_)
            | Body::LeaseRevoke(_)
            | Body::LeaseExpire(_)
            | Body::QueueCall(_)
    );
    match command {
        Body::Put(request) => kv.put(request),
        Body::DeleteRange(request) => kv.delete_range(request),
        Body::Txn(request) => kv.txn(request),
        Body::Rollback(request) => kv.rollback(request),
        Body::Import(request) => kv.import(request),
        Body::Copy(request) => state.copy_cost(request),
        Body::LeaseRevoke(request) => state.lease_cost(request.id),
        Body::LeaseExpire(lease) => state.lease_cost(lease.id),
        Body::Redis(commands) => state.redis_commands_cost(commands),
        Body::Zookeeper(encoded) => state.zookeeper_cost(encoded),
        Body::Dynamodb(encoded) => state.dynamodb_cost(encoded),
        Body::Compact(_)
        | Body::SkipRevisions(_)
        | Body::QueueCall(_)
        | Body::Retention(_)
        | Body::PublishMember(_)
        | Body::LeaseGrant(_)
        | Body::LeaseRenew(_)
        | Body::RaiseLevel(_)
        | Body::RecordBackup(_)
        | Body::RateLimit(_)
        | Body::Logout(_)
        | Body::HoldLevel(_)
        | Body::Alarm(_)
        | Body::Auth(_) => 0,
    }
}

/// Executes `command`, whose [`required_access`] has been checked. The command's changes to etcd keys are stored in
/// `changes`.
pub(crate) fn execute(
    state: &mut State,
    command: &Command,
    pending: &mut PendingWrites,
    changes: &mut Changes,
) -> Result<Result<Response, RequestError>, StorageError> {
    if !state.admits_message(command) {
        return Ok(Err(RequestError::HistoryFull));
    }
    let outcome = match &command.body {
        Some(Body::Put(request)) => {
            state.in_txn(pending, changes, |txn| apply_put(txn, request))?.map(Response::Operation)
        }
        Some(Body::DeleteRange(request)) => state
            .in_txn(pending, changes, |txn| apply_delete_range(txn, request))?
            .map(Response::Operation),
        Some(Body::Txn(request)) => state
            .in_txn(pending, changes, |txn| txn::execute(txn, request))?
            .map(|result| Response::Operation(OpResult::Txn(result))),
        Some(Body::Rollback(request)) => state
            .in_txn(pending, changes, |txn| rollback::execute(txn, command, request))?
            .map(Response::Rollback),
        Some(Body::Import(request)) => state
            .in_txn(pending, changes, |txn| bulk::execute(txn, command, request))?
            .map(Response::succeeded),
        Some(Body::QueueCall(call)) => {
            Ok(Response::succeeded(state.apply_queue_call(call, pending, changes)))
        }
        Some(Body::Copy(request)) => state.change_copy(request, pending, changes),
        Some(Body::Retention(change)) => state.change_retention(change, pending),
        Some(Body::Compact(request)) => state.apply_compact(request, pending),
        Some(Body::SkipRevisions(skip)) => state.skip_revisions(skip.revision, pending, changes),
        Some(Body::PublishMember(member)) => Ok(state.publish_member(member, pending)),
        Some(Body::LeaseGrant(request)) => {
            state.grant_lease(request, pending).map(Response::LeaseGrant)
        }
        Some(Body::LeaseRenew(LeaseRenew { ids })) => {
            Ok(Response::LeaseRenew(state.renew_leases(ids, pending)))
        }
        Some(Body::LeaseRevoke(LeaseRevokeRequest { id })) => state
            .in_txn(pending, changes, |txn| txn.revoke_lease(*id))
            .map(|()| Response::LeaseRevoke(*id)),
        Some(Body::LeaseExpire(request)) => {
            Ok(Response::LeaseExpire(
                state.in_txn(pending, changes, |txn| txn.expire_lease(request)),
            ))
        }
        Some(Body::RaiseLevel(raise)) => Ok(state.raise_level(raise, pending)),
        Some(Body::HoldLevel(hold)) => state.hold_level(hold, pending),
        Some(Body::RecordBackup(request)) => Ok(state.record_backup(request, pending)),
        Some(Body::RateLimit(limit)) => state.set_rate_limit(limit, pending),
        Some(Body::Logout(token)) => state.log_out(&command.user, *token, pending),
        Some(Body::Alarm(request)) => Ok(state.change_alarm(request, pending)),
        Some(Body::Redis(commands)) => Ok(state.apply_redis(command, commands)),
        Some(Body::Zookeeper(encoded)) => state.apply_zookeeper(encoded)?,
        Some(Body::Dynamodb(encoded)) => Ok(state.apply_dynamodb(command, encoded)?),
        Some(Body::Auth(change)) => state.change_auth(change, pending),
        // Fail on an unknown command. Skipping it would make this member diverge from the members that know the
        // command.
        None => return Err(unknown_command()),
    };
    Ok(outcome)
}

pub(crate) fn unknown_command() -> StorageError {
    let text = "the entry has a command that this release does not know; install the release of the other members";
    StorageError::new("applying an entry of the log", io::Error::other(text))
}

fn apply_put(
    txn: &mut WriteTxn<'_>,
    request: &PutRequest,
) -> Result<Result<OpResult, RequestError>, StorageError> {
    let count = |state: &mut State| state.count_writes(&[NewPair::of(state, request)], &mut []);
    let checked = check::put(request).and_then(|()| txn.check_put(request));
    if let Err(refusal) = checked.and_then(|()| txn.count(count)) {
        return Ok(Err(refusal));
    }
    Ok(Ok(OpResult::Put(txn.put(request)?)))
}

fn apply_delete_range(
    txn: &mut WriteTxn<'_>,
    request: &DeleteRangeRequest,
) -> Result<Result<OpResult, RequestError>, StorageError> {
    let range = KeyRange::new(&request.key, &request.range_end);
    let count = |state: &mut State| state.count_writes(&[], &mut [range]);
    if let Err(refusal) = check::delete_range(request).and_then(|()| txn.count(count)) {
        return Ok(Err(refusal));
    }
    Ok(Ok(OpResult::DeleteRange(txn.delete_range(request)?)))
}

fn has_put(operations: &[RequestOp]) -> bool {
    operations.iter().any(|operation| match &operation.request {
        Some(Request::RequestPut(_)) => true,
        Some(Request::RequestTxn(nested)) => has_put(&nested.success) || has_put(&nested.failure),
        Some(Request::RequestRange(_) | Request::RequestDeleteRange(_)) | None => false,
    })
}
