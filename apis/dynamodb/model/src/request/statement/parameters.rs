//! Reads the parameters of ExecuteStatement, BatchExecuteStatement and ExecuteTransaction.

use super::points::{PointRead, PointReads};
use super::responses::BatchResponder;
use super::select::{Select, read_token};
use super::write::{Mode, StatementWrite, WriteStatement};
use crate::digest::{Digest, digest};
use crate::error::Error;
use crate::partiql::statement::{Action, Statement};
use crate::request::fields::{Fields, TableName};
use crate::request::item::check_item_size;
use crate::request::transact::{ACTIONS_MAX, client_token, token_of};
use crate::tables::command::{Attempt, Returns};
use crate::tables::write::TRANSACTION_BYTES_MAX;
use crate::tape::{Elements, Json};
use crate::value::{Value, read};

/// The maximum number of characters in a statement, the same as in AWS.
const STATEMENT_LEN_MAX: usize = 8192;
/// The maximum number of statements in a batch, the same as in AWS.
const BATCH_MAX: usize = 25;

/// What a PartiQL request does.
pub(crate) enum Execution {
    Select(Box<Select>),
    Points(PointReads),
    Write(StatementWrite),
    /// Writes that succeed or fail independently.
    Batch(Vec<StatementWrite>, BatchResponder),
}

/// A statement with its parameters, as the request gives them.
struct Source<'a> {
    text: &'a str,
    parameters: Elements<'a>,
    is_consistent: bool,
    returns_on_failure: bool,
}

impl<'a> Source<'a> {
    fn read(fields: &mut Fields<'a>) -> Result<Source<'a>, Error> {
        let text = fields.required("Statement").map(read::text).transpose()?;
        if text == Some("") {
            fields.note("Statement", text, "have length greater than or equal to 1");
        } else if text.is_some_and(|text| text.chars().nth(STATEMENT_LEN_MAX).is_some()) {
            let shown = text.map(|text| Json::String(text).shown());
            fields.note(
                "Statement",
                shown.as_deref(),
                &format!("have length less than or equal to {STATEMENT_LEN_MAX}"),
            );
        }
        let parameters = fields.list("Parameters")?;
        if parameters.is_some_and(Elements::is_empty) {
            fields.note("Parameters", Some("[]"), "have length greater than or equal to 1");
        }
        let on_failure = fields.choice("ReturnValuesOnConditionCheckFailure", "ALL_OLD, NONE")?;
        Ok(Source {
            text: text.unwrap_or_default(),
            parameters: parameters.unwrap_or_default(),
            is_consistent: fields.flag("ConsistentRead")?.unwrap_or(false),
            returns_on_failure: on_failure == Some("ALL_OLD"),
        })
    }

    /// Reads the list `name`, which may have up to `len_max` statements. Then reports all violated constraints.
    fn read_all(
        fields: &mut Fields<'a>,
        name: &str,
        len_max: usize,
    ) -> Result<Vec<Source<'a>>, Error> {
        fields.required_list(name, len_max)?;
        fields.check()?;
        let sources = fields.structures(name, Source::read)?.unwrap_or_default();
        fields.check().map(|()| sources)
    }

    fn parse(&self, is_in_transaction: bool) -> Result<Statement, Error> {
        // A statement cannot use more parameters than it has characters, so one more is enough to refuse it.
        let parameters = self.parameters.iter().take(self.text.len() + 1).map(read::read);
        let parameters: Vec<Value> = parameters.collect::<Result<_, _>>()?;
        if parameters.iter().map(Value::encoded_len).sum::<usize>() > TRANSACTION_BYTES_MAX {
            return Err(Error::validation("The parameters of the statement exceed 4 MB"));
        }
        let statement = Statement::parse(self.text, parameters)?;
        match &statement.action {
            Action::Insert(item) => check_item_size(item)?,
            Action::Exists if !is_in_transaction => {
                return Err(Error::validation(
                    "EXISTS can only be used in ExecuteTransaction write requests.",
                ));
            }
            _ if is_in_transaction && statement.returns != Returns::Nothing => {
                return Err(Error::validation(
                    "RETURNING clause is not supported in ExecuteTransaction.",
                ));
            }
            _ => {}
        }
        Ok(statement)
    }

    /// A hash of the statement and its parameters.
    fn digest(&self) -> Digest {
        let mut parameters = Vec::new();
        Json::Array(self.parameters).put(&mut parameters);
        digest(&[self.text.as_bytes(), &parameters])
    }

    fn to_read(&self, statement: Statement) -> PointRead {
        PointRead {
            table: TableName::new(&statement.table),
            statement,
            is_consistent: self.is_consistent,
        }
    }

