//! Estimates the cost of a command. This file and the module `kv` estimate how long it takes to apply the
//! command. The module `space` estimates the disk space and the memory that the command needs.
//!
//! `command::cost` selects the time estimate for each command. The estimate determines which commands share a log
//! entry, and which thread applies that entry. It never influences the result of a command.

pub(crate) mod kv;
pub(crate) mod space;

use super::command;
use super::{Preloaded, Revision, State};
use crate::cost::kv::{KEYS_MAX, KvEstimate, deletion_cost};
use quorate_proto::quorate::command::{Command, RedisCommand, RedisCommands};

/// Frequent Redis commands whose running time does not depend on how much data their keys hold. Their cost is estimated
/// without looking up the keys.
const SHORT: [&[u8]; 12] = [
    b"get", b"set", b"del", b"incr", b"hset", b"hget", b"sadd", b"zadd", b"lpush", b"rpush",
    b"llen", b"expire",
];

/// The number of arguments of a Redis command that are processed in the time it takes to delete one key.
const ARGUMENTS_PER_KEY: u64 = 2;

/// The number of bytes of Redis values or DynamoDB items that are written or searched in the time it takes to delete
/// one key.
const ITEM_BYTES_PER_KEY: u64 = 1024;

/// The size of a short ZooKeeper request. Applying such a request takes as long as deleting one key.
const ZOOKEEPER_BYTES_PER_KEY: u64 = 64;

/// The number of entries of a ZooKeeper ACL that are searched in the time it takes to delete one key.
const ACL_ENTRIES_PER_KEY: u64 = 8;

/// The time it takes to delete one key. Converts the estimates for Redis commands from nanoseconds to keys.
const NANOS_PER_KEY: u64 = 1000;

/// How to apply an entry without delaying heartbeats.
#[derive(Debug, PartialEq, Eq)]
pub enum ApplyPlan {
    /// The entry is short, and reads nothing from the storage.
    Inline,
    /// The entry is short once these records are [`Preloaded`].
    Preload(Vec<Revision>),
    /// The entry may take long, or its reads are not known in advance. It needs a thread that may block.
    Offload,
}

impl State {
    /// Plans the next entry, which consists of `commands`. As in [`State::apply`], each command comes with a
    /// flag: whether a client awaits its result. The plan is valid until the state or its cache changes.
    pub fn plan<'c>(
        &self,
        commands: impl IntoIterator<Item = (&'c Command, bool)>,
        preloaded: &Preloaded,
    ) -> ApplyPlan {
        let Some(mut reads) = self.estimate(commands).and_then(KvEstimate::into_reads) else {
            return ApplyPlan::Offload;
        };
        reads.retain(|revision| !preloaded.contains(*revision));
        if reads.is_empty() { ApplyPlan::Inline } else { ApplyPlan::Preload(reads) }
    }

    #[cfg(test)]
    pub(crate) fn is_expensive<'c>(
        &self,
        commands: impl IntoIterator<Item = (&'c Command, bool)>,
    ) -> bool {
        self.estimate(commands).is_none()
    }

    /// The estimate for `commands`; `None` if applying them could delay heartbeats.
    fn estimate<'c>(
        &self,
        commands: impl IntoIterator<Item = (&'c Command, bool)>,
    ) -> Option<KvEstimate<'_, 'c>> {
        let mut kv = KvEstimate::new(self);
        let mut keys = 0_u64;
        let is_expensive = commands.into_iter().any(|(command, is_awaited)| {
            // A request with an id always counts as awaited, because every member computes its response.
            kv.is_awaited = is_awaited || !command.request.is_empty();
            let cost = command.body.as_ref().map_or(0, |body| command::cost(&mut kv, body));
            keys = keys.saturating_add(cost);
            keys > KEYS_MAX
        });
        (!is_expensive).then_some(kv)
    }

