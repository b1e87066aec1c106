//! The ZooKeeper sample: a registry of workers that come and go, as ephemeral nodes of one session.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write as _};
use std::net::TcpStream;

use quorate_zookeeper::{
    Code, ConnectRequest, Create, PASSWORD_BYTES, Reply, Request, Response, Write, anyone, flag,
    frame_len, op, permission,
};

use super::super::http;
use super::super::ports::Ports;
use super::sample::Sample;

const SESSION_TIMEOUT_MS: i32 = 10_000;
const REPLY_BYTES_MAX: usize = 4096;
const WORKERS: usize = 3;

/// The number of steps after which the oldest worker is replaced.
const WORKER_STEPS: u64 = 5;

/// The session is `None` before the first request and after an error.
#[derive(Default)]
pub(super) struct Registry(Option<Session>);

struct Session {
    socket: TcpStream,
    /// The paths of its ephemeral nodes, oldest first.
    workers: VecDeque<String>,
}

impl Sample for Registry {
    fn create(&mut self, ports: Ports) -> io::Result<()> {
        let mut session = Session::open(ports.zookeeper)?;
        let nodes = [
            ("/demo", ""),
            ("/demo/greeting", "Hello from Quorate"),
            ("/demo/status", ""),
            ("/demo/workers", ""),
        ];
        for (path, data) in nodes {
            match session.call(create(path, data, flag::PERSISTENT))? {
                Ok(_) | Err(Code::NodeExists) => {}
                Err(code) => return Err(refused(code)),
            }
        }
        self.0 = Some(session);
        Ok(())
    }

    fn step(&mut self, ports: Ports, number: u64) -> io::Result<()> {
        // An error drops the session. It then expires, and its nodes disappear like those of a crashed client.
        let mut session = self.0.take().map_or_else(|| Session::open(ports.zookeeper), Ok)?;
        let status = format!("{{\"tasks_done\": {number}}}");
        let update =
            Write::SetData { path: "/demo/status", data: Some(status.as_bytes()), version: -1 };
        session.call(update)?.map_err(refused)?;
        if number.is_multiple_of(WORKER_STEPS)
            && let Some(path) = session.workers.pop_front()
        {
            session.call(Write::Delete { path: &path, version: -1 })?.map_err(refused)?;
        }
        for _ in session.workers.len()..WORKERS {
            let worker = create("/demo/workers/worker-", "ready", flag::EPHEMERAL_SEQUENTIAL);
            if let Response::Created { path, .. } = session.call(worker)?.map_err(refused)? {
                session.workers.push_back(path.to_string());
            }
        }
        self.0 = Some(session);
        Ok(())
    }
}

impl Session {
    fn open(port: u16) -> io::Result<Session> {
        let mut session = Session { socket: http::connect(port)?, workers: VecDeque::new() };
        let request = ConnectRequest {
            last_zxid_seen: 0,
            timeout_ms: SESSION_TIMEOUT_MS,
            session: 0,
            password: Some([0; PASSWORD_BYTES]),
            read_only: Some(false),
        };
        let mut frame = Vec::new();
        request.encode(&mut frame);
        session.exchange(&frame)?;
        Ok(session)
    }

    fn call(&mut self, write: Write<'_>) -> io::Result<Result<Response<'static>, Code>> {
        let mut frame = Vec::new();
        // The xid can be constant, because only one request is in flight.
        let op = Request::Write(write).encode(1, &mut frame);
        let (_, reply) =
            Reply::decode(op, &self.exchange(&frame)?).ok_or(ErrorKind::InvalidData)?;
        Ok(reply.result)
    }

    /// Sends a frame, and returns the next frame from the member. The session has no watches, so that is the reply.
    fn exchange(&mut self, frame: &[u8]) -> io::Result<Vec<u8>> {
        self.socket.write_all(frame)?;
        let mut head = [0; 4];
        self.socket.read_exact(&mut head)?;
        let mut reply = vec![0; frame_len(head, REPLY_BYTES_MAX).ok_or(ErrorKind::InvalidData)?];
        self.socket.read_exact(&mut reply)?;
        Ok(reply)
    }
}

fn create<'a>(path: &'a str, data: &'a str, flags: i32) -> Write<'a> {
    let acl = anyone(permission::ALL).to_vec();
    Write::Create(Create {
        op: op::CREATE,
        path,
        data: Some(data.as_bytes()),
        acl,
        flags,
        ttl_ms: -1,
    })
}

fn refused(code: Code) -> io::Error {
    io::Error::other(format!("{code:?}"))
}
