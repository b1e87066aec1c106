//! Parses whole statements.
//!
//! ```text
//! SELECT ("*" | path {"," path}) FROM table ["." index] [WHERE cond] [ORDER BY order {"," order}]
//! INSERT INTO table VALUE value
//! UPDATE table clause {clause} WHERE cond [returning]
//! FROM table WHERE cond clause {clause} [returning]
//! DELETE FROM table WHERE cond [returning]
//! EXISTS "(" select ")"
//! order     = path [ASC | DESC]
//! returning = RETURNING (ALL | MODIFIED) (OLD | NEW) "*"
//! ```

use std::collections::BTreeSet;

use super::lexer::malformed;
use super::parser::Parser;
use crate::error::Error;
use crate::expression::projection::find_overlap;
use crate::expression::tree::{Condition, Path, Step, Update};
use crate::tables::command::Returns;
use crate::value::{DEPTH_MAX, Kind, Value};

/// A parsed statement, in which the parameters have replaced the question marks.
#[derive(Debug)]
pub(crate) struct Statement {
    pub(crate) table: String,
    /// The index that a SELECT reads.
    pub(crate) index: Option<String>,
    pub(crate) action: Action,
    /// The conditions that AND joins at the top level of WHERE; empty if there is no WHERE.
    pub(crate) conditions: Vec<Condition>,
    /// The paths that a SELECT returns, each with its name in the result; empty for `*`.
    pub(crate) columns: Vec<(String, Path)>,
    /// The paths of ORDER BY, each with whether its order is ascending.
    pub(crate) order: Vec<(Path, bool)>,
    pub(crate) returns: Returns,
}

/// What a statement does.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Select,
    /// Creates this item, which is a map.
    Insert(Value),
    Update(Update),
    Delete,
    /// Checks a condition in a transaction.
    Exists,
}

impl Statement {
    /// Parses `text`, whose length the caller has checked.
    ///
    /// # Errors
    /// When the statement is invalid, or `parameters` does not have one value for each question mark.
    pub(crate) fn parse(text: &str, parameters: Vec<Value>) -> Result<Statement, Error> {
        let mut parser = Parser::new(text, parameters)?;
        let statement = parser.statement()?;
        parser.takes(";");
        if parser.is_at("LIMIT") {
            return Err(Error::validation(
                "Unsupported clause: LIMIT. Use the parameter Limit instead",
            ));
        }
        if parser.peek().is_some() {
            return Err(malformed("Unexpected token after expression"));
        }
        if statement.index.is_some() && statement.action != Action::Select {
            return Err(Error::validation("This operation is not supported on an index"));
        }
        Ok(statement)
    }

    /// The paths in WHERE.
    pub(crate) fn condition_paths(&self) -> Vec<&Path> {
        let mut paths = Vec::new();
        self.conditions.iter().for_each(|it| it.visit_paths(&mut |path| paths.push(path)));
        paths
    }
}

