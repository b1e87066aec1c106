//! The disk space that is reserved for a command before it is proposed. It never influences a result.

use quorate_proto::quorate::command::command::Body;
use quorate_proto::quorate::command::{RedisCommand, RedisCommands};
use quorate_redis::stored::reserved_bytes;
use quorate_storage::Backend;

use crate::{State, properties};

/// The bytes to reserve for `command`, assuming that it stores only its own contents; 0 if it adds no data.
pub fn contained_bytes(command: &Body) -> u64 {
    if properties(command).adds_data { command.encoded_len() as u64 } else { 0 }
}

/// Like [`State::stored_bytes_max`], if the result does not depend on the state.
pub fn fixed_stored_bytes_max(command: &Body) -> Option<u64> {
    let is_fixed = match command {
        Body::Redis(commands) => {
            return sum_of(commands, |it| reserved_bytes(None, 0, &it.arguments));
        }
        Body::Zookeeper(encoded) => !quorate_zookeeper::Command::is_write(encoded),
        Body::Dynamodb(encoded) => quorate_dynamodb::Command::is_upkeep(encoded),
        _ => true,
    };
    is_fixed.then(|| contained_bytes(command))
}

fn sum_of(commands: &RedisCommands, bytes: impl Fn(&RedisCommand) -> Option<u64>) -> Option<u64> {
    commands.commands.iter().try_fold(0, |sum, it| Some(bytes(it)?.saturating_add(sum)))
}

impl<B: Backend> State<B> {
    /// The bytes to reserve for `command`, given the current data. It is 0 for commands that must work on a full disk:
    /// those that free space, and those that keep leases, sessions and the cluster alive.
    pub fn stored_bytes_max(&self, command: &Body) -> u64 {
        fixed_stored_bytes_max(command).unwrap_or_else(|| match command {
            Body::Redis(commands) => {
                let view = self.redis(0, 0, 0);
                let bytes = |it: &RedisCommand| {
                    reserved_bytes(Some(&view), it.database as usize, &it.arguments)
                };
                sum_of(commands, bytes).expect("the keys are known")
            }
            Body::Zookeeper(encoded) => self.zookeeper_stored_bytes_max(encoded),
            Body::Dynamodb(encoded) => self.dynamodb_stored_bytes_max(encoded),
            _ => contained_bytes(command),
        })
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use quorate_proto::etcdserverpb::{DeleteRangeRequest, PutRequest};

    use super::*;

    fn redis(line: &'static str) -> Body {
        let arguments = line.split(' ').map(Bytes::from).collect();
        let commands = vec![RedisCommand { database: 0, arguments }];
        Body::Redis(RedisCommands { commands, ..RedisCommands::default() })
    }

    #[test]
    fn only_commands_that_add_data_need_space() {
        let put = PutRequest { value: vec![0; 1000].into(), ..PutRequest::default() };
        assert!(fixed_stored_bytes_max(&Body::Put(put)) > Some(1000));
        let deletion = Body::DeleteRange(DeleteRangeRequest::default());
        assert_eq!(fixed_stored_bytes_max(&deletion), Some(0));
        for line in ["DEL lock", "PEXPIRE lock 1000", "FLUSHALL"] {
            assert_eq!(fixed_stored_bytes_max(&redis(line)), Some(0), "{line}");
        }
        for line in ["SET lock me NX PX 1000", "EVAL return 0"] {
            let bytes = fixed_stored_bytes_max(&redis(line)).unwrap();
            assert!((1..1000).contains(&bytes), "{line}: {bytes}");
        }
        assert_eq!(fixed_stored_bytes_max(&redis("COPY large copy")), None);
    }
}
