//! Parses updates.
//!
//! ```text
//! update = SET path "=" side, … | REMOVE path, … | ADD path :value, … | DELETE path :value, …     each section once
//! side   = sum | "(" sum ")"
//! sum    = term [("+" | "-") term]
//! term   = path | :value | if_not_exists "(" path "," term ")" | list_append "(" term "," term ")" | "(" term ")"
//! ```

use super::encoding::DEPTH_MAX;
use super::lexer::TokenKind;
use super::parser::{Grammar, Parser, Placeholders, Rank, Syntax};
use super::projection::find_overlap;
use super::tree::{Path, Term, Update};
use crate::error::Error;
use crate::value::{Kind, Value};

const FUNCTION: Rank = (1, 0);
const SECTION: Rank = (2, 0);
const OVERLAP: Rank = (5, 0);
const CONFLICT: Rank = (6, 0);
const OPERAND: Rank = (7, 0);
const TYPES: Rank = (8, 0);
const GRAMMAR: Grammar = Grammar {
    keywords: &["SET", "REMOVE", "ADD", "DELETE"],
    reserved: (0, 0),
    undefined_name: (3, 0),
    undefined_value: (4, 0),
};

/// Parses `UpdateExpression`.
///
/// # Errors
/// When the expression is invalid.
pub(crate) fn parse<'a>(
    expression: &'a str,
    placeholders: &mut Placeholders<'a>,
) -> Result<Update, Error> {
    Parser::parse(("UpdateExpression", expression), placeholders, GRAMMAR, |parser| {
        let mut update = Update::default();
        let mut sections = Vec::new();
        let mut targets = Vec::new();
        loop {
            let Some(section) = parser.section() else { return parser.fail() };
            if sections.contains(&section) {
                let message = "section can only be used once in an update expression;";
                parser.note(SECTION, format!("The \"{section}\" {message}"));
            }
            sections.push(section);
            parser.actions(section, &mut update, &mut targets)?;
            if parser.lexer.peek().kind == TokenKind::End {
                break;
            }
        }
        if let Some(fault) = find_overlap(&targets) {
            parser.note(if fault.is_conflict { CONFLICT } else { OVERLAP }, fault.message);
        }
        Ok(update)
    })
}

/// A term; `None` if it is invalid, in which case the fault has already been recorded.
type Arg = Option<Term>;

