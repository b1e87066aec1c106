//! The flag `--message`, which says why a command changes keys, and the message of an automatic undo.
//!
//! The message travels in [`GlobalFlags`], so that every client that the command creates has it.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use clap::Args;
use quorate_proto::MESSAGE_BYTES_MAX;
use quorate_proto::quorate::operate::ListChangesRequest;

use crate::client::Client;
use crate::client::range::key_range;
use crate::flags::GlobalFlags;

/// The flags of a command that writes keys, and `--message`.
#[derive(Args, Clone, Debug)]
pub(crate) struct WithMessage<A: Args> {
    #[command(flatten)]
    pub(crate) args: A,
    #[command(flatten)]
    pub(crate) message: MessageArgs,
}

/// The flag `--message`.
#[derive(Args, Clone, Debug)]
pub(crate) struct MessageArgs {
    /// Why you make the change, in up to 256 bytes; `history` shows it
    #[arg(long, short = 'm', value_name = "TEXT")]
    message: Option<String>,
}

impl MessageArgs {
    /// The flags for the clients of the command.
    pub(crate) fn added_to(&self, flags: &GlobalFlags) -> GlobalFlags {
        GlobalFlags { message: self.message.clone().unwrap_or_default(), ..flags.clone() }
    }
}

/// The newest revision that has changed a key with some prefix.
pub(crate) struct LastChange {
    pub(crate) revision: i64,
    pub(crate) message: Option<String>,
}

impl LastChange {
    /// Reads the last change below `prefix`. Returns `None` if there is none, or if it cannot be read: etcd has no
    /// history, and a user may be permitted to read reports but not their keys.
    pub(crate) async fn of(client: &Client, prefix: &[u8]) -> Option<LastChange> {
        let (key, range_end) = key_range(&OsString::from_vec(prefix.to_vec()), None, true, false);
        let request = ListChangesRequest { key, range_end, limit: 1, ..Default::default() };
        let page = client.list_changes(&request).await.ok()?;
        let revision = page.changes.first()?.revision;
        Some(LastChange { revision, message: page.message_of(revision).map(str::to_owned) })
    }
}

/// The flags for the automatic undo of `revision`, which was written with `flags`. They have no message unless the
/// cluster is known to store it, because the undo matters more than its reason.
pub(crate) async fn for_undo(client: &Client, flags: &GlobalFlags, revision: i64) -> GlobalFlags {
    let is_stored = client.stores_messages().await.unwrap_or(false);
    let message = if is_stored { undo_message(revision, &flags.message) } else { String::new() };
    GlobalFlags { message, ..flags.clone() }
}

/// Names `revision`, and repeats as much of its `message` as fits.
fn undo_message(revision: i64, message: &str) -> String {
    const CUT: &str = "...";
    let separator = if message.is_empty() { "" } else { ": " };
    let text = format!("Automatic undo of revision {revision}{separator}{message}");
    if text.len() <= MESSAGE_BYTES_MAX {
        return text;
    }
    format!("{}{CUT}", &text[..text.floor_char_boundary(MESSAGE_BYTES_MAX - CUT.len())])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn undo_repeats_as_much_of_the_message_as_fits() {
        assert_eq!(undo_message(7, ""), "Automatic undo of revision 7");
        assert_eq!(undo_message(7, "Use TLS"), "Automatic undo of revision 7: Use TLS");
        let cut = undo_message(7, &"ü".repeat(128));
        assert_eq!(cut, format!("Automatic undo of revision 7: {}...", "ü".repeat(111)));
    }
}