    /// Returns how many of the leading `commands` fit into the time budget of a log entry. Scripts do not count: their
    /// running time is unknown in advance, so `apply` limits it instead.
    pub fn affordable<'c>(&self, commands: impl IntoIterator<Item = &'c Command>) -> usize {
        let mut kv = KvEstimate::new(self);
        let mut keys = 0_u64;
        let is_affordable = |command: &&'c Command| {
            let cost = command.body.as_ref().map_or(0, |body| command::cost(&mut kv, body));
            keys = keys.saturating_add(if cost == u64::MAX { 0 } else { cost });
            keys <= KEYS_MAX
        };
        commands.into_iter().take_while(is_affordable).count()
    }

    /// The cost of revoking a lease, which is that of deleting its keys.
    pub(crate) fn lease_cost(&self, id: i64) -> u64 {
        let keys = self.lease(id).into_iter().flat_map(|lease| lease.keys());
        keys.take(KEYS_MAX as usize + 1).map(deletion_cost).sum()
    }

    pub(crate) fn redis_commands_cost(&self, request: &RedisCommands) -> u64 {
        request.commands.iter().fold(0, |sum, it| self.redis_cost(it).saturating_add(sum))
    }

    pub(crate) fn zookeeper_cost(&self, encoded: &[u8]) -> u64 {
        if quorate_zookeeper::Command::is_write(encoded) {
            let searched = self.models.zookeeper.model.acl_len_max() as u64 / ACL_ENTRIES_PER_KEY;
            return encoded.len() as u64 / ZOOKEEPER_BYTES_PER_KEY * (1 + searched);
        }
        let decoded = quorate_zookeeper::Command::decode(encoded);
        decoded.map_or(0, |it| self.models.zookeeper.model.ended_nodes(&it) as u64)
    }

    pub(crate) fn dynamodb_cost(&self, encoded: &[u8]) -> u64 {
        let written = encoded.len() as u64;
        if written / ITEM_BYTES_PER_KEY > KEYS_MAX {
            // Do not decode such a large command, because decoding alone would delay heartbeats.
            return written / ITEM_BYTES_PER_KEY;
        }
        let searched = self.models.dynamodb.model.searched_bytes(encoded);
        searched.saturating_add(written) / ITEM_BYTES_PER_KEY
    }

    fn redis_cost(&self, it: &RedisCommand) -> u64 {
        let Some(name) = it.arguments.first() else { return 0 };
        let bytes: usize = it.arguments.iter().map(|argument| argument.len()).sum();
        let for_arguments =
            1 + it.arguments.len() as u64 / ARGUMENTS_PER_KEY + bytes as u64 / ITEM_BYTES_PER_KEY;
        if for_arguments > KEYS_MAX || SHORT.iter().any(|short| name.eq_ignore_ascii_case(short)) {
            return for_arguments;
        }
        let number = (it.database as usize).min(quorate_redis::DATABASES - 1);
        let nanos = self.redis(number, 0, 0).nanos_max(&it.arguments);
        if nanos == u64::MAX { nanos } else { for_arguments + nanos / NANOS_PER_KEY }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::{Options, Position};
    use quorate_proto::quorate::command::command::Body;
    use quorate_storage::memory::Memory;

    fn redis(arguments: &[&'static str]) -> Command {
        let arguments = arguments.iter().map(|&argument| argument.into()).collect();
        let commands = vec![RedisCommand { database: 0, arguments }];
        Command::from(Body::Redis(RedisCommands { commands, ..RedisCommands::default() }))
    }

    /// Regression: 600 kB of `check` operations on a node with a long ACL took two seconds on the raft thread.
    #[test]
    fn long_acls_make_zookeeper_commands_expensive() {
        use quorate_zookeeper::{Acl, Caller, Id, Write};
        let options = Options { value_cache_bytes: 0 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let command = |writes| {
            let write = quorate_zookeeper::Command::Write { caller: Caller::default(), writes };
            Command::from(Body::Zookeeper(write.encode().into()))
        };
        let checks = command(vec![Write::Check { path: "/", version: -1 }; 5000]);
        assert!(!state.is_expensive([(&checks, true)]));
        let entry = |permissions| Acl { permissions, id: Id::new("world", "anyone") };
        let acl = (1..=1000).map(entry).collect();
        let set_acl = command(vec![Write::SetAcl { path: "/", acl, version: -1 }]);
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 1, [&set_acl]).unwrap();
        assert!(state.is_expensive([(&checks, true)]));
    }

    #[test]
    fn scripts_and_large_batches_are_expensive() {
        let options = Options { value_cache_bytes: 1 << 20 };
        let mut state = State::latest_in(Arc::new(Memory::new()), options);
        let is_expensive = |body: Body| state.is_expensive([(&Command::from(body), true)]);

        // A batch of large items.
        assert!(is_expensive(Body::Dynamodb(vec![0; 11 << 20].into())));
        assert!(!is_expensive(Body::Dynamodb(vec![0; 1 << 20].into())));

        let members = (0..3000 * KEYS_MAX / 1000).map(|number| number.to_string());
        let arguments = ["SADD".to_owned(), "s".to_owned()].into_iter().chain(members);
        let arguments = arguments.map(Into::into).collect();
        let commands = vec![RedisCommand { database: 0, arguments }];
        let add =
            Command::from(Body::Redis(RedisCommands { commands, ..RedisCommands::default() }));
        state.run_entry(Position { index: 1, term: 1, leader: 1 }, 1, [&add]).unwrap();
        let text = "x".repeat(16_000).leak();
        let set = redis(&["SET", "t", text]);
        state.run_entry(Position { index: 2, term: 1, leader: 1 }, 1, [&set]).unwrap();
        let is_estimated = |words: &[&'static str]| {
            let Some(Body::Redis(it)) = redis(words).body else { unreachable!() };
            state.redis_cost(&it.commands[0]) > 100
        };
        assert!(is_estimated(&["Copy", "s", "t"]) && is_estimated(&["SORT", "s", "STORE", "t"]));

        // Regression: these commands were applied on the raft thread, however much data their keys held.
        assert!(is_estimated(&["LCS", "t", "t"]) && is_estimated(&["sunion", "s"]));
        for short in SHORT {
            let words = [short.to_vec().into(), "s".into(), "a".into(), "b".into()];
            assert_eq!(quorate_redis::cost::TimeEstimate::fixed(&words), Some(Default::default()));
        }

        // Regression: these commands had the cost of one key, however many arguments they had.
        assert!(state.is_expensive([(&redis(&[&["SADD"][..], &["m"; 30_000]].concat()), true)]));

        for script in ["EVAL", "evalsha", "EvalSha_ro"] {
            assert!(state.is_expensive([(&redis(&[script, "return 1", "0"]), true)]), "{script}");
        }
        for plain in [&["SET", "k", "v"][..], &["EXPIRE", "k", "1"], &["SUNIONSTORE", "a", "b"]] {
            assert!(!state.is_expensive([(&redis(plain), true)]), "{plain:?}");
        }
    }
}
