//! The audit records of DynamoDB requests, which are built from the JSON of each request.
//!
//! A record cannot be built from the log command. A command refers to tables by id and holds its keys in a private
//! encoding, and a write whose condition fails usually produces no command at all. The record is therefore built before
//! the request is executed, and is attached to the client as a [`Note`]. The keys in a PartiQL statement come from the
//! parsed request, because its JSON has them only as part of the statement's text.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_base::memory::Charge;
use quorate_dynamodb::{Call, Request, Tables, Write, WrittenItem};
use quorate_member::audit::{List, Note, Outcome, Record};
use quorate_member::{Client, Error, run_blocking};
use quorate_state::Api;
use serde::Deserialize;
use serde_json::{Value, json};

use super::{DynamoDbError, DynamoDbService};

/// The records of larger requests are built on a blocking thread, so that the worker's other clients do not wait.
const INLINE_BYTES_MAX: usize = 64 * 1024;

/// The names of the partition key and the sort key, by table.
type KeyNames = BTreeMap<String, Vec<String>>;

type Attributes = BTreeMap<String, Scalar>;

/// An attribute, if it has one of the types that keys can have.
#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
struct Scalar {
    s: Option<String>,
    n: Option<String>,
    b: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WithItem {
    table_name: Option<String>,
    item: Attributes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct WithKey {
    table_name: Option<String>,
    key: Attributes,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Batch {
    request_items: BTreeMap<String, Vec<BatchWrite>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BatchWrite {
    put_request: Option<WithItem>,
    delete_request: Option<WithKey>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Transaction {
    transact_items: Vec<TransactionWrite>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct TransactionWrite {
    put: Option<WithItem>,
    update: Option<WithKey>,
    delete: Option<WithKey>,
}

impl DynamoDbService {
    /// Whether there is an audit log. Without one, [`DynamoDbService::call_audited`] does not need its `source`
    /// argument.
    pub fn has_audit_log(&self) -> bool {
        self.member.options().audit_log.is_some()
    }

    /// Like [`DynamoDbService::call`], but also records the request if it is a write. `source` holds the operation name
    /// and the JSON of `request`.
    ///
    /// # Errors
    /// See [`DynamoDbError`].
    pub async fn call_audited(
        &self,
        client: &Client,
        request: &Request,
        source: Option<(String, Bytes)>,
        memory: &mut Charge,
    ) -> Result<Vec<u8>, DynamoDbError> {
        let noted = match (request, source) {
            (Request::Write(write), Some((operation, json))) => {
                let record = Box::pin(self.describe(write, operation, json)).await?;
                Some(client.with_note(Note::new(record)))
            }
            _ => None,
        };
        let client = noted.as_ref().unwrap_or(client);
        let result = self.call(client, request, memory).await;
        self.record_unproposed(client, result.as_ref().err());
        result
    }

    /// Executes and records one write of a BatchExecuteStatement.
    pub(super) async fn audited_statement(
        &self,
        client: &Client,
        write: &Write,
    ) -> Result<quorate_dynamodb::Outcome, DynamoDbError> {
        let mut noted = None;
        if self.has_audit_log() {
            let operation = "BatchExecuteStatement".to_owned();
            let record = self.describe(write, operation, Bytes::new()).await?;
            noted = Some(client.with_note(Note::new(record)));
        }
        let client = noted.as_ref().unwrap_or(client);
        let result = self.write_tables(client, write.accesses(), write).await;
        self.record_unproposed(client, result.as_ref().err());
        result.map(|(_, outcome)| outcome)
    }

    /// Records a write that failed before its command was proposed. Other writes are recorded with their command.
    fn record_unproposed(&self, client: &Client, error: Option<&DynamoDbError>) {
        if let Some(error) = error
            && let Some(mut record) = client.note().and_then(Note::unused)
        {
            record.outcome = Outcome::Failed(match error {
                DynamoDbError::Refused(refusal) => refusal.kind.name().to_owned(),
                DynamoDbError::Failed(error) => error.to_string(),
            });
            self.member.audit.recorder(client).record(&record);
        }
    }

    async fn describe(
        &self,
        write: &Write,
        operation: String,
        json: Bytes,
    ) -> Result<Record, Error> {
        let tables = write.accesses().into_iter().filter_map(|access| access.table);
        let mut names: KeyNames = tables.map(|table| (table, Vec::new())).collect();
        {
            let state = self.member.reads.state().await;
            if let Some(items) = write.written_items(state.dynamodb()) {
                let mut record = Record::new(Api::DynamoDb, operation);
                record.keys = statement_keys(&items);
                return Ok(record);
            }
            for (table, names) in &mut names {
                *names = key_names(state.dynamodb(), table).unwrap_or_default();
            }
        }
        let is_small = json.len() <= INLINE_BYTES_MAX;
        let describe = move || {
            let mut record = Record::new(Api::DynamoDb, &operation);
            record.keys = item_keys(&operation, &json, &names).unwrap_or_else(|| {
                let mut tables = List::default();
                names.keys().for_each(|table| tables.object(|key| key.text("table", table)));
                tables
            });
            Ok::<_, Error>(record)
        };
        if is_small { describe() } else { run_blocking(describe).await }
    }
}

/// The names of the key attributes of `table`, the partition key first; `None` if this member does not know the table.
fn key_names(tables: &Tables, table: &str) -> Option<Vec<String>> {
    let body = json!({ "TableName": table }).to_string();
    let call = Call { operation: "DescribeTable", body: body.as_bytes(), ..Call::default() };
    let Request::Read(read) = Request::parse(&call).ok()? else { return None };
    let description: Value = serde_json::from_slice(&read.answer(tables).ok()?).ok()?;
    let schema = description["Table"]["KeySchema"].as_array()?;
    schema.iter().map(|key| Some(key["AttributeName"].as_str()?.to_owned())).collect()
}

/// The items that PartiQL statements write.
fn statement_keys(items: &[WrittenItem]) -> List {
    let mut keys = List::default();
    for item in items {
        keys.object(|key| {
            key.text("action", item.action).text("table", &item.table);
            for (field, text) in ["key", "sort_key"].into_iter().zip(&item.key) {
                key.text(field, text);
            }
            key
        });
    }
    keys
}

/// The items that a request writes. `None` for operations on tables, and if the JSON has a parameter twice.
fn item_keys(operation: &str, json: &[u8], names: &KeyNames) -> Option<List> {
    let mut keys = List::default();
    let mut add = |action: &str, table: Option<&String>, attributes: &Attributes| {
        add_item(&mut keys, action, table.map_or("", String::as_str), attributes, names);
    };
    match operation {
        "PutItem" => {
            let put: WithItem = serde_json::from_slice(json).ok()?;
            add("put", put.table_name.as_ref(), &put.item);
        }
        "UpdateItem" | "DeleteItem" => {
            let write: WithKey = serde_json::from_slice(json).ok()?;
            let action = if operation == "UpdateItem" { "update" } else { "delete" };
            add(action, write.table_name.as_ref(), &write.key);
        }
        "BatchWriteItem" => {
            for (table, writes) in &serde_json::from_slice::<Batch>(json).ok()?.request_items {
                for BatchWrite { put_request, delete_request } in writes {
                    put_request.iter().for_each(|it| add("put", Some(table), &it.item));
                    delete_request.iter().for_each(|it| add("delete", Some(table), &it.key));
                }
            }
        }
        "TransactWriteItems" => {
            let transaction: Transaction = serde_json::from_slice(json).ok()?;
            for TransactionWrite { put, update, delete } in &transaction.transact_items {
                put.iter().for_each(|it| add("put", it.table_name.as_ref(), &it.item));
                update.iter().for_each(|it| add("update", it.table_name.as_ref(), &it.key));
                delete.iter().for_each(|it| add("delete", it.table_name.as_ref(), &it.key));
            }
        }
        _ => return None,
    }
    Some(keys)
}

/// Adds the key attributes of an item. The other `attributes` count as values, which are never recorded.
fn add_item(keys: &mut List, action: &str, table: &str, attributes: &Attributes, names: &KeyNames) {
    // Requests may name a table by an ARN, such as `arn:aws:dynamodb:REGION:ACCOUNT:table/NAME`.
    let table = table.splitn(6, ':').nth(5).and_then(|it| it.split('/').nth(1)).unwrap_or(table);
    keys.object(|key| {
        key.text("action", action).text("table", table);
        for (field, name) in
            ["key", "sort_key"].into_iter().zip(names.get(table).into_iter().flatten())
        {
            let Some(Scalar { s, n, b }) = attributes.get(name) else { continue };
            if let Some(text) = [s, n, b].into_iter().flatten().next() {
                key.text(field, text);
            }
        }
        key
    });
}
