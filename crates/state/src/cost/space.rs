//! The disk space and the memory that are reserved for a command before it is proposed. These estimates never influence
//! the result of applying a command.

use quorate_proto::quorate::command::command::Body;
use quorate_redis::stored::{is_open_ended, reserved_bytes};

use crate::stamps::message_bytes;
use crate::{KEPT_RESPONSE_BYTES_MAX, bulk, properties};

/// The maximum number of copies of a command in memory: as a request, in its entry, in the log's buffer, and in a
/// message to another member.
const COMMAND_COPIES: u64 = 4;

/// A command that stores nothing reserves memory only for what it has beyond this size.
const UNRESERVED_BYTES_MAX: u64 = 4 << 20;

/// The memory of a decoded Redis argument besides its bytes, with the spare capacity of its list.
const ARGUMENT_BYTES: u64 = 64;

/// The space for a request id and a response without pairs.
const REQUEST_ID_BYTES: u64 = 256;

/// The disk space and the memory that are reserved for a command. What it takes beyond them is counted by `apply`.
///
/// Both are 0 for commands that must work even when a member is full. These are the commands that free space,
/// and the commands that keep leases, sessions and the cluster alive.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Space {
    /// The growth of the store, or the size of the command if that is larger.
    pub stored_bytes: u64,
    /// The growth of the memory while the command is replicated and applied.
    pub memory_bytes: u64,
    /// Whether Redis scripts and SORTs with patterns are the only parts of the command that store data. They can store
    /// more than `stored_bytes`, or nothing at all.
    pub is_only_open_ended: bool,
}

impl Space {
    /// The maximum number of in-memory copies of a command's data: one in its data model, one in the storage's batch.
    const DATA_COPIES: u64 = 2;

    /// The space for `command`. This must not need the state: waiting for it could reorder the commands of a
    /// connection.
    pub fn of(command: &Body) -> Space {
        let contained = || command.encoded_len() as u64;
        let (mut has_open_end, mut has_fixed) = (false, false);
        let stored_bytes = match command {
            Body::Put(_) | Body::LeaseGrant(_) => contained(),
            Body::Txn(_) | Body::Copy(_) if properties(command).adds_data => contained(),
            Body::Rollback(rollback) => rollback.bytes_max,
            Body::Import(import) if properties(command).adds_data => bulk::size(import),
            Body::Redis(redis) => {
                let mut sum = 0_u64;
                for call in &redis.commands {
                    let bytes = reserved_bytes(&call.arguments);
                    sum = sum.saturating_add(bytes);
                    if bytes > 0 {
                        let is_open = is_open_ended(&call.arguments);
                        has_open_end |= is_open;
                        has_fixed |= !is_open;
                    }
                }
                sum
            }
            Body::Zookeeper(encoded) if quorate_zookeeper::Command::may_grow(encoded) => {
                contained()
            }
            Body::Dynamodb(encoded) if quorate_dynamodb::Command::may_grow(encoded) => contained(),
            Body::Txn(_)
            | Body::Import(_)
            | Body::Copy(_)
            | Body::QueueCall(_)
            | Body::Retention(_)
            | Body::Zookeeper(_)
            | Body::Dynamodb(_)
            | Body::DeleteRange(_)
            | Body::Compact(_)
            | Body::SkipRevisions(_)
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
            | Body::Auth(_) => 0,
        };
        Space {
            is_only_open_ended: has_open_end && !has_fixed,
            ..Space::for_storing(command, stored_bytes)
        }
    }

    /// Adds the space for keeping the response to `command`, which has a request id.
    pub fn with_request_id(self, command: &Body) -> Space {
        let may_return_pairs = match command {
            Body::Put(put) => put.prev_kv,
            Body::DeleteRange(delete) => delete.prev_kv,
            _ => matches!(command, Body::Txn(_)),
        };
        let bytes =
            REQUEST_ID_BYTES + if may_return_pairs { KEPT_RESPONSE_BYTES_MAX as u64 } else { 0 };
        let Space { stored_bytes, memory_bytes, .. } = self;
        Space { stored_bytes: stored_bytes + bytes, memory_bytes: memory_bytes + bytes, ..self }
    }

    /// Adds the space for the `message` of a command. One that stores nothing else still needs none.
    pub fn with_message(self, message: &str) -> Space {
        let bytes = if self.stored_bytes == 0 { 0 } else { message_bytes(message.as_bytes()) };
        let Space { stored_bytes, memory_bytes, .. } = self;
        Space {
            stored_bytes: stored_bytes.saturating_add(bytes),
            memory_bytes: memory_bytes.saturating_add((COMMAND_COPIES + 1) * bytes),
            ..self
        }
    }

    fn for_storing(command: &Body, stored_bytes: u64) -> Space {
        let command_bytes = command.encoded_len() as u64;
        if stored_bytes == 0 {
            let memory_bytes = COMMAND_COPIES * command_bytes.saturating_sub(UNRESERVED_BYTES_MAX);
            return Space { memory_bytes, ..Space::default() };
        }
        let stored_bytes = stored_bytes.max(command_bytes);
        let data_bytes = stored_bytes.saturating_mul(Space::DATA_COPIES);
        let arguments = match command {
            Body::Redis(redis) => redis.commands.iter().map(|it| it.arguments.len() as u64).sum(),
            _ => 0,
        };
        let memory_bytes =
            data_bytes.saturating_add(COMMAND_COPIES * command_bytes + arguments * ARGUMENT_BYTES);
        Space { stored_bytes, memory_bytes, ..Space::default() }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::etcdserverpb::DeleteRangeRequest;
    use quorate_proto::quorate::command::{RedisCommand, RedisCommands};

    use super::*;

    fn redis(line: &'static str) -> Body {
        let arguments = line.split(' ').map(Bytes::from).collect();
        let commands = vec![RedisCommand { database: 0, arguments }];
        Body::Redis(RedisCommands { commands, ..RedisCommands::default() })
    }

    #[test]
    fn only_commands_that_add_data_need_space() {
        let deletion = Body::DeleteRange(DeleteRangeRequest::default());
        assert_eq!(Space::of(&deletion), Space::default());
        let huge = Space::of(&redis(format!("del {}", "x".repeat(8 << 20)).leak()));
        assert!(huge.stored_bytes == 0 && huge.memory_bytes > 8 << 20, "{huge:?}");
        for line in ["DEL lock", "PEXPIRE lock 1000", "FLUSHALL"] {
            assert_eq!(Space::of(&redis(line)), Space::default(), "{line}");
        }
        for line in ["SET lock me NX PX 1000", "COPY large copy", "EVAL return 0"] {
            let space = Space::of(&redis(line));
            assert!((1..1000).contains(&space.stored_bytes), "{line}: {space:?}");
            assert_eq!(space.is_only_open_ended, line.starts_with("EVAL"));
        }
    }
}
