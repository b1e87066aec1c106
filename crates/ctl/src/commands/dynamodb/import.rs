//! `dynamodb import`: writes the items of a DynamoDB export to a table.

use std::collections::{BTreeSet, VecDeque};
use std::io::{self, BufRead, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::Args;
use futures_util::stream::{FuturesOrdered, StreamExt};
use quorate_etcd_files::text;
use serde_json::{Value, json};
use tonic::Code;

use super::api::call;
use super::files::failed;
use super::inputs::{self, Input};
use super::items::ItemReader;
use crate::client::Client;
use crate::error::Error;
use crate::local;
use crate::terminal::paint::counted;

/// Long help of `dynamodb import`.
pub(super) const HELP: &str = "\
Writes the items of files to a table. Existing items with the same keys are replaced, so an import can be \
repeated.

FILE is a directory with a DynamoDB export to S3 in the format DYNAMODB_JSON, or one of its files. If the directory \
has a manifest, only the listed files are imported, and their checksums and item counts are verified first. \
FILE can also hold the output of `aws dynamodb scan` or `quoratectl dynamodb scan`, or the input of \
`aws dynamodb batch-write-item`, and may be compressed with gzip. All files are read before the first write.

  aws s3 cp --recursive s3://BUCKET/AWSDynamoDB/ID export
  aws dynamodb describe-table --table-name orders > orders.json
  quoratectl dynamodb import orders export --create-from=orders.json";

/// The largest batch that DynamoDB accepts.
const BATCH_ITEMS_MAX: usize = 25;
/// A batch is closed once it has this much text, because large requests would delay other clients. A single item can be
/// several MB.
const BATCH_BYTES: usize = 256 * 1024;
/// Maximum number of batches in flight.
const BATCHES_AT_ONCE: usize = 8;

/// Arguments of `dynamodb import`.
#[derive(Args, Clone, Debug)]
pub(super) struct ImportArgs {
    /// Name of the table
    table: String,
    /// Files or directories
    #[arg(value_name = "FILE", required = true)]
    files: Vec<PathBuf>,
    /// Create the table, unless it exists, with the keys and indexes in this output of `aws dynamodb describe-table`
    #[arg(long, value_name = "FILE")]
    create_from: Option<PathBuf>,
    /// Accept a scan that lacks pages, a batch with other tables, and a directory with items in files of other names
    #[arg(long)]
    leave_behind: bool,
}

/// An item, and where it comes from.
struct Sourced {
    item: Value,
    file: Arc<Path>,
    line: usize,
}

/// A file that is being read.
struct Current {
    path: Arc<Path>,
    items: ItemReader<Box<dyn BufRead>>,
}

/// Reads the items of files in batches.
struct Batches<'a> {
    table: String,
    files: std::slice::Iter<'a, Input>,
    current: Option<Current>,
}

impl Batches<'_> {
    /// The next item with the length of its JSON; `None` after the last one.
    fn next_item(&mut self) -> Result<Option<(Sourced, usize)>, Error> {
        loop {
            let Some(Current { path, items }) = &mut self.current else {
                let Some(input) = self.files.next() else { return Ok(None) };
                let items = input.items(&self.table)?;
                self.current = Some(Current { path: input.path.as_path().into(), items });
                continue;
            };
            let next = items.next_item();
            if let Some(item) = next.map_err(|reason| failed(path, Some(items.line), reason))? {
                let len = item.to_string().len();
                return Ok(Some((Sourced { item, file: Arc::clone(path), line: items.line }, len)));
            }
            self.current = None;
        }
    }

    fn next_batch(&mut self) -> Result<Vec<Sourced>, Error> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        while batch.len() < BATCH_ITEMS_MAX && bytes < BATCH_BYTES {
            let Some((item, len)) = self.next_item()? else { break };
            batch.push(item);
            bytes += len;
        }
        Ok(batch)
    }
}

impl Iterator for Batches<'_> {
    type Item = Result<Vec<Sourced>, Error>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_batch().map(|batch| (!batch.is_empty()).then_some(batch)).transpose()
    }
}

