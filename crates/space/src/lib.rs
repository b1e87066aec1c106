//! Accounts for a member's disk space, which is shared by commands, the log, the storage and incoming snapshots.
//!
//! The space of a command is accounted for from its admission until it is on disk. At first, a [`DiskReservation`]
//! holds the space. Once the command is applied, the storage holds the space as a *promise* (space for data that is
//! still in memory). The flush that writes the data then holds it as a *claim* (space set aside for one writer).
//!
//! The last free bytes of a [`Volume`] are its *reserve*. The more urgent a write is, the more of the reserve it may
//! use:
//!
//! | write | must leave free | if it does not fit |
//! |---|---|---|
//! | spare files of the log, snapshots | the reserve | it is given up |
//! | a command that adds data | 3/4 of the reserve; admitted only while the whole reserve is free | it is refused |
//! | a small command, such as for a lock | 5/8 | it is refused |
//! | the tombstones of a deletion | 1/4 | it is refused |
//! | the storage: flushes, and merges that return space | 1/8 | a flush waits, a merge is postponed |
//! | the log | 1/64 | it waits |
//!
//! A compaction can therefore always be logged and stored. The end of a lease cannot be refused, so the reserve grows
//! by the tombstones of all keys with a lease.
//!
//! A reservation covers only what a command contains. What it really stores is limited by its entry's [`EntryRoom`].
//! That room is a third of the space above the reserve. It is at most half as much while other entries are in flight,
//! or for a command that is usually cheap.
//!
//! The reserve is 16 MiB, plus 1/64 of the state or, if that is more, the space to rewrite one value file (at most
//! 128 MiB). Each key with a lease adds 1.5 times its length, and 96 bytes.
//!
//! **Invariant:** every write checks for free space first. A write that fails despite the check is never retried.

mod file_system;
mod volume;

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;

pub use volume::{Claim, Pause, Promise, Volume, Writer};

/// A command that stores at most this many bytes counts as small. When space runs low, larger commands are refused
/// first, and small commands only later. This way, a client that fills the disk with data does not keep other clients
/// from taking locks.
pub const SMALL_COMMAND_BYTES: u64 = 4096;

/// The maximum overhead that the log and the storage each add to a command: headers, keys and positions.
const COMMAND_OVERHEAD_BYTES: u64 = 128;

/// The disk space that the storage needs for `bytes` of key-value pairs. It is more than `bytes`, because the storage
/// rounds up the size of each leaf, by at most 50%.
pub fn stored_bytes(bytes: u64) -> u64 {
    bytes.saturating_add(bytes / 2)
}

/// Whether `error` reports a full disk or an exhausted quota.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// The disk space of a member. Clones share it.
#[derive(Debug, Clone)]
pub struct DiskAccount {
    /// The file system of the state.
    pub state: Arc<Volume>,
    /// The file system of the log. It is usually the same as the file system of the state.
    pub log: Arc<Volume>,
}

/// The disk space that is reserved for a command. The reservation must be held until the command is applied.
#[derive(Debug)]
#[must_use = "dropping it returns the space"]
pub struct DiskReservation {
    _state: Promise,
    _log: Option<Promise>,
}

/// The size of the records that one log entry may add.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EntryRoom {
    /// For any command.
    pub bytes: u64,
    /// In addition, for tombstones and small commands.
    pub reserve_bytes: u64,
}

impl DiskAccount {
    /// The account of a member with these directories, which must exist.
    pub fn open(state_dir: &Path, log_dir: &Path) -> io::Result<DiskAccount> {
        let state = Volume::open(state_dir)?;
        if fs::metadata(state_dir)?.dev() == fs::metadata(log_dir)?.dev() {
            return Ok(DiskAccount::on(state));
        }
        Ok(DiskAccount { state, log: Volume::open(log_dir)? })
    }

    /// The account of a member whose state and log are both on `volume`.
    pub fn on(volume: Arc<Volume>) -> DiskAccount {
        DiskAccount { state: Arc::clone(&volume), log: volume }
    }

    /// Reserves space in the log and in the storage for a command that stores at most `bytes`. Returns `None` if the
    /// command has to be refused. Makes no system call.
    pub fn reserve(&self, bytes: u64) -> Option<DiskReservation> {
        let is_small = bytes <= SMALL_COMMAND_BYTES;
        let logged = bytes.saturating_add(COMMAND_OVERHEAD_BYTES);
        let stored = stored_bytes(logged);
        if self.is_shared() {
            let both = self.state.admit(stored.saturating_add(logged), is_small)?;
            return Some(DiskReservation { _state: both, _log: None });
        }
        let state = self.state.admit(stored, is_small)?;
        Some(DiskReservation { _state: state, _log: Some(self.log.admit(logged, is_small)?) })
    }

    /// How many bytes of key-value pairs fit on the disk without using the reserve. Applies the inverse of
    /// [`stored_bytes`] to the available space. Makes no system call.
    pub fn room_bytes(&self) -> u64 {
        self.state.available_bytes().saturating_sub(self.state.reserve_bytes()) / 3 * 2
    }

    /// Like [`DiskAccount::room_bytes`], but with the part of the reserve that deletions may use.
    pub fn usable_bytes(&self) -> u64 {
        let floor = self.state.reserve_bytes() - self.state.deletion_bytes();
        self.state.available_bytes().saturating_sub(floor) / 3 * 2
    }

