//! The DynamoDB sample: a table of orders that are placed, shipped and deleted.

use std::io;

use serde_json::{Value, json};

use super::super::http;
use super::super::ports::Ports;
use super::sample::{Sample, random_user};

const TABLE: &str = "orders";

/// The number of orders in the table.
const ORDERS: u64 = 20;

/// The number of the newest orders that have not been shipped.
const ORDERS_OPEN: u64 = 5;

/// Has no state: the number of an order follows from the step.
pub(super) struct Orders;

impl Sample for Orders {
    fn create(&mut self, Ports { dynamodb, .. }: Ports) -> io::Result<()> {
        let table = json!({
            "TableName": TABLE,
            "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "N"}],
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        });
        call_ignoring(dynamodb, "CreateTable", &table, "ResourceInUseException")?;
        (0..ORDERS).try_for_each(|id| {
            place(dynamodb, id, if id + ORDERS_OPEN < ORDERS { "shipped" } else { "open" })
        })
    }

    fn step(&mut self, Ports { dynamodb, .. }: Ports, number: u64) -> io::Result<()> {
        let key = |id: u64| json!({"id": {"N": id.to_string()}});
        // Delete first, so that a step that fails halfway does not make the table grow.
        call(dynamodb, "DeleteItem", &json!({"TableName": TABLE, "Key": key(number)}))?;
        place(dynamodb, number + ORDERS, "open")?;
        let ship = json!({
            "TableName": TABLE,
            "Key": key(number + ORDERS - ORDERS_OPEN),
            "ConditionExpression": "attribute_exists(id)",
            "UpdateExpression": "SET stage = :stage",
            "ExpressionAttributeValues": {":stage": {"S": "shipped"}},
        });
        call_ignoring(dynamodb, "UpdateItem", &ship, "ConditionalCheckFailedException")
    }
}

fn place(port: u16, id: u64, stage: &str) -> io::Result<()> {
    let item = json!({
        "id": {"N": id.to_string()},
        "customer": {"S": random_user()},
        "price": {"N": format!("{}.99", fastrand::u8(4..100))},
        "stage": {"S": stage},
    });
    call(port, "PutItem", &json!({"TableName": TABLE, "Item": item}))
}

/// Like [`call`], but ignores the error named `expected`.
fn call_ignoring(port: u16, operation: &str, parameters: &Value, expected: &str) -> io::Result<()> {
    match call(port, operation, parameters) {
        Err(error) if error.to_string().contains(expected) => Ok(()),
        result => result,
    }
}

fn call(port: u16, operation: &str, parameters: &Value) -> io::Result<()> {
    let target = format!("DynamoDB_20120810.{operation}");
    let headers = [("content-type", "application/x-amz-json-1.0"), ("x-amz-target", &target)];
    http::post(port, "/", &headers, parameters).map(drop)
}
