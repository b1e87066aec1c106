//! `cjson`: converts tables to JSON and back. This file contains the library. Its settings are in `config`, and the
//! conversions are in `encode`, `decode` and `legacy`.
//!
//! From level 2 on, all of lua-cjson 2.1.0 works as in Redis, except that the keys of objects are sorted.

mod config;
mod decode;
mod encode;
mod legacy;

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Error, Function, Lua, LuaString, MultiValue, Result, Table, Value};

use super::budget::{BUDGET_EXHAUSTED, Budget, read};
use super::errors::placed;
use crate::Rules;
use config::{DIGITS, Invalid};

pub(super) use config::Config;

/// The cost of `cjson.new` in steps. This cost limits how many instances of the library a script can create. Lua's
/// memory limit cannot do that, because it does not cover the Rust closures of an instance.
const LIBRARY_STEPS: u64 = 10_000;

/// From level 3 on, an error message quotes at most this many bytes of an argument.
const QUOTED_BYTES_MAX: usize = 1024;

/// Creates the `cjson` table with the settings `config`. From feature level 2 on, the table also has `new` and the
/// functions that change settings.
pub(super) fn library(lua: &Lua, budget: &Rc<Budget>, config: &Rc<Cell<Config>>) -> Result<Table> {
    let json = lua.create_table()?;
    let counted = Rc::clone(budget);
    let shared = Rc::clone(config);
    let encode = move |lua: &Lua, values: MultiValue| {
        check_count(lua, &counted, &values, "encode")?;
        let value = values.front().unwrap_or(&Value::Nil);
        placed(lua, encode::encode(lua, &counted, shared.get(), value))
    };
    json.raw_set("encode", lua.create_function(encode)?)?;
    json.raw_set("decode", decoder(lua, budget, config)?)?;
    json.raw_set("null", Value::NULL)?;
    if budget.is_exact {
        add_choices(lua, &json, budget, config)?;
        json.raw_set("_NAME", "cjson")?;
        json.raw_set("_VERSION", "2.1.0")?;
        let budget = Rc::clone(budget);
        let new = move |lua: &Lua, _: MultiValue| {
            if !budget.take(LIBRARY_STEPS) {
                return Err(Error::runtime(BUDGET_EXHAUSTED));
            }
            library(lua, &budget, &Rc::default())
        };
        json.raw_set("new", lua.create_function(new)?)?;
    }
    Ok(json)
}

/// From level 2 on: checks that there is exactly one argument.
fn check_count(lua: &Lua, budget: &Budget, values: &MultiValue, name: &str) -> Result<()> {
    if !budget.is_exact || values.len() == 1 {
        return Ok(());
    }
    let text = format!("bad argument #1 to '{name}' (expected 1 argument)");
    placed(lua, Err(Error::runtime(text)))
}

/// The function `decode`.
fn decoder(lua: &Lua, budget: &Rc<Budget>, config: &Rc<Cell<Config>>) -> Result<Function> {
    if !budget.is_exact {
        return lua.create_function(|lua, text: LuaString| {
            placed(lua, legacy::decode(lua, &text.as_bytes()))
        });
    }
    let budget = Rc::clone(budget);
    let config = Rc::clone(config);
    lua.create_function(move |lua, values: MultiValue| {
        check_count(lua, &budget, &values, "decode")?;
        let value = values.into_iter().next().unwrap_or(Value::Nil);
        let kind = value.type_name();
        let refusal = || format!("bad argument #1 to 'decode' (string expected, got {kind})");
        let text = lua.coerce_string(value)?.ok_or_else(|| Error::runtime(refusal()));
        let text = placed(lua, text)?;
        read(&budget, &text)?;
        placed(lua, decode::decode(lua, &budget, config.get(), &text))
    })
}

