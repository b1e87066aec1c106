//! Parses the SET and REMOVE clauses of UPDATE.
//!
//! ```text
//! clause     = SET assignment {"," assignment} | REMOVE path {"," path}
//! assignment = path "=" (term [("+" | "-") term] | (set_add | set_delete) "(" path "," value ")")
//! term       = path | value | if_not_exists "(" path "," term ")" | list_append "(" term "," term ")"
//! ```

use super::lexer::malformed;
use super::parser::{Parser, wrong_type};
use crate::error::Error;
use crate::expression::projection::find_overlap;
use crate::expression::tree::{Term, Update};
use crate::expression::update::written_size;
use crate::value::Kind;
use crate::value::item::ITEM_BYTES_MAX;

impl Parser<'_> {
    /// Parses one or more clauses.
    pub(super) fn update_clauses(&mut self) -> Result<Update, Error> {
        let mut update = Update::default();
        loop {
            if self.takes("SET") {
                self.list(|parser| parser.assignment(&mut update))?;
            } else if self.takes("REMOVE") {
                update.removes.extend(self.list(Parser::path)?);
            } else {
                break;
            }
        }
        if update == Update::default() {
            return Err(malformed("Expected SET or REMOVE"));
        }
        if let Some(overlap) = find_overlap(update.targets()) {
            return Err(Error::validation(overlap.message));
        }
        if written_size(&update) > ITEM_BYTES_MAX { Err(Error::large_update()) } else { Ok(update) }
    }

    fn assignment(&mut self, update: &mut Update) -> Result<(), Error> {
        let target = self.path()?;
        self.expect("=")?;
        for (function, actions) in
            [("set_add", &mut update.adds), ("set_delete", &mut update.deletes)]
        {
            if !self.takes_call(function) {
                continue;
            }
            if self.path()? != target {
                return Err(Error::validation(format!(
                    "The first argument of {function} must be the path that is assigned"
                )));
            }
            self.expect(",")?;
            let members = self.value()?;
            if !members.view().kind.is_set() {
                return Err(wrong_type(function, &members));
            }
            actions.push((target, members));
            return self.expect(")");
        }
        let mut term = self.term()?;
        if let Some(sign) = ["+", "-"].into_iter().find(|sign| self.takes(sign)) {
            self.count_operator()?;
            let (a, b) = (of_kind(sign, term, Kind::N)?, of_kind(sign, self.term()?, Kind::N)?);
            term = if sign == "+" { Term::Add(a, b) } else { Term::Subtract(a, b) };
        }
        update.sets.push((target, term));
        Ok(())
    }

    fn term(&mut self) -> Result<Term, Error> {
        let call = if self.takes_call("if_not_exists") {
            let path = self.path()?;
            self.expect(",")?;
            Term::IfNotExists(path, Box::new(self.nested(Parser::term)?))
        } else if self.takes_call("list_append") {
            let first = of_kind("list_append", self.nested(Parser::term)?, Kind::L)?;
            self.expect(",")?;
            Term::ListAppend(first, of_kind("list_append", self.nested(Parser::term)?, Kind::L)?)
        } else if self.is_at_name() {
            return self.path().map(Term::Path);
        } else {
            return self.value().map(Term::Value);
        };
        self.count_operator()?;
        self.expect(")").map(|()| call)
    }
}

/// Returns the operand of `operator`, unless the operand is a constant of a type other than `kind`.
fn of_kind(operator: &str, operand: Term, kind: Kind) -> Result<Box<Term>, Error> {
    match &operand {
        Term::Value(value) if value.view().kind != kind => Err(wrong_type(operator, value)),
        _ => Ok(Box::new(operand)),
    }
}
