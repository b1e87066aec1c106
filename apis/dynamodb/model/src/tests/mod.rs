//! Tests that send requests to two members with the same log.
//!
//! - `traps`: details of DynamoDB's API that implementations often get wrong.
//! - `tables`: changes of tables, background work, and stored records.
//! - `model`: random requests, compared with a simple model. `streams`: changes of items.
//! - `settings`: the settings of tables that are only stored and reported.
//! - `checks`: requests at the border between valid and invalid.
//! - `multi_attribute`: global indexes whose keys have several attributes.
//! - `partiql`: statements, alone and in batches and transactions.
//! - `size`: how much a request may read and return.
//! - `limits`: the limits on memory and streams that the proposing member attaches to each command.
//! - `reports`: what responses say besides items, such as consumed capacity.

mod checks;
mod limits;
mod model;
mod multi_attribute;
mod partiql;
mod reports;
mod search;
mod settings;
mod size;
mod streams;
mod tables;
mod traps;

use std::collections::BTreeMap;

use quorate_data_model::{DataModel, Loader as _, Meter, Slot, Stored};
use serde_json::{Value as Json, json};

use crate::{
    Call, Command, Envelope, Error, ErrorKind, Loader, Outcome, Request, Responder, Tables, Write,
};

/// The bytes that the storage adds to each record.
const KEY_BYTES: usize = 20;

/// An envelope whose limits no test reaches.
const UNLIMITED: Envelope = Envelope { unix_ms: 0, stream_bytes_max: u64::MAX, is_full: false };

