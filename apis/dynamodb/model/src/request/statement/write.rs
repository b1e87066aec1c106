//! Compiles INSERT, UPDATE, DELETE and EXISTS to conditional writes of one item.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;

use super::plan::Point;
use crate::error::{Error, ErrorKind};
use crate::expression::tree::{Condition, Path, Update};
use crate::partiql::statement::{Action, Statement};
use crate::request::fields::{Report, TableName};
use crate::request::item::{ItemRequest, Verb};
use crate::request::reply::Reply;
use crate::request::transact::{TransactWrite, all_or_reasons};
use crate::tables::Tables;
use crate::tables::command::{Attempt, Body, Token};
use crate::tables::key::KeySchema;
use crate::value::{Kind, ValueRef};

const DUPLICATE: &str = "Duplicate primary key exists in table";

/// A statement that writes or checks one item.
#[derive(Debug)]
pub(super) struct WriteStatement {
    pub(super) table: TableName,
    pub(super) statement: Statement,
    /// Whether a failed condition returns the item.
    pub(super) returns_on_failure: bool,
}

/// The statements that become one command.
#[derive(Debug)]
pub(crate) struct StatementWrite {
    /// There is exactly one statement, unless `mode` is a transaction.
    pub(super) statements: Vec<WriteStatement>,
    pub(super) mode: Mode,
    pub(super) report: Report,
}

/// How statements are executed, and how their retry is recognized.
#[derive(Debug, Clone, Copy)]
pub(super) enum Mode {
    Single(Option<Attempt>),
    Transaction(Option<Token>),
}

/// An item that a PartiQL statement writes, for the audit log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenItem {
    /// `put`, `update` or `delete`.
    pub action: &'static str,
    /// The name of the table.
    pub table: String,
    /// The partition key and the sort key as text, with binary values in base64. The list is empty if the table is
    /// unknown or the statement does not give the whole key.
    pub key: Vec<String>,
}

impl WriteStatement {
    /// Whether executing the statement twice could add something twice, or remove what another client has written.
    pub(super) fn must_run_once(&self) -> bool {
        match &self.statement.action {
            Action::Update(update) => update.accumulates() || update.removes_any(),
            action => *action == Action::Delete,
        }
    }

    fn is_insert(&self) -> bool {
        matches!(self.statement.action, Action::Insert(_))
    }

    fn compile(&self, keys: &KeySchema) -> Result<ItemRequest, Error> {
        let hash = Path::attribute(&keys.hash.name);
        let request = |verb, attributes, condition| ItemRequest {
            table: self.table.clone(),
            verb,
            attributes,
            update: Update::default(),
            condition,
            returns: self.statement.returns,
            returns_on_failure: self.returns_on_failure,
            copied_bytes: 0,
        };
        if let Action::Insert(item) = &self.statement.action {
            return Ok(request(Verb::Put, item.clone(), Some(Condition::NotExists(hash))));
        }
        let Some(Point { key, others }) = Point::new(&self.statement, keys)? else {
            return Err(Error::validation(
                "Where clause does not contain a mandatory equality on all key attributes",
            ));
        };
        let mut all: Vec<Condition> = others.into_iter().cloned().collect();
        if self.statement.action == Action::Delete {
            // Deleting an item that does not exist succeeds, whatever the other conditions are.
            let has_others = !all.is_empty();
            let condition = Condition::Or(vec![Condition::NotExists(hash), Condition::And(all)]);
            return Ok(request(Verb::Delete, key, has_others.then_some(condition)));
        }
        // Unlike UpdateItem, an UPDATE never creates an item.
        all.insert(0, Condition::Exists(hash));
        let check = request(Verb::Check, key, Some(Condition::And(all)));
        Ok(match &self.statement.action {
            Action::Update(update) => {
                ItemRequest { verb: Verb::Update, update: update.clone(), ..check }
            }
            _ => check,
        })
    }

    fn written_item(&self, tables: &Tables) -> Option<WrittenItem> {
        let action = match self.statement.action {
            Action::Insert(_) => "put",
            Action::Update(_) => "update",
            Action::Delete => "delete",
            Action::Select | Action::Exists => return None,
        };
        let key = || {
            let keys = &tables.table(self.table.name())?.definition.keys;
            let point = Point::new(&self.statement, keys).ok()?;
            let attributes = match &self.statement.action {
                Action::Insert(item) => item,
                _ => &point.as_ref()?.key,
            };
            keys.attributes()
                .map(|key| key_text(attributes.view().get(&key.name)?))
                .collect::<Option<_>>()
        };
        Some(WrittenItem {
            action,
            table: self.table.name().to_owned(),
            key: key().unwrap_or_default(),
        })
    }
}

fn key_text(value: ValueRef<'_>) -> Option<String> {
    match value.kind {
        Kind::S => str::from_utf8(value.payload).ok().map(str::to_owned),
        Kind::B => Some(BASE64.encode(value.payload)),
        _ => Some(value.number()?.to_text()),
    }
}

impl StatementWrite {
    /// The tables that are written or checked.
    pub(crate) fn tables(&self) -> Vec<&TableName> {
        self.statements.iter().map(|it| &it.table).collect()
    }

    pub(crate) fn written_items(&self, tables: &Tables) -> Vec<WrittenItem> {
        self.statements.iter().filter_map(|it| it.written_item(tables)).collect()
    }

    /// The command, and the reply that reports its result.
    pub(crate) fn prepare(&self, tables: &Tables) -> Result<(Body, Reply), Error> {
        let found = self.statements.iter().map(|it| tables.table(it.table.name()));
        let found: Vec<_> = found.collect::<Option<_>>().ok_or_else(Error::no_table)?;
        let report = self.report;
        match self.mode {
            Mode::Single(attempt) => {
                let request = self.statements[0].compile(&found[0].definition.keys)?;
                let write = request.write(found[0], report != Report::Nothing)?;
                Ok((Body::Write(write, attempt), Reply::Statement { table: request.table, report }))
            }
            Mode::Transaction(token) => {
                let pairs = self.statements.iter().zip(found);
                let writes = all_or_reasons(
                    pairs.map(|(it, table)| it.compile(&table.definition.keys)).collect(),
                )?;
                let (writes, token, reply) =
                    TransactWrite::new(writes, token, report)?.prepare(tables)?;
                Ok((Body::Transact { writes, token }, Reply::Statements(Box::new(reply))))
            }
        }
    }

    /// Reports the failed condition of an INSERT as a duplicate item.
    pub(crate) fn refusal(&self, mut error: Error) -> Error {
        if error.kind == ErrorKind::ConditionalCheckFailed && self.statements[0].is_insert() {
            return Error { item: error.item, ..Error::new(ErrorKind::DuplicateItem, DUPLICATE) };
        }
        if error.kind != ErrorKind::TransactionCanceled {
            return error;
        }
        for (reason, statement) in error.reasons.iter_mut().zip(&self.statements) {
            if reason.code == "ConditionalCheckFailed" && statement.is_insert() {
                reason.code = "DuplicateItem";
                reason.message = Some(DUPLICATE.to_owned());
            }
        }
        Error::cancelled(error.reasons)
    }
}
