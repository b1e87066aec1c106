//! A small ZooKeeper client for tests. It exposes replies and events in the order of their arrival.

use std::collections::VecDeque;
use std::io::{Error, ErrorKind, Result};
use std::time::Duration;

use quorate_zookeeper::{
    Acl, Code, ConnectRequest, ConnectResponse, Create, EventKind, NOTIFICATION_XID, PING_XID,
    Read, Reply, Request, Response, Write, anyone, decode_notification, op,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::server::Server;

const TIMEOUT: Duration = Duration::from_secs(30);

/// What a client receives.
#[derive(Debug, Clone, PartialEq)]
pub enum Message {
    Event { kind: EventKind, path: String, zxid: i64 },
    Reply { xid: i32, reply: Reply<'static> },
}

/// A connection with an established session.
pub struct ZooKeeper {
    stream: TcpStream,
    /// The session as the server has confirmed it.
    pub session: ConnectResponse,
    /// The xid and the operation of each request that is still waiting for its reply.
    sent: VecDeque<(i32, i32)>,
    last_xid: i32,
    /// The highest zxid of a reply.
    pub last_zxid: i64,
    /// Events that arrived before the reply of [`ZooKeeper::call`].
    pub events: Vec<(EventKind, String)>,
}

/// A request for a new session.
pub fn new_session(timeout_ms: i32) -> ConnectRequest {
    ConnectRequest {
        last_zxid_seen: 0,
        timeout_ms,
        session: 0,
        password: Some([0; 16]),
        read_only: Some(false),
    }
}

/// Creates a node that every client may use.
pub fn create(path: &str, flags: i32) -> Request<'_> {
    create_with(path, flags, anyone(31).to_vec())
}

/// Creates a node with an access control list.
pub fn create_with(path: &str, flags: i32, acl: Vec<Acl>) -> Request<'_> {
    let data = Some(&b"data"[..]);
    Request::Write(Write::Create(Create { op: op::CREATE, path, data, acl, flags, ttl_ms: -1 }))
}

/// Deletes a node of any version.
pub fn delete(path: &str) -> Request<'_> {
    Request::Write(Write::Delete { path, version: -1 })
}

/// Sets the data of a node of any version.
pub fn set_data<'a>(path: &'a str, data: &'a [u8]) -> Request<'a> {
    Request::Write(Write::SetData { path, data: Some(data), version: -1 })
}

/// Reads the Stat of a node.
pub fn exists(path: &str, watch: bool) -> Request<'_> {
    Request::Read(Read::Exists { path, watch })
}

/// Reads a node.
pub fn get_data(path: &str, watch: bool) -> Request<'_> {
    Request::Read(Read::GetData { path, watch })
}

/// Lists the children of a node.
pub fn get_children(path: &str, watch: bool) -> Request<'_> {
    Request::Read(Read::GetChildren { path, watch, has_stat: false })
}

/// The address of a member's ZooKeeper port since its last start.
pub async fn address(member: &Server) -> String {
    address_in("serving ZooKeeper's clients", member).await
}

/// The address of a member's admin server.
pub async fn admin_address(member: &Server) -> String {
    address_in("serving ZooKeeper's admin commands", member).await
}

async fn address_in(message: &str, member: &Server) -> String {
    let line = member.until_line(message, TIMEOUT).await;
    let (_, rest) = line.split_once("\"address\":\"").expect("the line has the address");
    rest.split('"').next().unwrap().to_owned()
}

async fn read_frame(stream: &mut TcpStream) -> Result<Vec<u8>> {
    let read = async {
        let len = stream.read_i32().await?;
        let mut frame = vec![0; usize::try_from(len).map_err(|_| ErrorKind::InvalidData)?];
        stream.read_exact(&mut frame).await?;
        Ok(frame)
    };
    tokio::time::timeout(TIMEOUT, read).await.expect("the server answers or closes")
}

/// The reply to a four-letter word.
pub async fn admin_word(address: &str, word: &str) -> String {
    let mut stream = TcpStream::connect(address).await.expect("the member listens");
    stream.write_all(word.as_bytes()).await.expect("the member reads");
    let mut answer = String::new();
    let read = stream.read_to_string(&mut answer);
    tokio::time::timeout(TIMEOUT, read).await.expect("an answer in time").expect("text");
    answer
}

