//! A script that reaches a limit has no effect, and every script gets a unique time.
#![expect(clippy::unwrap_used, reason = "it is a test")]

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_data_model::Slot;
use quorate_redis::reply::{Error, Reply};
use quorate_redis::{Garbage, Keyspace, Loader, Rules, unique_time_us};

/// A keyspace with its records, as on a member.
#[derive(Default)]
struct Member {
    space: Keyspace,
    disk: BTreeMap<Slot, Vec<u8>>,
    /// The stored metadata.
    metadata: Vec<u8>,
    entry: u64,
}

fn words(text: &[&str]) -> Vec<Bytes> {
    text.iter().map(|word| Bytes::copy_from_slice(word.as_bytes())).collect()
}

impl Member {
    fn new(steps: u64) -> Member {
        let mut member = Member::default();
        member.space.set_script_steps(steps);
        member.call(&words(&["ping"]));
        member
    }

    /// Applies a log entry with one command, and undoes it if the keyspace is torn.
    fn call(&mut self, command: &[Bytes]) -> Reply {
        self.entry += 1;
        self.space.begin(1000 + self.entry / 3, 7, false);
        let reply = self.space.work(0).call(command);
        if self.space.is_torn() {
            self.load();
            self.space.begin(1000 + self.entry / 3, 7, false);
        }
        self.finish();
        reply
    }

    fn finish(&mut self) {
        let (journal, _) = self.space.finish();
        self.disk.extend(journal.added);
        let garbage = self.space.take_garbage().into_iter().flat_map(Garbage::records);
        for (slot, _) in journal.removed.into_iter().chain(journal.orphaned).chain(garbage) {
            self.disk.remove(&slot);
        }
        self.metadata = self.space.encoded_metadata();
    }

    /// Loads the keyspace from its records, as a restart does.
    fn load(&mut self) {
        let remains = std::mem::take(&mut self.space).abandon();
        let mut loader = Loader::new(&self.metadata).unwrap();
        self.disk.iter().for_each(|(slot, record)| loader.take(*slot, record).unwrap());
        self.space = loader.finish().unwrap().0;
        self.space.resume(remains);
    }
}

fn eval(script: &str) -> Vec<Bytes> {
    words(&["eval", script, "0"])
}

fn error(reply: &Reply) -> &str {
    match reply {
        Reply::Error(Error(text)) => text,
        other => panic!("{other:?}"),
    }
}

#[test]
fn script_that_reaches_a_limit_is_undone_completely() {
    const WRITES: &str = "redis.call('rpush', 'active', redis.call('lpop', 'waiting'))";
    let mut member = Member::new(500_000);
    member.call(&words(&["rpush", "waiting", "job"]));
    for (end, message) in [
        ("while true do end", "ERR the script takes too many steps"),
        (
            "while true do pcall(function() while true do end end) end",
            "ERR the script takes too many",
        ),
        ("while true do redis.call('incr', 'n') end", "ERR the script takes too many steps"),
        ("local s = 'x' while true do s = s .. s end", "ERR the script needs too much memory"),
        (
            "pcall(function() local s = 'x' while true do s = s .. s end end) return 'caught'",
            "ERR the script needs too much memory",
        ),
    ] {
        // Filling the memory takes more steps.
        member.space.set_script_steps(if message.contains("memory") {
            100_000_000
        } else {
            500_000
        });
        let reply = member.call(&eval(&format!("{WRITES} {end}")));
        assert!(error(&reply).starts_with(message), "{end}: {reply:?}");
        let lists = ["waiting", "active"].map(|list| member.call(&words(&["llen", list])));
        assert_eq!(lists, [Reply::Integer(1), Reply::Integer(0)], "{end}");
        // Without a change, there is nothing to undo.
        member.space.begin(2000, 7, false);
        member.space.work(0).call(&eval(&format!("redis.call('get', 'k') {end}")));
        assert_eq!(member.space.is_torn(), end.contains("incr"), "{end}");
        member.load();
    }
    // An error in the script itself keeps its writes, as in Redis.
    member.call(&eval(&format!("{WRITES} error('failed')")));
    assert_eq!(member.call(&words(&["llen", "active"])), Reply::Integer(1));
}

#[test]
fn script_that_exceeds_the_memory_limit_is_undone() {
    let mut member = Member::new(100_000_000);
    member.call(&words(&["config", "set", "maxmemory", "100kb"]));
    let script = "for i = 1, 1e4 do redis.call('set', i, string.rep('x', 1000)) end";
    let reply = member.call(&eval(script));
    assert!(error(&reply).starts_with("OOM"), "{reply:?}");
    assert_eq!(member.call(&words(&["dbsize"])), Reply::Integer(0));
}

/// Regression: a script that moved a job while memory was full lost the job.
#[test]
fn full_memory_refuses_only_the_first_write_of_a_script() {
    let mut member = Member::new(100_000_000);
    member.call(&words(&["rpush", "waiting", "job"]));
    member.call(&words(&["set", "fill", &"x".repeat(200_000)]));
    member.call(&words(&["config", "set", "maxmemory", "100kb"]));
    let reply = member.call(&eval("redis.call('rpush', 'active', 'job')"));
    assert!(error(&reply).starts_with("OOM"), "{reply:?}");
    let moves = "return redis.call('rpush', 'active', redis.call('lpop', 'waiting'))";
    assert_eq!(member.call(&eval(moves)), Reply::Integer(1));
    let grows = "redis.call('lpop', 'active') redis.call('set', 'more', string.rep('x', 20000)) \
                 redis.call('set', 'last', 'x')";
    let reply = member.call(&eval(grows));
    assert!(error(&reply).starts_with("OOM the script needs more than"), "{reply:?}");
    assert_eq!(member.call(&words(&["exists", "active", "more"])), Reply::Integer(1));
}