/// Changes settings according to the arguments, and returns the resulting settings.
type Choose = fn(&mut Config, &Arguments<'_>) -> Result<MultiValue>;

/// Adds the functions that change settings to the table `json`.
fn add_choices(
    lua: &Lua,
    json: &Table,
    budget: &Rc<Budget>,
    config: &Rc<Cell<Config>>,
) -> Result<()> {
    let choices: [(&'static str, usize, Choose); 7] = [
        ("encode_sparse_array", 3, |config, args| {
            args.switch(0, &mut config.sparse_convert)?;
            args.number(1, 0..=i64::from(i32::MAX), &mut config.sparse_ratio)?;
            args.number(2, 0..=i64::from(i32::MAX), &mut config.sparse_safe)?;
            let Config { sparse_convert, sparse_ratio, sparse_safe, .. } = *config;
            let numbers = [sparse_ratio, sparse_safe].map(Value::Integer);
            Ok([Value::Boolean(sparse_convert)].into_iter().chain(numbers).collect())
        }),
        ("encode_max_depth", 1, |config, args| {
            args.number(0, 1..=i64::from(i32::MAX), &mut config.encode_depth)?;
            Ok(one(Value::Integer(config.encode_depth)))
        }),
        ("decode_max_depth", 1, |config, args| {
            args.number(0, 1..=i64::from(i32::MAX), &mut config.decode_depth)?;
            Ok(one(Value::Integer(config.decode_depth)))
        }),
        ("encode_number_precision", 1, |config, args| {
            args.number(0, 1..=DIGITS, &mut config.digits)?;
            Ok(one(Value::Integer(config.digits)))
        }),
        ("encode_keep_buffer", 1, |config, args| {
            args.switch(0, &mut config.keep_buffer)?;
            Ok(one(Value::Boolean(config.keep_buffer)))
        }),
        ("encode_invalid_numbers", 1, |config, args| {
            args.invalid(&mut config.invalid)?;
            let is_null = config.invalid == Invalid::Null;
            let text = is_null.then(|| args.lua.create_string("null").map(Value::String));
            let is_written = config.invalid == Invalid::Written;
            Ok(one(text.transpose()?.unwrap_or(Value::Boolean(is_written))))
        }),
        ("decode_invalid_numbers", 1, |config, args| {
            args.switch(0, &mut config.decode_invalid)?;
            Ok(one(Value::Boolean(config.decode_invalid)))
        }),
    ];
    for (name, most, choose) in choices {
        let budget = Rc::clone(budget);
        let config = Rc::clone(config);
        let function = lua.create_function(move |lua, all: MultiValue| {
            let mut chosen = config.get();
            let args = Arguments { lua, budget: &budget, name, all: &all };
            let result = if all.len() > most {
                Err(args.refusal(most, "found too many arguments"))
            } else {
                choose(&mut chosen, &args)
            };
            let result = placed(lua, result)?;
            config.set(chosen);
            Ok(result)
        })?;
        json.raw_set(name, function)?;
    }
    Ok(())
}

fn one(value: Value) -> MultiValue {
    [value].into_iter().collect()
}

/// The arguments of a function that changes settings. A missing or nil argument leaves its setting unchanged.
struct Arguments<'a> {
    lua: &'a Lua,
    budget: &'a Budget,
    name: &'static str,
    all: &'a MultiValue,
}

impl Arguments<'_> {
    fn refusal(&self, at: usize, text: &str) -> Error {
        Error::runtime(format!("bad argument #{} to '{}' ({text})", at + 1, self.name))
    }

    fn given(&self, at: usize) -> Option<&Value> {
        self.all.get(at).filter(|value| !value.is_nil())
    }

    fn number(&self, at: usize, range: std::ops::RangeInclusive<i64>, to: &mut i64) -> Result<()> {
        let Some(value) = self.given(at) else { return Ok(()) };
        let number = self.lua.coerce_integer(value.clone())?;
        let kind = value.type_name();
        let kind = if kind == "integer" { "number" } else { kind };
        let expected = || self.refusal(at, &format!("number expected, got {kind}"));
        let number = number.ok_or_else(expected)?;
        if !range.contains(&number) {
            let (first, last) = range.into_inner();
            let text = format!("expected integer between {first} and {last}");
            // As in Redis, the error always names the first argument.
            return Err(self.refusal(0, &text));
        }
        *to = number;
        Ok(())
    }

    /// Returns the index in `words` of `value`, which is the argument at position `at`.
    fn word(&self, at: usize, value: &Value, words: &[&str]) -> Result<usize> {
        let kind = value.type_name();
        let text = self.lua.coerce_string(value.clone())?;
        let expected = || self.refusal(at, &format!("string expected, got {kind}"));
        let text = text.ok_or_else(expected)?;
        let text = text.as_bytes();
        if let Some(found) = words.iter().position(|word| *text == *word.as_bytes()) {
            return Ok(found);
        }
        let prefix = text.get(..QUOTED_BYTES_MAX).filter(|_| self.budget.rules >= Rules::Level3);
        let quoted = prefix.unwrap_or(&text).escape_ascii();
        self.budget.builds(quoted.clone().count())?;
        Err(self.refusal(at, &format!("invalid option '{quoted}'")))
    }

    fn switch(&self, at: usize, to: &mut bool) -> Result<()> {
        match self.given(at) {
            None => {}
            Some(Value::Boolean(is_on)) => *to = *is_on,
            Some(other) => *to = self.word(at, other, &["off", "on"])? == 1,
        }
        Ok(())
    }

    fn invalid(&self, to: &mut Invalid) -> Result<()> {
        const ALL: [Invalid; 3] = [Invalid::Refused, Invalid::Written, Invalid::Null];
        match self.given(0) {
            None => {}
            Some(Value::Boolean(is_on)) => *to = ALL[usize::from(*is_on)],
            Some(other) => *to = ALL[self.word(0, other, &["off", "on", "null"])?],
        }
        Ok(())
    }
}
