//! The common part of all expression parsers. It parses names, values and paths, and chooses which fault to report. A
//! fault is any error in an expression other than a syntax error.

use std::collections::BTreeMap;

use super::lexer::{Lexer, Token, TokenKind};
use super::reserved::is_reserved;
use super::tree::{Path, Step};
use crate::error::Error;
use crate::tape::Json;
use crate::value::{DEPTH_MAX, Value, read};

const EXPRESSION_BYTES_MAX: usize = 4096;
/// The maximum number of operators and functions in an expression.
pub(crate) const OPERATORS_MAX: usize = 300;
/// The maximum number of placeholders that a request can use. A request has up to three expressions, and a placeholder
/// takes at least two characters.
const PLACEHOLDERS_MAX: usize = 3 * EXPRESSION_BYTES_MAX / 2;

/// `ExpressionAttributeNames` and `ExpressionAttributeValues`. Every placeholder that they define must be used by some
/// expression.
#[derive(Debug, Default)]
pub(crate) struct Placeholders<'a> {
    names: BTreeMap<&'a str, Placeholder<&'a str>>,
    values: BTreeMap<&'a str, Placeholder<Value>>,
    /// The size of all names and values in the expressions. Each use of a placeholder makes a copy, so each use counts.
    pub(crate) copied_bytes: usize,
}

/// The maximum size of all names and values in the expressions of a request. It is higher than DynamoDB's limit of 2
/// MB, because DynamoDB counts a repeated name or value only once, whereas Quorate counts each use.
const COPIED_BYTES_MAX: usize = 16 << 20;

/// Checks the size of all names and values in the expressions of a request.
///
/// # Errors
/// When it exceeds 16 MB.
pub(crate) fn check_copied(bytes: usize) -> Result<(), &'static str> {
    if bytes > COPIED_BYTES_MAX {
        return Err("The names and values in the expressions exceed 16 MB, counting each use");
    }
    Ok(())
}

#[derive(Debug)]
struct Placeholder<T> {
    stands_for: T,
    is_used: bool,
}

impl<'a> Placeholders<'a> {
    /// Reads both parameters of a request.
    ///
    /// # Errors
    /// When they are malformed.
    pub(crate) fn new(
        names: Option<Json<'a>>,
        values: Option<Json<'a>>,
    ) -> Result<Placeholders<'a>, Error> {
        let mut placeholders = Placeholders::default();
        if let Some(names) = names {
            for (key, name) in members("ExpressionAttributeNames", '#', names)? {
                let name = read::text(name)?;
                if name.is_empty() {
                    return Err(Error::validation(format!(
                        "ExpressionAttributeNames contains invalid value: Empty attribute name for key {key}"
                    )));
                }
                let placeholder = Placeholder { stands_for: name, is_used: false };
                placeholders.names.insert(key, placeholder);
            }
        }
        if let Some(values) = values {
            for (key, value) in members("ExpressionAttributeValues", ':', values)? {
                let value = read::read(value).map_err(|error| in_value(error, key))?;
                let placeholder = Placeholder { stands_for: value, is_used: false };
                placeholders.values.insert(key, placeholder);
            }
        }
        Ok(placeholders)
    }

    /// Refuses placeholders that no expression has used.
    ///
    /// # Errors
    /// When a placeholder is unused.
    pub(crate) fn check_all_used(&self) -> Result<(), Error> {
        let names = self.names.iter().filter(|(_, it)| !it.is_used).map(|(key, _)| *key);
        let values = self.values.iter().filter(|(_, it)| !it.is_used).map(|(key, _)| *key);
        check_unused("Names", names.collect())?;
        check_unused("Values", values.collect())
    }
}

