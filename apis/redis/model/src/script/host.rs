//! The execution of a script, with the commands that it calls.

use std::borrow::Cow;
use std::cell::{Cell, RefCell};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use mlua::{Function, Lua, LuaString, MultiValue, Table, Value};

use super::budget::{BUDGET_EXHAUSTED, Reached};
use super::bytecode::PRELUDE_BYTECODE;
use super::context::Context;
use super::errors::{SETUP_WORKS, is_memory_error, is_out_of_memory, message};
use super::header::Flags;
use super::interpreter::{Ended, Interpreter};
use super::program::Libraries;
use super::{convert, machine};
use crate::Rules;
use crate::commands::{check_in_script, full_name};
use crate::keyspace::chunked::STRING_BYTES_MAX;
use crate::keyspace::{ChangeCounts, Work};
use crate::number::shortest;
use crate::reply::{Error, Reply};
use crate::spec::{Args, Find, Run, Spec, flag};

/// A script with its arguments.
pub(super) struct Script<'a> {
    pub(super) source: &'a [u8],
    pub(super) checksum: String,
    pub(super) keys: Args<'a>,
    pub(super) arguments: Args<'a>,
    pub(super) only_reads: bool,
    /// Looks up the commands that the script calls.
    pub(super) find: Find,
}

/// The state of a script that is being executed.
pub(super) struct Host<'a, 'w> {
    work: RefCell<&'a mut Work<'w>>,
    context: Rc<Context>,
    find: Find,
    only_reads: bool,
    /// Whether the keys had reached the memory limit before the script started. If so, the first command that needs
    /// memory is refused.
    began_out_of_memory: bool,
    /// The result of [`Keyspace::changes`] before the script started.
    ///
    /// [`Keyspace::changes`]: crate::Keyspace::changes
    began_changes: ChangeCounts,
    /// The memory of the keys before the script started.
    began_bytes: usize,
    /// The memory that the keys may take while the script runs.
    bytes_max: u64,
    /// The database that the script has selected.
    database: Cell<usize>,
    /// The line of the script at which a command was last called.
    pub(super) line: Cell<usize>,
    /// The error of the last command that failed.
    command_error: RefCell<Cow<'static, str>>,
}

/// The arguments with which a script calls a command.
enum Arguments {
    Listed(MultiValue),
    /// A table with this many arguments. They are read one at a time, because Lua has only about 8000 slots for
    /// references from Rust.
    Packed(Table, usize),
}

impl Arguments {
    fn len(&self) -> usize {
        match self {
            Arguments::Listed(values) => values.len(),
            Arguments::Packed(_, count) => *count,
        }
    }

    /// Passes the argument at position `at`, counted from 0, to `read`.
    fn with<T>(&self, at: usize, read: impl FnOnce(&Value) -> T) -> T {
        match self {
            Arguments::Listed(values) => read(&values[at]),
            Arguments::Packed(table, _) => read(&table.raw_get(at + 1).unwrap_or(Value::Nil)),
        }
    }

    /// The total length of the strings.
    fn text_bytes(&self) -> usize {
        let bytes = |value: &Value| value.as_string().map_or(0, |text| text.as_bytes().len());
        (0..self.len()).map(|at| self.with(at, bytes)).sum()
    }
}

impl<'a, 'w> Host<'a, 'w> {
    /// Prepares the execution of a script in an interpreter with this context.
    pub(super) fn new(
        work: &'a mut Work<'w>,
        context: &Rc<Context>,
        only_reads: bool,
        flags: Option<Flags>,
        find: Find,
    ) -> Self {
        context.begin(work.random(), work.now_ms());
        Host {
            began_out_of_memory: work.space.is_out_of_memory
                && !flags.is_some_and(|flags| flags.allows_oom),
            began_changes: work.space.changes(),
            began_bytes: work.space.bytes(),
            bytes_max: work.space.bytes_max_within(),
            database: Cell::new(work.number),
            work: RefCell::new(work),
            context: Rc::clone(context),
            find,
            only_reads: only_reads || flags.is_some_and(|flags| flags.only_reads),
            line: Cell::new(1),
            command_error: RefCell::default(),
        }
    }

