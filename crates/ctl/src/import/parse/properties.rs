//! `.properties` files, as `java.util.Properties` reads them.
//!
//! jprop splits and decodes each property. It gets one normalized line at a time, because it differs from Java on
//! indentation with tabs, and refuses redundant escapes such as `\"`.

use jprop::parse_str_to_vec;

use super::entries::{Entries, Problem};
use super::spring;

/// Adds all properties. The last definition of a name wins.
pub(super) fn parse(text: &str, entries: &mut Entries) -> Result<(), Problem> {
    let has_documents = text.trim().lines().skip(1).any(spring::is_separator);
    parse_lines(1, text.lines(), has_documents, entries)
}

/// Parses each of Spring's documents separately.
pub(super) fn parse_documents(text: &str, prefix: &[u8]) -> Result<Vec<Entries>, Problem> {
    let lines = Vec::from_iter(text.lines());
    let mut start = 1;
    let parse = |document: &[&str]| {
        let mut entries = Entries::new(prefix, text.len());
        parse_lines(start, document.iter().copied(), false, &mut entries)?;
        start += document.len() + 1;
        Ok(entries)
    };
    lines.split(|line| spring::is_separator(line)).map(parse).collect()
}

/// Adds the properties of `lines`, the first of which has the number `start`.
fn parse_lines<'t>(
    start: usize,
    lines: impl Iterator<Item = &'t str>,
    has_documents: bool,
    entries: &mut Entries,
) -> Result<(), Problem> {
    let mut joined = String::new();
    let mut first_line = 1;
    // The additional line ends a continuation at the end of the file.
    for (number, line) in (start..).zip(lines.chain([""])) {
        let line = line.trim_start_matches([' ', '\t', '\x0c']);
        if joined.is_empty() {
            if line.starts_with(['#', '!']) {
                continue;
            }
            first_line = number;
        }
        joined += line;
        let backslashes = line.len() - line.trim_end_matches('\\').len();
        if backslashes % 2 == 1 {
            joined.pop();
            continue;
        }
        let properties = parse_str_to_vec(normalize(&joined)).map_err(|_| {
            Problem::syntax(
                first_line,
                r"invalid \u escape; a .properties file needs \\ for a backslash",
            )
        })?;
        for (name, value) in properties {
            if name.is_empty() {
                return Err(Problem::new(first_line, "the key is empty"));
            }
            if has_documents {
                spring::check_property(first_line, &name)?;
            }
            // Spring writes the items of a list as `name[0]`.
            if let Some((list, _)) = name.split_once("[0]") {
                entries.add_list(first_line, &format!("{list}["))?;
            }
            entries.replace(first_line, &name, value.into())?;
        }
        joined.clear();
    }
    Ok(())
}

/// Rewrites what only Java accepts: a backslash before any character, and a form feed after the name.
fn normalize(line: &str) -> String {
    let mut normalized = String::new();
    let mut is_name = true;
    let mut chars = line.chars();
    while let Some(c) = chars.next() {
        if c != '\\' {
            normalized.push(if is_name && c == '\x0c' { ' ' } else { c });
            is_name &= !"=: \t\x0c".contains(c);
            continue;
        }
        match chars.next() {
            Some('\t') => normalized += r"\t",
            Some('\x0c') => normalized += r"\f",
            Some(c) if r"tnrfu\=:#! ".contains(c) => normalized.extend(['\\', c]),
            other => normalized.extend(other),
        }
    }
    normalized
}
