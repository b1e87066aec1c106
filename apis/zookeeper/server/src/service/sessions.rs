//! Sessions of ZooKeeper clients that are connected to this member.

use std::sync::Arc;

use quorate_member::{Client, Error};
use quorate_state::State;
use quorate_tasks as tasks;
use quorate_zookeeper::{Command, Grant, Id, Outcome, Refusal, Tree, Watches};

use super::ZooKeeperService;
use super::connections::{Connections, Registration};
use super::event_queue::EventQueue;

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
    service: Arc<ZooKeeperService>,
    worker: usize,
    /// Its number in the table of its worker thread.
    number: u64,
    events: Arc<EventQueue>,
}

impl ZooKeeperService {
    /// Opens a session for a client that has seen `last_zxid`. `command` either creates the session or moves an
    /// existing session to this connection. `register` creates the registration of the connection.
    ///
    /// # Errors
    /// See [`Rejection`].
    pub async fn open_session(
        self: &Arc<Self>,
        client: &Client,
        command: Command<'_>,
        last_zxid: i64,
        register: impl FnOnce(&Grant) -> Registration,
    ) -> Result<(Grant, ZooKeeperConnection), Rejection> {
        let grant = match self.write(client, &command).await? {
            Outcome::Connected(grant) => grant,
            Outcome::Refused(Refusal::Expired) => return Err(Rejection::Expired),
            _ => return Err(Rejection::Moved),
        };
        let zxid = self.member.reads.state().await.zookeeper().zxid();
        if last_zxid > zxid {
            if let Command::CreateSession { .. } = command {
                let close = Command::CloseSession { session: grant.session, epoch: grant.epoch };
                // Ignore a failure: the unused session then expires by itself.
                drop(self.write(client, &close).await);
            }
            return Err(Rejection::Behind(last_zxid, zxid));
        }
        let registration = register(&grant);
        let worker = client.worker().id;
        let state = self.member.reads.state().await;
        // Check again. The session may have expired or moved meanwhile, and the connection was not notified because it
        // is not registered yet.
        match state.zookeeper().session(grant.session) {
            None => return Err(Rejection::Expired),
            Some(known) if known.epoch != grant.epoch || known.is_closing => {
                return Err(Rejection::Moved);
            }
            Some(_) => {}
        }
        let (number, events) = self.local.workers[worker].register(registration);
        drop(state);
        Ok((grant, ZooKeeperConnection { service: Arc::clone(self), worker, number, events }))
    }
}

impl ZooKeeperConnection {
    fn connections(&self) -> &Connections {
        &self.service.local.workers[self.worker]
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
        self.service.distribute_events(self.connections()).await;
    }

    /// Calls `read` with the tree, this worker thread's watches, and the number that identifies this connection in the
    /// watches. Before that, queues the events of all changes that are visible in the tree.
    pub fn read<T>(&self, state: &State, read: impl FnOnce(&Tree, &mut Watches, u64) -> T) -> T {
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
        let worker = self.worker;
        let number = self.number;
        self.connections().unregister(number);
        // Remove the remaining watches in a task, unless there is no runtime because the process is exiting.
        if !self.connections().remove_watches(number)
            && tokio::runtime::Handle::try_current().is_ok()
        {
            let service = Arc::clone(&self.service);
            tasks::spawn("remove-watches", async move {
                while !service.local.workers[worker].remove_watches(number) {
                    tokio::task::yield_now().await;
                }
            });
        }
    }
}
