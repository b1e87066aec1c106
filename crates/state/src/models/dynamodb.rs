//! DynamoDB tables: a data model without revisions and history.
//!
//! The crate `apis/dynamodb/model` contains the tables, expressions and commands. For permission checks, table T
//! corresponds to the etcd key `dynamodb/T`, so that the same roles work for both etcd and DynamoDB clients.

use bytes::Bytes;
use quorate_dynamodb::{Access, ChangePage, Command, Error, ErrorKind, Tables};
use quorate_proto::quorate::command;
use quorate_storage::{Backend, StorageError};

use crate::auth::{Auth, Caller, Credential, requester};
use crate::command::unknown_command;
use crate::models::kind::ModelKind;
use crate::models::store::{self, StoredModel};
use crate::{KeyRange, Response, State};

/// The first key that sorts after the keys of all tables.
const ALL_END: &[u8] = b"dynamodb0";

impl StoredModel for Tables {
    const KIND: ModelKind = ModelKind::DynamoDb;
}

/// Reads the records of `page`. `backend` is the storage of the state that selected the page. That state does not have
/// to be locked. A record that has been removed in the meantime is returned as `None`.
///
/// # Errors
/// When the storage fails.
pub fn read_changes(
    backend: &dyn Backend,
    page: &ChangePage,
) -> Result<Vec<Option<Bytes>>, StorageError> {
    store::records_in::<Tables>(backend, page.slots())
}

impl State {
    /// The DynamoDB tables.
    pub fn dynamodb(&self) -> &Tables {
        &self.models.dynamodb.model
    }

    /// Checks whether `caller` has the permissions for `accesses`.
    ///
    /// # Errors
    /// Returns AWS's error if a permission is missing.
    pub fn permits_dynamodb(&self, caller: &Caller, accesses: &[Access]) -> Result<(), Error> {
        let user = match caller {
            Caller::Member => return Ok(()),
            Caller::Anonymous => None,
            Caller::User { name, credential } => Some((&**name, *credential)),
        };
        self.check_access_key(user)?;
        check(&self.auth, user, accesses)
    }

    /// Refuses a request if the access key that signed it has been deleted in the meantime.
    fn check_access_key(&self, user: Option<(&str, Credential)>) -> Result<(), Error> {
        let Some((name, Credential::AccessKey(id))) = user.filter(|_| self.auth.is_enabled())
        else {
            return Ok(());
        };
        let key = str::from_utf8(&id).ok().and_then(|id| self.models.dynamodb.model.access_key(id));
        if key.is_some_and(|key| key.user == name) {
            Ok(())
        } else {
            Err(Error::unknown_access_key())
        }
    }

    /// Removes the access keys of a user who has just been deleted.
    pub(crate) fn remove_access_keys_of(&mut self, user: &str) {
        if self.models.dynamodb.model.access_keys().any(|(_, key)| key.user == user) {
            self.models.dynamodb.begin(self.time_unix_ms, self.cluster.incarnation);
            self.models.dynamodb.model.remove_access_keys_of(user);
        }
    }

    pub(crate) fn apply_dynamodb(
        &mut self,
        command: &command::Command,
        encoded: &[u8],
    ) -> Result<Response, StorageError> {
        let decoded = Command::decode(encoded).ok_or_else(unknown_command)?;
        if self.auth.is_enabled() && !command.is_own {
            let accesses = self.models.dynamodb.model.accesses(&decoded);
            let user = requester(command);
            let checked = self.check_access_key(user).and_then(|()| {
                if decoded.changes_access_keys() {
                    self.auth.permits_all(user).map_err(|_| denied())
                } else {
                    check(&self.auth, user, &accesses)
                }
            });
            if let Err(error) = checked {
                return Ok(Response::DynamoDb(Err(Box::new(error))));
            }
        }
        if let Some(user) = decoded.access_key_user().filter(|user| !self.auth.has_user(user)) {
            let message = format!("The user with name {user} cannot be found.");
            let error = Error::new(ErrorKind::ResourceNotFound, message);
            return Ok(Response::DynamoDb(Err(Box::new(error))));
        }
        self.models.dynamodb.begin(self.time_unix_ms, self.cluster.incarnation);
        let outcome = self.models.dynamodb.model.apply_within(&decoded, &mut self.meter);
        Ok(Response::DynamoDb(outcome.map_err(Box::new)))
    }
}

fn check(auth: &Auth, user: Option<(&str, Credential)>, accesses: &[Access]) -> Result<(), Error> {
    let is_permitted = accesses.iter().all(|access| {
        let key = access.table.as_ref().map(|table| format!("dynamodb/{table}"));
        let range = match &key {
            Some(key) => KeyRange::Key(key.as_bytes()),
            None => KeyRange::Span { start: b"dynamodb/", end: Some(ALL_END) },
        };
        auth.permits_range(user, range, access.is_write).is_ok()
    });
    if is_permitted { Ok(()) } else { Err(denied()) }
}

