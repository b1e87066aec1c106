//! How commands are scheduled. A *lane* is a priority class. A *share* is the unit of round-robin scheduling: the
//! commands of one API, user and kind.
//!
//! Lane and share are derived from the command alone, so the leader can schedule the groups that followers forward in
//! the same way as its own commands.

use quorate_redis::cost::Cost;

use crate::pb::etcdserverpb::request_op::Request;
use crate::pb::etcdserverpb::{RequestOp, TxnRequest};
use crate::pb::quorate::command::command::Body;
use crate::pb::quorate::command::{Command, RedisCommands};
use crate::state::Api;

/// Commands above this size are expensive, because replicating them delays the entries behind them. With the default
/// request size limit, no etcd request is this large.
const EXPENSIVE_BYTES: usize = 2 * 1024 * 1024;

/// Larger ZooKeeper commands are expensive, because they can have thousands of operations.
const EXPENSIVE_ZOOKEEPER_BYTES: usize = 256 * 1024;

/// Redis commands are expensive if they take longer than this in total, or if their duration cannot be estimated from
/// their arguments alone.
const EXPENSIVE_MICROS: u64 = 1000;

/// Commands above this size get a separate share, so that a user's small writes do not queue behind the same user's
/// large writes.
const LARGE_BYTES: usize = 16 * 1024;

/// Where a command waits for its log entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Lane {
    /// Renewals of leases and sessions. They get a separate entry at once.
    Renewal,
    /// Commands that are written before ordinary commands. As in etcd, lease revocations are urgent, so that an
    /// overloaded member can reduce its number of leases.
    Urgent,
    /// Commands whose apply time is proportional to their size.
    Ordinary,
    /// Commands that may take long to apply, depending on the state. Only one entry of them is in flight at a time.
    Expensive,
    /// Like `Expensive`, but the apply time cannot be estimated.
    Script,
}

/// The unit of round-robin scheduling: the commands of one API, user and kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Share {
    pub(super) lane: Lane,
    api: Api,
    /// A hash of the user's name. A collision only makes two users share their turns.
    user: u32,
    /// The kind of command. A script is identified by a hash of its text or SHA-1, and an expensive command by a hash
    /// of its name.
    kind: u32,
    pub(super) is_large: bool,
}

impl Share {
    /// The share of `command`, whose encoded size is `bytes`.
    pub(super) fn of(command: &Command, bytes: usize) -> Share {
        let (lane, name) = command.body.as_ref().map_or((Lane::Ordinary, &[][..]), lane_of);
        let is_huge = lane == Lane::Ordinary && bytes > EXPENSIVE_BYTES;
        Share {
            lane: if is_huge { Lane::Expensive } else { lane },
            api: Api::of(command),
            user: hash(command.user.as_bytes()),
            kind: hash(name),
            is_large: bytes > LARGE_BYTES,
        }
    }

    /// Whether the share's commands are written in separate entries, without ordinary commands.
    pub(super) fn is_separate(self) -> bool {
        !matches!(self.lane, Lane::Urgent | Lane::Ordinary)
    }
}

fn hash(bytes: &[u8]) -> u32 {
    if bytes.is_empty() { 0 } else { crc32c::crc32c(bytes) }
}

/// Returns the lane of a command. For an expensive command, also returns a name that identifies its kind.
fn lane_of(command: &Body) -> (Lane, &[u8]) {
    match command {
        Body::Zookeeper(encoded) if quorate_zookeeper::Command::is_renewal(encoded) => {
            (Lane::Renewal, b"")
        }
        Body::Zookeeper(encoded) if encoded.len() > EXPENSIVE_ZOOKEEPER_BYTES => {
            (Lane::Expensive, b"large")
        }
        Body::LeaseRenew(_) => (Lane::Renewal, b""),
        Body::LeaseRevoke(_) => (Lane::Urgent, b""),
        Body::DeleteRange(request) if !request.range_end.is_empty() => (Lane::Expensive, b"delete"),
        Body::Txn(request) if has_range(request) => (Lane::Expensive, b"txn"),
        Body::Rollback(_) => (Lane::Expensive, b"rollback"),
        Body::Import(_) => (Lane::Expensive, b"import"),
        Body::Redis(commands) => redis_lane(commands),
        Body::Put(_)
        | Body::DeleteRange(_)
        | Body::Txn(_)
        | Body::QueueCall(_)
        | Body::Retention(_)
        | Body::Compact(_)
        | Body::LeaseGrant(_)
        | Body::LeaseExpire(_)
        | Body::Zookeeper(_)
        | Body::Dynamodb(_)
        | Body::PublishMember(_)
        | Body::RaiseLevel(_)
        | Body::HoldLevel(_)
        | Body::RateLimit(_)
        | Body::Alarm(_)
        | Body::Auth(_) => (Lane::Ordinary, b""),
    }
}

/// Whether a Txn compares, reads or deletes a range of keys.
fn has_range(txn: &TxnRequest) -> bool {
    let is_range = |operation: &RequestOp| match &operation.request {
        Some(Request::RequestRange(range)) => !range.range_end.is_empty(),
        Some(Request::RequestDeleteRange(delete)) => !delete.range_end.is_empty(),
        Some(Request::RequestTxn(nested)) => has_range(nested),
        Some(Request::RequestPut(_)) | None => false,
    };
    txn.compare.iter().any(|compare| !compare.range_end.is_empty())
        || txn.success.iter().chain(&txn.failure).any(is_range)
}

fn redis_lane(redis: &RedisCommands) -> (Lane, &[u8]) {
    let mut lane = (Lane::Ordinary, &[][..]);
    let mut micros = 0;
    for command in &redis.commands {
        let argument = |at: usize| command.arguments.get(at).map_or(&[][..], |bytes| bytes);
        let cost = Cost::fixed(&command.arguments);
        if cost.is_some_and(|cost| cost.is_script) {
            return (Lane::Script, argument(1));
        }
        micros += cost.map_or(0, |cost| cost.micros);
        if cost.is_none() || micros > EXPENSIVE_MICROS {
            lane = (Lane::Expensive, argument(0));
        }
    }
    lane
}
