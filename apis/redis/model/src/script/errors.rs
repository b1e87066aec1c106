//! Lua errors: formats their texts, adds their positions in the script, and detects out-of-memory errors.

use mlua::{Lua, Value};

use super::budget::Budget;

/// The panic message if our own code fails to prepare an interpreter. Returning an error instead would make this member
/// skip the writes of a script that the other members execute.
pub(super) const SETUP_WORKS: &str = "the setup of an interpreter does not depend on the script";

/// Removes memory addresses, which differ between members.
fn masked(text: &str) -> String {
    let mut parts = text.split(": 0x");
    let begin = parts.next().unwrap_or_default().to_owned();
    parts.fold(begin, |all, part| {
        all + ": hidden" + part.trim_start_matches(|letter: char| letter.is_ascii_hexdigit())
    })
}

pub(super) fn message(error: &mlua::Error) -> String {
    match error {
        mlua::Error::SyntaxError { message, .. } | mlua::Error::RuntimeError(message) => {
            masked(message.split("\nstack traceback").next().unwrap_or_default())
        }
        mlua::Error::CallbackError { cause, .. } => message(cause),
        mlua::Error::MemoryError(_) => "not enough memory".to_owned(),
        other => other.to_string(),
    }
}

/// Whether a script failed with `value` because it reached its memory limit.
pub(super) fn is_out_of_memory(value: &Value) -> bool {
    match value {
        Value::String(text) => text.as_bytes() == *b"not enough memory",
        Value::Error(error) => is_memory_error(error),
        _ => false,
    }
}

pub(super) fn is_memory_error(error: &mlua::Error) -> bool {
    match error {
        mlua::Error::MemoryError(_) => true,
        mlua::Error::CallbackError { cause, .. } => is_memory_error(cause),
        _ => false,
    }
}

/// Adds the position of the call to an error, as Lua's own functions do.
pub(super) fn placed<T>(lua: &Lua, result: mlua::Result<T>) -> mlua::Result<T> {
    placed_at(lua, 1, result)
}

/// Like [`placed`], but for a function that the prelude calls on behalf of a script. The error gets the line number of
/// the call in the script. At level 1, it gets a line number in the prelude instead.
pub(super) fn placed_in_script<T>(
    lua: &Lua,
    budget: &Budget,
    result: mlua::Result<T>,
) -> mlua::Result<T> {
    placed_at(lua, if budget.is_exact { 2 } else { 1 }, result)
}

/// Adds the position of the call at `level` of the stack to an error.
fn placed_at<T>(lua: &Lua, level: usize, result: mlua::Result<T>) -> mlua::Result<T> {
    result.map_err(|error| {
        let line = lua.inspect_stack(level, |frame| frame.current_line()).flatten();
        let place = line.map_or(String::new(), |line| format!("user_script:{line}: "));
        mlua::Error::runtime(place + &message(&error))
    })
}
