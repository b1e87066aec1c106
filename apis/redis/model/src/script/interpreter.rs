//! Interpreters that execute a script many times, from level 2 on.
//!
//! Creating an interpreter and loading a long script take much longer than running most scripts. So each thread caches
//! the interpreters of recent scripts. The cache must not affect results. A script must be aborted at the same step on
//! every member, whether the member has just started or has executed the script a thousand times. Three rules ensure
//! this:
//!
//! - The objects that exist before the first execution are called *old*: global variables, libraries, metatables and
//!   environments. An interpreter is not reused once a script has changed an old object.
//! - The counts of steps and memory depend only on what the script does, not on the state of the interpreter. For
//!   example, a string that is left over from an earlier execution is charged like a new string.
//! - The library functions written in Rust keep their state in [`Context`], which is reset for each execution.
//!
//! `apis/redis/model/lua` implements the first two rules.
//!
//! Some programs put their arguments into the text of a script, so that each script runs once. Their interpreters would
//! fill the cache of every thread and displace the useful ones. So the interpreter of a script's first execution is
//! kept only until another script ends.

use std::cell::RefCell;
use std::rc::Rc;

use mlua::{Function, HookTriggers, Lua, Table, VmState};

use super::budget::{BUDGET_EXHAUSTED, Budget, Reached, ScriptLimits};
use super::bytecode::{LEVEL_3, LIMITS, PRELUDE_BYTECODE};
use super::context::Context;
use super::errors::SETUP_WORKS;
use super::program::Program;
use super::{machine, order, portable};
use crate::Rules;

/// The functions that count their own work, grouped by library. At level 1, the prelude charges for these functions
/// instead, based on the length of a table or a string.
const COUNTED: [(&str, &[&str]); 4] = [
    ("_G", &["tonumber"]),
    ("redis", &["sha1hex"]),
    ("string", &["rep"]),
    ("table", &["concat", "insert", "maxn", "remove", "sort"]),
];

/// Garbage is collected once this many bytes have accumulated, so that the interpreter stays in the CPU cache. The
/// threshold is higher in a large interpreter, where a collection takes longer.
const GARBAGE_BYTES_MIN: usize = 128 << 10;
/// An interpreter is dropped if its memory exceeds `initial_bytes` by more than this, even after a garbage collection.
const GROWTH_BYTES_MAX: usize = 512 << 10;

thread_local! {
    /// The idle interpreters, least recently used first.
    static UNUSED: RefCell<Vec<Interpreter>> = const { RefCell::new(Vec::new()) };
}

/// An interpreter with a loaded script.
#[derive(Debug)]
pub(super) struct Interpreter {
    checksum: String,
    /// Whether this member has executed the script more than once.
    is_recurring: bool,
    pub(super) lua: Lua,
    pub(super) context: Rc<Context>,
    /// The table of functions written in Rust that the prelude calls.
    pub(super) host_table: Table,
    pub(super) script: Function,
    /// `pcall`, which returns the error value itself, even if that is a table.
    pub(super) protected: Function,
    /// The function `collectgarbage`. Our modified Lua extends it with options that control the counting of steps and
    /// memory.
    control: Function,
    /// The memory before the first execution.
    initial_bytes: usize,
    /// By how much the memory exceeded `initial_bytes` after the last collection.
    collected_growth: usize,
    bytes: usize,
}

/// What Lua reports at the end of a script.
pub(super) struct Ended {
    /// Whether the script has left the interpreter as it was.
    pub(super) is_unchanged: bool,
    /// The work since the last check of the budget.
    pub(super) uncounted_steps: u64,
}

impl Interpreter {
    /// Returns an interpreter for the script with this checksum. Any error is caused by the script, and is the same on
    /// all members.
    pub(super) fn of(checksum: &str, program: &Program, rules: Rules) -> mlua::Result<Interpreter> {
        let fits = |it: &Interpreter| it.checksum == checksum && it.context.budget.rules == rules;
        let unused =
            UNUSED.with_borrow_mut(|all| all.iter().position(fits).map(|at| all.remove(at)));
        let is_recurring = program.record_execution();
        if let Some(unused) = unused {
            return Ok(Interpreter { is_recurring: true, ..unused });
        }
        let lua = machine::interpreter().expect(SETUP_WORKS);
        let script = program.function(&lua)?;
        let new = Interpreter::set_up(lua, script, checksum, program, rules).expect(SETUP_WORKS);
        Ok(Interpreter { is_recurring, ..new })
    }

