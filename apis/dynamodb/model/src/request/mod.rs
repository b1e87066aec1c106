//! Requests. A request is first parsed without access to the tables. It is then either answered from the tables or
//! turned into a command.
//!
//! - `fields`: parameters and their constraints. `key`: attributes as keys. `reply`, `describe`: responses.
//! - `item`, `lookup`, `search`, `batch`, `transact`: operations on items. `capacity`: the capacity units that they
//!   consume.
//! - `copies`: copies of the items that are read. `page`: the items of a Query or Scan.
//! - `table`, `settings`: operations on tables. `stream`, `changes`: operations on streams.
//! - `nominal`: the settings of tables that have no effect. `schema`: the keys of tables and indexes.
//! - `partition`: the key conditions of a Query. `statement`: PartiQL. `call`: a request as it arrives.

mod batch;
mod call;
mod capacity;
mod changes;
mod copies;
mod describe;
mod fields;
mod item;
mod key;
mod lookup;
mod nominal;
mod page;
mod partition;
mod reply;
mod schema;
mod search;
mod settings;
mod statement;
mod stream;
mod table;
mod transact;

use std::sync::Arc;

use batch::{BatchGet, BatchItems, BatchWrite};
pub use call::Call;
pub use changes::{ChangePage, ReadChanges};
use fields::{Fields, TableName};
use item::{ItemOperation, Verb};
use lookup::{GetItem, LookupItems};
use page::Page;
use reply::Reply;
use search::Search;
use settings::Question;
use statement::parameters::{self, Execution};
use statement::points::{PointItem, PointReads};
pub use statement::responses::BatchResponder;
use statement::select::{Select, SelectPage};
use statement::write::StatementWrite;
pub use statement::write::WrittenItem;
use stream::StreamQuestion;
use transact::{TransactGet, TransactWrite};

use crate::error::{Error, ErrorKind};
use crate::tables::command::{Attempt, Body};
use crate::tables::{Command, Outcome, Tables};
use crate::tape::Tape;

/// A table that a request uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    /// Its name; `None` stands for all tables.
    pub table: Option<String>,
    /// Whether it may be changed.
    pub is_write: bool,
}

/// A parsed request.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "it is moved once, and writes are frequent")]
pub enum Request {
    /// The response is made from the tables.
    Read(Read),
    /// The response is made from stored records.
    Changes(ReadChanges),
    /// The request becomes a command.
    Write(Write),
    /// The request becomes several commands.
    Statements(StatementBatch),
}

/// A BatchExecuteStatement that writes.
#[derive(Debug)]
pub struct StatementBatch {
    /// The writes, which the server executes in this order. A write that is refused does not stop the others.
    pub writes: Vec<Write>,
    /// Turns the results of the writes into the response.
    pub responder: BatchResponder,
}

/// A request that changes nothing.
///
/// A read copies its items in bounded steps, so that a server locks the tables for only a few milliseconds at a time.
/// Filtering the items and writing the JSON can take a second, so both are done afterwards, without a lock.
#[derive(Debug, Clone)]
pub struct Read(Arc<Reading>);

/// What a [`Read`] has copied.
#[derive(Debug)]
pub struct ReadPage(Copied);

#[derive(Debug)]
enum Copied {
    Item(LookupItems),
    Search(Box<Page>),
    Batch(BatchItems),
    Transaction(Vec<LookupItems>),
    Select(Box<SelectPage>),
    Points(Vec<Result<PointItem, Error>>),
    /// The whole response.
    Body(Vec<u8>),
}

#[derive(Debug)]
enum Reading {
    Get(GetItem),
    Search(Search),
    BatchGet(BatchGet),
    TransactGet(TransactGet),
    Select(Select),
    Points(PointReads),
    Question(Question),
    /// A request for information about streams, and the region for the ARNs in the response.
    Stream(StreamQuestion, String),
}

/// A request that may change something.
#[derive(Debug)]
pub struct Write(Writing);

#[derive(Debug)]
enum Writing {
    /// A write to one item. The `Attempt` is present only if a retry could do harm.
    Item(ItemOperation, Option<Attempt>),
    /// The `Attempt` is present only if the batch deletes items.
    Batch(BatchWrite, Option<Attempt>),
    Transact(TransactWrite),
    Statement(StatementWrite),
    Table(Body, Reply),
    TableUpdate {
        body: Body,
        /// Global indexes that are named in the request, but stay as they are.
        unchanged: Vec<String>,
        reply: Reply,
    },
}

