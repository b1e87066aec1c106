//! Selects the information that is recorded for each command, and builds the records for etcd's API.

use quorate_proto::etcdserverpb::request_op::Request;
use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};
use quorate_proto::quorate::command::Rollback;
use quorate_proto::quorate::command::command::Body;
use quorate_raft::StateLock;
use quorate_state::{Api, Applied, OpResult, Response, TxnResult, model_command};

use super::super::{Client, Error};
use super::access::{self, Roles};
use super::fields::List;
use super::record::{Outcome, Record};
use crate::hooks::{Describe, Hooks};

/// The parts of a command that are kept until its outcome is known.
pub(super) enum Write {
    /// One operation, whose keys do not depend on the outcome.
    Single(Record),
    /// A change of a user, which is logged with the user's roles.
    OfUser(Record, Roles),
    Txn(TxnRequest),
    /// A command of a data model, which its front end describes.
    Model(Describe),
}

impl Write {
    /// Extracts the information to record from `command`. Returns `None` for commands that are not recorded: renewals,
    /// and commands that members propose on their own.
    pub(super) fn of(
        command: &Body,
        client: &Client,
        state: &StateLock,
        hooks: &Hooks,
    ) -> Option<Write> {
        let etcd = |operation: &str, fill: &dyn Fn(&mut Record)| {
            let mut record = Record::new(Api::Etcd, operation);
            fill(&mut record);
            Write::Single(record)
        };
        Some(match command {
            Body::Put(put) => etcd("Put", &|record| add_put(&mut record.keys, put)),
            Body::DeleteRange(delete) => {
                etcd("DeleteRange", &|record| add_delete(&mut record.keys, delete))
            }
            Body::Txn(txn) => Write::Txn(txn.clone()),
            Body::Rollback(rollback) => etcd("Rollback", &|record| add_rollback(record, rollback)),
            Body::Import(import) => etcd("Import", &|record| {
                for it in &import.keys {
                    let action = if it.delete { "delete" } else { "put" };
                    record.keys.object(|key| key.text("action", action).text("key", &it.key));
                }
            }),
            Body::Retention(it) => Write::Single(access::of_retention(it.change.as_ref()?)?),
            Body::Copy(change) => Write::Single(access::of_switch(change)?),
            Body::Compact(compact) => etcd("Compact", &|record| {
                record.details.plain("compact_revision", compact.revision);
            }),
            Body::LeaseGrant(grant) => etcd("LeaseGrant", &|record| {
                record.details.id("lease", grant.id.cast_unsigned()).plain("ttl", grant.ttl);
            }),
            Body::LeaseRevoke(revoke) => etcd("LeaseRevoke", &|record| {
                record.details.id("lease", revoke.id.cast_unsigned());
            }),
            Body::Alarm(alarm) => etcd("Alarm", &|record| {
                record.details.text("action", alarm.action().as_str_name());
                record.details.text("alarm", alarm.alarm().as_str_name());
            }),
            Body::HoldLevel(hold) => etcd("Downgrade", &|record| {
                record.details.text("version", &hold.target);
            }),
            Body::Auth(auth) => {
                let change = auth.change.as_ref()?;
                let record = access::of_auth(change);
                match Roles::of(change, state) {
                    Some(roles) => Write::OfUser(record, roles),
                    None => Write::Single(record),
                }
            }
            Body::RecordBackup(backup) => Write::Single(access::of_backup(backup)?),
            Body::RateLimit(limit) => Write::Single(access::of_rate_limit(limit)),
            model_command!() => match client.note() {
                Some(note) => Write::Single(note.record()),
                None => Write::Model(hooks.of(Api::of_body(command))?.audit(command)?),
            },
            // Routine steps of leases, sessions and locks.
            Body::LeaseRenew(_) | Body::LeaseExpire(_) | Body::Logout(_) | Body::QueueCall(_) => {
                return None;
            }
            // Commands of the members themselves.
            Body::PublishMember(_) | Body::RaiseLevel(_) | Body::SkipRevisions(_) => return None,
        })
    }

