//! A deterministic order of a table's keys. Lua's own order depends on memory addresses, which differ between members.

use std::cmp::Ordering;

use mlua::{Error, Function, Lua, Result, Table, Value};

use super::budget::{BUDGET_EXHAUSTED, Budget};

/// The steps charged to a script's budget per key, at feature level 1.
const KEY_STEPS_1: u64 = 10;
/// The number of steps per key from level 2 on. The bytes of a string are charged separately.
const KEY_STEPS: u64 = 30;

/// The key under which Lua's registry holds the modified `collectgarbage`. Called with the option `id`, that function
/// returns the sequence number of an object.
pub(super) const CONTROL: &str = "control";

/// A copy of a table key that can be sorted.
#[derive(Debug, PartialEq, PartialOrd)]
enum SortKey {
    Number(f64),
    Text(Vec<u8>),
    Boolean(bool),
    /// From level 2 on: a table, function or thread with this number. Objects are numbered as they are created.
    Object(u32),
}

/// The keys of a table that are objects (tables, functions or threads), indexed by their sequence numbers.
struct Objects<'l> {
    lua: &'l Lua,
    all: Option<Table>,
}

impl Objects<'_> {
    fn sort_key(&mut self, key: &Value) -> Result<SortKey> {
        if matches!(
            key,
            Value::Integer(_) | Value::Number(_) | Value::String(_) | Value::Boolean(_)
        ) {
            return SortKey::of(key);
        }
        let control: Function = self.lua.named_registry_value(CONTROL)?;
        let number: u32 = control.call(("id", key))?;
        let all = match self.all.take() {
            Some(all) => all,
            None => self.lua.create_table()?,
        };
        all.raw_set(number, key)?;
        self.all = Some(all);
        Ok(SortKey::Object(number))
    }

    /// Like [`Objects::sort_key`], but also charges for the key.
    fn charged(&mut self, key: &Value, budget: &Budget) -> Result<SortKey> {
        charge(key, budget)?;
        self.sort_key(key)
    }

    fn value(&self, sort_key: SortKey) -> Result<Value> {
        Ok(match sort_key {
            SortKey::Number(number) => Value::Number(number),
            SortKey::Text(text) => Value::String(self.lua.create_string(text)?),
            SortKey::Boolean(flag) => Value::Boolean(flag),
            SortKey::Object(number) => {
                self.all.as_ref().map_or(Ok(Value::Nil), |all| all.raw_get(number))?
            }
        })
    }
}

/// Charges for the visit of a key.
fn charge(key: &Value, budget: &Budget) -> Result<()> {
    let steps = if budget.is_exact { KEY_STEPS } else { KEY_STEPS_1 };
    let bytes = key.as_string().map_or(0, |text| text.as_bytes().len());
    let is_left = budget.take(steps) && budget.reads(bytes);
    if is_left { Ok(()) } else { Err(Error::runtime(BUDGET_EXHAUSTED)) }
}

impl SortKey {
    fn of(key: &Value) -> Result<SortKey> {
        Ok(match key {
            Value::Integer(number) => SortKey::Number(*number as f64),
            Value::Number(number) => SortKey::Number(*number),
            Value::String(text) => SortKey::Text(text.as_bytes().to_vec()),
            Value::Boolean(flag) => SortKey::Boolean(*flag),
            other => {
                let text = format!("keys of type {} have no order", other.type_name());
                return Err(Error::runtime(text));
            }
        })
    }

    fn order(&self, other: &SortKey) -> Ordering {
        self.partial_cmp(other).expect("no key is NaN")
    }
}

/// The size of the copied keys. They count towards the memory limit until this guard is dropped.
struct Copied<'a> {
    budget: &'a Budget,
    bytes: usize,
}

impl Copied<'_> {
    fn add(&mut self, key: &Value) -> Result<()> {
        let bytes = key.as_string().map_or(0, |text| text.as_bytes().len());
        self.bytes += bytes;
        if self.budget.copies_key(bytes) { Ok(()) } else { Err(Error::runtime(BUDGET_EXHAUSTED)) }
    }
}

impl Drop for Copied<'_> {
    fn drop(&mut self) {
        self.budget.drops_keys(self.bytes);
    }
}

enum Keys<'a> {
    /// The keys with their values, as used at level 1. Lua has about 8000 slots for references from Rust, and each
    /// string or object in this list takes one slot.
    Pairs(Vec<(Value, Value)>),
    Copies(Vec<SortKey>, Objects<'a>, Copied<'a>),
}

/// The keys of a table in order.
pub(super) struct Sorted<'a> {
    table: &'a Table,
    keys: Keys<'a>,
}

