//! The libraries that scripts get in addition to Lua's standard libraries: `bit`, a deterministic `math`, and the
//! functions of `redis` that access no keys.

use std::rc::Rc;

use mlua::{Lua, MultiValue, Table, Value};

use super::budget::{Budget, read};
use super::context::Context;
use super::portable::{portable, power};
use super::program::checksum;
use crate::Rules;
use crate::keyspace::view::next_random;

/// A function of one number.
type OfOne = fn(f64) -> f64;

/// The functions of `redis` that access no keys.
pub(super) fn redis(lua: &Lua, budget: &Rc<Budget>) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    let is_exact = budget.is_exact;
    let (version, version_number) =
        if budget.rules >= Rules::Level4 { ("7.4.0", 0x0007_0400) } else { ("7.2.4", 0x0007_0204) };
    let one = |lua: &Lua, name: &'static str| {
        let budget = Rc::clone(budget);
        lua.create_function(move |lua, args: MultiValue| {
            let reply = lua.create_table()?;
            let Some(Value::String(text)) = args.front().filter(|_| args.len() == 1) else {
                reply.raw_set("err", "ERR wrong number or type of arguments")?;
                return Ok(reply);
            };
            let text = text.as_bytes().to_vec();
            budget.take_extra(40);
            budget.scans(text.len())?;
            let text = match text.strip_prefix(b"-") {
                _ if name == "err" && is_exact => error_text(&text),
                Some(rest) if name == "err" => rest.to_vec(),
                None if name == "err" && !text.contains(&b' ') => [b"ERR ", &text[..]].concat(),
                _ => text,
            };
            reply.raw_set(name, lua.create_string(text)?)?;
            Ok(reply)
        })
    };
    redis.raw_set("error_reply", one(lua, "err")?)?;
    redis.raw_set("status_reply", one(lua, "ok")?)?;
    let budget = Rc::clone(budget);
    let sha1 = lua.create_function(move |_, args: MultiValue| match args.front() {
        Some(Value::String(text)) if args.len() == 1 => {
            budget.take_extra(80 + text.as_bytes().len() / 4);
            read(&budget, text)?;
            Ok(checksum(&text.as_bytes()))
        }
        _ => Err(mlua::Error::runtime("wrong number of arguments")),
    })?;
    redis.raw_set("sha1hex", sha1)?;
    let nothing = lua.create_function(|_, _: MultiValue| Ok(()))?;
    for name in ["log", "set_repl", "breakpoint", "debug"] {
        redis.raw_set(name, nothing.clone())?;
    }
    redis.raw_set("replicate_commands", lua.create_function(|_, ()| Ok(true))?)?;
    redis.raw_set("acl_check_cmd", lua.create_function(|_, _: MultiValue| Ok(true))?)?;
    redis.raw_set("REDIS_VERSION", version)?;
    redis.raw_set("REDIS_VERSION_NUM", version_number)?;
    let numbers = [
        ("LOG_DEBUG", 0),
        ("LOG_VERBOSE", 1),
        ("LOG_NOTICE", 2),
        ("LOG_WARNING", 3),
        ("REPL_NONE", 0),
        ("REPL_AOF", 1),
        ("REPL_SLAVE", 2),
        ("REPL_REPLICA", 2),
        ("REPL_ALL", 3),
    ];
    numbers.iter().try_for_each(|(name, number)| redis.raw_set(*name, *number))?;
    Ok(redis)
}

/// The text of an error that a script creates. As in Redis, it gets the code `ERR` if it is a single word.
fn error_text(text: &[u8]) -> Vec<u8> {
    let text = text.strip_prefix(b"-").unwrap_or(text);
    let last = text.iter().rposition(|byte| !matches!(byte, b'\r' | b'\n'));
    let text = &text[..last.map_or(0, |last| last + 1)];
    if text.contains(&b' ') { text.to_vec() } else { [b"ERR ", text].concat() }
}