impl Parser<'_, '_> {
    fn section(&mut self) -> Option<&'static str> {
        let sections = ["SET", "REMOVE", "ADD", "DELETE"];
        sections.into_iter().find(|section| self.lexer.takes_keyword(section))
    }

    fn actions(
        &mut self,
        section: &str,
        update: &mut Update,
        targets: &mut Vec<Path>,
    ) -> Syntax<()> {
        loop {
            let path = self.path()?;
            targets.push(path.clone());
            match section {
                "SET" => {
                    self.expect("=")?;
                    if let Some(term) = self.sum(0)? {
                        update.sets.push((path, term));
                    }
                }
                "REMOVE" => update.removes.push(path),
                _ => self.set_action(section, path, update)?,
            }
            if !self.lexer.takes(",") {
                return Ok(());
            }
        }
    }

    fn set_action(&mut self, section: &str, path: Path, update: &mut Update) -> Syntax<()> {
        let Some(value) = self.value()? else { return Ok(()) };
        let kind = value.view().kind;
        let is_possible = kind.is_set() || section == "ADD" && kind == Kind::N;
        if !is_possible {
            let kind = match kind {
                Kind::S => "STRING",
                Kind::N => "NUMBER",
                Kind::B => "BINARY",
                Kind::Bool => "BOOLEAN",
                Kind::L => "LIST",
                Kind::M => "MAP",
                other => other.name(),
            };
            self.note(OPERAND, format!("Incorrect operand type for operator or function; operator: {section}, operand type: {kind}"));
        }
        if section == "ADD" { &mut update.adds } else { &mut update.deletes }.push((path, value));
        Ok(())
    }

    fn sum(&mut self, depth: usize) -> Syntax<Arg> {
        let first = self.term(depth)?;
        let next = self.lexer.peek().text;
        let is_sum = matches!(first, Some(Term::Add(..) | Term::Subtract(..)));
        if is_sum || next != "+" && next != "-" {
            return Ok(first);
        }
        self.lexer.take();
        self.operators += 1;
        let second = self.term(depth + 1)?;
        let (Some(a), Some(b)) = (first, second) else { return Ok(None) };
        for operand in [&a, &b] {
            self.check_kind(next, operand, Kind::N);
        }
        let a = Box::new(a);
        let b = Box::new(b);
        Ok(Some(if next == "+" { Term::Add(a, b) } else { Term::Subtract(a, b) }))
    }

    fn term(&mut self, depth: usize) -> Syntax<Arg> {
        if depth >= DEPTH_MAX {
            return self.fail();
        }
        if self.lexer.takes("(") {
            // Parentheses can enclose a sum only if it is the whole right-hand side.
            let term = if depth == 0 { self.sum(depth + 1)? } else { self.term(depth + 1)? };
            self.expect(")")?;
            return Ok(term);
        }
        if self.lexer.peek().kind == TokenKind::ValueRef {
            return Ok(self.value()?.map(Term::Value));
        }
        if self.lexer.is_call() {
            return self.update_function(depth);
        }
        Ok(Some(Term::Path(self.path()?)))
    }

    fn update_function(&mut self, depth: usize) -> Syntax<Arg> {
        let name = self.function_name()?;
        let mut arguments = vec![self.term(depth + 1)?];
        while self.lexer.takes(",") {
            arguments.push(self.term(depth + 1)?);
        }
        self.expect(")")?;
        if !matches!(name, "if_not_exists" | "list_append") {
            self.note(FUNCTION, format!("Invalid function name; function: {name}"));
            return Ok(None);
        }
        let count = arguments.len();
        let Ok([first, second]) = <[Arg; 2]>::try_from(arguments) else {
            self.note(TYPES, format!("Incorrect number of operands for operator or function; operator or function: {name}, number of operands: {count}"));
            return Ok(None);
        };
        let (Some(first), Some(second)) = (first, second) else { return Ok(None) };
        if name == "list_append" {
            for operand in [&first, &second] {
                self.check_kind(name, operand, Kind::L);
                if matches!(operand, Term::ListAppend(..)) {
                    let message = "The function is not allowed to be used this way in an expression; function: ";
                    self.note(FUNCTION, message.to_owned() + name);
                }
            }
            return Ok(Some(Term::ListAppend(Box::new(first), Box::new(second))));
        }
        let Term::Path(path) = first else {
            let message = "Operator or function requires a document path; operator or function: ";
            self.note(TYPES, message.to_owned() + name);
            return Ok(None);
        };
        Ok(Some(Term::IfNotExists(path, Box::new(second))))
    }

    /// Records a fault if `operand` is a constant of a type other than `kind`.
    fn check_kind(&mut self, operator: &str, operand: &Term, kind: Kind) {
        if let Term::Value(value) = operand
            && value.view().kind != kind
        {
            let given = value.view().kind.name();
            self.note(TYPES, format!("Incorrect operand type for operator or function; operator or function: {operator}, operand type: {given}"));
        }
    }
}

/// The size of the data that SET writes: the names of the targets plus all constants. DynamoDB computes this size
/// before it reads the item.
pub(crate) fn written_size(update: &Update) -> usize {
    fn constants(term: &Term) -> usize {
        let size = |value: &Value| value.view().size();
        match term {
            Term::Path(_) => 0,
            Term::Value(value) => size(value),
            Term::IfNotExists(_, term) => constants(term),
            Term::ListAppend(a, b) | Term::Add(a, b) | Term::Subtract(a, b) => {
                constants(a) + constants(b)
            }
        }
    }
    update.sets.iter().map(|(path, term)| path.head().len() + constants(term)).sum()
}