impl ZooKeeper {
    /// Sends a connect request. The session in the response is 0 if it was refused.
    pub async fn connect(address: &str, request: &ConnectRequest) -> Result<ZooKeeper> {
        let mut stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut out = Vec::new();
        request.encode(&mut out);
        stream.write_all(&out).await?;
        let frame = read_frame(&mut stream).await?;
        let session = ConnectResponse::decode(&frame).ok_or(ErrorKind::InvalidData)?;
        let sent = VecDeque::new();
        let events = Vec::new();
        let last_zxid = request.last_zxid_seen;
        Ok(ZooKeeper { stream, session, sent, last_xid: 0, last_zxid, events })
    }

    /// Opens a new session with a timeout of ten seconds.
    pub async fn open(address: &str) -> ZooKeeper {
        let client = ZooKeeper::connect(address, &new_session(10_000)).await;
        client.expect("a member that serves takes connections")
    }

    /// A request to continue this session.
    pub fn continuation(&self) -> ConnectRequest {
        ConnectRequest {
            last_zxid_seen: self.last_zxid,
            session: self.session.session,
            password: Some(self.session.password),
            ..new_session(self.session.timeout_ms)
        }
    }

    /// Sends requests at once, without waiting for replies. Returns the xid of the first one.
    pub async fn send(&mut self, requests: &[Request<'_>]) -> i32 {
        let mut out = Vec::new();
        let first = self.last_xid + 1;
        for request in requests {
            self.last_xid += 1;
            let op = request.encode(self.last_xid, &mut out);
            self.sent.push_back((self.last_xid, op));
        }
        // Ignore errors: if the server has closed the connection, the next read reports it.
        drop(self.stream.write_all(&out).await);
        first
    }

    /// Sends a ping, whose reply must be the next message, even if other requests are outstanding.
    pub async fn ping(&mut self) {
        let mut out = Vec::new();
        Request::Ping.encode(PING_XID, &mut out);
        self.send_raw(&out).await;
        let frame = read_frame(&mut self.stream).await.expect("the connection lives");
        assert_eq!(frame[..4], PING_XID.to_be_bytes(), "the reply to the ping");
    }

    /// Sends bytes as they are.
    pub async fn send_raw(&mut self, bytes: &[u8]) {
        drop(self.stream.write_all(bytes).await);
    }

    /// The next message. Replies must come in the order of their requests.
    pub async fn receive(&mut self) -> Result<Message> {
        let frame = read_frame(&mut self.stream).await?;
        let xid = i32::from_be_bytes(frame[..4].try_into().expect("four bytes"));
        if xid == NOTIFICATION_XID {
            let (kind, path, zxid) = decode_notification(&frame).ok_or(ErrorKind::InvalidData)?;
            return Ok(Message::Event { kind, path: path.to_owned(), zxid });
        }
        let (expected, op) = self.sent.pop_front().ok_or(Error::other("an unexpected reply"))?;
        let (xid, reply) = Reply::decode(op, &frame).ok_or(ErrorKind::InvalidData)?;
        assert_eq!(xid, expected, "replies come in the order of the requests");
        // Replies to authentication requests have no zxid.
        assert!(reply.zxid == 0 || reply.zxid >= self.last_zxid, "zxids of replies rise");
        self.last_zxid = self.last_zxid.max(reply.zxid);
        Ok(Message::Reply { xid, reply })
    }

    /// Returns the next reply. Events that arrive before the reply are stored in `events`.
    pub async fn reply(&mut self) -> Result<Reply<'static>> {
        loop {
            match self.receive().await? {
                Message::Reply { reply, .. } => return Ok(reply),
                Message::Event { kind, path, .. } => self.events.push((kind, path)),
            }
        }
    }

    /// The result of a request; an error if the connection has ended.
    pub async fn try_call(
        &mut self,
        request: Request<'_>,
    ) -> Result<std::result::Result<Response<'static>, Code>> {
        self.send(&[request]).await;
        Ok(self.reply().await?.result)
    }

    /// The result of a request.
    pub async fn call(
        &mut self,
        request: Request<'_>,
    ) -> std::result::Result<Response<'static>, Code> {
        self.try_call(request).await.expect("the connection lives")
    }

    /// Sends a `sync`, so that all pending events arrive. Returns the events since the previous call of this function.
    pub async fn take_events(&mut self) -> Vec<(EventKind, String)> {
        self.call(Request::Sync { path: "/" }).await.expect("a sync succeeds");
        std::mem::take(&mut self.events)
    }

    /// Whether the server has closed the connection without another reply.
    pub async fn is_closed(&mut self) -> bool {
        loop {
            match self.receive().await {
                Ok(Message::Event { .. }) => {}
                Ok(Message::Reply { .. }) => return false,
                Err(_) => return true,
            }
        }
    }
}
