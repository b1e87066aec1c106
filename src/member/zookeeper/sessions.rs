//! Sessions of ZooKeeper clients that are connected to this member.

use std::sync::Arc;

use quorate_zookeeper::{Command, Grant, Id, Outcome, Refusal, Tree, Watches};

use super::super::{Client, Error, Member};
use super::connections::{Connections, Registration};
use super::event_queue::EventQueue;
use crate::tasks;

/// Why a connection gets no session.
#[derive(Debug, thiserror::Error)]
pub enum Rejection {
    /// The session has expired or was closed, or the password is wrong. The response reports this to the client.
    #[error("the session has expired")]
    Expired,
    /// The connection is closed without a response, and the client tries again.
    #[error("the session belongs to another connection, or is being closed")]
    Moved,
    /// The client has seen a newer state than this member has, for example before a backup was restored.
    #[error("the client has seen zxid 0x{0:x}, and this cluster is at 0x{1:x}")]
    Behind(i64, i64),
    /// The log accepts no commands.
    #[error(transparent)]
    Failed(#[from] Error),
}

/// A connection with an established session. Dropping it removes its watches.
pub struct ZooKeeperConnection {
    member: Arc<Member>,
    worker: usize,
    /// Its number in the table of its worker thread.
    number: u64,
    events: Arc<EventQueue>,
}

impl Member {
    /// Opens a session for a client that has seen `last_zxid`. `command` either creates the session or moves an
    /// existing session to this connection. `register` creates the registration of the connection.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub async fn open_zookeeper_session(
        self: &Arc<Self>,
        client: &Client,
        command: Command<'_>,
        last_zxid: i64,
        register: impl FnOnce(&Grant) -> Registration,
    ) -> Result<(Grant, ZooKeeperConnection), Rejection> {
        let grant = match self.zookeeper_write(client, &command).await? {
            Outcome::Connected(grant) => grant,
            Outcome::Refused(Refusal::Expired) => return Err(Rejection::Expired),
            _ => return Err(Rejection::Moved),
        };
        let zxid = self.read_state().await.zookeeper().zxid();
        if last_zxid > zxid {
            if let Command::CreateSession { .. } = command {
                let close = Command::CloseSession { session: grant.session, epoch: grant.epoch };
                // Ignore a failure: the unused session then expires by itself.
                drop(self.zookeeper_write(client, &close).await);
            }
            return Err(Rejection::Behind(last_zxid, zxid));
        }
        let registration = register(&grant);
        let worker = client.worker().id;
        let state = self.read_state().await;
        // Check again. The session may have expired or moved meanwhile, and the connection was not notified because it
        // is not registered yet.
        match state.zookeeper().session(grant.session) {
            None => return Err(Rejection::Expired),
            Some(known) if known.epoch != grant.epoch || known.is_closing => {
                return Err(Rejection::Moved);
            }
            Some(_) => {}
        }
        let (number, events) = self.zookeeper.workers[worker].register(registration);
        drop(state);
        Ok((grant, ZooKeeperConnection { member: Arc::clone(self), worker, number, events }))
    }
}

impl ZooKeeperConnection {
    fn connections(&self) -> &Connections {
        &self.member.zookeeper.workers[self.worker]
    }

    /// Messages to the client other than replies.
    pub fn events(&self) -> &Arc<EventQueue> {
        &self.events
    }

    /// The approximate memory of the connection's watches.
    pub fn watch_bytes(&self) -> usize {
        self.connections().with_watches(|watches| watches.bytes_of(self.number))
    }

    /// Changes the identities of the client.
    pub fn set_ids(&self, ids: &[Id]) {
        self.connections().set_ids(self.number, ids);
    }

    /// Queues the events of all changes up to now. Called before the reply to a write is sent.
    pub async fn update(&self) {
        self.member.distribute_zookeeper_events(self.connections()).await;
    }

    /// Calls `read` with the tree, this worker thread's watches, and the number that identifies this connection in the
    /// watches. Before that, queues the events of all changes that are visible in the tree.
    ///
    /// Locks the state; see [`Member::state`].
    pub fn read<T>(&self, read: impl FnOnce(&Tree, &mut Watches, u64) -> T) -> T {
        let state = self.member.state();
        let tree = state.zookeeper();
        let connections = self.connections();
        if !connections.distribute() {
            connections.catch_up(tree);
        }
        connections.with_watches(|watches| read(tree, watches, self.number))
    }
}

impl Drop for ZooKeeperConnection {
    fn drop(&mut self) {
        let (worker, number) = (self.worker, self.number);
        self.connections().unregister(number);
        // Remove the remaining watches in a task, unless there is no runtime because the process is exiting.
        if !self.connections().remove_watches(number)
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let member = Arc::clone(&self.member);
            tasks::spawn("remove-watches", async move {
                while !member.zookeeper.workers[worker].remove_watches(number) {
                    tokio::task::yield_now().await;
                }
            });
        }
    }
}
