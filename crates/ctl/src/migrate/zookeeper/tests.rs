//! Tests of migrations between two in-process servers, which store their znodes in Quorate's `Tree`.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_data_model::DataModel as _;
use quorate_zookeeper::{
    Acl, Caller, Code, Command, ConnectRequest, ConnectResponse, Id, Outcome, Reply, Rules, Tree,
    frame_len,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::flags;

/// A server that closes each connection after a number of requests.
#[derive(Clone)]
struct Server {
    tree: Arc<Mutex<Tree>>,
    address: SocketAddr,
}

impl Server {
    #[expect(clippy::disallowed_methods, reason = "a client is never simulated")]
    async fn start(requests_max: u32) -> Server {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let server = Server { tree: Arc::default(), address };
        let serving = server.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let server = serving.clone();
                tokio::spawn(async move { server.serve(socket, requests_max).await });
            }
        });
        server
    }

    fn url(&self) -> String {
        format!("zookeeper://super:any@{}", self.address)
    }

    fn apply(&self, command: &Command<'_>) -> Outcome {
        let mut tree = self.tree.lock().unwrap_or_else(PoisonError::into_inner);
        tree.begin(1000, 0, false);
        let outcome = tree.apply(command);
        tree.finish();
        outcome
    }

    /// Opens a session with all permissions.
    fn caller(&self) -> Caller {
        let session = Command::CreateSession { password: [1; 16], timeout_ms: 30_000 };
        let Outcome::Connected(grant) = self.apply(&session) else { panic!("a session") };
        let rules = Rules { allows_ttl: true, ..Rules::default() };
        let ids = vec![Id::new("super", "")];
        Caller { session: grant.session, epoch: grant.epoch, ids, rules }
    }

    fn write(&self, caller: &Caller, write: Write<'_>) -> Reply<'static> {
        let writes = vec![write];
        match self.apply(&Command::Write { caller: caller.clone(), writes }) {
            Outcome::Replies(mut replies) => replies.remove(0),
            outcome => panic!("{outcome:?}"),
        }
    }

    async fn serve(self, mut socket: TcpStream, requests_max: u32) -> Option<()> {
        let connect = ConnectRequest::decode(&frame(&mut socket).await?)?;
        let caller = self.caller();
        let mut out = Vec::new();
        let read_only = connect.read_only;
        let timeout_ms = connect.timeout_ms;
        let session = caller.session;
        ConnectResponse { timeout_ms, session, read_only, ..ConnectResponse::default() }
            .encode(&mut out);
        for _ in 0..requests_max {
            socket.write_all(&out).await.ok()?;
            out.clear();
            let request = frame(&mut socket).await?;
            let (header, request) = Request::decode(&request)?;
            let reply = match request.unwrap() {
                Request::Write(write) => self.write(&caller, write),
                Request::Read(read) => {
                    let tree = self.tree.lock().unwrap();
                    let result = tree.read(&caller, &read).map(|response| response.into_owned());
                    Reply { zxid: tree.zxid(), result }
                }
                _ => Reply { zxid: 0, result: Ok(quorate_zookeeper::Response::Empty) },
            };
            reply.encode(header.xid, &mut out);
        }
        None
    }
}

async fn frame(socket: &mut TcpStream) -> Option<Vec<u8>> {
    let mut head = [0; 4];
    socket.read_exact(&mut head).await.ok()?;
    let mut frame = vec![0; frame_len(head, 1 << 20)?];
    socket.read_exact(&mut frame).await.ok()?;
    Some(frame)
}

fn create<'a>(path: &'a str, data: Option<&'a [u8]>, flags: i32) -> Write<'a> {
    let acl = anyone(permission::ALL).to_vec();
    Write::Create(Create { op: op::CREATE, path, data, acl, flags, ttl_ms: -1 })
}

/// Creates nodes of all kinds. Some have a higher version or sequence number than newly created copies would have.
fn fill(server: &Server) {
    let caller = server.caller();
    let write = |write: Write<'_>| server.write(&caller, write).result.unwrap();
    write(create("/text", Some("Grüße".as_bytes()), 0));
    write(create("/null", None, 0));
    write(create("/empty", Some(b""), 0));
    write(create("/binary", Some(&[0, 255, 13, 10]), 0));
    for data in [b"1", b"2", b"3"] {
        write(Write::SetData { path: "/text", data: Some(data), version: -1 });
    }
    write(create("/queue", None, 0));
    for number in 0..300 {
        write(create("/queue/n-", None, flag::SEQUENTIAL));
        if number % 3 > 0 {
            let path = format!("/queue/n-{number:010}");
            write(Write::Delete { path: &path, version: -1 });
        }
    }
    let permissions = permission::READ;
    let acl = vec![Acl { permissions, id: Id::from_credentials(b"ann:secret").unwrap() }];
    write(create("/secret", Some(b"s"), 0));
    write(create("/secret/child", None, 0));
    write(Write::SetAcl { path: "/secret", acl, version: -1 });
    write(create("/live", Some(b"gone with its session"), flag::EPHEMERAL));
}

async fn copy(from: &Server, to: &Server) -> Result<Copy, Error> {
    let flags = flags::of_words(&[]).unwrap();
    let from = Side::open(&from.url(), &flags).await?;
    let to = Side::open(&to.url(), &flags).await?;
    Ok(Copy::new(from, to, Kinds::new()))
}

