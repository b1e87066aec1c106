//! Parses conditions and filters.
//!
//! ```text
//! cond    = and {OR and}      and = not {AND not}      not = {NOT} (test | "(" cond ")")
//! test    = operand comparator operand | operand BETWEEN operand AND operand
//!         | operand IN "(" operand {"," operand} ")" | function "(" operand {"," operand} ")"
//! operand = path | :value | size "(" path ")" | "(" operand ")"
//! ```
//! An opening parenthesis may begin an operand or a condition. The parser cannot tell which of the two it is until it
//! reaches the closing parenthesis.

use super::encoding::DEPTH_MAX;
use super::evaluate;
use super::lexer::TokenKind;
use super::parser::{Grammar, Parser, Placeholders, Rank, Syntax};
use super::tree::{Comparator, Condition, Operand};
use crate::error::Error;
use crate::number::Number;
use crate::value::{Kind, Value};

/// The maximum number of operands in the parentheses of IN.
pub(crate) const IN_OPERANDS_MAX: usize = 100;

const PARENTHESES: Rank = (0, 0);
const FUNCTION: Rank = (1, 0);
const MISUSE: Rank = (2, 0);
const OPERANDS: Rank = (4, 1);
const DISTINCT: Rank = (4, 2);
const TYPES: Rank = (4, 3);
const GRAMMAR: Grammar = Grammar {
    keywords: &["AND", "OR", "NOT", "BETWEEN", "IN"],
    reserved: (3, 0),
    undefined_name: (4, 0),
    undefined_value: (4, 0),
};

/// Parses a condition. `expression` holds the name of the request parameter and the text to parse.
///
/// # Errors
/// When the expression is invalid.
pub(crate) fn parse<'a>(
    expression: (&str, &'a str),
    placeholders: &mut Placeholders<'a>,
) -> Result<Condition, Error> {
    Parser::parse(expression, placeholders, GRAMMAR, |parser| {
        let part = parser.any(0)?;
        parser.condition(part)
    })
}

/// A condition or an operand; either can be in parentheses.
enum Part {
    Condition(Condition),
    Operand(Arg),
}

/// An operand; `None` if it is invalid, in which case the error has already been recorded.
type Arg = Option<Operand>;

/// A [`Part`], and whether the whole part is enclosed in parentheses.
struct Parsed {
    part: Part,
    is_enclosed: bool,
}

impl From<Condition> for Parsed {
    fn from(condition: Condition) -> Parsed {
        Parsed { part: Part::Condition(condition), is_enclosed: false }
    }
}

/// A placeholder for an invalid condition whose error has already been recorded.
fn faulty() -> Condition {
    Condition::Or(Vec::new())
}

impl Parser<'_, '_> {
    /// Extracts the condition from `parsed`. Records an error if `parsed` is only an operand.
    fn condition(&mut self, parsed: Parsed) -> Syntax<Condition> {
        match parsed.part {
            Part::Condition(condition) => Ok(condition),
            Part::Operand(Some(Operand::Size(_))) => {
                self.note(MISUSE, misused("size"));
                Ok(faulty())
            }
            Part::Operand(_) => self.fail(),
        }
    }

    fn any(&mut self, depth: usize) -> Syntax<Parsed> {
        self.joined(depth, "OR", Parser::all, Condition::Or)
    }

    fn all(&mut self, depth: usize) -> Syntax<Parsed> {
        self.joined(depth, "AND", Parser::negated, Condition::And)
    }

    fn joined(
        &mut self,
        depth: usize,
        keyword: &str,
        member: fn(&mut Self, usize) -> Syntax<Parsed>,
        join: fn(Vec<Condition>) -> Condition,
    ) -> Syntax<Parsed> {
        let first = member(self, depth)?;
        if !self.lexer.is_keyword(keyword) {
            return Ok(first);
        }
        let mut members = vec![self.condition(first)?];
        while self.lexer.takes_keyword(keyword) {
            self.operators += 1;
            let next = member(self, depth)?;
            members.push(self.condition(next)?);
        }
        Ok(join(members).into())
    }

    fn negated(&mut self, depth: usize) -> Syntax<Parsed> {
        let mut count = 0;
        while self.lexer.takes_keyword("NOT") {
            count += 1;
        }
        let test = self.test(depth)?;
        if count == 0 {
            return Ok(test);
        }
        self.operators += count;
        let test = self.condition(test)?;
        Ok((0..count).fold(test, |test, _| Condition::Not(Box::new(test))).into())
    }

