//! The marker of the newest segment. Without it, a log that has lost its newest file would look like a shorter log, and
//! the member would forget its vote and entries that it acknowledged.
//!
//! The marker is an empty file whose name contains the number of the newest segment: `000…7.newest`. The marker exists
//! from format 2 on. For each new segment, the marker is renamed once the segment's own name is durable. That rename is
//! made durable before the segment's first record is written.
//!
//! **Invariant:** the marker never names a segment that does not exist. After a crash it may name the second newest
//! segment. In that case the newest segment has no records.

use std::io;

use super::disk::Disk;
use super::error::WalError;
const SUFFIX: &str = ".newest";

/// The file name that marks segment `sequence` as the newest.
pub(super) fn name(sequence: u64) -> String {
    format!("{sequence:016x}{SUFFIX}")
}

/// The newest segment according to the marker among the file `names`; 0 if there is no marker.
pub(super) fn read(names: &[String]) -> u64 {
    let digits = names.iter().filter_map(|name| name.strip_suffix(SUFFIX));
    digits.filter_map(|digits| u64::from_str_radix(digits, 16).ok()).max().unwrap_or(0)
}

/// Durably marks segment `sequence` as the newest. The segment's own name must be durable already.
pub(super) fn write(disk: &dyn Disk, sequence: u64) -> Result<(), WalError> {
    let name = name(sequence);
    let failed = |error| WalError::io("make", &disk.path(&name), error);
    fail::fail_point!("newest_before_name");
    match disk.rename(&self::name(sequence - 1), &name) {
        // The log has no marker yet.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            drop(disk.create(&name).map_err(failed)?);
        }
        renamed => renamed.map_err(failed)?,
    }
    fail::fail_point!("newest_after_name");
    disk.sync_dir().map_err(failed)?;
    fail::fail_point!("newest_after_flush");
    Ok(())
}
