//! `cjson.decode` at level 1, which accepts only JSON.

use mlua::{Error, Lua, Result, Value};

pub(super) fn decode(lua: &Lua, text: &[u8]) -> Result<Value> {
    let read = serde_json::from_slice::<serde_json::Value>(text).map_err(|error| {
        let at = error.column().max(1);
        Error::runtime(format!("Expected value but found invalid token at character {at}"))
    })?;
    made(lua, &read)
}

fn made(lua: &Lua, read: &serde_json::Value) -> Result<Value> {
    Ok(match read {
        serde_json::Value::Null => Value::NULL,
        serde_json::Value::Bool(flag) => Value::Boolean(*flag),
        serde_json::Value::Number(number) => Value::Number(number.as_f64().unwrap_or(f64::NAN)),
        serde_json::Value::String(text) => Value::String(lua.create_string(text)?),
        serde_json::Value::Array(all) => {
            let table = lua.create_table_with_capacity(all.len(), 0)?;
            for (at, one) in all.iter().enumerate() {
                table.raw_set(at + 1, made(lua, one)?)?;
            }
            Value::Table(table)
        }
        serde_json::Value::Object(all) => {
            let table = lua.create_table_with_capacity(0, all.len())?;
            for (key, one) in all {
                table.raw_set(lua.create_string(key)?, made(lua, one)?)?;
            }
            Value::Table(table)
        }
    })
}