/// `bit`: operations on 32-bit integers.
pub(super) fn bits(lua: &Lua, budget: Rc<Budget>) -> mlua::Result<Table> {
    fn of(number: f64) -> i32 {
        // Round, and reduce modulo 2^32, with the same result as Lua's BitOp.
        number.rem_euclid(4_294_967_296.0).round_ties_even() as u64 as u32 as i32
    }
    let bits = lua.create_table()?;
    let fold = |lua: &Lua, join: fn(i32, i32) -> i32| {
        lua.create_function(move |_, (first, rest): (f64, mlua::Variadic<f64>)| {
            Ok(rest.iter().fold(of(first), |all, next| join(all, of(*next))))
        })
    };
    bits.raw_set("band", fold(lua, |one, other| one & other)?)?;
    bits.raw_set("bor", fold(lua, |one, other| one | other)?)?;
    bits.raw_set("bxor", fold(lua, |one, other| one ^ other)?)?;
    bits.raw_set("tobit", lua.create_function(|_, number| Ok(of(number)))?)?;
    bits.raw_set("bnot", lua.create_function(|_, number| Ok(!of(number)))?)?;
    bits.raw_set("bswap", lua.create_function(|_, number| Ok(of(number).swap_bytes()))?)?;
    let shift = |lua: &Lua, shift: fn(i32, u32) -> i32| {
        lua.create_function(move |_, (number, by): (f64, f64)| {
            Ok(shift(of(number), of(by).cast_unsigned() & 31))
        })
    };
    bits.raw_set("lshift", shift(lua, |number, by| number << by)?)?;
    bits.raw_set("rshift", shift(lua, |number, by| (number.cast_unsigned() >> by).cast_signed())?)?;
    bits.raw_set("arshift", shift(lua, |number, by| number >> by)?)?;
    bits.raw_set("rol", shift(lua, |number, by| number.rotate_left(by))?)?;
    bits.raw_set("ror", shift(lua, |number, by| number.rotate_right(by))?)?;
    let hex = lua.create_function(move |_, (number, digits): (f64, Option<i64>)| {
        budget.take_extra(30);
        let digits = digits.unwrap_or(8);
        let count = usize::try_from(digits.unsigned_abs()).unwrap_or(8).min(8);
        let text = format!("{:08x}", of(number));
        let text = &text[8 - count..];
        Ok(if digits < 0 { text.to_uppercase() } else { text.to_owned() })
    })?;
    bits.raw_set("tohex", hex)?;
    Ok(bits)
}

/// Replaces the random functions of `math`, which would differ between members.
pub(super) fn chance(lua: &Lua, math: &Table, context: &Rc<Context>) -> mlua::Result<()> {
    let rules = context.budget.rules;
    let shared = Rc::clone(context);
    let random = lua.create_function(move |_, (low, high): (Option<f64>, Option<f64>)| {
        let (next, number) = next_random(shared.random.get());
        shared.random.set(next);
        let fraction = (number >> 11) as f64 / (1u64 << 53) as f64;
        let (low, high) = match (low, high) {
            (None, _) => return Ok(fraction),
            (Some(high), None) => (1.0, high),
            (Some(low), Some(high)) => (low, high),
        };
        if low.floor() > high.floor() {
            return Err(mlua::Error::runtime("bad argument #1 to 'random' (interval is empty)"));
        }
        Ok(portable((fraction * (high.floor() - low.floor() + 1.0)).floor() + low.floor(), rules))
    })?;
    math.raw_set("random", random)?;
    let shared = Rc::clone(context);
    let seeded = lua.create_function(move |_, seed: f64| {
        shared.random.set(seed.to_bits());
        Ok(())
    })?;
    math.raw_set("randomseed", seeded)?;
    let functions: [(&str, OfOne); 13] = [
        ("exp", libm::exp),
        ("log", libm::log),
        ("log10", libm::log10),
        ("sin", libm::sin),
        ("cos", libm::cos),
        ("tan", libm::tan),
        ("asin", libm::asin),
        ("acos", libm::acos),
        ("atan", libm::atan),
        ("sinh", libm::sinh),
        ("cosh", libm::cosh),
        ("tanh", libm::tanh),
        ("sqrt", libm::sqrt),
    ];
    for (name, function) in functions {
        let budget = Rc::clone(&context.budget);
        let function = lua.create_function(move |_, number: f64| {
            // Reducing a large angle takes longer than the rest of the call.
            budget.take_extra(if number.abs() > 1e6 { 30 } else { 0 });
            Ok(portable(function(number), rules))
        })?;
        math.raw_set(name, function)?;
    }
    math.raw_set("pow", power(lua, rules)?)?;
    math.raw_set(
        "atan2",
        lua.create_function(move |_, (y, x)| Ok(portable(libm::atan2(y, x), rules)))?,
    )
}