fn members<'a>(
    parameter: &str,
    first: char,
    json: Json<'a>,
) -> Result<impl Iterator<Item = (&'a str, Json<'a>)>, Error> {
    let object = read::object(json)?;
    if object.is_empty() {
        return Err(Error::validation(format!("{parameter} must not be empty")));
    }
    let is_part = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let is_key = |key: &str| {
        key.strip_prefix(first).is_some_and(|name| !name.is_empty() && name.chars().all(is_part))
    };
    match object.iter().find(|(key, _)| !is_key(key)) {
        Some((key, _)) => Err(Error::validation(format!(
            "{parameter} contains invalid key: Syntax error; key: \"{key}\""
        ))),
        None if object.len() > PLACEHOLDERS_MAX => Err(Error::validation(format!(
            "{parameter} has more than {PLACEHOLDERS_MAX} members, more than expressions can use"
        ))),
        None => Ok(object.iter()),
    }
}

fn in_value(error: Error, key: &str) -> Error {
    if error.kind != crate::error::ErrorKind::Validation {
        return error;
    }
    let message = error.message;
    Error::validation(format!(
        "ExpressionAttributeValues contains invalid value: {message} for key {key}"
    ))
}

fn check_unused(parameter: &str, keys: Vec<&str>) -> Result<(), Error> {
    if keys.is_empty() {
        return Ok(());
    }
    let keys = keys.join(", ");
    Err(Error::validation(format!(
        "Value provided in ExpressionAttribute{parameter} unused in expressions: keys: {{{keys}}}"
    )))
}

/// The priority of a fault, as a pair (class, part). The fault with the lowest class is reported. Among faults of the
/// same class, the fault in the earliest comparison or function of the condition wins. Remaining ties are broken by the
/// lowest part, and then by the order in which the faults were found.
pub(crate) type Rank = (u8, u8);

/// The rules, other than syntax, that differ between the kinds of expressions.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Grammar {
    /// Words that cause a syntax error when used as a name. Any other reserved word is recorded as a fault.
    pub(crate) keywords: &'static [&'static str],
    // The ranks of faults in names and values.
    pub(crate) reserved: Rank,
    pub(crate) undefined_name: Rank,
    pub(crate) undefined_value: Rank,
}

/// Parses an expression. A syntax error ends parsing at once; other faults are collected.
pub(crate) struct Parser<'a, 'b> {
    pub(crate) lexer: Lexer<'a>,
    placeholders: &'b mut Placeholders<'a>,
    grammar: Grammar,
    faults: Vec<((u8, usize, u8), String)>,
    /// The number of comparisons and functions parsed so far in a condition.
    pub(crate) tests: usize,
    /// The number of operators and functions parsed so far.
    pub(crate) operators: usize,
}

/// A result whose error is a syntax error.
pub(crate) type Syntax<T> = Result<T, String>;

impl<'a, 'b> Parser<'a, 'b> {
    /// Parses `expression` with `parse`, which has to consume it completely.
    ///
    /// # Errors
    /// When the expression is invalid. The message begins with the name of the parameter.
    pub(crate) fn parse<T>(
        (parameter, expression): (&str, &'a str),
        placeholders: &'b mut Placeholders<'a>,
        grammar: Grammar,
        parse: impl FnOnce(&mut Parser<'a, 'b>) -> Syntax<T>,
    ) -> Result<T, Error> {
        let fail = |message: String| Error::validation(format!("Invalid {parameter}: {message}"));
        if expression.is_empty() {
            return Err(fail("The expression can not be empty;".to_owned()));
        }
        if expression.len() > EXPRESSION_BYTES_MAX {
            return Err(fail(format!(
                "Expression size has exceeded the maximum allowed size; expression size: {}",
                expression.len()
            )));
        }
        let mut parser = Parser {
            lexer: Lexer::new(expression),
            placeholders,
            grammar,
            faults: Vec::new(),
            tests: 0,
            operators: 0,
        };
        let parsed = parse(&mut parser).map_err(fail)?;
        if parser.lexer.peek().kind != TokenKind::End {
            return Err(fail(parser.lexer.syntax_error()));
        }
        if parser.operators > OPERATORS_MAX {
            let count = parser.operators;
            return Err(fail(format!(
                "The expression contains too many operators; operator count: {count}"
            )));
        }
        parser.faults.sort_by_key(|(rank, _)| *rank);
        match parser.faults.into_iter().next() {
            Some((_, message)) => Err(fail(message)),
            None => Ok(parsed),
        }
    }

    /// Records a fault, which is reported unless another one takes priority.
    pub(crate) fn note(&mut self, (class, part): Rank, message: String) {
        self.faults.push(((class, self.tests, part), message));
    }

    pub(crate) fn fail<T>(&self) -> Syntax<T> {
        Err(self.lexer.syntax_error())
    }

    /// Consumes `sign`. Any other token is a syntax error.
    pub(crate) fn expect(&mut self, sign: &str) -> Syntax<()> {
        if self.lexer.takes(sign) { Ok(()) } else { self.fail() }
    }

    fn is_keyword(&self) -> bool {
        self.grammar.keywords.iter().any(|keyword| self.lexer.is_keyword(keyword))
    }

    /// Consumes the name and the opening parenthesis of the function call that comes next.
    pub(crate) fn function_name(&mut self) -> Syntax<&'a str> {
        if self.is_keyword() {
            return self.fail();
        }
        self.operators += 1;
        let name = self.lexer.take().text;
        self.lexer.take();
        Ok(name)
    }

