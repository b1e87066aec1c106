//! `dynamodb`: access keys and tables of DynamoDB clients.
//!
//! - [`api`]: sends DynamoDB requests
//! - [`import`]: writes the items of an export to a table
//! - [`files`]: finds and verifies the files of an export
//! - [`inputs`]: checks all input before the first write
//! - [`items`]: reads the items in a file

mod api;
mod files;
mod import;
mod inputs;
mod items;

use std::io::Write;

use clap::{Args, Subcommand};
use quorate_proto::quorate::operate::operate_client::OperateClient;
use quorate_proto::quorate::operate::{
    CreateAccessKeyRequest, DeleteAccessKeyRequest, ListAccessKeysRequest,
};
use serde_json::{Value, json};

use self::api::call;
use crate::client::{Client, Repeat, Session, client_and_format};
use crate::error::Error;
use crate::flags::GlobalFlags;
use crate::print::aligned;
use crate::terminal::paint::{harmless_json, readable};

/// Long help of `dynamodb`.
pub(crate) const HELP: &str = "\
Manages the access keys with which DynamoDB clients sign requests, shows tables, imports items, and drops streams.

An access key belongs to a user and has its permissions. The table T corresponds to the key dynamodb/T: a role with \
`grant-permission ROLE readwrite dynamodb/T` may use it. A user can have two access keys, so that one can replace the \
other without an interruption.";

/// The maximum size of a request to the DynamoDB API. The default for the etcd API is too small for some items: a 400
/// KB item can take several MB as JSON.
const REQUEST_BYTES_MAX: i64 = 16 * 1024 * 1024;

/// `dynamodb` and its subcommand.
#[derive(Args, Clone, Debug)]
pub(crate) struct DynamoDbArgs {
    #[command(subcommand)]
    verb: DynamoDbVerb,
}

/// Subcommands of `dynamodb`, named as in the AWS CLI.
#[derive(Clone, Debug, Subcommand)]
enum DynamoDbVerb {
    /// Create an access key for a user, and print its secret, which cannot be read again
    CreateAccessKey {
        /// Name of the user
        #[arg(value_name = "USER")]
        owner: String,
    },
    /// List the access keys of all users
    ListAccessKeys,
    /// Delete an access key
    DeleteAccessKey {
        /// Id of the access key
        id: String,
    },
    /// List all tables
    ListTables,
    /// Print the items of a table, each as a line of JSON
    Scan {
        /// Name of the table
        table: String,
        /// Maximum number of items to print
        #[arg(long, value_name = "COUNT")]
        limit: Option<usize>,
    },
    /// Disable the stream of a table and delete its records immediately, even if the table was deleted
    DropStream {
        /// Name of the table
        table: String,
    },
    /// Write the items of an export from DynamoDB to a table
    #[command(long_about = import::HELP)]
    Import(import::ImportArgs),
}

/// Runs `dynamodb`.
pub(crate) async fn run(
    args: &DynamoDbArgs,
    flags: &GlobalFlags,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let max_request_bytes = flags.max_request_bytes.max(REQUEST_BYTES_MAX);
    let (client, format) = client_and_format(&GlobalFlags { max_request_bytes, ..flags.clone() })?;
    let is_json = format.is_json()?;
    match &args.verb {
        DynamoDbVerb::CreateAccessKey { owner } => create_key(&client, is_json, owner, out).await,
        DynamoDbVerb::ListAccessKeys => list_keys(&client, is_json, out).await,
        DynamoDbVerb::DeleteAccessKey { id } => {
            let call = |session: Session, request| async move {
                OperateClient::new(session.channel).delete_access_key(request).await
            };
            let request = DeleteAccessKeyRequest { id: id.clone() };
            client.call(Repeat::Never, &request, call).await?;
            writeln!(out, "Access key {id} deleted")?;
            Ok(())
        }
        DynamoDbVerb::ListTables => list_tables(&client, is_json, out).await,
        DynamoDbVerb::Scan { table, limit } => {
            scan(&client, table, limit.unwrap_or(usize::MAX), out).await
        }
        DynamoDbVerb::DropStream { table } => {
            call(&client, "QuorateDropStreams", &json!({ "TableName": table })).await?;
            writeln!(out, "Stream of table {table} dropped")?;
            Ok(())
        }
        DynamoDbVerb::Import(args) => import::run(&client, is_json, args, out).await,
    }
}

async fn create_key(
    client: &Client,
    is_json: bool,
    user: &str,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let call = |session: Session, request| async move {
        OperateClient::new(session.channel).create_access_key(request).await
    };
    let request = CreateAccessKeyRequest { user: user.to_owned() };
    let created = client.call(Repeat::Never, &request, call).await?;
    let id = created.id;
    let secret = created.secret;
    if is_json {
        writeln!(out, "{}", json!({ "AccessKeyId": id, "SecretAccessKey": secret }))?;
    } else {
        // Print the environment variables that all AWS SDKs read.
        writeln!(out, "AWS_ACCESS_KEY_ID={id}\nAWS_SECRET_ACCESS_KEY={secret}")?;
    }
    Ok(())
}

async fn list_keys(client: &Client, is_json: bool, out: &mut dyn Write) -> Result<(), Error> {
    let call = |session: Session, request| async move {
        OperateClient::new(session.channel).list_access_keys(request).await
    };
    let keys = client.call(Repeat::Safe, &ListAccessKeysRequest {}, call).await?.keys;
    if is_json {
        let keys = keys.iter().map(|key| json!({ "AccessKeyId": key.id, "UserName": key.user }));
        writeln!(out, "{}", harmless_json(&keys.collect()))?;
        return Ok(());
    }
    let rows: Vec<Vec<String>> =
        keys.into_iter().map(|key| vec![key.id, readable(key.user.as_bytes())]).collect();
    if !rows.is_empty() {
        for line in aligned(&["ID", "USER"], &rows, &[0, 1]) {
            writeln!(out, "{line}")?;
        }
    }
    Ok(())
}

async fn list_tables(client: &Client, is_json: bool, out: &mut dyn Write) -> Result<(), Error> {
    let mut names = Vec::new();
    let mut parameters = json!({});
    loop {
        let page = call(client, "ListTables", &parameters).await?;
        names.extend(page["TableNames"].as_array().into_iter().flatten().cloned());
        match &page["LastEvaluatedTableName"] {
            Value::Null => break,
            last => parameters["ExclusiveStartTableName"] = last.clone(),
        }
    }
    if is_json {
        writeln!(out, "{}", Value::Array(names))?;
        return Ok(());
    }
    for name in names {
        writeln!(out, "{}", name.as_str().unwrap_or_default())?;
    }
    Ok(())
}

async fn scan(
    client: &Client,
    table: &str,
    count_max: usize,
    out: &mut dyn Write,
) -> Result<(), Error> {
    let mut parameters = json!({ "TableName": table, "ConsistentRead": true });
    let mut left = count_max;
    while left > 0 {
        parameters["Limit"] = left.min(i32::MAX as usize).into();
        let page = call(client, "Scan", &parameters).await?;
        for item in page["Items"].as_array().into_iter().flatten() {
            writeln!(out, "{}", harmless_json(item))?;
            left -= 1;
        }
        match &page["LastEvaluatedKey"] {
            Value::Null => break,
            last => parameters["ExclusiveStartKey"] = last.clone(),
        }
    }
    Ok(())
}
