//! Our own Lua files, compiled once.

use std::sync::LazyLock;

use mlua::{Lua, LuaOptions, StdLib};

/// The prelude, compiled once.
pub(super) static PRELUDE_BYTECODE: LazyLock<Vec<u8>> =
    LazyLock::new(|| own_code(include_str!("prelude.lua")));

/// Runs before the prelude, from level 2 on.
pub(super) static LIMITS: LazyLock<Vec<u8>> =
    LazyLock::new(|| own_code(include_str!("limits.lua")));

/// Runs after the prelude, from level 3 on.
pub(super) static LEVEL_3: LazyLock<Vec<u8>> =
    LazyLock::new(|| own_code(include_str!("level_3.lua")));

/// The name of our own code in stack traces. At level 1, a script can store a stack trace in a key, so the name must be
/// the same as in release 0.2.0.
const OWN_NAME: &str = "@redis/src/script/mod.rs:53";

fn own_code(source: &str) -> Vec<u8> {
    let lua = Lua::new_with(StdLib::NONE, LuaOptions::default());
    let code = lua.and_then(|lua| {
        lua.load(source).set_name(OWN_NAME).into_function().map(|it| it.dump(true))
    });
    code.expect("our own code is Lua")
}
