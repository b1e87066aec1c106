//! The limits that a log entry carries: what is refused, what is deferred, and what always works.

use bytes::Bytes;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, KeyspaceLimits};

use crate::entry::{AMPLE, BeginEntry as _};

/// How Redisson acquires a lock.
const ACQUIRE: &str = "eval|if redis.call('exists', KEYS[1]) == 0 or redis.call('hexists', KEYS[1], 'me') == 1 then \
    redis.call('hincrby', KEYS[1], 'me', 1) return redis.call('pexpire', KEYS[1], 30000) end|1|redisson";

/// Splits a command at `|` if it has one, and otherwise at spaces.
fn words(line: &str) -> Vec<Bytes> {
    line.split(if line.contains('|') { '|' } else { ' ' })
        .map(|word| Bytes::from(word.to_owned()))
        .collect()
}

/// Applies a log entry. Returns the code of each command's error, `ok` or `deferred`.
fn apply(space: &mut Keyspace, limits: KeyspaceLimits, lines: &[&str]) -> String {
    space.begin_entry(1000, 7, false);
    space.set_limits(Some(limits));
    let outcome = |line: &&str| match space.work(0).call(&words(line)) {
        _ if space.take_deferral() => "deferred".to_owned(),
        Reply::Error(error) => error.0[..3].to_owned(),
        _ => "ok".to_owned(),
    };
    let outcomes: Vec<_> = lines.iter().map(outcome).collect();
    space.finish();
    outcomes.join(" ")
}

fn text(space: &mut Keyspace, line: &str) -> String {
    space.begin_entry(1000, 7, false);
    let reply = space.work(0).call(&words(line));
    space.finish();
    crate::dump::flat(&reply)
}

#[test]
#[ignore = "slow"]
fn script_is_stopped_whatever_takes_its_memory() {
    let space = &mut Keyspace::default();
    let limits = KeyspaceLimits { scratch_bytes: 4 << 20, ..AMPLE };
    apply(space, AMPLE, &["setrange sparse 60000000 x", "sadd set a"]);
    for body in [
        "t[i] = i",
        "t[i] = {}",
        "table.insert(t, i)",
        "s = s .. s",
        "local function f(...) return 1 + f(1, ...) end f()",
        "t[i] = s cjson.encode({t, t, t, t})",
        "redis.call('get', 'sparse')",
        "redis.call('set', i, s)",
        "redis.call('rpush', 'list', i)",
        "redis.call('publish', 'channel', s)",
        "redis.call('flushall')",
        "redis.pcall('srandmember', 'set', -9000000)",
        "redis.pcall('bitop', 'not', 'to', 'sparse')",
        "redis.pcall('dump', 'sparse')",
    ] {
        let script =
            format!("eval|local t, s = {{}}, ('x'):rep(9999) for i = 1, 1e9 do {body} end|0");
        assert_eq!(apply(space, limits, &[&script]), "OOM", "{body}");
        assert_eq!(space.keys(0).0, 2, "{body}");
    }
    let frees = "eval|for i = 1, 2000 do redis.call('set', 'k', ('x'):rep(9999) .. i) end|0";
    assert_eq!(apply(space, limits, &[frees]), "ok");
}

#[test]
fn command_is_deferred_if_others_have_used_its_entry() {
    let space = &mut Keyspace::default();
    apply(space, AMPLE, &[&format!("set v {}", "x".repeat(1 << 20))]);
    let lines = ["copy v a replace", "copy v b replace", "set lock me nx px 100", ACQUIRE];
    for limits in [
        KeyspaceLimits { scratch_bytes: 3 << 20, ..AMPLE },
        KeyspaceLimits { disk_bytes: 3 << 19, ..AMPLE },
    ] {
        assert_eq!(apply(space, limits, &lines), "ok deferred ok ok");
    }
    let slow = "eval|for i = 1, 5e6 do end|0";
    assert_eq!(
        apply(space, AMPLE, &[slow, slow, "dump v", ACQUIRE, "pexpire lock 100"]),
        "ok deferred deferred ok ok"
    );
}

