//! The users of the test cases for the Auth service.
//!
//! | user | permissions |
//! |---|---|
//! | `root` | all |
//! | `both`, `reader`, `writer` | read and write, read, write the keys from `/a` up to `/c` |
//! | `other` | none: it has no role |
//! | `nobody` | none: requests without a token |

use bytes::Bytes;
use prost::Message;
use quorate_proto::etcdserverpb::{AuthenticateRequest, AuthenticateResponse};

use super::client::Client;
use super::request;
use super::scope::Scope;

/// The users that log in with a name and a password.
const NAMES: [&str; 5] = ["root", "both", "reader", "writer", "other"];

/// The requests that create these users and enable auth.
const CREATE: &str = "\
adduser name=root password=root
addrole name=root
grantrole user=root role=root
adduser name=both password=both
addrole name=both
grantpermission role=both type=READWRITE key=/a range_end=/c
grantrole user=both role=both
adduser name=reader password=reader
addrole name=reader
grantpermission role=reader type=READ key=/a range_end=/b
grantpermission role=reader type=READ key=/b range_end=/c
grantrole user=reader role=reader
adduser name=writer password=writer
addrole name=writer
grantpermission role=writer type=WRITE key=/a range_end=/c
grantrole user=writer role=writer
adduser name=other password=other
authenable";

/// Creates the users and enables auth. From then on `client` is root.
pub(crate) async fn create(client: &mut Client, scope: &Scope) {
    for line in CREATE.lines() {
        let step = request::step(line, &[], scope);
        let answer = client.call(&step.path, step.body, &[]).await;
        answer.unwrap_or_else(|status| panic!("{line}: {status}"));
    }
    client.token = Some(token(client, "root").await);
}

/// A token for the user `name`, whose password is its name.
pub(crate) async fn token(client: &mut Client, name: &str) -> Bytes {
    let request = AuthenticateRequest { name: name.to_owned(), password: name.to_owned() };
    let body = request.encode_to_vec().into();
    let answer = client.call("/etcdserverpb.Auth/Authenticate", body, &[]).await;
    let messages = answer.unwrap_or_else(|status| panic!("{name} cannot log in: {status}"));
    let answer = AuthenticateResponse::decode(messages[0].clone()).expect("an answer with a token");
    answer.token.into()
}

/// Disables auth and removes the users; the case may already have done a part of that.
pub(crate) async fn remove(client: &mut Client, scope: &Scope) {
    let of = |verb: &str, field: &str| NAMES.map(|name| format!("{verb} {field}={name}"));
    let lines = ["authdisable".to_owned()].into_iter();
    for line in lines.chain(of("deleteuser", "name")).chain(of("deleterole", "role")) {
        let step = request::step(&line, &[], scope);
        drop(client.call(&step.path, step.body, &[]).await);
    }
    client.token = None;
}
