//! Converts errors of sled and the file system to messages for operators, and retries failed reads.

use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::time::Duration;
use std::{io, thread};

use crate::StorageError;

/// The pauses before a failed read is repeated.
const READ_PAUSES: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(50)];

/// Fills `buffer` from `offset`. Retries after an error of the operating system, so that a transient error is not
/// mistaken for damage.
pub(super) fn read_with_retries(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    for pause in READ_PAUSES {
        match file.read_exact_at(buffer, offset) {
            Err(error) if error.raw_os_error().is_some() => thread::sleep(pause),
            result => return result,
        }
    }
    file.read_exact_at(buffer, offset)
}

/// Converts an error that occurred during `action`. Removes the chain of source locations that sled puts in front of
/// the message, and adds advice if the disk is full.
pub(super) fn storage_error(action: String, error: io::Error) -> StorageError {
    let text = error.to_string();
    let message = match text.rfind(" -> ") {
        Some(at) if text.starts_with("sled:") => &text[at + " -> ".len()..],
        _ => &text,
    };
    let advice = match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "; free some disk space and start the member again"
        }
        _ => "",
    };
    StorageError::new(action, io::Error::new(error.kind(), format!("{message}{advice}")))
}