/// Turns the result of a request's command into the response.
#[derive(Debug)]
pub struct Responder(Reply);

impl Request {
    /// Parses a request, and makes all checks that need no table.
    ///
    /// # Errors
    /// When the request is invalid.
    pub fn parse(call: &Call<'_>) -> Result<Request, Error> {
        let request = Request::parse_operation(call)?;
        if !call.is_encrypted_and_backed_up
            && let Request::Write(Write(
                Writing::Table(body, _) | Writing::TableUpdate { body, .. },
            )) = &request
        {
            nominal::refuse_protection(body)?;
        }
        Ok(request)
    }

    fn parse_operation(call: &Call<'_>) -> Result<Request, Error> {
        let tape = Tape::parse(call.body)?;
        let mut fields = Fields::new(tape.root())?;
        let read = |reading| Ok(Request::Read(Read(Arc::new(reading))));
        let write = |writing| Ok(Request::Write(Write(writing)));
        let question = |question| read(Reading::Question(question));
        let is_encrypted = call.is_encrypted_and_backed_up;
        let is_backed_up = call.is_encrypted_and_backed_up;
        let table = |status| Reply::Table { status, region: call.region.to_owned(), is_encrypted };
        let mut named = |question: &dyn Fn(String) -> Question| {
            let name = fields.table(1)?;
            fields.check()?;
            read(Reading::Question(question(name)))
        };
        match call.operation {
            "GetItem" => read(Reading::Get(GetItem::parse(fields)?)),
            "Query" => read(Reading::Search(Search::parse(fields, true)?)),
            "Scan" => read(Reading::Search(Search::parse(fields, false)?)),
            "BatchGetItem" => read(Reading::BatchGet(BatchGet::parse(fields)?)),
            "TransactGetItems" => read(Reading::TransactGet(TransactGet::parse(fields)?)),
            "PutItem" => write(item(call, fields, Verb::Put)?),
            "UpdateItem" => write(item(call, fields, Verb::Update)?),
            "DeleteItem" => write(item(call, fields, Verb::Delete)?),
            "BatchWriteItem" => write(batch(call, fields)?),
            "TransactWriteItems" => {
                write(Writing::Transact(TransactWrite::parse(fields, call.caller)?))
            }
            "CreateTable" => {
                write(Writing::Table(table::create(fields, call.unix_ms)?, table("ACTIVE")))
            }
            "UpdateTable" => {
                let (body, unchanged) = table::update(fields)?;
                write(Writing::TableUpdate { body, unchanged, reply: table("ACTIVE") })
            }
            "DeleteTable" => {
                let body = Body::DeleteTable { table: only_table(fields)? };
                write(Writing::Table(body, table("DELETING")))
            }
            "TagResource" => write(Writing::Table(settings::tag(fields, true)?, Reply::Nothing)),
            "UntagResource" => write(Writing::Table(settings::tag(fields, false)?, Reply::Nothing)),
            "UpdateTimeToLive" => {
                let (body, reply) = settings::time_to_live(fields)?;
                write(Writing::Table(body, reply))
            }
            "UpdateContinuousBackups" => {
                write(Writing::Table(nominal::update_backups(fields)?, Reply::Backups))
            }
            "ListTables" => question(Question::list_tables(fields)?),
            "DescribeTable" => named(&|table| Question::DescribeTable {
                table,
                region: call.region.to_owned(),
                is_encrypted,
            }),
            "DescribeTimeToLive" => named(&|table| Question::DescribeTimeToLive { table }),
            "DescribeContinuousBackups" => {
                named(&|table| Question::DescribeContinuousBackups { table, is_backed_up })
            }
            "ListTagsOfResource" => {
                question(Question::ListTags { arn: settings::resource(&mut fields)? })
            }
            "DescribeLimits" => question(Question::DescribeLimits),
            "DescribeEndpoints" => {
                question(Question::DescribeEndpoints { host: call.host.to_owned() })
            }
            _ => statements(call, fields),
        }
    }

