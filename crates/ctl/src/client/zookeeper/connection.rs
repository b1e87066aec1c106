//! A session with a ZooKeeper server, which may or may not be a member of Quorate. Also sends four-letter words,
//! ZooKeeper's admin commands.

use std::fmt::Display;
use std::io;
use std::time::{Duration, Instant};

use quorate_client::raw::Socket;
use quorate_zookeeper::{
    Code, ConnectRequest, ConnectResponse, NOTIFICATION_XID, PING_XID, Reply, Request, Response,
    frame_len,
};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::time::timeout;

use super::location::Location;
use crate::client::{now, tls};
use crate::error::Error;
use crate::flags::GlobalFlags;

/// The session timeout.
const SESSION: Duration = Duration::from_secs(30);

/// Maximum size of a frame. It is generous because large listings take many megabytes. If a server announces an even
/// larger frame, it speaks another protocol.
const FRAME_BYTES_MAX: usize = 512 * 1024 * 1024;

/// Maximum size of the reply to a four-letter word, in bytes; the rest is cut off.
const TEXT_BYTES_MAX: u64 = 64 * 1024 * 1024;

/// The outcome of a request.
pub(crate) type Outcome = Result<Response<'static>, Code>;

/// A session with pipelining.
pub(crate) struct Connection {
    socket: BufReader<Socket>,
    address: String,
    /// Requests that were not sent yet, and the operation of each.
    queued: Vec<u8>,
    operations: Vec<i32>,
    xid: i32,
    last_sent: Instant,
    /// The highest zxid of any reply.
    zxid: i64,
}

impl Connection {
    /// Opens a session with the first server that accepts one, and logs in.
    pub(crate) async fn open(location: &Location, flags: &GlobalFlags) -> Result<Self, Error> {
        let mut result = Err(Error::NoEndpoints);
        for server in &location.servers {
            result = Self::open_at(server, location, flags).await;
            if result.is_ok() {
                break;
            }
        }
        result
    }

    async fn open_at(
        server: &str,
        location: &Location,
        flags: &GlobalFlags,
    ) -> Result<Self, Error> {
        let socket = connect(server, location.uses_tls, flags).await?;
        let mut connection = Self {
            socket: BufReader::new(socket),
            address: server.to_owned(),
            queued: Vec::new(),
            operations: Vec::new(),
            xid: 0,
            last_sent: now(),
            zxid: 0,
        };
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: i32::try_from(SESSION.as_millis()).expect("it is short"),
            session: 0,
            password: None,
            // Accept read-only mode, so that a server without a quorum can still be copied.
            read_only: Some(true),
        };
        let mut frame = Vec::new();
        request.encode(&mut frame);
        let greet = async {
            connection.socket.write_all(&frame).await?;
            connection.socket.flush().await?;
            read_frame(&mut connection.socket).await
        };
        let failed = |error: &dyn Display| {
            Error::General(format!("cannot open a ZooKeeper session at {server}: {error}"))
        };
        let answer = timeout(flags.command_timeout, greet).await;
        let answer = answer.map_err(|_| failed(&"timed out"))?.map_err(|error| failed(&error))?;
        if ConnectResponse::decode(&answer).is_none_or(|response| response.timeout_ms <= 0) {
            return Err(failed(&"it was refused"));
        }
        if let Some(login) = &location.login {
            let auth = Request::Auth { scheme: "digest", auth: login.as_bytes() };
            connection.call(&auth).await?.map_err(|_| failed(&"the login is wrong"))?;
        }
        Ok(connection)
    }

    /// The server, as `HOST:PORT`.
    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// The highest zxid that the server has reported.
    pub(crate) fn zxid(&self) -> i64 {
        self.zxid
    }

    /// Queues a request for the next [`Connection::flush`].
    pub(crate) fn queue(&mut self, request: &Request<'_>) {
        self.xid = self.xid.wrapping_add(1) & i32::MAX;
        let xid = if *request == Request::Ping { PING_XID } else { self.xid };
        self.operations.push(request.encode(xid, &mut self.queued));
    }

    /// The number of queued requests, and their length in bytes.
    pub(crate) fn queued(&self) -> (usize, usize) {
        (self.operations.len(), self.queued.len())
    }

    /// Sends the queued requests at once and returns their outcomes in order.
    pub(crate) async fn flush(&mut self) -> Result<Vec<Outcome>, Error> {
        let frames = std::mem::take(&mut self.queued);
        let operations = std::mem::take(&mut self.operations);
        let failed = |error: io::Error| Error::General(format!("{}: {error}", self.address));
        let (mut reader, mut writer) = tokio::io::split(&mut self.socket);
        // Send and receive concurrently, because a server stops reading while too many of its replies are unread.
        let send = async {
            writer.write_all(&frames).await?;
            writer.flush().await
        };
        let receive = async {
            let mut replies = Vec::with_capacity(operations.len());
            for operation in operations {
                replies.push(read_reply(operation, &mut reader).await?);
            }
            Ok(replies)
        };
        let ((), replies) = futures_util::future::try_join(send, receive).await.map_err(failed)?;
        self.last_sent = now();
        let highest = replies.iter().map(|reply| reply.zxid).max();
        self.zxid = self.zxid.max(highest.unwrap_or_default());
        Ok(replies.into_iter().map(|reply| reply.result).collect())
    }

    /// Sends one request.
    pub(crate) async fn call(&mut self, request: &Request<'_>) -> Result<Outcome, Error> {
        self.queue(request);
        let outcome = self.flush().await?.pop();
        outcome.ok_or_else(|| Error::General(format!("{}: no reply", self.address)))
    }

    /// Sends a heartbeat if the session would expire otherwise.
    pub(crate) async fn keep_alive(&mut self) -> Result<(), Error> {
        if self.last_sent.elapsed() > SESSION / 6 {
            let _pong = self.call(&Request::Ping).await?;
        }
        Ok(())
    }

    /// Closes the session.
    pub(crate) async fn close(mut self) -> Result<(), Error> {
        self.call(&Request::CloseSession).await.map(drop)
    }
}

