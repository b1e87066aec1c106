//! The encoding of parsed expressions in the log.
//!
//! Decoding is bounded in length and depth, and returns `None` for damaged input.

use super::tree::{Comparator, Condition, Operand, Path, Step, Term, Update};
use crate::codec::{Reader, put_bytes, put_list, put_number};
use crate::value::{Kind, Value, ValueRef};

/// The maximum nesting depth of parentheses and functions. An expression has at most 300 operators. A level of nesting
/// such as `a = :a AND (…)` uses two operators, so at most 150 such levels are possible.
pub(crate) const DEPTH_MAX: usize = 150;
/// The maximum depth of a decoded condition: enough for an OR, an AND and a NOT at each level of parentheses. Each
/// level of a condition uses at least one of the 300 operators, so no valid condition reaches this limit.
const CONDITION_DEPTH_MAX: usize = 3 * (DEPTH_MAX + 1);

// The first byte of each part. Logs contain these numbers, so they must not change.
const AND: u8 = 1;
const OR: u8 = 2;
const NOT: u8 = 3;
const BETWEEN: u8 = 4;
const IN: u8 = 5;
const EXISTS: u8 = 6;
const NOT_EXISTS: u8 = 7;
const TYPE: u8 = 8;
const BEGINS_WITH: u8 = 9;
const CONTAINS: u8 = 10;
/// The code of the first comparator; the others follow in the order of [`Comparator::ALL`].
const COMPARE: u8 = 16;

const PATH: u8 = 1;
const VALUE: u8 = 2;
const SIZE: u8 = 3;
const IF_NOT_EXISTS: u8 = 4;
const LIST_APPEND: u8 = 5;
const ADD: u8 = 6;
const SUBTRACT: u8 = 7;

pub(crate) fn put_value(out: &mut Vec<u8>, value: &Value) {
    value.view().put(out);
}

pub(crate) fn read_value(reader: &mut Reader<'_>) -> Option<Value> {
    let value = ValueRef::read(reader)?;
    value.check(0)?;
    Some(value.to_value())
}

/// Appends a path. A list index is written as the index plus 1. A name is written as 0, followed by the name.
fn put_path(out: &mut Vec<u8>, path: &Path) {
    put_list(out, &path.steps, |out, step| match step {
        Step::Index(index) => put_number(out, u64::from(*index) + 1),
        Step::Name(name) => {
            out.push(0);
            put_bytes(out, name.as_bytes());
        }
    });
}

fn read_path(reader: &mut Reader<'_>) -> Option<Path> {
    let steps = reader.list(|reader| match reader.number()? {
        0 => Some(Step::Name(reader.text()?.to_owned())),
        next => Some(Step::Index(u32::try_from(next - 1).ok()?)),
    })?;
    matches!(steps.first(), Some(Step::Name(_))).then_some(Path { steps })
}

fn put_operand(out: &mut Vec<u8>, operand: &Operand) {
    match operand {
        Operand::Path(path) | Operand::Size(path) => {
            out.push(if matches!(operand, Operand::Path(_)) { PATH } else { SIZE });
            put_path(out, path);
        }
        Operand::Value(value) => {
            out.push(VALUE);
            put_value(out, value);
        }
    }
}

fn read_operand(reader: &mut Reader<'_>) -> Option<Operand> {
    match reader.byte()? {
        PATH => Some(Operand::Path(read_path(reader)?)),
        VALUE => Some(Operand::Value(read_value(reader)?)),
        SIZE => Some(Operand::Size(read_path(reader)?)),
        _ => None,
    }
}

/// Appends a condition.
pub(crate) fn put_condition(out: &mut Vec<u8>, condition: &Condition) {
    let mut two = |code, a, b| {
        out.push(code);
        put_operand(out, a);
        put_operand(out, b);
    };
    match condition {
        Condition::Compare(comparator, a, b) => two(COMPARE + *comparator as u8, a, b),
        Condition::BeginsWith(a, b) => two(BEGINS_WITH, a, b),
        Condition::Contains(a, b) => two(CONTAINS, a, b),
        Condition::Between(a, b, c) => {
            two(BETWEEN, a, b);
            put_operand(out, c);
        }
        Condition::And(all) | Condition::Or(all) => {
            out.push(if matches!(condition, Condition::And(_)) { AND } else { OR });
            put_list(out, all, put_condition);
        }
        Condition::Not(condition) => {
            out.push(NOT);
            put_condition(out, condition);
        }
        Condition::In(operand, list) => {
            out.push(IN);
            put_operand(out, operand);
            put_list(out, list, put_operand);
        }
        Condition::Exists(path) | Condition::NotExists(path) => {
            out.push(if matches!(condition, Condition::Exists(_)) { EXISTS } else { NOT_EXISTS });
            put_path(out, path);
        }
        Condition::Type(path, kind) => {
            out.extend([TYPE, *kind as u8]);
            put_path(out, path);
        }
    }
}