    /// Passes a record for each operation of the command to `emit`.
    pub(super) fn records(self, reply: Result<&Applied, &Error>, emit: &mut dyn FnMut(Record)) {
        let response = match reply.map(|applied| &applied.outcome) {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(refusal)) => Err(Outcome::Failed(refusal.to_string())),
            Err(error) => Err(Outcome::from(error)),
        };
        let mut record = match self {
            Write::Single(record) | Write::OfUser(record, _) => record,
            Write::Txn(txn) => {
                let mut record = Record::new(Api::Etcd, "Txn");
                let result = match response {
                    Ok(Response::Operation(OpResult::Txn(result))) => Some(result),
                    _ => None,
                };
                add_txn(&mut record.keys, &txn, result);
                record
            }
            Write::Model(describe) => return describe(&response, emit),
        };
        let revision = reply.map_or(0, |applied| applied.revision);
        match response {
            Ok(response) => add_response(&mut record, response, revision),
            Err(outcome) => record.outcome = outcome,
        }
        emit(record);
    }
}

fn add_response(record: &mut Record, response: &Response, revision: i64) {
    if let Some(refusal) = response.refusal_name() {
        record.outcome = Outcome::Failed(refusal.to_owned());
    }
    match response {
        Response::Operation(result) => {
            record.details.plain("revision", revision);
            match result {
                OpResult::DeleteRange(it) => _ = record.details.plain("deleted", it.deleted),
                OpResult::Txn(it) => _ = record.details.plain("succeeded", it.succeeded),
                OpResult::Put(_) | OpResult::Range(_) => {}
            }
        }
        Response::Rollback(result) => {
            record.details.plain("revision", revision).plain("changed", result.changed);
        }
        Response::Repeated(first) => {
            record.details.plain("revision", first.revision).plain("repeated", true);
        }
        // Record the revision, because a revocation deletes the lease's keys.
        Response::LeaseRevoke(_) => _ = record.details.plain("revision", revision),
        _ => {}
    }
}

fn add_rollback(record: &mut Record, rollback: &Rollback) {
    record.keys.object(|key| {
        key.text("action", "rollback").text("key", &rollback.key);
        let end = &rollback.range_end;
        if end.is_empty() { key } else { key.text("range_end", end) }
    });
    record.details.plain("to_revision", rollback.revision);
}

fn add_put(keys: &mut List, put: &PutRequest) {
    keys.object(|key| {
        key.text("action", "put").text("key", &put.key);
        if put.lease == 0 { key } else { key.id("lease", put.lease.cast_unsigned()) }
    });
}

fn add_delete(keys: &mut List, delete: &DeleteRangeRequest) {
    keys.object(|key| {
        key.text("action", "delete").text("key", &delete.key);
        if delete.range_end.is_empty() { key } else { key.text("range_end", &delete.range_end) }
    });
}

/// Adds the writes of the branch that was executed. If there is no `result`, adds the writes of both branches.
fn add_txn(keys: &mut List, txn: &TxnRequest, result: Option<&TxnResult>) {
    let branches: [&[RequestOp]; 2] = match result {
        Some(result) if result.succeeded => [&txn.success, &[]],
        Some(_) => [&txn.failure, &[]],
        None => [&txn.success, &txn.failure],
    };
    for (at, operation) in branches.into_iter().flatten().enumerate() {
        match &operation.request {
            Some(Request::RequestPut(put)) => add_put(keys, put),
            Some(Request::RequestDeleteRange(delete)) => add_delete(keys, delete),
            Some(Request::RequestTxn(nested)) => {
                let result = match result.and_then(|it| it.operations.get(at)).map(|it| &it.result)
                {
                    Some(OpResult::Txn(result)) => Some(result),
                    _ => None,
                };
                add_txn(keys, nested, result);
            }
            Some(Request::RequestRange(_)) | None => {}
        }
    }
}