    fn test(&mut self, depth: usize) -> Syntax<Parsed> {
        let name = self.lexer.peek().text;
        let first = self.enclosed(depth)?;
        let next = self.lexer.peek();
        let sign = |comparator: &Comparator| comparator.sign() == next.text;
        let comparator = Comparator::ALL.into_iter().find(sign);
        let is_operator = comparator.is_some()
            || ["BETWEEN", "IN"].iter().any(|keyword| self.lexer.is_keyword(keyword));
        let a = match first.part {
            Part::Operand(operand) if is_operator => operand,
            // An operand without an operator can only be followed by a closing parenthesis or the end of the
            // expression.
            Part::Operand(_) if next.text != ")" && next.kind != TokenKind::End => {
                return self.fail();
            }
            Part::Condition(_) if is_operator && !first.is_enclosed => {
                self.note(MISUSE, misused(name));
                None
            }
            _ => return Ok(first),
        };
        self.operators += 1;
        self.lexer.take();
        let test = if let Some(comparator) = comparator {
            let b = self.operand(depth)?;
            self.compare(comparator, a, b)
        } else if next.text.eq_ignore_ascii_case("BETWEEN") {
            let low = self.operand(depth)?;
            if !self.lexer.takes_keyword("AND") {
                return self.fail();
            }
            let high = self.operand(depth)?;
            self.between(a, low, high)
        } else {
            self.expect("(")?;
            let list = self.list(depth)?;
            if list.len() > IN_OPERANDS_MAX {
                let given = list.len();
                self.note(OPERANDS, format!("The IN operator is provided with too many operands; number of operands: {given}"));
            }
            a.zip(list.into_iter().collect()).map(|(a, list)| Condition::In(a, list))
        };
        self.tests += 1;
        Ok(test.unwrap_or_else(faulty).into())
    }

    /// Parses an expression in parentheses, a function, a path or a value.
    fn enclosed(&mut self, depth: usize) -> Syntax<Parsed> {
        if self.lexer.peek().text == "(" {
            if depth >= DEPTH_MAX {
                return self.fail();
            }
            self.lexer.take();
            let inner = self.any(depth + 1)?;
            self.expect(")")?;
            if inner.is_enclosed {
                let message = "The expression has redundant parentheses;";
                self.note(PARENTHESES, message.to_owned());
            }
            return Ok(Parsed { is_enclosed: true, ..inner });
        }
        let part = if self.lexer.peek().kind == TokenKind::ValueRef {
            Part::Operand(self.value()?.map(Operand::Value))
        } else if self.lexer.is_call() {
            self.function(depth)?
        } else {
            Part::Operand(Some(Operand::Path(self.path()?)))
        };
        Ok(Parsed { part, is_enclosed: false })
    }

    fn operand(&mut self, depth: usize) -> Syntax<Arg> {
        let name = self.lexer.peek().text;
        match self.enclosed(depth)?.part {
            Part::Operand(operand) => Ok(operand),
            Part::Condition(_) => {
                self.note(MISUSE, misused(name));
                Ok(None)
            }
        }
    }

    fn list(&mut self, depth: usize) -> Syntax<Vec<Arg>> {
        let mut list = vec![self.operand(depth)?];
        while self.lexer.takes(",") {
            list.push(self.operand(depth)?);
        }
        self.expect(")")?;
        Ok(list)
    }

    fn function(&mut self, depth: usize) -> Syntax<Part> {
        if depth >= DEPTH_MAX {
            return self.fail();
        }
        let name = self.function_name()?;
        let arguments = self.list(depth + 1)?;
        let count = match name {
            "attribute_exists" | "attribute_not_exists" | "size" => 1,
            "attribute_type" | "begins_with" | "contains" => 2,
            _ => {
                self.note(FUNCTION, format!("Invalid function name; function: {name}"));
                return Ok(Part::Condition(faulty()));
            }
        };
        if arguments.len() != count {
            let given = arguments.len();
            self.note(OPERANDS, format!("Incorrect number of operands for operator or function; operator or function: {name}, number of operands: {given}"));
        }
        let arguments = arguments.into_iter().collect::<Option<Vec<Operand>>>();
        let Some(mut arguments) = arguments.filter(|arguments| arguments.len() == count) else {
            return Ok(if name == "size" {
                Part::Operand(None)
            } else {
                self.tests += 1;
                Part::Condition(faulty())
            });
        };
        let last = arguments.pop();
        if name == "size" {
            return Ok(Part::Operand(last.and_then(|operand| self.size(operand))));
        }
        let test = match (arguments.pop(), last) {
            (None, Some(operand)) => self.existence(name, operand),
            (Some(a), Some(b)) => self.binary_function(name, a, b),
            _ => None,
        };
        self.tests += 1;
        Ok(Part::Condition(test.unwrap_or_else(faulty)))
    }

    // Checks of operands.

    fn size(&mut self, operand: Operand) -> Arg {
        match operand {
            Operand::Path(path) => Some(Operand::Size(path)),
            Operand::Size(_) => {
                self.wrong_type("size", Kind::N.name());
                None
            }
            Operand::Value(value) => match evaluate::size(value.view()) {
                Some(size) => Some(Operand::Value(Value::from(Number::from(size)))),
                None => {
                    self.wrong_type("size", value.view().kind.name());
                    None
                }
            },
        }
    }

    fn existence(&mut self, name: &str, operand: Operand) -> Option<Condition> {
        let Operand::Path(path) = operand else {
            let message = "Operator or function requires a document path; operator or function: ";
            self.note(TYPES, message.to_owned() + name);
            return None;
        };
        Some(if name == "attribute_exists" {
            Condition::Exists(path)
        } else {
            Condition::NotExists(path)
        })
    }