    fn to_write(&self, statement: Statement) -> WriteStatement {
        WriteStatement {
            table: TableName::new(&statement.table),
            statement,
            returns_on_failure: self.returns_on_failure,
        }
    }
}

/// Parses ExecuteStatement. `attempt` is called only if the statement must not be executed twice.
pub(crate) fn single(
    mut fields: Fields<'_>,
    attempt: impl FnOnce() -> Option<Attempt>,
) -> Result<Execution, Error> {
    let source = Source::read(&mut fields)?;
    let report = fields.report()?;
    let limit = fields.number("Limit", 1)?.and_then(|limit| usize::try_from(limit).ok());
    fields.check()?;
    let statement = source.parse(false)?;
    if statement.action != Action::Select {
        let write = source.to_write(statement);
        let mode = Mode::Single(if write.must_run_once() { attempt() } else { None });
        return Ok(Execution::Write(StatementWrite { statements: vec![write], mode, report }));
    }
    let digest = source.digest();
    Ok(Execution::Select(Box::new(Select {
        statement,
        digest,
        start: fields.text("NextToken")?.map(|token| read_token(token, &digest)).transpose()?,
        limit: limit.unwrap_or(usize::MAX),
        is_consistent: source.is_consistent,
        report,
    })))
}

/// Parses BatchExecuteStatement. A statement that cannot be parsed does not keep the others from being executed.
pub(crate) fn batch(
    mut fields: Fields<'_>,
    attempt: impl FnOnce() -> Option<Attempt>,
) -> Result<Execution, Error> {
    let report = fields.report()?;
    let sources = Source::read_all(&mut fields, "Statements", BATCH_MAX)?;
    let parsed: Vec<_> = sources.iter().map(|source| source.parse(false)).collect();
    let reads = only_reads(parsed.iter().flatten(), "batch")?;
    let pairs = sources.iter().zip(parsed);
    if reads {
        let reads = pairs.map(|(source, parsed)| Ok(source.to_read(parsed?))).collect();
        return Ok(Execution::Points(PointReads { reads, is_transaction: false, report }));
    }
    // A batch can fail halfway. Each statement gets an attempt of its own, so that a retry executes only the rest.
    let attempt = attempt();
    let mut writes = Vec::new();
    let mut statements = Vec::new();
    for (at, (source, parsed)) in (0u8..).zip(pairs) {
        statements.push(parsed.map(|statement| {
            let write = source.to_write(statement);
            let table = write.table.clone();
            let attempt = attempt.map(|it| Attempt { call: digest(&[&it.call, &[at]]), ..it });
            writes.push(StatementWrite {
                statements: vec![write],
                mode: Mode::Single(attempt),
                report,
            });
            table
        }));
    }
    Ok(Execution::Batch(writes, BatchResponder { statements, report }))
}

/// Parses ExecuteTransaction. `caller` is the scope of its `ClientRequestToken`.
pub(crate) fn transaction(mut fields: Fields<'_>, caller: &str) -> Result<Execution, Error> {
    let token = client_token(&mut fields)?;
    let report = fields.report()?;
    let sources = Source::read_all(&mut fields, "TransactStatements", ACTIONS_MAX)?;
    let parse = |(at, source): (usize, &Source<'_>)| {
        source.parse(true).map_err(|error| {
            Error::new(
                error.kind,
                format!("Validation failed in TransactStatements[{at}]: {}", error.message),
            )
        })
    };
    let parsed: Vec<_> = sources.iter().enumerate().map(parse).collect::<Result<_, _>>()?;
    let reads = only_reads(parsed.iter(), "transaction")?;
    let pairs = sources.iter().zip(parsed);
    if reads {
        let reads = pairs.map(|(source, parsed)| Ok(source.to_read(parsed))).collect();
        return Ok(Execution::Points(PointReads { reads, is_transaction: true, report }));
    }
    let token = token.zip(fields.get("TransactStatements"));
    let mode = Mode::Transaction(token.map(|(token, content)| token_of(caller, token, content)));
    let statements = pairs.map(|(source, parsed)| source.to_write(parsed)).collect();
    Ok(Execution::Write(StatementWrite { statements, mode, report }))
}

/// Whether the statements are reads.
///
/// # Errors
/// When there are both reads and writes.
fn only_reads<'a>(
    statements: impl Iterator<Item = &'a Statement>,
    request: &str,
) -> Result<bool, Error> {
    let mut are_reads = statements.map(|statement| statement.action == Action::Select);
    let first = are_reads.next().unwrap_or(false);
    if are_reads.any(|is_read| is_read != first) {
        return Err(Error::validation(format!(
            "Read and write requests together in the same {request} is not supported."
        )));
    }
    Ok(first)
}