/// Sorts the keys of `table`.
pub(super) fn sorted<'a>(lua: &'a Lua, table: &'a Table, budget: &'a Budget) -> Result<Sorted<'a>> {
    if !budget.is_exact {
        return Ok(Sorted { table, keys: Keys::Pairs(pairs(table, budget)?) });
    }
    let mut sort_keys = Vec::new();
    let mut objects = Objects { lua, all: None };
    let mut copied = Copied { budget, bytes: 0 };
    for pair in table.pairs::<Value, Value>() {
        let key = pair?.0;
        copied.add(&key)?;
        sort_keys.push(objects.charged(&key, budget)?);
    }
    budget.take_extra(40 + 5 * sort_keys.len() * sort_keys.len().max(1).ilog2() as usize);
    sort_keys.sort_by(SortKey::order);
    Ok(Sorted { table, keys: Keys::Copies(sort_keys, objects, copied) })
}

fn pairs(table: &Table, budget: &Budget) -> Result<Vec<(Value, Value)>> {
    let mut all = Vec::new();
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        charge(&key, budget)?;
        all.push((SortKey::of(&key)?, key, value));
    }
    all.sort_by(|one, other| one.0.order(&other.0));
    Ok(all.into_iter().map(|(_, key, value)| (key, value)).collect())
}

impl Sorted<'_> {
    pub(super) fn len(&self) -> usize {
        match &self.keys {
            Keys::Pairs(all) => all.len(),
            Keys::Copies(all, ..) => all.len(),
        }
    }

    /// Whether the keys are 1, 2 and so on.
    pub(super) fn is_array(&self) -> bool {
        match &self.keys {
            Keys::Pairs(all) => all.iter().zip(1..).all(|((key, _), at)| key.as_i64() == Some(at)),
            Keys::Copies(all, ..) => {
                all.iter().zip(1..).all(|(key, at)| *key == SortKey::Number(f64::from(at)))
            }
        }
    }

    /// Calls `visit` with each key and its value.
    pub(super) fn visit(self, mut visit: impl FnMut(&Value, &Value) -> Result<()>) -> Result<()> {
        match self.keys {
            // Keep all pairs until the end, so that Lua runs out of slots for references at the same point as in
            // release 0.2.0.
            Keys::Pairs(all) => all.iter().try_for_each(|(key, value)| visit(key, value)),
            Keys::Copies(all, objects, _copied) => all.into_iter().try_for_each(|sort_key| {
                let key = objects.value(sort_key)?;
                let value: Value = self.table.raw_get(&key)?;
                visit(&key, &value)
            }),
        }
    }

    /// The keys as an array.
    pub(super) fn into_table(self, lua: &Lua) -> Result<Table> {
        match self.keys {
            Keys::Pairs(all) => lua.create_sequence_from(all.into_iter().map(|(key, _)| key)),
            Keys::Copies(all, objects, _copied) => {
                let table = lua.create_table_with_capacity(all.len(), 0)?;
                for (at, sort_key) in all.into_iter().enumerate() {
                    table.raw_set(at + 1, objects.value(sort_key)?)?;
                }
                Ok(table)
            }
        }
    }
}

/// Returns the pair after `key`, or the first pair if `key` is nil. Returns nil after the last pair.
pub(super) fn next(
    lua: &Lua,
    table: &Table,
    key: &Value,
    budget: &Budget,
) -> Result<(Value, Value)> {
    if !budget.is_exact {
        let from = if key.is_nil() { None } else { Some(SortKey::of(key)?) };
        for (key, value) in pairs(table, budget)? {
            if from.is_none() || Some(SortKey::of(&key)?) > from {
                return Ok((key, value));
            }
        }
        return Ok((Value::Nil, Value::Nil));
    }
    // Charge for the key, because it is copied even if the table is empty.
    budget.scans(key.as_string().map_or(0, |key| key.as_bytes().len()))?;
    let mut objects = Objects { lua, all: None };
    let from = if key.is_nil() { None } else { Some(objects.sort_key(key)?) };
    let mut next: Option<SortKey> = None;
    for pair in table.pairs::<Value, Value>() {
        let sort_key = objects.charged(&pair?.0, budget)?;
        let is_after = from.as_ref().is_none_or(|from| sort_key > *from);
        if is_after && next.as_ref().is_none_or(|next| sort_key < *next) {
            next = Some(sort_key);
        }
    }
    let Some(next) = next else { return Ok((Value::Nil, Value::Nil)) };
    let key = objects.value(next)?;
    let value = table.raw_get(&key)?;
    Ok((key, value))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Rules;
    use crate::script::budget::{Reached, ScriptLimits};

    /// Regression: a table that contains itself was copied once for each level of nesting.
    #[test]
    fn copied_keys_of_nested_tables_count_together() {
        let lua = Lua::new();
        let table: Table = lua.load("return {[('x'):rep(600)] = 1}").eval().expect("this is Lua");
        let limits = ScriptLimits { memory: 1000, ..ScriptLimits::of(Rules::Level2) };
        let budget = Budget::new(limits, Rules::Level2);
        for _ in 0..3 {
            let one = sorted(&lua, &table, &budget).expect("one copy fits");
            one.visit(|_, _| Ok(())).expect("all keys exist");
        }
        let outer = sorted(&lua, &table, &budget).expect("one copy fits");
        let nested = outer.visit(|_, _| sorted(&lua, &table, &budget).map(drop));
        assert!(nested.is_err());
        assert_eq!(budget.reached(), Some(Reached::Memory));
    }
}
