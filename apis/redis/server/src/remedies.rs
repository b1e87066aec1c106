//! The way out of each refusal for time, memory or space, and of settings that have no effect.

use bytes::Bytes;
use quorate_member::Remedy;
use quorate_redis::reply::{Error, Reply};

use super::session::Session;

const API: &str = "redis";

const MORE_MEMORY: &str = "work on less data at a time, or give the members more memory";
const MORE_ROOM: &str = "delete keys, or give the members more disk space or memory";
const MORE_KEYS: &str = "delete keys, set an evicting maxmemory-policy, or raise maxmemory and, if `INFO memory` shows \
                         a lower limit, the members' memory";

/// The refusals of the Redis API.
pub const REMEDIES: &[Remedy] = &[
    Remedy::appended("matching the pattern takes too many steps", "use a simpler pattern"),
    Remedy::appended(
        "takes too many steps",
        "do the work in smaller batches, or raise --quorate-command-time-limit on all members",
    ),
    Remedy::appended(
        "too expensive: the command would block all members",
        "if it cannot be split, raise --election-timeout and --quorate-command-time-limit",
    ),
    Remedy::appended("the command looks up too many bytes", "sort fewer elements at a time"),
    Remedy::appended(
        "ERR the script needs too much memory",
        "work on less data at a time: no setting lets a script take more than 256 MB",
    ),
    Remedy::appended("needs too much memory", MORE_MEMORY),
    Remedy::appended("command not allowed when used memory > 'maxmemory'", MORE_KEYS),
    Remedy::appended("the script needs more than 'maxmemory'", MORE_KEYS),
    Remedy::appended("the restored value does not fit into memory", MORE_MEMORY),
    Remedy::appended("the members have no room", MORE_ROOM),
    Remedy::logged("the disk of the cluster is full", "delete data, or enlarge the disks"),
    Remedy::logged(
        "the member is short of memory",
        "delete some data, or give the members more memory",
    ),
    Remedy::logged(
        "the response does not fit into the memory of this member",
        "request less at a time, or raise --quorate-client-memory-bytes",
    ),
    Remedy::logged("the reply exceeds 512 MiB", "request less at a time"),
    Remedy::appended("the previous replies are too large", "send fewer commands at a time"),
    Remedy::appended("the transaction is too large", "split it into several transactions"),
    Remedy::appended("too many watched keys", "watch fewer keys at a time"),
    Remedy::appended(
        "TRYAGAIN too many requests",
        "retry with a growing delay, and check `quoratectl user limit`",
    ),
];

/// What to use instead of the setting `name`; `None` if it has an effect.
fn replacement(name: &str) -> Option<&'static str> {
    match name {
        "maxclients"
        | "maxmemory"
        | "maxmemory-policy"
        | "maxmemory-samples"
        | "notify-keyspace-events"
        | "slowlog-log-slower-than"
        | "slowlog-max-len"
        | "timeout"
        | "tracking-table-max-keys" => None,
        "busy-reply-threshold" | "lua-time-limit" => {
            Some("use --quorate-command-time-limit on all members")
        }
        "client-output-buffer-limit" => Some("use --quorate-client-memory-bytes"),
        "appendonly" | "save" => {
            Some("every write is durable; for copies, use `quoratectl backup`")
        }
        _ => Some("Quorate has no such setting, and no flag replaces it"),
    }
}

impl Session {
    /// Logs `reply` if it is such a refusal, and adds its remedy.
    pub(super) fn add_remedy(&self, reply: &mut Reply) {
        if let Reply::Error(Error(text)) = reply
            && let Some(explained) = self.api.member.writes.refusals.explain(API, REMEDIES, text)
        {
            *text = explained.into();
        }
    }

    /// Logs the settings without an effect among the `arguments` of a CONFIG SET that has succeeded.
    pub(super) fn warn_of_ignored_settings(&self, arguments: &[Bytes]) {
        let given = || arguments.iter().skip(2).step_by(2);
        for name in quorate_redis::settings::names() {
            if given().any(|given| given.eq_ignore_ascii_case(name.as_bytes()))
                && let Some(advice) = replacement(name)
                && self.api.member.writes.refusals.count(API, name).is_some()
            {
                tracing::warn!("CONFIG SET {name} is accepted, but has no effect; {advice}");
            }
        }
    }
}