    /// Gives an entry its part of the members' [`usable_bytes`](DiskAccount::usable_bytes). `entries_ahead` are not
    /// applied yet, and `reserved_bytes` were reserved when the entry's commands were admitted.
    ///
    /// No space is given out twice. One half is for the first entry in flight and the only one that `is_expensive`. The
    /// n-th entry had at least n - 1 ahead of it, so the parts of up to 80 others, 1/10 + 1/20 + ..., fit into the
    /// rest.
    pub fn entry_room(
        &self,
        usable_bytes: u64,
        entries_ahead: u64,
        is_expensive: bool,
        reserved_bytes: u64,
    ) -> EntryRoom {
        let reserve_bytes = self.state.deletion_bytes() / 3 * 2;
        let parts = (10 * entries_ahead).max(2);
        let data_parts = match (entries_ahead, is_expensive) {
            (0, false) | (1.., true) => 4,
            _ => parts,
        };
        let admits_commands = usable_bytes >= reserve_bytes / 2;
        EntryRoom {
            bytes: usable_bytes.saturating_sub(reserve_bytes) / data_parts
                + if admits_commands { reserved_bytes } else { 0 },
            reserve_bytes: usable_bytes.min(reserve_bytes) / parts,
        }
    }

    /// Whether any volume has started to use its reserve, in which case commands are refused. Makes no system call.
    pub fn is_low(&self) -> bool {
        self.state.is_low() || self.log.is_low()
    }

    /// Measures the free space, which other programs can change at any time.
    pub fn measure(&self) {
        self.state.measure();
        if !self.is_shared() {
            self.log.measure();
        }
    }

    fn is_shared(&self) -> bool {
        Arc::ptr_eq(&self.state, &self.log)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

    use super::*;

    const MIB: u64 = 1 << 20;

    fn volume(free_mib: u64) -> (Arc<Volume>, Arc<AtomicU64>) {
        let free = Arc::new(AtomicU64::new(free_mib * MIB));
        let measured = Arc::clone(&free);
        (Volume::new(16 * MIB, move || Ok(measured.load(Relaxed))), free)
    }

    /// Regression: admission checked only that the reserve was free, and ignored the size of the command. So one large
    /// write filled the disks of all members.
    #[test]
    fn commands_are_admitted_by_their_size_together() {
        let account = DiskAccount::on(volume(41).0);
        assert!(account.reserve(60 * MIB).is_none());
        assert!(account.reserve(u64::MAX).is_none());
        let first = account.reserve(8 * MIB).unwrap();
        assert!(account.reserve(8 * MIB).is_none());
        assert!(!account.is_low() && !account.state.take_refusal());
        drop(first);
        assert!(account.reserve(8 * MIB).is_some());
    }

    #[test]
    fn expensive_entry_gets_room_behind_other_entries() {
        let account = DiskAccount::on(volume(1000).0);
        let usable = account.usable_bytes();
        for expensive in [0, 1, 50] {
            let room = |ahead| account.entry_room(usable, ahead, ahead == expensive, 0).bytes;
            assert!(room(expensive) > usable / 5);
            assert!((0..80).map(room).sum::<u64>() <= usable);
        }
    }

    #[test]
    fn small_commands_are_refused_last() {
        let (volume, free) = volume(15);
        let account = DiskAccount::on(volume);
        assert!(account.is_low() && account.reserve(SMALL_COMMAND_BYTES + 1).is_none());
        assert!(account.state.take_refusal() && !account.state.take_refusal());
        assert!(account.reserve(SMALL_COMMAND_BYTES).is_some());
        free.store(9 * MIB, Relaxed);
        account.measure();
        assert!(account.reserve(0).is_none());
    }

    #[test]
    fn each_disk_needs_room() {
        for (state_mib, log_mib, fits) in [(50, 40, true), (40, 40, false), (50, 30, false)] {
            let account = DiskAccount { state: volume(state_mib).0, log: volume(log_mib).0 };
            assert_eq!(account.reserve(20 * MIB).is_some(), fits, "{state_mib} {log_mib}");
            assert_eq!(account.state.available_bytes(), state_mib * MIB);
        }
    }

    #[test]
    fn writers_ignore_promises_but_not_each_other() {
        let (volume, _) = volume(20);
        let _promise = volume.promise(100 * MIB);
        assert!(!volume.claim(Writer::Optional).try_resize(1));
        let mut flush = volume.claim(Writer::Storage);
        assert!(!flush.try_resize(19 * MIB) && flush.try_resize(18 * MIB));
        let mut log = volume.claim(Writer::Log);
        assert!(!log.try_resize(2 * MIB) && log.try_resize(MIB));
    }

    #[test]
    fn written_bytes_are_measured_before_their_claim_ends() {
        let (volume, free) = volume(100);
        let mut claim = volume.claim(Writer::Optional);
        assert!(claim.try_resize(30 * MIB));
        free.store(70 * MIB, Relaxed);
        drop(claim);
        assert_eq!(volume.available_bytes(), 70 * MIB);
    }

    #[test]
    fn optional_writes_yield_to_a_paused_storage() {
        let (volume, _) = volume(100);
        let pause = volume.pause(200 * MIB);
        assert!(volume.is_low() && !volume.claim(Writer::Optional).try_resize(1));
        drop(pause);
        assert!(!volume.is_low() && volume.claim(Writer::Optional).try_resize(1));
    }
}
