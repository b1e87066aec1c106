//! Runs a ZooKeeper session on one member, and checks the replies and events that the session receives.

use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use parking_lot::Mutex;
use quorate::api::zookeeper::service::{
    ConnectionStatus, Registration, Rejection, ZooKeeperConnection, ZooKeeperService,
};
use quorate::clock;
use quorate::member::{Client, Error, Member};
use quorate_zookeeper::{
    Caller, Code, Command, Grant, Outcome, Read, Response, Stat, Tree, Watch, Write, flag,
};
use tokio::time::{Instant, sleep};

use super::super::responses::TimedResponse;
use super::{COUNTER, Known, LIVE, Observed, QUEUE, create};
use crate::sim::machines::host::World;

pub(super) fn violated(world: &World, text: String) {
    world
        .checks
        .violated("responses to ZooKeeper clients are consistent (docs/zookeeper.md)", text);
}

fn stat(tree: &Tree, path: &str) -> Option<Stat> {
    match tree.read(&Caller::default(), &Read::Exists { path, watch: false }) {
        Ok(Response::Stat(stat)) => Some(stat),
        _ => None,
    }
}

/// The version of the counter.
pub(super) fn version(tree: &Tree) -> i32 {
    stat(tree, COUNTER).map_or(0, |stat| stat.version)
}

/// An ephemeral node whose session no longer exists.
fn orphan(tree: &Tree) -> Option<String> {
    let read = Read::GetChildren { path: LIVE, watch: false, has_stat: false };
    let Ok(Response::Children { names, .. }) = tree.read(&Caller::default(), &read) else {
        return None;
    };
    let paths = names.iter().map(|name| format!("{LIVE}/{name}"));
    let is_orphan = |path: &String| {
        stat(tree, path).is_some_and(|stat| tree.session(stat.ephemeral_owner).is_none())
    };
    paths.into_iter().find(is_orphan)
}

/// A connection of a client to one member.
pub(super) struct ClientConnection {
    pub(super) world: Arc<World>,
    /// Unique among all connections.
    pub(super) name: String,
    pub(super) connection: u64,
    pub(super) rng: Rng,
    pub(super) known: Arc<Mutex<Known>>,
    pub(super) observed: Arc<Mutex<Observed>>,
}

/// An established session.
struct OpenSession {
    member: Arc<Member>,
    client: Client,
    caller: Caller,
    connection: ZooKeeperConnection,
    /// The last zxid that the client has seen, on this connection or an earlier one.
    last_zxid: i64,
    /// The version that the counter had when the client began to watch it.
    watched: Option<i32>,
}

impl ClientConnection {
    /// Connects, and sends requests for a while. Errors end the connection.
    pub(super) async fn run(mut self, member: Arc<Member>, client: Client) -> Result<(), Error> {
        self.try_expired(&member, &client).await?;
        let Some(mut open) = self.connect(member, client).await? else { return Ok(()) };
        let end = self.now() + self.world.plan.call_timeout;
        while self.now() < end && self.is_current() {
            match open.connection.events().status() {
                ConnectionStatus::Open => {}
                ConnectionStatus::Closed(_) => return Ok(()),
                ConnectionStatus::Ended(_) => {
                    self.expire();
                    return Ok(());
                }
            }
            let session = open.caller.session;
            let now = clock::now();
            ZooKeeperService::of(&open.member).renew_session(session, now);
            match self.rng.u8(..12) {
                0..=2 => self.set(&mut open).await?,
                3..=5 => self.create_ephemeral(&mut open).await?,
                6..=7 => self.create_sequential(&mut open).await?,
                8 => self.renew(&open).await?,
                9 if self.rng.u8(..3) == 0 => return self.close(&mut open).await,
                _ => self.check_ephemeral_nodes(&mut open).await,
            }
            sleep(self.world.plan.mix.pause_max.mul_f64(self.rng.f64())).await;
        }
        Ok(())
    }

    /// The simulated time. A member's own clock stops while its machine is suspended.
    #[expect(clippy::disallowed_methods, reason = "the client is not on the member's machine")]
    fn now(&self) -> Duration {
        Instant::now() - self.world.log.start()
    }

    fn violated(&self, text: impl std::fmt::Display) {
        violated(&self.world, format!("{}: {text}", self.name));
    }

    fn is_current(&self) -> bool {
        self.known.lock().connection == self.connection
    }

    /// Updates the client's record of its session, unless the client has abandoned this connection.
    fn update_known(&self, change: impl FnOnce(&mut Known)) {
        let mut known = self.known.lock();
        if known.connection == self.connection {
            change(&mut known);
        }
    }

    /// Checks that an expired session cannot be continued.
    async fn try_expired(&mut self, member: &Arc<Member>, client: &Client) -> Result<(), Error> {
        let expired = self.known.lock().expired.clone();
        let Some(grant) = self.rng.choice(&expired) else { return Ok(()) };
        let command = move_session(grant);
        if let Outcome::Connected(_) = ZooKeeperService::of(member).write(client, &command).await? {
            self.violated(format_args!("the expired session {:x} is back", grant.session));
        }
        Ok(())
    }

