//! `string.find`, `match`, `gmatch` and `gsub`, with counted steps.

use memchr::memmem;
use mlua::{Error, Function, Lua, LuaString, MultiValue, Result, Table, Value, Variadic};

use super::budget::{BUDGET_EXHAUSTED, Budget};
use super::errors::message;
use super::pattern::{self, Capture, Failure, Steps};

/// Calls `look` with the remaining steps, and charges for the steps that it uses.
fn counted<T>(
    budget: &Budget,
    pattern: &[u8],
    look: impl FnOnce(&mut Steps) -> std::result::Result<T, Failure>,
) -> Result<T> {
    /// The fixed cost of a match. The first value applies at level 1, the second from level 2 on.
    const MATCH_STEPS: [u64; 2] = [50, 10];
    budget.take(MATCH_STEPS[usize::from(budget.is_exact)]);
    let before = budget.left();
    let mut steps = Steps { left: before, is_exact: budget.is_exact };
    let found = look(&mut steps);
    budget.take(before - steps.left);
    budget.take_extra((before - steps.left) as usize / 2);
    found.map_err(|failure| match failure {
        // Charge for the whole pattern, because finding the error may have required scanning all of it.
        Failure::Malformed(text) => {
            budget.scans(pattern.len()).err().unwrap_or_else(|| Error::runtime(text))
        }
        Failure::Spent => {
            budget.take(before);
            // Using exactly all steps does not exceed the limit, and the script would not be undone.
            budget.take_extra(1);
            Error::runtime(BUDGET_EXHAUSTED)
        }
    })
}

fn value(lua: &Lua, subject: &[u8], capture: Capture) -> Result<Value> {
    Ok(match capture {
        Capture::Part(start, end) => Value::String(lua.create_string(&subject[start..end])?),
        Capture::Position(at) => Value::Integer(at as i64 + 1),
    })
}

/// The results of a match: its captures, or the whole match if there are none.
fn values(
    lua: &Lua,
    budget: &Budget,
    subject: &[u8],
    (start, end, captures): &(usize, usize, Vec<Capture>),
) -> Result<Vec<Value>> {
    // Check the total size of the captures. It can exceed the size of the subject, because nested captures each copy
    // the same part of the subject.
    budget.captures(captures.iter().map(|capture| capture.len()).sum())?;
    if captures.is_empty() {
        return Ok(vec![value(lua, subject, Capture::Part(*start, *end))?]);
    }
    captures.iter().map(|capture| value(lua, subject, *capture)).collect()
}

/// Converts an optional 1-based position into a 0-based offset. Level 1 keeps a bug: it treats position 0 as the end of
/// the string.
fn begin(init: Option<i64>, len: usize, budget: &Budget) -> usize {
    match init.unwrap_or(1) {
        0 if budget.is_exact => 0,
        init if init > 0 => usize::try_from(init - 1).unwrap_or(usize::MAX),
        init => len.saturating_sub(usize::try_from(init.unsigned_abs()).unwrap_or(usize::MAX)),
    }
    .min(len)
}

type Search = (LuaString, LuaString, Option<i64>, Option<Value>);

pub(super) fn find(lua: &Lua, budget: &Budget, search: Search) -> Result<MultiValue> {
    let (subject, pattern, init, is_plain) = search;
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let from = begin(init, subject.len(), budget);
    let is_plain =
        is_plain.is_some_and(|plain| !matches!(plain, Value::Nil | Value::Boolean(false)));
    budget.scans(pattern.len())?;
    if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let rest = &subject[from..];
        let at = memmem::find(rest, &pattern);
        let weight = 1 + pattern.len() as u64 / 64;
        if budget.is_exact {
            budget.take(at.unwrap_or(rest.len()) as u64 / 4 * weight);
        } else {
            budget.take(rest.len() as u64 / 8 * weight);
        }
        let places = at.map(|at| {
            let start = (from + at + 1) as i64;
            [Value::Integer(start), Value::Integer(start + pattern.len() as i64 - 1)]
        });
        return Ok(places.map_or(vec![Value::Nil], Vec::from).into_iter().collect());
    }
    let found = counted(budget, &pattern, |steps| pattern::find(&subject, &pattern, from, steps))?;
    let Some(found) = found else { return Ok([Value::Nil].into_iter().collect()) };
    let places = [Value::Integer(found.0 as i64 + 1), Value::Integer(found.1 as i64)];
    let captures =
        if found.2.is_empty() { Vec::new() } else { values(lua, budget, &subject, &found)? };
    Ok(places.into_iter().chain(captures).collect())
}

pub(super) fn matches(
    lua: &Lua,
    budget: &Budget,
    (subject, pattern, init): (LuaString, LuaString, Option<i64>),
) -> Result<MultiValue> {
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let from = begin(init, subject.len(), budget);
    let found = counted(budget, &pattern, |steps| pattern::find(&subject, &pattern, from, steps))?;
    let found =
        found.map_or(Ok(vec![Value::Nil]), |found| values(lua, budget, &subject, &found))?;
    Ok(found.into_iter().collect())
}

/// Returns the next match at or after `from`, and the offset at which the following search starts. The prelude wraps
/// this function in an iterator.
pub(super) fn next_match(
    lua: &Lua,
    budget: &Budget,
    (subject, pattern, from): (LuaString, LuaString, usize),
) -> Result<MultiValue> {
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    if from > subject.len() {
        return Ok(MultiValue::new());
    }
    let found = counted(budget, &pattern, |steps| {
        let mut start = from;
        // As in Lua 5.1, `^` is not an anchor here.
        loop {
            match pattern::fit(&subject, &pattern, start, steps)? {
                None if start < subject.len() => start += 1,
                found => return Ok(found),
            }
        }
    })?;
    let Some(found) = found else { return Ok(MultiValue::new()) };
    let next = if found.1 == found.0 { found.1 + 1 } else { found.1 };
    let all = values(lua, budget, &subject, &found)?;
    Ok([Value::Integer(next as i64)].into_iter().chain(all).collect())
}

