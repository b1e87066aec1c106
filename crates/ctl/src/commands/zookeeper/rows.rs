//! Output that the subcommands of `zookeeper` share.

use std::io::{IsTerminal, Write};

use crate::error::Error;
use crate::print::aligned;

/// Prints a table on a terminal, and tab-separated values otherwise.
pub(super) fn print_rows(
    columns: &[&str],
    rows: &[Vec<String>],
    left: &[usize],
    out: &mut dyn Write,
) -> Result<(), Error> {
    if std::io::stdout().is_terminal() {
        for line in aligned(columns, rows, left) {
            writeln!(out, "{line}")?;
        }
    } else {
        for row in rows {
            writeln!(out, "{}", row.join("\t"))?;
        }
    }
    Ok(())
}

/// Formats a zxid or a session ID as ZooKeeper does.
pub(super) fn hex(number: i64) -> String {
    format!("{number:#x}")
}
