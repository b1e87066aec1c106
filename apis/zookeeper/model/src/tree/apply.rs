//! Executes commands.

use quorate_data_model::{Cost, Exceeded, Meter};

use super::data::Tree;
use super::link::first_paths;
use super::sessions::{Session, Sessions};
use super::size::TOUCHED_BYTES_MAX;
use crate::acl::Acl;
use crate::command::{Caller, Command};
use crate::frame::Password;
use crate::notice::Notice;
use crate::request::Write;
use crate::response::{Reply, Response};

/// The maximum number of ephemeral nodes that one command deletes. A command deletes fewer nodes if their paths are
/// very long. A session with more nodes stays in the closing state until further commands have deleted its remaining
/// nodes.
pub(super) const EPHEMERALS_AT_ONCE: usize = 4000;
/// The memory for the notice and the removal of a deleted node, besides its path.
const NOTICE_BYTES: u64 = 256;
/// The maximum size of the data and ACLs that the reads in one command return. Once it is exceeded, the remaining
/// requests of the command are not executed.
const DATA_READ_MAX: usize = 1024 * 1024;
/// The memory that an ACL entry takes besides its strings. A fixed number is used, so that all members apply the same
/// limit.
const ACL_ENTRY_BYTES: usize = 100;
/// A term's first zxid is the Unix time in milliseconds, shifted left by this many bits. With fewer than 1,024 changes
/// per millisecond on average, that zxid exceeds all earlier zxids, even those that a restored backup lacks.
const COMPACT_ZXID_SHIFT: u32 = 10;
/// The number of terms whose skipped zxids are remembered.
const SKIPS_REMEMBERED: usize = 16;
/// The shift of release 0.3.0. A tree that has used it must keep it, because zxids never decrease.
const WIDE_ZXID_SHIFT: u32 = 20;
/// Compact zxids are below this number, up to which a double represents every integer.
const COMPACT_ZXID_END: i64 = 1 << 53;
/// A wall clock beyond the year 2109 is considered wrong, and is clamped to this value.
const UNIX_MS_MAX: i64 = 1 << 42;

/// The result of a successful connection attempt: the session, and the number of its new connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Grant {
    /// The session.
    pub session: i64,
    /// The number of the connection, for [`Caller`].
    pub epoch: i32,
    /// The negotiated timeout in milliseconds.
    pub timeout_ms: i32,
    /// The session's password.
    pub password: Password,
}

/// Why a command of a session was refused as a whole.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Refusal {
    /// The session has ended, or the password is wrong. A connecting client gets the default
    /// [`ConnectResponse`](crate::ConnectResponse), which refuses the session. A client that was already connected is
    /// disconnected without a reply.
    Expired,
    /// The session has moved to another connection. This connection is closed without a reply.
    Moved,
    /// The session has ended, but some of its ephemeral nodes still exist. The connection is closed without a reply, so
    /// that the client does not learn of the session's end before other clients can see it.
    Closing,
}

/// The result of a command.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Outcome {
    /// There is no reply. The notices describe the effects of the command.
    Done,
    /// The session is connected.
    Connected(Grant),
    /// The replies to the requests, in order. There are fewer replies than requests if the command stopped early
    /// because it had read or rewritten too much data. The remaining requests were not executed, and can be sent again.
    Replies(Vec<Reply<'static>>),
    /// Nothing was executed.
    Refused(Refusal),
}

impl Tree {
    /// Like [`Tree::apply`], within the limits of `meter`. A request that exceeds them gets an error as its reply.
    ///
    /// # Errors
    /// When there is no room for a new session.
    pub fn apply_within(
        &mut self,
        command: &Command<'_>,
        meter: &mut Meter,
    ) -> Result<Outcome, Exceeded> {
        self.meter = *meter;
        let fits = !matches!(command, Command::CreateSession { .. }) || self.has_room_for_session();
        let outcome = fits.then(|| self.apply(command));
        *meter = std::mem::take(&mut self.meter);
        outcome.ok_or(Exceeded::Share)
    }

