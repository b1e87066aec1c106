//! The limits that a log entry carries, and the memory that is counted against them.
//!
//! Every count is a function of the log. It never depends on caches, compression or the layout of memory, so a member
//! that has restarted or installed a snapshot refuses the same commands as one that has run all along.

pub use quorate_proto::quorate::command::Limits;

use crate::{Api, State, level};

/// The work that an entry may do, in steps of about two nanoseconds.
pub const ENTRY_STEPS: u64 = 1_500_000_000;

impl State {
    /// Sets the limits of the next entry. They take effect from feature level 4 on.
    pub fn set_limits(&mut self, limits: Option<Limits>) {
        self.limits = limits.filter(|_| self.level() >= level::V0_5);
    }

    /// The memory that counts against the share of `api`.
    pub fn memory_bytes(&self, api: Api) -> u64 {
        match api {
            Api::Etcd => 0,
            Api::Redis => self.models.redis.model.memory_bytes(),
            Api::ZooKeeper => 0,
            Api::DynamoDb => 0,
        }
    }
}
