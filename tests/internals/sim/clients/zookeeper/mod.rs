//! ZooKeeper clients of the simulation: sessions that move from member to member, with ephemeral and sequential nodes
//! and conditional writes.
//!
//! This file contains the clients and the final checks. `connection` runs a session on one member and checks what the
//! session observes.
//!
//! A connection runs as a task of the member's process, and ends when that process exits. It calls the same functions
//! as the ZooKeeper front end.

mod connection;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quorate::api::zookeeper::service::ZooKeeperService;
use quorate::member::{Client, Member};
use quorate_zookeeper::{
    Caller, Command, Create, Grant, Outcome, Write, anyone, flag, op, permission,
};
use tokio::time::sleep;

use super::responses::{Increments, TimedResponse, order_violations};
use crate::sim::machines::host::{Host, World};
use connection::ClientConnection;

/// A node whose version counts the conditional writes.
const COUNTER: &str = "/counter";
/// The parent of sequential nodes.
const QUEUE: &str = "/queue";
/// The parent of ephemeral nodes.
const LIVE: &str = "/live";

/// What all clients have observed.
#[derive(Default)]
struct Observed {
    /// The versions that conditional writes gave the counter.
    versions: Increments,
    /// The numbers of sequential nodes.
    sequence: Vec<TimedResponse<i64>>,
    /// Three counts: sessions that were opened, sessions that moved, and sessions that were found expired.
    sessions: [usize; 3],
}

/// What a client knows of its session.
#[derive(Default)]
struct Known {
    /// The number of the current connection. Earlier connections are abandoned, even if their tasks are still running.
    connection: u64,
    session: Option<Grant>,
    last_zxid: i64,
    /// When the last successful renewal was requested. The session timeout cannot have started before this time. `None`
    /// if the client has closed the session.
    renewed: Option<Duration>,
    /// Ephemeral nodes that must exist for as long as the session exists.
    nodes: BTreeSet<String>,
    /// Sessions that members have reported as expired.
    expired: Vec<Grant>,
}

/// All clients of one run.
pub(crate) struct Clients<'w> {
    world: &'w Arc<World>,
    hosts: &'w Rc<[Arc<Host>]>,
    is_over: Cell<bool>,
    observed: Arc<Mutex<Observed>>,
}

fn create(path: &str, flags: i32) -> Write<'_> {
    let acl = anyone(permission::ALL).to_vec();
    Write::Create(Create { op: op::CREATE, path, data: None, acl, flags, ttl_ms: -1 })
}

impl<'w> Clients<'w> {
    pub(crate) fn new(world: &'w Arc<World>, hosts: &'w Rc<[Arc<Host>]>) -> Self {
        Clients { world, hosts, is_over: Cell::new(false), observed: Arc::default() }
    }

    /// Stops the clients after their current connections.
    pub(crate) fn stop(&self) {
        self.is_over.set(true);
    }

    /// Runs until [`Clients::stop`], and then checks what all clients have observed.
    pub(crate) async fn run(&self) {
        if self.world.plan.zookeeper == 0 {
            return;
        }
        self.create_parents().await;
        join_all((0..self.world.plan.zookeeper).map(|client| self.client(client))).await;
        self.check().await;
    }

    async fn create_parents(&self) {
        let write = |member: Arc<Member>, client: Client| async move {
            let writes = [COUNTER, QUEUE, LIVE].map(|path| create(path, flag::PERSISTENT)).into();
            let command = Command::Write { caller: Caller::default(), writes };
            ZooKeeperService::of(&member).write(&client, &command).await
        };
        let hosts = self.hosts.iter().cycle();
        for host in hosts {
            // Ignore errors in the replies: if a node exists already, an earlier attempt has created it.
            if let Some(Outcome::Replies(_)) = host.call(write).await {
                return;
            }
            sleep(self.world.plan.heartbeat_interval).await;
        }
    }

    async fn client(&self, client: usize) {
        let mut rng = Rng::with_seed(self.world.plan.seed ^ 0x2007_ee00 ^ client as u64);
        let known = Arc::new(Mutex::new(Known::default()));
        while !self.is_over.get() {
            let connection = {
                let mut known = known.lock();
                known.connection += 1;
                known.connection
            };
            let client_connection = ClientConnection {
                world: Arc::clone(self.world),
                name: format!("client{client}-{connection}"),
                connection,
                rng: rng.fork(),
                known: Arc::clone(&known),
                observed: Arc::clone(&self.observed),
            };
            let host = &self.hosts[rng.usize(..self.hosts.len())];
            host.call(|member, client| client_connection.run(member, client)).await;
            // A longer pause now and then lets the session expire.
            let pause_ms = if rng.u8(..10) == 0 { 6_000 } else { 100 };
            sleep(Duration::from_millis(rng.u64(..pause_ms))).await;
        }
    }

    /// Checks what all clients have observed against the final state.
    async fn check(&self) {
        let version = |member: Arc<Member>, client: Client| async move {
            member.reads.barrier(client.worker()).await?;
            Ok(connection::version(member.reads.blocking_state().zookeeper()))
        };
        let mut hosts = self.hosts.iter().cycle();
        let acknowledged = || self.observed.lock().versions.known.len();
        let version = loop {
            let host = hosts.next().expect("there are members");
            // An abandoned connection may still be writing. The read need not see a write that ends after it has begun.
            let before = acknowledged();
            if let Some(version) = host.call(version).await
                && acknowledged() == before
            {
                break version;
            }
            sleep(self.world.plan.heartbeat_interval).await;
        };
        let observed = self.observed.lock();
        let versions = observed.versions.known.len();
        let created = observed.sequence.len();
        let [opened, moved, expired] = observed.sessions;
        let text = format!(
            "{opened} sessions, moved {moved} times, {expired} expired; {versions} versions, {created} nodes"
        );
        self.world.log.record("zookeeper", text);
        let versions = observed.versions.violations("the counter's version", version.into());
        let sequence = order_violations("a sequential node", &observed.sequence);
        for text in versions.into_iter().chain(sequence) {
            connection::violated(self.world, text);
        }
    }
}

/// The sessions with their ephemeral nodes in a member's local state.
pub(crate) fn own_sessions(host: &Host) -> Option<String> {
    host.with(|member, _| quorate_zookeeper::words::dump(member.reads.blocking_state().zookeeper()))
}