#[test]
fn locks_work_when_ordinary_writes_have_filled_the_share() {
    let space = &mut Keyspace::default();
    let limits = KeyspaceLimits { share_bytes: 100_000, ..AMPLE };
    for write in [
        "set a# x",
        "set b# x px 9000",
        "eval|redis.call('setex', 'c#', 9, 1)|0",
        "sadd s #",
        "expire a# 9",
        "set d# x nx ex 86400",
    ] {
        let is_refused = |number: u32| {
            apply(space, limits, &[&write.replace('#', &number.to_string())]) == "OOM"
        };
        assert!((0..3000).any(is_refused), "{write}");
    }
    let lines = ["set lock me nx px 9000", ACQUIRE, "script|load|return 1"];
    assert_eq!(apply(space, limits, &lines), "ok ok ok");
    let full = KeyspaceLimits { share_bytes: 0, reserve_bytes: 0, disk_bytes: 0, ..AMPLE };
    for line in [
        "pexpire lock 9500",
        "set lock me ifeq me px 9900",
        ACQUIRE,
        "delifeq lock me",
        "hdel redisson me",
        "del a1",
        "flushall",
    ] {
        assert_eq!(apply(space, full, &[line]), "ok", "{line}");
    }
    assert_eq!(space.evicted(), 0);
    assert_eq!(
        apply(space, KeyspaceLimits { disk_bytes: 0, ..AMPLE }, &["set a b", ACQUIRE]),
        "OOM ok"
    );
}

#[test]
fn evicting_policy_keeps_the_share_without_errors() {
    let limits = KeyspaceLimits { share_bytes: 200_000, ..AMPLE };
    for policy in ["allkeys-lru", "allkeys-random", "volatile-lfu", "volatile-ttl"] {
        let space = &mut Keyspace::default();
        apply(space, limits, &[&format!("config set maxmemory-policy {policy}")]);
        for number in 1..1000 {
            let line = format!("set {number} {} ex {number}", "x".repeat(number * 7));
            assert_eq!(apply(space, limits, &[&line]), "ok", "{policy}");
            assert!(space.memory_bytes() <= limits.share_bytes);
            assert_eq!(text(space, &format!("exists {number}")), "1");
        }
        assert_eq!(apply(space, limits, &[&format!("set huge {}", "x".repeat(300_000))]), "OOM");
        assert!(space.memory_bytes() > limits.share_bytes / 2);
    }
}

#[test]
fn reads_share_their_limits() {
    let space = &mut Keyspace::default();
    apply(space, AMPLE, &["sadd set a"]);
    for limits in [
        KeyspaceLimits { steps: 1_800_000, ..AMPLE },
        KeyspaceLimits { scratch_bytes: 1 << 20, ..AMPLE },
    ] {
        let view = space.view(0, 1000, 1000, 0).limited(limits);
        let read = || matches!(view.call_in(0, &words("srandmember set -10000")), Reply::Array(_));
        assert_eq!([read(), read()], [true, false]);
    }
}

#[test]
fn numbers_of_scripts_do_not_depend_on_the_machine() {
    let space = &mut Keyspace::default();
    for (expression, expected) in [
        ("0/0, -(0/0), -(0/0) + 1, '0'/0, 1%0, (-1)^0.5", "-nan nan -nan -nan -nan -nan"),
        ("math.fmod(1, 0), math.acos(2), math.floor(-(0/0)), math.abs(0/0)", "-nan -nan -nan nan"),
        ("struct.pack('>d', tonumber('nan(7)')):byte(1, 8)", "127 248 0 0 0 0 0 0"),
        ("('%06.1f,%+G,%-5e,%03s'):format(0/0, -(0/0), 0/0, 'x')", "  -nan,+NAN,-nan ,  x"),
        ("2^10, 10^15, '3'^2, 10^-2, select(2, math.frexp(1/0))", "1024 1e+15 9 0.01 0"),
    ] {
        assert_eq!(
            text(space, &format!("eval|return table.concat({{{expression}}}, ' ')|0")),
            expected
        );
    }
    let powers = "eval|for i = 1, 300 do local p = math.pow(i, 1.7) \
        if i^1.7 ~= p or loadstring('return ' .. i .. '^1.7')() ~= p then return i end end return 0|0";
    assert_eq!(text(space, powers), "0");
}

#[test]
fn commands_of_later_redis_versions_need_level_4() {
    let space = &mut Keyspace::default();
    apply(space, AMPLE, &["set k a", "hset h f v"]);
    let lines = [
        "hscan h 0 novalues count 5",
        "set k b ifeq a",
        "delex k ifeq a",
        "delifeq k a",
        "delifeq k b",
    ];
    assert_eq!(lines.map(|line| text(space, line)), ["0 f", "OK", "0", "0", "1"]);
    space.set_rules(quorate_redis::Rules::Level3);
    assert_eq!(apply(space, AMPLE, &lines), "ERR ERR ERR ERR ERR");
}
