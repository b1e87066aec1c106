//! [`DiskSpace`]: the room that is left for the log and for the state.

use quorate_space::{DiskAccount, DiskReservation, SMALL_COMMAND_BYTES};

use crate::log::LogStore;

/// The disk space of this member.
pub struct DiskSpace {
    /// The free and the reserved space of each volume.
    pub account: DiskAccount,
    pub(super) log: LogStore,
}

impl DiskSpace {
    /// True while there is no disk space for another log segment, or little space is left for the state.
    pub fn is_low(&self) -> bool {
        self.log.space_low() || self.account.is_low()
    }

    /// Reserves the disk space for a command that stores at most `bytes`: for its copy in the log, and for the data in
    /// the storage. `None` if the command has to be refused. Makes no system call.
    ///
    /// The reservation must be held until the command is applied. From then on, the storage accounts for the command's
    /// data.
    pub fn reserve(&self, bytes: u64) -> Option<DiskReservation> {
        self.log.accepts(bytes <= SMALL_COMMAND_BYTES).then(|| self.account.reserve(bytes))?
    }

    /// The maximum number of bytes that further commands can store without using the disk reserve. Makes no system
    /// call.
    pub fn room_bytes(&self) -> u64 {
        self.account.room_bytes()
    }

    /// The free space on the disk of the log. Makes no system call.
    pub(crate) fn log_room_bytes(&self) -> u64 {
        self.account.log.available_bytes()
    }

    /// Whether the storage is waiting for disk space. Once the storage's backlog is full, applying entries pauses too.
    pub fn is_storage_paused(&self) -> bool {
        self.account.state.is_paused()
    }
}
