//! Tells the member's queue which commands may take long, and which scripts are in fact brief, like those of locks.
//!
//! The check of a script's text protects against accidents, and can be deceived. So the queue pipelines no script for a
//! while after a slow entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use parking_lot::Mutex;
use quorate_proto::quorate::command::RedisCommands;
use quorate_raft::StateLock;
use quorate_redis::cost::TimeEstimate;

/// Commands are expensive if they take longer than this in total.
const EXPENSIVE_MICROS: u64 = 1000;

/// The maximum length of a brief script.
const SCRIPT_BYTES_MAX: usize = 2048;

/// The maximum number of checksums that are remembered.
const CHECKSUMS_MAX: usize = 1024;

/// The commands that a brief script may call.
const BRIEF_CALLS: &str = "decr decrby del exists expire get hdel hexists hget hincrby hset incr incrby lpush persist \
    pexpire pexpireat psetex pttl publish rpush set setex setnx spublish time ttl unlink";

/// The words of Lua with which a short script can run for long.
#[rustfmt::skip]
const SLOW_WORDS: [&str; 20] = [
    "_G", "cjson", "cmsgpack", "find", "format", "function", "getfenv", "gmatch", "gsub", "load", "loadstring", "match",
    "rep", "repeat", "server", "string", "struct", "table", "unpack", "while",
];

/// Whether the commands take long, or their arguments do not tell.
pub(super) fn may_take_long(redis: &RedisCommands) -> bool {
    let micros: Option<u64> = redis.commands.iter().map(|it| fixed_micros(&it.arguments)).sum();
    micros.is_none_or(|micros| micros > EXPENSIVE_MICROS)
}

fn fixed_micros(arguments: &[Bytes]) -> Option<u64> {
    let cost = TimeEstimate::fixed(arguments).filter(|cost| !cost.is_script);
    quorate_base::limits::estimated(cost.map(|cost| cost.micros), Some(0))
}

/// Decides which commands are brief.
#[derive(Default)]
pub(super) struct BriefCommands {
    /// Whether a script is brief, by checksum. This is remembered because the state is locked while any script runs.
    /// Without it, `script_of_a_lock_passes_slow_scripts` fails.
    checksums: Mutex<BTreeMap<Vec<u8>, bool>>,
}

impl BriefCommands {
    /// Whether all commands are known to be brief. Never waits for the `state`.
    pub(super) fn contains(&self, redis: &RedisCommands, state: &StateLock) -> bool {
        redis.commands.iter().all(|it| self.is_brief_call(&it.arguments, state))
    }

    fn is_brief_call(&self, arguments: &[Bytes], state: &StateLock) -> bool {
        match arguments {
            [name, source, ..] if name.eq_ignore_ascii_case(b"eval") => is_brief_script(source),
            [name, checksum, ..] if name.eq_ignore_ascii_case(b"evalsha") => {
                self.is_brief_checksum(checksum.to_ascii_lowercase(), state)
            }
            _ => fixed_micros(arguments) == Some(0),
        }
    }

    fn is_brief_checksum(&self, checksum: Vec<u8>, state: &StateLock) -> bool {
        let mut known = self.checksums.lock();
        if let Some(is_brief) = known.get(&checksum) {
            return *is_brief;
        }
        if known.len() == CHECKSUMS_MAX {
            known.clear();
        }
        let source = state.try_read().and_then(|state| state.redis(0, 0, 0).script(&checksum));
        source.is_some_and(|source| *known.entry(checksum).or_insert(is_brief_script(&source)))
    }
}

/// Whether a script loops at most over its keys, and only calls [`BRIEF_CALLS`]. Words in comments and strings count,
/// too, which errs on the safe side.
fn is_brief_script(source: &[u8]) -> bool {
    let Some(source) = str::from_utf8(source).ok().filter(|it| it.len() <= SCRIPT_BYTES_MAX) else {
        return false;
    };
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '_';
    let words: Vec<&str> = source.split(is_separator).filter(|word| !word.is_empty()).collect();
    let is_in = |list: &str, word: &str| list.split(' ').any(|it| it.eq_ignore_ascii_case(word));
    let is_brief = |at: usize| match words[at..] {
        ["redis", "call" | "pcall", name, ..] => is_in(BRIEF_CALLS, name),
        ["redis", "error_reply" | "status_reply", ..]
        | ["for", _, _, "in", "ipairs" | "pairs", "KEYS", "do", ..] => true,
        ["redis" | "for", ..] => false,
        _ => !SLOW_WORDS.contains(&words[at]),
    };
    // Each concatenation can double a string, and each loop can multiply the work.
    source.matches("..").count() <= 4
        && words.iter().filter(|word| **word == "for").count() <= 2
        && (0..words.len()).all(is_brief)
}

#[cfg(test)]
mod tests {
    use quorate_proto::quorate::command::RedisCommand;

    use super::*;

    #[test]
    fn merging_many_sketches_may_take_long() {
        let merge = |keys: usize| {
            let arguments = [vec![Bytes::from("pfmerge")], vec![Bytes::from("k"); keys]].concat();
            let commands = vec![RedisCommand { database: 0, arguments }];
            RedisCommands { commands, ..RedisCommands::default() }
        };
        assert!(!may_take_long(&merge(2)));
        assert!(may_take_long(&merge(1000)));
    }

    #[test]
    fn scripts_of_locks_are_brief() {
        for source in [
            "if redis.call('get', KEYS[1]) == ARGV[1] then return redis.call('del', KEYS[1]) end",
            "for i, key in ipairs(KEYS) do redis.pcall(\"PEXPIRE\", key, tonumber(ARGV[2])) end",
        ] {
            assert!(is_brief_script(source.as_bytes()), "{source}");
        }
    }

    #[test]
    fn script_that_repeats_brief_steps_is_not_brief() {
        for source in [
            format!("local s = ARGV[1] {}", "s = s .. s ".repeat(30)),
            "for _, key in ipairs(KEYS) do ".repeat(8) + &"end ".repeat(8),
            "redis.call('set', KEYS[1], ARGV[1]) ".repeat(400),
        ] {
            assert!(!is_brief_script(source.as_bytes()), "{source}");
        }
    }

    #[test]
    fn script_whose_time_depends_on_its_input_is_not_brief() {
        for source in [
            "for i = 1, tonumber(ARGV[1]) do end",
            "while redis.call('decr', KEYS[1]) > 0 do end",
            "local function f(n) return n > 0 and f(n - 1) end return f(ARGV[1] + 0)",
            "return ('x'):rep(ARGV[1])",
            "return redis.call('keys', ARGV[1])",
            "return redis.call(ARGV[1], KEYS[1])",
            "local r = redis return r.call('sort', KEYS[1])",
        ] {
            assert!(!is_brief_script(source.as_bytes()), "{source}");
        }
    }
}
