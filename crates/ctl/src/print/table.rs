//! `-w table`: borders, centred headings, right-aligned cells.

use std::io::{self, IsTerminal};

use super::output::Output;
use super::rows::{hash_row, health_row, member_row, status_row};

const MEMBER_COLUMNS: [&str; 6] =
    ["ID", "STATUS", "NAME", "PEER ADDRS", "CLIENT ADDRS", "IS LEARNER"];
const HEALTH_COLUMNS: [&str; 4] = ["ENDPOINT", "HEALTH", "TOOK", "ERROR"];
const HASH_COLUMNS: [&str; 3] = ["ENDPOINT", "HASH", "HASH REVISION"];
const STATUS_COLUMNS: [&str; 16] = [
    "ENDPOINT",
    "ID",
    "VERSION",
    "STORAGE VERSION",
    "DB SIZE",
    "IN USE",
    "PERCENTAGE NOT IN USE",
    "QUOTA",
    "IS LEADER",
    "IS LEARNER",
    "RAFT TERM",
    "RAFT INDEX",
    "RAFT APPLIED INDEX",
    "ERRORS",
    "DOWNGRADE TARGET VERSION",
    "DOWNGRADE ENABLED",
];

/// Formats a table; `None` if the output has no columns.
pub(super) fn render(output: &Output<'_>) -> Option<String> {
    match output {
        Output::MemberList(response) => {
            Some(table(&MEMBER_COLUMNS, response.members.iter().map(member_row).collect()))
        }
        Output::EndpointStatus(list) => {
            let (mut columns, mut rows): (_, Vec<Vec<String>>) =
                (STATUS_COLUMNS.to_vec(), list.iter().map(status_row).collect());
            // Drop empty columns only on a terminal, so that scripts get the same columns as from etcdctl.
            if io::stdout().is_terminal() {
                drop_empty(&mut columns, &mut rows);
            }
            Some(table(&columns, rows))
        }
        Output::EndpointHealth(list) => {
            Some(table(&HEALTH_COLUMNS, list.iter().map(health_row).collect()))
        }
        Output::EndpointHashKv(list) => {
            Some(table(&HASH_COLUMNS, list.iter().map(hash_row).collect()))
        }
        Output::Get(_)
        | Output::Put(_)
        | Output::Delete(_)
        | Output::Txn(_)
        | Output::Watch(_)
        | Output::LeaseGrant(_)
        | Output::LeaseRevoke(..)
        | Output::LeaseKeepAlive(_)
        | Output::LeaseTimeToLive(..)
        | Output::Leases(_)
        | Output::MoveLeader { .. }
        | Output::MemberChange(_)
        | Output::Downgrade(..)
        | Output::Auth(_)
        | Output::Alarm(_) => None,
    }
}

/// Formats rows as lines of aligned columns, with the headings in the first line. The columns listed in `left` are
/// left-aligned, and all others are right-aligned.
pub(crate) fn aligned(columns: &[&str], rows: &[Vec<String>], left: &[usize]) -> Vec<String> {
    let width = |column: usize| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        // `format!` panics at a greater width.
        cells.fold(columns[column].len(), usize::max).min(u16::MAX.into())
    };
    let widths: Vec<usize> = (0..columns.len()).map(width).collect();
    let line = |cells: &[String]| {
        let cells = cells.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
            if left.contains(&column) {
                format!("{cell:<width$}")
            } else {
                format!("{cell:>width$}")
            }
        });
        cells.collect::<Vec<_>>().join("  ").trim_end().to_owned()
    };
    let headings: Vec<String> = columns.iter().map(|&name| name.to_owned()).collect();
    std::iter::once(&headings).chain(rows).map(|row| line(row)).collect()
}

/// Removes columns that are empty in every row, because the full table barely fits on a terminal.
fn drop_empty(columns: &mut Vec<&str>, rows: &mut [Vec<String>]) {
    for column in (0..columns.len()).rev() {
        if rows.iter().all(|row| row[column].is_empty()) {
            columns.remove(column);
            rows.iter_mut().for_each(|row| drop(row.remove(column)));
        }
    }
}

/// Formats a table with `columns`.
pub(crate) fn table(columns: &[&str], rows: Vec<Vec<String>>) -> String {
    let widths: Vec<usize> = (0..columns.len())
        .map(|column| {
            let cells = rows.iter().map(|row| row[column].trim().chars().count());
            cells.fold(columns[column].len(), usize::max)
        })
        .collect();
    let border = |left: &str, middle: &str, right: &str| {
        let lines: Vec<String> = widths.iter().map(|width| "─".repeat(width + 2)).collect();
        format!("{left}{}{right}\n", lines.join(middle))
    };
    let line = |cells: Vec<String>| format!("│ {} │\n", cells.join(" │ "));
    let headings = columns.iter().zip(&widths).map(|(name, width)| format!("{name:^width$}"));

    let mut text = border("┌", "┬", "┐") + &line(headings.collect());
    if !rows.is_empty() {
        text += &border("├", "┼", "┤");
    }
    for row in &rows {
        let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{:>width$}", cell.trim()));
        text += &line(cells.collect());
    }
    text + &border("└", "┴", "┘")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn headings_are_centred_and_cells_right_aligned() {
        let rows = vec![vec!["127.0.0.1:2379".to_owned(), "7 ".to_owned(), String::new()]];
        let expected = "\
┌────────────────┬──────┬───────────────┐
│    ENDPOINT    │ HASH │ HASH REVISION │
├────────────────┼──────┼───────────────┤
│ 127.0.0.1:2379 │    7 │               │
└────────────────┴──────┴───────────────┘
";
        assert_eq!(table(&HASH_COLUMNS, rows), expected);
    }

    #[test]
    fn columns_without_values_are_dropped() {
        let mut columns = vec!["A", "B", "C"];
        let row = |cells: [&str; 3]| cells.map(str::to_owned).to_vec();
        let mut rows = vec![row(["1", "", ""]), row(["2", "", "x"])];
        drop_empty(&mut columns, &mut rows);
        assert_eq!(
            (columns, rows),
            (
                vec!["A", "C"],
                vec![vec!["1".to_owned(), String::new()], vec!["2".to_owned(), "x".to_owned()]]
            )
        );
    }

    #[test]
    fn text_is_left_aligned_and_numbers_right_aligned() {
        let rows =
            [vec!["a".to_owned(), "5".to_owned()], vec!["bcdef".to_owned(), "1234".to_owned()]];
        assert_eq!(
            aligned(&["X", "NR"], &rows, &[0]),
            ["X        NR", "a         5", "bcdef  1234"]
        );
    }

    #[test]
    fn a_table_without_rows_has_no_middle_border() {
        assert_eq!(table(&["A"], Vec::new()), "┌───┐\n│ A │\n└───┘\n");
    }
}
