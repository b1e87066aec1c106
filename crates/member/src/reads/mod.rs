//! Reads: access to the state, the barrier that makes it linearizable, etcd's keys, and watches.
//!
//! - `read_rounds`: confirms with the leader that the state is current.
//! - `range`: reads of keys. `info`: everything else about the state.
//! - `watch`, `history`: watch streams, and past events for their watchers.

pub(super) mod history;
pub(super) mod info;
pub(super) mod range;
pub(super) mod read_rounds;
pub(super) mod watch;

use std::sync::Arc;
use std::time::Duration;

use quorate_base::identity::Identity;
use quorate_proto::etcdserverpb::ResponseHeader;
use quorate_raft::Node;
use quorate_state::State;
use quorate_tasks::clock;

use super::{Error, Worker};
use crate::watch::Feed;
use read_rounds::ReadRounds;

/// The state, locked for reading. It cannot be held across an `await`.
pub type StateGuard<'a> = parking_lot::RwLockReadGuard<'a, State>;

/// Reads the state of this member.
pub struct Reads {
    pub(super) identity: Identity,
    pub(super) node: Arc<Node>,
    pub(super) read_rounds: Arc<ReadRounds>,
    pub(super) feed: Arc<Feed>,
}

impl Reads {
    /// Locks this member's applied state for reading. While an expensive entry is being applied, this waits without
    /// blocking the other clients of the thread.
    pub async fn state(&self) -> StateGuard<'_> {
        let lock = &self.node.state;
        if lock.is_readable()
            && let Some(state) = lock.try_read_briefly()
        {
            return state;
        }
        // Boxed, because it would enlarge the future of every call.
        Box::pin(lock.read_for_client()).await
    }

    /// [`Reads::state`] for a thread that serves no clients, and may therefore block.
    pub fn blocking_state(&self) -> StateGuard<'_> {
        self.node.state.read()
    }

    /// A response header for `revision`.
    pub fn header(&self, revision: i64) -> ResponseHeader {
        ResponseHeader {
            cluster_id: self.identity.cluster_id.0,
            member_id: self.identity.member_id.0,
            revision,
            raft_term: self.node.leadership().client_term(),
        }
    }

    /// Waits until this member's state is current, so that the next read of it is linearizable.
    ///
    /// # Errors
    /// [`Error::Timeout`] or [`Error::TimeoutApplied`].
    pub async fn barrier(&self, worker: &Worker) -> Result<(), Error> {
        self.read_rounds.wait_current(&self.node, worker.id).await
    }

    /// Like [`Reads::barrier`], but without a leader it fails with the same error as a write. Use it for the
    /// reads that etcd sends through its log.
    ///
    /// # Errors
    /// Those of [`Reads::barrier`], and [`Error::TimeoutNoLeader`].
    pub async fn log_barrier(&self, worker: &Worker) -> Result<(), Error> {
        match self.barrier(worker).await {
            Err(Error::Timeout) if self.node.leader().is_none() => Err(Error::TimeoutNoLeader),
            result => result,
        }
    }

    /// How long a linearizable read takes now; `None` if it fails or takes longer than `timeout`.
    pub async fn read_latency(&self, timeout: Duration) -> Option<Duration> {
        let begun = clock::now();
        let read = self.read_rounds.wait_current(&self.node, 0);
        tokio::time::timeout(timeout, read).await.ok()?.ok()?;
        Some(clock::now().saturating_duration_since(begun))
    }
}