/// Reads the next reply. `operation` is the operation of the corresponding request.
async fn read_reply<R: AsyncRead + Unpin>(
    operation: i32,
    reader: &mut R,
) -> io::Result<Reply<'static>> {
    loop {
        let waiting = timeout(SESSION, read_frame(reader)).await;
        let frame = waiting.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let Some((xid, reply)) = Reply::decode(operation, &frame) else {
            let is_notification = frame.starts_with(&NOTIFICATION_XID.to_be_bytes());
            if is_notification {
                continue;
            }
            let text = "the reply is not a valid ZooKeeper message";
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        };
        if xid != NOTIFICATION_XID {
            return Ok(reply);
        }
    }
}

async fn read_frame<R: AsyncRead + Unpin>(reader: &mut R) -> io::Result<Vec<u8>> {
    let mut head = [0; 4];
    reader.read_exact(&mut head).await.map_err(explained)?;
    let Some(len) = frame_len(head, FRAME_BYTES_MAX) else {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not speak ZooKeeper's protocol",
        ));
    };
    let mut frame = Vec::new();
    reader.take(len as u64).read_to_end(&mut frame).await?;
    if frame.len() < len { Err(explained(io::ErrorKind::UnexpectedEof.into())) } else { Ok(frame) }
}

fn explained(error: io::Error) -> io::Error {
    if error.kind() != io::ErrorKind::UnexpectedEof {
        return error;
    }
    let text = "the server has closed the connection: it is starting, or a request exceeds its jute.maxbuffer";
    io::Error::new(error.kind(), text)
}

async fn connect(server: &str, uses_tls: bool, flags: &GlobalFlags) -> Result<Socket, Error> {
    let scheme = if uses_tls { "https" } else { "http" };
    let dialer = tls::dialer(&format!("{scheme}://{server}"), flags)?;
    let connected = timeout(flags.command_timeout, dialer.connect(None)).await;
    let failed =
        |error: &dyn Display| Error::General(format!("cannot connect to {server}: {error}"));
    connected.map_err(|_| failed(&"timed out"))?.map_err(|error| failed(&error))
}

/// Whether a server is a member of Quorate. Looks for Quorate's name in the reply to `srvr`. Check this before sending
/// a request that only Quorate supports, because other servers close the connection when they receive one.
pub(crate) async fn is_quorate(server: &str, location: &Location, flags: &GlobalFlags) -> bool {
    ask(server, "srvr", location, flags).await.is_ok_and(|status| status.contains("-quorate-"))
}

/// Sends a four-letter word to a server, and returns the reply.
pub(crate) async fn ask(
    server: &str,
    word: &str,
    location: &Location,
    flags: &GlobalFlags,
) -> Result<String, Error> {
    let mut socket = connect(server, location.uses_tls, flags).await?;
    let mut answer = Vec::new();
    let ask = async {
        socket.write_all(word.as_bytes()).await?;
        socket.flush().await?;
        (&mut socket).take(TEXT_BYTES_MAX).read_to_end(&mut answer).await
    };
    let failed = |error: &dyn Display| Error::General(format!("{server}: {word}: {error}"));
    let read = timeout(flags.command_timeout, ask).await.map_err(|_| failed(&"timed out"))?;
    // Some servers reset the connection after the reply, so ignore an error if a reply has arrived.
    if let Err(error) = read
        && answer.is_empty()
    {
        return Err(failed(&error));
    }
    let answer = String::from_utf8(answer)
        .unwrap_or_else(|error| error.as_bytes().escape_ascii().to_string());
    if answer.contains("is not in the whitelist") {
        let text = format!("set 4lw.commands.whitelist={word} in its zoo.cfg, or * for all");
        return Err(failed(&text));
    }
    Ok(answer)
}
