//! DynamoDB clients of the simulation, and the checks of their responses: counters, a lock, and transfers between
//! accounts in transactions.
//!
//! The clients call the members directly, through the interface that the DynamoDB front end uses. Like the AWS SDKs,
//! they retry a call whose outcome is unknown. A retry may go to any member, and carries the same invocation id or
//! token and the next attempt number.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use quorate::api::dynamodb::service::{DynamoDbError, DynamoDbService};
use quorate::memory::{Charge, Consumer};
use quorate_dynamodb::{Call, Error, ErrorKind, Request};
use serde_json::{Value as Json, json};
use tokio::time::sleep;

use super::responses::{Increments, TimedResponse, overlaps};
use crate::sim::machines::host::{Host, World};

const TABLE: &str = "things";
const COUNTERS: usize = 2;
const ACCOUNTS: usize = 4;

/// How long a call is retried. Members deduplicate retried updates for three minutes.
const REPEATED_FOR: Duration = Duration::from_secs(100);

/// How long a client holds the lock at most, in milliseconds.
const HELD_MS_MAX: u64 = 500;

/// What a client learns from a call: the response, or AWS's error.
type Answer = Result<Json, Error>;

/// The responses to all clients.
#[derive(Default)]
struct Observed {
    counters: [Increments; COUNTERS],
    /// Intervals in which a client held the lock.
    held: Vec<(Duration, Duration)>,
    /// The expected balance of each account, computed from the acknowledged transfers.
    balances: [i64; ACCOUNTS],
    /// The number of transfers with unknown outcome.
    transfers_in_doubt: usize,
}

/// All clients of one run.
pub(crate) struct Clients<'w> {
    world: &'w Arc<World>,
    hosts: &'w Rc<[Arc<Host>]>,
    is_over: Cell<bool>,
    observed: RefCell<Observed>,
    last_number: Cell<u64>,
}

fn key(id: &str) -> Json {
    json!({"id": {"S": id}})
}

fn account(number: usize) -> String {
    format!("account{number}")
}

/// The parameters of an update that adds `amount` to the number stored in an item.
fn addition(id: &str, amount: i64) -> Json {
    json!({
        "TableName": TABLE,
        "Key": key(id),
        "UpdateExpression": "ADD amount :amount",
        "ExpressionAttributeValues": {":amount": {"N": amount.to_string()}},
    })
}

/// The number stored in an item; 0 if the item does not exist.
fn amount(attributes: &Json) -> i64 {
    attributes["amount"]["N"].as_str().map_or(0, |text| text.parse().unwrap())
}

impl<'w> Clients<'w> {
    pub(crate) fn new(world: &'w Arc<World>, hosts: &'w Rc<[Arc<Host>]>) -> Self {
        let is_over = Cell::new(false);
        let observed = RefCell::default();
        let last_number = Cell::new(0);
        Clients { world, hosts, is_over, observed, last_number }
    }

    /// Stops the clients after their current calls.
    pub(crate) fn stop(&self) {
        self.is_over.set(true);
    }

    /// Runs until [`Clients::stop`], and then checks the responses.
    pub(crate) async fn run(&self) {
        if self.world.plan.dynamodb == 0 {
            return;
        }
        self.create_table().await;
        join_all((0..self.world.plan.dynamodb).map(|client| self.client(client))).await;
        self.check().await;
    }

    fn now(&self) -> Duration {
        self.world.log.now()
    }

    fn number(&self) -> u64 {
        self.last_number.set(self.last_number.get() + 1);
        self.last_number.get()
    }

    fn violated(&self, text: impl std::fmt::Display) {
        let rule = "responses to DynamoDB clients are consistent (docs/dynamodb.md)";
        self.world.checks.violated(rule, text);
    }

    async fn client(&self, client: usize) {
        let mut rng = Rng::with_seed(self.world.plan.seed ^ 0x0d1a_a000 ^ client as u64);
        while !self.is_over.get() {
            match rng.u8(..10) {
                0..=3 => self.count(&mut rng).await,
                4..=6 => self.transfer(&mut rng).await,
                7 => self.sum_up(&mut rng).await,
                _ => self.hold(&mut rng, client).await,
            }
            sleep(self.world.plan.mix.pause_max.mul_f64(rng.f64())).await;
        }
    }