/// Runs `dynamodb import`.
pub(super) async fn run(
    client: &Client,
    is_json: bool,
    args: &ImportArgs,
    out: &mut dyn Write,
) -> Result<(), Error> {
    args.files.iter().chain(&args.create_from).try_for_each(local::check)?;
    let files =
        inputs::verified(&args.files, args.create_from.as_deref(), &args.table, args.leave_behind)?;
    if let Some(path) = &args.create_from {
        create_table(client, &args.table, path).await?;
    }
    let described = call(client, "DescribeTable", &json!({ "TableName": args.table })).await?;
    let schema = described["Table"]["KeySchema"].as_array().into_iter().flatten();
    let key_names = schema.filter_map(|key| key["AttributeName"].as_str());
    let key_names: Vec<&str> = key_names.collect();
    let batches = Batches { table: args.table.clone(), files: files.iter(), current: None };
    let write = |batch: Result<Vec<Sourced>, Error>| async move {
        let batch = batch?;
        put_all(client, &args.table, &batch).await?;
        Ok::<_, Error>(batch.len())
    };
    let mut count = 0;
    let written = write_all(batches, &key_names, write, &mut count).await;
    written.inspect_err(|_| {
        eprintln!("Stopped after {}. The import can be repeated.", counted(count, "item"));
    })?;
    if is_json {
        writeln!(out, "{}", json!({ "ImportedItemCount": count }))?;
    } else {
        writeln!(out, "Imported {}", counted(count, "item"))?;
    }
    Ok(())
}

/// Writes `batches`, several at a time, and adds the number of their items to `count`. A batch waits for earlier
/// batches that share a key with it, so that the last item with a given key wins.
async fn write_all<F: Future<Output = Result<usize, Error>>>(
    batches: impl Iterator<Item = Result<Vec<Sourced>, Error>>,
    key_names: &[&str],
    write: impl Fn(Result<Vec<Sourced>, Error>) -> F,
    count: &mut usize,
) -> Result<(), Error> {
    let mut writing = FuturesOrdered::<F>::new();
    // The keys of each batch in `writing`.
    let mut keys_in_use: VecDeque<BTreeSet<String>> = VecDeque::new();
    for batch in batches {
        let keys = batch.as_ref().map(|batch| keys_of(batch, key_names)).unwrap_or_default();
        while writing.len() >= BATCHES_AT_ONCE
            || keys_in_use.iter().any(|used| !used.is_disjoint(&keys))
        {
            let Some(written) = writing.next().await else { break };
            *count += written?;
            keys_in_use.pop_front();
        }
        writing.push_back(write(batch));
        keys_in_use.push_back(keys);
    }
    while let Some(written) = writing.next().await {
        *count += written?;
    }
    Ok(())
}

/// The keys of items, as text.
fn keys_of(batch: &[Sourced], key_names: &[&str]) -> BTreeSet<String> {
    let key = |it: &Sourced| -> String {
        key_names.iter().map(|name| it.item[*name].to_string()).collect()
    };
    batch.iter().map(key).collect()
}

async fn put_all(client: &Client, table: &str, batch: &[Sourced]) -> Result<(), Error> {
    let request = |items: &[Sourced]| {
        let puts = items.iter().map(|it| json!({ "PutRequest": { "Item": it.item } }));
        json!({ "RequestItems": { table: puts.collect::<Vec<_>>() } })
    };
    match call(client, "BatchWriteItem", &request(batch)).await {
        Err(Error::Rpc(status)) if is_refusal(status.code()) => {}
        result => return result.map(drop),
    }
    // An item was refused, or two items have the same key. Write the items of the batch one by one. For a duplicate
    // key, the last item wins.
    for one in batch {
        let written = call(client, "BatchWriteItem", &request(std::slice::from_ref(one))).await;
        written.map_err(|error| failed(&one.file, Some(one.line), error))?;
    }
    Ok(())
}

/// Whether the error may be caused by the items themselves: they are invalid, are too large, or exceed the memory limit
/// for tables.
fn is_refusal(code: Code) -> bool {
    matches!(code, Code::InvalidArgument | Code::ResourceExhausted | Code::OutOfRange)
}

/// Creates the table, unless it exists.
async fn create_table(client: &Client, table: &str, path: &Path) -> Result<(), Error> {
    let described = read_description(path).map_err(|error| failed(path, None, error))?;
    match call(client, "CreateTable", &create_request(table, &described)).await {
        Err(Error::Rpc(status)) if status.code() == Code::AlreadyExists => Ok(()),
        result => result.map(drop).map_err(|error| failed(path, None, error)),
    }
}