    /// Consumes a `:value` and returns what it stands for. An undefined placeholder is recorded as a fault; any other
    /// token is a syntax error.
    pub(crate) fn value(&mut self) -> Syntax<Option<Value>> {
        if self.lexer.peek().kind != TokenKind::ValueRef {
            return self.fail();
        }
        let key = self.lexer.take().text;
        if let Some(placeholder) = self.placeholders.values.get_mut(key) {
            placeholder.is_used = true;
            self.placeholders.copied_bytes += placeholder.stands_for.encoded_len();
            let Err(message) = check_copied(self.placeholders.copied_bytes) else {
                return Ok(Some(placeholder.stands_for.clone()));
            };
            self.note(self.grammar.undefined_value, message.to_owned());
            return Ok(None);
        }
        let message = format!(
            "An expression attribute value used in expression is not defined; attribute value: {key}"
        );
        self.note(self.grammar.undefined_value, message);
        Ok(None)
    }

    /// Consumes a document path. Any other token is a syntax error.
    pub(crate) fn path(&mut self) -> Syntax<Path> {
        let mut steps = vec![Step::Name(self.name()?)];
        loop {
            if self.lexer.takes(".") {
                steps.push(Step::Name(self.name()?));
            } else if self.lexer.takes("[") {
                let index = self.lexer.peek();
                let Some(number) = index_of(index) else { return self.fail() };
                self.lexer.take();
                self.expect("]")?;
                steps.push(Step::Index(number));
            } else {
                if steps.len() > DEPTH_MAX {
                    self.note(self.grammar.undefined_name, too_many_levels(steps.len()));
                }
                return Ok(Path { steps });
            }
        }
    }

    fn name(&mut self) -> Syntax<String> {
        let token = self.lexer.peek();
        match token.kind {
            TokenKind::Word if !self.is_keyword() => {
                if is_reserved(token.text) {
                    let message =
                        "Attribute name is a reserved keyword; reserved keyword: ".to_owned();
                    self.note(self.grammar.reserved, message + token.text);
                }
                Ok(self.lexer.take().text.to_owned())
            }
            TokenKind::NameRef => {
                self.lexer.take();
                if let Some(placeholder) = self.placeholders.names.get_mut(token.text) {
                    placeholder.is_used = true;
                    self.placeholders.copied_bytes += placeholder.stands_for.len();
                    let Err(message) = check_copied(self.placeholders.copied_bytes) else {
                        return Ok(placeholder.stands_for.to_owned());
                    };
                    self.note(self.grammar.undefined_name, message.to_owned());
                    return Ok(String::new());
                }
                let message = "An expression attribute name used in the document path is not defined; attribute name: ";
                self.note(self.grammar.undefined_name, message.to_owned() + token.text);
                Ok(String::new())
            }
            _ => self.fail(),
        }
    }
}

/// The error message for a path with more steps than an item has levels.
pub(crate) fn too_many_levels(levels: usize) -> String {
    format!("The document path has too many nesting levels; nesting levels: {levels}")
}

fn index_of(token: Token<'_>) -> Option<u32> {
    if token.kind == TokenKind::Index { token.text.parse().ok() } else { None }
}
