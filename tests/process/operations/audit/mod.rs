//! Who changed what: the lines in a member's log, and the audit log.

mod access;
mod apis;
mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use support::client::http_post_with;
use support::server::{Server, program_under_test};
use support::wait::until;
use tempfile::TempDir;

const DEADLINE: Duration = Duration::from_secs(30);

/// Every value and password in these tests contains this word. It must not appear in any record.
const SECRET: &str = "hunter2";

/// A member with all four APIs, and the path of its audit log.
struct Audited {
    member: Server,
    path: PathBuf,
    _directory: TempDir,
}

impl Audited {
    fn start() -> Audited {
        Audited::start_after(|_| {})
    }

    /// Calls `prepare` with the path of the audit log, and then starts the member.
    fn start_after(prepare: impl FnOnce(&Path)) -> Audited {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("audit.log");
        prepare(&path);
        let flags = [
            &format!("--quorate-audit-log={}", path.display()),
            "--bcrypt-cost=4",
            "--quorate-redis-urls=redis://127.0.0.1:0",
            "--quorate-zookeeper-urls=zookeeper://127.0.0.1:0",
            "--quorate-dynamodb-urls=http://127.0.0.1:0",
        ];
        let member = Server::start_alone_with(&program_under_test(), &flags);
        Audited { member, path, _directory: directory }
    }

    /// Waits for one write record per element of `expected`. Checks the fields of these records, and that there are no
    /// further write records.
    async fn assert_writes(&self, expected: &[Value]) -> Vec<Value> {
        let records = until("the records are written", async || {
            let mut records = read(&self.path);
            records.retain(|record| record["event"] == "write");
            (records.len() >= expected.len()).then_some(records)
        })
        .await;
        for (record, expected) in records.iter().zip(expected) {
            assert_has(record, expected);
            assert_eq!(
                (&record["member"], &record["address"]),
                (&"alone".into(), &"127.0.0.1".into())
            );
        }
        assert_eq!(records.len(), expected.len(), "{records:#?}");
        records
    }
}

/// The complete lines of an audit log.
fn read(path: &Path) -> Vec<Value> {
    let text = std::fs::read_to_string(path).unwrap_or_default();
    assert!(!text.contains(SECRET), "{text}");
    let lines = text.split_inclusive('\n').filter(|line| line.ends_with('\n'));
    lines.map(|line| serde_json::from_str(line).unwrap_or_else(|_| panic!("{line}"))).collect()
}

/// Checks that `record` matches every field of `expected`. A `null` in `expected` means that the field must be missing.
#[track_caller]
fn assert_has(record: &Value, expected: &Value) {
    for (name, value) in expected.as_object().unwrap() {
        assert_eq!(&record[name], value, "{name} of {record}");
    }
}

/// Calls the JSON gateway and returns the body of the response. Sends `token` unless it is empty.
async fn post(member: &Server, token: &str, path: &str, body: Value) -> Value {
    let more = if token.is_empty() { String::new() } else { format!("authorization: {token}\r\n") };
    let (path, body) = (format!("/v3/{path}"), body.to_string());
    let response = http_post_with(member.endpoint(), &path, &more, &body).await;
    serde_json::from_str(&response.1).unwrap()
}

/// Adds root, enables authentication, and returns root's token. This takes three writes.
async fn enable_auth(member: &Server) -> String {
    let login = serde_json::json!({"name": "root", "password": SECRET});
    post(member, "", "auth/user/add", login.clone()).await;
    post(member, "", "auth/user/grant", serde_json::json!({"user": "root", "role": "root"})).await;
    post(member, "", "auth/enable", serde_json::json!({})).await;
    post(member, "", "auth/authenticate", login).await["token"].as_str().unwrap().to_owned()
}

fn with_token<T>(token: &str, message: T) -> tonic::Request<T> {
    let mut request = tonic::Request::new(message);
    request.metadata_mut().insert("token", token.parse().unwrap());
    request
}