    /// Repeats a call until its outcome is known; `None` if it stays unknown.
    async fn call(&self, rng: &mut Rng, operation: &str, body: &Json) -> Option<Answer> {
        let invocation = format!("call{}", self.number());
        let body = body.to_string();
        let begun = self.now();
        let mut attempt = 1;
        while self.now() < begun + REPEATED_FOR {
            let call = Call {
                operation,
                body: body.as_bytes(),
                invocation: Some(&invocation),
                attempt: Some(&format!("attempt={attempt}; max=1000")),
                ..Call::default()
            };
            let request = Request::parse(&call).expect("the simulation's requests are valid");
            let execute = |member: Arc<quorate::member::Member>, client| async move {
                let mut memory = Charge::new(&Consumer::unlimited());
                Ok(DynamoDbService::of(&member).call(&client, &request, &mut memory).await)
            };
            match self.hosts[rng.usize(..self.hosts.len())].call(execute).await {
                Some(Ok(body)) => return Some(Ok(serde_json::from_slice(&body).unwrap())),
                Some(Err(DynamoDbError::Refused(refusal))) => return Some(Err(*refusal)),
                Some(Err(DynamoDbError::Failed(_))) | None => {}
            }
            attempt += 1;
            sleep(self.world.plan.heartbeat_interval).await;
        }
        None
    }

    /// Like [`Clients::call`], for calls that must not be refused.
    async fn succeed(&self, rng: &mut Rng, operation: &str, body: &Json) -> Option<Json> {
        match self.call(rng, operation, body).await? {
            Ok(response) => Some(response),
            Err(error) => {
                self.violated(format!("{operation} is refused: {error:?}"));
                None
            }
        }
    }

