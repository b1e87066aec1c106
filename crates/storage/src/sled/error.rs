//! Converts errors of sled and the file system to messages for operators.

use std::io;

use crate::StorageError;

/// Converts an error that occurred during `action`. Removes the chain of source locations that sled puts in front of
/// the message, and adds advice if the disk is full.
pub(super) fn storage_error(action: String, error: io::Error) -> StorageError {
    let text = error.to_string();
    let message = match text.rfind(" -> ") {
        Some(at) if text.starts_with("sled:") => &text[at + " -> ".len()..],
        _ => &text,
    };
    let advice = match error.kind() {
        io::ErrorKind::StorageFull => "; free some disk space and start the member again",
        _ => "",
    };
    StorageError::new(action, io::Error::new(error.kind(), format!("{message}{advice}")))
}