fn denied() -> Error {
    let message = "The user of this access key has no role that permits the request";
    Error::new(ErrorKind::AccessDenied, message)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use quorate_dynamodb::{AccessKey, Call, Envelope, Request};
    use quorate_proto::etcdserverpb::{
        AuthEnableRequest, AuthRoleAddRequest, AuthUserAddRequest, AuthUserGrantRoleRequest,
    };
    use quorate_proto::quorate::command::AuthChange;
    use quorate_proto::quorate::command::auth_change::Change;
    use quorate_proto::quorate::command::command::Body;
    use quorate_storage::memory::Memory;

    use super::*;
    use crate::{Options, Position, SnapshotReader, SnapshotWriter};

    const OPTIONS: Options = Options { value_cache_bytes: 1 << 20 };

    fn parse(operation: &str, body: &str) -> Request {
        Request::parse(&Call { operation, body: body.as_bytes(), ..Call::default() }).unwrap()
    }

    fn write(state: &mut State, operation: &str, body: &str) {
        let Request::Write(write) = parse(operation, body) else { panic!("{operation} writes") };
        let (command, _) = write.prepare(state.dynamodb()).unwrap();
        let envelope = Envelope { unix_ms: 1_000_000, stream_bytes_max: u64::MAX, is_full: false };
        let command = command.with_envelope(Some(envelope));
        let index = state.applied().map_or(1, |at| at.index + 1);
        let at = Position { index, term: 1, leader: 1 };
        let command = Body::Dynamodb(command.encode().into()).into();
        let applied = state.run_entry(at, 1_000_000, [&command]).unwrap().remove(0);
        assert!(matches!(applied.outcome, Ok(Response::DynamoDb(Ok(_)))), "{applied:?}");
    }

    fn read(state: &State, operation: &str, body: &str) -> String {
        let body = match parse(operation, body) {
            Request::Read(read) => read.answer(state.dynamodb()),
            Request::Changes(changes) => {
                let page = changes.select(state.dynamodb()).unwrap();
                page.body(&read_changes(&**state.backend(), &page).unwrap())
            }
            Request::Write(_) | Request::Statements(_) => panic!("{operation} reads"),
        };
        String::from_utf8(body.unwrap()).unwrap()
    }

    /// Regression: a member accepted requests signed with a deleted access key if it had not yet learned of the
    /// deletion.
    #[test]
    fn requests_of_a_deleted_access_key_are_refused() {
        const ID: &[u8; 20] = b"QKABCDEFGHIJKLMNOPQR";
        let id = || str::from_utf8(ID).unwrap().to_owned();
        let name = || "root".to_owned();
        let mut state = State::latest_in(Arc::new(Memory::new()), OPTIONS);
        let apply = |state: &mut State, command: command::Command| {
            let index = state.applied().map_or(1, |at| at.index + 1);
            let at = Position { index, term: 1, leader: 1 };
            state.run_entry(at, 1_000_000, [&command]).unwrap().remove(0).outcome
        };
        let own = |body| command::Command { is_own: true, ..command::Command::from(body) };
        let changes = [
            Change::UserAdd(AuthUserAddRequest { name: name(), ..Default::default() }),
            Change::RoleAdd(AuthRoleAddRequest { name: name() }),
            Change::UserGrantRole(AuthUserGrantRoleRequest { user: name(), role: name() }),
            Change::Enable(AuthEnableRequest {}),
        ];
        for change in changes {
            apply(&mut state, own(Body::Auth(AuthChange { change: Some(change) }))).unwrap();
        }
        let key = AccessKey { user: name(), secret: "secret".to_owned() };
        let set = Command::set_access_key(id(), key).encode();
        apply(&mut state, own(Body::Dynamodb(set.into()))).unwrap();

        let credential = Credential::AccessKey(*ID);
        let caller = Caller::User { name: "root".into(), credential };
        let access = [Access { table: None, is_write: true }];
        state.permits_dynamodb(&caller, &access).unwrap();
        // The last request deletes the access key with which it is signed.
        let remove = Body::Dynamodb(Command::remove_access_key(id()).encode().into());
        let request = command::Command { user: name(), access_key: id(), ..remove.into() };
        let outcomes = [(); 2].map(|()| match apply(&mut state, request.clone()) {
            Ok(Response::DynamoDb(outcome)) => outcome.map(drop).map_err(|error| error.kind),
            other => panic!("{other:?}"),
        });
        assert_eq!(outcomes, [Ok(()), Err(ErrorKind::UnrecognizedClient)]);
        let refused = state.permits_dynamodb(&caller, &access).unwrap_err();
        assert_eq!(refused.kind, ErrorKind::UnrecognizedClient);
    }

    #[test]
    fn conditions_that_search_large_items_are_expensive() {
        let mut state = State::latest_in(Arc::new(Memory::new()), OPTIONS);
        let table = r#"{"TableName": "table", "KeySchema": [{"AttributeName": "pk", "KeyType": "HASH"}],
            "AttributeDefinitions": [{"AttributeName": "pk", "AttributeType": "S"}],
            "BillingMode": "PAY_PER_REQUEST"}"#;
        write(&mut state, "CreateTable", table);
        let mut put = |list: usize| {
            let list = vec![r#"{"N": "1"}"#; list].join(",");
            let item = format!(r#"{{"pk": {{"S": "a"}}, "xs": {{"L": [{list}]}}}}"#);
            write(&mut state, "PutItem", &format!(r#"{{"TableName": "table", "Item": {item}}}"#));
            let condition = vec!["xs[99999] = :n"; 150].join(" OR ");
            let body = format!(
                r#"{{"TableName": "table", "Key": {{"pk": {{"S": "a"}}}}, "ConditionExpression": "{condition}",
                "ExpressionAttributeValues": {{":n": {{"N": "2"}}}}}}"#
            );
            let Request::Write(write) = parse("DeleteItem", &body) else { panic!("it writes") };
            let command = write.prepare(state.dynamodb()).unwrap().0;
            // Conditions that take long to evaluate are not evaluated in advance.
            let is_long = state.dynamodb().preview(&command).is_none();
            let body = Body::Dynamodb(command.encode().into());
            assert_eq!(state.is_expensive([(&body.into(), true)]), is_long);
            is_long
        };
        assert!(!put(10));
        assert!(put(100_000));
    }

    /// The value of the text field `name` in `json`.
    fn member<'a>(json: &'a str, name: &str) -> &'a str {
        let (_, rest) = json.split_once(&format!("\"{name}\":\"")).unwrap();
        rest.split('"').next().unwrap()
    }

    /// All records of the stream.
    fn stream(state: &State) -> String {
        let table = read(state, "DescribeTable", r#"{"TableName": "things"}"#);
        let arn = member(&table, "LatestStreamArn");
        let described = read(state, "DescribeStream", &format!(r#"{{"StreamArn": "{arn}"}}"#));
        let shard = member(&described, "ShardId");
        let start = format!(
            r#"{{"StreamArn": "{arn}", "ShardId": "{shard}", "ShardIteratorType": "TRIM_HORIZON"}}"#
        );
        let start = read(state, "GetShardIterator", &start);
        let iterator = member(&start, "ShardIterator");
        read(state, "GetRecords", &format!(r#"{{"ShardIterator": "{iterator}"}}"#))
    }

    #[test]
    fn items_and_streams_survive_restart_and_snapshot() {
        let memory = Arc::new(Memory::new());
        let mut state = State::latest_in(memory.clone(), OPTIONS);
        let create = r#"{"TableName": "things", "BillingMode": "PAY_PER_REQUEST",
            "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
            "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
            "StreamSpecification": {"StreamEnabled": true, "StreamViewType": "NEW_IMAGE"}}"#;
        write(&mut state, "CreateTable", create);
        let long = "x".repeat(5000);
        for (id, text) in [("a", "short"), ("b", &long)] {
            let item = format!(r#"{{"id": {{"S": "{id}"}}, "text": {{"S": "{text}"}}}}"#);
            write(&mut state, "PutItem", &format!(r#"{{"TableName": "things", "Item": {item}}}"#));
        }
        let before = stream(&state);
        assert!(before.contains("short") && before.contains(&long));
        let mut reader = SnapshotReader::new(&state);
        write(&mut state, "DeleteItem", r#"{"TableName": "things", "Key": {"id": {"S": "a"}}}"#);
        let after = stream(&state);
        assert!(after.contains("REMOVE"));
        let copy = Memory::new();
        let mut writer = SnapshotWriter::new(&copy);
        while let Some(chunk) = reader.next_chunk(&*memory, 1000).unwrap() {
            writer.write_chunk(chunk).unwrap();
        }
        writer.finish().unwrap();
        let scan = r#"{"TableName": "things", "Select": "COUNT"}"#;
        let copied = State::open(Arc::new(copy), OPTIONS).unwrap();
        assert_eq!(stream(&copied), before);
        assert!(read(&copied, "Scan", scan).contains("\"Count\":2"));
        // The deleted item and its tombstone are still in the storage.
        let again = State::open(memory, OPTIONS).unwrap();
        assert_eq!(stream(&again), after);
        assert!(read(&again, "Scan", scan).contains("\"Count\":1"));
    }
}