    /// Executes a script.
    pub(super) fn run(
        &self,
        interpreter: &Interpreter,
        script: &Script<'_>,
    ) -> mlua::Result<(Reply, Ended)> {
        let lua = &interpreter.lua;
        lua.scope(|scope| {
            let call = scope.create_function(|lua, args| self.call(lua, &Arguments::Listed(args)));
            call.and_then(|call| interpreter.host_table.raw_set("call", call)).expect(SETUP_WORKS);
            if self.context.budget.rules >= Rules::Level3 {
                let permits =
                    scope.create_function(|_, args| self.permits(&Arguments::Listed(args)));
                let set = |permits| interpreter.host_table.raw_set("permits", permits);
                permits.and_then(set).expect(SETUP_WORKS);
                let call = scope.create_function(|lua, (table, count)| {
                    self.call(lua, &Arguments::Packed(table, count))
                });
                let set = |call| interpreter.host_table.raw_set("call_packed", call);
                call.and_then(set).expect(SETUP_WORKS);
            }
            self.set_arguments(lua, script)?;
            interpreter.begin();
            let (is_done, value) = interpreter.protected.call(&interpreter.script)?;
            Ok((self.reply(lua, is_done, value, script)?, interpreter.end()?))
        })
    }

    /// Feature level 1: executes `function` in a new interpreter.
    pub(super) fn run_once(
        &self,
        lua: &Lua,
        function: Function,
        script: &Script<'_>,
    ) -> mlua::Result<Reply> {
        lua.scope(|scope| {
            let table = lua.create_table()?;
            table.raw_set(
                "call",
                scope.create_function(|lua, args| self.call(lua, &Arguments::Listed(args)))?,
            )?;
            let libraries = Libraries::of(script.source);
            limited_setup(machine::add_libraries(lua, &table, &self.context, libraries))?;
            self.set_arguments(lua, script)?;
            // Call the script through `pcall`, which returns the error value itself, even if it is a table.
            let protected: Function = lua.globals().raw_get("pcall")?;
            limited_setup(lua.load(&**PRELUDE_BYTECODE).set_name("@prelude").call(table))?;
            self.context.budget.begin(lua.used_memory());
            let (is_done, value) = protected.call(function)?;
            self.reply(lua, is_done, value, script)
        })
    }