/// A random number generator that prints its seed. Set `QUORATE_SEED` to repeat a run.
pub(crate) fn random() -> fastrand::Rng {
    let seed = std::env::var("QUORATE_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| fastrand::u64(..));
    eprintln!("QUORATE_SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

/// Tables with their records in the storage.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) tables: Tables,
    records: BTreeMap<Slot, Vec<u8>>,
    /// Whether a snapshot is being read, in which case outdated records are kept.
    is_read: bool,
    outdated: Vec<Stored>,
}

impl Member {
    fn apply(&mut self, time_ms: u64, commands: &[Command]) -> Vec<Result<Outcome, Error>> {
        self.tables.begin(time_ms, 1, self.is_read);
        let mut bounds = Vec::new();
        let apply = |command: &Command| {
            let mut meter = Meter::default();
            meter.command_bytes = command.encode().len();
            let outcome = self.tables.apply_within(command, &mut meter);
            bounds.push(meter.used().disk_bytes);
            outcome
        };
        let outcomes = commands.iter().map(apply).collect();
        let (journal, _) = self.tables.finish();
        // Check the bound on stored bytes here, so that every test covers it. Tombstones do not count.
        let added = journal.added.iter().filter(|(slot, _)| slot.sub == 0);
        let stored: u64 = added.map(|(_, record)| (KEY_BYTES + record.len()) as u64).sum();
        assert!(bounds.contains(&0) || stored <= bounds.iter().sum(), "{stored} bytes, {bounds:?}");
        self.records.extend(journal.added);
        self.outdated.extend(journal.removed);
        if !self.is_read {
            self.remove_outdated();
        }
        outcomes
    }

    fn remove_outdated(&mut self) {
        for (slot, len) in self.outdated.drain(..) {
            let record = self.records.remove(&slot).expect("outdated records are there");
            assert_eq!(record.len() as u32, len);
        }
    }

    /// Loads the tables from the records, as after a restart or a snapshot.
    fn load(&self) -> Tables {
        let mut loader = Loader::new(&self.tables.encode_metadata()).unwrap();
        for (slot, record) in &self.records {
            loader.take(*slot, record).unwrap();
        }
        let (tables, mut outdated) = loader.finish().unwrap();
        let mut expected = self.outdated.clone();
        expected.sort_unstable();
        outdated.sort_unstable();
        assert_eq!(outdated, expected);
        tables
    }

    fn set_read(&mut self, is_read: bool) {
        self.is_read = is_read;
        if !is_read {
            self.remove_outdated();
        }
    }
}

/// Two members with the same log. Requests go through the front end of the first member.
pub(crate) struct Cluster {
    pub(crate) leader: Member,
    follower: Member,
    pub(crate) now_ms: u64,
    /// Log entries so far.
    pub(crate) entries: usize,
    /// The envelope of commands, without its time. A test of the log entries of release 0.3.0 sets it to `None`.
    envelope: Option<Envelope>,
}

impl Cluster {
    pub(crate) fn new() -> Cluster {
        let leader = Member::default();
        let follower = Member::default();
        Cluster {
            leader,
            follower,
            now_ms: 1_700_000_000_000,
            entries: 0,
            envelope: Some(UNLIMITED),
        }
    }

    /// A cluster with one table. `key` describes the table's key, as in `pk S, sk N`.
    pub(crate) fn with_table(key: &str) -> Cluster {
        let mut cluster = Cluster::new();
        cluster.call("CreateTable", table("table", key)).unwrap();
        cluster
    }

    /// Puts commands into the log.
    pub(crate) fn log(&mut self, commands: &[Command]) -> Vec<Result<Outcome, Error>> {
        let envelope = self.envelope.map(|envelope| Envelope { unix_ms: self.now_ms, ..envelope });
        let decoded = |command: &Command| {
            Command::decode(&command.clone().with_envelope(envelope).encode()).unwrap()
        };
        let commands: Vec<Command> = commands.iter().map(decoded).collect();
        self.entries += 1;
        let outcomes = self.leader.apply(self.now_ms, &commands);
        assert_eq!(self.follower.apply(self.now_ms, &commands), outcomes);
        outcomes
    }

    pub(crate) fn call(&mut self, operation: &str, body: Json) -> Result<Json, Error> {
        self.attempt(operation, body, None)
    }

    /// Makes a call with the retry headers of an SDK, which carry the call id and the attempt number.
    pub(crate) fn attempt(
        &mut self,
        operation: &str,
        body: Json,
        attempt: Option<(&str, &str)>,
    ) -> Result<Json, Error> {
        let response = match self.parse(operation, &body.to_string(), attempt)? {
            Request::Read(read) => read.answer(&self.leader.tables)?,
            Request::Changes(changes) => {
                let read = |member: &Member| {
                    let page = changes.select(&member.tables)?;
                    let records: Vec<_> =
                        page.slots().map(|slot| member.records.get(&slot)).collect();
                    page.body(&records)
                };
                let body = read(&self.leader)?;
                assert_eq!(read(&self.follower).as_ref(), Ok(&body));
                body
            }
            Request::Write(write) => {
                let (responder, outcome) = self.write(&write)?;
                responder.body(&outcome)
            }
            Request::Statements(batch) => {
                let results: Vec<_> =
                    batch.writes.iter().map(|write| Ok(self.write(write)?.1)).collect();
                batch.responder.body(&results)
            }
        };
        if response.is_empty() {
            return Ok(Json::Null);
        }
        Ok(serde_json::from_slice(&response).expect("responses are JSON"))
    }

    fn write(&mut self, write: &Write) -> Result<(Responder, Outcome), Error> {
        let (command, responder) = write.prepare(&self.leader.tables)?;
        let command = command.with_envelope(self.envelope);
        let outcome = match self.leader.tables.preview(&command) {
            Some(outcome) => {
                // Check the preview: applying the command as a log entry must give the same result and change nothing.
                let before = self.follower.tables.encode_metadata();
                let logged = self.follower.apply(self.now_ms, &[command]).remove(0);
                assert_eq!(logged, outcome);
                assert_eq!(self.follower.tables.encode_metadata(), before);
                outcome
            }
            None => self.log(&[command]).remove(0),
        };
        Ok((responder, outcome.map_err(|error| write.refusal(error))?))
    }

    pub(crate) fn parse(
        &self,
        operation: &str,
        body: &str,
        attempt: Option<(&str, &str)>,
    ) -> Result<Request, Error> {
        Request::parse(&Call {
            operation,
            body: body.as_bytes(),
            caller: "user",
            region: "us-east-1",
            host: "localhost:8000",
            invocation: attempt.map(|(call, _)| call),
            attempt: attempt.map(|(_, number)| number),
            unix_ms: self.now_ms,
            is_encrypted_and_backed_up: true,
        })
    }

    /// The command of a request.
    fn command(&self, operation: &str, body: &Json) -> Command {
        let request = self.parse(operation, &body.to_string(), None).unwrap();
        let Request::Write(write) = request else { panic!("{operation} has no commands") };
        write.prepare(&self.leader.tables).unwrap().0
    }

    /// The type and message of an error.
    pub(crate) fn refuse(&mut self, operation: &str, body: Json) -> (ErrorKind, String) {
        let error = self.call(operation, body.clone()).expect_err(&body.to_string());
        let json: Json = serde_json::from_slice(&error.body()).unwrap();
        assert!(json["__type"].as_str().unwrap().ends_with(error.kind.name()));
        (error.kind, error.message)
    }

    /// Asserts that the request fails with a ValidationException whose message contains `core`.
    pub(crate) fn refuse_invalid(&mut self, operation: &str, body: Json, core: &str) {
        let (kind, message) = self.refuse(operation, body);
        assert_eq!(kind, ErrorKind::Validation, "{message}");
        assert!(message.contains(core), "{message}\ndoes not contain\n{core}");
    }

    /// Checks that the members have equal tables, both in memory and after reloading the tables from their records.
    pub(crate) fn check(&self) {
        let expected = self.leader.tables.dump();
        for tables in [&self.follower.tables, &self.leader.load(), &self.follower.load()] {
            let dump = tables.dump();
            if dump != expected {
                let mut lines = dump.lines().zip(expected.lines()).enumerate();
                let first = lines.find(|(_, (one, other))| one != other);
                panic!("tables differ: {first:?}");
            }
        }
    }
}

/// The parameters of CreateTable for a key such as `pk S, sk N`.
pub(crate) fn table(name: &str, key: &str) -> Json {
    let parts: Vec<(&str, &str)> =
        key.split(", ").map(|part| part.split_once(' ').unwrap()).collect();
    let definitions: Vec<Json> = parts
        .iter()
        .map(|(name, kind)| json!({"AttributeName": name, "AttributeType": kind}))
        .collect();
    let types = ["HASH", "RANGE"];
    let keys: Vec<Json> = parts
        .iter()
        .zip(types)
        .map(|((name, _), kind)| json!({"AttributeName": name, "KeyType": kind}))
        .collect();
    json!({
        "TableName": name, "AttributeDefinitions": definitions, "KeySchema": keys,
        "BillingMode": "PAY_PER_REQUEST"
    })
}

/// Converts JSON to an attribute value as clients send it. Numbers get the type N and strings get the type S. Anything
/// else is passed through unchanged.
pub(crate) fn value(json: &Json) -> Json {
    match json {
        Json::Number(number) => json!({"N": number.to_string()}),
        Json::String(text) => json!({"S": text}),
        Json::Bool(flag) => json!({"BOOL": flag}),
        Json::Null => json!({"NULL": true}),
        other => other.clone(),
    }
}

/// Attributes as clients send them; see [`value`].
pub(crate) fn attributes(json: Json) -> Json {
    let object = json.as_object().unwrap();
    object.iter().map(|(name, json)| (name.clone(), value(json))).collect()
}