    fn set_up(
        lua: Lua,
        script: Function,
        checksum: &str,
        program: &Program,
        rules: Rules,
    ) -> mlua::Result<Interpreter> {
        portable::make_portable(&lua, rules)?;
        let globals = lua.globals();
        let budget = Budget::new(ScriptLimits::of(rules), rules);
        let context = Rc::new(Context::new(budget));
        let host_table = lua.create_table()?;
        machine::add_libraries(&lua, &host_table, &context, program.libraries)?;
        // Create these fields in advance, so that the tables have the same layout in every execution.
        host_table.raw_set("call", false)?;
        globals.raw_set("KEYS", false)?;
        globals.raw_set("ARGV", false)?;
        let protected = globals.raw_get("pcall")?;
        let control: Function = globals.raw_get("collectgarbage")?;
        lua.set_named_registry_value(order::CONTROL, &control)?;
        lua.load(&**LIMITS).set_name("@limits").call::<()>(&host_table)?;
        load_prelude(&lua, &host_table)?;
        if rules >= Rules::Level3 {
            host_table.raw_set("permits", false)?;
            host_table.raw_set("call_packed", false)?;
            lua.load(&**LEVEL_3).set_name("@level_3").call::<()>(&host_table)?;
        }
        count_work(&lua, &context.budget, control.clone())?;
        control.call::<()>("makeold")?;
        // Free the garbage of the setup now, so that later collections free no old objects.
        lua.gc_collect()?;
        lua.gc_stop();
        if rules >= Rules::Level5 {
            control.call::<()>("calibrate")?;
        }
        let initial_bytes = lua.used_memory();
        let checksum = checksum.to_owned();
        let bytes = initial_bytes;
        Ok(Interpreter {
            checksum,
            is_recurring: false,
            lua,
            context,
            host_table,
            script,
            protected,
            control,
            initial_bytes,
            collected_growth: 0,
            bytes,
        })
    }

    /// Starts to count the steps and the memory of the script.
    pub(super) fn begin(&self) {
        let megabytes = self.context.budget.limits().memory.div_ceil(1 << 20);
        self.control.call::<()>(("begin", megabytes)).expect(SETUP_WORKS);
    }

    /// Ends the script.
    pub(super) fn end(&self) -> mlua::Result<Ended> {
        let both: u64 = self.control.call("end")?;
        Ok(Ended { is_unchanged: both.is_multiple_of(2), uncounted_steps: both / 2 })
    }

    /// Keeps the interpreter for the next execution of its script. This thread's idle interpreters may take `bytes_max`.
    pub(super) fn keep(mut self, bytes_max: usize) {
        let growth = || self.lua.used_memory().saturating_sub(self.initial_bytes);
        if growth() > self.collected_growth + GARBAGE_BYTES_MIN.max(self.initial_bytes / 2) {
            let is_collected = self.lua.gc_collect().is_ok();
            self.lua.gc_stop();
            self.collected_growth = growth();
            if !is_collected || self.collected_growth > GROWTH_BYTES_MAX {
                return;
            }
        }
        self.bytes = self.lua.used_memory();
        let removed = UNUSED.with_borrow_mut(|all| {
            let used_once = all.pop_if(|last| !last.is_recurring);
            all.push(self);
            let mut bytes: usize = all.iter().map(|it| it.bytes).sum();
            let is_too_much = |it: &&Interpreter| {
                let is_too_much = bytes > bytes_max;
                bytes -= it.bytes;
                is_too_much
            };
            let count = all.iter().take_while(is_too_much).count();
            all.drain(..count).chain(used_once).collect::<Vec<_>>()
        });
        drop(removed);
    }
}

/// Whether this program was linked with our modified Lua. With any other Lua, a member would diverge from the rest of
/// its cluster.
pub fn has_patched_lua() -> bool {
    machine::interpreter().is_ok_and(|lua| {
        let control = lua.globals().raw_get::<Function>("collectgarbage");
        let checksum = control.and_then(|control| control.call::<String>("patch"));
        checksum.is_ok_and(|checksum| checksum == env!("QUORATE_LUA_PATCH"))
    })
}

/// Loads the prelude, and then restores the functions in `COUNTED`, which the prelude has replaced. The original
/// functions count their own work.
fn load_prelude(lua: &Lua, host_table: &Table) -> mlua::Result<()> {
    let mut counted: Vec<(Table, &str, Function)> = Vec::new();
    for (library, names) in COUNTED {
        let library: Table = lua.globals().raw_get(library)?;
        for name in names {
            counted.push((library.clone(), *name, library.raw_get(*name)?));
        }
    }
    lua.load(&**PRELUDE_BYTECODE).set_name("@prelude").call::<()>(host_table)?;
    counted.into_iter().try_for_each(|(library, name, function)| library.raw_set(name, function))
}

