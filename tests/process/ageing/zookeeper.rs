//! Clients of the ZooKeeper API. Each has its own identity and ACL, and ends with ephemeral znodes and watches.

use quorate_zookeeper::{Acl, Code, Id, Request, flag};
use support::zookeeper::{
    ZooKeeper, create, create_with, delete, exists, get_children, get_data, new_session, set_data,
};

use super::{Client, Outcome};

/// The shortest timeout that members grant by default.
const SESSION_TIMEOUT_MS: i32 = 4000;

pub(super) async fn create_parents(address: &str) {
    let mut session = ZooKeeper::open(address).await;
    for path in ["/jobs", "/locks", "/tasks"] {
        session.call(create(path, flag::PERSISTENT)).await.unwrap();
    }
    session.call(Request::CloseSession).await.unwrap();
}

pub(super) async fn visit(address: &str, client: Client) -> Outcome {
    let name = client.name();
    let mut session = ZooKeeper::connect(address, &new_session(SESSION_TIMEOUT_MS)).await?;
    let credentials = format!("{name}:secret");
    let only_creator = vec![Acl { permissions: 31, id: Id::new("auth", "") }];
    let job = format!("/jobs/{name}");
    let lock = format!("/locks/{name}-");
    let task = format!("/tasks/{name}");
    for request in [
        Request::Auth { scheme: "digest", auth: credentials.as_bytes() },
        create_with(&job, flag::EPHEMERAL, only_creator),
        create(&lock, flag::EPHEMERAL_SEQUENTIAL),
        create(&task, flag::PERSISTENT),
        Request::AddWatch { path: &task, mode: 1 },
        get_children(&task, true),
        set_data(&task, b"done"),
        delete(&task),
        get_data(&job, true),
    ] {
        call(&mut session, request).await?;
    }
    // This watch never fires, so only the end of the connection removes it.
    let missing = session.try_call(exists(&format!("/missing/{name}"), true)).await?;
    if missing != Err(Code::NoNode) {
        return Err(format!("a missing znode: {missing:?}").into());
    }
    if client.dies() { Ok(()) } else { call(&mut session, Request::CloseSession).await }
}

async fn call(session: &mut ZooKeeper, request: Request<'_>) -> Outcome {
    match session.try_call(request.clone()).await? {
        Ok(_) => Ok(()),
        Err(code) => Err(format!("{request:?}: {code:?}").into()),
    }
}
