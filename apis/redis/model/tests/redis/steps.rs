//! A script has a budget of steps. Each function that it calls must use up steps in proportion to the bytes and
//! elements that the function produces or visits. Otherwise, a script could block every member for minutes before it
//! reaches its limit.

use bytes::Bytes;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, KeyspaceLimits, Rules};

use crate::entry::{AMPLE, BeginEntry as _};

/// Variables for [`CALLS`].
const VARIABLES: &str = "
    local s, z = string.rep('x', 1e5), string.rep('\\0', 1e5)
    local digits, set = string.rep('1', 1e5), '[' .. string.rep('y', 1e4) .. ']'
    local t, keys, holes = {}, {}, {}
    for i = 1, 7000 do t[i] = 65 end
    for i = 1, 100 do keys[string.rep('k', 1000) .. i] = i end
    for i = 1, 2^14 do holes[i] = 'x' end
    for i = 0, 14 do holes[2^i] = nil end
    local empty_captures, lines, sparse = string.rep('%1', 5e4), string.rep('\\n', 1e5), {unpack(t)}
    sparse[1e9] = 1
    local json, pack = cjson.encode(t), cmsgpack.pack(t)";

/// Calls, each with the number of bytes and elements that it produces or visits.
const CALLS: &[(&str, u64)] = &[
    ("string.rep('x', 1e5)", 100_000),
    ("string.rep(s, 2)", 200_000),
    ("s:reverse()", 100_000),
    ("s:upper()", 100_000),
    ("s:lower()", 100_000),
    ("s:sub(2)", 100_000),
    ("s:byte(1, 7000)", 7000),
    ("string.format('%q', s)", 100_000),
    ("string.format(s)", 100_000),
    ("string.format('%99.99f', 1e300)", 400),
    ("s:find('y', 1, true)", 100_000),
    ("s:find('xxxxxy')", 100_000),
    ("s:find(s:sub(5e4) .. 'y', 1, true)", 100_000),
    ("s:find('[yz]')", 100_000),
    ("s:find(set)", 1_000_000_000),
    ("s:find(set .. '-z')", 1_000_000_000),
    ("s:find('x-y')", 5_000_000_000),
    ("s:find('%bxy')", 5_000_000_000),
    ("(''):find(s)", 100_000),
    ("('x'):gsub('(y*)', empty_captures)", 100_000),
    ("redis.error_reply(lines)", 100_000),
    ("pcall(cjson.encode, sparse)", 7 * 7000),
    ("s:match('.*')", 100_000),
    ("s:gsub('x', 'y')", 100_000),
    ("('x'):gsub('x', s)", 100_000),
    ("('x'):gsub('x', {x = s})", 100_000),
    ("table.concat(t, ',')", 14_000),
    ("table.concat({1, 2, 3}, s)", 200_000),
    ("table.concat(holes, '', 2^13 + 1, 2^14 - 1)", 8000),
    ("table.insert(t, 1, 1) table.remove(t, 1)", 14_000),
    ("table.insert({}, -2^31 + 2, 1)", 2_000_000_000),
    ("table.sort(t)", 90_000),
    ("table.maxn(keys)", 100),
    ("next(keys)", 100_000),
    ("for key in pairs(keys) do end", 100_000),
    ("unpack(t)", 7000),
    ("bit.bor(unpack(t))", 7000),
    ("tonumber(digits)", 100_000),
    ("tonumber(digits, 16)", 100_000),
    ("local is_less = s < s .. 'y'", 100_000),
    ("local is_less = z < z .. 'y'", 100_000),
    ("redis.sha1hex(s)", 100_000),
    ("redis.status_reply(s)", 100_000),
    ("cjson.encode(s)", 100_000),
    ("cjson.encode(z)", 600_000),
    ("cjson.encode(keys)", 100_000),
    ("cjson.encode(t)", 14_000),
    ("cjson.decode(json)", 14_000),
    ("cjson.new()", 3000),
    ("cmsgpack.pack(s)", 100_000),
    ("cmsgpack.pack(keys)", 100_000),
    ("cmsgpack.unpack(pack)", 7000),
    ("struct.pack('s', s)", 100_000),
    ("pcall(struct.unpack, 's', s)", 100_000),
    ("redis.call('echo', s)", 100_000),
    ("redis.call('set', 'k', s)", 100_000),
];

