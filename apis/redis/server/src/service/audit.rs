//! The audit records of Redis commands. In a pipeline or a transaction, each command that may write gets its own
//! record.

use quorate_member::audit::{Outcome, Record};
use quorate_proto::quorate::command::RedisCommand;
use quorate_redis::command::{self, Group, flag};
use quorate_redis::full_name;
use quorate_redis::reply::Reply;
use quorate_state::{Api, Response};

/// Commands that go through the log, but change nothing.
const READ_ONLY: [&str; 5] =
    ["config|get", "eval_ro", "evalsha_ro", "script|exists", "script|help"];

/// The error codes that are recorded. The rest of an error message is omitted because it may quote a value. Other codes
/// are omitted because a script can return any text as its code.
const ERROR_CODES: [&str; 9] = [
    "BUSYGROUP",
    "BUSYKEY",
    "EXECABORT",
    "NOAUTH",
    "NOGROUP",
    "NOPERM",
    "NOSCRIPT",
    "OOM",
    "WRONGTYPE",
];

pub(super) fn records(
    commands: &[RedisCommand],
    response: &Result<&Response, Outcome>,
    emit: &mut dyn FnMut(Record),
) {
    for (at, command) in commands.iter().enumerate() {
        let Some(mut record) = describe(command) else { continue };
        match response {
            Ok(Response::Redis(Some(replies))) => match replies.get(at) {
                Some(reply) => add_reply(&mut record, reply),
                // The remaining commands were deferred, and are recorded when they are proposed again.
                None => return,
            },
            Ok(_) => record.outcome = Outcome::Failed("a watched key has changed".to_owned()),
            Err(outcome) => record.outcome = outcome.clone(),
        }
        emit(record);
    }
}

/// Builds the record of a command. Returns `None` if the command cannot change keys or settings.
fn describe(RedisCommand { database, arguments }: &RedisCommand) -> Option<Record> {
    let (spec, group) = command::find(arguments.first()?)?;
    let name = full_name(spec.name, arguments);
    if !spec.is(flag::WRITE) || group == Group::Pubsub || READ_ONLY.contains(&name) {
        return None;
    }
    let mut record = Record::new(Api::Redis, name.to_ascii_uppercase().replace('|', " "));
    if spec.takes(arguments.len()) {
        for key in spec.keys_of(arguments) {
            record.keys.object(|fields| fields.text("key", key));
        }
    }
    record.details.plain("database", database);
    Some(record)
}

fn add_reply(record: &mut Record, reply: &Reply) {
    let error = match reply {
        Reply::Traced(reply, _) => return add_reply(record, reply),
        Reply::Error(error) => error.0.as_bytes(),
        Reply::RawError(error) => &error[..],
        Reply::Null | Reply::NullArray => {
            record.details.plain("null_reply", true);
            return;
        }
        _ => return,
    };
    let code = ERROR_CODES.into_iter().find(|code| error.starts_with(code.as_bytes()));
    record.outcome = Outcome::Failed(code.unwrap_or("ERR").to_owned());
}
