//! The records of ZooKeeper commands: one for each request that writes, and one for the end of a session.

use quorate_member::audit::{List, Outcome, Record};
use quorate_state::{Api, Response};
use quorate_zookeeper::{self as zookeeper, Caller, Command, Reply, Write};

pub(super) fn records(
    encoded: &[u8],
    response: &Result<&Response, Outcome>,
    emit: &mut dyn FnMut(Record),
) {
    let replies = match response {
        Ok(Response::ZooKeeper(zookeeper::Outcome::Replies(replies))) => Ok(&replies[..]),
        Ok(Response::ZooKeeper(zookeeper::Outcome::Refused(refusal))) => {
            Err(Outcome::Failed(format!("Session{refusal:?}")))
        }
        Ok(_) => Ok(&[][..]),
        Err(outcome) => Err(outcome.clone()),
    };
    match Command::decode(encoded) {
        Some(Command::Write { caller, writes }) => {
            // Requests without a reply were not executed, and are recorded when they are proposed again.
            let executed = replies.as_ref().map_or(writes.len(), |replies| replies.len());
            for (at, write) in writes.iter().enumerate().take(executed) {
                let reply = replies.as_ref().map(|replies| &replies[at]);
                if let Some(record) = describe(&caller, write, reply) {
                    emit(record);
                }
            }
        }
        // Closing a session counts as a write, because it deletes the session's ephemeral nodes.
        Some(Command::CloseSession { session, .. }) => {
            let mut record = Record::new(Api::ZooKeeper, "closeSession");
            record.details.id("session", session.cast_unsigned());
            record.outcome = replies.err().unwrap_or(Outcome::Ok);
            emit(record);
        }
        _ => {}
    }
}

/// ZooKeeper's name of an operation; `None` if it does not write.
fn name(write: &Write<'_>) -> Option<&'static str> {
    match write {
        Write::Create(_) => Some("create"),
        Write::Delete { .. } => Some("delete"),
        Write::SetData { .. } => Some("setData"),
        Write::SetAcl { .. } => Some("setACL"),
        Write::RaiseCounters { .. } => Some("raiseCounters"),
        Write::Multi(_) => Some("multi"),
        Write::Check { .. } | Write::Read(_) => None,
    }
}

fn describe(
    caller: &Caller,
    write: &Write<'_>,
    reply: Result<&Reply<'_>, &Outcome>,
) -> Option<Record> {
    let mut record = Record::new(Api::ZooKeeper, name(write)?);
    // `Id::user` omits the hash of the password, which is part of a digest identity.
    let logins = caller.ids.iter().filter(|id| id.scheme != "ip");
    let logins: Vec<String> = logins.map(|id| format!("{}:{}", id.scheme, id.user())).collect();
    record.user = Some(logins.join(","));
    record.details.id("session", caller.session.cast_unsigned());
    let mut response = None;
    match reply {
        Ok(Reply { result: Err(code) | Ok(zookeeper::Response::Failed { code, .. }), .. }) => {
            record.outcome = Outcome::Failed(format!("{code:?}"));
        }
        Ok(Reply { result: Ok(succeeded), zxid }) => {
            record.details.id("zxid", zxid.cast_unsigned());
            response = Some(succeeded);
        }
        Err(outcome) => record.outcome = outcome.clone(),
    }
    add_paths(&mut record.keys, write, response);
    Some(record)
}

fn add_paths(keys: &mut List, write: &Write<'_>, response: Option<&zookeeper::Response<'_>>) {
    let path: &str = match (write, response) {
        // Take the path from the response, because only that path includes the number of a sequential node.
        (Write::Create(_), Some(zookeeper::Response::Created { path, .. })) => path,
        (Write::Create(create), _) => create.path,
        (
            Write::Delete { path, .. }
            | Write::SetData { path, .. }
            | Write::SetAcl { path, .. }
            | Write::RaiseCounters { path, .. },
            _,
        ) => path,
        (Write::Multi(writes), _) => {
            let results = match response {
                Some(zookeeper::Response::Multi(results)) => &results[..],
                _ => &[],
            };
            for (at, write) in writes.iter().enumerate() {
                add_paths(keys, write, results.get(at).and_then(|result| result.as_ref().ok()));
            }
            return;
        }
        (Write::Check { .. } | Write::Read(_), _) => return,
    };
    keys.object(|key| key.text("action", name(write).unwrap_or_default()).text("key", path));
}