/// Repeats `call` in a script until the script has used `steps`. Returns the number of completed calls, and the reply.
fn calls(call: &str, steps: u64) -> (u64, Reply) {
    let mut space = Keyspace::default();
    space.set_script_steps(steps);
    space.begin_entry(1000, 7, false);
    let script = format!("{VARIABLES} while true do redis.call('incr', 'n'); {call} end");
    let reply = space.work(0).call(&["eval", &script, "0"].map(|it| Bytes::from(it.to_owned())));
    let stats = space.view(0, 1000, 1000, 0).script_stats();
    let begun = stats.commands.get("incr").unwrap_or_else(|| panic!("{script}: {reply:?}")).calls;
    (begun - 1, reply)
}

#[test]
#[ignore = "slow"]
fn calls_use_steps_for_what_they_produce_or_visit() {
    const STEPS: u64 = 3_000_000;
    for (call, visited) in CALLS {
        let (done, reply) = calls(call, STEPS);
        assert!(format!("{reply:?}").contains("too many steps"), "{call}: {reply:?}");
        assert!(done * visited / 20 <= STEPS, "{call}: {done} times");
    }
}

/// Begins a log entry with a time limit.
fn entry(rules: Rules, millis: u64) -> Keyspace {
    let mut space = Keyspace::default();
    space.set_rules(rules);
    space.begin_entry(1000, 7, false);
    space.set_limits(Some(KeyspaceLimits { steps: millis * 500_000, ..AMPLE }));
    space
}

fn eval(space: &mut Keyspace, script: &str) -> Reply {
    space.work(0).call(&["eval", script, "0"].map(|it| Bytes::from(it.to_owned())))
}

/// Members of different releases must count alike at the same level. `benches/steps` justifies the counts of level 5.
#[test]
fn counts_change_only_with_the_feature_level() {
    let cases = [
        ("t[#t + 1] = {i / 7 .. 'x'}", [19_731, 62_917]),
        ("pcall(cjson.decode, '{')", [191_671, 2_034_013]),
        ("coroutine.wrap(function() for n = 1, 990 do end end)()", [45_049, 206_532]),
        ("redis.sha1hex(cjson.encode({a = 0.5}))", [47_012, 140_635]),
        ("redis.call('incr', 'hits:' .. i)", [52_517, 112_723]),
        ("redis.call('incrbyfloat', 'n', 1e-300)", [52_361, 468_758]),
    ];
    for (body, expected) in cases {
        let counts = [Rules::Level4, Rules::Level5].map(|rules| {
            let mut space = entry(rules, 3000);
            let script = format!("local t = {{}} for i = 1, 200 do {body} end");
            assert_eq!(eval(&mut space, &script), Reply::Null);
            space.entry_steps()
        });
        assert_eq!(counts, expected, "{body}");
    }
}

#[test]
fn entry_can_raise_the_limit_from_level_5_on() {
    // Compiling is charged as if it took quadratic time, so this uses 640 million steps at once.
    let script = "loadstring((' '):rep(4e5))";
    let fits = |rules, millis| eval(&mut entry(rules, millis), script) == Reply::Null;
    assert!(fits(Rules::Level5, 6000) && !fits(Rules::Level5, 3000) && !fits(Rules::Level4, 6000));
}

#[test]
fn scripts_and_commands_of_a_transaction_share_one_limit() {
    for (rules, fits) in [(Rules::Level4, true), (Rules::Level5, false)] {
        let mut space = entry(rules, 100);
        space.begin_transaction([]).unwrap();
        // Each takes most of the limit. Compiling a script counts like a command.
        eval(&mut space, &" ".repeat(60_000));
        eval(&mut space, "loadstring((' '):rep(6e4))");
        assert_eq!(space.end_transaction().is_ok(), fits);
    }
}

/// Regression: a script kept its changes if a match began when exactly no steps were left.
#[test]
fn script_that_runs_out_of_steps_in_a_match_is_undone() {
    for steps in 5000..5040 {
        let mut space = entry(Rules::Level5, 100);
        space.set_script_steps(steps);
        let reply =
            eval(&mut space, "redis.call('incr', 'n') string.gsub(('x'):rep(999), 'y', '')");
        assert_eq!(space.keys(0).0, 0, "{steps}: {reply:?}");
    }
}

#[test]
fn whole_numbers_are_formatted_as_by_the_c_library() {
    let script = "for _, n in ipairs({0, 1, 10, 907, 1e14 - 1, 1e14, 2^63, 1.5, 1 / 0}) do
        assert(n .. ' ' .. -n == ('%.14g %.14g'):format(n, -n), n) end";
    assert_eq!(eval(&mut entry(Rules::Level5, 100), script), Reply::Null);
}