    /// The tables that the request uses.
    pub fn accesses(&self) -> Vec<Access> {
        match self {
            Request::Read(Read(reading)) => match &**reading {
                Reading::Get(get) => all(vec![&get.lookup.table], false),
                Reading::Search(search) => all(vec![&search.table], false),
                Reading::Select(select) => {
                    all(vec![&TableName::new(&select.statement.table)], false)
                }
                Reading::Points(reads) => all(reads.tables(), false),
                Reading::BatchGet(BatchGet { lookups, .. })
                | Reading::TransactGet(TransactGet { lookups, .. }) => {
                    all(lookups.iter().map(|lookup| &lookup.table).collect(), false)
                }
                // SDKs that discover endpoints send this request first, whichever tables their user may access.
                Reading::Question(Question::DescribeEndpoints { .. }) => Vec::new(),
                Reading::Question(question) => {
                    let table = question.table().map(str::to_owned);
                    vec![Access { table, is_write: false }]
                }
                Reading::Stream(question, _) => {
                    let table = question.table().map(str::to_owned);
                    vec![Access { table, is_write: false }]
                }
            },
            Request::Changes(changes) => {
                vec![Access { table: Some(changes.table().to_owned()), is_write: false }]
            }
            Request::Write(write) => write.accesses(),
            Request::Statements(batch) => batch.writes.iter().flat_map(Write::accesses).collect(),
        }
    }
}

/// The same access to all of `tables`.
fn all(tables: Vec<&TableName>, is_write: bool) -> Vec<Access> {
    let access = |table: &TableName| Access { table: Some(table.name().to_owned()), is_write };
    tables.into_iter().map(access).collect()
}

/// Reads the table name of an operation that has no other parameters.
fn only_table(mut fields: Fields<'_>) -> Result<String, Error> {
    let name = fields.table(1)?;
    fields.check()?;
    Ok(name)
}

/// Parses the PartiQL operations, and passes any other operation on to [`about_stream`].
fn statements(call: &Call<'_>, fields: Fields<'_>) -> Result<Request, Error> {
    let execution = match call.operation {
        "ExecuteStatement" => parameters::single(fields, || call.to_attempt())?,
        "BatchExecuteStatement" => parameters::batch(fields, || call.to_attempt())?,
        "ExecuteTransaction" => parameters::transaction(fields, call.caller)?,
        _ => return about_stream(call, fields),
    };
    let to_write = |write| Write(Writing::Statement(write));
    Ok(match execution {
        Execution::Select(select) => Request::Read(Read(Arc::new(Reading::Select(*select)))),
        Execution::Points(reads) => Request::Read(Read(Arc::new(Reading::Points(reads)))),
        Execution::Write(write) => Request::Write(to_write(write)),
        Execution::Batch(writes, responder) => {
            let writes = writes.into_iter().map(to_write).collect();
            Request::Statements(StatementBatch { writes, responder })
        }
    })
}

/// Parses operations on streams, for which SDKs have a separate client.
fn about_stream(call: &Call<'_>, fields: Fields<'_>) -> Result<Request, Error> {
    let question = match call.operation {
        "ListStreams" => StreamQuestion::list(fields)?,
        "DescribeStream" => StreamQuestion::describe(fields)?,
        "GetShardIterator" => StreamQuestion::get_iterator(fields, call.unix_ms)?,
        // Not an operation of AWS's API; `quoratectl` sends it.
        "QuorateDropStreams" => {
            let body = Body::DropStreams { table: only_table(fields)? };
            return Ok(Request::Write(Write(Writing::Table(body, Reply::Empty))));
        }
        "GetRecords" => return ReadChanges::parse(fields, call.unix_ms).map(Request::Changes),
        other => return Err(Error::unknown_operation(other)),
    };
    let reading = Reading::Stream(question, call.region.to_owned());
    Ok(Request::Read(Read(Arc::new(reading))))
}

fn item(call: &Call<'_>, fields: Fields<'_>, verb: Verb) -> Result<Writing, Error> {
    let operation = ItemOperation::parse(fields, verb)?;
    let attempt = if operation.must_run_once() { call.to_attempt() } else { None };
    Ok(Writing::Item(operation, attempt))
}

