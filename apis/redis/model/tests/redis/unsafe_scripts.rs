//! Scripts that could crash or block the process get an error instead. `tests/sanitizers.sh` runs them with ASan and
//! UBSan.

use bytes::Bytes;
use quorate_redis::reply::Reply;
use quorate_redis::{Keyspace, Rules, SCRIPT_STACK_BYTES};

use crate::entry::BeginEntry as _;

/// Returns the reply to a script. The script runs on a thread with the same stack size as on a member.
fn eval(rules: Rules, steps: u64, script: &[u8]) -> String {
    let run = || {
        let mut space = Keyspace::default();
        space.set_rules(rules);
        space.set_script_steps(steps);
        space.begin_entry(1000, 7, false);
        match space.work(0).call(&[b"eval", script, b"0"].map(Bytes::copy_from_slice)) {
            Reply::Bulk(text) => text.escape_ascii().to_string(),
            other => format!("{other:?}"),
        }
    };
    std::thread::scope(|scope| {
        let thread =
            std::thread::Builder::new().stack_size(SCRIPT_STACK_BYTES).spawn_scoped(scope, run);
        thread.expect("a thread can be started").join().expect("the script does not panic")
    })
}

/// Checks that the reply to each script contains the expected text, at all feature levels.
fn check(steps: u64, cases: &[(&str, &str)]) {
    for (script, expected) in cases {
        for rules in [Rules::Level1, Rules::Level2, Rules::default()] {
            let reply = eval(rules, steps, script.as_bytes());
            assert!(reply.contains(expected), "{script} at {rules:?}: {reply}");
        }
    }
}

#[test]
fn integers_do_not_overflow() {
    let cases = [
        ("return unpack({}, 0, 2147483647)", "too many results to unpack"),
        ("return unpack({}, -2147483648, 2147483647)", "too many results to unpack"),
        ("return unpack({}, -2, 2147483647)", "too many results to unpack"),
        ("return select('#', unpack({}, 2147483646, 2147483647))", "Integer(2)"),
        ("return select('#', unpack({}, 1, 7990))", "Integer(7990)"),
        ("local t = {1, 2} t[-2147483648] = 7 return t[-2147483648]", "Integer(7)"),
        ("return type((unpack({1, 2}, -2147483648, -2147483648)))", "nil"),
        ("return select(-2147483648, 1)", "index out of range"),
        ("return #string.sub('abc', -2^63, 2^53)", "Integer(3)"),
        ("return bit.tohex(65535, -2147483648)", "0000FFFF"),
        ("return struct.pack('I2147483648', 1)", "larger than limit"),
        ("return struct.unpack('Bc0', '\\255')", "too short"),
        ("return struct.unpack('c99999999999999999999', 'x', 2^53)", "too short"),
        ("return cmsgpack.unpack('\\219\\255\\255\\255\\255')", "Missing bytes"),
        ("return cmsgpack.unpack('\\129\\192\\1')", "index is nil"),
        (
            "local s = ('='):rep(9000) return loadstring('return [' .. s .. '[ok]' .. s .. ']')()",
            "ok",
        ),
    ];
    check(3_000_000, &cases);
}

#[test]
fn recursion_does_not_overflow_the_stack() {
    // Run the library functions written in Rust at their maximum recursion depth, inside maximally nested C calls.
    let nested = "
        local t = {} for i = 1, 127 do t = {a = t} end
        local function deepest()
          pcall(function() return cjson.decode(cjson.encode(t)) end)
          pcall(cmsgpack.unpack, ('\\145'):rep(200))
          pcall(string.find, ('a'):rep(300), ('a?'):rep(300))
        end
        local function f(n) if n > 190 then deepest() end ('x'):gsub('x', function() f(n + 1) end) end
        f(0)";
    let cases = [
        (nested, "stack overflow"),
        ("local function f() return 1 + f() end return f()", "stack overflow"),
        ("local function f() coroutine.wrap(f)() end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        (
            "local t = setmetatable({}, {__index = function(t) return t.x end}) return t.x",
            "overflow",
        ),
        ("local function f() error(1) end return select(2, xpcall(f, f))", "error handling"),
        ("return select(2, loadstring('return ' .. ('('):rep(9000)))", "too many syntax levels"),
        ("return select(2, loadstring(('a,'):rep(9000) .. 'a = 1'))", "variables in assignment"),
        ("return cjson.decode(('['):rep(1e5))", "Error"),
        ("return cmsgpack.unpack(('\\145'):rep(1e5))", "Bad data format"),
        ("local t = {} t[1] = t return t", "reached lua stack limit"),
    ];
    check(30_000_000, &cases);
}