    async fn connect(
        &mut self,
        member: Arc<Member>,
        client: Client,
    ) -> Result<Option<OpenSession>, Error> {
        let (session, last_zxid) = {
            let known = self.known.lock();
            (known.session, known.last_zxid)
        };
        let command = match &session {
            Some(grant) => move_session(grant),
            None => Command::CreateSession {
                password: std::array::from_fn(|_| self.rng.u8(..)),
                timeout_ms: self.rng.i32(2_000..6_000),
            },
        };
        let register = |grant: &Grant| Registration {
            session: grant.session,
            epoch: grant.epoch,
            timeout_ms: grant.timeout_ms,
            ids: Vec::new(),
            sees_all: true,
            statistics: Arc::default(),
        };
        let begun = self.now();
        let opened =
            ZooKeeperService::of(&member).open_session(&client, command, last_zxid, register).await;
        let (grant, connection) = match opened {
            Ok(opened) => opened,
            Err(Rejection::Expired) => {
                self.expire();
                return Ok(None);
            }
            Err(Rejection::Failed(error)) => return Err(error),
            Err(Rejection::Moved) => return Ok(None),
            Err(Rejection::Behind(seen, zxid)) => {
                self.violated(format_args!("zxid {zxid:x} after {seen:x}"));
                return Ok(None);
            }
        };
        self.update_known(|known| (known.session, known.renewed) = (Some(grant), Some(begun)));
        self.observed.lock().sessions[usize::from(session.is_some())] += 1;
        let caller = Caller { session: grant.session, epoch: grant.epoch, ..Caller::default() };
        Ok(Some(OpenSession { member, client, caller, connection, last_zxid, watched: None }))
    }

    /// Handles a member's report that the session has expired, and checks that the session timeout has really elapsed.
    fn expire(&self) {
        let now = self.now();
        self.update_known(|known| {
            let Some(grant) = known.session.take() else { return };
            let timeout = Duration::from_millis(grant.timeout_ms.unsigned_abs().into());
            if let Some(renewed) = known.renewed.filter(|renewed| now < *renewed + timeout) {
                let session = grant.session;
                self.violated(format_args!(
                    "session {session:x} expired by {now:?}, {timeout:?} after {renewed:?}"
                ));
            }
            known.expired.push(grant);
            known.nodes.clear();
            self.observed.lock().sessions[2] += 1;
        });
    }

    fn check_zxid(&self, open: &mut OpenSession, zxid: i64) {
        if zxid < open.last_zxid {
            self.violated(format_args!("zxid {zxid:x} after {:x}", open.last_zxid));
        }
        open.last_zxid = zxid;
        self.update_known(|known| known.last_zxid = zxid);
    }

    /// Reads the tree in the same way as the front end does for a client's read request.
    async fn read<T>(&self, open: &mut OpenSession, read: impl FnOnce(&Tree) -> T) -> T {
        let watched = open.watched;
        let (zxid, version, result) =
            open.connection.read(&*open.member.reads.state().await, |tree, watches, number| {
                let zxid = tree.zxid();
                if watched.is_none() {
                    watches.add(number, COUNTER, Watch::Data, zxid);
                }
                (zxid, version(tree), read(tree))
            });
        self.check_zxid(open, zxid);
        self.check_events(open, zxid, version);
        result
    }

    /// Checks that the event of a change precedes the first reply that shows the change, and that each watch triggers
    /// once.
    fn check_events(&self, open: &mut OpenSession, zxid: i64, version: i32) {
        let count = open.connection.events().take_until(zxid, &mut Vec::new());
        let is_open = open.connection.events().status() == ConnectionStatus::Open;
        let Some(watched) = open.watched else {
            open.watched = Some(version);
            return;
        };
        let expected = u64::from(version != watched);
        if count != expected && is_open {
            self.violated(format_args!(
                "{count} events, and the counter went from version {watched} to {version}"
            ));
        }
        if count > 0 {
            open.watched = None;
        }
    }

