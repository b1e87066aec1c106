//! DynamoDB tables, expressions and requests, as a deterministic function of commands and time.
//!
//! The crate has no clock, task, socket or randomness. A server adds HTTP, the log and the storage:
//!
//! ```text
//! request ─▶ Signature::parse ─▶ Tables::access_key ─▶ Signature::verify
//!         ─▶ Request::parse ─▶ Request::accesses (permissions)
//!              ├─ Read ──▶ a barrier if is_consistent() ──▶ Read::select(&tables) ──▶ Read::body ──▶ response
//!              ├─ Changes ─▶ ReadChanges::select(&tables) ─▶ records from the storage ─▶ ChangePage::body ─▶ response
//!              ├─ Statements ─▶ each of StatementBatch::writes, as below ─▶ BatchResponder::body ─▶ response
//!              └─ Write ─▶ Write::prepare(&tables) ─▶ command, responder
//!                            Tables::preview ─▶ result known: a read barrier, preview again, no log entry
//!                                            └▶ result unknown: Command::encode ─▶ log ─▶ Tables::apply
//!                            outcome ─▶ Responder::body ─▶ response
//! ```
//!
//! # HTTP
//!
//! `X-Amz-Target: DynamoDB_20120810.PutItem` names the operation. Operations on streams have the prefix
//! `DynamoDBStreams_20120810.`. A successful response has status 200. An [`Error`] response takes its status from
//! [`ErrorKind::status`] and its body from [`Error::body`]. Every response needs the headers `Content-Type` (the same
//! as in the request), `x-amzn-RequestId` and `x-amz-crc32` ([`checksum`]).
//!
//! # The log
//!
//! A log entry begins with [`DataModel::begin`], executes its commands with [`Tables::apply`], and ends with
//! [`DataModel::finish`], which returns the records to store. Errors from `apply` are deterministic: all members return
//! the same error, and the tables are unchanged. Only an encoded [`Command`] reaches the log, never the text of an
//! expression. So members of different releases cannot disagree about how an expression is parsed.
//!
//! If the result of a command is unknown, for example after a timeout or a leader change, the server has to respond
//! with HTTP 500 or 503. SDKs then retry the request, and [`Call::invocation`] keeps a retried increment from being
//! applied twice. If the command certainly did not reach the log, the server should respond with
//! [`ErrorKind::Throttling`] instead.
//!
//! # What a leader proposes by itself
//!
//! | when | command |
//! |---|---|
//! | [`Tables::next_expiry`] is due, by the wall clock | [`Command::expire`], until the next one is in the future |
//! | [`Tables::has_work`] (new indexes, deleted tables, old data) | [`Command::work`], until there is none |
//! | [`Totals::stream_bytes`] exceeds the limit | [`Command::work`] with that limit, until it does not |
//!
//! # Access keys
//!
//! An access key has the permissions of its user. Verifying a signature requires the secret itself, so storing a hash
//! of the secret is not enough. The tables therefore contain the secrets, and so do the log, snapshots and backups.
//!
//! # Limits
//!
//! [`Tables::totals`] reports the memory use of the tables and the size of their streams. A server limits both through
//! the [`Envelope`] that it attaches to each command. At the memory limit, writes that make items larger are refused;
//! nothing is evicted. At the size limit for streams, old changes are removed.
//!
//! # Example
//!
//! ```
//! use quorate_data_model::DataModel;
//! use quorate_dynamodb::{Call, Command, Error, ErrorKind, Request, Tables};
//!
//! /// What a server with one member does with a request.
//! fn respond(tables: &mut Tables, operation: &str, body: &str) -> Result<Vec<u8>, Error> {
//!     let call = Call { operation, body: body.as_bytes(), ..Call::default() };
//!     match Request::parse(&call)? {
//!         Request::Read(read) => read.answer(tables),
//!         // Streams are read from stored records, which this server does not keep.
//!         Request::Changes(_) => Err(Error::new(ErrorKind::UnknownOperation, "")),
//!         // A batch of PartiQL writes is a series of writes, which this example leaves out.
//!         Request::Statements(_) => Err(Error::new(ErrorKind::UnknownOperation, "")),
//!         Request::Write(write) => {
//!             let (command, responder) = write.prepare(tables)?;
//!             if let Some(known) = tables.preview(&command) {
//!                 return Ok(responder.body(&known?));
//!             }
//!             let entry = command.encode();
//!             tables.begin(0, 0, false);
//!             let outcome = tables.apply(&Command::decode(&entry).expect("it was just encoded"));
//!             let (_records, _) = tables.finish();
//!             Ok(responder.body(&outcome?))
//!         }
//!     }
//! }
//!
//! let mut tables = Tables::default();
//! let table = r#"{"TableName": "locks", "BillingMode": "PAY_PER_REQUEST",
//!     "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
//!     "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}]}"#;
//! respond(&mut tables, "CreateTable", table)?;
//! let lock = r#"{"TableName": "locks", "Item": {"id": {"S": "a"}, "owner": {"S": "me"}},
//!     "ConditionExpression": "attribute_not_exists(id)"}"#;
//! respond(&mut tables, "PutItem", lock)?;
//! let error = respond(&mut tables, "PutItem", lock).unwrap_err();
//! assert_eq!(error.message, "The conditional request failed");
//! let item = respond(&mut tables, "GetItem", r#"{"TableName": "locks", "Key": {"id": {"S": "a"}}}"#)?;
//! assert_eq!(item, br#"{"Item":{"id":{"S":"a"},"owner":{"S":"me"}}}"#);
//! # Ok::<(), Error>(())
//! ```
//!
//! # Inside
//!
//! - `request`: parameters, checks and responses of each operation. `tables`: items, indexes, commands and records.
//! - `expression`: parsers, parsed trees, their evaluation. `value`: attribute values in one encoding. `number`:
//!   decimals.
//! - `partiql`: parses statements into the same trees.
//! - [`signature`]: request signatures. `error`: AWS's errors. `time`: dates.
//! - `tape`: the JSON of requests. `json`: the JSON of responses. `codec`: the encoding of commands and records.
//!   `digest`: hashes.
//!
//! [`DataModel::begin`]: quorate_data_model::DataModel::begin
//! [`DataModel::finish`]: quorate_data_model::DataModel::finish

mod codec;
mod digest;
mod error;
mod expression;
mod json;
mod number;
mod partiql;
mod request;
pub mod signature;
mod tables;
mod tape;
#[cfg(test)]
mod tests;
mod time;
mod value;

pub use error::{Error, ErrorKind, Reason};
pub use request::{
    Access, BatchResponder, Call, ChangePage, Read, ReadChanges, ReadPage, Request, Responder,
    StatementBatch, Write, WrittenItem,
};
pub use tables::{AccessKey, Command, Envelope, Loader, Outcome, Tables, Totals};

/// The value of the `x-amz-crc32` header, with which SDKs check a response. `body` is the body as sent, after
/// compression.
pub fn checksum(body: &[u8]) -> u32 {
    crc32fast::hash(body)
}