#[tokio::test]
async fn a_copy_that_is_interrupted_again_and_again_comes_to_its_end() {
    let from = Server::start(u32::MAX).await;
    let to = Server::start(300).await;
    fill(&from);
    let mut attempts = 0;
    let report = loop {
        attempts += 1;
        assert!(attempts < 100);
        let Ok(mut copy) = copy(&from, &to).await else { continue };
        if let Ok(report) = copy.pass().await {
            break report;
        }
    };
    assert!(attempts > 1);
    assert_eq!(report.failed, [""; 0]);
    assert_eq!(report.ephemerals, ["/live"]);
    let caller = to.caller();
    let next = to.write(&caller, create("/queue/n-", None, flag::SEQUENTIAL)).result;
    let Ok(quorate_zookeeper::Response::Created { path, .. }) = next else { panic!("{next:?}") };
    assert_eq!(&*path, "/queue/n-0000000300");
}

/// Regression: sequence numbers above 2^30 were mistaken for lower ones.
#[tokio::test]
async fn quorate_raises_versions_and_sequences_in_one_request() {
    let from = Server::start(u32::MAX).await;
    let to = Server::start(1000).await;
    fill(&from);
    let raise = |path, version, creates| Write::RaiseCounters { path, version, creates };
    for write in [raise("/text", 3_000_000, 0), raise("/queue", 0, 2_000_000_000)] {
        from.write(&from.caller(), write).result.unwrap();
    }
    let mut copy = copy(&from, &to).await.unwrap();
    copy.to.has_raise = true;
    assert_eq!(copy.pass().await.unwrap().failed, [""; 0]);
    assert_eq!(copy.pass().await.unwrap().changed, 0);
    let stat = |path| {
        let read = quorate_zookeeper::Read::Exists { path, watch: false };
        match to.tree.lock().unwrap().read(&Caller::default(), &read) {
            Ok(quorate_zookeeper::Response::Stat(stat)) => stat,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(stat("/text").version, 3_000_000);
    assert_eq!(side::sequence(&stat("/queue")), 2_000_000_000);
}

/// Regression: an emptied directory was compared twice. Its sequence number was raised twice, and the second deletion
/// of its children failed.
#[tokio::test]
async fn an_emptied_directory_is_compared_once() {
    let from = Server::start(u32::MAX).await;
    let to = Server::start(u32::MAX).await;
    let caller = from.caller();
    for server in [&from, &to] {
        server.write(&server.caller(), create("/queue", None, 0)).result.unwrap();
    }
    to.write(&to.caller(), create("/queue/old", None, 0)).result.unwrap();
    for number in 0..10 {
        from.write(&caller, create("/queue/n-", None, flag::SEQUENTIAL)).result.unwrap();
        let path = format!("/queue/n-{number:010}");
        from.write(&caller, Write::Delete { path: &path, version: -1 }).result.unwrap();
    }
    let mut copy = copy(&from, &to).await.unwrap();
    assert_eq!(copy.pass().await.unwrap().failed, [""; 0]);
    let next = to.write(&to.caller(), create("/queue/n-", None, flag::SEQUENTIAL)).result;
    let Ok(quorate_zookeeper::Response::Created { path, .. }) = next else { panic!("{next:?}") };
    assert_eq!(&*path, "/queue/n-0000000010");
}

#[tokio::test]
async fn a_second_comparison_finds_no_difference_until_there_is_one() {
    let from = Server::start(u32::MAX).await;
    let to = Server::start(u32::MAX).await;
    fill(&from);
    let mut copy = copy(&from, &to).await.unwrap();
    assert!(copy.pass().await.unwrap().changed > 100);
    assert_eq!(copy.pass().await.unwrap().changed, 0);
    for (path, code) in [("/text", None), ("/null", None), ("/live", Some(Code::NoNode))] {
        let read = quorate_zookeeper::Read::GetData { path, watch: false };
        let [source, target] = [&from, &to].map(|server| {
            let tree = server.tree.lock().unwrap();
            let result = tree.read(&Caller::default(), &read);
            result.map(|response| match response {
                quorate_zookeeper::Response::Data { data, stat } => {
                    (data.map(|data| data.into_owned()), stat.version)
                }
                response => panic!("{response:?}"),
            })
        });
        assert_eq!(target.as_ref().err(), code.as_ref(), "{path}");
        assert!(target == source || code.is_some(), "{path}: {source:?} {target:?}");
    }
    // Recreate, delete and change nodes in the source, and add nodes at the target.
    let caller = from.caller();
    from.write(&caller, Write::Delete { path: "/text", version: -1 }).result.unwrap();
    from.write(&caller, create("/text", Some(b"new"), 0)).result.unwrap();
    from.write(&caller, Write::Delete { path: "/empty", version: -1 }).result.unwrap();
    let set = Write::SetData { path: "/secret/child", data: Some(b"changed"), version: -1 };
    from.write(&caller, set).result.unwrap();
    to.write(&to.caller(), create("/binary/extra", None, 0)).result.unwrap();
    assert!(copy.pass().await.unwrap().changed >= 4);
    let report = copy.pass().await.unwrap();
    assert_eq!((report.changed, report.failed.len()), (0, 0));
}

/// Regression: an empty file aborted the migration.
#[test]
fn empty_files_of_a_data_directory_are_ignored() {
    let dir = tempfile::tempdir().unwrap();
    let log = b"ZKLG\0\0\0\x02\0\0\0\0\0\0\0\0";
    let files: [(&str, &[u8]); 3] = [("log.1", log), ("log.2", b""), ("snapshot.2", b"")];
    for (name, content) in files {
        fs::write(dir.path().join(name), content).unwrap();
    }
    assert!(kinds(dir.path()).unwrap().is_empty());
    fs::remove_file(dir.path().join("log.1")).unwrap();
    assert!(kinds(dir.path()).is_err(), "no file has content");
}
