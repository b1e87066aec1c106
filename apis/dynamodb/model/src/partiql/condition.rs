//! Parses the condition of WHERE.
//!
//! ```text
//! cond    = and {OR and}      and = not {AND not}      not = NOT not | "(" cond ")" | test
//! test    = operand comparator operand | operand [NOT] BETWEEN operand AND operand
//!         | operand [NOT] IN "[" operand {"," operand} "]" | path IS [NOT] (MISSING | type)
//!         | function "(" operand {"," operand} ")" ["=" (TRUE | FALSE)]
//! operand = path | value | size "(" path ")"
//! ```
//! In the result, no AND is a direct member of another AND, and a comparison of a path with a value has the path on
//! its left side. The search for conditions on keys relies on both properties.

use super::lexer::malformed;
use super::parser::{Parser, wrong_type};
use crate::error::Error;
use crate::expression::condition::{IN_OPERANDS_MAX, check_bounds};
use crate::expression::tree::{Comparator, Condition, Operand};
use crate::value::Kind;

/// The names of types after IS.
const TYPES: [(&str, Kind); 9] = [
    ("NULL", Kind::Null),
    ("BOOL", Kind::Bool),
    ("BOOLEAN", Kind::Bool),
    ("STRING", Kind::S),
    ("DECIMAL", Kind::N),
    ("BLOB", Kind::B),
    ("LIST", Kind::L),
    ("TUPLE", Kind::M),
    ("STRUCT", Kind::M),
];

impl Parser<'_> {
    pub(super) fn condition(&mut self) -> Result<Condition, Error> {
        let mut any = vec![self.conjunction()?];
        while self.takes("OR") {
            self.count_operator()?;
            any.push(self.conjunction()?);
        }
        Ok(if any.len() == 1 { any.remove(0) } else { Condition::Or(any) })
    }

    fn conjunction(&mut self) -> Result<Condition, Error> {
        let mut all = Vec::new();
        loop {
            match self.negation()? {
                Condition::And(inner) => all.extend(inner),
                other => all.push(other),
            }
            if !self.takes("AND") {
                return Ok(if all.len() == 1 { all.remove(0) } else { Condition::And(all) });
            }
            self.count_operator()?;
        }
    }

    fn negation(&mut self) -> Result<Condition, Error> {
        if self.takes("(") {
            let inner = self.nested(Parser::condition)?;
            return self.expect(")").map(|()| inner);
        }
        self.count_operator()?;
        if self.takes("NOT") {
            return Ok(negated_if(true, self.nested(Parser::negation)?));
        }
        let Some(function) = self.function()? else { return self.test() };
        self.expect(")")?;
        let is_negated = self.takes("=") && !self.takes("TRUE");
        if is_negated {
            self.expect("FALSE")?;
        }
        Ok(negated_if(is_negated, function))
    }

    /// Parses a function that is a condition, up to its closing parenthesis; `None` if no such function comes next.
    fn function(&mut self) -> Result<Option<Condition>, Error> {
        Ok(Some(if self.takes_call("attribute_exists") {
            Condition::Exists(self.path()?)
        } else if self.takes_call("attribute_not_exists") {
            Condition::NotExists(self.path()?)
        } else if self.takes_call("attribute_type") {
            let path = self.path()?;
            self.expect(",")?;
            let value = self.value()?;
            let name =
                str::from_utf8(value.view().payload).ok().filter(|_| value.view().kind == Kind::S);
            let kind = name.and_then(Kind::from_name);
            Condition::Type(
                path,
                kind.ok_or_else(|| Error::validation("Invalid attribute type name found"))?,
            )
        } else if self.takes_call("begins_with") {
            let (whole, prefix) = self.two_operands(",")?;
            check_kinds("begins_with", [&whole, &prefix], |kind| {
                matches!(kind, Kind::S | Kind::B)
            })?;
            Condition::BeginsWith(whole, prefix)
        } else if self.takes_call("contains") {
            let (whole, part) = self.two_operands(",")?;
            Condition::Contains(whole, part)
        } else {
            return Ok(None);
        }))
    }

    fn test(&mut self) -> Result<Condition, Error> {
        let left = self.operand()?;
        if self.takes("IS") {
            return self.is(left);
        }
        let is_negated = self.takes("NOT");
        if self.takes("BETWEEN") {
            let (low, high) = self.two_operands("AND")?;
            check_kinds("BETWEEN", [&low, &high], Kind::is_ordered)?;
            if let (Operand::Value(low), Operand::Value(high)) = (&low, &high)
                && let Some(fault) = check_bounds(low, high)
            {
                return Err(Error::validation(fault));
            }
            return Ok(negated_if(is_negated, Condition::Between(left, low, high)));
        }
        if self.takes("IN") {
            let end = if self.takes("(") { ")" } else { self.expect("[").map(|()| "]")? };
            let list = self.list(Parser::operand)?;
            self.expect(end)?;
            if list.len() > IN_OPERANDS_MAX {
                return Err(Error::validation(format!(
                    "The IN operator is provided with too many operands; number of operands: {}",
                    list.len()
                )));
            }
            return Ok(negated_if(is_negated, Condition::In(left, list)));
        }
        let comparator = Comparator::ALL
            .into_iter()
            .find(|it| self.takes(it.sign()) || (*it == Comparator::NotEqual && self.takes("!=")));
        let comparator =
            comparator.filter(|_| !is_negated).ok_or_else(|| malformed("Expected a comparison"))?;
        let right = self.operand()?;
        if !matches!(comparator, Comparator::Equal | Comparator::NotEqual) {
            check_kinds(comparator.sign(), [&left, &right], Kind::is_ordered)?;
        }
        Ok(match left {
            Operand::Value(_) => Condition::Compare(comparator.swapped(), right, left),
            _ => Condition::Compare(comparator, left, right),
        })
    }

    /// Parses what follows IS.
    fn is(&mut self, left: Operand) -> Result<Condition, Error> {
        let Operand::Path(path) = left else { return Err(malformed("Expected a path before IS")) };
        let is_negated = self.takes("NOT");
        if self.takes("MISSING") {
            return Ok(negated_if(is_negated, Condition::NotExists(path)));
        }
        let found = TYPES.into_iter().find(|(name, _)| self.takes(name));
        let (_, kind) = found.ok_or_else(|| malformed("Expected type name"))?;
        Ok(negated_if(is_negated, Condition::Type(path, kind)))
    }

    fn two_operands(&mut self, separator: &str) -> Result<(Operand, Operand), Error> {
        let first = self.operand()?;
        self.expect(separator)?;
        Ok((first, self.operand()?))
    }

    fn operand(&mut self) -> Result<Operand, Error> {
        if self.takes_call("size") {
            self.count_operator()?;
            let path = self.path()?;
            return self.expect(")").map(|()| Operand::Size(path));
        }
        if self.is_at_name() {
            self.path().map(Operand::Path)
        } else {
            self.value().map(Operand::Value)
        }
    }
}

fn negated_if(is_negated: bool, condition: Condition) -> Condition {
    if is_negated { Condition::Not(Box::new(condition)) } else { condition }
}

/// Refuses a constant among `operands` whose type is not allowed.
fn check_kinds(
    operator: &str,
    operands: [&Operand; 2],
    is_allowed: fn(Kind) -> bool,
) -> Result<(), Error> {
    operands.into_iter().try_for_each(|operand| match operand {
        Operand::Value(value) if !is_allowed(value.view().kind) => Err(wrong_type(operator, value)),
        _ => Ok(()),
    })
}