/// Reads JSON in any encoding that shells write: PowerShell's `>` uses UTF-16.
fn read_description(path: &Path) -> io::Result<Value> {
    Ok(serde_json::from_str(&text::read_file(path)?)?)
}

/// The parameters of CreateTable for a table like `described`. The throughput settings have no meaning in Quorate.
fn create_request(table: &str, described: &Value) -> Value {
    let from = described.get("Table").unwrap_or(described);
    let select = |from: &Value, names: &[&str]| -> Value {
        let given =
            names.iter().filter_map(|name| Some(((*name).to_owned(), from.get(name)?.clone())));
        Value::Object(given.collect())
    };
    let mut request = select(from, &["AttributeDefinitions", "KeySchema", "StreamSpecification"]);
    request["TableName"] = table.into();
    request["BillingMode"] = "PAY_PER_REQUEST".into();
    for kind in ["LocalSecondaryIndexes", "GlobalSecondaryIndexes"] {
        if let Some(indexes) = from.get(kind).and_then(Value::as_array) {
            let index = |index| select(index, &["IndexName", "KeySchema", "Projection"]);
            request[kind] = indexes.iter().map(index).collect();
        }
    }
    request
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// Regression: batches were written concurrently, so an earlier item could overwrite a later item with the same
    /// key.
    #[tokio::test]
    async fn batches_with_the_same_key_are_written_in_succession() {
        let batch = |line: usize, id: &str| {
            let item = json!({"id": {"S": id}, "line": {"N": line.to_string()}});
            Ok(vec![Sourced { item, file: Path::new("items.json").into(), line }])
        };
        let batches = [batch(1, "a"), batch(2, "b"), batch(3, "a")];
        let written = &RefCell::new(Vec::new());
        let write = |batch: Result<Vec<Sourced>, Error>| async move {
            let line = batch?[0].line;
            // Earlier batches take longer.
            for _ in 0..10 * (4 - line) {
                tokio::task::yield_now().await;
            }
            written.borrow_mut().push(line);
            Ok::<_, Error>(1)
        };
        let mut count = 0;
        write_all(batches.into_iter(), &["id"], write, &mut count).await.unwrap();
        assert_eq!((count, &written.borrow()[..]), (3, &[2, 1, 3][..]));
    }

    #[test]
    fn files_of_powershell_are_read() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("orders.json");
        let item = r#"{"id": {"S": "ä"}}"#;
        let utf16: Vec<u8> = format!("\u{feff}{item}\r\n{item}\r\n")
            .encode_utf16()
            .flat_map(u16::to_le_bytes)
            .collect();
        for (bytes, count) in [(utf16, 2), ([b"\xef\xbb\xbf", item.as_bytes()].concat(), 1)] {
            std::fs::write(&path, bytes).unwrap();
            let files = [Input::new(path.clone()).unwrap()];
            let mut batches = Batches { table: String::new(), files: files.iter(), current: None };
            let items = batches.next_batch().map_err(|error| error.to_string()).unwrap();
            assert_eq!(items.len(), count);
            assert_eq!(items[0].item, json!({"id": {"S": "ä"}}));
        }
        assert_eq!(read_description(&path).unwrap(), json!({"id": {"S": "ä"}}));
    }

    #[test]
    fn a_table_is_created_from_its_description() {
        let keys = json!([{"AttributeName": "id", "KeyType": "HASH"}]);
        let projection = json!({"ProjectionType": "ALL"});
        let described = json!({"Table": {
            "TableName": "old", "TableStatus": "ACTIVE", "KeySchema": keys, "AttributeDefinitions": [],
            "GlobalSecondaryIndexes": [
                {"IndexName": "i", "KeySchema": keys, "Projection": projection, "IndexStatus": "ACTIVE"}
            ]
        }});
        let expected = json!({
            "TableName": "new", "BillingMode": "PAY_PER_REQUEST", "KeySchema": keys, "AttributeDefinitions": [],
            "GlobalSecondaryIndexes": [{"IndexName": "i", "KeySchema": keys, "Projection": projection}]
        });
        assert_eq!(create_request("new", &described), expected);
    }
}