    async fn create_table(&self) {
        let mut rng = Rng::with_seed(self.world.plan.seed);
        let table = json!({
            "TableName": TABLE,
            "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        });
        // Accept `ResourceInUse`: an earlier attempt may have created the table.
        while !matches!(
            self.call(&mut rng, "CreateTable", &table).await,
            Some(Ok(_) | Err(Error { kind: ErrorKind::ResourceInUse, .. }))
        ) {}
    }

    async fn count(&self, rng: &mut Rng) {
        let at = rng.usize(..COUNTERS);
        let mut update = addition(&format!("counter{at}"), 1);
        update["ReturnValues"] = "UPDATED_NEW".into();
        let begun = self.now();
        let response = self.succeed(rng, "UpdateItem", &update).await;
        let counter = &mut self.observed.borrow_mut().counters[at];
        match response {
            Some(response) => {
                let value = amount(&response["Attributes"]);
                counter.known.push(TimedResponse { begun, ended: self.now(), value });
            }
            None => counter.in_doubt += 1,
        }
    }

    /// Moves an amount from one account to another.
    async fn transfer(&self, rng: &mut Rng) {
        let from = rng.usize(..ACCOUNTS);
        let moved = rng.i64(1..100);
        let to = (from + rng.usize(1..ACCOUNTS)) % ACCOUNTS;
        let transaction = json!({
            "ClientRequestToken": format!("transfer{}", self.number()),
            "TransactItems": [
                {"Update": addition(&account(from), -moved)},
                {"Update": addition(&account(to), moved)},
            ],
        });
        let response = self.succeed(rng, "TransactWriteItems", &transaction).await;
        let mut observed = self.observed.borrow_mut();
        if response.is_some() {
            observed.balances[from] -= moved;
            observed.balances[to] += moved;
        } else {
            observed.transfers_in_doubt += 1;
        }
    }

    /// Reads all accounts at one moment. Their sum is always the same.
    async fn sum_up(&self, rng: &mut Rng) {
        let get = |number| json!({"Get": {"TableName": TABLE, "Key": key(&account(number))}});
        let all = json!({"TransactItems": (0..ACCOUNTS).map(get).collect::<Vec<_>>()});
        let Some(response) = self.succeed(rng, "TransactGetItems", &all).await else { return };
        let accounts = response["Responses"].as_array().expect("one for each account");
        let sum: i64 = accounts.iter().map(|account| amount(&account["Item"])).sum();
        if sum != 0 {
            self.violated(format!("the sum of the accounts is {sum}: {response}"));
        }
    }

    /// Takes the lock if it is free, and holds it for a while.
    async fn hold(&self, rng: &mut Rng, client: usize) {
        let owner = format!("client{client}/{}", self.number());
        let put = json!({
            "TableName": TABLE,
            "Item": {"id": {"S": "lock"}, "owner": {"S": owner}},
            "ConditionExpression": "attribute_not_exists(id)",
            "ReturnValuesOnConditionCheckFailure": "ALL_OLD",
        });
        let holder = match self.call(rng, "PutItem", &put).await {
            None => return,
            Some(Ok(_)) => owner.clone(),
            Some(Err(refusal)) => {
                let item: Json = serde_json::from_slice(&refusal.body()).unwrap();
                let Some(holder) = item["Item"]["owner"]["S"].as_str() else {
                    return self.violated(format!("the lock is refused: {refusal:?}"));
                };
                holder.to_owned()
            }
        };
        // `holder` equals `owner` if the put succeeded, or if an earlier attempt of the same call took the lock.
        if holder == owner {
            let from = self.now();
            sleep(Duration::from_millis(rng.u64(..HELD_MS_MAX))).await;
            self.observed.borrow_mut().held.push((from, self.now()));
        }
        // Release the lock if any call of this client holds it. A delayed attempt of an earlier call may have taken the
        // lock after that call had ended.
        if holder.starts_with(&format!("client{client}/")) {
            self.release(rng, &holder).await;
        }
    }

    /// Deletes the lock if `holder` still has it.
    async fn release(&self, rng: &mut Rng, holder: &str) {
        let delete = json!({
            "TableName": TABLE,
            "Key": key("lock"),
            "ConditionExpression": "#owner = :owner",
            "ExpressionAttributeNames": {"#owner": "owner"},
            "ExpressionAttributeValues": {":owner": {"S": holder}},
        });
        // Accept a failed condition: an earlier attempt may have deleted the lock.
        if let Some(Err(error)) = self.call(rng, "DeleteItem", &delete).await
            && error.kind != ErrorKind::ConditionalCheckFailed
        {
            self.violated(format!("the release of the lock is refused: {error:?}"));
        }
    }

    /// The final amount of an item.
    async fn last(&self, id: &str) -> i64 {
        let mut rng = Rng::with_seed(self.world.plan.seed);
        let get = json!({"TableName": TABLE, "Key": key(id), "ConsistentRead": true});
        let response = self.succeed(&mut rng, "GetItem", &get).await;
        response.map_or(0, |response| amount(&response["Item"]))
    }

    /// Checks the responses against the final state.
    async fn check(&self) {
        let observed = self.observed.take();
        let counted = observed.counters.each_ref().map(|it| (it.known.len(), it.in_doubt));
        let held = observed.held.len();
        let balances = observed.balances;
        let text = format_args!("counted {counted:?}, held {held} locks, balances {balances:?}");
        self.world.log.record("dynamodb", text);
        for (at, counter) in observed.counters.iter().enumerate() {
            let name = format!("counter{at}");
            let violations = counter.violations(&name, self.last(&name).await);
            violations.into_iter().for_each(|text| self.violated(text));
        }
        overlaps(&observed.held).into_iter().for_each(|text| self.violated(text));
        let mut balances = [0; ACCOUNTS];
        for (number, balance) in balances.iter_mut().enumerate() {
            *balance = self.last(&account(number)).await;
        }
        let is_exact = observed.transfers_in_doubt > 0 || balances == observed.balances;
        if balances.iter().sum::<i64>() != 0 || !is_exact {
            let expected = observed.balances;
            self.violated(format!("the accounts have {balances:?} instead of {expected:?}"));
        }
    }
}

/// All items in a member's local state. They are equal on all members at the same log index.
pub(crate) fn own_items(host: &Host) -> String {
    let body = json!({"TableName": TABLE}).to_string();
    let call = Call { operation: "Scan", body: body.as_bytes(), ..Call::default() };
    let Ok(Request::Read(scan)) = Request::parse(&call) else { unreachable!("a scan is a read") };
    let items = host.with(|member, _| scan.answer(member.reads.blocking_state().dynamodb()));
    match items {
        Some(Ok(items)) => items.escape_ascii().to_string(),
        other => format!("{other:?}"),
    }
}