/// Installs the hook that charges for the instructions of a script. The hook also charges for any copying, comparing
/// and converting that exceeds the usual cost of an instruction.
fn count_work(lua: &Lua, budget: &Rc<Budget>, control: Function) -> mlua::Result<()> {
    let interval = budget.limits().interval;
    let budget = Rc::clone(budget);
    let every = HookTriggers::new().every_nth_instruction(interval);
    lua.set_global_hook(every, move |_, _| {
        // `collectgarbage("work")` also collects garbage if a lot may have accumulated. The result is negative if the
        // script uses too much memory.
        let work: i64 = if budget.rules >= Rules::Level4 {
            let (work, bytes) = control.call(("work", budget.limits().memory))?;
            budget.lua_bytes.set(bytes);
            work
        } else {
            control.call("work")?
        };
        budget.has_checked_memory();
        match u64::try_from(work) {
            Ok(work) if budget.take(u64::from(interval) + work) => return Ok(VmState::Continue),
            Ok(_) => {}
            Err(_) => budget.end(Reached::Memory),
        }
        // Skip the script's error handlers, each of which could use more time and memory.
        control.call::<()>("abort")?;
        Err(mlua::Error::runtime(BUDGET_EXHAUSTED))
    })
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::UNUSED;
    use crate::Keyspace;
    use crate::entry::BeginEntry as _;

    #[test]
    fn patched_lua_is_linked() {
        assert!(super::has_patched_lua());
    }

    /// Regression: scripts that ran once left 32 MiB of interpreters on every thread.
    #[test]
    fn only_recurring_scripts_keep_their_interpreters() {
        let mut space = Keyspace::default();
        space.set_script_steps(100_000);
        let mut run = |number: u32| {
            space.begin_entry(1000, 7, false);
            let words = ["eval".to_owned(), format!("return {number}"), "0".to_owned()];
            space.work(0).call(&words.map(Bytes::from));
            UNUSED.with_borrow(Vec::len)
        };
        UNUSED.take();
        assert!((0..100).all(|number| run(number) == 1));
        for _ in 0..2 {
            for number in 0..20 {
                run(number);
            }
            assert!((100..110).all(|number| run(number) > 20));
        }
        assert_eq!(run(0), 30);
    }

    #[test]
    fn an_interpreter_is_used_again_unless_a_script_has_changed_it() {
        let run = |script: &str| {
            UNUSED.take();
            let mut space = Keyspace::default();
            space.set_script_steps(100_000);
            space.begin_entry(1000, 7, false);
            let mut reply = None;
            for _ in 0..10 {
                let words = ["eval", script, "1", "k", "v"].map(str::to_owned).map(Bytes::from);
                reply = Some(space.work(0).call(&words));
            }
            // The ten executions share one interpreter, so their garbage adds up.
            let garbage = |it: &super::Interpreter| it.bytes - it.initial_bytes;
            (UNUSED.with_borrow(|all| all.iter().map(garbage).sum::<usize>()), reply)
        };
        for script in [
            "return redis.call('set', KEYS[1], ARGV[1])",
            "return redis.pcall('nothing')",
            "return cjson.encode(cjson.decode('{\"a\":[1,2]}')) .. cmsgpack.pack({1, 2})",
            "local ok, failure = pcall(cjson.decode, '{') return type(failure) .. failure",
            "local json = cjson.new() json.encode_max_depth(3) return json.encode({1})",
            "error('boom')",
            "return (string.gsub('abc', '%w', function(c) return c:upper() end))",
            "local t = {} for i = 1, 99 do t[i] = i end return {unpack(t)}",
            "local f = coroutine.wrap(function() coroutine.yield(1) end) return f()",
            "local function f(n) if n > 0 then return 1 + f(n - 1) end return 0 end return f(40)",
            "for i = 1, 50 do local s = {i} end return math.random(5) .. table.concat({1, 2})",
        ] {
            let (garbage, reply) = run(script);
            assert!(garbage > 1000, "{script}: {garbage} {reply:?}");
        }
        for script in [
            "tostring = type",
            "x = 1",
            "string.trim = type",
            "rawset(_G, 'x', 1)",
            "table.insert(string, 1)",
            "getmetatable('').__index = table",
            "setmetatable(string, {})",
            "setfenv(0, {})",
            "setfenv(1, {})",
            "setfenv(pcall, {})",
            "while true do local s = string.rep('x', 1e6) end",
        ] {
            assert_eq!(run(script).0, 0, "{script}");
        }
    }
}
