//! The Redis server that keys are copied to. Commands are sent in batches of a limited size.

use std::collections::BTreeMap;

use super::resp::{Command, Connection, Reply, command};
use crate::error::Error;

/// A batch is sent once it exceeds this size.
pub(super) const BYTES_MAX: usize = 8 * 1024 * 1024;

/// Maximum number of words in a command. A command is split if it has more words, or is larger than [`BYTES_MAX`].
pub(super) const WORDS_MAX: usize = 2000;

/// A connection with the commands that have not been sent yet.
pub(super) struct Target {
    pub(super) connection: Connection,
    commands: Vec<Command>,
    bytes: usize,
    /// The key of each command.
    keys: Vec<Vec<u8>>,
    /// The keys for which a command failed, each with its first error.
    failed: BTreeMap<Vec<u8>, String>,
}

impl Target {
    pub(super) fn new(connection: Connection) -> Target {
        Target {
            connection,
            commands: Vec::new(),
            bytes: 0,
            keys: Vec::new(),
            failed: BTreeMap::new(),
        }
    }

    /// Adds a command that writes `key`.
    pub(super) async fn write(&mut self, key: &[u8], command: Command) -> Result<(), Error> {
        self.bytes += command.iter().map(|word| size_of_val(word) + word.len()).sum::<usize>();
        self.commands.push(command);
        self.keys.push(key.to_vec());
        if self.bytes > BYTES_MAX { self.flush().await } else { Ok(()) }
    }

    /// Sends all commands.
    async fn flush(&mut self) -> Result<(), Error> {
        self.bytes = 0;
        let commands = std::mem::take(&mut self.commands);
        let replies = self.connection.pipeline(&commands).await?;
        for (key, reply) in std::mem::take(&mut self.keys).into_iter().zip(replies) {
            if let Reply::Error(reason) = reply {
                self.failed.entry(key).or_insert(reason);
            }
        }
        Ok(())
    }

    /// Sends all commands, and returns the keys that could not be written since the last call, with the reasons.
    pub(super) async fn finish(&mut self) -> Result<BTreeMap<Vec<u8>, String>, Error> {
        self.flush().await?;
        Ok(std::mem::take(&mut self.failed))
    }
}

/// Builds the commands that add `elements` to a key, using as few commands as the size limits allow. The elements come
/// in groups of `group`, such as a field and its value, and a group is never split between commands.
pub(super) fn adding(start: &[&[u8]], elements: &[Vec<u8>], group: usize) -> Vec<Command> {
    let mut commands = Vec::new();
    let mut next = command(start);
    let mut bytes = 0;
    for elements in elements.chunks_exact(group) {
        let size: usize = elements.iter().map(Vec::len).sum();
        if next.len() > start.len() && (next.len() + group > WORDS_MAX || bytes + size > BYTES_MAX)
        {
            commands.push(std::mem::replace(&mut next, command(start)));
            bytes = 0;
        }
        next.extend_from_slice(elements);
        bytes += size;
    }
    if next.len() > start.len() {
        commands.push(next);
    }
    commands
}
