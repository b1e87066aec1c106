//! Counts what the commands of a log entry use, and decides whether more fits.
//!
//! **Invariant:** a small command, such as one for a lock, is never refused for what other commands of its entry have
//! used. An entry has a bounded number of commands, so this exception is bounded, too.

use std::ops::Add;

/// A command is small in each resource of which it needs at most this much.
const SMALL: Cost = Cost { steps: 500_000, scratch_bytes: 12 << 10, disk_bytes: 12 << 10 };

/// An amount of each resource that a log entry uses up.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Cost {
    /// Work, in steps of about two nanoseconds.
    pub steps: u64,
    /// Memory that is needed until the entry is stored.
    pub scratch_bytes: u64,
    /// The size of new records, before compression.
    pub disk_bytes: u64,
}

impl Cost {
    /// Only work.
    pub fn steps(steps: u64) -> Cost {
        Cost { steps, ..Cost::default() }
    }

    /// The cost of copying `bytes` in memory.
    pub fn copy(bytes: u64) -> Cost {
        Cost { steps: bytes / 4, scratch_bytes: bytes, disk_bytes: 0 }
    }

    /// The cost of storing records of `bytes`. Long records are split into chunks, which have keys of their own.
    pub fn records(bytes: u64) -> Cost {
        Cost { disk_bytes: bytes + bytes / 16, ..Cost::copy(2 * bytes) }
    }

    /// An upper bound of the disk space for `commands` of `bytes` in total that store only what they contain. The
    /// member that receives a command has reserved such space.
    pub fn contained_disk_bytes(commands: usize, bytes: usize) -> u64 {
        (512 * commands + 2 * bytes) as u64
    }
}

impl Add for Cost {
    type Output = Cost;

    fn add(self, other: Cost) -> Cost {
        Cost {
            steps: self.steps.saturating_add(other.steps),
            scratch_bytes: self.scratch_bytes.saturating_add(other.scratch_bytes),
            disk_bytes: self.disk_bytes.saturating_add(other.disk_bytes),
        }
    }
}

/// Why a command does not fit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exceeded {
    /// It takes too long.
    Steps,
    /// It needs too much temporary memory.
    Scratch,
    /// Earlier commands have used up the entry. It would fit into another one.
    Entry,
    /// Its records do not fit on the disk.
    Disk,
    /// Its data does not fit into the memory of its API.
    Share,
}

/// How much of the memory reserve a write may use, in quarters. Ordinary data can look like a part of a lock, so the
/// less typical a write is of locks, the earlier it is refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Priority {
    /// Ordinary data.
    Data = 0,
    /// Mostly data, but some locks need it.
    Low = 1,
    /// Common both for data and for locks.
    Medium = 2,
    /// Leases, sessions and their first few keys.
    Lock = 4,
}

/// The memory to which the data of an API may grow.
#[derive(Debug, Clone, Copy)]
pub struct Share {
    /// The limit for ordinary data.
    pub bytes: u64,
    /// By how much locks may exceed it.
    pub reserve_bytes: u64,
}

impl Share {
    /// Whether a write may raise the API's memory to `total_bytes`, of which `alike_bytes` are data of its own kind.
    ///
    /// A share can shrink below what is stored already. So a kind of data that would fit into the reserve by itself is
    /// admitted whatever the total is.
    pub fn admits(self, priority: Priority, total_bytes: u64, alike_bytes: u64) -> bool {
        let reserve_bytes = self.reserve_bytes / 4 * priority as u64;
        total_bytes <= self.bytes.saturating_add(reserve_bytes) || alike_bytes < reserve_bytes
    }
}

/// The account of one log entry. The default has no limits.
#[derive(Debug, Clone, Copy)]
pub struct Meter {
    /// The share of the current command's API.
    pub share: Share,
    /// The encoded size of the current command.
    pub command_bytes: usize,
    limit: Cost,
    disk_reserve_bytes: u64,
    entry: Cost,
    command: Cost,
}

impl Default for Meter {
    fn default() -> Meter {
        Meter::new(Cost { steps: u64::MAX, scratch_bytes: u64::MAX, disk_bytes: u64::MAX }, 0)
    }
}

impl Meter {
    /// An account of `limit`. Tombstones may take `disk_reserve_bytes` more, and small commands half as much.
    pub fn new(limit: Cost, disk_reserve_bytes: u64) -> Meter {
        let share = Share { bytes: u64::MAX, reserve_bytes: 0 };
        Meter {
            share,
            command_bytes: 0,
            limit,
            disk_reserve_bytes,
            entry: Cost::default(),
            command: Cost::default(),
        }
    }

    /// Starts the next command.
    pub fn begin(&mut self, command_bytes: usize, share: Share) {
        (self.command, self.command_bytes, self.share) = (Cost::default(), command_bytes, share);
    }

    /// Checks that the current command may use `cost` in addition to what it has used.
    ///
    /// # Errors
    /// The limit that would be exceeded.
    pub fn check(&self, cost: Cost) -> Result<(), Exceeded> {
        let (command, entry) = (self.command + cost, self.entry + cost);
        let check = |of: fn(Cost) -> u64, exceeded| {
            if of(entry) <= of(self.limit) || of(command) <= of(SMALL) {
                return Ok(());
            }
            Err(if of(command) <= of(self.limit) { Exceeded::Entry } else { exceeded })
        };
        check(|cost| cost.steps, Exceeded::Steps)?;
        check(|cost| cost.scratch_bytes, Exceeded::Scratch)?;
        let excess = entry.disk_bytes.saturating_sub(self.limit.disk_bytes);
        if excess == 0 || cost.disk_bytes == 0 {
            return Ok(());
        }
        let is_contained = command.disk_bytes <= Cost::contained_disk_bytes(1, self.command_bytes);
        let fits_reserve =
            excess <= self.disk_reserve_bytes / 2 || is_contained && self.disk_reserve_bytes > 0;
        if command.disk_bytes <= SMALL.disk_bytes && fits_reserve {
            Ok(())
        } else {
            Err(Exceeded::Disk)
        }
    }

    /// What the entry has used so far.
    pub fn used(&self) -> Cost {
        self.entry
    }

    /// Whether tombstones of `bytes` fit on the disk.
    pub fn admits_tombstones(&self, bytes: u64) -> bool {
        let bytes_max = self.limit.disk_bytes.saturating_add(self.disk_reserve_bytes);
        bytes <= bytes_max.saturating_sub(self.entry.disk_bytes)
    }

    /// Counts `cost`, whether it fits or not.
    pub fn record(&mut self, cost: Cost) {
        (self.command, self.entry) = (self.command + cost, self.entry + cost);
    }

    /// Counts `cost` if it fits.
    ///
    /// # Errors
    /// The limit that would be exceeded.
    pub fn charge(&mut self, cost: Cost) -> Result<(), Exceeded> {
        self.check(cost).map(|()| self.record(cost))
    }
}