    /// Applies a command of the current entry.
    pub fn apply(&mut self, command: &Command<'_>) -> Outcome {
        let result = match command {
            Command::StartTerm { unix_ms } => {
                self.start_term(*unix_ms, WIDE_ZXID_SHIFT);
                Ok(Outcome::Done)
            }
            Command::StartCompactTerm { unix_ms } => {
                let is_compact = self.facts.zxid < COMPACT_ZXID_END;
                let shift = if is_compact { COMPACT_ZXID_SHIFT } else { WIDE_ZXID_SHIFT };
                self.start_term(*unix_ms, shift);
                Ok(Outcome::Done)
            }
            Command::SetConfig { servers, version } => {
                self.set_config(servers, *version);
                Ok(Outcome::Done)
            }
            Command::SetClock { unix_ms } => {
                self.set_clock(*unix_ms);
                Ok(Outcome::Done)
            }
            Command::CreateSession { password, timeout_ms } => {
                Ok(Outcome::Connected(self.create_session(*password, *timeout_ms)))
            }
            Command::MoveSession { session, password, timeout_ms } => {
                self.move_session(*session, password, *timeout_ms).map(Outcome::Connected)
            }
            Command::RenewSessions(sessions) => {
                sessions.iter().for_each(|session| self.renew_session(*session));
                Ok(Outcome::Done)
            }
            Command::CloseSession { session, epoch } => {
                let checked = self.check_session(*session, *epoch);
                checked.map(|()| self.end_session(*session))
            }
            Command::ExpireSession(session) => {
                let now_ms = self.clock_ms;
                let is_due = self
                    .sessions
                    .get(*session)
                    .is_some_and(|session| Sessions::end_ms(session, self.facts.term_ms) <= now_ms);
                Ok(if is_due { self.end_session(*session) } else { Outcome::Done })
            }
            Command::Write { caller, writes } => {
                let checked = self.check_caller(caller);
                checked.map(|()| Outcome::Replies(self.write_all(caller, writes)))
            }
            Command::DeleteIdle { path } => {
                self.delete_idle(path);
                Ok(Outcome::Done)
            }
        };
        result.unwrap_or_else(Outcome::Refused)
    }

