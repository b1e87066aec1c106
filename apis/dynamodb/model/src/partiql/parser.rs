//! The common part of the parser: keywords, names and paths, and the limits that bound the work of a statement.

use super::lexer::{Token, malformed, tokens};
use crate::error::Error;
use crate::expression::parser::{OPERATORS_MAX, too_many_levels};
use crate::expression::tree::{Path, Step};
use crate::value::{self, Value};

/// The maximum nesting depth of parentheses, negations, functions and literals. The encoding of commands allows more.
const DEPTH_MAX: usize = 64;
/// The maximum number of paths in a statement. An expression of the maximum length can have about twice as many.
const PATHS_MAX: usize = 1000;
/// The words that are names only if they are quoted.
const KEYWORDS: [&str; 20] = [
    "AND",
    "AS",
    "BETWEEN",
    "FALSE",
    "FROM",
    "IN",
    "IS",
    "LIMIT",
    "MISSING",
    "NOT",
    "NULL",
    "OR",
    "ORDER",
    "REMOVE",
    "RETURNING",
    "SELECT",
    "SET",
    "TRUE",
    "VALUE",
    "WHERE",
];

/// Parses one statement. The first error ends parsing.
pub(super) struct Parser<'a> {
    /// The remaining tokens, with the next token at the end.
    tokens: Vec<Token<'a>>,
    /// The parameters that no `?` has used yet.
    pub(super) parameters: std::vec::IntoIter<Value>,
    depth: usize,
    operators: usize,
    paths: usize,
}

impl<'a> Parser<'a> {
    pub(super) fn new(statement: &'a str, parameters: Vec<Value>) -> Result<Parser<'a>, Error> {
        let mut tokens = tokens(statement)?;
        if tokens.iter().filter(|token| **token == Token::Sign("?")).count() != parameters.len() {
            return Err(Error::validation(
                "Number of parameters in request and statement don't match.",
            ));
        }
        tokens.reverse();
        Ok(Parser { tokens, parameters: parameters.into_iter(), depth: 0, operators: 0, paths: 0 })
    }

    pub(super) fn peek(&self) -> Option<&Token<'a>> {
        self.tokens.last()
    }

    pub(super) fn take(&mut self) -> Option<Token<'a>> {
        self.tokens.pop()
    }

    /// Whether the next token is `expected`, which is a sign or a keyword. The case of keywords does not matter.
    pub(super) fn is_at(&self, expected: &str) -> bool {
        match self.peek() {
            Some(Token::Word(word)) => word.eq_ignore_ascii_case(expected),
            Some(Token::Sign(sign)) => *sign == expected,
            _ => false,
        }
    }

    /// Consumes the next token if it is this sign or keyword.
    pub(super) fn takes(&mut self, expected: &str) -> bool {
        self.is_at(expected) && self.take().is_some()
    }

    /// Consumes this sign or keyword. Any other token is an error.
    pub(super) fn expect(&mut self, expected: &str) -> Result<(), Error> {
        if self.takes(expected) { Ok(()) } else { Err(malformed(&format!("Expected {expected}"))) }
    }

    /// Whether a function call comes next: a name without quotes, and an opening parenthesis.
    pub(super) fn is_at_call(&self) -> bool {
        matches!(self.tokens[..], [.., Token::Sign("("), Token::Word(_)]) && self.is_at_name()
    }

    /// Consumes the name and the opening parenthesis if a call of the function `name` comes next.
    pub(super) fn takes_call(&mut self, name: &str) -> bool {
        self.is_at_call() && self.takes(name) && self.takes("(")
    }

    pub(super) fn is_at_name(&self) -> bool {
        match self.peek() {
            Some(Token::Word(_)) => !KEYWORDS.iter().any(|keyword| self.is_at(keyword)),
            token => matches!(token, Some(Token::Name(_))),
        }
    }

    /// Consumes the name of a table, an index or an attribute.
    pub(super) fn name(&mut self) -> Result<String, Error> {
        let is_name = self.is_at_name();
        match self.take() {
            Some(Token::Word(word)) if is_name => Ok(word.to_owned()),
            Some(Token::Name(name)) if !name.is_empty() => Ok(name),
            _ => Err(malformed("Expected identifier")),
        }
    }

    /// Consumes a path such as `a."b"[0]['c']`.
    pub(super) fn path(&mut self) -> Result<Path, Error> {
        self.paths += 1;
        if self.paths > PATHS_MAX {
            return Err(Error::validation(format!(
                "The statement has more than {PATHS_MAX} paths"
            )));
        }
        if let (true, Some(Token::Word(name))) = (self.is_at_call(), self.peek()) {
            return Err(Error::validation(format!(
                "Unsupported function at this position: {name}"
            )));
        }
        let mut steps = vec![Step::Name(self.name()?)];
        loop {
            if self.takes(".") {
                steps.push(Step::Name(self.name()?));
            } else if self.takes("[") {
                let step = match self.take() {
                    Some(Token::Number(index)) => index.parse().ok().map(Step::Index),
                    Some(Token::Text(name)) if !name.is_empty() => Some(Step::Name(name)),
                    _ => None,
                };
                steps.push(step.ok_or_else(|| malformed("Expected a list index or a name"))?);
                self.expect("]")?;
            } else if steps.len() > value::DEPTH_MAX {
                return Err(Error::validation(too_many_levels(steps.len())));
            } else {
                return Ok(Path { steps });
            }
        }
    }

    /// Parses one or more members, which are separated by commas.
    pub(super) fn list<T>(
        &mut self,
        mut member: impl FnMut(&mut Self) -> Result<T, Error>,
    ) -> Result<Vec<T>, Error> {
        let mut members = vec![member(self)?];
        while self.takes(",") {
            members.push(member(self)?);
        }
        Ok(members)
    }

    /// Runs `parse` one nesting level deeper. Every recursion of the parser goes through this function.
    pub(super) fn nested<T>(
        &mut self,
        parse: impl FnOnce(&mut Self) -> Result<T, Error>,
    ) -> Result<T, Error> {
        if self.depth == DEPTH_MAX {
            return Err(Error::validation(format!(
                "The statement is nested more than {DEPTH_MAX} levels deep"
            )));
        }
        self.depth += 1;
        let parsed = parse(self);
        self.depth -= 1;
        parsed
    }

    /// Counts an operator or a function. A statement may have as many of them as an expression.
    pub(super) fn count_operator(&mut self) -> Result<(), Error> {
        self.operators += 1;
        if self.operators > OPERATORS_MAX {
            return Err(Error::validation(format!(
                "The statement has more than {OPERATORS_MAX} operators"
            )));
        }
        Ok(())
    }
}

/// The error for a constant whose type does not suit an operator or a function.
pub(super) fn wrong_type(operator: &str, value: &Value) -> Error {
    let kind = value.view().kind.name();
    Error::validation(format!(
        "Incorrect operand type for operator or function; operator or function: {operator}, operand type: {kind}"
    ))
}
