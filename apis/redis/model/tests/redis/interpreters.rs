//! A script behaves the same in a new interpreter as in an interpreter that has executed it before.

use std::time::Instant;

use bytes::Bytes;
use quorate_redis::Keyspace;
use quorate_redis::reply::Reply;

use crate::entry::BeginEntry as _;

/// A member, with a low step limit for scripts.
fn member(steps: u64) -> Keyspace {
    let mut space = Keyspace::default();
    space.set_script_steps(steps);
    space.begin_entry(1000, 7, false);
    space
}

fn call(space: &mut Keyspace, words: &[&str]) -> Reply {
    let words = words.iter().map(|word| Bytes::copy_from_slice(word.as_bytes()));
    space.work(0).call(&words.collect::<Vec<_>>())
}

/// Runs `test` in a thread of its own, which has no interpreters yet, as on a member that has just started.
fn fresh<T: Send>(test: impl FnOnce() -> T + Send) -> T {
    std::thread::scope(|scope| scope.spawn(test).join()).expect("the test passes")
}

/// Returns two results of `script`. The first comes from a new interpreter. The second comes from an interpreter that
/// has already executed the script once for each argument in `earlier`.
fn first_and_later(script: &str, earlier: &[&str], steps: u64) -> [String; 2] {
    let run = |earlier: &[&str]| {
        fresh(|| {
            for argument in earlier {
                let reply = call(&mut member(steps), &["eval", script, "1", "k", argument]);
                assert!(!matches!(reply, Reply::Error(_)), "{script}: {reply:?}");
            }
            let mut space = member(steps);
            let reply = call(&mut space, &["eval", script, "1", "k", "now"]);
            let commands = space.view(0, 1000, 1000, 0).script_stats().commands;
            let steps = space.entry_steps();
            format!("{reply:?} {commands:?} {steps} {:?}", call(&mut space, &["get", "n"]))
        })
    };
    [run(&[]), run(earlier)]
}

#[test]
fn scripts_leave_nothing_behind() {
    for (left, look) in [
        ("rawset(_G, 'x', 1)", "rawget(_G, 'x')"),
        ("pcall(function() x = 1 end)", "pcall(function() return x end)"),
        ("tostring = nil", "type(tostring)"),
        ("redis.call = type", "redis.call('incr', 'n')"),
        ("KEYS[2], ARGV = 'x', 7", "{#KEYS, type(ARGV)}"),
        ("string.trim = type", "type(string.trim)"),
        ("rawset(string, 'trim', type)", "type(string.trim)"),
        ("table.insert(string, 'x')", "#string"),
        ("getmetatable('').__index = function() return 1 end", "('x').y"),
        (
            "getmetatable('').__add = function() return 1 end",
            "pcall(function() return 'x' + 'y' end)",
        ),
        ("setmetatable(string, {__index = function() return 1 end})", "string.y"),
        ("setfenv(1, setmetatable({y = 1}, {__index = _G}))", "rawget(getfenv(1), 'y')"),
        ("setfenv(redis.call, {y = 1})", "rawget(getfenv(redis.call), 'y')"),
        ("setfenv(0, {y = 1})", "rawget(getfenv(0), 'y')"),
        ("cjson.encode_sparse_array(true)", "tostring((cjson.encode_sparse_array()))"),
        ("cjson.encode_number_precision(3)", "cjson.encode(3.14159)"),
        (
            "cjson.decode_invalid_numbers(false)",
            "pcall(cjson.decode, '[0x10]') and cjson.decode('[0x10]')[1]",
        ),
        ("cjson.new().encode_number_precision(3)", "cjson.new().encode(3.14159)"),
        ("cjson.new = type", "type(cjson.new())"),
        ("redis.setresp(3)", "type(redis.call('get', 'missing'))"),
        ("redis.call('select', 3)", "redis.call('incr', 'n')"),
        ("math.randomseed(5) math.random()", "math.random(1000000)"),
        ("coroutine.wrap(function() coroutine.yield() end)()", "tostring(coroutine.running())"),
    ] {
        let script = format!("if ARGV[1] == 'before' then {left} return 0 end return {look}");
        let [first, later] = first_and_later(&script, &["before"; 3], 1_000_000);
        assert_eq!(first, later, "{script}");
    }
}