    /// Executes a write; `None` if the connection is closed.
    async fn write(
        &self,
        open: &mut OpenSession,
        write: Write<'_>,
    ) -> Result<Option<Result<Response<'static>, Code>>, Error> {
        let command = Command::Write { caller: open.caller.clone(), writes: vec![write] };
        let service = ZooKeeperService::of(&open.member);
        let outcome = service.write(&open.client, &command);
        drop(command);
        let Outcome::Replies(mut replies) = outcome.await? else { return Ok(None) };
        open.connection.update().await;
        let reply = replies.pop().expect("one for each write");
        self.check_zxid(open, reply.zxid);
        Ok(Some(reply.result))
    }

    /// Increments the version of the counter, unless another client does so first.
    async fn set(&mut self, open: &mut OpenSession) -> Result<(), Error> {
        let before = self.read(open, version).await;
        let begun = self.now();
        // Count the write as in doubt until there is a response.
        self.observed.lock().versions.in_doubt += 1;
        let set = Write::SetData { path: COUNTER, data: None, version: before };
        let result = self.write(open, set).await?;
        let ended = self.now();
        let mut observed = self.observed.lock();
        match result {
            Some(Ok(Response::Stat(stat))) => {
                let value = stat.version.into();
                observed.versions.known.push(TimedResponse { begun, ended, value });
            }
            None | Some(Err(Code::BadVersion)) => {}
            other => self.violated(format_args!("setData returned {other:?}")),
        }
        observed.versions.in_doubt -= 1;
        Ok(())
    }

    async fn create_ephemeral(&mut self, open: &mut OpenSession) -> Result<(), Error> {
        let path = format!("{LIVE}/{}-{}", self.name, self.rng.u32(..));
        let result = self.write(open, create(&path, flag::EPHEMERAL)).await?;
        match result {
            Some(Ok(_)) => self.update_known(|known| _ = known.nodes.insert(path)),
            None => {}
            other => self.violated(format_args!("create returned {other:?}")),
        }
        self.check_ephemeral_nodes(open).await;
        // Keeps the number of nodes small.
        let known = self.known.lock().nodes.first().cloned();
        if let Some(path) = known.filter(|_| self.rng.bool()) {
            // Remove the node from `known` directly. `update_known` would do nothing if the client has abandoned this
            // connection, but the delete may be executed even then.
            self.known.lock().nodes.remove(&path);
            let deleted = self.write(open, Write::Delete { path: &path, version: -1 }).await?;
            if !matches!(deleted, None | Some(Ok(_))) {
                self.violated(format_args!("the deletion of {path} returned {deleted:?}"));
            }
        }
        Ok(())
    }

    async fn create_sequential(&mut self, open: &mut OpenSession) -> Result<(), Error> {
        let begun = self.now();
        let prefix = format!("{QUEUE}/n");
        let path = match self.write(open, create(&prefix, flag::SEQUENTIAL)).await? {
            Some(Ok(Response::Created { path, .. })) => path,
            None => return Ok(()),
            other => {
                self.violated(format_args!("create returned {other:?}"));
                return Ok(());
            }
        };
        let value = path[prefix.len()..].parse().expect("a name ends with its number");
        let answered = TimedResponse { begun, ended: self.now(), value };
        self.observed.lock().sequence.push(answered);
        if self.rng.bool() {
            self.write(open, Write::Delete { path: &path, version: 0 }).await?;
        }
        Ok(())
    }

    /// Renews the session, and waits until the renewal is applied.
    async fn renew(&self, open: &OpenSession) -> Result<(), Error> {
        let begun = self.now();
        let command = Command::RenewSessions(vec![open.caller.session]);
        ZooKeeperService::of(&open.member).write(&open.client, &command).await?;
        // The renewal counts only if the session still exists. The local state is recent enough for this check: if the
        // session expired before the renewal, this member has applied the expiry by now.
        let session = open.caller.session;
        if open
            .connection
            .read(&*open.member.reads.state().await, |tree, _, _| tree.session(session).is_some())
        {
            self.update_known(|known| known.renewed = Some(begun));
        }
        Ok(())
    }

    /// Checks that ephemeral nodes exist exactly as long as their sessions.
    async fn check_ephemeral_nodes(&self, open: &mut OpenSession) {
        let nodes = self.known.lock().nodes.clone();
        let session = open.caller.session;
        let (lost, orphan) = self
            .read(open, |tree| {
                let is_lost = |path: &String| stat(tree, path).is_none();
                let lost = nodes.into_iter().find(is_lost);
                (lost.filter(|_| tree.session(session).is_some()), orphan(tree))
            })
            .await;
        if let Some(path) = lost.filter(|_| self.is_current()) {
            self.violated(format_args!("{path} is gone before its session"));
        }
        if let Some(path) = orphan {
            self.violated(format_args!("{path} has outlived its session"));
        }
    }

    /// Closes the session, which then counts as expired.
    async fn close(&self, open: &mut OpenSession) -> Result<(), Error> {
        let Caller { session, epoch, .. } = open.caller;
        let command = Command::CloseSession { session, epoch };
        // If the outcome of the close is unknown, the next connection finds out whether the session still exists.
        self.update_known(|known| known.renewed = None);
        if ZooKeeperService::of(&open.member).write(&open.client, &command).await? != Outcome::Done
        {
            return Ok(());
        }
        let (is_open, orphan) =
            self.read(open, |tree| (tree.session(session).is_some(), orphan(tree))).await;
        if is_open || orphan.is_some() {
            self.violated(format_args!("after its end, session {session:x} has {orphan:?}"));
        }
        self.expire();
        Ok(())
    }
}

fn move_session(grant: &Grant) -> Command<'static> {
    let Grant { session, password, timeout_ms, .. } = *grant;
    Command::MoveSession { session, password, timeout_ms }
}