    fn binary_function(&mut self, name: &str, a: Operand, b: Operand) -> Option<Condition> {
        self.check_distinct(name, &a, &b);
        match name {
            "attribute_type" => self.attribute_type(a, &b),
            "begins_with" => {
                for operand in [&a, &b] {
                    if let Some(kind) = kind_of(operand)
                        && !matches!(kind, Kind::S | Kind::B)
                    {
                        self.wrong_type(name, kind.name());
                        return None;
                    }
                }
                Some(Condition::BeginsWith(a, b))
            }
            _ => Some(Condition::Contains(a, b)),
        }
    }

    fn attribute_type(&mut self, a: Operand, b: &Operand) -> Option<Condition> {
        let Operand::Value(value) = b else {
            let kind = kind_of(b).map_or("{NS,SS,L,BS,N,M,B,BOOL,NULL,S}", Kind::name);
            self.wrong_type("attribute_type", kind);
            return None;
        };
        let view = value.view();
        if view.kind != Kind::S {
            self.wrong_type("attribute_type", view.kind.name());
            return None;
        }
        let name = std::str::from_utf8(view.payload).unwrap_or_default();
        let Some(kind) = Kind::from_name(name) else {
            self.note(TYPES, format!("Invalid attribute type name found; type: {name}, valid types: {{B,NULL,SS,BOOL,L,BS,N,NS,S,M}}"));
            return None;
        };
        match a {
            Operand::Path(path) => Some(Condition::Type(path, kind)),
            // The result for a constant is already known. An empty AND is always true, and an empty OR is always false.
            Operand::Value(value) if value.view().kind == kind => Some(Condition::And(Vec::new())),
            Operand::Value(_) => Some(Condition::Or(Vec::new())),
            Operand::Size(_) => {
                let message = "Operator or function requires a document path; operator or function: attribute_type";
                self.note(TYPES, message.to_owned());
                None
            }
        }
    }

    fn compare(&mut self, comparator: Comparator, a: Arg, b: Arg) -> Option<Condition> {
        let (a, b) = a.zip(b)?;
        self.check_distinct(comparator.sign(), &a, &b);
        if !matches!(comparator, Comparator::Equal | Comparator::NotEqual) {
            self.check_ordered(comparator.sign(), &[&a, &b]);
        }
        Some(Condition::Compare(comparator, a, b))
    }

    fn between(&mut self, a: Arg, low: Arg, high: Arg) -> Option<Condition> {
        let ((a, low), high) = a.zip(low).zip(high)?;
        self.check_ordered("BETWEEN", &[&a, &low, &high]);
        if let (Operand::Value(from), Operand::Value(to)) = (&low, &high)
            && let Some(fault) = check_bounds(from, to)
        {
            self.note(TYPES, fault);
        }
        Some(Condition::Between(a, low, high))
    }

    fn check_ordered(&mut self, operator: &str, operands: &[&Operand]) {
        let mut kinds = operands.iter().filter_map(|operand| kind_of(operand));
        if let Some(kind) = kinds.find(|kind| !kind.is_ordered()) {
            self.wrong_type(operator, kind.name());
        }
    }

    fn check_distinct(&mut self, operator: &str, a: &Operand, b: &Operand) {
        if let (Operand::Path(path), Operand::Path(other)) = (a, b)
            && path == other
        {
            self.note(DISTINCT, format!("The first operand must be distinct from the remaining operands for this operator or function; operator: {operator}, first operand: {}", path.shown()));
        }
    }

    fn wrong_type(&mut self, operator: &str, kind: &str) {
        self.note(TYPES, format!("Incorrect operand type for operator or function; operator or function: {operator}, operand type: {kind}"));
    }
}

fn misused(name: &str) -> String {
    format!("The function is not allowed to be used this way in an expression; function: {name}")
}

/// The type of an operand, if it does not depend on the item.
fn kind_of(operand: &Operand) -> Option<Kind> {
    match operand {
        Operand::Path(_) => None,
        Operand::Value(value) => Some(value.view().kind),
        Operand::Size(_) => Some(Kind::N),
    }
}

/// The error message if the constant bounds of BETWEEN are invalid.
pub(crate) fn check_bounds(low: &Value, high: &Value) -> Option<String> {
    let from = low.view();
    let to = high.view();
    let requirement = if from.kind != to.kind {
        "same data type for lower and upper bounds"
    } else if from.payload > to.payload {
        "upper bound to be greater than or equal to lower bound"
    } else {
        return None;
    };
    let low = shown(low);
    let high = shown(high);
    Some(format!(
        "The BETWEEN operator requires {requirement}; lower bound operand: AttributeValue: {{{low}}}, upper bound operand: AttributeValue: {{{high}}}"
    ))
}

/// Formats a constant for error messages: `S:text`.
fn shown(value: &Value) -> String {
    let view = value.view();
    let text = match view.number() {
        Some(number) => number.to_text(),
        None => view.payload.escape_ascii().to_string(),
    };
    format!("{}:{text}", view.kind.name())
}