/// Reads a condition; `None` if it is damaged.
pub(crate) fn read_condition(reader: &mut Reader<'_>) -> Option<Condition> {
    read_condition_at(reader, 0)
}

fn read_condition_at(reader: &mut Reader<'_>, depth: usize) -> Option<Condition> {
    if depth > CONDITION_DEPTH_MAX {
        return None;
    }
    let code = reader.byte()?;
    Some(match code {
        AND => Condition::And(reader.list(|reader| read_condition_at(reader, depth + 1))?),
        OR => Condition::Or(reader.list(|reader| read_condition_at(reader, depth + 1))?),
        NOT => Condition::Not(Box::new(read_condition_at(reader, depth + 1)?)),
        EXISTS => Condition::Exists(read_path(reader)?),
        NOT_EXISTS => Condition::NotExists(read_path(reader)?),
        TYPE => {
            let kind = Kind::from_code(reader.byte()?)?;
            Condition::Type(read_path(reader)?, kind)
        }
        IN => Condition::In(read_operand(reader)?, reader.list(read_operand)?),
        _ => {
            let a = read_operand(reader)?;
            let b = read_operand(reader)?;
            match code {
                BETWEEN => Condition::Between(a, b, read_operand(reader)?),
                BEGINS_WITH => Condition::BeginsWith(a, b),
                CONTAINS => Condition::Contains(a, b),
                _ => {
                    let at = usize::from(code.checked_sub(COMPARE)?);
                    Condition::Compare(*Comparator::ALL.get(at)?, a, b)
                }
            }
        }
    })
}

fn put_term(out: &mut Vec<u8>, term: &Term) {
    let mut two = |code, a, b| {
        out.push(code);
        put_term(out, a);
        put_term(out, b);
    };
    match term {
        Term::ListAppend(a, b) => two(LIST_APPEND, a, b),
        Term::Add(a, b) => two(ADD, a, b),
        Term::Subtract(a, b) => two(SUBTRACT, a, b),
        Term::Path(path) => {
            out.push(PATH);
            put_path(out, path);
        }
        Term::Value(value) => {
            out.push(VALUE);
            put_value(out, value);
        }
        Term::IfNotExists(path, term) => {
            out.push(IF_NOT_EXISTS);
            put_path(out, path);
            put_term(out, term);
        }
    }
}

fn read_term(reader: &mut Reader<'_>, depth: usize) -> Option<Term> {
    if depth > DEPTH_MAX {
        return None;
    }
    let next = |reader: &mut Reader<'_>| Some(Box::new(read_term(reader, depth + 1)?));
    Some(match reader.byte()? {
        PATH => Term::Path(read_path(reader)?),
        VALUE => Term::Value(read_value(reader)?),
        IF_NOT_EXISTS => Term::IfNotExists(read_path(reader)?, next(reader)?),
        LIST_APPEND => Term::ListAppend(next(reader)?, next(reader)?),
        ADD => Term::Add(next(reader)?, next(reader)?),
        SUBTRACT => Term::Subtract(next(reader)?, next(reader)?),
        _ => return None,
    })
}

/// Appends an update.
pub(crate) fn put_update(out: &mut Vec<u8>, update: &Update) {
    put_list(out, &update.sets, |out, (path, term)| {
        put_path(out, path);
        put_term(out, term);
    });
    put_list(out, &update.removes, put_path);
    for list in [&update.adds, &update.deletes] {
        put_list(out, list, |out, (path, value)| {
            put_path(out, path);
            put_value(out, value);
        });
    }
}

/// Reads an update; `None` if it is damaged.
pub(crate) fn read_update(reader: &mut Reader<'_>) -> Option<Update> {
    let pair = |reader: &mut Reader<'_>| Some((read_path(reader)?, read_value(reader)?));
    Some(Update {
        sets: reader.list(|reader| Some((read_path(reader)?, read_term(reader, 0)?)))?,
        removes: reader.list(read_path)?,
        adds: reader.list(pair)?,
        deletes: reader.list(pair)?,
    })
}
