//! The requests of a client, in the order of their arrival.
//!
//! **Invariants:**
//! - Replies are sent in the order of the requests.
//! - Events and replies are sent in zxid order: an event precedes the first reply that reflects the event's change.
//! - A connection has at most one log command in flight, and a read waits for the writes before it. A read between two
//!   writes can be included in the same log command as those writes.
//! - Pings are exempt from this ordering. They are answered even while an earlier request is delayed, because the
//!   client would otherwise disconnect.
//! - If the outcome of a write is unknown, the connection is closed.
//! - Requests that arrived before the client disconnected are executed.

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_base::memory::{Charge, OutOfMemory};
use quorate_member::{Client, Error, StateGuard, time_slice};
use quorate_state::RequestError;
use quorate_tasks::clock;
use quorate_zookeeper::{
    Caller, Code, Command, Grant, Id, Outcome, PING_XID, Read, Reply, Request, Response, Write,
};

use super::connection::Connection;
use super::remedies;
use super::rights::Login;
use super::sasl::Exchange;
use super::server::ZooKeeperApi;
use super::service::{ConnectionStatistics, ConnectionStatus, Rejection, ZooKeeperConnection};

/// The maximum number of requests that are taken from the input buffer at a time. Further requests stay in the buffer
/// or, once it is full, in the socket.
const REQUESTS_MAX: usize = 1000;
/// No further requests are taken once their total size reaches this.
const REQUESTS_BYTES_MAX: usize = 1024 * 1024;
/// The maximum size of the writes that share a command. A single write can be larger.
const BATCH_BYTES_MAX: usize = 512 * 1024;
/// No further request is executed while the unread output exceeds this size.
const OUTPUT_BYTES_MAX: usize = 1024 * 1024;

/// While a request is delayed, pings are answered at this interval.
const PING_POLL: Duration = Duration::from_millis(100);