impl Parser<'_> {
    fn statement(&mut self) -> Result<Statement, Error> {
        if self.takes("SELECT") {
            return self.select();
        }
        if self.takes_call("EXISTS") {
            self.expect("SELECT")?;
            let select = self.select()?;
            return self.expect(")").map(|()| Statement { action: Action::Exists, ..select });
        }
        if self.takes("INSERT") {
            return self.insert();
        }
        let mut statement;
        if self.takes("UPDATE") {
            statement = self.source()?;
            statement.action = Action::Update(self.update_clauses()?);
            statement.conditions = self.conditions()?;
        } else if self.takes("FROM") {
            statement = self.source()?;
            statement.conditions = self.conditions()?;
            statement.action = Action::Update(self.update_clauses()?);
        } else if self.takes("DELETE") {
            self.expect("FROM")?;
            statement = Statement { action: Action::Delete, ..self.source()? };
            statement.conditions = self.conditions()?;
        } else {
            return Err(malformed("Expected data manipulation"));
        }
        statement.returns = self.returning(statement.action == Action::Delete)?;
        Ok(statement)
    }

    /// Parses a table with an optional index. Returns a SELECT of all items, which the caller completes.
    fn table(&mut self) -> Result<Statement, Error> {
        Ok(Statement {
            table: self.name()?,
            index: if self.takes(".") { Some(self.name()?) } else { None },
            action: Action::Select,
            conditions: Vec::new(),
            columns: Vec::new(),
            order: Vec::new(),
            returns: Returns::Nothing,
        })
    }

    /// Like [`Parser::table`], at a position where SQL would allow an alias.
    fn source(&mut self) -> Result<Statement, Error> {
        let statement = self.table()?;
        if self.is_at("AS") || self.is_at_name() {
            return Err(Error::validation("Aliasing is not supported"));
        }
        Ok(statement)
    }

    fn select(&mut self) -> Result<Statement, Error> {
        let paths = if self.takes("*") { Vec::new() } else { self.list(Parser::path)? };
        self.expect("FROM")?;
        let mut statement = self.source()?;
        statement.columns = columns(paths)?;
        statement.conditions = self.conditions()?;
        if self.takes("ORDER") {
            self.expect("BY")?;
            statement.order =
                self.list(|it| Ok((it.path()?, it.takes("ASC") || !it.takes("DESC"))))?;
        }
        Ok(statement)
    }

    fn insert(&mut self) -> Result<Statement, Error> {
        self.expect("INTO")?;
        let statement = self.table()?;
        if !self.takes("VALUE") {
            return Err(malformed("Unexpected token after expression"));
        }
        // The item itself does not count as a level.
        let item = self.value_within(DEPTH_MAX + 1)?;
        if item.view().kind != Kind::M {
            return Err(Error::validation(
                "Unsupported operation: Inserting a value that is not a tuple",
            ));
        }
        Ok(Statement { action: Action::Insert(item), ..statement })
    }

    fn conditions(&mut self) -> Result<Vec<Condition>, Error> {
        if !self.takes("WHERE") {
            return Ok(Vec::new());
        }
        Ok(match self.condition()? {
            Condition::And(all) => all,
            single => vec![single],
        })
    }

    fn returning(&mut self, is_delete: bool) -> Result<Returns, Error> {
        if !self.takes("RETURNING") {
            return Ok(Returns::Nothing);
        }
        let scope = ["ALL", "MODIFIED"].into_iter().find(|word| self.takes(word));
        let image = ["OLD", "NEW"].into_iter().find(|word| self.takes(word));
        let clause = scope.zip(image).filter(|_| self.takes("*"));
        match clause.ok_or_else(|| malformed("Expected ( MODIFIED | ALL ) ( NEW | OLD ) *"))? {
            ("ALL", "OLD") => Ok(Returns::AllOld),
            (scope, image) if is_delete => Err(Error::validation(format!(
                "Invalid returning clause: RETURNING {scope} {image} *. Only RETURNING ALL OLD * is allowed in DELETE statements."
            ))),
            ("ALL", _) => Ok(Returns::AllNew),
            (_, "OLD") => Ok(Returns::UpdatedOld),
            _ => Ok(Returns::UpdatedNew),
        }
    }
}

/// Names the selected paths. As at AWS, a path is named after its last attribute: `a.b[0]` is returned as `b[0]`.
fn columns(paths: Vec<Path>) -> Result<Vec<(String, Path)>, Error> {
    // Overlapping paths could make a response many times larger than its items.
    if let Some(overlap) = find_overlap(&paths) {
        return Err(Error::validation(overlap.message));
    }
    let mut names = BTreeSet::new();
    let column = |path: Path| {
        let name = path.steps.iter().fold(String::new(), |before, step| match step {
            Step::Name(name) => name.clone(),
            Step::Index(index) => format!("{before}[{index}]"),
        });
        if !names.insert(name.clone()) {
            return Err(Error::validation(format!(
                "Two selected paths have the same name: {name}"
            )));
        }
        Ok((name, path))
    };
    paths.into_iter().map(column).collect()
}
