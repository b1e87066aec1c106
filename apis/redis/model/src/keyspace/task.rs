//! The limits of a log entry, and what its tasks have used of them. The `limits` module explains how they are enforced.

use super::footprint::Footprint;
use crate::meter::Reading;
use crate::reply::Error;

/// The nanoseconds of a step in [`KeyspaceLimits::steps`].
const LIMIT_STEP_NANOS: u64 = 2;
/// The metered nanoseconds that count as one step of a script; see `steps`.
pub(super) const SCRIPT_STEP_NANOS: u64 = 6;

/// The most that acquiring a lock, or loading its script, adds.
pub(super) const LOCK_BYTES_MAX: i64 = 8 * 1024;
/// A key that lives longer than this is probably not a lock.
const LOCK_TTL_MS_MAX: u64 = 15 * 60 * 1000;

/// What the commands of a log entry, or a batch of reads, may use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct KeyspaceLimits {
    /// The work, in steps of about two nanoseconds.
    pub steps: u64,
    /// The memory that they allocate, including new data.
    pub scratch_bytes: u64,
    /// The size of their records.
    pub disk_bytes: u64,
    /// The total to which the memory of the keys may grow.
    pub share_bytes: u64,
    /// By how much locks may exceed the share.
    pub reserve_bytes: u64,
}

impl KeyspaceLimits {
    /// The work in steps of a script.
    pub(super) fn script_steps(self) -> u64 {
        self.metered().nanos / SCRIPT_STEP_NANOS
    }

    /// The limits that the meter enforces.
    pub(crate) fn metered(self) -> Reading {
        Reading { nanos: self.steps.saturating_mul(LIMIT_STEP_NANOS), bytes: self.scratch_bytes }
    }
}

/// A limit that was exceeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exceeded {
    Steps,
    Scratch,
    Disk,
    Share,
}

impl Exceeded {
    /// The part of `limit` that `used` exceeds.
    pub(crate) fn of(used: Reading, limit: Reading) -> Option<Exceeded> {
        if used.bytes > limit.bytes {
            return Some(Exceeded::Scratch);
        }
        (used.nanos > limit.nanos).then_some(Exceeded::Steps)
    }

    /// The error for a task, which is a "command", a "script" or a "transaction".
    pub(crate) fn error(self, task: &str) -> Error {
        let cause = match self {
            Exceeded::Share => return Error::OUT_OF_MEMORY,
            Exceeded::Steps => format!("ERR the {task} takes too many steps"),
            Exceeded::Scratch => format!("OOM the {task} needs too much memory"),
            Exceeded::Disk if task == "script" => {
                "OOM the members have no room on their disks for what the script stores".to_owned()
            }
            Exceeded::Disk => "OOM the disk of the cluster is full; delete something".to_owned(),
        };
        Error::from(if task == "script" { cause + ", and its changes were undone" } else { cause })
    }
}

/// The bytes that a log entry has used. Undoing a change restores them.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Usage {
    /// The memory that it has allocated, minus the memory that it has freed.
    pub(super) memory: i64,
    /// The size of the records that it will write.
    pub(super) records: i64,
}

impl Usage {
    /// Counts a change of a key.
    pub(super) fn change(&mut self, before: Footprint, after: Footprint) {
        self.memory += after.memory as i64 - before.memory as i64;
        self.records += after.unsaved as i64 - before.unsaved as i64;
    }

    /// Counts memory that is not freed before the entry ends.
    pub(crate) fn keep(&mut self, bytes: usize) {
        self.memory += bytes as i64;
    }

    pub(super) fn scratch_since(self, before: Usage) -> u64 {
        let bytes = self.memory - before.memory + self.records - before.records;
        bytes.max(0).cast_unsigned()
    }
}

/// The running task.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Task {
    /// The limits of the entry.
    pub(super) limits: KeyspaceLimits,
    /// What earlier tasks have left of them.
    pub(super) steps_max: u64,
    pub(super) scratch_bytes_max: u64,
    pub(super) disk_bytes_max: u64,
    pub(super) is_late: bool,
    /// The counters when the task began.
    pub(super) usage: Usage,
    pub(super) steps: Steps,
    pub(super) memory: u64,
    pub(super) first_slot: u64,
    /// The memory of the running script.
    pub(super) lua_bytes: u64,
    /// While a script runs a command: the steps that the script has left.
    pub(super) script_steps_left: Option<u64>,
    pub(super) purpose: Purpose,
    pub(super) exceeded: Option<Exceeded>,
}

/// What a task has done, as far as that tells a lock from other writes.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Purpose {
    /// Whether it has run a command that Redis refuses when its memory is full.
    pub(super) stores: bool,
    /// Whether it has read a key, or written one under a condition.
    pub(crate) tests: bool,
    /// The longest time to live that it has set; 0 for none.
    pub(super) ttl_ms: u64,
    pub(crate) loads_script: bool,
}

impl Purpose {
    /// The quarters of the reserve that a task may fill if it adds `growth` bytes. Only locks get the last one.
    pub(super) fn reserve_quarters(self, growth: i64) -> u64 {
        let is_small = growth <= LOCK_BYTES_MAX;
        match self.ttl_ms {
            1..=LOCK_TTL_MS_MAX if is_small && self.stores && self.tests => 4,
            _ if is_small && self.loads_script => 3,
            1.. if is_small && self.stores && self.tests => 2,
            // EXPIRE and XREADGROUP add a little, but are needed to get rid of data.
            _ if !self.stores => 2,
            _ => u64::from(is_small && self.tests),
        }
    }
}

/// The steps that a log entry or a transaction has used.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Steps {
    /// For executing scripts.
    pub(super) scripts: u64,
    /// For other commands, and for preparing scripts.
    pub(super) commands: u64,
    /// The part of both that late tasks have used; see `limits`.
    pub(super) late: u64,
}
