//! Converts replies to Lua values, and the results of scripts to replies.

use mlua::{Lua, Result, Table, Value};

use super::budget::{BUDGET_EXHAUSTED, Budget};
use super::context::Context;
use super::order;
use crate::number::{float, shortest};
use crate::reply::{Data, Error, Replies, Reply};
use crate::resp::on_one_line;

/// The maximum depth of nested tables. The limit is needed because a table may contain itself.
const DEPTH_MAX: usize = 100;

/// Converts `reply` to a Lua value, using RESP3 conventions if `is_resp3` is set.
pub(super) fn to_lua(lua: &Lua, budget: &Budget, reply: &Reply, is_resp3: bool) -> Result<Value> {
    let table = |name: &str, value: Value| {
        let table = lua.create_table_with_capacity(0, 1)?;
        table.raw_set(name, value)?;
        Ok(Value::Table(table))
    };
    let text = |text: &[u8]| {
        budget.record_string_len(text.len());
        budget.creates(0, text.len())?;
        Ok::<_, mlua::Error>(Value::String(lua.create_string(text)?))
    };
    match reply {
        Reply::Status(status) => table("ok", text(status.as_bytes())?),
        Reply::Error(Error(error)) => table("err", text(error.as_bytes())?),
        Reply::RawStatus(status) => table("ok", text(status)?),
        Reply::RawError(error) => table("err", text(error)?),
        Reply::Integer(number) => Ok(Value::Number(*number as f64)),
        Reply::Bulk(data) => text(data),
        Reply::Chunks(chunks) => budget.builds(reply.bytes()).and_then(|()| text(&chunks.concat())),
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Double(number) if is_resp3 => {
            table("double", Value::Number(float(number.as_bytes()).unwrap_or(0.0)))
        }
        Reply::Double(number) => text(number.as_bytes()),
        Reply::Verbatim(all) => text(all.as_bytes()),
        Reply::BigNumber(all) | Reply::Formatted(_, all) => text(all),
        Reply::Boolean(flag) if is_resp3 => Ok(Value::Boolean(*flag)),
        Reply::Boolean(flag) => Ok(Value::Number(f64::from(u8::from(*flag)))),
        Reply::Map(all) | Reply::Named(all) if is_resp3 => {
            let map = lua.create_table_with_capacity(0, all.len() / 2)?;
            for [key, value] in all.as_chunks().0 {
                let key = to_lua(lua, budget, key, is_resp3)?;
                map.raw_set(key, to_lua(lua, budget, value, is_resp3)?)?;
            }
            table("map", Value::Table(map))
        }
        Reply::Set(all) if is_resp3 => {
            let set = lua.create_table_with_capacity(0, all.len())?;
            for one in all {
                set.raw_set(to_lua(lua, budget, one, is_resp3)?, true)?;
            }
            table("set", Value::Table(set))
        }
        Reply::Pairs(all) | Reply::Named(all) if is_resp3 || matches!(reply, Reply::Named(_)) => {
            let pairs = all.chunks(2).map(|pair| Reply::Array(pair.to_vec())).collect();
            to_lua(lua, budget, &Reply::Array(pairs), is_resp3)
        }
        Reply::Traced(reply, _) => to_lua(lua, budget, reply, is_resp3),
        Reply::Array(all)
        | Reply::Map(all)
        | Reply::Set(all)
        | Reply::Pairs(all)
        | Reply::Named(all)
        | Reply::Push(all) => {
            budget.creates(all.len(), 0)?;
            let array = lua.create_table_with_capacity(all.len(), 0)?;
            for (at, one) in all.iter().enumerate() {
                array.raw_set(at + 1, to_lua(lua, budget, one, is_resp3)?)?;
            }
            Ok(Value::Table(array))
        }
    }
}

/// Converts the result of a script to a reply.
pub(super) fn to_reply(lua: &Lua, value: &Value, depth: usize, context: &Context) -> Result<Reply> {
    let budget = &*context.budget;
    // Charge for every value, because a table may contain the same table many times.
    charge(budget, 10, size_of::<Reply>())?;
    Ok(match value {
        // Booleans stay booleans after `redis.setresp(3)`.
        Value::Boolean(flag) if budget.is_exact && context.is_resp3.get() => Reply::Boolean(*flag),
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(*number),
        Value::Number(number) => Reply::Integer(whole(*number)),
        Value::String(text) => Reply::Bulk(copy(&text.as_bytes(), budget)?),
        Value::Table(_) if depth > DEPTH_MAX => {
            Reply::Error(Error::new("ERR reached lua stack limit"))
        }
        Value::Table(table) => table_reply(lua, table, depth, context)?,
        _ => Reply::Null,
    })
}

/// Charges for a part of a reply.
fn charge(budget: &Budget, steps: u64, bytes: usize) -> Result<()> {
    let is_left = budget.take_slow(steps, 10) && budget.answers(bytes);
    if is_left { Ok(()) } else { Err(mlua::Error::runtime(BUDGET_EXHAUSTED)) }
}

/// Charges for text that is copied into a reply.
fn charge_text(budget: &Budget, text: &[u8]) -> Result<()> {
    charge(budget, text.len() as u64 / 50, text.len())
}

