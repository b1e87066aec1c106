//! A script has a budget of steps. Each function that it calls must use up steps in proportion to the bytes and
//! elements that the function produces or visits. Otherwise, a script could block every member for minutes before it
//! reaches its limit.

use std::time::Instant;

use bytes::Bytes;
use quorate_redis::Keyspace;
use quorate_redis::reply::Reply;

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
    space.begin(1000, 7, false);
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

/// `cargo test --release --test redis steps_take_about -- --ignored --nocapture`
#[test]
#[ignore = "it measures"]
#[expect(clippy::print_stdout, clippy::disallowed_methods, reason = "it prints a duration")]
fn manual_steps_take_about_the_same_time() {
    const STEPS: u64 = 30_000_000;
    for (call, _) in [("", 0), ("local t = {}", 0), ("tostring(1.5)", 0)].iter().chain(CALLS) {
        let began = Instant::now();
        let (done, _) = calls(call, STEPS);
        let nanos = began.elapsed().as_secs_f64() * 1e9 / STEPS as f64;
        println!("{nanos:8.2} ns a step, {:10} steps: {call}", STEPS / (done + 1));
    }
}