/// Random commands and scripts, on a member that undoes scripts and on one that never executed them.
#[test]
fn undone_scripts_leave_no_trace() {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("seed {seed}");
    let mut random = fastrand::Rng::with_seed(seed);
    let mut one = Member::new(300_000);
    let mut other = Member::new(300_000);
    let mut undone = 0;
    for _ in 0..600 {
        let mut command = || {
            let key = random.u8(..5).to_string();
            let value = random.u16(..600).to_string();
            let shapes = [
                format!("set s{key} {value}"),
                format!("append s{key} {}", "x".repeat(usize::from(random.u8(..)))),
                format!("set s{key} {value} px {value}"),
                format!("sadd m{key} {value}"),
                format!("srem m{key} {value}"),
                format!("spop m{key}"),
                format!("hset h{key} f{value} {value}"),
                format!("hdel h{key} f{value}"),
                format!("zadd z{key} {value} {}", random.u8(..)),
                format!("zpopmin z{key}"),
                format!("rpush l{key} {value}"),
                format!("lpop l{key}"),
                format!("xadd x{key} {value}-* f {value}"),
                format!("del {}{key}", ["s", "m", "h", "z", "l", "x"][random.usize(..6)]),
                format!("rename s{key} s{}", random.u8(..5)),
            ];
            shapes[random.usize(..shapes.len())].clone()
        };
        let commands: Vec<String> = (0..30).map(|_| command()).collect();
        let calls: String =
            commands.iter().map(|command| format!("redis.pcall({}) ", quoted(command))).collect();
        match random.u8(..10) {
            0 => {
                let reply = one.call(&eval(&format!("{calls} while true do end")));
                assert!(error(&reply).starts_with("ERR the script takes too many"), "{reply:?}");
                other.call(&words(&["ping"]));
                undone += 1;
            }
            1..5 => assert_eq!(one.call(&eval(&calls)), other.call(&eval(&calls))),
            _ => {
                let command: Vec<&str> = commands[0].split(' ').collect();
                assert_eq!(one.call(&words(&command)), other.call(&words(&command)));
            }
        }
        if random.u8(..50) == 0 {
            other.load();
        }
        assert_eq!(one.metadata, other.metadata);
        assert_eq!(one.space.bytes(), other.space.bytes());
    }
    assert!(undone > 0 && one.disk == other.disk);
}

fn quoted(command: &str) -> String {
    command.split(' ').map(|word| format!("'{word}'")).collect::<Vec<_>>().join(",")
}

/// Regression test: after the clock of a member had been an hour ahead, TIME stood still for an hour.
#[test]
fn unique_times_follow_corrections_of_the_clock() {
    const HOUR_US: u64 = 3_600_000_000;
    assert_eq!(unique_time_us(HOUR_US, HOUR_US), HOUR_US + 1);
    assert_eq!(unique_time_us(HOUR_US, HOUR_US + 500), HOUR_US + 501);
    assert_eq!(unique_time_us(HOUR_US, 2 * HOUR_US), HOUR_US);
    assert_eq!(unique_time_us(2 * HOUR_US, HOUR_US), 2 * HOUR_US);
}

#[test]
fn every_script_gets_a_different_time() {
    let mut member = Member::new(1_000_000);
    let script = "local t = {} for i = 1, 3 do local now = redis.call('time') \
                  t[i] = now[1] * 1e6 + now[2] end return t";
    let mut times = Vec::new();
    for _ in 0..20 {
        let Reply::Array(replies) = member.call(&eval(script)) else { panic!("three times") };
        times.extend(replies.into_iter().map(|it| match it {
            Reply::Integer(now_us) => now_us,
            other => panic!("{other:?}"),
        }));
        if times.len() == 30 {
            member.load();
        }
    }
    assert!(times.is_sorted_by(|one, next| one < next), "{times:?}");
    assert!(times[0] >= 1_000_000 && times[59] < 1_010_000, "{times:?}");
    // Release 0.2.0 has a precision of milliseconds.
    member.space.set_rules(Rules::Level1);
    let Reply::Array(replies) = member.call(&eval(script)) else { panic!("three times") };
    assert_eq!(replies[0], replies[2]);
}

/// Regression: the text contained the source location of our own code, so members running 0.2.0 stored a different
/// text.
#[test]
fn caught_errors_have_the_same_text_as_in_0_2_0() {
    let mut member = Member::new(1_000_000);
    member.space.set_rules(Rules::Level1);
    let script = "local _, e = pcall(cjson.decode, '{bad') return tostring(e)";
    let Reply::Bulk(text) = member.call(&words(&["eval", script, "0"])) else { panic!("a text") };
    let expected = "runtime error: Expected value but found invalid token at character 2\nstack traceback:\n\t[C]: in \
        function 'cjson.decode'\n\t[C]: in upvalue 'try'\n\tredis/src/script/mod.rs:53:37: in function 'pcall'\n\t\
        user_script:1: in main chunk\n\t[C]: in ?\n";
    assert_eq!(str::from_utf8(&text).unwrap(), expected);
}