/// The replacement of matches.
enum Replacement {
    Text(LuaString),
    Table(Table),
    Function(Function),
}

impl Replacement {
    fn of(lua: &Lua, value: Value) -> Result<Replacement> {
        match value {
            Value::Table(table) => Ok(Replacement::Table(table)),
            Value::Function(function) => Ok(Replacement::Function(function)),
            other => match lua.coerce_string(other)? {
                Some(text) => Ok(Replacement::Text(text)),
                None => Err(Error::runtime(
                    "bad argument #3 to 'gsub' (string/function/table expected)",
                )),
            },
        }
    }

    /// Appends the replacement of a match to `out`.
    fn put(
        &self,
        (lua, budget): (&Lua, &Budget),
        subject: &[u8],
        found: &(usize, usize, Vec<Capture>),
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let whole = &subject[found.0..found.1];
        let new = match self {
            Replacement::Text(text) => {
                return put_text(budget, &text.as_bytes(), subject, found, out);
            }
            Replacement::Table(table) => {
                let key = values(lua, budget, subject, found)?.into_iter().next();
                call_back(budget, out, || table.get(key.unwrap_or(Value::Nil)))?
            }
            Replacement::Function(function) => {
                let arguments: Variadic<Value> =
                    values(lua, budget, subject, found)?.into_iter().collect();
                call_back(budget, out, || function.call(arguments))?
            }
        };
        match new {
            Value::Nil | Value::Boolean(false) => out.extend_from_slice(whole),
            other => {
                let kind = other.type_name();
                let text = lua.coerce_string(other)?.ok_or_else(|| {
                    Error::runtime(format!("invalid replacement value (a {kind})"))
                })?;
                out.extend_from_slice(&text.as_bytes());
            }
        }
        Ok(())
    }
}

/// Runs code of the script while `gsub` holds its partial result `out`.
fn call_back(budget: &Budget, out: &[u8], call: impl FnOnce() -> Result<Value>) -> Result<Value> {
    budget.take_extra(60);
    let result = budget.retains(out.len()).and_then(|()| call());
    budget.releases(out.len());
    if let Err(error) = &result {
        // Charge for the message, because each enclosing `gsub` copies it.
        budget.scans(message(error).len())?;
    }
    result
}

fn put_text(
    budget: &Budget,
    text: &[u8],
    subject: &[u8],
    (start, end, captures): &(usize, usize, Vec<Capture>),
    out: &mut Vec<u8>,
) -> Result<()> {
    let before = out.len();
    let mut bytes = text.iter();
    while let Some(&byte) = bytes.next() {
        match (byte, bytes.as_slice().first()) {
            (b'%', Some(digit @ b'0'..=b'9')) => {
                bytes.next();
                let number = usize::from(digit - b'0');
                let capture = match number {
                    0 => Capture::Part(*start, *end),
                    1 if captures.is_empty() => Capture::Part(*start, *end),
                    _ => {
                        *captures.get(number - 1).ok_or(Error::runtime("invalid capture index"))?
                    }
                };
                budget.builds(out.len() + capture.len())?;
                match capture {
                    Capture::Part(start, end) => out.extend_from_slice(&subject[start..end]),
                    Capture::Position(at) => out.extend_from_slice((at + 1).to_string().as_bytes()),
                }
            }
            (b'%', Some(&escaped)) => {
                bytes.next();
                out.push(escaped);
            }
            _ => out.push(byte),
        }
    }
    // The caller charges only for the output. But the output can be shorter than `text`, because a reference such as
    // `%1` may expand to nothing. Charge for the difference here.
    budget.scans(text.len().saturating_sub(out.len() - before))
}

pub(super) fn gsub(
    lua: &Lua,
    budget: &Budget,
    (subject, pattern, replacement, max): (LuaString, LuaString, Value, Option<i64>),
) -> Result<(LuaString, i64)> {
    let replacement = Replacement::of(lua, replacement)?;
    let subject = subject.as_bytes();
    let pattern = pattern.as_bytes();
    let (is_anchored, pattern) = match pattern.strip_prefix(b"^") {
        Some(rest) => (true, rest),
        None => (false, &pattern[..]),
    };
    let max = max.unwrap_or(subject.len() as i64 + 1);
    let mut out = Vec::new();
    let mut at = 0;
    let mut count = 0;
    while count < max {
        let found = counted(budget, pattern, |steps| pattern::fit(&subject, pattern, at, steps))?;
        let end = found.as_ref().map_or(at, |found| found.1);
        let len = out.len();
        if let Some(found) = &found {
            count += 1;
            replacement.put((lua, budget), &subject, found, &mut out)?;
        }
        let is_left = if budget.is_exact {
            budget.reads(out.len() - len) && budget.has_room(out.len())
        } else {
            budget.take(out.len() as u64 / 100_000) && out.len() <= super::budget::TEXT_BYTES_MAX
        };
        if !is_left {
            return Err(Error::runtime(BUDGET_EXHAUSTED));
        }
        if end > at {
            at = end;
        } else if let Some(byte) = subject.get(at) {
            out.push(*byte);
            at += 1;
        } else {
            at += 1;
            break;
        }
        if is_anchored {
            break;
        }
    }
    out.extend_from_slice(subject.get(at..).unwrap_or_default());
    Ok((lua.create_string(&out)?, count))
}