    fn set_arguments(&self, lua: &Lua, script: &Script<'_>) -> mlua::Result<()> {
        let given = |arguments: Args<'_>| -> mlua::Result<Table> {
            arguments.iter().for_each(|it| self.context.budget.record_string_len(it.len()));
            let strings = arguments.iter().map(|it| lua.create_string(it));
            if !self.context.budget.is_exact {
                // At level 1, creating the table fails for more than 8000 arguments.
                return lua.create_sequence_from(strings.collect::<mlua::Result<Vec<_>>>()?);
            }
            let table = lua.create_table_with_capacity(arguments.len(), 0)?;
            for (at, string) in strings.enumerate() {
                table.raw_set(at + 1, string?)?;
            }
            Ok(table)
        };
        lua.globals().raw_set("KEYS", given(script.keys)?)?;
        lua.globals().raw_set("ARGV", given(script.arguments)?)
    }

    /// Converts the results of `pcall` to the script's reply.
    fn reply(
        &self,
        lua: &Lua,
        is_done: bool,
        value: Value,
        script: &Script<'_>,
    ) -> mlua::Result<Reply> {
        let budget = &self.context.budget;
        if is_done && !budget.is_spent() {
            return convert::to_reply(lua, &value, 0, &self.context);
        }
        if budget.is_exact && is_out_of_memory(&value) {
            budget.end(Reached::Memory);
        }
        Ok(self.failure(&value, &script.checksum))
    }

    /// Executes a command. On failure, returns nil and the error text.
    fn call(&self, lua: &Lua, args: &Arguments) -> mlua::Result<(Value, Option<LuaString>)> {
        // Take the line number from stack level 2, which is the script. Stack level 1 is a function of the prelude.
        let line = lua.inspect_stack(2, |frame| frame.current_line()).flatten();
        self.line.set(line.unwrap_or(self.line.get()));
        // Check the memory limit before converting the arguments, because the conversion can need far more memory than
        // the Lua values do. Lua stores a repeated string only once, but each argument of a command is a separate copy.
        let text_bytes = args.text_bytes();
        if self.context.budget.is_exact && !self.context.budget.has_room(text_bytes) {
            return Err(mlua::Error::runtime(BUDGET_EXHAUSTED));
        }
        self.context.budget.builds(text_bytes)?;
        let (reply, bytes) = match self.given(args, text_bytes) {
            Ok(arguments) => {
                (self.traced(&arguments), arguments.iter().map(Bytes::len).sum::<usize>())
            }
            Err(error) => (Reply::Error(error), 0),
        };
        let written = if self.context.budget.is_exact { bytes / 8 } else { bytes / 50 };
        if !self.context.budget.take(100 + cost(&reply) + written as u64) {
            return Err(mlua::Error::runtime(BUDGET_EXHAUSTED));
        }
        match reply {
            Reply::Error(Error(text)) => {
                let message = lua.create_string(&*text)?;
                self.command_error.replace(text);
                Ok((Value::Nil, Some(message)))
            }
            reply => {
                let value = convert::to_lua(
                    lua,
                    &self.context.budget,
                    &reply,
                    self.context.is_resp3.get(),
                )?;
                if !self.context.budget.is_exact {
                    // Strings in the reply do not count as allocated by the script.
                    self.context.budget.begin(lua.used_memory());
                }
                Ok((value, None))
            }
        }
    }

    /// Whether the user of the script may execute a command. On failure, returns false and the error text.
    fn permits(&self, args: &Arguments) -> mlua::Result<(bool, Option<String>)> {
        let budget = &self.context.budget;
        let text_bytes = args.text_bytes();
        if !budget.has_room(text_bytes) || !budget.take(100 + text_bytes as u64 / 8) {
            return Err(mlua::Error::runtime(BUDGET_EXHAUSTED));
        }
        let is_permitted = self.given(args, text_bytes).and_then(|arguments| {
            let unknown = Error::new("ERR Invalid command passed to redis.acl_check_cmd()");
            let (spec, _) = (self.find)(&arguments[0]).ok_or(unknown)?;
            if !spec.takes(arguments.len()) {
                return Err(Error::new("ERR Wrong number of args for redis.acl_check_cmd()"));
            }
            let guard = self.work.borrow().guard;
            Ok(guard.is_none_or(|guard| guard(self.database.get(), &arguments).is_ok()))
        });
        Ok(match is_permitted {
            Ok(is_permitted) => (is_permitted, None),
            Err(Error(text)) => {
                self.command_error.replace(text.clone());
                (false, Some(text.into_owned()))
            }
        })
    }

    /// Chooses between two wordings of an error: `text` (that of Redis 7.2) from level 2 on, and `before` (that of
    /// release 0.2.0) at level 1. All members must use the same wording, because a script can store the error text in a
    /// key.
    fn worded(&self, text: &'static str, before: &'static str) -> Error {
        Error::new(if self.context.budget.is_exact { text } else { before })
    }

    /// Converts the Lua arguments of a call to those of a command. `text_bytes` is the total length of their strings.
    fn given(&self, args: &Arguments, text_bytes: usize) -> Result<Vec<Bytes>, Error> {
        let count = args.len();
        if count == 0 {
            let text = "ERR Please specify at least one argument for this redis lib call";
            return Err(self.worded(text, "ERR Please specify at least one argument for this call"));
        }
        // All strings share one allocation.
        let mut texts = BytesMut::with_capacity(text_bytes);
        let mut convert = |value: &Value| match value {
            Value::String(text) => {
                texts.extend_from_slice(&text.as_bytes());
                Ok(texts.split().freeze())
            }
            Value::Integer(number) => Ok(Bytes::from(number.to_string())),
            Value::Number(number) => {
                self.context.budget.take_extra(100);
                Ok(Bytes::from(shortest(*number)))
            }
            _ => {
                let text = "ERR Lua redis lib command arguments must be strings or integers";
                Err(self.worded(text, "ERR Command arguments must be strings or integers"))
            }
        };
        let mut arguments = Vec::with_capacity(count);
        for at in 0..count {
            arguments.push(args.with(at, &mut convert)?);
        }
        Ok(arguments)
    }

    /// Like [`Host::carry_out`], but also records the command for INFO, MONITOR and SLOWLOG.
    fn traced(&self, arguments: &[Bytes]) -> Reply {
        let began = self.work.borrow().space.trace.now();
        let result = self.carry_out(arguments);
        let name = (self.find)(&arguments[0]).map(|(spec, _)| full_name(spec.name, arguments));
        let trace = &mut self.work.borrow_mut().space.trace;
        trace.count(name, &result);
        trace.add(self.database.get(), arguments, &result, began);
        result.unwrap_or_else(Reply::Error)
    }

    /// Executes a command, unless it is refused.
    fn carry_out(&self, arguments: &[Bytes]) -> Result<Reply, Error> {
        let is = |word: &str| arguments[0].eq_ignore_ascii_case(word.as_bytes());
        let rules = self.work.borrow().space.rules;
        let Some((spec, _)) = (self.find)(&arguments[0]).filter(|(spec, _)| spec.since <= rules)
        else {
            let text = "ERR Unknown Redis command called from script";
            return Err(self.worded(text, "ERR Unknown command called from script"));
        };
        if !spec.takes(arguments.len()) {
            let text = "ERR Wrong number of args calling Redis command from script";
            return Err(self.worded(text, "ERR Wrong number of args calling command from script"));
        }
        let is_too_long = |argument: &Bytes| argument.len() > STRING_BYTES_MAX;
        if self.work.borrow().space.rules >= Rules::Level2 && arguments.iter().any(is_too_long) {
            return Err(Error::new("ERR string exceeds maximum allowed size (proto-max-bulk-len)"));
        }
        let mut work = self.work.borrow_mut();
        if is("select") {
            let refusal = Error::NOT_AN_INTEGER;
            let number = crate::keyspace::view::database(&arguments[1], refusal);
            return Ok(number.map_or_else(Reply::Error, |number| {
                self.database.set(number);
                Reply::OK
            }));
        }
        if is("ping") && arguments.len() > 2 && work.space.rules >= Rules::Level2 {
            return Ok(Reply::Error(Error::wrong_number("ping")));
        }
        if is("ping") || is("echo") {
            return Ok(arguments.get(1).map_or(Reply::Status("PONG".into()), Reply::text));
        }
        if is("time") {
            let now_us = work.time_us();
            let parts = [now_us / 1_000_000, now_us % 1_000_000];
            let parts = parts.iter().map(|part| Reply::text(part.to_string()));
            return Ok(Reply::Array(parts.collect()));
        }
        if is("wait") && work.space.rules >= Rules::Level2 {
            // WAIT returns 0, because scripts must not block, and the log does not record which members acknowledged a
            // write.
            return Ok(Reply::Integer(0));
        }
        if matches!(spec.run, Run::Session) || spec.is(flag::NOSCRIPT) && !spec.is(flag::BLOCKING) {
            return Err(Error::new("ERR This Redis command is not allowed from script"));
        }
        if self.only_reads && matches!(spec.run, Run::Write(_)) {
            let text = "ERR Write commands are not allowed from read-only scripts.";
            return Err(Error::new(text));
        }
        self.execute(&mut work.of(self.database.get()), spec, arguments)
    }

    /// Executes a command on keys, unless it is refused.
    fn execute(
        &self,
        work: &mut Work<'_>,
        spec: &Spec,
        arguments: &[Bytes],
    ) -> Result<Reply, Error> {
        if let Some(guard) = work.guard {
            self.context.budget.take_extra(40 + 15 * arguments.len());
            guard(self.database.get(), arguments)?;
        }
        if work.space.rules >= Rules::Level2
            && matches!(spec.name, "xread" | "xreadgroup")
            && let Err(refusal) = check_in_script(arguments)
        {
            return Ok(Reply::Error(refusal));
        }
        if !self.context.budget.take(work.view().steps(spec, arguments)) {
            return Err(Error::new("ERR the script takes too many steps"));
        }
        let has_changes = work.space.changes() != self.began_changes;
        let is_out_of_memory = self.is_out_of_memory(work, has_changes);
        let counted = work.space.command_steps();
        work.space.set_lua_bytes(self.context.budget.lua_bytes.get());
        work.space.set_script_steps_left(Some(self.context.budget.left()));
        let reply = work.call_within(spec, arguments, is_out_of_memory);
        work.space.set_script_steps_left(None);
        work.space.set_lua_bytes(0);
        if let Some(limit) = work.space.exceeded() {
            // Undoing the script frees its memory, but the task has to fail all the same.
            work.space.exceed(limit);
            self.context.budget.end(Reached::Room);
            return Err(limit.error("script"));
        }
        self.context.budget.limit_memory(work.space.script_limits().memory);
        // Charge the script for the work beyond the estimate, which the command has counted while it ran.
        let metered = work.space.command_steps() - counted;
        if metered > 0 && !self.context.budget.take(metered) {
            return Err(Error::new("ERR the script takes too many steps"));
        }
        if self.context.budget.is_exact
            && has_changes
            && reply == Reply::Error(Error::OUT_OF_MEMORY)
        {
            self.context.budget.end(Reached::Keys);
        }
        if spec.is(flag::DENYOOM)
            && !work.space.has_room_for(0)
            && work.space.bytes() > self.began_bytes
        {
            self.context.budget.end(Reached::Room);
        }
        Ok(reply)
    }

    /// Whether a command that needs memory is refused.
    fn is_out_of_memory(&self, work: &Work<'_>, has_changes: bool) -> bool {
        if !self.context.budget.is_exact {
            return work.space.is_out_of_memory || work.space.is_overfull();
        }
        // As in Redis, the usual memory limit applies only before the script's first change. Otherwise, a script that
        // moves an element could fail between removing and inserting it, and the element would be lost.
        if has_changes {
            work.space.bytes() as u64 > self.bytes_max
        } else {
            self.began_out_of_memory
        }
    }

    /// The error for a failed script.
    fn failure(&self, value: &Value, checksum: &str) -> Reply {
        let budget = &self.context.budget;
        let text: Vec<u8> = match value {
            _ if budget.is_spent() => BUDGET_EXHAUSTED.into(),
            Value::String(text) if budget.is_exact => convert::text_of(&text.as_bytes(), budget),
            Value::String(text) => {
                text.as_bytes().escape_ascii().to_string().replace("\\'", "'").into()
            }
            Value::Table(table) => {
                let text = table.raw_get::<Option<LuaString>>("err").ok().flatten();
                let text = text.map(|text| convert::text_of(&text.as_bytes(), budget));
                text.unwrap_or_else(|| "ERR the script failed with a table".into())
            }
            Value::Error(error) => message(error).into(),
            other => format!("the script failed with a {}", other.type_name()).into(),
        };
        let line = text.strip_prefix(b"user_script:").and_then(|rest| {
            let line = rest.split(|byte| *byte == b':').next()?;
            std::str::from_utf8(line).ok()?.parse().ok()
        });
        let line: usize = line.unwrap_or(self.line.get());
        let has_code = if budget.is_exact {
            // As in Redis, only the errors of commands begin with a code.
            let known = self.command_error.borrow();
            value.as_string().is_some_and(|text| &*text.as_bytes() == known.as_bytes())
        } else {
            text.split(|byte| *byte == b' ')
                .next()
                .is_some_and(|word| word.len() > 1 && word.iter().all(u8::is_ascii_uppercase))
        };
        let code = if has_code || matches!(value, Value::Table(_)) { "" } else { "ERR " };
        let place = format!(" script: {checksum}, on @user_script:{line}.");
        Reply::script_error([code.as_bytes(), &text, place.as_bytes()].concat())
    }
}

/// Panics if a setup step at level 1 has failed, unless the step ran out of memory. Running out of memory is
/// deterministic: it happens on every member if the script's arguments are too large.
fn limited_setup(result: mlua::Result<()>) -> mlua::Result<()> {
    if !result.as_ref().is_err_and(is_memory_error) {
        result.expect(SETUP_WORKS);
        return Ok(());
    }
    result
}

/// The number of steps for converting a reply to Lua values.
fn cost(reply: &Reply) -> u64 {
    match reply {
        Reply::Bulk(data) => data.len() as u64 / 100 + 10,
        Reply::Chunks(chunks) => {
            chunks.iter().map(|data| data.len() as u64).sum::<u64>() / 100 + 10
        }
        Reply::Array(all)
        | Reply::Map(all)
        | Reply::Set(all)
        | Reply::Pairs(all)
        | Reply::Named(all) => all.iter().map(cost).sum::<u64>() + 10,
        _ => 10,
    }
}
