//! Keeps the text of users and members from controlling the terminal. All of standard error passes through the macros of
//! this file, and standard output passes through [`Escaping`] if it is a terminal.

use std::io::{self, Write};

use super::paint::harmless;

/// Shadows the standard macro in this crate, and escapes control characters other than line ends and tabs.
macro_rules! eprint {
    ($($argument:tt)+) => {
        std::eprint!("{}", $crate::terminal::paint::harmless(format!($($argument)+).as_bytes()))
    };
}

/// Shadows the standard macro in the same way.
macro_rules! eprintln {
    () => {
        std::eprintln!()
    };
    ($($argument:tt)+) => {
        std::eprintln!("{}", $crate::terminal::paint::harmless(format!($($argument)+).as_bytes()))
    };
}

/// A writer that passes its bytes through [`harmless`]. It must be flushed at the end.
pub(crate) struct Escaping<W> {
    out: W,
    /// The unfinished line. A character or a line end may be split between two writes.
    pending: Vec<u8>,
}

impl<W: Write> Escaping<W> {
    /// Writes to `out`.
    pub(crate) fn new(out: W) -> Escaping<W> {
        Escaping { out, pending: Vec::new() }
    }

    fn write_pending(&mut self) -> io::Result<()> {
        self.out.write_all(harmless(&std::mem::take(&mut self.pending)).as_bytes())
    }
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let line = bytes.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        self.pending.extend_from_slice(line);
        if line.ends_with(b"\n") {
            self.write_pending()?;
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.write_pending()?;
        self.out.flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn result_does_not_depend_on_the_size_of_the_writes() {
        let text = "é\r\n\x1b[2J\n\u{9b}\tend";
        for size in 1..=text.len() {
            let mut writer = Escaping::new(Vec::new());
            text.as_bytes().chunks(size).for_each(|chunk| writer.write_all(chunk).unwrap());
            writer.flush().unwrap();
            assert_eq!(writer.out, "é\r\n\\x1b[2J\n\\u009b\tend".as_bytes());
        }
    }
}
