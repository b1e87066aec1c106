//! Clients of the DynamoDB API. They share a table with an index, a stream and a time to live, and some have a table of
//! their own. Those tables have no stream, because it would outlive its table by a day.

use std::time::Duration;

use quorate_tasks::clock;
use serde_json::{Value, json};
use support::ctl::ctl;
use support::dynamodb::{DynamoDb, address, table};

use super::etcd::PASSWORD;
use super::{Client, Outcome, Run};

/// How long members recognise the retry of a call.
const INVOCATION_LIFETIME: Duration = Duration::from_secs(180);

/// How long members recognise the token of a transaction.
const TOKEN_LIFETIME: Duration = Duration::from_secs(600);

const TABLE: &str = "jobs";

/// What all clients share.
pub(super) struct Application {
    addresses: Vec<String>,
    /// The id of an access key and its secret.
    key: (String, String),
    marks_retries: bool,
    sends_tokens: bool,
}

impl Application {
    /// Creates the access key and the shared table.
    pub(super) async fn set_up(run: &Run) -> Application {
        let line = format!("--user root:{PASSWORD} dynamodb create-access-key root");
        let created = ctl(run.cluster.members[0].endpoint(), &line);
        let value =
            |name| created.lines().find_map(|line| line.strip_prefix(name)).unwrap().to_owned();
        let application = Application {
            addresses: run.addresses(address).await,
            key: (value("AWS_ACCESS_KEY_ID="), value("AWS_SECRET_ACCESS_KEY=")),
            marks_retries: run.outlasts(INVOCATION_LIFETIME),
            sends_tokens: run.outlasts(TOKEN_LIFETIME),
        };

        let mut shared = table(TABLE);
        let holder = json!({"AttributeName": "holder", "AttributeType": "S"});
        shared["AttributeDefinitions"].as_array_mut().unwrap().push(holder);
        shared["GlobalSecondaryIndexes"] = json!([{
            "IndexName": "holders",
            "KeySchema": [{"AttributeName": "holder", "KeyType": "HASH"}],
            "Projection": {"ProjectionType": "ALL"},
        }]);
        shared["StreamSpecification"] =
            json!({"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"});
        let expiry = json!({
            "TableName": TABLE,
            "TimeToLiveSpecification": {"Enabled": true, "AttributeName": "expires"},
        });
        let mut connection = application.connect(Client(0));
        connection.call("CreateTable", &shared).await.unwrap();
        connection.call("UpdateTimeToLive", &expiry).await.unwrap();
        application
    }

    fn connect(&self, client: Client) -> DynamoDb {
        let mut connection = DynamoDb::at(&self.addresses[client.member()]);
        connection.key = Some(self.key.clone());
        connection
    }

    pub(super) async fn visit(&self, client: Client) -> Outcome {
        let name = client.name();
        let mut calls = lock_calls(client);
        // Members throttle transactions beyond a million tokens, so only some clients send one.
        if client.is_one_in(10) {
            calls.extend(self.transaction_calls(&name));
        }
        if client.is_one_in(100) {
            calls.extend([
                ("CreateTable", table(&name)),
                ("PutItem", json!({"TableName": name, "Item": {"id": {"S": name}}})),
                ("DeleteTable", json!({"TableName": name})),
            ]);
        }
        let mut connection = self.connect(client);
        for (number, (operation, parameters)) in calls.into_iter().enumerate() {
            let marks = format!(
                "amz-sdk-invocation-id: {name}-{number}\r\namz-sdk-request: attempt=1; max=3\r\n"
            );
            let headers = if self.marks_retries { marks.as_str() } else { "" };
            let body = parameters.to_string();
            let response = connection.send(operation, body.as_bytes(), headers).await?;
            response.result().map_err(|error| format!("{operation}: {error}"))?;
        }
        Ok(())
    }

    /// One transaction puts two items, and another deletes them.
    fn transaction_calls(&self, name: &str) -> [(&'static str, Value); 2] {
        [("Put", "Item"), ("Delete", "Key")].map(|(action, field)| {
            let items = ["from", "to"].map(|side| {
                json!({action: {"TableName": TABLE, field: {"id": {"S": format!("{name}-{side}")}}}})
            });
            let mut transaction = json!({"TransactItems": items});
            if self.sends_tokens {
                transaction["ClientRequestToken"] = format!("{name}-{action}").into();
            }
            ("TransactWriteItems", transaction)
        })
    }
}

/// Takes a lock, renews and reads it, and releases it unless the client dies.
fn lock_calls(client: Client) -> Vec<(&'static str, Value)> {
    let name = client.name();
    let key = json!({"id": {"S": name}});
    let expires = (clock::unix_ms() / 1000 + 5).to_string();
    let take = json!({
        "TableName": TABLE,
        "Item": {"id": {"S": name}, "holder": {"S": name}, "expires": {"N": expires}},
        "ConditionExpression": "attribute_not_exists(id)",
    });
    // The placeholder makes the text of the expression unique, too.
    let renew = json!({
        "TableName": TABLE,
        "Key": key,
        "UpdateExpression": "ADD renewals :one",
        "ConditionExpression": format!("holder = :{name}"),
        "ExpressionAttributeValues": {":one": {"N": "1"}, format!(":{name}"): {"S": name}},
    });
    let read = json!({"TableName": TABLE, "Key": key, "ConsistentRead": true});
    let mut calls = vec![("PutItem", take), ("UpdateItem", renew), ("GetItem", read)];
    if !client.dies() {
        calls.push(("DeleteItem", json!({"TableName": TABLE, "Key": key})));
    }
    calls
}