/// Why a connection ends.
#[derive(Debug, thiserror::Error)]
pub(super) enum End {
    #[error("the client has disconnected")]
    Disconnected,
    #[error("{0}")]
    Closed(&'static str),
    /// A request is too long; contains its length in bytes.
    #[error("a request has {0} bytes")]
    TooLong(i32),
    #[error("a malformed request")]
    Malformed,
    #[error(transparent)]
    Rejected(Rejection),
    #[error(transparent)]
    Failed(#[from] Error),
    #[error(transparent)]
    OutOfMemory(#[from] OutOfMemory),
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What to do after a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Next {
    Request,
    /// The connection is closed after the reply.
    Close,
}

/// An established session on its connection.
pub(super) struct Session {
    pub(super) api: Arc<ZooKeeperApi>,
    pub(super) client: Client,
    pub(super) link: ZooKeeperConnection,
    pub(super) caller: Caller,
    pub(super) login: Login,
    pub(super) sasl: Option<Exchange>,
    timeout: Duration,
    /// Requests that have arrived and are not executed yet. The last one arrived at `arrived_at`.
    frames: VecDeque<Bytes>,
    frames_bytes: usize,
    arrived_at: Instant,
    /// The time at which the last scheduled renewal of the session is due. Requests that arrive up to this time need no
    /// further renewal.
    renewed_until: Instant,
    statistics: Arc<ConnectionStatistics>,
    /// Whether a command was refused for lack of space. Until there is space again, writes that add data go into
    /// different batches than all other writes.
    lacks_space: bool,
}

/// Requests that share a command: writes, and reads between them.
#[derive(Default)]
struct Batch<'a> {
    xids: Vec<i32>,
    writes: Vec<Write<'a>>,
    bytes: usize,
}

impl Session {
    pub(super) fn new(
        api: Arc<ZooKeeperApi>,
        link: ZooKeeperConnection,
        grant: Grant,
        ids: Vec<Id>,
        statistics: Arc<ConnectionStatistics>,
    ) -> Session {
        let now = clock::now();
        let rules = api.config.settings.rules;
        Session {
            client: api.client(),
            api,
            link,
            caller: Caller { session: grant.session, epoch: grant.epoch, ids, rules },
            login: Login::NONE,
            sasl: None,
            timeout: Duration::from_millis(grant.timeout_ms.unsigned_abs().into()),
            frames: VecDeque::new(),
            frames_bytes: 0,
            arrived_at: now,
            renewed_until: now,
            statistics,
            lacks_space: false,
        }
    }

    /// Executes requests until the connection ends.
    pub(super) async fn run(&mut self, connection: &mut Connection) -> Result<(), End> {
        self.link.events().charge_to(connection.consumer());
        loop {
            time_slice::yield_if_over().await;
            self.take_frames(connection)?;
            self.renew_rights(connection).await?;
            connection.charge(self.memory_bytes());
            // Send events only while the client keeps reading. Otherwise they stay in their queue, which is bounded.
            if self.frames.is_empty() && connection.unsent() <= OUTPUT_BYTES_MAX {
                self.send_events(connection)?;
                tokio::select! {
                    is_open = connection.receive_next() => {
                        if !is_open? {
                            return Err(End::Disconnected);
                        }
                    }
                    () = self.link.events().changed() => {}
                }
                continue;
            }
            while connection.unsent() > OUTPUT_BYTES_MAX {
                self.check_state()?;
                tokio::select! {
                    has_received = connection.send_or_receive() => if has_received? {
                        self.arrived_at = clock::now();
                        self.renew();
                    },
                    () = self.link.events().changed() => {}
                }
            }
            if self.frames.is_empty() {
                continue;
            }
            if self.skip_answered_ping(connection) {
                continue;
            }
            let (next, count) = match self.write(connection).await? {
                0 => (self.execute_next(connection).await?, 1),
                count => (Next::Request, count),
            };
            self.record_replies(count);
            if next == Next::Close {
                connection.send().await;
                return Ok(());
            }
            self.check_state()?;
        }
    }

    /// The approximate memory of the queued requests, the watches and the identities. Identities count twice, because
    /// the member keeps a second copy of them.
    fn memory_bytes(&self) -> usize {
        let ids = self.caller.ids.iter().map(|id| size_of::<Id>() + id.id.len());
        self.frames_bytes + self.link.watch_bytes() + 2 * ids.sum::<usize>()
    }

    /// Takes the next requests from the input. A request that is too long closes the connection once the requests
    /// before it are executed.
    fn take_frames(&mut self, connection: &mut Connection) -> Result<(), End> {
        let before = self.frames.len();
        while self.frames.len() < REQUESTS_MAX && self.frames_bytes < REQUESTS_BYTES_MAX {
            match connection.next_frame() {
                Ok(Some(frame)) => {
                    self.frames_bytes += frame.len();
                    self.frames.push_back(frame);
                }
                Err(bytes) if self.frames.is_empty() => return Err(End::TooLong(bytes)),
                _ => break,
            }
        }
        let arrived = (self.frames.len() - before) as u64;
        if arrived > 0 {
            self.arrived_at = clock::now();
            self.renew();
            self.api.metrics.received.fetch_add(arrived, Relaxed);
            let mut requests = self.statistics.requests.lock();
            requests.received += arrived;
            requests.queued = self.frames.len() as u64;
        }
        Ok(())
    }

    /// Schedules a renewal of the session if the latest request arrived after `renewed_until`. Otherwise, the renewal
    /// that was scheduled last already covers the request.
    fn renew(&mut self) {
        if self.arrived_at > self.renewed_until {
            let due = self.arrived_at.max(self.renewed_until + self.timeout / 6);
            self.renewed_until = due;
            self.api.service.renew_session(self.caller.session, due);
        }
    }

    /// Fails if the session was closed, has expired, or has moved to another connection.
    fn check_state(&self) -> Result<(), End> {
        match self.link.events().status() {
            ConnectionStatus::Open => Ok(()),
            ConnectionStatus::Ended(_) => Err(End::Closed("the session has ended")),
            ConnectionStatus::Closed(reason) => Err(End::Closed(reason)),
        }
    }

    fn send_events(&self, connection: &mut Connection) -> Result<(), End> {
        self.take_events(i64::MAX, &mut connection.output);
        self.check_state()
    }

    /// Appends the events of changes up to `zxid`.
    pub(super) fn take_events(&self, zxid: i64, out: &mut Vec<u8>) {
        let count = self.link.events().take_until(zxid, out);
        let mut requests = self.statistics.requests.lock();
        requests.sent += count;
        if zxid < i64::MAX {
            requests.last_zxid = zxid;
        }
        if count > 0 {
            self.api.metrics.events.fetch_add(count, Relaxed);
        }
    }

    /// Waits for `future`. Meanwhile, receives further requests and keeps the session alive.
    pub(super) async fn until<T>(
        &self,
        connection: &mut Connection,
        future: impl Future<Output = T>,
    ) -> Result<T, End> {
        let mut future = pin!(future);
        if let Some(output) = (&mut future).now_or_never() {
            return Ok(output);
        }
        let mut buffered = connection.buffered();
        let mut poll = pin!(tokio::time::sleep(PING_POLL));
        loop {
            tokio::select! {
                biased;
                output = &mut future => return Ok(output),
                () = &mut poll => {
                    poll.set(tokio::time::sleep(PING_POLL));
                    self.answer_pings(connection);
                    if std::mem::replace(&mut buffered, connection.buffered()) != buffered {
                        self.api.service.renew_session(self.caller.session, clock::now());
                    }
                }
                never = connection.receive_ahead() => match never {},
                () = self.link.events().changed() => self.check_state()?,
            }
        }
    }

    /// Answers the pings that wait behind a delayed request.
    fn answer_pings(&self, connection: &mut Connection) {
        let frames = self.frames.iter().map(|frame| &frame[..]).chain(connection.buffered_frames());
        let waiting = frames.filter(|frame| is_ping(frame)).count();
        // Repeat the zxid of the last reply: the client has seen no later change.
        let zxid = self.statistics.requests.lock().last_zxid;
        for _ in connection.pings_answered..waiting {
            Reply { zxid, result: Ok(Response::Empty) }.encode(PING_XID, &mut connection.output);
        }
        connection.pings_answered = connection.pings_answered.max(waiting);
    }

    /// Removes the next request if it is a ping that was answered early.
    fn skip_answered_ping(&mut self, connection: &mut Connection) -> bool {
        let is_answered = |frame: &mut Bytes| connection.pings_answered > 0 && is_ping(frame);
        let Some(ping) = self.frames.pop_front_if(is_answered) else { return false };
        self.frames_bytes -= ping.len();
        connection.pings_answered -= 1;
        self.record_replies(1);
        true
    }

    /// Executes the writes at the front of the queue with one command, and returns their number.
    async fn write(&mut self, connection: &mut Connection) -> Result<usize, End> {
        let (xids, outcome) = loop {
            let Batch { mut xids, writes, .. } = self.next_writes();
            if xids.is_empty() {
                return Ok(0);
            }
            let first_read = writes.iter().position(|write| matches!(write, Write::Read(_)));
            let adding = writes.iter().filter(|write| write.may_grow()).count();
            let is_mixed = adding > 0 && adding < writes.len();
            let mut caller = self.caller.clone();
            caller.rules.bytes_max = Some(self.api.service.bytes_max());
            let command = Command::Write { caller, writes };
            let outcome = self.api.service.write(&self.client, &command);
            drop(command);
            let outcome = self.until(connection, outcome).await?;
            let is_refused =
                matches!(outcome, Err(Error::Request(RequestError::NoSpace) | Error::NoMemory));
            self.lacks_space = is_refused || (self.lacks_space && adding == 0);
            // None of the writes in a refused command were executed. Retry if only some of them add data. The next
            // attempt puts the writes that add no data into separate batches, so that they can succeed.
            if !(is_refused && is_mixed) {
                if outcome.is_err() {
                    // Report the error only for the writes before the first read. That read is executed next, and the
                    // writes after it are proposed again.
                    xids.truncate(first_read.unwrap_or(xids.len()));
                }
                break (xids, outcome);
            }
        };
        let replies = match outcome {
            Ok(Outcome::Replies(replies)) => {
                replies.iter().for_each(|reply| remedies::log_reply(&self.api.member, reply));
                replies
            }
            Ok(_) => return Err(End::Closed("the session has ended, or continues elsewhere")),
            Err(error) => {
                // After these errors, the writes were certainly not executed.
                let code = match error {
                    Error::Request(RequestError::NoSpace) | Error::NoMemory => Code::QuotaExceeded,
                    Error::TooManyRequests => Code::Throttled,
                    error => return Err(error.into()),
                };
                remedies::log_error(&self.api.member, &error);
                let zxid = self.api.service.totals().last_zxid;
                xids.iter().map(|_| Reply { zxid, result: Err(code) }).collect()
            }
        };
        self.link.update().await;
        for (xid, reply) in xids.iter().zip(&replies) {
            self.take_events(reply.zxid, &mut connection.output);
            reply.encode(*xid, &mut connection.output);
        }
        let executed = self.frames.drain(..replies.len());
        self.frames_bytes -= executed.map(|frame| frame.len()).sum::<usize>();
        Ok(replies.len())
    }

    /// Collects the requests at the front of the queue that go into the next log command. The first one is a write.
    fn next_writes(&self) -> Batch<'_> {
        let mut batch = Batch::default();
        for frame in &self.frames {
            let Some((header, Ok(request))) = Request::decode(frame) else { break };
            let write = match request {
                _ if self.needs_login(&request) => break,
                Request::Write(write) => write,
                Request::Read(read) if !batch.writes.is_empty() && can_be_logged(&read) => {
                    Write::Read(read)
                }
                _ => break,
            };
            let is_other_kind =
                |first: &Write<'_>| self.lacks_space && first.may_grow() != write.may_grow();
            let Ok(copied_bytes) = self.check_write(&write, frame.len()) else { break };
            if batch.writes.first().is_some_and(is_other_kind) {
                break;
            }
            batch.bytes += frame.len() + copied_bytes;
            if batch.bytes > BATCH_BYTES_MAX && !batch.xids.is_empty() {
                break;
            }
            batch.xids.push(header.xid);
            batch.writes.push(write);
            self.record_request(header.op, header.xid);
        }
        // Reads at the end of the batch need no log entry, because this member can answer them locally.
        while let Some(Write::Read(_)) = batch.writes.last() {
            batch.writes.pop();
            batch.xids.pop();
        }
        batch
    }

    /// Executes the next request, which is not a write.
    async fn execute_next(&mut self, connection: &mut Connection) -> Result<Next, End> {
        let Some(frame) = self.frames.pop_front() else { return Ok(Next::Request) };
        self.frames_bytes -= frame.len();
        let (header, request) = Request::decode(&frame).ok_or(End::Malformed)?;
        self.record_request(header.op, header.xid);
        match request {
            Ok(request) if self.needs_login(&request) => self.refuse(connection, header.xid).await,
            // Writes get here only if they are refused.
            Ok(Request::Write(write)) => {
                let checked = self.check_write(&write, frame.len());
                self.reply(header.xid, checked.and(Err(Code::NoAuth)), connection).await?;
                Ok(Next::Request)
            }
            Ok(Request::Read(read)) => {
                let mut memory = Charge::new(connection.consumer());
                while !self.read(header.xid, &read, connection, &mut memory).await? {
                    self.until(connection, memory.wait_for_retry()).await??;
                }
                connection.appended(memory);
                Ok(Next::Request)
            }
            Ok(request) => self.execute(connection, header.xid, request).await,
            Err(code) => {
                self.reply(header.xid, Err(code), connection).await?;
                let is_unknown = code == Code::Unimplemented;
                Ok(if is_unknown { Next::Close } else { Next::Request })
            }
        }
    }

    /// Answers a read request from the tree, and sets the requested watch. If `memory` cannot reserve space for the
    /// reply, does neither and returns false.
    async fn read(
        &self,
        xid: i32,
        read: &Read<'_>,
        connection: &mut Connection,
        memory: &mut Charge,
    ) -> Result<bool, End> {
        let state = self.read_state(connection).await?;
        let out = &mut connection.output;
        let mut fits = true;
        let listing = self.link.read(&state, |tree, watches, number| {
            let zxid = tree.zxid();
            let result = tree.read(&self.caller, read);
            let bytes = result.as_ref().map_or(0, reply_bytes);
            fits = memory.try_reserve(bytes);
            if !fits {
                return None;
            }
            out.reserve(bytes);
            watches.add_for(number, read, result.as_ref().map_err(|code| *code), zxid);
            self.take_events(zxid, out);
            match result {
                // Listings can be long, so they are encoded after the state is unlocked.
                Ok(response @ Response::Children { .. }) => {
                    Some(Reply { zxid, result: Ok(response.into_owned()) })
                }
                result => {
                    Reply { zxid, result }.encode(xid, out);
                    None
                }
            }
        });
        drop(state);
        if let Some(reply) = listing {
            reply.encode(xid, out);
        }
        Ok(fits)
    }

    /// Replies with the current zxid.
    pub(super) async fn reply(
        &self,
        xid: i32,
        result: Result<Response<'_>, Code>,
        connection: &mut Connection,
    ) -> Result<(), End> {
        let zxid = self.link.read(&*self.read_state(connection).await?, |tree, _, _| tree.zxid());
        self.take_events(zxid, &mut connection.output);
        Reply { zxid, result }.encode(xid, &mut connection.output);
        Ok(())
    }

    /// Locks the state, and keeps the session alive if that takes long.
    pub(super) async fn read_state(
        &self,
        connection: &mut Connection,
    ) -> Result<StateGuard<'_>, End> {
        loop {
            if let Some(state) = self.api.member.reads.state().now_or_never() {
                return Ok(state);
            }
            self.until(connection, self.api.member.reads.state().map(drop)).await?;
        }
    }

    /// Answers a ping. It never waits for the state: while that is busy, it repeats the zxid of the last reply.
    pub(super) fn answer_ping(&self, xid: i32, out: &mut Vec<u8>) {
        let zxid = match self.api.member.reads.state().now_or_never() {
            Some(state) => self.link.read(&state, |tree, _, _| tree.zxid()),
            None => self.statistics.requests.lock().last_zxid,
        };
        self.take_events(zxid, out);
        Reply { zxid, result: Ok(Response::Empty) }.encode(xid, out);
    }

    fn record_request(&self, op: i32, xid: i32) {
        let mut requests = self.statistics.requests.lock();
        requests.last_operation = op;
        requests.last_xid = xid;
    }

    fn record_replies(&self, count: usize) {
        let count = count as u64;
        let took = clock::now().saturating_duration_since(self.arrived_at).as_millis();
        let took_ms = u64::try_from(took).unwrap_or(u64::MAX);
        let metrics = &self.api.metrics;
        metrics.replies.fetch_add(count, Relaxed);
        metrics.latency_ms.fetch_add(took_ms * count, Relaxed);
        metrics.latency_ms_max.fetch_max(took_ms, Relaxed);
        let mut requests = self.statistics.requests.lock();
        requests.sent += count;
        requests.queued = self.frames.len() as u64;
        requests.last_reply_ms = clock::unix_ms();
        requests.last_latency_ms = took_ms;
        let latency = &mut requests.latency;
        latency.min_ms = if latency.count == 0 { took_ms } else { latency.min_ms.min(took_ms) };
        latency.max_ms = latency.max_ms.max(took_ms);
        latency.sum_ms += took_ms * count;
        latency.count += count;
    }
}

fn is_ping(frame: &[u8]) -> bool {
    // A ping consists of only a header. Check the length first, to avoid decoding other requests.
    frame.len() == 8
        && matches!(Request::decode(frame), Some((header, Ok(Request::Ping))) if header.xid == PING_XID)
}

/// The approximate size of the reply to a read.
fn reply_bytes(response: &Response<'_>) -> usize {
    /// The header and the Stat.
    const FIXED_BYTES: usize = 100;
    let more = match response {
        Response::Data { data, .. } => data.as_ref().map_or(0, |data| data.len()),
        Response::Children { names, .. } => names.bytes(),
        Response::Acl { acl, .. } => acl.iter().map(|entry| entry.id.id.len() + 20).sum(),
        Response::Paths(paths) => paths.iter().map(|path| path.len() + 4).sum(),
        Response::Multi(results) => results.iter().flatten().map(reply_bytes).sum(),
        _ => 0,
    };
    FIXED_BYTES + more
}

/// Whether `read` can be included in a log command. Every member executes such a command, so the read must be cheap. A
/// read that sets a watch cannot be included, because the watch belongs to a connection on this member.
fn can_be_logged(read: &Read<'_>) -> bool {
    match read {
        Read::Exists { watch, .. } | Read::GetData { watch, .. } => !watch,
        Read::GetAcl { .. } => true,
        _ => false,
    }
}
