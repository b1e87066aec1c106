//! The limits that a log entry carries, and the memory that is counted against them.
//!
//! Every count is a function of the log. It never depends on caches, compression or the layout of memory, so a member
//! that has restarted or installed a snapshot refuses the same commands as one that has run all along.
//!
//! etcd's history may take what etcd's data leaves of their share, and at least one headroom (see `shares`). New keys
//! of locks may exceed that by two headrooms. Their updates, and small keys of other leases, may exceed it by at most
//! one.
//!
//! In the history, an update counts as 48 bytes, or as 96 if its pair exceeds 512 bytes. A deleted key counts as its
//! length plus 112 bytes, or as 96 once it is created again. A message counts as its length plus 96 bytes.

pub use quorate_proto::quorate::command::Limits;

use std::time::Duration;

use prost::Message as _;
use quorate_data_model::{Cost, Exceeded, Meter, Priority, Share};
use quorate_proto::quorate::command::Command;

use crate::{Api, State};

/// The work that takes about `time`, as a value of [`Limits::steps`].
pub fn steps_in(time: Duration) -> u64 {
    time.as_nanos() as u64 / 2
}

pub(crate) fn share_bytes(limits: &Limits, api: Api) -> u64 {
    match api {
        Api::Etcd => limits.etcd_bytes,
        Api::Redis => limits.redis_bytes,
        Api::ZooKeeper => limits.zookeeper_bytes,
        Api::DynamoDb => limits.dynamodb_bytes,
    }
}

impl State {
    /// Starts to count against `limits`.
    pub(crate) fn reset_meter(&mut self, limits: Option<Limits>) {
        self.limits =
            limits.map(|limits| Limits { scratch_bytes: self.scratch_bytes(&limits), ..limits });
        self.meter = self.limits.map_or_else(Meter::default, |limits| {
            let Limits { steps, scratch_bytes, disk_bytes, disk_reserve_bytes, .. } = limits;
            let steps = steps.saturating_add(self.free_scan_steps());
            Meter::new(Cost { steps, scratch_bytes, disk_bytes }, disk_reserve_bytes)
        });
    }

    /// The scratch memory that `limits` allow now. The other half of the free memory is for the growth of the data.
    pub fn scratch_bytes(&self, limits: &Limits) -> u64 {
        (limits.memory_bytes.saturating_sub(self.data_bytes()) / 2).max(limits.scratch_bytes)
    }

    /// Starts to count for `command`.
    pub(crate) fn begin_metering(&mut self, command: &Command) {
        let Some(limits) = &self.limits else { return };
        let bytes = share_bytes(limits, Api::of(command));
        self.meter
            .begin(command.encoded_len(), Share { bytes, reserve_bytes: limits.reserve_bytes });
    }

    /// Checks that leases and their keys may grow by `bytes`, or any of etcd's data if `priority` is the lowest.
    pub(crate) fn check_share(&self, priority: Priority, bytes: u64) -> Result<(), Exceeded> {
        let leased_bytes = self.leases.memory_bytes() + self.index.usage().leased_memory_bytes;
        self.check_share_of(priority, bytes, leased_bytes)
    }

    /// Checks that a kind of etcd's data, which takes `alike_bytes`, may grow by `bytes`.
    pub(crate) fn check_share_of(
        &self,
        priority: Priority,
        bytes: u64,
        alike_bytes: u64,
    ) -> Result<(), Exceeded> {
        let total_bytes = self.memory_bytes(Api::Etcd) + bytes;
        let fits =
            bytes == 0 || self.meter.share.admits(priority, total_bytes, alike_bytes + bytes);
        if fits { Ok(()) } else { Err(Exceeded::Share) }
    }

    /// The memory of etcd's earlier versions and deleted keys, of messages, and of the locations of long values. It
    /// depends on this member's progress in compacting, so no result may depend on it.
    pub fn history_memory_bytes(&self) -> u64 {
        self.index.usage().history_bytes + self.stamps.messages.memory_bytes()
    }

    /// The part of [`State::history_memory_bytes`] that has a share: the history above the compact revision.
    pub fn uncompacted_bytes(&self) -> u64 {
        self.index.usage().uncompacted.bytes()
    }

    /// About the uncompressed size of etcd's earlier versions and deleted keys in the storage. Like
    /// [`State::history_memory_bytes`], it depends on this member's progress in compacting.
    pub fn history_stored_bytes(&self) -> u64 {
        let pair_bytes = self.index.pair_bytes.saturating_sub(self.index.usage().pair_bytes);
        // A record's key and stamp take about as much as its place in the index.
        pair_bytes + self.history_memory_bytes().min(pair_bytes)
    }

    /// The revision at which to compact the older half of etcd's history; `None` if nothing would be removed.
    pub fn middle_of_history(&self) -> Option<i64> {
        self.index.usage().uncompacted.middle()
    }

    /// The share of etcd's history within `limits`, if it has one. It is what etcd's data leaves, but never so little
    /// that keys which fill their own share cannot be updated.
    pub fn history_share_bytes(&self, limits: &Limits) -> Option<u64> {
        if limits.etcd_with_history_bytes == 0 {
            return None;
        }
        let left = limits.etcd_with_history_bytes.saturating_sub(self.memory_bytes(Api::Etcd));
        Some(left.max(limits.reserve_bytes.saturating_mul(2)))
    }

    /// Whether the history has room for a write of `priority`.
    pub(crate) fn history_admits(&self, priority: Priority) -> bool {
        let Some(limits) = &self.limits else { return true };
        // Releasing a lock does not return its part of this reserve, so it is four times as large as that for data.
        let reserve_bytes = limits.reserve_bytes.saturating_mul(priority as u64);
        self.history_share_bytes(limits)
            .is_none_or(|share| self.uncompacted_bytes() < share.saturating_add(reserve_bytes))
    }

    /// Whether the history has room for the message of `command`, if it has one. Deletions and locks are admitted
    /// beyond the share, but their messages are not.
    pub(crate) fn admits_message(&self, command: &Command) -> bool {
        self.message_of(command).is_empty() || self.history_admits(Priority::Data)
    }

    /// The size of the tombstones that the end of all leases would write. The member has to keep disk space for them.
    pub fn leased_tombstone_bytes(&self) -> u64 {
        self.index.usage().leased_tombstone_bytes
    }

    /// The memory that counts against the share of `api`.
    pub fn memory_bytes(&self, api: Api) -> u64 {
        match api {
            Api::Etcd => {
                self.index.usage().memory_bytes
                    + self.leases.memory_bytes()
                    + self.requests.memory_bytes()
                    + self.auth.memory_bytes
            }
            Api::Redis => self.models.redis.model.memory_bytes(),
            Api::ZooKeeper => self.zookeeper().memory_bytes(),
            Api::DynamoDb => self.dynamodb().memory() as u64,
        }
    }
}

#[cfg(test)]
mod tests;