fn batch(call: &Call<'_>, fields: Fields<'_>) -> Result<Writing, Error> {
    let batch = BatchWrite::parse(fields)?;
    let deletes = batch.writes.iter().any(item::ItemRequest::is_delete);
    Ok(Writing::Batch(batch, if deletes { call.to_attempt() } else { None }))
}

impl Read {
    /// Whether the read is linearizable. Other reads may be a few milliseconds stale.
    pub fn is_consistent(&self) -> bool {
        match &*self.0 {
            Reading::Get(get) => get.lookup.is_consistent,
            Reading::Search(search) => search.is_consistent,
            Reading::Select(select) => select.is_consistent,
            // A batch reports an unknown table in its response, so the server could not repeat a stale read.
            Reading::Points(_) => true,
            Reading::BatchGet(batch) => batch.lookups.iter().any(|lookup| lookup.is_consistent),
            // Always linearizable: a client that has created a table expects to find it.
            Reading::TransactGet(_) | Reading::Question(_) | Reading::Stream(..) => true,
        }
    }

    /// Runs the first step of the read, which copies the first items.
    ///
    /// # Errors
    /// When a table is unknown, or the request is not valid for the table.
    pub fn select(&self, tables: &Tables) -> Result<ReadPage, Error> {
        Ok(ReadPage(match &*self.0 {
            Reading::Get(get) => Copied::Item(get.select(tables)?),
            Reading::Search(search) => Copied::Search(Box::new(search.select(tables)?)),
            Reading::Select(select) => Copied::Select(Box::new(select.select(tables)?)),
            Reading::Points(reads) => Copied::Points(reads.select(tables)?),
            Reading::BatchGet(batch) => Copied::Batch(batch.select(tables)?),
            Reading::TransactGet(get) => Copied::Transaction(get.select(tables)?),
            Reading::Question(question) => Copied::Body(question.answer(tables)?),
            Reading::Stream(question, region) => Copied::Body(question.answer(tables, region)?),
        }))
    }

    /// Copies the items of the next step, if the page is not complete. The tables may have changed since the previous
    /// step.
    ///
    /// # Errors
    /// When the table was deleted meanwhile.
    pub fn select_more(&self, tables: &Tables, page: &mut ReadPage) -> Result<(), Error> {
        match (&*self.0, &mut page.0) {
            (Reading::Search(search), Copied::Search(page)) => search.select_more(tables, page),
            (Reading::Select(select), Copied::Select(found)) => select.select_more(tables, found),
            (Reading::BatchGet(batch), Copied::Batch(found)) => batch.select_more(tables, found),
            _ => Ok(()),
        }
    }

    /// The body of the response, given a complete page.
    ///
    /// # Errors
    /// When it would be too large.
    pub fn body(&self, page: ReadPage) -> Result<Vec<u8>, Error> {
        Ok(match (&*self.0, page.0) {
            (Reading::Get(get), Copied::Item(found)) => get.body(&found),
            (Reading::Search(search), Copied::Search(page)) => search.body(&page),
            (Reading::BatchGet(batch), Copied::Batch(found)) => batch.body(&found),
            (Reading::TransactGet(get), Copied::Transaction(found)) => get.body(&found)?,
            (Reading::Select(select), Copied::Select(found)) => select.body(&found),
            (Reading::Points(reads), Copied::Points(found)) => reads.body(&found)?,
            (_, Copied::Body(body)) => body,
            _ => unreachable!("the page belongs to another request"),
        })
    }

    /// Executes all steps at once and returns the body of the response. Meant for tables that are not used
    /// concurrently.
    ///
    /// # Errors
    /// When a step fails.
    pub fn answer(&self, tables: &Tables) -> Result<Vec<u8>, Error> {
        let mut page = self.select(tables)?;
        while !page.is_complete() {
            self.select_more(tables, &mut page)?;
        }
        self.body(page)
    }
}

impl ReadPage {
    /// Whether there is nothing left to copy.
    pub fn is_complete(&self) -> bool {
        match &self.0 {
            Copied::Search(page) => page.is_complete,
            Copied::Batch(found) => found.is_complete,
            Copied::Select(found) => found.page.is_complete,
            _ => true,
        }
    }

