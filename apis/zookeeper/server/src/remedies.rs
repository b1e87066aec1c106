//! The way out of each refusal for time, memory, space or a login. The protocol has only codes, so the log alone names
//! it.

use quorate_member::{Error, Member, Remedy};
use quorate_state::RequestError;
use quorate_zookeeper::{Code, Reply, Response};

const API: &str = "zookeeper";

const OVER_LIMIT: Remedy = Remedy::logged(
    "QUOTAEXCEEDED",
    "delete znodes, or raise the limit that was reached: --quorate-zookeeper-quota-bytes, a quota below \
     /zookeeper/quota, or the members' memory or disk space. Split a long multi, or raise --quorate-command-time-limit",
);
const THROTTLED: Remedy = Remedy::logged(
    "THROTTLEDOP",
    "retry with a growing delay, and check the load in `quoratectl top`",
);
const DISK_FULL: Remedy =
    Remedy::logged("the disk of the cluster is full", "delete data, or enlarge the disks");
const NO_MEMORY: Remedy = Remedy::logged(
    "the member is short of memory",
    "delete some data, or give the members more memory",
);
const LARGE_RESPONSE: Remedy = Remedy::logged(
    "the response does not fit into the memory of this member",
    "request less at a time, or raise --quorate-client-memory-bytes",
);
const NO_LOGIN: Remedy = Remedy::logged(
    "SESSIONCLOSEDREQUIRESASLAUTH",
    "log in with `addauth digest USER:PASSWORD` as a user whose role has the prefix zookeeper/, or as \
     --quorate-zookeeper-settings requires. --quorate-zookeeper-protected-mode=false admits clients without a user",
);

/// The refusals of the ZooKeeper API.
pub const REMEDIES: &[Remedy] =
    &[OVER_LIMIT, THROTTLED, DISK_FULL, NO_MEMORY, LARGE_RESPONSE, NO_LOGIN];

/// Logs the `reply` to a write that was applied, if it is such a refusal.
pub(super) fn log_reply(member: &Member, reply: &Reply<'_>) {
    let (Err(code) | Ok(Response::Failed { code, .. })) = &reply.result else { return };
    match code {
        Code::QuotaExceeded => member.writes.refusals.log(API, &OVER_LIMIT),
        Code::Throttled => member.writes.refusals.log(API, &THROTTLED),
        _ => {}
    }
}

/// Logs the `error` of an attempt, if it is such a refusal.
pub(super) fn log_error(member: &Member, error: &Error) {
    let remedy = match error {
        Error::Request(RequestError::NoSpace) => &DISK_FULL,
        Error::NoMemory | Error::Request(RequestError::NoMemory) => &NO_MEMORY,
        Error::TooManyRequests => &THROTTLED,
        Error::OutOfMemory(_) => &LARGE_RESPONSE,
        _ => return,
    };
    member.writes.refusals.log(API, remedy);
}

/// Logs that a connection was closed because its response did not fit.
pub(super) fn log_large_response(member: &Member) {
    member.writes.refusals.log(API, &LARGE_RESPONSE);
}

/// Logs that a client was refused because it needs a login.
pub(super) fn log_missing_login(member: &Member) {
    member.writes.refusals.log(API, &NO_LOGIN);
}