/// Regression: after an error in a hook, Lua runs the error handler with hooks disabled, so these scripts never ended.
#[test]
fn error_handlers_cannot_outlast_the_budget() {
    for handler in [
        "spin()",
        "while true do pcall(spin) end",
        "while true do xpcall(spin, handle) end",
        "while true do coroutine.resume(coroutine.create(function() xpcall(spin, handle) end)) end",
        "if failure == '' then xpcall(function() error('', 0) end, handle) end",
        "table.sort({1, 2}, spin)",
    ] {
        let script = format!(
            "local function spin() while true do end end \
             local function handle(failure) {handler} end \
             xpcall(function() xpcall(spin, handle) end, handle)"
        );
        check(100_000, &[(&script, "too many steps")]);
    }
}

/// Regression: a handler could still run 100,000 instructions of any cost after the script had reached a limit.
#[test]
fn error_handlers_do_no_work_beyond_a_limit() {
    const FUNCTIONS: &str = "
        local function spin() while true do end end
        local function slow() while true do table.insert({1}, -2147483647, 1) end end
        local function nest(n, f) if n == 0 then f() end table.sort({1, 2}, function() nest(n - 1, f) end) end";
    for call in [
        // Each error quotes the previous one, and escaping doubles its length.
        "xpcall(spin, cjson.encode_sparse_array)",
        "xpcall(spin, slow)",
        "xpcall(function() pcall(spin) end, slow)",
        "xpcall(coroutine.wrap(spin), slow)",
        // At one of these depths, the hook itself overflows the C stack.
        "for n = 200, 1, -1 do
           local is_deep = false
           xpcall(function() nest(n, function() is_deep = true spin() end) end, function() return is_deep and slow() end)
         end",
    ] {
        for rules in [Rules::Level2, Rules::default()] {
            let reply = eval(rules, 1_000_000, format!("{FUNCTIONS} {call}").as_bytes());
            assert!(reply.contains("too many steps"), "{call} at {rules:?}: {reply}");
        }
    }
}

#[test]
fn errors_that_pass_through_gsub_cost_steps_from_level_3_on() {
    let script = b"
        local s, n = ('x'):rep(1e5), 100
        local function f() n = n - 1 if n == 0 then error(s, 0) end string.gsub('a', '.', f) end
        pcall(f) return 'done'";
    assert_eq!(eval(Rules::Level2, 1_000_000, script), "done");
    assert!(eval(Rules::Level3, 1_000_000, script).contains("too many steps"));
}

#[test]
fn long_options_are_quoted_in_part_from_level_3_on() {
    let script = b"return select(2, pcall(cjson.encode_keep_buffer, ('#'):rep(5000)))";
    let quoted = |rules| eval(rules, 100_000, script).matches("##").count() * 2;
    assert_eq!([Rules::Level2, Rules::Level3].map(quoted), [5000, 1024]);
}

#[test]
fn bytecode_is_refused() {
    let cases = [
        ("return select(2, loadstring('\\27LuaQ'))", "compiled code is refused"),
        (
            "local parts = {'LuaQ', '\\27'} return select(2, load(function() return table.remove(parts) end))",
            "compiled code is refused",
        ),
        ("return type(string.dump) .. type(rawget(_G, 'newproxy'))", "nilnil"),
        ("\x1bLuaQ", "binary chunk"),
    ];
    check(100_000, &cases);
}

mod long {
    use super::*;

    /// Regression: each of these scripts requested many gigabytes within a single call, where no limit was checked. Each
    /// script must be aborted once it has requested 512 MiB.
    #[test]
    #[ignore = "slow"]
    fn single_calls_cannot_take_all_memory() {
        const VARIABLES: &str =
            "local s, t = ('x'):rep(2^23), {} for i = 1, 7000 do t[i] = s end local n = 7000";
        for call in [
            "redis.call('del', unpack(t))",
            "struct.pack(('s'):rep(n), unpack(t))",
            "s:gsub('.+', ('%0'):rep(n))",
            "(s .. s .. s):match(('(.'):rep(32) .. '*' .. (')'):rep(32))",
            "local function f(...) return 1 + f(...) end f(unpack(t))",
            "local keyed = {[s] = 1} for i = 1, n do t[i] = keyed end cjson.encode(t)",
            "local function f(c) return c == 'a' and s or string.gsub('ab', '.', f) end f()",
        ] {
            for rules in [Rules::Level1, Rules::default()] {
                let reply = eval(rules, 500_000_000, format!("{VARIABLES}; {call}").as_bytes());
                let is_ended =
                    reply.contains("memory") || rules == Rules::Level1 && reply.contains("steps");
                assert!(is_ended, "{call} at {rules:?}: {reply}");
            }
        }
    }
}
