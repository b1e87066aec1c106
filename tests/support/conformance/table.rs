//! The compatibility table of tests/conformance.md, generated from two runs: one against etcd and one against Quorate.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use super::run::Outcome;
use super::script::{Case, Topic};

/// The marker line before the table.
const BEGIN: &str = "<!-- compatibility:begin -->";

/// The marker line after the table.
const END: &str = "<!-- compatibility:end -->";

/// One row of the table.
#[derive(Clone, Debug)]
pub struct Row {
    title: String,
    cases: usize,
    agree: usize,
    notes: Vec<Note>,
}

/// Why a case has different results.
#[derive(Clone, Debug)]
struct Note {
    reason: String,
    /// The name of the case, or `all cases`.
    case: String,
}

impl Row {
    /// Compares the two runs of one topic.
    pub fn compare(topic: &Topic, etcd: &[Outcome], quorate: &[Outcome]) -> Row {
        let mut row = Row {
            title: topic.title().to_owned(),
            cases: topic.cases.len(),
            agree: 0,
            notes: Vec::new(),
        };
        for (case, (theirs, ours)) in topic.cases.iter().zip(etcd.iter().zip(quorate)) {
            if theirs.output == ours.output {
                row.agree += 1;
            } else {
                row.notes.push(note(case, ours));
            }
        }
        row
    }

    /// The row of a topic that could not be run against Quorate.
    pub fn missing(topic: &Topic, reason: &str) -> Row {
        Row {
            title: topic.title().to_owned(),
            cases: topic.cases.len(),
            agree: 0,
            notes: vec![Note { reason: reason.to_owned(), case: "all cases".to_owned() }],
        }
    }

    /// The number of cases with different results.
    pub fn differ(&self) -> usize {
        self.cases - self.agree
    }
}

/// The note about a case with different results.
fn note(case: &Case, ours: &Outcome) -> Note {
    let reason = match &case.deviation {
        Some(deviation) if deviation.output == ours.output => {
            format!("Intended: {}", deviation.reason)
        }
        _ => "**Not intended**".to_owned(),
    };
    Note { reason, case: case.name().to_owned() }
}

/// Writes the table of `rows` between the markers of the page at `path`.
///
/// If the file does not exist, it is created with nothing but the markers and the table.
pub fn write(path: &Path, rows: &[Row]) {
    let text = fs::read_to_string(path).unwrap_or_else(|_| format!("{BEGIN}\n{END}\n"));
    let (before, rest) = text.split_once(BEGIN).expect("the page has the begin marker");
    let (_, after) = rest.split_once(END).expect("the page has the end marker");
    let text = format!("{before}{BEGIN}\n{}{END}{after}", render(rows));
    fs::write(path, text).expect("the page can be written");
}

/// The table in Markdown, followed by its numbered notes. Cases with the same reason share a note.
fn render(rows: &[Row]) -> String {
    let mut lines = vec![
        "| Topic | Cases | Agree | Differ | Notes |".to_owned(),
        "|---|--:|--:|--:|---|".to_owned(),
    ];
    // Each reason with its cases, in the order of first appearance.
    let mut reasons: Vec<(&str, Vec<&str>)> = Vec::new();
    for row in rows {
        let mut numbers = BTreeSet::new();
        for note in &row.notes {
            let known = reasons.iter().position(|(reason, _)| *reason == note.reason);
            let index = known.unwrap_or(reasons.len());
            if known.is_none() {
                reasons.push((note.reason.as_str(), Vec::new()));
            }
            reasons[index].1.push(note.case.as_str());
            numbers.insert(index + 1);
        }
        let numbers: Vec<String> = numbers.iter().map(usize::to_string).collect();
        lines.push(table_line(row, &numbers.join(", ")));
    }
    let total = Row {
        title: "**All**".to_owned(),
        cases: rows.iter().map(|row| row.cases).sum(),
        agree: rows.iter().map(|row| row.agree).sum(),
        notes: Vec::new(),
    };
    lines.push(table_line(&total, ""));
    lines.push(String::new());
    for (index, (reason, cases)) in reasons.iter().enumerate() {
        lines.push(format!("{}. {reason}.", index + 1));
        lines.extend(cases.iter().map(|case| format!("    - {case}")));
    }
    lines.push(String::new());
    lines.join("\n")
}

/// One line of the table. `notes` lists the numbers of the row's notes.
fn table_line(row: &Row, notes: &str) -> String {
    format!("| {} | {} | {} | {} | {notes} |", row.title, row.cases, row.agree, row.differ())
}
