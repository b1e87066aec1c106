//! Creates the Lua interpreter for scripts, adds its libraries, and enforces the limits of feature level 1.

use std::rc::Rc;

use mlua::{HookTriggers, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value, VmState};

use super::budget::{BUDGET_EXHAUSTED, Budget, Reached, read, read_slowly};
use super::context::Context;
use super::errors::{is_out_of_memory, message, placed, placed_in_script};
use super::program::Libraries;
use super::{json, library, msgpack, order, packed, text};

/// Creates an interpreter without garbage collection.
pub(super) fn interpreter() -> mlua::Result<Lua> {
    let lua = Lua::new_with(
        StdLib::TABLE | StdLib::STRING | StdLib::MATH,
        LuaOptions::new().catch_rust_panics(false),
    )?;
    lua.gc_stop();
    Ok(lua)
}

/// Feature level 1: creates an interpreter that counts its instructions and its memory.
pub(super) fn machine(budget: &Rc<Budget>) -> mlua::Result<Lua> {
    let lua = interpreter()?;
    lua.set_memory_limit(lua.used_memory() + budget.limits().memory)?;
    let budget = Rc::clone(budget);
    let every = HookTriggers::new().every_nth_instruction(budget.limits().interval);
    lua.set_global_hook(every, move |lua, _| {
        if budget.tick(lua.used_memory()) {
            return Ok(VmState::Continue);
        }
        Err(mlua::Error::runtime(BUDGET_EXHAUSTED))
    })?;
    Ok(lua)
}

/// Adds the libraries of a script.
pub(super) fn add_libraries(
    lua: &Lua,
    host_table: &Table,
    context: &Rc<Context>,
    libraries: Libraries,
) -> mlua::Result<()> {
    let globals = lua.globals();
    let budget = || Rc::clone(&context.budget);
    add_host_functions(lua, host_table, context)?;
    add_string_functions(lua, &globals.raw_get("string")?, &context.budget)?;
    if libraries.json {
        globals.raw_set("cjson", json::library(lua, &context.budget, &context.json)?)?;
    }
    if libraries.msgpack {
        globals.raw_set("cmsgpack", messages(lua, budget())?)?;
    }
    if libraries.structs {
        globals.raw_set("struct", structs(lua, budget())?)?;
    }
    if libraries.os {
        let clock = lua.create_table()?;
        let shared = Rc::clone(context);
        let now = move |_: &Lua, ()| Ok(shared.now_ms.get() as f64 / 1000.0);
        clock.raw_set("clock", lua.create_function(now)?)?;
        globals.raw_set("os", clock)?;
    }
    if libraries.bits {
        globals.raw_set("bit", library::bits(lua, budget())?)?;
    }
    if libraries.math {
        library::chance(lua, &globals.raw_get("math")?, context)?;
    } else {
        globals.raw_set("math", Value::Nil)?;
    }
    let redis = library::redis(lua, &context.budget)?;
    globals.raw_set("redis", &redis)?;
    globals.raw_set("server", redis)
}

/// Adds the functions that `prelude.lua` and the modified Lua call.
fn add_host_functions(lua: &Lua, host_table: &Table, context: &Rc<Context>) -> mlua::Result<()> {
    let budget = &context.budget;
    let shared = Rc::clone(context);
    let choose = lua.create_function(move |_, version: i64| {
        if ![2, 3].contains(&version) {
            return Err(mlua::Error::runtime("RESP version must be 2 or 3."));
        }
        shared.is_resp3.set(version == 3);
        Ok(())
    })?;
    host_table.raw_set("setresp", choose)?;
    let counted = Rc::clone(budget);
    let charge = lua.create_function(move |_, steps: u64| {
        if counted.take_slow(steps, 4) {
            Ok(())
        } else {
            Err(mlua::Error::runtime(BUDGET_EXHAUSTED))
        }
    })?;
    host_table.raw_set("charge", charge)?;
    let counted = Rc::clone(budget);
    host_table.raw_set("is_spent", lua.create_function(move |_, ()| Ok(counted.is_spent()))?)?;
    if budget.is_exact {
        let counted = Rc::clone(budget);
        // As in Redis, the errors of library functions reach the script as strings.
        let failed = lua.create_function(move |lua, value: Value| {
            if is_out_of_memory(&value) {
                counted.end(Reached::Memory);
            }
            match value {
                Value::Error(error) => lua.create_string(message(&error)).map(Value::String),
                value => Ok(value),
            }
        })?;
        host_table.raw_set("failed", failed)?;
    }
    let counted = Rc::clone(budget);
    let next_match = lua.create_function(move |lua, args| {
        placed_in_script(lua, &counted, text::next_match(lua, &counted, args))
    })?;
    host_table.raw_set("next_match", next_match)?;
    let counted = Rc::clone(budget);
    let keys = lua.create_function(move |lua, table: Table| {
        placed_in_script(lua, &counted, order::sorted(lua, &table, &counted))?.into_table(lua)
    })?;
    host_table.raw_set("keys", keys)?;
    let counted = Rc::clone(budget);
    let next = lua.create_function(move |lua, (table, key): (Table, Value)| {
        placed(lua, order::next(lua, &table, &key, &counted))
    })?;
    host_table.raw_set("next", next)?;
    Ok(())
}

