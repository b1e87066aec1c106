//! Gives the APIs information about the state, other than its keys. These accessors exist because APIs must not lock
//! the state themselves.

use std::sync::Arc;

use super::range::run_blocking;
use super::{Client, Error, Member, Worker};
use crate::limits;
use crate::pb::etcdserverpb::ResponseHeader;
use crate::raft::Store;
use crate::state::{Access, HashJob, HashResult, KeyRange, RequestError};

/// The size of the state.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Size {
    /// Number of live keys.
    pub keys: i64,
    /// Disk space, as in [`StateLock::size_bytes`](crate::raft::StateLock::size_bytes).
    pub disk_bytes: u64,
}

/// The position of a key in a queue of keys, which is ordered by create revision.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QueuePosition {
    /// The key is the first in the queue, as of this revision.
    First(i64),
    /// There are older keys.
    Behind {
        /// The key that was created just before this one.
        key: Vec<u8>,
        /// The revision of the state.
        revision: i64,
    },
    /// The key was deleted.
    Deleted {
        /// The create revision if the key was created again.
        recreated_at: Option<i64>,
    },
}

impl Member {
    /// The current revision on this member.
    pub fn revision(&self) -> i64 {
        self.node.replica().state.revision()
    }

    /// Waits until no expensive entry is being applied, and no entry is waiting for reads to finish. Call this before
    /// any synchronous function that locks the state. Otherwise the worker thread could block, which would stall all
    /// its clients.
    pub async fn wait_apply_idle(&self) {
        let state = &self.node.replica().state;
        if !state.is_readable() {
            // Boxed, because it would enlarge the future of every call.
            Box::pin(state.wait_readable()).await;
        }
    }

    /// [`Member::read_barrier`] for probes, which must respond even while an entry hangs in a read from the disk.
    ///
    /// # Errors
    /// [`Error::Timeout`] or [`Error::TimeoutApplied`].
    pub async fn probe_read(&self, worker: &Worker) -> Result<(), Error> {
        self.read_rounds.wait_current(&self.node, worker.id).await
    }

    /// A response header with the current revision on this member.
    pub fn latest_header(&self) -> ResponseHeader {
        self.header(self.revision())
    }

    /// The size of the state.
    pub fn size(&self) -> Size {
        let state = &self.node.replica().state;
        let keys = state.summarize(|known| known.keys, Store::key_count);
        Size { keys, disk_bytes: state.size_bytes() }
    }

    /// The ids of all leases, ordered by expiry, and the state's revision.
    ///
    /// # Errors
    /// If `client` may not read the keys of all leases.
    pub async fn lease_ids(self: &Arc<Self>, client: &Client) -> Result<(Vec<i64>, i64), Error> {
        let member = Arc::clone(self);
        let caller = client.caller().clone();
        // Use a blocking thread: there may be a million leases.
        run_blocking(move || {
            let (expiries, revision) = {
                let state = member.state();
                state.permits(&caller, Access::AllLeases).map_err(RequestError::from)?;
                (state.lease_expiries(), state.revision())
            };
            Ok::<_, Error>((member.lessor.sort_by_expiry(expiries.into_ids()), revision))
        })
        .await
    }

    /// The etcd version that a downgrade targets, if any. A downgrade keeps the cluster's feature level from rising.
    pub fn downgrade_target(&self) -> Option<String> {
        self.node.replica().state.summarize(
            |known| known.downgrade_target.clone(),
            |state| state.downgrade_target().map(str::to_owned),
        )
    }

    /// The position of `key` in `queue`. The key counts as deleted unless its create revision is still
    /// `create_revision`.
    pub fn queue_position(
        &self,
        queue: KeyRange<'_>,
        key: &[u8],
        create_revision: i64,
    ) -> QueuePosition {
        let state = self.state();
        let created = state.create_revision(key);
        if created != Some(create_revision) {
            return QueuePosition::Deleted { recreated_at: created };
        }
        let revision = state.revision();
        match state.last_created_before(queue, create_revision) {
            Some(before) => QueuePosition::Behind { key: before.key, revision },
            None => QueuePosition::First(revision),
        }
    }

    /// Whether the lease `id` exists in this member's state.
    pub fn has_lease(&self, id: i64) -> bool {
        self.state().lease(id).is_some()
    }

    /// The checksum of the history up to `revision`, where 0 means the current revision. The checksum is the same on
    /// all members.
    ///
    /// # Errors
    /// The same as for reads at that revision.
    pub async fn hash(self: &Arc<Self>, revision: i64) -> Result<HashResult, Error> {
        let member = Arc::clone(self);
        let mut job = HashJob::new(&*member.node.replica().state.read_async().await, revision)?;
        run_blocking(move || {
            loop {
                let backend = Arc::clone(member.state().backend());
                job.read_ahead(&*backend)?;
                let state = member.state();
                if !job.belongs_to(&state) {
                    job = HashJob::new(&state, revision)?;
                }
                if let Some(answer) = job.step(&state, limits::HASH_STEP_RECORDS)? {
                    return Ok::<_, Error>(answer);
                }
            }
        })
        .await
    }
}