    /// The approximate number of bytes that [`Read::body`] has to process. That function processes a few hundred bytes
    /// per microsecond.
    pub fn work(&self) -> usize {
        match &self.0 {
            Copied::Item(found) => found.work(),
            Copied::Search(page) => page.work(),
            Copied::Batch(batch) => batch.found.iter().map(LookupItems::work).sum(),
            Copied::Transaction(found) => found.iter().map(LookupItems::work).sum(),
            Copied::Select(found) => found.page.work(),
            Copied::Points(found) => found.iter().flatten().map(|item| item.work).sum(),
            Copied::Body(_) => 0,
        }
    }
}

impl Write {
    /// The tables that the request writes.
    pub fn accesses(&self) -> Vec<Access> {
        match &self.0 {
            Writing::Item(operation, _) => all(vec![&operation.item.table], true),
            Writing::Batch(BatchWrite { writes, .. }, _)
            | Writing::Transact(TransactWrite { writes, .. }) => {
                all(writes.iter().map(|write| &write.table).collect(), true)
            }
            Writing::Statement(write) => all(write.tables(), true),
            Writing::Table(body, _) | Writing::TableUpdate { body, .. } => {
                vec![Access { table: body.table().map(str::to_owned), is_write: true }]
            }
        }
    }

    /// The items that PartiQL statements write; `None` for other requests, whose JSON shows the keys.
    pub fn written_items(&self, tables: &Tables) -> Option<Vec<WrittenItem>> {
        if let Writing::Statement(write) = &self.0 {
            Some(write.written_items(tables))
        } else {
            None
        }
    }

    /// The error for the client if the command of the request was refused with `error`.
    pub fn refusal(&self, error: Error) -> Error {
        if let Writing::Statement(write) = &self.0 { write.refusal(error) } else { error }
    }

    /// The command that executes the request, and the responder that turns its result into the response.
    ///
    /// # Errors
    /// When a table is unknown, or the request is not valid for the table.
    pub fn prepare(&self, tables: &Tables) -> Result<(Command, Responder), Error> {
        let (body, reply) = match &self.0 {
            Writing::Item(operation, attempt) => {
                let (write, reply) = operation.prepare(tables)?;
                (Body::Write(write, *attempt), reply)
            }
            Writing::Batch(batch, attempt) => {
                let (writes, reply) = batch.prepare(tables)?;
                (Body::Batch(writes, *attempt), reply)
            }
            Writing::Transact(transaction) => {
                let (writes, token, reply) = transaction.prepare(tables)?;
                (Body::Transact { writes, token }, reply)
            }
            Writing::Statement(write) => write.prepare(tables)?,
            Writing::Table(body, reply) => {
                if let (Reply::Backups, Some(name)) = (reply, body.table())
                    && tables.table(name).is_none()
                {
                    return Err(nominal::table_not_found(name));
                }
                if let (Body::Tag { table, .. }, None) =
                    (body, body.table().and_then(|it| tables.table(it)))
                {
                    let arn = describe::arn("us-east-1", table);
                    let message =
                        format!("Requested resource not found: ResourcArn: {arn} not found");
                    return Err(Error::new(ErrorKind::ResourceNotFound, message));
                }
                (body.clone(), reply.clone())
            }
            Writing::TableUpdate { body, unchanged, reply } => {
                let table = body.table().and_then(|name| tables.table(name));
                if let Some(table) = table
                    && !unchanged.iter().all(|name| table.has_global_index(name))
                {
                    return Err(Error::no_table());
                }
                (body.clone(), reply.clone())
            }
        };
        Ok((Command::new(body), Responder(reply)))
    }

    /// Whether the request has to be refused at the memory limit. Writes of items are not: [`Tables::apply`] refuses
    /// them only if they make items larger.
    pub fn needs_memory(&self) -> bool {
        match &self.0 {
            Writing::Item(..)
            | Writing::Batch(..)
            | Writing::Transact(_)
            | Writing::Statement(_) => false,
            Writing::Table(body, _) | Writing::TableUpdate { body, .. } => match body {
                Body::CreateTable { .. } => true,
                Body::Tag { added, .. } => !added.is_empty(),
                Body::UpdateTable { update, .. } => {
                    update.added.is_some() || update.stream.flatten().is_some()
                }
                _ => false,
            },
        }
    }
}

impl Responder {
    /// The body of the response, given the result of the command.
    pub fn body(&self, outcome: &Outcome) -> Vec<u8> {
        self.0.body(outcome)
    }
}