/// Replaces the pattern functions of `string` with versions that charge for their work.
fn add_string_functions(lua: &Lua, strings: &Table, budget: &Rc<Budget>) -> mlua::Result<()> {
    let counted = Rc::clone(budget);
    strings.raw_set(
        "find",
        lua.create_function(move |lua, args| placed(lua, text::find(lua, &counted, args)))?,
    )?;
    let counted = Rc::clone(budget);
    let matches =
        lua.create_function(move |lua, args| placed(lua, text::matches(lua, &counted, args)))?;
    strings.raw_set("match", matches)?;
    let counted = Rc::clone(budget);
    strings.raw_set(
        "gsub",
        lua.create_function(move |lua, args| placed(lua, text::gsub(lua, &counted, args)))?,
    )?;
    Ok(())
}

/// `cmsgpack`.
fn messages(lua: &Lua, budget: Rc<Budget>) -> mlua::Result<Table> {
    let library = lua.create_table()?;
    let counted = Rc::clone(&budget);
    let shared = Rc::clone(&budget);
    let pack =
        move |lua: &Lua, values: MultiValue| placed(lua, msgpack::pack(lua, &budget, &values));
    library.raw_set("pack", lua.create_function(pack)?)?;
    let unpack = move |lua: &Lua, text: LuaString| {
        read(&counted, &text)?;
        placed(lua, msgpack::unpack(lua, &counted, &text, i64::MAX, 0)).map(|(values, _)| values)
    };
    library.raw_set("unpack", lua.create_function(unpack)?)?;
    let counted = Rc::clone(&shared);
    let one = move |lua: &Lua, (text, offset): (LuaString, Option<i64>)| {
        let offset = offset.unwrap_or(0);
        let (mut values, end) = placed(lua, msgpack::unpack(lua, &counted, &text, 1, offset))?;
        values.push_front(Value::Integer(end));
        Ok(values)
    };
    library.raw_set("unpack_one", lua.create_function(one)?)?;
    let some = move |lua: &Lua, (text, limit, offset): (LuaString, i64, Option<i64>)| {
        let offset = offset.unwrap_or(0);
        // As in Redis, a limit of 0 at offset 0 means no limit.
        let wants_all = limit == 0 && offset == 0;
        let limit = if wants_all { i64::MAX } else { limit };
        let (mut values, end) = placed(lua, msgpack::unpack(lua, &shared, &text, limit, offset))?;
        if !wants_all {
            values.push_front(Value::Integer(end));
        }
        Ok(values)
    };
    library.raw_set("unpack_limit", lua.create_function(some)?)?;
    Ok(library)
}

/// `struct`.
fn structs(lua: &Lua, budget: Rc<Budget>) -> mlua::Result<Table> {
    /// One character of a format string costs as much as this many characters of text.
    const FORMAT_FACTOR: usize = 64;
    let library = lua.create_table()?;
    let counted = Rc::clone(&budget);
    let pack = move |lua: &Lua, args: MultiValue| {
        if let Some(Value::String(shape)) = args.front() {
            read_slowly(&counted, shape, FORMAT_FACTOR)?;
        }
        placed(lua, packed::pack(lua, &counted, &args))
    };
    library.raw_set("pack", lua.create_function(pack)?)?;
    let counted = Rc::clone(&budget);
    let unpack = move |lua: &Lua, (shape, data, from): (LuaString, LuaString, Option<i64>)| {
        read_slowly(&counted, &shape, FORMAT_FACTOR)?;
        placed(lua, packed::unpack(lua, &counted, (shape, data, from)))
    };
    library.raw_set("unpack", lua.create_function(unpack)?)?;
    let size = move |lua: &Lua, shape: LuaString| {
        read_slowly(&budget, &shape, FORMAT_FACTOR)?;
        placed(lua, packed::size(&shape))
    };
    library.raw_set("size", lua.create_function(size)?)?;
    Ok(library)
}