/// Uses steps and memory in many ways until the script reaches a limit.
const ENDLESS: &str = "
    local function work(i, t)
      t['s' .. i % 5000] = string.rep('x', i % 300)
      t[{i}] = {[t] = i, i, tostring(i)}
      pcall(cjson.decode, '{' .. i)
      pcall(error, {i})
      coroutine.wrap(function(n) coroutine.yield(n .. 'y') end)(i)
      local function deep(n) return n == 0 and 0 or 1 + deep(n - 1) end
      deep(i % 150)
      return loadstring('return ' .. i % 10)()
    end";

#[test]
#[ignore = "slow"]
fn scripts_end_at_the_same_step_first_and_later() {
    let earlier: Vec<String> = (1..1000).map(|number| (number % 7).to_string()).collect();
    let earlier: Vec<&str> = earlier.iter().map(String::as_str).collect();
    for (keep, steps, message) in [
        // The script is aborted early.
        ("", 300_000, "too many steps"),
        // Garbage is collected many times.
        (
            "if i % 500 == 0 then t = setmetatable({}, {__mode = 'k'}) end",
            20_000_000,
            "too many steps",
        ),
        // The script needs more memory than it may use.
        ("all[i] = string.rep(i, 10000)", 500_000_000, "too much memory"),
    ] {
        let script = format!(
            "{ENDLESS}
            local t, all, last = {{}}, {{}}, tonumber(ARGV[1]) or 1e9
            for i = 1, last do
              work(i, t) {keep}
              local left = 0 for key in ipairs(all) do left = key break end
              if last > 10 then redis.call('set', 'n', i .. ' ' .. left) end
            end
            return 0"
        );
        let [first, later] = first_and_later(&script, &earlier, steps);
        assert!(first.contains(message) && first.contains("calls"), "{first}");
        assert_eq!(first, later, "{script}");
    }
}

#[test]
fn garbage_collection_does_not_depend_on_earlier_executions() {
    // Weak tables show when garbage is collected.
    let script = "
        local weak, seen = setmetatable({}, {__mode = 'v'}), {}
        for i = 1, tonumber(ARGV[1]) or 3e5 do
          if not weak[1] then weak[1] = {} seen[#seen + 1] = i end
          local garbage = 'text ' .. i
        end
        return seen";
    let [first, later] = first_and_later(script, &["10", "100", "1000", "10", "100"], 100_000_000);
    assert!(first.matches("Integer").count() >= 3, "{first}");
    assert_eq!(first, later);
}

/// `cargo test --release --test redis a_long_script_takes -- --ignored --nocapture`
#[test]
#[ignore = "it measures"]
#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it prints a duration")]
fn manual_a_long_script_takes_little_longer_than_a_short_one() {
    let body = "redis.call('hset', KEYS[1], 'f', ARGV[1]) return redis.call('hget', KEYS[1], 'f')";
    let unused = |number| {
        format!(
            "local function f{number}(a, b) if a then return redis.call('get', a .. b) end return {{a, b}} end\n"
        )
    };
    let long = (0..190).map(unused).collect::<String>() + &"-- filler\n".repeat(2200) + body;
    let changing = format!("rawset(_G, 'x', 1)\n{long}");
    let mut space = member(1_000_000);
    for round in 0..5 {
        for (name, script) in
            [("short", body), ("long", &long), ("long, in a new interpreter", &changing)]
        {
            let sum = match call(&mut space, &["script", "load", script]) {
                Reply::Bulk(sum) => String::from_utf8(sum.to_vec()).unwrap(),
                other => panic!("{other:?}"),
            };
            let began = Instant::now();
            for _ in 0..1000 {
                space.begin_entry(1000, 7, false);
                call(&mut space, &["evalsha", &sum, "1", "k", "v"]);
                drop(space.finish());
            }
            let micros = began.elapsed().as_secs_f64() * 1e6 / 1000.0;
            println!("{round} {name} ({} bytes): {micros:.1} µs", script.len());
        }
    }
}
