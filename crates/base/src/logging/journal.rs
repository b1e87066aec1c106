//! Output to the systemd journal: `--log-outputs=systemd/journal`.

use std::io;
use std::os::unix::net::UnixDatagram;

use tracing::Level;

/// systemd's socket for log messages.
pub(super) const SOCKET: &str = "/run/systemd/journal/socket";

/// A connection to the journal.
#[derive(Debug)]
pub(super) struct Journal(UnixDatagram);

impl Journal {
    /// Connects to the journal. Fails if there is none.
    pub(super) fn connect() -> io::Result<Journal> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(SOCKET)?;
        Ok(Journal(socket))
    }

    /// Sends one line.
    pub(super) fn write_line(&self, level: Level, line: &[u8]) -> io::Result<()> {
        self.0.send(&entry(level, line)).map(drop)
    }
}

/// An entry in the journal's native format. The message can have line feeds, so it is preceded by its length.
fn entry(level: Level, line: &[u8]) -> Vec<u8> {
    let priority = match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        _ => 7,
    };
    let line = line.strip_suffix(b"\n").unwrap_or(line);
    let mut entry =
        format!("PRIORITY={priority}\nSYSLOG_IDENTIFIER=quorate\nMESSAGE\n").into_bytes();
    entry.extend((line.len() as u64).to_le_bytes());
    entry.extend(line);
    entry.push(b'\n');
    entry
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_has_native_format() {
        let entry = entry(Level::WARN, b"a\nb\n");
        let expected = b"PRIORITY=4\nSYSLOG_IDENTIFIER=quorate\nMESSAGE\n\x03\0\0\0\0\0\0\0a\nb\n";
        assert_eq!(entry, expected);
    }
}