    /// Executes requests in order. Stops early once the replies contain more than [`DATA_READ_MAX`] bytes of data and
    /// ACLs, once the requests have rewritten or freed more than [`TOUCHED_BYTES_MAX`], or once the entry is used up.
    fn write_all(&mut self, caller: &Caller, writes: &[Write<'_>]) -> Vec<Reply<'static>> {
        let mut replies = Vec::with_capacity(writes.len());
        let mut data_read = 0;
        let mut touched = 0;
        for write in writes {
            // Enforce `TOUCHED_BYTES_MAX` only if the command has `bytes_max`. Commands from release 0.3.0 lack that
            // field. They must be applied as in that release, which does not stop early here.
            let has_touched_enough =
                touched > TOUCHED_BYTES_MAX && caller.rules.bytes_max.is_some();
            let cost = self.cost_of(caller, write);
            let must_wait =
                !replies.is_empty() && self.meter.check(cost + self.work_of(write)).is_err();
            if data_read > DATA_READ_MAX || has_touched_enough || must_wait {
                break;
            }
            if !matches!(write, Write::Read(_)) {
                self.facts.zxid += 1;
            }
            let before = self.data_bytes();
            let charged = self.meter.charge(cost).map_err(Into::into);
            let result = charged.and_then(|()| self.write_within_limit(caller, write));
            touched += self.rewritten_bytes(write) + before.saturating_sub(self.data_bytes());
            let read = match &result {
                Ok(Response::Data { data: Some(data), .. }) => data.len(),
                Ok(Response::Acl { acl, .. }) => acl.iter().map(acl_entry_bytes).sum(),
                _ => 0,
            };
            if read > 0
                && self.meter.charge(Cost::copy(read as u64)).is_err()
                && !replies.is_empty()
            {
                break;
            }
            data_read += read;
            replies.push(Reply { result, zxid: self.facts.zxid });
        }
        replies
    }

    fn start_term(&mut self, unix_ms: i64, shift: u32) {
        let unix_ms = unix_ms.clamp(0, UNIX_MS_MAX);
        let before = self.facts.zxid;
        self.facts.zxid = before.max(unix_ms << shift);
        self.skipped_zxids.truncate(SKIPS_REMEMBERED - 1);
        self.skipped_zxids.push_front(before + 1..self.facts.zxid);
        self.facts.term_ms = self.clock_ms;
        self.set_clock(unix_ms);
    }

    fn set_clock(&mut self, unix_ms: i64) {
        let unix_ms = unix_ms.clamp(0, UNIX_MS_MAX);
        self.facts.clock_offset_ms = unix_ms.saturating_sub_unsigned(self.clock_ms);
    }

    fn create_session(&mut self, password: Password, timeout_ms: i32) -> Grant {
        // A session's id is the zxid of its creation, so no other session ever gets the same id.
        self.facts.zxid += 1;
        let id = self.facts.zxid;
        let session = Session {
            timeout_ms: timeout_ms.unsigned_abs(),
            epoch: 1,
            password,
            renewed_ms: self.clock_ms,
            renewal: 0,
            is_closing: false,
            ephemerals: Default::default(),
            record: None,
        };
        self.sessions.insert(id, session);
        self.pending.sessions.push(id);
        Grant { session: id, epoch: 1, timeout_ms, password }
    }

    fn move_session(
        &mut self,
        id: i64,
        password: &Password,
        timeout_ms: i32,
    ) -> Result<Grant, Refusal> {
        let session = self.sessions.get(id).ok_or(Refusal::Expired)?;
        // Compare in constant time.
        let difference = session.password.iter().zip(password).fold(0, |all, (a, b)| all | (a ^ b));
        if difference != 0 {
            return Err(Refusal::Expired);
        }
        if session.is_closing {
            return Err(Refusal::Closing);
        }
        let now_ms = self.clock_ms;
        let epoch = self.sessions.change(id, |session| {
            session.epoch = session.epoch.wrapping_add(1);
            session.timeout_ms = timeout_ms.unsigned_abs();
            session.renewed_ms = now_ms;
            session.epoch
        });
        let epoch = epoch.ok_or(Refusal::Expired)?;
        self.pending.sessions.push(id);
        self.pending.notices.push(Notice::SessionMoved { session: id, epoch });
        Ok(Grant { session: id, epoch, timeout_ms, password: *password })
    }

    fn renew_session(&mut self, id: i64) {
        if self.sessions.get(id).is_some_and(|session| !session.is_closing) {
            let now_ms = self.clock_ms;
            self.sessions.change(id, |session| session.renewed_ms = now_ms);
            self.pending.renewed.push(id);
        }
    }

    fn check_session(&self, id: i64, epoch: i32) -> Result<(), Refusal> {
        match self.sessions.get(id) {
            None => Err(Refusal::Expired),
            Some(session) if session.is_closing => Err(Refusal::Closing),
            Some(session) if session.epoch != epoch => Err(Refusal::Moved),
            Some(_) => Ok(()),
        }
    }

    fn check_caller(&self, caller: &Caller) -> Result<(), Refusal> {
        if caller.session == 0 { Ok(()) } else { self.check_session(caller.session, caller.epoch) }
    }

    /// Deletes the next batch of a session's ephemeral nodes, all with the same zxid. Once no nodes remain, deletes the
    /// session as well.
    fn end_session(&mut self, id: i64) -> Outcome {
        let Some(session) = self.sessions.get(id) else { return Outcome::Done };
        self.facts.zxid += 1;
        let edges = session.ephemerals.iter().take(EPHEMERALS_AT_ONCE);
        // If the entry is used up, leave the remaining nodes to a later command.
        let mut meter = self.meter;
        let fits = |(at, path): &(usize, String)| match meter
            .charge(Cost::copy(NOTICE_BYTES + path.len() as u64))
        {
            Ok(()) => true,
            Err(exceeded) => *at == 0 && exceeded != Exceeded::Entry,
        };
        let paths = edges.map(|edge| self.path_at(edge)).enumerate().take_while(fits);
        let paths = first_paths(paths.map(|(_, path)| path));
        self.meter = meter;
        for path in paths {
            if let Some(at) = self.locate(&path) {
                self.delete_at(at, &path);
            }
        }
        if self.sessions.get(id).is_some_and(|session| !session.ephemerals.is_empty()) {
            self.sessions.change(id, |session| session.is_closing = true);
            self.pending.sessions.push(id);
            return Outcome::Done;
        }
        if let Some(record) = self.sessions.remove(id).and_then(|session| session.record) {
            self.pending.deleted.push((record, super::record::Tombstone::Session(id)));
        }
        let zxid = self.facts.zxid;
        self.pending.notices.push(Notice::SessionEnded { session: id, zxid });
        Outcome::Done
    }

    fn delete_idle(&mut self, path: &str) {
        let Some(at) = self.locate(path) else { return };
        let idle_from_ms = self.node(at.index).idle_from_ms();
        if idle_from_ms.is_some_and(|from_ms| from_ms <= self.now_ms()) {
            self.facts.zxid += 1;
            self.delete_at(at, path);
        }
    }
}

fn acl_entry_bytes(entry: &Acl) -> usize {
    ACL_ENTRY_BYTES + entry.id.scheme.len() + entry.id.id.len()
}