fn copy(text: &[u8], budget: &Budget) -> Result<Data> {
    charge_text(budget, text)?;
    Ok(Data::from(text))
}

/// Converts a float to an integer as x86 processors do: a value that is out of range becomes `i64::MIN`.
fn whole(number: f64) -> i64 {
    let fits = number > -9.3e18 && number < 9_223_372_036_854_775_807.0;
    if fits { number as i64 } else { i64::MIN }
}

/// Converts a script's message to the text of a reply. At feature level 1, the text is escaped.
pub(super) fn text_of(message: &[u8], budget: &Budget) -> Vec<u8> {
    if budget.is_exact { message.to_vec() } else { message.escape_ascii().collect() }
}

/// Converts a script's message to a single line of text.
fn line(message: &[u8], budget: &Budget) -> Result<Vec<u8>> {
    if budget.is_exact {
        charge_text(budget, message)?;
        return Ok(on_one_line(message).into_owned());
    }
    // Level 1 does not limit the size of messages. To save memory, omit the text once the reply is too large to be sent
    // anyway.
    if budget.answered() > Replies::REPLY_BYTES_MAX {
        return Ok(Vec::new());
    }
    let text = message.escape_ascii().to_string();
    let text = text.replace("\\r", " ").replace("\\n", " ");
    let text = text.replace("\\'", "'").replace("\\\"", "\"").into_bytes();
    budget.answers(text.len());
    Ok(text)
}

/// The reply for a table that represents a big number or a verbatim string.
fn text_reply(table: &Table, budget: &Budget) -> Result<Option<Reply>> {
    if let Value::String(number) = table.raw_get("big_number")? {
        return Ok(Some(Reply::BigNumber(line(&number.as_bytes(), budget)?.into())));
    }
    let Value::Table(verbatim) = table.raw_get("verbatim_string")? else { return Ok(None) };
    let (Value::String(text), Value::String(format)) =
        (verbatim.raw_get("string")?, verbatim.raw_get("format")?)
    else {
        return Ok(None);
    };
    // As in Redis, the name of the format has three characters.
    let mut name = *b"   ";
    name.iter_mut().zip(format.as_bytes().iter()).for_each(|(to, from)| *to = *from);
    Ok(Some(Reply::Formatted(name, copy(&text.as_bytes(), budget)?)))
}

fn table_reply(lua: &Lua, table: &Table, depth: usize, context: &Context) -> Result<Reply> {
    let budget = &*context.budget;
    if let Value::String(text) = table.raw_get("err")? {
        let text = text.as_bytes();
        let text = text.strip_prefix(b"-").unwrap_or(&text);
        return Ok(Reply::script_error(line(text, budget)?));
    }
    if let Value::String(text) = table.raw_get("ok")? {
        return Ok(Reply::script_status(line(&text.as_bytes(), budget)?));
    }
    match table.raw_get("double")? {
        Value::Number(number) if number.is_nan() && budget.is_exact => {
            return Ok(Reply::Double("nan".to_owned()));
        }
        Value::Number(number) => return Ok(Reply::Double(shortest(number))),
        Value::Integer(number) => return Ok(Reply::Double(shortest(number as f64))),
        _ => {}
    }
    if budget.is_exact
        && let Some(text) = text_reply(table, budget)?
    {
        return Ok(text);
    }
    if let Value::Table(map) = table.raw_get("map")? {
        let mut all = Vec::new();
        order::sorted(lua, &map, budget)?.visit(|key, value| {
            all.push(to_reply(lua, key, depth + 1, context)?);
            all.push(to_reply(lua, value, depth + 1, context)?);
            Ok(())
        })?;
        return Ok(Reply::Map(all));
    }
    if let Value::Table(set) = table.raw_get("set")? {
        let mut all = Vec::new();
        order::sorted(lua, &set, budget)?.visit(|key, _| {
            all.push(to_reply(lua, key, depth + 1, context)?);
            Ok(())
        })?;
        return Ok(Reply::Set(all));
    }
    let mut all = Vec::new();
    for place in 1.. {
        let value: Value = table.raw_get(place)?;
        if value.is_nil() {
            break;
        }
        all.push(to_reply(lua, &value, depth + 1, context)?);
    }
    Ok(Reply::Array(all))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;
    use crate::script::budget::ScriptLimits;

    /// Regression: a reply that repeated a table with a long message could take all memory.
    #[test]
    fn message_in_a_reply_that_is_too_large_is_omitted_at_level_1() {
        let lua = Lua::new();
        let status: Value = lua.load("return {{ok = 'a'}}").eval().expect("this is Lua");
        let reply = |answered| {
            let budget = Budget::new(ScriptLimits::of(Rules::Level1), Rules::Level1);
            budget.answers(answered);
            to_reply(&lua, &status, 0, &Context::new(budget)).expect("the budget is not spent")
        };
        let expected = |text: &'static str| Reply::Array(vec![Reply::Status(text.into())]);
        assert_eq!(reply(0), expected("a"));
        assert_eq!(reply(Replies::REPLY_BYTES_MAX), expected(""));
    }
}
